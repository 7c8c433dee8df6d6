//! Whole nodes in several sites, with targets that specify `from`.
//!
//! `model.rs` computes from the [`Scenario`] alone which states each node may show. `states.rs` and
//! `notifications.rs` compare the nodes and the sinks with it. `roundsman simulate --zone` runs
//! the same code. Start reading at [`run`].

mod draw;
mod gateway;
mod model;
mod notifications;
mod run;
mod states;

use std::sync::Arc;

use base::{Duration, Time};
use health::alerting::Message;
use health::{Defect, Definition, Locations};
use world::{Broken, DiskAfter, Host};

use crate::target::Mood;
pub use draw::Incident;

/// A cluster and everything that happens to it. Nodes are named `n1`, `n2` and so on.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// The source of all randomness.
    pub seed: u64,
    /// The end of the run.
    pub end: Time,
    /// The nodes, by host.
    pub machines: Vec<Machine>,
    /// The targets, which are in every node's config file.
    pub targets: Vec<Target>,
    /// The sinks. A sink with a zone is reachable only from that zone, the others from every uplink.
    pub sinks: Vec<Option<Arc<str>>>,
    /// The round-trip time between zones.
    pub rtt: Duration,
    /// The packet loss between zones, in thousandths.
    pub loss: u64,
    /// A zone that other zones cannot connect to or exchange datagrams with.
    pub behind_nat: Option<Arc<str>>,
    /// A zone that other zones cannot exchange datagrams with.
    pub without_udp: Option<Arc<str>>,
    /// The processes that die.
    pub kills: Vec<Kill>,
    /// The network partitions.
    pub cuts: Vec<Cut>,
    /// A bug that is planted in every node.
    pub defect: Option<Defect>,
}

/// One node.
#[derive(Clone, Debug)]
pub struct Machine {
    /// Its `node.zone`.
    pub zone: Arc<str>,
    /// Whether it runs the last wire version without `from`.
    pub is_older: bool,
}

/// A target and its server.
#[derive(Clone, Debug)]
pub struct Target {
    /// Its definition at the start.
    pub definition: Arc<Definition>,
    /// The only zone that can reach it, if it is private.
    pub home: Option<Arc<str>>,
    /// Its outage.
    pub outage: Option<Outage>,
    /// A reload that changes its `from`.
    pub moved: Option<(Time, Option<Locations>)>,
}

/// A time during which a server fails.
#[derive(Clone, Debug)]
pub struct Outage {
    /// The start and the end.
    pub span: (Time, Time),
    /// The zones from which it fails; empty for all.
    pub zones: Vec<Arc<str>>,
    /// [`Mood::Refusing`] or [`Mood::Silent`].
    pub mood: Mood,
}

/// A process that dies.
#[derive(Clone, Copy, Debug)]
pub struct Kill {
    /// Its host.
    pub host: Host,
    /// The death and the restart.
    pub span: (Time, Time),
    /// The disk at the restart.
    pub disk: DiskAfter,
}

/// Some hosts cannot reach the other hosts.
#[derive(Clone, Debug)]
pub struct Cut {
    /// The hosts that are cut off.
    pub hosts: Vec<Host>,
    /// The start and the end.
    pub span: (Time, Time),
    /// Whether they still reach public targets and sinks.
    pub has_uplink: bool,
}

/// What must hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Invariant {
    /// No node of another zone checks a restricted target, and no node probes an overall row.
    CheckedInside,
    /// No node of another zone votes on a restricted target.
    VotedInside,
    /// An older node never probes a restricted target.
    OlderNodeAbstains,
    /// A target is checked while any of its zones has a live node, also in a disconnected site.
    FailoverInside,
    /// A majority of a target's zones' nodes decides its state.
    QuorumInside,
    /// The only node of a site decides alone.
    SoleNodeDecides,
    /// A target without a live eligible node is `unknown` with the reason `no_live_node`.
    UnknownWithReason,
    /// The overall state follows `down_if` over the zones with fresh data.
    OverallFollowsRule,
    /// Every outage and recovery reaches every sink that a node which knows of it can reach.
    OutageNotified,
    /// An alert is sent once, unless its senders were separated or restarted.
    NotifiedOnce,
    /// The notification about a target with `each` names the zones on each side.
    ZonesNamed,
    /// A failure below `down_if` raises a warning, and nothing else does.
    PartialIsWarning,
    /// A lost zone raises one alert, and none for its nodes.
    ZoneNotified,
    /// No outage or recovery is notified that did not happen, also when a site returns.
    NoFalseNotification,
    /// An outage that a site recorded on its own is in every node's status history afterwards.
    HistoryMerges,
    /// No node runs without ever waiting.
    NoBusyLoop,
}

/// A message that a sink received.
#[derive(Clone, Debug)]
pub struct Delivery {
    /// When.
    pub at: Time,
    /// The sender.
    pub host: Host,
    /// The index in [`Scenario::sinks`].
    pub sink: usize,
    /// The message.
    pub message: Message,
}

/// The result of a run.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The first violation of each invariant.
    pub violations: Vec<Broken<Invariant>>,
    /// All notifications, oldest first.
    pub deliveries: Vec<Delivery>,
    /// The number of probes, by host.
    pub probes: Vec<u64>,
    /// The faults, state changes and notifications, if they were requested.
    pub trace: Vec<String>,
}

/// Runs a scenario to its end.
#[must_use]
pub fn run(scenario: &Scenario, is_traced: bool) -> Report {
    run::Run::new(scenario, is_traced).finish()
}
