//! Incident notices as the public sees them: text and links, without authors.

use std::collections::BTreeMap;

use agent::handle::items::ApiItems;
use config::status_page::StatusPage;
use health::notice::{Notice, Progress, Update};
use maud::{Markup, html};

use super::links::linked;
use crate::api::notices::is_on;
use crate::ui::common::parts::time;

/// How many resolved notices the page and the feed show.
const RESOLVED_SHOWN: usize = 20;

/// A notice with those of its services that the reader may see.
#[derive(Debug)]
pub(in crate::ui) struct Shown<'a> {
    pub(super) notice: &'a Notice,
    pub(super) services: Vec<&'a str>,
}

impl<'a> Shown<'a> {
    pub(in crate::ui) fn whole(notice: &'a Notice) -> Self {
        let services = notice.services().iter().map(|it| &**it).collect();
        Self { notice, services }
    }
}

/// The open notices of a page, followed by its most recently resolved ones. `renamed` has the
/// current names of services.
pub(super) fn published<'a>(
    all: &'a [Notice],
    (page, items): (&StatusPage, &ApiItems),
    renamed: &'a BTreeMap<String, String>,
    is_service: impl Fn(&str) -> bool,
) -> Vec<Shown<'a>> {
    let own = all.iter().filter(|it| is_on(items, page.id(), it));
    let open = own.clone().filter(|it| it.is_open()).count();
    let shown = own.take(open + RESOLVED_SHOWN).map(|notice| {
        let mut shown = Shown::whole(notice);
        for name in &mut shown.services {
            *name = renamed.get(*name).map_or(*name, String::as_str);
        }
        shown.services.sort_unstable();
        shown.services.dedup();
        // The services of a notice for one page were all taken from it, even if it has lost some since.
        if notice.pages().len() > 1 {
            shown.services.retain(|name| is_service(name));
        }
        shown
    });
    shown.collect()
}

/// Replaces the characters that XML cannot represent even as references, and other controls.
pub(super) fn printable(text: &str) -> String {
    let is_invalid =
        |c: char| c.is_control() && c != '\n' && c != '\t' || matches!(c, '\u{fffe}' | '\u{ffff}');
    text.replace(is_invalid, "\u{fffd}")
}

pub(in crate::ui) const fn label(progress: Progress) -> &'static str {
    match progress {
        Progress::Investigating => "Investigating",
        Progress::Identified => "Identified",
        Progress::Monitoring => "Monitoring",
        Progress::Resolved => "Resolved",
    }
}

/// An update's text with its line breaks and links.
pub(super) fn text(update: &Update) -> Markup {
    html! {
        @for (index, line) in printable(&update.text).lines().enumerate() {
            @if index > 0 { br; }
            (linked(line))
        }
    }
}

pub(super) fn affected(shown: &Shown<'_>) -> Markup {
    html! {
        @if !shown.services.is_empty() {
            p.quiet { "Affects " (printable(&shown.services.join(", "))) }
        }
    }
}

/// A notice with its latest update. The earlier ones are collapsed.
pub(in crate::ui) fn article(shown: &Shown<'_>, shows_authors: bool) -> Markup {
    let notice = shown.notice;
    let entry = |update: &Update| {
        html! {
            div.update {
                p {
                    b { (label(update.progress)) } " "
                    span.quiet { (time(update.at)) @if shows_authors { " by " (&*update.by) } }
                }
                p.text dir="auto" { (text(update)) }
            }
        }
    };
    let earlier = &notice.updates()[..notice.updates().len() - 1];
    html! {
        article class={ "incident " (notice.latest().progress.name()) } id={ "notice-" (&*notice.id) } {
            h3 dir="auto" { (printable(notice.title())) }
            (affected(shown))
            (entry(notice.latest()))
            @if !earlier.is_empty() {
                details id={ "updates-" (&*notice.id) } {
                    summary { (earlier.len()) " earlier update" @if earlier.len() > 1 { "s" } }
                    @for update in earlier.iter().rev() { (entry(update)) }
                }
            }
        }
    }
}
