//! Tracks this node's writes to the store that are not on disk yet.
//!
//! A component applies its own write at once, but the store returns an older value until the write is
//! durable. Applying that value would undo the write.

use std::collections::BTreeMap;

use base::Version;

/// The version of this node's latest write to each key, until that write is on disk.
#[derive(Debug)]
pub(crate) struct PendingWrites<K>(BTreeMap<K, Version>);

impl<K> Default for PendingWrites<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord> PendingWrites<K> {
    pub(crate) fn insert(&mut self, key: K, version: Version) {
        self.0.insert(key, version);
    }

    pub(crate) fn contains(&self, key: &K) -> bool {
        self.0.contains_key(key)
    }

    /// Returns whether the values in `stored` are safe to apply. They are safe if no local write of `key` is
    /// pending, or if `stored` includes that write, which is then no longer pending.
    pub(crate) fn settle(&mut self, key: &K, stored: &[store::Held<'_>]) -> bool {
        let is_stored = |version: &Version| stored.iter().any(|it| it.version == *version);
        let is_settled = self.0.get(key).is_none_or(is_stored);
        if is_settled {
            self.0.remove(key);
        }
        is_settled
    }
}
