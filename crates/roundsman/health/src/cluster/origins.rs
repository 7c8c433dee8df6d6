//! Maps the store's origins to nodes. Each node publishes a [`NodeOrigins`], which lists:
//!
//! - Its origins, so that all nodes can retire them when the node is forgotten.
//! - Its last status write under each earlier origin. A peer accepts a watermark only once it has the
//!   owner's writes, and the watermark names only the current origin.

use std::collections::{BTreeMap, BTreeSet};

use base::{NodeId, Origin, Version};

use super::{Cluster, FreshnessTracker, NodeOrigins, gone_key, origins_key, reading_key};
use base::Time;

/// How many origins of earlier runs stay in use. Those with the fewest entries are retired.
const EARLIER_MAX: usize = 8;

/// The origins that this node has published, and the forgotten nodes whose origins await retirement.
///
/// An *origin* identifies a writer to the store, and is new for each process. To *retire* one is to move its
/// entries to another origin. The store *closes* it once it is empty (docs/internals/store.md).
#[derive(Debug, Default)]
pub(crate) struct Origins {
    /// This node's encoded list of origins, as this process last wrote it to the store.
    written: Option<Vec<u8>>,
    origin: Option<Origin>,
    /// For each earlier origin, the sequence number of its last status write, and whether that is published.
    found: BTreeMap<Origin, (u64, bool)>,
    /// This node's list in the store differs from `written`, and must be rewritten.
    is_lost: bool,
    /// The forgotten nodes whose origins are not closed yet.
    gone: BTreeSet<NodeId>,
}

impl Origins {
    pub(crate) fn status_stored(&mut self, cluster: &Cluster, by: &str, version: Version) {
        if *by == *cluster.members.name && cluster.store.origin() != Some(version.origin) {
            let (last, is_published) = self.found.entry(version.origin).or_default();
            if version.seq > *last {
                (*last, *is_published) = (version.seq, false);
            }
        }
    }

    /// Returns the writes in `found` that are due for publishing. A write is due only once this node has all
    /// earlier writes of its origin, because peers wait for those, and a missing write may never arrive.
    fn due(&self, store: &store::Store) -> Vec<Version> {
        let unpublished = self
            .found
            .iter()
            .filter(|(_, (_, is_published))| !is_published);
        let unpublished = unpublished.map(|(&origin, &(seq, _))| Version { origin, seq });
        unpublished
            .filter(|found| store.has_all_up_to(*found))
            .collect()
    }

    fn mark_published(&mut self, due: Vec<Version>) -> Vec<Version> {
        for found in due {
            self.found.insert(found.origin, (found.seq, true));
        }
        let published = self
            .found
            .iter()
            .filter(|(_, (_, is_published))| *is_published);
        published
            .map(|(&origin, &(seq, _))| Version { origin, seq })
            .collect()
    }

    /// Writes this node's list of origins to the store, but not before this process has written something
    /// else. After the node has caught up with its peers, the list includes the last status write of each
    /// earlier origin. Call this before publishing watermarks, so that peers get the list first.
    pub(crate) fn publish(&mut self, cluster: &mut Cluster, now: Time, release: &str) {
        let store = &cluster.store;
        let origin = store.origin();
        let due = self.due(store);
        let is_published = !self.is_lost && due.is_empty();
        if self.origin == origin && (is_published || !cluster.members.is_ready()) {
            return;
        }

        let found = self.mark_published(due);
        (self.origin, self.is_lost) = (origin, false);
        let origins = origin
            .into_iter()
            .chain(earlier_origins(cluster, now))
            .collect();
        let former = cluster.members.former_ids().copied().collect();
        let written = NodeOrigins {
            origins,
            found,
            former,
            release: release.into(),
        };
        let written = written.encode();

        let key = origins_key(cluster.members.me);
        self.written = Some(written.clone());
        if cluster.store.get(&key) != Some(&written) {
            cluster.write(now, key, Some(written));
        }
    }

    /// Retires the origins beyond [`EARLIER_MAX`] on a node that never had peers. Otherwise, `publish` does.
    pub(crate) fn retire_earlier(&mut self, cluster: &mut Cluster, now: Time) {
        let origin = cluster.store.origin();
        if cluster.members.is_sole && std::mem::replace(&mut self.origin, origin) != origin {
            earlier_origins(cluster, now);
        }
    }

    /// Applies a node's stored list of origins. If this node's own list differs from what it wrote, as after
    /// the node was forgotten by mistake or restored from an old disk, the list is rewritten.
    pub(crate) fn list_stored(
        &mut self,
        cluster: &mut Cluster,
        freshness: &mut FreshnessTracker,
        node: NodeId,
        key: &[u8],
    ) {
        let held = cluster.store.get(key).map(NodeOrigins::decode);
        match held.and_then(Result::ok) {
            Some(NodeOrigins { found, former, .. }) => {
                freshness.found.insert(node, found);
                cluster.set_former_ids(node, former);
            }
            None => drop(freshness.found.remove(&node)),
        }
        if node == cluster.members.me {
            let written = cluster.store.get(key);
            self.is_lost |= written != self.written.as_deref();
        }
    }

    pub(crate) fn retirement_stored(
        &mut self,
        cluster: &mut Cluster,
        now: Time,
        node: NodeId,
        key: &[u8],
    ) {
        let held = cluster.store.get(key).map(NodeOrigins::decode);
        let Some(Ok(NodeOrigins { origins, .. })) = held else {
            self.gone.remove(&node);
            return;
        };
        self.gone.insert(node);
        cluster.forget_remembered(node);
        for origin in origins {
            cluster.retire(now, origin);
        }
    }

    /// Deletes each request from [`request_retirement`] once its origins have no writer and no entries.
    pub(crate) fn finish_retirements(&mut self, cluster: &mut Cluster, now: Time) {
        if self.gone.is_empty() || !cluster.is_first() {
            return;
        }
        let store = &cluster.store;
        let is_done = |node: &NodeId| {
            let held = store.get(&gone_key(*node)).map(NodeOrigins::decode);
            let closed = |held: NodeOrigins| held.origins.iter().all(|o| store.is_closed(*o));
            held.and_then(Result::ok).is_none_or(closed)
        };
        let done: Vec<NodeId> = self.gone.iter().copied().filter(is_done).collect();
        for node in done {
            self.gone.remove(&node);
            cluster.write(now, gone_key(node), None);
        }
    }
}

fn earlier_origins(cluster: &mut Cluster, now: Time) -> Vec<Origin> {
    let store = &cluster.store;
    let mut earlier = store.own_origins();
    earlier.retain(|(other, _)| Some(*other) != store.origin());
    // Retiring an origin rewrites all its entries, so keep the origins that have the most.
    earlier.sort_by_key(|(other, entries)| (std::cmp::Reverse(*entries), *other));
    for (surplus, _) in earlier.iter().skip(EARLIER_MAX) {
        cluster.retire(now, *surplus);
    }
    earlier.into_iter().map(|(other, _)| other).collect()
}

/// Deletes the store entries of this node's former IDs. If this node's name sorts first among the live nodes,
/// also removes the old ID of each member that now runs under a new ID.
pub(crate) fn delete_former_identities(cluster: &mut Cluster, now: Time) {
    if !cluster.members.is_ready() {
        return;
    }
    let former: Vec<NodeId> = cluster.members.former_ids().copied().collect();
    let keys = former
        .into_iter()
        .flat_map(|id| [origins_key(id), reading_key(id)]);
    let held = keys.filter(|key| cluster.store.get(key).is_some());
    for key in held.collect::<Vec<_>>() {
        cluster.write(now, key, None);
    }
    if cluster.is_first() {
        cluster.forget_the_succeeded(now);
    }
}

pub(crate) fn request_retirement(cluster: &mut Cluster, now: Time, node: NodeId) {
    let key = origins_key(node);
    let Some(origins) = cluster.store.get(&key).map(<[u8]>::to_vec) else {
        return;
    };
    cluster.write(now, gone_key(node), Some(origins));
    cluster.write(now, key, None);
    cluster.write(now, reading_key(node), None);
}
