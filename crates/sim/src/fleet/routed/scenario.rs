//! The networks that routed nodes are tested on, and the route that each pair must end up with.

use base::{Duration, Rng};

/// How a host is connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Everything passes.
    Open,
    /// Open, and the node is a release without a router.
    Legacy,
    /// No datagram passes.
    NoUdp,
    /// No datagram enters.
    NoUdpIn,
    /// No datagram leaves.
    NoUdpOut,
    /// Datagrams above 1,000 bytes are dropped.
    SmallMtu,
    /// Only responses enter.
    Firewall,
    /// Only responses enter, and the source address is rewritten.
    Nat,
}

/// A change during a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// The host's access changes.
    Access(usize, Access),
    /// The host's NAT loses its table, so its connections die silently.
    Flush(usize),
    /// The host loses power.
    Stop(usize),
    /// A new process starts on the host, with an empty disk.
    Start(usize),
}

/// One run. All nodes join through the open hosts among the first two.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// The source of all randomness.
    pub seed: u64,
    /// Each host's access at the start.
    pub hosts: Vec<Access>,
    /// The changes, with their time in seconds.
    pub changes: Vec<(u64, Change)>,
    /// This host has the same address as the host before it, and runs only after a [`Change::Start`].
    pub twin: Option<usize>,
    /// Overlapping private networks: packets from the first host to the address of the second
    /// reach the third.
    pub shadows: Vec<[usize; 3]>,
    /// The round-trip time between any two hosts.
    pub rtt: Duration,
    /// The share of lost packets, in percent.
    pub loss: u64,
    /// The length of the run in seconds.
    pub seconds: u64,
}

impl Scenario {
    /// Draws the round-trip time (up to 300 ms) and the loss (up to 2%) from `seed`.
    #[must_use]
    pub fn new(seed: u64, hosts: &[Access], changes: &[(u64, Change)]) -> Self {
        let rtt_ms = [300, 2, 150][usize::try_from(seed % 3).expect("below 3")];
        let last = changes.iter().map(|(second, _)| *second).max();
        Self {
            seed,
            hosts: hosts.to_vec(),
            changes: changes.to_vec(),
            twin: None,
            shadows: Vec::new(),
            rtt: Duration::from_millis(rtt_ms),
            loss: Rng::new(seed).below(3),
            seconds: last.unwrap_or(0) + 40,
        }
    }
}

impl Access {
    pub(super) const fn is_dialable(self) -> bool {
        !matches!(self, Self::Firewall | Self::Nat)
    }

    /// The transports that may carry large datagram messages from this host to `other`.
    pub(super) const fn transports_to(self, other: Self) -> &'static [&'static str] {
        match (self, other) {
            (Self::Open | Self::Legacy, Self::Open | Self::Legacy) => &["udp"],
            // Each firewall admits datagrams only while its own host sends some.
            (Self::Firewall, Self::Firewall) => &["udp", "relay"],
            (Self::Firewall, Self::Open) | (Self::Open, Self::Firewall) => &["udp", "tcp"],
            _ if self.is_dialable() || other.is_dialable() => &["tcp"],
            _ => &["relay"],
        }
    }
}
