//! Decides from a scenario and its [`Record`] which invariants were violated.
//!
//! The checkers may use only what a user could know, so they must not import the node or the simulated
//! cluster. Their time limits come from the manual. `truth.rs` works out what really happened. `limits.rs`
//! lists the cases in which no node can know a target's state. Each other file checks a group of invariants.

mod alerts;
mod config;
mod due;
mod duplicates;
mod false_pages;
mod faults;
mod groups;
mod independence;
mod items;
mod journal;
mod keys;
mod limits;
mod links;
mod pairing;
mod recoveries;
mod retries;
mod rings;
mod routing;
mod schedule;
mod states;
mod streams;
mod truth;

use std::fmt;

use base::Time;
use serde::{Deserialize, Serialize};

use crate::environment::Environment;
use crate::record::Record;
use crate::spans::Spans;
pub(crate) use config::{CONVERGENCE, disagreement};
pub use independence::{check_independence, without_unrelated};
pub(crate) use truth::{Truth, recovery_time, verdict_time};

/// A property that must hold in every run.
///
/// The letters A to G are the groups in `docs/internals/simulator.md`. T and B are the bounds in
/// `docs/reference/alerting.md`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Invariant {
    /// Group A: if a target fails or cannot be checked for B, every matching sink that a running node can
    /// reach has an open alert about the target. A node's own fault, such as a full disk, needs an alert too.
    NoSilence,
    /// Group A: a sink with keys receives such an outage or gap under a key that it has not seen, unless the
    /// manual lets it share the ring of another one.
    OutageRings,
    /// Group A: if checks can run and at most one restart or takeover intervenes, alerts and recoveries
    /// arrive within T.
    TimelyAlert,
    /// Group A: the dead man's switch is not called while any sink lacks an alert that [`Self::NoSilence`]
    /// requires.
    HonestSwitch,
    /// Group B: no sink receives an alert about a problem that does not exist.
    NoFalsePage,
    /// Group B: a target's downtime does not grow while it passes for every node with a working network path.
    NoFalseDowntime,
    /// Group C: a sink receives a recovery only after a problem notification with the same alert key.
    RecoveryFollowsProblem,
    /// Group C: a recovery is sent only after a passed check or an operator's action.
    RecoveryHasEvidence,
    /// Group C: after a target recovers, its alert is resolved within B.
    RecoveryIsSent,
    /// Group C: a sink receives an alert twice only after a fault of a node, the network or the sink.
    NoDuplicate,
    /// Group D: the public page shows "up" only if a check has passed recently.
    NoFalseUp,
    /// Group D: a target's uptime is marked as partial if it includes time without checks.
    HonestUptime,
    /// Group E: adding a target or briefly restarting a node leaves all unrelated notifications unchanged.
    Independence,
    /// Group F: targets appear and disappear only as the operator specified.
    OperatorOwnsConfig,
    /// Group F: sinks, maintenance windows and other items from the API appear, change and disappear only as
    /// the operator specified.
    OperatorOwnsItems,
    /// Group G: the traffic between nodes is at most a fixed multiple of the size of the changed data.
    BoundedTraffic,
    /// Group G: connected nodes soon show the same items, and the same targets in the same states.
    Convergence,

    /// A sink receives alerts only about targets that it matches and that are not silenced.
    AlertsAreRouted,
    /// An alert about a target that is checked from each zone names every zone in which it fails.
    ZonesAreNamed,
    /// The API lists every silence until it ends, and no working sink as failing.
    AlertStatusIsCurrent,
    /// The API shows a target's true state within the time that its check settings need for a verdict.
    TimelyState,
    /// A target whose checks pass is not shown as stale.
    NoFalseStale,
    /// A target is shown as `down` only if a quorum of nodes has voted, and most of them saw it fail.
    NoFalseDown,
    /// A healthy target keeps its state. A standalone node changes states as `fall` and `rise` specify.
    NoInventedTransition,
    /// If the API reports that a target was checked at some time, the status is at least that recent.
    HonestAge,
    /// The event stream and the state history lose no transition, even across a restart.
    CompleteHistory,
    /// All nodes list the same incidents. Each outage in an event stream has one, with its start, end and reason.
    CompleteIncidents,
    /// An incident lists only an outage that occurred and notifications that arrived, and ends with its outage.
    HonestIncidents,
    /// A read that passes the version token from a write's response never returns data older than that write.
    ReadYourWrites,
    /// The time between two checks of a target is at most its interval plus the time to detect a dead node.
    /// A retry that is due is made, also by a new owner.
    NoneUnchecked,
    /// Checks keep their schedule, never overlap, and never come in a burst. Only an incomplete
    /// streak is retried.
    NoBurst,
    /// Only current nodes in a target's zones probe it, and none while it is paused.
    ProbesAreAllowed,
    /// Connected nodes list each other as alive, and never declare each other dead.
    NoFalseDeath,
    /// Messages of every size arrive between connected nodes, and only once.
    MessagesArriveOnce,
    /// Each pair of nodes uses the most direct transport that works. A node logs each fallback only once.
    BestRoute,
    /// If all nodes reach each other by UDP, they open no two-way TCP connections. They also send only a
    /// limited number of packets to test their links.
    FlatNetworkIsCheap,
    /// If two nodes have the same address, the one that joins later is rejected, and no other node is.
    UniqueAddress,
    /// A node with nothing to do sleeps instead of waking up repeatedly.
    NoBusyLoop,
}

impl Invariant {
    /// How much a violation harms a user.
    #[must_use]
    pub const fn harm(self) -> Harm {
        match self {
            Self::NoSilence
            | Self::OutageRings
            | Self::NoFalsePage
            | Self::NoFalseDowntime
            | Self::NoFalseDown
            | Self::AlertsAreRouted
            | Self::RecoveryHasEvidence
            | Self::RecoveryIsSent
            | Self::NoFalseUp
            | Self::OperatorOwnsConfig
            | Self::OperatorOwnsItems
            | Self::ReadYourWrites
            | Self::CompleteHistory
            | Self::Convergence
            | Self::UniqueAddress => Harm::Serious,
            _ => Harm::Minor,
        }
    }
}

/// The class of a violation, which decides whether it must be fixed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Harm {
    /// No alert by B, a false page, recovery or "up", or a lost write.
    Serious,
    /// Anything else, such as an incident's timestamp or an extra check.
    Minor,
}

/// A report that an invariant did not hold at some time.
#[derive(Clone, PartialEq, Eq)]
pub struct Violation {
    pub invariant: Invariant,
    pub at: Time,
    pub node: Option<usize>,
    pub target: Option<usize>,
    pub message: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let invariant = self.invariant;
        let at = seconds(self.at);
        let harm = match invariant.harm() {
            Harm::Serious => "serious",
            Harm::Minor => "minor",
        };
        write!(f, "{harm} {invariant:?} at {at}: {}", self.message)
    }
}

/// Failed assertions print this form, which must show the harm too.
impl fmt::Debug for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

fn seconds(at: Time) -> String {
    format!("{:.1}s", at.0 as f64 / 1e6)
}

/// A function that checks some invariants on a finished run, and adds what it finds to `Violations`.
type Checker = fn(&Truth<'_>, &mut Violations);

const CHECKERS: [Checker; 27] = [
    alerts::no_silence,
    rings::outage_rings,
    false_pages::no_false_page,
    routing::routing,
    routing::alert_status,
    faults::faults,
    pairing::pairing,
    states::no_false_up,
    states::uptime,
    states::timely_state,
    states::no_false_stale,
    states::no_false_down,
    states::honest_age,
    config::operator_owns_config,
    config::replication,
    config::read_your_writes,
    items::items,
    journal::complete_incidents,
    journal::honest_incidents,
    streams::no_invented_transition,
    streams::complete_history,
    schedule::none_unchecked,
    schedule::no_burst,
    retries::retries,
    schedule::probes_are_allowed,
    links::membership,
    links::transport,
];

/// Checks every invariant but [`Invariant::Independence`], which compares two runs. Returns the
/// violations in the order of time.
#[must_use]
pub fn check(env: &Environment, record: &Record) -> Vec<Violation> {
    let truth = Truth::new(env, record);
    let mut violations = Violations(Vec::new());
    CHECKERS
        .iter()
        .for_each(|checker| checker(&truth, &mut violations));
    let mut violations = violations.0;
    // Some checkers use time intervals that extend past the end of the run. Drop violations after the end.
    violations.retain(|it| it.at <= env.end());
    violations.sort_by_key(|it| (it.at, it.invariant));
    violations
}

/// The node and the target that a violation is about.
type About = (Option<usize>, Option<usize>);

#[derive(Debug)]
struct Violations(Vec<Violation>);

impl Violations {
    fn add(&mut self, invariant: Invariant, at: Time, (node, target): About, message: String) {
        self.0.push(Violation {
            invariant,
            at,
            node,
            target,
            message,
        });
    }

    /// Adds a violation at the earliest of `times`, unless `times` is empty.
    fn forbid(
        &mut self,
        invariant: Invariant,
        times: &Spans,
        about: About,
        message: impl FnOnce(Time) -> String,
    ) {
        if let Some(at) = times.first() {
            self.add(invariant, at, about, message(at));
        }
    }
}
