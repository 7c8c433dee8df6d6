//! Lists the open alerts, which an operator can acknowledge.
//!
//! Delivery records are replicated, so any node can respond. Nothing is maintained between searches. A search
//! makes at most one pass over the records and one over the subjects, and its result is limited. Start reading
//! at [`Alerts::open_alerts`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Time, Wall};

use super::acknowledgements::Acknowledgements;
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
    /// The dependency or zone that suppresses this alert. The acknowledgement ends with that one's, so that a
    /// dependent which stays down is still notified. It applies only to the sinks that receive the cause's alert.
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

    /// The open alert about a subject's incident of this kind, if there is one. The outage alert of a flapping
    /// target stays open while the target is up, until it has been stable for [`FLAPS_FOR`].
    #[must_use]
    pub fn of(subject: &Arc<Subject>, kind: Kind, wall: Wall) -> Option<Self> {
        if let Some(incident) = subject.incident(kind) {
            return Some(Self::new(
                subject,
                AlertKind::of(subject, kind),
                incident.began,
            ));
        }

        let flapping = subject.flapping?;
        let is_stable = after(flapping.changed_at, FLAPS_FOR) <= wall;
        if kind != Kind::Outage || is_stable {
            return None;
        }

        // Use the start of the latest outage.
        let began = subject.outages.starts().fold(flapping.floor, Wall::max);
        Some(Self::new(subject, AlertKind::Outage, began))
    }

    /// Whether `record` is about this alert.
    fn has_record(&self, record: &DeliveryRecord) -> bool {
        let kind = self.id.kind.incident();
        if let Some(incident) = self.subject.incident(kind) {
            return record.is_about(&self.subject, incident);
        }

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

    pub(super) fn open_alert(&self, id: &AlertId, wall: Wall) -> Option<OpenAlert> {
        self.alert_of(&id.subject(), id.kind.incident(), wall)
            .filter(|alert| alert.id == *id)
    }

    /// The open alert about an incident of the target or node `id`, with the keys of its delivery records.
    pub(super) fn alert_of(&self, id: &str, kind: Kind, wall: Wall) -> Option<OpenAlert> {
        let subject = self.subjects.get(id)?;
        let mut alert =
            OpenAlert::of(subject, kind, wall).or_else(|| self.alert_of_peer(id, subject, kind))?;

        let records = self
            .deliveries
            .values()
            .filter(|delivery| delivery.is_configured())
            .flat_map(|delivery| delivery.records(id));
        for record in records {
            if !alert.has_record(record) {
                continue;
            }
            alert.keys.push(record.group);
            alert.earliest_start = alert.earliest_start.min(record.began);
            // Each node dates these incidents by itself, and the sender's clock may be ahead of this node's.
            if matches!(
                alert.id.kind,
                AlertKind::Gap | AlertKind::Node | AlertKind::Zone
            ) {
                alert.began = alert.began.max(record.began);
            }
        }

        // A node that is merely suspected has an open alert only if some sink has a record of it.
        let is_suspicion = subject.is_node
            && subject
                .incident(kind)
                .is_some_and(|incident| incident.level == PENDING);
        if is_suspicion && alert.keys.is_empty() {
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

    /// A gap or an absence that another node has notified, although this one does not observe it.
    fn alert_of_peer(&self, id: &str, subject: &Arc<Subject>, kind: Kind) -> Option<OpenAlert> {
        if kind != Kind::Outage || subject.is_gone {
            return None;
        }

        let sent_by_peers = self
            .deliveries
            .values()
            .filter(|delivery| !delivery.senders.is_empty() && !self.is_sender(delivery));
        let record = sent_by_peers
            .flat_map(|delivery| delivery.records(id))
            .find(|record| record.kind == kind)?;

        if subject.is_node {
            return Some(OpenAlert::new(
                subject,
                AlertKind::of(subject, kind),
                record.began,
            ));
        }

        // A gap is unconfirmed, and does not change the target's state.
        let is_gap = record.level < CERTAIN && record.began >= subject.since;
        is_gap.then(|| OpenAlert::new(subject, AlertKind::Gap, record.began))
    }
}

/// The progress of one search for open alerts.
struct Search<'a> {
    alerts: &'a Alerts,
    acknowledgements: Acknowledgements<'a>,
    wall: Wall,
    seen: BTreeSet<AlertId>,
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

    /// Adds the open alerts of the target or node `id`, except those that the acknowledgement of
    /// its outage would suppress too.
    fn add_subject(&mut self, id: &str) {
        let Some(subject) = self.alerts.subjects.get(id) else {
            return;
        };

        // While an outage lasts, its acknowledgement suppresses the target's warnings too.
        let is_down = subject.incident(Kind::Outage).is_some() && !subject.is_unchecked;
        let mut has_outage = false;
        // `Kind::ALL` begins with the outage.
        for &kind in Kind::ALL {
            let is_implied = has_outage && (is_down || kind == Kind::Flapping);
            if !is_implied && let Some(alert) = self.alerts.alert_of(id, kind, self.wall) {
                has_outage |= alert.id.kind == AlertKind::Outage;
                self.add(alert);
            }
        }
    }

    /// Adds the open alerts that were sent with a key that `is_wanted`.
    fn add_groups(&mut self, is_wanted: impl Fn(u64) -> bool) {
        let alerts = self.alerts;
        for (id, records) in alerts
            .deliveries
            .values()
            .flat_map(|delivery| &delivery.records)
        {
            for record in records.iter().filter(|record| is_wanted(record.group)) {
                // The record may be about an earlier incident than the one that is open now.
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

    /// Adds the unsent alerts of the targets that depend on the outages found so far, directly or
    /// not. They must be acknowledged too, because a sink that is never notified of an acknowledged
    /// dependency would be notified of its dependents instead.
    fn add_dependents(&mut self) {
        let is_outage = |alert: &OpenAlert| {
            alert.id.kind.incident() == Kind::Outage
                && alert.subject.incident(Kind::Outage).is_some()
        };
        // Each entry is a subject whose dependents remain to be visited, and the alert that suppresses them.
        let mut to_visit: Vec<(Arc<str>, AlertId)> = self
            .found
            .items
            .iter()
            .filter(|alert| is_outage(alert))
            .map(|alert| (alert.id.subject(), alert.id.clone()))
            .collect();
        if to_visit.is_empty() || self.found.has_more {
            return;
        }

        let alerts = self.alerts;
        let mut dependents = alerts.dependents_by_parent();
        while let Some((parent, cause)) = to_visit.pop() {
            let is_parent_unchecked = alerts.has_gap(&parent);
            // Removing the entry ensures that a dependency cycle is followed only once.
            for id in dependents.remove(&*parent).unwrap_or_default() {
                // A dependency that no node can check suppresses only dependents that no node can check either.
                let is_suppressed =
                    alerts.has_outage(id) && (!is_parent_unchecked || alerts.has_gap(id));
                if !is_suppressed {
                    continue;
                }
                to_visit.push((Arc::clone(id), cause.clone()));

                // A dependent that was notified has an alert of its own, perhaps for another team.
                if let Some(mut alert) = alerts.alert_of(id, Kind::Outage, self.wall)
                    && alert.keys.is_empty()
                {
                    alert.cause = Some(cause.clone());
                    self.add(alert);
                }
                if self.found.has_more {
                    return;
                }
            }
        }
    }
}
