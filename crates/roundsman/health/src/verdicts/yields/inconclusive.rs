//! Retries inconclusive checks, and decides when to [yield](Yields) their targets.

use std::sync::Arc;

use base::{Duration, Slot, Time};
use model::InconclusiveReason;

use super::{YieldReason, Yields, is_in_contact};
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

impl Yields {
    /// Whether another node should try a target whose latest check here was inconclusive.
    fn calls_for_yield(
        &self,
        cx: &Context<'_>,
        slot: Slot,
        inconclusive: InconclusiveReason,
    ) -> bool {
        let lasted = self.inconclusive_for(cx.now, slot);
        match inconclusive {
            // The cause is in this node's settings or network, so another node may succeed.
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
                let has_any_node_given_up = self.is_yielded(cx.row(slot).name());
                has_any_node_given_up || lasted >= registry_wait(slot)
            }
            // Any other cause may be brief, so wait for one retry.
            _ => lasted >= RETRY_AFTER,
        }
    }
}

impl Verdicts {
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

        // The lost network may have caused the preceding failures too, so forget them. Peers that hold
        // a copy of the streak are not informed, unless it has been saved to disk. So they usually
        // keep it, and the next owner's check shows whether the failures were real.
        if reason == InconclusiveReason::NothingAnswers && active.has_failures() {
            active.counters = Counters::new(active.counters.state);
            self.effects.push_back(Effect::CountersReset(slot));
            self.voting.close(slot);
        }

        // Compare whole seconds, because the retries are scheduled in whole seconds.
        if reason.is_about_registry() && active.interval.as_secs() > REGISTRY_RETRY.as_secs() {
            self.yields
                .retry_at(next_registry_retry(cx.now, slot), slot);
        }
        if self.yields.record_inconclusive(cx, slot, gap_cause) {
            self.effects.push_back(Effect::GapChanged(slot));
        }

        // A yield is useless while no peer would learn of it.
        if self.yields.calls_for_yield(cx, slot, reason) && is_in_contact(cx) {
            self.yields.yield_target(cx, slot, YieldReason::CannotProbe);
        }
    }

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

    /// Call it once a second.
    pub(in crate::verdicts) fn retry_inconclusive(&mut self, cx: &mut Context<'_>) {
        while let Some(slot) = self.yields.take_due_retry(cx.now) {
            self.effects.push_back(Effect::CheckSoon(slot));
        }
        let unchained = self.yields.expire_chains(cx.now);
        self.effects.extend(unchained.map(Effect::GapChanged));

        // This node may have yielded all its targets, and no regular check would notice when its
        // network works again.
        if self.uplink.is_contradicted()
            && let Some(slot) = cx.slot_of(self.yields.next_to_probe())
            && cx.may_probe(slot)
        {
            self.probe_for_self(cx, slot);
        }
    }

    /// Ends a target's gap, because the target has a result again. Forgets its chain of yields and
    /// its inconclusive checks, and takes it back if [`Yields::end_yield_if_able`] allows that.
    pub(in crate::verdicts) fn end_gap(&mut self, cx: &mut Context<'_>, slot: Slot) {
        self.yields.end_yield_if_able(cx, slot);

        let had_chain = self.yields.end_chain(slot);
        let was_inconclusive = self.yields.forget_inconclusive(slot);
        if had_chain || was_inconclusive {
            self.effects.push_back(Effect::GapChanged(slot));
        }
    }

    /// After a reload of the config, which may have fixed the cause, takes back the targets that
    /// this node could not probe and checks those without a result again. Yields for lost votes
    /// stay.
    pub(crate) fn try_all_again(&mut self, cx: &mut Context<'_>) {
        self.yields
            .take_back_where(cx, |own| own.why != YieldReason::Outvoted);
        self.recheck_inconclusive(cx);
    }

    /// Has the gap of each target without a result reviewed, and checks the target soon if its interval is
    /// long.
    pub(in crate::verdicts) fn recheck_inconclusive(&mut self, cx: &mut Context<'_>) {
        for slot in self.yields.inconclusive_targets() {
            self.effects.push_back(Effect::GapChanged(slot));
            if cx.active[slot.index()].interval > RETRY_AFTER {
                self.effects.push_back(Effect::CheckSoon(slot));
            }
        }
    }
}

/// How long to keep trying a domain's registry before yielding the target. The time differs between
/// targets, so that the domains of a failed registry do not all move at once.
fn registry_wait(slot: Slot) -> Duration {
    let extra_seconds = u64::from(slot.0) % REGISTRY_SPREAD.as_secs();
    REGISTRY_RETRY + Duration::from_secs(extra_seconds)
}
