//! Searches the open alerts for a reader, and explains what each sink makes of them.
//!
//! Nothing is maintained between searches. A search makes at most one pass over the records and one
//! over the subjects, and its result is limited.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Time, Wall};
use model::alerting::{Fault, Kind, Subject, fault_id, node_id, zone_as_node};

use super::Alerts;
use crate::alerts::acknowledgements::{Acknowledgements, AlertId, AlertKind, Listing, OpenAlert};
use crate::alerts::records::Records;
use crate::alerts::route::{Asker, Decision, Opening, Sources};

/// How many alerts of a result get their routes. Each may have to be matched against every silence.
const EXPLAINED_MAX: usize = 50;

/// The alerts to find. The dependents that they suppress are always added.
#[derive(Clone, Debug)]
pub enum AlertQuery {
    /// Those of these targets.
    Targets(Vec<Arc<str>>),
    /// Those of the targets, nodes and zones with these names.
    Names(Vec<Arc<str>>),
    /// The same, with [`OpenAlerts::routes`].
    Explained(Vec<Arc<str>>),
    /// The same as `Names`, and those that were notified together with them.
    GroupsOf(Vec<Arc<str>>),
    /// Exactly these.
    Ids(Vec<AlertId>),
    /// Those of the group with this key.
    Key(u64),
    /// All that a sink was notified of.
    Notified,
}

/// The result of a search.
#[derive(Clone, Debug, Default)]
pub struct OpenAlerts {
    /// The selected alerts, then their dependents.
    pub items: Vec<OpenAlert>,
    /// Further alerts are not acknowledged. The same search finds them once `items` are.
    pub has_more: bool,
    /// For the first of the `items`, the decision at each sink that receives alerts and that this node
    /// can send to.
    pub routes: BTreeMap<AlertId, Vec<Route>>,
}

impl OpenAlerts {
    /// The most unacknowledged alerts in a result.
    pub const LIMIT: usize = 1_000;
}

/// What follows from an open alert for one sink.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    pub sink: Arc<str>,
    pub decision: Decision,
}

impl Alerts {
    /// Finds the open alerts that `query` selects, and the dependents that those suppress.
    pub(crate) fn open_alerts(&self, query: &AlertQuery, now: Time, wall: Wall) -> OpenAlerts {
        // Without a sink, the subjects are not kept up to date.
        if !self.has_sinks() {
            return OpenAlerts::default();
        }

        let listing = self.listing(wall);
        let mut search = Search {
            alerts: self,
            listing: &listing,
            acknowledgements: Acknowledgements::new(&listing, now),
            seen: BTreeSet::new(),
            unacknowledged: 0,
            found: OpenAlerts::default(),
        };
        match query {
            AlertQuery::Targets(names) => names.iter().for_each(|name| search.add_subject(name)),
            AlertQuery::Names(names) | AlertQuery::Explained(names) => search.add_names(names),
            AlertQuery::GroupsOf(names) => {
                search.add_names(names);
                let keys = search.found_keys();
                search.add_groups(|key| keys.contains(&key));
            }
            AlertQuery::Ids(ids) => {
                for alert in ids.iter().filter_map(|id| listing.find(id)) {
                    search.add(alert);
                }
            }
            AlertQuery::Key(wanted) => search.add_groups(|key| key == *wanted),
            AlertQuery::Notified => search.add_groups(|_| true),
        }

        search.add_dependents();

        let mut found = search.found;
        if matches!(query, AlertQuery::Explained(_)) {
            found.routes = self.routes(&found.items[..found.items.len().min(EXPLAINED_MAX)], wall);
        }
        found
    }

    /// Makes the same decisions as each sink's sender. An alert that only a peer knows has none.
    fn routes(&self, alerts: &[OpenAlert], wall: Wall) -> BTreeMap<AlertId, Vec<Route>> {
        let ids = Vec::from_iter(alerts.iter().map(|alert| alert.id.subject()));
        let mut routes: BTreeMap<AlertId, Vec<Route>> = BTreeMap::new();
        let mut answers = BTreeMap::new();
        for pipeline in self.pipelines.values() {
            let Some(sink) = pipeline.sink().filter(|it| it.subscriptions.has_alerts()) else {
                continue;
            };
            let mut sources = Sources {
                sink,
                subjects: &self.cx.subjects,
                records: pipeline.records(),
                retries: pipeline.retries(),
                asker: Asker::Reader(&self.cx.silences, &mut answers),
                opening: Opening::of(sink, pipeline.senders(), wall),
                wall,
                defect: self.cx.defect,
                lacks_answer: false,
            };

            let causes = sources.causes(ids.iter());
            for (alert, id) in alerts.iter().zip(&ids) {
                let kind = alert.id.kind.incident();
                if let Some(incident) = alert.subject.incident(kind) {
                    let cause = causes.get(id).filter(|_| kind == Kind::Outage);
                    routes.entry(alert.id.clone()).or_default().push(Route {
                        sink: Arc::clone(&sink.name),
                        decision: sources.decide(id, &alert.subject, incident, cause),
                    });
                }
            }
        }
        routes
    }
}

/// The progress of one search for open alerts.
struct Search<'a> {
    alerts: &'a Alerts,
    listing: &'a Listing<'a>,
    acknowledgements: Acknowledgements<'a>,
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
        let Some(subject) = self.alerts.cx.subjects.get(id) else {
            return;
        };

        // `Kind::Outage` also covers gaps and lost nodes, whose alerts suppress no warnings.
        let mut has_outage_alert = false;
        if let Some(alert) = self.listing.alert_of(id, Kind::Outage) {
            has_outage_alert = alert.id.kind == AlertKind::Outage;
            self.add(alert);
        }

        let warning_kinds = Kind::ALL.iter().filter(|kind| **kind != Kind::Outage);
        for &kind in warning_kinds {
            if has_outage_alert && outage_alert_covers(subject, kind) {
                continue;
            }
            if let Some(alert) = self.listing.alert_of(id, kind) {
                self.add(alert);
            }
        }
    }

    /// Adds the open alerts of the wanted groups. `is_wanted` is given the key under which a sink
    /// knows a group.
    fn add_groups(&mut self, is_wanted: impl Fn(u64) -> bool) {
        for (id, records) in self.alerts.records().flat_map(Records::all) {
            for record in records.iter().filter(|record| is_wanted(record.group)) {
                // Check the key, because the open alert may be about a later incident than the
                // record, and so be in another group.
                if let Some(alert) = self.listing.alert_of(id, record.kind)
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
        let mut dependents: BTreeMap<&str, Vec<&Arc<str>>> = BTreeMap::new();
        for (id, subject) in alerts.cx.subjects.all() {
            for parent in &subject.depends_on {
                dependents.entry(parent).or_default().push(id);
            }
        }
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
        if let Some(mut alert) = self.listing.alert_of(id, Kind::Outage)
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
/// depend. A parent that is down explains both. A parent with a gap may be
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
