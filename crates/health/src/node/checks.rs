//! Starts checks and counts their outcomes.
//!
//! A beat from the schedule starts a check, or queues it if the node is at its limit. The outcome
//! is matched to the check by a ticket. `confirm.rs` turns counters into statuses.

use base::{Duration, Slot, Time, Wall};

use super::Node;
use super::active_checks::{ActiveCheck, Role};
use super::yielding::Unable;
use crate::input::{Check, Output, Probed};
use crate::outcome::{Doubt, Finding, Reason};
use crate::schedule::{Next, Schedule, TOO_LATE};
use crate::status::State;
use crate::uplink::Balance;
use crate::verdict;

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
            self.active[slot.index()].waits = false;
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
        } else if active.was_checked && is_beat_covered(self.now, active, self.jumped) {
            // A recent check covers this beat: it was off schedule, or the clock jumped.
        } else if self.pace.has_room(self.now.since(due)) {
            // A queued target starts at its beat, ahead of any backlog of first checks.
            active.waits = false;
            self.start(slot, due);
        } else if active.waits {
            self.tally.skipped += 1;
        } else {
            active.waits = true;
            self.pace.wait(slot, Some(due));
        }
    }

    pub(super) fn start(&mut self, slot: Slot, due: Time) {
        if self.overalls.contains(slot) {
            return self.check_overall(slot);
        }
        let active = &mut self.active[slot.index()];
        active.ticket.0 = active.ticket.0.wrapping_add(1);
        active.in_flight = true;
        active.owed = false;
        active.was_checked = true;
        active.last_start = self.now;
        self.pace.started(self.now);
        self.tally.started += 1;
        let ticket = active.ticket;
        self.begin_check(Check { slot, ticket, due });
    }

    pub(super) fn probed(&mut self, probed: Probed) {
        let slot = probed.slot;
        self.pace.ended();
        if self.is_opinion(&probed) {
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
        let asks = self.is_heard(probed.slot);
        let is_sole_witness =
            probed.finding != Finding::Passed && self.is_sole_witness(probed.slot);
        let active = &mut self.active[probed.slot.index()];
        if !active.is_live || active.ticket != probed.ticket || !active.in_flight {
            // The target was removed or redefined while the probe ran.
            self.tally.dropped += 1;
            return;
        }
        active.in_flight = false;
        self.update_warnings(&probed);
        let judged = verdict::judge(&probed);
        if self.withhold_if_offline(&probed, judged) {
            let withheld = Finding::Inconclusive(Doubt::NothingAnswers);
            return self
                .outputs
                .push_back(Output::Judged(probed.slot, withheld));
        }
        let active = &mut self.active[probed.slot.index()];
        let was_silent = active.is_silent;
        match judged {
            Finding::Inconclusive(_) => {}
            Finding::Passed => active.is_silent = false,
            Finding::Failed(reason) => active.is_silent = reason.is_silent(),
        }
        let is_up = active.counters.state == State::Up;
        let answered = is_up && active.counters.failures == 0 && !was_silent;
        let is_first = !std::mem::replace(&mut active.was_heard, true);
        let balance = Balance {
            now: self.now,
            started: active.last_start,
            interval: active.interval,
            is_up,
            answered,
            resumed: is_first && is_up && active.counters.failures > 0,
            up: self.counts.up,
            asks,
            is_sole_witness,
        };
        let finding = self.uplink.weigh(&probed, judged, balance);
        self.outputs.push_back(Output::Judged(probed.slot, finding));
        let (passed, reason) = match finding {
            Finding::Passed => (true, Reason::None),
            Finding::Failed(reason) => (false, reason),
            Finding::Inconclusive(Doubt::Unable | Doubt::NameServer) => {
                // The cause is local, so another node may be able to probe the target.
                return self.say_unable(probed.slot, Unable::CannotProbe);
            }
            Finding::Inconclusive(Doubt::Waiting) => {
                // A wait counts for the watermark, but is no evidence that a job is up.
                if self.row(probed.slot).state() != State::Up {
                    self.rest(probed.slot);
                }
                return;
            }
            Finding::Inconclusive(doubt) => {
                active.held += u8::from(doubt == Doubt::NothingAnswers && active.held < u8::MAX);
                return;
            }
        };
        self.end_yield_if_able(probed.slot);
        let active = &mut self.active[probed.slot.index()];
        let before = active.counters;
        let held = std::mem::take(&mut active.held);
        if !passed && held > 0 && self.uplink.gives_back(&probed, reason) {
            // The outage is real, so the failures withheld for a suspect uplink count after all.
            active.counters.fail_before(active.rule, held.into());
        }
        let next = active.counters.step(active.rule, passed);
        if !passed && next.is_none() && self.fails_otherwise(probed.slot, reason) {
            return self.tell_otherwise(probed.slot, reason, probed.detail);
        }
        if passed && !self.otherwise.is_empty() {
            self.otherwise.remove(&probed.slot);
        }
        let is_answered = probed.local || !reason.is_silent();
        let why = (reason, probed.detail);
        self.conclude(probed.slot, (before, next), why, is_answered);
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
