//! Sets of times, and values that change over time. Checkers state their invariants with these.

use std::ops::{BitAnd, BitOr, Sub};

use base::{Duration, Time};

/// A time after the end of any run.
pub const NEVER: Time = Time(u64::MAX);

/// A set of times, as sorted intervals that include their start, exclude their end and never touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Spans(Vec<(Time, Time)>);

impl Spans {
    #[must_use]
    pub fn since(from: Time) -> Self {
        Self::from_iter([(from, NEVER)])
    }

    /// The union of the intervals of length `span` that start at each of `instants`.
    pub fn after(instants: impl IntoIterator<Item = Time>, span: Duration) -> Self {
        instants.into_iter().map(|at| (at, at + span)).collect()
    }

    /// The intervals, earliest first.
    pub fn iter(&self) -> impl Iterator<Item = (Time, Time)> + '_ {
        self.0.iter().copied()
    }

    #[must_use]
    pub fn first(&self) -> Option<Time> {
        self.0.first().map(|span| span.0)
    }

    #[must_use]
    pub fn around(&self, at: Time) -> Option<(Time, Time)> {
        let next = self.0.get(self.0.partition_point(|span| span.1 <= at));
        next.copied().filter(|span| span.0 <= at)
    }

    #[must_use]
    pub fn contains(&self, at: Time) -> bool {
        self.around(at).is_some()
    }

    /// Whether any time from `from` to `until`, inclusive, is in the set.
    #[must_use]
    pub fn meets(&self, from: Time, until: Time) -> bool {
        let next = self.0.get(self.0.partition_point(|span| span.1 <= from));
        next.is_some_and(|span| span.0 <= until)
    }

    /// The total time that the set covers between `from` and `until`.
    #[must_use]
    pub fn length(&self, from: Time, until: Time) -> Duration {
        let parts = self.iter().map(|it| it.1.min(until).since(it.0.max(from)));
        parts.sum()
    }

    /// Returns the times at which the set has held without a break for at least `span`.
    #[must_use]
    pub fn held(&self, span: Duration) -> Self {
        self.iter().map(|it| (it.0 + span, it.1)).collect()
    }

    /// Returns the times at which the set holds, or has held within the last `span`.
    #[must_use]
    pub fn recently(&self, span: Duration) -> Self {
        self.iter().map(|it| (it.0, it.1 + span)).collect()
    }

    /// Extends each interval whose end lies inside an interval of `other` to the end of that interval.
    #[must_use]
    pub fn extended_by(&self, other: &Self) -> Self {
        let extend = |it: (Time, Time)| (it.0, other.around(it.1).map_or(it.1, |it| it.1));
        self.iter().map(extend).collect()
    }

    /// Returns all times that are not in the set.
    #[must_use]
    pub fn complement(&self) -> Self {
        let starts = [Time::ZERO].into_iter().chain(self.iter().map(|it| it.1));
        let ends = self.iter().map(|it| it.0).chain([NEVER]);
        starts.zip(ends).collect()
    }
}

impl FromIterator<(Time, Time)> for Spans {
    fn from_iter<I: IntoIterator<Item = (Time, Time)>>(spans: I) -> Self {
        let mut spans: Vec<_> = spans.into_iter().filter(|it| it.0 < it.1).collect();
        spans.sort_unstable();
        spans.dedup_by(|next, kept| {
            let touches = next.0 <= kept.1;
            kept.1 = if touches { kept.1.max(next.1) } else { kept.1 };
            touches
        });
        Self(spans)
    }
}

impl FromIterator<Self> for Spans {
    /// Returns the union of the sets.
    fn from_iter<I: IntoIterator<Item = Self>>(sets: I) -> Self {
        sets.into_iter().flat_map(|set| set.0).collect()
    }
}

impl BitOr<&Self> for Spans {
    type Output = Self;

    fn bitor(self, other: &Self) -> Self {
        self.iter().chain(other.iter()).collect()
    }
}

impl BitAnd<&Self> for Spans {
    type Output = Self;

    fn bitand(self, other: &Self) -> Self {
        let overlaps = |(from, until): (Time, Time)| {
            let rest = other.0[other.0.partition_point(|it| it.1 <= from)..].iter();
            let inside = rest.take_while(move |it| it.0 < until);
            inside.map(move |it| (it.0.max(from), it.1.min(until)))
        };
        Self(self.iter().flat_map(overlaps).collect())
    }
}

impl Sub<&Self> for Spans {
    type Output = Self;

    fn sub(self, other: &Self) -> Self {
        self.bitand(&other.complement())
    }
}

/// A value that changes over time. It has no value before the first change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Series<T>(Vec<(Time, T)>);

impl<T> Default for Series<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T: PartialEq> Series<T> {
    /// Sets the value from `at` on. Times must not decrease.
    pub fn set(&mut self, at: Time, value: T) {
        if self.last() != Some(&value) {
            self.0.push((at, value));
        }
    }

    #[must_use]
    pub fn last(&self) -> Option<&T> {
        self.0.last().map(|(_, value)| value)
    }

    #[must_use]
    pub fn at(&self, at: Time) -> Option<&T> {
        let periods = &self.0[..self.0.partition_point(|it| it.0 <= at)];
        periods.last().map(|(_, value)| value)
    }

    /// Every change, earliest first.
    #[must_use]
    pub fn changes(&self) -> &[(Time, T)] {
        &self.0
    }

    /// The times at which the value satisfies `holds`.
    pub fn when(&self, holds: impl Fn(&T) -> bool) -> Spans {
        let ends = self.0.iter().skip(1).map(|it| it.0).chain([NEVER]);
        let spans = self.0.iter().zip(ends).filter(|(it, _)| holds(&it.1));
        spans.map(|(it, until)| (it.0, until)).collect()
    }
}

#[cfg(test)]
mod tests {
    use base::Rng;

    use super::*;

    #[test]
    fn every_operation_agrees_with_its_definition_at_each_instant() {
        for seed in 0..300 {
            let mut rng = Rng::new(seed);
            let mut draw = || {
                let spans = (0..4).map(|_| (Time(rng.below(40)), Time(rng.below(40))));
                let spans: Vec<_> = spans.collect();
                let has = |at| spans.iter().any(|it| (it.0..it.1).contains(&Time(at)));
                let plain: Vec<bool> = (0..50).map(has).collect();
                (Spans::from_iter(spans), plain)
            };
            let (a, in_a) = draw();
            let (b, in_b) = draw();
            let span = Duration::from_micros(3);
            for (i, at) in (3..50).map(|i| (i, Time(i as u64))) {
                assert_eq!((a.clone() & &b).contains(at), in_a[i] && in_b[i]);
                assert_eq!((a.clone() | &b).contains(at), in_a[i] || in_b[i]);
                assert_eq!((a.clone() - &b).contains(at), in_a[i] && !in_b[i]);
                let window = &in_a[i - 3..=i];
                assert_eq!(a.held(span).contains(at), !window.contains(&false));
                assert_eq!(a.recently(span).contains(at), window.contains(&true));
                assert_eq!(a.meets(at - span, at), window.contains(&true));
                let is_extended = (0..=i).any(|j| in_a[j] && !in_b[j + 1..=i].contains(&false));
                assert_eq!(a.extended_by(&b).contains(at), is_extended);
            }
        }
    }
}
