//! A complete health-checking node as a pure state machine: schedule, verdicts, votes and alerts.
//!
//! To drive it, call [`Node::new`], [`Node::handle`] and [`Node::poll`] until `None`, then
//! wait until [`Node::deadline`]. Start reading at [`Node::handle`].
//! It uses no sockets, clocks or threads, so the agent and the simulator run the same code. YAML, HTTP and
//! the probes themselves are in other crates.

mod alerts;
pub mod bulletins;
mod cluster;
mod config;
mod context;
mod defect;
mod explain;
mod heartbeats;
mod incidents;
mod node;
mod schedule;
mod targets;
mod timing;
mod verdicts;
mod view;

/// Functions for packets between nodes, for the threads outside the event loop.
pub mod packet {
    pub use crate::cluster::{Responder, contents, is_urgent};
}

/// The assignment of targets to nodes, for use without a running cluster.
pub mod owners {
    pub use ownership::{Member, Standing, WEIGHT_MAX, order};
}

pub use explain::{
    CheckRecord, Consulted, Explanation, JobMessage, JobReport, JobRun, Missing, OwnerStats,
    PathReport, RecentResults, RunState,
};
/// The types of alerts, sinks and silences.
pub mod alerting {
    pub use model::alerting::*;

    pub use crate::alerts::{
        AlertId, AlertKind, AlertQuery, AlertStatus, AwaitedRun, Decision, Failure, Mute, Occasion,
        OpenAlert, OpenAlerts, Route, Scope, Standing, Wait,
    };
    pub use crate::incidents::FaultDelivery;
}
pub use cluster::commits::{Answer, Batch, Request};
pub use cluster::disk::{Key, Record, Write};
pub use cluster::origin_limit::{OriginUsage, reset_origins};
pub use cluster::uplink::Finding;
pub use cluster::view::{
    Accusation, ClusterView, Freshness, MemberView, Vote, Votes, format_votes,
};
pub use cluster::{ClusterConfig, ClusterError, Dropped, LogEvent, WIRE, WIRE_OLDEST};
pub use config::items::at_rest::{ItemRecord, ItemsAtRest};
pub use config::items::{ApiItem, ItemId};
pub use defect::{Defect, HAS_DEFECTS};
pub use explain::requests::StatsQuery;
pub use heartbeats::{Heartbeat, RunId, Signal};
pub use incidents::journal;
pub use membership::State as MemberState;
pub use model::*;
pub use node::input::{Input, Output};
pub use node::migrations::convert_standalone_records;
pub use node::{Config, ConfigError, Node};
pub use outcome::Probed;
pub use schedule::Totals;
pub use targets::encoding::count_on_under;
pub use targets::pause::{Pause, Pauses, Selector};
pub use targets::row::{FIRST_HEARTBEAT, OpenRow, Row};
pub use view::Reach;
pub use view::staging::Diff;
pub use view::{
    Census, Counts, Flags, Group, LastRun, Observer, Overview, Placement, Recency, View, notice,
};
