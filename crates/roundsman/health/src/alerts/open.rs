//! Lists the open alerts, which an operator can acknowledge.
//!
//! An alert is *open* while a *subject* (a target, node or zone) has an incident, whether or not a
//! sink has been notified yet. An operator may select alerts by name, or by the *key* that a pager
//! shows. The alerts that a sink knows under one key form a *group*.
//!
//! A *delivery record* says what one sink was sent about one incident, and with which key. Records
//! are replicated, so any node can respond, and not only the sink's *sender*, which is the node
//! that sends to it. A *gap* is a time in which no node can check a target. Gaps and lost nodes are
//! incidents of [`Kind::Outage`] too, and [`AlertKind`] tells them apart. A target *flaps* if it
//! goes down several times in a few minutes, and one alert then covers all those outages.
//!
//! Nothing is maintained between searches. A search makes at most one pass over the records and one
//! over the subjects, and its result is limited. Start reading at [`Alerts::open_alerts`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Time, Wall};

use super::acknowledgements::Acknowledgements;
use super::delivery::Delivery;
use super::{
    AlertId, AlertKind, Alerts, CERTAIN, DeliveryRecord, FLAPS_FOR, Fault, Kind, PENDING, Subject,
    after, fault_id, node_id, zone_as_node,
};

/// The alerts to find. The dependents that they suppress are always added.
#[derive(Clone, Debug)]
pub enum AlertQuery {
    /// Those of these targets.
    Targets(Vec<Arc<str>>),
    /// Those of the targets, nodes and zones with these names.
    Names(Vec<Arc<str>>),
    /// The same, and those that were notified together with them.
    GroupsOf(Vec<Arc<str>>),
    /// Exactly these.
    Ids(Vec<AlertId>),
    /// Those of the group with this key.
    Key(u64),
    /// All that a sink was notified of.
    Notified,
}

/// An alert that has been sent, or may become due.
#[derive(Clone, Debug)]
pub struct OpenAlert {
    /// Its kind, and the name of its subject.
    pub id: AlertId,
    /// The target, node or zone.
    pub subject: Arc<Subject>,
    /// When the incident began, or when the certificate or domain expires.
    pub began: Wall,
    /// The earliest start according to this node or a delivery record.
    pub(super) earliest_start: Wall,
    /// The key of its group at each sink that was notified.
    pub keys: Vec<u64>,
    /// The dependency or zone that suppresses this alert. The acknowledgement ends with that one's,
    /// so that a dependent which stays down is still notified. It applies only to the sinks that
    /// receive the cause's alert.
    pub cause: Option<AlertId>,
    /// Whether an acknowledgement suppresses it.
    pub is_acknowledged: bool,
}

impl OpenAlert {
    fn new(subject: &Arc<Subject>, kind: AlertKind, began: Wall) -> Self {
        Self {
            id: AlertId {
                kind,
                name: Arc::clone(&subject.name),
            },
            subject: Arc::clone(subject),
            began,
            earliest_start: began,
            keys: Vec::new(),
            cause: None,
            is_acknowledged: false,
        }
    }

    /// The open alert about a subject's incident of this kind, if there is one.
    #[must_use]
    pub fn of(subject: &Arc<Subject>, kind: Kind, wall: Wall) -> Option<Self> {
        match subject.incident(kind) {
            Some(incident) => {
                let alert_kind = AlertKind::of(subject, kind);
                Some(Self::new(subject, alert_kind, incident.began))
            }
            None if kind == Kind::Outage => Self::kept_open_by_flapping(subject, wall),
            None => None,
        }
    }

    /// The outage alert of a flapping target that is up at the moment. It stays open until the
    /// target has been stable for [`FLAPS_FOR`].
    fn kept_open_by_flapping(subject: &Arc<Subject>, wall: Wall) -> Option<Self> {
        let flapping = subject.flapping?;
        let is_stable = after(flapping.changed_at, FLAPS_FOR) <= wall;
        if is_stable {
            return None;
        }

        // An outage before this time does not count as part of the flapping.
        let earliest_start = flapping.floor;
        let latest_outage_start = subject.outages.starts().max().unwrap_or(earliest_start);
        let began = latest_outage_start.max(earliest_start);
        Some(Self::new(subject, AlertKind::Outage, began))
    }

    /// Whether any sink has, or may have, received this alert.
    pub(super) const fn is_notified(&self) -> bool {
        !self.keys.is_empty()
    }

    /// Notes that a sink was notified of this alert, with the key and the start time in `record`.
    ///
    /// Nodes can disagree on when an incident began, and an acknowledgement must work on all of
    /// them. The alert therefore keeps both the earliest and the latest start.
    fn add_record(&mut self, record: &DeliveryRecord) {
        self.keys.push(record.group);

        // Existing acknowledgements are compared with the earliest start.
        self.earliest_start = self.earliest_start.min(record.began);

        // A new acknowledgement names `began`. If that were before the sender's start, the sender
        // would take the acknowledgement to be about an earlier incident.
        let can_nodes_disagree = matches!(
            self.id.kind,
            AlertKind::Gap | AlertKind::Node | AlertKind::Zone
        );
        if can_nodes_disagree {
            self.began = self.began.max(record.began);
        }
    }

    /// Whether `record` is about this alert, and not about an earlier incident or another kind.
    fn matches_record(&self, record: &DeliveryRecord) -> bool {
        let kind = self.id.kind.incident();
        if let Some(incident) = self.subject.incident(kind) {
            return record.is_about(&self.subject, incident);
        }

        // There is no incident while a flapping target is up. The record of any outage since the
        // flapping began then counts.
        let predates_flapping = self
            .subject
            .flapping
            .is_some_and(|flapping| record.began < flapping.floor);
        record.kind == kind && !predates_flapping
    }
}

/// The result of a search.
#[derive(Clone, Debug, Default)]
pub struct OpenAlerts {
    /// The selected alerts, then their dependents.
    pub items: Vec<OpenAlert>,
    /// Further alerts are not acknowledged. The same search finds them once `items` are.
    pub has_more: bool,
}

impl OpenAlerts {
    /// The most unacknowledged alerts in a result.
    pub const LIMIT: usize = 1_000;
}

impl Alerts {
    /// Finds the open alerts that `query` selects, and the dependents that those suppress.
    pub(crate) fn open_alerts(&self, query: &AlertQuery, now: Time, wall: Wall) -> OpenAlerts {
        // Without a sink, the subjects are not kept up to date.
        if !self.has_sinks() {
            return OpenAlerts::default();
        }

        let mut search = Search {
            alerts: self,
            acknowledgements: Acknowledgements::new(self, now, wall),
            wall,
            seen: BTreeSet::new(),
            unacknowledged: 0,
            found: OpenAlerts::default(),
        };
        match query {
            AlertQuery::Targets(names) => names.iter().for_each(|name| search.add_subject(name)),
            AlertQuery::Names(names) => search.add_names(names),
            AlertQuery::GroupsOf(names) => {
                search.add_names(names);
                let keys = search.found_keys();
                search.add_groups(|key| keys.contains(&key));
            }
            AlertQuery::Ids(ids) => {
                for alert in ids.iter().filter_map(|id| self.open_alert(id, wall)) {
                    search.add(alert);
                }
            }
            AlertQuery::Key(wanted) => search.add_groups(|key| key == *wanted),
            AlertQuery::Notified => search.add_groups(|_| true),
        }

        search.add_dependents();
        search.found
    }

    /// The alert with exactly this kind and name, if it is open.
    pub(super) fn open_alert(&self, id: &AlertId, wall: Wall) -> Option<OpenAlert> {
        self.alert_of(&id.subject(), id.kind.incident(), wall)
            .filter(|alert| alert.id == *id)
    }

    /// The open alert of one `kind` about the subject `id`, with the keys under which the
    /// configured sinks know it. Returns `None` if no such alert is open.
    pub(super) fn alert_of(&self, id: &str, kind: Kind, wall: Wall) -> Option<OpenAlert> {
        let subject = self.subjects.get(id)?;
        let mut alert = OpenAlert::of(subject, kind, wall)
            .or_else(|| self.alert_sent_by_peer(id, subject, kind))?;

        let records = self
            .deliveries
            .values()
            .filter(|delivery| delivery.is_configured())
            .flat_map(|delivery| delivery.records(id));
        for record in records {
            if alert.matches_record(record) {
                alert.add_record(record);
            }
        }

        // A node that is only suspected to be lost has no open alert, unless a sink was notified.
        let is_undecided_node = subject.is_node
            && subject
                .incident(kind)
                .is_some_and(|incident| incident.level == PENDING);
        if is_undecided_node && !alert.is_notified() {
            return None;
        }
        Some(alert)
    }

    /// For each dependency, the ids of the tracked subjects that depend on it directly.
    fn dependents_by_parent(&self) -> BTreeMap<&str, Vec<&Arc<str>>> {
        let mut dependents: BTreeMap<&str, Vec<&Arc<str>>> = BTreeMap::new();
        for (id, subject) in &self.subjects {
            for parent in &subject.depends_on {
                dependents.entry(parent).or_default().push(id);
            }
        }
        dependents
    }

    /// The alert that a peer has sent about a lost node or a *gap* (a time in which a target cannot
    /// be checked), although this node sees no such incident in `subject`.
    ///
    /// Each node detects lost nodes and gaps by itself, so nodes can disagree. An operator must
    /// still be able to acknowledge the alert on any node.
    fn alert_sent_by_peer(
        &self,
        id: &str,
        subject: &Arc<Subject>,
        kind: Kind,
    ) -> Option<OpenAlert> {
        // Gaps and lost nodes are both recorded as `Kind::Outage`.
        if kind != Kind::Outage || subject.is_gone {
            return None;
        }

        let record = self
            .deliveries
            .values()
            .filter(|delivery| self.is_served_by_peer(delivery))
            .flat_map(|delivery| delivery.records(id))
            .find(|record| record.kind == kind)?;

        if subject.is_node {
            let alert_kind = AlertKind::of(subject, kind);
            return Some(OpenAlert::new(subject, alert_kind, record.began));
        }

        // The record may instead be left over from an outage that has ended. Unlike an outage, a
        // gap is never confirmed and does not change the target's state.
        let is_unconfirmed = record.level < CERTAIN;
        let is_state_unchanged = subject.since <= record.began;
        let is_gap = is_unconfirmed && is_state_unchanged;
        is_gap.then(|| OpenAlert::new(subject, AlertKind::Gap, record.began))
    }

    /// Whether another node currently sends to the sink.
    fn is_served_by_peer(&self, delivery: &Delivery) -> bool {
        let can_any_node_send = !delivery.senders.is_empty();
        can_any_node_send && !self.is_sender(delivery)
    }
}

/// The progress of one search for open alerts.
struct Search<'a> {
    alerts: &'a Alerts,
    acknowledgements: Acknowledgements<'a>,
    wall: Wall,
    seen: BTreeSet<AlertId>,
    /// How many of the alerts in `seen` are not acknowledged. Only these count toward the limit.
    unacknowledged: usize,
    found: OpenAlerts,
}

impl Search<'_> {
    /// Adds an alert to the result, unless it is there already or the result is full.
    fn add(&mut self, mut alert: OpenAlert) {
        if !self.seen.insert(alert.id.clone()) {
            return;
        }
        alert.is_acknowledged = self.acknowledgements.suppress(&alert);
        self.unacknowledged += usize::from(!alert.is_acknowledged);
        self.found.has_more = self.unacknowledged > OpenAlerts::LIMIT;
        if !self.found.has_more {
            self.found.items.push(alert);
        }
    }

    /// The keys of the groups of all alerts that have been found so far.
    fn found_keys(&self) -> BTreeSet<u64> {
        self.found
            .items
            .iter()
            .flat_map(|alert| &alert.keys)
            .copied()
            .collect()
    }

    /// Adds the alerts of everything that has one of these names: a target, a node, its faults, or
    /// a zone.
    fn add_names(&mut self, names: &[Arc<str>]) {
        for name in names {
            self.add_subject(name);
            self.add_subject(&node_id(name));
            self.add_subject(&node_id(&zone_as_node(name)));
            for fault in Fault::ALL {
                self.add_subject(&fault_id(name, *fault));
            }
        }
    }

    /// Adds the open alerts of the subject `id` that need an acknowledgement of their own.
    ///
    /// For example, a shop that is down and has an expiring certificate gets only the outage alert,
    /// because acknowledging that suppresses the warning too.
    fn add_subject(&mut self, id: &str) {
        let Some(subject) = self.alerts.subjects.get(id) else {
            return;
        };

        // `Kind::Outage` also covers gaps and lost nodes, whose alerts suppress no warnings.
        let mut has_outage_alert = false;
        if let Some(alert) = self.alerts.alert_of(id, Kind::Outage, self.wall) {
            has_outage_alert = alert.id.kind == AlertKind::Outage;
            self.add(alert);
        }

        let warning_kinds = Kind::ALL.iter().filter(|kind| **kind != Kind::Outage);
        for &kind in warning_kinds {
            if has_outage_alert && outage_alert_covers(subject, kind) {
                continue;
            }
            if let Some(alert) = self.alerts.alert_of(id, kind, self.wall) {
                self.add(alert);
            }
        }
    }

    /// Adds the open alerts of the wanted groups. `is_wanted` is given the key under which a sink
    /// knows a group.
    fn add_groups(&mut self, is_wanted: impl Fn(u64) -> bool) {
        let alerts = self.alerts;
        let records_by_subject = alerts
            .deliveries
            .values()
            .flat_map(|delivery| &delivery.records);

        for (id, records) in records_by_subject {
            for record in records.iter().filter(|record| is_wanted(record.group)) {
                // Check the key, because the open alert may be about a later incident than the
                // record, and so be in another group.
                if let Some(alert) = alerts.alert_of(id, record.kind, self.wall)
                    && alert.keys.contains(&record.group)
                {
                    self.add(alert);
                }
            }
            if self.found.has_more {
                return;
            }
        }
    }

    /// Adds the unsent alerts of the targets that depend, directly or not, on an outage found so
    /// far. That outage becomes the `cause` of each such alert.
    ///
    /// For example, an operator acknowledges a router's outage before its alert is sent. Unless the
    /// servers behind the router are acknowledged too, their alerts would be sent instead.
    fn add_dependents(&mut self) {
        let mut to_visit = self.ongoing_outages();
        if to_visit.is_empty() || self.found.has_more {
            return;
        }

        let alerts = self.alerts;
        let mut dependents = alerts.dependents_by_parent();
        while let Some((parent, cause)) = to_visit.pop() {
            // Removing the entry ensures that a dependency cycle is followed only once.
            let Some(children) = dependents.remove(&*parent) else {
                continue;
            };

            for id in explained_by_parent(alerts, &parent, children) {
                to_visit.push((Arc::clone(id), cause.clone()));
                self.add_unsent_outage(id, &cause);
                if self.found.has_more {
                    return;
                }
            }
        }
    }

    /// The subject and alert of each outage found so far, except for flapping targets that are up.
    fn ongoing_outages(&self) -> Vec<(Arc<str>, AlertId)> {
        self.found
            .items
            .iter()
            .filter(|alert| alert.id.kind.incident() == Kind::Outage)
            .filter(|alert| alert.subject.incident(Kind::Outage).is_some())
            .map(|alert| (alert.id.subject(), alert.id.clone()))
            .collect()
    }

    /// Adds the outage alert of `id` with this `cause`. Skips one that was sent already, because it
    /// stands by itself, perhaps for another team.
    fn add_unsent_outage(&mut self, id: &str, cause: &AlertId) {
        if let Some(mut alert) = self.alerts.alert_of(id, Kind::Outage, self.wall)
            && !alert.is_notified()
        {
            alert.cause = Some(cause.clone());
            self.add(alert);
        }
    }
}

/// Whether acknowledging a target's outage alert also suppresses `warning`. While the target is
/// down, it suppresses all warnings. A flapping target keeps its outage alert while it is up, and
/// that covers only the warning about the flapping.
fn outage_alert_covers(subject: &Subject, warning: Kind) -> bool {
    let is_down = subject.incident(Kind::Outage).is_some() && !subject.is_unchecked;
    is_down || warning == Kind::Flapping
}

/// The `children` whose outage or gap is explained by the problem of `parent`, on which they
/// depend. A parent that is down explains both. A parent with a gap (it cannot be checked) may be
/// healthy, so it explains only a gap.
fn explained_by_parent<'a>(
    alerts: &Alerts,
    parent: &str,
    children: Vec<&'a Arc<str>>,
) -> impl Iterator<Item = &'a Arc<str>> {
    let is_parent_down = !alerts.has_gap(parent);
    children.into_iter().filter(move |child| {
        let has_outage_or_gap = alerts.has_outage(child);
        has_outage_or_gap && (is_parent_down || alerts.has_gap(child))
    })
}
