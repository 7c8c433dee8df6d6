//! Formats durations and times. `app.js` formats durations the same way.

use base::{Duration, Wall};
use config_reader::text::rfc3339;

/// "3 m 12 s": the two largest units.
pub(crate) fn span(span: Duration) -> String {
    let seconds = span.as_secs();
    let (minutes, hours, days) = (seconds / 60, seconds / 3_600, seconds / 86_400);
    match (days, hours, minutes) {
        (0, 0, 0) => format!("{seconds} s"),
        (0, 0, _) => format!("{minutes} m {} s", seconds % 60),
        (0, _, _) => format!("{hours} h {} m", minutes % 60),
        (_, _, _) => format!("{days} d {} h", hours % 24),
    }
}

/// Formats a configured duration without rounding: "500 ms", "1 m 30 s".
pub(crate) fn exact(span: Duration) -> String {
    let mut text = String::new();
    let mut last = ' ';
    for character in humantime::format_duration(span).to_string().chars() {
        if last.is_ascii_digit() && character.is_alphabetic() {
            text.push(' ');
        }
        text.push(character);
        last = character;
    }
    text
}

/// "1 target", "2 targets".
pub(crate) fn count(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Capitalizes an error message and ends it with a period.
pub(crate) fn sentence(message: &str) -> String {
    let mut rest = message.chars();
    let first = rest.next().map(|first| first.to_ascii_uppercase());
    // A period would be copied along with a line for the config file.
    let end = (!message.ends_with(['.', '?', '}'])).then_some('.');
    first.into_iter().chain(rest).chain(end).collect()
}

/// "2026-01-31 02:14:03".
pub(crate) fn moment(at: Wall) -> String {
    rfc3339(at)[..19].replace('T', " ")
}

/// How long after `earlier` `later` is; zero if it is not.
pub(crate) fn between(earlier: Wall, later: Wall) -> Duration {
    let millis = later.0.saturating_sub(earlier.0);
    Duration::from_millis(u64::try_from(millis).unwrap_or(0))
}

/// "a, b and 3 more".
pub(crate) fn list<'a>(names: impl ExactSizeIterator<Item = &'a str>, limit: usize) -> String {
    let more = names.len().saturating_sub(limit);
    let shown = Vec::from_iter(names.take(limit)).join(", ");
    match more {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_span_shows_its_two_largest_units() {
        let cases = [
            (0, "0 s"),
            (59, "59 s"),
            (192, "3 m 12 s"),
            (7_500, "2 h 5 m"),
            (356_400, "4 d 3 h"),
        ];
        for (seconds, text) in cases {
            assert_eq!(span(Duration::from_secs(seconds)), text);
        }
    }

    #[test]
    fn a_configured_span_is_not_rounded() {
        assert_eq!(exact(Duration::from_millis(1_500)), "1 s 500 ms");
        assert_eq!(exact(Duration::from_secs(10)), "10 s");
        assert_eq!(exact(Duration::from_secs(90)), "1 m 30 s");
    }
}
