//! The component that maps store origins to nodes.
//!
//! The store knows only origins, one per process lifetime. Each node therefore publishes:
//!
//! - The origins of its data directory. When the node is forgotten, this list becomes a request to
//!   all nodes to retire them (`docs/internals/store.md`).
//! - Its last status write under each earlier origin. A watermark names only the current origin, so
//!   receivers also wait for these writes.
//!
//! Does not know how an origin is closed, or what a watermark is.

use std::collections::{BTreeMap, BTreeSet};

use base::{NodeId, Origin, Version};

use crate::cluster::{Cluster, NodeOrigins, gone_key, origins_key, reading_key};
use crate::context::Context;

/// How many earlier origins of this node stay open. Beyond that the smallest are retired, and their
/// entries rewritten under the current origin.
const EARLIER_MAX: usize = 8;

/// See the module documentation.
#[derive(Debug, Default)]
pub(crate) struct Origins {
    /// The encoded entry as this process last wrote it.
    written: Option<Vec<u8>>,
    origin: Option<Origin>,
    /// Per earlier origin: this node's last status write, and whether that is published.
    found: BTreeMap<Origin, (u64, bool)>,
    /// The stored entry differs from `written` and must be rewritten.
    is_lost: bool,
    /// Forgotten nodes whose origins are not all closed yet.
    gone: BTreeSet<NodeId>,
}

impl Origins {
    /// Records a stored status if this node wrote it before a restart.
    pub(crate) fn status_stored(&mut self, cluster: &Cluster, by: &str, version: Version) {
        if *by == *cluster.name && cluster.store.origin() != Some(version.origin) {
            let (last, is_published) = self.found.entry(version.origin).or_default();
            if version.seq > *last {
                (*last, *is_published) = (version.seq, false);
            }
        }
    }

    /// Unpublished versions whose whole prefix is here. A version beyond a gap is held back: the
    /// gap may never be filled, and receivers would wait for ever.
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

    /// Publishes this node's origins after its first write, and its earlier statuses once it has
    /// caught up. Call it before publishing watermarks, so that they cover this write.
    pub(crate) fn publish(&mut self, cx: &mut Context<'_>, release: &str) {
        let now = cx.now;
        let store = &cx.cluster.store;
        let origin = store.origin();
        let due = self.due(store);
        let is_published = !self.is_lost && due.is_empty();
        if self.origin == origin && (is_published || !cx.cluster.is_ready()) {
            return;
        }
        let found = self.mark_published(due);
        (self.origin, self.is_lost) = (origin, false);
        let origins = origin.into_iter().chain(earlier_origins(cx)).collect();
        let former = cx.cluster.former_ids().copied().collect();
        let written = NodeOrigins {
            origins,
            found,
            former,
            release: release.into(),
        };
        let written = written.encode();
        let key = origins_key(cx.cluster.me);
        self.written = Some(written.clone());
        if cx.cluster.store.get(&key) != Some(&written) {
            cx.cluster.write(now, key, Some(written));
        }
    }

    /// Retires surplus origins on a sole node, which never publishes its origins.
    pub(crate) fn retire_earlier(&mut self, cx: &mut Context<'_>) {
        let origin = cx.cluster.store.origin();
        if cx.cluster.is_sole && std::mem::replace(&mut self.origin, origin) != origin {
            earlier_origins(cx);
        }
    }

    /// Applies a node's origin list. This node rewrites its own if it differs, as after being
    /// forgotten by mistake or restored from an old disk.
    pub(crate) fn list_stored(&mut self, cx: &mut Context<'_>, node: NodeId, key: &[u8]) {
        let held = cx.cluster.store.get(key).map(NodeOrigins::decode);
        match held.and_then(Result::ok) {
            Some(NodeOrigins { found, former, .. }) => {
                cx.cluster.found.insert(node, found);
                cx.cluster.gives_up(node, former);
            }
            None => drop(cx.cluster.found.remove(&node)),
        }
        if node == cx.cluster.me {
            let written = cx.cluster.store.get(key);
            self.is_lost |= written != self.written.as_deref();
        }
    }

    /// Retires the origins of a node that was forgotten.
    pub(crate) fn retirement_stored(&mut self, cx: &mut Context<'_>, node: NodeId, key: &[u8]) {
        let now = cx.now;
        let held = cx.cluster.store.get(key).map(NodeOrigins::decode);
        let Some(Ok(NodeOrigins { origins, .. })) = held else {
            self.gone.remove(&node);
            return;
        };
        self.gone.insert(node);
        cx.cluster.forget_remembered(node);
        for origin in origins {
            cx.cluster.retire(now, origin);
        }
    }

    /// Deletes a retirement request once all its origins are closed.
    pub(crate) fn finish_retirements(&mut self, cx: &mut Context<'_>) {
        let now = cx.now;
        if self.gone.is_empty() || !cx.cluster.is_first() {
            return;
        }
        let store = &cx.cluster.store;
        let is_done = |node: &NodeId| {
            let held = store.get(&gone_key(*node)).map(NodeOrigins::decode);
            let closed = |held: NodeOrigins| held.origins.iter().all(|o| store.is_closed(*o));
            held.and_then(Result::ok).is_none_or(closed)
        };
        let done: Vec<NodeId> = self.gone.iter().copied().filter(is_done).collect();
        for node in done {
            self.gone.remove(&node);
            cx.cluster.write(now, gone_key(node), None);
        }
    }
}

/// Returns the open earlier origins of this data directory, and retires those over the limit.
fn earlier_origins(cx: &mut Context<'_>) -> Vec<Origin> {
    let store = &cx.cluster.store;
    let mut earlier = store.own_origins();
    earlier.retain(|(other, _)| Some(*other) != store.origin());
    // Largest first: retiring the smallest origins rewrites the fewest entries.
    earlier.sort_by_key(|(other, entries)| (std::cmp::Reverse(*entries), *other));
    for (surplus, _) in earlier.iter().skip(EARLIER_MAX) {
        cx.cluster.retire(cx.now, *surplus);
    }
    earlier.into_iter().map(|(other, _)| other).collect()
}

/// Deletes the entries of this node's former identities; the first node also forgets such
/// members.
pub(crate) fn delete_former_identities(cx: &mut Context<'_>) {
    let now = cx.now;
    if !cx.cluster.is_ready() {
        return;
    }
    let former: Vec<NodeId> = cx.cluster.former_ids().copied().collect();
    let keys = former
        .into_iter()
        .flat_map(|id| [origins_key(id), reading_key(id)]);
    let held = keys.filter(|key| cx.cluster.store.get(key).is_some());
    for key in held.collect::<Vec<_>>() {
        cx.cluster.write(now, key, None);
    }
    if cx.cluster.is_first() {
        cx.cluster.forget_the_succeeded(now);
    }
}

/// Requests that all nodes retire the origins of `node`.
pub(crate) fn request_retirement(cx: &mut Context<'_>, node: NodeId) {
    let now = cx.now;
    let key = origins_key(node);
    let Some(origins) = cx.cluster.store.get(&key).map(<[u8]>::to_vec) else {
        return;
    };
    cx.cluster.write(now, gone_key(node), Some(origins));
    cx.cluster.write(now, key, None);
    cx.cluster.write(now, reading_key(node), None);
}
