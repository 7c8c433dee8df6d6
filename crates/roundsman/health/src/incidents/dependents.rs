//! Counts the targets that depend on those in a message, so that its reader can judge the impact.
//!
//! For example, if `shop` depends on `api` and `api` on `db`, the alert about `db` counts two
//! dependents.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::Slot;
use model::{Definition, split_zone};

use crate::alerts::{Act, Kind, Message};

/// The `depends_on` of all targets, in both directions.
#[derive(Debug, Default)]
pub(super) struct Dependents {
    targets: BTreeMap<Slot, Dependent>,
    /// Pairs of a dependency's name and a target that depends on it.
    by_dependency: BTreeSet<(Arc<str>, Slot)>,
}

#[derive(Debug)]
struct Dependent {
    name: Arc<str>,
    depends_on: Box<[Arc<str>]>,
}

impl Dependents {
    /// `definition` is `None` if the target was removed.
    pub(super) fn define(&mut self, slot: Slot, definition: Option<&Definition>) {
        if let Some(old) = self.targets.remove(&slot) {
            for dependency in old.depends_on {
                self.by_dependency.remove(&(dependency, slot));
            }
        }

        let Some(definition) = definition else {
            return;
        };
        let Some(alerting) = &definition.alerting else {
            return;
        };
        // Count only the target itself, and not its per-zone checks.
        let (_, zone) = split_zone(&definition.name);
        if alerting.depends_on.is_empty() || zone.is_some() {
            return;
        }

        for dependency in &alerting.depends_on {
            self.by_dependency.insert((Arc::clone(dependency), slot));
        }
        let dependent = Dependent {
            name: Arc::clone(&definition.name),
            depends_on: alerting.depends_on.clone(),
        };
        self.targets.insert(slot, dependent);
    }

    /// Counts the direct and indirect dependents of the failing targets in `message`. Zero unless
    /// the message begins an incident.
    pub(super) fn count(&self, message: &Message) -> usize {
        if message.act != Act::Begins || self.targets.is_empty() {
            return 0;
        }

        // `others` are the alerts that were sent earlier for the same incident, and are still open.
        let items = message.items.iter().chain(&message.others);
        let failing = items.filter(|item| item.kind == Kind::Outage && !item.subject.is_node);
        let mut seen: BTreeSet<&Arc<str>> = failing.map(|item| &item.subject.name).collect();
        let failing_count = seen.len();

        let mut to_visit = Vec::from_iter(seen.iter().copied());
        while let Some(name) = to_visit.pop() {
            let range = (Arc::clone(name), Slot(0))..=(Arc::clone(name), Slot(u32::MAX));
            for (_, slot) in self.by_dependency.range(range) {
                let dependent = &self.targets[slot].name;
                if seen.insert(dependent) {
                    to_visit.push(dependent);
                }
            }
        }
        seen.len() - failing_count
    }
}
