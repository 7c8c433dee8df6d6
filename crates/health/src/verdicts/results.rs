//! Applies the `fall` and `rise` rules to check results, and acts when they call for a new state.
//!
//! A target goes down after `fall` failures in a row, and recovers after `rise` passes. Until then,
//! its [`Counters`] hold the *streak*, and they are *at rest* when there is none. A *verdict* is
//! the decision to change the state. Before a `down` is written, peers confirm it in a *vote
//! round*. If too few do, the target becomes `unknown` and is *unconfirmed*. An *outage* is either
//! of the two.
//!
//! A result also shows that the target can be checked, which matters in three ways:
//!
//! - A node whose checks are *inconclusive* (neither pass nor fail) *yields* the target to the next
//!   node. If all yield it, the non-owners keep trying as *standbys*, which write no status. A
//!   node takes the target back when it gets results again. `self.yields` tracks the inconclusive
//!   checks.
//! - If no node gets a result, the target has a *gap*, which raises an alert of its own.
//! - A node sends its peers *watermarks*, which say "I have checked all my targets of this interval
//!   since 12:00:05". Targets that are left out can hold a watermark back, and the peers then
//!   consider all the targets that it covers stale.
//!
//! `cx.active` holds this node's state for each target that it checks, and `cx.row` returns a
//! target's stored status. To *declare* a state is to write it to the store. A [`Defect`] is a
//! deliberate bug that only tests turn on.

use std::sync::Arc;

use base::Slot;
use model::{CheckResult, InconclusiveReason, Reason, State};

use super::cause::Cause;
use super::yields::is_in_contact;
use super::{Effect, Verdicts, Why};
use crate::cluster::Dated;
use crate::context::Context;
use crate::defect::Defect;
use crate::targets::{ActiveCheck, Counters, Role};

/// Counts a pass or a failure in a target's streak, and records whether it confirms the current
/// status. Returns the state that the result calls for, or `None` if the state stays.
fn count_in_streak(active: &mut ActiveCheck, passed: bool) -> Option<State> {
    let new_state = active.counters.step(active.rule, passed);
    active.confirms_status = new_state.is_none() && active.counters.is_at_rest();
    new_state
}

impl Verdicts {
    /// Counts the final result of a check, once it is known whether this node's own network is to
    /// blame. A pass or a failure may change the target's state. Most inconclusive results begin or
    /// continue a gap.
    pub(super) fn apply_result(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        result: CheckResult,
        detail: Option<Arc<str>>,
    ) {
        // A Docker daemon that stops takes its containers with it. If the target depends on a
        // container that cannot be checked, its failure is treated as part of that gap, so that the
        // user gets one alert about the daemon instead of one for each port.
        if matches!(result, CheckResult::Failed(_))
            && let Some(cause) = self.gap_of_container(cx, slot)
        {
            return self.count_inconclusive(cx, slot, InconclusiveReason::Unable, cause.detail);
        }

        match result {
            CheckResult::Passed => self.count_pass(cx, slot, detail),
            CheckResult::Failed(reason) => self.count_failure(cx, slot, Why { reason, detail }),
            // A container that is being started or replaced keeps its state. The daemon has
            // responded, so there is no gap. If the target is up, a pass has just that effect. In
            // any other state, a pass would count towards a recovery.
            CheckResult::Inconclusive(InconclusiveReason::Starting) => {
                if cx.active[slot.index()].counters.state == State::Up {
                    self.count_pass(cx, slot, detail);
                } else {
                    self.wait_for_container(cx, slot);
                }
            }
            // A job may have sent its heartbeat while no node was listening.
            CheckResult::Inconclusive(InconclusiveReason::Waiting) => {
                self.wait_for_heartbeat(cx, slot)
            }
            CheckResult::Inconclusive(inconclusive) => {
                // An inconclusive check usually leaves the status alone. But two kinds of cause can
                // last for days, so they may replace the outdated status with `unknown`. The first
                // is one that only a config change removes.
                self.declare_gap_if_permanent(cx, slot, inconclusive);
                // The second is a domain registry that does not answer.
                if inconclusive.is_about_registry() {
                    self.handle_silent_registry(cx, slot, inconclusive, detail.clone());
                }
                self.count_inconclusive(cx, slot, inconclusive, detail);
            }
        }
    }

    /// Counts a passing check towards the `rise` rule, and acts if that makes the target up. The
    /// pass may also end the target's gap or this node's yield, and advance the watermarks.
    fn count_pass(&mut self, cx: &mut Context<'_>, slot: Slot, detail: Option<Arc<str>>) {
        let active = &mut cx.active[slot.index()];
        active.has_passed = true;
        // Remember the time of the pass. If the target fails later, it bounds when that began.
        active.passed_or_settled.raise(Dated::of(active.last_start));

        // Only a node that has seen a target fail may end its outage, because the target may be
        // failing only from other nodes. So `has_failed` stays set for all the passes of a
        // recovery, and is cleared by the first pass after it.
        let was_already_up = active.counters.state == State::Up;
        if was_already_up {
            active.has_failed = false;
        }

        let before = active.counters;
        let passed = true;
        let new_state = count_in_streak(active, passed);
        self.end_gap_or_take_back(cx, slot, CheckResult::Passed, new_state);

        // A target that is down gets a new reason, such as "refused" instead of "timeout", only
        // after several such failures in a row. A pass restarts that count. The map is nearly
        // always empty, and testing that is cheaper than a removal.
        if !self.new_reasons.is_empty() {
            self.new_reasons.remove(&slot);
        }

        let reason = Reason::None;
        self.act_on_counted_result(cx, slot, before, new_state, Why { reason, detail });
    }

    /// Counts a failed check towards the `fall` rule, and acts if that makes the target down. The
    /// failure may also end the target's gap or this node's yield, and advance the watermarks.
    ///
    /// If the target is down already, the failure may instead change the reason of its outage, for
    /// example from "timeout" to "refused".
    fn count_failure(&mut self, cx: &mut Context<'_>, slot: Slot, why: Why) {
        let active = &mut cx.active[slot.index()];
        active.has_failed = true;

        let before = active.counters;
        let passed = false;
        let new_state = count_in_streak(active, passed);
        self.end_gap_or_take_back(cx, slot, CheckResult::Failed(why.reason), new_state);

        // The alert about the outage may be on hold until a further check has failed.
        if cx.row(slot).is_outage() {
            self.effects.push_back(Effect::StillFailing(slot));
        }

        // `count_new_reason` counts nothing and returns false unless the target is down already.
        if new_state.is_none() {
            let must_change_reason = self.count_new_reason(cx, slot, why.reason);
            if must_change_reason {
                return self.declare_new_reason(cx, slot, why.reason, why.detail);
            }
        }
        self.act_on_counted_result(cx, slot, before, new_state, why);
    }

    /// Acts on the evidence that this node can check a target, after a pass or a failure has been
    /// counted. There are three cases:
    ///
    /// - The result confirms the status or makes the target up, or the target has an outage. The
    ///   gap ends, and a yielded target is taken back if [`Self::end_yield_if_able`] allows that.
    /// - It is any other pass, or this node's second verdict as a standby. The target is taken back
    ///   on the same condition, but the gap stays.
    /// - It is any other failure. The gap stays, or its alert would be resolved before the alert
    ///   about the outage is raised.
    ///
    /// `new_state` is the state that the result calls for, or `None` if the state stays.
    fn end_gap_or_take_back(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        result: CheckResult,
        new_state: Option<State>,
    ) {
        // A standby must not take the target back at its first verdict. That would interrupt the
        // owner, which may be about to reach the same verdict. So the first one is only recorded.
        let is_standby_verdict = new_state.is_some() && !cx.owns(slot);
        let mut is_second_standby_verdict = false;
        if is_standby_verdict {
            is_second_standby_verdict = self.yields.record_standby_verdict(slot);
        }

        let goes_up = new_state == Some(State::Up);
        let confirms_status = cx.active[slot.index()].confirms_status;
        if confirms_status || goes_up || cx.row(slot).is_outage() {
            self.end_gap(cx, slot);
        } else if result == CheckResult::Passed || is_second_standby_verdict {
            self.end_yield_if_able(cx, slot);
        }
    }

    /// Keeps the state of a target that is not up while its container starts.
    fn wait_for_container(&mut self, cx: &mut Context<'_>, slot: Slot) {
        // An open streak would hold back the watermark of all targets until the container has started.
        let counters = &mut cx.active[slot.index()].counters;
        if !counters.is_at_rest() {
            *counters = Counters::new(counters.state);
            self.effects.push_back(Effect::CountersChanged(slot));
        }

        self.end_gap(cx, slot);
        self.advance_watermark(cx, slot);
    }

    /// Handles the check of a push target that is waiting for its heartbeat.
    fn wait_for_heartbeat(&mut self, cx: &mut Context<'_>, slot: Slot) {
        // If the gap was due to this node's lost network, and that is back, heartbeats can arrive
        // again.
        let lacked_uplink = self.yields.cause(slot).is_some_and(Cause::is_lost_path);
        if lacked_uplink && !self.uplink.is_lost() {
            self.end_gap(cx, slot);
        }

        // Do not advance the watermark if the target is up, because the watermark would claim that a check
        // has just confirmed `up`.
        if cx.row(slot).state() != State::Up {
            self.advance_watermark(cx, slot);
        }
    }

    /// Makes a target `unknown` if no node can check it until the config changes, as with a denied address.
    /// Otherwise an earlier `down` would stay published, and count as downtime, for as long.
    fn declare_gap_if_permanent(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        why: InconclusiveReason,
    ) {
        if !InconclusiveReason::PERMANENT_GAP_CAUSES.contains(&why) {
            return;
        }

        // Other nodes may have other address rules or name servers, so they try first.
        let is_last_to_try = cx.is_yielded_by_all(slot) || !cx.has_live_peer();
        if is_last_to_try {
            self.declare_permanent_gap(cx, slot, why);
        }
    }

    /// Writes `unknown` with the cause as its detail, unless the target is paused or already shows it.
    pub(super) fn declare_permanent_gap(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        why: InconclusiveReason,
    ) {
        let status = self.newest_status(cx, slot);
        if status.state == State::Paused || status.permanent_gap_cause() == Some(why) {
            return;
        }

        self.drop_vote_round(slot);
        let detail = Some(why.description().into());
        self.declare(cx, slot, State::Unknown, Reason::None, detail);
    }

    /// Handles the check of a `domain` target to which the domain's registry has given no answer:
    /// replaces an outdated `up` with `unknown`, and includes the check in this node's watermark.
    /// Does neither if the `up` is outdated but this node is disconnected.
    ///
    /// The fault is the registry's. If the watermark stopped, the peers would consider this node's
    /// other targets stale, and report the node as down. But a watermark claims that the stored
    /// status is fresh, so it must not cover an `up` that nothing confirms.
    fn handle_silent_registry(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        inconclusive: InconclusiveReason,
        detail: Option<Arc<str>>,
    ) {
        // Requests to a registry wait for their turn after every restart and takeover. That is no
        // reason to doubt an `up`, unless the wait has lasted for a whole interval.
        let is_briefly_queued = inconclusive == InconclusiveReason::RegistryQueued
            && self.yields.inconclusive_for(cx.now, slot) < cx.active[slot.index()].interval;
        let has_outdated_up = !is_briefly_queued && self.newest_status(cx, slot).state == State::Up;

        if has_outdated_up {
            // A disconnected node must not overwrite the status of a target that others can check.
            // The outdated `up` then stays, so the watermark must not advance either.
            let has_peers = cx.members().others() > 0;
            if has_peers && !is_in_contact(cx) {
                return;
            }

            self.drop_vote_round(slot);
            // `unknown` without a reason is the status of a target that has no result yet. With a
            // reason, it would count as an outage and cause an alert.
            self.declare(cx, slot, State::Unknown, Reason::None, detail);
        }

        self.advance_watermark(cx, slot);
    }

    /// Acts on a pass or a failure that has just been counted, as far as this node's role allows,
    /// and then advances the watermarks. `before` holds the counters before the result. `new_state`
    /// is the state that they now call for, or `None` if it stays.
    fn act_on_counted_result(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        before: Counters,
        new_state: Option<State>,
        why: Why,
    ) {
        let active = &mut cx.active[slot.index()];
        match active.role {
            Role::None => {}
            // Counting has already moved the counters to the new state. A standby never writes a
            // status, so that must be undone. For a `down`, `with_deciding_failure` keeps the old
            // state with a full streak of failures, so that one more failure suffices if this node
            // becomes the owner.
            Role::ActiveStandby => match new_state {
                Some(State::Down) => active.counters = before.with_deciding_failure(active.rule),
                Some(_) => active.counters = before,
                None => {}
            },
            // A former owner finishes its verdicts while it hands the target over.
            Role::Owner | Role::HandingOver => match new_state {
                Some(state) => self.change_state(cx, slot, before, state, why),
                None => self.update_votes_and_streak(cx, slot, before, why),
            },
        }

        self.advance_watermark(cx, slot);
    }

    /// Writes the new `state` that a target's counters call for, or first requests the votes that a `down`
    /// needs. `before` holds the counters before the last result.
    fn change_state(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        before: Counters,
        state: State,
        why: Why,
    ) {
        if state == State::Down && self.needs_votes(cx, slot) {
            // Counting has already moved the counters to `down`, but the state must not change
            // before the votes are in. `with_deciding_failure` returns the old state with a full
            // streak of failures.
            let active = &mut cx.active[slot.index()];
            active.counters = before.with_deciding_failure(active.rule);
            self.effects.push_back(Effect::CountersChanged(slot));
            self.request_votes(cx, slot, why);
        } else {
            // This state needs no votes, and supersedes any `down` that is still being voted on.
            self.drop_vote_round(slot);
            self.declare(cx, slot, state, why.reason, why.detail);
        }
    }

    /// Acts, as the owner, on a result that calls for no new state: opens or closes a vote round if needed,
    /// and has the changed streak saved. `before` holds the counters before the result.
    fn update_votes_and_streak(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        before: Counters,
        why: Why,
    ) {
        // A *lone* `down` is one that a node of a two-node cluster has declared without the other.
        // If the target still fails when both nodes are alive again, put that `down` to a vote.
        if why.is_failure() && self.can_review_lone_down(cx, slot) {
            self.store_counters_if_changed(cx, slot, before);
            return self.request_votes(cx, slot, why);
        }

        // Without a streak of failures, there is nothing left to vote on. The status may be marked
        // as contested, because voters saw the target pass while it failed here. That mark is
        // obsolete too.
        if !cx.active[slot.index()].has_failures() {
            self.drop_vote_round(slot);
            self.clear_contested(cx, slot);
        }
        self.store_counters_if_changed(cx, slot, before);
    }

    fn store_counters_if_changed(&mut self, cx: &Context<'_>, slot: Slot, before: Counters) {
        if cx.active[slot.index()].counters != before {
            self.effects.push_back(Effect::CountersChanged(slot));
        }
    }

    /// Includes a target's last check in this node's watermarks. There are two kinds:
    ///
    /// - The *progress* watermark says only that the checks are running. Every call counts for it.
    /// - The *settled* watermark also says that the stored statuses are fresh. A call counts for it
    ///   only if no verdict is pending.
    pub(super) fn advance_watermark(&mut self, cx: &mut Context<'_>, slot: Slot) {
        // The progress watermark is derived from the `checked` times of all targets.
        let active = &mut cx.active[slot.index()];
        active.checked.raise(Dated::of(active.last_start));

        if !self.can_vouch_for(cx, slot) {
            return;
        }

        // The settled watermark advances once every target with this interval has had a settled
        // check. One such sweep over the targets is a *check round*, unrelated to vote rounds.
        // Report this target as settled (`rested`), and remember in which round it was counted, so
        // that it counts only once in each.
        let active = &mut cx.active[slot.index()];
        let began = active.last_start;
        let last_counted_round = active.stamp;
        let check_rounds = &mut cx.freshness.rounds;
        active.stamp =
            check_rounds.rested(cx.now, slot, active.interval, began, last_counted_round);

        // The progress watermark reads this time too. It stops for an `up` target that has gone too
        // long without a pass or a settled check, because the verdict must be stuck.
        active.passed_or_settled.raise(Dated::of(began));
    }

    /// Whether this node may tell its peers that the stored status of a target is fresh. It must own the
    /// target and get results for it, and no new status may be on its way.
    fn can_vouch_for(&self, cx: &Context<'_>, slot: Slot) -> bool {
        let active = &cx.active[slot.index()];

        // A failure that too few voters have confirmed leaves the streak open. No verdict is pending despite
        // that streak, because the state `unknown` has already been written.
        let is_unconfirmed =
            active.counters.state == State::Unknown && self.is_unconfirmed(cx, slot);
        let is_settled = active.counters.is_at_rest()
            || is_unconfirmed
            || Defect::WatermarkIgnoresPending.is_in(cx.defect);
        if !is_settled {
            return false;
        }

        let is_able_owner = active.role == Role::Owner && !cx.is_yielded_by_all(slot);
        // The status is not fresh while another node's newer one has yet to reach this node's disk.
        is_able_owner && !self.awaited_statuses.contains(&slot)
    }
}
