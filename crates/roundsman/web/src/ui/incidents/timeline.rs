//! The timeline of a card: what the checks found, who was notified, and what people did, in the order of time.

use std::collections::{BTreeMap, BTreeSet};

use api::{Incident, IncidentObservation};
use base::{Duration, Wall};
use health::journal::IncidentKind;
use health::notice::{Notice, Progress};
use maud::{Html, html};
use net::text::rfc3339;
use service::targets::zones::zone_title;

use super::card::Card;
use super::wording::{ending, failure, has_several_nodes, kind, label, wall};
use crate::ui::Viewer;
use crate::ui::common::{format, parts};
use crate::ui::status_page::notices;

/// The most events of one kind.
const EVENTS_MAX: usize = 8;
/// An event this soon after the first is shown without its date.
const SAME_DAY: Duration = Duration::from_hours(12);

struct Event {
    at: Wall,
    text: Html,
}

impl Event {
    const fn new(at: Wall, text: Html) -> Self {
        Self { at, text }
    }
}

struct Timeline<'a> {
    viewer: &'a Viewer,
    /// The time that the card's heading shows with its date.
    start: Wall,
    events: Vec<Event>,
    omitted: usize,
}

/// When one sink received messages about a card's incidents.
#[derive(Default)]
struct Messages {
    alerts: BTreeSet<Wall>,
    recovery: Option<Wall>,
}

pub(super) fn show(viewer: &Viewer, card: &Card, start: Wall) -> Html {
    let mut timeline = Timeline {
        viewer,
        start,
        events: Vec::new(),
        omitted: 0,
    };

    match card.incidents.as_slice() {
        [] => {}
        [incident] => timeline.add_checks(incident),
        several => timeline.add_first_and_last(several),
    }
    timeline.add_notifications(&card.incidents);
    timeline.add_acknowledgements(&card.incidents);
    timeline.add_end(card);
    for linked in card.notices.iter().take(EVENTS_MAX) {
        timeline.add_notice(&linked.notice);
    }
    timeline.events.sort_by_key(|event| event.at);

    html! {
        @if !timeline.events.is_empty() {
            ol.events aria-label="Timeline" {
                @for event in &timeline.events { li { (timeline.clock(event.at)) " " div { (event.text) } } }
                @if has_notified_nobody(&card.incidents) {
                    li { div.quiet { @if card.is_ongoing() { "Nobody has been notified so far" } @else { "Nobody was notified" } } }
                }
                @if timeline.omitted > 0 { li { div.quiet { "and " (format::count(timeline.omitted, "more event")) } } }
            }
        }
    }
}

impl Timeline<'_> {
    fn add(&mut self, at: Wall, text: Html) {
        self.events.push(Event::new(at, text));
    }

    /// Adds the first few of `events`, and counts the others.
    fn add_some(&mut self, mut events: Vec<Event>) {
        self.omitted += events.len().saturating_sub(EVENTS_MAX);
        events.truncate(EVENTS_MAX);
        self.events.extend(events);
    }

    fn clock(&self, at: Wall) -> Html {
        let distance = Duration::from_millis(at.0.abs_diff(self.start.0));
        if distance < SAME_DAY {
            html! { time datetime=(rfc3339(at)) data-as="clock" { (&format::moment(at)[11..]) } }
        } else {
            parts::moment(at)
        }
    }

    fn add_checks(&mut self, incident: &Incident) {
        if let Some(at) = self.first_failed_check(incident) {
            self.add(at, html! { "First failed check" });
        }

        let first = incident.observations.first();
        let text = html! {
            b { (beginning(incident)) }
            @if let Some(seen) = first { (self.witnesses(incident, seen)) }
        };
        self.add(wall(&incident.began_at), text);

        let later = incident.observations.iter().skip(1).map(|seen| {
            let text = html! { span.lines { (failure(&seen.error)) } (votes(seen)) };
            Event::new(wall(&seen.at), text)
        });
        self.add_some(later.collect());

        let zones = incident.zones.iter().map(|zone| self.zone_event(zone));
        self.add_some(zones.collect());
    }

    /// Only a status has this time, so it is known only while the outage lasts.
    fn first_failed_check(&self, incident: &Incident) -> Option<Wall> {
        if incident.ended_at.is_some() || kind(incident) != IncidentKind::Outage {
            return None;
        }
        let view = self.viewer.app.handle.view();
        let onset = view.get(&incident.target)?.status().onset?;
        Some(onset.failed_at.min(wall(&incident.began_at)))
    }

    /// The nodes that saw the beginning of an incident.
    fn witnesses(&self, incident: &Incident, seen: &IncidentObservation) -> Html {
        let names_node = has_several_nodes(self.viewer) && incident.zones.is_empty();
        let is_outage = kind(incident) == IncidentKind::Outage;
        html! {
            @if seen.votes.len() > 1 {
                (votes(seen))
            } @else if let Some(node) = seen.node.as_ref().filter(|_| names_node) {
                span.quiet { @if is_outage { ", checked by " } @else { ", seen by " } (node) }
            }
        }
    }

    fn zone_event(&self, zone: &Incident) -> Event {
        let text = html! {
            "Down from " b { (zone_title(zone.zone.as_deref().unwrap_or_default())) }
            @if let Some(at) = &zone.ended_at { " until " (self.clock(wall(at))) }
            @for (index, seen) in zone.observations.iter().take(EVENTS_MAX).enumerate() {
                @if index == 0 { ": " } @else { ", then " } (failure(&seen.error))
            }
            // The zone may have been an incident of its own at first.
            @if let Some(note) = &zone.note { div.lines { "Note: " (note.text) } }
        };
        Event::new(wall(&zone.began_at), text)
    }

    /// `incidents` are newest first.
    fn add_first_and_last(&mut self, incidents: &[Incident]) {
        if let [newest, .., oldest] = incidents {
            let count = incidents.len();
            let first = html! { b { (beginning(oldest)) } " (first of " (count) ")" };
            let last = html! { b { (beginning(newest)) } " (last of " (count) ")" };
            self.add(wall(&oldest.began_at), first);
            self.add(wall(&newest.began_at), last);
        }
    }

    fn add_notifications(&mut self, incidents: &[Incident]) {
        let mut by_sink: BTreeMap<&str, Messages> = BTreeMap::new();
        for sent in incidents.iter().flat_map(|one| &one.notifications) {
            let messages = by_sink.entry(&sent.sink).or_default();
            let at = wall(&sent.at);
            if sent.recovery {
                messages.recovery = messages.recovery.max(Some(at));
            } else {
                messages.alerts.insert(at);
            }
        }

        let mut alerts = Vec::new();
        let mut recoveries = Vec::new();
        for (sink, mut messages) in by_sink {
            if let Some(first) = messages.alerts.pop_first() {
                // With several incidents, a later message may be about another target.
                let reminded = messages.alerts.last().filter(|_| incidents.len() == 1);
                let text = html! {
                    "Notified " b { (sink) }
                    @if let Some(last) = reminded {
                        ", " (format::count(messages.alerts.len(), "reminder")) " until " (self.clock(*last))
                    }
                };
                alerts.push(Event::new(first, text));
            }
            if let Some(at) = messages.recovery {
                let text = html! { "Notified " b { (sink) } " (resolved)" };
                recoveries.push(Event::new(at, text));
            }
        }
        self.add_some(alerts);
        self.add_some(recoveries);
    }

    fn add_acknowledgements(&mut self, incidents: &[Incident]) {
        // One click acknowledges all incidents of a card at the same time.
        let distinct: BTreeSet<_> = incidents
            .iter()
            .flat_map(|incident| &incident.acknowledgements)
            .map(|given| (wall(&given.at), &given.by, &given.comment))
            .collect();

        let events = distinct.into_iter().map(|(at, by, comment)| {
            let text = html! {
                "Acknowledged"
                @if !by.is_empty() { " by " b { (by) } }
                @if !comment.is_empty() { ": " (comment) }
            };
            Event::new(at, text)
        });
        self.add_some(events.collect());
    }

    fn add_end(&mut self, card: &Card) {
        if let Some(last) = card.last_to_end()
            && let Some(at) = &last.ended_at
        {
            self.add(wall(at), html! { b { (ending(last)) } });
        }
    }

    fn add_notice(&mut self, notice: &Notice) {
        // Visitors of a status page do not see the author either.
        let names_author = self.viewer.caller.token.is_some();
        let mut events = Vec::new();
        for (index, update) in notice.updates().iter().enumerate() {
            let text = html! {
                @if index == 0 { "Notice posted" }
                @else if update.progress == Progress::Resolved { "Notice resolved" }
                @else { "Notice updated" }
                @if names_author && !update.by.is_empty() { " by " b { (&*update.by) } }
                @if index == 0 { ": " a href=(notices::link(self.viewer, notice)) { (notice.title()) } }
                @else if update.progress != Progress::Resolved { ": " (notices::label(update.progress)) }
            };
            events.push(Event::new(update.at, text));
        }

        // If some are left out, the first and the latest ones remain.
        let surplus = events.len().saturating_sub(EVENTS_MAX);
        events.drain(1..1 + surplus);
        self.omitted += surplus;
        self.events.extend(events);
    }
}

fn beginning(incident: &Incident) -> &'static str {
    match kind(incident) {
        IncidentKind::Outage => "Down",
        other => label(other),
    }
}

/// Whether the journal would have recorded a notification, and has none.
///
/// The outage of one zone is notified as a warning, which the journal does not record. Nor did it record the
/// notifications of an incident that is known only from a status.
fn has_notified_nobody(incidents: &[Incident]) -> bool {
    let is_unnotified = |incident: &Incident| {
        let is_recorded = incident.observations.iter().any(|seen| seen.node.is_some());
        incident.notifications.is_empty() && incident.zone.is_none() && is_recorded
    };
    !incidents.is_empty() && incidents.iter().all(is_unnotified)
}

/// A single node's vote adds nothing to its result.
fn votes(seen: &IncidentObservation) -> Html {
    html! {
        @if seen.votes.len() > 1 {
            div.quiet {
                @for (index, vote) in seen.votes.iter().enumerate() {
                    @if index > 0 { " · " }
                    b { (vote.node) }
                    @if let Some(zone) = &vote.zone { " (" (zone) ")" }
                    ": "
                    @match vote.passed {
                        Some(true) => "passed",
                        Some(false) => (failure(vote.error.as_deref().unwrap_or("failed"))),
                        None => "no vote",
                    }
                }
            }
        }
    }
}
