//! Who has written the items of an import, which decides what their filters are meant to select.

use serde_json::Value;

/// Where the items of an import come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The file of another tool. Its filters describe that tool's checks, and must not select others.
    Conversion,
    /// The caller, whose filters are meant for all targets of the node.
    Caller,
}

impl Origin {
    /// Whether a sink, window or page with these settings is saved as it would be in a request of its own.
    pub(super) fn keeps_filter(self, settings: &Value) -> bool {
        // `match: none` is no mapping. It selects nothing, so such a sink depends on the ticks of the import.
        let labels = settings["match"].as_object();
        let has_labels = labels.is_some_and(|labels| !labels.is_empty());
        let listed = settings["targets"].as_array();
        let has_list = listed.is_some_and(|targets| !targets.is_empty());
        self == Self::Caller && (has_labels || has_list)
    }
}
