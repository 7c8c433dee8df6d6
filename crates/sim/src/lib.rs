//! The product's pure cores in the simulated [`world`], and the promises that they must keep.
//!
//! | module | subject |
//! |---|---|
//! | [`lone`] | one node on a machine in trouble: schedule, verdicts, disk |
//! | [`fleet`] | whole nodes in a cluster; also what `roundsman simulate` runs |
//! | [`jobs`] | heartbeats and warnings under restarts, disk faults and wrong clocks |
//!
//! A run is a pure function of its seed, which draws the faults. Promises are checked after every
//! step, and a failing run is cut down to the faults that it needs. Start reading at [`lone::run`].
//! Does not know sockets, real time or how a probe is made.

pub mod fleet;
pub mod jobs;
pub mod lone;
mod target;

pub use target::{Mood, Server};
