//! The cluster-wide sinks, windows and discovery sources as this node applies them.
//!
//! The driver writes it; discovery and the API read it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use arc_swap::{ArcSwap, ArcSwapOption};
use discovery::config::{Discovery, FOUND_BY};
use health::{Definition, Private};
use notify::{MaintenanceWindow, SinkConfig};

use super::Loaded;
use super::bulletins::Subscriptions;
use super::deliveries::Deliveries;
use super::running::Running;

/// A section, and the name of an item in it.
type ItemKey = (Arc<str>, Arc<str>);

/// The state that the driver shares with discovery and the API.
#[derive(Debug, Default)]
pub struct Applied {
    items: ArcSwap<BTreeMap<ItemKey, Availability>>,
    lists: ArcSwap<Lists>,
    windows: ArcSwap<Vec<MaintenanceWindow>>,
    sinks: ArcSwap<Vec<SinkConfig>>,
    subscriptions: ArcSwapOption<Subscriptions>,
    running: ArcSwap<Running>,
    config_warnings: ArcSwap<Vec<Private>>,
    missing_secrets: ArcSwap<Vec<Private>>,
    deliveries: Deliveries,
    unreadable: Mutex<BTreeMap<Arc<str>, String>>,
    list_errors: Mutex<BTreeMap<Arc<str>, Option<String>>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Availability {
    /// The live nodes that have not reported it as unusable.
    pub nodes: Vec<Arc<str>>,
    /// Why this node cannot use it.
    pub error: Option<Private>,
    /// The item is meant for other nodes, so the error is expected.
    pub(crate) is_for_other_nodes: bool,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Lists {
    /// Those that this node has the secrets for.
    pub(crate) usable: Vec<Discovery>,
    /// The names of all sources; `None` if there may be others, whose targets must stay.
    pub(crate) all: Option<Vec<Arc<str>>>,
    /// False until the config has been applied for the first time.
    pub(crate) is_applied: bool,
}

/// The name of the list that discovered this target.
pub fn found_by(definition: &Definition) -> Option<&str> {
    let mut labels = definition.labels.iter();
    labels.find_map(|(key, value)| (**key == *FOUND_BY).then_some(&**value))
}

impl Applied {
    /// Returns which nodes can use each item.
    pub fn items(&self) -> Loaded<BTreeMap<ItemKey, Availability>> {
        self.items.load()
    }

    pub(crate) fn publish_items(&self, items: Arc<BTreeMap<ItemKey, Availability>>) {
        self.items.store(items);
    }

    pub(crate) fn lists(&self) -> Loaded<Lists> {
        self.lists.load()
    }

    /// Like [`Self::lists`], for a value that is kept.
    pub(crate) fn lists_owned(&self) -> Arc<Lists> {
        self.lists.load_full()
    }

    pub(crate) fn publish_lists(&self, lists: Arc<Lists>) {
        self.lists.store(lists);
    }

    pub fn windows(&self) -> Loaded<Vec<MaintenanceWindow>> {
        self.windows.load()
    }

    /// Like [`Self::windows`], for a value that is kept.
    pub fn windows_owned(&self) -> Arc<Vec<MaintenanceWindow>> {
        self.windows.load_full()
    }

    pub(crate) fn publish_windows(&self, windows: Arc<Vec<MaintenanceWindow>>) {
        self.windows.store(windows);
    }

    /// Returns the sinks that this node can use.
    pub fn sinks(&self) -> Loaded<Vec<SinkConfig>> {
        self.sinks.load()
    }

    /// Like [`Self::sinks`], for a value that is kept.
    pub(crate) fn sinks_owned(&self) -> Arc<Vec<SinkConfig>> {
        self.sinks.load_full()
    }

    pub(crate) fn publish_sinks(&self, sinks: Arc<Vec<SinkConfig>>) {
        self.sinks.store(sinks);
    }

    /// Returns the config that the node runs with.
    pub fn running(&self) -> Loaded<Running> {
        self.running.load()
    }

    /// Like [`Self::running`], for a value that is kept.
    pub fn running_owned(&self) -> Arc<Running> {
        self.running.load_full()
    }

    pub(crate) fn publish_running(&self, running: Arc<Running>) {
        self.running.store(running);
    }

    /// Returns the warnings about the config file that was loaded last.
    pub(super) fn config_warnings(&self) -> Loaded<Vec<Private>> {
        self.config_warnings.load()
    }

    pub(super) fn publish_config_warnings(&self, config_warnings: Arc<Vec<Private>>) {
        self.config_warnings.store(config_warnings);
    }

    /// Returns the warnings about the items of files that yield to those of the API.
    pub(super) fn missing_secrets(&self) -> Loaded<Vec<Private>> {
        self.missing_secrets.load()
    }

    /// Replaces the warnings about missing secrets, and returns the previous ones.
    pub(crate) fn replace_missing_secrets(&self, warnings: Arc<Vec<Private>>) -> Arc<Vec<Private>> {
        self.missing_secrets.swap(warnings)
    }

    /// Returns when this node applied each subscription, or `None` until the sections have been
    /// applied.
    pub fn subscriptions(&self) -> Option<Arc<Subscriptions>> {
        self.subscriptions.load_full()
    }

    pub(super) fn publish_subscriptions(&self, subscriptions: Arc<Subscriptions>) {
        self.subscriptions.store(Some(subscriptions));
    }

    /// Returns this node's attempts to deliver to each sink.
    pub const fn deliveries(&self) -> &Deliveries {
        &self.deliveries
    }

    /// Returns which nodes can use one item.
    pub fn get(&self, section: &str, name: &str) -> Option<Availability> {
        self.items().get(&(section.into(), name.into())).cloned()
    }

    /// For each list that discovery has considered: why this node, which is responsible for it,
    /// cannot read or apply it.
    pub(crate) fn list_errors(&self) -> MutexGuard<'_, BTreeMap<Arc<str>, Option<String>>> {
        self.list_errors
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// The lists that discovery has tried and failed to read on this node, with the error.
    pub(crate) fn unreadable(&self) -> MutexGuard<'_, BTreeMap<Arc<str>, String>> {
        self.unreadable
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}
