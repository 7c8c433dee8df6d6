//! Checksums of the targets that this node believes each owner has, one per owner and check interval.
//!
//! A [`Watermark`](crate::cluster::Watermark) is accepted only if this node has, or recently had, its
//! checksum, which shows that both nodes mean the same targets and statuses. Each change is O(1).

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use base::{Duration, Slot, Time, hash64};

use crate::cluster::view::NOBODY;

/// How many earlier checksums are kept per owner and interval.
const HISTORY_MAX: usize = 16;
/// The maximum number of distinct intervals. Targets with further intervals get no watermark.
const INTERVALS_MAX: u16 = u16::MAX;

/// An owner's targets of one interval. `sum` adds the hashes of their names and of the statuses that other
/// nodes wrote. The watermark's `version` covers the owner's own writes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Assignment {
    sum: u64,
    count: usize,
    /// The recent values of `sum`, newest last, each after the epoch in which it was set.
    history: VecDeque<(u32, u64)>,
    at: Time,
}

/// Identifies a checksum: (index of the owner's name, index of the interval), as `Assignments` numbers them.
type Class = (u16, u16);

#[derive(Debug, Default)]
pub(crate) struct Assignments {
    names: Arc<Vec<Arc<str>>>,
    member_indexes: BTreeMap<Arc<str>, u16>,
    /// The indexes in `names` that can be reused.
    released: Vec<u16>,
    intervals: BTreeMap<Duration, u16>,
    assignments: BTreeMap<Class, Assignment>,
    counted: Vec<Class>,
    /// The hashes of the statuses that were written by a node other than the owner.
    foreign: BTreeMap<Slot, u64>,
    /// The *epoch* counts the local changes to all checksums.
    epoch: u32,
}

/// The [`Class`] of a target that has no owner.
const NONE: Class = (NOBODY, 0);

impl Assignments {
    pub(crate) fn index_of_name(&mut self, name: &Arc<str>) -> u16 {
        if let Some(&member_index) = self.member_indexes.get(name) {
            return member_index;
        }
        if let Some(member_index) = self.released.pop() {
            Arc::make_mut(&mut self.names)[usize::from(member_index)] = Arc::clone(name);
            self.member_indexes.insert(Arc::clone(name), member_index);
            return member_index;
        }
        let Some(member_index) = u16::try_from(self.names.len()).ok().filter(|p| *p < NOBODY)
        else {
            return NOBODY;
        };
        Arc::make_mut(&mut self.names).push(Arc::clone(name));
        self.member_indexes.insert(Arc::clone(name), member_index);
        member_index
    }

    pub(crate) fn indexed_names(&self) -> impl Iterator<Item = &Arc<str>> {
        self.member_indexes.keys()
    }

    /// Frees the index and the checksums of a name that has long ceased to be an owner or a standby.
    pub(crate) fn release(&mut self, name: &str) {
        let Some(&index) = self.member_indexes.get(name) else {
            return;
        };
        let mut own = self.assignments.range((index, 0)..=(index, u16::MAX));
        if own.all(|(_, assignment)| assignment.count == 0) {
            self.assignments.retain(|(of, _), _| *of != index);
            self.member_indexes.remove(name);
            self.released.push(index);
        }
    }

    pub(crate) const fn names(&self) -> &Arc<Vec<Arc<str>>> {
        &self.names
    }

    /// Moves the target to the checksum of an owner's index and an interval, or to none if it has no owner.
    /// `foreign` is as in [`checksum_term`]. Returns the new epoch if anything changed.
    pub(crate) fn move_to_checksum(
        &mut self,
        now: Time,
        slot: Slot,
        name: &str,
        of: Option<(u16, Duration)>,
        foreign: u64,
    ) -> Option<u32> {
        let class = self.class(of);
        if self.counted.len() <= slot.index() {
            if self.counted.capacity() <= slot.index() {
                // There is one entry per target, so save memory by growing by an eighth instead of doubling.
                let additional = slot.index() + 1 - self.counted.len();
                self.counted.reserve_exact(additional + slot.index() / 8);
            }
            self.counted.resize(slot.index() + 1, NONE);
        }

        let foreign = if class == NONE { 0 } else { foreign };
        let before = std::mem::replace(&mut self.counted[slot.index()], class);
        let was_foreign = self.replace_foreign(slot, foreign);
        if (before, was_foreign) == (class, foreign) {
            return None;
        }

        self.epoch += 1;
        let hash = hash64(name.as_bytes());
        if before.0 != NOBODY {
            let assignment = self
                .assignments
                .get_mut(&before)
                .expect("it was counted there");
            assignment.count -= 1;
            let sum = assignment
                .sum
                .wrapping_sub(checksum_term(hash, was_foreign));
            assignment.set_sum(now, self.epoch, sum);
        }

        if class.0 != NOBODY {
            let assignment = self.assignments.entry(class).or_default();
            assignment.count += 1;
            let sum = assignment.sum.wrapping_add(checksum_term(hash, foreign));
            assignment.set_sum(now, self.epoch, sum);
        }

        Some(self.epoch)
    }

    fn replace_foreign(&mut self, slot: Slot, foreign: u64) -> u64 {
        let before = match foreign {
            0 if self.foreign.is_empty() => None,
            0 => self.foreign.remove(&slot),
            foreign => self.foreign.insert(slot, foreign),
        };
        before.unwrap_or_default()
    }

    fn class(&mut self, of: Option<(u16, Duration)>) -> Class {
        let Some((member_index, interval)) = of.filter(|(member_index, _)| *member_index != NOBODY)
        else {
            return NONE;
        };
        let next = u16::try_from(self.intervals.len()).unwrap_or(INTERVALS_MAX);
        let known = self.intervals.get(&interval).copied();
        let index = known.or_else(|| {
            let fits = next < INTERVALS_MAX;
            fits.then(|| *self.intervals.entry(interval).or_insert(next))
        });
        index.map_or(NONE, |index| (member_index, index))
    }

    pub(crate) fn of(&self, owner: &str, interval: Duration) -> (usize, u64) {
        let assignment = self.assignment(owner, interval);
        assignment.map_or((0, 0), |assignment| (assignment.count, assignment.sum))
    }

    fn assignment(&self, owner: &str, interval: Duration) -> Option<&Assignment> {
        let member_index = *self.member_indexes.get(owner)?;
        self.assignments
            .get(&(member_index, *self.intervals.get(&interval)?))
    }

    /// The epoch in which the checksum last became `sum`; `None` if `sum` is not among the recent checksums.
    pub(crate) fn epoch(&self, owner: &str, interval: Duration, sum: u64) -> Option<u32> {
        let history = &self.assignment(owner, interval)?.history;
        let known = history.iter().rev().find(|(_, history)| *history == sum);
        known.map(|(epoch, _)| *epoch)
    }
}

/// One target's contribution to a checksum. `name` is the hash of its name. `foreign` is the hash of its
/// status, or 0 if the owner wrote that status.
const fn checksum_term(name: u64, foreign: u64) -> u64 {
    // The product ties the status to its target's name, so swapping two statuses changes the sum.
    name.wrapping_add(foreign.wrapping_mul(name | 1))
}

impl Assignment {
    fn set_sum(&mut self, now: Time, epoch: u32, sum: u64) {
        self.sum = sum;
        // Many targets may change owners at the same instant. Keep only the last checksum of that instant, so
        // that such a burst does not push all older checksums out of `history`.
        if self.at == now && !self.history.is_empty() {
            self.history.pop_back();
        } else if self.history.len() == HISTORY_MAX {
            self.history.pop_front();
        }
        self.at = now;
        self.history.push_back((epoch, sum));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::Rng;

    const SECOND: Duration = Duration::from_secs(1);

    fn with_two_members() -> (Assignments, u16, u16) {
        let mut assignments = Assignments::default();
        let a = assignments.index_of_name(&"a".into());
        let b = assignments.index_of_name(&"b".into());
        (assignments, a, b)
    }

    #[test]
    fn checksums_do_not_depend_on_slots_or_the_order_of_changes() {
        for seed in 0..200 {
            let mut rng = Rng::new(seed);
            let (mut mine, a, b) = with_two_members();
            let mut theirs = Assignments::default();
            let their_b = theirs.index_of_name(&"b".into());
            let their_a = theirs.index_of_name(&"a".into());
            for _ in 0..200 {
                let slot = u32::try_from(rng.below(20)).unwrap();
                let interval = SECOND * u32::try_from(1 + rng.below(2)).unwrap();
                let of = (!rng.chance(20)).then_some((rng.chance(50), interval));
                let name = format!("t{slot}");
                let member_index = |is_a, a, b| if is_a { a } else { b };
                let here = of.map(|(is_a, i)| (member_index(is_a, a, b), i));
                let there = of.map(|(is_a, i)| (member_index(is_a, their_a, their_b), i));
                let now = Time(rng.below(1_000));
                mine.move_to_checksum(now, Slot(slot), &name, here, 0);
                theirs.move_to_checksum(now, Slot(19 - slot), &name, there, 0);
            }
            for (owner, interval) in [("a", SECOND), ("b", SECOND), ("a", SECOND * 2)] {
                let mine = mine.of(owner, interval);
                let theirs = theirs.of(owner, interval);
                assert_eq!(mine, theirs, "seed {seed}");
            }
        }
    }

    #[test]
    fn looking_up_a_recent_checksum_returns_the_epoch_in_which_it_was_set() {
        let (mut assignments, a, _) = with_two_members();
        let first = assignments.move_to_checksum(Time(1), Slot(0), "t0", Some((a, SECOND)), 0);
        let (_, before) = assignments.of("a", SECOND);
        let second = assignments.move_to_checksum(Time(2), Slot(1), "t1", Some((a, SECOND)), 0);
        let (count, after) = assignments.of("a", SECOND);
        assert_eq!(count, 2);
        assert_eq!(assignments.epoch("a", SECOND, before), first);
        assert_eq!(assignments.epoch("a", SECOND, after), second);
        assert!(first < second);
        assert_eq!(assignments.epoch("a", SECOND, 77), None);
        assert_eq!(assignments.epoch("b", SECOND, before), None);
        assert_eq!(
            assignments.move_to_checksum(Time(3), Slot(1), "t1", Some((a, SECOND)), 0),
            None
        );
    }

    #[test]
    fn a_target_that_changes_owner_or_interval_is_removed_from_its_previous_checksum() {
        let (mut assignments, a, b) = with_two_members();
        assignments.move_to_checksum(Time(1), Slot(0), "t0", Some((a, SECOND)), 0);
        assignments.move_to_checksum(Time(2), Slot(0), "t0", Some((b, SECOND)), 0);
        assert_eq!(assignments.of("a", SECOND), (0, 0));
        assert_eq!(assignments.of("b", SECOND).0, 1);
        assignments.move_to_checksum(Time(3), Slot(0), "t0", Some((b, SECOND * 2)), 0);
        assert_eq!(assignments.of("b", SECOND), (0, 0));
        assignments.move_to_checksum(Time(4), Slot(0), "t0", None, 0);
        assert_eq!(assignments.of("b", SECOND * 2), (0, 0));
    }

    #[test]
    fn checksums_depend_only_on_the_final_owner_and_status_of_each_target() {
        for seed in 0..200 {
            let mut rng = Rng::new(seed);
            let (mut mine, a, b) = with_two_members();
            let mut last = BTreeMap::new();
            for n in 0..100 {
                let slot = u32::try_from(rng.below(6)).unwrap();
                let foreign = if rng.chance(50) { 0 } else { 1 + rng.below(3) };
                let of = (!rng.chance(10)).then_some((if rng.chance(50) { a } else { b }, SECOND));
                let name = format!("t{slot}");
                let epoch = mine.move_to_checksum(Time(n), Slot(slot), &name, of, foreign);
                let now = of.map(|of| (of, foreign));
                let before = last.insert(slot, now).flatten();
                assert_eq!(epoch.is_some(), before != now, "seed {seed}");
            }
            // A node that saw only the final state has the same checksums.
            let (mut theirs, ..) = with_two_members();
            for (slot, now) in &last {
                let (of, foreign) = now.map_or((None, 0), |(of, foreign)| (Some(of), foreign));
                theirs.move_to_checksum(Time(0), Slot(*slot), &format!("t{slot}"), of, foreign);
            }
            for owner in ["a", "b"] {
                let mine = mine.of(owner, SECOND);
                let theirs = theirs.of(owner, SECOND);
                assert_eq!(mine, theirs, "seed {seed}");
            }
            let held = last.values().flatten().filter(|(_, foreign)| *foreign > 0);
            assert_eq!(mine.foreign.len(), held.count(), "seed {seed}");
        }
    }

    #[test]
    fn only_recent_checksums_are_kept() {
        let (mut assignments, a, _) = with_two_members();
        assignments.move_to_checksum(Time(0), Slot(0), "t0", Some((a, SECOND)), 0);
        let (_, first) = assignments.of("a", SECOND);
        for n in 1..=40 {
            assignments.move_to_checksum(
                Time(n),
                Slot(1),
                "t1",
                (n % 2 == 1).then_some((a, SECOND)),
                0,
            );
            assignments.move_to_checksum(Time(n), Slot(2), &format!("u{n}"), Some((a, SECOND)), 0);
            assignments.move_to_checksum(Time(n), Slot(2), &format!("u{n}"), None, 0);
        }
        assert!(
            assignments.epoch("a", SECOND, first).is_some(),
            "the checksum has returned to this value"
        );
        for n in 0..20 {
            assignments.move_to_checksum(
                Time(50 + n),
                Slot(10 + n as u32),
                "v",
                Some((a, SECOND)),
                0,
            );
        }
        assert_eq!(assignments.epoch("a", SECOND, first), None);
        let assignment = assignments.assignments.values().next().unwrap();
        assert!(assignment.history.len() <= HISTORY_MAX);
    }
}
