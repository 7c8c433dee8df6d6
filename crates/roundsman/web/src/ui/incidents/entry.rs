//! Shows one card, on the page of incidents and on a target's page. A card that has had its all-clear is compact.

use std::collections::{BTreeMap, BTreeSet};

use api::Incident;
use base::Wall;
use config::Role;
use health::Row;
use health::alerting::{AlertKind, Decision, Mute, Wait};
use health::journal::IncidentKind;
use maud::{Html, html};
use service::targets::alerts::warnings;
use service::targets::routes;
use service::targets::zones::zone_title;

use super::card::{self, Card};
use super::wording::{Subject, ending, failure, is_downtime, kind, label, wall};
use super::{acknowledge, exclusion, note, timeline};
use crate::ui::Viewer;
use crate::ui::common::{format, parts};
use crate::ui::status_page::notices::{self, resolve};

/// Further incidents of a card are shown only as links.
const DETAILED_MAX: usize = 50;
/// The most names in a heading, and the most warnings and decisions below it.
const NAMED_MAX: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    /// The page of incidents, with the key of the alert group that a message has linked to.
    Incidents { key: Option<u64> },
    /// A target's page, which has the target's name and **Acknowledge** at its top.
    Target,
}

/// The cards of these incidents. Without `has_names`, they are for the page of their target.
pub(in crate::ui) fn list(viewer: &Viewer, incidents: &[Incident], has_names: bool) -> Html {
    let place = if has_names {
        Place::Incidents { key: None }
    } else {
        Place::Target
    };
    let cards = incidents.iter().map(card_of).collect();
    show(viewer, &card::join(viewer, cards), place)
}

/// Whether an incident is ongoing, or its notice is not resolved yet.
pub(in crate::ui) fn needs_attention(viewer: &Viewer, incident: &Incident) -> bool {
    let cards = card::join(viewer, vec![card_of(incident)]);
    cards.iter().any(Card::is_open)
}

fn card_of(incident: &Incident) -> Card {
    Card::of_incidents(vec![incident.clone()])
}

pub(super) fn show(viewer: &Viewer, cards: &[Card], place: Place) -> Html {
    html! {
        @if !cards.is_empty() {
            ul.incidents { @for card in cards { (Entry::new(viewer, card, place).show()) } }
        }
    }
}

/// A card, with what is needed to show it.
struct Entry<'a> {
    viewer: &'a Viewer,
    card: &'a Card,
    place: Place,
    subjects: BTreeSet<Subject>,
    /// Whether it is one of the incidents within another card, which has the buttons for all of them.
    is_nested: bool,
}

impl<'a> Entry<'a> {
    fn new(viewer: &'a Viewer, card: &'a Card, place: Place) -> Self {
        let mut subjects = BTreeSet::new();
        for incident in &card.incidents {
            subjects.insert(Subject::of_incident(viewer, incident));
        }
        for alert in &card.alerts {
            subjects.insert(Subject::of_alert(viewer, alert));
        }
        for row in &card.warned {
            subjects.insert(Subject::target(row.name(), row.title()));
        }

        Self {
            viewer,
            card,
            place,
            subjects,
            is_nested: false,
        }
    }

    fn show(&self) -> Html {
        let id = self.id();
        let is_compact = self.is_nested || !self.card.is_open();
        let story = self.story();
        html! {
            li class={ "incident " (self.look()) @if is_compact { " brief" } } id=(id) {
                header { (self.title()) " " (self.status()) }
                (self.cause())
                (self.routes())
                (self.offers())
                div.buttons { (self.acknowledge()) (self.customers()) (self.corrections()) }
                (self.remarks())
                @if is_compact { details.folded id={ (id) "-timeline" } { summary { "Timeline" } (story) } }
                @else { (story) }
                (self.members(&id))
            }
        }
    }

    /// The ID stays the same while the card changes, so that an update keeps what is unfolded.
    fn id(&self) -> String {
        let card = self.card;
        let of_incident = card.incidents.last().map(|oldest| oldest.id.as_str());
        let of_notice = card.notices.first().map(|linked| &*linked.notice.id);
        let of_subject = self.subjects.first().map(|subject| subject.name.as_str());
        let source = of_incident.or(of_notice).or(of_subject).unwrap_or_default();
        let prefix = if self.is_nested { "part" } else { "i" };
        format!("{prefix}{:x}", base::hash64(source.as_bytes()))
    }

    /// The class that colours the card's edge.
    fn look(&self) -> &'static str {
        let is_severe =
            |incident: &Incident| incident.zone.is_none() && kind(incident) != IncidentKind::Gap;
        if self.card.ongoing().any(is_severe) {
            "severe"
        } else if self.card.is_open() {
            "pending"
        } else {
            "closed"
        }
    }

    fn only_incident(&self) -> Option<&Incident> {
        match self.card.incidents.as_slice() {
            [incident] => Some(incident),
            _ => None,
        }
    }

    /// When the card's first incident began, or else its notice.
    fn start(&self) -> Option<Wall> {
        let notices = self.card.notices.iter();
        let of_notice = notices.map(|linked| linked.notice.started()).min();
        self.card.began().or(of_notice)
    }

    fn title(&self) -> Html {
        if self.place == Place::Target {
            return html! {};
        }

        let names = self.subjects.iter().map(|subject| subject.name.as_str());
        let are_targets = self.subjects.iter().all(|subject| subject.is_target);
        let noun = if are_targets { "target" } else { "incident" };
        html! {
            h3 {
                @if self.subjects.len() > 1 {
                    (format::count(self.subjects.len(), noun)) ": " (format::list(names, NAMED_MAX))
                } @else if let Some(subject) = self.subjects.first() {
                    a href=(subject.path) data-row[!self.is_nested] { (subject.name) }
                } @else if let Some(linked) = self.card.notices.first() {
                    a href=(notices::link(self.viewer, &linked.notice)) data-row { (linked.notice.title()) }
                }
            }
        }
    }

    /// The duration, the start, and the state of each open notice.
    fn status(&self) -> Html {
        let card = self.card;
        let now = self.viewer.app.handle.clock().wall();
        let ongoing = card.ongoing().count();
        html! {
            @if let Some(began) = card.began() {
                @if let Some(last) = card.last_to_end() {
                    @let ended = last.ended_at.as_ref().map_or(now, wall);
                    span { b { (notify::length::text(ended.0.abs_diff(began.0))) } ", " (ending(last).to_lowercase()) }
                } @else {
                    span {
                        b.down { "Ongoing for " (parts::ago(began, now)) }
                        @if ongoing < card.incidents.len() { " (" (ongoing) " of " (card.incidents.len()) ")" }
                    }
                }
                " "
            }
            @if card.incidents.is_empty() && !card.is_open() { span { "Resolved notice" } " " }
            @if let Some(start) = self.start() { span.quiet { (parts::moment(start)) } " " }
            @if !card.incidents.is_empty() && !card.notices.is_empty() && card.open_notices().next().is_none() {
                span.badge { "Notice: Resolved" } " "
            }
            @for linked in card.open_notices() {
                span.badge.active id={ "notice-" (&*linked.notice.id) } { "Notice: " (notices::label(linked.notice.latest().progress)) } " "
                @if !linked.notice.pages().is_empty() { @for page in &linked.page_names { span.badge { (page) } " " } }
            }
        }
    }

    /// The cause of the first incident, and the first warnings.
    fn cause(&self) -> Html {
        let card = self.card;
        let is_described = !card.incidents.is_empty() || !card.warned.is_empty();
        html! {
            @if let Some(oldest) = card.incidents.last() {
                p.cause.lines {
                    @if kind(oldest) != IncidentKind::Outage { span.badge { (label(kind(oldest))) } " " }
                    @if let Some(zone) = &oldest.zone { span.badge { "only from " (zone_title(zone)) } " " }
                    (failure(&oldest.error))
                    @if card.incidents.iter().any(|other| other.error != oldest.error) { span.quiet { " and other causes" } }
                }
            }
            @for row in card.warned.iter().take(NAMED_MAX) { (self.warnings(row)) }
            @if let Some(alert) = card.alerts.first().filter(|_| !is_described) {
                p.cause { (alert_cause(alert.id.kind)) }
            }
        }
    }

    /// Why sinks that receive the card's alerts have not been notified. The timeline shows the others.
    fn routes(&self) -> Html {
        let mut sinks_by_text: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
        for route in &self.card.routes {
            let needs_no_reason = matches!(
                route.decision,
                Decision::Sent
                    | Decision::Wait(Wait::Reminder(_))
                    | Decision::Muted(Mute::NotRouted)
            );
            if !needs_no_reason {
                let text = routes::text(&self.viewer.app.handle, &route.decision);
                sinks_by_text.entry(text).or_default().insert(&route.sink);
            }
        }

        html! {
            @for (text, sinks) in sinks_by_text.iter().take(NAMED_MAX) {
                p.route { (format::list(sinks.iter().copied(), NAMED_MAX)) ": " (parts::with_moments(text)) }
            }
        }
    }

    fn warnings(&self, row: &Row) -> Html {
        let handle = &self.viewer.app.handle;
        html! {
            @for warning in warnings(handle, &row.open(), self.viewer.audience()) {
                p.cause {
                    span.badge { "Warning" } " "
                    @if self.subjects.len() > 1 { (row.title()) ": " }
                    (parts::with_moments(&warning.text))
                }
            }
        }
    }

    /// The offers to resolve the notices whose targets have all recovered.
    fn offers(&self) -> Html {
        let view = self.viewer.app.handle.view();
        let oldest = self.card.incidents.last();
        let target = oldest.filter(|_| self.place == Place::Target);
        let target = target.map(|incident| incident.target.as_str());
        html! {
            @for linked in self.card.open_notices().filter(|_| self.viewer.may(Role::Operate)) {
                @if let Some(recovery) = linked.recovery(&view) {
                    (resolve::offer(self.viewer, linked, &recovery, target))
                }
            }
        }
    }

    fn acknowledge(&self) -> Html {
        match self.place {
            Place::Incidents { key } => acknowledge::buttons(self.viewer, &self.card.alerts, key),
            Place::Target => html! {},
        }
    }

    /// The buttons that lead to the form of a notice.
    fn customers(&self) -> Html {
        let card = self.card;
        if self.is_nested || !self.viewer.may(Role::Operate) {
            return html! {};
        }

        // An outage that has outlasted its notice needs a new one.
        let mut current = Vec::from_iter(card.open_notices());
        if current.is_empty() && !card.is_ongoing() {
            current.extend(card.notices.first());
        }
        if current.is_empty() {
            return self.new_notice();
        }

        html! {
            @for linked in &current {
                a.button.update href=(notices::link(self.viewer, &linked.notice)) {
                    "Update customers" @if current.len() > 1 { ": " (linked.notice.title()) }
                }
            }
        }
    }

    fn new_notice(&self) -> Html {
        let is_ongoing = self.card.is_ongoing();
        let outages: Vec<&Incident> = self
            .card
            .incidents
            .iter()
            .filter(|incident| is_downtime(incident))
            .filter(|incident| !is_ongoing || incident.ended_at.is_none())
            .collect();
        html! {
            @if let Some(link) = notices::link_for(self.viewer, &outages) {
                a.button.post href=(link) { @if is_ongoing { "Tell customers" } @else { "Post a notice" } }
            }
        }
    }

    /// The buttons that add a note to an incident, or exclude it from the uptime.
    fn corrections(&self) -> Html {
        let Some(incident) = self.only_incident() else {
            return html! {};
        };
        let is_on_target = self.place == Place::Target;
        let can_be_excluded = is_downtime(incident) && incident.ended_at.is_some();
        html! {
            @if self.viewer.may(Role::Operate) {
                a class="button note" href=(note::link(incident, is_on_target)) {
                    @if incident.note.is_some() { "Edit note" } @else { "Add note" }
                }
            }
            @if self.viewer.may(Role::Admin) && can_be_excluded {
                a.button.exclude href=(exclusion::link(incident, is_on_target)) {
                    @if incident.exclusion.is_some() { "Count again" } @else { "Do not count" }
                }
            }
        }
    }

    /// The note and the exclusion, which stay visible in the compact form.
    fn remarks(&self) -> Html {
        let Some(incident) = self.only_incident() else {
            return html! {};
        };
        html! {
            @if let Some(note) = &incident.note {
                p.remark {
                    b { "Note: " } span.lines { (note.text) } " "
                    span.quiet { "by " (note.by) " at " (parts::time(wall(&note.at))) }
                }
            }
            @if let Some(exclusion) = &incident.exclusion {
                p.remark {
                    b { "Not counted: " } (exclusion.reason) " "
                    span.quiet { "by " (exclusion.by) " at " (parts::time(wall(&exclusion.at))) }
                }
            }
        }
    }

    /// The timeline, and the start of the failing response.
    fn story(&self) -> Html {
        let incident = self.only_incident();
        let excerpt = incident.and_then(|incident| incident.excerpt.as_ref());
        html! {
            @if let Some(start) = self.start() { (timeline::show(self.viewer, self.card, start)) }
            @if let Some(excerpt) = excerpt { pre.excerpt tabindex="0" { (excerpt) } }
        }
    }

    /// The single incidents and targets of a card that has several.
    fn members(&self, id: &str) -> Html {
        let incidents = &self.card.incidents;
        let count = incidents.len().max(self.subjects.len());
        if count < 2 {
            return html! {};
        }

        let detailed = match incidents.as_slice() {
            [_] => &[],
            all => &all[..all.len().min(DETAILED_MAX)],
        };
        let described: BTreeSet<Subject> = detailed
            .iter()
            .map(|incident| Subject::of_incident(self.viewer, incident))
            .collect();
        let others = Vec::from_iter(self.subjects.difference(&described));

        html! {
            details.folded id={ (id) "-members" } {
                summary { "Show all " (count) }
                @if !detailed.is_empty() { ul.incidents { @for incident in detailed { (self.nested(incident)) } } }
                @if !others.is_empty() {
                    ul.names { @for subject in others { li { a href=(subject.path) { (subject.name) } } } }
                }
            }
        }
    }

    fn nested(&self, incident: &Incident) -> Html {
        let card = card_of(incident);
        let mut entry = Entry::new(self.viewer, &card, self.place);
        entry.is_nested = true;
        entry.show()
    }
}

/// Describes an alert of which the card has neither the incident nor the warning.
fn alert_cause(kind: AlertKind) -> String {
    match kind {
        AlertKind::Outage => label(IncidentKind::Outage).to_owned(),
        AlertKind::Gap => label(IncidentKind::Gap).to_owned(),
        AlertKind::Node => label(IncidentKind::Node).to_owned(),
        AlertKind::Zone => label(IncidentKind::Zone).to_owned(),
        AlertKind::Warning(_) => format!("Warning: {}", kind.name()),
    }
}
