//! Deletes the heartbeats and warnings of removed targets, so that a later target of the same name
//! does not inherit them.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Duration, Time};

use super::Node;
use crate::alerts::Key;
use crate::cluster::definition_key;
use crate::definition::Source;

/// How long an entry may exist without a definition; the two replicate independently.
const ORPHAN_TTL: Duration = Duration::from_secs(60);

/// Names whose entries have no matching definition, and since when.
#[derive(Debug, Default)]
pub(super) struct Leftovers(BTreeMap<Arc<str>, Time>);

impl Node {
    /// The keys stored for `name` that its definition does not need.
    fn leftovers_of(&self, name: &Arc<str>) -> Vec<Key> {
        let slot = || self.known(name).map(|entry| entry.slot);
        let is_push = || slot().is_some_and(|slot| self.heartbeats.is_push(slot));
        let mut keys = Vec::new();
        if self.heartbeats.has_record(name) && !is_push() {
            keys.push(Key::Heartbeat(Arc::clone(name)));
        }
        if self.incidents.warnings().contains_key(name) && slot().is_none() {
            keys.push(Key::Warnings(Arc::clone(name)));
        }
        keys
    }

    /// Looks for leftovers after a definition or an entry changed. The owner deletes them at once.
    pub(super) fn find_leftovers(&mut self, name: &Arc<str>, is_owner: bool) {
        // During boot, an API definition that the file will shadow may be in effect.
        if is_owner && !self.is_booting {
            self.delete_leftovers(name);
        }
        if self.leftovers_of(name).is_empty() {
            self.leftovers.0.remove(name);
        } else {
            self.leftovers.0.entry(Arc::clone(name)).or_insert(self.now);
        }
    }

    /// Deletes what no owner did, for example because the target was removed while it was stopped.
    pub(super) fn sweep_leftovers(&mut self) {
        let awaits_file = self.is_booting || self.targets_missing() > 0;
        if self.leftovers.0.is_empty() || awaits_file || !self.cluster.may_sweep() {
            return;
        }
        let (now, is_sole) = (self.now, self.cluster.is_sole);
        let is_due = |_: &Arc<str>, since: &mut Time| is_sole || now.since(*since) > ORPHAN_TTL;
        for (name, _) in self.leftovers.0.extract_if(.., is_due).collect::<Vec<_>>() {
            self.delete_leftovers(&name);
        }
    }

    fn delete_leftovers(&mut self, name: &Arc<str>) {
        for key in self.leftovers_of(name) {
            // The store may hold a definition that is not in effect here yet.
            let is_stored = |source| {
                self.cluster
                    .store
                    .get(&definition_key(source, name))
                    .is_some()
            };
            if self.known(name).is_some() || !(is_stored(Source::File) || is_stored(Source::Api)) {
                self.keep_entry(key, None);
            }
        }
    }
}
