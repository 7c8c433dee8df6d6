//! The product's pure cores in the simulated [`world`], and the promises that they must keep.
//!
//! | module | subject |
//! |---|---|
//! | [`lone`] | one node on a machine in trouble: schedule, verdicts, disk |
//! | [`fleet`] | whole nodes in a cluster; also what `roundsman simulate` runs |
//! | [`jobs`] | heartbeats and warnings under restarts, disk faults and wrong clocks |
//! | [`membership`], [`store`], [`history`] | one protocol each |
//! | [`groups`] | rebalanser's members and their registry |
//! | [`spec_trace`] | runs of membership and store, written down for TLC |
//!
//! A run is a pure function of its seed, which draws the faults. Promises are checked after every
//! step, and a failing run is cut down to the faults that it needs. Start reading at [`lone::run`].
//! Does not know sockets, real time or how a probe is made.

pub mod fleet;
pub mod groups;
pub mod history;
pub mod jobs;
pub mod lone;
pub mod membership;
pub mod spec_trace;
pub mod store;
pub mod strangers;
mod target;

pub use target::{Mood, Server};
