//! The component that finds the nodes that are gone but still have entries in the store or in memory.
//!
//! The cleanup that follows the removal of a member depends on one node, which may be restarting at the time.
//! This sweep is done by every node instead, each after a different delay.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Duration, NodeId, Time};

use super::Node;
use super::keys::Kind;
use crate::alerts::Key;
use crate::cluster::{origins, reading_key};
use crate::timing::{LEFTOVERS_KEPT, LEFTOVERS_TURN};

/// How long the entries under an unknown node ID are kept. Peers remember a member that has left for a day,
/// and deleting its entries would make them forget it.
const ID_KEPT: Duration = Duration::from_hours(25);
/// How often the members are compared with the entries.
const REVIEW_EVERY: Duration = Duration::from_secs(10);

/// The nodes that have entries, each with the time since which it has not been a member.
#[derive(Debug, Default)]
pub(crate) struct Leftovers {
    names: BTreeMap<Arc<str>, Option<Time>>,
    ids: BTreeMap<NodeId, Option<Time>>,
    review_at: Time,
}

impl Leftovers {
    /// Notes a key that has changed in the store.
    pub(super) fn stored(&mut self, kind: &Kind) {
        match kind {
            Kind::Unable(node, _)
            | Kind::Alerts(Key::Able(node) | Key::Isolation(node) | Key::Gaps(node)) => {
                self.names.entry(Arc::clone(node)).or_default();
            }
            Kind::Origins(node) | Kind::Reading(node) => {
                self.ids.entry(*node).or_default();
            }
            _ => {}
        }
    }
}

/// Removes and returns the keys that have been gone for `kept`. With `None`, only the time is counted.
fn take_expired<K: Ord>(
    all: &mut BTreeMap<K, Option<Time>>,
    now: Time,
    kept: Option<Duration>,
    is_gone: impl Fn(&K) -> bool,
) -> Vec<K> {
    let expired = all.extract_if(.., |key, since| {
        if !is_gone(key) {
            *since = None;
            return false;
        }
        let gone_since = *since.get_or_insert(now);
        kept.is_some_and(|kept| now.since(gone_since) >= kept)
    });
    expired.map(|(key, _)| key).collect()
}

impl Node {
    /// Deletes what remains of removed sinks and nodes. Called once a second.
    pub(super) fn sweep_leftovers(&mut self) {
        let now = self.shared.now;
        let cluster = &self.shared.cluster;

        // The other side of a partition, or a revision in transit, may have what is missing here. That only
        // postpones the deletion. If it restarted the wait, frequent joins would prevent it for ever.
        let is_informed = cluster.is_informed() && self.shared.continuity.is_current(now);
        // The wait grows with the rank, so that usually only one node deletes the entries.
        let delay = LEFTOVERS_TURN * cluster.rank().min(15);
        let kept = is_informed.then_some(LEFTOVERS_KEPT + delay);
        let id_kept = is_informed.then_some(ID_KEPT + delay);

        self.incidents.sweep_sinks(&mut self.shared.context(), kept);
        if now >= self.leftovers.review_at && !self.shared.is_alone {
            self.leftovers.review_at = now + REVIEW_EVERY;
            self.sweep_names(kept);
            self.sweep_ids(id_kept);
        }
    }

    fn sweep_names(&mut self, kept: Option<Duration>) {
        let names = &mut self.leftovers.names;
        let members = self.shared.members();
        for name in self.shared.freshness.assignments.placed() {
            names.entry(Arc::clone(name)).or_default();
        }

        let is_gone = |name: &Arc<str>| *name != members.name && !members.knows(name);
        for name in take_expired(names, self.shared.now, kept, is_gone) {
            self.delete_entries_of(&name);
            self.incidents(|incidents, cx| incidents.delete_announcements_of(cx, &name));
            self.shared.freshness.assignments.release(&name);
        }
    }

    fn sweep_ids(&mut self, kept: Option<Duration>) {
        let now = self.shared.now;
        let cluster = &mut self.shared.cluster;
        // The ID may belong to a node that only its peers remember. Forgetting it would end its incident.
        let kept = kept.filter(|_| !self.incidents.has_node_incidents());

        let is_gone = |id: &NodeId| !cluster.members().knows_id(*id);
        for id in take_expired(&mut self.leftovers.ids, now, kept, is_gone) {
            origins::request_retirement(cluster, now, id);
            if cluster.store.get(&reading_key(id)).is_some() {
                cluster.write(now, reading_key(id), None);
            }
            cluster.gives_up(id, Vec::new());
        }
    }
}
