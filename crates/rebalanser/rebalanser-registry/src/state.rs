//! The contents of a registry and the semantics of its operations.
//!
//! This module is pure. The in-memory backend, the embedded log and the simulator all use
//! [`State::apply`].

use std::collections::BTreeMap;
use std::ops::Bound;

use crate::{Change, Compare, Entry, Event, Key, Op, Reply, Revision};

/// All keys of a registry at one revision. A clone is a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "log", derive(serde::Serialize, serde::Deserialize))]
pub struct State {
    revision: Revision,
    entries: BTreeMap<Key, Entry>,
}

impl State {
    /// Creates an empty state at revision 0.
    pub const fn new() -> Self {
        Self {
            revision: Revision(0),
            entries: BTreeMap::new(),
        }
    }

    /// Returns the revision of the last applied write.
    pub const fn revision(&self) -> Revision {
        self.revision
    }

    /// Applies one operation, and returns its reply and events. `op` must have passed
    /// [`Op::check`].
    pub fn apply(&mut self, op: &Op) -> (Reply, Vec<Event>) {
        match op {
            Op::Read { prefix } => (self.read(prefix), Vec::new()),
            Op::Write { compares, .. } if !compares.iter().all(|c| self.holds(c)) => {
                let present = compares
                    .iter()
                    .map(|c| self.entries.get(c.key()).cloned())
                    .collect();
                (
                    Reply::Refused {
                        revision: self.revision,
                        present,
                    },
                    Vec::new(),
                )
            }
            Op::Write { changes, .. } => {
                let revision = Revision(self.revision.0 + 1);
                let events: Vec<Event> = changes
                    .iter()
                    .filter_map(|change| self.change(change, revision))
                    .collect();
                self.revision = events.last().map_or(self.revision, Event::revision);
                (Reply::Written(self.revision), events)
            }
        }
    }

    /// Returns the entries whose keys start with `prefix`, sorted by key.
    pub fn entries<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a Entry> {
        self.entries
            .range::<str, _>((Bound::Included(prefix), Bound::Unbounded))
            .map(|(_, entry)| entry)
            .take_while(move |entry| entry.key.starts_with(prefix))
    }

    #[cfg(feature = "log")]
    pub(crate) fn keys(&self) -> usize {
        self.entries.len()
    }

    fn read(&self, prefix: &str) -> Reply {
        Reply::Entries {
            revision: self.revision,
            entries: self.entries(prefix).cloned().collect(),
        }
    }

    fn holds(&self, compare: &Compare) -> bool {
        match compare {
            Compare::Absent(key) => !self.entries.contains_key(key),
            Compare::Unchanged(key, revision) => self
                .entries
                .get(key)
                .is_some_and(|entry| entry.revision == *revision),
        }
    }

    fn change(&mut self, change: &Change, revision: Revision) -> Option<Event> {
        match change {
            Change::Put(key, value) => {
                let entry = Entry {
                    key: key.clone(),
                    value: value.clone(),
                    revision,
                };
                self.entries.insert(key.clone(), entry.clone());
                Some(Event::Put(entry))
            }
            Change::Delete(key) => {
                let removed = self.entries.remove(key)?;
                Some(Event::Deleted {
                    key: removed.key,
                    revision,
                })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: &str, value: &str) -> Change {
        Change::Put(key.into(), value.as_bytes().into())
    }

    fn write(compares: &[Compare], changes: &[Change]) -> Op {
        Op::Write {
            compares: compares.to_vec(),
            changes: changes.to_vec(),
        }
    }

    #[test]
    fn a_write_whose_comparison_fails_changes_nothing_and_returns_the_current_entries() {
        let mut state = State::new();
        state.apply(&write(&[], &[put("a", "1")]));
        let before = state.clone();
        let absent = [Compare::Absent("b".into()), Compare::Absent("a".into())];
        let (reply, events) = state.apply(&write(&absent, &[put("b", "2")]));
        let Reply::Refused { revision, present } = reply else {
            panic!("{reply:?}")
        };
        assert_eq!((revision, events), (Revision(1), Vec::new()));
        assert_eq!(present[0], None);
        assert_eq!(*present[1].as_ref().unwrap().value, *b"1");
        assert_eq!(state, before);
    }

    #[test]
    fn a_key_that_was_removed_and_made_again_is_not_unchanged() {
        let mut state = State::new();
        state.apply(&write(&[], &[put("a", "1")]));
        state.apply(&write(&[], &[Change::Delete("a".into())]));
        state.apply(&write(&[], &[put("a", "1")]));
        let unchanged =
            |revision| write(&[Compare::Unchanged("a".into(), Revision(revision))], &[]);
        assert!(matches!(
            state.apply(&unchanged(1)).0,
            Reply::Refused { .. }
        ));
        assert!(matches!(
            state.apply(&unchanged(3)).0,
            Reply::Written(Revision(3))
        ));
    }

    #[test]
    fn a_read_gives_the_keys_that_begin_with_the_prefix_in_order() {
        let mut state = State::new();
        state.apply(&write(
            &[],
            &[put("b", ""), put("a/2", ""), put("a/1", ""), put("a", "")],
        ));
        let keys: Vec<&str> = state.entries("a/").map(|entry| &*entry.key).collect();
        assert_eq!(keys, ["a/1", "a/2"]);
        assert_eq!(state.entries("").count(), 4);
    }
}
