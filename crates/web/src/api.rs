//! The HTTP API: JSON resources, Prometheus metrics and server-sent events.
//!
//! Reads use the node's published state. Writes and `explain` go through the driver's queue. Start
//! reading at `routes.rs`. The `api` crate defines the requests and responses.

pub(crate) mod access;
pub(crate) mod acknowledgements;
pub(crate) mod alerts;
mod backup;
pub(crate) mod badge;
pub(crate) mod changes;
mod detail;
mod diff;
mod events;
mod export;
mod extract;
mod failure;
mod filter;
pub(crate) mod hints;
pub(crate) mod hosts;
pub(crate) mod import;
pub(crate) mod incidents;
pub(crate) mod inventory;
pub(crate) mod items;
pub(crate) mod liveness;
mod metrics;
mod node;
pub(crate) mod notices;
mod overview;
pub(crate) mod pages;
pub(crate) mod pauses;
mod probe;
mod problem;
pub(crate) mod published;
mod push;
mod query;
pub mod report;
mod routes;
pub(crate) mod search;
pub(crate) mod session;
pub(crate) mod settings;
pub(crate) mod silences;
pub(crate) mod sinks;
pub(crate) mod submission;
mod target;
mod targets;
pub(crate) mod titles;
mod token;
mod uptime;
pub(crate) mod windows;
pub(crate) mod writes;
pub(crate) mod yaml;
pub(crate) mod zones;

use std::sync::Arc;

use agent::handle::NodeHandle;
use base::Wall;
use config_reader::text::rfc3339;
use health::Overview;
use tokio::sync::Semaphore;

pub(crate) use alerts::{quiet as suppression, suppression_label, warnings};
use detail::Change;
pub(crate) use detail::{TargetDetails, missing};
pub(crate) use extract::{App, Name, TargetName, read_limited};
use extract::{Authorized, NoQuery};
pub(crate) use failure::{error_of, failure, last_detail};
pub(crate) use filter::Filter;
pub(crate) use overview::Freshness;
pub(crate) use problem::{ErrorText, Problem};
pub(crate) use query::Query;
pub(super) use routes::routes;
pub use routes::{OPENAPI, paths};
pub(crate) use target::order;

type JsonResult<T> = Result<axum::Json<T>, Problem>;

#[derive(Debug)]
pub(crate) struct AppState {
    pub(crate) handle: Arc<NodeHandle>,
    pub(crate) sessions: session::Sessions,
    pub(crate) submissions: super::once::Submissions,
    pub(crate) provider: super::oidc::provider::Provider,
    /// Serializes writes to config items and the UI's writes to targets, so that two forms cannot overwrite each other.
    pub(crate) editing: tokio::sync::Mutex<()>,
    /// Limits the concurrent tests of unsaved targets and sinks.
    pub(crate) trials: Arc<Semaphore>,
    /// Limits the concurrent searches of the journal and of the targets.
    pub(crate) searches: Arc<Semaphore>,
    /// Lets one report or export run at a time.
    reports: Arc<Semaphore>,
    /// Lets one import be in memory at a time.
    imports: Arc<Semaphore>,
    push_tokens: push::kuma::TokenCache,
    pub(crate) survey: sinks::survey::SurveyCache,
    pub(crate) inventories: inventory::InventoryCache,
    overview: overview::OverviewCache,
    zone_uptimes: metrics::UptimeCache,
    streams: Arc<Semaphore>,
}

impl AppState {
    pub(crate) const TRIALS_MAX: usize = 4;

    pub(crate) fn new(handle: Arc<NodeHandle>, streams: usize) -> Self {
        Self {
            handle,
            sessions: session::Sessions::default(),
            submissions: super::once::Submissions::default(),
            provider: super::oidc::provider::Provider::default(),
            editing: tokio::sync::Mutex::default(),
            trials: Arc::new(Semaphore::new(Self::TRIALS_MAX)),
            searches: Arc::new(Semaphore::new(2)),
            reports: Arc::new(Semaphore::new(1)),
            imports: Arc::new(Semaphore::new(1)),
            push_tokens: push::kuma::TokenCache::default(),
            survey: sinks::survey::SurveyCache::default(),
            inventories: inventory::InventoryCache::default(),
            overview: overview::OverviewCache::default(),
            zone_uptimes: metrics::UptimeCache::default(),
            streams: Arc::new(Semaphore::new(streams)),
        }
    }

    pub(crate) fn overview(&self, freshness: Freshness) -> Arc<Overview> {
        self.overview.get(&self.handle, freshness)
    }
}

fn time(at: Wall) -> api::Time {
    rfc3339(at).into()
}

fn strings<'a>(names: impl IntoIterator<Item = &'a Arc<str>>) -> Vec<String> {
    names.into_iter().map(ToString::to_string).collect()
}

fn labels(pairs: &[(Arc<str>, Arc<str>)]) -> api::Labels {
    let pairs = pairs.iter();
    pairs
        .map(|(key, value)| (key.to_string(), value.to_string()))
        .collect()
}
