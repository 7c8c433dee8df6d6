//! Parses and formats durations, sizes, numbers and "k of n". All input is expanded text.

use base::Duration;
use serde_json::Number;

pub fn millis(text: &str) -> Option<u64> {
    u64::try_from(duration(text).ok()?.as_millis()).ok()
}

/// Parses a duration from the command line or a query, which may also be zero.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    match text.trim() {
        "0" => Ok(Duration::ZERO),
        text if micros(text) == Some(0) => Ok(Duration::ZERO),
        text => duration(text),
    }
}

/// Time units in descending order: microseconds and names. The first name is used for output.
const TIME_UNITS: [(u64, &[&str]); 7] = [
    (604_800_000_000, &["w", "week", "weeks"]),
    (86_400_000_000, &["d", "day", "days"]),
    (3_600_000_000, &["h", "hr", "hrs", "hour", "hours"]),
    (60_000_000, &["m", "min", "mins", "minute", "minutes"]),
    (1_000_000, &["s", "sec", "secs", "second", "seconds"]),
    (
        1_000,
        &[
            "ms",
            "msec",
            "msecs",
            "millis",
            "millisecond",
            "milliseconds",
        ],
    ),
    (
        1,
        &[
            "us",
            "\u{b5}s",
            "\u{3bc}s",
            "usec",
            "microsecond",
            "microseconds",
        ],
    ),
];

const SIZE_UNITS: [(&str, u64); 8] = [
    ("", 1),
    ("b", 1),
    ("kb", 1_000),
    ("kib", 1 << 10),
    ("mb", 1_000_000),
    ("mib", 1 << 20),
    ("gb", 1_000_000_000),
    ("gib", 1 << 30),
];

/// A duration longer than zero, such as `1m30s`, `0.5s` or `5 minutes`.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    let example = "use a value such as 500ms, 10s, 1m30s or 2h";
    let text = text.trim();
    if text.starts_with('-') {
        return Err(format!("a duration must not be negative; {example}"));
    }
    if text.bytes().any(|b| b.is_ascii_digit()) && without_number(text).is_empty() {
        return Err(if text.bytes().all(|b| b == b'0' || b == b'.') {
            format!("a duration must be longer than zero; {example}")
        } else {
            let number = text.get(..20).unwrap_or(text);
            format!("'{number}' has no unit; did you mean {number}s or {number}ms?")
        });
    }
    let micros = micros(text).ok_or_else(|| format!("invalid duration; {example}"))?;
    if micros == 0 {
        return Err(format!("a duration must be longer than zero; {example}"));
    }
    Ok(Duration::from_micros(micros))
}

/// Parses numbers with units, which must be in descending order.
fn micros(text: &str) -> Option<u64> {
    let mut rest = text;
    let mut total = 0_u64;
    let mut units = TIME_UNITS.as_slice();
    while !rest.is_empty() {
        let after = without_number(rest);
        let number = &rest[..rest.len() - after.len()];
        let after = after.trim_start();
        let letters = after.find(|c: char| !c.is_alphabetic());
        let (unit, after) = after.split_at(letters.unwrap_or(after.len()));
        let place = units.iter().position(|(_, names)| is_named(unit, names))?;
        total = total.checked_add(times(number, units[place].0)?)?;
        units = &units[place + 1..];
        rest = after.trim_start();
    }
    (!text.is_empty()).then_some(total)
}

/// Ignores case, but rejects `M`, which could mean months.
fn is_named(word: &str, names: &[&str]) -> bool {
    word != "M" && names.iter().any(|name| name.eq_ignore_ascii_case(word))
}

/// The text after a leading decimal number.
fn without_number(text: &str) -> &str {
    let rest = &text[digits(text)..];
    match rest.strip_prefix('.') {
        Some(fraction) => &fraction[digits(fraction)..],
        None => rest,
    }
}

/// Multiplies a number such as `1`, `1.5` or `.5` by `unit`, rounding down.
fn times(number: &str, unit: u64) -> Option<u64> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let mut total = match whole {
        "" if fraction.is_empty() => return None,
        "" => 0,
        whole => whole.parse::<u64>().ok()?.checked_mul(unit)?,
    };
    let mut place = unit;
    for digit in fraction.bytes().take(18) {
        total = total.checked_add(place * u64::from(digit - b'0') / 10)?;
        place /= 10;
    }
    Some(total)
}

fn digits(text: &str) -> usize {
    text.find(|c: char| !c.is_ascii_digit())
        .unwrap_or(text.len())
}

/// Parses an unsigned YAML integer: `5`, `+5`, `0x1F` or `0o17`.
pub fn integer(text: &str) -> Option<u64> {
    let text = text.strip_prefix('+').unwrap_or(text);
    let starts_with_digit = text.starts_with(|c: char| c.is_ascii_digit());
    let radix = [("0x", 16), ("0o", 8)];
    let based = radix.iter().find_map(|&(prefix, radix)| {
        let digits = text.strip_prefix(prefix)?;
        let is_digit = digits.starts_with(|c: char| c.is_ascii_hexdigit());
        is_digit.then(|| u64::from_str_radix(digits, radix).ok())
    });
    match based {
        Some(number) => number,
        None => text.parse().ok().filter(|_| starts_with_digit),
    }
}

/// Parses a YAML number, including forms that JSON lacks, such as `.5`, `5.` and `+5`.
pub fn number(text: &str) -> Option<Number> {
    if let Ok(number) = serde_json::from_str(text) {
        return Some(number);
    }
    let (sign, digits) = match text.strip_prefix(['+', '-']) {
        Some(digits) => (if text.starts_with('-') { "-" } else { "" }, digits),
        None => ("", text),
    };
    if digits.starts_with("0x") || digits.starts_with("0o") {
        return integer(digits)
            .filter(|_| sign.is_empty())
            .map(Number::from);
    }
    let zero = if digits.starts_with('.') { "0" } else { "" };
    let dotted = match digits.find(['e', 'E']).unwrap_or(digits.len()) {
        end if digits[..end].ends_with('.') => format!("{}0{}", &digits[..end], &digits[end..]),
        _ => digits.to_owned(),
    };
    let has_digits = digits.bytes().any(|b| b.is_ascii_digit());
    let json = format!("{sign}{zero}{dotted}");
    has_digits
        .then(|| serde_json::from_str(&json).ok())
        .flatten()
}

/// Formats a duration as the config accepts it, rounded down to microseconds.
pub fn duration_text(span: Duration) -> String {
    let mut left = u64::try_from(span.as_micros()).unwrap_or(u64::MAX);
    let mut text = String::new();
    // Weeks are accepted as input but formatted as days.
    for (size, names) in &TIME_UNITS[1..] {
        if left >= *size {
            text.push_str(&format!("{}{}", left / size, names[0]));
            left %= size;
        }
    }
    if text.is_empty() {
        text.push_str("0s");
    }
    text
}

/// A number of bytes, such as `10MiB`.
pub fn size(text: &str) -> Option<u64> {
    let (number, unit) = text.split_at(digits(text));
    let unit = unit.trim().to_ascii_lowercase();
    let &(_, factor) = SIZE_UNITS.iter().find(|&&(name, _)| name == unit)?;
    number.parse::<u64>().ok()?.checked_mul(factor)
}

/// Parses `3` (consecutive) or `3 of 5` into the number of failures and the size of the window.
pub fn fall(text: &str) -> Option<(u16, u16)> {
    match text.split_once(" of ") {
        None => {
            let fall = integer(text)?.try_into().ok()?;
            Some((fall, fall))
        }
        Some((fall, of)) => Some((fall.trim().parse().ok()?, of.trim().parse().ok()?)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_numbers_with_units() {
        for (text, ms) in [
            ("500ms", 500),
            ("10s", 10_000),
            ("1m30s", 90_000),
            ("2h", 7_200_000),
            ("1h0m5s", 3_605_000),
            ("1d", 86_400_000),
            ("1s500ms", 1_500),
            ("0.5s", 500),
            (".5s", 500),
            ("1.25h", 4_500_000),
            ("5min", 300_000),
            ("10 s", 10_000),
            ("5 Minutes", 300_000),
            ("1 min 30 sec", 90_000),
            ("2w", 1_209_600_000),
            ("10S", 10_000),
        ] {
            assert_eq!(duration(text), Ok(Duration::from_millis(ms)), "{text}");
        }
        for text in ["5us", "5µs", "5μs", "0.005ms"] {
            assert_eq!(duration(text), Ok(Duration::from_micros(5)), "{text}");
        }
    }

    #[test]
    fn an_argument_may_be_zero() {
        for (text, seconds) in [("0", 0), ("0s", 0), ("1h 30m", 5_400), ("30d", 2_592_000)] {
            assert_eq!(parse_duration(text), Ok(Duration::from_secs(seconds)));
        }
        assert!(parse_duration("").is_err() && parse_duration("1M").is_err());
    }

    #[test]
    fn invalid_durations_suggest_a_fix() {
        for (text, part) in [
            ("5", "did you mean 5s or 5ms?"),
            ("0", "longer than zero"),
            ("0s", "longer than zero"),
            ("-5s", "must not be negative"),
            ("", "500ms, 10s, 1m30s or 2h"),
            ("s", "invalid duration"),
            ("0.5", "did you mean 0.5s or 0.5ms?"),
            (".s", "invalid duration"),
            ("1.2.3s", "invalid duration"),
            ("1,5s", "invalid duration"),
            ("5M", "invalid duration"),
            ("1m1m", "invalid duration"),
            ("5s1m", "invalid duration"),
            ("1s5", "invalid duration"),
            ("99999999999999999999s", "invalid duration"),
            ("999999999999999999h", "invalid duration"),
            ("١s", "invalid duration"),
        ] {
            let message = duration(text).unwrap_err();
            assert!(message.contains(part), "{text}: {message}");
        }
    }

    #[test]
    fn durations_round_trip() {
        let mut rng = base::Rng::new(1);
        for _ in 0..1_000 {
            let shift = rng.below(50);
            let span = Duration::from_micros((rng.word() >> 14 >> shift).max(1));
            assert_eq!(duration(&duration_text(span)), Ok(span));
        }
        assert_eq!(duration_text(Duration::from_millis(90_500)), "1m30s500ms");
    }

    #[test]
    fn sizes_accept_decimal_and_binary_units() {
        assert_eq!(size("4096"), Some(4096));
        assert_eq!(size("10MiB"), Some(10 << 20));
        assert_eq!(size("64 KiB"), Some(64 << 10));
        assert_eq!(size("1MB"), Some(1_000_000));
        assert_eq!(size("10mb"), Some(10_000_000));
        for text in ["", "MiB", "-1", "1.5MiB", "10M", "99999999999999999999"] {
            assert_eq!(size(text), None, "{text}");
        }
    }

    #[test]
    fn yaml_number_forms_are_accepted() {
        for (text, json) in [
            ("5", "5"),
            ("+5", "5"),
            ("-5", "-5"),
            (".5", "0.5"),
            ("-.5", "-0.5"),
            ("5.", "5.0"),
            ("5.e1", "50.0"),
            ("1e3", "1000.0"),
            ("0x1F", "31"),
            ("0o17", "15"),
        ] {
            let found = number(text).map(|number| number.to_string());
            assert_eq!(found.as_deref(), Some(json), "{text}");
        }
        for text in [
            "", ".", "+", "1_000", "010", "0x", "0xg", "-0x1", ".inf", "1.2.3", "5s",
        ] {
            assert_eq!(number(text), None, "{text}");
        }
        for (text, value) in [
            ("+5", Some(5)),
            ("0x1F", Some(31)),
            ("-5", None),
            ("++5", None),
        ] {
            assert_eq!(integer(text), value, "{text}");
        }
    }

    #[test]
    fn fall_counts_in_a_row_or_within_a_window() {
        assert_eq!(fall("3"), Some((3, 3)));
        assert_eq!(fall("3 of 5"), Some((3, 5)));
        for text in ["", "three", "3of5", "3 of", "of 5", "-1", "70000"] {
            assert_eq!(fall(text), None, "{text}");
        }
    }
}
