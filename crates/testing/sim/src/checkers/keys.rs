//! Checks that each key of a `keyed` sink, such as PagerDuty, is closed exactly once: when its last alert ends.

use std::collections::{BTreeMap, BTreeSet};

use base::Time;

use super::alerts::{LIMIT, TARGET_DOWN};
use super::duplicates::may_repeat;
use super::pairing::Incident;
use super::truth::{SECOND, Truth};
use super::{Invariant, Violations, seconds};
use crate::record::Notification;
use crate::scenario::Action;
use crate::spans::{Series, Spans};

/// All requests with one key that one sink received.
#[derive(Debug)]
struct Key<'a> {
    sink: usize,
    group: u64,
    requests: Vec<&'a Notification>,
}

pub(super) fn groups_are_closed(
    truth: &Truth<'_>,
    incidents: &[Incident<'_>],
    violations: &mut Violations,
) {
    let mut by_key: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for request in &truth.record.notifications {
        if truth.env.scenario.sinks[request.sink].keyed {
            let requests = by_key.entry((request.sink, request.group)).or_default();
            requests.push(request);
        }
    }

    for ((sink, group), requests) in by_key {
        let key = Key {
            sink,
            group,
            requests,
        };
        let alerts = key.alerts();
        let members = incidents.iter().filter(|incident| {
            let (_, alert) = incident.alerts[0];
            incident.sink == sink && alerts.contains(alert.key.as_str())
        });
        let members = Vec::from_iter(members);

        key.is_closed_at_last(truth, &members, violations);
        key.is_closed_only_then(truth, &members, violations);
    }
}

impl Key<'_> {
    /// The keys of the alerts that were sent as problems.
    fn alerts(&self) -> BTreeSet<&str> {
        let alerts = self.requests.iter().flat_map(|request| &request.alerts);
        let problems = alerts.filter(|alert| alert.end.is_none());

        problems.map(|alert| alert.key.as_str()).collect()
    }

    fn is_closed_at_last(
        &self,
        truth: &Truth<'_>,
        members: &[&Incident<'_>],
        violations: &mut Violations,
    ) {
        let mut is_open = Series::default();
        for request in &self.requests {
            if request.alerts[0].end.is_none() {
                is_open.set(request.at, true);
            } else if request.closes_group {
                is_open.set(request.at, false);
            }
        }

        let works = truth.whole.clone() - &truth.disturbed - &truth.sink_faults(self.sink);
        let any_open: Spans = members.iter().map(|member| member.open()).collect();
        let empty = is_open.when(|is_open| *is_open) - &any_open;
        let overdue = (empty & &works).held(LIMIT);

        violations.forbid(Invariant::RecoveryIsSent, &overdue, (None, None), |_| {
            let sink = truth.sink_name(self.sink);
            let group = self.group;
            let alerts = self.alerts();
            format!("{sink} still has group {group:x} open, although all of {alerts:?} have ended")
        });
    }

    fn is_closed_only_then(
        &self,
        truth: &Truth<'_>,
        members: &[&Incident<'_>],
        violations: &mut Violations,
    ) {
        let sink = truth.sink_name(self.sink);
        let group = self.group;
        let mut closed: Option<Time> = None;

        for request in self.requests.iter().filter(|request| request.closes_group) {
            let about = (Some(request.node), None);

            let failing = members
                .iter()
                .find(|member| is_failing(truth, member, request));
            if let Some(member) = failing.filter(|_| !self.may_be_unsure(truth, request)) {
                let name = member.name;
                let message = format!("{sink} had group {group:x} closed, although {name} is down");
                violations.add(Invariant::RecoveryHasEvidence, request.at, about, message);
            }

            let previous = closed.replace(request.at);
            if let Some(previous) = previous.filter(|_| !self.may_be_unsure(truth, request)) {
                let previous = seconds(previous);
                let message = format!("{sink} already had group {group:x} closed at {previous}");
                violations.add(Invariant::NoDuplicate, request.at, about, message);
            }
        }
    }

    /// Whether a fault may have kept the sender of `request` from knowing what the sink has under this key.
    fn may_be_unsure(&self, truth: &Truth<'_>, request: &Notification) -> bool {
        let earlier = self.requests.iter().filter(|other| other.at <= request.at);
        let senders = BTreeSet::from_iter(earlier.map(|other| other.node));
        let faults = senders
            .iter()
            .map(|&node| may_repeat(truth, request.node, node));
        let faults = Spans::from_iter(faults) | &truth.sink_faults(self.sink);
        // A backup of any node can bring back the record of an alert that has ended.
        let faults = faults | &truth.during(|action| action == Action::Restore);

        faults.meets(self.requests[0].at - LIMIT, request.at)
    }
}

/// Whether the sink has an open alert about an outage that the sender of `request` has shown for a moment.
fn is_failing(truth: &Truth<'_>, incident: &Incident<'_>, request: &Notification) -> bool {
    let target = truth.env.target(incident.name);
    let Some(target) = target.filter(|_| incident.alertname == TARGET_DOWN) else {
        return false;
    };

    let sender = &truth.record.nodes[request.node];
    let down = sender.shows(target, |status| status.state.is_outage());

    (down.held(SECOND) & &incident.open()).contains(request.at)
}
