//! The requests and responses of the HTTP API, for both the server and the CLI.
//!
//! The comments on types and fields are their descriptions in `/openapi.json`. Start reading at
//! [`operations`]. Does not know paths, roles or handlers, which are in the table of routes in `web`.
//!
//! The CLI may talk to an older or a newer node. A response therefore has a default for every field,
//! and a name from a fixed list is a string.

mod alerts;
mod changes;
mod checks;
mod config;
mod import;
mod incidents;
mod items;
mod node;
mod notices;
pub mod openapi;
pub mod operations;
mod pauses;
pub mod phrases;
mod reports;
mod targets;
mod text;
mod tokens;
mod uptime;

pub use alerts::*;
pub use changes::*;
pub use checks::*;
pub use config::*;
pub use import::*;
pub use incidents::*;
pub use items::*;
pub use node::*;
pub use notices::*;
pub use pauses::*;
pub use reports::*;
pub use targets::*;
pub use text::*;
pub use tokens::*;
pub use uptime::*;
