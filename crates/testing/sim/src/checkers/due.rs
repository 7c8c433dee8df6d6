//! Works out when a sink is due an alert about a target. `alerts.rs` and `rings.rs` judge what it received.

use base::Duration;

use super::Invariant;
use super::alerts::{TARGET_DOWN, ZONE_UNREACHABLE, open};
use super::pairing::Incident;
use super::truth::{Bounds, SECOND, Truth, Verdict, verdict_time};
use crate::record::State;
use crate::scenario::{Action, Subject, Target};
use crate::spans::{Series, Spans};

/// The longest downtime that counts as a short restart. A short restart does not reset an alert's deadline.
const RESTART_MAX: Duration = Duration::from_secs(10);

/// One of the two limits on the time to an alert.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Bound {
    B,
    T,
}

impl Bound {
    /// The more harmful one comes first.
    pub(super) const ALL: [Self; 2] = [Self::B, Self::T];

    /// What it violates to miss this bound. Only missing B is `serious`.
    pub(super) const fn invariant(self, serious: Invariant) -> Invariant {
        match self {
            Self::B => serious,
            Self::T => Invariant::TimelyAlert,
        }
    }
}

/// What the nodes owe one sink about one edition of a target.
#[derive(Debug)]
pub(super) struct Duty<'a> {
    pub(super) target: usize,
    pub(super) edition: &'a Target,
    pub(super) sink: usize,
    /// The times when no alert is due. The bounds count from the end of these times.
    pub(super) suppressed: Spans,
    /// The times when the sink rejects the alert.
    pub(super) rejected: Spans,
    pub(super) senders: Vec<Sender>,
    bounds: Bounds,
}

/// One node's part in a [`Duty`].
#[derive(Debug)]
pub(super) struct Sender {
    pub(super) node: usize,
    /// The verdict of the node and its connected peers.
    pub(super) verdicts: Series<Option<Verdict>>,
    /// The times when the node has the target and the sink, and nothing suppresses the alert.
    pub(super) listed: Spans,
    /// The times of `listed` when the sink would accept the alert from the node.
    pub(super) sends: Spans,
    /// The times when the target fails, or cannot be checked.
    pub(super) down: Spans,
    /// The times when checks can run, and fail.
    pub(super) seen: Spans,
    /// The times when an outage continues across short restarts of the node.
    lasting: Spans,
}

impl Duty<'_> {
    pub(super) const fn length(&self, bound: Bound) -> Duration {
        match bound {
            Bound::B => self.bounds.b,
            Bound::T => self.bounds.t,
        }
    }

    /// Returns the times when a problem has outlasted the bound.
    pub(super) fn past(&self, bound: Bound, problem: &Spans) -> Spans {
        match bound {
            Bound::B => self.bounds.past_b(problem),
            Bound::T => self.bounds.past_t(problem),
        }
    }

    /// Returns the times when an outage or a gap has outlasted the bound, counted from the end of `excused`.
    pub(super) fn overdue(&self, sender: &Sender, bound: Bound, excused: &Spans) -> Spans {
        let problem = match bound {
            Bound::B => &sender.down,
            Bound::T => &sender.seen,
        };
        let unbroken = (problem.clone() & &sender.sends) - excused;
        let lasting = sender.lasting.clone() - excused;
        let resumed = sender.sends.held(SECOND * 30);

        self.past(bound, &unbroken) | &(self.past(bound, &lasting) & &resumed)
    }
}

/// Returns a duty for each edition of a target, and each sink that it matches.
pub(super) fn duties<'a>(
    truth: &'a Truth<'_>,
    incidents: &'a [Incident<'_>],
) -> impl Iterator<Item = Duty<'a>> {
    truth.editions().flat_map(move |(target, edition)| {
        let sinks = 0..truth.env.sink_sites.len();
        let matching = sinks.filter(move |&sink| truth.matches(sink, target, edition));
        matching.map(move |sink| duty(truth, incidents, (target, edition), sink))
    })
}

fn duty<'a>(
    truth: &Truth<'_>,
    incidents: &[Incident<'_>],
    (target, edition): (usize, &'a Target),
    sink: usize,
) -> Duty<'a> {
    let after = truth.env.scenario.sinks[sink].after;
    let t = truth.longest(target, verdict_time) + SECOND * 60;
    let bounds = truth.bounds(t + after, truth.bound(target) + after);

    let suppressed = suppressed(truth, incidents, sink, target);
    let rejected = truth.rejects(Action::RejectProblems, sink, truth.name(target));
    let zone = zone_is_notified(incidents, sink, edition);
    let recoveries = recoveries(truth, sink, target);
    let can_pass = can_pass(truth, target, edition);

    let sender = |(node, verdicts): (usize, Series<Option<Verdict>>)| {
        let listed = truth.lists(node, target, edition);
        // If a new config file is rolled out by restarts, the exact time of a target's removal is
        // undefined. So require no alert in the last 250 ms in which the node lists the target.
        let last_moments = listed.iter().map(|(_, until)| until - SECOND / 4);
        let removed = Spans::after(last_moments, SECOND / 4);
        let listed = (listed & &truth.runs[node]) - &suppressed - &removed - &recoveries;
        let listed =
            (listed & &truth.has_sink(node, sink)) - &truth.recovered_elsewhere(node, sink, target);
        let sends = (truth.reaches(node, sink) & &listed) - &rejected;

        let fails = verdicts.when(|verdict| *verdict == Some(Verdict::Down));
        let seen = fails.clone() - &truth.lost_support(node, target, edition);
        let down = ((fails | &can_pass.complement()) - &zone) | &seen;

        let lasting = across_restarts(truth, node, &(seen.clone() & &sends)) - &can_pass;
        let lasting = lasting.held(RESTART_MAX) - &zone;

        Sender {
            node,
            verdicts,
            listed,
            sends,
            down,
            seen,
            lasting,
        }
    };
    let verdicts = truth.verdicts(target, edition);
    let senders = verdicts.into_iter().enumerate().map(sender).collect();

    Duty {
        target,
        edition,
        sink,
        suppressed,
        rejected,
        senders,
        bounds,
    }
}

/// Returns the times when a check on some running node can pass.
fn can_pass(truth: &Truth<'_>, target: usize, edition: &Target) -> Spans {
    let passes = truth.when(Some((Subject::Target, target)), |moment, at| {
        let running = moment.running();
        let mut eligible = running.filter(|&node| truth.is_eligible(edition, node));
        eligible.any(|node| truth.sight(target, node, at).can_pass)
    });

    passes - &truth.without_heartbeat(target, edition)
}

/// Returns the moments at which the sink receives a recovery. The target may already be down again, so the
/// bounds start again.
fn recoveries(truth: &Truth<'_>, sink: usize, target: usize) -> Spans {
    let recoveries = truth.alerts().filter(|(request, alert)| {
        let is_recovery = alert.state == State::Down && alert.end.is_some();
        request.sink == sink && is_recovery && *alert.name == *truth.name(target)
    });

    Spans::after(recoveries.map(|(request, _)| request.at), SECOND / 1_000)
}

/// Fills the holes that short restarts of the node leave in `spans`. A hole is filled only if `spans` covers
/// the times just before and just after the restart.
fn across_restarts(truth: &Truth<'_>, node: usize, spans: &Spans) -> Spans {
    let losses = truth.data_losses();
    let boots = &truth.record.nodes[node].boots;
    let restarts = boots.windows(2).map(|pair| (pair[0].until, pair[1].from));
    let bridges = restarts
        .filter(|&(exit, start)| start.since(exit) <= RESTART_MAX && !losses.meets(exit, start))
        .map(|(exit, start)| (exit - SECOND, start + SECOND))
        .filter(|&(before, after)| spans.contains(before) && spans.contains(after));

    bridges.collect::<Spans>() | spans
}

/// Returns the times when the sink has an alert about one of the target's dependencies.
fn explained(truth: &Truth<'_>, incidents: &[Incident<'_>], sink: usize, target: usize) -> Spans {
    let causes = truth.dependencies(target);
    let is_cause = |name: &str| causes.iter().any(|&cause| truth.name(cause) == name);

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

fn suppressed(truth: &Truth<'_>, incidents: &[Incident<'_>], sink: usize, target: usize) -> Spans {
    // Only a later failure releases the alert, so a job has until its next run is late.
    let next_run = |job: &Target| (job.every + Target::GRACE) * u32::from(job.is_job());
    let suppressed = truth.muted(sink, target) | &explained(truth, incidents, sink, target);

    suppressed.recently(truth.longest(target, next_run))
}
