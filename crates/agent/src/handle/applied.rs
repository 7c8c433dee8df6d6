//! The cluster-wide sinks, windows and discovery sources as this node applies them.
//!
//! The driver writes it; discovery and the API read it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use arc_swap::{ArcSwap, ArcSwapOption};
use discovery::config::{Discovery, FOUND_BY};
use health::{Definition, Private};
use notify::{MaintenanceWindow, SinkConfig};

use super::bulletins::Subscriptions;
use super::deliveries::Deliveries;
use super::running::Running;

/// A section, and the name of an item in it.
type ItemKey = (Arc<str>, Arc<str>);

/// The state that the driver shares with discovery and the API.
#[derive(Debug, Default)]
pub struct Applied {
    pub items: ArcSwap<BTreeMap<ItemKey, Availability>>,
    pub(crate) lists: ArcSwap<Lists>,
    pub windows: ArcSwap<Vec<MaintenanceWindow>>,
    /// The sinks that this node can use.
    pub sinks: ArcSwap<Vec<SinkConfig>>,
    /// `None` until the sections have been applied.
    pub subscriptions: ArcSwapOption<Subscriptions>,
    pub running: ArcSwap<Running>,
    /// The warnings about the config file that was loaded last.
    pub config_warnings: ArcSwap<Vec<Private>>,
    /// The warnings about the items of files that yield to those of the API.
    pub(crate) missing_secrets: ArcSwap<Vec<Private>>,
    pub deliveries: Deliveries,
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

/// The discovery sources in effect.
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
    pub fn get(&self, section: &str, name: &str) -> Option<Availability> {
        self.items
            .load()
            .get(&(section.into(), name.into()))
            .cloned()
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
