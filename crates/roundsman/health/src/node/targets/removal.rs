//! Removes a target from the components, and deletes its store entries.

use std::sync::Arc;

use base::Slot;
use model::Status;

use crate::cluster::status_key;
use crate::node::input::Output;
use crate::node::{Node, orphans};
use crate::targets::Role;

impl Node {
    /// Every node starts the expiry of the orphans, in case the responsible one does not delete
    /// them.
    pub(super) fn clean_up_orphans(&mut self, name: &Arc<str>, is_responsible: bool) {
        // Delete nothing during the boot: the current definition may come from the API, and the
        // config file may still override it.
        if is_responsible && !self.shared.is_booting {
            self.delete_orphans(name);
        }
        self.track_orphans(name);
    }

    /// `is_standby_of_job` is whether the target is a job, and this node its first standby.
    pub(super) fn remove_target(&mut self, slot: Slot, is_standby_of_job: bool) {
        // Read the state that the removal will clear.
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
        self.verdicts.forget_container(slot);

        self.withdraw_own_yield(&name);
        self.delete_status_or_leave_to_owner(&name, &status, role, is_standby_of_job);

        if agent_has_probe {
            self.outputs.push_back(Output::Undefine(slot));
        }

        // Drop any votes on every node, because even a former owner may still be collecting them.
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

    /// For a job, the first standby acts like the owner. Otherwise, if the owner has just died, a
    /// new job of the same name could inherit the status.
    fn delete_status_or_leave_to_owner(
        &mut self,
        name: &Arc<str>,
        status: &Status,
        role: Role,
        is_standby_of_job: bool,
    ) {
        let was_owner = matches!(role, Role::Owner | Role::HandingOver);
        let cx = &mut self.shared.context();
        if was_owner || is_standby_of_job {
            self.journal.target_deleted(cx, name, status, cx.now);
            orphans::delete_status(cx, name);
        } else if status.is_outage() {
            // The target may have no owner, for example while the only node of its zone restarts.
            // An outage must not stay open for long, so treat its status as an orphan at once.
            self.orphans.status_stored(cx, name);
        } else {
            self.orphans.leave_to_owner(cx, name);
        }
    }

    /// Starts or cancels the expiry of the store's entries for `name` that no definition needs.
    pub(in crate::node) fn track_orphans(&mut self, name: &Arc<str>) {
        let cx = &self.shared.context();
        let keys = orphans::unneeded(cx, &self.heartbeats, &self.incidents, name);
        self.orphans.track_entries(cx.now, name, !keys.is_empty());
    }

    /// Deletes the store's entries for `name` that no definition needs.
    pub(in crate::node) fn delete_orphans(&mut self, name: &Arc<str>) {
        let cx = &self.shared.context();
        let keys = orphans::unneeded(cx, &self.heartbeats, &self.incidents, name);
        if keys.is_empty() {
            return;
        }

        // Keep the entries if the store has a definition that this node has not applied, such as
        // one that only a newer release can read.
        let is_defined_only_in_store =
            cx.known(name).is_none() && orphans::has_stored_definition(cx, name);
        if is_defined_only_in_store {
            return;
        }
        for key in keys {
            self.write_entry(key, None);
        }
    }
}
