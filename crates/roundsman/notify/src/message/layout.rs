//! Lays out the text of a message within a service's size limit.
//!
//! Long details are shortened first, then targets are reduced to their names.

mod notes;
mod reasons;

use base::Wall;
use jiff::tz::TimeZone;
use model::alerting::{Item, Kind, Subject};

use crate::message::text::{is_link, one_line, shortened, tail};
use crate::message::wording::{
    are_open_outages, distinct, format_time, has_reason, line, names, summary,
};
use notes::notes;
use reasons::FEW;
pub(crate) use reasons::by_reason;

/// The most targets that a text describes. The others are listed or counted.
const DESCRIBED: usize = 20;
/// The most reasons in a summary, and the bytes for each of their parts. They suit a phone's screen.
const REASONS: usize = 8;
const SUMMARY_WIDTH: usize = 200;
/// The size limit in bytes where the receiver sets none. It fits in an environment variable.
pub(crate) const TEXT_MAX: usize = 60 << 10;

/// The text for a receiver without a limit of its own.
pub(crate) fn text(items: &[Item], now: Wall, zone: &TimeZone) -> String {
    fitted(items, &[], now, zone, |text| text.len() <= TEXT_MAX)
}

/// The most detailed text that `fits` accepts. It ends with the lines in `closing`.
pub(crate) fn fitted(
    items: &[Item],
    closing: &[String],
    now: Wall,
    zone: &TimeZone,
    fits: impl Fn(&str) -> bool,
) -> String {
    let items = distinct(items);
    let are_open = are_open_outages(&items);
    let notes = if are_open {
        notes(&items, zone)
    } else {
        Vec::new()
    };
    let most_entries = if are_open { 1 } else { FEW };
    let is_summary = items.len() > most_entries && items.iter().all(|it| it.kind == Kind::Outage);
    let sections = if is_summary {
        by_reason(&items)
    } else {
        items.iter().map(|item| vec![*item]).collect()
    };

    let limit = sections
        .len()
        .min(if is_summary { REASONS } else { DESCRIBED });
    let wide = [(limit, 2_000), (limit, 500)]
        .into_iter()
        .filter(|_| !is_summary);
    let layouts = wide.chain((1..=limit).rev().map(|count| (count, SUMMARY_WIDTH)));
    let mut text = String::new();
    for (count, width) in layouts.chain([(1, 100), (1, 60)]) {
        let (described, others) = sections.split_at(count);
        let mut lines = Vec::new();
        for section in described {
            lines.extend(match section[..] {
                [only] if !is_summary || !are_open || only.subject.is_node => {
                    entry(only, now, zone, width)
                }
                _ if are_open => reasons::describe(section, width),
                _ => recoveries(section, now, zone, width),
            });
        }
        let others = others.concat();
        if !others.is_empty() {
            lines.push(format!(
                "and {} more: {}",
                others.len(),
                names(&others, 2 * width)
            ));
        }
        lines.extend_from_slice(&notes);
        lines.extend_from_slice(closing);
        let lines = lines.iter().map(|line| one_line(line));
        text = lines.collect::<Vec<_>>().join("\n");
        if fits(&text) {
            return text;
        }
    }
    while !text.is_empty() && !fits(&text) {
        text.truncate(text.floor_char_boundary(text.len() * 7 / 8));
    }
    text
}

/// The lines about several alerts that have ended in the same way.
fn recoveries(items: &[&Item], now: Wall, zone: &TimeZone, width: usize) -> Vec<String> {
    let began = items.iter().map(|item| item.since).min().unwrap_or(now);
    vec![
        format!("{}: {}", summary(items, now), names(items, width * 3 / 2)),
        format!("The earliest began at {}", format_time(began, zone)),
    ]
}

/// The lines about one target. Each part gets about `width` bytes.
fn entry(item: &Item, now: Wall, zone: &TimeZone, width: usize) -> Vec<String> {
    let subject = &item.subject;
    let mut lines = vec![line(item, now, zone, width)];
    if !subject.address.is_empty() {
        lines.push(format!("  address: {}", shortened(&subject.address, width)));
    }
    // Links come first and are never cut, because half a link is useless.
    let labels = subject.labels.iter().map(|(key, value)| (&**key, &**value));
    let mut labels: Vec<_> = labels.collect();
    labels.sort_by_key(|(key, value)| (!key.starts_with("runbook"), !is_link(value)));
    let mut left = 2 * width;
    for (key, value) in labels {
        let label = format!("  {key}: {value}");
        if let Some(rest) = left.checked_sub(label.len()) {
            left = rest;
            lines.push(label);
        }
    }
    lines.extend(output(item, width));
    lines
}

/// The last `width` bytes of a job's or a program's output.
fn output(item: &Item, width: usize) -> Vec<String> {
    let detail = item.subject.detail.as_deref().filter(|_| has_reason(item));
    let Some((_, output)) = detail.and_then(|detail| detail.split_once('\n')) else {
        return Vec::new();
    };
    let end = tail(output, width);
    let gap = if end.len() < output.len() { "…" } else { "" };
    format!("{gap}{end}")
        .lines()
        .map(|line| format!("  | {line}"))
        .collect()
}

/// The labels whose values are web links.
pub(crate) fn links(subject: &Subject) -> impl Iterator<Item = (&str, &str)> {
    let labels = subject.labels.iter().map(|(key, value)| (&**key, &**value));
    labels.filter(|(_, value)| is_link(value) && url::Url::parse(value).is_ok())
}
