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
            Kind::Yield(node, _)
            | Kind::Alerts(Key::Able(node) | Key::Isolation(node) | Key::Gaps(node)) => {
                self.names.entry(Arc::clone(node)).or_default();
            }
            Kind::Origins(node) | Kind::FileChecksums(node) => {
                self.ids.entry(*node).or_default();
            }
            _ => {}
        }
    }
}

/// Updates since when each node in `all` has been gone, and removes and returns those that have been gone for
/// `kept_for`. If that is `None`, the times are updated but nothing expires.
fn take_expired<K: Ord>(
    all: &mut BTreeMap<K, Option<Time>>,
    now: Time,
    kept_for: Option<Duration>,
    is_gone: impl Fn(&K) -> bool,
) -> Vec<K> {
    let expired = all.extract_if(.., |node, gone_since| {
        if !is_gone(node) {
            *gone_since = None;
            return false;
        }
        let gone_for = now.since(*gone_since.get_or_insert(now));
        kept_for.is_some_and(|limit| gone_for >= limit)
    });
    expired.map(|(node, _)| node).collect()
}

impl Node {
    /// Deletes the entries of sinks and nodes that have been gone for long enough. Call it once a second.
    pub(super) fn sweep_leftovers(&mut self) {
        let now = self.shared.now;
        let cluster = &self.shared.cluster;

        // Each node waits the longer, the later its name sorts, so that usually only one deletes the entries.
        let delay = LEFTOVERS_TURN * cluster.rank().min(15);

        // Nothing expires while this node's knowledge may be incomplete: the other side of a partition, or a
        // revision in transit, may have what is missing here. The time still counts, because frequent joins
        // would otherwise prevent the deletion for ever.
        let may_delete = cluster.is_informed() && self.shared.continuity.is_current(now);
        let names_kept_for = may_delete.then_some(LEFTOVERS_KEPT + delay);
        let ids_kept_for = may_delete.then_some(ID_KEPT + delay);

        self.incidents
            .sweep_sinks(&mut self.shared.context(), names_kept_for);
        if now >= self.leftovers.review_at && !self.shared.is_alone {
            self.leftovers.review_at = now + REVIEW_EVERY;
            self.sweep_names(names_kept_for);
            self.sweep_ids(ids_kept_for);
        }
    }

    /// Deletes what is stored under the names that have not been a member's for `kept_for`, if that is set.
    fn sweep_names(&mut self, kept_for: Option<Duration>) {
        // Besides its entries in the store, every owner and standby has an index in memory.
        let names = &mut self.leftovers.names;
        for name in self.shared.freshness.assignments.placed() {
            names.entry(Arc::clone(name)).or_default();
        }

        let members = self.shared.members();
        let is_member = |name: &Arc<str>| *name == members.name || members.knows(name);
        for name in take_expired(names, self.shared.now, kept_for, |name| !is_member(name)) {
            self.delete_yields_and_gaps_of(&name);
            self.with_incidents(|incidents, cx| incidents.delete_announcements_of(cx, &name));
            self.shared.freshness.assignments.release(&name);
        }
    }

    /// Deletes what is stored under the node IDs that have not been a member's for `kept_for`, if that is
    /// set.
    fn sweep_ids(&mut self, kept_for: Option<Duration>) {
        let now = self.shared.now;
        let cluster = &mut self.shared.cluster;
        // An ID may belong to a node that only its peers remember. Forgetting it would end its incident, so
        // nothing expires while any node has one.
        let kept_for = kept_for.filter(|_| !self.incidents.has_node_incidents());

        let is_gone = |id: &NodeId| !cluster.members().knows_id(*id);
        for id in take_expired(&mut self.leftovers.ids, now, kept_for, is_gone) {
            // Drop the node's origins in the store, the checksums of its config file, and its former IDs.
            origins::request_retirement(cluster, now, id);
            if cluster.store.get(&reading_key(id)).is_some() {
                cluster.write(now, reading_key(id), None);
            }
            let former_ids = Vec::new();
            cluster.gives_up(id, former_ids);
        }
    }
}
