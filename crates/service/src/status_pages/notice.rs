//! Which notices a page shows, and with which of their services.

use std::collections::BTreeMap;

use agent::handle::items::ApiItems;
use config::status_page::StatusPage;
use config::status_page::strings::Text;
use health::notice::{Notice, Progress};

use super::topic::Topic;
use crate::published::is_on;

/// How many resolved notices the overview and the feed show.
const RESOLVED_SHOWN: usize = 20;

/// A notice with those of its services that the reader may see.
#[derive(Debug)]
pub struct Shown<'a> {
    /// The whole notice.
    pub notice: &'a Notice,
    /// The current public names of its services.
    pub services: Vec<&'a str>,
}

/// The open notices of a page, followed by its most recently resolved ones.
pub fn published<'a>(
    all: &'a [Notice],
    place: (&StatusPage, &ApiItems),
    renamed: &'a BTreeMap<String, String>,
    is_service: impl Fn(&str) -> bool,
) -> Vec<Shown<'a>> {
    let mut shown = of_page(all, place, renamed, is_service);
    shown.truncate(shown.partition_point(|it| it.notice.is_open()) + RESOLVED_SHOWN);
    shown
}

/// All notices of a page, the open ones first. `renamed` has the current names of services.
pub fn of_page<'a>(
    all: &'a [Notice],
    (page, items): (&StatusPage, &ApiItems),
    renamed: &'a BTreeMap<String, String>,
    is_service: impl Fn(&str) -> bool,
) -> Vec<Shown<'a>> {
    let own = all.iter().filter(|it| is_on(items, page.id(), it));
    let shown = own.map(|notice| {
        let names = notice.services().iter();
        let names = names.map(|name| renamed.get(&**name).map_or(&**name, String::as_str));
        let mut services = Vec::from_iter(names);
        services.sort_unstable();
        services.dedup();
        // The services of a notice for one page were all taken from it, even if it has lost some since.
        if notice.pages().len() > 1 {
            services.retain(|name| is_service(name));
        }
        Shown { notice, services }
    });
    shown.collect()
}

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

/// The permanent link, relative to the page.
pub fn link(notice: &Notice) -> String {
    Topic::Incident(notice.id.to_string()).link()
}
