//! The state that all tasks of one server share.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use openraft::rt::WatchReceiver;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{info, warn};

use super::disk::{Disk, aside};
use super::link::Links;
use super::queue::Queue;
use super::snapshot::Incoming;
use super::store::Store;
use super::wire::{Greeting, Status};
use super::{LogId, Raft, StoredMembership, lock};
use crate::replica::Replica;
use crate::{Identity, Tls};

/// How often a warning about a lasting condition is repeated.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

pub(super) type Membership = Arc<StoredMembership>;

pub(super) struct Node {
    pub(super) id: u64,
    pub(super) raft: Raft,
    pub(super) disk: Disk,
    pub(super) store: Store,
    pub(super) queue: Arc<Queue>,
    pub(super) replica: Replica,
    /// The last entry that was applied to the replica.
    pub(super) applied: watch::Receiver<Option<LogId>>,
    pub(super) links: Arc<Links>,
    pub(super) tls: Option<Tls>,
    /// The addresses given with `--join`.
    pub(super) join: Vec<String>,
    /// The log's identity, once it is stored on this server's disk.
    pub(super) log: OnceLock<u128>,
    /// The response to pings, which [`super::timers`] keeps current.
    pub(super) greeting: watch::Sender<Greeting>,
    pub(super) state: Mutex<State>,
    /// Held during a membership change.
    pub(super) changing: tokio::sync::Mutex<()>,
    /// Limits the Raft requests that wait in the engine, which a stalled disk can block.
    pub(super) replicating: tokio::sync::Semaphore,
    pub(super) incoming: Mutex<Incoming>,
    pub(super) counters: Counters,
}

#[derive(Default)]
pub(super) struct State {
    /// When this server last accepted a request from a leader.
    pub(super) leader_contact: Option<Instant>,
    /// When this server last granted a vote.
    pub(super) voted: Option<Instant>,
    /// Since when each unreachable member has been so.
    pub(super) unreachable: BTreeMap<u64, Instant>,
    /// The addresses of another log that expects one of its servers at this server's address.
    pub(super) claimants: Vec<String>,
    /// Whether a server has greeted this one without saying whom it is looking for.
    pub(super) has_anonymous_peer: bool,
    /// See [`Greeting::wanted`].
    pub(super) wanted: Vec<String>,
    /// The reason why forming or joining is waiting.
    pub(super) waiting: Option<String>,
    /// Why this server must not serve its log.
    pub(super) refusal: Option<String>,
    /// Whether this leader sends no heartbeats because its disk has stalled.
    pub(super) is_yielding: bool,
    /// The free space on this server's disk.
    pub(super) free_bytes: Option<u64>,
    pub(super) disk_warnings: Vec<String>,
    /// When each kind of warning was last logged.
    warned: BTreeMap<&'static str, Instant>,
}

#[derive(Default)]
pub(super) struct Counters {
    pub(super) connections: AtomicU64,
    pub(super) failed_handshakes: AtomicU64,
    pub(super) leader_changes: AtomicU64,
    pub(super) reads: AtomicU64,
    pub(super) writes: AtomicU64,
    pub(super) forwarded: AtomicU64,
    pub(super) failed: AtomicU64,
}

pub(super) fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

impl Node {
    pub(super) fn log(&self) -> Option<u128> {
        self.log.get().copied()
    }

    /// Binds this server to a log for as long as it keeps its disk. Has no effect if it is bound already.
    pub(super) async fn adopt(&self, log: u128) {
        if self.log.set(log).is_err() {
            return;
        }
        info!(event = "log_identity_established", identity = %Identity(log), "the log's identity was initialized");
        let disk = self.disk.clone();
        // After a restart the identity is also found in the log's entries.
        if let Err(error) = aside(move || disk.keep("identity", &log)).await {
            warn!(event = "log_identity_write_failed", %error, "cannot store the log's identity");
        }
    }

    pub(super) fn membership(&self) -> Membership {
        self.raft
            .metrics()
            .borrow_watched()
            .membership_config
            .clone()
    }

    /// Whether this server stores any entry of a log.
    pub(super) fn has_entries(&self) -> bool {
        self.raft
            .metrics()
            .borrow_watched()
            .last_log_index
            .is_some()
    }

    pub(super) fn leader(&self) -> Option<u64> {
        self.raft.metrics().borrow_watched().current_leader
    }

    pub(super) fn is_ready(&self) -> bool {
        self.greeting.borrow().status.is_ready
    }

    /// Whether this server leads, and a quorum has confirmed that recently.
    pub(super) fn leads(&self) -> bool {
        leads(&self.greeting.borrow())
    }

    pub(super) fn is_reachable(&self, id: u64) -> bool {
        id == self.id || self.links.find(id).is_some()
    }

    pub(super) fn status(&self) -> Status {
        self.greeting.borrow().status.clone()
    }

    /// Limits each kind of warning to one per minute.
    pub(super) fn may_warn(&self, kind: &'static str) -> bool {
        let warned = &mut lock(&self.state).warned;
        let is_due = warned
            .get(kind)
            .is_none_or(|at| at.elapsed() >= WARNING_INTERVAL);
        if is_due {
            warned.insert(kind, Instant::now());
        }
        is_due
    }
}

pub(super) fn leads(greeting: &Greeting) -> bool {
    greeting.status.is_ready && greeting.status.leader == Some(greeting.id)
}

pub(super) fn contains(membership: &Membership, id: u64) -> bool {
    membership.membership().get_node(&id).is_some()
}

pub(super) fn voters(membership: &Membership) -> BTreeSet<u64> {
    membership.voter_ids().collect()
}

/// Whether the voters that `agree` form a quorum; during a change, in both the old and the new configuration.
pub(super) fn is_quorum(membership: &Membership, agree: impl Fn(u64) -> bool) -> bool {
    let is_majority =
        |voters: &BTreeSet<u64>| 2 * voters.iter().filter(|id| agree(**id)).count() > voters.len();
    let configurations = membership.membership().get_joint_config();
    !configurations.is_empty() && configurations.iter().all(is_majority)
}

impl std::fmt::Debug for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Node")
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}
