//! Restores a node from its disk, including the formats of older releases.
//!
//! Nearly everything is in the replicated store. Older lone nodes kept statuses, definitions,
//! events and alerts in separate records; these are migrated to the store and the event ring.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::Wall;

use super::Node;
use crate::cluster::{Cluster, Kind, Known, Notice, definition_key, kind_of, status_key};
use crate::definition::{self, Definition, Source};
use crate::input::{Event, Key, Record, Write};
use crate::record;
use crate::status::Status;
use crate::status_entry::StatusEntry;
use crate::verdict::Counters;

/// The records of a disk, by kind.
#[derive(Debug, Default)]
struct Records {
    known: Option<Known>,
    store: Vec<store::Record>,
    events: Vec<Event>,
    /// Whether all events lie in the ring; of an earlier release some lie with the statuses.
    is_ring_whole: bool,
    /// Saved counters. On an older release's disk these are also the only copy of the statuses.
    statuses: BTreeMap<Arc<str>, (Status, Counters)>,
    definitions: Vec<Arc<Definition>>,
    alerts: Vec<(Vec<u8>, Vec<u8>)>,
}

impl Node {
    /// Takes in what the disk held. Targets made through the API are back at once; those of the file
    /// too, if there are other nodes.
    pub(super) fn restore(&mut self, records: Vec<Record>) {
        let records = self.sort(records);
        let is_first_meeting = records.known.is_none();
        (self.is_restored, self.is_booting) = (true, true);
        self.enter(records.known, records.store);
        let past = is_first_meeting.then(|| self.oldest_status(&records.statuses));
        let events = match (records.is_ring_whole, is_first_meeting) {
            (true, _) => records.events,
            (false, true) => self.begin_the_ring(records.events, &records.statuses),
            (false, false) => {
                self.number_anew(records.events);
                Vec::new()
            }
        };
        for (name, (status, counters)) in records.statuses {
            self.bring_status(name, status, counters);
        }
        self.replay_events(events);
        self.restore_store(records.definitions);
        self.config_sync(|it, cx| it.restore_checksums(cx, past.flatten()));
        self.apply_revision();
        self.restore_alerts(records.alerts);
    }

    fn sort(&mut self, records: Vec<Record>) -> Records {
        let mut sorted = Records::default();
        for Record { key, value } in records {
            let is_readable = match key {
                Key::Members => Known::decode(&value)
                    .map(|known| sorted.known = Some(known))
                    .is_ok(),
                Key::Store(key) => {
                    let content = Some(value);
                    sorted.store.push(store::Record { key, content });
                    true
                }
                Key::Alert(key) => {
                    sorted.alerts.push((key, value));
                    true
                }
                Key::Origin => record::decode_version(&value)
                    .map(|(version, is_ring_whole)| {
                        (self.version, self.written) = (version, version);
                        sorted.is_ring_whole = is_ring_whole;
                    })
                    .is_ok(),
                Key::Event(_) => record::decode_event(&value)
                    .map(|event| sorted.events.push(event))
                    .is_ok(),
                Key::Status(name) => record::decode_status(&value)
                    .map(|status| sorted.statuses.insert(name, status))
                    .is_ok(),
                Key::Definition(name) => definition::decode(&value)
                    .ok()
                    .filter(|d| self.config_sync.is_valid(&name, d))
                    .map(|d| sorted.definitions.push(Arc::new(d)))
                    .is_some(),
            };
            self.unreadable += u64::from(!is_readable);
        }
        sorted
    }

    /// Enters the cluster, perhaps of one, with what the disk knows of it.
    fn enter(&mut self, known: Option<Known>, mut records: Vec<store::Record>) {
        let mut config = self.config.cluster.clone();
        let mut known = known.unwrap_or_else(|| Known::nobody(config.fresh_id));
        if config.is_alone {
            // Keep the stored address, and with it the identity, in case the node rejoins later.
            let home = known.home.as_ref();
            config.address = home.map_or(config.address, |home| home.address);
            config.join.clear();
            known = known.alone();
        }
        let (known, copied) = known.at_home(&config.name, config.address, config.fresh_id);
        if let Some(home) = copied {
            let (name, address) = (home.name, home.address);
            self.say(Notice::CopiedDisk { name, address });
        }
        let before = records.len();
        // One bad record would make the store refuse them all.
        records.retain(|record| record.check().is_ok());
        self.unreadable += (before - records.len()) as u64;
        let cluster = Cluster::new(&config, known, records);
        self.cluster = cluster.expect("the config and every record were checked");
        self.cluster.slice.renew(usize::MAX);
        self.cluster.defect = self.config.defect;
    }

    /// The oldest `since` of any status: how long this node has been checking on its own.
    fn oldest_status(&self, earlier: &BTreeMap<Arc<str>, (Status, Counters)>) -> Option<Wall> {
        let held = self.cluster.names_with_status();
        let held = held.filter_map(|name| self.cluster.held_status(&name).0);
        let held = held.map(|entry| entry.status.since);
        let earlier = earlier.values().map(|(status, _)| status);
        let earlier = earlier.filter(|status| status.transition > 0);
        held.chain(earlier.map(|status| status.since)).min()
    }

    /// Takes in a target's own record: its counters, and the status that an earlier release kept there.
    fn bring_status(&mut self, name: Arc<str>, status: Status, counters: Counters) {
        let is_kept =
            self.scheduler(|it, cx| it.restore_streak(cx, &name, status.transition, counters));
        if !is_kept {
            let write = Write::Remove(Key::Status(Arc::clone(&name)));
            self.staging.open.writes.push(write);
        }
        if status.transition == 0 || self.cluster.held_status(&name).0.is_some() {
            return;
        }
        let entry = StatusEntry {
            status: status.clone(),
            by: Arc::clone(&self.cluster.name),
            votes: None,
            is_chosen: false,
        };
        let key = status_key(&name);
        self.cluster.write(self.now, key, Some(entry.encode()));
        self.orphans.earlier.insert(name, status);
    }

    /// Takes in what the store holds, and the definitions that an earlier release kept beside it.
    fn restore_store(&mut self, earlier: Vec<Arc<Definition>>) {
        let keys = self.cluster.store.iter().map(|(key, _)| key.into_owned());
        let keys: Vec<Vec<u8>> = keys.collect();
        let mut api = Vec::new();
        for key in keys {
            match kind_of(&key) {
                Some(Kind::Definition(Source::Api, name)) => {
                    api.extend(
                        self.config_sync(|it, cx| it.stored_definition(cx, Source::Api, &name)),
                    );
                }
                Some(Kind::Definition(Source::File, name)) => {
                    self.config_sync(|it, cx| it.definition_stored(cx, Source::File, &name, &key));
                }
                Some(Kind::Manifest(part)) => {
                    self.config_sync(|it, cx| it.manifest_stored(cx, &part, &key))
                }
                Some(Kind::Chunk(sum, index)) => {
                    self.config_sync(|it, cx| it.chunk_stored(cx, sum, index))
                }
                Some(Kind::Update(id, update)) => self.update_stored(&id, update, &key),
                Some(Kind::Reading(node)) => {
                    self.config_sync(|it, cx| it.checksums_stored(cx, node, &key))
                }
                Some(Kind::Unable(node, target)) => {
                    self.verdicts(|it, cx| it.yield_stored(cx, &node, &target, &key));
                    // The restart may have fixed the cause.
                    self.verdicts(|it, cx| it.take_back_target(cx, &target));
                }
                Some(Kind::Pause(selector)) => self.pause_stored(selector),
                Some(Kind::Gone(node)) => self.gone_stored(node, &key),
                Some(Kind::Origins(node)) => self.origins_stored(node, &key),
                Some(Kind::Alerts(key)) => self.incidents(|it, cx| it.entry_stored(cx, key)),
                Some(Kind::Status(_)) | None => {}
            }
        }
        for definition in earlier {
            let name = &definition.name;
            let write = Write::Remove(Key::Definition(Arc::clone(name)));
            self.staging.open.writes.push(write);
            if self
                .config_sync(|it, cx| it.stored_definition(cx, Source::Api, name))
                .is_none()
            {
                let content = definition::encode(&definition);
                let key = definition_key(Source::Api, name);
                self.cluster.write(self.now, key, Some(content));
                api.push(definition);
            }
        }
        self.set_all(Source::Api, api);
    }

    /// Applies `paused` once all definitions are known. Any earlier, an API definition that the
    /// file shadows could change the status.
    pub(super) fn end_boot(&mut self) {
        if std::mem::take(&mut self.is_booting) {
            for slot in self.live_slots() {
                self.pause_or_resume(slot);
            }
            self.scheduler(|it, cx| it.delete_undefined_streaks(cx));
            self.orphans.earlier.clear();
            let names = self.cluster.names_with_status();
            let undefined = names.filter(|name| self.known(name).is_none());
            for name in undefined.collect::<Vec<_>>() {
                if let Some(entry) = self.cluster.held_status(&name).0 {
                    self.mark_emitted(name, &entry.status);
                }
            }
        }
    }
}
