//! The cluster-wide sections of the config file other than `targets`: lists of named items.
//!
//! Items are opaque bytes to this module. The agent encodes them and leaves out their secrets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::hash64;
use base::wire::{DecodeError, Reader, Writer};

pub const MAINTENANCE: &str = "maintenance";
/// The largest encoded section, in bytes.
pub const BYTES_MAX: usize = 16 << 20;

/// A sink, a maintenance window or a discovery source.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Item {
    /// The item's name. If several files have an item with this name, those are versions of the same item.
    pub name: Arc<str>,
    /// The item's encoded settings, including its name.
    pub content: Arc<[u8]>,
}

impl Item {
    /// Identifies this version of the item.
    #[must_use]
    pub fn id(&self) -> u64 {
        hash64(&self.content)
    }
}

/// A config section as it applies to the whole cluster, merged from the files of all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Section {
    /// The items of the current revision, followed by the items that exist only in nodes' config files. A
    /// file is ignored once a revision has replaced it.
    pub items: Vec<Item>,
    /// The versions of items that are in a node's file but not in `items`, and may yet take effect. A replaced
    /// file counts only if it has changed since the revision, as it does when a restart undoes an edit.
    pub pending: BTreeSet<Item>,
    /// The live nodes that apply this section, each with the ids of the items that it cannot use.
    pub nodes: BTreeMap<Arc<str>, BTreeSet<u64>>,
    /// The ids of the items that have an unset placeholder for a secret on a node whose file has them.
    pub lacking_secrets: BTreeSet<u64>,
    /// The names of the items that come from unrelated config files. Another node's file is unrelated if it
    /// is neither the same as this node's file nor a later version of it.
    pub unrelated: BTreeSet<Arc<str>>,
    /// Whether a revision has replaced this section of the node's own file.
    pub is_file_replaced: bool,
    /// Whether the config files of all members are known. If not, an item that is missing from `items` may
    /// still exist in an unknown file.
    pub is_complete: bool,
}

impl Section {
    /// The live nodes that can use an item.
    #[must_use]
    pub fn nodes_for(&self, item: &Item) -> Vec<Arc<str>> {
        let id = item.id();
        let able = self
            .nodes
            .iter()
            .filter(|(_, unusable)| !unusable.contains(&id));
        able.map(|(name, _)| Arc::clone(name)).collect()
    }
}

/// The effect of a reload on one section.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    pub added: Vec<Arc<str>>,
    /// Names of items whose settings have changed.
    pub changed: Vec<Arc<str>>,
    pub removed: Vec<Arc<str>>,
    /// Names of items that still differ between the cluster's config and this node's file.
    pub differing: Vec<Arc<str>>,
}

impl Changes {
    /// Lists the changes from `before` to `after`, and where `after` differs from this node's `file`.
    #[must_use]
    pub fn between(before: &[Item], after: &[Item], file: &[Item]) -> Self {
        let names = |items: &[Item]| -> BTreeSet<Arc<str>> {
            items.iter().map(|item| Arc::clone(&item.name)).collect()
        };
        let old = names(before);
        let new = names(after);
        let mut changes = Self {
            differing: differing(file, after).into_iter().collect(),
            ..Self::default()
        };
        for name in differing(before, after) {
            match (old.contains(&name), new.contains(&name)) {
                (false, _) => changes.added.push(name),
                (true, true) => changes.changed.push(name),
                (true, false) => changes.removed.push(name),
            }
        }
        changes
    }
}

fn differing(one: &[Item], other: &[Item]) -> BTreeSet<Arc<str>> {
    let [one, other] = [one, other].map(BTreeSet::from_iter);
    let items = one.symmetric_difference(&other);
    items.map(|item| Arc::clone(&item.name)).collect()
}

/// Encodes a section's items. The result does not depend on their order.
pub fn encode(items: &[Item]) -> Vec<u8> {
    let mut w = Writer::new();
    let items = BTreeSet::from_iter(items);
    w.number(items.len() as u64);
    for item in items {
        w.bytes(item.name.as_bytes());
        w.bytes(&item.content);
    }
    w.finish()
}

pub fn decode(bytes: &[u8]) -> Result<Vec<Item>, DecodeError> {
    let mut r = Reader::new(bytes);
    let mut items = Vec::new();
    for _ in 0..r.number()? {
        let name = r.text()?.into();
        let content = r.bytes()?.into();
        items.push(Item { name, content });
    }
    Ok(items)
}
