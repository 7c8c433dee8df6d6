//! Notification sinks, their templates, and maintenance windows.
//!
//! Each kind of sink is one file in `sinks/` and one entry in the list in `sinks.rs`. [`config`]
//! reads the keys that all sinks share, and [`Channel::deliver`] sends one notification. The caller
//! decides when to notify and when to retry.
//!
//! A module imports only from those below it, which `cargo xtask layers` checks.
//!
//! ```text
//! notify/src
//! |  config    Parses `alerts` and `maintenance`, and previews a sink's messages
//! |  sinks     The interface of a sink, and one file for each kind
//! |  message   What a notification says, and its layout for a service
//! |  template  Renders templates within a budget, and escapes their data
//! |  redact    Removes a sink's secrets from responses
//! |  patterns  The regular expressions of matchers
//! v  length    The length of an outage as text
//! ```

pub mod config;
pub mod length;
mod message;
pub mod patterns;
mod redact;
mod sinks;
mod template;
#[cfg(test)]
mod tests;

pub use config::alerting::{Alerting, SinkConfig};
pub use config::maintenance::MaintenanceWindow;
pub use config::preview::{Preview, has_message, preview};
pub use message::bulletin::Bulletin;
pub use message::origin::Origin;
pub use message::samples::{is_test, recovery_of, test_message};
pub use message::wording::format_duration;
pub use patterns::pattern_matches;
pub use sinks::{Channel, carries_bulletins};

/// The keys of `alerts` and `maintenance` for `roundsman schema`.
pub const SCHEMA: &str = include_str!("schema.yaml");
