//! Boots a node in two steps, between which no check runs: `Node::restore` passes the disk's
//! records to the components, and `Node::load` the first config file.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::definition::phase;
use model::{Definition, File, Source, Status};

use super::Node;
use super::keys::{Kind, kind_of};
use super::orphans::Orphans;
use super::saved::Saved;
use crate::alerts;
use crate::cluster::{Key, Record, Write};
use crate::incidents::journal::SavedEvents;
use crate::targets::encoding::SavedStreak;

impl Node {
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

        // If this node founds a cluster, `standalone_since` counts as the cluster's creation, so
        // that its config is not treated as brand-new.
        self.with_config_sync(|sync, cx| sync.restore_checksums(cx, standalone_since));

        // Define the targets of the config that the cluster shares.
        self.apply_revision();

        self.restore_alerts(saved.alerts);
    }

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

    fn restore_store(&mut self) {
        let mut definitions = self.distribute_store_entries();

        // Define the targets in the order of their checks, so that those touch adjacent memory.
        definitions
            .sort_by_cached_key(|target| (target.interval, phase(&target.name, target.interval)));
        for definition in definitions {
            self.set_definition(&Arc::clone(&definition.name), Source::Api, definition);
        }
    }

    /// Returns the definitions that were made through the API, for the caller to apply.
    fn distribute_store_entries(&mut self) -> Vec<Arc<Definition>> {
        let entries = self.shared.cluster.store.iter();
        let keys = Vec::from_iter(entries.map(|(key, _)| key.into_owned()));

        let mut definitions = Vec::new();
        for key in keys {
            match kind_of(&key) {
                Some(Kind::Definition(Source::Api, name)) => {
                    let definition = self.with_config_sync(|sync, cx| {
                        sync.stored_definition(cx, Source::Api, &name)
                    });
                    definitions.extend(definition);
                }
                Some(Kind::Yield(_, target)) => {
                    self.key_stored(&key);
                    // The restart may have fixed the cause of the yield.
                    self.with_verdicts(|verdicts, cx| verdicts.take_back_target(cx, &target));
                }
                // Each status is read later, when its target is added.
                Some(Kind::Status(_)) => {}
                _ => self.key_stored(&key),
            }
        }
        definitions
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
