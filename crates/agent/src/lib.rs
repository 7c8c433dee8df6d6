//! Sockets, disk, clock, probes, API and page around one [`health`] node.
//!
//! Start reading at `driver.rs`: one loop, one queue, one node. Does not know how a verdict is
//! reached or when a check is due; that is `health`'s.

mod alerts;
pub mod api;
mod applied;
pub mod backup;
pub mod clock;
pub mod cluster;
pub mod config;
mod cron;
mod discover;
pub mod disk;
mod driver;
pub mod events;
pub mod expand;
pub mod figures;
mod files;
pub mod front;
pub mod history;
mod host;
pub mod import;
mod latency;
pub mod log;
pub mod meters;
mod notices;
pub mod page;
mod pattern;
mod post;
pub mod probe;
pub mod pulse;
mod relabel;
mod run;
pub mod secret;
pub mod secured;
mod supervisor;
mod text;
mod trust;
pub mod web;

pub use run::{DATA_DIR, EarlySignals, RunError, RunOptions, check, run};
pub use trust::machine_roots;
