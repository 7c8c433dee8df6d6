//! Sinks, maintenance windows and status page settings, from config files and from the API.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::Time;

/// The keys of the item in the config file. 'name' is optional. Variables and files are not allowed.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
pub struct ItemSettings(pub Map<String, Value>);

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Items {
    pub items: Vec<Item>,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Item {
    pub name: String,
    /// An item from a config file is read-only, and overrides one of the same name from the API, unless a
    /// `ROUNDSMAN_SECRET_*` variable in it is not set.
    #[schemars(extend("enum" = ["file", "api"]))]
    pub source: String,
    /// The keys of the item in the config file, with *** in place of values that may be secrets. Without a
    /// token, a sink has only the key of its kind.
    pub settings: Map<String, Value>,
    /// null for an item from a config file.
    pub updated_at: Option<Time>,
    /// The name of the author's token; null for an item from a config file, or if the request has no token.
    pub updated_by: Option<String>,
    /// Why this node cannot use the item.
    pub error: Option<String>,
    /// Only in the response to a write: what may not work as intended, although the item is saved.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The result of a test of an unsaved sink.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct SinkTested {
    pub status: String,
    /// What the sink's templates may not send as intended.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Settings {
    /// The values in effect on this node.
    pub settings: AccessSettings,
    /// The keys that this node's config file sets, which override the API.
    pub from_file: Vec<String>,
}

/// The keys 'read' and 'url' of the config file's section 'api'.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct AccessSettings {
    /// Whether reads require credentials.
    #[schemars(extend("enum" = ["open", "tokens"]))]
    pub read: String,
    /// The address at which browsers reach the web UI; null if none is set.
    pub url: Option<String>,
}
