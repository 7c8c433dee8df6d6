//! What users could observe of a run: requests to targets and sinks, API responses, logs, metrics.
//!
//! Checkers evaluate a run from this record and its scenario alone. Nodes, targets and sinks are identified
//! by their indexes in [`crate::Environment`]. All times are simulation times, not those of a node's clock.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Time};
use world::Bytes;

use crate::spans::{Series, Spans};

/// Everything that was observed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    pub nodes: Vec<NodeRecord>,
    /// For each target, its probes, or for a job the heartbeats that nodes accepted, earliest first.
    pub probes: Vec<Vec<Probe>>,
    /// For each target that is a job, when it ran and whether it succeeded.
    pub runs: Vec<Vec<(Time, bool)>>,
    /// The requests that sinks accepted, earliest first.
    pub notifications: Vec<Notification>,
    /// The calls to the dead man's switch, each with its node.
    pub alive_calls: Vec<(Time, usize)>,
    /// Operators' requests to the API.
    pub writes: Vec<Write>,
    /// How often each test message of [`Action::Ping`](crate::scenario::Action::Ping) arrived, by sender,
    /// receiver, size class and second of sending.
    pub pings: BTreeMap<(usize, usize, usize, u8), u32>,
    pub log: Vec<LogLine>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeRecord {
    /// The processes that ran on the node, one for each start.
    pub boots: Vec<Boot>,
    /// For each target, the status that the API returned, polled every second and after each event.
    pub statuses: Vec<Series<Option<Status>>>,
    /// The events that the node published on `/v1/events`.
    pub events: Vec<Event>,
    /// Samples of the last-check times that the API reported. Stale targets are left out.
    pub ages: Vec<Age>,
    /// The other nodes that `/v1/members` listed as alive or suspect.
    pub live_members: Series<BTreeSet<usize>>,
    /// The peers that the node logged as dead, each with the time of the log line.
    pub deaths: Vec<(Time, usize)>,
    /// The route changes that the node logged since its last start, each as the peer and the new transport.
    pub reroutes: Vec<(usize, &'static str)>,
    /// The transport and the round-trip time to each peer at the end of the run. With packet loss, those
    /// of a link that depends on TCP may be up to 3 s older.
    pub links: BTreeMap<usize, (&'static str, Option<Duration>)>,
    /// The sinks that `/v1/alerts` showed as failing.
    pub failing_sinks: Series<BTreeSet<usize>>,
    /// The silences that `/v1/alerts` listed, as indexes in [`Record::writes`].
    pub silences: Series<BTreeSet<usize>>,
    /// For each item in [`crate::Environment::items`], the version that the API showed. A version is
    /// identified by the step that wrote it, as an index in [`crate::Environment::effects`].
    pub items: Vec<Series<Option<usize>>>,
    /// The outages of each target in `/v1/incidents`, read shortly before the end and at the end.
    pub incidents: Series<BTreeMap<usize, Vec<StoredIncident>>>,
    /// The incidents in `/v1/incidents` that are not outages, oldest first, read at the end of the run.
    pub other_incidents: Vec<OtherIncident>,
    /// The times at which the node logged that its config file is not in effect.
    pub file_conflicts: Vec<Time>,
    /// The uptime of each target at the end of the run.
    pub uptime: BTreeMap<usize, Uptime>,
    /// The new state in each of a target's recent transitions, read at the end of the run.
    pub transitions: BTreeMap<usize, Vec<State>>,
    /// The node's traffic to other nodes, without encryption and headers.
    pub sent: Bytes,
    /// The node's traffic from other nodes, without encryption and headers.
    pub received: Bytes,
    /// The running total of `sent` in bytes, sampled every second.
    pub sent_bytes: Series<u64>,
    /// The bytes of `sent` by protocol.
    pub sent_by_kind: BTreeMap<&'static str, u64>,
    /// The arrival time and the delay of each datagram message from another node that took over 50 ms.
    pub late_arrivals: Vec<(Time, Duration)>,
    /// The times at which the node opened two-way TCP connections.
    pub dials: Vec<Time>,
    /// The number of datagrams that the node sent to test its links.
    pub link_probes: u64,
    /// The longest time that the node's event loop spent on one input.
    pub longest_turn: Duration,
    /// The targets that had several concurrent statuses in the node's store. Users cannot see this.
    pub conflicts: Series<BTreeSet<usize>>,
    /// The time at which the node's event loop was first found spinning without work. Users cannot see this.
    pub spins: Option<Time>,
}

impl NodeRecord {
    /// Returns the times when the node had a process.
    #[must_use]
    pub fn uptimes(&self) -> Spans {
        self.boots.iter().map(|it| (it.from, it.until)).collect()
    }

    #[must_use]
    pub fn boot(&self, at: Time) -> Option<&Boot> {
        let mut boots = self.boots.iter();
        boots.rfind(|it| (it.from..it.until).contains(&at))
    }

    /// Returns the times when the API returned a status of `target` that satisfies `holds`.
    pub fn shows(&self, target: usize, holds: impl Fn(&Status) -> bool) -> Spans {
        self.statuses[target].when(|status| status.as_ref().is_some_and(&holds))
    }

    /// What the API returned for `target` at `at`.
    #[must_use]
    pub fn status(&self, target: usize, at: Time) -> Option<Status> {
        self.statuses[target].at(at).copied().flatten()
    }
}

/// One process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Boot {
    pub from: Time,
    /// Its end, or [`crate::NEVER`].
    pub until: Time,
    pub exit: Exit,
    /// The process ran without a `cluster` section.
    pub is_standalone: bool,
    /// Where the process resumed the event stream: the stream's id and the last restored event's position.
    pub cursor: (u64, u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// The process was killed, or still runs.
    Killed,
    /// The process shut down after SIGTERM.
    Stopped,
    /// The process exited because another node has the same name.
    NameTaken,
    /// The process exited because another node has the same address.
    AddressTaken,
}

/// A target's state, with the reasons for `unknown` that the manual distinguishes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    Up,
    Down,
    /// `unknown`, because too few nodes have confirmed a failure.
    Unconfirmed,
    /// `unknown`, because no node can check the target.
    Unchecked,
    /// `unknown`, because the target has no result yet.
    New,
    Paused,
}

impl State {
    /// Whether the state is an outage, as `roundsman status --fail-on down` defines it.
    #[must_use]
    pub const fn is_outage(self) -> bool {
        matches!(self, Self::Down | Self::Unconfirmed)
    }
}

/// A response of `GET /v1/targets/NAME`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Status {
    pub state: State,
    /// Whether the status is so old that the public page shows "no recent data" in place of "up".
    pub is_stale: bool,
    /// The number of the last transition.
    pub number: u32,
    /// The version of the target's definition, which the simulator puts in the label `edition`.
    pub edition: u32,
}

/// An entry of `/v1/events`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Event {
    pub at: Time,
    pub target: usize,
    /// The new state; `None` if the target was deleted.
    pub to: Option<State>,
    pub was_down: bool,
    /// A number that identifies the reason for the new state.
    pub reason: u32,
    pub number: u32,
    /// The transition's timestamp in milliseconds, which is the same on all nodes.
    pub stamp: i64,
    /// The event's position in the node's event stream.
    pub position: u64,
}

/// An entry of `/v1/incidents`. Its timestamps are in the unit of [`Event::stamp`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredIncident {
    /// Set if only the checks from this zone failed.
    pub zone: Option<Arc<str>>,
    pub began: i64,
    /// Its end, with `recovered`, `paused`, `deleted` or `unknown`. It is `None` while the incident lasts.
    pub ended: Option<(i64, &'static str)>,
    /// The first reason and each later one, as in [`Event::reason`].
    pub reasons: Vec<(i64, u32)>,
    /// The notifications, each with its timestamp, its sink and whether it was a recovery.
    pub notifications: Vec<(i64, usize, bool)>,
}

/// An entry of `/v1/incidents` that is not an outage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OtherIncident {
    /// `gap`, `node`, `zone` or `uplink`.
    pub kind: &'static str,
    /// The name of the target, node or zone.
    pub name: Arc<str>,
    /// The first cause.
    pub cause: Arc<str>,
    /// Its times and notifications.
    pub stored: StoredIncident,
}

/// An API response that gives the age of a target's status, as the time of the target's last check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Age {
    pub at: Time,
    pub target: usize,
    /// The reported time of the last check. The real check must be at least this recent.
    pub checked: Time,
    pub status: Status,
    pub owner: Option<usize>,
}

/// A request that a node sent to a target, or a job's heartbeat that a node accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Probe {
    pub at: Time,
    pub took_ms: u32,
    pub node: u16,
    /// Whether another node requested the probe to confirm a failure.
    pub is_vote: bool,
    pub response: Response,
}

impl Probe {
    /// When its result arrived.
    #[must_use]
    pub fn end(&self) -> Time {
        self.at + Duration::from_millis(self.took_ms.into())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Response {
    Good,
    /// The target refused the connection or responded with an error.
    Bad,
    Missing,
}

/// A request that a sink accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notification {
    pub at: Time,
    pub node: usize,
    pub sink: usize,
    /// The key of the incident to open or update, for a sink that tracks incidents, such as PagerDuty.
    pub group: u64,
    /// Whether the request resolves the incident of `group`.
    pub closes_group: bool,
    pub alerts: Vec<Alert>,
}

/// One item of a notification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alert {
    pub key: String,
    /// The key of its alert group. A message to a sink that is not `keyed` may mix several groups.
    pub group: u64,
    /// The label `alertname`, such as `TargetDown`.
    pub alertname: &'static str,
    /// The name of the target, node or zone.
    pub name: Arc<str>,
    pub state: State,
    pub reason: Arc<str>,
    /// For a target that each zone checks separately, a description of its state in every zone.
    pub zones: Option<Arc<str>>,
    /// The start of the incident according to the alert's timestamp, which is wrong if a node's wall clock
    /// was wrong.
    pub began: Time,
    /// The timestamp of the outage's first failed check.
    pub first_failure: Option<Time>,
    /// The kind under which the incident is listed, such as `gap`; `None` for a warning.
    pub incident: Option<&'static str>,
    /// The start and the end that the message shows, in the unit of [`Event::stamp`].
    pub shown: (i64, Option<i64>),
    /// Why the alert ended: `recovered`, `paused` or `deleted`. It is `None` unless the alert is a recovery.
    pub end: Option<&'static str>,
}

/// A request that changes one target or one item through the API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    pub at: Time,
    /// The node that it was sent to.
    pub node: usize,
    /// The scenario step that made the request, as an index in [`crate::Environment::effects`].
    pub effect: usize,
    /// The target, or the item if that is the subject of the step.
    pub target: usize,
    /// The version of the target's definition that the request replaces, as the node showed it just before.
    pub replaced: Option<u32>,
    /// When a successful response arrived.
    pub acknowledged: Option<Time>,
    /// For each node, the result of a read that waited for this write: when the response arrived, and which
    /// version of the target's definition it showed.
    pub reads: BTreeMap<usize, (Time, Option<u32>)>,
}

/// A target's uptime over the whole run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Uptime {
    pub up: Duration,
    pub down: Duration,
    /// Whether the API marks the uptime as `partial`, which means that it omits some time.
    pub is_partial: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogLine {
    pub at: Time,
    /// The node that logged the line; `None` if the line announces a scenario step.
    pub node: Option<usize>,
    /// Whether the line is of a frequent kind, such as the result of a single probe.
    pub is_verbose: bool,
    pub target: Option<Arc<str>>,
    pub message: String,
}
