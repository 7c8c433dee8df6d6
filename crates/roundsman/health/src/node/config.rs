//! The settings of a node.

use base::{Duration, Origin};
use model::{Calendar, ProbeKinds};
use thiserror::Error;

use crate::alerts::Patterns;
use crate::cluster::{ClusterConfig, ClusterError};
use crate::defect::Defect;

/// Settings that are fixed for the lifetime of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The most checks in flight at once. At least 1; the agent derives it from the limit on
    /// file descriptors.
    pub in_flight_max: u32,
    /// The most targets, from all sources together. Default 1,000,000.
    pub targets_max: u32,
    /// A random ID for the event log, used only if the disk holds none.
    pub fresh_origin: Origin,
    /// The minimum time between two published views, unless a request is waiting. Default 50 ms.
    pub view_every: Duration,
    /// The most targets that are processed per input while a revision or a change of members is applied. At
    /// least 1. Default 1,000.
    pub slice: usize,
    /// Name, address and peers. Default: a standalone node.
    pub cluster: ClusterConfig,
    /// How silences match regular expressions. Default: the text must equal the pattern.
    pub patterns: Patterns,
    /// Evaluates the cron schedules of `push` targets. Default: schedules never fire.
    pub calendar: Calendar,
    /// Validates and describes probes. Default: every probe is valid.
    pub probes: ProbeKinds,
    /// The program's version, which other members show. Default: empty.
    pub release: &'static str,
    /// A bug to inject, with which tests prove that they would catch it.
    #[doc(hidden)]
    pub defect: Option<Defect>,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            in_flight_max: 4_096,
            targets_max: 1_000_000,
            fresh_origin: Origin(1),
            view_every: Duration::from_millis(50),
            slice: 1_000,
            cluster: ClusterConfig::alone(1),
            patterns: Patterns::default(),
            calendar: Calendar::default(),
            probes: ProbeKinds::default(),
            release: "",
            defect: None,
        }
    }
}

#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum ConfigError {
    /// No check could ever start.
    #[error("in_flight_max is 0; raise the process's file descriptor limit")]
    NoCapacity,
    #[error("{0}")]
    Cluster(#[from] ClusterError),
}
