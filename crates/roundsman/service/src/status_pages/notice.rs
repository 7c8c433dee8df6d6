//! The words, times and links of notices.

use base::Wall;
use config::status_page::StatusPage;
use config::status_page::strings::Text;
use health::notice::{Impact, Notice, Progress};
use notify::length;

use super::dates;
use super::topic::Topic;

/// Replaces the characters that XML cannot represent even as references, and other controls.
pub fn printable(text: &str) -> String {
    let is_invalid =
        |c: char| c.is_control() && c != '\n' && c != '\t' || matches!(c, '\u{fffe}' | '\u{ffff}');
    text.replace(is_invalid, "\u{fffd}")
}

/// The string that names a state of a notice.
pub const fn word(progress: Progress) -> Text {
    match progress {
        Progress::Investigating => Text::Investigating,
        Progress::Identified => Text::Identified,
        Progress::Monitoring => Text::Monitoring,
        Progress::Resolved => Text::Resolved,
    }
}

/// The string that names an impact, unless there is none.
pub const fn impact_word(impact: Impact) -> Option<Text> {
    match impact {
        Impact::None => None,
        Impact::Degraded => Some(Text::Degraded),
        Impact::PartialOutage => Some(Text::PartialOutage),
        Impact::Outage => Some(Text::Outage),
    }
}

/// The start, the end and the duration of a notice, as its page, its feed and its messages give them.
#[derive(Clone, Copy, Debug)]
pub struct Times {
    pub started: Wall,
    /// When it ended, if the notice is resolved and records that.
    pub ended: Option<Wall>,
    /// False if `started` is merely the time at which a past incident was written up.
    is_known: bool,
}

impl Times {
    /// The times that the notice has now, after any corrections.
    pub fn of(notice: &Notice) -> Self {
        // A notice that was posted as resolved, without any times, does not record how long the incident lasted.
        let has_length = notice
            .updates()
            .iter()
            .any(|update| update.progress != Progress::Resolved || update.ended.is_some());

        let has_start = notice
            .updates()
            .iter()
            .any(|update| update.started.is_some());

        Self {
            is_known: has_length || has_start,
            started: notice.started(),
            ended: notice.ended().filter(|_| has_length),
        }
    }

    /// The start and any end, each with the string that names it.
    pub fn moments(self) -> impl Iterator<Item = (Text, Wall)> {
        let ended = self.ended.map(|at| (Text::Ended, at));
        [(Text::Started, self.started)].into_iter().chain(ended)
    }

    /// The duration in the page's words, if there is an end.
    pub fn duration(self, page: &StatusPage) -> Option<String> {
        let millis = u64::try_from(self.ended?.0 - self.started.0).unwrap_or(0);
        Some(dates::duration(page, length::rounded(millis)))
    }

    /// One line of plain text for each, such as "Started: 2026-01-31 03:14 CET".
    pub fn lines(self, page: &StatusPage) -> Vec<String> {
        if !self.is_known {
            return Vec::new();
        }

        let moments = self
            .moments()
            .map(|(name, at)| (name, dates::text(page, at)));
        let duration = self.duration(page).map(|text| (Text::Duration, text));
        let line = |(name, value)| format!("{}: {value}", page.strings.get(name));
        moments.chain(duration).map(line).collect()
    }
}

/// The permanent link, relative to the page.
pub fn link(notice: &Notice) -> String {
    Topic::Incident(notice.id.to_string()).link()
}
