//! Whole clustered nodes in the world of many hosts, with servers to check and people who ask.
//!
//! Each host runs one [`::health::Node`] over its own disk, driven as the agent drives it:
//! everything between a disk, a socket and a probe is virtual, all else is the very same code.
//! The world knows how every server really behaves towards every host; after every step what the
//! nodes do and show is held against that ([`Promise`]). A run is a pure function of a
//! [`Course`], which is drawn from a seed. Start reading at [`run`].

mod calm;
mod course;
mod judge;
mod ledger;
mod logs;
mod moves;
mod node;
mod promises;
pub mod provoked;
mod readers;
pub mod rehearsal;
pub mod rollout;
pub mod routed;
mod run;
pub mod scale;
mod servers;
pub mod sites;
pub mod telling;
mod trouble;

pub use course::{Course, Kind};
pub use judge::Figures;
pub use logs::{Line, Wrong, first_wrong};
pub use node::{Call, Observation, Process};
pub use promises::{Broken, Promise};
pub use readers::Read;
pub use run::{Report, cut_down, run, tell};
pub use servers::{Block, Servers};
pub use trouble::Trouble;
