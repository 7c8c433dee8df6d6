//! Collects check results and changes of ownership for the history, and hands it over on shutdown.
//!
//! Nothing here waits: results that the history thread cannot take are dropped and counted.

use base::{Duration, Slot, Time, Wall};
use health::MemberState;
use health::{CheckResult, Input, MemberView, Phases, Row};
use history::Recorder;

use super::{DRAIN, Driver};

/// The results collected since the last flush.
#[derive(Debug, Default)]
pub(super) struct HistoryBuffer {
    pub(super) recorder: Recorder,
    /// Whether the next turn flushes, however recent the last flush was.
    pub(super) must_flush: bool,
    flushed_at: Time,
    /// The start of the current or next maintenance window. Checks before it need no lookup.
    next_window: Option<Wall>,
    /// When the shutdown began, while it waits for the history.
    leaving_since: Option<Time>,
    /// Whether the history thread was told to send everything to the remaining nodes.
    has_begun_handover: bool,
    /// The time before which the journal was last asked to delete incidents.
    expired_before: Option<Wall>,
}

const FLUSH_INTERVAL: Duration = Duration::from_secs(1);
/// The number of collected results and changes that triggers an early flush.
const NOTES_MAX: usize = 16_384;

impl Driver {
    /// Gives all targets away. The node leaves once peers have their history and its deliveries are
    /// recorded, or after [`DRAIN`].
    pub(super) fn drain_and_leave(&mut self) {
        self.is_leaving = true;
        self.handle.set_ready(false);
        self.history
            .leaving_since
            .get_or_insert(self.handle.clock().now());

        // The drain waits for the deliveries in flight, so leave those that are still connecting to
        // the next sender.
        self.feed(Input::StopAlerts);
        self.dispatcher.cancel_unsent();

        self.last_request.0 += 1;
        self.feed(Input::Drain(self.last_request));
    }

    /// Whether the shutdown is waiting for the history, which does not wake the driver.
    pub(super) const fn awaits_history(&self) -> bool {
        self.history.leaving_since.is_some()
    }

    /// Whether this node, which is shutting down, has given away every target that another node can
    /// take. Giving the targets away is called *draining*.
    fn is_drain_final(&self) -> bool {
        let Some(cluster_view) = self.node.view().cluster_view() else {
            // A standalone node has nobody to give targets to.
            return true;
        };
        let live_members = || {
            let members = cluster_view.members.iter();
            members
                .filter(|member| matches!(member.state, MemberState::Alive | MemberState::Suspect))
        };
        let is_this_node = |member: &MemberView| member.name == self.handle.identity().name;

        let is_listed_as_live = live_members().any(is_this_node);
        if is_listed_as_live {
            // The targets are reassigned by the time the view shows this node as draining.
            live_members().any(|member| is_this_node(member) && member.is_draining)
        } else {
            // The view does not list this node as live, so wait only while some live member could
            // still take targets.
            live_members().all(|member| member.is_draining)
        }
    }

    /// During a shutdown, leaves the cluster once peers have the history and the records of the
    /// bulletins, or [`DRAIN`] has passed.
    fn leave_once_handed_over(&mut self) {
        let Some(since) = self.history.leaving_since else {
            return;
        };

        // The history is complete, and can be handed over, once no more targets move away.
        if self.is_drain_final() && !self.history.has_begun_handover {
            self.history.has_begun_handover = true;
            self.handle.history().leave();
        }

        let remaining = DRAIN.saturating_sub(self.handle.clock().now().since(since));
        let is_handed_over = self.handle.history().is_handed_over();
        let has_timed_out = remaining.is_zero();
        let may_leave = (is_handed_over && !self.handle.has_pending_bulletins()) || has_timed_out;
        if !may_leave {
            return;
        }
        if !is_handed_over {
            tracing::warn!(
                event = "history_handover_timeout",
                backlog = self.handle.history().totals().backlog,
                "handing over the history timed out; keep this data directory until roundsman_history_backlog is 0 on the other nodes"
            );
        }

        self.history.leaving_since = None;
        self.feed(Input::Leave(remaining));
    }

    /// Records the result of a check for the uptime history, together with whether a maintenance
    /// window covers it.
    pub(super) fn record_check(
        &mut self,
        slot: Slot,
        at: Wall,
        result: CheckResult,
        phases: Phases,
    ) {
        let history = &mut self.history;
        let handle = &self.handle;
        // Looking up a target's windows is costly, so do it only if some window has begun.
        let has_window_begun = history.next_window.is_some_and(|from| from <= at);
        let is_maintained = |row: &Row| has_window_begun && handle.is_maintained(row, at);
        let recorder = &mut history.recorder;
        recorder.check(&self.node, slot, (at, result, phases), is_maintained);
    }

    /// Records which targets this node has gained or lost, passes what was collected to the history
    /// thread, and advances a shutdown.
    pub(super) fn update_history(&mut self) {
        let wall = self.handle.clock().wall();
        let recorder = &mut self.history.recorder;
        recorder.follow_owners(&self.node, wall, |row| self.handle.is_maintained(row, wall));
        self.flush_history_if_due();
        self.leave_once_handed_over();
    }

    /// Stores when the current or next maintenance window begins, for [`Self::record_check`].
    pub(super) fn cache_next_window_start(&mut self) {
        let wall = self.handle.clock().wall();
        let alert_status = self.handle.alert_status();
        let windows = alert_status
            .quiet
            .windows
            .iter()
            .filter(|window| wall < window.until);
        self.history.next_window = windows.map(|window| window.from).min();
    }

    /// Passes the collected results to the history thread: once a second, when there are many, or
    /// before the process exits. Each flush also does the history's periodic upkeep.
    fn flush_history_if_due(&mut self) {
        let now = self.handle.clock().now();
        let has_interval_passed = now.since(self.history.flushed_at) >= FLUSH_INTERVAL;
        let is_due = has_interval_passed
            || self.history.must_flush
            || self.history.recorder.is_due(NOTES_MAX);
        if !is_due {
            return;
        }
        self.history.flushed_at = now;
        self.history.must_flush = false;

        // Upkeep: a maintenance window may have ended, and incidents may have grown too old.
        self.cache_next_window_start();
        self.expire_incidents();

        self.flush_history();
    }

    /// Passes the collected notes to the history thread, which refuses them if its queue is full.
    fn flush_history(&mut self) {
        let notes = self.history.recorder.take();
        if let Err(refused) = self.handle.history().note(notes) {
            // The check results are dropped. The recorder takes back only the notes that add or
            // remove a target, without which that target's history would be wrong.
            self.handle.meters().history_dropped.add(1);
            self.history.recorder.put_back(refused);
        }
    }

    /// Asks the node to delete old incidents whenever their cutoff has changed. The cutoff follows
    /// the months that the uptime ledger keeps, rather than the clock, so that a wrong clock cannot
    /// erase incidents.
    fn expire_incidents(&mut self) {
        let cutoff = self.handle.history().totals().incidents_expired_before;
        let previous = std::mem::replace(&mut self.history.expired_before, cutoff);
        if previous != cutoff
            && let Some(before) = cutoff
        {
            self.feed(Input::Expire(before));
        }
    }
}
