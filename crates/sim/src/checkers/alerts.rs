//! Checks that sinks receive every alert that is due (invariant group A).

use std::collections::BTreeSet;

use base::{Duration, Time};

use super::faults::is_fault;
use super::pairing::{Incident, incidents};
use super::truth::{Bounds, SECOND, Truth, Verdict, verdict_time};
use super::{Invariant, Violations, seconds};
use crate::environment::Path;
use crate::record::{Alert, Notification, Response, State};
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

impl Truth<'_> {
    /// Fills the holes that short restarts of the node leave in `spans`. A hole is filled only if `spans`
    /// covers the times just before and just after the restart.
    fn across_restarts(&self, node: usize, spans: &Spans) -> Spans {
        let losses = self.data_losses();
        let boots = &self.record.nodes[node].boots;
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
        let is_named = edition.notify.iter().any(|name| name == sink.name);
        let is_of_team = sink.team.is_empty() || sink.team == edition.team;
        !sink.alive && (is_named || is_of_team && sink.except != self.name(target))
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
            let env = self.env;
            let it = self.env.original(target);
            let is_cut = env.path_to_target(node, target, at) == Path::SourceOffline;
            env.meets(&faults, target, node, at).is_some()
                || is_cut && !it.is_job() && !it.plugin && !it.proxy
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
        let name = truth.name(target);
        let verdicts = truth.verdicts(target, edition);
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
            let covered = of(TARGET_DOWN) | &edits;
            // A recovery may arrive when the target is already down again, so the bounds start again.
            let recoveries = truth.alerts().filter(|(request, it)| {
                let is_recovery = it.state == State::Down && it.end.is_some();
                request.sink == sink && *it.name == *name && is_recovery
            });
            let recoveries = Spans::after(recoveries.map(|it| it.0.at), SECOND / 1_000);
            let unsent = |due: Spans| due - &covered;
            let mut missing = Vec::new();
            let mut reported = None;
            for (node, _) in truth.nodes() {
                let listed = truth.lists(node, target, edition);
                // If a new config file is rolled out by restarts, the exact time of a target's removal is
                // undefined. So require no alert in the last 250 ms in which the node lists the target.
                let removed = Spans::after(listed.iter().map(|it| it.1 - SECOND / 4), SECOND / 4);
                let listed = (listed & &truth.runs[node]) - &suppressed - &removed - &recoveries;
                let listed = (listed & &truth.has_sink(node, sink))
                    - &truth.recovered_elsewhere(node, sink, target);
                let sends = (truth.reaches(node, sink) & &listed) - &rejected;
                let sees = |verdict| verdicts[node].when(|it| *it == Some(verdict));
                let seen = sees(Verdict::Down) - &truth.lost_support(node, target, edition);
                let down = ((sees(Verdict::Down) | &can_pass.complement()) - &zone) | &seen;
                missing.push((node, unsent(bounds.past_b(&(down.clone() & &listed)))));
                let lasting = truth.across_restarts(node, &(seen.clone() & &sends)) - &can_pass;
                let lasting = lasting.held(RESTART_MAX) - &zone;
                let resumed = sends.held(SECOND * 30);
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
                let sink = &settings.name;
                let sender = truth.node_name(node);
                let message = format!(
                    "{name} has had {what} for {bound:?}, but {sink} has no alert, although {sender} reaches it"
                );
                violations.add(invariant, at, (Some(node), Some(target)), message);
            }
            honest_switch(truth, (target, sink), &missing, violations);
            let excused = of(TARGET_DOWN) | &suppressed | &rejected;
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
        let sink = truth.sink_name(sink);
        let name = truth.name(target);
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
    let settings = truth.env.original(job);
    let limit = truth.limit(job);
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
