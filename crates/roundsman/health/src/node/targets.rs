//! Passes each change of a target's definition to the components. Start reading at
//! `Node::set_or_remove_definition`.
//!
//! To save memory, a [`Row`] shares the store's allocations. If it is overridden as `unknown`
//! (`targets/zones.rs`), the override is removed before the real row changes.

mod removal;
mod statuses;
mod zones;

use std::sync::Arc;

use base::Slot;
use model::{Definition, Source, Status};

use super::Node;
use super::input::Output;
use crate::cluster::definition_key;
use crate::schedule::CheckChange;
use crate::targets::{Role, Row, Winner, encode as shared_or_encoded_definition};

/// Where the definition in effect comes from, and whether it overrides a definition of the API.
const fn provenance(winner: &Winner) -> (Source, bool) {
    (winner.source, winner.shadowed)
}

fn selects_zones(definition: Option<&Definition>) -> bool {
    definition.is_some_and(|definition| definition.from.is_some())
}

impl Node {
    pub(super) fn set_definition(
        &mut self,
        name: &Arc<str>,
        source: Source,
        definition: Arc<Definition>,
    ) {
        self.set_or_remove_definition(name, source, Some(definition));
    }

    fn remove_definition(&mut self, name: &Arc<str>, source: Source) {
        self.set_or_remove_definition(name, source, None);
    }

    /// Sets the definition that `source` has for a target, or removes it if `definition` is `None`.
    /// The target follows the [`Winner`], and is removed if there is none.
    pub(super) fn set_or_remove_definition(
        &mut self,
        name: &Arc<str>,
        source: Source,
        definition: Option<Arc<Definition>>,
    ) {
        let (slot, old_winner, new_winner) = self.shared.targets.define(name, source, definition);
        match (&old_winner, &new_winner) {
            (None, None) => {}
            // A new title need not disturb the checks.
            (Some(old), Some(new)) if new.is_retitled(old) => self.retitle(slot, new),
            _ => self.change_target(slot, name, old_winner, new_winner),
        }
    }

    fn change_target(
        &mut self,
        slot: Slot,
        name: &Arc<str>,
        old_winner: Option<Winner>,
        new_winner: Option<Winner>,
    ) {
        // Decide now who cleans up, because the change may remove the owner. For a job, the first
        // standby cleans up too, so that no old heartbeats remain if the owner has just died.
        let is_standby_of_job = self.heartbeats.is_push(slot) && self.is_first_standby(slot);
        let is_responsible_for_cleanup = is_standby_of_job || self.owns(slot);

        let old_definition = old_winner.as_ref().map(|winner| &*winner.definition);
        let new_definition = new_winner.as_ref().map(|winner| &*winner.definition);
        let involves_zones = selects_zones(old_definition) || selects_zones(new_definition);

        self.heartbeats.define(slot, new_definition);
        self.incidents.definition_changed(slot, new_definition);
        self.prepare_for_new_definition(slot, name, old_definition, new_definition);
        match (old_winner, new_winner) {
            (None, Some(new)) => self.add_target(slot, &new),
            (Some(old), Some(new)) if old.definition == new.definition => {
                self.refresh_equal_definition(slot, &old, new)
            }
            (Some(old), Some(new)) => self.redefine(slot, &old, new),
            (_, None) => self.remove_target(slot, is_standby_of_job),
        }
        self.clean_up_orphans(name, is_responsible_for_cleanup);

        if involves_zones {
            self.define_zone_checks(slot);
        }
    }

    /// `old` is `None` for a new target, and `new` for one that is being removed.
    fn prepare_for_new_definition(
        &mut self,
        slot: Slot,
        name: &Arc<str>,
        old: Option<&Definition>,
        new: Option<&Definition>,
    ) {
        let old_locations = old.and_then(|definition| definition.from.as_ref());
        let new_locations = new.and_then(|definition| definition.from.as_ref());
        let have_zones_changed = old_locations != new_locations;

        // If the target has an open outage, let the new zones decide when the outage ends.
        let is_redefined = old.is_some() && new.is_some();
        if have_zones_changed && is_redefined {
            self.incidents.note_zones_changed(slot, name);
        }

        // The new definition must apply to the real row, not to an override.
        self.restore_real_row(slot);

        if have_zones_changed {
            let members = self.shared.cluster.members();
            let targets = &mut self.shared.targets;
            let new_zones = targets.change_zones(members, slot, old_locations, new_locations);
            // A target that is being removed needs no owner.
            if new.is_some() {
                self.restrict_owners_to(slot, new_zones);
            }
        }
    }

    fn is_first_standby(&self, slot: Slot) -> bool {
        let cluster = &self.shared.cluster;
        cluster
            .ownership
            .owners(slot)
            .nth(1)
            .is_some_and(|standby| standby.name == cluster.members().name)
    }

    /// Whether the agent holds a prepared probe for this slot.
    fn agent_has_probe(&self, slot: Slot) -> bool {
        self.shared.active[slot.index()].role != Role::None || self.verdicts.has_extra_probe(slot)
    }

    fn row(&self, slot: Slot) -> &Row {
        self.shared.targets.row(slot)
    }

    /// Stores a target's row, and tells the components that derive state from it.
    fn put_row(&mut self, row: Row) {
        let slot = row.slot;
        self.incidents.holds.row_changed(&row);
        self.shared.targets.put(row.clone());
        self.shared.staging.change(slot, Some(row));
        self.incidents.queue_for_examination(slot);
        self.with_verdicts(|verdicts, cx| verdicts.queue_overall_update_of(cx, slot));
    }

    fn add_target(&mut self, slot: Slot, winner: &Winner) {
        let name = &winner.definition.name;
        let row = self.build_initial_row(slot, winner);

        // While the target was undefined, its transitions could not be emitted as events.
        self.with_events(|events, cx| events.emit_early_transitions(cx, name, &row));
        self.put_row(row);
        self.assign_owner(slot, name);
    }

    fn build_initial_row(&mut self, slot: Slot, winner: &Winner) -> Row {
        let name = &winner.definition.name;
        let bytes = shared_or_encoded_definition(&self.shared.cluster.store, winner);

        let status = Status::new(self.shared.context().wall());
        let no_votes = None;
        let mut new_row = Row::new(slot, bytes, provenance(winner), &status, &no_votes);

        // Targets that are added together have the same status until their first checks. A buffer
        // for each would then leave holes between long-lived allocations, which stay resident.
        if let Some(neighbour) = self.row_before(slot) {
            new_row.share_equal_status(neighbour);
        }

        let row = self.pauses.apply(new_row);
        self.adopt_stored_status(row, name)
    }

    /// The row in the slot that precedes `slot`.
    fn row_before(&self, slot: Slot) -> Option<&Row> {
        let previous = Slot(slot.0.checked_sub(1)?);
        self.shared.targets.rows().get(previous)
    }

    /// Returns a new target's `row` with any status that the store already holds for it.
    fn adopt_stored_status(&mut self, row: Row, name: &str) -> Row {
        let (stored_status, _concurrent_writes) = self.shared.cluster.held_write(name);
        let Some((entry, version)) = stored_status else {
            return row;
        };

        self.origins
            .status_stored(&self.shared.cluster, &entry.by, version);
        let status_bytes = self.stored_status_bytes(name, version);
        let row = row.with_entry(status_bytes, entry.status.state);
        self.verdicts.status_stored(row.slot, &entry);
        row
    }

    fn assign_owner(&mut self, slot: Slot, name: &Arc<str>) {
        let now = self.shared.now;
        let cluster = &mut self.shared.cluster;
        let mut tell_ownership = |input| cluster.own_target(now, input);
        tell_ownership(ownership::Input::Defined(
            slot,
            ownership::KeyHash::of(name),
        ));

        // A yield can arrive before the definition.
        for node in self.verdicts.yields().nodes(name) {
            let is_unable = true;
            tell_ownership(ownership::Input::Unable(slot, Arc::clone(node), is_unable));
        }
    }

    /// Handles a new definition with the same content, as when the target moves from the API to the
    /// config file. The row switches to the store's copy, so that the bytes are in memory only
    /// once.
    fn refresh_equal_definition(&mut self, slot: Slot, before: &Winner, after: Winner) {
        let new_provenance = provenance(&after);
        let has_same_provenance = provenance(before) == new_provenance;

        // With the same provenance, continue only if the store has a copy that the row lacks.
        let store = &self.shared.cluster.store;
        let key = definition_key(after.source, &after.definition.name);
        if has_same_provenance && store.get(&key).is_none() {
            return;
        }
        let bytes = shared_or_encoded_definition(store, &after);
        if has_same_provenance && self.row(slot).shares_definition(&bytes) {
            return;
        }

        let has_source_changed = self.row(slot).source != after.source;
        if has_source_changed && self.agent_has_probe(slot) {
            // The source decides whether a probe may read secrets, so it is prepared again.
            self.outputs
                .push_back(Output::Define(slot, after.definition, after.source));
        }
        self.put_row(self.row(slot).with_definition(bytes, new_provenance));
    }

    /// Changes only a target's title, which its checks, votes and timers do not depend on.
    fn retitle(&mut self, slot: Slot, after: &Winner) {
        let bytes = shared_or_encoded_definition(&self.shared.cluster.store, after);
        if let Some(real_row) = self.shared.targets.overridden_row_mut(slot) {
            *real_row = real_row.with_definition(Arc::clone(&bytes), provenance(after));
        }
        self.put_row(self.row(slot).with_definition(bytes, provenance(after)));
    }

    /// Replaces a target's definition, and schedules the target again. The status stays, unless the
    /// change pauses or resumes the target.
    fn redefine(&mut self, slot: Slot, before: &Winner, after: Winner) {
        // Save the time of the last check, so that the target does not look stale after the change.
        self.with_scheduler(|scheduler, cx| scheduler.save_last_check_time(cx, slot));

        let role = self.shared.active[slot.index()].role;
        self.detach_from_old_definition(slot, role);

        let bytes = shared_or_encoded_definition(&self.shared.cluster.store, &after);
        let new_row = self.row(slot).with_definition(bytes, provenance(&after));
        let new_row = self.pauses.apply(new_row);
        let new_definition = after.definition;
        let check_change = self.classify_change(&before.definition, &new_definition);

        // Reschedule while the old row is in place, so that the scheduler can compare the two.
        let cx = &mut self.shared.context();
        self.scheduler
            .redefine(cx, &self.verdicts, &new_row, &new_definition, check_change);

        // A paused target is not checked, so `verdicts` can forget its inconclusive checks.
        if new_row.is_paused() {
            self.verdicts.stop_checking(slot);
        }
        if self.agent_has_probe(slot) {
            self.outputs.push_back(Output::Define(
                slot,
                Arc::clone(&new_definition),
                after.source,
            ));
        }
        self.put_row(new_row);

        // With the new row in place, put the target back into its owner's checksum and round.
        self.with_scheduler(|scheduler, cx| scheduler.refresh_assignment(cx, slot));
        if role == Role::Owner {
            self.with_scheduler(|scheduler, cx| scheduler.join_round(cx, slot));
        }

        // A target that this node has yielded may work with the changed check.
        if check_change == CheckChange::Changed {
            self.withdraw_own_yield(&new_definition.name);
        }

        self.sync_status_with_pause(slot);
    }

    fn withdraw_own_yield(&mut self, name: &str) {
        self.with_verdicts(|verdicts, cx| verdicts.take_back_target(cx, name));
    }

    /// Takes a target out of the schedule, the owner's round and any vote.
    fn detach_from_old_definition(&mut self, slot: Slot, role: Role) {
        // The schedule and the owner's round both file the target under its old interval.
        // `drop_owner_state` takes it out of the round, and drops the owner's other state, such as
        // the saved streak. This node remains its owner.
        if role != Role::None {
            self.scheduler.unschedule(slot, &self.row(slot).scheduled());
        }
        if role == Role::Owner {
            self.with_scheduler(|scheduler, cx| scheduler.drop_owner_state(cx, slot));
        }

        // Discard any votes being collected, because they are about the old definition.
        self.with_verdicts(|verdicts, _| verdicts.drop_vote_round(slot));
    }

    /// Whether the results of checks under the `old` definition still apply under the `new` one.
    fn classify_change(&self, old: &Definition, new: &Definition) -> CheckChange {
        let has_same_probe = self.config.probes.are_equal(&old.probe, &new.probe);
        if has_same_probe && old.rule == new.rule && old.from == new.from {
            CheckChange::Same
        } else {
            CheckChange::Changed
        }
    }

    /// Stores a row that sets or removes the override as `unknown`.
    fn put_row_and_refresh_checksum(&mut self, row: Row) {
        let slot = row.slot;
        self.put_row(row);
        // The owner's checksum includes the writer of each status, which an override does not name.
        self.with_scheduler(|scheduler, cx| scheduler.refresh_assignment(cx, slot));
    }
}
