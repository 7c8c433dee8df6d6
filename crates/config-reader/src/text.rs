//! Formats timestamps, durations, names and findings for JSON and URL paths.

use std::time::{SystemTime, UNIX_EPOCH};

use base::{Duration, Wall};
use humantime::format_rfc3339_millis;
use model::CheckResult;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// Everything but RFC 3986's unreserved characters.
pub const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

/// The end of the year 9999, the last time that RFC 3339 can represent.
const LAST: u64 = 253_402_300_799_999;

/// Formats `at` as RFC 3339 in UTC with milliseconds, clamped to the years 1970 to 9999.
pub fn rfc3339(at: Wall) -> String {
    let millis = u64::try_from(at.0).unwrap_or(0).min(LAST);
    format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(millis)).to_string()
}

/// Parses an RFC 3339 timestamp.
pub fn parse_rfc3339(text: &str) -> Option<Wall> {
    let (moment, offset_minutes) = split_offset(text)?;
    let at: SystemTime = humantime::parse_rfc3339(&moment).ok()?;
    let millis = at.duration_since(UNIX_EPOCH).ok()?.as_millis();
    Some(Wall(i64::try_from(millis).ok()? - offset_minutes * 60_000))
}

/// Splits a timestamp into its local time, marked as UTC, and its offset in minutes.
fn split_offset(text: &str) -> Option<(String, i64)> {
    let at = text
        .len()
        .checked_sub(6)
        .filter(|&at| text.is_char_boundary(at));
    let Some((moment, offset)) = at.map(|at| text.split_at(at)) else {
        return Some((text.to_owned(), 0));
    };
    let sign = match offset.as_bytes()[0] {
        // A plus sign in a query reads as a space.
        b'+' | b' ' => 1,
        // A date alone ends in "-12-31" too.
        b'-' if moment.contains(['T', 't', ' ']) => -1,
        _ => return Some((text.to_owned(), 0)),
    };
    let (hours, minutes) = offset[1..].split_once(':')?;
    let (hours, minutes): (i64, i64) = (hours.parse().ok()?, minutes.parse().ok()?);
    (hours < 24 && minutes < 60).then(|| (format!("{moment}Z"), sign * (hours * 60 + minutes)))
}

/// Formats a latency with three digits: "1.23 ms", "412 ms", "1.40 s".
pub fn latency(span: Duration) -> String {
    let micros = span.as_micros();
    let millis = span.as_secs_f64() * 1_000.0;
    match micros {
        0..10_000 => format!("{millis:.2} ms"),
        10_000..100_000 => format!("{millis:.1} ms"),
        100_000..1_000_000 => format!("{millis:.0} ms"),
        _ => format!("{:.2} s", span.as_secs_f64()),
    }
}

/// Percent-encodes `name` as one path segment.
pub fn encode_segment(name: &str) -> String {
    utf8_percent_encode(name, RESERVED).to_string()
}

/// A target's name as one path segment. A slash at either end is encoded twice, because a proxy
/// that decodes it would merge it with the slash of the route.
pub fn encode_target(name: &str) -> String {
    let start = name.len() - name.trim_start_matches('/').len();
    let end = name.trim_end_matches('/').len().max(start);
    let slashes = |count| "%252F".repeat(count);
    slashes(start) + &encode_segment(&name[start..end]) + &slashes(name.len() - end)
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

/// `text` as one word of a shell command.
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
        ];
        for (micros, text) in cases {
            assert_eq!(latency(Duration::from_micros(micros)), text);
        }
    }

    #[test]
    fn timestamps_round_trip_and_never_panic() {
        assert_eq!(rfc3339(Wall(1_500)), "1970-01-01T00:00:01.500Z");
        assert_eq!(parse_rfc3339("1970-01-01T00:00:01.500Z"), Some(Wall(1_500)));
        for same in [
            "1970-01-01T02:00:01.500+02:00",
            "1970-01-01T02:00:01.500 02:00",
        ] {
            assert_eq!(parse_rfc3339(same), Some(Wall(1_500)), "{same}");
        }
        let west = parse_rfc3339("1970-01-01T22:30:01.500-01:30");
        assert_eq!(west, Some(Wall(86_401_500)));
        for invalid in [
            "yesterday",
            "1970-01-01",
            "",
            "é+02:00",
            "1970-01-01T00:00:00+99:00",
        ] {
            assert_eq!(parse_rfc3339(invalid), None, "{invalid}");
        }
        rfc3339(Wall(i64::MIN));
        assert_eq!(rfc3339(Wall(i64::MAX)), "9999-12-31T23:59:59.999Z");
    }

    #[test]
    fn a_name_is_one_segment() {
        assert_eq!(encode_segment("a/b c%ü"), "a%2Fb%20c%25%C3%BC");
        assert_eq!(encode_target("/a/b//"), "%252Fa%2Fb%252F%252F");
        assert_eq!(encode_target("/"), "%252F");
    }

    #[test]
    fn milliseconds_keep_their_microseconds() {
        assert!((millis(Duration::from_micros(1_234)) - 1.234).abs() < 1e-12);
    }
}
