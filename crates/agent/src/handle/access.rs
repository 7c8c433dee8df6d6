//! Who may read, and the public address: from this node's config file, or else from the Access page.
//!
//! The file and the replicated item are combined at each use, so a reload cannot drop the item for a moment.

use std::sync::Arc;

use serde_json::Value;

use super::items::ApiItems;
use super::{NodeHandle, Settings};
use crate::telemetry::liveness::Liveness;

/// The section of the replicated item.
pub const SECTION: &str = "settings";
/// The name of the replicated item.
pub const NAME: &str = "access";

fn stored<'a>(items: &'a ApiItems, key: &str) -> Option<&'a Value> {
    items.get(SECTION, NAME)?.settings.get(key)
}

impl Settings {
    /// Whether the config file has `api.read`.
    #[must_use]
    pub const fn sets_read(&self) -> bool {
        self.readers.is_some() || self.is_read_open
    }

    /// Whether reads require credentials. So does a stored value that only a newer release knows.
    #[must_use]
    pub fn closes_reads(&self, items: &ApiItems) -> bool {
        if self.sets_read() {
            self.readers.is_some()
        } else {
            stored(items, "read").is_some_and(|it| it != "open")
        }
    }
}

impl NodeHandle {
    /// Whether reads require credentials, as far as this node knows.
    pub fn are_reads_closed(&self) -> bool {
        self.settings().closes_reads(&self.items())
    }

    /// Whether a setting that closes reads may have yet to arrive from the disk or from a peer.
    pub fn are_reads_undecided(&self) -> bool {
        // The order matters: the items are complete once these conditions have ended.
        let is_early = matches!(self.liveness(), Liveness::Loading(..))
            || self.is_catching_up()
            || self.is_syncing();
        is_early && !self.settings().sets_read() && !self.are_reads_closed()
    }

    /// The address at which browsers reach the web UI, if one is set.
    pub fn url(&self) -> Option<Arc<str>> {
        let from_item = || Some(stored(&self.items(), "url")?.as_str()?.into());
        self.settings().url.clone().or_else(from_item)
    }
}
