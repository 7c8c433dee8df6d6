//! The import of many items at once, and the push URLs of imported monitors.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ItemSettings;

#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ImportRequest {
    pub items: Vec<ImportItem>,
    /// Only report what would happen.
    #[serde(default)]
    pub dry_run: bool,
}

#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ImportItem {
    /// The item's section in a config file.
    #[schemars(extend("enum" = ["targets", "alerts", "maintenance", "status_page", "status_pages"]))]
    pub section: String,
    /// Empty or absent for 'status_page'.
    #[serde(default)]
    pub name: String,
    pub settings: ItemSettings,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct ImportResult {
    /// In the order of the request.
    pub items: Vec<ImportOutcome>,
    /// How the result differs from the request, and what the templates of added sinks may not send as intended.
    pub warnings: Vec<ImportWarning>,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct ImportWarning {
    /// The difference and its remedy.
    pub text: String,
    /// The names of the affected targets, if it is about targets.
    pub targets: Vec<String>,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct ImportOutcome {
    pub section: String,
    pub name: String,
    /// The kind of the item, and the address of a target without its secrets.
    pub description: String,
    /// An item that exists is left as it is. In a dry run, 'added' means that the item would be added.
    #[schemars(extend("enum" = ["added", "exists", "failed"]))]
    pub outcome: String,
    /// Why the item failed.
    pub error: Option<String>,
    /// The item's name on the node, if that differs from 'name'.
    pub saved_as: Option<String>,
    /// Why the node does not have the item as requested, although the outcome is 'exists'.
    pub skipped: Option<String>,
}

impl ImportOutcome {
    pub const ADDED: &str = "added";
    pub const EXISTS: &str = "exists";
    pub const FAILED: &str = "failed";
}

/// The response that Uptime Kuma gives to a heartbeat.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct KumaResponse {
    pub ok: bool,
    /// Why the heartbeat was refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub msg: Option<String>,
}
