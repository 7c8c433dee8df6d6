//! Checks that every outage rings: the sink receives it under a key that it has not seen before.
//!
//! An alert that is missing altogether is reported by `alerts.rs`, which is also all that applies to a sink
//! without keys. This checker reports outages that the sink knows only under an earlier key.

use base::Time;

use super::alerts::{TARGET_DOWN, open};
use super::due::{Bound, Duty, Sender, duties};
use super::groups::{Group, Member, groups};
use super::pairing::incidents;
use super::recoveries::LASTING_OUTAGE;
use super::truth::{SECOND, Truth, verdict_time};
use super::{Invariant, Violations, seconds};
use crate::record::State;
use crate::spans::Spans;

pub(super) fn outage_rings(truth: &Truth<'_>, violations: &mut Violations) {
    let sinks = &truth.env.scenario.sinks;
    if sinks.iter().all(|sink| !sink.keyed) {
        return;
    }

    let incidents = incidents(truth);
    let groups = groups(truth);

    for duty in duties(truth, &incidents).filter(|duty| sinks[duty.sink].keyed) {
        let name = truth.name(duty.target);
        let notified = open(&incidents, duty.sink, TARGET_DOWN, |other| other == name);
        let Some((bound, at, node)) = first_missing_ring(truth, &duty, &groups, &notified) else {
            continue;
        };

        let sink = truth.sink_name(duty.sink);
        let length = duty.length(bound);
        let why = why(truth, &duty, &groups, at);
        let message = format!("{name} has not rung {sink} within {length:?}; {why}");
        let invariant = bound.invariant(Invariant::OutageRings);
        violations.add(invariant, at, (Some(node), Some(duty.target)), message);
    }
}

/// Returns the most harmful bound that an outage outlasts without a ring, with the time and the node.
fn first_missing_ring(
    truth: &Truth<'_>,
    duty: &Duty<'_>,
    groups: &[Group<'_>],
    notified: &Spans,
) -> Option<(Bound, Time, usize)> {
    let mut rung = Spans::default();
    let mut excused = short_outages(truth, duty.target, notified);
    let mut gaps = Spans::default();

    for (group, member) in memberships(duty, groups) {
        let covered = covered(truth, group, member);
        match (member.is_gap(), member.is_first) {
            (true, _) => gaps = gaps | &covered,
            (false, true) => rung = rung | &covered,
            (false, false) => excused = excused | &covered,
        }
    }

    let missing = duty.senders.iter().flat_map(|sender| {
        let (gaps, awaited) = until_outage(truth, duty, sender, &gaps);
        let excused = awaited | &excused;
        let unrung = notified.clone() - &rung - &gaps;

        Bound::ALL.map(|bound| {
            let overdue = duty.overdue(sender, bound, &excused) & &unrung;
            overdue.first().map(|at| (bound, at, sender.node))
        })
    });

    missing.flatten().min()
}

/// Explains why the key under which the sink has the target at `at` is no ring for it.
fn why(truth: &Truth<'_>, duty: &Duty<'_>, groups: &[Group<'_>], at: Time) -> String {
    let earlier = memberships(duty, groups).filter(|(_, member)| member.from <= at);
    let Some((group, member)) = earlier.max_by_key(|(_, member)| member.from) else {
        return "it has no key".to_owned();
    };

    let is_down = truth.any_shows(duty.target, |status| status.state.is_outage());
    let reason = match () {
        () if member.is_gap() && is_down.contains(at) => "was for a gap",
        () if !member.is_gap() && member.recovered <= at => "was for an earlier outage",
        () if group.may_share(truth, member) => "can no longer be shared",
        () => "was for no related target that may have failed at the same moment",
    };

    format!("the ring at {} {reason}", seconds(group.ring.at))
}

/// The outages and gaps of the duty's target that its sink received, each with its group.
fn memberships<'a>(
    duty: &Duty<'_>,
    groups: &'a [Group<'a>],
) -> impl Iterator<Item = (&'a Group<'a>, &'a Member<'a>)> {
    let of_sink = groups.iter().filter(|group| group.sink == duty.sink);
    let all = of_sink.flat_map(|group| group.members.iter().map(move |member| (group, member)));

    all.filter(|(_, member)| member.target == duty.target)
}

/// Returns the times when the ring of a group stands for one of its members.
fn covered(truth: &Truth<'_>, group: &Group<'_>, member: &Member<'_>) -> Spans {
    // Single passed checks do not divide a gap, whereas any recovery that is shown ends an outage.
    let until = if member.is_gap() {
        member.closed
    } else {
        member.recovered
    };

    if member.is_first {
        return Spans::from_iter([(member.from, until)]);
    }
    if !group.may_share(truth, member) {
        return Spans::default();
    }

    // The message that adds the member may arrive after the sharing has ended.
    let until = group.sharing_ends().min(until);
    let from = member.from.min(until - SECOND / 1_000);

    Spans::from_iter([(from, until)])
}

/// Cuts the outages that follow out of `gaps`, because they need a new key. Also returns the part of the rest
/// that does not count towards the bounds of such an outage.
fn until_outage(
    truth: &Truth<'_>,
    duty: &Duty<'_>,
    sender: &Sender,
    gaps: &Spans,
) -> (Spans, Spans) {
    let record = &truth.record.nodes[sender.node];
    let down = record.shows(duty.target, |status| status.state.is_outage());
    let gaps = gaps.clone() - &down;

    // The bounds include the checks that lead to the verdict. Earlier failures may have looked like a lost path.
    let verdict = truth.longest(duty.target, verdict_time);
    let deciding = Spans::from_iter(down.iter().map(|(from, _)| (from - verdict, from)));
    let starts = Spans::after(gaps.iter().map(|(from, _)| from), SECOND / 1_000);
    let awaited = (gaps.clone() - &(deciding & &sender.seen)) | &starts;

    (gaps, awaited)
}

/// Returns the times that do not count towards the bounds, because a flapping target's alert is still open
/// and its outage may yet be a short one.
fn short_outages(truth: &Truth<'_>, target: usize, notified: &Spans) -> Spans {
    let held = truth.flapping(target) & notified;
    let problems = truth.any_shows(target, |status| {
        status.state.is_outage() || status.state == State::Unchecked || status.is_stale
    });
    let starts = problems.iter().map(|(from, _)| from);
    let starts = starts.filter(|from| held.contains(*from));

    // The bounds include the time to a verdict, which has passed by the time that the outage is shown.
    let verdict = truth.longest(target, verdict_time);

    Spans::after(starts.map(|from| from - verdict), LASTING_OUTAGE)
}
