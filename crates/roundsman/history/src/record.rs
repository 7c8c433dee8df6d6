//! Turns the check results of this node's targets into stored cells.
//!
//! The period in progress is saved and replicated every minute, at each change of state and when
//! the target moves, so a crash cannot lose an outage.

mod slowest;

use base::{Duration, Slot, Wall};
use model::State;

use crate::NOTES_LAG;
use crate::accumulator::{Accumulator, Seen, Terms, is_set_back};
use crate::{Defect, History, Resolution, Slowest};

/// Something that happened to a target on this node, and that the history must record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Note {
    /// The slot now holds the target with these settings.
    Terms(Slot, Terms),
    /// This node has checked a target that it owns.
    Seen(Slot, Seen),
    /// A takeover, as (slot, time, previous owner's state, limit). If the target has recent history, that
    /// state is trusted and recorded until this node's first check, but for no longer than the limit.
    Trusted(Slot, Wall, State, Duration),
    /// The target with this name hash changed its state.
    StateChanged(u64, Wall, State),
    /// This node no longer owns the target.
    Left(Slot),
    /// The slot is unused.
    Gone(Slot),
    /// Earlier notes were dropped, so check results are missing.
    Dropped,
}

impl History {
    pub(crate) fn note(&mut self, note: Note) {
        match note {
            Note::Terms(slot, terms) => self.define(slot, terms),
            Note::Seen(slot, seen) => {
                let at = self.corrected_time(seen.at);
                let seen = Seen { at, ..seen };
                self.update(slot, at, |accumulator| accumulator.seen(&seen));
                self.note_slowest(slot, &seen);
            }
            Note::Trusted(slot, at, state, span) => {
                let at = self.corrected_time(at);
                self.update(slot, at, |accumulator| accumulator.inherit(at, state, span));
                self.trust(slot);
            }
            Note::StateChanged(name, at, to) => {
                // After a partition, the other side's old failure arrives although this node has seen the target up.
                let now = self.wall;
                let is_old = self.corrected_time(at).0 < now.0 - NOTES_LAG;
                let slot = self.by_name.get(&name).copied();
                let accumulator = slot.and_then(|slot| self.at(slot));
                if to == State::Down && is_old && accumulator.is_some_and(|it| it.sees_up(now)) {
                    return;
                }

                // The state change may be old, or timed by another node's clock. Clamp `at` to this period.
                let at = self
                    .corrected_time(at)
                    .max(Resolution::Minutes.start(self.period))
                    .min(self.wall);
                if let Some(slot) = slot {
                    self.update(slot, at, |accumulator| accumulator.turned(at, to));
                }
            }
            Note::Left(slot) => {
                let at = self.wall;
                self.update(slot, at, |accumulator| accumulator.leave(at));
                if !Defect::NoCheckpoint.is_in(self.defect) {
                    self.save(slot);
                }
                self.save_slowest(slot);
            }
            Note::Gone(slot) => {
                self.note(Note::Left(slot));
                if let Some(accumulator) = self
                    .accumulators
                    .get_mut(slot.index())
                    .and_then(Option::take)
                    && self.by_name.get(&accumulator.name) == Some(&slot)
                {
                    self.by_name.remove(&accumulator.name);
                }
            }
            Note::Dropped => self
                .accumulators
                .iter_mut()
                .flatten()
                .for_each(|accumulator| accumulator.interrupt()),
        }
    }

    /// Applies the clock correction to a note's timestamp. For 2 s after a clock jump, returns the current
    /// time instead, because the note may have been stamped before the jump.
    fn corrected_time(&self, local: Wall) -> Wall {
        if self
            .jumped_at
            .is_some_and(|at| self.now.since(at) < Duration::from_secs(2))
        {
            self.wall
        } else {
            self.clock.correct(local)
        }
    }

    /// Handles a jump of the clock from `from` to `self.wall`. The skipped time is not recorded.
    pub(crate) fn jump(&mut self, from: Wall) {
        self.close_ended_periods(from);
        self.close(from);
        self.end_log(from);
        self.enter_period(Resolution::Minutes.period_at(self.wall));
        self.accumulators
            .iter_mut()
            .flatten()
            .for_each(|accumulator| accumulator.move_to(self.wall));
        self.restart_log(self.wall);
    }

    pub(crate) fn at(&mut self, slot: Slot) -> Option<&mut Accumulator> {
        self.accumulators.get_mut(slot.index())?.as_deref_mut()
    }

    fn update(&mut self, slot: Slot, at: Wall, change: impl FnOnce(&mut Accumulator)) {
        self.close_ended_periods(at);
        self.follow_phase(slot, at);
        let Some(accumulator) = self.at(slot) else {
            return;
        };
        change(accumulator);
        let is_urgent = accumulator.is_urgent();
        self.follow_phase(slot, at);
        if is_urgent && !Defect::NoCheckpoint.is_in(self.defect) {
            self.save(slot);
        }
    }

    fn define(&mut self, slot: Slot, terms: Terms) {
        let wall = self.wall;
        if self.at(slot).is_some_and(|old| old.name != terms.name) {
            self.note(Note::Gone(slot));
        }
        if self.accumulators.len() <= slot.index() {
            self.accumulators.resize_with(slot.index() + 1, || None);
            self.unsaved_slowest.resize(slot.index() + 1, Slowest::NONE);
        }
        let fresh = || Box::new(Accumulator::new(terms, wall));
        let accumulator = self.accumulators[slot.index()].get_or_insert_with(fresh);
        accumulator.set_terms(terms);
        self.by_name.insert(terms.name, slot);
    }

    /// After a takeover, keeps recording the previous owner's state if the target has recent history.
    pub(crate) fn trust(&mut self, slot: Slot) {
        let name = self
            .at(slot)
            .filter(|accumulator| accumulator.is_waiting())
            .map(|accumulator| accumulator.name);
        let Some(location) = name.and_then(|name| self.cell_store.find(name)) else {
            return;
        };
        let mut recent = self.period.saturating_sub(1)..=self.period;
        if recent.any(|period| {
            !self
                .cell_store
                .get(location, Resolution::Minutes, period)
                .is_empty()
        }) && let Some(accumulator) = self.at(slot)
        {
            accumulator.trust();
            self.follow_phase(slot, Wall(0));
        }
    }

    pub(crate) fn close_ended_periods(&mut self, wall: Wall) {
        let period = Resolution::Minutes.period_at(wall);
        if is_set_back(Resolution::Minutes.start(self.period), wall) {
            self.end_log(Resolution::Minutes.start(self.period));
            self.close(wall);
            self.enter_period(period);
            self.restart_log(wall);
        }
        while self.period < period {
            let is_over = !self.close(Resolution::Minutes.start(self.period + 1));
            self.enter_period(if is_over { period } else { self.period + 1 });
            self.follow_month();
        }
    }

    /// Ends the period in progress and returns whether any time was counted in it.
    fn close(&mut self, end: Wall) -> bool {
        self.checkpoint(end);
        self.accumulators
            .iter_mut()
            .flatten()
            .fold(false, |any, accumulator| accumulator.reset() | any)
    }

    /// Saves the time that all targets have accumulated until `at`.
    pub(crate) fn checkpoint(&mut self, at: Wall) {
        for slot in (0..).map(Slot).take(self.accumulators.len()) {
            if let Some(accumulator) = self.at(slot) {
                accumulator.advance(at);
                self.follow_phase(slot, at);
                self.save(slot);
            }
        }
    }

    fn save(&mut self, slot: Slot) {
        let accumulator = self
            .accumulators
            .get_mut(slot.index())
            .and_then(Option::as_deref_mut);
        let Some(accumulator) = accumulator.filter(|accumulator| accumulator.is_unsaved()) else {
            return;
        };
        let name = accumulator.name;
        let period = self.period;
        let Some(location) = self.cell_store.location(name) else {
            return;
        };
        let cell = accumulator.added_to(
            self.cell_store.get(location, Resolution::Minutes, period),
            period,
        );
        if !Defect::CheckpointsAddUp.is_in(self.defect) {
            accumulator.saved();
        }
        if self
            .cell_store
            .put(location, Resolution::Minutes, period, cell)
        {
            self.replicate(location, name, period);
        }
        self.save_slowest_if_very_slow(slot);
    }
}
