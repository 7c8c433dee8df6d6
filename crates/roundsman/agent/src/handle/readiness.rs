//! Whether the node is starting, catching up with its peers, ready or stopping.

use std::ops::Range;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use arc_swap::ArcSwapOption;
use base::{Duration, Time};
use tokio::sync::watch;

use super::NodeHandle;
use crate::telemetry::liveness::Liveness;

/// How long reads wait for a first sync. One that has lost its peer never ends, and must not keep
/// Prometheus from seeing the node.
const SYNCED_WITHIN: Duration = Duration::from_mins(1);

/// The flags and times that describe the node's phase.
#[derive(Debug, Default)]
pub(super) struct Readiness {
    /// Set once checks have started, and cleared during a handover.
    ready: AtomicBool,
    /// See [`NodeHandle::awaits_peers`].
    awaits_peers: AtomicBool,
    /// The time at which reads stop waiting for the first sync. It is set while a new data
    /// directory receives the cluster's data, which may begin long after the start.
    sync_deadline: ArcSwapOption<Time>,
    /// See [`health::Node::settled`]. It is `None` until the first turn.
    settled: Mutex<Option<Range<Time>>>,
    /// Set at shutdown, to end open streams.
    stopping: watch::Sender<bool>,
    /// Has a receiver for each [`PendingBulletin`](super::bulletins::PendingBulletin).
    pub(super) bulletins: watch::Sender<()>,
}

impl Readiness {
    fn settled(&self) -> MutexGuard<'_, Option<Range<Time>>> {
        self.settled.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl NodeHandle {
    /// Returns the startup progress or the state of the event loop.
    #[must_use]
    pub fn liveness(&self) -> Liveness {
        self.liveness_monitor.read(self.clock.now())
    }

    /// Whether checks have started and the event loop is running.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.is_marked_ready() && self.liveness() == Liveness::Running
    }

    /// Returns the value of the last [`Self::set_ready`], even if the event loop has stalled since.
    pub(crate) fn is_marked_ready(&self) -> bool {
        self.readiness.ready.load(Relaxed)
    }

    /// Records whether checks have started. A node that hands over its targets is not ready.
    pub fn set_ready(&self, is_ready: bool) {
        self.readiness.ready.store(is_ready, Relaxed);
    }

    /// Whether this node is a cluster member that has neither been ready since its start nor waited
    /// long enough for that.
    pub fn awaits_peers(&self) -> bool {
        self.readiness.awaits_peers.load(Relaxed)
    }

    /// Begins or ends the wait that [`Self::awaits_peers`] reports.
    pub fn set_awaits_peers(&self, awaits_peers: bool) {
        self.readiness.awaits_peers.store(awaits_peers, Relaxed);
    }

    /// Whether the node may have yet to learn of the writes that it missed while it was down.
    pub fn is_catching_up(&self) -> bool {
        self.awaits_peers() && !self.is_marked_ready()
    }

    /// Whether the node is starting, and has yet to read its items from the disk or from its peers. They may
    /// end a session or close reads.
    pub fn may_lack_items(&self) -> bool {
        let is_behind = (self.awaits_peers() || self.is_syncing()) && !self.is_marked_ready();
        is_behind || matches!(self.liveness(), Liveness::Loading(..))
    }

    /// Whether the node may have some of its peers' targets, but not yet their settings.
    pub fn is_syncing(&self) -> bool {
        let deadline = self.readiness.sync_deadline.load();
        deadline
            .as_deref()
            .is_some_and(|deadline| self.clock.now() < *deadline)
    }

    /// Records whether a new data directory is receiving the cluster's data. Repeated calls do not
    /// extend the deadline.
    pub fn set_syncing(&self, is_syncing: bool) {
        let has_deadline = self.readiness.sync_deadline.load().is_some();
        if is_syncing && !has_deadline {
            self.set_sync_deadline(self.clock.now() + SYNCED_WITHIN);
        } else if !is_syncing && has_deadline {
            self.readiness.sync_deadline.store(None);
        }
    }

    /// Sets the time at which [`Self::is_syncing`] ends. Tests call it to skip the wait.
    pub fn set_sync_deadline(&self, deadline: Time) {
        self.readiness.sync_deadline.store(Some(Arc::new(deadline)));
    }

    /// Whether the node has just been interrupted, so that its peers' latest writes may be missing.
    pub fn is_unsettled(&self) -> bool {
        let settled = self.readiness.settled();
        settled
            .as_ref()
            .is_some_and(|period| !period.contains(&self.clock.now()))
    }

    /// Publishes [`health::Node::settled`].
    pub(crate) fn set_settled(&self, settled: Range<Time>) {
        *self.readiness.settled() = Some(settled);
    }

    pub fn is_stopping(&self) -> bool {
        *self.readiness.stopping.borrow()
    }

    /// Returns a receiver whose value becomes `true` when the shutdown begins.
    pub fn watch_stopping(&self) -> watch::Receiver<bool> {
        self.readiness.stopping.subscribe()
    }

    /// Announces the shutdown, which ends open streams.
    pub fn set_stopping(&self) {
        self.readiness.stopping.send_replace(true);
    }
}
