//! The active warnings of each target.

use std::collections::HashMap;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use health::alerting::Warning;

use super::NodeHandle;

type ByTarget = HashMap<Arc<str>, Arc<[Warning]>>;

/// The active warnings by target. A target without any has no entry.
#[derive(Debug, Default)]
pub(super) struct TargetWarnings(RwLock<ByTarget>);

impl TargetWarnings {
    fn read(&self) -> RwLockReadGuard<'_, ByTarget> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, ByTarget> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl NodeHandle {
    pub fn set_warnings(&self, target: Arc<str>, warnings: Arc<[Warning]>) {
        let mut by_target = self.warnings.write();
        if warnings.is_empty() {
            by_target.remove(&target);
        } else {
            by_target.insert(target, warnings);
        }
    }

    pub fn warnings(&self, target: &str) -> Arc<[Warning]> {
        let by_target = self.warnings.read();
        by_target.get(target).cloned().unwrap_or_default()
    }

    pub fn warned_targets(&self) -> Vec<Arc<str>> {
        self.warnings.read().keys().cloned().collect()
    }
}
