//! The types that a node shares with the crates that perform its I/O: definitions of targets, results
//! of checks, statuses and alerts.
//!
//! Probes, sinks and config parsers depend on this crate, so changes to `health` do not affect them. Start
//! reading at [`Definition`]. The `health` crate decides statuses and alerts.

pub mod alerting;
mod calendar;
pub mod container;
pub mod definition;
mod detail;
mod expiry;
pub mod file;
mod network;
pub mod outcome;
mod private;
pub mod redact;
mod scope;
pub mod section;
pub mod status;
pub mod text;
mod transit;

pub use calendar::{Calendar, between};
pub use definition::{
    Alerting, Definition, DefinitionError, DownIf, Locations, ProbeKinds, ProbeSpec, Push, Rule,
    Schedule, SecretSource, Source, Zones, check_name, codec, decode as decode_definition,
    encode as encode_definition, get_source, put_source, split_zone, zone_check_name,
};
pub use detail::{ByZone, Detail, TlsAdvice};
pub use expiry::{Asset, Expiry};
pub use file::{Cause, File, Targets};
pub use network::Network;
pub use outcome::{
    Check, CheckResult, InconclusiveReason, Outcome, Phase, Phases, Reason, TlsFallback,
};
pub use private::{Audience, Private};
pub use scope::Scope;
pub use status::{Event, Onset, Resumed, State, Status, Transition};
pub use transit::{Connection, Dial, Distance, PROMPT, Proxy, Server, Subnet, Transit, host_id};

/// The newest wire version that this build supports.
pub const WIRE: u8 = 9;
/// The maximum length of a cluster member's name, in bytes.
pub const NODE_NAME_MAX: usize = 128;
/// The maximum length of a zone name, in bytes.
pub const ZONE_MAX: usize = 64;
