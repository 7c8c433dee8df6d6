//! The addresses of other nodes, as `HOST:PORT`, resolved again on each use.

use std::fmt;
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream, ToSocketAddrs, UdpSocket};
use std::str::FromStr;
use std::time::Duration;

/// The most addresses that one lookup returns.
const FOUND_MAX: usize = 256;

/// A host name or IP address, and a port.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Address {
    host: Box<str>,
    port: u16,
}

impl Address {
    /// The socket address, if the host is an IP address.
    #[must_use]
    pub fn literal(&self) -> Option<SocketAddr> {
        let ip = self.host.parse().ok()?;
        Some(SocketAddr::new(ip, self.port))
    }

    /// The port.
    #[must_use]
    pub const fn port(&self) -> u16 {
        self.port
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
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// The addresses in `found`, the results for one name, at which another node may listen. `own` is
/// this node's cluster address.
#[must_use]
pub fn peers_among(mut found: Vec<SocketAddr>, own: SocketAddr) -> Vec<SocketAddr> {
    let is_own = |address: &SocketAddr| {
        // Many hosts files map the machine's own name to loopback.
        let is_alias = address.ip().is_loopback() && !own.ip().is_loopback();
        address.port() == own.port() && (address.ip() == own.ip() || is_alias)
    };
    // The cluster port is bound to one address, so it cannot send to the other family.
    let is_reachable = |address: &SocketAddr| address.is_ipv4() == own.is_ipv4();
    if found.iter().any(is_reachable) {
        found.retain(is_reachable);
    }
    let names_this_node = found.iter().any(is_own);
    found.retain(|address| !(is_own(address) || names_this_node && is_idle_interface(*address)));
    found
}

/// Whether this is another address of this machine on which no node listens. It would otherwise
/// count as a missing member and keep a single node from confirming outages.
fn is_idle_interface(address: SocketAddr) -> bool {
    UdpSocket::bind((address.ip(), 0)).is_ok()
        && TcpStream::connect_timeout(&address, Duration::from_millis(200))
            .is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
}

/// Resolves `addresses` to at most `FOUND_MAX` distinct socket addresses, in order. Failures are
/// logged and skipped.
///
/// Blocks on the system resolver. Call it before each attempt, because DNS records change.
#[must_use]
pub fn resolve(addresses: &[Address]) -> Vec<SocketAddr> {
    let mut found = Vec::new();
    for address in addresses {
        match (&*address.host, address.port).to_socket_addrs() {
            Ok(some) => {
                for one in some {
                    if !found.contains(&one) && found.len() < FOUND_MAX {
                        found.push(one);
                    }
                }
            }
            Err(error) => {
                tracing::info!(event = "peer_lookup_failed", %address, %error, "cannot resolve a node's address")
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(texts: &[&str]) -> Vec<Address> {
        texts
            .iter()
            .map(|t| t.parse().expect("an address"))
            .collect()
    }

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
    fn results_are_deduplicated_and_failures_are_skipped() {
        let mut addresses = read(&[
            "127.0.0.1:7718",
            "[::1]:7718",
            "127.0.0.1:7718",
            "127.0.0.2:7718",
        ]);
        // An invalid name fails without a DNS query.
        let (host, port) = ("a..b".into(), 7718);
        addresses.insert(1, Address { host, port });
        let expected: Vec<SocketAddr> = ["127.0.0.1:7718", "[::1]:7718", "127.0.0.2:7718"]
            .iter()
            .map(|t| t.parse().unwrap())
            .collect();
        assert_eq!(resolve(&addresses), expected);
        assert!(resolve(&[]).is_empty());
    }

    #[test]
    fn a_name_for_all_nodes_yields_the_other_nodes() {
        // The result depends on which addresses this machine has.
        if !testkit::enter_network() {
            return;
        }
        let listener = std::net::TcpListener::bind("127.0.0.2:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let at = |ip: &str| SocketAddr::new(ip.parse().unwrap(), port);
        for (own, found, peers) in [
            (
                "192.0.2.1",
                "192.0.2.2 192.0.2.1 192.0.2.3",
                "192.0.2.2 192.0.2.3",
            ),
            (
                "192.0.2.1",
                "2001:db8::1 2001:db8::2 192.0.2.1 192.0.2.2",
                "192.0.2.2",
            ),
            (
                "2001:db8::1",
                "2001:db8::1 2001:db8::2 192.0.2.1",
                "2001:db8::2",
            ),
            ("192.0.2.1", "127.0.1.1 ::1", ""),
            (
                "127.0.0.1",
                "::1 127.0.0.1 127.0.0.2 127.0.0.3",
                "127.0.0.2",
            ),
        ] {
            let all = |ips: &str| ips.split_whitespace().map(at).collect::<Vec<_>>();
            assert_eq!(peers_among(all(found), at(own)), all(peers), "{found}");
        }
    }

    #[test]
    fn a_name_is_looked_up() {
        let found = resolve(&read(&["localhost:9"]));
        assert!(found.iter().all(|a| a.ip().is_loopback() && a.port() == 9));
        assert!(!found.is_empty());
    }
}
