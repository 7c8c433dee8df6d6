//! Turns the check results of owned targets into stored cells.
//!
//! The period in progress is saved and replicated every minute, at each change of state and when the
//! target moves, so a crash cannot lose an outage. Does not know who the replicas are.

use base::{Duration, Slot, Wall};

use super::running::{Running, Seen, Terms, is_set_back};
use super::{Defect, History, Ring};
use crate::status::State;

/// Something that happened to a target on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Note {
    /// From now on this slot means this target.
    Terms(Slot, Terms),
    /// This node has checked a target that it owns.
    Seen(Slot, Seen),
    /// This node has become the owner. If the previous owner was still recording, this state holds
    /// until the first check here, at most for this long.
    Trusted(Slot, Wall, State, Duration),
    /// This node has become the owner of a target that has been checked before.
    Resumed {
        /// The target.
        slot: Slot,
        /// The time of the takeover.
        at: Wall,
        /// The time of the target's last transition.
        since: Wall,
        /// See [`Seen::is_excused`].
        is_excused: bool,
    },
    /// The previous owners of the target have had no valid result for some time.
    Unchecked(Slot),
    /// The target with this name's hash changed its state.
    Turned(u64, Wall, State),
    /// This node no longer owns the target.
    Left(Slot),
    /// The slot is unused.
    Gone(Slot),
    /// Earlier notes were dropped.
    Dropped,
}

impl History {
    pub(super) fn note(&mut self, note: Note) {
        match note {
            Note::Terms(slot, terms) => self.define(slot, terms),
            Note::Seen(slot, seen) => {
                let at = self.date(seen.at);
                if let Some(running) = self.at(slot).filter(|_| !seen.is_excused) {
                    running.end_excuse();
                }
                self.update(slot, at, |running| running.seen(&Seen { at, ..seen }));
                if let Some(name) = self
                    .at(slot)
                    .filter(|_| seen.counts)
                    .map(|it| it.terms.name)
                {
                    self.gaps.checked(name, self.period);
                }
            }
            Note::Resumed {
                slot,
                at,
                since,
                is_excused,
            } => {
                let at = self.date(at);
                let good_for = self
                    .at(slot)
                    .map(|it| it.terms.good_for)
                    .unwrap_or_default();
                let checked = self.gaps.last_watched(at, good_for).max(since).min(at);
                if let Some(running) = self.at(slot) {
                    running.resume(checked, is_excused);
                }
                self.find_gap(slot, at);
            }
            Note::Unchecked(slot) => {
                if let Some(name) = self.at(slot).map(|it| it.terms.name) {
                    self.mark_gap(name, self.period);
                }
            }
            Note::Trusted(slot, at, state, span) => {
                let at = self.date(at);
                self.update(slot, at, |running| running.inherit(at, state, span));
                self.trust(slot);
            }
            Note::Turned(name, at, to) => {
                // The transition may be old, or dated by another node's clock.
                let at = self
                    .date(at)
                    .max(Ring::Minutes.start(self.period))
                    .min(self.wall);
                if let Some(slot) = self.by_name.get(&name) {
                    self.update(*slot, at, |running| running.turned(at, to));
                }
            }
            Note::Left(slot) => {
                let at = self.wall;
                self.update(slot, at, |running| running.leave(at));
                if !Defect::NoCheckpoint.is_in(self.defect) {
                    self.save(slot);
                }
            }
            Note::Gone(slot) => {
                self.note(Note::Left(slot));
                if let Some(running) = self.running.get_mut(slot.index()).and_then(Option::take)
                    && self.by_name.get(&running.terms.name) == Some(&slot)
                {
                    self.by_name.remove(&running.terms.name);
                }
            }
            Note::Dropped => self
                .running
                .iter_mut()
                .flatten()
                .for_each(|running| running.interrupt()),
        }
    }

    /// The time of a note. Right after a jump, it may have been read from the clock as it was before.
    fn date(&self, local: Wall) -> Wall {
        match self
            .jumped_at
            .is_some_and(|at| self.now.since(at) < Duration::from_secs(2))
        {
            true => self.wall,
            false => self.clock.correct(local),
        }
    }

    /// Continues at the current time after the clock jumped from `from`. Nothing in between is counted.
    pub(super) fn jump(&mut self, from: Wall) {
        self.turn(from);
        self.close(from);
        self.period = Ring::Minutes.period_at(self.wall);
        self.running
            .iter_mut()
            .flatten()
            .for_each(|running| running.move_to(self.wall));
    }

    pub(super) fn at(&mut self, slot: Slot) -> Option<&mut Running> {
        self.running.get_mut(slot.index())?.as_deref_mut()
    }

    pub(super) fn running_of(&mut self, name: u64) -> Option<&mut Running> {
        self.at(*self.by_name.get(&name)?)
    }

    fn update(&mut self, slot: Slot, at: Wall, change: impl FnOnce(&mut Running)) {
        self.turn(at);
        self.find_gap(slot, at);
        let Some(running) = self.at(slot) else { return };
        change(running);
        if running.is_urgent() && !Defect::NoCheckpoint.is_in(self.defect) {
            self.save(slot);
        }
    }

    fn define(&mut self, slot: Slot, terms: Terms) {
        let wall = self.wall;
        if self
            .at(slot)
            .is_some_and(|old| old.terms.name != terms.name)
        {
            self.note(Note::Gone(slot));
        }
        if self.running.len() <= slot.index() {
            self.running.resize_with(slot.index() + 1, || None);
        }
        let fresh = || Box::new(Running::new(terms, wall));
        self.find_gap(slot, wall);
        let running = self.running[slot.index()].get_or_insert_with(fresh);
        if std::mem::replace(&mut running.terms, terms).good_for != terms.good_for {
            running.renew(wall);
        }
        self.by_name.insert(terms.name, slot);
    }

    /// Starts counting an inherited state once a recent cell shows that it is not stale.
    pub(super) fn trust(&mut self, slot: Slot) {
        let name = self
            .at(slot)
            .filter(|running| running.is_waiting())
            .map(|running| running.terms.name);
        let Some(place) = name.and_then(|name| self.shelf.find(name)) else {
            return;
        };
        let mut recent = self.period.saturating_sub(1)..=self.period;
        if recent.any(|period| !self.shelf.get(place, Ring::Minutes, period).is_empty())
            && let Some(running) = self.at(slot)
        {
            running.trust();
        }
    }

    /// Closes the periods that have ended by `wall`.
    pub(super) fn turn(&mut self, wall: Wall) {
        let period = Ring::Minutes.period_at(wall);
        if is_set_back(Ring::Minutes.start(self.period), wall) {
            self.close(wall);
            self.period = period;
        }
        while self.period < period {
            let is_over = !self.close(Ring::Minutes.start(self.period + 1));
            self.period = if is_over { period } else { self.period + 1 };
        }
    }

    /// Ends the period in progress and returns whether any time was counted in it.
    fn close(&mut self, end: Wall) -> bool {
        self.checkpoint(end);
        self.running
            .iter_mut()
            .flatten()
            .fold(false, |any, running| running.reset() | any)
    }

    /// Saves what all targets have counted until `at`.
    pub(super) fn checkpoint(&mut self, at: Wall) {
        self.save_all(at, |_, _| true);
    }

    /// Like [`Self::checkpoint`], but skips the targets whose history peers are about to send. The
    /// longer of two copies wins, so a save could hide that a peer covered the gap.
    pub(super) fn checkpoint_unless_waiting(&mut self, at: Wall) {
        self.save_all(at, |this, name| !this.awaits_cover(name));
    }

    fn save_all(&mut self, at: Wall, is_saved: impl Fn(&Self, u64) -> bool) {
        for slot in (0..).map(Slot).take(self.running.len()) {
            if let Some(running) = self.at(slot) {
                running.account(at);
                let name = running.terms.name;
                self.find_gap(slot, at);
                if is_saved(self, name) {
                    self.save(slot);
                }
            }
        }
    }

    fn save(&mut self, slot: Slot) {
        let running = self
            .running
            .get_mut(slot.index())
            .and_then(Option::as_deref_mut);
        let Some(running) = running.filter(|running| running.is_unsaved()) else {
            return;
        };
        let (name, period) = (running.terms.name, self.period);
        let Some(place) = self.shelf.place(name) else {
            return;
        };
        let cell = running.added_to(self.shelf.get(place, Ring::Minutes, period), period);
        if !Defect::CheckpointsAddUp.is_in(self.defect) {
            running.saved(self.wall, period, cell);
        }
        if self.shelf.put(place, Ring::Minutes, period, cell) {
            self.replicate(place, name, period);
        }
    }
}
