//! Simulates the membership protocol alone, for invariants, planted defects and measurements.
//!
//! A [`Peer`] is a process that runs only a [`::membership::Membership`]. [`run`] applies a
//! [`Scenario`] to a few peers and checks every [`Invariant`] after every step. [`minimize`] minimizes a
//! failing scenario, and [`reports`] takes measurements. Start reading at [`run`].

mod invariants;
mod node;
pub mod reports;
mod run;
mod scenario;
mod truth;

pub use invariants::{Invariant, Violation};
pub use node::{Call, EdgeDefect, Observation, Peer};
pub use run::{Report, minimize, run};
pub use scenario::{Action, Scenario};
