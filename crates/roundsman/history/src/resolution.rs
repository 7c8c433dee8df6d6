//! The four resolutions of the buckets, with their period lengths and retention.

use base::{Duration, Wall};

/// A resolution of the history. Its periods are aligned to the Unix epoch, so that all nodes agree on them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Resolution {
    /// Five-minute periods, kept for two hours.
    Minutes,
    /// Hours, kept for a week.
    Hours,
    /// Days, kept for three months.
    Days,
    /// Weeks, kept for a year.
    Weeks,
}

impl Resolution {
    /// All resolutions, finest first.
    pub const ALL: [Self; 4] = [Self::Minutes, Self::Hours, Self::Days, Self::Weeks];

    /// How long one period is, in milliseconds.
    #[must_use]
    pub const fn period_ms(self) -> i64 {
        match self {
            Self::Minutes => 300_000,
            Self::Hours => 3_600_000,
            Self::Days => 86_400_000,
            Self::Weeks => 604_800_000,
        }
    }

    /// How many periods are kept, including the one in progress.
    #[must_use]
    pub const fn count(self) -> u32 {
        match self {
            Self::Minutes => 24,
            Self::Hours => 170,
            Self::Days => 93,
            Self::Weeks => 53,
        }
    }

    /// The unit of stored durations, in milliseconds. A period's length in this unit must fit in 20 bits.
    pub(crate) const fn unit_ms(self) -> u32 {
        match self {
            Self::Minutes => 1,
            Self::Hours => 10,
            Self::Days => 100,
            Self::Weeks => 1_000,
        }
    }

    /// The next finer resolution.
    pub(crate) const fn finer(self) -> Option<Self> {
        match self {
            Self::Minutes => None,
            Self::Hours => Some(Self::Minutes),
            Self::Days => Some(Self::Hours),
            Self::Weeks => Some(Self::Days),
        }
    }

    /// The periods of the next finer resolution that make up this period.
    pub(crate) const fn parts(self, period: u32) -> std::ops::Range<u32> {
        let count = match self {
            Self::Minutes => return 0..0,
            Self::Hours => 12,
            Self::Days => 24,
            Self::Weeks => 7,
        };
        let first = period.saturating_mul(count);
        first..first.saturating_add(count)
    }

    /// The period that contains `at`.
    #[must_use]
    pub fn period_at(self, at: Wall) -> u32 {
        u32::try_from(at.0 / self.period_ms()).unwrap_or(0)
    }

    /// The hour that contains a period; `None` if the period is longer than an hour.
    pub(crate) fn hour_of(self, period: u32) -> Option<u32> {
        (self <= Self::Hours).then(|| Self::Hours.period_at(self.start(period)))
    }

    #[must_use]
    pub fn start(self, period: u32) -> Wall {
        Wall(i64::from(period) * self.period_ms())
    }

    /// Returns the finest resolution that covers the time from `now - over` to `now`, and the first period to read.
    #[must_use]
    pub fn for_the_last(over: Duration, now: Wall) -> (Self, u32) {
        let millis = i64::try_from(over.as_millis()).unwrap_or(i64::MAX);
        let resolution = match over.as_secs() {
            ..=3_600 => Self::Minutes,
            3_601..=604_800 => Self::Hours,
            604_801..=7_948_800 => Self::Days,
            7_948_801.. => Self::Weeks,
        };
        let from = resolution.period_at(Wall(now.0.saturating_sub(millis)));
        let oldest = resolution
            .period_at(now)
            .saturating_sub(resolution.count() - 1);
        (resolution, from.max(oldest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_supported_query_range_gets_a_resolution_that_covers_it() {
        let now = Wall(1_760_000_123_456);
        let day = 86_400;
        for (secs, resolution) in [
            (3_600, Resolution::Minutes),
            (day, Resolution::Hours),
            (7 * day, Resolution::Hours),
            (30 * day, Resolution::Days),
            (90 * day, Resolution::Days),
            (365 * day, Resolution::Weeks),
        ] {
            let (found, from) = Resolution::for_the_last(Duration::from_secs(secs), now);
            assert_eq!(found, resolution, "{secs} s");
            let span = (now.0 - resolution.start(from).0) / 1_000;
            let most = i64::try_from(secs).unwrap() + resolution.period_ms() / 1_000;
            // A year may span 54 weeks, but only 53 are kept. The result may thus be up to a week too short.
            let least = i64::try_from(secs).unwrap()
                - 7 * 86_400 * i64::from(resolution == Resolution::Weeks);
            assert!((least..=most).contains(&span), "{secs} s: {span}");
        }
    }

    #[test]
    fn each_period_is_exactly_covered_by_periods_of_the_next_finer_resolution() {
        for resolution in Resolution::ALL {
            let Some(finer) = resolution.finer() else {
                continue;
            };
            let parts = resolution.parts(77);
            assert_eq!(finer.start(parts.start), resolution.start(77));
            assert_eq!(finer.start(parts.end), resolution.start(78));
            assert!(u32::try_from(parts.len()).unwrap() * 2 <= finer.count() + 1);
        }
    }
}
