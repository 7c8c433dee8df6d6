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
    /// Begins the boot from the stored records. The records hold the targets that were created through the
    /// API. In a cluster, they also hold the targets of the config file.
    pub(super) fn restore(&mut self, records: Vec<Record>) {
        let mut saved = Saved::decode(records, &self.config_sync);
        let is_first_boot = saved.members.is_none();
        self.lifecycle.restore();
        self.shared.is_booting = true;
        self.lifecycle.count_unreadable(saved.unreadable);

        let (mut cluster, copied_disk_event) = saved.take_cluster(self.config.cluster.clone());
        cluster.slice.renew(usize::MAX);
        cluster.plant(self.shared.defect);
        let oldest = if is_first_boot {
            saved.oldest_status(&cluster)
        } else {
            None
        };
        self.shared.cluster = cluster;
        self.verdicts.seed(self.config.cluster.seed);
        if let Some(event) = copied_disk_event {
            self.log(event);
        }

        let stored_events =
            self.events(|events, cx| events.restore(cx, saved.log, &saved.statuses, is_first_boot));
        for (name, (status, streak)) in saved.statuses {
            self.restore_status(name, status, streak);
        }
        self.events(|events, cx| events.replay(cx, stored_events));

        self.restore_store(saved.definitions);
        self.config_sync(|sync, cx| sync.restore_checksums(cx, oldest));
        self.apply_revision();
        self.restore_alerts(saved.alerts);
    }

    fn remove_record(&mut self, key: Key) {
        self.shared.staging.open.writes.push(Write::Remove(key));
    }

    /// Restores a target's counters, and migrates the status that an older release kept with them.
    fn restore_status(&mut self, name: Arc<str>, status: Status, streak: SavedStreak) {
        let is_record_needed = self.scheduler(|scheduler, cx| {
            scheduler.restore_streak(cx, &name, status.transition, streak)
        });
        if !is_record_needed {
            self.remove_record(Key::Status(Arc::clone(&name)));
        }

        // Migrate the status only if the target ever had one, and the store has none.
        if status.transition == 0 {
            return;
        }
        let cluster = &mut self.shared.cluster;
        let (stored, _siblings) = cluster.held_status(&name);
        if stored.is_some() {
            return;
        }

        let entry = StatusEntry {
            status: status.clone(),
            by: Arc::clone(&cluster.members().name),
            votes: None,
            is_chosen: false,
        };
        cluster.write(self.shared.now, status_key(&name), Some(entry.encode()));
        self.orphans.keep_migrated(name, status);
    }

    /// Loads the replicated store, and migrates the API definitions that an older release kept outside it.
    fn restore_store(&mut self, older: Vec<Arc<Definition>>) {
        let mut definitions = self.read_store();
        for definition in older {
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
            self.define(&Arc::clone(&definition.name), Source::Api, Some(definition));
        }
    }

    /// Passes the entries of the store to their components, except the API's definitions, which it returns.
    fn read_store(&mut self) -> Vec<Arc<Definition>> {
        let entries = self.shared.cluster.store.iter();
        let keys = Vec::from_iter(entries.map(|(key, _)| key.into_owned()));

        let mut definitions = Vec::new();
        for key in keys {
            match kind_of(&key) {
                Some(Kind::Definition(Source::Api, name)) => {
                    definitions.extend(self.api_definition(&name))
                }
                Some(Kind::Unable(_, target)) => {
                    self.key_stored(&key);
                    // If this node yielded the target, take it back: the restart may have fixed the cause.
                    self.verdicts(|verdicts, cx| verdicts.take_back_target(cx, &target));
                }
                // Skip statuses. Each status is read later, when its target is added.
                Some(Kind::Status(_)) => {}
                _ => self.key_stored(&key),
            }
        }
        definitions
    }

    fn api_definition(&mut self, name: &Arc<str>) -> Option<Arc<Definition>> {
        self.config_sync(|sync, cx| sync.stored_definition(cx, Source::Api, name))
    }

    /// Moves the alert records of an older standalone node into the replicated store. Also detects a disk
    /// that was restored from a backup, which [`Key::RESTORED`] marks, and adds the journal's records that the
    /// restore has kept.
    fn restore_alerts(&mut self, records: Vec<(Vec<u8>, Vec<u8>)>) {
        let is_from_backup = records.iter().any(|(bytes, _)| bytes.is_empty());
        for (bytes, value) in records {
            if self.shared.cluster.store.get(&bytes).is_none() {
                if let Some(key) = alerts::Key::of(&bytes) {
                    self.write_entry(key, Some(value));
                } else if let Some(Kind::Journal(id)) = kind_of(&bytes) {
                    self.journal.add(&mut self.shared.context(), id, value);
                }
            }
            self.remove_record(Key::Alert(bytes));
        }

        if is_from_backup {
            self.alert(alerts::Input::Restored);
            self.heartbeats.started_from_backup();
        }
    }

    /// Loads the config file. The first load ends the boot.
    pub(super) fn load(&mut self, file: File) {
        self.config_sync(|sync, cx| sync.load(cx, file));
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
            self.scheduler(|scheduler, cx| scheduler.delete_undefined_streaks(cx));
            for (name, status) in self.orphans.end_boot(&self.shared.context()) {
                self.events.mark_emitted(name, &status);
            }
        }
    }
}
