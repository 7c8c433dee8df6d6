//! Five-field cron schedules, evaluated in a time zone.
//!
//! Clock changes follow cron(8). A job at a fixed time runs right after a change that skips that time,
//! and once if the time repeats. A job with `*` as its minute or hour follows the new time.
//!
//! The `croner` crate is not used, because stored schedules would change: with any of its options, `mon/2`
//! omits Sunday, `5/1` runs every minute from 5, and `+5` is an error or has another meaning.

use base::Wall;
use jiff::civil::Date;
use jiff::tz::{AmbiguousOffset, TimeZone};
use jiff::{Timestamp, ToSpan};
use model::Schedule;

/// A schedule: minutes, hours, days of the month, months and days of the week.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cron {
    fields: [u64; 5],
    /// If both day fields are restricted, a match in either is enough.
    either_day: bool,
    /// Neither the minute nor the hour starts with `*`.
    has_fixed_time: bool,
}

const SEARCHED_DAYS: usize = 4 * 366 + 1;
const FIELDS: [(&str, u32, u32); 5] = [
    ("minute", 0, 59),
    ("hour", 0, 23),
    ("day of the month", 1, 31),
    ("month", 1, 12),
    ("day of the week", 0, 7),
];
const MONTHS: [&str; 12] = [
    "jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec",
];
const DAYS: [&str; 7] = ["sun", "mon", "tue", "wed", "thu", "fri", "sat"];

impl std::str::FromStr for Cron {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = match text.trim() {
            "@hourly" => "0 * * * *",
            "@daily" | "@midnight" => "0 0 * * *",
            "@weekly" => "0 0 * * 0",
            "@monthly" => "0 0 1 * *",
            other => other,
        };

        let parts: Vec<&str> = text.split_whitespace().collect();
        let parts: [&str; 5] = parts.try_into().map_err(|parts: Vec<&str>| {
            let count = parts.len();
            format!(
                "a cron expression needs 5 fields (minute hour day month weekday), found \
                 {count}; for example, \"0 3 * * 0\" is 03:00 on Sundays"
            )
        })?;

        let mut fields = [0; 5];
        for (at, part) in parts.iter().enumerate() {
            fields[at] = field(part, at)?;
        }
        // Sunday is 0 and 7.
        fields[4] |= fields[4] >> 7 & 1;

        let either_day = !parts[2].starts_with('*') && !parts[4].starts_with('*');
        Ok(Self {
            fields,
            either_day,
            has_fixed_time: !parts[0].starts_with('*') && !parts[1].starts_with('*'),
        })
    }
}

fn field(text: &str, at: usize) -> Result<u64, String> {
    let (what, min, max) = FIELDS[at];
    let invalid = || {
        format!(
            "invalid {what} '{text}'; use a number from {min} to {max} or a form such as \
             '*', '1,2', '1-5' or '*/5'"
        )
    };

    let number = |text: &str| -> Result<u32, String> {
        let lower = text.to_lowercase();
        let named = match at {
            3 => MONTHS.iter().position(|name| *name == lower).map(|n| n + 1),
            4 => DAYS.iter().position(|name| *name == lower),
            _ => None,
        };
        let number = match named {
            Some(number) => u32::try_from(number).ok(),
            None => text.parse().ok(),
        };
        number
            .filter(|n| (min..=max).contains(n))
            .ok_or_else(invalid)
    };

    let mut bits = 0_u64;
    for item in text.split(',') {
        let (range, step) = match item.split_once('/') {
            Some((range, step)) => (
                range,
                step.parse::<u32>()
                    .ok()
                    .filter(|s| *s > 0)
                    .ok_or_else(invalid)?,
            ),
            None => (item, 1),
        };
        let (from, until) = match range.split_once('-') {
            _ if range == "*" => (min, max.min(if at == 4 { 6 } else { max })),
            Some((from, until)) => (number(from)?, number(until)?),
            None if step > 1 => (number(range)?, max),
            None => (number(range)?, number(range)?),
        };
        if from > until {
            return Err(invalid());
        }
        for n in (from..=until).step_by(step as usize) {
            bits |= 1 << n;
        }
    }
    Ok(bits)
}

impl Cron {
    fn has(&self, at: usize, value: i8) -> bool {
        self.fields[at] >> value & 1 == 1
    }

    fn is_day(&self, date: Date) -> bool {
        let of_month = self.has(2, date.day());
        let of_week = self.has(4, date.weekday().to_sunday_zero_offset());
        let is_day = if self.either_day {
            of_month || of_week
        } else {
            of_month && of_week
        };
        is_day && self.has(3, date.month())
    }

    /// The runs of one local date, in order.
    fn runs_on(&self, date: Date, zone: &TimeZone) -> Vec<Timestamp> {
        let mut runs = Vec::new();
        for hour in (0..24).filter(|hour| self.has(1, *hour) && self.is_day(date)) {
            for minute in (0..60).filter(|minute| self.has(0, *minute)) {
                let time = zone.to_ambiguous_timestamp(date.at(hour, minute, 0, 0));
                let earlier = time.earlier().ok();
                let later = time.later().ok();
                match (time.offset(), self.has_fixed_time) {
                    (AmbiguousOffset::Gap { .. }, true) => {
                        let change = earlier.and_then(|at| zone.following(at).next());
                        runs.extend(change.map(|it| it.timestamp()));
                    }
                    (AmbiguousOffset::Gap { .. }, false) => {}
                    (AmbiguousOffset::Fold { .. }, false) => {
                        runs.extend(earlier.iter().chain(&later))
                    }
                    _ => runs.extend(earlier),
                }
            }
        }
        runs.sort_unstable();
        runs.dedup();
        runs
    }

    /// Up to `limit` runs at or after `from`, in order. Searches four years ahead.
    pub fn after(&self, from: Timestamp, zone: &TimeZone, limit: usize) -> Vec<Timestamp> {
        // A change at midnight can move a run of the previous date to `from`.
        let first = zone.to_datetime(from.checked_sub(1.second()).unwrap_or(from));
        let dates = first.date().series(1.day()).take(SEARCHED_DAYS);
        let mut previous = None;
        let runs = dates.flat_map(|date| self.runs_on(date, zone));
        let runs = runs.filter(|at| *at >= from && previous.replace(*at) != Some(*at));
        runs.take(limit).collect()
    }

    /// The last run at or before `until`. Searches four years back.
    pub(crate) fn last(&self, until: Timestamp, zone: &TimeZone) -> Option<Timestamp> {
        let dates = zone.to_datetime(until).date().series((-1).day());
        dates.take(SEARCHED_DAYS).find_map(|date| {
            let runs = self.runs_on(date, zone);
            runs.into_iter().rfind(|at| *at <= until)
        })
    }
}

/// The last run at or before `at` and the first run after it: the node's [`model::Calendar`].
pub fn runs_around(schedule: &Schedule, at: Wall) -> Option<(Wall, Wall)> {
    let cron: Cron = schedule.cron.parse().ok()?;
    let zone = TimeZone::get(&schedule.zone).ok()?;
    let time = |millis| Timestamp::from_millisecond(millis).ok();
    let previous = cron.last(time(at.0)?, &zone)?;
    let next = cron.after(time(at.0.checked_add(1)?)?, &zone, 1).pop()?;
    Some((Wall(previous.as_millisecond()), Wall(next.as_millisecond())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn opens(cron: &str, zone: &str, from: &str, max: usize) -> Vec<String> {
        let zone = TimeZone::get(zone).unwrap();
        let from: Timestamp = from.parse().unwrap();
        let found = cron.parse::<Cron>().unwrap().after(from, &zone, max);
        found.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn runs_follow_local_time_across_clock_changes() {
        let found = opens("0 3 * * 0", "Europe/Berlin", "2026-10-17T00:00:00Z", 3);
        let sundays = [
            "2026-10-18T01:00:00Z",
            "2026-10-25T02:00:00Z",
            "2026-11-01T02:00:00Z",
        ];
        assert_eq!(found, sundays);
        // 02:30 does not exist on this day: it opens when the clock has moved.
        let found = opens("30 2 * * *", "Europe/Berlin", "2026-03-28T12:00:00Z", 2);
        assert_eq!(found, ["2026-03-29T01:00:00Z", "2026-03-30T00:30:00Z"]);
        // 02:30 comes twice on this one: it opens once.
        let found = opens("30 2 * * *", "Europe/Berlin", "2026-10-24T12:00:00Z", 2);
        assert_eq!(found, ["2026-10-25T00:30:00Z", "2026-10-26T01:30:00Z"]);
    }

    #[test]
    fn a_job_with_a_wildcard_follows_the_new_time() {
        let found = opens("*/30 * * * *", "Europe/Berlin", "2026-10-25T00:01:00Z", 4);
        let times = ["00:30", "01:00", "01:30", "02:00"];
        assert_eq!(found, times.map(|it| format!("2026-10-25T{it}:00Z")));
        let found = opens("*/30 2 * * *", "Europe/Berlin", "2026-03-28T12:00:00Z", 1);
        assert_eq!(found, ["2026-03-30T00:00:00Z"]);
    }

    #[test]
    fn weekday_schedule_skips_the_weekend() {
        let cron = "0 3 * * mon-fri".into();
        let zone = "Europe/Berlin".into();
        let at = |text: &str| Wall(text.parse::<Timestamp>().unwrap().as_millisecond());
        let friday = at("2026-10-23T01:00:00Z");
        let monday = at("2026-10-26T02:00:00Z");
        assert_eq!(
            runs_around(&Schedule { cron, zone }, friday),
            Some((friday, monday))
        );
    }

    #[test]
    fn fields_are_lists_ranges_steps_and_names() {
        let at = "2026-01-01T00:00:00Z";
        assert_eq!(
            opens("*/20 9-10 * * mon-fri", "UTC", at, 3)[2],
            "2026-01-01T09:40:00Z"
        );
        // The 13th, or a Friday.
        assert_eq!(
            opens("0 0 13 * fri", "UTC", at, 3)[2],
            "2026-01-13T00:00:00Z"
        );
        assert_eq!(
            opens("0 0 29 feb *", "UTC", at, 1),
            ["2028-02-29T00:00:00Z"]
        );
        assert_eq!(opens("0 0 * * 7", "UTC", at, 1), ["2026-01-04T00:00:00Z"]);
        assert_eq!(
            opens("0 0 * * mon/2", "UTC", at, 2)[1],
            "2026-01-04T00:00:00Z"
        );
        for invalid in [
            "",
            "0 3 * *",
            "60 * * * *",
            "* * 0 * *",
            "5-1 * * * *",
            "*/0 * * * *",
        ] {
            assert!(invalid.parse::<Cron>().is_err(), "{invalid}");
        }
        assert!(opens("0 0 31 2 *", "UTC", at, 1).is_empty());
    }

    #[test]
    fn last_run_is_found_across_days_without_runs() {
        let last = |cron: &str, until: &str| {
            let berlin = TimeZone::get("Europe/Berlin").unwrap();
            let found = cron
                .parse::<Cron>()
                .unwrap()
                .last(until.parse().unwrap(), &berlin);
            found.map(|at| at.to_string())
        };
        let friday = Some("2026-12-18T02:00:00Z".to_owned());
        // A Sunday; the job runs on weekdays.
        assert_eq!(last("0 3 * * mon-fri", "2026-12-20T12:00:00Z"), friday);
        assert_eq!(last("0 3 * * mon-fri", "2026-12-18T02:00:00Z"), friday);
        let evening = Some("2026-12-19T22:55:00Z".to_owned());
        assert_eq!(last("*/5 6-23 * * *", "2026-12-20T03:00:00Z"), evening);
        assert_eq!(last("0 0 31 2 *", "2026-12-20T03:00:00Z"), None);
    }
}
