//! Turns a URL, the TLS files and the environment into connection settings, as libpq does.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use percent_encoding::percent_decode_str;
use tokio_postgres::config::{ChannelBinding, Config, SslMode, SslNegotiation};

use super::install::{Home, Schema};
use crate::Tls;
use crate::tls::trust::{self, Check};
use crate::url::is_server;
use crate::url::libpq::{PASSWORD_VARIABLE, Parts};

const PARAMETERS: [&str; 15] = [
    "host",
    "port",
    "dbname",
    "user",
    "password",
    "sslmode",
    "sslrootcert",
    "sslcert",
    "sslkey",
    "channel_binding",
    "application_name",
    "options",
    "target_session_attrs",
    "schema",
    "allow_publication",
];
const DEFAULT_PORT: &str = "5432";
/// Where Debian and Red Hat put the server's socket.
const DEFAULT_HOST: &str = "/var/run/postgresql";

pub(super) struct Settings {
    /// `HOST:PORT` each.
    pub(super) hosts: Vec<String>,
    /// The paths of Unix sockets.
    pub(super) sockets: Vec<String>,
    pub(super) login: Config,
    pub(super) home: Arc<Home>,
    /// `None` with `sslmode=disable`.
    pub(super) encryption: Option<Encryption>,
}

pub(super) struct Encryption {
    pub(super) files: Tls,
    pub(super) check: Check,
    pub(super) is_required: bool,
}

/// The decoded parameters that are not empty.
struct Parameters(BTreeMap<&'static str, String>);

impl Settings {
    /// `variable` reads the environment. An error never contains the password.
    pub(super) fn new(
        url: &Parts<'_>,
        tls: &Tls,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, String> {
        let given = Parameters::of(url)?;
        let (sockets, hosts) = given.servers()?.into_iter().partition(|it| is_socket(it));
        // Only a primary is ever used, which satisfies each of these.
        let attributes = ["any", "primary", "read-write"].map(|name| (name, ()));
        given.choice("target_session_attrs", &attributes)?;
        Ok(Self {
            hosts,
            sockets,
            login: given.login(|name| variable(name).filter(|value| !value.is_empty()))?,
            home: Arc::new(given.home()?),
            encryption: given.encryption(tls)?,
        })
    }
}

pub(super) fn is_socket(server: &str) -> bool {
    server.starts_with('/')
}

impl Parameters {
    fn of(url: &Parts<'_>) -> Result<Self, String> {
        const ENCODE: &str = "percent-encode special characters in the password and the parameters";
        if url.location.trim_end_matches('?').contains('?') {
            return Err(format!("expected NAME=VALUE after '?'; {ENCODE}"));
        }
        let location = url.location.trim_end_matches('?');
        let (servers, database) = location.split_once('/').unwrap_or((location, ""));
        let (user, password) = url.login.split_once(':').unwrap_or((url.login, ""));
        let (hosts, ports): (Vec<&str>, Vec<&str>) = servers.split(',').map(host_and_port).unzip();
        let (hosts, ports) = (hosts.join(","), ports.join(","));
        let parts = [
            ("host", &*hosts),
            ("port", &*ports),
            ("dbname", database),
            ("user", user),
            ("password", password),
        ];
        let mut given = BTreeMap::new();
        // As in libpq, a parameter overrides the same setting earlier in the URL.
        for parameter in parts.into_iter().map(Some).chain(url.parameters()) {
            let (name, value) =
                parameter.ok_or(format!("expected NAME=VALUE after '&'; {ENCODE}"))?;
            let Some(name) = PARAMETERS.into_iter().find(|known| *known == name) else {
                // This text is a part of the password if that contains `?name=`.
                let name = if value.contains('@') { "…" } else { name };
                let known = PARAMETERS.join(", ");
                return Err(format!("unsupported parameter {name}; use only {known}"));
            };
            let value = percent_decode_str(value).decode_utf8().ok();
            let value = value.filter(|value| !value.contains('\0'));
            let value = value.ok_or(format!("{name} must be UTF-8 without NUL; {ENCODE}"))?;
            if !value.is_empty() {
                given.insert(name, value.into_owned());
            }
        }
        Ok(Self(given))
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    fn choice<T: Copy>(&self, name: &str, choices: &[(&str, T)]) -> Result<Option<T>, String> {
        let Some(text) = self.get(name) else {
            return Ok(None);
        };
        let found = choices.iter().find(|(known, _)| *known == text);
        let names: Vec<&str> = choices.iter().map(|&(known, _)| known).collect();
        let error = || format!("{name} is {text:?}; expected one of {}", names.join(", "));
        Ok(Some(found.ok_or_else(error)?.1))
    }

    fn servers(&self) -> Result<Vec<String>, String> {
        let list = |name| self.get(name).unwrap_or_default().split(',').map(str::trim);
        let (hosts, ports) = (list("host").count(), list("port").count());
        if ports != 1 && ports != hosts {
            return Err(format!(
                "{ports} ports do not match {hosts} hosts; specify one port, or one for each host"
            ));
        }
        let server = |(host, port): (&str, &str)| {
            let host = if host.is_empty() { DEFAULT_HOST } else { host };
            let port = if port.is_empty() { DEFAULT_PORT } else { port };
            let server = match host {
                _ if is_socket(host) => format!("{host}/.s.PGSQL.{port}"),
                _ if host.contains(':') && !host.starts_with('[') => format!("[{host}]:{port}"),
                _ => format!("{host}:{port}"),
            };
            // The text is not shown, because it is the login if the `@` is missing.
            let is_valid = port.parse::<u16>().is_ok() && (is_socket(host) || is_server(&server));
            let error =
                "invalid host or port; expected postgres://USER:PASSWORD@HOST:PORT,…/DATABASE";
            is_valid.then_some(server).ok_or_else(|| error.to_owned())
        };
        list("host").zip(list("port").cycle()).map(server).collect()
    }

    fn login(&self, variable: impl Fn(&str) -> Option<String>) -> Result<Config, String> {
        let own = |name| self.get(name).map(str::to_owned);
        // Without a user, the library would query NSS, which crashes a statically linked program.
        let user = own("user").or_else(|| ["PGUSER", "USER"].into_iter().find_map(&variable));
        let user = user.ok_or("no user is specified; use postgres://USER@HOST/DATABASE")?;
        let bindings = [
            ("disable", ChannelBinding::Disable),
            ("prefer", ChannelBinding::Prefer),
            ("require", ChannelBinding::Require),
        ];
        let binding = self.choice("channel_binding", &bindings)?;
        let mut login = Config::new();
        login
            .user(user)
            .application_name(self.get("application_name").unwrap_or("rebalanser"))
            .channel_binding(binding.unwrap_or(ChannelBinding::Prefer))
            // The library then sends no TLS request, and takes the stream as it is.
            .ssl_mode(SslMode::Require)
            .ssl_negotiation(SslNegotiation::Direct);
        if let Some(password) = own("password").or_else(|| variable(PASSWORD_VARIABLE)) {
            login.password(password);
        }
        if let Some(database) = self.get("dbname") {
            login.dbname(database);
        }
        if let Some(options) = self.get("options") {
            login.options(options);
        }
        Ok(login)
    }

    fn home(&self) -> Result<Home, String> {
        let schema = self.get("schema").map(Schema::new);
        let allows = self.choice("allow_publication", &[("true", true), ("false", false)])?;
        Ok(Home {
            schema: schema.map_or_else(OnceLock::new, OnceLock::from),
            allows_publication: allows.unwrap_or(false),
        })
    }

    fn encryption(&self, tls: &Tls) -> Result<Option<Encryption>, String> {
        let file = |name, flag, other: &Option<PathBuf>| match (self.get(name), other) {
            (Some(_), Some(_)) => Err(format!("both {name} and {flag} are set; remove one")),
            (own, _) => Ok(own.map(PathBuf::from).or_else(|| other.clone())),
        };
        let mut files = Tls {
            cacert: file("sslrootcert", "cacert", &tls.cacert)?,
            cert: file("sslcert", "cert", &tls.cert)?,
            key: file("sslkey", "key", &tls.key)?,
        };
        let uses_system = files
            .cacert
            .take_if(|it| it.as_os_str() == "system")
            .is_some();
        let modes = ["disable", "prefer", "require", "verify-ca", "verify-full"];
        let mode = self.choice("sslmode", &modes.map(|mode| (mode, mode)))?;
        let default = match uses_system || tls.cacert.is_some() {
            true => "verify-full",
            false => "prefer",
        };
        let mode = mode.unwrap_or(default);
        let check = match mode {
            "verify-full" => Check::Name,
            _ if uses_system => {
                return Err("sslrootcert=system requires sslmode=verify-full".into());
            }
            "disable" if files == Tls::default() => return Ok(None),
            "disable" => return Err("sslmode=disable uses no certificates; remove them".into()),
            _ if files.cacert.is_some() => Check::Issuer,
            "verify-ca" => return Err("sslmode=verify-ca requires sslrootcert or cacert".into()),
            _ => Check::Nothing,
        };
        // Fail now instead of at the first request, because a wrong path does not fix itself.
        trust::config_with(&files, check)?;
        Ok(Some(Encryption {
            is_required: mode != "prefer",
            files,
            check,
        }))
    }
}

fn host_and_port(server: &str) -> (&str, &str) {
    let split = server.rsplit_once(':').filter(|_| !server.ends_with(']'));
    split.unwrap_or((server, ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(url: &str) -> Result<Settings, String> {
        let variable = |name: &str| Some(format!("${name}"));
        Settings::new(&Parts::of(url).unwrap(), &Tls::default(), variable)
    }

    #[test]
    fn a_url_lists_hosts_and_sockets_as_for_libpq() {
        for (url, servers) in [
            (
                "postgres://a,b:1,[::1],[::2]:2/db",
                "a:5432 b:1 [::1]:5432 [::2]:2",
            ),
            ("postgres:///db?host=a,::1&port=7", "a:7 [::1]:7"),
            ("postgres://%2Frun:1,a/db", "a:5432 /run/.s.PGSQL.1"),
            ("postgresql://", "/var/run/postgresql/.s.PGSQL.5432"),
        ] {
            let settings = read(url).unwrap();
            assert_eq!(
                [settings.hosts, settings.sockets].concat().join(" "),
                servers
            );
        }
    }

    #[test]
    fn the_login_comes_from_the_url_or_else_the_environment() {
        for (url, user, password) in [
            ("postgres://me:p%40s/s@a/db", "me", "p@s/s"),
            ("postgres://a/db?user=me&password=a+b", "me", "a+b"),
            ("postgres://a/db", "$PGUSER", "$PGPASSWORD"),
        ] {
            let login = read(url).unwrap().login;
            assert_eq!(login.get_user(), Some(user));
            assert_eq!(login.get_password(), Some(password.as_bytes()));
            assert_eq!(login.get_dbname(), Some("db"));
        }
    }

    #[test]
    fn a_wrong_url_is_explained_without_its_password() {
        for (rest, why) in [
            ("me:secret@a?ssl_mode=x", "unsupported parameter ssl_mode"),
            ("me:p?secret=x@a", "unsupported parameter"),
            ("me:secret/db", "invalid host or port"),
            ("a?password=p&secret", "expected NAME=VALUE"),
            ("a?secret", "expected NAME=VALUE"),
            ("a?sslmode=allow", "expected one of disable, prefer"),
            ("a?sslmode=verify-ca", "requires sslrootcert"),
            ("a?sslmode=disable&sslcert=c", "uses no certificates"),
            ("a?sslrootcert=/no/file", "cannot read /no/file"),
            ("a?target_session_attrs=standby", "expected one of any"),
            ("a?allow_publication=1", "expected one of true, false"),
            ("a,b?port=1,2,3", "3 ports do not match 2 hosts"),
        ] {
            let error = read(&format!("postgres://{rest}")).err().unwrap();
            assert!(error.contains(why) && !error.contains("secret"), "{error}");
        }
    }
}
