//! The visible state of a store, on which the invariants are checked.

use std::collections::BTreeMap;
use std::fmt::{self, Debug};

use base::{Origin, Version};
use store::{Store, Vector};

/// One entry under a key.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Held {
    pub key: Vec<u8>,
    /// The version of the write.
    pub dot: Version,
    /// `None` for a delete.
    pub value: Option<Vec<u8>>,
    /// The number of dots in its causal context.
    pub context: usize,
    /// The write that it re-issues, and how often that write has moved.
    pub copy_of: Option<(Version, u64)>,
}

impl Debug for Held {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = String::from_utf8_lossy(&self.key);
        let value = self.value.as_deref().map(String::from_utf8_lossy);
        let value = value.as_deref().unwrap_or("nothing");
        write!(f, "{key} = {value} by {}", self.dot)?;
        if self.context > 0 {
            write!(f, " over {} dots", self.context)?;
        }
        match self.copy_of {
            None => Ok(()),
            Some((dot, times)) => write!(f, ", a copy of {dot}, moved {times} times"),
        }
    }
}

/// The entries that a store holds, and the writes that it claims to have seen.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct View {
    /// The last write since the boot.
    pub last: Option<Version>,
    /// The entries, ordered by key and then by dot.
    pub held: Vec<Held>,
    /// For each origin, the sequence number up to which all writes have been seen.
    pub prefix: BTreeMap<Origin, u64>,
    /// Ranges beyond the prefix: origin, first, last.
    pub beyond: Vec<(Origin, u64, u64)>,
    /// Closed origins and their last numbers.
    pub retired: BTreeMap<Origin, u64>,
}

impl Debug for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let last = self.last.map(|last| last.to_string()).unwrap_or_default();
        write!(f, "writes {last}; holds {:?}; has seen", self.held)?;
        for (origin, seq) in &self.prefix {
            write!(f, " {origin}-{seq}")?;
        }
        for (origin, first, last) in &self.beyond {
            write!(f, " {origin}-{first}..{last}")?;
        }
        for (origin, seq) in &self.retired {
            write!(f, " closed {origin}-{seq}")?;
        }
        Ok(())
    }
}

impl View {
    #[must_use]
    pub fn of(store: &Store) -> Self {
        let mut view = Self::of_vector(&store.vector());
        view.last = store.version();
        view.held = store
            .iter()
            .map(|(key, held)| Held {
                key: key.to_vec(),
                dot: held.version,
                value: held.value.map(<[u8]>::to_vec),
                context: held.context,
                copy_of: held.copy_of,
            })
            .collect();
        view.held.sort();
        view
    }

    /// Returns the writes that a version vector claims, as a view without entries.
    pub(super) fn of_vector(vector: &Vector) -> Self {
        let mut view = Self::default();
        for (origin, all) in &vector.retired {
            view.retired.insert(*origin, all.prefix());
        }
        for (origin, seen) in &vector.seen {
            view.prefix.insert(*origin, seen.prefix());
        }
        for (origin, seen) in vector.seen.iter().chain(&vector.retired) {
            let beyond = seen.beyond().iter();
            view.beyond
                .extend(beyond.map(|&(first, last)| (*origin, first, last)));
        }
        view
    }

    /// Returns the value for a collapse write if the key has siblings: the put with the greatest
    /// dot, as a reader sees it, or `Some(None)` if all siblings are deletes.
    #[must_use]
    pub fn collapse(&self, key: &[u8]) -> Option<Option<Vec<u8>>> {
        let siblings = || self.held.iter().filter(|held| held.key == key);
        (siblings().count() > 1)
            .then(|| siblings().filter_map(|held| held.value.clone()).next_back())
    }
}
