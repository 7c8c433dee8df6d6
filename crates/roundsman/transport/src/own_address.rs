//! Chooses the addresses that this node listens on and advertises, and recognizes them in a join
//! list.
//!
//! No function here sends a datagram: connecting a UDP socket only consults the routing table.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;

use crate::Address;

/// Documentation addresses, which normally match only the default route.
const ELSEWHERE: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(203, 0, 113, 254)),
    IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0xffff, 0, 0, 0, 0, 1)),
];

/// The addresses of this node's cluster port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OwnAddress {
    /// The bound address, which may be a wildcard.
    pub listen: SocketAddr,
    /// The address at which other nodes reach this node.
    pub advertised: SocketAddr,
}

impl OwnAddress {
    /// Whether `address` is known to lead to this node.
    #[must_use]
    pub fn is(&self, address: SocketAddr) -> bool {
        let ip = address.ip();
        let bound = self.listen.ip();
        // Many hosts files map the machine's own name to loopback.
        let is_alias = ip.is_loopback() && !bound.is_loopback();
        let is_bound = || ip == bound || is_alias || bound.is_unspecified() && is_local(ip);
        address == self.advertised || address.port() == self.listen.port() && is_bound()
    }

    /// The addresses in `found`, the results for one name, at which another node may listen.
    #[must_use]
    pub fn peers_among(&self, mut found: Vec<SocketAddr>) -> Vec<SocketAddr> {
        // One family only, or a node with addresses of both would count twice.
        let is_ipv4 = if is_dual_stack(self.listen) {
            self.advertised.is_ipv4()
        } else {
            self.listen.is_ipv4()
        };
        if found.iter().any(|address| address.is_ipv4() == is_ipv4) {
            found.retain(|address| address.is_ipv4() == is_ipv4);
        }
        let count = found.len();
        found.retain(|address| !self.is(*address));
        if found.len() < count {
            found.retain(|address| !is_idle_interface(*address));
        }
        found
    }
}

/// The address to bind among `found`, the results for `cluster.listen`.
///
/// # Errors
/// If none belongs to this machine, as with a stale DNS record.
pub fn choose_listen(found: &[SocketAddr]) -> Result<SocketAddr, String> {
    let local = found.iter().filter(|address| is_local(address.ip()));
    let best = local.min_by_key(|address| (address.ip().is_loopback(), **address));
    best.copied()
        .ok_or_else(|| format!("the name resolves to {found:?}, which is not on this machine"))
}

/// The address to advertise among `found`, the results for `name`. `current` is kept if possible.
///
/// # Errors
/// If `name` resolves only to addresses that other nodes cannot use.
pub fn choose_advertised(
    (name, found): (&Address, &[SocketAddr]),
    listen: SocketAddr,
    current: Option<SocketAddr>,
) -> Result<SocketAddr, String> {
    let allows_loopback = name.is_loopback() || listen.ip().is_loopback();
    let is_usable = |ip: IpAddr| !ip.is_unspecified() && (allows_loopback || !ip.is_loopback());

    let usable = found.iter().copied().filter(|one| is_usable(one.ip()));
    let with_port = usable.map(|mut one| {
        if one.port() == 0 {
            one.set_port(listen.port());
        }
        one
    });

    let best = with_port.min_by_key(|one| {
        let is_foreign = !is_local(one.ip());
        (
            Some(*one) != current,
            !serves(listen, one.ip()),
            is_foreign,
            *one,
        )
    });
    best.ok_or_else(|| {
        "the name resolves only to a loopback or wildcard address; check /etc/hosts".to_owned()
    })
}

/// The address to advertise if `listen` is a wildcard and none is configured. `join` has the
/// addresses of the join list, and `host` those of the machine's host name.
///
/// In order of preference, this is the address of this node that the join list names, the source
/// address towards another node, that of the default route, or that of the host name.
#[must_use]
pub fn detect_advertised(
    listen: SocketAddr,
    join: &[SocketAddr],
    host: &[SocketAddr],
) -> Option<SocketAddr> {
    let is_usable = |ip: &IpAddr| {
        // A link-local IPv6 address is ambiguous without its interface.
        let is_link_local = matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
        serves(listen, *ip) && !ip.is_loopback() && !is_link_local
    };
    let local = |addresses: &[SocketAddr]| {
        let ips = addresses.iter().map(SocketAddr::ip);
        ips.filter(is_usable).find(|ip| is_local(*ip))
    };
    let towards = join.iter().map(SocketAddr::ip).chain(ELSEWHERE);
    let is_one_machine = !join.is_empty() && join.iter().all(|one| one.ip().is_loopback());
    let ip = local(join)
        .or_else(|| towards.filter_map(source_towards).find(is_usable))
        .or_else(|| local(host))
        .or_else(|| is_one_machine.then_some(Ipv4Addr::LOCALHOST.into()))?;
    Some(SocketAddr::new(ip, listen.port()))
}

fn is_dual_stack(listen: SocketAddr) -> bool {
    listen.is_ipv6() && listen.ip().is_unspecified()
}

/// Whether a socket bound to `listen` supports the family of `ip`.
fn serves(listen: SocketAddr, ip: IpAddr) -> bool {
    listen.is_ipv4() == ip.is_ipv4() || is_dual_stack(listen)
}

/// The source address that the kernel would use for packets to `ip`.
fn source_towards(ip: IpAddr) -> Option<IpAddr> {
    net::connect::source_towards(SocketAddr::new(ip, 1))
}

/// Whether `ip` belongs to this machine. Binding alone proves nothing with `ip_nonlocal_bind`.
fn is_local(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(_) => UdpSocket::bind((ip, 0)).is_ok_and(|own| own.connect((ip, 1)).is_ok()),
        IpAddr::V6(_) => source_towards(ip) == Some(ip),
    }
}

/// Whether this is another address of this machine on which no node listens. It would otherwise
/// count as a missing member and keep a single node from confirming outages.
fn is_idle_interface(address: SocketAddr) -> bool {
    is_local(address.ip())
        && TcpStream::connect_timeout(&address, Duration::from_millis(200))
            .is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(addresses: &str) -> Vec<SocketAddr> {
        let each = addresses.split_whitespace();
        each.map(|one| one.parse().unwrap()).collect()
    }

    fn one(address: &str) -> SocketAddr {
        address.parse().unwrap()
    }

    fn run(script: &str) {
        let status = std::process::Command::new("sh")
            .args(["-ec", script])
            .status();
        assert!(status.unwrap().success(), "{script}");
    }

    /// Enters a network in which this machine has the addresses 10.1.0.1/24 and 10.2.0.1/24.
    fn enter_two_networks() -> bool {
        if !testkit::enter_network() {
            return false;
        }
        run("ip link add eth0 type veth peer name eth1
             ip address add 10.1.0.1/24 dev eth0; ip link set eth0 up
             ip address add 10.2.0.1/24 dev eth1; ip link set eth1 up");
        true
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
            let own = OwnAddress {
                listen: at(own),
                advertised: at(own),
            };
            assert_eq!(own.peers_among(all(found)), all(peers), "{found}");
        }
    }

    #[test]
    fn a_node_behind_a_port_mapping_recognizes_its_inner_and_outer_addresses() {
        if !enter_two_networks() {
            return;
        }
        let own = OwnAddress {
            listen: one("0.0.0.0:7718"),
            advertised: one("192.0.2.1:17718"),
        };
        let peers = "192.0.2.1:7718 192.0.2.1:27718 10.1.0.2:7718";
        let found = all(&format!(
            "192.0.2.1:17718 10.1.0.1:7718 10.2.0.1:7718 {peers}"
        ));
        assert_eq!(own.peers_among(found.clone()), all(peers));
        run("echo 1 >/proc/sys/net/ipv4/ip_nonlocal_bind");
        assert_eq!(own.peers_among(found), all(peers));
    }

    #[test]
    fn a_wildcard_listener_advertises_the_address_that_peers_can_reach() {
        if !enter_two_networks() {
            return;
        }
        let detect = |join, host| detect_advertised(one("0.0.0.0:7"), &all(join), &all(host));
        let first = Some(one("10.1.0.1:7"));
        let second = Some(one("10.2.0.1:7"));
        assert_eq!(detect("", "127.0.1.1:0"), None);
        assert_eq!(detect("192.0.2.1:7", ""), None);
        assert_eq!(detect("127.0.0.1:8", ""), Some(one("127.0.0.1:7")));
        assert_eq!(detect("", "127.0.1.1:0 10.2.0.1:0"), second);
        run("ip route add default via 10.1.0.254");
        assert_eq!(detect("", "10.2.0.1:0"), first);
        assert_eq!(detect("127.0.1.1:7 10.2.0.9:7", ""), second);
        assert_eq!(detect("10.1.0.9:7 10.2.0.1:7", ""), second);
        assert_eq!(detect_advertised(one("[::]:7"), &[], &[]), first);
    }

    #[test]
    fn one_address_of_a_host_name_is_chosen() {
        if !enter_two_networks() {
            return;
        }
        let listen = |found| choose_listen(&all(found)).ok();
        assert_eq!(
            listen("127.0.1.1:7 10.1.0.9:7 10.2.0.1:7"),
            Some(one("10.2.0.1:7"))
        );
        assert_eq!(listen("10.1.0.9:7"), None);

        let name = Address::parse_advertised("node.example").unwrap();
        let advertised = |found, current: Option<&str>| {
            choose_advertised((&name, &all(found)), one("0.0.0.0:7"), current.map(one)).ok()
        };
        let outer = "[2001:db8::1]:0 192.0.2.2:0 192.0.2.1:0";
        assert_eq!(advertised(outer, None), Some(one("192.0.2.1:7")));
        assert_eq!(
            advertised(outer, Some("192.0.2.2:7")),
            Some(one("192.0.2.2:7"))
        );
        assert_eq!(
            advertised("10.0.0.1:9 10.2.0.1:9", None),
            Some(one("10.2.0.1:9"))
        );
        assert_eq!(advertised("127.0.1.1:0", None), None);
    }
}
