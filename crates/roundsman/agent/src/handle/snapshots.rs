//! The immutable values that the node replaces as a whole, and that readers load without a lock.
//!
//! Each call of a reader loads the latest value, so two calls may return different ones. Only the
//! running node publishes. A `publish_` method is public if the binary calls it, or if the tests of
//! other crates need it to stand in for the driver.

use std::sync::Arc;

use arc_swap::{ArcSwap, Guard};
use health::View;
use health::alerting::AlertStatus;

use super::items::ApiItems;
use super::joining::Joining;
use super::{NodeHandle, Settings};

/// A published value, borrowed for a short time. It dereferences to an `Arc<T>`.
///
/// Loading it is cheaper than cloning the `Arc`, because it does not write to the shared reference
/// count. A thread has only a few such loans, so use a reader that ends in `_owned` for a value
/// that is stored or held across an `await`.
pub type Loaded<T> = Guard<Arc<T>>;

/// The name of each network path, and whether it is lost.
type Paths = Vec<(Arc<str>, bool)>;

/// The latest version of each value.
#[derive(Debug)]
pub(super) struct Snapshots {
    view: ArcSwap<View>,
    settings: ArcSwap<Settings>,
    items: ArcSwap<ApiItems>,
    alert_status: ArcSwap<AlertStatus>,
    paths: ArcSwap<Paths>,
    joining: ArcSwap<Joining>,
}

impl Snapshots {
    /// Creates the values of a node without targets.
    pub(super) fn new(settings: Settings) -> Self {
        Self {
            view: ArcSwap::from_pointee(View::empty()),
            settings: ArcSwap::from_pointee(settings),
            items: ArcSwap::default(),
            alert_status: ArcSwap::default(),
            paths: ArcSwap::default(),
            joining: ArcSwap::default(),
        }
    }
}

impl NodeHandle {
    /// Returns the latest snapshot of all targets and members.
    pub fn view(&self) -> Loaded<View> {
        self.snapshots.view.load()
    }

    /// Like [`Self::view`], for a value that is kept.
    pub fn view_owned(&self) -> Arc<View> {
        self.snapshots.view.load_full()
    }

    pub fn publish_view(&self, view: Arc<View>) {
        self.snapshots.view.store(view);
    }

    /// Returns the part of the config that the API needs.
    pub fn settings(&self) -> Loaded<Settings> {
        self.snapshots.settings.load()
    }

    /// Like [`Self::settings`], for a value that is kept.
    pub fn settings_owned(&self) -> Arc<Settings> {
        self.snapshots.settings.load_full()
    }

    pub fn publish_settings(&self, settings: Arc<Settings>) {
        self.snapshots.settings.store(settings);
    }

    /// Returns the sinks, windows, tokens and other config items that were created through the API.
    pub fn items(&self) -> Loaded<ApiItems> {
        self.snapshots.items.load()
    }

    /// Like [`Self::items`], for a value that is kept.
    pub fn items_owned(&self) -> Arc<ApiItems> {
        self.snapshots.items.load_full()
    }

    /// Replaces the items that were created through the API.
    pub fn publish_items(&self, items: Arc<ApiItems>) {
        self.snapshots.items.store(items);
    }

    /// Returns the silences, the maintenance windows and the status of each sink.
    pub fn alert_status(&self) -> Loaded<AlertStatus> {
        self.snapshots.alert_status.load()
    }

    /// Like [`Self::alert_status`], for a value that is kept.
    pub(crate) fn alert_status_owned(&self) -> Arc<AlertStatus> {
        self.snapshots.alert_status.load_full()
    }

    /// Replaces the silences, the windows and the status of the sinks.
    pub fn publish_alert_status(&self, alert_status: Arc<AlertStatus>) {
        self.snapshots.alert_status.store(alert_status);
    }

    /// Returns the name of each network path, and whether it is lost.
    pub fn paths(&self) -> Loaded<Paths> {
        self.snapshots.paths.load()
    }

    pub(crate) fn publish_paths(&self, paths: Arc<Paths>) {
        self.snapshots.paths.store(paths);
    }

    pub fn joining(&self) -> Arc<Joining> {
        self.snapshots.joining.load_full()
    }

    pub fn publish_joining(&self, joining: Arc<Joining>) {
        self.snapshots.joining.store(joining);
    }
}
