//! Simulates the replicated store alone, for invariants, faults and replication speed.
//!
//! Each host runs one [`::store::Store`] on its own disk, and a [`Detector`] replaces membership.
//! An independent model of all writes checks every [`Invariant`] after every step. A run is a pure
//! function of a [`Scenario`], which is generated from a seed. Start reading at [`run`].

mod detector;
mod invariants;
mod model;
mod node;
pub mod reports;
mod run;
mod scenario;
mod view;

pub use detector::Detector;
pub use invariants::{Invariant, Violation};
pub use node::{Call, Instrumentation, Observation, Replica, host_of, id_of};
pub use run::{Report, minimize, run};
pub use scenario::{Kind, Scenario};
pub use view::{Held, View};
