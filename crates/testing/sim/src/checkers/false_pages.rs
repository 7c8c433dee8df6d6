//! Checks that sinks receive no false or outdated alert (invariant group B).

use base::Time;

use super::alerts::{FLAPPING, LIMIT, WARNINGS};
use super::faults::is_fault;
use super::truth::{SECOND, Truth, recovery_time};
use super::{Invariant, Violations};
use crate::environment::Path;
use crate::record::{Alert, Notification, Probe, Response, State};
use crate::scenario::{Action, Subject, Target};
use crate::spans::Spans;

pub(super) fn no_false_page(truth: &Truth<'_>, violations: &mut Violations) {
    for (request, alert) in truth
        .alerts()
        .filter(|(_, it)| it.end.is_none() && it.alertname != FLAPPING && !is_fault(it.alertname))
    {
        let target = truth.target_of(alert.alertname, &alert.name);
        let warning = WARNINGS.into_iter().find(|it| it.0 == alert.alertname);
        let problem = match (target, warning) {
            (Some(target), Some((_, action))) => truth.spans(action, target),
            (Some(target), None) if alert.state == State::Unchecked => {
                no_result(truth, request.node, target)
            }
            (Some(target), None) => truth.failing(target),
            (None, _) => {
                let contact = truth.contact(request.node, alert.alertname, &alert.name);
                (truth.runs[request.node].clone() - &contact)
                    | &truth.broken_link(request.node)
                    | &lost_by_others(truth, request.node, alert)
                    | &truth.blocked(alert.alertname, &alert.name)
            }
        };

        // A correct alert may arrive after the problem is over, if a fault or a silence has held it back.
        // `delayed` collects the times at which alerts can be held back.
        let limit = target.map_or(LIMIT, |it| truth.limit(it))
            + truth.env.scenario.sinks[request.sink].after;
        let silenced = target
            .map(|it| truth.muted(request.sink, it))
            .unwrap_or_default();
        let delayed = truth.disturbed.clone() | &truth.sink_faults(request.sink) | &silenced;
        // A warning, such as `TargetSlow`, ends only when a check passes. A node may therefore send an old
        // warning for as long as the target fails, so add those times to `delayed`.
        let delayed = delayed
            | &target
                .filter(|_| warning.is_some())
                .map(|it| truth.failing(it))
                .unwrap_or_default();
        let may_be_sent = problem
            .recently(limit)
            .extended_by(&delayed.recently(limit));

        let is_false = !may_be_sent.contains(request.at);
        if is_false || warning.is_none() && is_stale(truth, request, alert) {
            let kind = if is_false { "false" } else { "stale" };
            let sender = truth.node_name(request.node);
            let sink = truth.sink_name(request.sink);
            let alertname = alert.alertname;
            let name = &alert.name;
            let reason = &alert.reason;
            let message =
                format!("{sender} sent {sink} a {kind} {alertname} about {name} ({reason})");
            let about = (Some(request.node), target);
            violations.add(Invariant::NoFalsePage, request.at, about, message);
        }
    }
}

/// Returns whether an alert is stale: its sender could have known that the problem was over. The sender could
/// know if it had time to see the recovery, or reconnected to the sink after the recovery.
fn is_stale(truth: &Truth<'_>, request: &Notification, alert: &Alert) -> bool {
    let Notification { at, node, sink, .. } = *request;
    // A request that arrives just as its sender resumes from a suspension (`Stall`) was sent earlier. Judge
    // such a request by the time at which the suspension began.
    let stalls = truth.spans(Action::Stall, node);
    let at = stalls.iter().find(|it| it.1 == at).map_or(at, |it| it.0);

    let (over, real, recovery) = match truth.target_of(alert.alertname, &alert.name) {
        // A failed run is due to the sink even if the job has succeeded since.
        Some(job) if has_just_failed(truth, job, at) => return false,
        Some(target) => {
            let reported = truth.has_reported(target, truth.env.original(target));
            let recovery = truth.longest(target, recovery_time);
            let unable = truth.during(|it| it == Action::NoDescriptors);
            let over = (truth.sees_pass(node, target) & &reported) - &unable;
            (over, truth.failing(target), recovery)
        }
        None => {
            let blocked = truth.blocked(alert.alertname, &alert.name);
            let over = truth.contact(node, alert.alertname, &alert.name) - &blocked;
            (over, blocked, SECOND * 10)
        }
    };
    let Some((since, _)) = (over - &truth.broken_links()).around(at) else {
        return false;
    };

    let apart = truth.when(None, |moment, at| {
        let is_open = matches!(truth.env.path_to_sink(node, sink, at), Path::Open(..));
        moment.sides[node].is_none() || !is_open
    });
    // A node needs some seconds to notice a closed path, and notices nothing during a brief stall.
    let is_brief = |(from, until): &(Time, Time)| until.since(*from) < SECOND * 10;
    let apart = (apart - &stalls.iter().filter(is_brief).collect()).held(SECOND * 10);
    let mut returns = apart.iter().map(|it| it.1);

    at.since(since) > recovery + SECOND * 30 + truth.transfer_time()
        || returns.any(|it| (since..=at).contains(&it) && !real.meets(it - recovery, at))
}

fn has_just_failed(truth: &Truth<'_>, job: usize, at: Time) -> bool {
    let is_recent = |it: &Probe| {
        it.response == Response::Bad && (it.at..it.at + truth.limit(job)).contains(&at)
    };
    truth.env.original(job).is_job() && truth.record.probes[job].iter().any(is_recent)
}

/// Returns the times when no running node of those that an alert names has a working link, and a working
/// relay if it needs one to reach `sender`.
fn lost_by_others(truth: &Truth<'_>, sender: usize, alert: &Alert) -> Spans {
    let named = truth
        .nodes()
        .filter(|it| truth.is_named(it.0, alert.alertname, &alert.name));
    let works = named.map(|(node, _)| {
        truth.runs[node].clone() - &truth.broken_link(node) - &truth.broken_relays(sender, node)
    });
    works.collect::<Spans>().complement()
}

/// Returns the times when `node` and its connected peers may all be unable to get a result for the target.
/// Only then is an alert that the target cannot be checked justified.
fn no_result(truth: &Truth<'_>, node: usize, target: usize) -> Spans {
    let undelivered = truth.on_way_of_results(node, target, |it| truth.broken_link(it));
    if truth.env.original(target).is_job() {
        return no_heartbeat(truth, node, target) | &undelivered;
    }
    let of = |edition: &Target| {
        let none = truth.when(Some((Subject::Target, target)), |moment, at| {
            let has_result = |it: usize| {
                let sight = truth.sight(target, it, at);
                truth.is_eligible(edition, it)
                    && sight.is_clear
                    && !truth.env.is(Action::NoDescriptors, it, at)
            };
            moment.sides[node].is_some() && !moment.side(node).any(has_result)
        });
        // A node that has just started waits for the absent zones before it decides a failing target's state.
        let starts = truth.record.nodes[node].boots.iter().map(|it| it.from);
        let waits = Spans::after(starts, truth.bound(target)) & &truth.lacks_zone(node, edition);
        none | &truth.lost_support(node, target, edition) | &(waits & &truth.failing(target))
    };
    let looks_lost = (truth.looks_reset() | &truth.looks_offline(target)) & &truth.failing(target);
    truth.env.editions(target).map(of).collect::<Spans>() | &undelivered | &looks_lost
}

/// Returns the times when a job is overdue, judging by the heartbeats that `node` or its peers received. Only
/// peers that were connected with `node` count.
fn no_heartbeat(truth: &Truth<'_>, node: usize, job: usize) -> Spans {
    let settings = truth.env.original(job);
    let is_received = |it: &&Probe| {
        let is_connected = |at| truth.moment(at).connects(node, it.node.into());
        it.response == Response::Good && is_connected(it.at) && is_connected(it.at + SECOND)
    };
    let received = truth.record.probes[job].iter().filter(is_received);
    let received = Spans::after(received.map(|it| it.at), settings.every);
    let first = Spans::after([Time::ZERO], settings.every * u32::from(!settings.cron));
    ((received | &first).complement() & &truth.runs[node]).held(Target::GRACE - SECOND)
}
