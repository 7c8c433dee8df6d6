//! A host and a port, parsed from an address or a URL.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use rustls::pki_types::ServerName;
use url::Url;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    pub host: Host,
    /// The port, which is never 0.
    pub port: u16,
}

/// `HOST:PORT`, with an IPv6 address in brackets.
impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.host {
            Host::Ip(ip) => write!(f, "{}", SocketAddr::new(*ip, self.port)),
            Host::Name(name) => write!(f, "{name}:{}", self.port),
        }
    }
}

/// A host as written: an address, or a name to resolve.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Host {
    Ip(IpAddr),
    /// A name, or a link-local address with its zone.
    Name(Box<str>),
}

/// The host and port of a URL; `None` if it lacks either.
pub fn endpoint_of(url: &Url) -> Option<Endpoint> {
    let host = match url.host()? {
        url::Host::Ipv4(ip) => Host::Ip(ip.into()),
        url::Host::Ipv6(ip) => Host::Ip(ip.into()),
        url::Host::Domain(name) => Host::Name(name.into()),
    };
    let port = url.port_or_known_default().filter(|&port| port != 0)?;
    Some(Endpoint { host, port })
}

/// The name that the certificate of `host` must contain.
pub fn name_of(host: &Host) -> Option<ServerName<'static>> {
    match host {
        Host::Ip(ip) => Some(ServerName::IpAddress((*ip).into())),
        Host::Name(name) => {
            let name = name.strip_suffix('.').unwrap_or(name);
            let name = name.split_once('%').map_or(name, |(ip, _)| ip);
            ServerName::try_from(name.to_owned()).ok()
        }
    }
}

/// Parses `HOST:PORT`, optionally prefixed with `tcp://`.
pub fn parse_address(text: &str) -> Option<Endpoint> {
    let text = text.strip_prefix("tcp://").unwrap_or(text);
    let (host, port) = text.rsplit_once(':')?;
    let port = port.parse().ok().filter(|&port| port != 0)?;
    let bare = host
        .strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'));
    let host = match bare.unwrap_or(host).parse::<IpAddr>() {
        Ok(IpAddr::V6(_)) if bare.is_none() => return None,
        Ok(ip) => Host::Ip(ip),
        // A link-local address with its interface: `[fe80::1%eth0]:22`.
        Err(_) if bare.is_some_and(is_zoned) => Host::Name(bare?.into()),
        Err(_) if bare.is_some() => return None,
        Err(_) => match url::Host::parse(host).ok()? {
            url::Host::Domain(name) => Host::Name(name.into()),
            url::Host::Ipv4(ip) => Host::Ip(ip.into()),
            url::Host::Ipv6(ip) => Host::Ip(ip.into()),
        },
    };
    Some(Endpoint { host, port })
}

fn is_zoned(text: &str) -> bool {
    let parts = text.split_once('%');
    parts.is_some_and(|(ip, zone)| ip.parse::<std::net::Ipv6Addr>().is_ok() && !zone.is_empty())
}

/// Whether `text` has the form `HOST:PORT`.
#[must_use]
pub fn has_port(address: &str) -> bool {
    let parts = address.trim_end_matches('/').rsplit_once(':');
    parts.is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok())
}
