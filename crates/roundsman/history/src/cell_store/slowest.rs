//! Stores the slowest check of each target and hour.
//!
//! The checks have blocks of their own, in which a target's entry holds two consecutive hours, a *pair*.

use super::{CellStore, Location, SPARE, period_to_evict};
use crate::block::Key;
use crate::slowest::{BYTES, Slowest};
use crate::{Cell, Resolution, Slice};

/// The number of blocks that a group keeps. They span as many hours as its cells, so that both are replaced
/// at the same time, and blocks that share a disk page keep sharing it.
const PAIRS_KEPT: usize = (Resolution::Hours.count() as usize + SPARE) / 2;

impl Slowest {
    fn read(entry: &[u8; 2 * BYTES], hour: u32) -> Self {
        Self(entry.as_chunks().0[hour as usize % 2])
    }

    pub(crate) fn write(self, entry: &mut [u8; 2 * BYTES], hour: u32) {
        entry.as_chunks_mut().0[hour as usize % 2] = self.0;
    }
}

impl CellStore {
    /// Like [`Self::cells`], but each cell of an hour or less has the slowest check of its hour.
    pub(crate) fn cells_with_slowest(
        &mut self,
        location: Location,
        slice: Slice,
        in_progress: Option<(u32, Cell)>,
    ) -> Vec<(u32, Cell)> {
        let (resolution, ..) = slice;
        let mut cells = self.cells(location, slice, in_progress);

        for (period, cell) in &mut cells {
            if let Some(hour) = resolution.hour_of(*period) {
                let entry = self.entry(Key::slowest(location.0, hour), location);
                cell.slowest = Slowest::read(&entry, hour);
            }
        }
        cells
    }

    /// Stores a check if it is slower than the stored one, and returns whether it did.
    pub(crate) fn put_slowest(&mut self, location: Location, hour: u32, slowest: Slowest) -> bool {
        if slowest == Slowest::NONE {
            return false;
        }

        let key = Key::slowest(location.0, hour);
        let mut entry = self.entry(key, location);
        if slowest <= Slowest::read(&entry, hour) {
            return false;
        }

        slowest.write(&mut entry, hour);
        self.make_room_for_pair(location.0, hour / 2) && self.set(key, location, entry)
    }

    /// Drops one pair if the group has too many to add `pair`. Returns `false` if that would be `pair` itself.
    fn make_room_for_pair(&mut self, group: u32, pair: u32) -> bool {
        if self.pager.index.contains_key(&Key::Slowest(group, pair)) {
            return true;
        }

        let current = Resolution::Hours.period_at(self.pager.now) / 2;
        let victim = period_to_evict(&self.stored_pairs(group), pair, current, PAIRS_KEPT);
        if let Some(victim) = victim {
            self.pager.remove(Key::Slowest(group, victim));
        }
        victim != Some(pair)
    }

    pub(super) fn clear_slowest(&mut self, location: Location) {
        for pair in self.stored_pairs(location.0) {
            self.set(Key::Slowest(location.0, pair), location, [0; 2 * BYTES]);
        }
    }

    fn stored_pairs(&self, group: u32) -> Vec<u32> {
        let range = Key::Slowest(group, 0)..=Key::Slowest(group, u32::MAX);
        let pair_of = |(key, _): (&Key, _)| match *key {
            Key::Slowest(_, pair) => Some(pair),
            Key::Free | Key::Names(..) | Key::Cells(..) => None,
        };
        self.pager.index.range(range).filter_map(pair_of).collect()
    }
}
