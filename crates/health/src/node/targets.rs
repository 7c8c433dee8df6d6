//! How targets come, change and go: their definitions and rows.

use std::sync::Arc;

use base::Slot;

use super::Node;
use crate::active_checks::Role;
use crate::catalogue::{Entry, Winner};
use crate::cluster::{definition_key, status_key};
use crate::definition::Source;
use crate::definition::{self, Definition};
use crate::input::Output;
use crate::outcome::Reason;
use crate::row::Row;
use crate::scheduler::phase;
use crate::status::{State, Status};
use crate::verdict::Counters;

impl Node {
    /// Sets many definitions. Slots are assigned in schedule order, so that consecutive checks
    /// touch adjacent memory.
    pub(super) fn set_all(&mut self, source: Source, mut definitions: Vec<Arc<Definition>>) {
        definitions.sort_by_cached_key(|it| (it.interval, phase(&it.name, it.interval)));
        for definition in definitions {
            self.set(&Arc::clone(&definition.name), source, Some(definition));
        }
    }

    /// The slot of a name, and which sources define it.
    pub(super) fn known(&self, name: &str) -> Option<Entry> {
        self.catalogue.get(name, &self.rows)
    }

    /// Sets or takes away what one source says of one name.
    pub(super) fn set(
        &mut self,
        name: &Arc<str>,
        source: Source,
        definition: Option<Arc<Definition>>,
    ) {
        let catalogue = &mut self.catalogue;
        let (slot, before, after) = catalogue.set(name, source, definition, &self.rows);
        let winner = after.as_ref().map(|winner| &*winner.definition);
        if before.is_none() && winner.is_none() {
            return;
        }
        // A new job of this name must inherit nothing, even if the owner has just died.
        let cleans_up = self.heartbeats.is_push(slot) && self.is_first_standby(slot);
        self.heartbeats.define(slot, winner);
        self.incidents.define(slot, winner);
        let was_owner = self.active[slot.index()].role == Role::Owner;
        let was_from = before.as_ref().and_then(|old| old.definition.from.clone());
        let from = winner.and_then(|new| new.from.clone());
        if before.is_some() && winner.is_some() && was_from != from {
            self.incidents.relocate(slot, name);
        }
        self.unmask(slot);
        if from != was_from {
            let zones = self.count_zones(slot, was_from.as_ref(), from.as_ref());
            if after.is_some() {
                self.restrict(slot, zones);
            }
        }
        let is_removed = after.is_none();
        self.settle(slot, before, after);
        if cleans_up && is_removed {
            self.unwrite_status(name);
        }
        self.find_leftovers(name, was_owner || cleans_up);
        if from.is_some() || was_from.is_some() {
            self.define_zone_checks(slot);
        }
    }

    fn is_first_standby(&self, slot: Slot) -> bool {
        let standby = self.cluster.ownership.owners(slot).nth(1);
        standby.is_some_and(|it| it.name == self.cluster.name)
    }

    /// Makes the slot what the catalogue says.
    fn settle(&mut self, slot: Slot, before: Option<Winner>, after: Option<Winner>) {
        match (before, after) {
            (None, None) => {}
            (None, Some(winner)) => self.begin(slot, winner),
            (Some(_), None) => self.end(slot),
            (Some(before), Some(after)) if before == after => self.count_again(slot, &after),
            (Some(before), Some(after)) if before.definition == after.definition => {
                self.relabel(slot, after);
            }
            (Some(before), Some(after)) => self.redefine(slot, &before, after),
        }
    }

    fn begin(&mut self, slot: Slot, winner: Winner) {
        let kept = self.kept(&winner);
        let definition = winner.definition;
        let name = Arc::clone(&definition.name);
        let earlier = self.orphans.earlier.remove(&name);
        let status = earlier.unwrap_or_else(|| Status::new(self.clock.wall(self.now)));
        let origin = (winner.source, winner.shadowed);
        let fresh = Row::new(slot, kept, origin, &status, &None);
        // The store may already hold a status, from a peer or from before a restart.
        let row = self.as_stored(&name, self.with_pauses(fresh));
        self.emit_early_transitions(&name, &row);
        self.counts.add(row.state());
        self.place(row);
        let defined = ownership::Input::Defined(slot, ownership::KeyHash::of(&name));
        self.cluster.own_target(self.now, defined);
        for node in self.verdicts.yields().nodes(&name) {
            let unable = ownership::Input::Unable(slot, Arc::clone(node), true);
            self.cluster.own_target(self.now, unable);
        }
    }

    fn with_pauses(&self, row: Row) -> Row {
        let is_suspended = self.pausing.covers(&row);
        row.with_suspended(is_suspended)
    }

    /// The same is checked, but its source or shadow changed.
    fn relabel(&mut self, slot: Slot, winner: Winner) {
        let is_elsewhere = self.row(slot).source != winner.source;
        let kept = self.kept(&winner);
        let (definition, source) = (winner.definition, winner.source);
        if is_elsewhere && self.is_defined(slot) {
            // Trust depends on the source: the agent prepares the probe anew.
            self.outputs
                .push_back(Output::Define(slot, definition, source));
        }
        let row = self.row(slot);
        let row = row.with_definition(kept, (source, winner.shadowed));
        self.place(row);
    }

    /// Another definition under the same name: the status stays, and the counters too unless
    /// the target is asked in another way.
    pub(super) fn redefine(&mut self, slot: Slot, before: &Winner, after: Winner) {
        self.scheduler(|it, cx| it.carry_freshness(cx, slot));
        let role = self.active[slot.index()].role;
        if role != Role::None {
            self.scheduler.unschedule(slot, &self.row(slot).scheduled());
        }
        if role == Role::Owner {
            self.scheduler(|it, cx| it.disown(cx, slot));
        } else if role == Role::HandingOver {
            // A vote round may still be open for the old definition.
            self.verdicts(|it, cx| it.drop_vote_round(cx, slot));
        }
        let kept = self.kept(&after);
        let origin = (after.source, after.shadowed);
        let row = self.with_pauses(self.row(slot).with_definition(kept, origin));
        let is_resumed = self.row(slot).is_suspended() && !row.is_paused();
        let definition = after.definition;
        let active = &mut self.active[slot.index()];
        active.interval = definition.interval;
        active.rule = definition.rule;
        active.owed = false;
        // A resumed target is `unknown` until its first check, which must not wait for a long interval.
        active.was_checked &= !is_resumed;
        let asked_otherwise = !self
            .config
            .probes
            .are_equal(&before.definition.probe, &definition.probe)
            || before.definition.rule != definition.rule
            || before.definition.from != definition.from;
        if asked_otherwise && !self.is_booting {
            active.counters = Counters::new(active.counters.state);
            // A new ticket discards the outcome of a probe that is still running.
            active.ticket.0 = active.ticket.0.wrapping_add(1);
            active.in_flight = false;
            // Check early, so that the operator sees soon whether the change works.
            active.was_checked = false;
            // The old counters must not come back after a crash.
            self.scheduler(|it, cx| it.streak_changed(cx, slot));
        }
        if row.is_paused() {
            // Discard the running probe, which belongs to no watermark round any more. Setting the
            // state also stops a queued check from starting.
            let active = &mut self.active[slot.index()];
            active.ticket.0 = active.ticket.0.wrapping_add(1);
            active.in_flight = false;
            active.counters = Counters::new(State::Paused);
            self.verdicts.stop_checking(slot);
        } else if self.row(slot).is_paused() && !self.verdicts.is_writing(slot) {
            // If the pause has ended before its status was written, no status will reset them.
            self.active[slot.index()].counters = Counters::new(row.state());
        }
        if role != Role::None {
            self.scheduler.schedule(slot, &row.scheduled());
        }
        if self.is_defined(slot) {
            self.outputs
                .push_back(Output::Define(slot, Arc::clone(&definition), after.source));
        }
        self.place(row);
        self.scheduler(|it, cx| it.count_assignment(cx, slot));
        if role == Role::Owner {
            self.scheduler(|it, cx| it.join_round(cx, slot));
        }
        if asked_otherwise {
            self.verdicts(|it, cx| it.take_back_target(cx, &definition.name));
        }
        self.pause_or_resume(slot);
    }

    fn end(&mut self, slot: Slot) {
        let is_defined = self.is_defined(slot);
        let role = self.active[slot.index()].role;
        let row = self.rows.set(slot, None).expect("a live slot has a row");
        self.close_outage(&row);
        if self.cluster.store.get(&status_key(row.name())).is_some() {
            self.mark_emitted(row.title(), &row.status());
        }
        self.scheduler(|it, cx| it.remove(cx, &row));
        self.staging.change(slot, None);
        self.incidents.remove(slot, row.name());
        self.verdicts(|it, cx| it.take_back_target(cx, row.name()));
        if matches!(role, Role::Owner | Role::HandingOver) {
            self.unwrite_status(row.name());
        }
        self.counts.remove(row.state());
        if is_defined {
            self.outputs.push_back(Output::Undefine(slot));
        }
        let now = self.now;
        // A node that is handing over may have a vote round open too.
        self.verdicts(|it, cx| it.remove(cx, slot));
        let gone = ownership::Input::Undefined(slot);
        self.cluster.own_target(now, gone);
    }

    pub(super) fn live_slots(&self) -> Vec<Slot> {
        self.rows.iter().map(|(slot, _)| slot).collect()
    }

    /// Whether there is a target in a slot.
    pub(super) fn is_live(&self, slot: Slot) -> bool {
        self.rows.get(slot).is_some()
    }

    /// Whether the agent holds a prepared probe for this slot.
    fn is_defined(&self, slot: Slot) -> bool {
        self.active[slot.index()].role != Role::None || self.verdicts.is_probed_for_others(slot)
    }

    /// The encoded definition for a row. It shares the store's bytes if they are equal, and is a
    /// separate copy if the store has none or already a newer one.
    fn kept(&mut self, winner: &Winner) -> Arc<[u8]> {
        let key = definition_key(winner.source, &winner.definition.name);
        let content = definition::encode(&winner.definition);
        let store = &mut self.cluster.store;
        let is_held = store.get(&key) == Some(&content);
        let shared = is_held.then(|| store.share(&key)).flatten();
        // The value starts at offset 0, because the store omits a key that the value repeats.
        let shared = shared.filter(|(_, from)| *from == 0);
        shared.map_or_else(|| content.into(), |(bytes, _)| bytes)
    }

    /// Points the row at the store's new bytes after the same content was rewritten, as when an
    /// origin is retired, so that the old bytes are freed.
    fn count_again(&mut self, slot: Slot, winner: &Winner) {
        let key = definition_key(winner.source, &winner.definition.name);
        if self.cluster.store.get(&key).is_none() {
            return;
        }
        let kept = self.kept(winner);
        let row = self.row(slot);
        if !row.keeps(&kept) {
            let row = row.with_definition(kept, (winner.source, winner.shadowed));
            self.place(row);
        }
    }

    pub(super) fn place(&mut self, row: Row) {
        let slot = row.slot;
        self.rows.set(slot, Some(row.clone()));
        self.staging.change(slot, Some(row));
        self.incidents.touch(slot);
        self.verdicts(|it, cx| it.touch_overall_of(cx, slot));
    }

    pub(super) fn pause_or_resume(&mut self, slot: Slot) {
        let row = self.row(slot);
        // A changed pause is applied later in this turn, and may explain the status.
        if self.is_booting || row.is_suspended() != self.pausing.covers(row) {
            return;
        }
        match (row.is_paused(), row.state()) {
            (true, State::Up | State::Down | State::Unknown) => {
                self.declare(slot, State::Paused, Reason::None, None)
            }
            (false, State::Paused) => self.declare(slot, State::Unknown, Reason::None, None),
            (true, State::Paused) | (false, State::Up | State::Down | State::Unknown) => {}
        }
    }
}
