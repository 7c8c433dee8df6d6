//! The config in effect, its reloads, and comparisons with it.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::ValidationError;

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct ConfigItems {
    pub items: Vec<ConfigItem>,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct ConfigItem {
    /// alerts, maintenance or discover.
    pub section: String,
    pub name: String,
    /// The live nodes that can use the item.
    pub nodes: Vec<String>,
    /// Why this node cannot use it.
    pub error: Option<String>,
}

/// The changes made by a reload.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Reloaded {
    pub added: Vec<String>,
    pub changed: Vec<String>,
    pub removed: Vec<String>,
    pub unchanged: usize,
    /// The warnings that `roundsman validate` prints for the file.
    pub warnings: Vec<String>,
    pub sections: Vec<SectionChanges>,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct SectionChanges {
    /// alerts, maintenance or discover.
    pub section: String,
    pub added: Vec<String>,
    pub changed: Vec<String>,
    pub removed: Vec<String>,
    /// Items in which the cluster still differs from this node's file.
    pub differing: Vec<String>,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct DiffRequest {
    /// The config file, or the files of a config directory with 'defaults' first.
    pub files: Vec<ConfigFile>,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ConfigFile {
    pub name: String,
    pub text: String,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct ConfigDiff {
    /// The node that made the comparison.
    pub node: String,
    /// The reasons why a reload on this node would fail.
    pub errors: Vec<ValidationError>,
    pub changes: Vec<Change>,
    /// The number of unchanged targets.
    pub unchanged: usize,
    /// The keys that take effect only after a restart.
    pub restart: Vec<String>,
    pub notes: Vec<String>,
    /// The sinks, maintenance windows, silences, pauses and status pages that would lose or gain existing targets.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The node's values of the variables in the names, labels and schedules of targets.
    pub variables: BTreeMap<String, String>,
    /// Such variables whose values the node does not reveal. The comparison uses stand-ins for them.
    pub unknown_variables: BTreeSet<String>,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Change {
    pub section: String,
    /// The target or item. Absent for sections that are not lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    #[schemars(extend("enum" = ["added", "changed", "removed"]))]
    pub change: String,
    pub keys: Vec<KeyChange>,
    /// The current state of the target with this name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<String>,
    /// Whether the result of a single check of the target can change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub affects_check: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("enum" = ["overrides_api", "overrides_discovered", "restores_api"]))]
    pub collision: Option<String>,
}

/// A key with a different value.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct KeyChange {
    /// The path of the key, such as `http.expect.status`.
    pub key: String,
    /// The current value; null if the key is not set.
    pub old: Value,
    /// The new value. It equals the current one if only a hidden part differs.
    pub new: Value,
}

/// Begins a line in the first comment of an export. The CLI repeats these lines, so the text is a format.
pub const EXPORT_OMITTED: &str = "Not exported: ";
/// Like [`EXPORT_OMITTED`].
pub const EXPORT_WARNING: &str = "Warning: ";
