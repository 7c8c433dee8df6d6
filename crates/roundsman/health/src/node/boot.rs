//! Boots a node: passes the records from its disk to the components.
//!
//! The boot has two steps. `Node::restore` receives the disk's *records*, and `Node::load` receives
//! the first config file. No check runs in between.
//!
//! Most records make up the replicated *store*, whose *entries* all nodes share.
//!
//! A *streak* is a run of check results that has not changed a target's status yet. A *transition*
//! is a change of state. A *revision* is one version of the cluster-wide config. A node *yields* a
//! target that it cannot check, which passes it to the next node. A *slice* is the number of
//! targets that one input may process. A node is *sole* if it runs alone and has never been part of
//! a cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::Wall;
use model::definition::phase;
use model::{Definition, File, Source, Status};

use super::Node;
use super::keys::{Kind, kind_of};
use super::orphans::Orphans;
use super::saved::Saved;
use crate::alerts;
use crate::cluster::{Key, Record, Write};
use crate::history::SavedEvents;
use crate::targets::encoding::SavedStreak;

impl Node {
    /// Begins the boot by restoring the node's state from the `records` on its disk.
    pub(super) fn restore(&mut self, records: Vec<Record>) {
        let mut saved = Saved::decode(records);
        // A disk without a list of members is new, or has never been in a cluster.
        let is_first_boot = saved.members.is_none();
        self.lifecycle.mark_restored();
        self.shared.is_booting = true;
        self.lifecycle.count_unreadable(saved.unreadable);

        self.restore_cluster(&mut saved);

        // A node without saved members may have run standalone. Its oldest status shows since when.
        let standalone_since = if is_first_boot {
            Saved::oldest_status(&self.shared.cluster)
        } else {
            None
        };

        self.restore_events_and_statuses(saved.log, saved.statuses, is_first_boot);
        self.restore_store();
        self.restore_config_file_state(standalone_since);

        // Define the targets of the config that the cluster shares.
        self.apply_revision();

        self.restore_alerts(saved.alerts);
    }

    /// Rebuilds the members and the replicated store from their records, taken out of `saved`.
    fn restore_cluster(&mut self, saved: &mut Saved) {
        let (mut cluster, copied_disk_event) = saved.take_cluster(self.config.cluster.clone());
        // No checks run yet that bulk work could delay, so the slice is unlimited.
        cluster.slice.renew(usize::MAX);
        cluster.plant(self.shared.defect);
        self.shared.cluster = cluster;
        self.verdicts.seed(self.config.cluster.seed);
        if let Some(event) = copied_disk_event {
            self.log(event);
        }
    }

    /// Restores the log of events, and each saved status with its streak. Then hands the past
    /// events to the agent, the program around the node.
    fn restore_events_and_statuses(
        &mut self,
        log: SavedEvents,
        statuses: BTreeMap<Arc<str>, (Status, SavedStreak)>,
        is_first_boot: bool,
    ) {
        let past_events = self.with_events(|events, cx| events.restore(cx, log, is_first_boot));
        for (name, (status, streak)) in statuses {
            self.restore_streak(&name, &status, streak);
        }
        self.with_events(|events, cx| events.replay(cx, past_events));
    }

    /// Restores the checksums that this node last published for its config file, and notes since
    /// when the node has run standalone. If it founds a cluster, that time counts as the cluster's
    /// creation, so that its config is not treated as brand-new.
    fn restore_config_file_state(&mut self, standalone_since: Option<Wall>) {
        self.with_config_sync(|sync, cx| sync.restore_checksums(cx, standalone_since));
    }

    fn remove_record(&mut self, key: Key) {
        self.shared.staging.open.writes.push(Write::Remove(key));
    }

    /// Passes a target's streak, which belongs to `status`, to the scheduler. Removes its record if it is empty.
    fn restore_streak(&mut self, name: &Arc<str>, status: &Status, streak: SavedStreak) {
        let is_record_needed = self.with_scheduler(|scheduler, cx| {
            scheduler.restore_streak(cx, name, status.transition, streak)
        });
        if !is_record_needed {
            self.remove_record(Key::Status(Arc::clone(name)));
        }
    }

    /// Passes the entries of the replicated store to the components, and defines the targets of the API.
    fn restore_store(&mut self) {
        let mut definitions = self.distribute_store_entries();

        // Define the targets in the order in which they are checked, so that consecutive checks
        // touch adjacent memory. A target's `phase` is the offset of its checks within its
        // interval.
        definitions
            .sort_by_cached_key(|target| (target.interval, phase(&target.name, target.interval)));
        for definition in definitions {
            self.set_definition(&Arc::clone(&definition.name), Source::Api, definition);
        }
    }

    /// Passes the store's entries to their components at boot. Returns the definitions that were
    /// made through the API, for the caller to apply.
    fn distribute_store_entries(&mut self) -> Vec<Arc<Definition>> {
        let entries = self.shared.cluster.store.iter();
        let keys = Vec::from_iter(entries.map(|(key, _)| key.into_owned()));

        let mut definitions = Vec::new();
        for key in keys {
            match kind_of(&key) {
                Some(Kind::Definition(Source::Api, name)) => {
                    definitions.extend(self.api_definition(&name))
                }
                Some(Kind::Yield(_, target)) => {
                    self.key_stored(&key);
                    // If this node passed the target on (*yielded* it) because it could not check
                    // it, try again: the restart may have fixed the cause.
                    self.with_verdicts(|verdicts, cx| verdicts.take_back_target(cx, &target));
                }
                // Skip statuses. Each status is read later, when its target is added.
                Some(Kind::Status(_)) => {}
                _ => self.key_stored(&key),
            }
        }
        definitions
    }

    fn api_definition(&mut self, name: &Arc<str>) -> Option<Arc<Definition>> {
        self.with_config_sync(|sync, cx| sync.stored_definition(cx, Source::Api, name))
    }

    /// Handles the disk records that a restore has added, each a key and a value.
    fn restore_alerts(&mut self, records: Vec<(Vec<u8>, Vec<u8>)>) {
        // Restoring a backup marks the disk with a record whose key is empty (`Key::RESTORED`).
        let is_from_backup = records.iter().any(|(key, _)| key.is_empty());

        for (key, value) in records {
            self.copy_journal_record_to_store(&key, value);
            self.remove_record(Key::Alert(key));
        }

        // A backup lacks the latest notifications and heartbeats, so warn the components.
        if is_from_backup {
            self.tell_alerts(alerts::Input::Restored);
            self.heartbeats.started_from_backup();
        }
    }

    /// Copies a record of the journal of incidents to the store, unless that has it already.
    fn copy_journal_record_to_store(&mut self, key: &[u8], value: Vec<u8>) {
        if let Some(Kind::Journal(id)) = kind_of(key)
            && self.shared.cluster.store.get(key).is_none()
        {
            self.journal.add(&mut self.shared.context(), id, value);
        }
    }

    /// Loads the config file. The first load ends the boot.
    pub(super) fn load(&mut self, file: File) {
        self.with_config_sync(|sync, cx| sync.load(cx, file));
        if self.shared.members().is_sole {
            // The slice size is unlimited during the boot, so this call loads all targets and ends the boot.
            self.continue_loads();
        } else if self.shared.is_booting {
            self.end_boot();
            self.shared.cluster.slice.renew(self.config.slice.max(1));
        }
    }

    /// Ends the boot, and pauses or resumes each target as its definition says. Call this only after the
    /// config file is loaded, or an API definition that the file overrides could change a target's status.
    pub(super) fn end_boot(&mut self) {
        if std::mem::take(&mut self.shared.is_booting) {
            for slot in self.shared.targets.slots() {
                self.sync_status_with_pause(slot);
            }
            self.with_scheduler(|scheduler, cx| scheduler.delete_undefined_streaks(cx));
            for (name, status) in Orphans::end_boot(&self.shared.context()) {
                self.events.mark_emitted(name, &status);
            }
        }
    }
}
