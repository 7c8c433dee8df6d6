//! Calendar months in UTC, by which the ledger is stored and expires.

use std::fmt;

use base::Wall;

const DAY_MS: i64 = 86_400_000;

/// A month, counted from January of the year 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Month(pub u32);

impl Month {
    /// Holds the few records that belong to no month. It never expires.
    pub const UNDATED: Self = Self(0);

    /// The month that contains `at`. Times outside the years 1970 to 9999 count as the nearest such month.
    #[must_use]
    pub fn of(at: Wall) -> Self {
        let days = (at.0 / DAY_MS).clamp(0, 2_932_896);
        // 400 years have 4,800 months and 146,097 days, so the estimate is off by at most one month.
        let mut month = Self(1970 * 12 + (days * 4_800 / 146_097) as u32 + 1);
        while month.start().0 > days * DAY_MS {
            month.0 -= 1;
        }
        month
    }

    #[must_use]
    pub const fn start(self) -> Wall {
        // In years that begin in March, a leap day is the last day, and five months have 153 days.
        let months = self.0 as i64 - 2;
        let year = months / 12;
        let month = months % 12;
        let days = 365 * year + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5;
        Wall((days - 719_468) * DAY_MS)
    }

    #[must_use]
    pub const fn end(self) -> Wall {
        Self(self.0 + 1).start()
    }

    /// Parses the form in which a month is displayed, such as `2026-01`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (year, month) = text.split_once('-')?;
        let (year, month): (u16, u8) = (year.parse().ok()?, month.parse().ok()?);
        let parsed = Self(u32::from(year) * 12 + u32::from(month.checked_sub(1)?));
        (parsed.to_string() == text).then_some(parsed)
    }
}

impl fmt::Display for Month {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:04}-{:02}", self.0 / 12, self.0 % 12 + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn months_have_the_lengths_of_the_calendar() {
        let mut start = 0;
        for year in 1970..2500 {
            let is_leap = year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
            let february = 28 + i64::from(is_leap);
            let lengths = [31, february, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];
            for (number, days) in (1..).zip(lengths) {
                let month = Month::parse(&format!("{year}-{number:02}")).unwrap();
                assert_eq!((month.start().0, Month::of(Wall(start))), (start, month));
                start += days * DAY_MS;
                assert_eq!((month.end().0, Month::of(Wall(start - 1))), (start, month));
            }
        }
        assert_eq!(["2026-13", "2026-1", "x"].map(Month::parse), [None; 3]);
    }
}
