//! The node's own logs, metrics, check statistics and liveness.

pub mod liveness;
pub mod log;
pub mod meters;
pub(crate) mod node_log;
pub mod statistics;
pub mod supervisor;
