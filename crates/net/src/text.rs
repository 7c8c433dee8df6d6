//! The text forms that requests and responses share: RFC 3339 timestamps and the segments of URL
//! paths.

use std::time::{SystemTime, UNIX_EPOCH};

use base::{Duration, Wall};
use humantime::format_rfc3339_millis;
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

#[cfg(test)]
mod tests {
    use super::*;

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
}
