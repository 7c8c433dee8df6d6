//! The HTTP API: JSON resources, Prometheus metrics and server-sent events.
//!
//! Reads use the node's published state. Writes and `explain` go through the driver's queue. Start
//! reading at `routes.rs`. The `api` crate defines the requests and responses.

mod access;
mod alerts;
mod changes;
mod events;
mod incidents;
mod items;
mod metrics;
mod node;
mod notices;
mod probe;
mod push;
mod reports;
mod routes;
mod setup;
mod targets;

use crate::problem::Problem;

pub use routes::{OPENAPI, paths};

pub(super) use routes::routes;

type JsonResult<T> = Result<axum::Json<T>, Problem>;
