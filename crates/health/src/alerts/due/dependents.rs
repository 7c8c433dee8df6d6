//! Suppresses the outage alerts of targets whose dependency is down, so that a sink is notified
//! only of the cause.
//!
//! If a database is down, and with it ten services that list it in `depends_on`, the sink gets one
//! alert, about the database. The services are its *dependents*. If this sink is not told about the
//! database, for example because of a silence, it gets the alerts about the services instead.
//!
//! A *subject* is a target or a node. `self.due` holds the alerts that the search has found so far,
//! and a *delivery record* is the stored note that the sink has or may have received an alert.

use std::collections::BTreeSet;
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
    /// dependency's outage. Lists all such targets in [`Delivery::suppressed_dependents`].
    pub(super) fn suppress_dependents(&mut self, delivery: &mut Delivery) {
        delivery.suppressed_dependents.clear();
        if !self.due.has_dependents {
            return;
        }

        let outages: Vec<Outage<'_>> = self
            .subjects
            .iter()
            .filter_map(|(id, subject)| {
                let incident = subject.incident(Kind::Outage)?;
                Some(Outage {
                    id,
                    subject,
                    incident,
                })
            })
            .collect();

        // An alert that keeps failing may never arrive, so it suppresses nothing.
        let being_sent: BTreeSet<&Arc<str>> = self
            .due
            .alerts
            .iter()
            .filter(|alert| alert.record.kind == Kind::Outage && !delivery.retries.is_stuck(alert))
            .map(|alert| &alert.id)
            .collect();
        let counts_as_notified = |outage: &Outage<'_>| {
            // If the alert about a dependency waits for a check, its dependents wait too. The
            // result decides whether they need alerts of their own.
            outage.subject.awaits_check
                || being_sent.contains(outage.id)
                || self.due.imminent.contains(outage.id)
                || outage.is_delivered(delivery)
                || Defect::UnnotifiedCauseSuppresses.is_in(self.defect)
        };
        delivery.suppressed_dependents =
            self.outages_with_notified_cause(&outages, counts_as_notified);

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
        // The graph refers to each outage by its index in `outages`. The parents of an outage are
        // those of its dependencies.
        let dependencies = outages
            .iter()
            .map(|outage| (&**outage.id, &*outage.subject.depends_on));
        let mut graph = Graph::new(dependencies);
        // A dependency that no node can check may be healthy, so it does not explain why a
        // dependent is down. Keep the edges to it only for the dependents that no node can check
        // either.
        let is_unchecked = |index: usize| outages[index].subject.is_unchecked;
        graph.retain(|index, parent| is_unchecked(index) || !is_unchecked(parent));

        // For each outage, whether the sink knows of that outage or of a dependency's outage.
        let mut is_known = vec![false; outages.len()];
        let mut dependents = BTreeSet::new();

        // A component is one target, or all targets of a dependency cycle. The components of
        // dependencies come first, so their `is_known` is final when a dependent reads it.
        for component in graph.components() {
            // Read `is_known` for the whole component before writing it for any of its targets. The
            // targets of a cycle would otherwise suppress each other, and none would be reported.
            let mut parents = component.iter().flat_map(|index| graph.parents(*index));
            let has_known_cause = parents.any(|parent| is_known[*parent])
                || (component.len() > 1 && Defect::CyclesSuppress.is_in(self.defect));
            let is_component_known =
                has_known_cause || component.iter().any(|index| is_notified(&outages[*index]));

            for index in component {
                is_known[index] = is_component_known;
                if has_known_cause {
                    dependents.insert(Arc::clone(outages[index].id));
                }
            }
        }
        dependents
    }
}
