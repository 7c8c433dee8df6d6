//! Values that targets with equal settings share. A value lives only as long as a target uses it.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, Weak};

use net::lock;

pub(crate) struct WeakMap<T>(Mutex<HashMap<String, Weak<T>>>);

impl<T> Default for WeakMap<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> WeakMap<T> {
    /// The value in use under `key`, or else a new one.
    pub(crate) fn get(&self, key: String, create: impl FnOnce() -> T) -> Arc<T> {
        let mut map = lock(&self.0);
        if let Some(value) = map.get(&key).and_then(Weak::upgrade) {
            return value;
        }
        // Removing unused keys only before the map grows takes constant time on average.
        if map.len() == map.capacity() {
            map.retain(|_, value| value.strong_count() > 0);
            let used = map.len();
            map.reserve(used);
        }
        let value = Arc::new(create());
        map.insert(key, Arc::downgrade(&value));
        value
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_in_use_are_shared_and_unused_keys_do_not_accumulate() {
        let map = WeakMap::default();
        let kept = map.get("kept".to_owned(), || 0);
        for n in 1..1_000 {
            assert_eq!(*map.get(n.to_string(), || n), n);
        }
        assert!(Arc::ptr_eq(&kept, &map.get("kept".to_owned(), || 1)));
        assert!(lock(&map.0).len() < 16);
    }
}
