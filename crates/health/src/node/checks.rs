//! Starts checks and counts their outcomes.
//!
//! A beat from the schedule starts a check, or queues it if the node is at its limit. The outcome
//! is matched to the check by a ticket. `verdicts.rs` turns results into statuses.

use base::{Duration, Slot, Time, Wall};

use super::Node;
use crate::active_checks::{ActiveCheck, Role};
use crate::alerts::Fault;
use crate::input::{Check, Probed};
use crate::schedule::{Next, Schedule, TOO_LATE};
use crate::status::State;

/// How long a change of counters may wait for the disk when nothing else is written.
const FLUSH_AFTER: Duration = Duration::from_secs(1);
/// An off-schedule check replaces the next beat only if it started at most this long before. This
/// bounds how far the gap between two checks can exceed the interval.
const STANDS_FOR: Duration = Duration::from_secs(5);

/// Whether the last check is recent enough to replace the beat that is due now. After a clock jump
/// this also drops a beat that comes round a second time.
pub(super) fn is_beat_covered(now: Time, active: &ActiveCheck, jumped: Time) -> bool {
    if active.last_start == Time::ZERO {
        return false;
    }
    let since = now.since(active.last_start);
    since < active.interval / 2 && (since < STANDS_FOR || active.last_start <= jumped)
}

impl Node {
    pub(super) fn hear_clock(&mut self, wall: Wall) {
        if self.clock.hear(self.now, wall) {
            self.jumped = self.now;
            self.schedule.anchor(self.clock.node(self.now));
            self.redate_jobs();
        }
    }

    /// Starts what is due, then what waits, as far as there is room.
    pub(super) fn beat(&mut self) {
        let node_now = self.clock.node(self.now);
        for slot in self.pace.forget_if_late(self.now) {
            let active = &mut self.active[slot.index()];
            (active.waits, active.is_overdue) = (false, false);
            self.tally.skipped += 1;
        }
        while let Some(next) = self.schedule.next(node_now) {
            match next {
                Next::Due(slot, due) => self.due(slot, self.clock.time(due)),
                Next::Missed(beats) => self.tally.skipped += beats,
            }
        }
        while let Some((slot, due)) = self.pace.release(self.now) {
            let active = &mut self.active[slot.index()];
            active.is_overdue &= due.is_none();
            // The target may have been deleted, moved or paused while it was queued.
            let is_checked = active.is_live && active.role != Role::None;
            let is_asked = is_checked && active.counters.state != State::Paused;
            if std::mem::take(&mut active.waits) && is_asked && !active.in_flight {
                self.start(slot, due.unwrap_or(self.now));
            }
        }
    }

    fn due(&mut self, slot: Slot, due: Time) {
        let active = &mut self.active[slot.index()];
        if active.role == Role::None {
            // The target is being removed from the schedule.
        } else if active.in_flight {
            // Checks of one target never overlap; `run_owed_beat` may still start this one.
            active.owed = true;
            self.tally.skipped += 1;
            if active.was_late {
                self.overload.skipped();
            }
        } else if active.was_checked && is_beat_covered(self.now, active, self.jumped) {
            // A recent check covers this beat: it was late or off schedule, or the clock jumped.
            if active.was_late {
                self.tally.skipped += 1;
                self.overload.skipped();
            }
        } else if self.pace.has_room(self.now.since(due)) {
            // A queued target starts at its beat, ahead of any backlog of first checks.
            active.waits = false;
            self.start(slot, due);
        } else {
            active.waits = true;
            if std::mem::replace(&mut active.is_overdue, true) {
                self.tally.skipped += 1;
                self.overload.skipped();
            } else {
                // Also a target that waits for its first check, which may otherwise never come.
                let needed = active.last_start + active.interval;
                self.pace.queue_due(slot, due, needed);
            }
        }
    }

    /// Once a second: warns if this node cannot keep up with its checks.
    pub(super) fn report_overload(&mut self) {
        let limit = self.config.in_flight_max;
        let limit = self.pace.is_crowded().then_some(limit);
        if let Some(warning) = self.overload.review(self.now, self.tally.started, limit) {
            self.incidents(|it, cx| it.report_fault(cx, Fault::Overload, warning.as_deref()));
        }
    }

    pub(super) fn start(&mut self, slot: Slot, due: Time) {
        if self.verdicts.overalls().contains(slot) {
            return self.with(|it| {
                it.verdicts
                    .check_overall(&mut it.cx, slot, it.incidents.warnings())
            });
        }
        let active = &mut self.active[slot.index()];
        active.ticket.0 = active.ticket.0.wrapping_add(1);
        active.in_flight = true;
        active.owed = false;
        active.was_checked = true;
        active.has_result = active.has_recent_result(self.now);
        active.last_start = self.now;
        active.was_late = self.now.since(due) > TOO_LATE;
        self.pace.started(self.now);
        self.tally.started += 1;
        let ticket = active.ticket;
        self.begin_check(Check { slot, ticket, due });
    }

    pub(super) fn probed(&mut self, probed: Probed) {
        let slot = probed.slot;
        self.pace.ended();
        if self.verdicts(|it, cx| it.take_confirmation(cx, &probed)) {
            return;
        }
        self.count(probed);
        self.run_owed_beat(slot);
    }

    /// A check that ends just after its target's next beat must not cost that beat: a silent
    /// target whose timeout is its interval would be asked only every other time.
    fn run_owed_beat(&mut self, slot: Slot) {
        let active = &mut self.active[slot.index()];
        if !std::mem::take(&mut active.owed) || active.in_flight || self.is_stopping {
            return;
        }
        let interval = active.interval;
        let row = self.row(slot);
        let phase = crate::schedule::phase(row.name(), interval);
        let next = Schedule::next_of(self.clock.node(self.now), interval, phase);
        let due = self.clock.time(next) - interval;
        if self.now.since(due) <= TOO_LATE {
            // `due` counted this beat as skipped when it found the check in flight.
            self.tally.skipped -= 1;
            self.due(slot, due);
        }
    }

    fn count(&mut self, probed: Probed) {
        let slot = probed.slot;
        let active = &mut self.active[slot.index()];
        if !active.is_live || active.ticket != probed.ticket || !active.in_flight {
            // The target was removed or redefined while the probe ran.
            self.tally.dropped += 1;
            return;
        }
        active.in_flight = false;
        self.with(|it| {
            it.incidents.update_warnings(&mut it.cx, &probed);
            it.cx.active[slot.index()].was_heard = true;
            it.verdicts.count(&mut it.cx, probed);
        });
    }

    /// Checks a target ahead of its schedule, as soon as the rate limit allows.
    pub(super) fn check_soon(&mut self, slot: Slot) {
        let active = &mut self.active[slot.index()];
        if active.role != Role::None && !std::mem::replace(&mut active.waits, true) {
            self.pace.queue_early(slot);
        }
    }

    /// Counters changed: they are written within a second.
    pub(super) fn mark_dirty(&mut self, slot: Slot) {
        if !std::mem::replace(&mut self.active[slot.index()].dirty, true) {
            if self.dirty.is_empty() {
                self.flush_at = self.now + FLUSH_AFTER;
            }
            self.dirty.push(slot);
        }
    }
}
