//! Who may read, and the public address: from this node's config file, or else from the Access page.
//!
//! The file and the replicated item are combined at each use, so a reload cannot drop the item for a moment.

use std::ops::Range;
use std::sync::Arc;
use std::sync::PoisonError;

use base::{Duration, Time};
use serde_json::Value;

use super::items::ApiItems;
use super::{NodeHandle, Settings};
use crate::telemetry::liveness::Liveness;

/// The section of the replicated item.
pub const SECTION: &str = "settings";
/// The name of the replicated item.
pub const NAME: &str = "access";
/// A first sync that has lost its peer never ends, and must not keep Prometheus from seeing the node.
const SYNCED_WITHIN: Duration = Duration::from_mins(1);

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
        self.settings.load().closes_reads(&self.items.load())
    }

    /// Whether a setting that closes reads may have yet to arrive from the disk or from a peer.
    pub fn are_reads_undecided(&self) -> bool {
        // The order matters: the items are complete once these conditions have ended.
        let is_early = matches!(self.liveness(), Liveness::Loading(..))
            || self.is_catching_up()
            || self.is_syncing();
        is_early && !self.settings.load().sets_read() && !self.are_reads_closed()
    }

    /// Records whether a new data directory is receiving the cluster's data.
    pub fn set_syncing(&self, is_syncing: bool) {
        if is_syncing != self.sync_deadline.load().is_some() {
            let deadline = is_syncing.then(|| Arc::new(self.clock.now() + SYNCED_WITHIN));
            self.sync_deadline.store(deadline);
        }
    }

    /// Whether the node may have some of its peers' targets, but not yet their settings.
    pub fn is_syncing(&self) -> bool {
        (self.sync_deadline.load().as_deref()).is_some_and(|it| self.clock.now() < *it)
    }

    /// Publishes [`health::Node::settled`].
    pub(crate) fn set_settled(&self, settled: Range<Time>) {
        *self.settled.lock().unwrap_or_else(PoisonError::into_inner) = Some(settled);
    }

    /// Whether the node has just been interrupted, so that its peers' latest writes may be missing.
    pub fn is_unsettled(&self) -> bool {
        let settled = self.settled.lock().unwrap_or_else(PoisonError::into_inner);
        settled
            .as_ref()
            .is_some_and(|it| !it.contains(&self.clock.now()))
    }

    /// The address at which browsers reach the web UI, if one is set.
    pub fn url(&self) -> Option<Arc<str>> {
        let from_item = || Some(stored(&self.items.load(), "url")?.as_str()?.into());
        self.settings.load().url.clone().or_else(from_item)
    }
}
