//! The nodes' network: loopback addresses, or one network namespace per node.
//!
//! With namespaces, the targets and the test run on the router between five hosts, so partitions
//! between nodes do not affect them.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;
use std::sync::atomic::{AtomicU8, Ordering::Relaxed};

use anyhow::Result;
use testkit::network::{self, Host, Namespace, ROUTER};

/// The addresses of the targets on the router.
const TARGETS: &str = "10.78.0.0/16";

pub(crate) const NODES: usize = 5;

/// The network of five nodes and the targets.
pub(crate) struct Network {
    /// `None` on loopback.
    router: Option<network::Network>,
    hosts: [Host; NODES],
    pub(crate) targets: Ipv4Addr,
    /// The addresses that targets created through the API may use.
    pub(crate) allowed: &'static str,
}

#[derive(Clone, Debug)]
pub(crate) enum NetworkFault {
    None,
    /// Packets from the first node of each pair never reach the second.
    Cuts(BTreeSet<(usize, usize)>),
    /// This node reaches no target and no other node; only the test reaches it.
    Disconnected(usize),
    /// This node reaches the other nodes, but no target.
    NoTargets(usize),
    /// This percentage of the packets between nodes is lost.
    Loss(u8),
}

impl NetworkFault {
    /// Partitions these nodes from all others, in both directions.
    pub(crate) fn partition(some: &[usize]) -> Self {
        let is_in = |node: &usize| some.contains(node);
        let pairs = (0..NODES).flat_map(|a| (0..NODES).map(move |b| (a, b)));
        Self::Cuts(pairs.filter(|(a, b)| is_in(a) != is_in(b)).collect())
    }
}

impl Network {
    /// Addresses of loopback that no other test uses.
    pub(crate) fn loopback() -> Self {
        static NEXT: AtomicU8 = AtomicU8::new(0);
        let mine = u8::try_from(std::process::id() % 100).expect("below a hundred");
        let subnet = NEXT.fetch_add(1, Relaxed);
        Self {
            router: None,
            hosts: [1, 2, 3, 4, 5].map(|last| Host::local([127, 100 + mine, subnet, last].into())),
            targets: Ipv4Addr::new(127, 16, 0, 1),
            allowed: "127.0.0.0/8",
        }
    }

    /// Runs `test` in the namespace of a router with five hosts, or records a skip.
    pub(crate) fn namespaces(test: impl FnOnce(Self) + Send) {
        match Self::routed() {
            Ok((hub, network)) => hub.enter(|| test(network)),
            Err(why) => skip_without_network(&why),
        }
    }

    fn routed() -> Result<(Namespace, Self)> {
        let hub = Namespace::new()?;
        let router = hub.enter(|| network::Network::new(NODES.try_into()?))?;
        hub.shell(&format!("ip route add local {TARGETS} dev lo"))?;
        // This drops nothing, and tests whether the kernel supports the rules for packet loss.
        hub.enter(|| router.drop_only(&["ip saddr 10.99.0.1 numgen random mod 100 < 1".into()]))?;
        let network = Self {
            hosts: router.hosts[..].try_into()?,
            router: Some(router),
            targets: Ipv4Addr::new(10, 78, 0, 1),
            allowed: TARGETS,
        };
        Ok((hub, network))
    }

    /// The address of node `nth`; port 7717 is for its API, and 7718 for its peers.
    pub(crate) fn address(&self, nth: usize, port: u16) -> SocketAddr {
        (self.hosts[nth].ip, port).into()
    }

    pub(crate) fn command(&self, nth: usize, program: &str) -> Command {
        self.hosts[nth].command(program)
    }

    /// Replaces the current fault, and returns how many packets that one has dropped.
    pub(crate) fn set_fault(&self, fault: &NetworkFault) -> u64 {
        let ip = |nth: &usize| self.hosts[*nth].ip;
        let to = |nth, source: &str| format!("ip daddr {} ip saddr {source}", ip(nth));
        let expressions = match fault {
            NetworkFault::None => Vec::new(),
            NetworkFault::Disconnected(node) => vec![to(node, &format!("!= {ROUTER}"))],
            NetworkFault::NoTargets(node) => vec![to(node, TARGETS)],
            NetworkFault::Cuts(cuts) => {
                let cuts = cuts.iter();
                cuts.map(|(from, node)| to(node, &ip(from).to_string()))
                    .collect()
            }
            NetworkFault::Loss(percent) => {
                let nodes = format!("{}-{}", ip(&0), ip(&(NODES - 1)));
                vec![format!(
                    "ip saddr {nodes} ip daddr {nodes} numgen random mod 100 < {percent}"
                )]
            }
        };
        let apply =
            |router: &network::Network| router.drop_only(&expressions).expect("valid rules");
        self.router.as_ref().map_or(0, apply)
    }
}

/// Records that a test did not run, because its network could not be built.
pub(crate) fn skip_without_network(why: &anyhow::Error) {
    testkit::skip(&format!("needs network namespaces, ip and nft: {why:#}"));
}
