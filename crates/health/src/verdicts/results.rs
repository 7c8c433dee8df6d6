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
        if matches!(result, CheckResult::Failed(_))
            && let Some(cause) = self.gap_of_container(cx, slot)
        {
            return self.count_inconclusive(cx, slot, InconclusiveReason::Unable, cause.detail);
        }
        let (passed, reason) = match result {
            CheckResult::Passed => (true, Reason::None),
            CheckResult::Failed(reason) => (false, reason),
            // A container that is being replaced keeps its state. The daemon has responded, so there is no gap.
            CheckResult::Inconclusive(InconclusiveReason::Starting) => {
                let counters = &mut cx.active[slot.index()].counters;
                if counters.state != State::Up {
                    // An open streak would hold back the watermark of all targets for as long.
                    if !counters.is_at_rest() {
                        *counters = Counters::new(counters.state);
                        self.effects.push_back(Effect::CountersChanged(slot));
                    }
                    self.end_gap(cx, slot);
                    return self.advance_watermark(cx, slot);
                }
                (true, Reason::None)
            }
            CheckResult::Inconclusive(InconclusiveReason::Waiting) => {
                let cause = self.yields.cause(slot);
                if cause.is_some_and(Cause::is_no_uplink) && !self.uplink.is_lost() {
                    self.end_gap(cx, slot);
                }
                // A push target is waiting for its heartbeat. Do not advance the watermark if the target is
                // up, because the watermark would claim that a check has just confirmed `up`.
                if cx.row(slot).state() != State::Up {
                    self.advance_watermark(cx, slot);
                }
                return;
            }
            CheckResult::Inconclusive(inconclusive) => {
                self.note_obstacle(cx, slot, inconclusive);
                if inconclusive.is_about_registry() {
                    self.settle_without_registry(cx, slot, inconclusive, detail.clone());
                }
                return self.count_inconclusive(cx, slot, inconclusive, detail);
            }
        };
        let active = &mut cx.active[slot.index()];
        if passed {
            active.has_passed = true;
            active.passed.raise(Dated::of(active.last_start));
        }
        let before = active.counters;
        active.has_failed = !passed || active.has_failed && before.state != State::Up;
        let next = active.counters.step(active.rule, passed);
        // The check confirms the current status only if it causes no transition and leaves no streak open.
        let has_result = next.is_none() && active.counters.is_at_rest();
        active.has_result = has_result;
        // A failed check ends a gap only if the target already has an outage. Ending the gap earlier would
        // resolve the gap's alert before the outage's alert is raised.
        let ends_gap = has_result || next == Some(State::Up) || cx.row(slot).is_outage();
        // This node may be checking a yielded target as a standby. If the target fails, take it back only
        // when this node reaches a `down` verdict for the second time, so the owner can finish its own first.
        let is_overdue = next.is_some() && !cx.owns(slot) && self.yields.repeats_verdict(slot);
        if ends_gap {
            self.end_gap(cx, slot);
        } else if passed || is_overdue {
            self.end_yield_if_able(cx, slot);
        }
        if !passed && cx.row(slot).is_outage() {
            self.effects.push_back(Effect::StillFailing(slot));
        }
        if !passed && next.is_none() && self.has_new_reason(cx, slot, reason) {
            return self.declare_new_reason(cx, slot, reason, detail);
        }
        if passed && !self.reasons.is_empty() {
            self.reasons.remove(&slot);
        }
        self.conclude(cx, slot, (before, next), (reason, detail));
    }

    /// Replaces the status of a target that no node can check until the config changes. Otherwise an earlier
    /// `down` would stay published, and count as downtime, for as long.
    fn note_obstacle(&mut self, cx: &mut Context<'_>, slot: Slot, why: InconclusiveReason) {
        // Other nodes may have other address rules or name servers, so they try first.
        if InconclusiveReason::OBSTACLES.contains(&why)
            && (cx.owned(slot).is_fallback || cx.cluster.living_in(None) <= 1)
        {
            self.declare_obstacle(cx, slot, why);
        }
    }

    pub(super) fn declare_obstacle(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        why: InconclusiveReason,
    ) {
        let status = self.newest(cx, slot);
        if status.state != State::Paused && status.obstacle() != Some(why) {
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
        if !is_brief && self.newest(cx, slot).state == State::Up {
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
    pub(super) fn conclude(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        (before, next): (Counters, Option<State>),
        why: Why,
    ) {
        let active = &mut cx.active[slot.index()];
        let rule = active.rule;
        match (active.role, next) {
            (Role::None, _) => {}
            // A standby never writes a status, so keep its counters from changing to the new state.
            (Role::ActiveStandby, Some(State::Down)) => active.counters = before.held(rule),
            (Role::ActiveStandby, Some(_)) => active.counters = before,
            (Role::ActiveStandby, None) => {}
            (Role::Owner | Role::HandingOver, Some(State::Down)) if self.needs_votes(cx, slot) => {
                let active = &mut cx.active[slot.index()];
                // The state must not change before the votes are in, so undo the transition.
                active.counters = before.held(rule);
                self.effects.push_back(Effect::CountersChanged(slot));
                self.request_votes(cx, slot, why);
            }
            // One node of a two-node cluster declared the target down alone. Both nodes are alive again, so
            // put that `down` to a vote.
            (Role::Owner | Role::HandingOver, None)
                if why.0 != Reason::None && self.can_be_confirmed_now(cx, slot) =>
            {
                if cx.active[slot.index()].counters != before {
                    self.effects.push_back(Effect::CountersChanged(slot));
                }
                self.request_votes(cx, slot, why);
            }
            (Role::Owner | Role::HandingOver, Some(state)) => {
                self.drop_vote_round(slot);
                self.declare(cx, slot, state, why.0, why.1);
            }
            (Role::Owner | Role::HandingOver, None) => {
                if cx.active[slot.index()].counters.failures == 0 {
                    self.drop_vote_round(slot);
                    self.clear_contested(cx, slot);
                }
                if cx.active[slot.index()].counters != before {
                    self.effects.push_back(Effect::CountersChanged(slot));
                }
            }
        }
        self.advance_watermark(cx, slot);
    }

    /// Includes a target's last check in this node's watermarks. A `Basis::Settled` watermark includes the
    /// check only if no verdict is pending.
    pub(super) fn advance_watermark(&mut self, cx: &mut Context<'_>, slot: Slot) {
        let now = cx.now;
        let active = &mut cx.active[slot.index()];
        active.checked.raise(Dated::of(active.last_start));
        let active = &cx.active[slot.index()];
        // A failure that too few voters confirmed leaves the streak open. Advance the watermark despite that
        // streak, because its verdict, the state `unknown`, has already been written.
        let is_written = active.counters.state == State::Unknown && self.is_unconfirmed(cx, slot);
        let ignores = Defect::WatermarkIgnoresPending.is_in(cx.defect);
        if active.role != Role::Owner || !(active.counters.is_at_rest() || is_written || ignores) {
            return;
        }
        let interval = active.interval;
        let began = active.last_start;
        let stamp = active.stamp;
        if cx.owned(slot).is_fallback {
            return;
        }
        if self.awaited.contains(&slot) {
            // Another node's new status for this target is not on this node's disk yet, so do not tell peers
            // that the target's status is fresh.
            return;
        }
        let active = &mut cx.active[slot.index()];
        active.stamp = cx
            .freshness
            .rounds
            .rested(now, slot, interval, began, stamp);
        active.passed.raise(Dated::of(began));
    }
}
