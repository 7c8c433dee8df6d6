//! Tracks the node's start, its housekeeping and its exit from a cluster.
//!
//! A node that leaves first drains. Its peers take over its sinks as soon as they learn of that, so
//! it announces the drain only once they know the result of each of its deliveries.

use base::{Duration, Time};

use crate::context::Context;
use crate::targets::Role;
use crate::timing::{SINK_HANDOVER_MAX, TICK};

/// How often a leaving node checks whether the handover is complete.
const LEAVING_EVERY: Duration = Duration::from_millis(100);
/// How long a leaving node waits for a member that could take its targets.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(crate) struct Lifecycle {
    is_restored: bool,
    unreadable: u64,
    housekeeping_at: Time,
    /// When a requested drain is announced even if the alerts are not settled.
    drain_by: Option<Time>,
    leaving: Option<Leaving>,
}

#[derive(Clone, Copy, Debug)]
struct Leaving {
    since: Time,
    /// The deadline for the handover.
    until: Time,
}

impl Lifecycle {
    /// Notes that the records from the disk have arrived. Until then the node is idle.
    pub(crate) const fn mark_restored(&mut self) {
        self.is_restored = true;
    }

    pub(crate) const fn is_restored(&self) -> bool {
        self.is_restored
    }

    pub(crate) const fn count_unreadable(&mut self, records: u64) {
        self.unreadable += records;
    }

    /// The number of stored records that this release could not read.
    pub(crate) const fn unreadable(&self) -> u64 {
        self.unreadable
    }

    pub(crate) const fn deadline(&self) -> Time {
        self.housekeeping_at
    }

    /// Returns whether housekeeping should start now. If so, also schedules the next run.
    pub(crate) fn start_housekeeping(&mut self, now: Time) -> bool {
        let is_due = now >= self.housekeeping_at;
        if is_due {
            self.housekeeping_at = now + TICK;
        }
        is_due
    }

    /// Notes that the node is to drain. [`Self::take_due_drain`] says when.
    pub(crate) fn request_drain(&mut self, now: Time) {
        self.drain_by.get_or_insert(now + SINK_HANDOVER_MAX);
    }

    /// Returns whether to announce a requested drain now. If it must wait, schedules the
    /// housekeeping to ask again soon.
    pub(crate) fn take_due_drain(&mut self, now: Time, are_alerts_settled: bool) -> bool {
        let due = self.drain_by.take_if(|by| are_alerts_settled || now >= *by);
        if self.drain_by.is_some() {
            self.housekeeping_at = now + LEAVING_EVERY;
        }
        due.is_some()
    }

    /// Starts to leave the cluster. The caller must also request a drain.
    pub(crate) fn leave(&mut self, now: Time, within: Duration) {
        self.leaving.get_or_insert(Leaving {
            since: now,
            until: now + within,
        });
        self.housekeeping_at = now + LEAVING_EVERY;
    }

    /// Lets a leaving node exit the cluster once its alerts are settled, and it has handed over its
    /// targets or is the only live member. The node exits sooner if its time is up.
    pub(crate) fn finish_leave(&mut self, cx: &mut Context<'_>, are_alerts_settled: bool) {
        let Some(Leaving { since, until }) = self.leaving else {
            return;
        };

        self.housekeeping_at = cx.now + LEAVING_EVERY;

        let is_only_live_member = cx.members().membership.living() <= 1;
        let is_done = are_alerts_settled && (is_only_live_member || is_handover_over(cx, since));
        let has_timed_out = cx.now >= until;
        if is_done || has_timed_out {
            self.leaving = None;
            cx.cluster.leave(cx.now);
        }
    }
}

/// Whether a node that began to leave at `leaving_since` has handed over all its targets, or has no
/// successor to hand them to, as when all nodes stop together.
fn is_handover_over(cx: &Context<'_>, leaving_since: Time) -> bool {
    // Wait a little for a successor, in case a node is just starting.
    let has_waited = cx.now >= leaving_since + SUCCESSOR_TIMEOUT;
    if has_waited && !cx.cluster.is_anybody_usable() {
        return true;
    }

    let mut roles = cx.active.iter().map(|(_, active)| active.role);
    let has_targets = roles.any(|role| matches!(role, Role::Owner | Role::HandingOver));
    !has_targets
}
