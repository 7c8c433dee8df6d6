//! Cluster addresses as `HOST:PORT`, resolved again on each use.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

/// The most addresses that one lookup returns.
const FOUND_MAX: usize = 256;

/// A host name or IP address, and a port. Port 0 leaves the choice of the port to the node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Address {
    host: Box<str>,
    port: u16,
}

impl Address {
    /// Parses `cluster.listen`: `HOST:PORT`, or an IP address with port 0.
    ///
    /// # Errors
    /// A message with an example.
    pub fn parse_listen(text: &str) -> Result<Self, String> {
        let literal = text.parse::<SocketAddr>().map(Self::from);
        literal.or_else(|_| text.parse()).map_err(|_| {
            format!(
                "'listen' must be an IP address and a port, or a host name and a port, such as \
                 0.0.0.0:7718, [::]:7718 or node-1:7718, not {}",
                config_reader::quote(text)
            )
        })
    }

    /// Parses `cluster.advertise`: `HOST` or `HOST:PORT`.
    ///
    /// # Errors
    /// If the text is invalid, or a wildcard address.
    pub fn parse_advertised(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let address = match text.parse::<IpAddr>() {
            Ok(ip) => SocketAddr::new(ip, 0).into(),
            Err(_) if text.contains(':') && !text.ends_with(']') => text.parse()?,
            Err(_) => Self {
                port: 0,
                ..format!("{text}:1").parse()?
            },
        };
        if address.literal().is_some_and(|it| it.ip().is_unspecified()) {
            return Err(format!(
                "other nodes cannot connect to the wildcard address {text}; set 'advertise' to the \
                 address at which they reach this node"
            ));
        }
        Ok(address)
    }

    /// The socket address, if the host is an IP address.
    #[must_use]
    pub fn literal(&self) -> Option<SocketAddr> {
        let plain = self.host.parse().map(|ip| SocketAddr::new(ip, self.port));
        // An IPv6 address may have a scope.
        let scoped = |_| format!("[{}]:{}", self.host, self.port).parse();
        plain.or_else(scoped).ok()
    }

    /// Whether the host is a loopback address or `localhost`.
    #[must_use]
    pub fn is_loopback(&self) -> bool {
        let is_loopback = |it: SocketAddr| it.ip().to_canonical().is_loopback();
        self.host.eq_ignore_ascii_case("localhost") || self.literal().is_some_and(is_loopback)
    }

    #[must_use]
    pub const fn port(&self) -> u16 {
        self.port
    }

    /// Resolves the host to at most `FOUND_MAX` distinct socket addresses, and at least one.
    ///
    /// Blocks, so it must not run in an asynchronous task. Call it before each attempt, because DNS records change.
    ///
    /// # Errors
    /// The resolver's message.
    pub fn resolve(&self) -> Result<Vec<SocketAddr>, String> {
        let mut found = Vec::new();
        for one in net::resolver::lookup_host_blocking(&self.host, self.port)? {
            if !found.contains(&one) && found.len() < FOUND_MAX {
                found.push(one);
            }
        }
        Ok(found)
    }
}

impl From<SocketAddr> for Address {
    fn from(address: SocketAddr) -> Self {
        let host = match address {
            SocketAddr::V6(v6) if v6.scope_id() != 0 => format!("{}%{}", v6.ip(), v6.scope_id()),
            _ => address.ip().to_string(),
        };
        Self {
            host: host.into(),
            port: address.port(),
        }
    }
}

impl FromStr for Address {
    type Err = String;

    /// Parses `HOST:PORT`. An IPv6 address must be in brackets.
    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        config_reader::host::check_address(text)?;
        let (host, port) = text.rsplit_once(':').expect("the address was validated");
        Ok(Self {
            host: host.trim_matches(['[', ']']).into(),
            port: port.parse().expect("the address was validated"),
        })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]", self.host)?;
        } else {
            f.write_str(&self.host)?;
        }
        match self.port {
            0 => Ok(()),
            port => write!(f, ":{port}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_print_as_they_were_written() {
        for text in ["10.0.0.1:7718", "[fd00::1]:7718", "node-1.example:1"] {
            assert_eq!(
                text.parse::<Address>().map(|a| a.to_string()),
                Ok(text.to_owned())
            );
        }
        for wrong in [
            "",
            "host",
            "host:0",
            "host:70000",
            "fd00::1:7718",
            "http://a:1",
            "a b:1",
        ] {
            assert!(wrong.parse::<Address>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn an_advertised_address_needs_no_port_and_is_no_wildcard() {
        for (text, expected) in [
            ("node-1", Some("node-1")),
            ("node-1:17718", Some("node-1:17718")),
            ("10.0.0.1", Some("10.0.0.1")),
            ("fd00::1", Some("[fd00::1]")),
            ("[fd00::1]", Some("[fd00::1]")),
            ("[fd00::1]:9", Some("[fd00::1]:9")),
            ("", None),
            ("node-1:0", None),
            ("10.0.0.256", None),
            ("0.0.0.0:7718", None),
            ("::", None),
        ] {
            let parsed = Address::parse_advertised(text).map(|it| it.to_string());
            assert_eq!(parsed.ok().as_deref(), expected, "{text}");
        }
    }

    #[test]
    fn a_listen_address_keeps_port_zero_and_its_scope() {
        for text in ["127.0.0.1:0", "[::]:7718", "[fe80::1%2]:7718"] {
            let parsed = Address::parse_listen(text).unwrap();
            assert_eq!(parsed.literal(), Some(text.parse().unwrap()));
        }
    }

    #[test]
    fn a_name_is_looked_up() {
        let found = "localhost:9".parse::<Address>().unwrap().resolve().unwrap();
        assert!(found.iter().all(|a| a.ip().is_loopback() && a.port() == 9));
        let distinct: std::collections::BTreeSet<_> = found.iter().collect();
        assert_eq!(distinct.len(), found.len());
        // An invalid name fails without a DNS query.
        let host = "a..b".into();
        let port = 7718;
        assert!(Address { host, port }.resolve().is_err());
    }
}
