//! The set of sequence numbers seen from one origin: a contiguous prefix, and ranges beyond it.
//!
//! This is the optimised causal context of delta-CRDTs (Almeida, Shoker, Baquero 2018, section 7.2), for one
//! origin. This module does not know what a write is.

/// A set of sequence numbers, stored as a prefix and ranges that merge into it as gaps are filled.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seen {
    prefix: u64,
    /// Inclusive ranges in ascending order, each preceded by a gap.
    beyond: Vec<(u64, u64)>,
}

impl Seen {
    #[must_use]
    pub const fn up_to(prefix: u64) -> Self {
        Self {
            prefix,
            beyond: Vec::new(),
        }
    }

    /// Every number up to this one is seen.
    #[must_use]
    pub const fn prefix(&self) -> u64 {
        self.prefix
    }

    /// The inclusive ranges of numbers seen after the first gap, in ascending order.
    #[must_use]
    pub fn beyond(&self) -> &[(u64, u64)] {
        &self.beyond
    }

    /// The first and last number of every range, including the prefix.
    pub(crate) fn ranges(&self) -> impl Iterator<Item = (u64, u64)> {
        let prefix = (self.prefix > 0).then_some((1, self.prefix));
        prefix.into_iter().chain(self.beyond.iter().copied())
    }

    /// The lowest number that is seen here but not in `other`.
    pub(crate) fn first_not_in(&self, other: &Self) -> Option<u64> {
        self.ranges().find_map(|(first, last)| {
            let missing = other.first_missing_from(first);
            (missing <= last).then_some(missing)
        })
    }

    /// The lowest number that is at least `seq` and is not seen.
    fn first_missing_from(&self, seq: u64) -> u64 {
        let seq = seq.max(self.prefix + 1);
        // A gap follows every range, so the number after a range is missing.
        self.range_around(seq).map_or(seq, |(_, last)| last + 1)
    }

    /// The range in `beyond` that contains `seq`.
    fn range_around(&self, seq: u64) -> Option<(u64, u64)> {
        let index = self.beyond.partition_point(|&(_, last)| last < seq);
        self.beyond
            .get(index)
            .copied()
            .filter(|&(first, _)| first <= seq)
    }

    /// The highest number seen.
    #[must_use]
    pub fn last(&self) -> u64 {
        self.beyond.last().map_or(self.prefix, |&(_, last)| last)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.last() == 0
    }

    #[must_use]
    pub fn has(&self, seq: u64) -> bool {
        seq <= self.prefix || self.range_around(seq).is_some()
    }

    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        self.covers_range(1, other.prefix)
            && other
                .beyond
                .iter()
                .all(|&(first, last)| self.covers_range(first, last))
    }

    fn covers_range(&self, first: u64, last: u64) -> bool {
        let first = first.max(self.prefix + 1);
        if first > last {
            return true;
        }
        // Ranges never touch, so a single range must contain all numbers beyond the prefix.
        self.range_around(first).is_some_and(|(_, end)| last <= end)
    }

    /// Adds the numbers from `first` to `last`, inclusive. Does nothing if `first > last`.
    pub fn add(&mut self, first: u64, last: u64) {
        if first > last {
            return;
        }

        let touches_prefix = first <= self.prefix.saturating_add(1);
        if touches_prefix {
            self.prefix = self.prefix.max(last);
            self.extend_prefix();
        } else {
            self.add_beyond_prefix(first, last);
        }
    }

    /// Inserts a range into `beyond`, and merges it with the ranges that it overlaps or touches.
    fn add_beyond_prefix(&mut self, first: u64, last: u64) {
        // Find the indexes `from..until` of those ranges.
        let from = self
            .beyond
            .partition_point(|&(_, end)| end.saturating_add(1) < first);
        let until = self
            .beyond
            .partition_point(|&(start, _)| start <= last.saturating_add(1));
        let touches_none = from == until;
        if touches_none {
            self.beyond.insert(from, (first, last));
            return;
        }

        let (lowest, _) = self.beyond[from];
        let (_, highest) = self.beyond[until - 1];
        let merged = (first.min(lowest), last.max(highest));
        self.beyond.splice(from..until, [merged]);
    }

    /// Adds all numbers in `other` to this set.
    pub fn join(&mut self, other: &Self) {
        self.add(1, other.prefix);
        for &(first, last) in &other.beyond {
            self.add(first, last);
        }
    }

    /// Merges into the prefix the ranges that no gap separates from it any more.
    fn extend_prefix(&mut self) {
        let mut taken = 0;
        for &(first, last) in &self.beyond {
            if first > self.prefix.saturating_add(1) {
                break;
            }
            self.prefix = self.prefix.max(last);
            taken += 1;
        }
        self.beyond.drain(..taken);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn seen_behaves_like_a_set(ranges in prop::collection::vec((1_u64..60, 0_u64..6), 0..30)) {
            let mut seen = Seen::default();
            let mut model = BTreeSet::new();
            for (first, more) in ranges {
                seen.add(first, first + more);
                model.extend(first..=first + more);
                for n in 1..80 {
                    prop_assert_eq!(seen.has(n), model.contains(&n), "{} in {:?}", n, seen);
                }
                prop_assert!(seen.beyond().windows(2).all(|two| two[0].1 + 1 < two[1].0));
                prop_assert!(seen.beyond().first().is_none_or(|r| r.0 > seen.prefix() + 1));
                prop_assert_eq!(seen.last(), model.last().copied().unwrap_or(0));
            }
        }

        #[test]
        fn covers_is_the_superset_relation_and_join_is_the_union(
            a in prop::collection::vec((1_u64..30, 0_u64..4), 0..8),
            b in prop::collection::vec((1_u64..30, 0_u64..4), 0..8),
        ) {
            let build = |ranges: &[(u64, u64)]| {
                let mut seen = Seen::default();
                ranges.iter().for_each(|&(first, more)| seen.add(first, first + more));
                seen
            };
            let a = build(&a);
            let b = build(&b);
            let superset = (1..60).all(|n| !b.has(n) || a.has(n));
            prop_assert_eq!(a.covers(&b), superset);
            prop_assert_eq!(b.first_not_in(&a), (1..60).find(|&n| b.has(n) && !a.has(n)));
            let mut joined = a.clone();
            joined.join(&b);
            prop_assert!((1..60).all(|n| joined.has(n) == (a.has(n) || b.has(n))));
        }
    }
}
