//! Incident notices of the public page.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{NoticeImpact, NoticeState, Time};

/// A new notice, which requires a title, or an update. In an update, an absent field keeps its value.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
#[schemars(extend("required" = ["text"]))]
pub struct NoticeDraft {
    #[schemars(length(min = 1, max = 200))]
    pub title: Option<String>,
    /// Up to 16 KiB of Markdown: paragraphs, lists, bold, italics, code and links. HTML stays text.
    #[serde(default)]
    #[schemars(length(min = 1))]
    pub text: String,
    pub state: Option<NoticeState>,
    /// Public names, as the notice's pages show them.
    #[schemars(length(max = 50))]
    pub services: Option<Vec<String>>,
    /// While the notice is open, its services are shown as at least this bad. The default is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub impact: Option<NoticeImpact>,
    /// When the incident began. The default is the time of the first update.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Time>,
    /// When the incident ended. Only with the state resolved. The default is the time of that update.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<Time>,
    /// The names of the pages that show the notice; `default` is the page at /status, and the default.
    /// An update cannot change them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pages: Option<Vec<String>>,
}

/// New values for an update that has been published. An absent field keeps its value.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NoticeCorrection {
    /// The ID of the update.
    pub update: String,
    #[schemars(length(min = 1))]
    pub text: Option<String>,
    pub state: Option<NoticeState>,
    /// Only for an update that sets the title, as the first one does.
    #[schemars(length(min = 1, max = 200))]
    pub title: Option<String>,
    /// Only for the first update, or one that sets the services.
    #[schemars(length(max = 50))]
    pub services: Option<Vec<String>>,
    /// Only for the first update, or one that sets the impact.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub impact: Option<NoticeImpact>,
    /// Only if no later update sets the start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Time>,
    /// Only for a resolved update, and if no later one sets the end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<Time>,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Notices {
    pub items: Vec<Notice>,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Notice {
    pub id: String,
    pub title: String,
    pub state: NoticeState,
    pub services: Vec<String>,
    /// The names of the pages that show the notice; `default` is the page at /status.
    pub pages: Vec<String>,
    pub impact: NoticeImpact,
    /// When the incident began.
    pub started_at: Time,
    /// When the incident ended; null while the notice is open.
    pub ended_at: Option<Time>,
    pub created_at: Time,
    /// Increases with every update and correction.
    pub updated_at: Time,
    /// Null while the notice is open. Further resolved updates do not change it.
    pub resolved_at: Option<Time>,
    /// Oldest first.
    pub updates: Vec<NoticeUpdate>,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct NoticeUpdate {
    /// Unique within the notice. The first update has the ID `0`.
    pub id: String,
    pub at: Time,
    /// Null unless the update has been corrected.
    pub corrected_at: Option<Time>,
    /// Null unless the update sets the title.
    pub title: Option<String>,
    pub state: NoticeState,
    pub text: String,
    /// The name of the author's token; null if the request has no token.
    pub by: Option<String>,
}
