//! The results and state changes of a target: `history`, `explain` and the event stream.

use model::alerting::Kind;
use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{CheckResult, Labels, State, Suppression, Target, Time, Vote};

/// A change of state.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Transition {
    /// Counts from 1; a gap means that some are no longer known.
    pub number: u32,
    pub at: Time,
    pub from: State,
    pub to: State,
    /// A stable code, such as refused or timeout_connect.
    pub reason: Option<String>,
    /// The reason as a message.
    pub error: Option<String>,
}

/// The result of one check.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Outcome {
    pub at: Time,
    pub result: CheckResult,
    /// A stable code, such as refused or timeout_connect.
    pub reason: Option<String>,
    pub latency_ms: f64,
}

/// The details of the last result.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Last {
    #[serde(flatten)]
    pub outcome: Outcome,
    /// The error detail of this check.
    pub detail: Option<String>,
    pub phases_ms: Phases,
    /// The address that was probed.
    pub address: Option<String>,
    pub http_status: Option<u16>,
    /// The TLS version and cipher suite, if the check needed the OpenSSL fallback.
    pub tls_fallback: Option<TlsFallback>,
    /// The earliest expiry time in the certificate chain.
    pub cert_expires: Option<Time>,
    /// The expiry time of the registration, for a domain probe.
    pub domain_expires: Option<Time>,
}

/// The duration of each phase; 0 if the phase did not occur.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Phases {
    pub resolve: f64,
    pub connect: f64,
    pub tls: f64,
    pub processing: f64,
    pub transfer: f64,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct TlsFallback {
    pub version: String,
    pub cipher: String,
}

/// A target's state changes and recent results.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct History {
    pub target: String,
    /// What the target is shown as. Absent if that is its name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub title: Option<String>,
    /// Oldest first.
    pub transitions: Vec<Transition>,
    /// The owner's last results (at most 24), oldest first. Any node can be queried. They are lost when
    /// the owner restarts.
    pub outcomes: Vec<Outcome>,
    #[serde(flatten)]
    pub provider: Provider,
}

// Whether a response includes the part that only the owner has.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Provider {
    /// The owner that provided the counters and results; null when partial.
    pub by: Option<String>,
    /// The owner did not respond within 500 ms, so its counters and results are missing. Always false on
    /// a standalone node.
    pub partial: bool,
    /// Why the response is partial.
    pub missing: Option<String>,
}

/// The explanation of a target's state.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Explanation {
    pub target: Target,
    #[serde(flatten)]
    pub checks: Checks,
    /// Why the target's alerts are currently suppressed.
    pub quiet: Option<Suppression>,
    /// The target's sinks that are outside their hours, with the time when those begin.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub closed_sinks: BTreeMap<String, Time>,
    /// What each sink makes of the target's open alerts. Absent for a caller without credentials.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub routes: Vec<Route>,
    /// Warnings that are independent of the target's state.
    pub warnings: Vec<Warning>,
    /// The definition as in the config file, without secrets.
    #[schemars(extend("type" = "object"))]
    pub definition: Value,
    /// The API defines a target with the same name, which the config file overrides.
    pub shadowed: bool,
    /// The zones that check the target, and the rule that combines them, as text. Present only with from.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub locations: Option<String>,
    /// The checks from each zone. Present only with from.each. The target itself then has no counters,
    /// last or recent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zones: Option<Vec<ZoneExplanation>>,
    /// Present only for a push target whose owner responds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job: Option<Job>,
}

/// The decision about one open alert at one sink.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Route {
    /// The kind of the alert: outage, gap, or that of a warning.
    pub alert: String,
    pub sink: String,
    /// due, sent, waiting or muted.
    pub decision: String,
    /// The decision and its reason in words.
    pub text: String,
}

/// The runs and messages of the job of a push target.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Job {
    /// The time since the start of the oldest unfinished run.
    pub running_ms: Option<u64>,
    /// How long the last finished run took.
    pub duration_ms: Option<u64>,
    /// The last message sent to /log; null for a caller without credentials.
    pub last_log: Option<JobMessage>,
    /// The message of the last failed run; null for a caller without credentials.
    pub last_failure: Option<JobMessage>,
    /// The recent runs that have reported a result (at most 20), in the order of their results.
    pub runs: Vec<JobRun>,
    /// The recent runs that have started and reported no result, oldest first.
    pub unfinished_runs: Vec<UnfinishedRun>,
}

/// A finished run of a job.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct JobRun {
    /// When its heartbeat arrived.
    pub at: Time,
    /// Null unless the job reported its start or its duration.
    pub started_at: Option<Time>,
    pub success: bool,
    /// The result arrived after its deadline.
    pub late: bool,
    /// Null unless the job reported its start or its duration.
    pub duration_ms: Option<u64>,
    /// Its summary, or for a failure without `msg` the last line of its output and its exit status. Null if there is none,
    /// and for a caller without credentials.
    pub message: Option<String>,
    /// The summary and the last lines of a failure's output. Null if the message is all there is, and for a
    /// caller without credentials.
    pub output: Option<String>,
}

/// A run of a job that has started and reported no result.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct UnfinishedRun {
    pub started_at: Time,
    /// It has not finished within the grace period.
    pub late: bool,
    /// The time since its start. Null once the heartbeat of another run has ended the wait for its result.
    pub running_ms: Option<u64>,
}

/// A message of a job.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct JobMessage {
    pub at: Time,
    /// A summary, and the last lines of the output.
    pub text: String,
}

/// The checks of a target from one zone.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct ZoneExplanation {
    /// Empty in a cluster where no node has a zone.
    pub zone: String,
    #[serde(flatten)]
    pub checks: Checks,
}

// The fields that the explanations of a target and of one zone have in common.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Checks {
    /// The explanation in one sentence.
    pub why: String,
    pub owner: Option<String>,
    /// The ownership order, starting with the owner.
    pub order: Vec<String>,
    /// Nodes that are temporarily excluded from the order because they cannot probe the target or were
    /// outvoted on it.
    pub unable: Vec<String>,
    pub counters: Counters,
    /// A check is running; null when partial.
    pub in_flight: Option<bool>,
    /// Null when paused or partial.
    pub next_due_in_ms: Option<u64>,
    /// The next check is a retry, because the last result contradicts the state. False when partial.
    pub next_is_retry: bool,
    /// The time from such a result to its retry; null if the target has no retry interval.
    pub retry_interval_ms: Option<u64>,
    pub last: Option<Last>,
    pub recent: Vec<Outcome>,
    pub transitions: Vec<Transition>,
    /// The votes of the owner and other nodes in the last decision.
    pub votes: Vec<Vote>,
    /// Recent reports of unresponsive members that can explain a change of owner: nodes in the target's
    /// order, and nodes that are not alive. Oldest first. Each node keeps at most 64 reports.
    pub accused: Vec<Accusation>,
    /// The network path of the last check. Null when partial, or if the check had no address on another
    /// machine.
    pub path: Option<NetworkPath>,
    #[serde(flatten)]
    pub provider: Provider,
}

/// A network path of the node that checks a target.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct NetworkPath {
    /// For example 'public IPv4', 'on-link IPv6' or 'proxy HOST:PORT'.
    pub name: String,
    /// Several hosts on the path are silent and none responds, so timeouts are inconclusive.
    pub lost: bool,
    /// The last test of each host that was consulted.
    pub hosts: Vec<ConsultedHost>,
}

/// The last test of a host on a network path.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct ConsultedHost {
    /// The word 'sink', 'node', 'target' or 'node.uplink', followed by a name.
    pub host: String,
    /// One of 'responded', 'refused', 'lossy' and 'silent'.
    pub result: String,
    /// The time since the test.
    pub age_ms: u64,
}

/// The progress towards the next state change.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Counters {
    /// The consecutive count; null when partial.
    pub failures: Option<u16>,
    /// The number of failures that mark the target down.
    pub fall: u16,
    /// The number of recent checks in which failures are counted. If equal to fall, the failures must be
    /// consecutive.
    pub of: u16,
    /// The consecutive count; null when partial.
    pub successes: Option<u16>,
    /// The number of consecutive successes that mark the target up.
    pub rise: u16,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Accusation {
    /// The member that did not respond.
    pub member: String,
    /// The node that reported it.
    pub by: String,
    /// When the queried node received the report.
    pub at: Time,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Warning {
    #[schemars(extend("enum" = warning_kinds()))]
    pub kind: String,
    pub text: String,
}

fn warning_kinds() -> Vec<&'static str> {
    let is_listed = |it: &&Kind| !matches!(it, Kind::Outage | Kind::LongPause | Kind::Fault(_));
    Vec::from_iter(Kind::ALL.iter().filter(is_listed).map(|it| it.name()))
}

/// The data of an event named transition; its id is ORIGIN-NUMBER.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct EventTransition {
    pub target: String,
    /// What the target is shown as. Absent if that is its name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub title: Option<String>,
    #[serde(flatten)]
    pub transition: Transition,
    pub group: Option<String>,
    pub labels: Labels,
}

/// The data of an event named gap: changes after the given id are no longer known.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct EventGap {
    pub after: Option<String>,
    /// The number of events that follow.
    pub kept: usize,
}
