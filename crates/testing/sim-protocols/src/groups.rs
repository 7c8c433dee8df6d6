//! Simulates rebalanser's members and a registry of several servers in a [`world`].
//!
//! The members are the state machines that the library drives. The registry is a
//! [`registry::State`] behind servers that are partitioned, stall or lose their leader, so writes
//! may be applied long after they timed out. Work on a resource lasts from its start until its stop
//! has *completed*. Start reading at [`run`].

mod checker;
mod member;
mod messages;
mod run;
mod scenario;
mod server;

pub use checker::{Invariant, Violation};
pub use run::{Report, minimize, run};
pub use scenario::{Action, Kind, Lists, Scenario};
