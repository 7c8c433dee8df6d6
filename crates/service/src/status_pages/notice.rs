//! The words and links of notices.

use config::status_page::strings::Text;
use health::notice::{Impact, Notice, Progress};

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

/// The permanent link, relative to the page.
pub fn link(notice: &Notice) -> String {
    Topic::Incident(notice.id.to_string()).link()
}
