//! Incident notices as the public sees them: plain text, without authors.

use base::Wall;
use config_reader::text::rfc3339;
use health::notice::{Notice, Progress, Update};
use maud::{Markup, html};

use crate::web::ui::format;

/// How many resolved notices the page and the feed show.
const RESOLVED_SHOWN: usize = 20;

/// The open notices, followed by the most recently resolved ones.
pub(super) fn published(all: &[Notice]) -> &[Notice] {
    let open = all.partition_point(Notice::is_open);
    &all[..all.len().min(open + RESOLVED_SHOWN)]
}

/// Replaces the characters that XML cannot represent even as references, and other controls.
pub(super) fn printable(text: &str) -> String {
    let is_invalid =
        |c: char| c.is_control() && c != '\n' && c != '\t' || matches!(c, '\u{fffe}' | '\u{ffff}');
    text.replace(is_invalid, "\u{fffd}")
}

pub(in crate::web::ui) const fn label(progress: Progress) -> &'static str {
    match progress {
        Progress::Investigating => "Investigating",
        Progress::Identified => "Identified",
        Progress::Monitoring => "Monitoring",
        Progress::Resolved => "Resolved",
    }
}

/// A time with its zone: UTC, or the reader's if scripts run.
pub(in crate::web::ui) fn time(at: Wall) -> Markup {
    html! { time datetime=(rfc3339(at)) data-as="zoned" { (&format::moment(at)[..16]) " UTC" } }
}

/// An update's text with its line breaks.
pub(super) fn text(update: &Update) -> Markup {
    html! {
        @for (index, line) in printable(&update.text).lines().enumerate() {
            @if index > 0 { br; }
            (line)
        }
    }
}

pub(super) fn affected(notice: &Notice) -> Markup {
    html! {
        @if !notice.services().is_empty() {
            p.quiet { "Affects " (printable(&notice.services().join(", "))) }
        }
    }
}

/// A notice with its latest update. The earlier ones are collapsed.
pub(in crate::web::ui) fn article(notice: &Notice, shows_authors: bool) -> Markup {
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
            (affected(notice))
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
