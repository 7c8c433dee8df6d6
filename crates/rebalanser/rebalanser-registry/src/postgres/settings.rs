//! Turns a URL, the TLS files and the environment into connection settings, as libpq does.

mod encryption;
mod parameters;
mod passfile;
mod table;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use socket2::TcpKeepalive;
use tokio_postgres::config::{ChannelBinding, Config, SslMode, SslNegotiation};

pub(super) use self::encryption::Encryption;
use self::parameters::{Environment, Parameters};
use self::passfile::Passfile;
use super::install::{Home, Schema, Vacancies};
use crate::Tls;
use crate::url::is_server;
use crate::url::libpq::Parts;

/// The program shows this target's warnings even in commands that otherwise log only errors.
pub(super) const LOG_TARGET: &str = "registry::settings";
/// The variables that can select another registry.
const RELOCATING: [&str; 6] = [
    "PGHOST",
    "PGHOSTADDR",
    "PGPORT",
    "PGDATABASE",
    "PGOPTIONS",
    "PGSERVICE",
];
const DEFAULT_PORT: &str = "5432";
/// Where Debian and Red Hat put the server's socket.
const DEFAULT_HOST: &str = "/var/run/postgresql";

pub(super) struct Settings {
    /// `HOST:PORT` each.
    pub(super) hosts: Vec<String>,
    /// The paths of Unix sockets.
    pub(super) sockets: Vec<String>,
    /// The host and the port of each of those, for certificates and the password file.
    names: BTreeMap<String, [String; 2]>,
    login: Config,
    /// `None` if the login has a password.
    passfile: Option<Passfile>,
    pub(super) home: Arc<Home>,
    /// `None` with `sslmode=disable`.
    pub(super) encryption: Option<Encryption>,
    pub(super) connect_timeout: Option<Duration>,
    /// Changes to the defaults of [`crate::net`]; `None` with `keepalives=0`.
    pub(super) keepalive: Option<TcpKeepalive>,
    pub(super) url_alone: Option<UrlAlone>,
}

/// The settings without the [`RELOCATING`] variables, if those make a difference.
pub(super) struct UrlAlone {
    pub(super) settings: Arc<Settings>,
    pub(super) variables: String,
    /// The result of the check. A conflict is final, or else an outage of the other server would end it.
    pub(super) conflict: OnceLock<Option<String>>,
}

impl Settings {
    /// `variable` reads the environment. An error never contains the password.
    pub(super) fn new(
        url: &Parts<'_>,
        tls: &Tls,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, String> {
        let variable = |name: &str| variable(name).filter(|value| !value.is_empty());
        let mut given = Parameters::new(url, &variable)?;
        let encryption = Encryption::new(&mut given, tls)?;
        let mut settings = Self::of(&given, encryption.clone(), &variable)?;
        given.ignored.iter().for_each(|why| log_ignored(why));

        let fewer = |name: &str| variable(name).filter(|_| !RELOCATING.contains(&name));
        let url_alone =
            Parameters::new(url, &fewer).and_then(|it| Self::of(&it, encryption, &fewer));
        let url_alone = url_alone.ok().filter(|it| it.place() != settings.place());
        let origins = table::TABLE.iter().filter_map(|row| given.origin(row.0));
        let variables: Vec<&str> = origins.filter(|it| RELOCATING.contains(it)).collect();
        settings.url_alone = url_alone.map(|url_alone| UrlAlone {
            settings: Arc::new(url_alone),
            variables: variables.join(", "),
            conflict: OnceLock::new(),
        });
        Ok(settings)
    }

    fn of(
        given: &Parameters,
        encryption: Option<Encryption>,
        variable: Environment<'_>,
    ) -> Result<Self, String> {
        let blame = |error| given.blame(&["host", "hostaddr", "port"], error);
        let servers = given.servers().map_err(blame)?;
        let (sockets, hosts) = servers
            .iter()
            .map(|it| it.0.clone())
            .partition(|it| is_socket(it));
        Ok(Self {
            hosts,
            sockets,
            names: servers.into_iter().collect(),
            login: given.login(variable)?,
            passfile: Passfile::new(given).filter(|_| given.get("password").is_none()),
            home: Arc::new(given.home()?),
            encryption,
            connect_timeout: given.seconds("connect_timeout")?,
            keepalive: given.keepalive()?,
            url_alone: None,
        })
    }

    /// Everything that decides which registry is used.
    fn place(&self) -> (Vec<&str>, [Option<&str>; 3], Option<String>) {
        let login = [Config::get_dbname, Config::get_user, Config::get_options];
        let schema = self.home.schema.get().map(Schema::search_path);
        (
            self.servers().collect(),
            login.map(|get| get(&self.login)),
            schema,
        )
    }

    pub(super) fn servers(&self) -> impl Iterator<Item = &str> {
        self.names.keys().map(String::as_str)
    }

    /// The `HOST:PORT` that a server's certificate must match, which differs with `hostaddr`.
    pub(super) fn name(&self, server: &str) -> String {
        self.names[server].join(":")
    }

    pub(super) fn login(&self, server: &str) -> Config {
        let [host, port] = &self.names[server];
        let [database, user] =
            [self.login.get_dbname(), self.login.get_user()].map(Option::unwrap_or_default);
        let mut login = self.login.clone();
        if let Some(file) = &self.passfile
            && let Some(password) = file.password([host, port, database, user])
        {
            login.password(password);
        }
        login
    }
}

pub(super) fn is_socket(server: &str) -> bool {
    server.starts_with('/')
}

fn log_ignored(why: &str) {
    tracing::warn!(target: LOG_TARGET, event = "registry_setting_ignored", "{why}");
}

impl Parameters {
    /// Each server, with its host and its port.
    fn servers(&self) -> Result<Vec<(String, [String; 2])>, String> {
        let list = |name| self.get(name).unwrap_or_default().split(',').map(str::trim);
        let [hosts, addresses, ports] = ["host", "hostaddr", "port"].map(|it| list(it).count());
        if self.get("host").and(self.get("hostaddr")).is_some() && hosts != addresses {
            return Err(format!(
                "{addresses} values of hostaddr do not match {hosts} hosts; specify one for each host"
            ));
        }
        let hosts = hosts.max(addresses);
        if ports != 1 && ports != hosts {
            return Err(format!(
                "{ports} ports do not match {hosts} hosts; specify one port, or one for each host"
            ));
        }

        let server = |at| {
            let item = |name| list(name).cycle().nth(at).filter(|it| !it.is_empty());
            let address = item("hostaddr");
            if let Some(text) = address.filter(|it| it.parse::<IpAddr>().is_err()) {
                return Err(format!("hostaddr is {text:?}; expected an IP address"));
            }
            let name = item("host").or(address).unwrap_or(DEFAULT_HOST);
            let host = address.unwrap_or(name);
            let port = item("port").unwrap_or(DEFAULT_PORT);

            let server = match host {
                _ if is_socket(host) => format!("{host}/.s.PGSQL.{port}"),
                _ if host.contains(':') && !host.starts_with('[') => format!("[{host}]:{port}"),
                _ => format!("{host}:{port}"),
            };

            // The text is not shown, because it is the login if the `@` is missing.
            let is_valid = port.parse::<u16>().is_ok() && (is_socket(host) || is_server(&server));
            let error =
                "invalid host or port; expected postgres://USER:PASSWORD@HOST:PORT,…/DATABASE";
            let name = [name.trim_matches(['[', ']']), port].map(str::to_owned);
            is_valid
                .then_some((server, name))
                .ok_or_else(|| error.to_owned())
        };
        (0..hosts).map(server).collect()
    }

    fn login(&self, variable: Environment<'_>) -> Result<Config, String> {
        // Without a user, the library would query NSS, which crashes a statically linked program.
        let user = self
            .get("user")
            .map(str::to_owned)
            .or_else(|| variable("USER"));
        let user = user.ok_or("no user is specified; use postgres://USER@HOST/DATABASE")?;

        let application = self
            .get("application_name")
            .or(self.get("fallback_application_name"));
        let bindings = [
            ("disable", ChannelBinding::Disable),
            ("prefer", ChannelBinding::Prefer),
            ("require", ChannelBinding::Require),
        ];
        let binding = self.choice("channel_binding", &bindings)?;

        let mut login = Config::new();
        login
            .dbname(self.get("dbname").unwrap_or(&user))
            .user(user)
            .application_name(application.unwrap_or("rebalanser"))
            .channel_binding(binding.unwrap_or(ChannelBinding::Prefer))
            // The library then sends no TLS request, and takes the stream as it is.
            .ssl_mode(SslMode::Require)
            .ssl_negotiation(SslNegotiation::Direct);
        if let Some(password) = self.get("password") {
            login.password(password);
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
            vacancies: Vacancies::default(),
        })
    }

    /// Zero selects the default.
    fn seconds(&self, name: &str) -> Result<Option<Duration>, String> {
        let seconds = self.number(name)?.filter(|&it| it > 0);
        Ok(seconds.map(|it| Duration::from_secs(it.into())))
    }

    fn keepalive(&self) -> Result<Option<TcpKeepalive>, String> {
        let mut keepalive = TcpKeepalive::new();
        if let Some(idle) = self.seconds("keepalives_idle")? {
            keepalive = keepalive.with_time(idle);
        }
        if let Some(interval) = self.seconds("keepalives_interval")? {
            keepalive = keepalive.with_interval(interval);
        }
        if let Some(count) = self.number("keepalives_count")?.filter(|&it| it > 0) {
            keepalive = keepalive.with_retries(count);
        }
        Ok((self.number("keepalives")? != Some(0)).then_some(keepalive))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(url: &str) -> Result<Settings, String> {
        let variable =
            |name: &str| matches!(name, "PGUSER" | "PGPASSWORD").then(|| format!("${name}"));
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
            ("a?sslmode=on", "expected one of disable, allow"),
            ("a?scram_client_key=secret", "is not supported"),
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
