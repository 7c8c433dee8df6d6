//! A node yields a target to the next in its order if it cannot probe it or keeps being outvoted.
//!
//! It records that in the store, and ownership on every node then skips it for that target.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Slot, Time};

use super::Node;
use crate::cluster::unable_key;

/// How long a target stays yielded, and the minimum if no other node can take it.
const YIELD: Duration = Duration::from_mins(10);
const YIELD_LEAST: Duration = Duration::from_secs(10);

/// Why a node leaves a target of its own to the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unable {
    /// No probe of it can be made here.
    CannotProbe,
    /// Only this node sees it fail.
    Outvoted,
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
        if !is_unable && *node == self.cluster.name {
            // A peer deletes the entry if this node is forgotten by mistake; allow yielding again.
            self.yielding.yielded.remove(target);
        }
        if let Some(entry) = self.catalogue.get(target, &self.rows) {
            let slot = entry.slot;
            let input = ownership::Input::Unable(slot, Arc::clone(node), is_unable);
            self.cluster.own_target(now, input);
        }
    }

    /// Re-applies a returning member's yields, which ownership dropped when the member left.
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
        let cannot = yielded.filter(|(_, (_, why))| *why == Unable::CannotProbe);
        let names: Vec<Arc<str>> = cannot.map(|(name, _)| Arc::clone(name)).collect();
        for name in names {
            self.try_again(&name);
        }
    }

    /// What was yielded for a time is taken back; sooner where nobody has it now, because all
    /// others have yielded it, too, or are gone.
    pub(super) fn yield_no_longer(&mut self) {
        let now = self.now;
        let is_over = |name: &Arc<str>, (since, why): (Time, Unable)| {
            let is_free = || {
                let entry = self.catalogue.get(name, &self.rows);
                let mut owners = entry.map(|entry| self.cluster.ownership.owners(entry.slot));
                owners
                    .as_mut()
                    .is_some_and(|owners| owners.next().is_none())
            };
            let span = now.since(since);
            span >= YIELD || why == Unable::Outvoted && span >= YIELD_LEAST && is_free()
        };
        let yielded = self.yielding.yielded.iter();
        let over = yielded.filter(|(name, what)| is_over(name, **what));
        let names: Vec<Arc<str>> = over.map(|(name, _)| Arc::clone(name)).collect();
        for name in names {
            self.yielding.yielded.remove(&name);
            let key = unable_key(&self.cluster.name, &name);
            self.cluster.write(now, key, None);
        }
    }
}
