//! Passes each change of a target's definition, status, pause or zones to the components.
//!
//! The config file and the API can both define a name. The definition in effect is the [`Winner`],
//! and its *source* is where it comes from. Start reading at `Node::set_or_remove_definition` for
//! definitions, and at `Node::status_stored` for statuses.
//!
//! A target's *slot* is its index on this node. Its *row* holds its definition and status. To save
//! memory, the row does not copy their bytes, but shares the store's allocations. While none of the
//! zones that may check a target has a live node, its row is *masked*: replaced with one that shows
//! `unknown` (`zones.rs`). The mask is lifted before the real row changes.
//!
//! Other terms:
//!
//! - A target's *owner* checks it, and its *standbys* would take over. This node's *role* says
//!   whether it checks the target, and why. `Output::Define` makes the *agent*, the program around
//!   the node, prepare the target's probe.
//! - A *job* is a program that sends heartbeats to a `push` target.
//! - A node *yields* a target that it cannot check, which passes it to the next node.
//! - A *transition* is a change of state. They are numbered from 1, so a row whose `transition()`
//!   is 0 has no status yet. Each is emitted once as an *event*. The *journal* records outages.
//! - A *watermark* is a time since which an owner has checked all its targets of one interval. It
//!   tells the peers that their statuses are fresh. The owner's *round* tracks the checks that the
//!   next watermark waits for. A *checksum* of the owner's targets lets a peer verify that both
//!   mean the same targets and statuses.
//! - *Orphans* are store entries that no target needs any more, such as a removed target's
//!   warnings.

mod zones;

use std::sync::Arc;

use base::{Slot, Version};
use model::{Definition, Source, State, Status};

use super::input::Output;
use super::{Node, orphans};
use crate::cluster::{definition_key, status_key};
use crate::schedule::{self, CheckChange, StoredStatus};
use crate::targets::{
    Counters, Role, Row, StatusEntry, Winner, encode as shared_or_encoded_definition,
};

/// Where the definition in effect comes from, and whether it overrides a definition of the API.
const fn provenance(winner: &Winner) -> (Source, bool) {
    (winner.source, winner.shadowed)
}

/// Whether there is a definition, and it selects the zones from which its target is checked.
fn selects_zones(definition: Option<&Definition>) -> bool {
    definition.is_some_and(|definition| definition.from.is_some())
}

impl Node {
    /// Sets the definition that `source` has for the target `name`.
    pub(super) fn set_definition(
        &mut self,
        name: &Arc<str>,
        source: Source,
        definition: Arc<Definition>,
    ) {
        self.set_or_remove_definition(name, source, Some(definition));
    }

    /// Removes the definition that `source` has for the target `name`.
    fn remove_definition(&mut self, name: &Arc<str>, source: Source) {
        self.set_or_remove_definition(name, source, None);
    }

    /// Sets the definition that the config file or the API has for a target name, or removes it if
    /// `definition` is `None`. Then adds, changes or removes the target, according to the definition that is
    /// now in effect.
    pub(super) fn set_or_remove_definition(
        &mut self,
        name: &Arc<str>,
        source: Source,
        definition: Option<Arc<Definition>>,
    ) {
        // A winner of `None` means that there is no target.
        let (slot, old_winner, new_winner) = self.shared.targets.define(name, source, definition);
        if old_winner.is_none() && new_winner.is_none() {
            return;
        }
        // If only the title that users see has changed, the checks need not be disturbed.
        if let (Some(old), Some(new)) = (&old_winner, &new_winner)
            && new.is_retitled(old)
        {
            return self.retitle(slot, new);
        }

        // Decide who cleans up before the change alters the ownership. Normally that is the owner.
        // For a job, the first standby does it too, in case the owner has just died. Otherwise a
        // new job of the same name would inherit the old one's heartbeats.
        let is_job = self.heartbeats.is_push(slot);
        let is_standby_of_job = is_job && self.is_first_standby(slot);
        let is_responsible_for_cleanup = is_standby_of_job || self.owns(slot);

        let old_definition = old_winner.as_ref().map(|winner| &*winner.definition);
        let new_definition = new_winner.as_ref().map(|winner| &*winner.definition);
        let involves_zones = selects_zones(old_definition) || selects_zones(new_definition);

        self.heartbeats.define(slot, new_definition);
        self.incidents.definition_changed(slot, new_definition);
        self.prepare_row_for_change(slot, name, old_definition, new_definition);
        self.apply_winner(slot, old_winner, new_winner, is_standby_of_job);
        self.clean_up_orphans(name, is_responsible_for_cleanup);

        // With `from.each`, the target has a hidden check for each zone. Add or remove those.
        if involves_zones {
            self.define_zone_checks(slot);
        }
    }

    /// Adds, refreshes, redefines or removes a target whose definition in effect has changed from
    /// `old` to `new`. At least one of the two must exist.
    fn apply_winner(
        &mut self,
        slot: Slot,
        old: Option<Winner>,
        new: Option<Winner>,
        is_standby_of_job: bool,
    ) {
        match (old, new) {
            (None, Some(new)) => self.add_target(slot, &new),
            (Some(old), Some(new)) if old.definition == new.definition => {
                self.refresh_equal_definition(slot, &old, new)
            }
            (Some(old), Some(new)) => self.redefine(slot, &old, new),
            (_, None) => self.remove_target(slot, is_standby_of_job),
        }
    }

    /// Deletes the store entries that the target `name` no longer needs, if this node
    /// `is_responsible` for that. Every node starts the expiry of those that remain, in case the
    /// responsible node does not delete them.
    fn clean_up_orphans(&mut self, name: &Arc<str>, is_responsible: bool) {
        // Delete nothing during the boot: the current definition may come from the API, and the
        // config file may still override it.
        if is_responsible && !self.shared.is_booting {
            self.delete_orphans(name);
        }
        self.track_orphans(name);
    }

    /// Prepares a target's row for a change of its definition from `old` to `new`: lifts any mask,
    /// and applies a change of the zones that check the target (`from`). `old` is `None` for a new
    /// target, and `new` is `None` for one that is being removed.
    fn prepare_row_for_change(
        &mut self,
        slot: Slot,
        name: &Arc<str>,
        old: Option<&Definition>,
        new: Option<&Definition>,
    ) {
        let old_locations = old.and_then(|definition| definition.from.as_ref());
        let new_locations = new.and_then(|definition| definition.from.as_ref());
        if old_locations == new_locations {
            return self.unmask(slot);
        }

        // Tell `incidents` that only the new zones now decide when an open outage ends.
        let is_redefined = old.is_some() && new.is_some();
        if is_redefined {
            self.incidents.relocate(slot, name);
        }
        self.unmask(slot);

        // Move the target to its new zones in the index of zones.
        let members = self.shared.cluster.members();
        let targets = &mut self.shared.targets;
        let new_zones = targets.relocate(members, slot, old_locations, new_locations);

        // A target that is being removed needs no owner.
        if new.is_some() {
            self.restrict_owners_to(slot, new_zones);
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
        self.incidents.touch(slot);
        self.with_verdicts(|verdicts, cx| verdicts.touch_overall_of(cx, slot));
    }

    /// Creates the row of a new target, emits the events of any status that it already has, and
    /// assigns its owner.
    fn add_target(&mut self, slot: Slot, winner: &Winner) {
        let name = &winner.definition.name;
        let row = self.build_initial_row(slot, winner);

        // While the target was undefined, the transitions of its status could not be emitted as
        // events. Emit them now.
        self.with_events(|events, cx| events.emit_early_transitions(cx, name, &row));
        self.put_row(row);
        self.assign_owner(slot, name);
    }

    /// Builds the row of a new target. Its status is the stored one, or else one that the boot has
    /// migrated from an older release, or else `unknown`. A stored status is also reported to
    /// `origins` and `verdicts`.
    fn build_initial_row(&mut self, slot: Slot, winner: &Winner) -> Row {
        let name = &winner.definition.name;
        let bytes = shared_or_encoded_definition(&mut self.shared.cluster.store, winner);

        let status = self
            .orphans
            .take_migrated(name)
            .unwrap_or_else(|| Status::new(self.shared.context().wall()));
        let no_votes = None;
        let new_row = Row::new(slot, bytes, provenance(winner), &status, &no_votes);
        let mut row = self.pauses.apply(new_row);

        // The store may already hold a status, from a peer or from before a restart.
        let (stored_status, _concurrent_writes) = self.shared.cluster.held_write(name);
        if let Some((entry, version)) = stored_status {
            self.origins
                .status_stored(&self.shared.cluster, &entry.by, version);
            let status_bytes = self.stored_status_bytes(name, version);
            row = row.with_entry(status_bytes, entry.status.state);
            self.verdicts.status_stored(slot, &entry);
        }
        row
    }

    /// Asks `ownership` to choose a new target's owner and standbys, and tells it which nodes have
    /// already yielded the target.
    fn assign_owner(&mut self, slot: Slot, name: &Arc<str>) {
        let now = self.shared.now;
        let cluster = &mut self.shared.cluster;
        let mut tell_ownership = |input| cluster.own_target(now, input);
        tell_ownership(ownership::Input::Defined(
            slot,
            ownership::KeyHash::of(name),
        ));

        // Yields can arrive before the definition. To `ownership`, a node that has yielded a target
        // is *unable* to check it.
        for node in self.verdicts.yields().nodes(name) {
            let is_unable = true;
            tell_ownership(ownership::Input::Unable(slot, Arc::clone(node), is_unable));
        }
    }

    /// Updates a row whose new definition has the same content as the old one, as when a target
    /// moves from the API to the config file. Two things can still differ: the *provenance* (the
    /// source, and whether it overrides a definition of the API), and the allocation in which the
    /// store keeps the definition.
    fn refresh_equal_definition(&mut self, slot: Slot, before: &Winner, after: Winner) {
        let new_provenance = provenance(&after);
        let has_same_provenance = provenance(before) == new_provenance;

        // Rewriting a definition can give it a new allocation in the store. The row must switch to
        // that allocation, or the definition would be in memory twice.
        let store = &mut self.shared.cluster.store;
        let key = definition_key(after.source, &after.definition.name);
        if has_same_provenance && store.get(&key).is_none() {
            // Nothing to update, because the store has no allocation that the row could share.
            return;
        }
        let bytes = shared_or_encoded_definition(store, &after);
        if has_same_provenance && self.row(slot).shares_definition(&bytes) {
            // Nothing to update, because the row already shares the store's allocation.
            return;
        }

        let has_source_changed = self.row(slot).source != after.source;
        if has_source_changed && self.agent_has_probe(slot) {
            // The source decides whether a probe may read secrets, so the agent prepares the probe
            // again.
            self.outputs
                .push_back(Output::Define(slot, after.definition, after.source));
        }
        self.put_row(self.row(slot).with_definition(bytes, new_provenance));
    }

    /// Changes only a target's title, which its checks, votes and timers do not depend on.
    fn retitle(&mut self, slot: Slot, after: &Winner) {
        let bytes = shared_or_encoded_definition(&mut self.shared.cluster.store, after);
        if let Some(real_row) = self.shared.targets.masked_mut(slot) {
            *real_row = real_row.with_definition(Arc::clone(&bytes), provenance(after));
        }
        self.put_row(self.row(slot).with_definition(bytes, provenance(after)));
    }

    /// Replaces a target's definition. Takes the target out of everything that depends on the old
    /// one, applies the operator's pauses to the new one, and schedules the target again. Its
    /// status stays, unless the change pauses or resumes it.
    fn redefine(&mut self, slot: Slot, before: &Winner, after: Winner) {
        // The present watermarks will stop covering the target. Save the time of the last check
        // that they prove, or the target would look stale until a new watermark covers it.
        self.with_scheduler(|scheduler, cx| scheduler.save_last_check_time(cx, slot));

        let role = self.shared.active[slot.index()].role;
        self.detach_from_old_definition(slot, role);

        let new_row = self.redefined_row(slot, &after);
        let new_definition = after.definition;
        let check_change = self.classify_change(&before.definition, &new_definition);

        // Schedule the target again. This compares the new row with the old one, so it must come
        // before `put_row`.
        let cx = &mut self.shared.context();
        self.scheduler
            .redefine(cx, &self.verdicts, &new_row, &new_definition, check_change);

        // A paused target is not checked, so `verdicts` can forget its inconclusive checks.
        if new_row.is_paused() {
            self.verdicts.stop_checking(slot);
        }
        // Replace the probe that the agent has prepared from the old definition.
        if self.agent_has_probe(slot) {
            self.outputs.push_back(Output::Define(
                slot,
                Arc::clone(&new_definition),
                after.source,
            ));
        }
        self.put_row(new_row);
        self.attach_to_new_definition(slot, role);

        // If this node has yielded the target, a different check may no longer have the problem.
        let are_earlier_results_obsolete = check_change == CheckChange::Changed;
        if are_earlier_results_obsolete {
            self.withdraw_own_yield(&new_definition.name);
        }

        // If the change has paused or resumed the target, write the status that says so.
        self.sync_status_with_pause(slot);
    }

    /// A target's row with the definition of `winner`, marked as paused if an operator's pause
    /// selects it.
    fn redefined_row(&mut self, slot: Slot, winner: &Winner) -> Row {
        let bytes = shared_or_encoded_definition(&mut self.shared.cluster.store, winner);
        let row = self.row(slot).with_definition(bytes, provenance(winner));
        self.pauses.apply(row)
    }

    /// Puts a redefined target back into its owner's checksum and round. The new row must be in
    /// place. `role` is this node's role for the target.
    fn attach_to_new_definition(&mut self, slot: Slot, role: Role) {
        self.with_scheduler(|scheduler, cx| scheduler.refresh_assignment(cx, slot));
        if role == Role::Owner {
            self.with_scheduler(|scheduler, cx| scheduler.join_round(cx, slot));
        }
    }

    /// Withdraws this node's yield of the target `name`, if it has made one.
    fn withdraw_own_yield(&mut self, name: &str) {
        self.with_verdicts(|verdicts, cx| verdicts.take_back_target(cx, name));
    }

    /// Takes a target that is about to be redefined out of the schedule, the owner's round and any
    /// vote. `role` is this node's role for the target.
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

    /// Removes a target from all components, ends any outage of it, and frees its slot.
    /// `is_standby_of_job` is whether the target is a job, and this node its first standby.
    fn remove_target(&mut self, slot: Slot, is_standby_of_job: bool) {
        // Read these before the removal clears them.
        let agent_has_probe = self.agent_has_probe(slot);
        let role = self.shared.active[slot.index()].role;

        self.shared.staging.change(slot, None);
        let row = self.shared.targets.remove(slot);
        let name = row.shared_name();
        let status = row.status();
        self.close_outage_of_removed(&name, &status);

        // The slot will be reused, so the components must forget what they hold under it.
        self.with_scheduler(|scheduler, cx| scheduler.remove(cx, &row));
        let wall = self.shared.context().wall();
        self.incidents.remove(slot, &name, wall);
        self.journal.forget(slot);
        // The checks of a Docker container remember what they have seen of it.
        self.verdicts.forget_container(slot);

        // Clean up the store.
        self.withdraw_own_yield(&name);
        self.delete_status_or_leave_to_owner(&name, &status, role, is_standby_of_job);

        if agent_has_probe {
            self.outputs.push_back(Output::Undefine(slot));
        }
        // Clear the votes and the remaining state in `verdicts`. Do so even if this node is not the
        // owner, because a former owner collects votes in a handover.
        self.with_verdicts(|verdicts, cx| verdicts.remove(cx, slot));
        self.shared
            .cluster
            .own_target(self.shared.now, ownership::Input::Undefined(slot));
    }

    /// Ends any outage of a removed target in the log of events.
    fn close_outage_of_removed(&mut self, name: &Arc<str>, status: &Status) {
        self.with_events(|events, cx| events.close_outage(cx, name, status));

        // The status may stay in the store for a while. If the target is defined again meanwhile,
        // its transitions must not be emitted a second time.
        if self.shared.cluster.store.get(&status_key(name)).is_some() {
            self.events.mark_emitted(Arc::clone(name), status);
        }
    }

    /// Deletes the stored status of a removed target, and ends any outage of it in the journal, if
    /// this node's `role` was to own the target or to hand it over. The first standby of a job does
    /// so too, in case the owner has just died: a new job of the same name must not inherit the
    /// status. Any other node starts a timer, in case nobody deletes it.
    fn delete_status_or_leave_to_owner(
        &mut self,
        name: &Arc<str>,
        status: &Status,
        role: Role,
        is_standby_of_job: bool,
    ) {
        let deletes_status = is_standby_of_job || matches!(role, Role::Owner | Role::HandingOver);
        if deletes_status {
            let cx = &mut self.shared.context();
            self.journal.target_deleted(cx, name, status, cx.now);
            orphans::delete_status(cx, name);
        } else {
            self.await_deletion_of_status(name, status);
        }
    }

    /// Starts a timer for the `status` of a removed target, in case no other node deletes it.
    fn await_deletion_of_status(&mut self, name: &Arc<str>, status: &Status) {
        let cx = &self.shared.context();
        if status.is_outage() {
            // The target may have no owner, for example while the only node of its zone restarts.
            // An outage must not stay open for long, so treat its status as an orphan at once.
            self.orphans.status_stored(cx, name);
        } else {
            self.orphans.leave_to_owner(cx, name);
        }
    }

    /// Starts or cancels the expiry of the store's entries for `name` that no definition needs.
    pub(super) fn track_orphans(&mut self, name: &Arc<str>) {
        let cx = &self.shared.context();
        let keys = orphans::unneeded(cx, &self.heartbeats, &self.incidents, name);
        self.orphans.track_entries(cx.now, name, !keys.is_empty());
    }

    /// Deletes the store's entries for `name` that no definition needs, such as the warnings of a removed
    /// target.
    pub(super) fn delete_orphans(&mut self, name: &Arc<str>) {
        let cx = &self.shared.context();
        let keys = orphans::unneeded(cx, &self.heartbeats, &self.incidents, name);
        if keys.is_empty() {
            return;
        }

        // `unneeded` goes by the definitions in effect on this node. The store may hold one that
        // has not been applied yet, or that only a newer release can read. Its target needs the
        // entries.
        let is_defined_only_in_store =
            cx.known(name).is_none() && orphans::has_stored_definition(cx, name);
        if is_defined_only_in_store {
            return;
        }
        for key in keys {
            self.write_entry(key, None);
        }
    }

    /// Applies a status that was added, changed or deleted in the store.
    pub(super) fn status_stored(&mut self, name: &Arc<str>) {
        let Some(slot) = self.shared.targets.get(name).map(|entry| entry.slot) else {
            // The target is unknown, because the status arrived before the definition or after its
            // deletion. Such a status is an orphan until a definition arrives. Once it is deleted,
            // the event log need not remember which of its transitions were emitted.
            let status_exists = self.orphans.status_stored(&self.shared.context(), name);
            if !status_exists {
                self.events.remove(name);
            }
            return;
        };

        // The change applies to the target's real row, so lift any mask meanwhile.
        self.unmask(slot);
        let (stored, _concurrent_writes) = self.shared.cluster.held_write(name);
        match stored {
            Some((entry, version)) => self.adopt_status(slot, name, &entry, version),
            None => self.reset_status(slot, name),
        }
        self.update_mask(slot);
    }

    /// Returns the store's buffer with a target's status, and the offset at which the status
    /// begins, so that the row need not copy it. `version` must just have been read from the store.
    fn stored_status_bytes(&mut self, name: &str, version: Version) -> (Arc<[u8]>, usize) {
        self.shared
            .cluster
            .store
            .share_write(&status_key(name), version)
            .expect("it was just read")
    }

    /// Applies the status `entry` that the store now holds for a target, whichever node has written
    /// it. Emits its new transitions as events, and updates the target's row, watermarks and
    /// counters of results. If an outage has begun or ended, has the target's dependencies checked.
    fn adopt_status(&mut self, slot: Slot, name: &Arc<str>, entry: &StatusEntry, version: Version) {
        // Tell `origins` about the write, in case this node made it before a restart.
        self.origins
            .status_stored(&self.shared.cluster, &entry.by, version);
        let status_bytes = self.stored_status_bytes(name, version);

        // Tell `verdicts` too. It returns whether this node has since written a newer status, which
        // is not on disk yet.
        let is_superseded = self.verdicts.status_stored(slot, entry);

        let previous = self.row(slot).entry();
        let is_first = self.row(slot).transition() == 0;
        let has_new_status = previous.status != entry.status;
        let has_new_status_or_votes = has_new_status || previous.votes != entry.votes;
        self.emit_events_and_update_row(slot, name, entry, status_bytes, has_new_status_or_votes);

        if has_new_status {
            self.update_checksum_and_watermarks(slot, entry, version);
        } else {
            // Even an equal status may have a new writer, which changes the checksum.
            self.update_checksum(slot);
        }

        // Make the counters of check results agree with the stored state.
        let stored = StoredStatus {
            state: entry.status.state,
            is_superseded,
            is_first,
        };
        self.with_scheduler(|scheduler, cx| scheduler.status_stored(cx, slot, stored));

        // If an outage has begun or ended, a dependency may be the cause, so check those early.
        if entry.status.is_outage() != previous.status.is_outage() {
            let cx = &mut self.shared.context();
            self.scheduler.check_dependencies(cx, &self.verdicts, slot);
        }

        if self.owns(slot) {
            self.reconcile_status_as_owner(slot);
        }
    }

    /// Emits the new transitions of the stored status `entry` as events, and points the target's
    /// row at `status_bytes`, the store's buffer and offset of that entry.
    fn emit_events_and_update_row(
        &mut self,
        slot: Slot,
        name: &Arc<str>,
        entry: &StatusEntry,
        status_bytes: (Arc<[u8]>, usize),
        has_new_status_or_votes: bool,
    ) {
        let row = self.row(slot).clone();
        if has_new_status_or_votes {
            let previous_transition = row.transition();
            self.with_events(|events, _| {
                events.emit_transitions(name, entry, |transition| {
                    transition.number > previous_transition
                })
            });
        }

        // Update the row also if the store has rewritten an equal status into a new allocation.
        // Switching the row to the new allocation frees the old one.
        let (buffer, _offset) = &status_bytes;
        if has_new_status_or_votes || !row.shares_entry(buffer) {
            self.put_row(row.with_entry(status_bytes, entry.status.state));
        }
    }

    /// Does the owner's part after a target's status was stored: notes whether the target is
    /// failing, merges concurrently written statuses, and corrects one that disagrees with a pause.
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

    /// Resets a target to `unknown` because its stored status was deleted although the target
    /// exists. That can happen when a target is deleted and then defined again. The status belonged
    /// to the deleted target, so any outage in it is ended as for a deletion.
    fn reset_status(&mut self, slot: Slot, name: &Arc<str>) {
        // There is nothing to reset if the target has no status yet, or if a new one is on its way.
        let old_row = self.row(slot).clone();
        let has_status = old_row.transition() > 0;
        if !has_status || self.verdicts.is_writing(slot) {
            return;
        }

        // Each node has its own log of events, so each ends the outage there.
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

    /// If an operator's pauses have changed, pauses or resumes the affected targets, and adds the pauses to
    /// the next view.
    pub(super) fn apply_pauses(&mut self) {
        if !self.pauses.is_due() {
            return;
        }

        let zone_checks = |slot| self.verdicts.overalls().zone_checks(slot);
        for slot in self.pauses.take_affected(&self.shared.targets, zone_checks) {
            if self.pauses.is_applied(self.row(slot)) {
                continue;
            }

            // `redefine` applies the pauses to a row and its schedule, so call it with the
            // unchanged definition.
            self.unmask(slot);
            let row = self.row(slot);
            let winner = Winner {
                definition: row.definition(),
                source: row.source,
                shadowed: row.shadowed(),
            };
            self.redefine(slot, &winner.clone(), winner);
            self.update_mask(slot);
        }

        self.shared.staging.open.pauses = Some(Arc::clone(self.pauses.pauses()));
    }

    /// Makes a target's status agree with whether it is paused: writes the state `paused` for a
    /// target that has been paused, or `unknown` for one that has been resumed. Writes no state if
    /// the status already agrees, or if this node may not write it.
    ///
    /// Also deletes the target's warnings if its stored status is already `paused`. A pause thus
    /// takes two calls: one writes the status, and the owner makes another once it is stored.
    pub(super) fn sync_status_with_pause(&mut self, slot: Slot) {
        let row = self.row(slot);
        if self.shared.is_booting {
            return;
        }
        if !self.pauses.is_applied(row) {
            // The row lacks the latest pause or resume. `apply_pauses` updates it later in this
            // turn.
            return;
        }

        let should_be_paused = row.is_paused();
        let status_is_paused = row.state() == State::Paused;
        if status_is_paused {
            self.delete_warnings_if_owner(slot);
        }

        match (should_be_paused, status_is_paused) {
            (true, false) => self.declare_without_reason(slot, State::Paused),
            (false, true) => self.declare_without_reason(slot, State::Unknown),
            (true, true) | (false, false) => {}
        }
    }

    /// Deletes a paused target's warnings, if this node owns it. If they stayed, resuming the
    /// target would notify them again before any check.
    fn delete_warnings_if_owner(&mut self, slot: Slot) {
        let name = self.row(slot).name();
        let has_warnings = self.incidents.warnings().contains_key(name);
        if has_warnings && self.owns(slot) {
            self.with_incidents(|incidents, cx| incidents.store_warnings(cx, slot, &[]));
        }
    }

    /// Stores a row that sets or lifts a mask.
    fn put_row_and_refresh_checksum(&mut self, row: Row) {
        let slot = row.slot;
        self.put_row(row);
        // The checksum of an owner's targets includes the node that wrote each status. A row that is masked
        // as `unknown` (its zones have no live node) does not name that node, so update the checksum.
        self.with_scheduler(|scheduler, cx| scheduler.refresh_assignment(cx, slot));
    }
}
