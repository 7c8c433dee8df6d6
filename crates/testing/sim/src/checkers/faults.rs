//! Checks that a node's own lasting fault, such as a full disk, reaches the sinks as a warning that ends when
//! the fault does.

use base::Time;

use super::alerts::{LIMIT, open};
use super::pairing::{Incident, began, incidents};
use super::truth::{SECOND, Truth};
use super::{Invariant, Violations};
use crate::scenario::Action;
use crate::spans::Spans;

/// The `alertname` of each warning, with the kind of scenario step that causes it.
const FAULTS: [(&str, Action); 4] = [
    ("DiskFailing", Action::FullDisk),
    ("DiscoveryFailing", Action::BadList),
    ("SecretUnreadable", Action::LostSecret),
    ("ReloadFailed", Action::BadReload),
];

/// Whether an alert is about a fault of the node that it names.
pub(super) fn is_fault(alertname: &str) -> bool {
    FAULTS.iter().any(|it| it.0 == alertname)
}

pub(super) fn faults(truth: &Truth<'_>, violations: &mut Violations) {
    let incidents = incidents(truth);
    for (node, _) in truth.nodes() {
        for (alertname, action) in FAULTS {
            let is_named = |name: &str| truth.env.node(name) == Some(node);
            let mut present = truth.spans(action, node);
            let mut possible = present.clone();
            match action {
                Action::FullDisk => possible = possible | &truth.spans(Action::SlowDisk, node),
                // Require no warning while the node's site is offline, because a discovery list is expected
                // to be unreadable then.
                Action::BadList => {
                    present = present - &truth.spans(Action::Offline, truth.env.nodes[node].1);
                }
                _ => {}
            }

            let sinks = truth.env.scenario.sinks.iter().enumerate();
            let sinks = sinks.filter(|(_, it)| !it.alive && it.team.is_empty());
            for (sink, settings) in sinks.filter(|_| present.first().is_some()) {
                let due =
                    (present.clone() & &can_notify(truth, node, sink)).held(LIMIT + settings.after);
                let missing = due - &open(&incidents, sink, alertname, is_named);
                violations.forbid(Invariant::NoSilence, &missing, (Some(node), None), |_| {
                    let sink = &settings.name;
                    let name = truth.node_name(node);
                    format!("{sink} has no {alertname} about {name}")
                });
            }

            let own = incidents.iter();
            own.filter(|it| it.alertname == alertname && is_named(it.name))
                .for_each(|it| follows_fault(truth, it, node, &possible, violations));
        }
    }
}

/// Returns the times when the node runs and can notify the sink, directly or through a connected peer.
fn can_notify(truth: &Truth<'_>, node: usize, sink: usize) -> Spans {
    let through = |(peer, _)| truth.reaches(peer, sink) & &truth.connected(node, peer);
    truth.nodes().map(through).collect::<Spans>() - &truth.broken_links()
}

/// Checks that a warning about a node's fault is sent only for a real fault, and ends when the fault does.
/// `possible` holds the times at which the fault may exist.
fn follows_fault(
    truth: &Truth<'_>,
    incident: &Incident<'_>,
    node: usize,
    possible: &Spans,
    violations: &mut Violations,
) {
    let about = (Some(node), None);
    let (first, alert) = incident.alerts[0];
    let what = format!("{} about {}", incident.alertname, incident.name);
    let sink = truth.sink_name(incident.sink);

    let works = truth.runs[node].clone() - possible;
    let knows = |sender| (truth.connected(node, sender) & &works) - &truth.broken_links();
    let removals = truth.retirements(node);
    let since = began(truth, alert, first.at).unwrap_or_default();

    for (request, alert) in &incident.alerts {
        let at = request.at;
        let sender = truth.node_name(request.node);
        let is_outdated = || knows(request.node).held(LIMIT).contains(at);
        if alert.end.is_none() && (!possible.meets(Time::ZERO, at) || is_outdated()) {
            let message = format!("{sender} sent {sink} a false {what}");
            violations.add(Invariant::NoFalsePage, at, about, message);
        }

        // A slow disk completes some writes between hangs, so its warning may end at any time.
        let has_worked =
            (works.clone() | &truth.spans(Action::SlowDisk, node)).meets(since + SECOND, at);
        if alert.end.is_some() && !has_worked && !removals.meets(Time::ZERO, at) {
            let message = format!("{sink} received the end of the {what}, but the fault lasts");
            violations.add(Invariant::RecoveryHasEvidence, at, about, message);
        }
    }

    let can_end = knows(first.node) & &truth.reaches(first.node, incident.sink);
    let overdue = can_end.held(LIMIT) & &incident.open();
    if truth.survives(first.at - SECOND) {
        violations.forbid(Invariant::RecoveryIsSent, &overdue, about, |_| {
            format!("{sink} has had no recovery of the {what}")
        });
    }
}
