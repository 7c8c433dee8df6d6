//! Checks the event streams and state histories: no transition is invented, and none is lost.

use std::collections::BTreeMap;

use base::{Duration, Time};

use super::truth::{SECOND, Truth};
use super::{Invariant, Violations, seconds};
use crate::record::{Exit, Response, State};
use crate::scenario::{Action, Target};
use crate::spans::Spans;

/// The time from the result that decides a transition until a standalone node must show it.
const SHOWN_WITHIN: Duration = Duration::from_millis(250);

pub(super) fn no_invented_transition(truth: &Truth<'_>, violations: &mut Violations) {
    let losses = truth.data_losses();
    let resets = |target| truth.edits_of(target) | &truth.spans(Action::Pause, target) | &losses;
    let transitions = truth.transitions().into_iter();
    for (node, event) in transitions.filter(|it| it.1.to == Some(State::New)) {
        // A job whose heartbeat is overdue must not stay up, so such a job may return to the state `New`.
        let job = truth.env.original(event.target);
        // During a partition, the job's heartbeat may have gone to a node that this node cannot reach.
        // A maintenance window excuses the runs that were due in it.
        let apart =
            truth.united.complement() | &truth.broken_links() | &truth.windows(event.target);
        let apart = apart.recently(job.every + Target::GRACE);
        let reported = || {
            if job.is_job() {
                truth.has_reported(event.target, job) - &apart
            } else {
                Spans::since(Time::ZERO)
            }
        };

        if !resets(event.target).meets(Time::ZERO, event.at)
            && reported().contains(event.at + SECOND)
            && reported().contains(event.at - SECOND)
        {
            let message = format!(
                "{} lost its state on {}",
                truth.name(event.target),
                truth.node_name(node)
            );
            let about = (Some(node), Some(event.target));
            violations.add(Invariant::NoInventedTransition, event.at, about, message);
        }
    }

    if let [node] = &truth.record.nodes[..] {
        // Check that a standalone node follows `fall` and `rise`. Skip the times around crashes, which may
        // lose an unsaved streak, and around other faults, which make results inconclusive.
        let crashes = node
            .boots
            .iter()
            .filter(|it| it.exit != Exit::Stopped)
            .map(|it| it.until);
        let faults = truth.during(|it| {
            (it.is_infrastructure_fault() && it != Action::Stop) || it == Action::Pause
        });
        let faults = Spans::after(crashes, SECOND) | &faults;
        for (target, edition) in truth.editions().filter(|it| !it.1.is_job()) {
            let unsure = (resets(target) | &faults).recently(SECOND * 3) | &truth.looks_reset();
            follows_thresholds(truth, (target, edition), &unsure, violations);
        }
    }
}

/// Checks that a standalone node marks a target down after `fall` failures in a row, and up after `rise`
/// passes in a row.
fn follows_thresholds(
    truth: &Truth<'_>,
    (target, edition): (usize, &Target),
    unsure: &Spans,
    violations: &mut Violations,
) {
    let node = &truth.record.nodes[0];
    let is_only_edition = truth.env.editions(target).count() == 1;
    let end = |probe: &crate::Probe| probe.at + Duration::from_millis(u64::from(probe.took_ms) + 1);
    // A probe that a restart interrupted has no result.
    let has_result = |it: &&crate::Probe| {
        node.boot(it.at)
            .is_some_and(|boot| boot.until > end(it) + SHOWN_WITHIN)
    };

    let probes = truth.record.probes[target].iter();
    let probes = Vec::from_iter(probes.filter(|it| !it.is_vote).copied());

    for (count, response, state) in [
        (edition.fall, Response::Bad, State::Down),
        (edition.rise, Response::Good, State::Up),
    ] {
        let streaks = probes.windows(count.into()).filter(|streak| {
            let first = &streak[0];
            let last = &streak[streak.len() - 1];
            is_only_edition
                && streak
                    .iter()
                    .all(|it| it.response == response && has_result(&it))
                && !unsure.meets(first.at, end(last) + SHOWN_WITHIN)
        });

        let shown = node.shows(target, |it| it.state == state);
        let mut due = streaks.map(|streak| end(&streak[streak.len() - 1]));
        // The simulator first polls the API a second after a node starts.
        let is_polled = |at: &Time| node.status(target, *at).is_some();
        if let Some(at) =
            due.find(|at| is_polled(at) && !shown.meets(*at - SECOND, *at + SHOWN_WITHIN))
        {
            let message = format!(
                "{} is not {state:?} after {count} such results in a row",
                truth.name(target)
            );
            let about = (Some(0), Some(target));
            violations.add(Invariant::TimelyState, at + SHOWN_WITHIN, about, message);
        }
    }
}

pub(super) fn complete_history(truth: &Truth<'_>, violations: &mut Violations) {
    let losses = truth.data_losses().recently(SECOND * 3);
    let until = losses.first().unwrap_or(truth.env.end());

    if let [node] = &truth.record.nodes[..] {
        let mut violate = |at, target, message| {
            violations.add(Invariant::CompleteHistory, at, (Some(0), target), message)
        };
        let mut last: BTreeMap<usize, (u32, Time)> = BTreeMap::new();
        for event in node.events.iter().take_while(|it| it.at < until) {
            let (number, then) = last
                .insert(event.target, (event.number, event.at))
                .unwrap_or_default();
            // A restart may skip transition numbers, because a transition that was saved just before the exit
            // is never published.
            let is_restarted = node.boot(then) != node.boot(event.at);
            let is_next = event.number == number + 1 || is_restarted && event.number > number;
            if !is_next && !truth.removals_of(event.target).meets(Time::ZERO, event.at) {
                let name = truth.name(event.target);
                let next = event.number;
                let then = seconds(then);
                let message =
                    format!("transition {next} of {name} follows transition {number} of {then}");
                violate(event.at, Some(event.target), message);
            }
        }

        // Skip each process that exited before it restored its event stream. Its `cursor` is `(0, 0)`.
        let boots = Vec::from_iter(node.boots.iter().filter(|it| it.cursor != (0, 0)));
        for pair in boots.windows(2).filter(|it| it[1].from < until) {
            let sent = node
                .events
                .iter()
                .take_while(|it| it.at <= pair[0].until)
                .last();
            if sent.is_some_and(|it| {
                pair[1].cursor.0 != pair[0].cursor.0 || pair[1].cursor.1 < it.position
            }) {
                let message = "the event stream does not resume after a restart".to_owned();
                violate(pair[1].from, None, message);
            }
        }
    }

    if losses.first().is_none() {
        outages_are_merged(truth, violations);
    }
}

/// Checks that every node's history includes the outage of a target that only one node can check.
fn outages_are_merged(truth: &Truth<'_>, violations: &mut Violations) {
    let end = truth.env.end();
    let transitions = truth.transitions();
    for (target, edition) in truth
        .editions()
        .filter(|_| truth.whole.held(SECOND * 30).contains(end))
    {
        let checkers: Vec<usize> = truth
            .members(end)
            .filter(|&node| edition.from.selects(truth.zone(node)))
            .collect();
        let own = || {
            transitions.iter().filter(|(node, it)| {
                checkers.contains(node) && it.target == target && it.to != Some(State::Unchecked)
            })
        };
        let outage = own().find(|it| it.1.to == Some(State::Down) && it.1.at + SECOND * 30 < end);
        if truth.edits_of(target).first().is_some() {
            continue;
        }

        // A status keeps only its last eight transitions, so skip a target that has had more.
        if checkers.len() != 1 || edition.each.is_some() || outage.is_none() || own().count() > 8 {
            continue;
        }

        let lacks = |it: &&crate::NodeRecord| {
            it.transitions
                .get(&target)
                .is_some_and(|it| !it.contains(&State::Down))
        };
        if let Some((node, _)) = truth.nodes().find(|it| lacks(&it.1)) {
            let message = format!(
                "the outage of {} is missing from its history on {}",
                truth.name(target),
                truth.node_name(node)
            );
            let about = (Some(node), Some(target));
            violations.add(Invariant::CompleteHistory, end, about, message);
        }
    }
}
