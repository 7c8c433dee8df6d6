//! Removes the built-in target of a standalone node without a config file, once the node has another target.

use std::path::Path;
use std::sync::Arc;

use config::Config;
use health::{Definition, File};

use super::Driver;

#[derive(Debug)]
pub(super) enum SelfCheck {
    /// The node has a config file or a cluster.
    Absent,
    Running(Arc<Definition>),
    /// There is another target, but the node still has the built-in one.
    Superseded,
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
        if matches!(self, Self::Running(_)) {
            *self = Self::Superseded;
        }
    }

    /// Returns the file that removes a superseded target, once.
    pub(super) fn retire(&mut self) -> Option<File> {
        matches!(self, Self::Superseded).then(|| {
            *self = Self::Retired;
            File::from(Vec::new())
        })
    }

    /// What a reload applies in place of a config file.
    pub(super) fn config(&self) -> Config {
        let targets = match self {
            Self::Absent => return Config::default(),
            Self::Running(target) => vec![Arc::clone(target)],
            Self::Superseded | Self::Retired => Vec::new(),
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
        if let Some(file) = self.self_check.retire() {
            self.load(file, Vec::new(), None);
        }
    }
}
