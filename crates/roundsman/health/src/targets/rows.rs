//! Rows by slot, in reference-counted, copy-on-write chunks.
//!
//! Once all changes in one of the node's chunks are on disk, the view shares it, so its rows are in memory
//! once.

use std::sync::Arc;

use base::Slot;

use super::row::Row;

/// With its reference counts, a chunk fills a block of 1,280 bytes. One more row would need the
/// allocator's next size, 1,536.
pub(crate) const CHUNK: usize = 31;

type Chunk = Arc<[Option<Row>; CHUNK]>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Rows {
    chunks: Vec<Chunk>,
}

pub(crate) const fn place(slot: Slot) -> (usize, usize) {
    (slot.index() / CHUNK, slot.index() % CHUNK)
}

/// Reserves capacity up to `slot`, plus an eighth, in a vector that is indexed by slot. Such a vector has one
/// element per target, so the usual doubling would waste too much memory.
pub(crate) fn grow_to<T>(entries: &mut Vec<T>, slot: Slot) {
    let needed = slot.index() + 1;
    if needed > entries.capacity() {
        let capacity = needed + (needed / 8).max(64);
        entries.reserve_exact(capacity - entries.len());
    }
}

impl Rows {
    pub(crate) fn get(&self, slot: Slot) -> Option<&Row> {
        let (chunk, at) = place(slot);
        self.chunks.get(chunk)?[at].as_ref()
    }

    pub(crate) const fn capacity(&self) -> usize {
        self.chunks.len() * CHUNK
    }

    pub(crate) fn set(&mut self, slot: Slot, row: Option<Row>) -> Option<Row> {
        let (chunk, at) = place(slot);
        self.grow_to(chunk);
        std::mem::replace(&mut Arc::make_mut(&mut self.chunks[chunk])[at], row)
    }

    /// Replaces a chunk with the same chunk of `from`, sharing its memory.
    pub(crate) fn take_chunk(&mut self, chunk: usize, from: &Self) {
        self.grow_to(chunk);
        self.chunks[chunk] = Arc::clone(&from.chunks[chunk]);
    }

    /// Whether `self` and `other` share this chunk's memory, or neither has the chunk.
    pub(crate) fn shares(&self, chunk: usize, other: &Self) -> bool {
        self.chunks.get(chunk).map(Arc::as_ptr) == other.chunks.get(chunk).map(Arc::as_ptr)
    }

    fn grow_to(&mut self, chunk: usize) {
        while self.chunks.len() <= chunk {
            self.chunks.push(Arc::new([const { None }; CHUNK]));
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Slot, &Row)> {
        let entries = self.chunks.iter().flat_map(|chunk| chunk.iter());
        let slots = (0..).map(Slot).zip(entries);
        slots.filter_map(|(slot, row)| Some((slot, row.as_ref()?)))
    }

    #[cfg(test)]
    pub(crate) fn shared_with(&self, other: &Self) -> usize {
        let both = self.chunks.iter().zip(&other.chunks);
        both.filter(|(mine, theirs)| Arc::ptr_eq(mine, theirs))
            .count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::targets::row::OpenRow;
    use crate::targets::testing::definition;
    use base::Wall;
    use model::Source;
    use model::Status;

    fn row(slot: u32, name: &str) -> Option<Row> {
        let origin = (Source::File, false);
        let status = Status::new(Wall(0));
        let row = OpenRow::new(Slot(slot), definition(name), origin, status, None);
        Some(row.row().clone())
    }

    #[test]
    fn a_row_stays_in_its_slot_until_it_is_removed() {
        let mut rows = Rows::default();
        assert_eq!(rows.get(Slot(99)), None);
        assert_eq!(rows.set(Slot(99), row(99, "b")), None);
        assert_eq!(rows.set(Slot(0), row(0, "a")), None);
        let names = |rows: &Rows| {
            let all = rows.iter().map(|(slot, row)| (slot.0, row.shared_name()));
            all.collect::<Vec<_>>()
        };
        assert_eq!(names(&rows), [(0, "a".into()), (99, "b".into())]);
        assert_eq!(rows.set(Slot(99), None), row(99, "b"));
        assert_eq!(names(&rows), [(0, "a".into())]);
    }

    #[test]
    fn two_sets_of_rows_share_a_chunk_until_a_row_in_that_chunk_changes() {
        let mut mine = Rows::default();
        let mut theirs = Rows::default();
        mine.set(Slot(0), row(0, "a"));
        mine.set(Slot(40), row(40, "b"));
        theirs.take_chunk(1, &mine);
        assert_eq!(
            (theirs.get(Slot(40)), theirs.get(Slot(0))),
            (mine.get(Slot(40)), None)
        );
        assert_eq!(theirs.shared_with(&mine), 1);
        mine.set(Slot(40), row(40, "c"));
        assert_eq!(theirs.get(Slot(40)).map(Row::name), Some("b"));
        assert_eq!(theirs.shared_with(&mine), 0);
    }
}
