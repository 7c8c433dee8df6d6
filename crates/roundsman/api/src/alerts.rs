//! Sinks, silences and acknowledgements. Silences have Alertmanager's format.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Time;

/// The alerting status.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Alerts {
    pub sinks: Vec<Sink>,
    /// Active and upcoming maintenance windows.
    pub windows: Vec<Suppression>,
    pub silences: Silences,
}

/// A notification destination.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Sink {
    pub name: String,
    /// The node that sends notifications to the sink.
    pub sender: Option<String>,
    pub failing_since: Option<Time>,
    /// Why no node can reach the sink.
    pub failure: Option<String>,
    /// The target and latest error of a pending message that the sink does not accept.
    pub rejected: Option<String>,
    /// When the sink's hours begin. Present only while it is outside them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub closed_until: Option<Time>,
}

/// A silence, acknowledgement, maintenance window or failed dependency that suppresses alerts.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
#[schemars(rename = "Quiet")]
pub struct Suppression {
    pub id: String,
    #[schemars(extend("enum" = ["silence", "acknowledgement", "window", "dependency", "next_run"]))]
    pub kind: String,
    pub from: Time,
    /// null if the end is unknown.
    pub until: Option<Time>,
    /// For a window, empty unless the caller has credentials.
    pub by: String,
    pub why: String,
    /// A readable description, in the window's time zone.
    pub text: String,
}

/// A condition on a label. The labels target, group and alertname always exist.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Matcher {
    pub name: String,
    pub value: String,
    #[serde(default)]
    pub is_regex: bool,
    #[serde(default = "yes")]
    pub is_equal: bool,
}

const fn yes() -> bool {
    true
}

impl Matcher {
    /// A matcher for an exact value.
    #[must_use]
    pub fn equal(name: &str, value: &str) -> Self {
        Self::from(&model::alerting::Matcher::equal(name, value))
    }
}

impl From<&model::alerting::Matcher> for Matcher {
    fn from(it: &model::alerting::Matcher) -> Self {
        Self {
            name: it.name.to_string(),
            value: it.value.to_string(),
            is_regex: it.is_regex,
            is_equal: it.is_equal,
        }
    }
}

impl From<Matcher> for model::alerting::Matcher {
    fn from(it: Matcher) -> Self {
        Self {
            name: it.name.into(),
            value: it.value.into(),
            is_regex: it.is_regex,
            is_equal: it.is_equal,
        }
    }
}

/// A new silence or, with an id, the replacement for an existing one.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PostedSilence {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    pub matchers: Vec<Matcher>,
    pub starts_at: Time,
    pub ends_at: Time,
    /// The author. With a named token, the node records NAME or NAME (GIVEN TEXT).
    #[serde(default)]
    pub created_by: String,
    #[serde(default)]
    pub comment: String,
}

/// A silence in Alertmanager's format.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
#[serde(rename_all = "camelCase")]
pub struct Silence {
    pub id: String,
    pub status: SilenceStatus,
    pub matchers: Vec<Matcher>,
    pub starts_at: Time,
    pub ends_at: Time,
    pub updated_at: Time,
    /// The author. With a named token, the node records NAME or NAME (GIVEN TEXT).
    pub created_by: String,
    pub comment: String,
}

/// Whether the silence is pending, active or expired.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct SilenceStatus {
    #[schemars(extend("enum" = ["active", "pending", "expired"]))]
    pub state: String,
}

/// Silences, including those that expired in the last few days.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
pub struct Silences(pub Vec<Silence>);

/// The id of a silence.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct SilenceId {
    #[serde(rename = "silenceID")]
    pub id: String,
    /// The number of targets that the silence currently matches.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub targets: Option<usize>,
}

/// The author of an acknowledgement and the reason for it.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
#[schemars(rename = "InHand")]
pub struct Acknowledgement {
    pub by: String,
    pub why: String,
}

/// The alerts to acknowledge. Either names or key is required.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct AcknowledgementRequest {
    /// Targets, nodes or zones.
    pub names: Vec<String>,
    /// Also acknowledge everything that was notified together with them.
    pub together: bool,
    /// The key of a notification.
    pub key: Option<String>,
    pub by: String,
    pub why: String,
}

/// The result of an acknowledgement.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Acknowledged {
    /// The alerts that this request has acknowledged.
    pub items: Vec<OpenAlert>,
    /// The number of selected alerts that were left as they are.
    pub already_acknowledged: usize,
    /// The given names that have no open alert.
    pub without_alert: Vec<String>,
    /// Up to 1000 unacknowledged alerts that were notified together with the named ones.
    pub rest_of_group: Vec<OpenAlert>,
    /// More than 1000 alerts were selected. Repeat the request for the others.
    pub more: bool,
}

/// An alert whose incident has not ended.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct OpenAlert {
    /// The name of the target, node or zone.
    pub name: String,
    /// outage, gap, node, zone, or the kind of a warning.
    pub kind: String,
    /// A readable description.
    pub text: String,
    /// The dependency or zone with whose recovery the acknowledgement ends.
    pub depends_on: Option<String>,
}
