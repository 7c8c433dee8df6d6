//! Finds out whether a private address is outside this machine's subnets, perhaps behind a VPN.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use ipnet::IpNet;
use model::Scope;

use crate::connect::source_towards;

/// How long results are kept. A machine can move to another network.
const KEPT: Duration = Duration::from_mins(10);
const SUBNETS_MAX: usize = 65_536;

/// A cache of the routing table's answers.
#[derive(Debug, Default)]
pub struct Subnets {
    is_routed: HashMap<IpNet, bool>,
    since: Option<Instant>,
}

impl Subnets {
    /// Whether `address` is private, and the source address for it is not in the same /24 or /64.
    pub fn is_routed(&mut self, address: IpAddr) -> bool {
        if Scope::of(address) != Scope::Private {
            return false;
        }
        if self.since.is_none_or(|it| it.elapsed() > KEPT) || self.is_routed.len() >= SUBNETS_MAX {
            (self.is_routed, self.since) = (HashMap::new(), Some(Instant::now()));
        }
        let address = address.to_canonical();
        let length = if address.is_ipv4() { 24 } else { 64 };
        let subnet = IpNet::new_assert(address, length).trunc();
        *self.is_routed.entry(subnet).or_insert_with(|| {
            let source = source_towards(SocketAddr::new(address, 9));
            source.is_none_or(|source| !subnet.contains(&source))
        })
    }
}
