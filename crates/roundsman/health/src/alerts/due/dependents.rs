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
    /// Drops the outage alerts of targets whose dependency is down, if the sink is notified of that
    /// cause instead. Lists those targets in [`Delivery::suppressed_dependents`].
    pub(super) fn suppress_dependents(&mut self, delivery: &mut Delivery) {
        delivery.suppressed_dependents.clear();
        if !self.due.has_dependents {
            return;
        }

        delivery.suppressed_dependents = self.dependents_to_suppress(delivery);
        self.due.alerts.retain(|alert| {
            let is_suppressed = alert.record.kind == Kind::Outage
                && delivery.suppressed_dependents.contains(&alert.id);
            !is_suppressed
        });
    }

    /// The targets that depend on an outage that the sink knows of, or may soon be notified of.
    fn dependents_to_suppress(&self, delivery: &Delivery) -> BTreeSet<Arc<str>> {
        let outages = current_outages(self.subjects);
        if Defect::UnnotifiedCauseSuppresses.is_in(self.defect) {
            return self.outages_with_notified_cause(&outages, |_outage| true);
        }

        // An alert that keeps failing may never arrive, so it suppresses nothing.
        let due_now: BTreeSet<&Arc<str>> = self
            .due
            .alerts
            .iter()
            .filter(|alert| alert.record.kind == Kind::Outage && !delivery.retries.is_stuck(alert))
            .map(|alert| &alert.id)
            .collect();

        self.outages_with_notified_cause(&outages, |outage| {
            // An alert that waits for a check may still be sent, so its dependents wait too.
            let may_be_sent_soon = outage.subject.awaits_check
                || due_now.contains(outage.id)
                || self.due.outages_due_soon.contains(outage.id);
            may_be_sent_soon || outage.is_delivered(delivery)
        })
    }

    /// The ids of the `outages` that depend on a notified one, directly or through other outages.
    ///
    /// If a shop depends on an API, the API on a database, and all three are down, then a
    /// notification about the database covers both the API and the shop.
    fn outages_with_notified_cause(
        &self,
        outages: &[Outage<'_>],
        is_notified: impl Fn(&Outage<'_>) -> bool,
    ) -> BTreeSet<Arc<str>> {
        let graph = cause_graph(outages);
        let mut covers_dependents = vec![false; outages.len()];
        let mut covered = BTreeSet::new();

        // A component is one target, or a whole cycle so that its targets cannot cover each other.
        // The loop visits each dependency before its dependents.
        for component in graph.components() {
            let mut causes = component.iter().flat_map(|index| graph.parents(*index));
            let mut is_covered = causes.any(|cause| covers_dependents[*cause]);
            if Defect::CyclesSuppress.is_in(self.defect) {
                is_covered |= component.len() > 1;
            }

            let is_covered_or_notified =
                is_covered || component.iter().any(|index| is_notified(&outages[*index]));
            for index in component {
                covers_dependents[index] = is_covered_or_notified;
                if is_covered {
                    covered.insert(Arc::clone(outages[index].id));
                }
            }
        }
        covered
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
///
/// A gateway that is down explains any problem of the shop behind it. A gateway that cannot be
/// checked may be healthy, so it explains only a shop that cannot be checked either.
fn cause_graph(outages: &[Outage<'_>]) -> Graph {
    let dependencies = outages
        .iter()
        .map(|outage| (&**outage.id, &*outage.subject.depends_on));
    let mut graph = Graph::new(dependencies);

    let is_unchecked = |index: usize| outages[index].subject.is_unchecked;
    let is_down = |index: usize| !is_unchecked(index);
    graph.retain(|dependent, dependency| is_down(dependency) || is_unchecked(dependent));
    graph
}
