//! Reads and writes durations such as `1m 30s`.

use std::time::Duration;

use jiff::SpanRelativeTo;
use jiff::fmt::friendly::{SpanParser, SpanPrinter};

/// Parses the value of a flag. A day has 24 hours.
pub(crate) fn parse(text: &str) -> Result<Duration, String> {
    if text == "0" {
        return Ok(Duration::ZERO);
    }
    let span = SpanParser::new().parse_span(text.trim());
    let signed = span.and_then(|span| span.to_duration(SpanRelativeTo::days_are_24_hours()));
    signed.and_then(Duration::try_from).map_err(|_| {
        "expected a duration such as 500ms, 10s or 1h30m, with units from ns to w, the largest first".to_owned()
    })
}

pub(crate) fn format(duration: Duration) -> String {
    SpanPrinter::new().unsigned_duration_to_string(&duration)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_has_units_and_is_printed_so_that_it_can_be_read_again() {
        for (text, millis, printed) in [
            ("0", 0, "0s"),
            ("0s", 0, "0s"),
            ("500ms", 500, "500ms"),
            ("1.5s", 1500, "1s 500ms"),
            ("90sec", 90_000, "1m 30s"),
            ("1m30s", 90_000, "1m 30s"),
            ("5 min", 300_000, "5m"),
            ("2hours 1minute", 7_260_000, "2h 1m"),
            ("1d", 86_400_000, "24h"),
            ("1w", 604_800_000, "168h"),
        ] {
            let duration = Duration::from_millis(millis);
            assert_eq!(parse(text), Ok(duration), "{text}");
            assert_eq!(format(duration), printed);
            assert_eq!(parse(printed), Ok(duration), "{printed}");
        }
        for text in ["", "10", "-1s", "1s ago", "1M", "1month", "soon"] {
            assert!(parse(text).unwrap_err().contains("such as"), "{text}");
        }
    }
}
