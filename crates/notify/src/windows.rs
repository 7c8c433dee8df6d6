//! Maintenance windows: when they open, in the time zone that people think in.
//!
//! Does not know who is silenced meanwhile.

use std::sync::Arc;

use base::{Duration, Wall};
use config_reader::cron::Cron;
use health::alerting::{Matcher, Quieting, Silence};
use jiff::Timestamp;
use jiff::tz::TimeZone;

/// A window that comes again and again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Window {
    pub name: Arc<str>,
    pub(crate) cron: Cron,
    pub(crate) lasts: Duration,
    pub(crate) zone: TimeZone,
    pub of: Box<[Matcher]>,
}

/// So many openings are known ahead; the config is looked through anew long before they are over.
const AHEAD: usize = 48;

impl Window {
    /// When it opens next, the open one first; with its end.
    pub fn next(&self, now: Wall, most: usize) -> Vec<(Timestamp, Timestamp)> {
        let lasts = i64::try_from(self.lasts.as_millis()).unwrap_or(i64::MAX);
        let from = Timestamp::from_millisecond(now.0.saturating_sub(lasts)).unwrap_or_default();
        let opens = self.cron.after(from, &self.zone, most + 1).into_iter();
        let spans = opens.filter_map(|open| {
            let end = open.as_millisecond().checked_add(lasts)?;
            Some((open, Timestamp::from_millisecond(end).ok()?))
        });
        let spans = spans.filter(|(_, end)| end.as_millisecond() > now.0);
        spans.take(most).collect()
    }

    /// The openings as silences, including those that closed recently enough to affect flapping.
    pub(crate) fn silences(&self, now: Wall) -> Vec<Silence> {
        let past = Silence::AFFECTS_FLAPPING;
        let since = now.plus_micros(-i64::try_from(past.as_micros()).expect("minutes"));
        let closed = self
            .next(since, AHEAD)
            .into_iter()
            .filter(|(_, end)| end.as_millisecond() <= now.0);
        let spans = closed.chain(self.next(now, AHEAD));
        let silence = |(from, until): (Timestamp, Timestamp)| Silence {
            id: Arc::clone(&self.name),
            of: self.of.clone(),
            from: Wall(from.as_millisecond()),
            until: Wall(until.as_millisecond()),
            by: "the config".into(),
            why: "maintenance".into(),
            kind: Quieting::Window(self.zone.iana_name().unwrap_or("UTC").into()),
            updated: Wall(0),
        };
        spans.map(silence).collect()
    }

    /// A moment as people there say it.
    pub fn say(&self, at: Timestamp) -> String {
        let there = at.to_zoned(self.zone.clone());
        let zone = self.zone.iana_name().unwrap_or("UTC");
        format!("{} {zone}", there.strftime("%a %Y-%m-%d %H:%M"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_that_has_just_closed_is_still_listed() {
        let window = Window {
            name: "nightly".into(),
            cron: "0 0 * * *".parse().unwrap(),
            lasts: Duration::from_mins(5),
            zone: TimeZone::UTC,
            of: Box::default(),
        };
        let day = 86_400_000;
        let first = |minute: i64| window.silences(Wall(day + minute * 60_000))[0].from.0 / day;
        assert_eq!([1, 10, 30].map(first), [1, 1, 2]);
    }
}
