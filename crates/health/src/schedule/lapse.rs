//! Finds the check that a target missed between its owner's failure and the takeover.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::{Duration, Slot, Wall};

use super::due_times::{next_due, phase};
use crate::context::Context;
use crate::defect::Defect;
use crate::targets::Row;
use crate::timing::{
    DELAY_MAX, NodeTime, PEER_TIMEOUT, REPORT_TAKES, SILENT_MAX, TICK, TRANSIT, micros,
};

/// A period in which no node may have been checking a target. Checks due in `(from, until]` count as missed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Lapse {
    pub(super) from: NodeTime,
    pub(super) until: NodeTime,
}

/// The time `span` before `at`, but not before zero.
fn before(at: NodeTime, span: Duration) -> NodeTime {
    NodeTime(at.0.saturating_sub(micros(span)))
}

/// A target's first due time after `at`.
fn due_after(at: NodeTime, row: &Row, interval: Duration) -> NodeTime {
    next_due(at, interval, phase(row.name(), row.probe_tag(), interval))
}

/// Whether a streak that the target's owner sent `age` ago is its latest: no check has been due since.
pub(super) fn is_latest_streak(cx: &Context<'_>, row: &Row, age: Duration) -> bool {
    let now = cx.clock.node(cx.now);
    let (interval, _timeout) = row.pace();
    let until_next = due_after(now, row, interval).0 - now.0;
    micros(age) + until_next < micros(interval)
}

/// When the scheduled check before a target's latest one was due, on the wall clock. The latest may have been
/// an early check.
pub(crate) fn previous_due(cx: &Context<'_>, slot: Slot) -> Wall {
    let row = cx.row(slot);
    let (interval, _timeout) = row.pace();
    let last_start = cx.active[slot.index()].last_start;
    let started = cx.clock.node(last_start);

    // Find the due time that the latest check belongs to. A scheduled check starts a moment after it was due,
    // and an early check belongs to the next due time.
    let just_before_start = before(started, TICK.min(interval / 2));
    let latest_due = due_after(just_before_start, row, interval);

    // The previous due time is one interval earlier. Convert it to the wall clock by its distance from the
    // start of the latest check.
    let distance_micros = (started.0 + micros(interval)).saturating_sub(latest_due.0);
    let Wall(started_millis) = cx.clock.wall(last_start);
    Wall(started_millis.saturating_sub_unsigned(distance_micros / 1_000))
}

impl Lapse {
    /// The period in which the targets that this node takes over from their `former` owner may have gone
    /// unchecked. `suspects` are the members that the failure detector suspects of being dead.
    pub(super) fn of(
        cx: &Context<'_>,
        suspects: &BTreeSet<Arc<str>>,
        former: Option<&Arc<str>>,
    ) -> Self {
        let members = cx.members();
        let now = cx.clock.node(cx.now);
        let started = cx.clock.node(members.began());
        // This node does not know when it went down, and assumes that it was `PEER_TIMEOUT` before its start.
        let before_restart = before(started, PEER_TIMEOUT);

        let Some(former) = former.filter(|name| **name != members.name) else {
            // No other node owned the targets, so they have not been checked since this node went down.
            return Self {
                from: before_restart,
                until: now,
            };
        };

        let is_former_running = members.living(former).is_some() && !suspects.contains(former);
        if is_former_running {
            // A live former owner keeps checking during the handover. Checks can have been missed only around
            // this node's own restart, while peers still regarded this node as the owner.
            return Self {
                from: before_restart,
                until: NodeTime(started.0 + micros(TICK)),
            };
        }

        // A dead or suspected owner may have stopped right after it sent its last packet.
        let earliest = before(now, SILENT_MAX);
        let from = match members.last_packet_at(former) {
            Some(received) => before(cx.clock.node(received), TRANSIT).max(earliest),
            None => earliest,
        };
        Self { from, until: now }
    }

    /// If a newly acquired target has missed its last check during this lapse, and this node must make up for
    /// it, returns when the check was due. `streak_age` is the age of the previous owner's last streak, if
    /// this node has received one.
    pub(super) fn missed(
        self,
        cx: &Context<'_>,
        slot: Slot,
        streak_age: Option<Duration>,
    ) -> Option<NodeTime> {
        let row = cx.row(slot);
        let active = &cx.active[slot.index()];
        // A target that has never been checked gets an early first check.
        let will_be_checked_soon = active.is_queued || !active.was_checked;
        if row.is_paused() || will_be_checked_soon || Defect::NoCatchUp.is_in(cx.defect) {
            return None;
        }

        let now = cx.clock.node(cx.now);
        let (interval, timeout) = row.pace();
        let next_due = due_after(now, row, interval);
        let last_due = NodeTime(next_due.0.checked_sub(micros(interval))?);

        // If the next check is about to start, an extra one would gain nothing.
        let is_next_near = next_due.0 - now.0 <= micros(TICK);
        // This node may have run the last due check itself, as a standby or before a handover. Adding
        // `TRANSIT` (250 ms) tolerates small adjustments of the wall clock since that check.
        let was_made_here = active
            .last_started()
            .is_some_and(|started| started + TRANSIT >= cx.clock.time(last_due));
        if is_next_near || was_made_here || last_due > self.until {
            return None;
        }

        if last_due > self.from {
            return Some(last_due);
        }

        // The check was due before the lapse began, but is lost too if the owner failed before reporting its
        // result. Repeat it only if waiting for the next check would delay a verdict for too long.
        let reported_by = NodeTime(last_due.0 + micros(timeout * 2 + REPORT_TAKES));
        let was_reported = streak_age.is_some_and(|age| is_latest_streak(cx, row, age));
        let may_be_lost = reported_by > self.from && !was_reported;
        (may_be_lost && interval > DELAY_MAX).then_some(last_due)
    }
}
