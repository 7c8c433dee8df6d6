//! Routes between the scheduler and the rest of the node.

use std::sync::Arc;

use base::Slot;
use ownership::Change;

use super::{Defect, Node};
use crate::alerts::Fault;
use crate::context::Context;
use crate::input::{Output, Probed};
use crate::outcome::Reason;
use crate::scheduler::{Effect, Lapse, Scheduler, Start};
use crate::status::State;

impl Node {
    /// Calls the scheduler, and applies its effects.
    pub(super) fn scheduler<T>(
        &mut self,
        call: impl FnOnce(&mut Scheduler, &mut Context<'_>) -> T,
    ) -> T {
        let it = &mut self.parts();
        let result = call(it.scheduler, &mut it.cx);
        self.apply_scheduler_effects();
        result
    }

    fn apply_scheduler_effects(&mut self) {
        while let Some(effect) = self.scheduler.poll() {
            let it = &mut self.parts();
            match effect {
                Effect::Output(output) => self.outputs.push_back(output),
                Effect::Write(write) => self.staging.open.writes.push(write),
                Effect::Owners(slot, owned) => self.staging.own(slot, owned),
                Effect::Acquired(slot) => self.acquired(slot),
                Effect::Disowned(slot) => it.verdicts.disown(&mut it.cx, slot),
                Effect::Stopped(slot) => {
                    it.verdicts.drop_vote_round(&mut it.cx, slot);
                    it.verdicts.stop_checking(slot);
                    // A running confirmation probe needs the definition and removes it when it ends.
                    if !it.verdicts.is_probed_for_others(slot) {
                        self.outputs.push_back(Output::Undefine(slot));
                    }
                }
            }
        }
    }

    fn acquired(&mut self, slot: Slot) {
        self.pause_or_resume(slot);
        // Only the owner collapses siblings, so some may be left from before the takeover.
        self.verdicts(|it, cx| it.collapse(cx, slot));
        self.verdicts.touch_overall(slot);
        let (active, defect) = (&self.active[slot.index()], self.config.defect);
        if Defect::TakeoverBeginsAnew.is_in(defect) && active.was_checked {
            self.declare(slot, State::Unknown, Reason::None, None);
        } else if Defect::StreakInventsDown.is_in(defect) && active.counters.failures > 0 {
            self.declare(slot, State::Down, Reason::Refused, None);
        }
    }

    /// Starts the checks that are due or queued, as far as there is room.
    pub(super) fn start_checks(&mut self) {
        let now = self.now;
        self.scheduler.prepare(now, &self.clock, &mut self.active);
        while let Some(start) =
            (self.scheduler).next_check(now, &self.clock, &mut self.active, &self.verdicts)
        {
            self.start(start);
        }
    }

    pub(super) fn start(&mut self, start: Start) {
        match start {
            Start::Probe(check) => self.begin_check(check),
            Start::Overall(slot) => self.with(|it| {
                let warnings = it.incidents.warnings();
                it.verdicts.check_overall(&mut it.cx, slot, warnings);
            }),
        }
    }

    pub(super) fn probed(&mut self, probed: Probed) {
        let slot = probed.slot;
        self.scheduler.probe_ended();
        let is_check = self.with(|it| {
            let is_check = !it.verdicts.take_confirmation(&mut it.cx, &probed);
            if is_check && it.scheduler.accept(it.cx.active, &probed) {
                it.incidents.update_warnings(&mut it.cx, &probed);
                it.cx.active[slot.index()].was_heard = true;
                it.verdicts.count(&mut it.cx, probed);
            }
            is_check
        });
        if is_check && self.active[slot.index()].owed {
            let it = &mut self.parts();
            if let Some(start) = it.scheduler.owed_check(&mut it.cx, it.verdicts, slot) {
                self.start(start);
            }
        }
    }

    /// Applies a change of a target's owner or standbys.
    pub(super) fn owners_changed(&mut self, change: &Change) {
        let slot = change.slot;
        let was_fallback = self.staging.owned(slot).is_fallback;
        self.scheduler(|it, cx| it.assign(cx, change));
        if !self.is_live(slot) {
            return;
        }
        if was_fallback || change.is_fallback || self.verdicts.yields().cause(slot).is_some() {
            self.incidents.touch(slot);
        }
        self.mask(slot);
        self.note_move(change);
        let it = &mut self.parts();
        if let Some(lapse) = it.scheduler.lapse_after(&mut it.cx, it.verdicts, change) {
            self.update_role(slot, Some(lapse));
        }
    }

    pub(super) fn update_role(&mut self, slot: Slot, lapse: Option<Lapse>) {
        if self.cluster.is_ready() {
            self.mask(slot);
            // Not through `with`, which would recurse once for each pending `RoleChanged`.
            let it = &mut self.parts();
            it.scheduler
                .update_role(&mut it.cx, it.verdicts, slot, lapse);
            self.apply_scheduler_effects();
        }
    }

    /// This node may own targets from now on.
    pub(super) fn ready(&mut self) {
        self.readers.is_old = true;
        self.scheduler.begin_review(None);
        self.review_roles();
        self.files_changed();
    }

    pub(super) fn suspect(&mut self, name: &Arc<str>, is_suspect: bool) {
        if self.scheduler.set_suspect(name, is_suspect) {
            self.review_roles();
        }
    }

    pub(super) fn review_roles(&mut self) {
        while self.scheduler.is_reviewing()
            && let Some((slot, lapse)) = self.scheduler(Scheduler::next_review)
        {
            self.update_role(slot, Some(lapse));
        }
    }

    pub(super) fn end_handovers(&mut self) {
        while self.scheduler.is_handover_due(self.now) && self.cluster.slice.take() {
            if let Some(slot) = self.scheduler(Scheduler::end_handover) {
                // This node may now be the first standby of a suspected owner.
                self.update_role(slot, None);
            }
        }
    }

    pub(super) fn flush_streaks(&mut self) {
        if self.scheduler.is_flush_due(self.now) {
            let it = &mut self.parts();
            it.scheduler.flush_streaks(&mut it.cx, it.verdicts);
            self.apply_scheduler_effects();
            self.send_all();
        }
    }

    pub(super) fn tick_scheduler(&mut self) {
        let it = &mut self.parts();
        it.scheduler.tick(&mut it.cx, it.verdicts);
        self.apply_scheduler_effects();
    }

    pub(super) fn report_overload(&mut self) {
        if let Some(warning) = self.scheduler.review_overload(self.now) {
            self.incidents(|it, cx| it.report_fault(cx, Fault::Overload, warning.as_deref()));
        }
    }
}
