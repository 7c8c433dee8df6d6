//! The simulated network. Each direction between two hosts is a link with its own faults.
//!
//! A datagram may be lost, duplicated, delayed, corrupted or queued. Stream messages arrive intact and in
//! order: packet loss only delays them, and a partition drops them. The network decides a message's fate when
//! it is sent, so a message that is in transit when a partition begins still arrives. The network does not
//! know which processes are running.

use std::collections::{BTreeMap, BTreeSet};

use base::{Duration, Rng, Time, Way};

use super::Host;

/// One direction between two hosts. Probabilities are in thousandths.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link {
    /// The minimum and maximum of the normal delay.
    pub delay: (Duration, Duration),
    /// The probability that a datagram is lost.
    pub loss: u64,
    /// The probability that a datagram arrives twice.
    pub duplicated: u64,
    /// The probability that a datagram is delayed by up to [`Self::late_by`], and so reordered.
    pub late: u64,
    /// The maximum extra delay of a late datagram.
    pub late_by: Duration,
    /// The probability that a datagram has bits flipped.
    pub corrupted: u64,
    /// The bandwidth, or 0 for no limit.
    pub bytes_per_second: u64,
    /// The size of the send queue of a slow link. Datagrams beyond it are dropped.
    pub queue_bytes: u64,
}

impl Link {
    /// A good local network: 0.2 to 2 ms, nothing lost.
    #[must_use]
    pub const fn lan() -> Self {
        Self {
            delay: (Duration::from_micros(200), Duration::from_millis(2)),
            loss: 0,
            duplicated: 0,
            late: 0,
            late_by: Duration::from_millis(500),
            corrupted: 0,
            bytes_per_second: 0,
            queue_bytes: 256 * 1024,
        }
    }

    /// A local network that loses `thousandths` of all datagrams.
    #[must_use]
    pub const fn lossy(thousandths: u64) -> Self {
        let mut link = Self::lan();
        link.loss = thousandths;
        link
    }

    /// A link with a fixed delay of `millis` and no loss.
    #[must_use]
    pub const fn distant(millis: u64) -> Self {
        let mut link = Self::lan();
        link.delay = (Duration::from_millis(millis), Duration::from_millis(millis));
        link
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Arrival {
    pub at: Time,
    /// The delivered bytes, which may be corrupted.
    pub bytes: Vec<u8>,
}

/// Counters of sent traffic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bytes {
    /// Datagrams handed to the network.
    pub datagrams: u64,
    /// The total size of the datagrams in bytes, without headers.
    pub datagram_bytes: u64,
    /// Stream messages handed to the network.
    pub streams: u64,
    /// The total size of the stream messages in bytes, without headers.
    pub stream_bytes: u64,
}

impl Bytes {
    /// Returns the payload bytes of datagrams and streams together.
    #[must_use]
    pub const fn total(&self) -> u64 {
        self.datagram_bytes + self.stream_bytes
    }
}

/// The links between all hosts.
#[derive(Clone, Debug)]
pub struct Network {
    rng: Rng,
    /// The settings of every link that has none of its own.
    pub default: Link,
    links: BTreeMap<(Host, Host), Link>,
    cut: BTreeSet<(Host, Host)>,
    /// For each link with limited bandwidth, when it will have sent all queued bytes.
    busy: BTreeMap<(Host, Host), Time>,
    /// For each link, the arrival time of its last stream message. The next message must arrive later.
    streams: BTreeMap<(Host, Host), Time>,
    sent: BTreeMap<Host, Bytes>,
}

/// A stream retransmits a lost message at most this many times, and then drops the message.
const RETRANSMISSIONS: u32 = 8;
/// The delay of the first retransmission. It doubles with each further one.
const RETRANSMIT_AFTER: Duration = Duration::from_millis(200);

impl Network {
    /// Creates a network in which all links have the same settings.
    #[must_use]
    pub const fn new(seed: u64, default: Link) -> Self {
        Self {
            rng: Rng::new(seed),
            default,
            links: BTreeMap::new(),
            cut: BTreeSet::new(),
            busy: BTreeMap::new(),
            streams: BTreeMap::new(),
            sent: BTreeMap::new(),
        }
    }

    /// Overrides the settings of one direction. `None` restores the default.
    pub fn set(&mut self, from: Host, to: Host, link: Option<Link>) {
        match link {
            Some(link) => self.links.insert((from, to), link),
            None => self.links.remove(&(from, to)),
        };
    }

    #[must_use]
    pub fn link(&self, from: Host, to: Host) -> &Link {
        self.links.get(&(from, to)).unwrap_or(&self.default)
    }

    /// Drops all further traffic from `from` to `to`. The other direction is not affected.
    pub fn cut(&mut self, from: Host, to: Host) {
        self.cut.insert((from, to));
    }

    /// Undoes [`Self::cut`].
    pub fn reconnect(&mut self, from: Host, to: Host) {
        self.cut.remove(&(from, to));
    }

    /// Ends all partitions, removes all per-link settings, and empties the send queues.
    pub fn heal(&mut self) {
        self.cut.clear();
        self.links.clear();
        self.busy.clear();
        self.streams.clear();
    }

    /// Returns whether traffic can pass from `from` to `to`.
    #[must_use]
    pub fn is_open(&self, from: Host, to: Host) -> bool {
        !self.cut.contains(&(from, to))
    }

    /// Returns the traffic that a host has sent so far.
    #[must_use]
    pub fn sent(&self, from: Host) -> Bytes {
        self.sent.get(&from).copied().unwrap_or_default()
    }

    /// Sends a message, and returns its deliveries: none if it is lost, two if it is duplicated.
    pub fn send(
        &mut self,
        now: Time,
        from: Host,
        to: Host,
        way: Way,
        bytes: Vec<u8>,
    ) -> Vec<Arrival> {
        self.count_sent(from, way, bytes.len() as u64);
        if !self.is_open(from, to) {
            return Vec::new();
        }
        let link = self.link(from, to).clone();
        let Some(leaves) = self.enqueue(now, from, to, way, &link, bytes.len() as u64) else {
            return Vec::new();
        };
        match way {
            Way::Datagram => self.datagram(leaves, &link, bytes),
            Way::Stream => self
                .stream(leaves, from, to, &link, bytes)
                .into_iter()
                .collect(),
        }
    }

    fn count_sent(&mut self, from: Host, way: Way, len: u64) {
        let sent = self.sent.entry(from).or_default();
        match way {
            Way::Datagram => {
                sent.datagrams += 1;
                sent.datagram_bytes += len;
            }
            Way::Stream => {
                sent.streams += 1;
                sent.stream_bytes += len;
            }
        }
    }

    /// Queues a message, and returns when its last byte is sent, or `None` if a full queue drops a datagram.
    fn enqueue(
        &mut self,
        now: Time,
        from: Host,
        to: Host,
        way: Way,
        link: &Link,
        len: u64,
    ) -> Option<Time> {
        if link.bytes_per_second == 0 {
            return Some(now);
        }
        let micros = |bytes: u64| bytes.saturating_mul(1_000_000) / link.bytes_per_second;
        let busy = self.busy.entry((from, to)).or_insert(now);
        let start = (*busy).max(now);
        let waits = start.since(now) > Duration::from_micros(micros(link.queue_bytes));
        if waits && way == Way::Datagram {
            return None;
        }
        *busy = start + Duration::from_micros(micros(len));
        Some(*busy)
    }

    fn datagram(&mut self, leaves: Time, link: &Link, mut bytes: Vec<u8>) -> Vec<Arrival> {
        if self.happens(link.loss) {
            return Vec::new();
        }
        let copies = if self.happens(link.duplicated) { 2 } else { 1 };
        if self.happens(link.corrupted) {
            self.corrupt(&mut bytes);
        }
        let mut arrivals = Vec::with_capacity(copies);
        for _ in 0..copies {
            let mut at = leaves + self.delay(link);
            if self.happens(link.late) {
                at += self.up_to(link.late_by);
            }
            let bytes = bytes.clone();
            arrivals.push(Arrival { at, bytes });
        }
        arrivals
    }

    fn stream(
        &mut self,
        leaves: Time,
        from: Host,
        to: Host,
        link: &Link,
        bytes: Vec<u8>,
    ) -> Option<Arrival> {
        let mut at = leaves + self.delay(link);
        let mut wait = RETRANSMIT_AFTER;
        let mut lost = 0;
        while self.happens(link.loss) {
            lost += 1;
            if lost > RETRANSMISSIONS {
                return None;
            }
            at += wait;
            wait *= 2;
        }
        let after = self.streams.entry((from, to)).or_default();
        *after = at.max(*after + Duration::from_micros(1));
        Some(Arrival { at: *after, bytes })
    }

    fn delay(&mut self, link: &Link) -> Duration {
        let (least, most) = link.delay;
        least + self.up_to(most.saturating_sub(least))
    }

    fn up_to(&mut self, most: Duration) -> Duration {
        let micros = u64::try_from(most.as_micros()).unwrap_or(u64::MAX);
        Duration::from_micros(self.rng.below(micros.saturating_add(1)))
    }

    fn happens(&mut self, thousandths: u64) -> bool {
        thousandths > 0 && self.rng.below(1_000) < thousandths
    }

    fn corrupt(&mut self, bytes: &mut [u8]) {
        for _ in 0..=self.rng.below(3) {
            let at = self.rng.below(bytes.len() as u64);
            let bit = self.rng.below(8);
            if let Some(byte) = bytes.get_mut(usize::try_from(at).expect("below a length")) {
                *byte ^= 1 << bit;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: Host = Host(0);
    const B: Host = Host(1);

    fn arrivals(link: Link, way: Way, count: usize) -> Vec<Arrival> {
        let mut network = Network::new(3, link);
        (0..count)
            .flat_map(|_| network.send(Time(0), A, B, way, vec![7; 100]))
            .collect()
    }

    #[test]
    fn a_lossy_link_drops_datagrams_at_its_rate_but_no_stream_messages() {
        let arrived = arrivals(Link::lossy(100), Way::Datagram, 10_000).len();
        assert!((8_800..9_200).contains(&arrived), "{arrived} of 10,000");
        assert_eq!(arrivals(Link::lossy(100), Way::Stream, 1_000).len(), 1_000);
    }

    #[test]
    fn a_stream_keeps_its_order_despite_packet_loss() {
        let arrived = arrivals(Link::lossy(300), Way::Stream, 1_000);
        assert!(arrived.windows(2).all(|two| two[0].at < two[1].at));
    }

    #[test]
    fn a_cut_link_blocks_only_one_direction_until_the_network_heals() {
        let mut network = Network::new(1, Link::lan());
        network.cut(A, B);
        assert!(network.send(Time(0), A, B, Way::Stream, vec![1]).is_empty());
        assert_eq!(network.send(Time(0), B, A, Way::Stream, vec![1]).len(), 1);
        network.heal();
        assert_eq!(network.send(Time(0), A, B, Way::Datagram, vec![1]).len(), 1);
    }

    #[test]
    fn a_slow_link_drops_the_datagrams_that_overflow_its_queue() {
        let mut link = Link::lan();
        link.bytes_per_second = 10_000;
        link.queue_bytes = 1_000;
        let arrived = arrivals(link, Way::Datagram, 50);
        assert!((10..14).contains(&arrived.len()), "{}", arrived.len());
        assert!(arrived.last().expect("some").at > Time(100_000));
    }

    #[test]
    fn a_link_duplicates_delays_and_corrupts_datagrams_as_configured() {
        let mut link = Link::lan();
        (link.duplicated, link.late, link.corrupted) = (1_000, 500, 1_000);
        let arrived = arrivals(link, Way::Datagram, 100);
        assert_eq!(arrived.len(), 200);
        assert!(arrived.iter().any(|arrival| arrival.at > Time(10_000)));
        assert!(arrived.iter().any(|arrival| arrival.bytes != vec![7; 100]));
    }
}
