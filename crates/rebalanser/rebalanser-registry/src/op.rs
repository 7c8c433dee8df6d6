//! Registry requests, responses and events.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::Refusal;

/// A key, with `/` between its segments. Encode user-supplied names before you use them in a key.
pub type Key = Arc<str>;

/// The value of a key.
pub type Value = Arc<[u8]>;

/// The position of a write in the registry's total order. Revisions increase strictly, but may have
/// gaps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(
    any(feature = "log", feature = "zookeeper"),
    derive(serde::Serialize, serde::Deserialize)
)]
pub struct Revision(pub u64);

/// A key with its value and revision.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(
    any(feature = "log", feature = "zookeeper"),
    derive(serde::Serialize, serde::Deserialize)
)]
pub struct Entry {
    /// The key.
    pub key: Key,
    /// The current value.
    pub value: Value,
    /// The revision of the key's last write.
    pub revision: Revision,
}

/// A condition that must hold for a write to be applied.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(
    any(feature = "log", feature = "zookeeper"),
    derive(serde::Serialize, serde::Deserialize)
)]
pub enum Compare {
    /// The key does not exist.
    Absent(Key),
    /// The key's last write has this revision.
    Unchanged(Key, Revision),
}

/// A change to one key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(
    any(feature = "log", feature = "zookeeper"),
    derive(serde::Serialize, serde::Deserialize)
)]
pub enum Change {
    /// Creates the key or replaces its value.
    Put(Key, Value),
    /// Deletes the key. Deleting a missing key succeeds and produces no event.
    Delete(Key),
}

/// A registry request.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(
    any(feature = "log", feature = "zookeeper"),
    derive(serde::Serialize, serde::Deserialize)
)]
pub enum Op {
    /// Applies all changes atomically if every comparison holds, and otherwise applies none.
    Write {
        /// The conditions of the write.
        compares: Vec<Compare>,
        /// The changes to apply. Each key may appear only once.
        changes: Vec<Change>,
    },
    /// Reads all entries whose keys start with a prefix, at a single revision.
    Read {
        /// The key prefix.
        prefix: Key,
    },
}

/// The response to an [`Op`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(
    any(feature = "log", feature = "zookeeper"),
    derive(serde::Serialize, serde::Deserialize)
)]
pub enum Reply {
    /// All changes were applied at this revision. If the write changed nothing, this is the latest
    /// revision.
    Written(Revision),
    /// A comparison failed, and nothing was changed.
    Refused {
        /// The registry's revision at the time of the comparison.
        revision: Revision,
        /// The current entry of each compared key, in the order of the comparisons.
        present: Vec<Option<Entry>>,
    },
    /// The result of a read.
    Entries {
        /// The revision of the read. A watch that starts after it misses no event.
        revision: Revision,
        /// The matching entries, sorted by key.
        entries: Vec<Entry>,
    },
}

/// A change that has been applied.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(
    any(feature = "log", feature = "zookeeper"),
    derive(serde::Serialize, serde::Deserialize)
)]
pub enum Event {
    /// A key was created or updated.
    Put(Entry),
    /// A key was deleted.
    Deleted {
        /// The deleted key.
        key: Key,
        /// The revision of the deletion.
        revision: Revision,
    },
}

impl Compare {
    /// Returns the key that is compared.
    pub const fn key(&self) -> &Key {
        match self {
            Self::Absent(key) | Self::Unchanged(key, _) => key,
        }
    }
}

impl Change {
    /// Returns the key that is changed.
    pub const fn key(&self) -> &Key {
        match self {
            Self::Put(key, _) | Self::Delete(key) => key,
        }
    }

    fn size(&self) -> usize {
        match self {
            Self::Put(key, value) => key.len() + value.len(),
            Self::Delete(key) => key.len(),
        }
    }
}

impl Event {
    /// Returns the key that changed.
    pub const fn key(&self) -> &Key {
        match self {
            Self::Put(entry) => &entry.key,
            Self::Deleted { key, .. } => key,
        }
    }

    /// Returns the revision of the write. All events of one write have the same revision.
    pub const fn revision(&self) -> Revision {
        match self {
            Self::Put(entry) => entry.revision,
            Self::Deleted { revision, .. } => *revision,
        }
    }
}

impl Op {
    /// The maximum number of comparisons, and of changes, in one write. This is etcd's default
    /// limit.
    pub const MAX_CHANGES: usize = 128;
    /// The maximum total size of the keys and values in one write. The limit comes from ZooKeeper,
    /// where each change is stored twice.
    pub const MAX_BYTES: usize = 400 * 1024;

    /// Validates the request against the limits that all backends share. Every backend calls this
    /// before it sends a request.
    pub fn check(&self) -> Result<(), Refusal> {
        let Self::Write { compares, changes } = self else {
            return Ok(());
        };

        let most = compares.len().max(changes.len());
        if most > Self::MAX_CHANGES {
            return Err(Refusal::Invalid(format!(
                "too many keys in one write: {most} (limit: {}); split the write",
                Self::MAX_CHANGES
            )));
        }

        let compared = compares.iter().map(|compare| compare.key().len());
        let bytes: usize = changes.iter().map(Change::size).chain(compared).sum();
        if bytes > Self::MAX_BYTES {
            return Err(Refusal::Invalid(format!(
                "the write is too large: {bytes} bytes (limit: {}); split the write",
                Self::MAX_BYTES
            )));
        }

        let mut seen = BTreeSet::new();
        for key in changes.iter().map(Change::key) {
            if !seen.insert(key) {
                return Err(Refusal::Invalid(format!(
                    "{key} is changed twice in one write"
                )));
            }
        }

        let mut keys = seen.into_iter().chain(compares.iter().map(Compare::key));
        if keys.any(|key| key.is_empty()) {
            return Err(Refusal::Invalid("a key is empty".to_owned()));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(keys: impl IntoIterator<Item = String>, bytes: usize) -> Op {
        let value: Value = vec![0; bytes].into();
        let put = |key: String| Change::Put(key.into(), value.clone());
        Op::Write {
            compares: Vec::new(),
            changes: keys.into_iter().map(put).collect(),
        }
    }

    #[test]
    fn a_write_beyond_the_limits_of_any_backend_is_refused_by_all() {
        let numbered = |count: usize| (0..count).map(|n| n.to_string());
        assert_eq!(put(numbered(128), 1).check(), Ok(()));
        for (bad, why) in [
            (put(numbered(129), 1), "in one write: 129 (limit: 128)"),
            (put(numbered(100), 5000), "bytes (limit: 409600)"),
            (
                put(["a".to_owned(), "a".to_owned()], 1),
                "a is changed twice",
            ),
            (put([String::new()], 1), "a key is empty"),
        ] {
            let error = bad.check().unwrap_err().to_string();
            assert!(error.contains(why), "{error}");
        }
    }
}
