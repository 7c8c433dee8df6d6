//! Collects check results and changes of ownership for the history, and hands it over on shutdown.
//!
//! Nothing here waits: results that the history thread cannot take are dropped and counted.

use base::{Duration, Slot, Time, Wall};
use health::MemberState;
use health::{CheckResult, Input, MemberView, Recorder, Row};

use super::{DRAIN, Driver};

/// The results collected since the last flush.
#[derive(Debug, Default)]
pub(super) struct HistoryBuffer {
    pub(super) recorder: Recorder,
    pub(super) must_flush: bool,
    flushed_at: Time,
    /// The start of the current or next maintenance window. Checks before it need no lookup.
    next_window: Option<Wall>,
    /// When the shutdown began, while it waits for the history.
    leaving_since: Option<Time>,
    has_begun_handover: bool,
    /// The time before which the journal was last asked to delete incidents.
    expired_before: Option<Wall>,
}

const FLUSH_INTERVAL: Duration = Duration::from_secs(1);
/// The number of notes that triggers an early flush.
const NOTES_MAX: usize = 16_384;

impl Driver {
    /// Gives all targets away. The node leaves once peers have their history, or after [`DRAIN`].
    pub(super) fn drain_and_leave(&mut self) {
        self.is_leaving = true;
        self.handle.set_ready(false);
        self.history
            .leaving_since
            .get_or_insert(self.handle.clock().now());
        self.last_request.0 += 1;
        self.feed(Input::Drain(self.last_request));
    }

    /// Whether the shutdown is waiting for the history, which does not wake the driver.
    pub(super) const fn awaits_history(&self) -> bool {
        self.history.leaving_since.is_some()
    }

    /// Whether the drain can move no more targets away from this node.
    fn is_drain_final(&self) -> bool {
        let Some(cluster_view) = self.node.view().cluster_view() else {
            return true;
        };
        let mut live = cluster_view
            .members
            .iter()
            .filter(|member| matches!(member.state, MemberState::Alive | MemberState::Suspect));

        // A draining node keeps only targets that no other node can take, as in a one-node zone.
        let is_drained =
            |member: &MemberView| member.name == self.handle.identity().name && member.is_draining;
        live.clone().any(is_drained) || live.all(|member| member.is_draining)
    }

    /// During a shutdown, leaves the cluster once peers have the history or [`DRAIN`] has passed.
    fn leave_once_handed_over(&mut self) {
        let Some(since) = self.history.leaving_since else {
            return;
        };

        if self.is_drain_final() && !self.history.has_begun_handover {
            self.history.has_begun_handover = true;
            self.handle.history().leave();
        }

        let remaining = DRAIN.saturating_sub(self.handle.clock().now().since(since));
        if !self.handle.history().is_handed_over() {
            if !remaining.is_zero() {
                return;
            }
            tracing::warn!(
                event = "history_handover_timeout",
                backlog = self.handle.history().totals().backlog,
                "handing over the history timed out; keep this data directory until roundsman_history_backlog is 0 on the other nodes"
            );
        }

        self.history.leaving_since = None;
        self.feed(Input::Leave(remaining));
        self.dispatcher.cancel_unsent();
    }

    pub(super) fn record_check(
        &mut self,
        slot: Slot,
        at: Wall,
        result: CheckResult,
        took: Duration,
    ) {
        let history = &mut self.history;
        let handle = &self.handle;
        let has_window = history.next_window.is_some_and(|from| from <= at);
        let is_maintained = |row: &Row| has_window && handle.is_maintained(row, at);
        let recorder = &mut history.recorder;
        recorder.check(&self.node, slot, (at, result, took), is_maintained);
    }

    /// Passes what was collected to the history thread.
    pub(super) fn update_history(&mut self) {
        let wall = self.handle.clock().wall();
        let recorder = &mut self.history.recorder;
        recorder.follow_owners(&self.node, wall, |row| self.handle.is_maintained(row, wall));
        self.flush_history_if_due();
        self.leave_once_handed_over();
    }

    pub(super) fn find_next_window(&mut self) {
        let wall = self.handle.clock().wall();
        let alert_status = self.handle.alert_status();
        let windows = alert_status
            .quiet
            .windows
            .iter()
            .filter(|window| wall < window.until);
        self.history.next_window = windows.map(|window| window.from).min();
    }

    fn flush_history_if_due(&mut self) {
        let now = self.handle.clock().now();
        let is_due =
            now.since(self.history.flushed_at) >= FLUSH_INTERVAL || self.history.must_flush;
        if !is_due && !self.history.recorder.is_due(NOTES_MAX) {
            return;
        }

        self.history.flushed_at = now;
        self.history.must_flush = false;
        self.find_next_window();

        // Incidents expire with the ledger's months, which a wrong clock cannot erase.
        let expired = self.handle.history().totals().incidents_expired_before;
        let previous = std::mem::replace(&mut self.history.expired_before, expired);
        if previous != expired
            && let Some(before) = expired
        {
            self.feed(Input::Expire(before));
        }

        if let Err(refused) = self.handle.history().note(self.history.recorder.take()) {
            self.handle.meters().history_dropped.add(1);
            self.history.recorder.put_back(refused);
        }
    }
}
