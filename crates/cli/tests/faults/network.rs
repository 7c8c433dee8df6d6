//! The nodes' network: loopback addresses, or one network namespace per node.
//!
//! With namespaces, a bridge connects five nodes. The targets and the test run in the bridge's
//! namespace, so partitions between nodes do not affect them. Partitions and packet loss are
//! nftables rules on each node's incoming traffic.

use std::collections::BTreeSet;
use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::AsFd;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU8, Ordering::Relaxed};
use std::time::{Duration, Instant};

use testkit::Process;

/// Nodes of a fleet.
pub(crate) const NODES: usize = 5;

/// The network of five nodes and the targets.
pub(crate) struct Network {
    /// The namespaces of the nodes; none on loopback.
    nets: Vec<Namespace>,
    /// The first three parts of the nodes' addresses.
    subnet: [u8; 3],
    /// The first target's address.
    pub(crate) targets: Ipv4Addr,
    /// The addresses that targets created through the API may use.
    pub(crate) allowed: &'static str,
}

/// A fault of the network between the nodes.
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
        Self {
            nets: Vec::new(),
            subnet: [127, 100 + mine, NEXT.fetch_add(1, Relaxed)],
            targets: Ipv4Addr::new(127, 16, 0, 1),
            allowed: "127.0.0.0/8",
        }
    }

    /// Runs `test` in a namespace with a bridge to five others, or records a skip.
    pub(crate) fn namespaces(test: impl FnOnce(Self) + Send) {
        match Self::bridged() {
            Some((hub, network)) => hub.enter(|| test(network)),
            None => testkit::skip("needs network namespaces, ip and nft"),
        }
    }

    /// `None` if namespaces are not permitted, or ip, nft, unshare or nsenter are missing.
    fn bridged() -> Option<(Namespace, Self)> {
        let hub = Namespace::new()?;
        let nets: Vec<Namespace> = (0..NODES)
            .map(|_| Namespace::new())
            .collect::<Option<_>>()?;
        let script = bridge(&nets);
        if !hub.run("ip -batch -", &script) {
            return None;
        }
        for (nth, net) in nets.iter().enumerate() {
            let is_set_up = net.run("ip -batch -", &inner(nth)) && net.run("nft -f -", HARMLESS);
            if !is_set_up {
                return None;
            }
        }
        let network = Self {
            nets,
            subnet: [10, 77, 0],
            targets: Ipv4Addr::new(10, 78, 0, 1),
            allowed: "10.78.0.0/16",
        };
        Some((hub, network))
    }

    /// The address of node `nth`; port 7717 is for its API, and 7718 for its peers.
    pub(crate) fn address(&self, nth: usize, port: u16) -> SocketAddr {
        let [a, b, c] = self.subnet;
        let last = u8::try_from(nth + 1).expect("few");
        SocketAddr::from(([a, b, c, last], port))
    }

    /// A command that runs `program` in the network of node `nth`.
    pub(crate) fn command(&self, nth: usize, program: &str) -> Command {
        match self.nets.get(nth) {
            Some(net) => net.command(program),
            None => Command::new(program),
        }
    }

    /// Replaces the current fault, and returns how many packets were dropped so far.
    pub(crate) fn set_fault(&self, fault: &NetworkFault) -> u64 {
        let mut dropped = 0;
        let subnet = Ipv4Addr::from([self.subnet[0], self.subnet[1], self.subnet[2], 0]);
        for (nth, net) in self.nets.iter().enumerate() {
            dropped += net.dropped();
            let sources = match fault {
                NetworkFault::Disconnected(node) if *node == nth => {
                    vec!["!= { 10.77.0.254, 127.0.0.0/8 }".to_owned()]
                }
                NetworkFault::NoTargets(node) if *node == nth => vec!["10.78.0.0/16".to_owned()],
                NetworkFault::Cuts(cuts) => {
                    let incoming = cuts.iter().filter(|(_, to)| *to == nth);
                    incoming
                        .map(|(from, _)| self.address(*from, 0).ip().to_string())
                        .collect()
                }
                NetworkFault::Loss(percent) => vec![format!(
                    "{subnet}/24 ip saddr != 10.77.0.254 numgen random mod 100 < {percent}"
                )],
                _ => Vec::new(),
            };
            let rule = |source| format!("ip saddr {source} counter drop\n");
            let rules: String = sources.into_iter().map(rule).collect();
            let script = format!(
                "flush ruleset\ntable ip cut {{\n chain in {{\n type filter hook input priority 0;\n{rules} }}\n}}\n"
            );
            assert!(net.run("nft -f -", &script), "{script}");
        }
        dropped
    }
}

/// Rules that drop nothing, to test whether the kernel supports them.
const HARMLESS: &str = "table ip cut {\n chain in {\n type filter hook input priority 0;\n ip saddr 10.99.0.1 numgen random mod 100 < 1 drop\n }\n}\n";

/// The bridge, and a cable to each node.
fn bridge(nets: &[Namespace]) -> String {
    let mut script = "link set lo up\nlink add hub type bridge\naddr add 10.77.0.254/24 dev hub\nlink set hub up\nroute add local 10.78.0.0/16 dev lo\n".to_owned();
    for (nth, net) in nets.iter().enumerate() {
        let pid = net.holder.0.id();
        script += &format!("link add port{nth} type veth peer name cable netns {pid}\n");
        script += &format!("link set port{nth} master hub\nlink set port{nth} up\n");
    }
    script
}

/// A node's end of its cable.
fn inner(nth: usize) -> String {
    format!(
        "link set lo up\naddr add 10.77.0.{}/24 dev cable\nlink set cable up\nroute add default via 10.77.0.254\n",
        nth + 1
    )
}

/// A network namespace that exists until its holder process exits.
pub(crate) struct Namespace {
    holder: Process,
}

impl Namespace {
    pub(crate) fn new() -> Option<Self> {
        let holder = Command::new("unshare")
            .args(["--net", "cat"])
            // However this process ends, its end of the pipe closes, and the namespace is gone.
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .ok()?;
        let mut net = Self {
            holder: Process(holder),
        };
        let ours = std::fs::read_link("/proc/self/ns/net").ok()?;
        let end = Instant::now() + Duration::from_secs(20);
        loop {
            if net.holder.0.try_wait().ok()?.is_some() || Instant::now() > end {
                return None;
            }
            if std::fs::read_link(net.path()).ok()? != ours {
                return Some(net);
            }
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// Runs `work` in this namespace. Its sockets and threads stay there.
    pub(crate) fn enter<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        let net = std::fs::File::open(self.path()).expect("the namespace exists");
        let inside = || {
            rustix::thread::move_into_link_name_space(net.as_fd(), None)
                .expect("the namespace can be entered");
            work()
        };
        let result = std::thread::scope(|scope| scope.spawn(inside).join());
        result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    pub(crate) fn path(&self) -> String {
        format!("/proc/{}/ns/net", self.holder.0.id())
    }

    pub(crate) fn command(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", self.path())).arg(program);
        command
    }

    /// Packets that the rules have dropped.
    fn dropped(&self) -> u64 {
        let output = self
            .command("nft")
            .args(["list", "ruleset"])
            .env("PATH", search_path())
            .output();
        let text = output.map(|o| String::from_utf8_lossy(&o.stdout).into_owned());
        let text = text.unwrap_or_default();
        let counts = text.split("counter packets ").skip(1);
        counts
            .filter_map(|rest| rest.split(' ').next()?.parse::<u64>().ok())
            .sum()
    }

    /// Runs a program with `script` on its standard input, and returns whether it succeeded.
    pub(crate) fn run(&self, program: &str, script: &str) -> bool {
        let mut words = program.split(' ');
        let mut command = self.command(words.next().expect("a program"));
        let child = command
            .args(words)
            .env("PATH", search_path())
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn();
        let mut child = match child {
            Ok(child) => child,
            Err(error) => {
                let _ = writeln!(std::io::stderr(), "cannot start {program}: {error}");
                return false;
            }
        };
        let mut input = child.stdin.take().expect("it is piped");
        let is_written = input.write_all(script.as_bytes()).is_ok();
        drop(input);
        child.wait().is_ok_and(|end| end.success()) && is_written
    }
}

/// A search path that includes root's programs for other users too.
fn search_path() -> String {
    let path = std::env::var("PATH").unwrap_or_default();
    format!("{path}:/usr/sbin:/sbin")
}
