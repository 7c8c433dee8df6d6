//! The node and its cluster, and the errors of any request.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Version;

/// Counts by state and by group.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Summary {
    pub version: Version,
    pub counts: Counts,
    pub stale: usize,
    /// Failing targets for which too few members respond to confirm the outage. They are counted as
    /// unknown.
    pub unconfirmed: usize,
    pub groups: Vec<Group>,
    /// The node that served the request.
    pub node: String,
    pub lag: Lag,
}

/// How many targets are in each state.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Counts {
    pub up: usize,
    pub down: usize,
    pub unknown: usize,
    pub paused: usize,
    pub total: usize,
}

/// One group. Targets without a group come last, with the name null.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Group {
    pub group: Option<String>,
    pub counts: Counts,
    pub stale: usize,
}

/// The delay of check starts since the process started. A percentile is the upper bound of its bucket.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Lag {
    pub checks: u64,
    pub p50_ms: Option<f64>,
    pub p99_ms: Option<f64>,
}

/// The cluster members.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct Members {
    pub items: Vec<Member>,
    /// False if `cluster.join` names other nodes and this node has no live peer.
    #[schemars(with = "bool")]
    pub joined: Option<bool>,
    #[serde(default)]
    pub join_failures: Vec<JoinFailure>,
}

/// One node.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Member {
    pub name: String,
    pub address: String,
    #[schemars(extend("enum" = ["alive", "suspect", "dead", "left"]))]
    pub state: String,
    pub incarnation: u64,
    pub zone: String,
    pub weight: u32,
    /// The number of targets that the node checks.
    pub owned: usize,
    /// The per-zone checks that the node runs for targets with from.each. They are not included in owned.
    pub zone_checks: usize,
    /// The node is handing over its targets or has not caught up yet.
    pub draining: bool,
    /// The program version on a standalone node; the wire version in a cluster.
    pub version: String,
    /// Whether the targets in the node's config file are in effect; null if the file defines none or
    /// the status is unknown.
    pub file_in_effect: Option<bool>,
    /// The link from the responding node; null for that node itself, for a member that is not live, and
    /// while no route is known.
    pub link: Option<Link>,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Link {
    #[schemars(extend("enum" = ["udp", "tcp", "relay"]))]
    pub transport: String,
    /// The node that relays.
    pub via: Option<String>,
    /// The round-trip time; null until it is measured.
    pub rtt_ms: Option<f64>,
}

/// An address from `cluster.join` that does not lead to a member.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct JoinFailure {
    /// The resolved address, or the name that does not resolve.
    pub address: String,
    #[schemars(extend("enum" = ["unresolved", "refused", "timeout", "unreachable", "protocol", "rejected", "no_response"]))]
    pub cause: String,
    pub message: String,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Accepted {
    pub status: String,
}

/// An error (RFC 9457).
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Problem {
    pub r#type: String,
    pub title: String,
    pub status: u16,
    pub detail: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub errors: Vec<ValidationError>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missing: Option<Missing>,
}

/// One validation error in a request body or config file.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
#[schemars(rename = "Mistake")]
pub struct ValidationError {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    pub line: Option<u32>,
    pub column: Option<u32>,
    pub message: String,
}

/// The requested version and this node's progress towards it.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Missing {
    pub version: String,
    /// The last write of the same origin that this node has applied.
    pub seen: Option<u64>,
    pub members_seen: usize,
    pub members_known: usize,
}
