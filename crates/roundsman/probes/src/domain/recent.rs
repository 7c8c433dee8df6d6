//! A bounded map that forgets the entries which have not been used recently.
//!
//! Its entries outlive their targets, so that a target which is edited, or moves to another node
//! and back, causes no further request.

use std::collections::HashMap;
use std::hash::Hash;
use std::mem;
use std::sync::{Arc, Mutex};

use net::lock;

/// Keeps at least the `N` entries that were used last, and at most twice as many.
pub(super) struct Recent<K, V, const N: usize>(Mutex<[HashMap<K, Arc<V>>; 2]>);

impl<K, V, const N: usize> Default for Recent<K, V, N> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Eq + Hash, V: Default, const N: usize> Recent<K, V, N> {
    /// The value for `key`, which is created if necessary.
    pub(super) fn get(&self, key: K) -> Arc<V> {
        let mut generations = lock(&self.0);
        let [young, old] = &mut *generations;
        if let Some(value) = young.get(&key) {
            return Arc::clone(value);
        }
        let value = old.remove(&key).unwrap_or_default();
        if young.len() >= N {
            *old = mem::take(young);
        }
        young.insert(key, Arc::clone(&value));
        value
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_in_use_stays_and_the_others_are_dropped() {
        let map = Recent::<u32, u8, 4>::default();
        let used = map.get(0);
        let unused = map.get(1);
        for key in 2..100 {
            map.get(key);
            assert!(Arc::ptr_eq(&used, &map.get(0)));
        }
        assert_eq!(Arc::strong_count(&unused), 1);
    }
}
