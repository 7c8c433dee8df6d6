//! Reads maps in the order of their keys.
//!
//! The search for due alerts walks through one map that is keyed by target, and looks up each key
//! in another. In a mass outage, both have nearly the same keys, so stepping through them side by
//! side is cheaper than a search for each key.

use std::collections::BTreeMap;
use std::collections::btree_map::Range;
use std::iter::Peekable;
use std::ops::Bound::{self, Excluded, Included, Unbounded};
use std::sync::Arc;

/// The range of the keys after `last`, or of all keys if `last` is `None`.
pub(in crate::alerts) fn after_key(last: Option<&str>) -> (Bound<&str>, Bound<&str>) {
    (last.map_or(Unbounded, Excluded), Unbounded)
}

/// Looks up keys in ascending order. In a mass outage, the wanted entry is usually the next one, which
/// saves a search of the map.
pub(in crate::alerts) struct Cursor<'a, T> {
    map: &'a BTreeMap<Arc<str>, T>,
    rest: Peekable<Range<'a, Arc<str>, T>>,
}

impl<'a, T> Cursor<'a, T> {
    pub(in crate::alerts) fn new(map: &'a BTreeMap<Arc<str>, T>) -> Self {
        let rest = map.range::<str, _>(..).peekable();
        Self { map, rest }
    }

    /// The value of `key`, which must be greater than the key of the previous call.
    pub(in crate::alerts) fn get(&mut self, key: &str) -> Option<&'a T> {
        let (next_key, _) = self.rest.peek()?;
        if ***next_key < *key {
            self.seek(key);
        }
        self.next_if(key)
    }

    /// The value of any key. Unlike [`Self::get`], this searches the map for each key that is missing.
    pub(in crate::alerts) fn find(&mut self, key: &str) -> Option<&'a T> {
        self.next_if(key).or_else(|| {
            self.seek(key);
            self.next_if(key)
        })
    }

    fn seek(&mut self, key: &str) {
        let rest = self.map.range::<str, _>((Included(key), Unbounded));
        self.rest = rest.peekable();
    }

    fn next_if(&mut self, key: &str) -> Option<&'a T> {
        let (_, value) = self.rest.next_if(|(next_key, _)| ***next_key == *key)?;
        Some(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_finds_the_same_values_as_a_search() {
        let subset = |bits: u8| (0..6).filter(move |it| bits >> it & 1 == 1);
        for stored in 0..64 {
            let map = BTreeMap::from_iter(subset(stored).map(|it: u8| (it.to_string().into(), it)));
            for wanted in 0..64 {
                let mut cursor = Cursor::new(&map);
                for key in subset(wanted).map(|it| it.to_string()) {
                    assert_eq!(cursor.get(&key), map.get(&*key), "{stored:b}, {wanted:b}");
                }
                for key in subset(wanted)
                    .chain(subset(wanted))
                    .map(|it| it.to_string())
                {
                    assert_eq!(cursor.find(&key), map.get(&*key), "{stored:b}, {wanted:b}");
                }
            }
        }
    }
}
