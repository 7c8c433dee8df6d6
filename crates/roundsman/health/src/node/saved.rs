//! Decodes the records that a node reads from its disk at boot.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::Wall;
use model::Status;

use crate::cluster::{Cluster, ClusterConfig, Key, Known, LogEvent, Record, status_key};
use crate::incidents::journal::SavedEvents;
use crate::targets::encoding::{self, SavedStreak};

#[derive(Debug, Default)]
pub(crate) struct Saved {
    pub(crate) members: Option<Known>,
    store: Vec<store::Record>,
    pub(crate) log: SavedEvents,
    /// Each target's streak, with the status that it belongs to.
    pub(crate) statuses: BTreeMap<Arc<str>, (Status, SavedStreak)>,
    pub(crate) alerts: Vec<(Vec<u8>, Vec<u8>)>,
    pub(crate) unreadable: u64,
}

impl Saved {
    pub(crate) fn decode(records: Vec<Record>) -> Self {
        let mut saved = Self::default();
        for record in records {
            if saved.add(record).is_none() {
                saved.unreadable += 1;
            }
        }
        saved
    }

    /// Decodes and adds one record. Returns `None` if it is unreadable.
    fn add(&mut self, Record { key, value }: Record) -> Option<()> {
        match key {
            Key::Members => self.members = Some(Known::decode(&value).ok()?),
            Key::Store(key) => {
                let content = Some(value);
                let record = store::Record { key, content };
                // Skip an invalid record now, because one invalid record makes the store reject all records.
                record.check().ok()?;
                self.store.push(record);
            }
            Key::Alert(key) => self.alerts.push((key, value)),
            // Only the agent uses these records.
            Key::Reset | Key::Reads => {}
            Key::Origin => self.log.counter = Some(encoding::decode_version(&value).ok()?.0),
            Key::Event(_) => self.log.events.push(encoding::decode_event(&value).ok()?),
            Key::Status(name) => {
                let (status, counters) = encoding::decode_status(&value).ok()?;
                let streak = SavedStreak::decode(&value, counters);
                self.statuses.insert(name, (status, streak));
            }
            // The migrations leave only those that they cannot decode.
            Key::Definition(_) => return None,
        }
        Some(())
    }

    /// Builds the cluster state from the saved members and the store's records, which it takes out of `self`.
    /// Also returns an event to log if the disk is a copy of another node's.
    pub(crate) fn take_cluster(
        &mut self,
        mut config: ClusterConfig,
    ) -> (Cluster, Option<LogEvent>) {
        let mut known = self
            .members
            .take()
            .unwrap_or_else(|| Known::nobody(config.fresh_id));

        if config.is_alone {
            known = detach_from_cluster(known, &mut config);
        }

        // If the saved name or address differs from the present one, the disk may be a copy of
        // another node's. Switch to the fresh ID then, because two nodes must not share an ID.
        let (known, original_node) = known.at_home(&config.name, config.address, config.fresh_id);
        let copied_disk_event = original_node.map(|original| LogEvent::CopiedDisk {
            name: original.name,
            address: original.address,
        });

        let cluster = Cluster::new(&config, known, std::mem::take(&mut self.store))
            .expect("the config and every record were checked");
        (cluster, copied_disk_event)
    }

    /// The oldest `since` of any status, which estimates when this node began to check targets.
    pub(crate) fn oldest_status(cluster: &Cluster) -> Option<Wall> {
        let in_store = cluster.names_under(status_key("")).filter_map(|name| {
            let (entry, _siblings) = cluster.held_status(&name);
            Some(entry?.status.since)
        });
        in_store.min()
    }
}

/// Keeps a standalone node from contacting a cluster that it may have been in. Returns `known` with
/// its peers set aside, in case the node rejoins them.
fn detach_from_cluster(known: Known, config: &mut ClusterConfig) -> Known {
    // Keep the saved address, because a changed address would give the node a new ID.
    if let Some(saved_node) = &known.home {
        config.address = saved_node.address;
    }
    config.join.clear();
    known.alone()
}
