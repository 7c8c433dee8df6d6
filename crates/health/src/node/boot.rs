//! Boots a node: passes the records from its disk to the components, and migrates those of older releases.

use std::sync::Arc;

use model::definition::phase;
use model::{Definition, File, Source, Status, definition};

use super::Node;
use super::keys::{Kind, kind_of};
use super::saved::Saved;
use crate::alerts;
use crate::cluster::{Key, Record, Write, definition_key, status_key};
use crate::targets::StatusEntry;
use crate::targets::encoding::SavedStreak;

impl Node {
    /// Begins the boot by passing the records from the disk to the components. The records hold the targets
    /// that were created through the API. In a cluster, they also hold the targets of the config file.
    pub(super) fn restore(&mut self, records: Vec<Record>) {
        let mut saved = Saved::decode(records, &self.config_sync);
        // A disk without a list of members is new, or comes from a release without clusters.
        let is_first_boot = saved.members.is_none();
        self.lifecycle.restore();
        self.shared.is_booting = true;
        self.lifecycle.count_unreadable(saved.unreadable);

        // Rebuild the members and the replicated store. No checks run yet, so the work is not sliced.
        let (mut cluster, copied_disk_event) = saved.take_cluster(self.config.cluster.clone());
        cluster.slice.renew(usize::MAX);
        cluster.plant(self.shared.defect);
        let checking_since = if is_first_boot {
            saved.oldest_status(&cluster)
        } else {
            None
        };
        self.shared.cluster = cluster;
        self.verdicts.seed(self.config.cluster.seed);
        if let Some(event) = copied_disk_event {
            self.log(event);
        }

        // Restore the log of events, and the streaks that were saved with the statuses.
        let stored_events = self.with_events(|events, cx| {
            events.restore(cx, saved.log, &saved.statuses, is_first_boot)
        });
        for (name, (status, streak)) in saved.statuses {
            self.restore_status(name, status, streak);
        }
        self.with_events(|events, cx| events.replay(cx, stored_events));

        // Define the targets: first those of the API, and then those of the cluster's config revision.
        self.restore_store(saved.definitions);
        self.with_config_sync(|sync, cx| sync.restore_checksums(cx, checking_since));
        self.apply_revision();

        self.restore_alerts(saved.alerts);
    }

    fn remove_record(&mut self, key: Key) {
        self.shared.staging.open.writes.push(Write::Remove(key));
    }

    /// Handles the disk record that holds a target's streak, and the `status` that the streak belongs to. An
    /// older release kept no other copy of the status, so it is moved to the replicated store if that has
    /// none.
    fn restore_status(&mut self, name: Arc<str>, status: Status, streak: SavedStreak) {
        let is_record_needed = self.with_scheduler(|scheduler, cx| {
            scheduler.restore_streak(cx, &name, status.transition, streak)
        });
        if !is_record_needed {
            self.remove_record(Key::Status(Arc::clone(&name)));
        }

        // Before its first transition, a target has no status that is worth migrating.
        if status.transition == 0 {
            return;
        }
        let cluster = &mut self.shared.cluster;
        let (in_store, _siblings) = cluster.held_status(&name);
        if in_store.is_some() {
            return;
        }

        let entry = StatusEntry {
            status: status.clone(),
            by: Arc::clone(&cluster.members().name),
            votes: None,
            is_chosen: false,
        };
        cluster.write(self.shared.now, status_key(&name), Some(entry.encode()));
        // The store shows the write only once it is on disk, so keep a copy for when the target is defined.
        self.orphans.keep_migrated(name, status);
    }

    /// Passes the entries of the replicated store to the components, and defines the targets of the API.
    /// `older_definitions` are those that an older release kept in records of their own.
    fn restore_store(&mut self, older_definitions: Vec<Arc<Definition>>) {
        let mut definitions = self.distribute_store_entries();

        // Move each older definition into the store, unless that has one of the same name.
        for definition in older_definitions {
            let name = &definition.name;
            self.remove_record(Key::Definition(Arc::clone(name)));
            if self.api_definition(name).is_none() {
                let key = definition_key(Source::Api, name);
                let content = definition::encode(&definition);
                self.shared
                    .cluster
                    .write(self.shared.now, key, Some(content));
                definitions.push(definition);
            }
        }

        // Sort by check time before slots are assigned, so that consecutive checks touch adjacent memory.
        definitions
            .sort_by_cached_key(|target| (target.interval, phase(&target.name, target.interval)));
        for definition in definitions {
            self.set_or_remove_definition(
                &Arc::clone(&definition.name),
                Source::Api,
                Some(definition),
            );
        }
    }

    /// Passes the entries of the store to their components, except the API's definitions, which it returns.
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
                    // If this node yielded the target, take it back: the restart may have fixed the cause.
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

    /// Moves the disk's alert records, each a key and a value, into the replicated store. They come from an
    /// older standalone node, or from the restore of a backup, which also keeps the journal's records this
    /// way.
    fn restore_alerts(&mut self, records: Vec<(Vec<u8>, Vec<u8>)>) {
        // A restore marks the disk with a record whose key is empty (`Key::RESTORED`).
        let is_from_backup = records.iter().any(|(key, _)| key.is_empty());

        for (key, value) in records {
            // An entry in the store takes precedence over the record.
            let is_in_store = self.shared.cluster.store.get(&key).is_some();
            if !is_in_store {
                if let Some(alert_key) = alerts::Key::of(&key) {
                    self.write_entry(alert_key, Some(value));
                } else if let Some(Kind::Journal(id)) = kind_of(&key) {
                    self.journal.add(&mut self.shared.context(), id, value);
                }
            }
            self.remove_record(Key::Alert(key));
        }

        // A backup lacks the notifications and heartbeats since it was taken, which the components must allow
        // for.
        if is_from_backup {
            self.tell_alerts(alerts::Input::Restored);
            self.heartbeats.started_from_backup();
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
                self.pause_or_resume(slot);
            }
            self.with_scheduler(|scheduler, cx| scheduler.delete_undefined_streaks(cx));
            for (name, status) in self.orphans.end_boot(&self.shared.context()) {
                self.events.mark_emitted(name, &status);
            }
        }
    }
}
