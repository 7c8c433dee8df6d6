//! The text forms that requests and responses share: RFC 3339 timestamps and the segments of URL
//! paths.

use base::Wall;
use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;
use model::text::EPOCH;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

pub use model::text::utc as rfc3339;

/// Everything but RFC 3986's unreserved characters.
pub const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

/// Like [`rfc3339`], without the milliseconds.
pub fn rfc3339_seconds(at: Wall) -> String {
    format!("{:.19}Z", rfc3339(at))
}

/// Parses an RFC 3339 timestamp from 1970 or later.
pub fn parse_rfc3339(text: &str) -> Option<Wall> {
    // A plus sign in a query reads as a space.
    let text = match text.rsplit_once(' ') {
        Some((local, offset)) if offset.len() == "02:00".len() => &format!("{local}+{offset}"),
        _ => text,
    };
    let pieces = Pieces::parse(text).ok()?;
    let local = pieces.date().to_datetime(pieces.time()?);
    let at = local.duration_since(EPOCH) - pieces.to_numeric_offset()?.duration_since(Offset::UTC);
    let millis = i64::try_from(at.as_millis()).ok()?;
    (local >= EPOCH).then_some(Wall(millis))
}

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
            "1970-01-01 02:00",
            "1970-01-01T00:00:00",
            "0001-01-01T00:00:00Z",
            "",
            "é+02:00",
            "1970-01-01T00:00:00+99:00",
        ] {
            assert_eq!(parse_rfc3339(invalid), None, "{invalid}");
        }
        assert_eq!(rfc3339(Wall(i64::MIN)), "1970-01-01T00:00:00.000Z");
        assert_eq!(rfc3339(Wall(i64::MAX)), "9999-12-31T23:59:59.999Z");
        let last = parse_rfc3339("9999-12-31T23:59:59.999Z").unwrap();
        assert_eq!(rfc3339_seconds(last), "9999-12-31T23:59:59Z");
    }

    #[test]
    fn a_name_is_one_segment() {
        assert_eq!(encode_segment("a/b c%ü"), "a%2Fb%20c%25%C3%BC");
        assert_eq!(encode_target("/a/b//"), "%252Fa%2Fb%252F%252F");
        assert_eq!(encode_target("/"), "%252F");
    }
}
