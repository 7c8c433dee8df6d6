//! The state that the operations of one node share.

pub mod overview;

use std::sync::Arc;

use agent::handle::NodeHandle;
use health::Overview;
use tokio::sync::Semaphore;

use overview::Freshness;

/// The node, and the locks and caches that its operations share.
#[derive(Debug)]
pub struct Service {
    pub handle: Arc<NodeHandle>,
    /// The lock that an `Editor` holds.
    pub(crate) editing: Arc<tokio::sync::Mutex<()>>,
    /// Limits the concurrent tests of unsaved targets and sinks.
    pub trials: Arc<Semaphore>,
    /// Limits the concurrent searches of the journal and of the targets.
    pub searches: Arc<Semaphore>,
    /// Lets one report or export run at a time.
    pub reports: Arc<Semaphore>,
    /// Lets one import be in memory at a time.
    pub(crate) imports: Arc<Semaphore>,
    overview: overview::OverviewCache,
}

impl Service {
    /// The most concurrent tests of unsaved targets and sinks.
    pub const TRIALS_MAX: usize = 4;

    /// A node needs only one, because each has its own locks.
    pub fn new(handle: Arc<NodeHandle>) -> Self {
        Self {
            handle,
            editing: Arc::default(),
            trials: Arc::new(Semaphore::new(Self::TRIALS_MAX)),
            searches: Arc::new(Semaphore::new(2)),
            reports: Arc::new(Semaphore::new(1)),
            imports: Arc::new(Semaphore::new(1)),
            overview: overview::OverviewCache::default(),
        }
    }

    /// The counts over all targets.
    pub fn overview(&self, freshness: Freshness) -> Arc<Overview> {
        self.overview.get(&self.handle, freshness)
    }
}
