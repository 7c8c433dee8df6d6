//! The first labs of the class on distributed systems, over our own cores.
//!
//! A [`Node`] implements Maelstrom's protocol of JSON lines (see jepsen-io/maelstrom). It keeps
//! sets and counters in the `store` crate, and registers and lists in the state machine of
//! rebalanser's log. A [`Lab`] is our harness, which routes the lines, injects delays and
//! partitions, runs the clients and checks the history. Both are pure state machines, so they run
//! in virtual time in [`world`], and in real time in [`processes`]. Start reading at
//! [`Node::handle`] and [`Lab::handle`].

mod agreement;
mod check;
mod lab;
mod message;
mod node;
mod ordered;
pub mod processes;
mod replica;
pub mod report;
pub mod serve;
mod tuning;
pub mod world;

pub use check::{Bars, Check, Figures, Quantiles, check, figures};
pub use lab::{
    History, Input as LabInput, Lab, Latency, Operation, Outcome, Output as LabOutput, Plan,
    PlanError, Request, Shape, Step, Traffic, Watched, Workload,
};
pub use message::{Code, Message};
pub use node::{Input, Node, Setup};
pub use tuning::Tuning;
