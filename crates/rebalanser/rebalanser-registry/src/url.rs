//! Parses registry URLs and opens the matching backend.

pub(crate) mod libpq;

use std::net::Ipv6Addr;
use std::sync::Arc;

use thiserror::Error;

use crate::{Registry, Tls};

/// The reason why a registry URL cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum UrlError {
    /// The scheme is missing or unknown.
    #[error(
        "invalid registry URL {0:?}; expected log://HOST:PORT,…, postgres://USER@HOST/DATABASE, \
             etcd://HOST:PORT,… (etcds:// with TLS) or zookeeper://HOST:PORT,…"
    )]
    Unknown(String),
    /// The URL lists no server.
    #[error("the registry URL {0:?} lists no server; expected {1}://HOST:PORT,HOST:PORT,…")]
    NoServer(String, &'static str),
    /// A server address is not of the form `HOST:PORT`.
    #[error("invalid server address {0:?}; expected HOST:PORT")]
    Server(String),
    /// The URL has a login, which the embedded log does not support.
    #[error(
        "the embedded log does not support logins; use log://HOST:PORT,… without a user or \
         password"
    )]
    NoUsers,
    /// TLS files were specified for a scheme without TLS.
    #[error(
        "cacert, cert and key cannot be used with {0}://, which is not encrypted; remove \
             them, or use etcds:// for etcd with TLS"
    )]
    Plain(String),
    /// TLS was requested for ZooKeeper, which this crate does not support.
    #[error(
        "TLS is not supported for ZooKeeper; connect to its secure port through a tunnel \
             such as stunnel, and use zookeeper:// with the tunnel's address"
    )]
    ZooKeeperWithTls,
    /// A certificate or key file is missing or unusable, or a PostgreSQL URL has an invalid setting.
    #[error("{0}")]
    Tls(String),
    /// The backend's feature was not enabled at build time.
    #[error("this program was built without {0}; build it with `--features {0}`")]
    NotBuilt(&'static str),
    /// The URL names an in-memory registry, which processes cannot share.
    #[error(
        "an in-memory registry cannot be shared between processes; use postgres://, log://, \
             etcd:// or zookeeper://"
    )]
    Memory,
}

/// The parts of a URL.
#[derive(Debug, PartialEq, Eq)]
struct Parts {
    user: Option<(String, String)>,
    servers: Vec<String>,
}

/// Opens the registry at a URL such as `etcd://user:password@host:2379,host:2379`. The client
/// connects on first use.
///
/// `etcds://` selects etcd with TLS. The form that `etcdctl` uses,
/// `https://host:2379,https://host:2379`, is equivalent. `postgres://` and `postgresql://` URLs have the
/// form that libpq accepts, and its `PG*` variables, service file and password file supply what they omit.
pub fn open(url: &str) -> Result<Arc<dyn Registry>, UrlError> {
    open_with(url, &Tls::default())
}

/// Like [`open`], with the given TLS files.
pub fn open_with(url: &str, tls: &Tls) -> Result<Arc<dyn Registry>, UrlError> {
    if let Some(url) = libpq::Parts::of(url) {
        return postgres(&url, tls);
    }
    let Some((scheme, rest)) = url.split_once("://") else {
        return Err(if url.starts_with("memory") {
            UrlError::Memory
        } else {
            UrlError::Unknown(redacted(url))
        });
    };

    if matches!(scheme, "etcd" | "http" | "zookeeper") && *tls != Tls::default() {
        return Err(UrlError::Plain(scheme.to_owned()));
    }
    match scheme {
        "log" | "logs" => log(url, tls),
        "etcd" => etcd(parts(url, "etcd", rest)?, None),
        "etcds" => etcd(parts(url, "etcds", rest)?, Some(tls)),
        "http" => etcd(parts(url, "http", &bare(rest, "http://"))?, None),
        "https" => etcd(parts(url, "https", &bare(rest, "https://"))?, Some(tls)),
        "zookeeper" => {
            let (rest, node) = chroot(rest);
            zookeeper(parts(url, "zookeeper", rest)?, node)
        }
        "zookeepers" | "zookeeper+tls" | "zookeeper+ssl" => Err(UrlError::ZooKeeperWithTls),
        "memory" => Err(UrlError::Memory),
        _ => Err(UrlError::Unknown(redacted(url))),
    }
}

/// Returns the URL without its user and password, for messages and logs.
#[must_use]
pub fn without_login(url: &str) -> String {
    if let Some(url) = libpq::Parts::of(url) {
        return url.without_login();
    }
    match (url.split_once("://"), url.rsplit_once('@')) {
        (Some((scheme, _)), Some((_, servers))) => format!("{scheme}://{servers}"),
        (None, Some((_, servers))) => servers.to_owned(),
        (_, None) => url.to_owned(),
    }
}

/// Returns the environment variable from which [`open`] takes the password for this URL, if there is one.
#[must_use]
pub fn password_variable(url: &str) -> Option<&'static str> {
    let has_password = libpq::Parts::of(url)?.has_password();
    (!has_password).then_some(libpq::PASSWORD_VARIABLE)
}

/// Redacts an invalid URL for an error message. Its login may be anywhere, so this omits all text
/// after a user's colon or a parameter's name.
fn redacted(url: &str) -> String {
    let is_scheme = |text: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || c == '+');
    let scheme = url
        .split_once("://")
        .filter(|(scheme, _)| is_scheme(scheme));
    let start = scheme.map_or(0, |(scheme, _)| scheme.len() + "://".len());
    match url[start..].find([':', '=']) {
        Some(at) => format!("{}…", &url[..=start + at]),
        None => url.to_owned(),
    }
}

/// Whether the text is `HOST:PORT`. Only an IPv6 address, with or without brackets and a zone, may contain colons.
pub(crate) fn is_server(server: &str) -> bool {
    server.rsplit_once(':').is_some_and(|(host, port)| {
        let address = host.trim_start_matches('[').split([']', '%']).next();
        let is_ipv6 = address.is_some_and(|address| address.parse::<Ipv6Addr>().is_ok());
        let is_host = !host.is_empty() && !host.contains('/') && (is_ipv6 || !host.contains(':'));
        is_host && port.parse::<u16>().is_ok()
    })
}

/// Splits off the chroot of a ZooKeeper URL, as in `a:2181,b:2181/app`. A password may also contain
/// slashes.
fn chroot(rest: &str) -> (&str, &str) {
    let servers = rest.rfind('@').unwrap_or(0);
    let last = servers + rest[servers..].rfind(',').unwrap_or(0);
    let node = rest[last..].find('/').map_or(rest.len(), |at| last + at);
    rest.split_at(node)
}

/// Removes the scheme that `http://` and `https://` URLs repeat for each server.
fn bare(rest: &str, scheme: &str) -> String {
    let servers = rest.split(',').map(str::trim);
    let servers = servers.map(|server| server.strip_prefix(scheme).unwrap_or(server));
    servers.collect::<Vec<_>>().join(",")
}

fn parts(url: &str, scheme: &'static str, rest: &str) -> Result<Parts, UrlError> {
    let (login, servers) = rest
        .rsplit_once('@')
        .map_or((None, rest), |(login, servers)| (Some(login), servers));
    let user = login.map(|login| {
        let (name, password) = login.split_once(':').unwrap_or((login, ""));
        (name.to_owned(), password.to_owned())
    });

    let servers: Vec<String> = servers
        .split(',')
        .map(|server| server.trim().trim_end_matches('/').to_owned())
        .filter(|server| !server.is_empty())
        .collect();

    if servers.is_empty() {
        return Err(UrlError::NoServer(redacted(url), scheme));
    }
    match servers.iter().find(|server| !is_server(server)) {
        // A password may contain commas and `@`, so a part of it may look like a server.
        Some(bad) if user.is_some() || !bad.contains(':') && url.matches(':').count() > 1 => {
            Err(UrlError::Server(redacted(url)))
        }
        Some(bad) => Err(UrlError::Server(redacted(bad))),
        None => Ok(Parts { user, servers }),
    }
}

#[cfg(feature = "log")]
fn log(url: &str, tls: &Tls) -> Result<Arc<dyn Registry>, UrlError> {
    Ok(Arc::new(open_log(url, tls)?))
}

/// Like [`open_with`], for the embedded log only, whose client can also list and remove servers.
///
/// `logs://` always uses mutual TLS, and `log://` does if `tls` names any file.
#[cfg(feature = "log")]
pub fn open_log(url: &str, tls: &Tls) -> Result<crate::log::Log, UrlError> {
    let Some((scheme @ ("log" | "logs"), rest)) = url.split_once("://") else {
        return Err(UrlError::NoServer(redacted(url), "log"));
    };
    match parts(url, "log", rest)? {
        Parts { user: Some(_), .. } => Err(UrlError::NoUsers),
        parts if scheme == "log" && *tls == Tls::default() => {
            Ok(crate::log::Log::new(parts.servers))
        }
        parts => crate::log::Log::with_tls(parts.servers, tls.clone()),
    }
}

#[cfg(not(feature = "log"))]
fn log(_: &str, _: &Tls) -> Result<Arc<dyn Registry>, UrlError> {
    Err(UrlError::NotBuilt("log"))
}

#[cfg(feature = "postgres")]
fn postgres(url: &libpq::Parts<'_>, tls: &Tls) -> Result<Arc<dyn Registry>, UrlError> {
    match crate::postgres::Postgres::new(url, tls) {
        Ok(registry) => Ok(Arc::new(registry)),
        // `UrlError` is exhaustive, and this is its only variant with a free text.
        Err(why) => Err(UrlError::Tls(format!("invalid PostgreSQL settings: {why}"))),
    }
}

#[cfg(not(feature = "postgres"))]
fn postgres(_: &libpq::Parts<'_>, _: &Tls) -> Result<Arc<dyn Registry>, UrlError> {
    Err(UrlError::NotBuilt("postgres"))
}

#[cfg(feature = "etcd")]
fn etcd(parts: Parts, tls: Option<&Tls>) -> Result<Arc<dyn Registry>, UrlError> {
    if let Some(tls) = tls {
        // Fail now instead of at the first request, because a wrong path does not fix itself.
        crate::tls::trust::config(tls).map_err(UrlError::Tls)?;
    }
    Ok(Arc::new(crate::Etcd::with_tls(
        parts.servers,
        parts.user,
        tls.cloned(),
    )))
}

#[cfg(not(feature = "etcd"))]
fn etcd(_: Parts, _: Option<&Tls>) -> Result<Arc<dyn Registry>, UrlError> {
    Err(UrlError::NotBuilt("etcd"))
}

#[cfg(feature = "zookeeper")]
fn zookeeper(parts: Parts, node: &str) -> Result<Arc<dyn Registry>, UrlError> {
    Ok(Arc::new(crate::ZooKeeper::below(
        parts.servers,
        parts.user,
        node,
    )))
}

#[cfg(not(feature = "zookeeper"))]
fn zookeeper(_: Parts, _: &str) -> Result<Arc<dyn Registry>, UrlError> {
    Err(UrlError::NotBuilt("zookeeper"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_names_servers_and_perhaps_a_user() {
        let read = |rest| parts("", "etcd", rest);
        let servers = vec!["a:1".to_owned(), "[::1]:2".to_owned()];
        assert_eq!(
            read("a:1,[::1]:2/"),
            Ok(Parts {
                user: None,
                servers: servers.clone()
            })
        );
        let user = Some(("root".to_owned(), "p:@ss".to_owned()));
        assert_eq!(read("root:p:@ss@a:1, [::1]:2"), Ok(Parts { user, servers }));
    }

    #[test]
    fn etcdctls_endpoints_are_addresses_too() {
        let given = "https://u:p@a:1/, https://b:2";
        let rest = bare(given.strip_prefix("https://").unwrap(), "https://");
        let parts = parts(given, "https", &rest).unwrap();
        assert_eq!(parts.servers, ["a:1", "b:2"]);
        assert_eq!(parts.user, Some(("u".to_owned(), "p".to_owned())));
    }

    #[test]
    fn a_zookeeper_address_may_end_in_a_node() {
        assert_eq!(chroot("u:p/q@a:1,b:2/x/y"), ("u:p/q@a:1,b:2", "/x/y"));
        assert_eq!(chroot("a:1"), ("a:1", ""));
    }

    #[test]
    fn a_mistyped_address_is_rejected_without_showing_its_password() {
        for url in [
            "etcd://root:secret",
            "etcd://root:secret/a:1",
            "root:secret@etcd://a:1",
            "etcd://root:secret%40a:1",
            "etcd://root:p@secret",
            "etcd://root:1,secret",
            "etcd://a:1@root:secret",
            "root:secret",
            "ectd://root:secret",
            "postgre://a/db?password=secret",
        ] {
            let error = open(url).err().unwrap().to_string();
            assert!(!error.contains("secret"), "{error}");
        }
        for server in ["[::1]:1", "::1:1", "[fe80::1%eth0]:1", "a_b.c:1"] {
            assert!(is_server(server), "{server}");
        }
    }

    #[test]
    fn tls_files_with_a_plaintext_url_are_an_error() {
        let tls = Tls {
            cacert: Some("ca.pem".into()),
            ..Tls::default()
        };
        let error = open_with("etcd://a:1", &tls).err().unwrap();
        assert_eq!(error, UrlError::Plain("etcd".to_owned()));
    }

    #[test]
    fn the_error_for_a_wrong_address_shows_the_expected_format() {
        for (url, why) in [
            ("127.0.0.1:2379", "expected log://HOST:PORT"),
            ("consul://a:1", "expected log://HOST:PORT"),
            ("etcd://", "lists no server"),
            ("etcd://a", "invalid server address \"a\""),
            ("etcd://a:1/x", "invalid server address"),
            ("log://me:secret@a:1", "does not support logins"),
            ("memory:", "cannot be shared between processes"),
            ("https://a:1,http://b:1", "invalid server address"),
            ("zookeepers://a:2281", "a tunnel such as stunnel"),
        ] {
            let error = open(url)
                .err()
                .map(|error| error.to_string())
                .unwrap_or_default();
            assert!(error.contains(why), "{url}: {error}");
        }
    }
}
