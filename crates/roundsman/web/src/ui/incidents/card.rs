//! Joins incidents, alerts, warnings and notices into cards.
//!
//! Nothing about a card is stored. Each of its parts starts as a card of its own, and [`join`] merges the cards
//! that have a [`Link`] in common. `entry.rs` shows the result.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::Incident;
use base::Wall;
use health::Row;
use health::alerting::{AlertId, OpenAlert, Route};
use health::journal::IncidentKind;
use health::notice::Notice;
use service::edits::acknowledgements::parse_key;
use service::incidents::notices::LinkedNotice;
use service::published::readable;

use super::wording::{kind, wall};
use crate::ui::Viewer;

/// Everything that belongs to one incident, or to several that were notified or announced together.
#[derive(Debug, Default)]
pub(super) struct Card {
    /// The incidents of the journal, newest first.
    pub(super) incidents: Vec<Incident>,
    /// Looked up only for a user who may acknowledge them.
    pub(super) alerts: Vec<OpenAlert>,
    /// What each sink makes of those alerts.
    pub(super) routes: Vec<Route>,
    pub(super) warned: Vec<Row>,
    pub(super) notices: Vec<Arc<LinkedNotice>>,
}

/// A reason for two parts to share a card.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Link<'a> {
    /// A target with an open problem.
    Target(&'a str),
    /// A node or zone with an open problem.
    Member(&'a str),
    /// The key of an alert group.
    Key(u64),
    /// The ID of a notice.
    Notice(&'a str),
}

impl<'a> Link<'a> {
    const fn subject(name: &'a str, is_target: bool) -> Self {
        if is_target {
            Self::Target(name)
        } else {
            Self::Member(name)
        }
    }

    fn alert(id: &'a AlertId) -> Self {
        Self::subject(&id.name, id.kind.is_of_target())
    }
}

impl Card {
    pub(super) fn of_incidents(incidents: Vec<Incident>) -> Self {
        Self {
            incidents,
            ..Self::default()
        }
    }

    pub(super) fn of_alert(alert: OpenAlert) -> Self {
        Self {
            alerts: vec![alert],
            ..Self::default()
        }
    }

    pub(super) fn of_warning(row: Row) -> Self {
        Self {
            warned: vec![row],
            ..Self::default()
        }
    }

    pub(super) fn of_notice(notice: Arc<LinkedNotice>) -> Self {
        Self {
            notices: vec![notice],
            ..Self::default()
        }
    }

    pub(super) fn ongoing(&self) -> impl Iterator<Item = &Incident> {
        self.incidents
            .iter()
            .filter(|incident| incident.ended_at.is_none())
    }

    pub(super) fn is_ongoing(&self) -> bool {
        self.ongoing().next().is_some()
    }

    pub(super) fn open_notices(&self) -> impl Iterator<Item = &Arc<LinkedNotice>> {
        self.notices.iter().filter(|linked| linked.notice.is_open())
    }

    /// Whether the card is still waiting for the all-clear.
    pub(super) fn is_open(&self) -> bool {
        self.is_ongoing()
            || self.open_notices().next().is_some()
            || !self.alerts.is_empty()
            || !self.warned.is_empty()
    }

    /// When the first incident began.
    pub(super) fn began(&self) -> Option<Wall> {
        let oldest = self.incidents.last()?;
        Some(wall(&oldest.began_at))
    }

    /// The incident that ended last, once all have ended.
    pub(super) fn last_to_end(&self) -> Option<&Incident> {
        let last = self
            .incidents
            .iter()
            .max_by_key(|incident| incident.ended_at.as_ref().map(wall));
        last.filter(|_| !self.is_ongoing())
    }

    /// The keys of the alert groups that the card belongs to.
    pub(super) fn keys(&self) -> impl Iterator<Item = u64> {
        let of_alerts = self.alerts.iter().flat_map(|alert| &alert.keys);
        of_alerts
            .copied()
            .chain(self.incidents.iter().flat_map(notified_keys))
    }

    fn links(&self, shared_keys: &BTreeSet<u64>) -> Vec<Link<'_>> {
        let mut links = Vec::new();
        for incident in self.ongoing() {
            let is_target = kind(incident).is_of_target();
            links.push(Link::subject(&incident.target, is_target));
        }
        for alert in &self.alerts {
            links.push(Link::alert(&alert.id));
            links.extend(alert.cause.as_ref().map(Link::alert));
        }

        let keys = self.keys().filter(|key| shared_keys.contains(key));
        links.extend(keys.map(Link::Key));
        links.extend(self.warned.iter().map(|row| Link::Target(row.name())));
        for linked in &self.notices {
            links.push(Link::Notice(&linked.notice.id));
        }
        links
    }

    fn add_notice(&mut self, linked: &Arc<LinkedNotice>) {
        let id = &linked.notice.id;
        if self.notices.iter().all(|known| known.notice.id != *id) {
            self.notices.push(Arc::clone(linked));
        }
    }

    fn absorb(&mut self, other: Self) {
        self.incidents.extend(other.incidents);
        self.alerts.extend(other.alerts);
        self.routes.extend(other.routes);
        self.warned.extend(other.warned);
        for linked in &other.notices {
            self.add_notice(linked);
        }
    }
}

fn notified_keys(incident: &Incident) -> impl Iterator<Item = u64> {
    incident
        .notifications
        .iter()
        .filter_map(|sent| parse_key(sent.key.as_deref()?))
}

/// Gives each outage its notices, and merges the related cards. Each keeps the position of its first part.
pub(super) fn join(viewer: &Viewer, mut cards: Vec<Card>) -> Vec<Card> {
    attach_notices(viewer, &mut cards);
    let owners = find_owners(&cards);

    let mut merged: BTreeMap<usize, Card> = BTreeMap::new();
    for (card, owner) in cards.into_iter().zip(owners) {
        merged.entry(owner).or_default().absorb(card);
    }
    for card in merged.values_mut() {
        card.incidents
            .sort_by_cached_key(|incident| std::cmp::Reverse(wall(&incident.began_at)));
    }
    merged.into_values().collect()
}

/// The time of an outage, as far as it matters to notices.
pub(super) struct Period {
    began: Wall,
    ended: Option<Wall>,
}

impl Period {
    /// Returns `None` for the other kinds of incidents, which status pages do not show.
    pub(super) fn of(incident: &Incident) -> Option<Self> {
        (kind(incident) == IncidentKind::Outage).then(|| Self {
            began: wall(&incident.began_at),
            ended: incident.ended_at.as_ref().map(wall),
        })
    }

    pub(super) fn overlaps(&self, notice: &Notice) -> bool {
        self.ended.is_none_or(|ended| notice.started() <= ended)
            && notice.ended().is_none_or(|ended| self.began <= ended)
    }
}

/// Adds to each card the notices that concern one of its outages and overlap it in time.
fn attach_notices(viewer: &Viewer, cards: &mut [Card]) {
    let app = &viewer.app;
    let audience = viewer.audience();
    let view = app.handle.view();
    let mut outages = Vec::new();
    for (index, card) in cards.iter().enumerate() {
        for incident in &card.incidents {
            if let Some(period) = Period::of(incident)
                && let Some(row) = view.get(&incident.target)
            {
                outages.push((index, row, period));
            }
        }
    }

    for notice in readable::notices(&app.handle, &view.notices, audience) {
        // Most notices overlap no outage on the page, and need no lookup.
        let mut linked = None;
        for (index, row, period) in &outages {
            if !period.overlaps(notice) {
                continue;
            }
            let linked = linked.get_or_insert_with(|| {
                Arc::new(app.page_services.link(&app.handle, notice, audience))
            });
            if linked.concerns(row) {
                cards[*index].add_notice(linked);
            }
        }
    }
}

/// For each card, the index of the first card that it is linked to, directly or not. This is a union-find.
fn find_owners(cards: &[Card]) -> Vec<usize> {
    let shared_keys = shared_keys(cards);
    let mut parents = Vec::from_iter(0..cards.len());
    let mut first_with_link = BTreeMap::new();

    for (index, card) in cards.iter().enumerate() {
        for link in card.links(&shared_keys) {
            let first = *first_with_link.entry(link).or_insert(index);
            let theirs = root(&parents, first);
            let ours = root(&parents, index);
            parents[theirs.max(ours)] = theirs.min(ours);
        }
    }

    (0..cards.len())
        .map(|index| root(&parents, index))
        .collect()
}

fn root(parents: &[usize], mut index: usize) -> usize {
    while parents[index] != index {
        index = parents[index];
    }
    index
}

/// The keys of the groups with several targets. The repeated outages of one target may share a key too, but
/// are easier to read on separate cards.
fn shared_keys(cards: &[Card]) -> BTreeSet<u64> {
    let mut names_by_key: BTreeMap<u64, BTreeSet<&str>> = BTreeMap::new();
    for card in cards {
        for incident in &card.incidents {
            for key in notified_keys(incident) {
                let names = names_by_key.entry(key).or_default();
                names.insert(&incident.target);
            }
        }
        for alert in &card.alerts {
            for key in &alert.keys {
                let names = names_by_key.entry(*key).or_default();
                names.insert(&alert.id.name);
            }
        }
    }

    names_by_key.retain(|_, names| names.len() > 1);
    names_by_key.into_keys().collect()
}
