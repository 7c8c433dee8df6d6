//! Three sites and a server network, connected by links with delay and loss.
//!
//! Not every kernel has netem, so a thread of the test is the router between the namespaces. It
//! handles IP packets, so the nodes' TCP connections really retransmit. The office is behind a
//! further namespace that masquerades.

use std::collections::BTreeSet;
use std::io::Read;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, mpsc};
use std::time::{Duration, Instant};

use base::Rng;
use socket2::{Domain, Protocol, Socket, Type};

use crate::network::Namespace;

pub(crate) const ROUND_TRIP: Duration = Duration::from_millis(150);
/// The loss in each direction.
pub(crate) const LOSS_PERCENT: u64 = 2;
/// The first of the addresses that every site reaches.
pub(crate) const PUBLIC: Ipv4Addr = Ipv4Addr::new(10, 78, 0, 1);

pub(crate) fn public_address(nth: usize) -> Ipv4Addr {
    Ipv4Addr::from_bits(PUBLIC.to_bits() + u32::try_from(nth).expect("few targets"))
}

const TCP: u8 = 6;
const UDP: u8 = 17;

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

    /// The address of the site's nodes.
    pub(crate) const fn host(self) -> Ipv4Addr {
        match self {
            Self::Office => Ipv4Addr::new(172, 16, 0, 2),
            Self::Eu | Self::Us => self.outside(),
        }
    }

    /// The address of the private target.
    pub(crate) const fn printer(self) -> Ipv4Addr {
        Ipv4Addr::new(192, 168, self as u8, 10)
    }

    /// The address of the local sink.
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
    /// Returns the packet's destination, unless the packet is dropped.
    fn route(&mut self, packet: &[u8], rng: &mut Rng) -> Option<Ipv4Addr> {
        let address = |at: usize| Ipv4Addr::from([0, 1, 2, 3].map(|nth| packet[at + nth]));
        let (from, to) = (address(12), address(16));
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
            return None;
        }
        if rng.chance(LOSS_PERCENT) {
            self.lost += 1;
            return None;
        }
        self.forwarded += 1;
        Some(to)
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
    /// `None` if network namespaces are not permitted, or ip, nft, unshare or nsenter are missing.
    pub(crate) fn new() -> Option<Self> {
        let (core, nat, servers) = (Namespace::new()?, Namespace::new()?, Namespace::new()?);
        let sites = [Namespace::new()?, Namespace::new()?, Namespace::new()?];
        let [eu, us, office] = &sites;
        let uplinks = [(eu, 0), (us, 1), (&nat, 2), (&servers, 3)];
        for (net, nth) in uplinks {
            connect(&core, &format!("port{nth}"), net, &format!("10.0.{nth}"))?;
        }
        connect(&nat, "lan", office, "172.16.0")?;
        for (nth, net) in sites.iter().enumerate() {
            ip(net, &format!("route add local 192.168.{nth}.0/24 dev lo"))?;
        }
        ip(&servers, "route add local 10.78.0.0/16 dev lo")?;
        ip(&core, "route add 10.78.0.0/16 via 10.0.3.2")?;
        let masquerade = "table ip nat {\n chain out {\n type nat hook postrouting priority 100;\n \
                          oifname cable masquerade random\n }\n}\n";
        nat.run("nft -f -", masquerade).then_some(())?;
        for (net, forwards) in [(&core, "0"), (&nat, "1")] {
            net.enter(|| std::fs::write("/proc/sys/net/ipv4/ip_forward", forwards).ok())?;
        }
        let router = Arc::default();
        core.enter(|| forward(Arc::clone(&router)).ok())?;
        Some(Self {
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

fn ip(net: &Namespace, script: &str) -> Option<()> {
    net.run("ip -batch -", &format!("{script}\n")).then_some(())
}

/// Connects `net`, as `subnet`.2, to its gateway `subnet`.1.
fn connect(gateway: &Namespace, port: &str, net: &Namespace, subnet: &str) -> Option<()> {
    let outer = format!(
        "link add {port} type veth peer name cable netns {}\n\
         addr add {subnet}.1/24 dev {port}\nlink set {port} up",
        net.path()
    );
    // With segmentation offload, the router would receive packets larger than the MTU.
    let inner = format!(
        "link set lo up\naddr add {subnet}.2/24 dev cable\nlink set cable gso_max_segs 1 up\n\
         route add default via {subnet}.1"
    );
    ip(gateway, &outer).and_then(|()| ip(net, &inner))
}

/// Forwards the IPv4 packets that arrive in this thread's namespace, until the process exits.
fn forward(router: Arc<Mutex<Router>>) -> std::io::Result<()> {
    let (ethernet_ipv4, raw_ip) = (i32::from(0x0800_u16.to_be()), 255);
    let mut input = Socket::new(Domain::PACKET, Type::DGRAM, Some(ethernet_ipv4.into()))?;
    input.set_recv_buffer_size(4 << 20)?;
    let output = Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::from(raw_ip)))?;
    let (queue, in_flight) = mpsc::channel();
    std::thread::spawn(move || {
        let (mut buffer, mut rng) = (vec![0; 1 << 16], Rng::new(1));
        loop {
            let len = input.read(&mut buffer).expect("a packet");
            let mut router = router
                .lock()
                .expect("the test does not panic with the lock");
            if let Some(to) = router.route(&buffer[..len], &mut rng) {
                let due = Instant::now() + ROUND_TRIP / 2;
                let _ = queue.send((due, SocketAddr::from((to, 0)), buffer[..len].to_vec()));
            }
        }
    });
    std::thread::spawn(move || {
        for (due, to, mut packet) in in_flight {
            set_checksum(&mut packet);
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            // Sending fails only after the test has removed the namespaces.
            let _ = output.send_to(&packet, &to.into());
        }
    });
    Ok(())
}

/// Computes the TCP or UDP checksum, which the sender's kernel has left to the network device.
fn set_checksum(packet: &mut [u8]) {
    let (header, segment) = packet.split_at_mut(usize::from(packet[0] & 15) * 4);
    let is_fragment = u16::from_be_bytes([header[6], header[7]]) & 0x3fff != 0;
    let at = match header[9] {
        TCP if !is_fragment => 16,
        UDP if !is_fragment => 6,
        _ => return,
    };
    segment[at..at + 2].fill(0);
    let pairs = header[12..20].chunks(2).chain(segment.chunks(2));
    let values =
        pairs.map(|pair| usize::from(pair[0]) << 8 | usize::from(*pair.get(1).unwrap_or(&0)));
    let sum = values.sum::<usize>() + usize::from(header[9]) + segment.len();
    let checksum = u16::try_from(0xffff - sum % 0xffff).expect("at most 0xffff");
    segment[at..at + 2].copy_from_slice(&checksum.to_be_bytes());
}
