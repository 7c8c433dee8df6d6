//! Checks that sinks receive every alert that is due, and no false alert (invariant groups A and B).

use std::collections::BTreeSet;

use base::{Duration, Time};

use super::faults::is_fault;
use super::pairing::{Incident, incidents};
use super::truth::{Bounds, SECOND, Truth, Verdict, recovery_time, stale_age, verdict_time};
use super::{Invariant, Violations, seconds};
use crate::environment::Path;
use crate::record::{Alert, Notification, Probe, Response, State};
use crate::scenario::{Action, Subject, Target};
use crate::spans::{Series, Spans};

/// The times when a problem has outlasted one of the bounds.
type Past = fn(&Bounds, &Spans) -> Spans;

pub(super) const TARGET_DOWN: &str = "TargetDown";
pub(super) const NODE_DOWN: &str = "NodeDown";
pub(super) const ZONE_UNREACHABLE: &str = "ZoneUnreachable";
pub(super) const PARTIAL: &str = "TargetDownFromSomeZones";
pub(super) const FLAPPING: &str = "TargetFlapping";
const DOMAIN_ENDS: &str = "DomainEndsSoon";
/// The `alertname` of each warning, with the kind of step that causes it.
pub(super) const WARNINGS: [(&str, Action); 3] = [
    ("TargetSlow", Action::Slow),
    ("CertificateEndsSoon", Action::Expiring),
    (DOMAIN_ENDS, Action::Expiring),
];
/// The time within which a problem of a node, zone or sink must be notified.
pub(super) const LIMIT: Duration = Duration::from_secs(70);
/// The longest downtime that counts as a short restart. A short restart does not reset an alert's deadline.
const RESTART_MAX: Duration = Duration::from_secs(10);
/// A job that reports a failure stays down until its alert is sent, for at most this long.
pub(super) const JOB_HOLD: Duration = Duration::from_secs(20);
/// While a `TargetFlapping` alert is open, the alert about an outage is due this much later.
const FLAPPING_HOLD: Duration = Duration::from_mins(2);

impl Truth<'_> {
    /// Fills the holes that short restarts of the node leave in `spans`. A hole is filled only if `spans`
    /// covers the times just before and just after the restart.
    fn across_restarts(&self, node: usize, spans: &Spans) -> Spans {
        let (losses, boots) = (self.data_losses(), &self.record.nodes[node].boots);
        let restarts = boots.windows(2).map(|it| (it[0].until, it[1].from));
        let bridges = restarts
            .filter(|it| it.1.since(it.0) <= RESTART_MAX && !losses.meets(it.0, it.1))
            .map(|it| (it.0 - SECOND, it.1 + SECOND))
            .filter(|it| spans.contains(it.0) && spans.contains(it.1));
        bridges.collect::<Spans>() | spans
    }

    /// Returns the times when the node runs and has the sink, which would accept a request from the node.
    pub(super) fn reaches(&self, node: usize, sink: usize) -> Spans {
        let faults = [Action::SinkDown, Action::SinkHang, Action::Throttle];
        self.when(Some((Subject::Sink, sink)), |moment, at| {
            moment.sides[node].is_some()
                && self.env.path_to_sink(node, sink, at) == Path::CLEAR
                && self.env.meets(&faults, sink, node, at).is_none()
        }) & &self.has_sink(node, sink)
    }

    /// Returns the times when all running nodes that may check the target lack file descriptors.
    pub(super) fn lacks_descriptors(&self, target: usize) -> Spans {
        let has_some = self.when(None, |moment, at| {
            let mut nodes = moment
                .running()
                .filter(|&it| self.may_check(target, it, at));
            nodes.any(|it| !self.env.is(Action::NoDescriptors, it, at))
        });
        self.during(|it| it == Action::NoDescriptors) - &has_some
    }

    /// Returns the times when the sink fails, or is not the same on all nodes.
    pub(super) fn sink_faults(&self, sink: usize) -> Spans {
        let effects = self.env.effects_on(Subject::Sink, sink);
        Spans::from_iter(effects.map(|it| (it.from, it.until))) | &self.sink_changes(sink)
    }

    /// Returns the times when the sink rejects alerts about the target `name`. `action` is `RejectProblems`
    /// or `RejectRecoveries`.
    pub(super) fn rejects(&self, action: Action, sink: usize, name: &str) -> Spans {
        let effects = self.env.effects_on(Subject::Sink, sink);
        let effects =
            effects.filter(|it| it.step.action == action && it.step.targets.selects(name));
        // Extend each period by five minutes, because a node may wait that long to retry a rejected alert.
        effects
            .map(|it| (it.from, it.until + SECOND * 300))
            .collect()
    }

    pub(super) fn matches(&self, sink: usize, target: usize, edition: &Target) -> bool {
        let sink = &self.env.scenario.sinks[sink];
        !sink.alive
            && sink.except != self.name(target)
            && (sink.team.is_empty() || sink.team == edition.team)
    }

    /// Every alert that a sink received, with its request.
    pub(super) fn alerts(&self) -> impl Iterator<Item = (&Notification, &Alert)> {
        let requests = self.record.notifications.iter();
        requests.flat_map(|request| request.alerts.iter().map(move |alert| (request, alert)))
    }

    pub(super) fn target_of(&self, alertname: &str, name: &str) -> Option<usize> {
        let is_target = ![NODE_DOWN, ZONE_UNREACHABLE].contains(&alertname) && !is_fault(alertname);
        self.env.target(name).filter(|_| is_target)
    }

    /// Returns the times when the node `name` is blocked: its checks time out for five or more targets that
    /// other nodes can reach. The result is empty unless `alertname` is `NodeDown`.
    pub(super) fn blocked(&self, alertname: &str, name: &str) -> Spans {
        let Some(node) = self.env.node(name).filter(|_| alertname == NODE_DOWN) else {
            return Spans::default();
        };
        let times_out = |target, node, at| {
            let faults = [Action::Drop, Action::Hang];
            self.env.meets(&faults, target, node, at).is_some()
                || matches!(
                    self.env.path_to_target(node, target, at),
                    Path::SourceOffline
                )
        };
        let of_target = |target| {
            self.when(Some((Subject::Target, target)), |_, at| {
                times_out(target, node, at) && self.members(at).any(|it| !times_out(target, it, at))
            })
        };
        let all = Vec::from_iter((0..self.env.targets.len()).map(of_target));
        let edges = all.iter().flat_map(Spans::iter).flat_map(<[Time; 2]>::from);
        let mut is_blocked = Series::default();
        for at in BTreeSet::from_iter(edges) {
            is_blocked.set(at, all.iter().filter(|it| it.contains(at)).count() >= 5);
        }
        is_blocked.when(|it| *it)
    }

    /// Whether `name` is this node in a `NodeDown` alert, or its zone in any other alert.
    pub(super) fn is_named(&self, node: usize, alertname: &str, name: &str) -> bool {
        match alertname {
            NODE_DOWN => self.env.node(name) == Some(node),
            _ => self.zone(node) == name,
        }
    }

    /// Returns the times when `sender` is connected with a node that an alert names.
    pub(super) fn contact(&self, sender: usize, alertname: &str, name: &str) -> Spans {
        let is_named = |node| self.is_named(node, alertname, name);
        self.when(None, |moment, _| moment.side(sender).any(is_named))
    }
}

/// Returns the times when the sink has an open `alertname` alert whose name satisfies `is_named`.
pub(super) fn open(
    incidents: &[Incident<'_>],
    sink: usize,
    alertname: &str,
    is_named: impl Fn(&str) -> bool,
) -> Spans {
    let of_sink = incidents
        .iter()
        .filter(|it| it.sink == sink && it.alertname == alertname);
    of_sink
        .filter(|it| is_named(it.name))
        .map(Incident::open)
        .collect()
}

/// Returns the times when the sink has an alert about one of the target's dependencies.
fn explained(truth: &Truth<'_>, incidents: &[Incident<'_>], sink: usize, target: usize) -> Spans {
    let mut causes = vec![target];
    for at in 0..truth.env.targets.len() {
        let Some(&cause) = causes.get(at) else { break };
        let editions = truth.env.editions(cause);
        let more = editions.flat_map(|it| truth.env.targets_named(&it.depends_on));
        causes.extend(more.filter(|it| !causes.contains(it)).collect::<Vec<_>>());
    }
    let is_cause = |name: &str| causes[1..].iter().any(|&it| truth.name(it) == name);
    open(incidents, sink, TARGET_DOWN, is_cause)
}

/// Returns the times when the sink has a `ZoneUnreachable` alert for one of the target's zones. A missing
/// result then needs no alert of its own, but a failure that the other zones see does.
fn zone_is_notified(incidents: &[Incident<'_>], sink: usize, edition: &Target) -> Spans {
    let is_needed = |zone: &str| {
        edition.from.selects(zone) || edition.each.is_some() && edition.from.is_empty()
    };
    open(incidents, sink, ZONE_UNREACHABLE, is_needed)
}

/// Returns the times when no alert about the target is due. The bounds count from the end of these times.
fn suppressed(truth: &Truth<'_>, incidents: &[Incident<'_>], sink: usize, target: usize) -> Spans {
    // Only a later failure releases the alert, so a job has until its next run is late.
    let next_run = |it: &Target| (it.every + Target::GRACE) * u32::from(it.is_job());
    (truth.muted(sink, target) | &explained(truth, incidents, sink, target))
        .recently(truth.longest(target, next_run))
}

pub(super) fn no_silence(truth: &Truth<'_>, violations: &mut Violations) {
    let incidents = incidents(truth);
    let sinks = 0..truth.env.sink_sites.len();
    // An alert is optional in the second after a config edit. If the edit deletes a target, the target's
    // alert may end just before the API stops listing the target.
    let edits = Spans::after(super::states::edits(truth), SECOND);
    for (target, edition) in truth.editions().filter(|_| !sinks.is_empty()) {
        let (name, verdicts) = (truth.name(target), truth.verdicts(target, edition));
        let can_pass = truth.when(Some((Subject::Target, target)), |moment, at| {
            let mut nodes = moment
                .running()
                .filter(|&node| truth.is_eligible(edition, node, at));
            nodes.any(|node| truth.sight(target, node, at).can_pass)
        }) - &truth.without_heartbeat(target, edition);
        for sink in sinks
            .clone()
            .filter(|&sink| truth.matches(sink, target, edition))
        {
            let settings = &truth.env.scenario.sinks[sink];
            let t = truth.longest(target, verdict_time) + SECOND * 60;
            let bounds = truth.bounds(t + settings.after, truth.bound(target) + settings.after);
            let suppressed = suppressed(truth, &incidents, sink, target);
            let rejected = truth.rejects(Action::RejectProblems, sink, name);
            let zone = zone_is_notified(&incidents, sink, edition);
            let of = |alertname| open(&incidents, sink, alertname, |it| it == name);
            let (covered, flapping) = (of(TARGET_DOWN) | &edits, of(FLAPPING));
            // A recovery may arrive when the target is already down again, so the bounds start again.
            let recoveries = truth.alerts().filter(|(request, it)| {
                let is_recovery = it.state == State::Down && it.end.is_some();
                request.sink == sink && *it.name == *name && is_recovery
            });
            let recoveries = Spans::after(recoveries.map(|it| it.0.at), SECOND / 1_000);
            let unsent =
                |due: Spans| ((due.clone() - &flapping) | &due.held(FLAPPING_HOLD)) - &covered;
            let (mut missing, mut reported) = (Vec::new(), None);
            for (node, _) in truth.nodes() {
                let listed = truth.lists(node, target, edition);
                // If a new config file is rolled out by restarts, the exact time of a target's removal is
                // undefined. So require no alert in the last 250 ms in which the node lists the target.
                let removed = Spans::after(listed.iter().map(|it| it.1 - SECOND / 4), SECOND / 4);
                let listed = (listed & &truth.runs[node]) - &suppressed - &removed - &recoveries;
                let listed = listed & &truth.has_sink(node, sink);
                let sends = (truth.reaches(node, sink) & &listed) - &rejected;
                let sees = |verdict| verdicts[node].when(|it| *it == Some(verdict));
                let seen = sees(Verdict::Down) - &truth.lost_support(node, target, edition);
                let down = ((sees(Verdict::Down) | &can_pass.complement()) - &zone) | &seen;
                missing.push((node, unsent(bounds.past_b(&(down.clone() & &listed)))));
                let lasting = truth.across_restarts(node, &(seen.clone() & &sends)) - &can_pass;
                let (lasting, resumed) =
                    (lasting.held(RESTART_MAX) - &zone, sends.held(SECOND * 30));
                // When a target fails from only some zones, the other zones may be about to fail too. The
                // manual therefore allows one more interval for the `TargetDownFromSomeZones` warning.
                let partial = (sees(Verdict::Partial) & &sends).held(edition.interval);
                let warnings = warnings(truth, node, (target, edition));
                let warnings = warnings.map(|it| (it.1 & &sees(Verdict::Up) & &sends, of(it.0)));
                let warnings = Vec::from_iter(warnings.chain([(partial, of(PARTIAL) | &covered)]));
                let rules: [(_, _, Past); 2] = [
                    ((Invariant::NoSilence, bounds.b), down, Bounds::past_b),
                    ((Invariant::TimelyAlert, bounds.t), seen, Bounds::past_t),
                ];
                for ((invariant, bound), problem, past) in rules {
                    let outage = unsent(past(&bounds, &(problem & &sends)))
                        | &(unsent(past(&bounds, &lasting)) & &resumed);
                    let warning = warnings.iter().map(|it| past(&bounds, &it.0) - &it.1);
                    for (times, what) in [(outage, "an outage"), (warning.collect(), "a warning")] {
                        let first = times.first().map(|at| (invariant, at, node, what, bound));
                        reported = reported.into_iter().chain(first).min();
                    }
                }
            }
            if let Some((invariant, at, node, what, bound)) = reported {
                let (sink, sender) = (&settings.name, truth.node_name(node));
                let message = format!(
                    "{name} has had {what} for {bound:?}, but {sink} has no alert, although {sender} reaches it"
                );
                violations.add(invariant, at, (Some(node), Some(target)), message);
            }
            honest_switch(truth, (target, sink), &missing, violations);
            let excused = of(TARGET_DOWN) | &flapping | &suppressed | &rejected;
            failed_runs_are_notified(truth, (target, sink), &excused, violations);
        }
    }
}

/// Returns the `alertname` of each warning that the target can have, and the times when `node` can see its cause.
fn warnings(
    truth: &Truth<'_>,
    node: usize,
    (target, edition): (usize, &Target),
) -> impl Iterator<Item = (&'static str, Spans)> {
    let applies = move |(alertname, _): &(&str, Action)| match *alertname == DOMAIN_ENDS {
        true => edition.domain,
        false => edition.warn && !edition.domain,
    };
    // A warning needs results, and a node without file descriptors gets too few.
    let unable = truth.spans(Action::NoDescriptors, node);
    let all = WARNINGS.into_iter().filter(applies);
    all.map(move |(alertname, action)| (alertname, truth.spans(action, target) - &unable))
}

/// Checks the calls of the dead man's switch against the times when each node owes the sink an alert.
fn honest_switch(
    truth: &Truth<'_>,
    (target, sink): (usize, usize),
    missing: &[(usize, Spans)],
    violations: &mut Violations,
) {
    // The caller cannot know which outages and sinks exist beyond a partition, nor in the moment when it heals.
    let is_dishonest = |&&(at, caller): &&(Time, usize)| {
        let joined = |node: usize| {
            let connected = truth.connected(caller, node);
            let apart = (truth.runs[caller].clone() & &truth.runs[node]) - &connected;
            connected - &apart.recently(SECOND * 3)
        };
        (missing.iter()).any(|(node, times)| times.contains(at) && joined(*node).contains(at))
    };
    if let Some(&(at, _)) = truth.record.alive_calls.iter().find(is_dishonest) {
        let (sink, name) = (truth.sink_name(sink), truth.name(target));
        let message =
            format!("the dead man's switch was called while {sink} had no alert about {name}");
        violations.add(Invariant::HonestSwitch, at, (None, Some(target)), message);
    }
}

/// Checks that each failure that a job reports is notified, even if a success follows at once. The manual
/// excepts faults in the time for which the job is held down.
fn failed_runs_are_notified(
    truth: &Truth<'_>,
    (job, sink): (usize, usize),
    covered: &Spans,
    violations: &mut Violations,
) {
    let (settings, limit) = (truth.env.original(job), truth.limit(job));
    if !settings.is_job() || !truth.env.scenario.sinks[sink].after.is_zero() {
        return;
    }
    let troubled = Spans::after(truth.changes.iter().copied(), SECOND)
        | &truth.broken_links()
        | &truth.sink_faults(sink)
        | &truth.spans(Action::Pause, job);
    let excused = (troubled | &truth.removals_of(job)).recently(SECOND * 10);
    for run in truth.record.probes[job]
        .iter()
        .filter(|it| it.response == Response::Bad)
    {
        if !excused.meets(run.at, run.at + verdict_time(settings) + JOB_HOLD)
            && !covered.meets(run.at, run.at + limit)
            && truth.reaches(run.node.into(), sink).contains(run.at)
        {
            let message = format!(
                "the failure that {} reported at {} was not notified",
                truth.name(job),
                seconds(run.at)
            );
            let about = (None, Some(job));
            return violations.add(Invariant::NoSilence, run.at + limit, about, message);
        }
    }
}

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
                    | &lost_by_others(truth, alert)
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
            let (sender, sink) = (truth.node_name(request.node), truth.sink_name(request.sink));
            let (alertname, name, reason) = (alert.alertname, &alert.name, &alert.reason);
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

/// Returns the times when no running node of those that an alert names has a working link.
fn lost_by_others(truth: &Truth<'_>, alert: &Alert) -> Spans {
    let named = truth
        .nodes()
        .filter(|it| truth.is_named(it.0, alert.alertname, &alert.name));
    let works = named.map(|(node, _)| truth.runs[node].clone() - &truth.broken_link(node));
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
                truth.is_eligible(edition, it, at)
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

pub(super) fn routing(truth: &Truth<'_>, violations: &mut Violations) {
    for (request, alert) in truth.alerts().filter(|(_, it)| it.end.is_none()) {
        let Some(target) = truth.target_of(alert.alertname, &alert.name) else {
            continue;
        };
        let sink = truth.sink_name(request.sink);
        let about = (Some(request.node), Some(target));
        let is_matched = truth
            .env
            .editions(target)
            .any(|it| truth.matches(request.sink, target, it));
        // The request may have been on its way for a moment.
        let is_known = |times: Spans| {
            let times = (times & &truth.runs[request.node]).held(SECOND);
            times.contains(request.at)
        };
        let is_matched = is_matched
            && !is_known(truth.has_sink(request.node, request.sink).complement())
            && !is_known(truth.excludes(request.node, request.sink, target));
        let is_in_window = is_known(
            truth.in_window(request.node, target) - &truth.wrong_clocks().recently(SECOND * 2),
        );
        let is_silenced = silences(truth).any(|(index, _, in_effect)| {
            truth.record.writes[index].target == target && in_effect.contains(request.at)
        });
        if !is_matched || is_silenced || is_in_window {
            let why = if is_matched {
                "it is silenced"
            } else {
                "the sink does not match it"
            };
            let message = format!("{sink} was notified of {}, although {why}", alert.name);
            violations.add(Invariant::AlertsAreRouted, request.at, about, message);
        }
        if let Some(zone) = unnamed_zone(truth, request, alert, target) {
            let message = format!(
                "{} also fails from {zone}, but is described as {:?}",
                alert.name, alert.zones
            );
            violations.add(Invariant::ZonesAreNamed, request.at, about, message);
        }
    }
}

/// Finds a zone in which the target has failed since the outage began, but which the alert does not list.
fn unnamed_zone<'a>(
    truth: &Truth<'a>,
    request: &Notification,
    alert: &Alert,
    target: usize,
) -> Option<&'a str> {
    let edition = truth.env.original(target);
    let failing = alert
        .zones
        .as_deref()?
        .split("up from")
        .next()
        .unwrap_or_default();
    let (since, _) = truth.failing(target).around(request.at)?;
    let is_steady = truth.env.editions(target).count() == 1
        && !(truth.disturbed.clone() | &truth.unsettled())
            .meets(since - stale_age(edition), request.at);
    let fails_throughout = |node: usize| {
        let passes = truth.when(Some((Subject::Target, target)), |_, at| {
            truth.sight(target, node, at).can_pass
        });
        !passes.meets(since, request.at)
    };
    let nodes = truth
        .members(since)
        .filter(|&node| is_steady && truth.is_eligible(edition, node, since));
    let zones = nodes.clone().map(|node| truth.zone(node));
    zones.filter(|zone| !failing.contains(zone)).find(|zone| {
        nodes
            .clone()
            .filter(|&node| truth.zone(node) == *zone)
            .all(fails_throughout)
    })
}

/// Returns each acknowledged silence as three values: its index in `Record::writes`, the times when all nodes
/// must list the silence, and the times when the silence must suppress alerts.
fn silences<'a>(truth: &'a Truth<'_>) -> impl Iterator<Item = (usize, Spans, Spans)> + 'a {
    let writes = truth.record.writes.iter().enumerate();
    writes.filter_map(|(index, write)| {
        let effect = &truth.env.effects[write.effect];
        let from = write
            .acknowledged
            .filter(|_| effect.step.action == Action::Silence)?;
        let span = Spans::from_iter([(from, effect.until - SECOND)]);
        let known = (span & &truth.whole).held(SECOND * 15 + truth.transfer_time());
        let has_wrong_clock = truth.wrong_clocks();
        let is_kept = truth.survives(from) && !has_wrong_clock.contains(write.at);
        let in_effect = known.clone() - &has_wrong_clock.recently(SECOND * 2);
        is_kept.then_some((index, known, in_effect))
    })
}

pub(super) fn alert_status(truth: &Truth<'_>, violations: &mut Violations) {
    for (node, record) in truth.nodes() {
        let (name, about) = (truth.node_name(node), (Some(node), None));
        for (index, known, _) in silences(truth) {
            let listed = record.silences.when(|listed| listed.contains(&index));
            // A node that joins needs time to receive the silence.
            let has_synced = truth.runs[node].held(SECOND * 15 + truth.transfer_time());
            let missing = (known & &has_synced) - &listed;
            let message = |_: Time| format!("{name} does not list silence {index}");
            violations.forbid(Invariant::AlertStatusIsCurrent, &missing, about, message);
        }
        for (sink, settings) in truth.env.scenario.sinks.iter().enumerate() {
            let reached = truth.nodes().map(|(node, _)| truth.reaches(node, sink));
            let works = (reached.collect::<Spans>() & &truth.whole) - &truth.disturbed;
            let for_all = |it: &&crate::Effect| it.step.by.is_empty();
            let faults = truth.env.effects_on(Subject::Sink, sink).filter(for_all);
            let faults = faults.map(|it| {
                let is_rejection = it.step.action >= Action::RejectProblems;
                (it.from, it.until + SECOND * 300 * u32::from(is_rejection))
            });
            let wrong = (works - &faults.collect()).held(LIMIT)
                & &record.failing_sinks.when(|it| it.contains(&sink));
            let message = |_: Time| {
                format!(
                    "{name} shows {} as failing, although it works",
                    settings.name
                )
            };
            violations.forbid(Invariant::AlertStatusIsCurrent, &wrong, about, message);
        }
    }
}
