//! The calendar days that a page shows, and a target's history on those days.
//!
//! History has UTC days, and hours for the last week. In another zone, a period that contains midnight is
//! divided as the journal's outages are.

use agent::storage::history::slice;
use base::{Duration, Wall};
use config::status_page::StatusPage;
use health::history::{Cell, Ring, Slice, TargetHistory};
use jiff::civil::Date;

use super::dates;

/// How many UTC days before today still have all their hours.
const DAYS_WITH_HOURS: u32 = 5;

/// The observed time of one day.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Day {
    /// The time that the service was up.
    pub up_ms: u64,
    /// The time that the service was down.
    pub down_ms: u64,
}

/// The days, oldest first and ending today, each with its first moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Calendar(pub Vec<(Date, Wall)>);

impl Calendar {
    /// The days that `page` shows at `now`, in its time zone.
    pub fn of(page: &StatusPage, now: Wall) -> Self {
        let today = dates::local(page, now).date();
        let dates = std::iter::successors(Some(today), |it| it.yesterday().ok());
        let days = dates.take(page.days.into()).filter_map(|date| {
            let start = date.to_zoned(page.timezone.clone()).ok()?;
            Some((date, Wall(start.timestamp().as_millisecond())))
        });
        let mut days = Vec::from_iter(days);
        days.reverse();
        Self(days)
    }

    /// The position of the day that contains `at`; `None` before the first.
    pub fn position(&self, at: Wall) -> Option<usize> {
        self.0.partition_point(|it| it.1 <= at).checked_sub(1)
    }

    pub(crate) fn is_utc(&self) -> bool {
        self.0.iter().all(|it| it.1.0 % Ring::Days.period_ms() == 0)
    }

    /// The periods that [`Self::days`] needs. The first slice covers all days.
    pub(crate) fn slices(&self, now: Wall) -> Vec<Slice> {
        let days = slice(Duration::from_hours(24) * self.0.len() as u32, now);
        let first = days.2.saturating_sub(DAYS_WITH_HOURS) * 24;
        match self.is_utc() {
            true => vec![days],
            false => vec![days, (Ring::Hours, first, Ring::Hours.period_at(now))],
        }
    }

    /// A target's time on each day. `outages` are its starts and ends.
    pub fn days(&self, history: &TargetHistory, outages: &[(Wall, Wall)], now: Wall) -> Vec<Day> {
        let mut days = vec![Day::default(); self.0.len()];
        let today = Ring::Days.period_at(now);
        let is_utc = self.is_utc();
        for (key, cell) in history.range((Ring::Days, 0)..=(Ring::Days, today)) {
            let hours = history.range((Ring::Hours, key.1 * 24)..(Ring::Hours, (key.1 + 1) * 24));
            let has_hours = !is_utc
                && key.1 + DAYS_WITH_HOURS >= today
                && hours.clone().any(|it| !it.1.is_empty());
            let periods = hours.filter(|_| has_hours);
            for ((ring, period), cell) in periods.chain((!has_hours).then_some((key, cell))) {
                let from = ring.start(*period);
                let until = ring.start(period + 1).min(now).max(from);
                self.add(&mut days, (from, until), cell, outages);
            }
        }
        days
    }

    fn add(
        &self,
        days: &mut [Day],
        (from, until): (Wall, Wall),
        cell: &Cell,
        outages: &[(Wall, Wall)],
    ) {
        let mut add = |at: Wall, up_ms: u64, down_ms: u64| {
            if let Some(position) = self.position(at) {
                days[position].up_ms += up_ms;
                days[position].down_ms += down_ms;
            }
        };
        let middle = Wall(from.0 + (until.0 - from.0) / 2);
        let down_ms = u64::from(cell.down_ms);
        add(middle, cell.up_ms.into(), 0);
        if down_ms == 0 {
            return;
        }
        let next = self.0.iter().map(|it| it.1).find(|it| *it > from);
        let midnight = next.map_or(until, |it| it.min(until));
        let overlap = |from: Wall, until: Wall| -> u64 {
            let lengths = outages
                .iter()
                .map(|it| it.1.min(until).0 - it.0.max(from).0);
            lengths.map(|it| it.max(0).unsigned_abs()).sum()
        };
        let before = overlap(from, midnight);
        let after = overlap(midnight, until);
        match (down_ms * before).checked_div(before + after) {
            Some(early) => {
                add(from, 0, early);
                add(midnight, 0, down_ms - early);
            }
            None => add(middle, 0, down_ms),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;

    #[test]
    fn downtime_belongs_to_the_local_day_on_which_it_happened() {
        // Day 100 + n begins at 05:00 UTC, as in New York.
        let days = (100..130).map(|day| (Date::ZERO, Wall((day * 24 + 5) * HOUR)));
        let calendar = Calendar(days.collect());
        let now = Wall((129 * 24 + 9) * HOUR);
        let down = |down_ms| Cell {
            down_ms,
            ..Cell::default()
        };
        let history = TargetHistory::from([
            ((Ring::Days, 110), down(3_000)),
            ((Ring::Days, 120), down(500)),
            ((Ring::Days, 129), down(70)),
            ((Ring::Hours, 129 * 24 + 4), down(70)),
        ]);
        let midnight = (110 * 24 + 5) * HOUR;
        let outages = [(Wall(midnight - 1_000), Wall(midnight + 2_000))];
        let days = calendar.days(&history, &outages, now);
        let found = days.iter().map(|it| it.down_ms).enumerate();
        assert_eq!(
            Vec::from_iter(found.filter(|it| it.1 > 0)),
            [(9, 1_000), (10, 2_000), (20, 500), (28, 70)]
        );
    }
}
