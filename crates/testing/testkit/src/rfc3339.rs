//! Times as the API reads and writes them.

use std::time::SystemTime;

use jiff::Timestamp;

/// Formats `at` in UTC, rounded down to seconds.
pub fn format(at: SystemTime) -> String {
    let at = Timestamp::try_from(at).expect("a time before the year 9999");
    format!("{at:.0}")
}

/// Parses a time with its offset.
pub fn parse(text: &str) -> Result<SystemTime, jiff::Error> {
    text.parse::<Timestamp>()?.try_into()
}
