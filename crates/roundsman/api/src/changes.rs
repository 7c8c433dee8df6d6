//! The change log.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Change, Time};

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct ChangeLog {
    /// Newest first.
    pub items: Vec<LoggedChange>,
    /// The value of 'after' for the next page; null on the last page.
    pub next: Option<String>,
}

/// One write through the API or the web UI, or one load of a config file.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct LoggedChange {
    pub id: String,
    pub at: Time,
    /// The token or user. Empty if a signal, a changed file or a start caused the load of a file.
    pub by: String,
    /// The node that received the write, or loaded the file.
    pub node: String,
    /// A 'start' is logged if the file differs from the node's previous one, but lists no differences.
    #[schemars(extend("enum" = ["api", "reload", "start"]))]
    pub source: String,
    /// The title of the changed target or notice, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub title: Option<String>,
    /// The differences, without secrets. Long values are cut off.
    pub changes: Vec<Change>,
    /// The number of further items or keys that changed.
    pub omitted: usize,
    /// Whether the version before this change can be restored.
    pub restorable: bool,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Restored {
    pub section: String,
    pub name: String,
    /// What could not be restored along with the item.
    pub warnings: Vec<String>,
}
