//! What has just happened: the latest changes of state, from the log of events.

use std::sync::{Arc, Mutex, PoisonError};

use agent::handle::NodeHandle;
use base::Version;
use health::{Event, Row, State, Transition, View};
use maud::{Html, html};
use service::targets::detail::Change;

use crate::ui::Viewer;
use crate::ui::common::parts;
use crate::ui::incidents::failure;

const SHOWN: usize = 5;

/// The latest changes, which requests share until the log grows. Reading the log copies thousands of entries.
#[derive(Clone, Debug, Default)]
pub(in crate::ui) struct Cache(Arc<Mutex<Latest>>);

#[derive(Debug, Default)]
struct Latest {
    /// The end of the log when it was read.
    position: Option<Version>,
    /// Newest first.
    events: Vec<Arc<Event>>,
}

impl Cache {
    fn latest(&self, handle: &NodeHandle) -> Vec<Arc<Event>> {
        let mut latest = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if latest.position != Some(handle.events().newest()) {
            let batch = handle.events().after(None);
            // A node publishes a view before its events, so this one has all their targets.
            let view = handle.view();
            let newest_first = batch.events.into_iter().rev();
            let notable = newest_first.filter(|event| is_notable(event, &view));
            latest.events = notable.take(SHOWN).collect();
            latest.position = Some(batch.newest);
        }
        latest.events.clone()
    }
}

/// That a new target has passed its first check is no news, and would displace everything else after an import.
fn is_notable(event: &Event, view: &View) -> bool {
    let change = &event.transition;
    let is_first_pass = change.number == 1 && change.to == State::Up;
    !is_first_pass && view.get(&event.target).is_some()
}

pub(super) fn show(viewer: &Viewer, cache: &Cache) -> Html {
    let handle = &viewer.app.handle;
    let events = cache.latest(handle);
    let view = handle.view();
    let lines: Vec<Html> = events
        .iter()
        .filter_map(|event| Some(line(viewer, view.get(&event.target)?, event)))
        .collect();

    html! {
        @if !lines.is_empty() {
            section.card #latest-changes aria-label="Latest changes" {
                h2 { "Latest changes" }
                ul { @for line in lines { (line) } }
            }
        }
    }
}

fn line(viewer: &Viewer, row: &Row, event: &Event) -> Html {
    let transition = event.transition;
    let change = Change {
        transition,
        detail: event.detail.clone(),
    };
    let error = change.describe(viewer.audience()).error;

    html! {
        li {
            (parts::shape(transition.to.name()))
            a href={ (parts::target_path(row.name())) "#incidents" } { (row.title()) } " "
            span.what {
                (verb(&transition))
                @if let Some(length) = outage_length(row, &transition) { " after " (notify::length::text(length)) }
                @if let Some(error) = error { ": " (failure(&error)) }
            }
            " " span.quiet { (parts::ago(transition.at, viewer.app.handle.clock().wall())) " ago" }
        }
    }
}

fn verb(change: &Transition) -> &'static str {
    match change.to {
        State::Up if change.is_crash() => "restarted after a crash",
        State::Up if change.from == State::Down => "recovered",
        State::Up => "came up",
        State::Down => "went down",
        State::Paused => "was paused",
        State::Unknown if change.from == State::Paused => "was resumed",
        State::Unknown => "became unknown",
    }
}

/// The milliseconds of the outage that `end` has ended, if the target's status still has its start.
fn outage_length(row: &Row, end: &Transition) -> Option<u64> {
    if end.from != State::Down || end.to != State::Up {
        return None;
    }
    let changes = row.status().recent;
    let start = changes
        .iter()
        .find(|start| start.number + 1 == end.number)?;
    Some(end.at.0.abs_diff(start.at.0))
}
