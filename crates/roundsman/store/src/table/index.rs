//! The hash index of the table, which maps each key to the first of its entries.
//!
//! The index uses open addressing with linear probing. Its length is a power of two, so a *mask*
//! reduces a hash to a position. Entries are identified by their `u32` index, and [`NONE`] marks an
//! empty bucket or the end of a key's list.

use base::hash64;

use super::{EMPTY_BUCKET, EntryId, NONE, Table};

impl Table {
    /// Removes an entry from its key's list, and the key from the index if the list becomes empty.
    pub(super) fn remove_from_index(&mut self, id: u32) {
        let (bucket_index, _) = self.find_bucket(&self.key(EntryId(id)).whole());
        let head = self.index[bucket_index].first;
        let next = self.entry(id).next;

        if head == id {
            self.index[bucket_index].first = next;
            if next == NONE {
                self.key_count -= 1;
                self.close_gap(bucket_index);
            }
        } else {
            // Find the entry before `id` in the key's list, and let it skip `id`.
            let mut before = head;
            while self.entry(before).next != id {
                before = self.entry(before).next;
            }
            self.entry_mut(before).next = next;
        }
    }

    /// Returns the position of the bucket for `key`, and the key's hash. The bucket is empty if the
    /// key is absent.
    pub(super) fn find_bucket(&self, key: &[u8]) -> (usize, u32) {
        let mask = self.index.len() - 1;
        let hash = u32::try_from(hash64(key) & u64::from(u32::MAX)).expect("32 bits");

        // Probe linearly. The index is never full, so the loop ends.
        let mut bucket_index = hash as usize & mask;
        loop {
            let bucket = self.index[bucket_index];
            let is_empty = bucket.first == NONE;
            if is_empty || (bucket.hash == hash && self.has_key(bucket.first, key)) {
                return (bucket_index, hash);
            }
            bucket_index = (bucket_index + 1) & mask;
        }
    }

    fn has_key(&self, id: u32, key: &[u8]) -> bool {
        self.entry(id).key().is(key)
    }

    /// Doubles the hash index, and inserts all occupied buckets again.
    pub(super) fn grow_index(&mut self) {
        let old = std::mem::take(&mut self.index);
        self.index = vec![EMPTY_BUCKET; old.len() * 2];
        let mask = self.index.len() - 1;
        for bucket in old.into_iter().filter(|bucket| bucket.first != NONE) {
            let mut bucket_index = bucket.hash as usize & mask;
            while self.index[bucket_index].first != NONE {
                bucket_index = (bucket_index + 1) & mask;
            }
            self.index[bucket_index] = bucket;
        }
    }

    /// Fills the emptied bucket `gap` by shifting later buckets back, so that linear probing can
    /// find them (Knuth, volume 3, algorithm R).
    fn close_gap(&mut self, mut gap: usize) {
        let mask = self.index.len() - 1;
        let mut bucket_index = gap;
        loop {
            bucket_index = (bucket_index + 1) & mask;
            let bucket = self.index[bucket_index];
            if bucket.first == NONE {
                return;
            }

            // A search for the bucket starts at its ideal position, and would stop at the gap if
            // the gap lies on its way. Distances wrap around the end of the index.
            let ideal = bucket.hash as usize & mask;
            let distance_from_ideal = bucket_index.wrapping_sub(ideal) & mask;
            let distance_from_gap = bucket_index.wrapping_sub(gap) & mask;
            if distance_from_gap <= distance_from_ideal {
                self.index[gap] = bucket;
                self.index[bucket_index] = EMPTY_BUCKET;
                gap = bucket_index;
            }
        }
    }
}
