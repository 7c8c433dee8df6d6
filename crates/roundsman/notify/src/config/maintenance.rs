//! The `maintenance` section: recurring and one-time windows during which notifications are suppressed.

use std::sync::Arc;

use base::{Duration, Wall};
use config_reader::cron::Cron;
use config_reader::decode::{Decoder, Fields};
use config_reader::values::zone;
use config_reader::yaml::Node;
use config_reader::{Message, message, quote, term};
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::{AmbiguousOffset, TimeZone};
use model::alerting::{Matcher, Quieting, Silence};

use crate::config::{matchers, name};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MaintenanceWindow {
    /// The name, which is also the ID of its silences.
    pub name: Arc<str>,
    starts: Starts,
    pub duration: Duration,
    zone: TimeZone,
    /// Selects the targets that it covers.
    pub of: Box<[Matcher]>,
    /// The announcement on the public status page.
    pub text: Option<Arc<str>>,
    pub is_announced: bool,
    pub by: Arc<str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Starts {
    Recurring(Cron),
    Once(Timestamp),
}

/// The longest `text`, in characters.
const TEXT_MAX: usize = 1_000;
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

    let mut fields = decoder.fields(message!("an entry of {}", term::key("maintenance")), node)?;
    let name = fields.read(decoder, "name", name);
    let zone = fields.read(decoder, "zone", zone).unwrap_or(TimeZone::UTC);
    let schedule = schedule(decoder, &mut fields, &zone);
    let of = fields.take("match").map(|node| matchers(decoder, node));
    let text = fields.read(decoder, "text", |r, k, n| r.parsed(k, n, public_text));
    let announce = fields.read(decoder, "announce", Decoder::boolean);
    fields.finish(decoder, &[]);

    let (Some(name), Some((starts, duration))) = (name, schedule) else {
        if decoder.errors.count() == before {
            let message = message!(
                "a maintenance window needs {}, and either {} and {}, or {} with {} or {}",
                term::key("name"),
                term::key("cron"),
                term::key("for"),
                term::key("start"),
                term::key("end"),
                term::key("for")
            );
            decoder.error(at, message);
        }
        return None;
    };

    if duration < Duration::from_secs(1) {
        let message = "a maintenance window lasts less than a second; check the unit of 'for' in";
        decoder.warnings.add(message, &name);
    }

    Some(MaintenanceWindow {
        name,
        starts,
        duration,
        zone,
        of: of.unwrap_or_default(),
        text,
        is_announced: announce.unwrap_or(true),
        by: "the config".into(),
    })
}

/// Returns `None` without an error if a key is missing.
fn schedule(
    decoder: &mut Decoder<'_>,
    fields: &mut Fields<'_>,
    zone: &TimeZone,
) -> Option<(Starts, Duration)> {
    let time = |r: &mut Decoder<'_>, key: &str, node: &Node<'_>| {
        r.parsed(key, node, |text| parse_time(text, zone))
    };

    let cron = fields.read(decoder, "cron", |r, k, n| r.parsed(k, n, str::parse));
    let start = fields.read_at(decoder, "start", time);
    let end = fields.read_at(decoder, "end", time);
    let duration = fields.read_at(decoder, "for", Decoder::duration);

    match (cron, start, end, duration) {
        (Some(_), Some((_, at)), ..) | (Some(_), _, Some((_, at)), _) => decoder.fail(
            at,
            message!(
                "a window with {} is recurring; remove {} and {}, or remove {}",
                term::key("cron"),
                term::key("start"),
                term::key("end"),
                term::key("cron")
            ),
        ),
        (_, _, Some(_), Some((_, at))) => decoder.fail(
            at,
            message!(
                "{} conflicts with {}; remove one",
                term::key("for"),
                term::key("end")
            ),
        ),
        (Some(cron), .., Some((duration, _))) => Some((Starts::Recurring(cron), duration)),
        (_, Some((start, _)), Some((end, at)), _) => {
            match u64::try_from(end.as_millisecond() - start.as_millisecond()) {
                Ok(millis @ 1..) => Some((Starts::Once(start), Duration::from_millis(millis))),
                _ => decoder.fail(at, "the end is not after the start; choose a later end"),
            }
        }
        (_, Some((start, _)), _, Some((duration, at))) => match start.checked_add(duration) {
            Ok(_) => Some((Starts::Once(start), duration)),
            Err(_) => decoder.fail(
                at,
                message!(
                    "the window ends after the year 9999; shorten {}",
                    term::key("for")
                ),
            ),
        },
        _ => None,
    }
}

/// Parses an RFC 3339 time, or a local time that occurs exactly once in `zone`.
fn parse_time(text: &str, zone: &TimeZone) -> Result<Timestamp, String> {
    let invalid = || {
        let text = quote(text);
        format!("invalid time {text}; use a form such as 2030-01-31T22:00 or 2030-01-31T22:00:00Z")
    };

    // The parsers would accept a date as midnight, and would ignore a zone in brackets.
    if !text.contains(':') || text.contains('[') {
        return Err(invalid());
    }
    if let Ok(exact) = text.parse() {
        return Ok(exact);
    }

    let local: DateTime = text.parse().map_err(|_| invalid())?;
    let time = zone.to_ambiguous_timestamp(local);
    let name = zone_name(zone);
    match time.offset() {
        AmbiguousOffset::Unambiguous { .. } => time.unambiguous().map_err(|_| invalid()),
        AmbiguousOffset::Gap { .. } => Err(format!(
            "{text} does not exist in {name}, because the clocks go forward; choose another time"
        )),
        AmbiguousOffset::Fold { .. } => Err(format!(
            "{text} occurs twice in {name}, because the clocks go back; choose another time, or \
             state it in UTC"
        )),
    }
}

pub(crate) fn zone_name(zone: &TimeZone) -> &str {
    zone.iana_name().unwrap_or("UTC")
}

fn public_text(text: &str) -> Result<Arc<str>, Message> {
    let text = text.trim();
    if (1..=TEXT_MAX).contains(&text.chars().count()) {
        Ok(text.into())
    } else {
        Err(message!(
            "{} must have 1 to {TEXT_MAX} characters",
            term::key("text")
        ))
    }
}

impl MaintenanceWindow {
    /// The comment of a window's silences if it has no `text`.
    pub const NO_TEXT: &str = "maintenance";

    /// The start and end of up to `limit` occurrences, beginning with the current one, if any.
    pub fn next(&self, now: Wall, limit: usize) -> Vec<(Timestamp, Timestamp)> {
        let duration = i64::try_from(self.duration.as_millis()).unwrap_or(i64::MAX);
        let from = Timestamp::from_millisecond(now.0.saturating_sub(duration)).unwrap_or_default();
        let opens = match self.starts {
            Starts::Recurring(cron) => cron.after(from, &self.zone, limit + 1),
            Starts::Once(start) => vec![start],
        };
        let spans = opens.into_iter().filter_map(|open| {
            let end = open.as_millisecond().checked_add(duration)?;
            Some((open, Timestamp::from_millisecond(end).ok()?))
        });
        let spans = spans.filter(|(_, end)| end.as_millisecond() > now.0);
        spans.take(limit).collect()
    }

    /// The start and end of a one-time window, even if it has ended.
    pub fn once(&self) -> Option<(Wall, Wall)> {
        let Starts::Once(start) = self.starts else {
            return None;
        };
        let start = start.as_millisecond();
        Some((Wall(start), Wall(start + self.duration.as_millis() as i64)))
    }

    /// Why the window will never be in effect again, as the end of a sentence about it.
    pub fn why_over(&self, now: Wall) -> Option<&'static str> {
        self.next(now, 1).is_empty().then_some(match self.starts {
            Starts::Recurring(_) => "never starts",
            Starts::Once(_) => "has already ended",
        })
    }

    pub fn zone(&self) -> &str {
        zone_name(&self.zone)
    }

    /// `at` as a local time for `start` or `end`; `None` if that would be ambiguous.
    pub fn local_time(&self, at: Wall) -> Option<String> {
        let at = Timestamp::from_millisecond(at.0).ok()?;
        let text = self.zone.to_datetime(at).to_string();
        let text = text.strip_suffix(":00").unwrap_or(&text);
        (parse_time(text, &self.zone) == Ok(at)).then(|| text.to_owned())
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
            by: Arc::clone(&self.by),
            why: self.text.clone().unwrap_or_else(|| Self::NO_TEXT.into()),
            kind: if self.is_announced {
                Quieting::Window(self.zone().into())
            } else {
                Quieting::UnannouncedWindow(self.zone().into())
            },
            updated: Wall(0),
        };
        spans.map(silence).collect()
    }

    pub fn format_time(&self, at: Timestamp) -> String {
        let local = at.to_zoned_datetime(self.zone.clone());
        format!("{} {}", local.strftime("%a %Y-%m-%d %H:%M"), self.zone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_that_has_just_closed_is_still_listed() {
        let window = MaintenanceWindow {
            name: "nightly".into(),
            starts: Starts::Recurring("0 0 * * *".parse().unwrap()),
            duration: Duration::from_mins(5),
            zone: TimeZone::UTC,
            of: Box::default(),
            text: None,
            is_announced: true,
            by: "".into(),
        };
        let day = 86_400_000;
        let first = |minute: i64| window.silences(Wall(day + minute * 60_000))[0].from.0 / day;
        assert_eq!([1, 10, 30].map(first), [1, 1, 2]);
    }
}
