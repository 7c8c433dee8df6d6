//! Passes each change of a target's status or pause to the components. Start reading at
//! `Node::status_stored`.

use std::sync::Arc;

use base::{Slot, Version};
use model::{State, Status};

use crate::cluster::status_key;
use crate::node::Node;
use crate::schedule::{self, StoredStatus};
use crate::targets::{Counters, StatusEntry, Winner};

impl Node {
    pub(in crate::node) fn status_stored(&mut self, name: &Arc<str>) {
        let Some(slot) = self.shared.targets.get(name).map(|entry| entry.slot) else {
            // The status has arrived before the definition or after the deletion, and will expire.
            let status_exists = self.orphans.status_stored(&self.shared.context(), name);
            if !status_exists {
                // Forget which of the deleted status's transitions were emitted as events.
                self.events.remove(name);
            }
            return;
        };

        // Remove any override as `unknown` during the change, so that the real status is updated.
        self.restore_real_row(slot);
        let (stored, _concurrent_writes) = self.shared.cluster.held_write(name);
        match stored {
            Some((entry, version)) => self.adopt_status(slot, name, &entry, version),
            None => self.reset_status(slot, name),
        }
        self.update_unknown_override(slot);
    }

    /// Returns the store's buffer with a target's status, and the offset at which the status
    /// begins, so that the row need not copy it. `version` must just have been read from the store.
    pub(super) fn stored_status_bytes(&self, name: &str, version: Version) -> (Arc<[u8]>, usize) {
        self.shared
            .cluster
            .store
            .share_write(&status_key(name), version)
            .expect("it was just read")
    }

    fn adopt_status(&mut self, slot: Slot, name: &Arc<str>, entry: &StatusEntry, version: Version) {
        // Tell `origins` about the write, in case this node made it before a restart.
        self.origins
            .status_stored(&self.shared.cluster, &entry.by, version);
        let status_bytes = self.stored_status_bytes(name, version);

        // The entry is *superseded* if this node is already writing a newer status.
        let is_superseded = self.verdicts.status_stored(slot, entry);

        let previous = self.row(slot).entry();
        let is_first = self.row(slot).transition() == 0;
        let has_new_status = previous.status != entry.status;
        let has_new_status_or_votes = has_new_status || previous.votes != entry.votes;

        let old_row = self.row(slot).clone();
        if has_new_status_or_votes {
            let last_emitted = old_row.transition();
            self.with_events(|events, _| {
                events.emit_transitions(name, entry, |transition| transition.number > last_emitted)
            });
        }

        // A row shares the store's buffer. Update it even for an equal entry, to free the old one.
        let (buffer, _offset) = &status_bytes;
        if has_new_status_or_votes || !old_row.shares_entry(buffer) {
            self.put_row(old_row.with_entry(status_bytes, entry.status.state));
        }

        // Peers verify with the checksum that they hold the same statuses as the owner.
        if has_new_status {
            self.update_checksum_and_watermarks(slot, entry, version);
        } else {
            // Even an equal status may have a new writer, which changes the checksum.
            self.update_checksum(slot);
        }

        let stored = StoredStatus {
            state: entry.status.state,
            is_superseded,
            is_first,
        };
        self.with_scheduler(|scheduler, cx| scheduler.status_stored(cx, slot, stored));

        // If an outage has begun or ended, check the dependencies early: one may be the cause.
        if entry.status.is_outage() != previous.status.is_outage() {
            let cx = &mut self.shared.context();
            self.scheduler.check_dependencies(cx, &self.verdicts, slot);
        }

        if self.owns(slot) {
            self.with_verdicts(|verdicts, cx| verdicts.restore_outage(cx, slot, &previous));
            self.reconcile_status_as_owner(slot);
        }
    }

    fn reconcile_status_as_owner(&mut self, slot: Slot) {
        self.scheduler.update_failing(&self.shared.active, slot);
        self.with_verdicts(|verdicts, cx| verdicts.merge_concurrent_statuses(cx, slot));
        self.sync_status_with_pause(slot);
    }

    /// Updates a target's part of the checksum for its new status. If the owner may not know that
    /// status, its earlier checks do not prove that the status is fresh. Its watermarks then stop
    /// covering the target until it has checked the target again.
    fn update_checksum_and_watermarks(
        &mut self,
        slot: Slot,
        entry: &StatusEntry,
        version: Version,
    ) {
        let is_excluded = self.with_scheduler(|scheduler, cx| {
            scheduler.exclude_from_watermarks(cx, slot, entry, version.origin)
        });
        if is_excluded {
            self.with_scheduler(|scheduler, cx| scheduler.await_new_check(cx, slot));
        }
    }

    /// Resets a target to `unknown` after its stored status was deleted, and ends any outage of it.
    /// This can happen when a target is deleted and then defined again.
    fn reset_status(&mut self, slot: Slot, name: &Arc<str>) {
        // There is nothing to reset if the target has no status yet, or if a new one is on its way.
        let old_row = self.row(slot).clone();
        let has_status = old_row.transition() > 0;
        if !has_status || self.verdicts.is_writing(slot) {
            return;
        }

        // Every node ends the outage in its own log of events.
        self.with_events(|events, cx| events.close_outage(cx, name, &old_row.status()));

        let status = Status::new(self.shared.context().wall());
        let no_votes = None;
        self.shared.active[slot.index()].counters = Counters::new(State::Unknown);
        self.put_row(old_row.with_status(&status, &no_votes));
        self.update_checksum(slot);

        if self.owns(slot) {
            // All nodes share the journal, so only the owner ends the outage in it.
            let cx = &mut self.shared.context();
            self.journal
                .target_deleted(cx, name, &old_row.status(), cx.now);

            // Any votes being collected are about the deleted status.
            self.with_verdicts(|verdicts, _| verdicts.drop_vote_round(slot));
            // If the target is paused, its status must say so again.
            self.sync_status_with_pause(slot);
        }
    }

    fn update_checksum(&mut self, slot: Slot) {
        let owned = self.shared.staging.owned(slot);
        schedule::update_checksum(&mut self.shared.context(), slot, owned);
    }

    pub(in crate::node) fn apply_pauses(&mut self) {
        if !self.pauses.is_due() {
            return;
        }

        let zone_checks = |slot| self.verdicts.overalls().zone_checks(slot);
        for slot in self.pauses.take_affected(&self.shared.targets, zone_checks) {
            if !self.pauses.is_applied(self.row(slot)) {
                self.pause_or_resume(slot);
            }
        }

        self.shared.staging.open.pauses = Some(Arc::clone(self.pauses.pauses()));
    }

    /// Pauses or resumes a target by replacing its definition with itself. This works because
    /// [`Self::redefine`] applies the current pauses.
    fn pause_or_resume(&mut self, slot: Slot) {
        // Change the real row, not the `unknown` one shown while its zones have no live node.
        self.restore_real_row(slot);
        let row = self.row(slot);
        let unchanged = Winner {
            definition: row.definition(),
            source: row.source,
            shadowed: row.shadowed(),
        };
        self.redefine(slot, &unchanged.clone(), unchanged);
        self.update_unknown_override(slot);
    }

    /// Writes `paused` for a paused target, or `unknown` for a resumed one, if this node may write
    /// the status.
    pub(in crate::node) fn sync_status_with_pause(&mut self, slot: Slot) {
        let row = self.row(slot);
        if self.shared.is_booting {
            return;
        }

        // Wait until the row shows the latest pause or resume.
        if !self.pauses.is_applied(row) {
            return;
        }

        let should_be_paused = row.is_paused();
        let status_is_paused = row.state() == State::Paused;

        // If the warnings stayed, resuming the target would notify them again before any check.
        if status_is_paused && self.incidents.warnings().contains_key(row.name()) && self.owns(slot)
        {
            self.with_incidents(|incidents, cx| incidents.store_warnings(cx, slot, &[]));
        }

        match (should_be_paused, status_is_paused) {
            (true, false) => self.declare_without_reason(slot, State::Paused),
            (false, true) => self.declare_without_reason(slot, State::Unknown),
            (true, true) | (false, false) => {}
        }
    }
}
