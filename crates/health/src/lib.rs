//! A complete health-checking node as a pure state machine: schedule, verdicts, votes and alerts.
//!
//! To drive it, call [`Node::new`], [`Node::handle`] and [`Node::poll`] until `None`, then
//! wait until [`Node::deadline`]. Start reading at [`Node::handle`].
//! It uses no sockets, clocks or threads, so the agent and the simulator run the same code. YAML, HTTP and
//! the probes themselves are in other crates.

mod active_checks;
mod alerts;
mod catalogue;
mod clock;
mod cluster;
mod cluster_view;
mod commits;
mod config_sync;
mod context;
mod continuity;
mod defect;
mod event_log;
mod gaps;
mod heartbeat;
pub mod history;
mod incidents;
mod input;
mod items;
pub mod journal;
mod lifecycle;
mod log_limiter;
mod node;
pub mod notice;
mod origins;
mod orphans;
mod overall;
mod owner_stats;
mod pause;
mod pause_store;
mod pending;
mod push_targets;
mod reach;
mod record;
mod recorder;
mod row;
mod rows;
mod saved;
mod scheduler;
mod slice;
mod snapshot;
mod staging;
mod stats_requests;
mod status_entry;
mod targets;
#[cfg(test)]
mod testing;
mod timing;
mod uplink;
mod verdict;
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

pub use owner_stats::{
    CheckRecord, Consulted, Explanation, Missing, OwnerStats, PathReport, RecentResults,
};
/// The types of alerts, sinks and silences.
pub mod alerting {
    pub use model::alerting::*;

    pub use crate::alerts::{AlertStatus, Failure, Standing};
}
pub use cluster::{
    ClusterConfig, ClusterError, Dropped, LogEvent, WIRE, WIRE_OLDEST, format_votes,
};
pub use cluster_view::{Accusation, ClusterView, Freshness, MemberView, Vote, Votes};
pub use defect::{Defect, HAS_DEFECTS};
pub use heartbeat::{FIRST_HEARTBEAT, Heartbeat};
pub use input::{
    Answer, Batch, Diff, Input, Key, Output, Probed, Record, Request, StatsQuery, Write,
};
pub use items::{ApiItem, ItemId};
pub use model::*;
pub use node::{Config, ConfigError, Node, Totals};
pub use pause::{Pause, Pauses, Selector};
pub use reach::Reach;
pub use record::count_on_under;
pub use recorder::Recorder;
pub use row::{OpenRow, Row};
pub use uplink::Finding;
pub use view::{Census, Counts, Flags, Group, Observer, Overview, Placement, Recency, View};
