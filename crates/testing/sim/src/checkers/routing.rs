//! Checks that alerts go only to the sinks that match them, and that nodes show their silences and sinks.

use base::Time;

use super::alerts::LIMIT;
use super::truth::{SECOND, Truth, stale_age};
use super::{Invariant, Violations};
use crate::record::{Alert, Notification};
use crate::scenario::{Action, Subject};
use crate::spans::Spans;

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
        .filter(|&node| is_steady && truth.is_eligible(edition, node));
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
        let name = truth.node_name(node);
        let about = (Some(node), None);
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
