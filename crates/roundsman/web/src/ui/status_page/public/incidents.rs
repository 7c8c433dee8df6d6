//! The markup of notices: on the overview, in the history, and at their permanent links.

use std::cmp::Reverse;

use config::status_page::StatusPage;
use config::status_page::strings::Text;
use health::notice::{Notice, Update};
use maud::{Html, html};
use service::published::notices::Shown;
use service::status_pages::notice::{self, printable};
use service::status_pages::topic::Topic;
use service::status_pages::{dates, words};

use super::markup;

/// The notices on one page of the history.
const PER_PAGE: usize = 25;
/// How many services a notice names, except at its permanent link.
const NAMES_SHOWN: usize = 10;

/// The overview's sections of open and of past incidents.
pub(super) fn sections(page: &StatusPage, shown: &[Shown<'_>]) -> [Html; 2] {
    let (open, past) = shown.split_at(shown.partition_point(|it| it.notice.is_open()));
    let open = html! {
        @if !open.is_empty() {
            section.open {
                h2.unseen { (page.strings.get(Text::OpenIncidents)) }
                @for it in open { (article(page, it, true)) }
            }
        }
    };
    let past = html! {
        section.past {
            h2 { (page.strings.get(Text::PastIncidents)) }
            (by_day(page, &newest_first(past), true))
        }
    };
    [open, past]
}

/// Page `number`, from 1, of the resolved notices; `None` beyond the last.
pub(super) fn history(page: &StatusPage, all: &[Shown<'_>], number: usize) -> Option<Html> {
    let past = newest_first(all);
    let shown = past.chunks(PER_PAGE).nth(number - 1);
    let shown = shown.or((number == 1).then_some(&[][..]))?;
    Some(html! {
        section.past {
            h2 { (page.strings.get(Text::History)) }
            (by_day(page, shown, false))
            p.buttons.paging {
                @if number > 1 {
                    a.button rel="prev" href=(Topic::History(number - 1).link()) { (page.strings.get(Text::Newer)) }
                }
                @if past.len() > number * PER_PAGE {
                    a.button rel="next" href=(Topic::History(number + 1).link()) { (page.strings.get(Text::Older)) }
                }
            }
        }
    })
}

pub(super) fn report(page: &StatusPage, shown: &Shown<'_>) -> Html {
    let notice = shown.notice;
    html! {
        article class={ "incident report " (notice.latest().progress.name()) } id={ "notice-" (&*notice.id) } {
            h2 dir="auto" { (printable(notice.title())) }
            (affected(page, shown, usize::MAX))
            (times(page, notice))
            @for it in notice.updates().iter().rev() { (update(page, it)) }
        }
    }
}

fn newest_first<'a, 'b>(all: &'b [Shown<'a>]) -> Vec<&'b Shown<'a>> {
    let mut past = Vec::from_iter(all.iter().filter(|it| !it.notice.is_open()));
    past.sort_by_key(|it| Reverse(it.notice.started()));
    past
}

fn by_day(page: &StatusPage, past: &[&Shown<'_>], has_updates: bool) -> Html {
    let date = |it: &Shown<'_>| dates::local(page, it.notice.started()).date();
    html! {
        @if past.is_empty() { p.quiet { (page.strings.get(Text::NoIncidents)) } }
        @for day in past.chunk_by(|a, b| date(a) == date(b)) {
            @let first = date(day[0]);
            p.date { time data-date=(first.to_string()) { (dates::date(page, first)) } }
            @for it in day { (article(page, it, has_updates)) }
        }
    }
}

/// A notice with a link to its report. Of its updates, all but the latest are collapsed.
fn article(page: &StatusPage, shown: &Shown<'_>, has_updates: bool) -> Html {
    let notice = shown.notice;
    let earlier = &notice.updates()[..notice.updates().len() - 1];
    html! {
        article class={ "incident " (notice.latest().progress.name()) } data-impact=(notice.impact().name()) id={ "notice-" (&*notice.id) } {
            h3 dir="auto" { a href=(notice::link(notice)) { (printable(notice.title())) } }
            (affected(page, shown, NAMES_SHOWN))
            @if !notice.is_open() { (times(page, notice)) }
            @if has_updates {
                (update(page, notice.latest()))
                @if !earlier.is_empty() {
                    details id={ "updates-" (&*notice.id) } {
                        summary { (words::counted(page, Text::EarlierUpdates, earlier.len())) }
                        @for it in earlier.iter().rev() { (update(page, it)) }
                    }
                }
            }
        }
    }
}

fn affected(page: &StatusPage, shown: &Shown<'_>, limit: usize) -> Html {
    html! {
        @if !shown.services.is_empty() {
            p.quiet { (printable(&words::affects(page, &shown.services, limit))) }
        }
    }
}

fn times(page: &StatusPage, notice: &Notice) -> Html {
    let strings = &page.strings;
    let times = notice::Times::of(notice);
    html! {
        dl.times {
            @if let Some(word) = notice::impact_word(notice.worst_impact()) {
                div { dt { (strings.get(Text::Impact)) } dd { (strings.get(word)) } }
            }
            @for (name, at) in times.moments() {
                div { dt { (strings.get(name)) } dd { (markup::time(page, at)) } }
            }
            @if let Some(duration) = times.duration(page) {
                div { dt { (strings.get(Text::Duration)) } dd { (duration) } }
            }
        }
    }
}

fn update(page: &StatusPage, update: &Update) -> Html {
    html! {
        div.update {
            b { (page.strings.get(notice::word(update.progress))) }
            div {
                div.text dir="auto" { (markup::text(update)) }
                p.when {
                    (markup::time(page, update.at))
                    @if let Some(at) = update.corrected {
                        " · " (markup::with_markup(page, Text::Edited, &[("time", markup::time(page, at))]))
                    }
                }
            }
        }
    }
}
