//! The operations of a node: edits, reports, access and status pages.
//!
//! The API and the web UI are two clients of this crate, which knows neither HTTP nor HTML. Start reading at
//! [`Service`]. ARCHITECTURE.md shows the order in which the modules may import each other.

pub mod access;
pub mod change_log;
pub mod edits;
pub mod error;
pub mod format;
pub mod incidents;
pub mod items;
pub mod migrations;
mod parameters;
pub mod published;
pub mod random;
pub mod reports;
pub mod state;
pub mod status_pages;
pub mod targets;

pub use error::{Error, ErrorKind, InvalidPart};
pub use parameters::Parameters;
pub use state::Service;
