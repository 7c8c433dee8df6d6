//! Uptime and response times.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Phases, Time};

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Uptime {
    pub target: String,
    /// What the target is shown as. Absent if that is its name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub title: Option<String>,
    /// The requested window.
    pub over: String,
    #[serde(flatten)]
    pub figures: UptimePeriod,
    /// Time that was paused, in maintenance, excluded, unowned or inconclusive. It counts as neither up
    /// nor down.
    pub unseen_ms: u64,
    /// 1 if every check passed within warn.latency (default: 500 ms). A check that took up to four times
    /// as long counts half.
    pub apdex: Option<f64>,
    /// Data of this window is missing: the target went unchecked, or this node may lack records.
    pub partial: bool,
    /// The observed share of the time in which results were expected, as in reports. Truncated. Null without
    /// data, and if this node may lack records.
    pub observed_percent: Option<f64>,
    /// Present if the figures are those of one zone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// The figures of each zone. Present only with from.each. The target's latency and apdex then use
    /// the slowest zone of each period.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zones: Option<Vec<Self>>,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct UptimePeriod {
    /// The start of the first period. Periods are five minutes for windows up to an hour, hours up to a
    /// week, days up to 92 days, and weeks up to a year.
    pub from: Time,
    pub until: Time,
    /// The time up, as a percentage of the time up and down. Truncated, so that it is 100 only without
    /// any outage. Null without data.
    pub uptime_percent: Option<f64>,
    pub up_ms: u64,
    /// The time from each change to down until the recovery, consistent with the events.
    pub down_ms: u64,
    pub latency_ms: Latencies,
    /// Present for windows of up to 7 days and for periods of an hour, if that check is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slowest: Option<SlowestCheck>,
}

/// The slowest check that passed while the target was up. Each hour keeps its own for a week.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct SlowestCheck {
    /// When its result arrived, to the second.
    pub at: Time,
    /// How long it took, accurate to 0.5 %. The period's latency_ms.max is the same time, accurate to 3 %.
    pub latency_ms: f64,
    /// Each phase is accurate to 3 % of the total, so a very short one may be 0. Absent if the probe does
    /// not measure phases.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub phases_ms: Option<Phases>,
}

/// Response times while the target was up, accurate to 3 % (slightly less over many periods). Null
/// without data.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Latencies {
    pub p50: Option<f64>,
    pub p95: Option<f64>,
    pub p99: Option<f64>,
    pub max: Option<f64>,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct UptimeOfOne {
    #[serde(flatten)]
    pub uptime: Uptime,
    /// Oldest first. Periods without data are omitted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub periods: Option<Vec<UptimePeriod>>,
    /// Nodes that did not respond in time.
    pub silent: Vec<String>,
}

#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[schemars(rename = "UptimeList")]
pub struct UptimeList<T = Uptime> {
    pub items: Vec<T>,
    /// The cursor of the next page.
    pub next: Option<String>,
    /// Some item is partial.
    #[serde(default)]
    pub partial: bool,
    /// Nodes that did not respond in time.
    #[serde(default)]
    pub silent: Vec<String>,
}
