//! Maps store origins to nodes.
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

use super::Node;
use crate::cluster::{NodeOrigins, gone_key, origins_key, reading_key, unable_key};

/// How many earlier origins of this node stay open. Beyond that the smallest are retired, and their
/// entries rewritten under the current origin.
const EARLIER_MAX: usize = 8;

/// What this node has published about its origins, and what it still has to.
#[derive(Debug, Default)]
pub(super) struct Origins {
    /// The encoded entry as this process last wrote it.
    said: Option<Vec<u8>>,
    origin: Option<Origin>,
    /// Per earlier origin: this node's last status write, and whether that is published.
    found: BTreeMap<Origin, (u64, bool)>,
    /// The stored entry differs from `said` and must be rewritten.
    is_lost: bool,
    /// Forgotten nodes whose origins are not all closed yet.
    gone: BTreeSet<NodeId>,
}

impl Origins {
    /// Records a status of this node that is stored under an origin other than the current one.
    pub(super) fn found(&mut self, version: Version) {
        let (last, is_told) = self.found.entry(version.origin).or_default();
        if version.seq > *last {
            (*last, *is_told) = (version.seq, false);
        }
    }

    /// Unpublished versions whose whole prefix is here. A version beyond a gap is held back: the
    /// gap may never be filled, and receivers would wait for ever.
    fn due(&self, store: &store::Store) -> Vec<Version> {
        let untold = self.found.iter().filter(|(_, (_, is_told))| !is_told);
        let untold = untold.map(|(&origin, &(seq, _))| Version { origin, seq });
        untold.filter(|found| store.has_all_up_to(*found)).collect()
    }

    fn tell(&mut self, due: Vec<Version>) -> Vec<Version> {
        for found in due {
            self.found.insert(found.origin, (found.seq, true));
        }
        let told = self.found.iter().filter(|(_, (_, is_told))| *is_told);
        told.map(|(&origin, &(seq, _))| Version { origin, seq })
            .collect()
    }
}

impl Node {
    /// Records a stored status if this node wrote it before a restart.
    pub(super) fn note_found(&mut self, by: &str, version: Version) {
        let cluster = &self.cluster;
        if *by == *cluster.name && cluster.store.origin() != Some(version.origin) {
            self.origins.found(version);
        }
    }

    /// Publishes this node's origins after its first write, and its earlier statuses once it has
    /// caught up. Call it before publishing watermarks, so that they cover this write.
    pub(super) fn publish_origins(&mut self) {
        let now = self.now;
        let store = &self.cluster.store;
        let origin = store.origin();
        let due = self.origins.due(store);
        let has_told = !self.origins.is_lost && due.is_empty();
        if self.origins.origin == origin && (has_told || !self.cluster.is_ready()) {
            return;
        }
        let found = self.origins.tell(due);
        (self.origins.origin, self.origins.is_lost) = (origin, false);
        let origins = origin.into_iter().chain(self.earlier_origins()).collect();
        let former = self.cluster.former_ids().copied().collect();
        let said = NodeOrigins {
            origins,
            found,
            former,
        };
        let said = said.encode();
        let key = origins_key(self.cluster.me);
        self.origins.said = Some(said.clone());
        if self.cluster.store.get(&key) != Some(&said) {
            self.cluster.write(now, key, Some(said));
        }
    }

    /// Returns the open earlier origins of this data directory, and retires those over the limit.
    fn earlier_origins(&mut self) -> Vec<Origin> {
        let store = &self.cluster.store;
        let mut earlier = store.own_origins();
        earlier.retain(|(other, _)| Some(*other) != store.origin());
        // Largest first: retiring the smallest origins rewrites the fewest entries.
        earlier.sort_by_key(|(other, entries)| (std::cmp::Reverse(*entries), *other));
        for (surplus, _) in earlier.iter().skip(EARLIER_MAX) {
            self.cluster.retire(self.now, *surplus);
        }
        earlier.into_iter().map(|(other, _)| other).collect()
    }

    /// Retires surplus origins on a sole node, which never publishes its origins.
    pub(super) fn retire_earlier_origins(&mut self) {
        let origin = self.cluster.store.origin();
        if self.cluster.is_sole && std::mem::replace(&mut self.origins.origin, origin) != origin {
            self.earlier_origins();
        }
    }

    /// Deletes the entries of this node's former identities; the first node also forgets such
    /// members.
    pub(super) fn delete_former_identities(&mut self) {
        let now = self.now;
        if !self.cluster.is_ready() {
            return;
        }
        let former: Vec<NodeId> = self.cluster.former_ids().copied().collect();
        let keys = former
            .into_iter()
            .flat_map(|id| [origins_key(id), reading_key(id)]);
        let held = keys.filter(|key| self.cluster.store.get(key).is_some());
        for key in held.collect::<Vec<_>>() {
            self.cluster.write(now, key, None);
        }
        if self.cluster.is_first() {
            self.cluster.forget_the_succeeded(now);
        }
    }

    /// Applies a node's origin list. This node rewrites its own if it differs, as after being
    /// forgotten by mistake or restored from an old disk.
    pub(super) fn origins_stored(&mut self, node: NodeId, key: &[u8]) {
        let held = self.cluster.store.get(key).map(NodeOrigins::decode);
        match held.and_then(Result::ok) {
            Some(NodeOrigins { found, former, .. }) => {
                self.cluster.found.insert(node, found);
                self.cluster.gives_up(node, former);
            }
            None => drop(self.cluster.found.remove(&node)),
        }
        if node == self.cluster.me {
            let said = self.cluster.store.get(key);
            self.origins.is_lost |= said != self.origins.said.as_deref();
        }
    }

    /// A member was forgotten, by an operator or by timeout. The first node by name cleans up.
    pub(super) fn forgotten(&mut self, node: NodeId, name: &str) {
        if self.cluster.is_first() {
            self.request_retirement(node);
            self.delete_yields_of(name);
        }
    }

    /// Deletes the entries with which a forgotten node yielded targets or reported faults.
    pub(super) fn delete_yields_of(&mut self, name: &str) {
        let now = self.now;
        if self.cluster.knows(name) {
            // The entries are keyed by name, and another member still has this one.
            return;
        }
        self.incidents(|it, cx| it.delete_faults_of(cx, name));
        let yielded = self.verdicts.yields().targets(name);
        let keys: Vec<Vec<u8>> = yielded.map(|target| unable_key(name, target)).collect();
        for key in keys {
            self.cluster.write(now, key, None);
        }
    }

    /// Asks all nodes to retire the origins of `node`.
    pub(super) fn request_retirement(&mut self, node: NodeId) {
        let now = self.now;
        let key = origins_key(node);
        let Some(origins) = self.cluster.store.get(&key).map(<[u8]>::to_vec) else {
            return;
        };
        self.cluster.write(now, gone_key(node), Some(origins));
        self.cluster.write(now, key, None);
        self.cluster.write(now, reading_key(node), None);
    }

    /// A node is gone for good: what it wrote under is retired here, too.
    pub(super) fn gone_stored(&mut self, node: NodeId, key: &[u8]) {
        let now = self.now;
        let held = self.cluster.store.get(key).map(NodeOrigins::decode);
        let Some(Ok(NodeOrigins { origins, .. })) = held else {
            self.origins.gone.remove(&node);
            return;
        };
        self.origins.gone.insert(node);
        self.cluster.forget_remembered(node);
        for origin in origins {
            self.cluster.retire(now, origin);
        }
    }

    /// Deletes a retirement request once all its origins are closed.
    pub(super) fn finish_retirements(&mut self) {
        let now = self.now;
        if self.origins.gone.is_empty() || !self.cluster.is_first() {
            return;
        }
        let store = &self.cluster.store;
        let is_done = |node: &NodeId| {
            let held = store.get(&gone_key(*node)).map(NodeOrigins::decode);
            let closed = |held: NodeOrigins| held.origins.iter().all(|o| store.is_closed(*o));
            held.and_then(Result::ok).is_none_or(closed)
        };
        let done: Vec<NodeId> = self.origins.gone.iter().copied().filter(is_done).collect();
        for node in done {
            self.origins.gone.remove(&node);
            self.cluster.write(now, gone_key(node), None);
        }
    }
}
