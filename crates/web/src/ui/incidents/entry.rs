//! One incident, as the list of incidents and a target's page show it.

use api::{Incident, IncidentNotification, IncidentObservation, Time};
use base::{Duration, Wall};
use config::Role;
use health::journal::IncidentKind;
use maud::{Markup, html};
use net::text::parse_rfc3339;
use service::targets::zones::zone_title;

use super::{exclusion, note};
use crate::ui::Viewer;
use crate::ui::common::{format, parts};
use crate::ui::status_page::notices;

/// The most lines of each kind of fact. `roundsman incidents` prints all.
const LINES_MAX: usize = 8;
/// A fact this soon after the start is shown without its date.
const SAME_DAY: Duration = Duration::from_hours(12);

/// With `has_names`, each incident links to its target, or to the nodes.
pub(in crate::ui) fn list(viewer: &Viewer, incidents: &[Incident], has_names: bool) -> Markup {
    html! { @if !incidents.is_empty() { ul.outages { (items(viewer, incidents, has_names)) } } }
}

pub(super) fn items(viewer: &Viewer, incidents: &[Incident], has_names: bool) -> Markup {
    let now = viewer.app.handle.clock().wall();
    html! { @for incident in incidents { (one(viewer, incident, now, has_names)) } }
}

pub(super) fn wall(at: &Time) -> Wall {
    parse_rfc3339(at).unwrap_or(Wall(0))
}

/// The kind of an incident that this node has described.
pub(super) fn kind(incident: &Incident) -> IncidentKind {
    IncidentKind::from_name(&incident.kind).unwrap_or(IncidentKind::Outage)
}

pub(super) const fn label(kind: IncidentKind) -> &'static str {
    match kind {
        IncidentKind::Outage => "Outage",
        IncidentKind::Gap => "Cannot be checked",
        IncidentKind::Node => "Node lost",
        IncidentKind::Zone => "Zone lost",
        IncidentKind::Uplink => "Network path lost",
    }
}

/// Marks an incident that is not an outage.
pub(super) fn badge(kind: IncidentKind) -> Markup {
    html! { @if kind != IncidentKind::Outage { span.badge { (label(kind)) } " " } }
}

/// A link to what the incident is about. `fragment` is a section of a target's page.
pub(super) fn subject(it: &Incident, fragment: &str) -> (String, String) {
    match kind(it) {
        IncidentKind::Outage | IncidentKind::Gap => (
            parts::target_path(&it.target) + fragment,
            it.title.as_ref().unwrap_or(&it.target).clone(),
        ),
        IncidentKind::Node | IncidentKind::Uplink => {
            ("/nodes".into(), format!("node {}", it.target))
        }
        IncidentKind::Zone => ("/nodes".into(), format!("zone {}", it.target)),
    }
}

/// The links to the forms about an incident.
fn actions(viewer: &Viewer, it: &Incident, is_on_target: bool) -> Markup {
    let is_downtime = kind(it) == IncidentKind::Outage && it.zone.is_none();
    html! {
        @if viewer.may(Role::Operate) {
            span { a.note href=(note::link(it, is_on_target)) { @if it.note.is_some() { "Edit note" } @else { "Add note" } } }
            @if let Some(link) = notices::link_for(viewer, it).filter(|_| is_downtime) { span { a.post href=(link) { "Post a notice" } } }
        }
        @if viewer.may(Role::Admin) && is_downtime && it.ended_at.is_some() {
            span { a.exclude href=(exclusion::link(it, is_on_target)) { @if it.exclusion.is_some() { "Count again" } @else { "Do not count" } } }
        }
    }
}

fn one(viewer: &Viewer, it: &Incident, now: Wall, has_name: bool) -> Markup {
    let began = wall(&it.began_at);
    let is_ongoing = it.ended_at.is_none();
    let kind = kind(it);
    let (href, name) = subject(it, "");
    let path = (kind == IncidentKind::Uplink).then_some(&it.error);
    let id = (&it.kind, &it.target, &it.zone, path, began.0);
    let id = base::hash64(format!("{id:?}").as_bytes());

    let clock = |at: &Time| {
        if format::between(began, wall(at)) < SAME_DAY {
            html! { time datetime=(at) data-as="clock" { (&format::moment(wall(at))[11..]) } }
        } else {
            parts::moment(wall(at))
        }
    };

    let later = it.observations.iter().skip(1).map(|seen| {
        html! { (clock(&seen.at)) " " span.lines { (seen.error) } @if !seen.votes.is_empty() { div.quiet { (votes(seen)) } } }
    });
    let zones = it.zones.iter().map(|zone| {
        html! {
            b { (zone_title(zone.zone.as_deref().unwrap_or_default())) } " from " (clock(&zone.began_at))
            @if let Some(at) = &zone.ended_at { " to " (clock(at)) }
            @for (at, seen) in zone.observations.iter().take(LINES_MAX).enumerate() {
                @if at == 0 { ": " } @else { ", then " } (seen.error)
            }
            // The zone may have been an incident of its own at first.
            @if let Some(note) = &zone.note { div.lines { "Note: " (note.text) } }
        }
    });
    let notified = by_sink(&it.notifications).into_iter().map(|all| {
        let (ends, alerts): (Vec<_>, Vec<_>) = all.iter().copied().partition(|it| it.recovery);
        html! {
            b { (all[0].sink) }
            @if let Some(first) = alerts.first() { " at " (clock(&first.at)) }
            @if let [_, .., last] = &alerts[..] {
                ", " (format::count(alerts.len() - 1, "reminder")) " until " (clock(&last.at))
            }
            @if let Some(end) = ends.last() { @if !alerts.is_empty() { ", and" } " at " (clock(&end.at)) " (resolved)" }
        }
    });
    let acknowledged = it.acknowledgements.iter().map(|ack| {
        html! {
            @if !ack.by.is_empty() { "by " b { (ack.by) } " " } "at " (clock(&ack.at))
            @if !ack.comment.is_empty() { ": " (ack.comment) }
        }
    });

    let is_cluster = viewer.app.handle.view().cluster_view().is_some();
    let first = it.observations.first();
    html! {
        li.outage .ongoing[is_ongoing] .zonal[it.zone.is_some()] .gap[kind == IncidentKind::Gap] id=(format!("i{id:x}")) data-key=(format!("i{id:x}")) {
            div.when {
                @if has_name { a href=(href) data-row { (name) } }
                (parts::moment(began))
                span {
                    @if let Some(at) = &it.ended_at {
                        b { (notify::length::text(it.duration_ms)) }
                        ", " (ending(kind, it.ending.as_deref())) " " (clock(at))
                    } @else { b.down { "Ongoing for " (parts::ago(began, now)) } }
                }
                (actions(viewer, it, !has_name))
            }
            div.what {
                p.cause.lines {
                    (badge(kind))
                    @if let Some(zone) = &it.zone { span.badge { "only from " (zone_title(zone)) } " " }
                    (it.error)
                }
                @if let Some(excerpt) = &it.excerpt { pre.excerpt tabindex="0" { (excerpt) } }
                dl {
                    @if let Some(seen) = first.filter(|seen| !seen.votes.is_empty()) {
                        dt { "Votes" } dd { (votes(seen)) }
                    } @else if let Some(node) = first.and_then(|it| it.node.as_ref()).filter(|_| is_cluster && it.zones.is_empty()) {
                        dt { @if kind == IncidentKind::Outage { "Checked by" } @else { "Seen by" } } dd { (node) }
                    }
                    (facts("Zones", zones))
                    (facts("Later", later))
                    (facts("Notified", notified))
                    // The outage of one zone is notified as a warning, which the journal does not record.
                    // Nor did it record the notifications of an incident that is known only from a status.
                    @if it.notifications.is_empty() && it.zone.is_none() && it.observations.iter().any(|seen| seen.node.is_some()) {
                        dt { "Notified" } dd { @if is_ongoing { "Nobody so far" } @else { "Nobody" } }
                    }
                    (facts("Acknowledged", acknowledged))
                    @if let Some(exclusion) = &it.exclusion {
                        dt { "Not counted" }
                        dd { (exclusion.reason) div.quiet { "by " (exclusion.by) " at " (clock(&exclusion.at)) } }
                    }
                    @if let Some(note) = &it.note {
                        dt { "Note" }
                        dd { div.lines { (note.text) } div.quiet { "by " (note.by) " at " (clock(&note.at)) } }
                    }
                }
            }
        }
    }
}

/// The notifications of each sink, in the order in which the sinks were first notified.
fn by_sink(all: &[IncidentNotification]) -> Vec<Vec<&IncidentNotification>> {
    let mut sinks: Vec<Vec<&IncidentNotification>> = Vec::new();
    for sent in all {
        match sinks.iter_mut().find(|it| it[0].sink == sent.sink) {
            Some(earlier) => earlier.push(sent),
            None => sinks.push(vec![sent]),
        }
    }
    sinks
}

fn ending(kind: IncidentKind, ending: Option<&str>) -> &'static str {
    match ending {
        Some("recovered") if kind == IncidentKind::Gap => "checked again at",
        Some("recovered") if !kind.is_of_target() => "back at",
        Some("deleted") if !kind.is_of_target() => "removed at",
        Some("down") => "down from",
        Some("recovered") => "recovered at",
        Some("paused") => "paused at",
        Some("deleted") => "deleted at",
        _ => "state unknown from",
    }
}

fn facts(title: &str, lines: impl ExactSizeIterator<Item = Markup>) -> Markup {
    let count = lines.len();
    html! {
        @if count > 0 {
            dt { (title) }
            dd {
                @for line in lines.take(LINES_MAX) { div { (line) } }
                @if count > LINES_MAX {
                    div.quiet { "and " (count - LINES_MAX) " more, which " code { "roundsman incidents" } " lists" }
                }
            }
        }
    }
}

fn votes(seen: &IncidentObservation) -> Markup {
    html! {
        @for (at, vote) in seen.votes.iter().enumerate() {
            @if at > 0 { " · " }
            b { (vote.node) }
            @if let Some(zone) = &vote.zone { " (" (zone) ")" }
            ": "
            @match vote.passed {
                Some(true) => "passed",
                Some(false) => (vote.error.as_deref().unwrap_or("failed")),
                None => "no vote",
            }
        }
    }
}
