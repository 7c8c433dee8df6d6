//! The list of maintenance windows: those in progress, then the upcoming ones, then those that have ended.

use base::Wall;
use config::Role;
use health::section::MAINTENANCE;
use maud::{Html, html};
use net::text::encode_segment;
use notify::MaintenanceWindow;
use service::edits::windows::window_of;
use service::items::WINDOWS;
use service::published::readable::{Labels, reads_announcements};

use super::{PATH, card, schedule};
use crate::ui::Viewer;
use crate::ui::common::parts::time;
use crate::ui::common::{coverage, format};

/// In the order of the list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    /// This node cannot read the window, or it never starts.
    Ineffective,
    InProgress,
    Upcoming,
    Ended,
}

struct Entry<'a> {
    item: api::Item,
    window: Option<&'a MaintenanceWindow>,
    /// The current or next period, or the only one.
    period: Option<(Wall, Wall)>,
    stage: Stage,
}

impl<'a> Entry<'a> {
    fn new(item: api::Item, window: Option<&'a MaintenanceWindow>, now: Wall) -> Self {
        let next = |window: &MaintenanceWindow| {
            let (from, until) = window.next(now, 1).pop()?;
            Some((Wall(from.as_millisecond()), Wall(until.as_millisecond())))
        };
        let period = window.and_then(|window| window.once().or_else(|| next(window)));
        let stage = match period {
            None => Stage::Ineffective,
            Some((_, until)) if until <= now => Stage::Ended,
            Some((from, _)) if from <= now => Stage::InProgress,
            Some(_) => Stage::Upcoming,
        };
        Self {
            item,
            window,
            period,
            stage,
        }
    }
}

pub(super) fn windows(viewer: &Viewer) -> Html {
    let handle = &*viewer.app.handle;
    let now = handle.clock().wall();
    let stored = handle.items();
    let applied = handle.applied().windows();
    let entries = WINDOWS
        .list_for(handle, viewer.audience())
        .into_iter()
        .map(|item| {
            // The stored item shows a write at once, whereas the driver applies it a moment later.
            let window = match &*item.source {
                "api" => stored
                    .get(MAINTENANCE, &item.name)
                    .and_then(|it| window_of(it)),
                _ => applied.iter().find(|it| *it.name == *item.name),
            };
            Entry::new(item, window, now)
        });

    let mut entries = Vec::from_iter(entries);
    entries.sort_by_key(|entry| {
        let (from, until) = entry.period.unwrap_or_default();
        (
            entry.stage,
            if entry.stage == Stage::Ended {
                -until.0
            } else {
                from.0
            },
        )
    });

    let rows = entries.iter().map(|entry| row(viewer, entry, now));
    card(
        "windows",
        "Maintenance windows",
        rows,
        "No maintenance is scheduled.",
    )
}

fn row(viewer: &Viewer, entry: &Entry<'_>, now: Wall) -> Html {
    let item = &entry.item;
    let handle = &*viewer.app.handle;
    let labels = Labels::of(handle, viewer.audience());
    let text = entry.window.and_then(|it| it.text.as_ref());
    let text = text.filter(|_| reads_announcements(handle, viewer.audience()));
    html! {
        li data-key={ "window:" (item.name) } {
            div {
                div.title {
                    h3 { (item.name) }
                    @match (entry.stage, entry.period) {
                        (Stage::InProgress, _) => span.badge.active { "in progress" },
                        (Stage::Upcoming, Some((from, _))) => span.badge { "starts in " (format::span(format::between(now, from))) },
                        (Stage::Ended, _) => span.badge { "ended" },
                        _ => span.badge.failing { "no effect" },
                    }
                }
                @if let Some((from, until)) = entry.period { p { (time(from)) " to " (time(until)) } }
                @if let Some(error) = &item.error { p.invalid { (format::sentence(error)) } }
                p.quiet {
                    @if let Some(window) = entry.window {
                        (schedule::describe(&item.settings, window)) " · "
                        (coverage::describe(handle, &labels.matchers(&window.of))) " · "
                        @if window.is_announced { "announced · " } @else { "not announced · " }
                    }
                    @match &item.updated_by {
                        None => "from the config file",
                        Some(by) if !by.is_empty() && viewer.caller.reads_internal_notes() => { "by " (by) },
                        Some(_) => "from the API",
                    }
                }
                @if let Some(text) = text { p.announcement dir="auto" { (text) } }
            }
            @if item.source == "api" && viewer.may(Role::Operate) { (buttons(viewer, entry)) }
        }
    }
}

fn buttons(viewer: &Viewer, entry: &Entry<'_>) -> Html {
    let name = &entry.item.name;
    let link = |action: &str| format!("{PATH}/{action}?name={}", encode_segment(name));
    let is_one_time = entry.window.is_some_and(|it| it.once().is_some());
    html! {
        div.buttons {
            a.button href=(link("edit")) aria-label={ "Edit " (name) } { "Edit" }
            @if entry.stage == Stage::InProgress && is_one_time {
                (viewer.form(&format!("{PATH}/end"), &html! { button name="name" value=(name) { "End now" } }))
            } @else {
                a.button href=(link("delete")) aria-label={ "Delete " (name) } { "Delete" }
            }
        }
    }
}
