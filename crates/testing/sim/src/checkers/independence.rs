//! Checks that adding an unrelated target, or briefly restarting a node, changes no other notification.
//!
//! The checker compares a run with a second run that lacks every target and step marked as `unrelated`. Any
//! change shifts some checks slightly, so only facts that do not depend on timing are compared.

use std::collections::BTreeSet;

use base::{Duration, Time};

use super::alerts::{FLAPPING, LIMIT, NODE_DOWN, ZONE_UNREACHABLE};
use super::pairing::incidents;
use super::truth::{SECOND, Truth};
use super::{Invariant, Violation, Violations};
use crate::environment::{Effect, Environment};
use crate::record::Record;
use crate::scenario::{Action, Scenario};
use crate::spans::Spans;

/// Returns the scenario without the targets and steps marked as `unrelated`, or `None` if none is marked.
#[must_use]
pub fn without_unrelated(scenario: &Scenario) -> Option<Scenario> {
    let mut rest = scenario.clone();
    rest.targets.retain(|it| !it.unrelated);
    rest.steps.retain(|it| !it.unrelated);
    (rest != *scenario).then_some(rest)
}

/// Compares the run of a scenario with the run of the scenario that [`without_unrelated`] returns.
#[must_use]
pub fn check_independence(
    with: (&Environment, &Record),
    without: (&Environment, &Record),
) -> Vec<Violation> {
    let truths = [with, without].map(|(env, record)| Truth::new(env, record));
    let all = truths.each_ref().map(incidents);
    let env = with.0;
    let limit = (0..env.targets.len())
        .map(|it| truths[0].limit(it))
        .max()
        .unwrap_or(LIMIT);
    let after = env
        .scenario
        .sinks
        .iter()
        .map(|it| it.after)
        .max()
        .unwrap_or(Duration::ZERO);

    let steps = env.effects.iter().flat_map(|it| [it.from, it.until]);
    let steady = Spans::after(steps.chain([Time::ZERO]), limit + after).complement();
    // Chance decides which requests get through a congested link, so the two runs may differ at those times.
    let congested = truths[0].during(|it| it == Action::Congest).recently(limit);
    let apart = truths[0].united.complement();

    let restarted = env
        .effects
        .iter()
        .filter(|it| it.step.unrelated)
        .flat_map(|it| &it.on);
    let restarted: Vec<&str> = restarted.map(|&node| truths[0].node_name(node)).collect();
    let subjects = all
        .iter()
        .flatten()
        .map(|it| (it.sink, it.alertname, it.name));
    // An unreachable zone causes an alert only if some target is checked from that zone. An `unrelated`
    // target exists in only one run, so do not compare the alerts about the zones that check it.
    let unrelated = || env.scenario.targets.iter().filter(|it| it.unrelated);
    let is_added = |zone: &str| unrelated().any(|it| it.from.selects(zone));
    let subjects: BTreeSet<_> = subjects
        .filter(|it| it.1 != FLAPPING && !restarted.contains(&it.2))
        .filter(|it| it.1 != ZONE_UNREACHABLE || !is_added(it.2))
        .collect();

    let forgotten_apart = |name: &str| {
        let forgets = env.node(name).map(|it| truths[0].spans(Action::Forget, it));
        let first = (forgets.unwrap_or_default() & &apart.recently(SECOND * 5)).first();
        first.map(Spans::since).unwrap_or_default()
    };
    let mut restarts = env.effects.iter().filter(|it| it.step.unrelated);
    let lacks_dns = |it: &Effect| it.on.iter().any(|&node| !env.has_dns(node, it.until));
    let loses_addresses = restarts.any(lacks_dns);

    let mut violations = Violations(Vec::new());
    for (sink, alertname, name) in subjects {
        let target = truths[0].target_of(alertname, name);
        if target.is_some_and(|it| env.original(it).unrelated) {
            continue;
        }

        let [with, without] = all.each_ref().map(|all| {
            // If the `unrelated` target is checked from a zone, one `ZoneUnreachable` alert replaces the
            // `NodeDown` alerts for that zone's nodes. Treat both kinds as the same alert.
            let node = env.node(name).filter(|_| alertname == NODE_DOWN);
            let zone = node.map(|node| (ZONE_UNREACHABLE, truths[0].zone(node)));
            let zone = zone.filter(|it| is_added(it.1));
            let own = all.iter().filter(|it| {
                let about = (it.alertname, it.name);
                it.sink == sink && (about == (alertname, name) || Some(about) == zone)
            });
            // The zone's alert outlasts that of a node that is forgotten.
            let forgets = node.filter(|_| zone.is_some());
            let forgotten = forgets.and_then(|it| truths[0].spans(Action::Forget, it).first());
            own.map(super::pairing::Incident::open).collect::<Spans>()
                - &forgotten.map(Spans::since).unwrap_or_default()
        });

        let differs = (with.clone() - &without) | &(without.clone() - &with);
        // A restart loses the writes that a failing disk has refused. The node then forgets the alerts that
        // it sent, and never resolves them. Ignore all differences after the first forgotten alert.
        let is_lost = |at: &Time| !truths[0].survives(*at) && truths[1].survives(*at);
        let lost = with.iter().map(|it| it.0 - SECOND).find(is_lost);
        // While file descriptors are scarce, chance decides which checks run, so the two runs may differ.
        let scarce = target.map(|it| truths[0].lacks_descriptors(it).recently(limit));
        // Chance decides which node receives the write of an item, and so when the write takes effect.
        let of_run = |it: &Truth<'_>| {
            it.sink_changes(sink) | &target.map(|target| it.windows(target)).unwrap_or_default()
        };
        let written = Spans::from_iter(truths.iter().map(of_run)).recently(limit + after);
        let differs = differs
            - &written
            - &scarce.unwrap_or_default()
            - &congested
            - &lost.map(Spans::since).unwrap_or_default();

        // Chance decides which side of a partition receives a job's heartbeat or a `forget` command, so
        // ignore the differences that this can cause.
        let differs = if target.is_some_and(|it| env.original(it).is_job()) {
            differs - &truths[0].united.complement().recently(limit)
        } else if alertname == NODE_DOWN {
            differs - &forgotten_apart(name)
        } else {
            differs
        };
        // A restart empties the DNS cache. If the name server is unreachable then, the node cannot check
        // targets that have host names, so the two runs may differ.
        let is_named = target.is_some_and(|it| env.original(it).by_name);
        if is_named && loses_addresses {
            continue;
        }

        // Compare the runs only at `steady` times, when the cluster has adapted to the most recent step. The
        // exception is a target that never fails: an alert about it in only one run is always a violation.
        let never_fails = target.is_some_and(|it| truths[0].failing(it).first().is_none());
        let is_in_one = with.first().is_some() != without.first().is_some();
        let differs = if never_fails && is_in_one {
            differs
        } else {
            differs & &steady
        };

        violations.forbid(Invariant::Independence, &differs, (None, target), |at| {
            let only = if with.contains(at) { "with" } else { "without" };
            format!(
                "{} has a {alertname} about {name} only {only} the unrelated changes",
                env.scenario.sinks[sink].name
            )
        });
    }

    violations
        .0
        .into_iter()
        .filter(|it| it.at <= env.end())
        .collect()
}
