//! Formats durations and times. `app.js` formats durations the same way.

use base::{Duration, Wall};
use jiff::fmt::friendly::SpanPrinter;
use net::text::rfc3339;

pub(crate) use notify::format_duration as span;

/// Like [`span`], but without rounding: "500ms", "1d 2h 30s".
pub(crate) fn exact(span: Duration) -> String {
    // The printer's largest unit is the hour.
    let days = span.as_secs() / 86_400;
    let rest = span - Duration::from_secs(days * 86_400);
    match (days, SpanPrinter::new().unsigned_duration_to_string(&rest)) {
        (0, text) => text,
        _ if rest.is_zero() => format!("{days}d"),
        (_, text) => format!("{days}d {text}"),
    }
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
    fn a_configured_span_is_not_rounded() {
        assert_eq!(exact(Duration::from_millis(1_500)), "1s 500ms");
        assert_eq!(exact(Duration::from_secs(10)), "10s");
        assert_eq!(exact(Duration::from_secs(90)), "1m 30s");
    }
}
