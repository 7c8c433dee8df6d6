//! The rules that turn a daemon's reports about a container into check results.
//!
//! A daemon describes only the present, so each target has a [`Watch`], which remembers the past. The node stores
//! it, and lends it to each check. The probe only gathers facts. Start reading at [`Watch::judge`]. The rules are
//! stated in `docs/guides/docker.md`.

mod encoding;
mod facts;
mod health;
mod restarts;
mod run;
#[cfg(test)]
mod tests;
mod watch;

use base::Duration;

pub use facts::{
    Container, EndedBy, Ending, Events, Exit, Health, HealthCheck, Inspection, Phase, Role,
};
pub use run::Lookup;
pub use watch::{Finding, Presence, Report, Rules, Wait, Watch};

/// A container that has existed for this long is no passing experiment.
pub const LONG_RUN: Duration = Duration::from_mins(10);
/// Three restarts within this time are a loop. The warning about a crash lasts as long.
pub const CRASH_WINDOW: Duration = Duration::from_mins(10);
