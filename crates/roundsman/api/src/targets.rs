//! Targets and their states.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Labels, Pause, State, Suppression, Time, Version};

/// One page of targets by name.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct TargetList {
    pub version: Version,
    pub coverage: Coverage,
    pub items: Vec<Target>,
    /// Pass this as 'cursor' to get the next page; null on the last page.
    pub next: Option<String>,
}

/// How complete and current the response is. Cached for 250 ms, or 50 microseconds per target if that
/// is longer.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Coverage {
    pub targets: usize,
    pub fresh: usize,
    pub stale: usize,
    pub unowned: usize,
    pub members_seen: usize,
    pub members_known: usize,
}

/// One target.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Target {
    /// Unique and permanent; 1 to 200 characters.
    pub name: String,
    /// What the target is shown as. Absent if that is its name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub title: Option<String>,
    #[serde(flatten)]
    pub status: Status,
    /// The number of state changes; 0 before the first.
    pub transition: u32,
    /// The nodes that would take over, in order; empty on a standalone node.
    pub standbys: Vec<String>,
    /// The time of the last conclusive check.
    pub checked_at: Option<Time>,
    /// The owner saw the target fail and was outvoted. Cleared when a check passes on the owner.
    pub contested: bool,
    /// The votes of the owner and other nodes in the last decision; empty if there was no vote.
    pub votes: Vec<Vote>,
    /// Why the last check was inconclusive; null if it was conclusive.
    #[serde(rename = "doubt")]
    pub inconclusive: Option<String>,
    /// The probe type.
    pub probe: String,
    /// The time between checks.
    pub interval_ms: u64,
    /// The timeout of one check.
    pub timeout_ms: u64,
    pub labels: Labels,
    pub group: Option<String>,
    /// The source of the target's definition.
    #[schemars(extend("enum" = ["file", "api", "discover"]))]
    pub source: String,
    /// The probed address, with ${...} unexpanded and credentials hidden.
    pub address: String,
    /// The API defines a target with the same name, which the config file overrides.
    pub shadowed: bool,
    /// Why the target's alerts are currently suppressed.
    pub quiet: Option<Suppression>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pause: Option<Pause>,
    /// The zones that check the target. Absent if any node may.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<Locations>,
    /// The only node that checks the target, if from names one. The field from is then absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from_node: Option<String>,
    /// The target from each zone, sorted by zone. Present only with from.each. The target's latency is
    /// then that of the slowest zone with fresh data, and its owner is the node that combines the zones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zones: Option<Vec<Zone>>,
}

// The fields that a target has in common with its checks from one zone.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Status {
    pub state: State,
    /// When the target entered its current state.
    pub since: Time,
    /// The reason for the state, as a stable code; null when up.
    pub reason: Option<String>,
    /// The error of the last check, or of the last state change if the target is down.
    pub error: Option<String>,
    /// The node that checks the target; null if no live node can.
    pub owner: Option<String>,
    /// The age of the last conclusive check.
    pub age_ms: Option<u64>,
    /// The last check is older than two intervals, a timeout and 5 s, plus the time between its owner's
    /// reports in a cluster. A stale target that was up has the state unknown and the reason unchecked.
    pub stale: bool,
    /// How long the last check took; the last known value if the owner does not respond.
    pub latency_ms: Option<f64>,
}

/// A target from one zone.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Zone {
    /// Empty in a cluster where no node has a zone.
    pub zone: String,
    #[serde(flatten)]
    pub status: Status,
    /// The details of the reason.
    pub detail: Option<String>,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Vote {
    pub node: String,
    /// null if the node did not vote.
    pub passed: Option<bool>,
}

/// 'from' as in the config file.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(untagged)]
pub enum Locations {
    Only(Vec<String>),
    Each {
        each: Each,
        #[schemars(extend("enum" = ["any", "majority", "all"]))]
        down_if: String,
    },
}

#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Each {
    All,
    #[serde(untagged)]
    Named(Vec<String>),
}

/// A write that is on disk.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Written {
    pub version: Version,
    pub target: Option<Target>,
    /// The sinks, maintenance windows, silences, pauses and status pages that the target has lost or gained.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The heartbeat was accepted.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
#[schemars(rename = "Heard")]
pub struct HeartbeatAccepted {
    #[schemars(extend("enum" = ["heard"]))]
    pub status: String,
    /// The parts of the request that were not understood.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}
