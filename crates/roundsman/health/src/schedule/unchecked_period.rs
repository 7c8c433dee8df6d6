//! Finds the check that a target missed between its owner's failure and the takeover.
//!
//! Suppose that a target is checked at every full hour. Its owner dies at 11:59:58, and this node
//! takes it over at 12:00:03. Unless this node makes up for the check of 12:00, the target goes
//! unchecked for two hours.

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

/// How long after its due time a check may start and still be taken for the scheduled one.
const START_DELAY_MAX: Duration = TICK;
/// How far an unchecked period around a restart extends past the start of the process, which does
/// not check at once.
const START_MARGIN: Duration = TICK;

/// A period in which no node may have been checking a target. Checks due in `(from, until]` count as missed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UncheckedPeriod {
    pub(super) from: NodeTime,
    pub(super) until: NodeTime,
}

/// The time `span` before `at`, but not before zero.
fn before(at: NodeTime, span: Duration) -> NodeTime {
    NodeTime(at.0.saturating_sub(micros(span)))
}

fn after(at: NodeTime, span: Duration) -> NodeTime {
    NodeTime(at.0 + micros(span))
}

fn due_after(at: NodeTime, row: &Row, interval: Duration) -> NodeTime {
    next_due(at, interval, phase(row.name(), row.probe_tag(), interval))
}

/// Whether the target's last due time is more than `age` ago. A streak of that age then dates from
/// after the last check was due.
pub(super) fn is_newer_than_last_due(cx: &Context<'_>, row: &Row, age: Duration) -> bool {
    let now = cx.clock.node(cx.now);
    let (interval, _timeout) = row.interval_and_timeout();
    let until_next = due_after(now, row, interval).0 - now.0;
    micros(age) + until_next < micros(interval)
}

/// The due time before the one that a target's latest check belongs to, on the wall clock. For a
/// target that is due at every full hour, this is 11:00 both after the scheduled check of 12:00 and
/// after an early check at 11:40.
pub(crate) fn previous_due(cx: &Context<'_>, slot: Slot) -> Wall {
    let row = cx.row(slot);
    let (interval, _timeout) = row.interval_and_timeout();
    let last_start = cx.active[slot.index()].last_start;
    let start_on_node_clock = cx.clock.node(last_start);

    // A scheduled check starts a moment after its due time, so search from shortly before the
    // start. With a short interval, go back by at most half of it.
    let just_before_start = before(start_on_node_clock, START_DELAY_MAX.min(interval / 2));
    let own_due = due_after(just_before_start, row, interval);

    // Count back from the start of the check, whose wall time is known. The previous due time
    // is `own_due - interval`, so it lies `start + interval - own_due` before the start.
    let start_plus_interval = after(start_on_node_clock, interval);
    let micros_before_start = start_plus_interval.0.saturating_sub(own_due.0);
    let Wall(start_in_millis) = cx.clock.wall(last_start);
    Wall(start_in_millis.saturating_sub_unsigned(micros_before_start / 1_000))
}

/// The earliest time at which a dead or suspected `owner` may have stopped checking: when it sent
/// its last packet. Looks back no further than [`SILENT_MAX`].
fn earliest_failure_of(cx: &Context<'_>, owner: &Arc<str>) -> NodeTime {
    let limit = before(cx.clock.node(cx.now), SILENT_MAX);
    let Some(received_at) = cx.members().last_packet_at(owner) else {
        return limit;
    };
    let sent_at = before(cx.clock.node(received_at), TRANSIT);
    sent_at.max(limit)
}

impl UncheckedPeriod {
    /// The period in which the targets that this node takes over from their `former` owner may have gone
    /// unchecked. `suspects` are the members that the failure detector suspects of being dead.
    pub(super) fn of(
        cx: &Context<'_>,
        suspects: &BTreeSet<Arc<str>>,
        former: Option<&Arc<str>>,
    ) -> Self {
        let members = cx.members();
        let now = cx.clock.node(cx.now);
        let process_start = cx.clock.node(members.began());
        // This node does not know when it went down before its start, so this is an estimate.
        let went_down = before(process_start, PEER_TIMEOUT);

        let Some(former) = former.filter(|name| **name != members.name) else {
            // No other node owned the targets, so none checked them after this node went down.
            return Self {
                from: went_down,
                until: now,
            };
        };

        let is_former_running = members.living(former).is_some() && !suspects.contains(former);
        if is_former_running {
            // A running owner keeps checking, so only this node's restart can have cost checks.
            return Self {
                from: went_down,
                until: after(process_start, START_MARGIN),
            };
        }

        Self {
            from: earliest_failure_of(cx, former),
            until: now,
        }
    }

    /// The due time of the check that this node must make up for after taking over a target, if
    /// any. `streak_age` is the age of the last streak received from the previous owner.
    pub(super) fn missed_due_time(
        self,
        cx: &Context<'_>,
        slot: Slot,
        streak_age: Option<Duration>,
    ) -> Option<NodeTime> {
        if Defect::NoCatchUp.is_in(cx.defect) {
            return None;
        }

        let row = cx.row(slot);
        let active = &cx.active[slot.index()];
        let gets_early_first_check = !active.was_checked;
        let will_be_checked_soon = active.is_queued || gets_early_first_check;
        if row.is_paused() || will_be_checked_soon {
            return None;
        }

        let now = cx.clock.node(cx.now);
        let (interval, timeout) = row.interval_and_timeout();
        let next_due = due_after(now, row, interval);
        let last_due = NodeTime(next_due.0.checked_sub(micros(interval))?);

        let is_next_about_to_start = next_due.0 - now.0 <= micros(TICK);
        // This node may have run the check as a standby. The clock may have been adjusted slightly since.
        let is_last_due_check = |started: Time| started + TRANSIT >= cx.clock.time(last_due);
        let was_run_here = || active.last_started().is_some_and(is_last_due_check);
        if is_next_about_to_start || was_run_here() || last_due > self.until {
            return None;
        }
        if last_due > self.from {
            return Some(last_due);
        }

        // The check was due before the period, so only its result can have been lost, which matters
        // only if the next check is far off. The report can take one timeout for the check, and
        // another for the votes. A streak that was sent after `last_due` is that report.
        let report_deadline = after(last_due, timeout * 2 + REPORT_TAKES);
        let was_reported = streak_age.is_some_and(|age| is_newer_than_last_due(cx, row, age));
        (interval > DELAY_MAX && self.from < report_deadline && !was_reported).then_some(last_due)
    }
}
