//! The component that turns the results of checks into statuses.
//!
//! Suppose that a shop with `fall: 3` times out for the third time in a row:
//!
//! 1. `evidence.rs` makes sure that this node's own network is not to blame.
//! 2. `results.rs` counts the failure, and finds that the shop should now be down.
//! 3. `votes.rs` asks peers to probe the shop too, and they answer in `votes/voter.rs`.
//! 4. If they agree, `status.rs` writes `down`.
//!
//! Later, `recovery.rs` decides whether a pass may end the outage. Start reading at
//! [`Verdicts::count`], and drain [`Verdicts::poll`] after every call. This module does not know
//! when checks start or who is notified.
//!
//! - A *slot* is a target's index on this node. The *agent* runs the probes.
//! - A target's *owner* is the node that checks it and writes its status.
//! - A *streak* is a run of results that has not changed the status yet: `fall` failures make a
//!   target down, and `rise` passes make it up again. A *verdict* is the decision that ends it.
//! - An *outage* is the state `down`, or `unknown` because too few voters have confirmed a failure.
//! - A check is *inconclusive* if it neither passes nor fails. A node that gets no other results
//!   *yields* the target to the next node (`yields.rs`). If no node gets any, the target has a
//!   *gap* (`coverage.rs`).
//! - A *path* is the way that a check travels, such as public IPv4 or a proxy. The *uplink* tracks
//!   which of this node's paths work.
//! - A *watermark* is a time since which an owner has checked all its targets of one interval, with
//!   no verdict pending. Owners send their watermarks to their peers.

mod amend;
mod cause;
mod containers;
mod coverage;
mod dependencies;
mod evidence;
mod lateness;
mod onset;
mod overall;
mod reasons;
mod recovery;
mod results;
mod status;
mod votes;
mod yields;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use base::{Duration, NodeId, Slot, Ticket, Time, Wall};
use model::alerting::Warning;
use model::container::Watch;
use model::outcome::Probed;
use model::{Check, CheckResult, Definition, Dial, Reason, Source, Status};

use crate::cluster::LogEvent;
use crate::context::Context;
use crate::uplink::{self, Attempt, Avoided, Uplink};
use amend::Amendments;
pub(crate) use cause::{Cause, is_cut_off_detail};
use coverage::LateReview;
use overall::Overalls;
use votes::rounds::VoteRounds;
use votes::voter::ConfirmationProbes;
use yields::Yields;

/// Why a target has a status, or is about to get one.
struct Why {
    /// [`Reason::None`] if nothing has failed.
    reason: Reason,
    detail: Option<Arc<str>>,
}

impl Why {
    fn is_failure(&self) -> bool {
        self.reason != Reason::None
    }
}

/// What the rest of the node must do.
#[derive(Debug)]
pub(crate) enum Effect {
    /// Have the agent prepare the probe of a target that this node does not own.
    Define(Slot, Arc<Definition>, Source),
    /// That probe is no longer needed.
    Undefine(Slot),
    /// Open a connection that tests a path.
    Connect(Box<Dial>),
    /// How a check counts, after the evidence about its path.
    Judged(Slot, CheckResult),
    /// The result of evaluating the overall status of a target with `each`.
    Overall(Slot, CheckResult),
    /// The paths in use, each with whether it is lost.
    Paths(Vec<(Arc<str>, bool)>),
    /// Log this event, subject to the rate limit.
    Event(LogEvent),
    /// Log this event regardless of the rate limit.
    RareEvent(LogEvent),
    /// Start this probe, which is not a regular check: it serves a peer's vote request or tests the uplink.
    Probe(Check),
    /// A probe for a peer's vote request has waited too long for capacity.
    ProbeDelayed,
    /// Check the target ahead of its schedule.
    CheckSoon(Slot),
    /// Check the failing targets ahead of schedule, because the uplink is lost and they should be yielded.
    CheckFailing,
    /// The target's streak counters have changed and must be stored.
    CountersChanged(Slot),
    /// The target's counters were reset, so any stored counters are obsolete.
    CountersReset(Slot),
    /// This node may have to start or stop retrying a target that it has yielded.
    RoleChanged(Slot),
    /// A check has failed while the target has an outage.
    StillFailing(Slot),
    /// The target's gap may have begun or ended.
    GapChanged(Slot),
    /// The gap of any target may have begun or ended.
    AllGapsChanged,
    /// Store these warnings for a target that is checked separately from each zone (`each`).
    Warnings(Slot, Vec<Warning>),
    /// This node has written a status that begins, amends or ends an outage.
    Outage(Slot, Box<crate::targets::StatusEntry>),
    /// At this time, the named path was lost (`true`), or was restored or went out of use.
    PathChanged(Time, Arc<str>, bool),
    /// The set of sink servers that must not receive notifications has changed.
    Avoid(Avoided),
}

/// Turns the results of checks into statuses.
#[derive(Debug, Default)]
pub(crate) struct Verdicts {
    uplink: Uplink,
    /// Failed checks that would mark their target as down, and wait for an uplink test to pass.
    unproven: BTreeMap<Slot, (Attempt, Probed)>,
    /// The names of the paths whose loss has been logged.
    lost_paths: BTreeSet<Arc<str>>,
    /// The running checks of targets that go down at their first failure (`fall: 1`). If a check is still
    /// running at the given time, this node tests its uplink.
    decisive_checks: VecDeque<(Time, Slot, Ticket)>,
    /// Whether this node receives too few packets from its peers, although it considers them alive.
    is_cut_off: bool,
    late_review: LateReview,
    /// Maps each peer whose watermarks are overdue, even briefly, to the time at which they became overdue.
    overdue_since: BTreeMap<Arc<str>, Time>,
    /// Maps each failing target that a peer owns to (when the owner's report arrived, failure duration then).
    failing_elsewhere: BTreeMap<Slot, (Time, Duration)>,
    /// The late watermarks, as (owner, check interval).
    late_watermarks: BTreeSet<(NodeId, Duration)>,
    /// For each (owner, check interval), the last time at which the owner was not expected to send a
    /// watermark. Lateness is measured from that time at the earliest.
    lateness_baselines: BTreeMap<(NodeId, Duration), Time>,
    /// When [`Self::review_watermarks`] last ran.
    watermarks_reviewed_at: Time,
    /// Statuses written by this node that are not on disk yet.
    unstored: BTreeMap<Slot, Status>,
    /// Targets for which another node has written a new status that is not on this node's disk yet.
    awaited_statuses: BTreeSet<Slot>,
    /// For each target, how many vote rounds in a row this node has lost because peers saw the target pass.
    outvoted: BTreeMap<Slot, u8>,
    /// When this node last lost a vote round because a target timed out here but passed on its peers.
    outvoted_at: Option<Time>,
    /// When a missing quorum was last logged.
    quorum_logged_at: Option<Time>,
    vote_rounds: VoteRounds,
    /// The earliest time at which the members that a vote round waits for are pinged again.
    ping_at: Time,
    amendments: Amendments,
    /// Targets that are down and now fail for a different reason, with the number of such checks in a row.
    new_reasons: BTreeMap<Slot, (Reason, u16)>,
    /// The memory of each container's target, as its last check has returned it.
    containers: BTreeMap<Slot, Watch>,
    /// When a probe outside the schedule last passed, for each target that has had no regular pass
    /// or failure since. `onset.rs` uses it to date the target's next outage.
    extra_passes: BTreeMap<Slot, Wall>,
    confirmation_probes: ConfirmationProbes,
    yields: Yields,
    overalls: Overalls,
    effects: VecDeque<Effect>,
}

impl Verdicts {
    /// Deletes from the store all yields of a node that was removed from the cluster (forgotten).
    pub(crate) fn delete_yields_of(&self, cx: &mut Context<'_>, node: &str) {
        for target in self.yields.targets(node) {
            cx.cluster
                .write(cx.now, crate::cluster::unable_key(node, target), None);
        }
    }

    pub(crate) fn poll(&mut self) -> Option<Effect> {
        crate::context::pop(&mut self.effects)
    }

    pub(crate) fn deadline(&self, now: Time) -> Option<Time> {
        let deadlines = [
            self.uplink.deadline(),
            self.decisive_checks.front().map(|(due, _, _)| *due),
            self.confirmation_probes.deadline(),
            self.overalls.is_due().then_some(now),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Does the periodic work. Call it once a second.
    ///
    /// Tells the uplink who the peers are, decides the failures that have waited too long for a
    /// test of their path, and reviews whether this node is cut off from its peers. Then repeats
    /// the checks and evaluations that had no result.
    pub(crate) fn retry(&mut self, cx: &mut Context<'_>) {
        let peers = cx.members().peer_addresses();
        self.uplink.handle(cx.now, uplink::Input::Peers(peers));
        self.expire_unproven(cx);
        self.update_contact(cx);
        self.overalls.retry();
        self.retry_inconclusive(cx);
    }

    /// Schedules an extra check of a target, which is requested within a second after `at`.
    pub(crate) fn retry_at(&mut self, at: Time, slot: Slot) {
        self.yields.retry_at(at, slot);
    }

    /// Records that this node no longer owns a target. A verdict in progress is kept and finishes during the
    /// handover. If it were dropped, a peer that keeps joining and leaving would interrupt every verdict.
    pub(crate) fn disown(&mut self, slot: Slot) {
        self.outvoted.remove(&slot);
        self.awaited_statuses.remove(&slot);
    }

    /// Forgets the inconclusive checks of a target that this node no longer checks.
    pub(crate) fn stop_checking(&mut self, slot: Slot) {
        self.unproven.remove(&slot);
        self.extra_passes.remove(&slot);
        self.yields.forget_inconclusive(slot);
    }

    /// Forgets everything about a deleted target, because its slot will be reused for another.
    pub(crate) fn remove(&mut self, cx: &mut Context<'_>, slot: Slot) {
        self.drop_vote_round(slot);
        self.disown(slot);
        self.stop_checking(slot);
        self.yields.end_chain(slot);
        self.unstored.remove(&slot);
        self.new_reasons.remove(&slot);
        self.failing_elsewhere.remove(&slot);
        self.confirmation_probes.forget(slot);
        self.uplink.handle(cx.now, uplink::Input::Forget(slot));
    }

    /// How many times in a row this node was outvoted on a target.
    pub(crate) fn times_outvoted(&self, slot: Slot) -> u8 {
        self.outvoted.get(&slot).copied().unwrap_or(0)
    }

    pub(crate) const fn uplink(&self) -> &Uplink {
        &self.uplink
    }

    pub(crate) const fn yields(&self) -> &Yields {
        &self.yields
    }

    pub(crate) const fn overalls(&self) -> &Overalls {
        &self.overalls
    }
}

/// The stored [`Warning`]s, by target name.
pub(crate) type Warnings = BTreeMap<Arc<str>, Arc<[Warning]>>;
