//! The node's own logs, metrics, check statistics and liveness.

pub(crate) mod cluster_log;
pub mod liveness;
pub mod log;
pub mod meters;
pub mod statistics;
pub(crate) mod supervisor;
