//! Adapts a store to the [`Node`] interface.
//!
//! Messages carry a checksum in place of the agent's authentication, so that corrupted bytes never
//! reach the store.

use std::net::{IpAddr, SocketAddr};

use base::{Duration, NodeId, Origin, Time, Version, Way, hash64};
use store::{Config, FlushId, Input, Output, Record, Store};

use super::view::View;
use world::{Boot, Effect, Host, Node};

/// A request from the run to a store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    Put(Vec<u8>, Vec<u8>),
    Delete(Vec<u8>),
    /// If the key has siblings, write its visible value again to replace them: a collapse write.
    Collapse(Vec<u8>),
    /// Set the live peers, and the peers that garbage collection waits for.
    Peers(Vec<NodeId>, Vec<NodeId>),
    /// Retire this origin, whose node is permanently gone.
    Retire(Origin),
}

/// A report from a store to the checker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Observation {
    /// The value of this key has changed and is on disk.
    Changed(Vec<u8>),
    /// This write is on this disk and on another one.
    Confirmed(Version),
    /// The store writes under this new origin from now on, for this reason.
    Renamed(Origin, &'static str),
}

#[derive(Clone, Debug)]
pub struct Instrumentation {
    /// Whether messages carry a checksum. Disable it to measure the store's own message sizes.
    pub sealed: bool,
    /// Datagrams that contain these bytes are counted.
    pub marker: Option<Vec<u8>>,
}

/// One host with a store.
#[derive(Debug)]
pub struct Replica {
    store: Store,
    sealed: bool,
    marker: Option<Vec<u8>>,
    /// How many datagrams with the marker have been sent.
    marked: u64,
    /// The longest datagram.
    longest: usize,
    /// The number of messages since the last input, and the maximum of that number.
    sends: (usize, usize),
}

#[must_use]
pub fn id_of(host: Host) -> NodeId {
    NodeId(u64::from(host.0) + 1)
}

#[must_use]
pub fn host_of(id: NodeId) -> Host {
    Host(u32::try_from(id.0 - 1).expect("ids are made from hosts"))
}

impl Replica {
    /// Starts a store from the host's disk. `change` adjusts the default settings.
    ///
    /// # Panics
    ///
    /// If the disk's content was not written by a store.
    #[must_use]
    pub fn new(boot: &Boot, tuning: &Instrumentation, change: impl FnOnce(&mut Config)) -> Self {
        let origin = Origin(hash64(&boot.seed.to_le_bytes()));
        let mut config = Config::lan(id_of(boot.host), origin, boot.seed);
        change(&mut config);
        let store = Store::new(config, records(&boot.disk)).expect("a disk that a store wrote");
        Self {
            store,
            sealed: tuning.sealed,
            marker: tuning.marker.clone(),
            marked: 0,
            longest: 0,
            sends: (0, 0),
        }
    }

    #[must_use]
    pub const fn store(&self) -> &Store {
        &self.store
    }

    /// How many datagrams with the marker have been sent.
    #[must_use]
    pub const fn marked(&self) -> u64 {
        self.marked
    }

    /// Returns the size of the longest datagram, without its checksum.
    #[must_use]
    pub const fn longest(&self) -> usize {
        self.longest
    }

    /// Returns the largest number of messages that one input has caused.
    #[must_use]
    pub const fn most_sends(&self) -> usize {
        self.sends.1
    }

    fn sealed(&self, mut bytes: Vec<u8>) -> Vec<u8> {
        if self.sealed {
            let sum = hash64(&bytes);
            bytes.extend_from_slice(&sum.to_le_bytes());
        }
        bytes
    }

    fn opened(&self, mut bytes: Vec<u8>) -> Option<Vec<u8>> {
        if !self.sealed {
            return Some(bytes);
        }
        let at = bytes.len().checked_sub(8)?;
        let sum = bytes.split_off(at);
        (hash64(&bytes).to_le_bytes() == sum[..]).then_some(bytes)
    }

    fn count(&mut self, way: Way, bytes: &[u8]) {
        self.sends.0 += 1;
        self.sends.1 = self.sends.1.max(self.sends.0);
        if way == Way::Datagram {
            self.longest = self.longest.max(bytes.len());
        }
        let Some(marker) = &self.marker else {
            return;
        };
        let found = bytes
            .windows(marker.len())
            .any(|window| window == &marker[..]);
        if way == Way::Datagram && found {
            self.marked += 1;
        }
    }
}

pub(crate) fn records(disk: &[(Vec<u8>, Vec<u8>)]) -> Vec<Record> {
    let record = |(key, content): &(Vec<u8>, Vec<u8>)| Record {
        key: key.clone(),
        content: Some(content.clone()),
    };
    disk.iter().map(record).collect()
}

fn host_at(address: SocketAddr) -> Host {
    let IpAddr::V4(ip) = address.ip() else {
        unreachable!("hosts have IPv4 addresses");
    };
    let [_, a, b, c] = ip.octets();
    Host(u32::from_be_bytes([0, a, b, c]))
}

impl Node for Replica {
    type Call = Call;
    type Observation = Observation;

    fn received(&mut self, now: Time, from: SocketAddr, way: Way, bytes: Vec<u8>) {
        if let Some(bytes) = self.opened(bytes) {
            let from = id_of(host_at(from));
            self.store.handle(now, Input::Received(from, way, bytes));
        }
    }

    fn call(&mut self, now: Time, call: Call) {
        let input = match call {
            Call::Put(key, value) => Input::Put(key, value),
            Call::Delete(key) => Input::Delete(key),
            Call::Collapse(key) => match View::of(&self.store).collapse(&key) {
                Some(Some(value)) => Input::Put(key, value),
                Some(None) => Input::Delete(key),
                None => return,
            },
            Call::Peers(live, frontier) => Input::Peers { live, frontier },
            Call::Retire(origin) => Input::Retire(origin),
        };
        self.store.handle(now, input);
    }

    fn persisted(&mut self, now: Time, flush: u64) {
        self.store.handle(now, Input::Persisted(FlushId(flush)));
    }

    fn moved(&mut self, _: Time, _: SocketAddr) {}

    fn tick(&mut self, now: Time) {
        self.store.handle(now, Input::Tick);
    }

    fn deadline(&self) -> Option<Time> {
        self.store.deadline()
    }

    fn poll(&mut self) -> Option<Effect<Observation>> {
        let Some(output) = self.store.poll() else {
            self.sends.0 = 0;
            return None;
        };
        Some(match output {
            Output::Send(to, way, bytes) => {
                self.count(way, &bytes);
                Effect::Send(host_of(to).address(0), way, self.sealed(bytes))
            }
            Output::Persist(flush, records) => {
                let write = |record: Record| (record.key, record.content);
                Effect::Persist(flush.0, records.into_iter().map(write).collect())
            }
            Output::Changed(key) => Effect::Report(Observation::Changed(key)),
            Output::Confirmed(version) => Effect::Report(Observation::Confirmed(version)),
            Output::Renamed(origin, why) => Effect::Report(Observation::Renamed(origin, why)),
        })
    }
}

/// How long a silent host counts as live, unless the retention is shorter.
pub(crate) const LIVE_TIMEOUT: Duration = Duration::from_secs(2);
