//! Three sites and a server network, connected by links with delay and loss.
//!
//! Not every kernel has netem, so a thread of the test is the router between the namespaces. It
//! handles IP packets, so the nodes' TCP connections really retransmit. The office is behind a
//! further namespace that masquerades.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::Result;
use base::Rng;
use testkit::network::Namespace;
use testkit::network::packets::{Link, UDP, addresses, capture};

use crate::network::skip_without_network;

pub(crate) const ROUND_TRIP: Duration = Duration::from_millis(150);
/// The loss in each direction.
pub(crate) const LOSS_PERCENT: u64 = 2;
/// The first of the addresses that every site reaches.
pub(crate) const PUBLIC: Ipv4Addr = Ipv4Addr::new(10, 78, 0, 1);

pub(crate) fn public_address(nth: usize) -> Ipv4Addr {
    Ipv4Addr::from_bits(PUBLIC.to_bits() + u32::try_from(nth).expect("few targets"))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Site {
    /// Accepts TCP and UDP.
    Eu,
    /// Neither sends nor receives UDP.
    Us,
    /// Is behind NAT.
    Office,
}

impl Site {
    pub(crate) const ALL: [Self; 3] = [Self::Eu, Self::Us, Self::Office];

    pub(crate) const fn zone(self) -> &'static str {
        ["eu", "us", "office"][self as usize]
    }

    pub(crate) const fn host(self) -> Ipv4Addr {
        match self {
            Self::Office => Ipv4Addr::new(172, 16, 0, 2),
            Self::Eu | Self::Us => self.outside(),
        }
    }

    pub(crate) const fn printer(self) -> Ipv4Addr {
        Ipv4Addr::new(192, 168, self as u8, 10)
    }

    pub(crate) const fn sink(self) -> Ipv4Addr {
        Ipv4Addr::new(192, 168, self as u8, 20)
    }

    const fn outside(self) -> Ipv4Addr {
        Ipv4Addr::new(10, 0, self as u8, 2)
    }
}

/// The router's rules and counters.
#[derive(Debug, Default)]
pub(crate) struct Router {
    pub(crate) disconnected: Option<Site>,
    /// Packets from these sites to these addresses are dropped.
    pub(crate) blocked: BTreeSet<(Site, Ipv4Addr)>,
    /// The source and destination of packets to a private target, which never needs the router.
    pub(crate) leaks: BTreeSet<(Ipv4Addr, Ipv4Addr)>,
    pub(crate) forwarded: u64,
    pub(crate) lost: u64,
}

impl Router {
    /// Whether the packet is forwarded rather than dropped.
    fn forwards(&mut self, packet: &[u8], rng: &mut Rng) -> bool {
        let [from, to] = addresses(packet);
        if Site::ALL.iter().any(|site| site.printer() == to) {
            self.leaks.insert((from, to));
        }
        let involves = |site: Site| [from, to].contains(&site.outside());
        let is_blocked =
            |site: &Site| site.outside() == from && self.blocked.contains(&(*site, to));
        if to.octets()[0] != 10
            || self.disconnected.is_some_and(involves)
            || packet[9] == UDP && involves(Site::Us)
            || Site::ALL.iter().any(is_blocked)
        {
            return false;
        }
        if rng.chance(LOSS_PERCENT) {
            self.lost += 1;
            return false;
        }
        self.forwarded += 1;
        true
    }
}

pub(crate) struct Internet {
    sites: [Namespace; 3],
    /// Has the addresses from [`PUBLIC`] on.
    pub(crate) servers: Namespace,
    router: Arc<Mutex<Router>>,
    _transit: [Namespace; 2],
}

impl Internet {
    /// Records a skip with the cause if the setup fails, as it does if network namespaces are not
    /// permitted, or ip, nft, unshare or nsenter are missing.
    pub(crate) fn new() -> Option<Self> {
        Self::build().inspect_err(skip_without_network).ok()
    }

    fn build() -> Result<Self> {
        let (core, nat, servers) = (Namespace::new()?, Namespace::new()?, Namespace::new()?);
        let sites = [Namespace::new()?, Namespace::new()?, Namespace::new()?];
        let [eu, us, office] = &sites;
        let uplinks = [(eu, 0), (us, 1), (&nat, 2), (&servers, 3)];
        for (net, nth) in uplinks {
            connect(&core, &format!("port{nth}"), net, &format!("10.0.{nth}"))?;
        }
        connect(&nat, "lan", office, "172.16.0")?;
        for (nth, net) in sites.iter().enumerate() {
            net.shell(&format!("ip route add local 192.168.{nth}.0/24 dev lo"))?;
        }
        servers.shell("ip route add local 10.78.0.0/16 dev lo")?;
        core.shell("ip route add 10.78.0.0/16 via 10.0.3.2")?;
        let masquerade = "table ip nat {\n chain out {\n type nat hook postrouting priority 100;\n \
                          oifname cable masquerade random\n }\n}\n";
        nat.shell(&format!("nft '{masquerade}'"))?;
        for (net, forwards) in [(&core, "0"), (&nat, "1")] {
            net.enter(|| std::fs::write("/proc/sys/net/ipv4/ip_forward", forwards))?;
        }
        let router = Arc::default();
        core.enter(|| forward(Arc::clone(&router)))?;
        Ok(Self {
            sites,
            servers,
            router,
            _transit: [core, nat],
        })
    }

    pub(crate) const fn site(&self, site: Site) -> &Namespace {
        &self.sites[site as usize]
    }

    pub(crate) fn router(&self) -> MutexGuard<'_, Router> {
        self.router.lock().expect("the router does not panic")
    }

    /// The number of TCP segments that the site's kernel has retransmitted.
    pub(crate) fn retransmissions(&self, site: Site) -> u64 {
        let read = || std::fs::read_to_string("/proc/thread-self/net/snmp");
        let text = self.site(site).enter(read).expect("the kernel's counters");
        let mut lines = text.lines().filter(|line| line.starts_with("Tcp:"));
        let mut fields = || lines.next().expect("names, then values").split(' ');
        let found = fields()
            .zip(fields())
            .find(|(name, _)| *name == "RetransSegs");
        found
            .and_then(|(_, count)| count.parse().ok())
            .expect("a count")
    }
}

/// Connects `net`, as `subnet`.2, to its gateway `subnet`.1.
fn connect(gateway: &Namespace, port: &str, net: &Namespace, subnet: &str) -> Result<()> {
    gateway.shell(&format!(
        "ip link add {port} type veth peer name cable netns {}
        ip address add {subnet}.1/24 dev {port}; ip link set {port} up",
        net.pid()
    ))?;
    // With segmentation offload, the router would receive packets larger than the MTU.
    net.shell(&format!(
        "ip link set lo up; ip address add {subnet}.2/24 dev cable
        ip link set cable gso_max_segs 1 up; ip route add default via {subnet}.1"
    ))?;
    Ok(())
}

/// Forwards the IPv4 packets that arrive in this thread's namespace, until the process exits.
fn forward(router: Arc<Mutex<Router>>) -> Result<()> {
    let (link, mut rng) = (Link::new()?, Rng::new(1));
    capture(move |packet| {
        let mut router = router.lock().expect("no panic");
        if router.forwards(packet, &mut rng) {
            link.send(packet, ROUND_TRIP / 2);
        }
    })
}
