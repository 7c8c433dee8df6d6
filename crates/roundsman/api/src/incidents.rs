//! Stored incidents: outages, gaps, lost nodes and zones, and uplink losses.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Time;

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Incidents {
    /// Newest first.
    pub items: Vec<Incident>,
    /// The value of 'after' for the next page; null on the last page.
    pub next: Option<String>,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Incident {
    /// Identifies the incident when its note or exclusion is set. Opaque.
    pub id: String,
    /// outage, gap (the target could not be checked), node (a lost node), zone (a lost zone) or uplink (a node
    /// lost a network path).
    pub kind: String,
    /// The name of the target; for the kinds node, uplink and zone, that of the node or zone.
    pub target: String,
    /// What the target is shown as. Absent if that is its name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub title: Option<String>,
    /// Set if this describes only the checks from one zone.
    pub zone: Option<String>,
    pub began_at: Time,
    /// null while the incident lasts.
    pub ended_at: Option<Time>,
    /// recovered, paused, deleted, unknown, or down if a gap ended with an outage; null while the incident lasts.
    pub ending: Option<String>,
    /// Up to now, while the incident lasts.
    pub duration_ms: u64,
    /// The stable code of the first cause; unchecked for a gap, and unreachable for a node, zone or uplink.
    pub reason: String,
    /// The first cause, in full; for an uplink, the name of the path.
    pub error: String,
    /// The start of the first failing response, with its secrets redacted; null if the request has no token.
    pub excerpt: Option<String>,
    /// The first cause and each later change of it.
    pub observations: Vec<IncidentObservation>,
    /// For a target with from.each, the zones whose checks failed.
    pub zones: Vec<Self>,
    pub notifications: Vec<IncidentNotification>,
    pub acknowledgements: Vec<IncidentAcknowledgement>,
    /// The internal note; null if there is none, or if the request has no token.
    pub note: Option<IncidentNote>,
    /// Why the outage does not count towards uptime; null if it counts, or if the request has no token.
    pub exclusion: Option<IncidentExclusion>,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct IncidentExclusion {
    pub reason: String,
    pub by: String,
    pub at: Time,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct IncidentExclusionDraft {
    /// One line. Reports print it, including those of status pages.
    #[schemars(length(min = 1, max = 200))]
    pub reason: String,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct IncidentNote {
    pub text: String,
    pub by: String,
    pub at: Time,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct IncidentNoteDraft {
    /// At most 2,000 characters. An empty text removes the note.
    pub text: String,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct IncidentObservation {
    pub at: Time,
    pub reason: String,
    pub error: String,
    /// The node that checked the target, or observed the incident.
    pub node: Option<String>,
    pub votes: Vec<IncidentVote>,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct IncidentVote {
    pub node: String,
    /// The node's current zone, if it has one.
    pub zone: Option<String>,
    /// null if the node did not vote.
    pub passed: Option<bool>,
    /// Why the node's check failed.
    pub error: Option<String>,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct IncidentNotification {
    /// When the sink accepted the notification.
    pub at: Time,
    pub sink: String,
    /// Whether it reported the end of the incident.
    pub recovery: bool,
    /// Shared by the incidents that this sink received as one group. Absent if that was not recorded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct IncidentAcknowledgement {
    pub at: Time,
    pub by: String,
    pub comment: String,
}
