//! Stores the [`Cell`]s of all targets, and rolls short periods up into longer ones.
//!
//! Retention counts recorded periods, not elapsed time: a period is dropped only to make room for a new one.
//! A clock jump of any size therefore uses up one spare period per resolution and deletes nothing.

mod slowest;

use std::collections::{BTreeMap, BTreeSet};

use base::Wall;

use crate::Defect;
use crate::block::{Entries, GROUP, Key, entry_of, name_in};
use crate::cell::{BYTES, Cell, Sum};
use crate::message::Slice;
use crate::pager::{Pager, Pages};
use crate::resolution::Resolution;
use crate::slowest::Slowest;

/// How many periods each [`Resolution`] keeps beyond [`Resolution::count`], so that a clock jump deletes no history.
const SPARE: usize = 6;
/// The maximum number of targets in one file.
const TARGETS_MAX: usize = 1 << 20;

/// The position of a target's history in the file, as (group number, index within the group). A group is
/// [`GROUP`] targets whose history is stored in the same blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Location(u32, u8);

#[derive(Debug)]
pub(crate) struct CellStore {
    pub(crate) pager: Pager,
    pub(crate) locations: BTreeMap<u64, Location>,
    free: BTreeSet<Location>,
    groups: u32,
    /// Blocks whose sums are outdated because a shorter period in them changed: (resolution, period, group).
    stale: BTreeSet<(Resolution, u32, u32)>,
    defect: Option<Defect>,
}

fn locations_of(group: u32) -> impl Iterator<Item = Location> {
    (0..GROUP as u8).map(move |at| Location(group, at))
}

/// The entries of a block that are not empty, as a bit mask.
fn filled(entries: &Entries) -> u128 {
    let indexes = (0..GROUP).filter(|at| entries[*at] != [0; BYTES]);
    indexes.fold(0, |all, at| all | 1 << at)
}

impl CellStore {
    pub(crate) fn open(pages: Box<dyn Pages>, now: Wall, defect: Option<Defect>) -> Self {
        let mut names = BTreeMap::new();
        let mut used = BTreeMap::<u32, u128>::new();
        let mut with_slowest = BTreeMap::<u32, u128>::new();
        let pager = Pager::open(pages, now, defect, |key, entries| match key {
            Key::Names(group, _) => {
                used.entry(group).or_default();
                let named = locations_of(group).zip(entries);
                names.extend(
                    named.filter_map(|(location, entry)| Some((location, name_in(entry)?))),
                );
            }
            Key::Cells(group, ..) => *used.entry(group).or_default() |= filled(entries),
            Key::Slowest(group, _) => *with_slowest.entry(group).or_default() |= filled(entries),
            Key::Free => {}
        });

        let mut cell_store = Self {
            pager,
            // A restored backup may list a target at two locations. The higher location has the newer
            // history. `names` is sorted by location, so the higher location wins in this map.
            locations: names
                .iter()
                .map(|(location, name)| (*name, *location))
                .collect(),
            free: BTreeSet::new(),
            groups: used.keys().last().map_or(0, |last| last.saturating_add(1)),
            stale: BTreeSet::new(),
            defect,
        };

        for (group, used) in used {
            for location in locations_of(group).filter(|location| !names.contains_key(location)) {
                // No target uses this location. Clear leftover history, or the next target would inherit it.
                if used >> location.1 & 1 == 1 {
                    cell_store.clear(location);
                    if cell_store.pager.damaged > 0 {
                        cell_store.pager.lose(None);
                    }
                }
                cell_store.free.insert(location);
            }
        }

        // A stored file may still have the slowest checks of a deleted target.
        for (group, filled) in with_slowest {
            for location in locations_of(group) {
                if filled >> location.1 & 1 == 1 && !names.contains_key(&location) {
                    cell_store.clear_slowest(location);
                }
            }
        }

        cell_store.rebuild();
        cell_store
    }

    /// Rebuilds the redundant blocks: both copies of the target names, and the sums of shorter periods.
    pub(crate) fn rebuild(&mut self) {
        let mut names: Vec<(Location, u64)> = self
            .locations
            .iter()
            .map(|(name, location)| (*location, *name))
            .collect();
        names.sort_unstable();
        for (location, name) in names {
            self.set_name(location, entry_of(name));
        }
        for key in self.pager.index.keys() {
            if let Key::Cells(group, resolution, period) = *key {
                self.stale.extend(ancestors(group, resolution, period));
            }
        }
    }

    pub(crate) fn find(&self, name: u64) -> Option<Location> {
        self.locations.get(&name).copied()
    }

    /// The location of a target, assigned if necessary; `None` if the file is at its limit.
    pub(crate) fn location(&mut self, name: u64) -> Option<Location> {
        if let Some(location) = self.find(name) {
            return Some(location);
        }
        if self.locations.len() >= TARGETS_MAX {
            self.pager.failures += 1;
            return None;
        }
        if self.free.is_empty() {
            self.free.extend(locations_of(self.groups));
            self.groups = self.groups.saturating_add(1);
        }
        let location = self.free.pop_first()?;
        self.set_name(location, entry_of(name));
        self.locations.insert(name, location);
        Some(location)
    }

    fn set_name(&mut self, location: Location, entry: [u8; BYTES]) {
        for copy in 0..2 {
            self.set(Key::Names(location.0, copy), location, entry);
        }
    }

    fn entry(&mut self, key: Key, location: Location) -> [u8; BYTES] {
        self.pager
            .get(key)
            .map_or([0; BYTES], |entries| entries[usize::from(location.1)])
    }

    /// Writes a target's entry in a block, and returns whether the entry changed.
    fn set(&mut self, key: Key, location: Location, entry: [u8; BYTES]) -> bool {
        if self.entry(key, location) == entry {
            return false;
        }
        self.pager
            .edit(key)
            .map(|entries| entries[usize::from(location.1)] = entry)
            .is_some()
    }

    fn clear(&mut self, location: Location) {
        for resolution in Resolution::ALL {
            for period in self.stored(location.0, (resolution, 0, u32::MAX)) {
                self.set(
                    Key::Cells(location.0, resolution, period),
                    location,
                    [0; BYTES],
                );
            }
        }
        self.clear_slowest(location);
    }

    /// Deletes the history of each target in `names` that has no data in the last eight days. Only days on
    /// which some target was recorded count towards the eight.
    pub(crate) fn forget_idle(&mut self, names: Vec<u64>) {
        let until_today = (
            Resolution::Days,
            0,
            Resolution::Days.period_at(self.pager.now),
        );
        let days: BTreeSet<u32> = (0..self.groups)
            .flat_map(|group| self.stored(group, until_today))
            .collect();
        let Some(first) = days.into_iter().nth_back(7) else {
            return;
        };

        // Delete nothing while writes fail: on a full disk, a target could end up only partly deleted.
        if self.pager.is_failing() {
            return;
        }

        for name in names {
            let Some(location) = self.find(name) else {
                continue;
            };
            if self
                .cells(location, (Resolution::Days, first, u32::MAX), None)
                .is_empty()
            {
                self.clear(location);
                self.set_name(location, [0; BYTES]);
                self.locations.remove(&name);
                self.free.insert(location);
            }
        }
    }

    /// The periods from `from` to `to` for which this group of targets has a stored block in `resolution`.
    fn stored(&self, group: u32, (resolution, from, to): Slice) -> Vec<u32> {
        let keys = self
            .pager
            .index
            .range(Key::Cells(group, resolution, from)..);
        let period = |(key, _): (&Key, _)| match *key {
            Key::Cells(.., period) if *key <= Key::Cells(group, resolution, to) => Some(period),
            _ => None,
        };
        keys.map_while(period).collect()
    }

    pub(crate) fn get(&mut self, location: Location, resolution: Resolution, period: u32) -> Cell {
        Cell::unpack(
            resolution,
            &self.entry(Key::Cells(location.0, resolution, period), location),
        )
    }

    /// Merges `cell` into the stored cell, and returns whether the stored cell changed.
    pub(crate) fn put(
        &mut self,
        location: Location,
        resolution: Resolution,
        period: u32,
        cell: Cell,
    ) -> bool {
        if let Some(hour) = resolution.hour_of(period) {
            self.put_slowest(location, hour, cell.slowest);
        }

        let stored = self.get(location, resolution, period);
        let joined = stored.or(Cell {
            slowest: Slowest::NONE,
            ..cell
        });
        let is_changed = joined != stored
            && self.evict_if_full(location.0, resolution, period)
            && self.set(
                Key::Cells(location.0, resolution, period),
                location,
                joined.pack(resolution),
            );
        if is_changed {
            self.pager.is_urgent |=
                (joined.down_ms, joined.is_partial) != (stored.down_ms, stored.is_partial);
            self.stale.extend(ancestors(location.0, resolution, period));
        }
        is_changed
    }

    /// Drops one period of this resolution if there is no room for `period`. Returns `false` if `period` must not be
    /// stored, because it is itself the period that would be dropped.
    fn evict_if_full(&mut self, group: u32, resolution: Resolution, period: u32) -> bool {
        if self
            .pager
            .index
            .contains_key(&Key::Cells(group, resolution, period))
        {
            return true;
        }

        let stored = self.stored(group, (resolution, 0, u32::MAX));
        let now = resolution.period_at(self.pager.now);
        let capacity = resolution.count() as usize + SPARE;
        if Defect::ExpiresByClock.is_in(self.defect) {
            for old in stored
                .iter()
                .filter(|old| **old + resolution.count() <= now)
            {
                self.pager.remove(Key::Cells(group, resolution, *old));
            }
        }

        let Some(victim) = period_to_evict(&stored, period, now, capacity) else {
            return true;
        };
        if victim == period {
            return false;
        }

        if let Some(parent) = ancestors(group, resolution, victim).next() {
            self.roll_up(parent);
        }
        self.pager.remove(Key::Cells(group, resolution, victim));
        true
    }

    /// A target's non-empty cells in a range of periods, including the unsaved cell `in_progress`.
    pub(crate) fn cells(
        &mut self,
        location: Location,
        slice: Slice,
        in_progress: Option<(u32, Cell)>,
    ) -> Vec<(u32, Cell)> {
        let (resolution, from, to) = slice;
        let mut periods = self.stored(location.0, slice);
        let mut next = Some(from);
        while let Some(&(_, period, _)) = next
            .and_then(|next| self.stale.range((resolution, next, 0)..).next())
            .filter(|stale| stale.0 == resolution && stale.1 <= to)
        {
            periods.push(period);
            next = period.checked_add(1);
        }

        let current =
            in_progress.map(|(period, _)| resolution.period_at(Resolution::Minutes.start(period)));
        periods.extend(current.filter(|period| (from..=to).contains(period)));
        periods.sort_unstable();
        periods.dedup();

        let cells = periods.into_iter().map(|period| {
            (
                period,
                self.aggregated(
                    location,
                    resolution,
                    period,
                    in_progress.filter(|_| current == Some(period)),
                ),
            )
        });
        cells.filter(|(_, cell)| *cell != Cell::default()).collect()
    }

    fn aggregated(
        &mut self,
        location: Location,
        resolution: Resolution,
        period: u32,
        in_progress: Option<(u32, Cell)>,
    ) -> Cell {
        let stored = self.get(location, resolution, period);
        let Some(finer) = resolution.finer() else {
            return in_progress.map_or(stored, |(_, cell)| stored.or(cell));
        };

        // Stored sums are rounded, so queries at different resolutions would disagree. If the period overlaps
        // the last hour (`is_recent`), always recompute its sum from the shorter periods.
        let now = self.pager.now;
        let hour_ago = Wall(now.0.saturating_sub(Resolution::Hours.period_ms()));
        let is_recent =
            (resolution.period_at(hour_ago)..=resolution.period_at(now)).contains(&period);
        if in_progress.is_none()
            && !is_recent
            && !self.stale.contains(&(resolution, period, location.0))
        {
            return stored;
        }

        let parts = resolution.parts(period);
        let parts = self.cells(location, (finer, parts.start, parts.end - 1), in_progress);
        let sum = Sum::of(parts.into_iter().map(|(_, cell)| cell)).within(resolution);

        // The new sum is more precise than the stored one, so prefer it. But if the stored sum is larger than
        // rounding explains, the shorter periods have lost data. In that case, merge the two sums.
        if stored.up_ms <= sum.up_ms
            && stored.down_ms <= sum.down_ms.next_multiple_of(resolution.unit_ms())
        {
            sum.with_flags(sum.flags() | stored.flags())
        } else {
            stored.or(sum)
        }
    }

    /// The next block whose sums are outdated. Skips unfinished periods, which change every minute.
    pub(crate) fn next_roll_up(&self) -> Option<(Resolution, u32, u32)> {
        Resolution::ALL.into_iter().find_map(|resolution| {
            let ended = (resolution, 0, 0)..(resolution, resolution.period_at(self.pager.now), 0);
            self.stale.range(ended).next().copied()
        })
    }

    /// Recomputes the sums in at most `count` outdated blocks, including blocks whose period has not ended.
    pub(crate) fn roll_up_all(&mut self, count: usize) {
        for block in self.stale.iter().copied().take(count).collect::<Vec<_>>() {
            self.roll_up(block);
        }
    }

    /// Recomputes one block as the sum of the shorter periods in it, if any of them has changed.
    pub(crate) fn roll_up(&mut self, block: (Resolution, u32, u32)) {
        let (resolution, period, group) = block;
        if !self.stale.contains(&block) {
            return;
        }
        for location in locations_of(group) {
            if !self.free.contains(&location) {
                let cell = self.aggregated(location, resolution, period, None);
                self.put(location, resolution, period, cell.rounded(resolution));
            }
        }
        self.stale.remove(&block);
    }
}

/// The period to drop when `new` is added to the sorted periods `stored`, if there is no room. It may be `new`.
fn period_to_evict(stored: &[u32], new: u32, now: u32, capacity: usize) -> Option<u32> {
    // A period in the future shows that the clock is or was wrong, so such a period must not evict a past
    // one. There is therefore room for `capacity` past periods, plus extra room for future ones.
    let is_past = |period: &u32| period.saturating_sub(1) <= now;
    if is_past(&new) && stored.partition_point(is_past) >= capacity {
        Some(stored[0].min(new))
    } else if stored.len() >= 2 * capacity {
        Some(stored[stored.len() - 1].max(new))
    } else {
        None
    }
}

/// The blocks of the longer periods that contain `period`, shortest first.
fn ancestors(
    group: u32,
    resolution: Resolution,
    period: u32,
) -> impl Iterator<Item = (Resolution, u32, u32)> {
    let longer = Resolution::ALL
        .into_iter()
        .filter(move |longer| *longer > resolution);
    longer.map(move |longer| (longer, longer.period_at(resolution.start(period)), group))
}
