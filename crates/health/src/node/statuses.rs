//! Applies stored statuses to rows, and deletes those whose targets are gone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Origin, Slot, Time, Version, Wall};

use super::{Defect, Node};
use crate::active_checks::Role;
use crate::cluster::{definition_key, status_key};
use crate::definition::Source;
use crate::row::Row;
use crate::scheduler;
use crate::status::{State, Status};
use crate::status_entry::StatusEntry;
use crate::verdict::Counters;

/// How long a status may exist without a definition; the two replicate independently.
const ORPHAN_TTL: Duration = Duration::from_secs(60);

/// Statuses without a definition.
#[derive(Debug, Default)]
pub(super) struct Orphans {
    /// Since when.
    pub(super) undefined: BTreeMap<Arc<str>, Time>,
    /// For those whose events were emitted: the time of the last one.
    pub(super) emitted: BTreeMap<Arc<str>, Wall>,
    /// Those in an older release's format, kept during boot until their targets are defined.
    pub(super) earlier: BTreeMap<Arc<str>, Status>,
    /// How many statuses of a sole node wait for a file with targets to define them.
    missing: usize,
}

impl Node {
    /// Gives `row` the stored status, if any, sharing the bytes with the store.
    pub(super) fn as_stored(&mut self, name: &str, row: Row) -> Row {
        match self.cluster.held_write(name).0 {
            Some((entry, version)) => {
                self.note_found(&entry.by, version);
                self.verdicts.status_stored(row.slot, &entry);
                let bytes = self.share_status(name, version);
                row.with_entry(bytes, entry.status.state)
            }
            None => row,
        }
    }

    fn share_status(&mut self, name: &str, version: Version) -> (Arc<[u8]>, usize) {
        let shared = self.cluster.store.share_write(&status_key(name), version);
        shared.expect("it was just read")
    }

    /// Applies a status change from the store to the row and emits events for new transitions.
    pub(super) fn adopt_status(&mut self, name: &Arc<str>) {
        let Some(slot) = self.known(name).map(|entry| entry.slot) else {
            // A status can arrive before its definition, or after the definition's delete.
            return self.orphan(name);
        };
        self.unmask(slot);
        self.adopt_stored(slot, name);
        self.mask(slot);
    }

    fn adopt_stored(&mut self, slot: Slot, name: &Arc<str>) {
        let (Some((entry, version)), _) = self.cluster.held_write(name) else {
            return self.begin_anew(slot);
        };
        self.note_found(&entry.by, version);
        let bytes = self.share_status(name, version);
        let is_behind = self.verdicts.status_stored(slot, &entry);
        let row = self.row(slot).clone();
        let shown = row.entry();
        if shown.status != entry.status || shown.votes != entry.votes {
            self.show_status(&row, &entry, bytes);
        } else if !row.keeps_entry(&bytes.0) {
            // Same content in a new write, as after an origin is retired: release the old bytes.
            self.place(row.with_entry(bytes, entry.status.state));
        }
        if shown.status == entry.status {
            self.recount(slot);
        } else {
            self.uncover_if_foreign(slot, &entry, version.origin);
        }
        let active = &mut self.active[slot.index()];
        // While a newer local write is in flight, the counters already belong to that one.
        if !is_behind && active.counters.state != entry.status.state {
            (active.counters, active.has_result) = (Counters::new(entry.status.state), false);
        }
        if row.transition() == 0 && !std::mem::replace(&mut active.was_checked, true) {
            // Another node has checked it, so cancel the early first check.
            active.waits = false;
        }
        if self.active[slot.index()].role == Role::Owner {
            self.scheduler.update_failing(&self.active, slot);
            self.verdicts(|it, cx| it.collapse(cx, slot));
            self.pause_or_resume(slot);
        }
    }

    /// Stops older watermarks from covering a status that the owner may not know: one written by
    /// another node, chosen among siblings, or written before the owner's restart. If this node is
    /// the owner, it must check the target again before its watermark covers it.
    fn uncover_if_foreign(&mut self, slot: Slot, entry: &StatusEntry, origin: Origin) {
        let now = self.now;
        let epoch = self.recount(slot);
        let is_this_life = self.cluster.writes_as(&entry.by, origin);
        let mut owned = self.staging.owned(slot);
        let is_owners =
            owned.three[0] == self.cluster.assignments.place(&entry.by) && !entry.is_chosen;
        if is_owners && is_this_life || Defect::WatermarkHoldsAtOnce.is_in(self.config.defect) {
            return;
        }
        owned.epoch = epoch.unwrap_or(owned.epoch);
        if is_owners {
            owned.anew(now);
        }
        self.staging.own(slot, owned);
        self.scheduler(|it, cx| it.unsettle(cx, slot));
    }

    fn recount(&mut self, slot: Slot) -> Option<u32> {
        let owned = self.staging.owned(slot);
        scheduler::recount(&mut self.parts().cx, slot, owned)
    }

    /// Resets a target whose status was deleted while its name is defined again.
    fn begin_anew(&mut self, slot: Slot) {
        let row = self.row(slot).clone();
        if row.transition() == 0 || self.verdicts.is_writing(slot) {
            return;
        }
        self.close_outage(&row);
        self.counts.remove(row.state());
        self.counts.add(State::Unknown);
        let status = Status::new(self.clock.wall(self.now));
        self.active[slot.index()].counters = Counters::new(State::Unknown);
        self.place(row.with_status(&status, &None));
        self.recount(slot);
        if self.active[slot.index()].role == Role::Owner {
            self.verdicts(|it, cx| it.drop_vote_round(cx, slot));
            self.pause_or_resume(slot);
        }
    }

    fn show_status(&mut self, row: &Row, entry: &StatusEntry, bytes: (Arc<[u8]>, usize)) {
        let seen = row.transition();
        self.emit_transitions(&row.title(), entry, |it| it.number > seen);
        self.counts.remove(row.state());
        self.counts.add(entry.status.state);
        self.place(row.with_entry(bytes, entry.status.state));
    }

    /// A planted defect: what was missed in a pause is made up for.
    pub(super) fn after_a_pause(&mut self, away: Duration) {
        if !Defect::BurstAfterPause.is_in(self.config.defect) || away < Duration::from_secs(2) {
            return;
        }
        for slot in self.live_slots() {
            let (now, active) = (self.now, &mut self.active[slot.index()]);
            if active.is_live && active.role == Role::Owner && !active.in_flight {
                let start = self.scheduler.start(now, active, &self.verdicts, slot, now);
                self.start(start);
            }
        }
    }

    /// Deletes the status of a removed target. The owner may have written it concurrently with the
    /// removal, and a later target of the same name must not inherit it.
    pub(super) fn unwrite_status(&mut self, name: &str) {
        let now = self.now;
        let store = &self.cluster.store;
        let mut sources = [Source::File, Source::Api].into_iter();
        // Read the store, not the catalogue: it may hold a definition that only a newer release can
        // read.
        let is_defined = sources.any(|source| store.get(&definition_key(source, name)).is_some());
        if !is_defined && store.get(&status_key(name)).is_some() {
            self.cluster.write(now, status_key(name), None);
        }
    }

    /// Tracks a status that has no definition. The first node by name deletes it after [`ORPHAN_TTL`].
    fn orphan(&mut self, name: &Arc<str>) {
        let now = self.now;
        let is_held = self.cluster.held_status(name).0.is_some();
        if is_held {
            self.orphans
                .undefined
                .entry(Arc::clone(name))
                .or_insert(now);
        } else {
            self.orphans.undefined.remove(name);
            self.orphans.emitted.remove(name);
        }
    }

    /// How many targets are not checked, because a standalone node has started with a file that has
    /// no `targets` key. Their history is kept until a file has that key.
    #[must_use]
    pub const fn targets_missing(&self) -> usize {
        self.orphans.missing
    }

    /// Cancels the expiry of an orphaned status whose definition has now arrived.
    pub(super) fn unmark_orphan(&mut self, name: &str) {
        if self.orphans.undefined.contains_key(name) && self.known(name).is_some() {
            self.orphans.undefined.remove(name);
        }
    }

    /// Deletes the statuses that a sole node's first list of targets does not define.
    pub(super) fn drop_undefined_statuses(&mut self, has_targets: bool) {
        if self.is_booting || self.orphans.missing > 0 {
            let mut gone = self.undefined_statuses();
            // The file may be truncated, so only a list of targets deletes any history.
            if has_targets {
                self.drop_statuses(std::mem::take(&mut gone));
            }
            self.orphans.missing = gone.len();
        }
    }

    fn undefined_statuses(&self) -> BTreeSet<Arc<str>> {
        let held = self.cluster.names_with_status();
        let names = held.chain(self.orphans.earlier.keys().cloned());
        names.filter(|name| self.known(name).is_none()).collect()
    }

    /// Deletes statuses without a definition. A sole node need not wait for one to arrive.
    fn drop_statuses(&mut self, names: BTreeSet<Arc<str>>) {
        for name in names {
            let held = self.cluster.held_status(&name).0.map(|entry| entry.status);
            let status = held.or_else(|| self.orphans.earlier.remove(&name));
            if let Some(status) = status.filter(Status::is_outage) {
                self.close_outage_of(&name, &status);
            }
            self.cluster.write(self.now, status_key(&name), None);
        }
    }

    pub(super) fn sweep_statuses(&mut self) {
        let now = self.now;
        if self.orphans.undefined.is_empty() || !self.cluster.may_sweep() {
            return;
        }
        let due: BTreeMap<Arc<str>, Time> = self
            .orphans
            .undefined
            .extract_if(.., |_, since| now.since(*since) > ORPHAN_TTL)
            .collect();
        for name in due.into_keys() {
            if self.known(&name).is_none() {
                self.cluster.write(now, status_key(&name), None);
            }
        }
    }
}
