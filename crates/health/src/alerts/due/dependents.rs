//! Suppresses the outage alerts of targets whose dependency is down, so that a sink is notified
//! only of the cause.
//!
//! If a database is down, and with it ten services that list it in `depends_on`, the sink gets one
//! alert, about the database. The services are its *dependents*. If this sink is not told about the
//! database, for example because of a silence, it gets the alerts about the services instead.
//!
//! A *subject* is a target or a node. `self.due` holds the alerts that the search has found so far,
//! and a *delivery record* is the stored note that the sink has or may have received an alert.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Evaluation;
use crate::alerts::delivery::Delivery;
use crate::alerts::{Graph, Incident, Kind, Subject};
use crate::defect::Defect;

/// A target or node that has an outage.
struct Outage<'a> {
    id: &'a Arc<str>,
    subject: &'a Subject,
    incident: &'a Incident,
}

impl Outage<'_> {
    fn is_delivered(&self, delivery: &Delivery) -> bool {
        delivery
            .records(self.id)
            .iter()
            .any(|record| record.is_delivered && record.is_about(self.subject, self.incident))
    }
}

impl Evaluation<'_> {
    /// Drops a target's outage alert if the sink was, is being or is about to be notified of a
    /// dependency's outage, or if the dependency's alert waits for a check. Lists all such targets
    /// in [`Delivery::suppressed_dependents`].
    pub(super) fn suppress_dependents(&mut self, delivery: &mut Delivery) {
        delivery.suppressed_dependents.clear();
        if !self.due.has_dependents {
            return;
        }

        let outages = current_outages(self.subjects);

        // An alert that keeps failing may never arrive, so it suppresses nothing.
        let due_and_not_stuck: BTreeSet<&Arc<str>> = self
            .due
            .alerts
            .iter()
            .filter(|alert| alert.record.kind == Kind::Outage && !delivery.retries.is_stuck(alert))
            .map(|alert| &alert.id)
            .collect();
        let suppresses_dependents = |outage: &Outage<'_>| {
            let is_about_to_be_sent = || {
                due_and_not_stuck.contains(outage.id)
                    || self.due.outages_due_soon.contains(outage.id)
            };
            // If the alert about a dependency waits for a check, its dependents wait too. The
            // result decides whether they need alerts of their own.
            outage.subject.awaits_check
                || is_about_to_be_sent()
                || outage.is_delivered(delivery)
                || Defect::UnnotifiedCauseSuppresses.is_in(self.defect)
        };
        delivery.suppressed_dependents =
            self.outages_with_notified_cause(&outages, suppresses_dependents);

        self.due.alerts.retain(|alert| {
            let is_suppressed = alert.record.kind == Kind::Outage
                && delivery.suppressed_dependents.contains(&alert.id);
            !is_suppressed
        });
    }

    /// The ids of the `outages` that depend on a notified outage, directly or through other outages.
    fn outages_with_notified_cause(
        &self,
        outages: &[Outage<'_>],
        is_notified: impl Fn(&Outage<'_>) -> bool,
    ) -> BTreeSet<Arc<str>> {
        let graph = cause_graph(outages);

        // For each outage, whether the sink knows of that outage or of a dependency's outage.
        let mut is_reported_or_explained = vec![false; outages.len()];
        let mut dependents = BTreeSet::new();

        // A component is one target, or all targets of a dependency cycle. The components of
        // dependencies come first, so their `is_reported_or_explained` is final when a dependent
        // reads it.
        for component in graph.components() {
            // Read `is_reported_or_explained` for the whole component before writing it for any of
            // its targets. The targets of a cycle would otherwise suppress each other, and none
            // would be reported.
            let mut parents = component.iter().flat_map(|index| graph.parents(*index));
            // A `Defect` is a deliberate bug that only tests turn on.
            let cycle_explains_itself =
                component.len() > 1 && Defect::CyclesSuppress.is_in(self.defect);
            let is_explained =
                parents.any(|parent| is_reported_or_explained[*parent]) || cycle_explains_itself;
            let explains_dependents =
                is_explained || component.iter().any(|index| is_notified(&outages[*index]));
            for index in component {
                is_reported_or_explained[index] = explains_dependents;
                if is_explained {
                    dependents.insert(Arc::clone(outages[index].id));
                }
            }
        }
        dependents
    }
}

fn current_outages(subjects: &BTreeMap<Arc<str>, Arc<Subject>>) -> Vec<Outage<'_>> {
    subjects
        .iter()
        .filter_map(|(id, subject)| {
            let incident = subject.incident(Kind::Outage)?;
            Some(Outage {
                id,
                subject,
                incident,
            })
        })
        .collect()
}

/// Links each outage, by its index in `outages`, to its *parents*: the outages of its dependencies
/// that can explain it.
fn cause_graph(outages: &[Outage<'_>]) -> Graph {
    let dependencies = outages
        .iter()
        .map(|outage| (&**outage.id, &*outage.subject.depends_on));
    let mut graph = Graph::new(dependencies);
    // A dependency that no node can check may be healthy, so it explains only why no node can check
    // a dependent either. Drop the other links to it.
    let is_unchecked = |index: usize| outages[index].subject.is_unchecked;
    graph.retain(|dependent, dependency| {
        if is_unchecked(dependency) {
            is_unchecked(dependent)
        } else {
            true
        }
    });
    graph
}
