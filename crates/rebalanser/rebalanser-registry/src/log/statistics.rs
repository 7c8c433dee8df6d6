//! The state and counters that a log server reports.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::rt::WatchReceiver;

use super::lock;
use super::node::Node;
use super::wire::{Listed, Status};
use crate::{Identity, Revision};

/// One server of a log, as seen by the server that reported it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Server {
    /// Its address in the log's membership, as `HOST:PORT`.
    pub address: String,
    /// Whether it counts for the quorum. Otherwise it is a learner: it is catching up, or was replaced.
    pub is_voter: bool,
    /// Whether it is the leader. False for all servers if the reporting server has no quorum.
    pub is_leader: bool,
    /// Whether the reporting server reaches it.
    pub is_reachable: bool,
}

/// The state of one server, and its counters since it started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Statistics {
    /// The identity of its log; `None` until the log is formed, and while the server refuses to serve.
    pub identity: Option<Identity>,
    /// Whether it can serve requests: it has been in contact with a quorum, directly or through the leader, within
    /// the last two seconds.
    pub is_ready: bool,
    /// Whether it is the leader and has a quorum.
    pub is_leader: bool,
    /// The reason why it is not part of a working log, with the remedy.
    pub problem: Option<String>,
    /// The log's servers, sorted by address.
    pub servers: Vec<Server>,
    /// The Raft term.
    pub term: u64,
    /// How often it has seen a different server become the leader, including the first.
    pub leader_changes: u64,
    /// The index of the last entry that it has applied.
    pub applied_index: u64,
    /// The number of entries on its disk.
    pub entries: u64,
    /// The revision of its copy of the keys.
    pub revision: Revision,
    /// The number of keys.
    pub keys: u64,
    /// The size of its data file.
    pub disk_bytes: u64,
    /// Open connections from clients and peers.
    pub connections: u64,
    /// Connections that ended before their handshake was complete.
    pub failed_handshakes: u64,
    /// Reads that it handled as the leader.
    pub reads: u64,
    /// Writes that it handled as the leader.
    pub writes: u64,
    /// Requests that it forwarded to the leader.
    pub forwarded_requests: u64,
    /// Reads and writes that it declined, or whose outcome is unknown.
    pub failed_requests: u64,
    /// How long it took to write and fsync each batch.
    pub fsyncs: Histogram,
    /// The free space on the file system of its data directory, if known.
    pub disk_free_bytes: Option<u64>,
    /// Writes that it has accepted as the leader and not completed yet.
    pub queued_writes: u64,
    /// The size of those writes.
    pub queued_bytes: u64,
    /// Writes that it refused because the queue was full.
    pub refused_writes: u64,
    /// Writes that it discarded unexecuted because they had expired, their client had disconnected, or it had
    /// stopped leading.
    pub dropped_writes: u64,
    /// Problems with its disk that an operator should fix, each with the remedy.
    pub warnings: Vec<String>,
}

/// A distribution of durations.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Histogram {
    /// Element `n` counts the durations of at most 2^n ms.
    buckets: [u64; 14],
    count: u64,
    sum: Duration,
}

impl Histogram {
    /// Returns ascending upper bounds, each with the number of durations that do not exceed it.
    pub fn buckets(&self) -> impl Iterator<Item = (Duration, u64)> {
        Self::bounds().zip(self.buckets)
    }

    /// Returns the number of durations.
    pub const fn count(&self) -> u64 {
        self.count
    }

    /// Returns the sum of all durations.
    pub const fn sum(&self) -> Duration {
        self.sum
    }

    pub(super) fn record(&mut self, duration: Duration) {
        for (bucket, bound) in self.buckets.iter_mut().zip(Self::bounds()) {
            *bucket += u64::from(duration <= bound);
        }
        self.count += 1;
        self.sum += duration;
    }

    fn bounds() -> impl Iterator<Item = Duration> {
        (0..u64::BITS).map(|exponent| Duration::from_millis(1 << exponent))
    }
}

pub(super) fn servers(status: &Status) -> Vec<Server> {
    let server = |listed: &Listed| Server {
        address: listed.address.clone(),
        is_voter: listed.is_voter,
        is_leader: status.is_ready && status.leader == Some(listed.id),
        is_reachable: listed.is_reachable,
    };
    let mut servers: Vec<Server> = status.servers.iter().map(server).collect();
    servers.sort_by(|one, other| one.address.cmp(&other.address));
    servers
}

impl Statistics {
    pub(super) fn of(node: &Node, file: &Path) -> Self {
        let status = node.status();
        let counters = &node.counters;
        let metrics = node.raft.metrics().borrow_watched().clone();
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let end = metrics.last_log_index.map_or(0, |index| index + 1);
        let queue = node.queue.counts();
        let fsyncs = node.disk.fsyncs().histogram.clone();
        let disk_free_bytes = lock(&node.state).free_bytes;

        Self {
            identity: status.log.map(Identity),
            is_ready: status.is_ready && status.log.is_some(),
            is_leader: status.is_ready && status.leader == Some(node.id),
            servers: servers(&status),
            problem: status.problem,
            term: metrics.current_term,
            leader_changes: read(&counters.leader_changes),
            applied_index: metrics.last_applied.map_or(0, |id| id.index),
            entries: end.saturating_sub(metrics.purged.map_or(0, |id| id.index + 1)),
            revision: node.replica.revision(),
            keys: node.replica.keys() as u64,
            disk_bytes: file.metadata().map_or(0, |file| file.len()),
            connections: read(&counters.connections),
            failed_handshakes: read(&counters.failed_handshakes),
            reads: read(&counters.reads),
            writes: read(&counters.writes),
            forwarded_requests: read(&counters.forwarded),
            failed_requests: read(&counters.failed),
            fsyncs,
            disk_free_bytes,
            queued_writes: queue.writes as u64,
            queued_bytes: queue.bytes as u64,
            refused_writes: queue.refused,
            dropped_writes: queue.dropped,
            warnings: status.disk.warnings,
        }
    }
}
