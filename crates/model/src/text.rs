//! Formats durations, counts and the results of checks for the API, the web UI and the CLI.

use base::Duration;

use crate::CheckResult;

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
    fn milliseconds_keep_their_microseconds() {
        assert!((millis(Duration::from_micros(1_234)) - 1.234).abs() < 1e-12);
    }
}
