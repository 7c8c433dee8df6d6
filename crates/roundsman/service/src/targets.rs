//! Describes a target for the API.

pub mod alerts;
pub mod containers;
pub mod detail;
pub mod failure;
pub mod filter;
pub mod inventory;
pub mod nearest;
pub mod pauses;
pub mod routes;
pub mod routing;
pub mod search;
pub mod survey;
pub mod version;
pub mod wording;
pub mod zones;

use agent::handle::{NodeHandle, found_by, latency};
use agent::telemetry::statistics::Reading;
use api::{Status, Target, Vote};
use base::Time;
use health::text::{millis, whole_millis};
use health::{Audience, CheckResult, OpenRow, Row, View};

use crate::format::{labels, time};
use crate::published::readable::Labels;
use failure::{code, error_of};

/// The owner and its standbys, or this node if it is standalone.
pub fn order(handle: &NodeHandle, row: &Row) -> Vec<String> {
    let view = handle.view();
    if view.cluster_view().is_none() {
        let is_here = handle.is_checked_here(row);
        return Vec::from_iter(is_here.then(|| handle.identity().name.to_string()));
    }
    view.owners(row.slot).map(ToString::to_string).collect()
}

fn votes(row: &OpenRow) -> Vec<Vote> {
    let votes = row.votes.iter().flat_map(|votes| &votes.votes);
    Vec::from_iter(votes.map(|vote| Vote {
        node: vote.node.to_string(),
        passed: vote.passed,
    }))
}

/// Describes `row` with this node's statistics.
pub fn of(handle: &NodeHandle, row: &OpenRow, now: Time, audience: Audience) -> Target {
    with_reading(handle, row, &handle.reading(row), now, audience)
}

/// Describes `row` with the given statistics.
pub fn with_reading(
    handle: &NodeHandle,
    row: &OpenRow,
    reading: &Reading,
    now: Time,
    audience: Audience,
) -> Target {
    let definition = &*row.definition;
    let status = handle.status(row, now);
    let latency = reading.last.map(|last| last.latency);
    let latency = latency.or_else(|| latency::last_known(handle, row));
    let is_here = handle.is_checked_here(row);
    let nothing = Reading::default();
    let reading = if is_here { reading } else { &nothing };
    let checked_at = handle.checked_at(row, now);
    let mut order = order(handle, row).into_iter();

    Target {
        name: row.name().into(),
        title: row.own_title().map(String::from),
        status: Status {
            state: status.state.name().into(),
            since: time(status.since),
            reason: code(status.reason),
            error: error_of(row, reading, audience),
            owner: order.next(),
            age_ms: checked_at.map(|at| whole_millis(now.since(at))),
            stale: handle.is_stale(row, now),
            latency_ms: latency.map(millis),
        },
        transition: status.transition,
        standbys: order.collect(),
        checked_at: checked_at.map(|at| time(handle.clock().wall_at(at))),
        contested: row.votes.as_ref().is_some_and(|votes| votes.contested),
        votes: votes(row),
        inconclusive: match reading.last.map(|last| last.result) {
            Some(CheckResult::Inconclusive(reason)) => Some(reason.description().into()),
            _ => None,
        },
        probe: probes::kind_of(definition.probe.tag()).into(),
        interval_ms: whole_millis(definition.interval),
        timeout_ms: whole_millis(definition.timeout),
        labels: labels(&Labels::of(handle, audience).apply(definition).labels),
        group: definition.group.as_deref().map(String::from),
        source: found_by(definition)
            .map_or(row.source.name(), |_| "discover")
            .into(),
        address: probes::safe_address(&definition.probe),
        shadowed: row.shadowed(),
        quiet: alerts::quiet(handle, row, audience),
        pause: pauses::of_target(&handle.view(), row, Labels::of(handle, audience)),
        from: definition
            .from
            .as_ref()
            .filter(|it| it.node().is_none())
            .map(zones::locations),
        from_node: definition.node().map(str::to_owned),
        zones: zones::all(handle, row, now, audience),
    }
}

/// The `title` field of the target `name` in a response.
pub(crate) fn field(view: &View, name: &str) -> Option<String> {
    view.get(name)?.own_title().map(String::from)
}
