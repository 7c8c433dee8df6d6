//! Pauses that operators set.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Labels, Time};

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Pauses {
    pub items: Vec<Pause>,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Pause {
    pub target: Option<String>,
    /// What the target is shown as. Absent if that is its name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub title: Option<String>,
    pub labels: Option<Labels>,
    /// Matching targets that were resumed by name.
    pub except: Vec<String>,
    pub since: Time,
    pub until: Option<Time>,
    pub by: String,
    pub comment: String,
}

/// Either targets or labels.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Selection {
    pub targets: BTreeSet<String>,
    pub labels: Labels,
}

/// Selects either targets or labels.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
#[serde(deny_unknown_fields)]
pub struct PauseRequest {
    pub targets: BTreeSet<String>,
    pub labels: Labels,
    /// Such as 2h. Without it, the pause does not expire.
    pub duration: Option<String>,
    pub by: Option<String>,
    pub comment: Option<String>,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct PauseResult {
    pub version: String,
    /// The number of selected targets.
    pub targets: usize,
    /// After pausing: when the pause expires, or null.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<Option<Time>>,
    /// After resuming: why selected targets remain paused, for at most 100.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub still_paused: Option<Vec<String>>,
}
