//! The component that turns the results of checks into statuses.
//!
//! A result is tested as evidence (`evidence.rs`, `recovery.rs`) and counted (`results.rs`). A `down`
//! needs votes (`votes.rs`, `voter.rs`) before it is written (`status.rs`). A target without a result
//! goes to the next node (`yields.rs`), and has a gap if no node gets one (`coverage.rs`). Start
//! reading at [`Verdicts::count`], and drain [`Verdicts::poll`] after every call. Does not know when
//! checks start or who is notified.

mod amend;
mod coverage;
mod evidence;
mod lateness;
mod older;
mod overall;
mod reasons;
mod recovery;
mod results;
mod status;
mod voter;
mod votes;
mod yields;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use base::{Duration, NodeId, Slot, Ticket, Time};

use crate::alerts::Warning;
use crate::cluster::LogEvent;
use crate::context::Context;
use crate::input::{Check, Output, Probed};
use crate::outcome::Reason;
use crate::status::Status;
use crate::uplink::{Attempt, Avoided, Uplink};
use amend::Amendments;
use overall::Overalls;
use voter::ConfirmationProbes;
use yields::Yields;

/// The reason and the detail of a failure.
type Why = (Reason, Option<Arc<str>>);

/// What the rest of the node must do.
#[derive(Debug)]
pub(crate) enum Effect {
    /// Pass this to the agent.
    Output(Output),
    /// Log this, subject to the rate limit.
    Event(LogEvent),
    /// Log this in any case.
    RareEvent(LogEvent),
    /// Start this confirmation probe.
    Probe(Check),
    /// A confirmation probe has waited too long for capacity.
    ProbeDelayed,
    /// Check the target ahead of its schedule.
    CheckSoon(Slot),
    /// The same for the targets that have begun to fail, so that a peer can take them over.
    CheckFailing,
    /// The target's counters must be stored.
    CountersChanged(Slot),
    /// Its stored counters, if it has any, belong to a previous status.
    CountersReset(Slot),
    /// This node may have to start or stop retrying it.
    RoleChanged(Slot),
    /// Its checks have stopped or started to give results.
    GapChanged(Slot),
    /// The same for any target.
    AllGapsChanged,
    /// Store these warnings of a target with `each`.
    Warnings(Slot, Vec<Warning>),
    /// The servers of sinks to avoid have changed.
    Avoid(Avoided),
}

/// See the module documentation.
#[derive(Debug, Default)]
pub(crate) struct Verdicts {
    uplink: Uplink,
    /// Timeouts and refusals that would make a verdict, and wait for a witness.
    unproven: BTreeMap<Slot, (Attempt, Probed)>,
    /// Running checks whose timeout alone would make a verdict, and when they need a test.
    decisive: VecDeque<(Time, Slot, Ticket)>,
    /// Peers count as alive, but none has sent a packet for a while.
    is_cut_off: bool,
    /// The peers whose watermarks are overdue, and when their targets were last examined.
    late: (Vec<Arc<str>>, Time),
    /// Since when each peer's watermarks have been overdue, however briefly.
    late_since: BTreeMap<Arc<str>, Time>,
    /// The targets that their owners have reported as failing: when, and for how long by then.
    failing_elsewhere: BTreeMap<Slot, (Time, Duration)>,
    /// The owners and intervals whose watermark is late.
    late_watermarks: BTreeSet<(NodeId, Duration)>,
    /// When a watermark was last not expected, and when all were last reviewed.
    excused_watermarks: BTreeMap<(NodeId, Duration), Time>,
    watermarks_reviewed: Time,
    /// How far the targets were searched for those that older members cannot probe.
    older_cursor: usize,
    /// Statuses written by this node that are not on disk yet.
    ahead: BTreeMap<Slot, Status>,
    /// Targets whose new status another node has already written, but which is not yet on this disk
    /// and therefore not shown.
    awaited: BTreeSet<Slot>,
    /// How many times in a row this node was outvoted.
    outvoted: BTreeMap<Slot, u8>,
    /// When this node was last outvoted on a timeout.
    outvoted_at: Option<Time>,
    /// When a missing quorum was last logged.
    quorum_logged_at: Option<Time>,
    amendments: Amendments,
    /// Down targets that now fail for a different reason, with the count of such checks in a row.
    reasons: BTreeMap<Slot, (Reason, u16)>,
    confirmation_probes: ConfirmationProbes,
    yields: Yields,
    overalls: Overalls,
    effects: VecDeque<Effect>,
}

impl Verdicts {
    pub(crate) fn poll(&mut self) -> Option<Effect> {
        crate::context::pop(&mut self.effects)
    }

    pub(crate) fn deadline(&self, now: Time) -> Option<Time> {
        let deadlines = [
            self.uplink.deadline(),
            self.decisive.front().map(|it| it.0),
            self.confirmation_probes.deadline(),
            self.overalls.is_due().then_some(now),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Once a second: repeats the checks and evaluations that had no result.
    pub(crate) fn retry(&mut self, cx: &mut Context<'_>) {
        self.update_contact(cx);
        self.overalls.retry();
        self.retry_inconclusive(cx);
    }

    /// Has a target checked again within a second of this time.
    pub(crate) fn retry_at(&mut self, at: Time, slot: Slot) {
        self.yields.retry_at(at, slot);
    }

    /// This node no longer owns a target. A verdict in progress continues during the handover,
    /// because a peer that keeps coming and going would otherwise interrupt every one.
    pub(crate) fn disown(&mut self, slot: Slot) {
        self.outvoted.remove(&slot);
        self.awaited.remove(&slot);
    }

    /// This node no longer checks a target.
    pub(crate) fn stop_checking(&mut self, slot: Slot) {
        self.yields.remove(slot);
    }

    /// A target is gone, and its slot will be reused.
    pub(crate) fn remove(&mut self, cx: &mut Context<'_>, slot: Slot) {
        self.drop_vote_round(cx, slot);
        self.disown(slot);
        self.stop_checking(slot);
        self.yields.end_relay(slot);
        self.ahead.remove(&slot);
        self.reasons.remove(&slot);
        self.failing_elsewhere.remove(&slot);
        self.confirmation_probes.forget(slot);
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
