//! Formatting of human-readable output: tables, durations and sanitized text.
//!
//! The `comfy-table` crate would replace only [`rows`], and needs four times the time and memory:
//! 0.25 s and 90 MB for 50,000 rows.

use std::time::Duration;

use base::Wall;
use serde_json::Value;

pub(crate) use health::text::thousands;

/// Replaces control and bidirectional characters, so that a server's response cannot control the
/// terminal.
pub(crate) fn plain(text: &str) -> String {
    let is_control = |c: char| {
        c.is_control()
            || matches!(c, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    text.chars()
        .map(|c| match c {
            '\n' | '\r' | '\t' => ' ',
            c if is_control(c) => '\u{fffd}',
            c => c,
        })
        .collect()
}

/// Truncates `text` to `width` characters, ending in … if it was longer.
pub(crate) fn cut(text: &str, width: usize) -> String {
    if text.chars().count() <= width {
        return text.to_owned();
    }
    let mut short: String = text.chars().take(width.saturating_sub(1)).collect();
    short.extend((width > 0).then_some('…'));
    short
}

/// Truncates or pads `text` to exactly `width` characters.
pub(crate) fn pad(text: &str, width: usize) -> String {
    format!("{:<width$}", cut(text, width))
}

/// Formats a table. Each column is as wide as its widest cell; lines are truncated to `columns`.
pub(crate) fn rows<const N: usize>(
    headings: [&str; N],
    rows: &[[String; N]],
    columns: usize,
) -> Vec<String> {
    let widths: [usize; N] = std::array::from_fn(|at| {
        let cells = rows.iter().map(|row| row[at].chars().count());
        cells
            .chain([headings[at].chars().count()])
            .max()
            .unwrap_or(0)
    });
    let line = |cells: [&str; N]| {
        let cells: Vec<String> = cells
            .iter()
            .zip(widths)
            .map(|(cell, width)| pad(cell, width))
            .collect();
        cut(cells.join("  ").trim_end(), columns)
    };
    let rows = rows.iter().map(|row| row.each_ref().map(String::as_str));
    std::iter::once(headings).chain(rows).map(line).collect()
}

/// Formats a duration as one word, such as "3m20s", because scripts split tables at spaces.
pub(crate) fn span(span: Duration) -> String {
    notify::format_duration(span).replace(' ', "")
}

/// Like [`span`], for the length of an outage or a sum of downtime.
pub(crate) fn length(millis: u64) -> String {
    notify::length::text(millis).replace(' ', "")
}

/// The time since an RFC 3339 timestamp by the local clock, or zero if it is in the future.
pub(crate) fn ago(at: &str) -> Option<Duration> {
    let millis = now().0 - net::text::parse_rfc3339(at)?.0;
    Some(Duration::from_millis(millis.try_into().unwrap_or(0)))
}

pub(crate) fn now() -> Wall {
    Wall(jiff::Timestamp::now().as_millisecond())
}

/// Formats milliseconds with three digits: "0.42 ms", "12.3 ms", "850 ms", "3.21 s".
pub(crate) fn millis(ms: f64) -> String {
    match ms {
        ms if ms < 9.995 => format!("{ms:.2} ms"),
        ms if ms < 99.95 => format!("{ms:.1} ms"),
        ms if ms < 999.5 => format!("{ms:.0} ms"),
        ms if ms < 120_000.0 => format!("{:.2} s", ms / 1_000.0),
        ms => health::text::latency(Duration::from_millis(ms as u64)),
    }
}

/// "from eu". The zone is empty in a cluster where no node has one.
pub(crate) fn from_zone(zone: &str) -> String {
    match zone {
        "" => "from all nodes".to_owned(),
        zone => format!("from {}", plain(zone)),
    }
}

/// The sanitized text, or "" if there is none.
pub(crate) fn text(text: Option<&str>) -> String {
    plain(text.unwrap_or_default())
}

/// A string without its quotes, or any other value as JSON.
pub(crate) fn scalar(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}

/// `text` after `prefix`, or "" if `text` is empty.
pub(crate) fn prefixed(prefix: &str, text: &str) -> String {
    if text.is_empty() {
        String::new()
    } else {
        format!("{prefix}{text}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_text_is_cut_by_characters_and_short_text_is_left_alone() {
        assert_eq!(cut("größer", 6), "größer");
        assert_eq!(cut("größer", 4), "grö…");
        assert_eq!(cut("größer", 1), "…");
        assert_eq!(cut("größer", 0), "");
        assert_eq!(pad("ab", 4), "ab  ");
    }

    #[test]
    fn control_characters_are_replaced() {
        assert_eq!(
            plain("a\u{1b}[31mb\r\nc\u{202e}"),
            "a\u{fffd}[31mb  c\u{fffd}"
        );
    }

    #[test]
    fn a_span_is_one_word() {
        assert_eq!(span(Duration::from_secs(200)), "3m20s");
    }

    #[test]
    fn milliseconds_have_three_digits() {
        let shown = [0.4, 9.99, 12.34, 850.0, 999.9, 3_210.0].map(millis);
        assert_eq!(
            shown,
            [
                "0.40 ms", "9.99 ms", "12.3 ms", "850 ms", "1.00 s", "3.21 s"
            ]
        );
    }

    #[test]
    fn counts_are_grouped_by_thousands() {
        let shown = [0, 999, 1_000, 1_234_567].map(thousands);
        assert_eq!(shown, ["0", "999", "1,000", "1,234,567"]);
    }

    #[test]
    fn columns_are_as_wide_as_their_widest_cell_and_lines_fit() {
        let row = |a: &str, b: &str| [a.to_owned(), b.to_owned()];
        let lines = rows(["NAME", "ZONE"], &[row("a", "eu"), row("longer", "")], 80);
        assert_eq!(lines, ["NAME    ZONE", "a       eu", "longer"]);
        let lines = rows(["NAME", "ZONE"], &[row("longer", "eu-west")], 10);
        assert_eq!(lines, ["NAME    Z…", "longer  e…"]);
    }
}
