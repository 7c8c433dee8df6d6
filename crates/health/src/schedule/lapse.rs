//! Finds the check that a target missed between its owner's failure and the takeover.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::{Duration, Slot, Time, Wall};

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

/// When the scheduled check before a target's latest one was due. The latest may have been an early check.
pub(crate) fn previous_due(cx: &Context<'_>, slot: Slot) -> Wall {
    let row = cx.row(slot);
    let (interval, _timeout) = row.pace();
    let last_start = cx.active[slot.index()].last_start;
    let started = cx.clock.node(last_start);

    // A scheduled check starts a moment after it was due.
    let just_before_start = before(started, TICK.min(interval / 2));
    let latest_due = due_after(just_before_start, row, interval);

    // The previous due time is one interval earlier. Convert it to the wall clock by its distance from the
    // start of the latest check.
    let distance_micros = (started.0 + micros(interval)).saturating_sub(latest_due.0);
    let Wall(started_millis) = cx.clock.wall(last_start);
    Wall(started_millis.saturating_sub_unsigned(distance_micros / 1_000))
}

impl Lapse {
    /// The period in which the targets that this node takes over from `former` may have gone unchecked.
    pub(super) fn of(
        cx: &Context<'_>,
        suspects: &BTreeSet<Arc<str>>,
        former: Option<&Arc<str>>,
    ) -> Self {
        let members = cx.members();
        let now = cx.clock.node(cx.now);
        let began = cx.clock.node(members.began());

        let Some(former) = former.filter(|name| **name != members.name) else {
            // No other node owned the targets, so they have not been checked since this node went down.
            return Self {
                from: before(began, PEER_TIMEOUT),
                until: now,
            };
        };

        if members.living(former).is_some() && !suspects.contains(former) {
            // A live former owner keeps checking during the handover. Checks can have been missed only around
            // this node's own restart, while peers still regarded this node as the owner.
            return Self {
                from: before(began, PEER_TIMEOUT),
                until: NodeTime(began.0 + micros(TICK)),
            };
        }

        // A dead or suspected owner may have stopped right after it sent its last packet.
        let long_ago = before(now, SILENT_MAX);
        let from = match members.last_packet_at(former) {
            Some(received) => before(cx.clock.node(received), TRANSIT).max(long_ago),
            None => long_ago,
        };
        Self { from, until: now }
    }

    /// If a newly acquired target missed its last check and this node must run it now, returns the time at
    /// which the check was due. `reported` is the age of the last streak that the previous owner sent.
    pub(super) fn missed(
        self,
        cx: &Context<'_>,
        slot: Slot,
        reported: Option<Duration>,
    ) -> Option<NodeTime> {
        let row = cx.row(slot);
        let active = &cx.active[slot.index()];
        let is_ignored = Defect::NoCatchUp.is_in(cx.defect);
        if row.is_paused() || !active.was_checked || active.is_queued || is_ignored {
            return None;
        }

        let now = cx.clock.node(cx.now);
        let (interval, timeout) = row.pace();
        let next = due_after(now, row, interval);
        let last = NodeTime(next.0.checked_sub(micros(interval))?);
        // If the next check is about to start, an extra one would gain nothing.
        let is_next_far = next.0 - now.0 > micros(TICK);

        // This node may have run the last due check itself, as a standby or before a handover. Adding
        // `TRANSIT` (250 ms) tolerates small adjustments of the wall clock since that check.
        let is_made =
            active.last_start != Time::ZERO && active.last_start + TRANSIT >= cx.clock.time(last);

        // A check that was due before the lapse began is also lost if the owner failed before reporting the
        // result. Repeat such a check only if waiting for the next check would exceed `DELAY_MAX`.
        let is_reported = reported.is_some_and(|age| is_latest_streak(cx, row, age));
        let is_lost = interval > DELAY_MAX
            && !is_reported
            && last.0 + micros(timeout * 2 + REPORT_TAKES) > self.from.0;

        let is_missed = (last > self.from || is_lost) && last <= self.until && !is_made;
        (is_missed && is_next_far).then_some(last)
    }
}
