//! Removes the built-in target of a standalone node without a config file, once the node has another target
//! and no status page lists the built-in one.

use std::path::Path;
use std::sync::Arc;

use config::Config;
use health::{Definition, File};

use super::Driver;
use super::sections::api_pages;
use crate::handle::NodeHandle;

/// The state of the built-in target, with which a node without a config checks itself.
#[derive(Debug)]
pub(super) enum SelfCheck {
    /// The node has a config file or a cluster.
    Absent,
    Running(Arc<Definition>),
    /// There is another target, but the node still has the built-in one.
    Superseded(Arc<Definition>),
    Retired,
}

impl SelfCheck {
    /// Without a path, `file` has at most the built-in target.
    pub(super) fn new(file: &File, path: Option<&Path>) -> Self {
        let targets = file.targets.as_ref().filter(|_| path.is_none());
        targets
            .and_then(|targets| targets.definitions().next())
            .map_or(Self::Absent, Self::Running)
    }

    pub(super) fn supersede(&mut self) {
        if let Self::Running(target) = self {
            *self = Self::Superseded(Arc::clone(target));
        }
    }

    /// Retires the built-in target, with which a node without a config file checks itself, once the
    /// user has added a target and no status page lists the built-in one.
    ///
    /// On retiring, returns an empty config file, which the node must load to remove the target.
    pub(super) fn retire(&mut self, handle: &NodeHandle) -> Option<File> {
        let Self::Superseded(target) = self else {
            return None;
        };
        // Without a config file, all pages come from the API.
        let pages = api_pages(handle);
        let is_on_page = pages
            .iter()
            .any(|page| page.targets.contains_key(&target.name));
        if is_on_page {
            return None;
        }

        *self = Self::Retired;
        Some(File::from(Vec::new()))
    }

    /// What a reload applies in place of a config file.
    pub(super) fn config(&self) -> Config {
        let targets = match self {
            Self::Absent => return Config::default(),
            Self::Running(target) | Self::Superseded(target) => vec![Arc::clone(target)],
            Self::Retired => Vec::new(),
        };
        Config {
            targets,
            targets_written: Some(1),
            ..Config::default()
        }
    }
}

impl Driver {
    pub(super) fn retire_self_check(&mut self) {
        // The driver is not asked to prepare a target that this node does not check.
        if self.node.view().len() > 1 {
            self.self_check.supersede();
        }
        if let Some(file) = self.self_check.retire(&self.handle) {
            self.begin_unlogged_load(file);
        }
    }
}
