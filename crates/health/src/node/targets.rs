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
use crate::targets::{self, Counters, Role, Row, StatusEntry, Winner};

/// Where the definition in effect comes from, and whether it overrides a definition of the API.
const fn provenance(winner: &Winner) -> (Source, bool) {
    (winner.source, winner.shadowed)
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
        // `before` and `after` are the definitions in effect. `None` means that there is no target.
        let (slot, before, after) = self.shared.targets.define(name, source, definition);
        match (&before, &after) {
            (None, None) => return,
            // Only the title that users see has changed, so the checks need not be disturbed.
            (Some(before), Some(after)) if after.is_retitled(before) => {
                return self.retitle(slot, after);
            }
            _ => {}
        }
        let old = before.as_ref().map(|winner| &*winner.definition);
        let new = after.as_ref().map(|winner| &*winner.definition);

        // Decide who cleans up while the old ownership is still known. The owner deletes a removed
        // target's status and its other store entries. For a job, the first standby deletes both
        // too, in case the owner has just died. Otherwise a new job of the same name would inherit
        // the old one's heartbeats.
        let is_standby_of_job = self.heartbeats.is_push(slot) && self.is_first_standby(slot);
        let deletes_orphans = is_standby_of_job || self.owns(slot);

        // Note for the last step whether either definition selects zones to check from (`from`).
        let has_zones = |definition: &Definition| definition.from.is_some();
        let involves_zones = old.is_some_and(has_zones) || new.is_some_and(has_zones);

        self.heartbeats.define(slot, new);
        self.incidents.definition_changed(slot, new);

        // Any mask must be lifted, and any change of zones applied, before the row changes.
        self.unmask_and_relocate(slot, name, old, new);

        match (before, after) {
            (None, Some(winner)) => self.add_target(slot, &winner),
            (Some(before), Some(after)) if before.definition == after.definition => {
                self.refresh_equal_definition(slot, &before, after)
            }
            (Some(before), Some(after)) => self.redefine(slot, &before, after),
            (_, None) => self.remove_target(slot, is_standby_of_job),
        }

        // Delete the store entries that the target no longer needs. Skip this during the boot: the current
        // definition may come from the API, and the config file may still override it.
        if deletes_orphans && !self.shared.is_booting {
            self.delete_orphans(name);
        }
        self.track_orphans(name);

        // With `from.each`, the target has a hidden check for each zone. Add or remove those.
        if involves_zones {
            self.define_zone_checks(slot);
        }
    }

    /// Prepares a target's row for a change of its definition from `old` to `new`: lifts any mask,
    /// and applies a change of the zones that check the target (`from`). `old` is `None` for a new
    /// target, and `new` is `None` for one that is being removed.
    fn unmask_and_relocate(
        &mut self,
        slot: Slot,
        name: &Arc<str>,
        old: Option<&Definition>,
        new: Option<&Definition>,
    ) {
        let old_from = old.and_then(|definition| definition.from.as_ref());
        let new_from = new.and_then(|definition| definition.from.as_ref());
        let have_zones_changed = old_from != new_from;

        let is_redefined = old.is_some() && new.is_some();
        if have_zones_changed && is_redefined {
            // From now on, only the new zones decide when an open outage ends.
            self.incidents.relocate(slot, name);
        }
        self.unmask(slot);
        if !have_zones_changed {
            return;
        }

        // Update the index of zones, and let only the nodes of the new zones own the target.
        let members = self.shared.cluster.members();
        let zones = self
            .shared
            .targets
            .relocate(members, slot, old_from, new_from);
        if new.is_some() {
            self.restrict(slot, zones);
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
    fn is_prepared(&self, slot: Slot) -> bool {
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

    /// Creates the row of a new target, with any status that it already has, and has its owners computed.
    fn add_target(&mut self, slot: Slot, winner: &Winner) {
        let name = &winner.definition.name;
        let bytes = targets::encode(&mut self.shared.cluster.store, winner);

        // Begin with the status that the boot has migrated from an older release, or else with
        // `unknown`.
        let status = self
            .orphans
            .take_migrated(name)
            .unwrap_or_else(|| Status::new(self.shared.context().wall()));
        let no_votes = None;
        let new_row = Row::new(slot, bytes, provenance(winner), &status, &no_votes);
        let mut row = self.pauses.apply(new_row);

        // The store may already hold a status, from a peer or from before a restart.
        let (stored, _siblings) = self.shared.cluster.held_write(name);
        if let Some((entry, version)) = stored {
            row = row.with_entry(self.share_status(name, &entry, version), entry.status.state);
            self.verdicts.status_stored(slot, &entry);
        }
        // While the target was undefined, the transitions of that status could not be emitted as
        // events. Emit them now.
        self.with_events(|events, cx| events.emit_early_transitions(cx, name, &row));
        self.put_row(row);

        // Let `ownership` choose the target's owner and standbys.
        let now = self.shared.now;
        let cluster = &mut self.shared.cluster;
        let hash = ownership::KeyHash::of(name);
        cluster.own_target(now, ownership::Input::Defined(slot, hash));

        // Yields can arrive before the definition, so pass on those that are already known.
        for node in self.verdicts.yields().nodes(name) {
            let has_yielded = true;
            let input = ownership::Input::Unable(slot, Arc::clone(node), has_yielded);
            cluster.own_target(now, input);
        }
    }

    /// Updates a row whose new definition has the same content as the old one, as when a target
    /// moves from the API to the config file. Two things can still differ: the *provenance* (the
    /// source, and whether it overrides a definition of the API), and the allocation in which the
    /// store keeps the definition.
    fn refresh_equal_definition(&mut self, slot: Slot, before: &Winner, after: Winner) {
        let new_provenance = provenance(&after);
        let has_same_provenance = provenance(before) == new_provenance;

        // If the store does not hold the definition, it has no allocation for the row to share.
        let store = &mut self.shared.cluster.store;
        let key = definition_key(after.source, &after.definition.name);
        if has_same_provenance && store.get(&key).is_none() {
            return;
        }

        // `encode` returns the store's own allocation if it can. That may be a new one, and a row
        // that still points to the old one would keep both in memory.
        let bytes = targets::encode(store, &after);
        let is_already_shared = self.row(slot).shares_definition(&bytes);
        if has_same_provenance && is_already_shared {
            return;
        }

        if self.row(slot).source != after.source && self.is_prepared(slot) {
            // The source decides whether a probe may read secrets, so the agent prepares the probe
            // again.
            self.outputs
                .push_back(Output::Define(slot, after.definition, after.source));
        }
        self.put_row(self.row(slot).with_definition(bytes, new_provenance));
    }

    /// Changes only a target's title, which its checks, votes and timers do not depend on.
    fn retitle(&mut self, slot: Slot, after: &Winner) {
        let bytes = targets::encode(&mut self.shared.cluster.store, after);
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

        // Build the new row, which is marked as paused if an operator's pause selects the target.
        // Store it only after the scheduler has compared it with the old one.
        let bytes = targets::encode(&mut self.shared.cluster.store, &after);
        let redefined_row = self.row(slot).with_definition(bytes, provenance(&after));
        let row = self.pauses.apply(redefined_row);
        let new = after.definition;
        let change = self.classify_change(&before.definition, &new);
        let cx = &mut self.shared.context();
        self.scheduler
            .redefine(cx, &self.verdicts, &row, &new, change);

        // A paused target is not checked, so forget its inconclusive checks. Its status changes
        // only in the last step.
        if row.is_paused() {
            self.verdicts.stop_checking(slot);
        }
        // Replace the probe that the agent has prepared from the old definition.
        if self.is_prepared(slot) {
            self.outputs
                .push_back(Output::Define(slot, Arc::clone(&new), after.source));
        }
        self.put_row(row);

        // With the new row in place, put the target back into its owner's checksum and round.
        self.with_scheduler(|scheduler, cx| scheduler.refresh_assignment(cx, slot));
        if role == Role::Owner {
            self.with_scheduler(|scheduler, cx| scheduler.join_round(cx, slot));
        }
        if change == CheckChange::Changed {
            // If this node has yielded the target, the change may have fixed the cause.
            self.with_verdicts(|verdicts, cx| verdicts.take_back_target(cx, &new.name));
        }

        // If the change has paused or resumed the target, write the status that says so.
        self.pause_or_resume(slot);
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

    /// Removes a target from all components, ends any outage of it, and frees its slot. Its stored
    /// status is deleted by its owner, and by a former owner that is still handing it over. The
    /// first standby of a job (`is_standby_of_job`) deletes it too, in case the owner has just
    /// died: a new job of the same name must not inherit it.
    fn remove_target(&mut self, slot: Slot, is_standby_of_job: bool) {
        let is_prepared = self.is_prepared(slot);
        let role = self.shared.active[slot.index()].role;
        self.shared.staging.change(slot, None);
        let row = self.shared.targets.remove(slot);
        let name = row.shared_name();
        let status = row.status();

        // End any outage in the log of events. The status may stay in the store for a while. If the
        // target is defined again meanwhile, its transitions must not be emitted a second time.
        self.with_events(|events, cx| events.close_outage(cx, &name, &status));
        if self.shared.cluster.store.get(&status_key(&name)).is_some() {
            self.events.mark_emitted(Arc::clone(&name), &status);
        }

        // The slot will be reused, so the components must forget what they hold under it.
        self.with_scheduler(|scheduler, cx| scheduler.remove(cx, &row));
        let wall = self.shared.context().wall();
        self.incidents.remove(slot, &name, wall);
        self.journal.forget(slot);
        // The checks of a Docker container remember what they have seen of it.
        self.verdicts.forget_container(slot);

        // If this node has yielded the target, withdraw the yield, which deletes its store entry.
        self.with_verdicts(|verdicts, cx| verdicts.take_back_target(cx, &name));

        let deletes_status = is_standby_of_job || matches!(role, Role::Owner | Role::HandingOver);
        if deletes_status {
            let cx = &mut self.shared.context();
            self.journal.target_deleted(cx, &name, &status, cx.now);
            orphans::delete_status(cx, &name);
        } else {
            self.await_deletion_of_status(&name, &status);
        }

        if is_prepared {
            self.outputs.push_back(Output::Undefine(slot));
        }
        // Clear the votes and the remaining state in `verdicts`. Do so even if this node is not the
        // owner, because a former owner collects votes in a handover.
        self.with_verdicts(|verdicts, cx| verdicts.remove(cx, slot));
        self.shared
            .cluster
            .own_target(self.shared.now, ownership::Input::Undefined(slot));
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
        let (stored, _siblings) = self.shared.cluster.held_write(name);
        match stored {
            Some((entry, version)) => self.adopt_status(slot, name, &entry, version),
            None => self.reset_status(slot, name),
        }
        self.update_mask(slot);
    }

    /// Returns the store's bytes of a status and the offset at which it begins, so that the row can
    /// share them instead of copying them. Also tells `origins` about the write, in case this node
    /// made it before a restart.
    fn share_status(
        &mut self,
        name: &str,
        entry: &StatusEntry,
        version: Version,
    ) -> (Arc<[u8]>, usize) {
        let cluster = &mut self.shared.cluster;
        self.origins.status_stored(cluster, &entry.by, version);
        cluster
            .store
            .share_write(&status_key(name), version)
            .expect("it was just read")
    }

    /// Applies the status `entry` that the store now holds for a target, whichever node has written
    /// it. Emits its new transitions as events, and updates the target's row, watermarks and
    /// counters of results. If an outage has begun or ended, has the target's dependencies checked.
    fn adopt_status(&mut self, slot: Slot, name: &Arc<str>, entry: &StatusEntry, version: Version) {
        let (bytes, offset) = self.share_status(name, entry, version);
        // The status is superseded if this node has written a newer one that is not on disk yet.
        let is_superseded = self.verdicts.status_stored(slot, entry);
        let row = self.row(slot).clone();
        let previous = row.entry();
        let previous_transition = row.transition();
        let state = entry.status.state;

        let has_new_status = previous.status != entry.status;
        let has_new_status_or_votes = has_new_status || previous.votes != entry.votes;
        if has_new_status_or_votes {
            self.with_events(|events, _| {
                events.emit_transitions(name, entry, |transition| {
                    transition.number > previous_transition
                })
            });
        }
        // Update the row also if the store has rewritten an equal status into a new allocation. Switching the
        // row to the new allocation frees the old one.
        if has_new_status_or_votes || !row.shares_entry(&bytes) {
            self.put_row(row.with_entry((bytes, offset), state));
        }

        // The checksum depends on which node has written the status, so both branches update it. A
        // new status may also be unknown to the owner, whose watermarks must not vouch for it then.
        if has_new_status {
            self.update_checksum_and_coverage(slot, entry, version);
        } else {
            self.update_checksum(slot);
        }

        // Make the counters of check results agree with the stored state.
        let stored = StoredStatus {
            state,
            is_superseded,
            is_first: previous_transition == 0,
        };
        self.with_scheduler(|scheduler, cx| scheduler.status_stored(cx, slot, stored));

        // If an outage has begun or ended, the same may be true of the target's dependencies.
        if entry.status.is_outage() != previous.status.is_outage() {
            let cx = &mut self.shared.context();
            self.scheduler.check_dependencies(cx, &self.verdicts, slot);
        }

        // The owner also merges concurrently written statuses (`merge_concurrent_statuses`), and
        // corrects a status that disagrees with a pause.
        if self.owns(slot) {
            self.scheduler.update_failing(&self.shared.active, slot);
            self.with_verdicts(|verdicts, cx| verdicts.merge_concurrent_statuses(cx, slot));
            self.pause_or_resume(slot);
        }
    }

    /// Updates a target's part of the checksum for its new status. If the owner may not know that
    /// status, its earlier checks do not prove that the status is fresh. Its watermarks then stop
    /// covering the target until it has checked the target again.
    fn update_checksum_and_coverage(&mut self, slot: Slot, entry: &StatusEntry, version: Version) {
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
            self.pause_or_resume(slot);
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
    /// The owner calls this again once the status is stored. If that is `paused`, it then deletes
    /// the target's warnings.
    pub(super) fn pause_or_resume(&mut self, slot: Slot) {
        let row = self.row(slot);
        // Do nothing during the boot, or while the row lacks the latest pause change. In the second case,
        // `apply_pauses` updates the row later in this turn.
        if self.shared.is_booting || !self.pauses.is_applied(row) {
            return;
        }

        let should_be_paused = row.is_paused();
        let status_is_paused = row.state() == State::Paused;

        // If a paused target kept its warnings, resuming it would notify them again before any
        // check. This goes by the stored status, so it does not happen in the call that writes
        // `paused`, but in a later one.
        let has_warnings = || self.incidents.warnings().contains_key(row.name());
        if status_is_paused && has_warnings() && self.owns(slot) {
            self.with_incidents(|incidents, cx| incidents.store_warnings(cx, slot, &[]));
        }

        match (should_be_paused, status_is_paused) {
            (true, false) => self.declare_without_reason(slot, State::Paused),
            (false, true) => self.declare_without_reason(slot, State::Unknown),
            (true, true) | (false, false) => {}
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
