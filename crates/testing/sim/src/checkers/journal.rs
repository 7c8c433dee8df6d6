//! Checks the incidents that nodes list at the end of a run against the event streams and the sinks.

use std::collections::{BTreeMap, BTreeSet};

use base::{Duration, Time};
use world::EPOCH_MS;

use super::config::calm;
use super::truth::{SECOND, Truth};
use super::{Invariant, Violations, seconds};
use crate::record::{Event, NodeRecord, Response, State, StoredIncident};
use crate::scenario::Action;
use crate::spans::Spans;

/// Each node dates the deletion of a target itself, so their timestamps differ by up to this much.
const DELETION_MS: u64 = 10_000;
/// During a handover, two nodes may declare one outage this far apart. Either may be the incident's start.
const HANDOVER_MS: u64 = 1_000;
/// The most by which two correct clocks differ.
const SKEW: Duration = Duration::from_millis(50);

/// The true time of a timestamp from a correct clock.
fn time(stamp: i64) -> Time {
    Time((stamp - EPOCH_MS.cast_signed()).max(0).unsigned_abs() * 1_000)
}

fn is_outage(event: &Event) -> bool {
    event.to.is_some_and(State::is_outage)
}

fn listed(record: &NodeRecord, target: usize, at: Time) -> &[StoredIncident] {
    let all = record.incidents.at(at).and_then(|all| all.get(&target));
    all.map_or(&[], Vec::as_slice)
}

/// The transitions of each target, each with the node that first published it. An older transition appears
/// again if it replaces an outage on the node that declared it.
fn transitions(truth: &Truth<'_>) -> BTreeMap<usize, Vec<(usize, Event)>> {
    let mut by_target = BTreeMap::<_, Vec<_>>::new();
    for (node, event) in truth.transitions() {
        let of_target = by_target.entry(event.target).or_default();
        if let Some(last) = of_target.last().copied() {
            of_target.extend(replacement(truth, last).filter(|it| it.1.at < event.at));
        }
        of_target.push((node, event));
    }
    for events in by_target.values_mut() {
        events.extend(events.last().and_then(|last| replacement(truth, *last)));
    }
    by_target
}

/// The next event of the node that declared `outage`, if that is no outage and has an earlier timestamp.
fn replacement(truth: &Truth<'_>, (node, outage): (usize, Event)) -> Option<(usize, Event)> {
    let mut events = truth.record.nodes[node].events.iter();
    let next = events.find(|it| it.target == outage.target && it.at > outage.at)?;
    (is_outage(&outage) && !is_outage(next) && next.stamp < outage.stamp).then_some((node, *next))
}

pub(super) fn complete_incidents(truth: &Truth<'_>, violations: &mut Violations) {
    let end = truth.env.end();
    let (calm, spread) = calm(truth);
    let has_read = |&node: &usize| truth.record.nodes[node].incidents.last().is_some();
    let readers = Vec::from_iter(truth.moment(end).running().filter(has_read));
    if calm.held(spread + SECOND * 5).contains(end) {
        agree(truth, &readers, violations);
    }

    let all = transitions(truth);
    let exact = exact(truth);
    let delay = SECOND * 10 + spread;
    let exiting = exiting(truth);

    for &reader in &readers {
        let copies = |(node, _)| (truth.connected(node, reader) & &calm).held(delay);
        let copies = Vec::from_iter(truth.nodes().map(copies));
        let is_kept = |&(node, event): &(usize, Event)| {
            let due = event.at + delay;
            let is_known = !truth.has_forgotten(reader, event.at).contains(end - delay);
            due < end
                && copies[node].meets(due, end)
                && truth.survives(event.at - SECOND)
                && is_known
        };

        for (&target, events) in &all {
            let incidents = listed(&truth.record.nodes[reader], target, end);
            let runs = Vec::from_iter(events.chunk_by(|a, b| is_outage(&a.1) == is_outage(&b.1)));
            let outages = runs.iter().enumerate().filter(|it| is_outage(&it.1[0].1));
            let mut problems = outages.filter_map(|(nth, &outage)| {
                let after = runs.get(nth + 1).copied().unwrap_or_default();
                let from = outage[0].1.at;
                let until = after.first().map_or(end, |it| it.1.at);
                // A transition that is saved just before an exit is not published.
                let before = runs[..nth].last().and_then(|it| it.last());
                let numbers = before.into_iter().chain(outage).chain(after.first());
                let numbers = Vec::from_iter(numbers.map(|it| it.1.number));
                let is_exact = exact.around(from).is_some_and(|it| until + delay < it.1)
                    && numbers.windows(2).all(|it| it[1] <= it[0] + 1)
                    && outage.iter().chain(after.first()).all(is_kept);
                let kept = outage.iter().filter(|it| is_kept(it));
                let after = is_exact.then_some(after);
                let problem = mismatch(incidents, kept.map(|it| &it.1), after, &exiting);
                Some((from, problem?))
            });

            if let Some((at, problem)) = problems.next() {
                let node = truth.node_name(reader);
                let name = truth.name(target);
                let at = seconds(at);
                let message = format!("{node} lists {problem} for the outage of {name} at {at}");
                let about = (Some(reader), Some(target));
                violations.add(Invariant::CompleteIncidents, end, about, message);
            }
        }
    }
}

/// Returns the times when all nodes share one history of each target. At other times, an incident may combine
/// the verdicts of several nodes, so its start and end need not be those in one event stream.
fn exact(truth: &Truth<'_>) -> Spans {
    let apart = truth.any_runs() - &truth.united;
    let busy = truth.during(|it| matches!(it, Action::Starve | Action::SlowDisk));
    let delays = (truth.runs.len() > 1).then(|| busy | &truth.lossy | &truth.broken_links());
    let faults = delays.unwrap_or_default() | &apart | &truth.data_losses() | &truth.wrong_clocks();
    faults.recently(SECOND * 30).complement()
}

/// Returns the times shortly before an exit or the end of the run. A transition from then may be saved, but
/// never published.
fn exiting(truth: &Truth<'_>) -> Spans {
    let exits = truth.nodes().flat_map(|it| &it.1.boots);
    let exits = exits.map(|it| it.until.min(truth.env.end()));
    exits.map(|at| (at - SECOND * 5, at + SKEW)).collect()
}

/// What `incidents` get wrong about the events of one outage. `after` has the events that follow the outage,
/// if its start and end must match.
fn mismatch<'a>(
    incidents: &[StoredIncident],
    outage: impl Iterator<Item = &'a Event> + Clone,
    after: Option<&[(usize, Event)]>,
    exiting: &Spans,
) -> Option<&'static str> {
    let find = |event: &Event| {
        let mut whole = incidents.iter().filter(|it| it.zone.is_none());
        whole.find(|it| it.reasons.contains(&(event.stamp, event.reason)))
    };
    let Some(found) = outage.clone().map(find).collect::<Option<Vec<_>>>() else {
        return Some("no incident with the reason");
    };

    let after = after?;
    let incident = *found.first()?;
    // During a handover, two nodes may make the same transition.
    let ends = after
        .iter()
        .take_while(|it| it.1.number == after[0].1.number);
    let mut ends = ends
        .map(|it| Some(&it.1))
        .chain(after.is_empty().then_some(None));
    let end = incident.ended.map(|it| time(it.0));
    let is_unpublished = end.is_some_and(|at| exiting.contains(at));

    match () {
        () if found.iter().any(|it| *it != incident) => Some("several incidents"),
        () if !outage.take(1).all(|it| starts(incident, it)) => Some("another start"),
        () if !is_unpublished && !ends.any(|last| ends_with(incident, last)) => Some("another end"),
        () => None,
    }
}

fn starts(incident: &StoredIncident, event: &Event) -> bool {
    incident.began.abs_diff(event.stamp) <= HANDOVER_MS
}

/// Whether an incident ends with the event `last`, or is ongoing if there is none.
fn ends_with(incident: &StoredIncident, last: Option<&Event>) -> bool {
    let Some(last) = last else {
        return incident.ended.is_none();
    };
    incident.ended.is_some_and(|(stamp, how)| match last.to {
        None => how == "deleted" && stamp.abs_diff(last.stamp) <= DELETION_MS,
        Some(state) => {
            let expected = match state {
                State::Up => "recovered",
                State::Paused => "paused",
                _ => "unknown",
            };
            // An older status from another node ends the outage when it arrives, not at its own timestamp.
            let is_arrival = last.stamp < incident.began
                && time(stamp).max(last.at).since(time(stamp).min(last.at)) <= SECOND;
            // If several owners check at the same due time, the first recovery may never be published.
            let is_same_check = state == State::Up
                && (time(last.stamp) - SKEW..=time(last.stamp)).contains(&time(stamp));
            how == expected && (stamp == last.stamp || is_same_check || is_arrival)
        }
    })
}

/// Checks that no difference between the incidents of `readers` lasts from the first read to the second.
fn agree(truth: &Truth<'_>, readers: &[usize], violations: &mut Violations) {
    let end = truth.env.end();
    let nodes = &truth.record.nodes;
    let all = readers.iter().filter_map(|&it| nodes[it].incidents.last());
    for target in BTreeSet::from_iter(all.flat_map(BTreeMap::keys).copied()) {
        let differs = |pair: &&[usize]| {
            let differs =
                |at| listed(&nodes[pair[0]], target, at) != listed(&nodes[pair[1]], target, at);
            differs(end) && differs(end - SECOND)
        };

        if let Some(pair) = readers.windows(2).find(differs) {
            let [a, b] = [pair[0], pair[1]].map(|it| truth.node_name(it));
            let message = format!(
                "{a} and {b} list different incidents of {}",
                truth.name(target)
            );
            violations.add(
                Invariant::CompleteIncidents,
                end,
                (None, Some(target)),
                message,
            );
        }
    }
}

pub(super) fn honest_incidents(truth: &Truth<'_>, violations: &mut Violations) {
    let end = truth.env.end();
    let all = transitions(truth);
    let mut received = BTreeMap::<_, Vec<Time>>::new();
    for (request, alert) in truth.alerts() {
        if let Some(target) = truth.target_of(alert.alertname, &alert.name) {
            let key = (target, request.sink, alert.end.is_some());
            received.entry(key).or_default().push(request.at);
        }
    }

    let has_clocks = truth.wrong_clocks().first().is_none();
    for node in truth.moment(end).running() {
        let record = &truth.record.nodes[node];
        for (&target, incidents) in record.incidents.last().into_iter().flatten() {
            let events = all.get(&target).map_or(&[][..], Vec::as_slice);
            let is_up = record
                .status(target, end)
                .is_some_and(|it| it.state == State::Up);

            let mut claimed = BTreeMap::<_, usize>::new();
            let problem = |incident: &StoredIncident| {
                if !has_occurred(truth, target, incident, events) {
                    return Some("an outage that did not occur".to_owned());
                }
                if is_up && incident.ended.is_none() && incident.zone.is_none() {
                    return Some("an ongoing incident, although the target is up".to_owned());
                }
                let is_invented = |&&(stamp, sink, is_recovery): &&(i64, usize, bool)| {
                    let key = (target, sink, is_recovery);
                    let count = claimed.entry(key).or_default();
                    *count += 1;
                    let arrivals = received.get(&key).into_iter().flatten();
                    let is_during =
                        |at: &Time| (time(incident.began) - SKEW..time(stamp) + SKEW).contains(at);
                    arrivals.clone().count() < *count
                        || has_clocks && !arrivals.clone().any(is_during)
                };
                let sink = incident.notifications.iter().find(is_invented)?.1;
                Some(format!(
                    "a notification that {} did not receive",
                    truth.sink_name(sink)
                ))
            };

            if let Some(problem) = incidents.iter().find_map(problem) {
                let message = format!(
                    "for {}, {} lists {problem}",
                    truth.name(target),
                    truth.node_name(node)
                );
                violations.add(
                    Invariant::HonestIncidents,
                    end,
                    (Some(node), Some(target)),
                    message,
                );
            }
        }
    }
}

/// Whether a node has published the start of an incident.
fn has_occurred(
    truth: &Truth<'_>,
    target: usize,
    incident: &StoredIncident,
    events: &[(usize, Event)],
) -> bool {
    let is_start = |(_, it): &(usize, Event)| {
        is_outage(it) && starts(incident, it) && incident.reasons.contains(&(it.stamp, it.reason))
    };
    // The outage of a single zone is no event, so it needs only a failed check from there.
    if let Some(zone) = &incident.zone {
        let mut probes = truth.record.probes[target].iter();
        return probes
            .any(|it| it.response != Response::Good && truth.zone(it.node.into()) == &**zone);
    }
    // With a wrong clock, the timestamp does not tell whether the transition came just before an exit.
    let has_exit = truth
        .nodes()
        .any(|it| it.1.boots.iter().any(|it| it.until < truth.env.end()));
    let is_unpublished = exiting(truth).contains(time(incident.began))
        || has_exit && truth.wrong_clocks().first().is_some();
    events.iter().any(is_start) || is_unpublished && truth.failing(target).first().is_some()
}
