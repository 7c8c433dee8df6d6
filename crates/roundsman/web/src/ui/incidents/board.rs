//! Gathers the cards of the page of incidents, from the journal, the alerts, the warnings and the notices.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use api::Incident;
use base::Wall;
use config::Role;
use health::alerting::{AlertQuery, OpenAlert, OpenAlerts};
use health::journal::{IncidentKind, Selection};
use health::{Row, View};
use service::edits::acknowledgements;
use service::incidents::notices::LinkedNotice;
use service::incidents::{LIMIT_MAX, Part, find};
use service::published::readable;

use super::card::{self, Card, Period};
use super::groups::Page;
use super::wording::{kind, wall};
use crate::problem::Problem;
use crate::ui::Viewer;

/// The most cards that have only warnings or alerts.
pub(super) const WARNINGS_SHOWN: usize = 20;
/// The most resolved notices that are shown even if they belong to no incident on the page.
const RESOLVED_SHOWN: usize = 3;

/// Which cards a page has besides those of its incidents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    /// All open notices and warnings, as on the first page without a filter.
    EverythingOpen,
    IncidentsOnly,
}

/// The cards of one page.
#[derive(Debug)]
pub(super) struct Board {
    /// The cards that are waiting for the all-clear, the most urgent first.
    pub(super) open: Vec<Card>,
    pub(super) past: Vec<Card>,
    /// Whether some targets with warnings have no card.
    pub(super) has_more_warnings: bool,
}

impl Board {
    /// The cards of the alert group with the key `linked` come first.
    pub(super) async fn gather(
        viewer: &Viewer,
        pages: [&Page; 2],
        scope: Scope,
        linked: Option<u64>,
    ) -> Result<Self, Problem> {
        let entries = pages.into_iter().flat_map(|page| &page.entries);
        let mut cards = Vec::from_iter(entries.flat_map(|entry| cards_of(entry)));

        let mut has_more_warnings = false;
        if scope == Scope::EverythingOpen {
            let [_, past] = pages;
            add_open_notices(viewer, &mut cards, past).await?;
            add_resolved_notices(viewer, &mut cards);
            has_more_warnings = add_warnings(viewer, &mut cards).await;
        }
        // A visitor must not be able to keep the node busy with searches for alerts.
        if viewer.may(Role::Operate) {
            // The cards are useful without their buttons too, so an overloaded node still shows them.
            let mut found = find_alerts(viewer, &cards).await.unwrap_or_default();
            cards.extend(found.items.into_iter().map(|alert| Card {
                routes: found.routes.remove(&alert.id).unwrap_or_default(),
                ..Card::of_alert(alert)
            }));
        }

        let mut past = card::join(viewer, cards);
        let mut open = Vec::from_iter(past.extract_if(.., |card| card.is_open()));
        open.sort_by_cached_key(|card| urgency(card, linked));
        past.sort_by_cached_key(|card| Reverse(latest_start(card)));

        let others = open
            .iter()
            .filter(|card| urgency(card, linked) != Urgency::Warning);
        let limit = others.count() + WARNINGS_SHOWN;
        has_more_warnings |= open.len() > limit;
        open.truncate(limit);

        Ok(Self {
            open,
            past,
            has_more_warnings,
        })
    }

    /// Cards for those of `alerts` that the board lacks, such as the faults of a node, or the rest of an outage
    /// that is too large for one page.
    ///
    /// A group is left out while the board has an **Acknowledge** for another part of it.
    pub(super) fn cards_of_others(&self, viewer: &Viewer, alerts: Vec<OpenAlert>) -> Vec<Card> {
        let shown = Vec::from_iter(self.open.iter().flat_map(|card| &card.alerts));
        let shown_ids = BTreeSet::from_iter(shown.iter().map(|alert| &alert.id));
        let waiting_keys: BTreeSet<u64> = shown
            .iter()
            .filter(|alert| !alert.is_acknowledged)
            .flat_map(|alert| alert.keys.iter().copied())
            .collect();

        // The search returns any number of acknowledged alerts.
        let mut others = alerts;
        others.retain(|alert| !shown_ids.contains(&alert.id));
        others.sort_by_key(|alert| alert.is_acknowledged);
        others.truncate(OpenAlerts::LIMIT);

        let cards = others.into_iter().map(Card::of_alert).collect();
        let mut cards = card::join(viewer, cards);
        cards.retain(|card| !card.keys().any(|key| waiting_keys.contains(&key)));
        cards
    }
}

/// The order of the open cards.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    Linked,
    Ongoing,
    Notice,
    Warning,
}

fn urgency(card: &Card, linked: Option<u64>) -> Urgency {
    if card.keys().any(|key| Some(key) == linked) {
        Urgency::Linked
    } else if card.is_ongoing() {
        Urgency::Ongoing
    } else if card.notices.is_empty() && card.incidents.is_empty() {
        Urgency::Warning
    } else {
        Urgency::Notice
    }
}

/// When the newest incident of a card began, or else its notice.
fn latest_start(card: &Card) -> Option<Wall> {
    let of_incident = card.incidents.first().map(|newest| wall(&newest.began_at));
    of_incident.or(card.notices.first().map(|linked| linked.notice.started()))
}

/// One card for an entry of a page, unless the entry only has repeated outages of one target.
fn cards_of(entry: &[Incident]) -> Vec<Card> {
    let has_one_target = entry.iter().all(|other| other.target == entry[0].target);
    let size = if has_one_target { 1 } else { entry.len() };
    entry
        .chunks(size)
        .map(|incidents| Card::of_incidents(incidents.to_vec()))
        .collect()
}

/// Adds the open notices, and their past outages, which may be too old for the page.
async fn add_open_notices(
    viewer: &Viewer,
    cards: &mut Vec<Card>,
    past: &Page,
) -> Result<(), Problem> {
    let app = &viewer.app;
    let view = app.handle.view_owned();
    let open: Vec<Arc<LinkedNotice>> =
        readable::notices(&app.handle, &view.notices, viewer.audience())
            .take_while(|notice| notice.is_open())
            .map(|notice| {
                Arc::new(
                    app.page_services
                        .link(&app.handle, notice, viewer.audience()),
                )
            })
            .collect();
    cards.extend(open.iter().cloned().map(Card::of_notice));

    // Another search of the journal is needed only if the page ends after the start of a notice.
    let earliest = open.iter().map(|linked| linked.notice.started()).min();
    if earliest.is_none_or(|earliest| past.reaches_before(earliest)) {
        return Ok(());
    }

    let selection = Selection {
        kind: Some(IncidentKind::Outage),
        since: earliest,
        limit: LIMIT_MAX,
        ..Selection::default()
    };
    let found = find(app, &viewer.caller, selection, Part::Past).await?;
    let known = cards.iter().flat_map(|card| &card.incidents);
    let known = BTreeSet::from_iter(known.map(|incident| incident.id.clone()));

    for outage in found.items {
        let is_announced = open.iter().any(|linked| is_about(linked, &outage, &view));
        if is_announced && !known.contains(&outage.id) {
            cards.push(Card::of_incidents(vec![outage]));
        }
    }
    Ok(())
}

fn add_resolved_notices(viewer: &Viewer, cards: &mut Vec<Card>) {
    let app = &viewer.app;
    let view = app.handle.view();
    let notices = readable::notices(&app.handle, &view.notices, viewer.audience());
    let resolved = notices.skip_while(|notice| notice.is_open());
    for notice in resolved.take(RESOLVED_SHOWN) {
        let linked = app
            .page_services
            .link(&app.handle, notice, viewer.audience());
        cards.push(Card::of_notice(Arc::new(linked)));
    }
}

fn is_about(linked: &LinkedNotice, outage: &Incident, view: &View) -> bool {
    let overlaps = Period::of(outage).is_some_and(|period| period.overlaps(&linked.notice));
    overlaps
        && view
            .get(&outage.target)
            .is_some_and(|row| linked.concerns(row))
}

/// Adds the targets that have a warning. Returns `true` if there are too many for one page.
async fn add_warnings(viewer: &Viewer, cards: &mut Vec<Card>) -> bool {
    let app = &viewer.app;
    let inventory = app.inventories.get(&app.handle).await;
    let view = app.handle.view();

    let names = inventory.warned.iter().take(OpenAlerts::LIMIT);
    let rows = names.filter_map(|name| view.get(name));
    cards.extend(rows.cloned().map(Card::of_warning));
    inventory.warned.len() > OpenAlerts::LIMIT
}

/// The open alerts of the cards' ongoing incidents and warnings.
async fn find_alerts(viewer: &Viewer, cards: &[Card]) -> Result<OpenAlerts, Problem> {
    let view = viewer.app.handle.view_owned();
    let mut independent: BTreeSet<Arc<str>> = BTreeSet::new();
    let mut dependent: BTreeSet<Arc<str>> = BTreeSet::new();
    for card in cards {
        independent.extend(card.warned.iter().map(Row::shared_name));
        for incident in card.ongoing() {
            let name = incident.target.as_str().into();
            if may_be_dependent(incident, &view) {
                dependent.insert(name);
            } else {
                independent.insert(name);
            }
        }
    }

    // An alert gets its cause only if it is found through that cause, so dependents are searched last.
    let mut found = alerts_of(viewer, &independent - &dependent).await?;
    for alert in &found.items {
        dependent.remove(&alert.id.name);
    }
    let known = BTreeSet::from_iter(found.items.iter().map(|alert| alert.id.clone()));
    let mut remaining = alerts_of(viewer, dependent).await?;
    remaining.items.retain(|alert| !known.contains(&alert.id));
    found.items.append(&mut remaining.items);
    found.routes.append(&mut remaining.routes);
    Ok(found)
}

async fn alerts_of(viewer: &Viewer, names: BTreeSet<Arc<str>>) -> Result<OpenAlerts, Problem> {
    if names.is_empty() {
        return Ok(OpenAlerts::default());
    }
    let query = AlertQuery::Explained(names.into_iter().collect());
    Ok(acknowledgements::find(&viewer.app.handle, query).await?)
}

/// Whether the outage of a dependency or the loss of a zone may suppress the alert of an incident.
fn may_be_dependent(incident: &Incident, view: &View) -> bool {
    let has_dependencies = |row: &Row| {
        let definition = row.definition();
        let alerting = definition.alerting.as_ref();
        alerting.is_some_and(|alerting| !alerting.depends_on.is_empty())
    };
    let can_have_cause = match kind(incident) {
        IncidentKind::Gap => true,
        IncidentKind::Outage => view.get(&incident.target).is_some_and(has_dependencies),
        IncidentKind::Node | IncidentKind::Zone | IncidentKind::Uplink => false,
    };
    can_have_cause && incident.notifications.is_empty()
}
