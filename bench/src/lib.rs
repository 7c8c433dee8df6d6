//! Code that the benchmarks share.
//!
//! The targets run on core 1 and the checker on core 0. Figures come from the target server's log
//! and from the kernel, not from the checker under test.

pub mod checkers;
pub mod namespace;
pub mod remote;
pub mod timeliness;
pub mod wire;
