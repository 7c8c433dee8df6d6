//! How a check reached its target, and the tests with which a node proves a network path.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use base::{Duration, hash64};

use crate::Scope;

/// A TCP handshake that takes longer has needed a retransmission.
pub const PROMPT: Duration = Duration::from_millis(950);

/// A proxy through which a target or a sink is reached.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Proxy {
    /// The proxy's `HOST:PORT`.
    pub name: Arc<str>,
    /// The proxy's URL, which may contain a password.
    pub url: Arc<str>,
    /// Whether the node's operator chose the proxy, so that no address restriction applies to it.
    pub is_trusted: bool,
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

/// What a check shows about the way to its target.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Transit {
    /// The proxy, and the [`host_id`] of the host behind it.
    pub proxy: Option<(Arc<Proxy>, u64)>,
    /// The check could not connect to its proxy.
    pub is_proxy_unreachable: bool,
    /// How long the check's last TCP handshake took, if it completed one.
    pub handshake: Option<Duration>,
    /// The check went to the system's name servers, so their address does not show how far the query travels.
    pub is_forwarded: bool,
    /// The name servers failed, so the check used the last known address.
    pub is_address_stale: bool,
}

/// Identifies a host whose address only a proxy knows, by its `HOST:PORT`.
#[must_use]
pub fn host_id(server: &str) -> u64 {
    hash64(server.rsplit_once(':').map_or(server, |it| it.0).as_bytes())
}

/// The server of a sink or of `node.uplink`, or a name server.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Server {
    /// The server's `HOST:PORT`.
    pub address: Arc<str>,
    pub proxy: Option<Arc<Proxy>>,
    /// Whether it is one of the system's name servers, to which no address restriction applies.
    pub is_name_server: bool,
}

impl From<&str> for Server {
    fn from(address: &str) -> Self {
        Self {
            address: address.into(),
            proxy: None,
            is_name_server: false,
        }
    }
}

/// A request to open one connection to a server, and to close it without sending anything.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dial {
    pub server: Server,
    /// The address family to use if the server has no proxy.
    pub is_ipv6: bool,
    /// The address that the previous connection of the same test used. It saves a lookup.
    pub address: Option<IpAddr>,
    /// Whether to send a name server a query that no cache can answer, instead of connecting to it.
    pub is_query: bool,
}

/// How a host responded to one connection, ping or probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Connection {
    /// The host responded within [`PROMPT`].
    Prompt,
    /// The connection was refused within [`PROMPT`], by the host or by a router on the way.
    Refused,
    /// The response needed a retransmission.
    Slow,
    /// There was no response, for this reason.
    Failed(Arc<str>),
    /// The host cannot prove this path: it is this machine, is denied, or has no address of the family.
    Untestable,
}

/// A range of addresses whose [`Distance`] the machine's interfaces reveal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subnet {
    pub address: IpAddr,
    /// The length of the prefix in bits.
    pub length: u8,
    /// How far away the range is.
    pub distance: Distance,
    /// The system's name servers that are reached through the interface of this range.
    pub name_servers: Vec<IpAddr>,
}

impl Subnet {
    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        let common = match (self.address, address) {
            (IpAddr::V4(a), IpAddr::V4(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
            (IpAddr::V6(a), IpAddr::V6(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
            _ => return false,
        };
        common >= u32::from(self.length)
    }
}

impl Distance {
    /// Classifies an address by the first of `subnets` that contains it, or else by its range.
    #[must_use]
    pub fn of(address: IpAddr, subnets: &[Subnet]) -> Self {
        let subnet = subnets.iter().find(|it| it.contains(address));
        match (subnet, Scope::of(address)) {
            (_, Scope::Local) => Self::Local,
            (Some(subnet), _) => subnet.distance,
            (None, Scope::Private) => Self::Private,
            (None, Scope::Public) => Self::Public,
        }
    }
}

/// How far an address is from this machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Distance {
    /// The address is on this machine.
    Local,
    /// The address is in the subnet of one of the machine's interfaces.
    Link,
    /// The address is private, and behind a gateway or a tunnel.
    Private,
    /// Any other address.
    Public,
}
