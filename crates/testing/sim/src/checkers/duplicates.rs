//! Checks that a sink receives an alert twice only after a fault, or because its outage must ring again.

use std::collections::{BTreeMap, BTreeSet};

use base::Time;

use super::alerts::{FLAPPING, LIMIT};
use super::groups::{Group, groups};
use super::recoveries::LASTING_OUTAGE;
use super::truth::{SECOND, Truth};
use super::{Invariant, Violations, seconds};
use crate::record::State;
use crate::scenario::{Action, Subject};
use crate::spans::Spans;

/// Returns the times when a fault of `node`, or of its path to `sender`, may make `sender` repeat a notification.
/// They include the moments at which `node` starts or exits, but not the time in between.
pub(super) fn may_repeat(truth: &Truth<'_>, sender: usize, node: usize) -> Spans {
    let env = truth.env;
    let boots = &truth.record.nodes[node].boots;
    let edges = boots.iter().flat_map(|it| [it.from, it.until]);
    let of_site = env.effects_on(Subject::Site, env.nodes[node].1);
    let faults = env.effects_on(Subject::Node, node).chain(of_site);
    let lasts = |it: Action| it.is_infrastructure_fault() && !it.stops_process();
    let faults = faults.filter(|it| lasts(it.step.action));
    let both = truth.runs[sender].clone() & &truth.runs[node];
    Spans::after(edges.filter(|at| *at > Time::ZERO), SECOND)
        | &faults.map(|it| (it.from, it.until + SECOND)).collect()
        | &truth.broken_link(node)
        | &(truth.lossy_link(node) & &truth.lossy)
        | &(both - &truth.connected(sender, node))
}

pub(super) fn no_duplicate(truth: &Truth<'_>, violations: &mut Violations) {
    let groups = groups(truth);
    let mut last = BTreeMap::new();
    let mut opened = BTreeMap::new();
    for (request, alert) in truth.alerts().filter(|it| it.1.alertname != FLAPPING) {
        let (first, senders) = opened
            .entry(&alert.key)
            .or_insert((request.at, BTreeSet::new()));
        senders.insert(request.node);

        // Compare the state too, because an unconfirmed failure is notified again once it is confirmed.
        let content = (alert.end.is_some(), alert.state);
        let previous = last.insert(
            (request.sink, alert.alertname, &alert.name),
            (content, request, &alert.key),
        );
        let Some((_, then, earlier_key)) =
            previous.filter(|it| it.0 == content && (alert.end.is_none() || *it.2 == alert.key))
        else {
            continue;
        };

        let target = truth.target_of(alert.alertname, &alert.name);
        let has_stopped_flapping = |target| {
            let down = truth.any_shows(target, |it| it.state != State::Up);
            let began = request.at - LASTING_OUTAGE + SECOND * 2;
            let lasting = down.around(began).is_some_and(|(from, _)| from > then.at);
            lasting && truth.flapping(target).contains(began)
        };
        if alert.end.is_none() && target.is_some_and(has_stopped_flapping) {
            continue;
        }

        let is_shared = |group: &&Group<'_>| {
            let mut joined = group.joined();
            group.sink == request.sink && joined.any(|member| member.alert.key == *earlier_key)
        };
        let shared = groups.iter().find(is_shared);
        let shared = shared.filter(|_| *earlier_key != alert.key);
        if shared.is_some_and(|group| group.wait_ends(truth, request.node) <= request.at) {
            continue;
        }

        let senders = senders.iter().chain([&then.node]);
        let faults = Spans::from_iter(senders.map(|&it| may_repeat(truth, request.node, it)))
            | &truth.sink_faults(request.sink)
            | &target.map(|it| truth.removals_of(it)).unwrap_or_default();
        // Both sides of a partition may have sent the alert, and each side then sends its own recovery. A
        // duplicate recovery is therefore allowed if there was any fault since the alert was first sent.
        let since = alert.end.map_or(then.at, |_| *first);
        // If a fault has delayed a first message, its sender counts the sharing from an earlier attempt.
        let since = shared.map_or(since, |group| group.ring.at);

        if !faults.meets(since - LIMIT, request.at) {
            let sink = truth.sink_name(request.sink);
            let message = format!(
                "{sink} received the same {} about {} at {}",
                alert.alertname,
                alert.name,
                seconds(then.at)
            );
            let about = (Some(request.node), target);
            violations.add(Invariant::NoDuplicate, request.at, about, message);
        }
    }
}
