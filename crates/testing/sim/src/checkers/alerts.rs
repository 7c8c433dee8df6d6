//! Checks that sinks receive every alert that is due (invariant group A).

use std::collections::BTreeSet;

use base::{Duration, Time};

use super::due::{Bound, Duty, duties};
use super::faults::is_fault;
use super::pairing::{Incident, incidents};
use super::truth::{SECOND, Truth, Verdict, verdict_time, warning_wait};
use super::{Invariant, Violations, seconds};
use crate::environment::Path;
use crate::record::{Alert, Notification, Response};
use crate::scenario::{Action, Subject, Target};
use crate::spans::{Series, Spans};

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
/// A job that reports a failure stays down until its alert is sent, for at most this long.
pub(super) const JOB_HOLD: Duration = Duration::from_secs(20);

impl Truth<'_> {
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
            let mut nodes = moment.running().filter(|&it| self.may_check(target, it));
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

pub(super) fn no_silence(truth: &Truth<'_>, violations: &mut Violations) {
    let incidents = incidents(truth);
    // An alert is optional in the second after a config edit. If the edit deletes a target, the target's
    // alert may end just before the API stops listing the target.
    let edits = Spans::after(super::states::edits(truth), SECOND);

    for duty in duties(truth, &incidents) {
        let Duty { target, sink, .. } = duty;
        let name = truth.name(target);
        let of = |alertname| open(&incidents, sink, alertname, |other| other == name);
        let covered = of(TARGET_DOWN) | &edits;

        let wait = truth.longest(target, warning_wait);

        let mut missing = Vec::new();
        let mut reported = None;
        for sender in &duty.senders {
            let node = sender.node;
            let owed = duty.past(Bound::B, &(sender.down.clone() & &sender.listed));
            missing.push((node, owed - &covered));

            let sees =
                |verdict| sender.verdicts.when(|seen| *seen == Some(verdict)) & &sender.sends;
            // When a target fails from only some zones, the other zones may be about to fail too. The
            // manual therefore allows one more interval for the `TargetDownFromSomeZones` warning.
            let partial = sees(Verdict::Partial).held(duty.edition.interval);
            let warnings = warnings(truth, node, (target, duty.edition));
            let warnings =
                warnings.map(|(alertname, cause)| (cause & &sees(Verdict::Up), of(alertname)));
            let warnings = Vec::from_iter(warnings.chain([(partial, of(PARTIAL) | &covered)]));

            for bound in Bound::ALL {
                let outage = duty.overdue(sender, bound, &Spans::default()) - &covered;
                let warning = warnings
                    .iter()
                    .map(|(cause, sent)| duty.past(bound, &cause.held(wait)) - sent);

                for (times, what) in [(outage, "an outage"), (warning.collect(), "a warning")] {
                    let first = times.first().map(|at| (bound, at, node, what));
                    reported = reported.into_iter().chain(first).min();
                }
            }
        }

        if let Some((bound, at, node, what)) = reported {
            let sink = truth.sink_name(sink);
            let sender = truth.node_name(node);
            let length = duty.length(bound);
            let message = format!(
                "{name} has had {what} for {length:?}, but {sink} has no alert, although {sender} reaches it"
            );
            let invariant = bound.invariant(Invariant::NoSilence);
            violations.add(invariant, at, (Some(node), Some(target)), message);
        }

        honest_switch(truth, (target, sink), &missing, violations);
        let excused = of(TARGET_DOWN) | &duty.suppressed | &duty.rejected;
        failed_runs_are_notified(truth, (target, sink), &excused, violations);
    }
}

/// Returns the `alertname` of each warning that the target can have, and the times when `node` can see its cause.
fn warnings(
    truth: &Truth<'_>,
    node: usize,
    (target, edition): (usize, &Target),
) -> impl Iterator<Item = (&'static str, Spans)> {
    let applies = move |(alertname, _): &(&str, Action)| {
        if *alertname == DOMAIN_ENDS {
            edition.domain
        } else {
            edition.warn && !edition.domain
        }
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
