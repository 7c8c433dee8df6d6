//! Handles *inconclusive* checks, which neither pass nor fail: retries them, and decides when to
//! *yield* the target to the next node.
//!
//! - A *gap* is a time in which no node gets a result for a target.
//! - A *streak* is a run of results that has not changed the status yet.
//! - A *registry* is the server that a `domain` target asks for its expiry date.

use std::sync::Arc;

use base::{Duration, Slot, Time};
use model::InconclusiveReason;

use super::{YieldReason, is_in_contact};
use crate::context::Context;
use crate::targets::Counters;
use crate::timing::{REGISTRY_RETRY, REGISTRY_SPREAD, RETRY_AFTER};
use crate::verdicts::cause::Cause;
use crate::verdicts::{Effect, Verdicts};

/// When to ask a target's registry again. Time is divided into periods of `REGISTRY_RETRY`, and
/// each target has a fixed second in them; this returns the one in the next period. That spreads
/// the targets, and several checks of one target request the same retry.
fn next_registry_retry(now: Time, slot: Slot) -> Time {
    let period = now.since(Time(0)).as_secs() / REGISTRY_RETRY.as_secs() + 1;
    let second = period * REGISTRY_RETRY.as_secs() + u64::from(slot.0) % REGISTRY_RETRY.as_secs();
    Time(0) + Duration::from_secs(second)
}

impl Verdicts {
    /// Handles a check that has neither passed nor failed. Records why the target has no result,
    /// and gives the target up (*yields* it) if another node may do better.
    pub(in crate::verdicts) fn count_inconclusive(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        reason: InconclusiveReason,
        detail: Option<Arc<str>>,
    ) {
        let gap_cause = self.cause_of_inconclusive(cx, slot, reason, detail);

        let active = &mut cx.active[slot.index()];
        active.confirms_status = false;

        // The lost network may have caused the preceding failures too, so forget them.
        let is_network_lost = reason == InconclusiveReason::NothingAnswers;
        if is_network_lost && active.has_failures() {
            self.discard_streak(cx, slot);
        }

        if reason.is_about_registry() {
            self.schedule_registry_retry(cx, slot);
        }
        let first_inconclusive_at = self.record_inconclusive(cx, slot, gap_cause);
        let inconclusive_for = cx.now.since(first_inconclusive_at);

        // A yield is useless while no peer would learn of it.
        if self.calls_for_yield(cx, slot, reason, inconclusive_for) && is_in_contact(cx) {
            self.yield_target(cx, slot, YieldReason::CannotProbe);
        }
    }

    /// Forgets this node's failures of a target and any vote on them, because the loss of its
    /// network may have caused them.
    ///
    /// Peers that hold a copy of the streak are not informed, unless it has been saved to disk. So they
    /// usually keep it, and the next owner's check shows whether the failures were real.
    fn discard_streak(&mut self, cx: &mut Context<'_>, slot: Slot) {
        let active = &mut cx.active[slot.index()];
        active.counters = Counters::new(active.counters.state);
        self.effects.push_back(Effect::CountersReset(slot));
        self.vote_rounds.close(slot);
    }

    /// Schedules another request to a domain's registry, if the target's interval is longer than
    /// `REGISTRY_RETRY`.
    fn schedule_registry_retry(&mut self, cx: &Context<'_>, slot: Slot) {
        // Compare whole seconds, because the retries are scheduled in whole seconds.
        let interval = cx.active[slot.index()].interval;
        if interval.as_secs() > REGISTRY_RETRY.as_secs() {
            self.yields
                .retry_at(next_registry_retry(cx.now, slot), slot);
        }
    }

    /// Describes why a target has no result, after an inconclusive check.
    fn cause_of_inconclusive(
        &self,
        cx: &Context<'_>,
        slot: Slot,
        inconclusive: InconclusiveReason,
        detail: Option<Arc<str>>,
    ) -> Cause {
        let mut cause = Cause::of(inconclusive, detail);

        // Failures that never led to a `down` count as time without a result. For example, with a
        // check every 10 seconds, two such failures count as 20 seconds.
        let active = &cx.active[slot.index()];
        let failures_without_verdict = active.counters.failures.min(active.rule.fall - 1);
        cause.without_result_for = active.streak_interval() * u32::from(failures_without_verdict);

        // If the network is the cause, say which part of it is lost.
        if cause.is_lost_path() {
            let loss = self.uplink.describe_loss(slot, active.path);
            cause.reason = loss.reason.into();
            cause.detail = loss.detail;
        }
        cause
    }

    /// Records an inconclusive check. Returns the time of the first of the target's inconclusive
    /// checks in a row.
    fn record_inconclusive(&mut self, cx: &Context<'_>, slot: Slot, cause: Cause) -> Time {
        let is_first_in_a_row = !self.yields.inconclusive.contains_key(&slot);
        if is_first_in_a_row {
            self.handle_first_inconclusive(cx, slot);
        }

        // A verdict that this node has reached as a standby no longer shows that it can check the
        // target.
        self.yields.standby_verdicts.remove(&slot);
        self.yields.remember_inconclusive(cx.now, slot, cause)
    }

    /// Reports that a gap may begin, and schedules an early retry unless the next check is near.
    fn handle_first_inconclusive(&mut self, cx: &Context<'_>, slot: Slot) {
        self.effects.push_back(Effect::GapChanged(slot));
        if cx.active[slot.index()].interval > RETRY_AFTER * 2 {
            self.yields.retry_at(cx.now + RETRY_AFTER, slot);
        }
    }

    /// Whether another node should try a target whose checks here have been inconclusive for
    /// `lasted`.
    fn calls_for_yield(
        &self,
        cx: &Context<'_>,
        slot: Slot,
        inconclusive: InconclusiveReason,
        lasted: Duration,
    ) -> bool {
        match inconclusive {
            // The cause lies in this node's settings or network, so another node may succeed.
            InconclusiveReason::Unable
            | InconclusiveReason::Denied
            | InconclusiveReason::NameServer
            | InconclusiveReason::NothingAnswers => true,
            // The next node would only send the same requests.
            InconclusiveReason::RegistryQueued => false,
            InconclusiveReason::RegistryUnavailable | InconclusiveReason::NoExpiryDate => {
                // Only the first owner waits for the registry. If every owner waited, the first
                // yield would expire before the last owner gave up, and the target would circulate
                // for ever.
                let has_any_node_given_up = self.yields.is_yielded(cx.row(slot).name());
                has_any_node_given_up || lasted >= registry_wait(slot)
            }
            // Any other cause may be brief, so wait for one retry.
            _ => lasted >= RETRY_AFTER,
        }
    }

    /// Requests the retries that are due, expires chains of yields, and may probe one yielded
    /// target. Call it once a second.
    pub(in crate::verdicts) fn retry_inconclusive(&mut self, cx: &mut Context<'_>) {
        self.request_due_retries(cx.now);
        self.expire_chains(cx.now);

        // The uplink is *contradicted* if peers keep reaching targets that time out here. This node
        // may then have yielded all its targets, and no regular check would notice when its network
        // works again.
        if self.uplink.is_contradicted() {
            self.probe_next_yielded_target(cx);
        }
    }

    /// Requests the extra checks whose time has come.
    fn request_due_retries(&mut self, now: Time) {
        while let Some(&(at, slot)) = self.yields.retries.first()
            && at <= now
        {
            self.yields.retries.pop_first();
            self.effects.push_back(Effect::CheckSoon(slot));
        }
    }
}

/// How long to keep trying a domain's registry before yielding the target. The time differs between
/// targets, so that the domains of a failed registry do not all move at once.
fn registry_wait(slot: Slot) -> Duration {
    let extra_seconds = u64::from(slot.0) % REGISTRY_SPREAD.as_secs();
    REGISTRY_RETRY + Duration::from_secs(extra_seconds)
}
