//! Formats durations, times, counts and the results of checks, and shortens text.

use std::sync::Arc;

use base::{Duration, Wall};
use jiff::SignedDuration;
use jiff::civil::DateTime;

use crate::CheckResult;

/// The longest detail or error that a node keeps, in bytes. A status, a journal entry and the list of a
/// node's faults each hold several, and must fit in one value of the store.
pub const DETAIL_MAX: usize = 4 << 10;

/// Shortens a detail or an error to [`DETAIL_MAX`]. Both ends stay, which is where a [`Detail`](crate::Detail)
/// has its meaning.
pub fn bound(text: &mut Arc<str>) {
    if text.len() > DETAIL_MAX {
        *text = shortened(text, DETAIL_MAX).into();
    }
}

/// `text` in at most `limit` bytes. The middle is dropped, because the end of a title holds the
/// state and the end of a detail holds the exit status.
#[must_use]
pub fn shortened(text: &str, limit: usize) -> String {
    if text.len() <= limit {
        return text.to_owned();
    }
    let end = tail(text, limit / 3);
    let start = text.floor_char_boundary(limit.saturating_sub(end.len() + '…'.len_utf8()));
    format!("{}…{end}", &text[..start])
}

/// The end of `text` that fits in `limit` bytes.
#[must_use]
pub fn tail(text: &str, limit: usize) -> &str {
    &text[text.ceil_char_boundary(text.len().saturating_sub(limit))..]
}

/// The origin of [`Wall`]. A `jiff::Timestamp` ends a day before 9999-12-31, on which certificates
/// without a real expiry end.
pub const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// Formats `at` as RFC 3339 in UTC with milliseconds, clamped to the years 1970 to 9999.
#[must_use]
pub fn utc(at: Wall) -> String {
    let at = EPOCH.saturating_add(SignedDuration::from_millis(at.0.max(0)));
    format!("{at:.3}Z")
}

/// Formats a latency with about three digits: "1.23 ms", "412 ms", "1.40 s", "20.5 min", "3.25 h".
pub fn latency(span: Duration) -> String {
    let micros = span.as_micros();
    let millis = span.as_secs_f64() * 1_000.0;
    match micros {
        0..10_000 => format!("{millis:.2} ms"),
        10_000..100_000 => format!("{millis:.1} ms"),
        100_000..1_000_000 => format!("{millis:.0} ms"),
        1_000_000..120_000_000 => format!("{:.2} s", span.as_secs_f64()),
        120_000_000..7_200_000_000 => format!("{:.1} min", span.as_secs_f64() / 60.0),
        _ => format!("{:.2} h", span.as_secs_f64() / 3_600.0),
    }
}

/// `passed`, `failed` or `inconclusive`.
pub const fn result_name(result: CheckResult) -> &'static str {
    match result {
        CheckResult::Passed => "passed",
        CheckResult::Failed(_) => "failed",
        CheckResult::Inconclusive(_) => "inconclusive",
    }
}

/// The reason code of a check that did not pass.
pub fn result_code(result: CheckResult) -> Option<String> {
    match result {
        CheckResult::Passed => None,
        CheckResult::Failed(reason) => Some(reason.code()),
        CheckResult::Inconclusive(inconclusive) => {
            Some(inconclusive.description().replace(' ', "_"))
        }
    }
}

/// A duration in fractional milliseconds, at microsecond precision.
pub fn millis(span: Duration) -> f64 {
    #[expect(
        clippy::cast_precision_loss,
        reason = "52 bits hold 142 years of microseconds"
    )]
    let micros = span.as_micros() as f64;
    micros / 1_000.0
}

/// A duration in milliseconds, rounded down.
pub fn whole_millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

/// Formats a count with thousands separators: "1,234".
pub fn thousands(count: impl ToString) -> String {
    let digits = count.to_string();
    let groups = digits.as_bytes().rchunks(3).rev();
    let groups: Vec<_> = groups.map(String::from_utf8_lossy).collect();
    groups.join(",")
}

#[must_use]
pub fn shell_word(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/.,:_-".contains(c);
    if text.chars().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', "'\\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latency_shows_three_digits() {
        let cases = [
            (210, "0.21 ms"),
            (12_340, "12.3 ms"),
            (412_000, "412 ms"),
            (1_400_000, "1.40 s"),
            (1_230_000_000, "20.5 min"),
            (86_400_000_000, "24.00 h"),
        ];
        for (micros, text) in cases {
            assert_eq!(latency(Duration::from_micros(micros)), text);
        }
    }

    #[test]
    fn a_bounded_detail_keeps_its_form_and_its_trace_id() {
        use crate::Detail;

        let found = "é".repeat(70_000);
        let whole = format!("{}; {}", Detail::Expected(&found), Detail::TraceId(7));
        let mut detail = Arc::from(whole);
        bound(&mut detail);

        assert!(detail.len() <= DETAIL_MAX);
        assert!(matches!(Detail::parse(&detail), Detail::Expected(_)));
        assert_eq!(Detail::trace_id(&detail), Some(7));
    }

    #[test]
    fn a_time_always_has_milliseconds() {
        assert_eq!(utc(Wall(-1)), "1970-01-01T00:00:00.000Z");
        assert_eq!(utc(Wall(1_798_765_323_040)), "2027-01-01T01:02:03.040Z");
    }

    #[test]
    fn milliseconds_keep_their_microseconds() {
        assert!((millis(Duration::from_micros(1_234)) - 1.234).abs() < 1e-12);
    }
}
