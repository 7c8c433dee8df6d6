//! The HTTP API: JSON resources, Prometheus metrics and server-sent events.
//!
//! Reads use the node's published state. Writes and `explain` go through the driver's queue. Start
//! reading at `routes`. `openapi.json` describes every route, and `tests/web` checks it.

pub(crate) mod access;
pub(crate) mod alerts;
mod backup;
mod badge;
mod detail;
mod diff;
mod events;
mod extract;
mod failure;
mod filter;
pub(crate) mod liveness;
mod metrics;
mod node;
pub(crate) mod notices;
mod overview;
pub(crate) mod pauses;
mod probe;
mod problem;
pub(crate) mod published;
mod push;
mod query;
pub(crate) mod session;
pub(crate) mod silences;
mod target;
mod targets;
mod token;
mod uptime;
pub(crate) mod writes;
pub(crate) mod zones;

use std::sync::Arc;

use axum::routing::{MethodRouter, get, post};
use health::Overview;
use tokio::sync::Semaphore;

use crate::handle::NodeHandle;

pub(crate) use alerts::{quiet as suppression, suppression_label, warnings};
pub(crate) use detail::{Change, TargetDetails, missing};
pub(crate) use extract::{App, Name, read_limited};
use extract::{Authorized, NoQuery};
pub(crate) use failure::{error_of, failure};
pub(crate) use filter::Filter;
pub(crate) use overview::Freshness;
pub(crate) use problem::{ErrorText, Problem};
pub(crate) use query::Query;
pub(crate) use target::order;

/// The description of the API, OpenAPI 3.1.
pub const OPENAPI: &str = include_str!("api/openapi.json");

type JsonResult = Result<axum::Json<serde_json::Value>, Problem>;

#[derive(Debug)]
pub(crate) struct AppState {
    pub(crate) handle: Arc<NodeHandle>,
    pub(crate) sessions: session::Sessions,
    /// Serializes the UI's writes to targets, so that two forms cannot overwrite each other.
    pub(crate) editing: tokio::sync::Mutex<()>,
    /// Limits the checks that the UI runs for unsaved targets.
    pub(crate) trials: Arc<Semaphore>,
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
            editing: tokio::sync::Mutex::default(),
            trials: Arc::new(Semaphore::new(Self::TRIALS_MAX)),
            overview: overview::OverviewCache::default(),
            zone_uptimes: metrics::UptimeCache::default(),
            streams: Arc::new(Semaphore::new(streams)),
        }
    }

    pub(crate) fn overview(&self, freshness: Freshness) -> Arc<Overview> {
        self.overview.get(&self.handle, freshness)
    }
}

/// Every route of the API by its path, as `openapi.json` names it.
pub(crate) fn routes() -> Vec<(&'static str, MethodRouter<Arc<AppState>>)> {
    vec![
        ("/v1/targets", get(targets::list)),
        (
            "/v1/targets/{name}",
            get(targets::one).put(writes::put).delete(writes::delete),
        ),
        ("/v1/targets/{name}/history", get(detail::history)),
        ("/v1/targets/{name}/explain", get(detail::explain)),
        ("/v1/push/{name}", get(push::push).post(push::push)),
        ("/v1/targets/{name}/uptime", get(uptime::one)),
        ("/v1/targets/{name}/badge.svg", get(badge::badge)),
        ("/v1/pauses", get(pauses::list).post(pauses::post)),
        ("/v1/resume", post(pauses::end)),
        ("/v1/uptime", get(uptime::list)),
        ("/v1/summary", get(node::summary)),
        ("/v1/config", get(node::config)),
        ("/v1/config/diff", post(diff::diff)),
        ("/v1/members", get(node::members)),
        ("/v1/members/{name}/forget", post(writes::forget)),
        ("/v1/drain", post(writes::drain)),
        ("/v1/leave", post(writes::leave)),
        ("/v1/events", get(events::stream)),
        ("/v1/backup", get(backup::backup)),
        ("/v1/alerts", get(alerts::board)),
        ("/v1/alerts/{name}/test", post(alerts::test)),
        ("/v1/targets/{name}/ack", post(alerts::acknowledge)),
        ("/v1/notices", get(notices::list).post(notices::create)),
        (
            "/v1/notices/{name}",
            get(notices::one).delete(notices::delete),
        ),
        ("/v1/notices/{name}/updates", post(notices::update)),
        ("/api/v2/silences", get(silences::list).post(silences::put)),
        (
            "/api/v2/silence/{name}",
            get(silences::one).delete(silences::end),
        ),
        ("/-/reload", post(writes::reload)),
        ("/-/healthy", get(probe::healthy)),
        ("/metrics", get(metrics::exposition)),
        ("/healthz", get(liveness::healthz)),
        ("/readyz", get(liveness::readyz)),
        ("/probe", get(probe::probe).post(probe::probe)),
        ("/openapi.json", get(node::openapi)),
    ]
}

/// The paths of the API, excluding the UI.
#[must_use]
pub fn paths() -> Vec<&'static str> {
    routes().into_iter().map(|(path, _)| path).collect()
}
