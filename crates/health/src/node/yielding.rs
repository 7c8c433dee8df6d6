//! A node yields a target to the next in its order if it cannot probe it or keeps being outvoted.
//!
//! It records that in the store, and ownership on every node then skips it for that target. Yielding
//! only distributes load: if every eligible node has yielded, the first still owns the target and the
//! others check it as active standbys, until one of them gets a conclusive result.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Slot, Time};
use ownership::Standing;

use super::{Defect, Node};
use crate::cluster::unable_key;

/// How long a target stays yielded while another node checks it.
const YIELD: Duration = Duration::from_mins(10);

/// Why a node leaves a target of its own to the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unable {
    /// No probe of it can be made here.
    CannotProbe,
    /// Only this node sees it fail.
    Outvoted,
    /// This process did not write the entry: it predates a lost disk, or a peer wrote it.
    Inherited,
}

/// Who can't probe what.
#[derive(Debug, Default)]
pub(super) struct Yielding {
    /// Who can't probe which target.
    pub(super) unable: BTreeMap<Arc<str>, BTreeSet<Arc<str>>>,
    /// Targets that this node has given to the next in order: since when, and why.
    yielded: BTreeMap<Arc<str>, (Time, Unable)>,
    /// How far the targets were looked through for those that older members can't probe.
    pub(super) spoken_for: usize,
}

impl Node {
    /// A node says that it can't probe a target, or that it can again.
    pub(super) fn unable_stored(&mut self, node: &Arc<str>, target: &Arc<str>, key: &[u8]) {
        let now = self.now;
        let is_unable = self.cluster.store.get(key).is_some();
        let nodes = self.yielding.unable.entry(Arc::clone(target)).or_default();
        if is_unable {
            nodes.insert(Arc::clone(node));
        } else {
            nodes.remove(node);
        }
        if nodes.is_empty() {
            self.yielding.unable.remove(target);
        }
        if *node == self.cluster.name {
            // Peers write and delete this node's entries too, so the store has the last word.
            let yielded = &mut self.yielding.yielded;
            if is_unable {
                let entry = yielded.entry(Arc::clone(target));
                entry.or_insert((now, Unable::Inherited));
            } else {
                yielded.remove(target);
            }
        }
        if let Some(entry) = self.catalogue.get(target, &self.rows) {
            let slot = entry.slot;
            let input = ownership::Input::Unable(slot, Arc::clone(node), is_unable);
            self.cluster.own_target(now, input);
        }
    }

    /// Re-applies a returning member's yields, which ownership dropped when the member left, and
    /// starts or stops retries, which depend on whether it is draining.
    pub(super) fn seated(&mut self, name: &Arc<str>) {
        let now = self.now;
        let concerned = self
            .yielding
            .unable
            .iter()
            .filter(|(_, nodes)| nodes.contains(name));
        let entries = concerned.filter_map(|(target, _)| self.catalogue.get(target, &self.rows));
        let slots: Vec<Slot> = entries.map(|entry| entry.slot).collect();
        for slot in slots {
            let unable = ownership::Input::Unable(slot, Arc::clone(name), true);
            self.cluster.own_target(now, unable);
        }
        let yielded = self.yielding.yielded.keys();
        let slots = yielded.filter_map(|target| Some(self.known(target)?.slot));
        for slot in slots.collect::<Vec<_>>() {
            if self.cluster.ownership.is_owner(slot, name) {
                self.update_role(slot, None);
            }
        }
    }

    /// Whether this node has yielded the target but cannot rely on its owner, who is unable too or
    /// is draining. A node that is still joining, or is isolated, counts as draining.
    pub(super) fn must_retry(&self, slot: Slot) -> bool {
        let is_draining = |owner: &ownership::Member| owner.standing == Standing::Draining;
        let yielded = &self.yielding.yielded;
        !yielded.is_empty()
            && yielded.contains_key(self.row(slot).name())
            && (self.staging.owned(slot).is_fallback
                || self
                    .cluster
                    .ownership
                    .owners(slot)
                    .next()
                    .is_some_and(is_draining))
            && !Defect::EveryNodeYields.is_in(self.config.defect)
    }

    /// Takes a yielded target back after a conclusive result. An outvoted node had such results all
    /// along, so it does this only if no other node checks the target.
    pub(super) fn end_yield_if_able(&mut self, slot: Slot) {
        if self.yielding.yielded.is_empty() || Defect::EveryNodeYields.is_in(self.config.defect) {
            return;
        }
        let name = self.row(slot).title();
        let why = self.yielding.yielded.get(&name).map(|(_, why)| *why);
        if why == Some(Unable::CannotProbe) || self.must_retry(slot) {
            self.try_again(&name);
        }
    }

    /// This node can't probe a target, or yields it because it alone sees it fail: the next in its
    /// order takes it.
    pub(super) fn say_unable(&mut self, slot: Slot, why: Unable) {
        let now = self.now;
        let name = self.row(slot).title();
        // Without peers there is no node to yield to.
        if self.quorum_of(slot).others() == 0 || self.yielding.yielded.contains_key(&name) {
            return;
        }
        let key = unable_key(&self.cluster.name, &name);
        self.yielding.yielded.insert(name, (now, why));
        self.cluster.write(now, key, Some(Vec::new()));
    }

    /// Takes a yielded target back, for example because its definition has changed.
    pub(super) fn try_again(&mut self, name: &str) {
        let now = self.now;
        if self.yielding.yielded.remove(name).is_some() {
            let key = unable_key(&self.cluster.name, name);
            self.cluster.write(now, key, None);
        }
    }

    /// Takes back the targets that could not be probed; a reload may have supplied what was
    /// missing.
    pub(super) fn try_all_again(&mut self) {
        let yielded = self.yielding.yielded.iter();
        let cannot = yielded.filter(|(_, (_, why))| *why != Unable::Outvoted);
        let names: Vec<Arc<str>> = cannot.map(|(name, _)| Arc::clone(name)).collect();
        for name in names {
            self.try_again(&name);
        }
    }

    /// Takes back the targets that were yielded [`YIELD`] ago.
    pub(super) fn expire_yields(&mut self) {
        let yielded = self.yielding.yielded.iter();
        let expired = yielded.filter(|(_, (since, _))| self.now.since(*since) >= YIELD);
        let names: Vec<Arc<str>> = expired.map(|(name, _)| Arc::clone(name)).collect();
        for name in names {
            self.try_again(&name);
        }
    }
}
