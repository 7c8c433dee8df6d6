//! Checks that alerts and recoveries pair up (invariant group C). For each sink and alert key, one or more
//! problem notifications must be followed by a justified recovery.

use std::collections::{BTreeMap, BTreeSet};

use base::Time;

use super::alerts::{FLAPPING, LIMIT, NODE_DOWN, WARNINGS, ZONE_UNREACHABLE};
use super::duplicates::no_duplicate;
use super::faults::is_fault;
use super::keys::groups_are_closed;
use super::limits::RESTART_MAX;
use super::truth::{SECOND, Truth};
use super::{About, Invariant, Violations, seconds};
use crate::environment::Path;
use crate::record::{Alert, Exit, Notification, Probe, Response, State};
use crate::scenario::{Action, Target};
use crate::spans::{NEVER, Series, Spans};

/// All alerts with one key that one sink received.
#[derive(Debug)]
pub(super) struct Incident<'a> {
    pub(super) sink: usize,
    pub(super) alertname: &'static str,
    pub(super) name: &'a str,
    pub(super) alerts: Vec<(&'a Notification, &'a Alert)>,
}

impl Incident<'_> {
    /// Returns the times when the incident was open, that is, when its latest alert was not a recovery.
    pub(super) fn open(&self) -> Spans {
        let mut is_open = Series::default();
        self.alerts
            .iter()
            .for_each(|(request, alert)| is_open.set(request.at, alert.end.is_none()));
        is_open.when(|is_open| *is_open)
    }
}

pub(super) fn incidents<'a>(truth: &'a Truth<'_>) -> Vec<Incident<'a>> {
    let mut by_key = BTreeMap::new();
    for (request, alert) in truth.alerts() {
        let incident = by_key
            .entry((request.sink, &alert.key))
            .or_insert(Incident {
                sink: request.sink,
                alertname: alert.alertname,
                name: &alert.name,
                alerts: Vec::new(),
            });
        incident.alerts.push((request, alert));
    }
    by_key.into_values().collect()
}

pub(super) fn pairing(truth: &Truth<'_>, violations: &mut Violations) {
    let incidents = incidents(truth);
    for incident in incidents.iter().filter(|it| it.alertname != FLAPPING) {
        let target = truth.target_of(incident.alertname, incident.name);
        let sink = truth.sink_name(incident.sink);
        let (first, alert) = incident.alerts[0];
        let what = format!("{} about {}", incident.alertname, incident.name);
        let about: About = (Some(first.node), target);
        let began = began(truth, alert, first.at).unwrap_or_default();

        if alert.end.is_some() && !may_be_lost(truth, incident.sink).meets(began, first.at) {
            let message =
                format!("{sink} received the recovery of a {what} that it never received");
            violations.add(Invariant::RecoveryFollowsProblem, first.at, about, message);
        }

        if is_fault(incident.alertname) {
            continue;
        }

        let mut recoveries = incident.alerts.iter().filter(|it| it.1.end.is_some());
        if let Some((request, alert)) = recoveries
            .next()
            .filter(|it| !has_evidence(truth, incident, it.0, it.1))
        {
            let message = format!(
                "{sink} received the end of the {what} ({:?}) without evidence",
                alert.end
            );
            let about = (Some(request.node), target);
            violations.add(Invariant::RecoveryHasEvidence, request.at, about, message);
        }

        recovery_is_sent(truth, incident, violations);
    }

    no_duplicate(truth, violations);
    groups_are_closed(truth, &incidents, violations);
}

fn recovery_is_sent(truth: &Truth<'_>, incident: &Incident<'_>, violations: &mut Violations) {
    let target = truth.target_of(incident.alertname, incident.name);
    let first = incident.alerts[0].0;
    let (t, b) = target.map_or((LIMIT, LIMIT), |it| (truth.limit(it), truth.bound(it)));
    let wait = truth.recovery_wait(incident);
    let bounds = truth.bounds(t + wait, b + wait);

    let mut missing = Spans::default();
    let mut late = Spans::default();
    let postponed = truth.postponed(incident);
    for span in incident.open().iter() {
        // A node beyond a partition may open the incident again, which the other side cannot know.
        let is_apart = !truth.united.contains(span.0);
        let mut problems = incident.alerts.iter().filter(|it| it.1.end.is_none());
        let opening = problems.find(|it| is_apart && it.0.at == span.0);
        for over in can_be_closed(truth, incident, opening.map_or(first, |it| it.0)) {
            let over = over - &postponed;
            let open = Spans::from_iter([span]);
            missing = missing | &(bounds.past_b(&over) & &open);
            late = late | &(bounds.past_t(&over) & &open);
        }
    }

    let (invariant, times) = match missing.first() {
        Some(_) => (Invariant::RecoveryIsSent, missing),
        None => (Invariant::TimelyAlert, late),
    };

    violations.forbid(invariant, &times, (Some(first.node), target), |_| {
        let sink = truth.sink_name(incident.sink);
        let at = seconds(first.at);
        let alertname = incident.alertname;
        let name = incident.name;
        format!("{sink} has had no recovery of the {alertname} about {name} from {at}")
    });
}

/// Returns the incident's start according to the alert's timestamp, or `None` if a clock may have been wrong.
pub(super) fn began(truth: &Truth<'_>, alert: &Alert, received: Time) -> Option<Time> {
    let clocks = truth.wrong_clocks();
    (!clocks.meets(Time::ZERO, received)).then(|| alert.began.min(received) - SECOND / 10)
}

/// Returns the times when a node cannot know whether the sink has received a notification.
fn may_be_lost(truth: &Truth<'_>, sink: usize) -> Spans {
    let faults = [Action::SinkHang, Action::RejectProblems].map(|it| truth.spans(it, sink));
    let side = |node, at| truth.moment(at).side(node).count();
    let interruptions = truth.nodes().map(|(node, record)| {
        let exits = Spans::after(record.boots.iter().map(|it| it.until), SECOND);
        // A node may be cut off from a peer while its request to the sink is failing. The peer then cannot
        // learn whether the request succeeded.
        let failing = (truth.runs[node].clone() - &truth.reaches(node, sink)).held(SECOND);
        let changes = truth.changes.windows(2);
        let is_split = |it: &&[Time]| side(node, it[1]) < side(node, it[0]);
        let splits = changes.filter(is_split).map(|it| it[1]);
        let splits = Spans::after(splits.filter(|at| failing.contains(*at)), SECOND);
        // After 30 s without a path to the sink, the node has stopped sending requests. An exit or a
        // partition then cannot interrupt a request, so exclude these times (`is_idle`).
        let has_no_path =
            |_: &_, at| !matches!(truth.env.path_to_sink(node, sink, at), Path::Open(..));
        let is_idle = truth.when(None, has_no_path).held(SECOND * 30);
        // Over a bad link, peers may learn that the node tried to notify the sink, but not that it failed.
        let unheard = (truth.runs.len() > 1).then(|| truth.broken_link(node) & &failing);
        ((exits | &splits | &truth.spans(Action::Stall, node)) - &is_idle)
            | &unheard.unwrap_or_default()
    });
    Spans::from_iter(faults) | &interruptions.collect() | &truth.data_losses()
}

/// Whether a recovery notification is justified, for example by a passed check or an operator's action.
fn has_evidence(
    truth: &Truth<'_>,
    incident: &Incident<'_>,
    request: &Notification,
    alert: &Alert,
) -> bool {
    let opened = incident.alerts[0].0.at;
    let has_happened = |steps: Spans| steps.meets(Time::ZERO, request.at);
    let target = truth.target_of(alert.alertname, &alert.name);
    let earliest = opened - target.map_or(LIMIT, |it| truth.limit(it));

    // A certificate alert does not say when the problem began. If the sink received only the recovery, use
    // `earliest`, which is one alert deadline before the recovery arrived.
    let is_dated = alert.alertname != "CertificateEndsSoon" || incident.alerts[0].1.end.is_none();
    let since = began(truth, alert, opened).filter(|_| is_dated);
    let since = since.unwrap_or(earliest);

    let Some(target) = target else {
        let has_left = |(node, it): (usize, &crate::NodeRecord)| {
            let stops = it.boots.iter().filter(|it| it.exit == Exit::Stopped);
            let stops = Spans::after(stops.map(|it| it.until), SECOND);
            truth.is_named(node, alert.alertname, &alert.name)
                && (has_happened(truth.retirements(node))
                    || alert.alertname == NODE_DOWN && stops.meets(since - LIMIT, request.at))
        };
        // A zone's alert may end because an operator has edited a target that is checked from that zone.
        let is_unneeded = |(target, it): (usize, &Target)| {
            alert.alertname == ZONE_UNREACHABLE
                && (it.each.is_some() || it.from.selects(&alert.name))
                && has_happened(truth.edits_of(target))
        };
        // The sender may have learned from another node that the missing node or zone is back.
        let has_seen = |(node, _): (usize, _)| {
            let contact = truth.contact(node, alert.alertname, &alert.name) & &Spans::since(since);
            let met = truth.connected(request.node, node);
            (contact.first()).is_some_and(|at| at <= request.at && met.meets(at, request.at))
        };
        return truth.nodes().any(has_seen)
            || truth.nodes().any(has_left)
            || truth.editions().any(is_unneeded);
    };

    // An edit of `from` or `each` ends an outage, but only one that was open at the time.
    let is_listed = |it: &&Target| {
        let mut listings = truth.nodes().map(|(node, _)| truth.lists(node, target, it));
        listings.any(|it| it.meets(since, request.at))
    };
    let mut editions = truth.env.editions(target);
    let mut listed = editions.clone().filter(is_listed);
    let original = listed.next().unwrap_or_else(|| truth.env.original(target));
    match alert.end {
        Some("deleted") => return has_happened(truth.removals_of(target)),
        Some("paused") => {
            return has_happened(truth.spans(Action::Pause, target))
                || editions.any(|it| it.paused);
        }
        _ if truth.spans(Action::Pause, target).meets(since, request.at) => return true,
        _ if listed.any(|it| (&it.from, it.each) != (&original.from, original.each)) => {
            return true;
        }
        _ => {}
    }

    let warned = WARNINGS
        .into_iter()
        .find(|it| it.0 == alert.alertname)
        .map(|it| truth.spans(it.1, target));
    let probes = truth.record.probes[target]
        .iter()
        .take_while(|it| it.at <= request.at);
    let is_good = |it: &Probe| {
        it.response == Response::Good
            && !warned.as_ref().is_some_and(|warned| warned.contains(it.at))
    };

    // For a target that is checked from each zone, the check must pass in a zone where it has failed.
    let group = |it: &Probe| truth.group(original, it.node.into());
    let failed: BTreeSet<&str> = probes
        .clone()
        .filter(|it| !is_good(it))
        .map(group)
        .collect();
    // Accept passed checks from shortly before the incident began. For a job, go back a whole period
    // (`every`), because a heartbeat is valid that long and may reach the owner after the job is marked down.
    let since = since - original.timeout - original.every;

    // If the alert said only that the target cannot be checked, a passed check in any zone ends the alert.
    let mut problems = incident.alerts.iter().filter(|it| it.1.end.is_none());
    let is_anywhere = original.each.is_none() || problems.all(|it| it.1.state == State::Unchecked);
    let is_evidence = |it: &Probe| is_good(it) && (is_anywhere || failed.contains(group(it)));
    let is_down = incident.alerts[0].1.state == State::Down;
    let is_confirmed = is_down && original.each.is_none() && !original.is_job();
    let is_elsewhere = |it: &Probe| is_confirmed && is_elsewhere(truth, target, it);

    // A node behind a congested link may report that no node can check the target, although other nodes do. A
    // recent passed check on another node then justifies the recovery, even if it preceded the alert.
    let (first, problem) = incident.alerts[0];
    let is_cut_off = problem.state == State::Unchecked
        && (truth.env).is(Action::Congest, truth.env.nodes[first.node].1, opened);
    let is_undelivered = |it: &Probe| {
        is_cut_off && usize::from(it.node) != first.node && it.at + original.interval >= request.at
    };

    let mut passes = probes.filter(|it| (it.at >= since || is_undelivered(it)) && is_evidence(it));
    passes.any(|it| !is_elsewhere(it))
}

/// Returns whether a check passed elsewhere than on the nodes that saw the outage, and so proves no recovery.
/// The target must still fail for each of those nodes, and none of them may have left for good.
fn is_elsewhere(truth: &Truth<'_>, target: usize, pass: &Probe) -> bool {
    let Some((from, _)) = truth.failing(target).around(pass.at) else {
        return false;
    };
    let witnesses = truth.saw_failure(target, (from, pass.at));
    let still_fails = |&node: &usize| {
        let met = truth.connected(node, pass.node.into());
        let removed = truth.retirements(node);
        !truth.sight(target, node, pass.at).can_pass
            && met.meets(pass.at - RESTART_MAX / 2, pass.at)
            && !removed.meets(Time::ZERO, pass.at)
    };
    // Require at least two `witnesses` of the outage. If one node of a two-node cluster has declared the
    // outage alone, the manual lets a passed check on the other node end the outage.
    witnesses.len() > 1 && witnesses.iter().all(still_fails)
}

/// Returns, for each node, the times when it can resolve an incident: the target, node or zone is healthy or
/// removed, and the sink is reachable.
fn can_be_closed(truth: &Truth<'_>, incident: &Incident<'_>, opening: &Notification) -> Vec<Spans> {
    let opened = opening.at;
    let sender = opening.node;
    let target = truth.target_of(incident.alertname, incident.name);
    if incident.alertname == NODE_DOWN && incident.name.ends_with('+') {
        return Vec::new();
    }

    let is_over = |node| match target {
        Some(target) => {
            let warning = WARNINGS.into_iter().find(|it| it.0 == incident.alertname);
            let warned = warning
                .map(|it| truth.spans(it.1, target))
                .unwrap_or_default();
            let listed = truth.any_shows(target, |it| it.state != State::Paused);
            let reported = truth.has_reported(target, truth.env.original(target));
            // A "cannot be checked" alert may stay open for as long as the nodes lack file descriptors.
            let is_gap = incident.alerts[0].1.state == State::Unchecked;
            let unable = is_gap.then(|| truth.lacks_descriptors(target));
            let problem = truth.failing(target) | &warned | &unable.unwrap_or_default();
            ((truth.sees_pass(node, target) & &reported) - &problem)
                | &(listed.complement() & &truth.whole)
        }
        None => {
            truth.contact(node, incident.alertname, incident.name)
                - &truth.blocked(incident.alertname, incident.name)
        }
    };

    let can_send = truth.broken_links().complement()
        - &truth.rejects(Action::RejectRecoveries, incident.sink, incident.name);
    let due = |(node, _)| {
        // A node knows of the alert only if it was connected with the sender at some time after the alert.
        let met = truth.connected(node, sender) - &truth.broken_links();
        // During a partition, the problem may persist on the sender's side. Require a recovery from this node
        // only if it is connected with the sender, or if there is no partition.
        let can_send = (met.clone() | &truth.united) & &can_send;
        let synced = (met & &Spans::since(opened)).held(SECOND * 10);
        let informed = Spans::since(synced.first().unwrap_or(NEVER) - SECOND * 10)
            - &truth.has_forgotten(node, opened);
        truth.reaches(node, incident.sink) & &is_over(node) & &can_send & &informed
    };

    let nodes = truth.nodes().filter(|_| truth.survives(opened - SECOND));
    nodes.map(due).collect()
}
