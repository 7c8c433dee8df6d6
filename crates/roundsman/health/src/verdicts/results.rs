//! Applies the `fall` and `rise` rules to check results, and acts when they call for a new state.
//!
//! A result also shows that this node can check the target, which may end a [gap](Cause) or a
//! [yield](super::Yields), and advances the watermarks.

use std::sync::Arc;

use base::Slot;
use model::{CheckResult, InconclusiveReason, Reason, State};

use super::cause::Cause;
use super::votes::{is_lone_down, needs_votes};
use super::yields::is_in_contact;
use super::{Effect, Verdicts, Why};
use crate::cluster::Dated;
use crate::context::Context;
use crate::defect::Defect;
use crate::targets::{ActiveCheck, Counters, Role};

/// Counts a pass or a failure in a target's streak, and records whether it confirms the current
/// status. Returns the state that the result calls for, or `None` if the state stays.
fn count_in_streak(active: &mut ActiveCheck, result: CheckResult) -> Option<State> {
    let passed = result == CheckResult::Passed;
    let new_state = active.counters.step(active.rule, passed);
    active.was_conclusive = true;
    active.is_failing = !passed;
    active.confirms_status = new_state.is_none() && active.counters.is_at_rest();
    new_state
}

impl Verdicts {
    /// Counts the final result of a check. Most inconclusive results begin or continue a gap.
    pub(super) fn apply_result(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        result: CheckResult,
        detail: Option<Arc<str>>,
    ) {
        // A failure is inconclusive if the target depends on a container that cannot be checked.
        // A stopped Docker daemon then causes one alert, instead of one for each port.
        if matches!(result, CheckResult::Failed(_))
            && let Some(cause) = self.gap_of_container(cx, slot)
        {
            return self.count_inconclusive(cx, slot, InconclusiveReason::Unable, cause.detail);
        }

        match result {
            CheckResult::Passed => self.count_pass(cx, slot, detail),
            CheckResult::Failed(reason) => self.count_failure(cx, slot, Why { reason, detail }),
            // A container is being started or replaced. That is no gap, because its daemon has responded.
            // A pass keeps an `up` target up, but would count towards the recovery of any other.
            CheckResult::Inconclusive(InconclusiveReason::Starting) => {
                match cx.active[slot.index()].counters.state {
                    State::Up => self.count_pass(cx, slot, detail),
                    _ => self.wait_for_container(cx, slot),
                }
            }
            CheckResult::Inconclusive(InconclusiveReason::Gone) => {
                self.handle_gone_container(cx, slot)
            }
            // A push target has no heartbeat yet, but may have sent it while no node was listening.
            // That is neither a failure nor a new gap.
            CheckResult::Inconclusive(InconclusiveReason::Waiting) => {
                self.wait_for_heartbeat(cx, slot)
            }
            CheckResult::Inconclusive(inconclusive) => {
                // An earlier `down` must not keep counting as downtime until the config changes. Other
                // nodes may have other address rules or name servers, so they try first.
                let is_last_to_try = cx.is_yielded_by_all(slot) || !cx.has_live_peer();
                if is_last_to_try
                    && InconclusiveReason::PERMANENT_GAP_CAUSES.contains(&inconclusive)
                {
                    self.declare_permanent_gap(cx, slot, inconclusive);
                }
                if inconclusive.is_about_registry() {
                    self.handle_silent_registry(cx, slot, inconclusive, detail.clone());
                }
                self.count_inconclusive(cx, slot, inconclusive, detail);
            }
        }
    }

    /// Makes the target of a container that is gone `unknown`. That is no gap, because its daemon has
    /// responded. An outage continues, because the container has not recovered.
    fn handle_gone_container(&mut self, cx: &mut Context<'_>, slot: Slot) {
        let status = self.newest_status(cx, slot);
        if !status.is_outage() && status.state != State::Paused {
            if !status.is_container_gone() {
                self.drop_vote_round(slot);
                let detail = Some(InconclusiveReason::Gone.description().into());
                self.declare(cx, slot, State::Unknown, Reason::None, detail);
            }
            cx.active[slot.index()].confirms_status = true;
        }

        self.wait_for_container(cx, slot);
    }

    fn count_pass(&mut self, cx: &mut Context<'_>, slot: Slot, detail: Option<Arc<str>>) {
        let active = &mut cx.active[slot.index()];
        // After a pass, the alerts no longer link an outage to an earlier loss of the zone.
        active.has_passed = true;

        // The time of the last pass is used to estimate when the target's next outage began.
        active.passed_or_settled.raise(Dated::of(active.last_start));

        // `has_failed` entitles this node to end an outage, so keep it until the target is up.
        if active.counters.state == State::Up {
            active.has_failed = false;
        }

        let counters_before = active.counters;
        let new_state = count_in_streak(active, CheckResult::Passed);
        self.note_conclusive_result(cx, slot, CheckResult::Passed, new_state);

        // The map is nearly always empty, and testing that is cheaper than a removal.
        if !self.new_reasons.is_empty() {
            self.new_reasons.remove(&slot);
        }

        let reason = Reason::None;
        self.act_on_counted_result(cx, slot, counters_before, new_state, Why { reason, detail });
    }

    fn count_failure(&mut self, cx: &mut Context<'_>, slot: Slot, why: Why) {
        let active = &mut cx.active[slot.index()];
        // Only a node that has seen the target fail may later end its outage.
        active.has_failed = true;

        let counters_before = active.counters;
        let result = CheckResult::Failed(why.reason);
        let new_state = count_in_streak(active, result);
        self.note_conclusive_result(cx, slot, result, new_state);

        // An alert about the outage may be waiting for one more failure, so report this one.
        if cx.row(slot).is_outage() {
            self.effects.push_back(Effect::StillFailing(slot));
        }

        // A target that is down already keeps its state, but may now fail for a new reason.
        if new_state.is_none() && self.count_new_reason(cx, slot, why.reason) {
            self.declare_new_reason(cx, slot, why.reason, why.detail);
        } else {
            self.act_on_counted_result(cx, slot, counters_before, new_state, why);
        }
    }

    /// Handles a pass or a failure as evidence that this node can check the target. `new_state` is
    /// the state that the result calls for, or `None` if the state stays.
    fn note_conclusive_result(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        result: CheckResult,
        new_state: Option<State>,
    ) {
        // A standby takes a failing target back only at its second verdict, so that it does not
        // interrupt an owner that is about to reach the same verdict.
        let is_standby_verdict = new_state.is_some() && !cx.owns(slot);
        let is_repeated_verdict =
            is_standby_verdict && self.yields.record_standby_verdict_and_is_repeat(slot);
        let may_take_back = result == CheckResult::Passed || is_repeated_verdict;

        // End the gap only once the state is known. Otherwise the gap's alert would be resolved
        // just before an outage's alert is raised.
        let is_state_known = cx.active[slot.index()].confirms_status
            || new_state == Some(State::Up)
            || cx.row(slot).is_outage();
        if is_state_known {
            // This also takes the target back, if it can.
            self.end_gap(cx, slot);
        } else if may_take_back {
            self.yields.end_yield_if_able(cx, slot);
        }
    }

    /// Keeps the state of a target that is not up while its container starts or is gone.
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

    /// Declares a target `unknown` because of a cause that lasts until the config changes, such as
    /// a denied address. The status has no reason, because no check has failed.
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

    /// Handles a check of a `domain` target that its registry has not answered. Replaces an
    /// outdated `up` with `unknown`, and tells the peers that the check has run. Otherwise the
    /// peers would report this node as down, although the fault is the registry's.
    fn handle_silent_registry(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        inconclusive: InconclusiveReason,
        detail: Option<Arc<str>>,
    ) {
        // Requests to a registry are rate-limited, so they queue up after every restart and
        // takeover. That is no reason to doubt an `up` until the wait has lasted a whole interval.
        let is_briefly_queued = inconclusive == InconclusiveReason::RegistryQueued
            && self.yields.inconclusive_for(cx.now, slot) < cx.active[slot.index()].interval;
        if !is_briefly_queued && self.newest_status(cx, slot).state == State::Up {
            // A disconnected node leaves the target to its peers, which may reach the registry.
            // The outdated `up` then stays, so the watermark must not advance and call it fresh.
            let has_peers = cx.members().others() > 0;
            if has_peers && !is_in_contact(cx) {
                return;
            }

            self.drop_vote_round(slot);
            // Give no reason, so that the `unknown` does not count as an outage and cause an alert.
            self.declare(cx, slot, State::Unknown, Reason::None, detail);
        }

        self.advance_watermark(cx, slot);
    }

    /// Acts on a pass or a failure that has just been counted, as far as this node's role allows.
    fn act_on_counted_result(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        counters_before: Counters,
        new_state: Option<State>,
        why: Why,
    ) {
        let active = &mut cx.active[slot.index()];
        match active.role {
            Role::None => {}
            // A standby may not write a verdict, so restore the old state in its counters. The streak
            // stays, so that one more such result repeats the verdict if this node becomes the owner.
            Role::ActiveStandby => match new_state {
                Some(State::Down) => {
                    active.counters = counters_before.with_deciding_failure(active.rule)
                }
                Some(_) => active.counters = counters_before,
                None => {}
            },
            // A former owner finishes its verdicts while it hands the target over.
            Role::Owner | Role::HandingOver => match new_state {
                Some(state) => self.change_state(cx, slot, counters_before, state, why),
                None => self.update_votes_and_streak(cx, slot, counters_before, why),
            },
        }

        self.advance_watermark(cx, slot);
    }

    /// Writes the new `state` that a target's counters call for, or first requests the votes that a `down`
    /// needs.
    fn change_state(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        counters_before: Counters,
        state: State,
        why: Why,
    ) {
        if state == State::Down && needs_votes(cx, slot) {
            // The counters already say `down`. Restore their old state until the votes are in, but
            // keep the failure counted.
            let active = &mut cx.active[slot.index()];
            active.counters = counters_before.with_deciding_failure(active.rule);
            self.effects.push_back(Effect::CountersChanged(slot));
            self.request_votes(cx, slot, why);
        } else {
            // This state needs no votes, and supersedes any `down` that is still being voted on.
            self.drop_vote_round(slot);
            self.declare(cx, slot, state, why.reason, why.detail);
        }
    }

    /// Handles a result that leaves the target's state as it is.
    fn update_votes_and_streak(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        counters_before: Counters,
        why: Why,
    ) {
        let changed = cx.active[slot.index()].counters != counters_before;
        let counters_changed = changed.then_some(Effect::CountersChanged(slot));

        // If the target still fails when both nodes are alive again, put a lone `down` to a vote.
        let has_live_voter = || cx.cluster.living_in(cx.zones_of(slot)) > 1;
        if why.is_failure() && is_lone_down(cx.row(slot)) && has_live_voter() {
            self.effects.extend(counters_changed);
            return self.request_votes(cx, slot, why);
        }

        if !cx.active[slot.index()].has_failures() {
            self.drop_vote_round(slot);
            self.clear_contested(cx, slot);
        }
        self.effects.extend(counters_changed);
    }

    /// Counts a target's last check towards this node's progress and settled watermarks.
    pub(super) fn advance_watermark(&mut self, cx: &mut Context<'_>, slot: Slot) {
        // Progress advances even while a verdict is pending.
        let active = &mut cx.active[slot.index()];
        let check_start = active.last_start;
        active.checked.raise(Dated::of(check_start));

        if self.can_vouch_for(cx, slot) {
            // `last_completed_round` makes the target count once in each round of checks.
            let active = &mut cx.active[slot.index()];
            let rounds = &mut cx.freshness.rounds;
            let last_round = active.last_completed_round;
            active.last_completed_round =
                rounds.rested(cx.now, slot, active.interval, check_start, last_round);

            // Record when the target last settled, so that a stuck verdict can be detected.
            active.passed_or_settled.raise(Dated::of(check_start));
        }
    }

    /// Whether this node may tell its peers that the stored status of a target is fresh. It must own the
    /// target and get results for it, and no new status may be on its way.
    fn can_vouch_for(&self, cx: &Context<'_>, slot: Slot) -> bool {
        let active = &cx.active[slot.index()];
        if active.role != Role::Owner || cx.is_yielded_by_all(slot) || self.writes.awaits_peer(slot)
        {
            return false;
        }

        // The streak of an unconfirmed outage stays open, but its verdict, `unknown`, has been written.
        active.counters.is_at_rest()
            || (active.counters.state == State::Unknown && self.is_unconfirmed(cx, slot))
            || Defect::WatermarkIgnoresPending.is_in(cx.defect)
    }
}
