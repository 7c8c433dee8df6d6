//! Notification sinks, their templates, and maintenance windows.
//!
//! Each kind of sink is one file in `sinks/` and one entry in the list in `sinks.rs`. [`config`]
//! reads the keys that all sinks share, and [`Channel::deliver`] sends one notification. The caller
//! decides when to notify and when to retry.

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
