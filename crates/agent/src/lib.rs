//! Sockets, disk, clock, probes, API and page around one [`health`] node.
//!
//! Start reading at `driver.rs`: one loop, one queue, one node. Does not know how a verdict is
//! reached or when a check is due; that is `health`'s.

pub mod api;
mod applied;
pub mod backup;
mod discover;
pub mod disk;
mod driver;
pub mod events;
pub mod figures;
pub mod front;
pub mod history;
mod latency;
pub mod log;
pub mod meters;
mod notices;
pub mod page;
pub mod pulse;
mod run;
mod supervisor;
pub mod web;

pub use run::{DATA_DIR, EarlySignals, RunError, RunOptions, check, run};
