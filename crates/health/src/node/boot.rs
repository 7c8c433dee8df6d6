//! Boots a node: passes the records from its disk to the components, and migrates those of older
//! releases.
//!
//! The boot has two steps. `Node::restore` receives the disk's *records*, and `Node::load` receives
//! the first config file. No check runs in between.
//!
//! Most records make up the replicated *store*, whose *entries* all nodes share. Older standalone
//! releases had no store, and kept each status, definition and alert in a record of its own. The
//! boot *migrates* such a record: it writes the content to the store, and removes the record.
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
use model::{Definition, File, Source, Status, definition};

use super::Node;
use super::keys::{Kind, kind_of};
use super::saved::Saved;
use crate::alerts;
use crate::cluster::{Key, Record, Write, definition_key, status_key};
use crate::history::SavedEvents;
use crate::targets::StatusEntry;
use crate::targets::encoding::SavedStreak;

impl Node {
    /// Begins the boot by passing the records from the disk to the components. The records hold the targets
    /// that were created through the API. In a cluster, they also hold the targets of the config file.
    pub(super) fn restore(&mut self, records: Vec<Record>) {
        let mut saved = Saved::decode(records, &self.config_sync);
        // A disk without a list of members is new, or comes from a release without clusters.
        let is_first_boot = saved.members.is_none();
        self.lifecycle.mark_restored();
        self.shared.is_booting = true;
        self.lifecycle.count_unreadable(saved.unreadable);

        self.restore_cluster(&mut saved);

        // On a first boot, any statuses on the disk show that the node has run standalone before.
        // Find out since when now, because the next step consumes the saved statuses.
        let standalone_since = if is_first_boot {
            saved.oldest_status(&self.shared.cluster)
        } else {
            None
        };

        self.restore_events_and_statuses(saved.log, saved.statuses, is_first_boot);

        // Pass the store's entries to the components. This defines the targets of the API.
        self.restore_store(saved.definitions);

        self.restore_config_file_state(standalone_since);

        // Define the targets of the cluster's config revision.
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
        let past_events =
            self.with_events(|events, cx| events.restore(cx, log, &statuses, is_first_boot));
        for (name, (status, streak)) in statuses {
            self.restore_status(name, status, streak);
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

    /// Handles the disk record that holds a target's streak, and the `status` that the streak
    /// belongs to. The streak goes to the scheduler, and the record is removed if the streak is
    /// empty. An older release kept no other copy of the status, so it is migrated to the store if
    /// that has none.
    fn restore_status(&mut self, name: Arc<str>, status: Status, streak: SavedStreak) {
        let is_record_needed = self.with_scheduler(|scheduler, cx| {
            scheduler.restore_streak(cx, &name, status.transition, streak)
        });
        if !is_record_needed {
            self.remove_record(Key::Status(Arc::clone(&name)));
        }

        // Before its first transition, a target has no status that is worth migrating.
        if status.transition > 0 {
            self.migrate_status(name, status);
        }
    }

    /// Writes the `status` from an older release's record to the store, unless that has one.
    fn migrate_status(&mut self, name: Arc<str>, status: Status) {
        let cluster = &mut self.shared.cluster;
        let (in_store, _concurrent_writes) = cluster.held_status(&name);
        if in_store.is_some() {
            return;
        }

        let entry = StatusEntry {
            status: status.clone(),
            by: Arc::clone(&cluster.members().name),
            votes: None,
            // This node has observed the status itself, and not chosen it among concurrent writes.
            is_chosen: false,
        };
        cluster.write(self.shared.now, status_key(&name), Some(entry.encode()));

        // The store shows the write only once it is on disk, but the target may be defined before
        // that. So leave a copy with `orphans`, which tracks the statuses of undefined targets.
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

        // Targets get their slots, the indexes into all arrays, in the order of their definition.
        // Sort them by when they are checked (`phase` is the offset within the interval), so that
        // consecutive checks touch adjacent memory.
        definitions
            .sort_by_cached_key(|target| (target.interval, phase(&target.name, target.interval)));
        for definition in definitions {
            self.set_definition(&Arc::clone(&definition.name), Source::Api, definition);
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

    /// Migrates the disk's alert records, each a key and a value, to the store. An older standalone
    /// node has written them, or the tool that restores a backup. That tool also stores the records
    /// of the journal of incidents this way.
    fn restore_alerts(&mut self, records: Vec<(Vec<u8>, Vec<u8>)>) {
        // Restoring a backup marks the disk with a record whose key is empty (`Key::RESTORED`).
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

        // A backup knows nothing of the notifications and heartbeats since it was taken. Tell the
        // components that their records may be outdated.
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
                self.sync_status_with_pause(slot);
            }
            self.with_scheduler(|scheduler, cx| scheduler.delete_undefined_streaks(cx));
            for (name, status) in self.orphans.end_boot(&self.shared.context()) {
                self.events.mark_emitted(name, &status);
            }
        }
    }
}
