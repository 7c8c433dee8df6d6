//! The `maintenance` section: recurring windows during which notifications are suppressed.

use std::sync::Arc;

use base::{Duration, Wall};
use config_reader::cron::Cron;
use config_reader::decode::Decoder;
use config_reader::values::zone;
use config_reader::yaml::Node;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use model::alerting::{Matcher, Quieting, Silence};

use crate::config::{matchers, name};

/// A recurring maintenance window.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MaintenanceWindow {
    /// The name, which is also the ID of its silences.
    pub name: Arc<str>,
    cron: Cron,
    duration: Duration,
    zone: TimeZone,
    /// Selects the targets that it covers.
    pub of: Box<[Matcher]>,
}

/// How many future occurrences a plan holds. The plan is rebuilt long before they have passed.
const AHEAD: usize = 48;

/// Reads the `maintenance` section. Errors go to `decoder`.
pub fn windows(decoder: &mut Decoder<'_>, node: Node<'_>) -> Vec<MaintenanceWindow> {
    let items = decoder.list("maintenance", node).unwrap_or_default();
    let windows = items.into_iter().filter_map(|item| window(decoder, item));
    windows.collect()
}

fn window(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<MaintenanceWindow> {
    let at = node.at;
    let before = decoder.errors.count();
    let mut fields = decoder.fields("an entry of 'maintenance'", node)?;
    let name = fields.read(decoder, "name", name);
    let cron = fields.read(decoder, "cron", |r, k, n| r.parsed(k, n, str::parse));
    let duration = fields.read(decoder, "for", Decoder::duration);
    let zone = fields.read(decoder, "zone", zone);
    let of = fields.take("match").map(|node| matchers(decoder, node));
    fields.finish(decoder, &[]);
    let (Some(name), Some(cron), Some(duration)) = (name, cron, duration) else {
        if decoder.errors.count() == before {
            decoder.error(at, "a maintenance window needs 'name', 'cron' and 'for'");
        }
        return None;
    };
    if duration < Duration::from_secs(1) {
        let message = "a maintenance window lasts less than a second; check the unit of 'for' in";
        decoder.warnings.add(message, &name);
    }
    Some(MaintenanceWindow {
        name,
        cron,
        duration,
        zone: zone.unwrap_or(TimeZone::UTC),
        of: of.unwrap_or_default(),
    })
}

impl MaintenanceWindow {
    /// The start and end of up to `limit` occurrences, beginning with the current one, if any.
    pub fn next(&self, now: Wall, limit: usize) -> Vec<(Timestamp, Timestamp)> {
        let duration = i64::try_from(self.duration.as_millis()).unwrap_or(i64::MAX);
        let from = Timestamp::from_millisecond(now.0.saturating_sub(duration)).unwrap_or_default();
        let opens = self.cron.after(from, &self.zone, limit + 1).into_iter();
        let spans = opens.filter_map(|open| {
            let end = open.as_millisecond().checked_add(duration)?;
            Some((open, Timestamp::from_millisecond(end).ok()?))
        });
        let spans = spans.filter(|(_, end)| end.as_millisecond() > now.0);
        spans.take(limit).collect()
    }

    /// The occurrences as silences, including those that closed recently enough to affect flapping.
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

    /// Formats a time in the window's time zone.
    pub fn format_time(&self, at: Timestamp) -> String {
        let local = at.to_zoned(self.zone.clone());
        let zone = self.zone.iana_name().unwrap_or("UTC");
        format!("{} {zone}", local.strftime("%a %Y-%m-%d %H:%M"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_that_has_just_closed_is_still_listed() {
        let window = MaintenanceWindow {
            name: "nightly".into(),
            cron: "0 0 * * *".parse().unwrap(),
            duration: Duration::from_mins(5),
            zone: TimeZone::UTC,
            of: Box::default(),
        };
        let day = 86_400_000;
        let first = |minute: i64| window.silences(Wall(day + minute * 60_000))[0].from.0 / day;
        assert_eq!([1, 10, 30].map(first), [1, 1, 2]);
    }
}
