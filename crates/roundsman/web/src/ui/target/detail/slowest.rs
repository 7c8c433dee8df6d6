//! Says in words when a target was slow and why: its slowest check, and the other slow periods.

use std::cmp::Reverse;

use base::{Duration, Wall};
use health::Phase;
use history::Resolution;
use maud::{Html, html};
use net::text::rfc3339;
use service::reports::uptime::Uptime;

use super::source::{Sample, Source};
use crate::ui::common::format;

/// A response time is slow if it is this multiple of the usual one, and exceeds it by [`SLOW_MARGIN`].
const SLOW_FACTOR: u32 = 4;
/// Nobody notices that a target needs 8 ms instead of 1 ms.
const SLOW_MARGIN: Duration = Duration::from_millis(200);
const LISTED_OPEN: usize = 5;
/// Enough for every hour of a day.
const LISTED_MAX: usize = 24;

/// A period of one source.
#[derive(Clone, Copy)]
struct Entry<'a> {
    sample: Sample,
    /// Empty unless the chart shows several zones.
    zone: &'a str,
    /// The median of the source in the whole window.
    usual: Duration,
}

impl Entry<'_> {
    fn is_slow(&self, time: Duration) -> bool {
        time >= self.usual * SLOW_FACTOR && time >= self.usual + SLOW_MARGIN
    }

    /// Orders a lasting slow spell before a single slow check, which says less about the target.
    fn importance(&self) -> (bool, Duration) {
        (self.is_slow(self.sample.p95), self.sample.slowest)
    }
}

pub(super) fn show(sources: &[Source<'_>], window: &Uptime) -> Html {
    let mut entries = entries(sources, window);
    entries.sort_by_key(|entry| entry.sample.slowest);
    let Some(slowest) = entries.pop() else {
        return html! {};
    };

    entries.retain(|entry| entry.is_slow(entry.sample.slowest));
    entries.sort_by_key(|entry| Reverse(entry.importance()));
    entries.truncate(LISTED_MAX);

    let open_count = entries.len().min(LISTED_OPEN);
    let open = &entries[..open_count];
    let folded = &entries[open_count..];

    html! {
        div #slowest {
            p { "Slowest check: " (describe(&slowest, window)) }
            @if !open.is_empty() {
                h3 { "Other slow " (plural(window.resolution)) }
                (list(open, window))
            }
            @if !folded.is_empty() {
                details.folded #more-slow {
                    summary { (folded.len()) " more" }
                    (list(folded, window))
                }
            }
        }
    }
}

fn entries<'a>(sources: &[Source<'a>], window: &Uptime) -> Vec<Entry<'a>> {
    let mut entries = Vec::new();
    for source in sources {
        let samples = source.samples(window);
        let mut medians = Vec::from_iter(samples.iter().map(|sample| sample.median));
        medians.sort();
        let Some(&usual) = medians.get(medians.len().saturating_sub(1) / 2) else {
            continue;
        };

        let zone = if sources.len() > 1 { source.name } else { "" };
        entries.extend(samples.into_iter().map(|sample| Entry {
            sample,
            zone,
            usual,
        }));
    }
    entries
}

/// Lists the newest period first.
fn list(entries: &[Entry<'_>], window: &Uptime) -> Html {
    let mut entries = entries.to_vec();
    entries.sort_by_key(|entry| Reverse(entry.sample.span));
    html! { ul { @for entry in &entries { li { (describe(entry, window)) } } } }
}

/// "3.0 s at 02:14, of which 2.9 s waiting for the server."
fn describe(entry: &Entry<'_>, window: &Uptime) -> Html {
    let sample = &entry.sample;
    let now = window.until;
    html! {
        b { (rounded(sample.slowest)) }
        @match sample.check {
            Some(check) => { " at " (time_of_day(check.at, now)) }
            None => { " in the " (singular(window.resolution)) " from " (time_of_day(Wall(sample.span.from), now)) }
        }
        @if !entry.zone.is_empty() { " in zone " (entry.zone) }
        @if let Some(cause) = cause(sample) { ", " (cause) }
        "."
        @if entry.is_slow(sample.median) {
            " " span.quiet { "Half of the checks in that " (singular(window.resolution)) " took at least " (rounded(sample.median)) "." }
        }
    }
}

/// Names the longest phase of the slowest check: "of which 2.9 s waiting for the server".
pub(super) fn cause(sample: &Sample) -> Option<String> {
    let phases = sample.check?.phases?;
    let longest = Phase::ALL
        .into_iter()
        .max_by_key(|phase| phases.get(*phase))?;

    // The phases and their total are rounded separately.
    let took = phases.get(longest).min(sample.slowest);
    if took.is_zero() {
        return None;
    }

    let activity = match longest {
        Phase::Resolve => "resolving the name",
        Phase::Connect => "connecting",
        Phase::Tls => "in the TLS handshake",
        Phase::Processing => "waiting for the server",
        Phase::Transfer => "receiving the response",
    };
    let part = rounded(took);
    if part == rounded(sample.slowest) {
        Some(format!("nearly all of it {activity}"))
    } else {
        Some(format!("of which {part} {activity}"))
    }
}

/// A response time with fewer digits than that of the last check, because the history has rounded it.
pub(super) fn rounded(time: Duration) -> String {
    let seconds = time.as_secs_f64();
    let millis = seconds * 1_000.0;
    match time.as_micros() {
        0..1_000 => format!("{millis:.2} ms"),
        1_000..10_000 => format!("{millis:.1} ms"),
        10_000..995_000 => format!("{millis:.0} ms"),
        995_000..120_000_000 => format!("{seconds:.1} s"),
        _ => health::text::latency(time),
    }
}

/// A time with its date unless that is today. `target.js` converts it to the reader's zone.
fn time_of_day(at: Wall, now: Wall) -> Html {
    let moment = format::moment(at);
    let date = &moment[..10];
    let is_today = format::moment(now).starts_with(date);
    html! {
        time datetime=(rfc3339(at)) data-time-of-day {
            (&moment[11..16]) " UTC" @if !is_today { " on " (date) }
        }
    }
}

const fn singular(resolution: Resolution) -> &'static str {
    match resolution {
        Resolution::Minutes => "five-minute period",
        Resolution::Hours => "hour",
        Resolution::Days => "day",
        Resolution::Weeks => "week",
    }
}

const fn plural(resolution: Resolution) -> &'static str {
    match resolution {
        Resolution::Minutes => "periods",
        Resolution::Hours => "hours",
        Resolution::Days => "days",
        Resolution::Weeks => "weeks",
    }
}
