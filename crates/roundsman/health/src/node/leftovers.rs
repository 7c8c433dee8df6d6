//! Deletes the entries of nodes that are gone.
//!
//! The cleanup after the removal of a member depends on one node, which may be restarting at the
//! time. So every node also sweeps for leftovers, each after a different delay.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Duration, NodeId, Time};

use super::Node;
use super::keys::Kind;
use crate::alerts::Key;
use crate::cluster::{Cluster, origins, reading_key};
use crate::timing::{LEFTOVERS_KEPT, LEFTOVERS_TURN};

/// How long the entries under an unknown node ID are kept. Peers remember a member that has left for a day,
/// and deleting its entries would make them forget it.
const ID_KEPT: Duration = Duration::from_hours(25);
/// How much longer a node waits than the member whose name sorts just before its own.
const DELAY_PER_RANK: Duration = LEFTOVERS_TURN;
/// All nodes from this rank on wait equally long, which limits the delay in a large cluster.
const RANK_MAX: u32 = 15;
/// How often the members are compared with the entries.
const REVIEW_EVERY: Duration = Duration::from_secs(10);

/// The names and IDs that have entries, each with the time since which it has not been a member's.
/// The time is `None` until a sweep finds that the node is gone.
#[derive(Debug, Default)]
pub(crate) struct Leftovers {
    names: BTreeMap<Arc<str>, Option<Time>>,
    ids: BTreeMap<NodeId, Option<Time>>,
    review_at: Time,
}

/// When a sweep deletes the entries of a node that is gone.
#[derive(Clone, Copy, Debug)]
enum Expiry {
    /// Once the node has been gone for this long.
    After(Duration),
    /// Not in this sweep. The time for which the node has been gone keeps running, or frequent
    /// joins would prevent the deletion for ever.
    Suspended,
}

impl Expiry {
    /// How long the entries are kept; `None` if this sweep deletes nothing.
    const fn unless_suspended(self) -> Option<Duration> {
        match self {
            Self::After(duration) => Some(duration),
            Self::Suspended => None,
        }
    }
}

impl Leftovers {
    pub(super) fn stored(&mut self, kind: &Kind) {
        match kind {
            Kind::Yield(node, _)
            | Kind::Alerts(Key::UsableSinks(node) | Key::Isolation(node) | Key::Gaps(node)) => {
                self.names.entry(Arc::clone(node)).or_default();
            }
            Kind::Origins(node) | Kind::FileChecksums(node) => {
                self.ids.entry(*node).or_default();
            }
            _ => {}
        }
    }
}

/// Updates since when each node has been gone, and removes and returns those that have expired.
fn take_expired<K: Ord>(
    gone_since_by_node: &mut BTreeMap<K, Option<Time>>,
    now: Time,
    expiry: Expiry,
    is_gone: impl Fn(&K) -> bool,
) -> Vec<K> {
    for (node, gone_since) in gone_since_by_node.iter_mut() {
        if !is_gone(node) {
            *gone_since = None;
        } else if gone_since.is_none() {
            *gone_since = Some(now);
        }
    }

    let Expiry::After(limit) = expiry else {
        return Vec::new();
    };
    let expired = gone_since_by_node.extract_if(.., |_, gone_since| {
        gone_since.is_some_and(|since| now.since(since) >= limit)
    });
    expired.map(|(node, _)| node).collect()
}

impl Node {
    /// Deletes the entries of sinks and nodes that have been gone for long enough. Call it once a second.
    pub(super) fn sweep_leftovers(&mut self) {
        let now = self.shared.now;

        let name_expiry = self.leftover_expiry(LEFTOVERS_KEPT);
        let id_expiry = self.leftover_expiry(ID_KEPT);

        self.incidents
            .sweep_sinks(&mut self.shared.context(), name_expiry.unless_suspended());

        // Nodes are swept less often than sinks, and only in a cluster.
        let is_node_sweep_due = now >= self.leftovers.review_at;
        if is_node_sweep_due && !self.shared.is_alone {
            self.leftovers.review_at = now + REVIEW_EVERY;
            self.sweep_entries_by_node_name(name_expiry);
            self.sweep_entries_by_node_id(id_expiry);
        }
    }

    fn leftover_expiry(&self, kept_for: Duration) -> Expiry {
        let now = self.shared.now;
        let cluster = &self.shared.cluster;

        // Members wait in the order of their names, so that usually only one deletes.
        let delay = DELAY_PER_RANK * cluster.rank().min(RANK_MAX);

        // Delete nothing while this node's knowledge may be incomplete. For example, a node that
        // seems gone may be on the other side of a partition.
        let may_delete = cluster.is_informed() && self.shared.continuity.is_current(now);
        if may_delete {
            Expiry::After(kept_for + delay)
        } else {
            Expiry::Suspended
        }
    }

    fn sweep_entries_by_node_name(&mut self, expiry: Expiry) {
        // Also track the names that `assignments` keeps in memory, so that they are released too.
        let names = &mut self.leftovers.names;
        for name in self.shared.freshness.assignments.indexed_names() {
            names.entry(Arc::clone(name)).or_default();
        }

        let members = self.shared.members();
        let is_member = |name: &Arc<str>| *name == members.name || members.knows(name);
        for name in take_expired(names, self.shared.now, expiry, |name| !is_member(name)) {
            self.delete_yields_and_gaps_of(&name);
            self.with_incidents(|incidents, cx| incidents.delete_announcements_of(cx, &name));
            self.shared.freshness.assignments.release(&name);
        }
    }

    fn sweep_entries_by_node_id(&mut self, normal_expiry: Expiry) {
        let now = self.shared.now;
        let cluster = &mut self.shared.cluster;

        // Delete nothing while there is an incident about any node. Deleting a dead node's entries
        // would end the incident about its absence.
        let expiry = if self.incidents.has_node_incidents() {
            Expiry::Suspended
        } else {
            normal_expiry
        };

        let is_gone = |id: &NodeId| !cluster.members().knows_id(*id);
        for id in take_expired(&mut self.leftovers.ids, now, expiry, is_gone) {
            delete_leftovers_of_id(cluster, now, id);
        }
    }
}

fn delete_leftovers_of_id(cluster: &mut Cluster, now: Time, id: NodeId) {
    origins::request_retirement(cluster, now, id);

    let file_checksums_key = reading_key(id);
    if cluster.store.get(&file_checksums_key).is_some() {
        cluster.write(now, file_checksums_key, None);
    }

    cluster.set_former_ids(id, Vec::new());
}
