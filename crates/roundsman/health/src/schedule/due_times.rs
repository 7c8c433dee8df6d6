//! The due times of all targets, in microseconds on the [node clock](crate::timing::NodeClock).
//!
//! A target is due at `k·interval + phase`, on every node. A due time that is handled much too
//! late, as after a stall, is skipped if the target's next one is near.

use std::collections::{BTreeMap, BTreeSet};

use base::{Duration, Slot};
use model::ProbeSpec;

use super::Timing;
use crate::timing::{NodeTime, SKIP_COSTS_MAX, TOO_LATE, micros};

/// Each scheduled target adds this many microseconds to the delay that is tolerated before a check is
/// skipped, up to a tenth of the interval. The reason is that a node with many targets can be busy for longer
/// than `TOO_LATE` during a reload or a mass outage.
const LATE_PER_TARGET: u64 = 20;

/// A host has too few containers to fill the usual groups of checks, and each group wakes the node and the
/// daemon. Containers are therefore checked at only this many times in an interval.
const CONTAINER_GROUPS: u32 = 20;

/// The maximum size of a block of entries in a [`Ring`]. It bounds the entries moved by an insert or removal.
const BLOCK_MAX: usize = 512;

#[derive(Debug, Default)]
pub(super) struct Schedule {
    /// The ring of each interval, by the interval in microseconds.
    rings: BTreeMap<u64, Ring>,
    /// The next due time and the interval of each ring that has entries. The first element names
    /// the ring that is due first, which is cheaper than comparing many rings.
    order: BTreeSet<(NodeTime, u64)>,
    targets: usize,
}

/// The targets of one interval, as a circular list that is sorted by [`phase`]. The cursor
/// completes one *lap* per interval. A ring is read in order, whereas a timer heap would cost a
/// cache miss per level. It is stored in blocks, so that an insertion moves only a few entries.
#[derive(Debug)]
struct Ring {
    interval: u64,
    /// The sorted entries. No block is empty.
    blocks: Vec<Vec<Entry>>,
    len: usize,
    cursor: Place,
    /// Start of the interval in which the entry at the cursor is due.
    lap_start: u64,
    /// Due times up to and including this time have been handled, and are not returned again.
    handled_until: u64,
    /// The clock's reading after its last jump. Checks due before the jump count as late from this time.
    jumped_to: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    phase: u64,
    slot: Slot,
}

#[derive(Clone, Copy, Debug)]
struct Place {
    block: usize,
    index: usize,
}

impl Place {
    const FIRST: Self = Self { block: 0, index: 0 };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// A target that is due, and its due time.
    Due(Slot, NodeTime),
    /// This many due times were missed.
    Missed(u64),
}

/// The offset of a target's checks within its interval, in microseconds. It is derived from the
/// name.
pub(crate) fn phase(name: &str, probe_tag: u64, interval: Duration) -> u64 {
    let phase = model::definition::phase(name, interval);
    match probe_tag {
        ProbeSpec::DOCKER_TAG => phase - phase % micros(interval / CONTAINER_GROUPS).max(1),
        _ => phase,
    }
}

/// A target's first due time after `now`.
pub(crate) fn next_due(now: NodeTime, interval: Duration, phase: u64) -> NodeTime {
    let interval = micros(interval);
    let due = now.0 - now.0 % interval + phase;
    NodeTime(if due > now.0 { due } else { due + interval })
}

fn by_interval(targets: impl IntoIterator<Item = Timing>) -> BTreeMap<u64, Vec<Entry>> {
    let mut rings: BTreeMap<u64, Vec<Entry>> = BTreeMap::new();
    for (slot, interval, phase) in targets {
        rings
            .entry(micros(interval))
            .or_default()
            .push(Entry { phase, slot });
    }
    rings
}

impl Schedule {
    /// Adds targets; O(log n) for each. Also deletes the rings that [`Self::remove`] has left empty.
    pub(super) fn add(&mut self, now: NodeTime, targets: impl IntoIterator<Item = Timing>) {
        for (interval, entries) in by_interval(targets) {
            self.change_ring(interval, now, |ring| ring.add(now, entries));
        }
        let has_empty_rings = self.rings.len() > self.order.len();
        if has_empty_rings {
            self.rings.retain(|_, ring| ring.len > 0);
        }
    }

    /// Removes targets; O(log n) for each. A ring that becomes empty stays until the next
    /// [`Self::add`]. A redefined target is removed and added again, and a new ring would not know
    /// of a due time that has just passed but has not been handled yet.
    pub(super) fn remove(&mut self, now: NodeTime, targets: impl IntoIterator<Item = Timing>) {
        for (interval, entries) in by_interval(targets) {
            self.change_ring(interval, now, |ring| ring.remove(&entries));
        }
    }

    /// Applies `change` to the ring of one interval, which is created if needed. Keeps the count of targets
    /// and the ring's place in `order` up to date.
    fn change_ring(&mut self, interval: u64, now: NodeTime, change: impl FnOnce(&mut Ring)) {
        let ring = self
            .rings
            .entry(interval)
            .or_insert_with(|| Ring::new(interval, now));

        let due_before = ring.due();
        self.targets -= ring.len;
        change(ring);
        self.targets += ring.len;
        let due_after = ring.due();

        // An empty ring has no due time, and no place in `order`.
        if due_before != due_after {
            if let Some(due) = due_before {
                self.order.remove(&(due, interval));
            }
            if let Some(due) = due_after {
                self.order.insert((due, interval));
            }
        }
    }

    /// Takes the earliest check that is due at or before `now`, or skips checks that are too late.
    /// Call it until it returns `None`.
    ///
    /// `grouping` is how long the caller delays checks on purpose, to start several together. That
    /// delay does not count as being late.
    pub(super) fn next(&mut self, now: NodeTime, grouping: Duration) -> Option<Next> {
        let &(due, interval) = self.order.first().filter(|(due, _)| *due <= now)?;
        let tolerance = self.tolerated_delay(interval, grouping);
        let ring = self
            .rings
            .get_mut(&interval)
            .expect("`order` holds only rings that are there");
        let next = ring.take_due(now, tolerance);

        let due_after = ring.due().expect("a ring in `order` has entries");
        if due_after != due {
            self.order.pop_first();
            self.order.insert((due_after, interval));
        }
        next
    }

    /// How late a check with this interval may be before it is skipped. Both times are in microseconds.
    fn tolerated_delay(&self, interval: u64, grouping: Duration) -> u64 {
        let for_any_check = micros(TOO_LATE + grouping);
        let for_busy_node = (LATE_PER_TARGET * self.targets as u64).min(interval / 10);
        // A check is never skipped while the target's next one is still far away.
        let until_next_is_near = interval.saturating_sub(micros(SKIP_COSTS_MAX));
        for_any_check.max(for_busy_node).max(until_next_is_near)
    }

    pub(super) fn deadline(&self) -> Option<NodeTime> {
        self.order.first().map(|&(due, _)| due)
    }

    /// Continues the schedule from `now` after a jump of the node clock. After a forward jump of
    /// less than half an interval, the checks that were jumped over stay due. Their targets would
    /// otherwise go unchecked for almost two intervals.
    pub(super) fn follow_clock_jump(&mut self, now: NodeTime) {
        for ring in self.rings.values_mut() {
            ring.jumped_to = now.0;
            let overdue_by = ring.due().and_then(|due| now.0.checked_sub(due.0));
            let is_short_jump = overdue_by.is_some_and(|delay| delay < ring.interval / 2);
            if !is_short_jump {
                ring.handled_until = now.0;
                ring.reset_cursor();
            }
        }

        let rings = self.rings.iter();
        self.order = rings
            .filter_map(|(&interval, ring)| Some((ring.due()?, interval)))
            .collect();
    }
}

impl Ring {
    const fn new(interval: u64, now: NodeTime) -> Self {
        Self {
            interval,
            blocks: Vec::new(),
            len: 0,
            cursor: Place::FIRST,
            lap_start: 0,
            handled_until: now.0,
            jumped_to: 0,
        }
    }

    /// Inserts entries at their sorted places, and moves the cursor to the entry that is now due first.
    fn add(&mut self, now: NodeTime, mut entries: Vec<Entry>) {
        // Mark the past as handled, so that a new entry is not due at a time before it was added.
        self.advance_handled_until(now);

        if self.blocks.is_empty() {
            self.blocks.push(Vec::new());
        }
        self.len += entries.len();

        // Insert in ascending order, so that no insertion shifts an entry that was just inserted.
        entries.sort_unstable();
        for entry in entries {
            self.insert(entry);
        }
        self.reset_cursor();
    }

    /// Moves `handled_until` up to [`TOO_LATE`] before `now`, but keeps it before the due time at
    /// the cursor. Otherwise a check that is waiting to start would be lost.
    fn advance_handled_until(&mut self, now: NodeTime) {
        let mut new_handled_until = now.0.saturating_sub(micros(TOO_LATE));
        if let Some(due_at_cursor) = self.due() {
            let just_before_cursor = due_at_cursor.0.saturating_sub(1);
            new_handled_until = new_handled_until.min(just_before_cursor);
        }
        self.handled_until = self.handled_until.max(new_handled_until);
    }

    /// Inserts an entry at its sorted place, and splits its block if that is full. There must be a block.
    fn insert(&mut self, entry: Entry) {
        let mut place = self.find(|other| *other < entry);
        if place.block == self.blocks.len() {
            // The entry sorts after all others, so append it to the last block.
            place.block -= 1;
            place.index = self.blocks[place.block].len();
        }

        let block = &mut self.blocks[place.block];
        block.insert(place.index, entry);
        if block.len() == BLOCK_MAX {
            let second_half = block.split_off(BLOCK_MAX / 2);
            block.shrink_to_fit();
            self.blocks.insert(place.block + 1, second_half);
        }
    }

    /// Removes those of `entries` that are in the ring, and moves the cursor to the entry that is now due
    /// first.
    fn remove(&mut self, entries: &[Entry]) {
        for entry in entries {
            let place = self.find(|other| other < entry);
            if let Some(block) = self.blocks.get_mut(place.block)
                && block[place.index] == *entry
            {
                block.remove(place.index);
                self.len -= 1;
                if block.is_empty() {
                    self.blocks.remove(place.block);
                }
            }
        }
        self.reset_cursor();
    }

    /// Returns the place of the first entry for which `is_before` is false. If there is none, returns the
    /// start of the block after the last.
    fn find(&self, is_before: impl Fn(&Entry) -> bool) -> Place {
        let block = self
            .blocks
            .partition_point(|entries| entries.last().is_some_and(&is_before));
        let index = self
            .blocks
            .get(block)
            .map_or(0, |entries| entries.partition_point(&is_before));
        Place { block, index }
    }

    /// Moves the cursor to the first due time after `handled_until`.
    fn reset_cursor(&mut self) {
        self.lap_start = self.handled_until - self.handled_until % self.interval;
        let within = self.handled_until - self.lap_start;
        self.cursor = self.find(|entry| entry.phase <= within);
        self.wrap();
    }

    /// Starts the next lap if the cursor has passed the last entry.
    const fn wrap(&mut self) {
        if self.cursor.block >= self.blocks.len() {
            self.cursor = Place::FIRST;
            self.lap_start += self.interval;
        }
    }

    /// Counts the due times from time zero to the cursor, as if the ring had always had its current entries.
    fn position(&self) -> u64 {
        let before: usize = self.blocks[..self.cursor.block].iter().map(Vec::len).sum();
        (self.lap_start / self.interval)
            .wrapping_mul(self.len as u64)
            .wrapping_add((before + self.cursor.index) as u64)
    }

    fn due(&self) -> Option<NodeTime> {
        let entries = self.blocks.get(self.cursor.block)?;
        Some(NodeTime(self.lap_start + entries[self.cursor.index].phase))
    }

    /// Takes the due time at the cursor, unless it is after `now`. If it is more than `tolerance`
    /// microseconds late, skips all due times that are so late instead, and returns their number.
    fn take_due(&mut self, now: NodeTime, tolerance: u64) -> Option<Next> {
        let due = self.due()?;
        if due > now {
            return None;
        }

        // If the clock has jumped past the due time, measure the delay from the end of the jump.
        let overdue_since = due.0.max(self.jumped_to);
        if now.0.saturating_sub(overdue_since) > tolerance {
            let before = self.position();
            self.handled_until = now.0 - tolerance;
            self.reset_cursor();
            return Some(Next::Missed(self.position().wrapping_sub(before)));
        }

        let entries = &self.blocks[self.cursor.block];
        let slot = entries[self.cursor.index].slot;
        self.handled_until = due.0;

        self.cursor.index += 1;
        if self.cursor.index == entries.len() {
            self.cursor.block += 1;
            self.cursor.index = 0;
        }
        self.wrap();
        Some(Next::Due(slot, due))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn at(millis: u64) -> NodeTime {
        NodeTime(millis * 1_000)
    }

    fn drain(schedule: &mut Schedule, now: NodeTime) -> (Vec<u32>, u64) {
        let mut due = Vec::new();
        let mut missed = 0;
        while let Some(next) = schedule.next(now, Duration::ZERO) {
            match next {
                Next::Due(slot, _) => due.push(slot.0),
                Next::Missed(n) => missed += n,
            }
        }
        (due, missed)
    }

    fn three() -> Schedule {
        let mut schedule = Schedule::default();
        schedule.add(
            at(5_000),
            [
                (Slot(1), SECOND, 100_000),
                (Slot(2), SECOND, 500_000),
                (Slot(3), 2 * SECOND, 300_000),
            ],
        );
        schedule
    }

    #[test]
    fn a_reload_while_a_check_waits_for_its_group_loses_none_and_misses_none() {
        let waiting = (Slot(1), SECOND, 900_000);
        let earlier = (Slot(2), SECOND, 300_000);
        for (removed, added) in [(Some(waiting), waiting), (None, earlier)] {
            let mut schedule = Schedule::default();
            schedule.add(at(0), [waiting]);
            schedule.remove(at(930), removed);
            schedule.add(at(930), [added]);
            assert_eq!(drain(&mut schedule, at(950)), (vec![1], 0));
        }
    }

    #[test]
    fn a_node_with_many_targets_skips_no_check_after_a_short_stall() {
        let targets = |from| (from..100_000).map(|n| (Slot(n), 25 * SECOND, u64::from(n) * 250));
        let mut schedule = Schedule::default();
        schedule.add(at(0), targets(0));
        let (due, missed) = drain(&mut schedule, at(900));
        assert_eq!((due.len(), missed), (3_600, 0));
        assert!(drain(&mut schedule, at(25_000)).1 > 0, "a long stall");
        schedule.remove(at(25_000), targets(4_000));
        assert!(drain(&mut schedule, at(25_900)).1 > 0, "a small node");
    }

    #[test]
    fn every_target_is_due_once_per_interval_at_its_own_offset() {
        let mut schedule = three();
        let mut seen = Vec::new();
        while schedule.deadline().is_some_and(|due| due < at(9_000)) {
            let now = schedule.deadline().expect("checked");
            for slot in drain(&mut schedule, now).0 {
                seen.push((now.0 / 1_000, slot));
            }
        }
        let due_at = [
            (5_100, 1),
            (5_500, 2),
            (6_100, 1),
            (6_300, 3),
            (6_500, 2),
            (7_100, 1),
            (7_500, 2),
        ];
        assert_eq!(seen[..7], due_at);
        assert_eq!(seen[7..], [(8_100, 1), (8_300, 3), (8_500, 2)]);
    }

    #[test]
    fn checks_missed_in_a_stall_are_skipped_and_counted() {
        let mut schedule = three();
        assert_eq!(drain(&mut schedule, at(5_110)), (vec![1], 0));
        assert_eq!(drain(&mut schedule, at(5_440)), (vec![], 0));
        // A stall from 5.44 s to 35.52 s misses 30 checks of slot 1, 30 of slot 2 and 15 of slot 3.
        let (due, missed) = drain(&mut schedule, at(35_520));
        assert_eq!(due, [2], "only what is due now");
        assert_eq!(missed, 30 + 30 + 15);
    }

    #[test]
    fn a_late_check_is_skipped_only_if_the_next_check_is_due_within_30_seconds() {
        let hourly = |slot, second: u64| (Slot(slot), 3_600 * SECOND, second * 1_000_000);
        let mut schedule = Schedule::default();
        schedule.add(at(0), [hourly(1, 10), hourly(2, 100)]);
        assert_eq!(drain(&mut schedule, at(3_590_000)), (vec![2], 1));
        schedule.add(at(3_590_000), [hourly(3, 1_000)]);
        assert_eq!(drain(&mut schedule, at(3_590_000)), (vec![], 0));
    }

    #[test]
    fn a_clock_jump_causes_no_extra_checks() {
        let mut schedule = three();
        schedule.follow_clock_jump(at(3_605_000));
        assert_eq!(drain(&mut schedule, at(3_605_050)), (vec![], 0));
        schedule.follow_clock_jump(at(5_000));
        assert_eq!(drain(&mut schedule, at(5_150)), (vec![1], 0));
    }

    #[test]
    fn targets_with_the_same_phase_are_all_due() {
        let mut schedule = Schedule::default();
        schedule.add(at(0), (0..5).map(|i| (Slot(i), SECOND, 7_000)));
        assert_eq!(drain(&mut schedule, at(7)).0, [0, 1, 2, 3, 4]);
        assert_eq!(drain(&mut schedule, at(7)).0, [0; 0]);
    }

    #[test]
    fn adding_and_removing_targets_does_not_disturb_the_others() {
        let mut schedule = three();
        assert_eq!(drain(&mut schedule, at(5_200)).0, [1]);
        schedule.add(at(5_200), [(Slot(9), SECOND, 50_000)]);
        schedule.remove(at(5_200), [(Slot(3), 2 * SECOND, 300_000)]);
        assert_eq!(drain(&mut schedule, at(5_550)).0, [2]);
        assert_eq!(drain(&mut schedule, at(6_110)).0, [9, 1]);
        schedule.remove(at(6_110), [(Slot(9), SECOND, 50_000)]);
        assert_eq!(
            drain(&mut schedule, at(7_000)).1,
            1,
            "slot 2 at 6.5 s was missed"
        );
        schedule.remove(
            at(7_000),
            [(Slot(2), SECOND, 500_000), (Slot(1), SECOND, 100_000)],
        );
        assert_eq!(schedule.deadline(), None);
    }

    #[test]
    fn adding_and_removing_entries_keeps_a_ring_sorted_and_its_blocks_small() {
        let entry = |n: u32| Entry {
            phase: u64::from(n * 37 % 50),
            slot: Slot(n),
        };
        let mut ring = Ring::new(100, at(0));
        let mut model = BTreeSet::new();
        for round in 0..20 {
            let added: Vec<Entry> = (round * 300..round * 300 + 300).map(entry).collect();
            let removed = [round * 7, round, round * 7, round * 3, 99_999].map(entry);
            model.extend(added.iter().copied());
            model.retain(|entry| !removed.contains(entry));
            ring.add(at(0), added);
            ring.remove(&removed);
            assert!(ring.blocks.iter().flatten().eq(&model), "round {round}");
            assert!(ring.blocks.iter().all(|block| block.len() < BLOCK_MAX));
        }
        ring.remove(&Vec::from_iter(model));
        assert_eq!((ring.len, ring.due()), (0, None));
    }

    #[test]
    fn the_next_due_time_is_at_most_one_interval_away_and_at_the_targets_offset() {
        for millis in [0, 99, 100, 101, 999, 1_000] {
            let due = next_due(at(millis), SECOND, 100_000);
            assert!(due > at(millis) && due.0 <= at(millis).0 + 1_000_000);
            assert_eq!(due.0 % 1_000_000, 100_000);
        }
    }

    #[test]
    fn the_returned_and_the_missed_checks_add_up_to_the_number_of_due_times() {
        for seed in 0..300 {
            let mut rng = base::Rng::new(seed);
            let mut schedule = Schedule::default();
            let n = 1 + rng.below(20);
            schedule.add(
                at(0),
                (0..n)
                    .map(|i| {
                        (
                            Slot(u32::try_from(i).unwrap()),
                            SECOND,
                            rng.below(1_000_000),
                        )
                    })
                    .collect::<Vec<_>>(),
            );
            let mut now = 0;
            let mut given = 0;
            let mut missed = 0;
            while now < 20_000 {
                let most = if rng.chance(5) { 4_000 } else { 90 };
                now += rng.below(most);
                let (due, skipped) = drain(&mut schedule, at(now));
                given += due.len() as u64;
                missed += skipped;
            }
            let phases_done = schedule.rings.values().map(Ring::position).sum::<u64>();
            assert_eq!(given + missed, phases_done, "seed {seed}");
        }
    }
}
