//! Finds the failing dependency that explains an outage, so that a sink is notified only of the cause.
//!
//! If a shop depends on an API, the API on a database, and all three are down, then a notification
//! about the database covers both the API and the shop. If a sink is not notified of the database,
//! for example because of a silence, it gets the alert about the API instead.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::alerting::{Graph, Incident, Kind, Subject};

use crate::alerts::subjects::Subjects;
use crate::defect::Defect;

struct Outage<'a> {
    id: &'a Arc<str>,
    subject: &'a Subject,
    incident: &'a Incident,
}

/// Maps each of the `dependents` that depends on a notified outage, directly or through other outages,
/// to the id of that outage.
pub(super) fn causes<'a>(
    dependents: impl Iterator<Item = &'a Arc<str>>,
    subjects: &Subjects,
    defect: Option<Defect>,
    mut is_notified: impl FnMut(&Arc<str>, &Subject, &Incident) -> bool,
) -> BTreeMap<Arc<str>, Arc<str>> {
    let outages = with_failing_ancestors(dependents, subjects);
    let graph = cause_graph(&outages);
    let parents = BTreeSet::from_iter((0..outages.len()).flat_map(|index| graph.parents(index)));

    // For each outage, the notified one that covers its dependents.
    let mut covering = vec![None; outages.len()];
    let mut causes = BTreeMap::new();
    // A component is one target, or a whole cycle so that its targets cannot cover each other.
    // The loop visits each dependency before its dependents.
    for component in graph.components() {
        let mut dependencies = component.iter().flat_map(|index| graph.parents(*index));
        let mut cause: Option<usize> = dependencies.find_map(|parent| covering[*parent]);
        if Defect::CyclesSuppress.is_in(defect) && component.len() > 1 {
            cause = Some(component[0]);
        }

        let covers_dependents = cause.or_else(|| {
            component.iter().copied().find(|index| {
                let outage = &outages[*index];
                parents.contains(index) && is_notified(outage.id, outage.subject, outage.incident)
            })
        });
        for index in component {
            covering[index] = covers_dependents;
            if let Some(cause) = cause {
                causes.insert(Arc::clone(outages[index].id), Arc::clone(outages[cause].id));
            }
        }
    }
    causes
}

/// The outages of the subjects `ids`, and those on which they depend without a working link between.
fn with_failing_ancestors<'a, 'b>(
    ids: impl Iterator<Item = &'b Arc<str>>,
    subjects: &'a Subjects,
) -> Vec<Outage<'a>> {
    let outage_of = |id: &Arc<str>| {
        let (id, subject) = subjects.all().get_key_value(id)?;
        let incident = subject.incident(Kind::Outage)?;
        Some(Outage {
            id,
            subject,
            incident,
        })
    };

    let mut unvisited = Vec::from_iter(ids.filter_map(outage_of));
    let mut seen = BTreeSet::new();
    let mut outages = Vec::new();
    while let Some(outage) = unvisited.pop() {
        if seen.insert(outage.id) {
            unvisited.extend(outage.subject.depends_on.iter().filter_map(outage_of));
            outages.push(outage);
        }
    }
    outages
}

/// Links each outage, by its index, to the outages of its dependencies that can explain it.
///
/// A gateway that is down explains any problem of the shop behind it. A gateway that cannot be
/// checked may be healthy, so it explains only a shop that cannot be checked either.
fn cause_graph(outages: &[Outage<'_>]) -> Graph {
    let dependencies = outages
        .iter()
        .map(|outage| (&**outage.id, &*outage.subject.depends_on));
    let mut graph = Graph::new(dependencies);

    let is_unchecked = |index: usize| outages[index].subject.is_unchecked;
    graph.retain(|dependent, dependency| !is_unchecked(dependency) || is_unchecked(dependent));
    graph
}
