//! Who may read, and the public address: from this node's config file, or else from the Access page.
//! If neither says who may read, reads require credentials, unless `ROUNDSMAN_READ` opens them.
//!
//! The file and the replicated item are combined at each use, so a reload cannot drop the item for a moment.

use std::sync::Arc;

use serde_json::Value;

use super::items::ApiItems;
use super::{NodeHandle, Settings};
use crate::telemetry::liveness::Liveness;

pub const SECTION: &str = "settings";
pub const NAME: &str = "access";
/// The key of that item that says who may read.
pub const READ: &str = "read";

fn stored<'a>(items: &'a ApiItems, key: &str) -> Option<&'a Value> {
    items.get(SECTION, NAME)?.settings.get(key)
}

/// Who may read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reads {
    /// Anyone.
    Open,
    /// Only a caller with credentials.
    Closed,
    /// The node has yet to learn the setting of the Access page, and admits only callers with credentials.
    Undecided,
}

impl Settings {
    /// Whether the config file has `api.read`.
    #[must_use]
    pub const fn sets_read(&self) -> bool {
        self.readers.is_some() || self.is_read_open
    }
}

impl NodeHandle {
    /// Who may read now.
    pub fn reads(&self) -> Reads {
        let is_in_file = self.settings().sets_read();
        // The order matters: the items are complete once these conditions have ended.
        let is_loading = matches!(self.liveness(), Liveness::Loading(..));
        let may_lack_items = self.may_lack_items();

        match (self.are_reads_closed(), is_in_file) {
            (_, false) if is_loading => Reads::Undecided,
            (true, _) => Reads::Closed,
            (false, false) if may_lack_items => Reads::Undecided,
            (false, _) => Reads::Open,
        }
    }

    /// Whether reads require credentials, by the settings that this node has.
    pub fn are_reads_closed(&self) -> bool {
        let by_default = !self.settings().opens_reads_by_default;
        self.are_reads_set_to_closed().unwrap_or(by_default)
    }

    /// Whether the config file, or else the Access page, closes reads. `None` if neither decides.
    pub fn are_reads_set_to_closed(&self) -> Option<bool> {
        let settings = self.settings();
        if settings.sets_read() {
            return Some(settings.readers.is_some());
        }
        // A value that only a newer release knows closes reads too.
        stored(&self.items(), READ).map(|it| it != "open")
    }

    /// The address at which browsers reach the web UI, if one is set.
    pub fn url(&self) -> Option<Arc<str>> {
        let from_item = || Some(stored(&self.items(), "url")?.as_str()?.into());
        self.settings().url.clone().or_else(from_item)
    }
}
