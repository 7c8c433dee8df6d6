//! Reads a node's incidents from its copy of the journal, as `/v1/incidents` does.

use std::collections::BTreeMap;

use base::Duration;
use health::journal::{Incident, IncidentKind, Selection};

use super::Cluster;
use crate::environment::Environment;
use crate::record::{OtherIncident, StoredIncident};
use crate::scenario::Detail;

/// Two reads tell a lasting difference between nodes from a write that is on its way.
pub(super) const READ_AGAIN_AFTER: Duration = Duration::from_secs(5);

fn stored(env: &Environment, incident: &Incident) -> StoredIncident {
    let sink = |name: &str| {
        let sink = env.scenario.sinks.iter().position(|it| it.name == name);
        sink.expect("only the scenario defines sinks")
    };
    let reasons = incident.observations.iter();
    let notifications = incident.notifications.iter();
    StoredIncident {
        zone: incident.zone.clone(),
        began: incident.began.0,
        ended: incident.ended.map(|(at, how)| (at.0, how.name())),
        reasons: Vec::from_iter(reasons.map(|(at, it)| (at.0, it.reason.to_stored()))),
        notifications: Vec::from_iter(
            notifications.map(|(at, it)| (at.0, sink(&it.sink), it.is_recovery)),
        ),
    }
}

impl Cluster {
    pub(super) fn read_incidents(&mut self, node: usize) {
        let process = self.machines[node].process.as_ref();
        let Some(process) = process.filter(|_| self.env.scenario.detail > Detail::Minimal) else {
            return;
        };

        let all = Selection {
            limit: usize::MAX,
            ..Selection::default()
        };
        let mut by_target = BTreeMap::<usize, Vec<StoredIncident>>::new();
        let incidents = process.journal.incidents(process.node.view(), &all);
        let mut others = Vec::new();
        for incident in incidents.iter().rev() {
            let name = &*incident.target;
            let stored = stored(&self.env, incident);
            self.log(Some(node), Some(name), || {
                format!("lists {} for {name}: {stored:?}", incident.kind.name())
            });

            if incident.kind != IncidentKind::Outage {
                others.push(OtherIncident {
                    kind: incident.kind.name(),
                    name: name.into(),
                    cause: incident.cause().summary.clone().unwrap_or_default(),
                    stored,
                });
                continue;
            }
            let target = self
                .env
                .target(name)
                .expect("only the scenario defines targets");
            by_target.entry(target).or_default().push(stored);
        }

        self.record.nodes[node].other_incidents = others;
        self.record.nodes[node].incidents.set(self.now, by_target);
    }
}
