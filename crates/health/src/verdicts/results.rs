//! Applies the `fall` and `rise` rules to check results, and acts when they call for a new state.

use std::sync::Arc;

use base::Slot;
use model::{CheckResult, InconclusiveReason, Reason, State};

use super::cause::Cause;
use super::yields::is_in_contact;
use super::{Effect, Verdicts, Why};
use crate::cluster::Dated;
use crate::context::Context;
use crate::defect::Defect;
use crate::targets::{Counters, Role};

impl Verdicts {
    /// Counts the final result of a check.
    pub(super) fn apply_result(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        result: CheckResult,
        detail: Option<Arc<str>>,
    ) {
        // While the container that the target depends on cannot be checked, a failure belongs to that gap.
        if matches!(result, CheckResult::Failed(_))
            && let Some(cause) = self.gap_of_container(cx, slot)
        {
            return self.count_inconclusive(cx, slot, InconclusiveReason::Unable, cause.detail);
        }

        match result {
            CheckResult::Passed => self.count_pass(cx, slot, detail),
            CheckResult::Failed(reason) => self.count_failure(cx, slot, Why { reason, detail }),
            // A container that is being replaced keeps its state. The daemon has responded, so there is no gap.
            CheckResult::Inconclusive(InconclusiveReason::Starting) => {
                if cx.active[slot.index()].counters.state == State::Up {
                    self.count_pass(cx, slot, detail);
                } else {
                    self.wait_for_container(cx, slot);
                }
            }
            CheckResult::Inconclusive(InconclusiveReason::Waiting) => {
                self.wait_for_heartbeat(cx, slot)
            }
            CheckResult::Inconclusive(inconclusive) => {
                self.declare_gap_if_permanent(cx, slot, inconclusive);
                if inconclusive.is_about_registry() {
                    self.settle_without_registry(cx, slot, inconclusive, detail.clone());
                }
                self.count_inconclusive(cx, slot, inconclusive, detail);
            }
        }
    }

    /// Counts a passing check towards the `rise` rule.
    fn count_pass(&mut self, cx: &mut Context<'_>, slot: Slot, detail: Option<Arc<str>>) {
        let active = &mut cx.active[slot.index()];
        active.has_passed = true;
        active.passed.raise(Dated::of(active.last_start));
        // Remember a failure until the target is up, because it entitles this node to end the outage.
        if active.counters.state == State::Up {
            active.has_failed = false;
        }

        let before = active.counters;
        let next = active.counters.step(active.rule, true);
        self.update_coverage(cx, slot, CheckResult::Passed, next);

        // A pass interrupts any run of failures with a new reason.
        if !self.new_reasons.is_empty() {
            self.new_reasons.remove(&slot);
        }

        let reason = Reason::None;
        self.conclude(cx, slot, before, next, Why { reason, detail });
    }

    /// Counts a failed check towards the `fall` rule.
    fn count_failure(&mut self, cx: &mut Context<'_>, slot: Slot, why: Why) {
        let active = &mut cx.active[slot.index()];
        active.has_failed = true;

        let before = active.counters;
        let next = active.counters.step(active.rule, false);
        self.update_coverage(cx, slot, CheckResult::Failed(why.reason), next);

        if cx.row(slot).is_outage() {
            self.effects.push_back(Effect::StillFailing(slot));
        }

        if next.is_none() && self.count_new_reason(cx, slot, why.reason) {
            self.declare_new_reason(cx, slot, why.reason, why.detail);
        } else {
            self.conclude(cx, slot, before, next, why);
        }
    }

    /// Ends the target's gap, or only this node's yield of it, if a pass or a failure that has just been
    /// counted allows that. `next` is the new state that the result calls for, if any.
    fn update_coverage(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        result: CheckResult,
        next: Option<State>,
    ) {
        // The check confirms the current status only if it causes no transition and leaves no streak open.
        let active = &mut cx.active[slot.index()];
        let confirms_status = next.is_none() && active.counters.is_at_rest();
        active.confirms_status = confirms_status;

        // A failed check ends a gap only if the target already has an outage. Ending the gap earlier would
        // resolve the gap's alert before the outage's alert is raised.
        let ends_gap = confirms_status || next == Some(State::Up) || cx.row(slot).is_outage();

        // This node may be checking a yielded target as a standby. If the target fails, take it back only
        // when this node reaches a `down` verdict for the second time, so the owner can finish its own first.
        let is_standby_verdict = next.is_some() && !cx.owns(slot);
        let is_overdue = is_standby_verdict && self.yields.record_standby_verdict(slot);

        if ends_gap {
            self.end_gap(cx, slot);
        } else if result == CheckResult::Passed || is_overdue {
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
        let lacked_uplink = self.yields.cause(slot).is_some_and(Cause::is_no_uplink);
        if lacked_uplink && !self.uplink.is_lost() {
            self.end_gap(cx, slot);
        }

        // Do not advance the watermark if the target is up, because the watermark would claim that a check
        // has just confirmed `up`.
        if cx.row(slot).state() != State::Up {
            self.advance_watermark(cx, slot);
        }
    }

    /// Replaces the status of a target that no node can check until the config changes. Otherwise an earlier
    /// `down` would stay published, and count as downtime, for as long.
    fn declare_gap_if_permanent(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        why: InconclusiveReason,
    ) {
        // Other nodes may have other address rules or name servers, so they try first.
        if InconclusiveReason::PERMANENT_GAP_CAUSES.contains(&why)
            && (cx.owned(slot).is_fallback || cx.cluster.living_in(None) <= 1)
        {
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
        if status.state != State::Paused && status.permanent_gap_cause() != Some(why) {
            self.drop_vote_round(slot);
            let detail = Some(why.description().into());
            self.declare(cx, slot, State::Unknown, Reason::None, detail);
        }
    }

    /// Includes a check that a domain's registry left inconclusive in the watermark. This node works, and a
    /// stopped watermark would make its other targets stale and have it reported as down. But a watermark
    /// vouches for the stored status, so `up` is replaced first.
    fn settle_without_registry(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        inconclusive: InconclusiveReason,
        detail: Option<Arc<str>>,
    ) {
        // Requests queue up after every restart and takeover, and the last result is recent for a while.
        let is_brief = inconclusive == InconclusiveReason::RegistryQueued
            && self.yields.inconclusive_for(cx.now, slot) < cx.active[slot.index()].interval;

        if !is_brief && self.newest_status(cx, slot).state == State::Up {
            // A disconnected node must not overwrite the status of a target that others can check.
            if cx.members().others() > 0 && !is_in_contact(cx) {
                return;
            }

            self.drop_vote_round(slot);
            // This is the status of a target that has no result yet. With a reason, it would cause an alert.
            self.declare(cx, slot, State::Unknown, Reason::None, detail);
        }

        self.advance_watermark(cx, slot);
    }

    /// Acts on a pass or a failure. `before` holds the previous counters, and `next` the new state, if any.
    fn conclude(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        before: Counters,
        next: Option<State>,
        why: Why,
    ) {
        let active = &mut cx.active[slot.index()];
        match active.role {
            Role::None => {}
            // A standby never writes a status, so keep its counters from changing to the new state.
            Role::ActiveStandby => match next {
                Some(State::Down) => active.counters = before.held(active.rule),
                Some(_) => active.counters = before,
                None => {}
            },
            Role::Owner | Role::HandingOver => match next {
                Some(state) => self.change_state(cx, slot, before, state, why),
                None => self.keep_state(cx, slot, before, why),
            },
        }

        self.advance_watermark(cx, slot);
    }

    /// Writes the new state that the counters call for, or first requests the votes that a `down` needs.
    fn change_state(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        before: Counters,
        state: State,
        why: Why,
    ) {
        if state == State::Down && self.needs_votes(cx, slot) {
            // The state must not change before the votes are in, so undo the transition.
            let active = &mut cx.active[slot.index()];
            active.counters = before.held(active.rule);
            self.effects.push_back(Effect::CountersChanged(slot));
            self.request_votes(cx, slot, why);
        } else {
            self.drop_vote_round(slot);
            self.declare(cx, slot, state, why.reason, why.detail);
        }
    }

    /// Acts on a result that calls for no new state. `before` holds the previous counters.
    fn keep_state(&mut self, cx: &mut Context<'_>, slot: Slot, before: Counters, why: Why) {
        // If one node of a two-node cluster declared the target down alone and both nodes are alive again,
        // put that `down` to a vote.
        let has_failed = why.reason != Reason::None;
        if has_failed && self.can_be_confirmed_now(cx, slot) {
            self.store_counters_if_changed(cx, slot, before);
            return self.request_votes(cx, slot, why);
        }

        // Without a streak of failures, there is nothing left to vote on or to contest.
        if cx.active[slot.index()].counters.failures == 0 {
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

    /// Includes a target's last check in this node's watermarks. A `Basis::Settled` watermark includes the
    /// check only if no verdict is pending.
    pub(super) fn advance_watermark(&mut self, cx: &mut Context<'_>, slot: Slot) {
        let active = &mut cx.active[slot.index()];
        active.checked.raise(Dated::of(active.last_start));

        if !self.can_vouch_for(cx, slot) {
            return;
        }

        let active = &mut cx.active[slot.index()];
        let began = active.last_start;
        let rounds = &mut cx.freshness.rounds;
        active.stamp = rounds.rested(cx.now, slot, active.interval, began, active.stamp);
        active.passed.raise(Dated::of(began));
    }

    /// Whether this node may tell its peers that the stored status of a target is fresh.
    fn can_vouch_for(&self, cx: &Context<'_>, slot: Slot) -> bool {
        let active = &cx.active[slot.index()];

        // A failure that too few voters confirmed leaves the streak open. Advance the watermark despite that
        // streak, because its verdict, the state `unknown`, has already been written.
        let is_written = active.counters.state == State::Unknown && self.is_unconfirmed(cx, slot);
        let is_settled = active.counters.is_at_rest()
            || is_written
            || Defect::WatermarkIgnoresPending.is_in(cx.defect);
        if active.role != Role::Owner || !is_settled || cx.owned(slot).is_fallback {
            return false;
        }

        // The status is not fresh while another node's newer one has yet to reach this node's disk.
        !self.awaited_statuses.contains(&slot)
    }
}
