//! Dates and durations in a page's words and time zone. The script converts them to the reader's zone.

use base::{Duration, Wall};
use config::status_page::StatusPage;
use config::status_page::strings::Text;
use jiff::civil::Date;
use jiff::{Timestamp, ZonedDateTime};

use super::words;

/// A time in the page's zone.
pub fn local(page: &StatusPage, at: Wall) -> ZonedDateTime {
    let at = Timestamp::from_millisecond(at.0).unwrap_or_default();
    at.to_zoned_datetime(page.timezone.clone())
}

/// "2026-01-31 03:14 CET".
pub fn text(page: &StatusPage, at: Wall) -> String {
    let at = local(page, at);
    let [hour, minute] = [at.hour(), at.minute()].map(|it| format!("{it:02}"));
    let date = date(page, at.date());
    let zone = at.strftime("%Z").to_string();
    let values = [
        ("date", &*date),
        ("hour", &*hour),
        ("minute", &*minute),
        ("zone", &*zone),
    ];
    page.strings.fill(Text::DateTime, &values)
}

/// "2026-01-31".
pub fn date(page: &StatusPage, date: Date) -> String {
    let [month, day] = [date.month(), date.day()].map(|it| format!("{it:02}"));
    let year = date.year().to_string();
    let values = [("year", &*year), ("month", &*month), ("day", &*day)];
    page.strings.fill(Text::Date, &values)
}

/// "2 h 5 min": the largest unit, and the next one unless it is zero.
pub fn duration(page: &StatusPage, duration: Duration) -> String {
    let seconds = duration.as_secs().max(1);
    let units = [
        (Text::Days, seconds / 86_400),
        (Text::Hours, seconds / 3_600 % 24),
        (Text::Minutes, seconds / 60 % 60),
        (Text::Seconds, seconds % 60),
    ];
    let shown = units.into_iter().skip_while(|it| it.1 == 0).take(2);
    let words = shown
        .filter(|it| it.1 > 0)
        .map(|(unit, count)| words::counted(page, unit, count));
    Vec::from_iter(words).join(" ")
}
