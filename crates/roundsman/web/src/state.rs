//! The state that all handlers share.

pub(crate) mod submissions;

use std::ops::Deref;
use std::sync::Arc;

use agent::handle::NodeHandle;
use service::Service;
use service::access::passwords;
use service::incidents::notices::ServicesCache;
use service::targets::{inventory, survey};
use tokio::sync::Semaphore;

use crate::oidc::provider;

/// The service, and the state that only HTTP needs.
#[derive(Debug)]
pub(crate) struct AppState {
    pub(crate) service: Arc<Service>,
    pub(crate) passwords: passwords::Limits,
    pub(crate) submissions: submissions::Submissions,
    pub(crate) provider: provider::Provider,
    pub(crate) survey: survey::SurveyCache,
    pub(crate) page_services: ServicesCache,
    pub(crate) inventories: inventory::InventoryCache,
    /// Limits the open event streams.
    pub(crate) streams: Arc<Semaphore>,
}

impl AppState {
    pub(crate) fn new(handle: Arc<NodeHandle>, streams: usize) -> Self {
        Self {
            service: Arc::new(Service::new(handle)),
            passwords: passwords::Limits::default(),
            submissions: submissions::Submissions::default(),
            provider: provider::Provider::default(),
            survey: survey::SurveyCache::default(),
            page_services: ServicesCache::default(),
            inventories: inventory::InventoryCache::default(),
            streams: Arc::new(Semaphore::new(streams)),
        }
    }
}

impl Deref for AppState {
    type Target = Service;

    fn deref(&self) -> &Service {
        &self.service
    }
}
