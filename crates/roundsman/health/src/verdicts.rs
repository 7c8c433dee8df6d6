//! Turns the results of checks into statuses. It does not know when checks start or who is
//! notified.
//!
//! Suppose that a shop with `fall: 3` times out for the third time in a row:
//!
//! 1. `evidence.rs` makes sure that this node's own network is not to blame.
//! 2. `results.rs` counts the failure, and finds that the shop should now be down.
//! 3. `votes.rs` asks peers to probe the shop too, and they answer in `votes/voter.rs`.
//! 4. If they agree, `status.rs` writes `down`.
//!
//! Start reading at [`Verdicts::count`], and drain [`Verdicts::poll`] after every call.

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

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use base::{NodeId, Slot, Time, Wall};
use model::alerting::Warning;
use model::container::Watch;
use model::{Check, CheckResult, Definition, Dial, Reason, Source};

use crate::cluster::uplink::{self, Avoided, Uplink};
use crate::cluster::{Cluster, LogEvent, Streak, VoteReply};
use crate::context::Context;
use amend::Amendments;
pub(crate) use cause::{Cause, is_cut_off_detail};
use coverage::Coverage;
use evidence::Evidence;
use lateness::Lateness;
use overall::Overalls;
use status::StatusWrites;
use votes::Voting;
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

/// Reaches *verdicts*. A verdict is the decision to change a target's state, which ends a
/// [streak](crate::targets::Counters). It is *pending* from the streak's first result until the
/// status is written. To *declare* a state is to write it to the store.
#[derive(Debug, Default)]
pub(crate) struct Verdicts {
    uplink: Uplink,
    evidence: Evidence,
    voting: Voting,
    coverage: Coverage,
    lateness: Lateness,
    writes: StatusWrites,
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
            self.evidence.deadline(),
            self.confirmation_probes.deadline(),
            self.overalls.is_due().then_some(now),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Does the periodic work. Call it once a second.
    pub(crate) fn retry(&mut self, cx: &mut Context<'_>) {
        let peers = cx.members().peer_addresses();
        self.uplink.handle(cx.now, uplink::Input::Peers(peers));
        self.expire_unproven(cx);
        if self.coverage.update_contact(cx, &self.uplink) {
            self.effects.push_back(Effect::AllGapsChanged);
        }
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
        self.voting.forget_lost_rounds(slot);
        self.writes.stop_awaiting_peer(slot);
    }

    pub(crate) fn stop_checking(&mut self, slot: Slot) {
        self.evidence.forget(slot);
        self.extra_passes.remove(&slot);
        self.yields.forget_inconclusive(slot);
    }

    /// Forgets everything about a deleted target, because its slot will be reused for another.
    pub(crate) fn remove(&mut self, cx: &mut Context<'_>, slot: Slot) {
        self.drop_vote_round(slot);
        self.disown(slot);
        self.stop_checking(slot);
        self.yields.end_chain(slot);
        self.writes.forget_own(slot);
        self.new_reasons.remove(&slot);
        self.coverage.forget_failures(slot);
        self.confirmation_probes.forget(slot);
        self.uplink.handle(cx.now, uplink::Input::Forget(slot));
    }

    pub(crate) fn times_outvoted(&self, slot: Slot) -> u8 {
        self.voting.times_outvoted(slot)
    }

    pub(crate) fn seed(&mut self, seed: u64) {
        self.voting.seed(seed);
    }

    pub(crate) fn votes_deadline(&self) -> Option<Time> {
        self.voting.deadline()
    }

    pub(crate) fn vote_received(&mut self, now: Time, from: NodeId, reply: VoteReply) {
        self.voting.record(now, from, reply);
    }

    pub(crate) fn ping_silent_members(&mut self, cluster: &mut Cluster, now: Time) {
        self.voting.ping_silent_members(cluster, now);
    }

    pub(crate) fn yield_stored(
        &mut self,
        cx: &mut Context<'_>,
        node: &Arc<str>,
        target: &Arc<str>,
        key: &[u8],
    ) {
        let changed = self.yields.apply_stored(cx, node, target, key);
        self.effects.extend(changed.map(Effect::GapChanged));
    }

    pub(crate) fn member_returned(&mut self, cx: &mut Context<'_>, name: &Arc<str>) {
        let slots = self.yields.member_returned(cx, name).into_iter();
        self.effects.extend(slots.map(Effect::RoleChanged));
    }

    pub(crate) fn take_back_target(&mut self, cx: &mut Context<'_>, name: &str) {
        self.yields.take_back_target(cx, name);
    }

    pub(crate) fn expire_yields(&mut self, cx: &mut Context<'_>) {
        self.yields.expire_yields(cx);
    }

    pub(crate) fn streak_received(&mut self, cx: &Context<'_>, streak: &Streak) {
        self.coverage.streak_received(cx, streak);
    }

    pub(crate) fn set_late_owners(
        &mut self,
        cx: &Context<'_>,
        owners: &[Arc<str>],
        is_reviewing: bool,
    ) {
        if self.coverage.set_late_owners(cx, owners, is_reviewing) {
            self.effects.push_back(Effect::AllGapsChanged);
        }
    }

    pub(crate) fn review_watermarks(
        &mut self,
        cx: &Context<'_>,
        has_alert: impl Fn(&str) -> bool,
    ) -> Vec<LogEvent> {
        self.lateness.review(cx, has_alert)
    }

    pub(crate) const fn lateness(&self) -> &Lateness {
        &self.lateness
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
