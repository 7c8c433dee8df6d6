//! The entries, indexed by key and by origin.
//!
//! An entry costs 40 bytes besides its key and value (`content.rs`), plus 11 to 21 bytes in the hash index.
//! The entries of each key form a linked list. The entries of each origin form another, ordered by
//! sequence number, so finding what a peer lacks needs no full scan. This module does not know when an entry
//! is superseded.

mod content;
mod index;
#[cfg(test)]
mod tests;

use std::ops::Range;
use std::sync::Arc;

use crate::{Dot, Slot};
use content::{KeyRef, Layout, SeqAndInitial, Shape};

/// The entry index that marks the end of a list or an empty bucket.
const NONE: u32 = u32::MAX;

/// The index of an entry; reused after the entry is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct EntryId(u32);

impl EntryId {
    /// Returns the entry's position in the table, as used by [`Table::within`].
    pub(crate) const fn position(self) -> u32 {
        self.0
    }
}

/// An entry's index together with its dot. The table reuses indexes, so check with [`Table::holds`]
/// that the entry still exists before using a saved reference.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EntryRef {
    pub(crate) entry_id: EntryId,
    pub(crate) dot: Dot,
}

impl EntryRef {
    pub(crate) const fn new(entry_id: EntryId, dot: Dot) -> Self {
        Self { entry_id, dot }
    }
}

#[derive(Clone, Debug)]
struct Entry {
    seq_and_initial: SeqAndInitial,
    /// The key and the value, as `shape` describes them. Readers may share this buffer.
    bytes: Arc<[u8]>,
    shape: Shape,
    origin: Slot,
    /// The next entry under the same key, or the next one in the free list.
    next: u32,
    /// The neighbours in the origin's list.
    older: u32,
    newer: u32,
}

impl Entry {
    const fn seq(&self) -> u64 {
        self.seq_and_initial.seq()
    }

    fn is_in_use(&self) -> bool {
        self.shape != Shape::FREE
    }

    fn key(&self) -> KeyRef<'_> {
        let len = self.shape.key_len();
        match self.shape.layout() {
            Layout::Tombstone | Layout::KeyFirst => KeyRef::Whole(&self.bytes[..len]),
            Layout::KeyInside { offset } => KeyRef::Split {
                initial: self.seq_and_initial.initial(),
                rest: &self.bytes[usize::from(offset)..][..len - 1],
            },
        }
    }

    /// The offset of the value in `bytes`.
    fn value_start(&self) -> usize {
        match self.shape.layout() {
            Layout::Tombstone | Layout::KeyFirst => self.shape.key_len(),
            Layout::KeyInside { .. } => 0,
        }
    }
}

/// The ends and length of one origin's linked list of entries.
#[derive(Clone, Copy, Debug)]
struct List {
    oldest: u32,
    newest: u32,
    /// The entry that was inserted last, or a neighbour of it. The next insertion searches from
    /// here.
    hint: u32,
    len: u32,
}

const EMPTY_LIST: List = List {
    oldest: NONE,
    newest: NONE,
    hint: NONE,
    len: 0,
};

/// A bucket of the hash index. It stores the hash so that lookups and resizing do not read other
/// keys, each of which would be a cache miss.
#[derive(Clone, Copy, Debug)]
struct Bucket {
    /// The first entry under the key, or [`NONE`] if the bucket is empty.
    first: u32,
    hash: u32,
}

const EMPTY_BUCKET: Bucket = Bucket {
    first: NONE,
    hash: 0,
};

#[derive(Clone, Debug)]
pub(crate) struct Table {
    /// All entries, in blocks of [`BLOCK`].
    entries: Vec<Vec<Entry>>,
    /// The number of allocated entries, including free ones.
    allocated: u32,
    first_free: u32,
    /// The number of entries in use.
    len: usize,
    /// A hash table with open addressing, which maps each key to its first entry.
    index: Vec<Bucket>,
    /// The number of distinct keys, which is the number of occupied buckets.
    key_count: usize,
    /// Each origin's list of entries, by the origin's local index.
    lists: Vec<List>,
}

/// The number of entries per allocated block. Blocks avoid copying the whole table when it grows.
const BLOCK: u32 = 1 << 12;
/// The last block grows by this many entries at a time, so that a small table wastes little memory.
const GROWTH: usize = 1 << 9;

impl Table {
    pub(crate) fn new() -> Self {
        Self {
            entries: Vec::new(),
            allocated: 0,
            first_free: NONE,
            len: 0,
            index: vec![EMPTY_BUCKET; 16],
            key_count: 0,
            lists: Vec::new(),
        }
    }

    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    /// An entry's key, which may be stored in two slices.
    pub(crate) fn key(&self, id: EntryId) -> KeyRef<'_> {
        self.entry(id.0).key()
    }

    /// The value; `None` for a delete.
    pub(crate) fn value(&self, id: EntryId) -> Option<&[u8]> {
        let entry = self.entry(id.0);
        let is_tombstone = entry.shape.layout() == Layout::Tombstone;
        (!is_tombstone).then(|| &entry.bytes[entry.value_start()..])
    }

    /// Returns the buffer with an entry's value, and the offset of the value in it.
    pub(crate) fn share(&self, id: EntryId) -> (Arc<[u8]>, usize) {
        let entry = self.entry(id.0);
        (Arc::clone(&entry.bytes), entry.value_start())
    }

    /// The entry's origin and sequence number.
    pub(crate) fn dot(&self, id: EntryId) -> Dot {
        let entry = self.entry(id.0);
        Dot {
            slot: entry.origin,
            seq: entry.seq(),
        }
    }

    pub(crate) fn seq(&self, id: EntryId) -> u64 {
        self.entry(id.0).seq()
    }

    pub(crate) fn under(&self, key: &[u8]) -> impl Iterator<Item = EntryId> {
        let (bucket_index, _) = self.find_bucket(key);
        self.walk(self.index[bucket_index].first, |entry| entry.next)
    }

    /// Iterates over a linked list from the entry `first`. `link` selects an entry's successor.
    fn walk(&self, first: u32, link: impl Fn(&Entry) -> u32) -> impl Iterator<Item = EntryId> {
        let mut next = first;
        std::iter::from_fn(move || {
            if next == NONE {
                return None;
            }
            let current = next;
            next = link(self.entry(current));
            Some(EntryId(current))
        })
    }

    fn list(&self, origin: Slot) -> List {
        self.lists
            .get(usize::from(origin))
            .copied()
            .unwrap_or(EMPTY_LIST)
    }

    /// Whether `id` holds the write `dot`. Use this to validate a saved index, because the table
    /// reuses the indexes of removed entries.
    pub(crate) fn holds(&self, id: EntryId, dot: Dot) -> bool {
        let entry = self.entry(id.0);
        entry.is_in_use() && entry.origin == dot.slot && entry.seq() == dot.seq
    }

    /// Live entries of an origin, newest first.
    pub(crate) fn of_origin(&self, origin: Slot) -> impl Iterator<Item = EntryId> {
        self.walk(self.list(origin).newest, |entry| entry.older)
    }

    /// The entries of an origin with sequence number `first` or higher, oldest first. `hint` may
    /// name the first of them or one shortly after it, which shortens the search.
    pub(crate) fn since(
        &self,
        origin: Slot,
        first: u64,
        hint: Option<EntryId>,
    ) -> impl Iterator<Item = EntryId> {
        let start = self.oldest_since(origin, first, hint);
        self.walk(start, |entry| entry.newer)
    }

    /// The oldest entry of an origin with sequence number `first` or higher, or [`NONE`]. The
    /// search is short if `hint` names that entry or one shortly after it.
    fn oldest_since(&self, origin: Slot, first: u64, hint: Option<EntryId>) -> u32 {
        let list = self.list(origin);
        let is_wanted = |id: u32| id != NONE && self.entry(id).seq() >= first;

        // The hinted entry may have been removed, or reused for another origin.
        let is_of_origin =
            |&id: &u32| self.entry(id).is_in_use() && self.entry(id).origin == origin;
        let hint = hint.map(EntryId::position).filter(is_of_origin);

        // Start at the oldest of these entries that is wanted.
        let shortcuts = [list.oldest, hint.unwrap_or(NONE), list.newest];
        let Some(mut id) = shortcuts.into_iter().find(|&id| is_wanted(id)) else {
            return NONE;
        };

        while is_wanted(self.entry(id).older) {
            id = self.entry(id).older;
        }
        id
    }

    /// How many live entries an origin has.
    pub(crate) fn count_of(&self, origin: Slot) -> usize {
        self.list(origin).len as usize
    }

    /// All entries, in arbitrary order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = EntryId> {
        self.within(0..self.end())
    }

    /// The position after the last entry.
    pub(crate) const fn end(&self) -> u32 {
        self.allocated
    }

    /// The entries at these positions. An entry keeps its position until it is removed.
    pub(crate) fn within(&self, positions: Range<u32>) -> impl Iterator<Item = EntryId> {
        positions
            .filter(|&id| self.entry(id).is_in_use())
            .map(EntryId)
    }

    /// Inserts an entry into the lists of its key and of its origin, and returns its index. A
    /// `value` of `None` is a tombstone. The entry's dot must not be in the table yet.
    pub(crate) fn insert(
        &mut self,
        origin: Slot,
        seq: u64,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> EntryId {
        // Keep the index at most three quarters full.
        if (self.key_count + 1) * 4 > self.index.len() * 3 {
            self.grow_index();
        }

        let (bytes, layout) = content::pack(key, value);

        // The new entry becomes the head of its key's list.
        let (bucket_index, hash) = self.find_bucket(key);
        let next = self.index[bucket_index].first;
        let id = self.allocate(Entry {
            seq_and_initial: SeqAndInitial::new(seq, key),
            bytes,
            shape: Shape::new(key.len(), layout),
            origin,
            next,
            older: NONE,
            newer: NONE,
        });

        let is_new_key = next == NONE;
        if is_new_key {
            self.key_count += 1;
        }
        self.index[bucket_index] = Bucket { first: id, hash };
        self.len += 1;
        self.link_to_origin(id);
        EntryId(id)
    }

    pub(crate) fn remove(&mut self, id: EntryId) {
        self.unlink_from_origin(id.0);
        self.remove_from_index(id.0);
        self.release(id.0);
        self.len -= 1;
    }

    /// Frees an entry's bytes, and adds the entry to the free list.
    fn release(&mut self, id: u32) {
        let next_free = self.first_free;
        let entry = self.entry_mut(id);
        entry.bytes = Arc::default();
        entry.shape = Shape::FREE;
        entry.next = next_free;
        self.first_free = id;
    }

    fn entry(&self, id: u32) -> &Entry {
        &self.entries[(id / BLOCK) as usize][(id % BLOCK) as usize]
    }

    fn entry_mut(&mut self, id: u32) -> &mut Entry {
        &mut self.entries[(id / BLOCK) as usize][(id % BLOCK) as usize]
    }

    /// Stores an entry in a free position, or else at the end, and returns that position.
    fn allocate(&mut self, entry: Entry) -> u32 {
        if self.first_free != NONE {
            // Free entries form a list through their `next` fields.
            let id = self.first_free;
            self.first_free = self.entry(id).next;
            *self.entry_mut(id) = entry;
            return id;
        }

        let id = self.allocated;
        assert!(id < NONE, "four billion entries");
        let starts_block = id.is_multiple_of(BLOCK);
        if starts_block {
            self.entries.push(Vec::new());
        }

        let last = self.entries.last_mut().expect("a block was just made");
        if last.len() == last.capacity() {
            last.reserve_exact(GROWTH);
        }
        last.push(entry);
        self.allocated += 1;
        id
    }

    /// Inserts an entry into its origin's list, which is ordered by sequence number.
    fn link_to_origin(&mut self, id: u32) {
        let seq = self.entry(id).seq();
        let origin = usize::from(self.entry(id).origin);
        if self.lists.len() <= origin {
            self.lists.resize(origin + 1, EMPTY_LIST);
        }

        let list = self.lists[origin];
        let older = self.predecessor(list, seq);
        let newer = if older == NONE {
            list.oldest
        } else {
            self.entry(older).newer
        };

        // Put the entry between its two neighbours. Without a neighbour, it ends the list.
        self.entry_mut(id).older = older;
        self.entry_mut(id).newer = newer;
        if older == NONE {
            self.lists[origin].oldest = id;
        } else {
            self.entry_mut(older).newer = id;
        }
        if newer == NONE {
            self.lists[origin].newest = id;
        } else {
            self.entry_mut(newer).older = id;
        }

        self.lists[origin].hint = id;
        self.lists[origin].len += 1;
    }

    /// The entry of `list` with the highest sequence number below `seq`, or [`NONE`].
    fn predecessor(&self, list: List, seq: u64) -> u32 {
        // Search from the last insertion point, unless the entry belongs at the end.
        let is_newest = list.newest != NONE && self.entry(list.newest).seq() < seq;
        let mut id = if is_newest || list.hint == NONE {
            list.newest
        } else {
            list.hint
        };

        // Walk back past the higher numbers, and then forward past the lower ones.
        while id != NONE && self.entry(id).seq() > seq {
            id = self.entry(id).older;
        }
        while id != NONE {
            let newer = self.entry(id).newer;
            if newer == NONE || self.entry(newer).seq() > seq {
                break;
            }
            id = newer;
        }
        id
    }

    fn unlink_from_origin(&mut self, id: u32) {
        let Entry {
            origin,
            older,
            newer,
            ..
        } = *self.entry(id);
        // Link the entry's neighbours to each other.
        if older != NONE {
            self.entry_mut(older).newer = newer;
        }
        if newer != NONE {
            self.entry_mut(newer).older = older;
        }

        // Wherever the list itself refers to the entry, a neighbour takes its place.
        let list = &mut self.lists[usize::from(origin)];
        if list.oldest == id {
            list.oldest = newer;
        }
        if list.newest == id {
            list.newest = older;
        }
        if list.hint == id {
            list.hint = if older != NONE { older } else { newer };
        }
        list.len -= 1;
    }
}
