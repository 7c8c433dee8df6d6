//! The JSON representation of a target.

use std::borrow::Cow;

use base::Time;
use config_reader::text::{millis, rfc3339, whole_millis};
use health::{CheckResult, OpenRow, Row};
use serde::Serialize;
use serde::ser::Serializer;
use serde_json::Value;

use super::failure::{code, error_of};
use super::zones::{Zone, locations_json};
use crate::handle::{NodeHandle, found_by};
use crate::telemetry::statistics::Reading;

/// One target, borrowed from the view.
#[derive(Debug, Serialize)]
pub(crate) struct Target<'a> {
    pub(crate) name: &'a str,
    pub(crate) state: &'static str,
    pub(crate) since: String,
    pub(crate) transition: u32,
    pub(crate) reason: Option<String>,
    /// `None` if no live node can check it.
    pub(crate) owner: Option<String>,
    standbys: Vec<String>,
    pub(crate) checked_at: Option<String>,
    pub(crate) age_ms: Option<u64>,
    pub(crate) stale: bool,
    contested: bool,
    votes: Vec<Ballot<'a>>,
    pub(crate) latency_ms: Option<f64>,
    pub(crate) error: Option<String>,
    #[serde(rename = "doubt")]
    pub(crate) inconclusive: Option<&'static str>,
    pub(crate) probe: &'static str,
    pub(crate) interval_ms: u64,
    pub(crate) timeout_ms: u64,
    pub(crate) labels: Labels<'a>,
    pub(crate) group: Option<&'a str>,
    pub(crate) source: &'static str,
    pub(crate) address: Cow<'a, str>,
    pub(crate) shadowed: bool,
    /// Why its alerts are suppressed.
    quiet: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pause: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    from: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    zones: Option<Vec<Zone>>,
}

/// One node's vote in the last decision.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Ballot<'a> {
    node: &'a str,
    /// `null` if the node did not vote.
    passed: Option<bool>,
}

/// The owner and its standbys, or this node if it is standalone.
pub(crate) fn order(handle: &NodeHandle, row: &Row) -> Vec<String> {
    let view = handle.view.load();
    if view.cluster_view().is_none() {
        let is_here = handle.is_checked_here(row);
        return Vec::from_iter(is_here.then(|| handle.identity.name.to_string()));
    }
    view.owners(row.slot).map(ToString::to_string).collect()
}

pub(crate) fn ballots(row: &OpenRow) -> Vec<Ballot<'_>> {
    let votes = row.votes.iter().flat_map(|votes| &votes.votes);
    votes
        .map(|vote| Ballot {
            node: &vote.node,
            passed: vote.passed,
        })
        .collect()
}

/// Labels, written as one object.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Labels<'a>(pub(crate) &'a [(std::sync::Arc<str>, std::sync::Arc<str>)]);

impl Serialize for Labels<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(key, value)| (&**key, &**value)))
    }
}

impl<'a> Target<'a> {
    /// Describes `row` with this node's statistics.
    pub(crate) fn of(handle: &'a NodeHandle, row: &'a OpenRow, now: Time) -> Self {
        Self::read(handle, row, &handle.reading(row), now)
    }

    /// Describes `row` with the given statistics.
    pub(crate) fn read(
        handle: &'a NodeHandle,
        row: &'a OpenRow,
        reading: &Reading,
        now: Time,
    ) -> Self {
        let (definition, status) = (&*row.definition, handle.status(row, now));
        let latency = reading.last.map(|last| last.latency);
        let latency = latency.or_else(|| crate::handle::latency::last_known(handle, row));
        let is_here = handle.is_checked_here(row);
        let nothing = Reading::default();
        let reading = if is_here { reading } else { &nothing };
        let checked_at = handle.checked_at(row, now);
        let mut order = order(handle, row).into_iter();
        Self {
            name: row.name(),
            state: status.state.name(),
            since: rfc3339(status.since),
            transition: status.transition,
            reason: code(status.reason),
            owner: order.next(),
            standbys: order.collect(),
            checked_at: checked_at.map(|at| rfc3339(handle.clock.wall_at(at))),
            age_ms: checked_at.map(|at| whole_millis(now.since(at))),
            stale: handle.is_stale(row, now),
            contested: row.votes.as_ref().is_some_and(|votes| votes.contested),
            votes: ballots(row),
            latency_ms: latency.map(millis),
            error: error_of(row, reading),
            inconclusive: match reading.last.map(|last| last.result) {
                Some(CheckResult::Inconclusive(inconclusive)) => Some(inconclusive.description()),
                _ => None,
            },
            probe: probes::kind_of(definition.probe.tag()),
            interval_ms: whole_millis(definition.interval),
            timeout_ms: whole_millis(definition.timeout),
            labels: Labels(&definition.labels),
            group: definition.group.as_deref(),
            source: match found_by(definition) {
                Some(_) => "discover",
                None => row.source.name(),
            },
            address: probes::safe_address(&definition.probe).into(),
            shadowed: row.shadowed(),
            quiet: super::alerts::quiet(handle, row),
            pause: super::pauses::of_target(&handle.view.load(), row),
            from: definition.from.as_ref().map(locations_json),
            zones: Zone::all(handle, row, now),
        }
    }
}
