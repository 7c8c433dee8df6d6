//! Passes a target on to the next node when this node cannot probe it or keeps being outvoted.
//!
//! `yields/inconclusive.rs` decides when to yield for lack of a result, and `yields/stored.rs`
//! applies the yields in the store.

mod inconclusive;
mod stored;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use base::{Duration, Slot, Time};
use ownership::Standing;

use super::cause::Cause;
use crate::cluster::unable_key;
use crate::context::Context;
use crate::defect::Defect;
use crate::timing::{PASSED_OVER_FOR, RETRY_AFTER, STALL, UNSTEADY_FOR};
pub(super) use stored::cause_of_yields;

/// How long an expired yield is extended if it cannot end yet, so that it is not examined every
/// second.
const EXTENSION: Duration = RETRY_AFTER.saturating_mul(6);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum YieldReason {
    CannotProbe,
    /// Only this node sees the target fail.
    Outvoted,
    /// The reason is unknown: this node yielded before it lost its disk, or a peer yielded on its behalf.
    Inherited,
}

/// One of this node's own yields.
#[derive(Clone, Copy, Debug)]
struct Yield {
    until: Time,
    why: YieldReason,
}

/// Tracks a target that one owner after another yields for lack of a result. In a large cluster it
/// takes long until every node has yielded, and this allows the gap to be reported sooner.
#[derive(Debug)]
struct YieldChain {
    /// The time of the first yield, and its cause.
    began: Time,
    cause: Cause,
    /// Each further yield of the target postpones this time.
    expires_at: Time,
    /// Whether the target had been without a result for long enough to have a gap, as of the latest yield.
    is_gap: bool,
}

impl YieldChain {
    /// How long the target has had no result: the time before the first yield, plus the time since.
    fn without_result_for(&self, now: Time) -> Duration {
        self.cause.without_result_for + now.since(self.began)
    }
}

/// The yields of all nodes, and this node's inconclusive checks.
///
/// An owner *yields* a target that another node may check better, by writing an entry to the store.
/// All nodes then skip it when they choose the target's owner. It *takes the target back* by
/// deleting the entry, when it has a result again or the yield has expired.
///
/// A yield never stops the checks. If every eligible node has yielded, the first one still owns the
/// target, and the others [keep checking it](Self::must_check_despite_yield) as standbys.
#[derive(Debug, Default)]
pub(crate) struct Yields {
    /// For each target, the nodes that have yielded it.
    yielders: BTreeMap<Arc<str>, BTreeSet<Arc<str>>>,
    /// This node's yields, by target name.
    own: BTreeMap<Arc<str>, Yield>,
    /// Maps each target whose checks here are inconclusive to the time of the first such check, and the
    /// cause.
    inconclusive: BTreeMap<Slot, (Time, Cause)>,
    chains: BTreeMap<Slot, YieldChain>,
    /// Targets for which this node, as a standby, has reached a verdict since the last inconclusive check.
    standby_verdicts: BTreeSet<Slot>,
    /// The extra checks that run ahead of the schedule, sorted by due time.
    retries: BTreeSet<(Time, Slot)>,
    /// The name of the target that [`Self::next_to_probe`] has returned last.
    last_probed: Arc<str>,
}

impl Yields {
    /// Why the last check of a target had no result, if it had none.
    pub(crate) fn cause(&self, slot: Slot) -> Option<&Cause> {
        self.inconclusive.get(&slot).map(|(_, cause)| cause)
    }

    /// How long the checks of a target have had no result.
    pub(super) fn inconclusive_for(&self, now: Time, slot: Slot) -> Duration {
        let known = self.inconclusive.get(&slot);
        known.map_or(Duration::ZERO, |(since, _)| now.since(*since))
    }

    /// Forgets a target's [`YieldChain`], and returns whether it had one.
    pub(super) fn end_chain(&mut self, slot: Slot) -> bool {
        self.chains.remove(&slot).is_some()
    }

    /// Returns why a target has no results, taking into account the earlier owners that gave it up.
    /// `cause` is what the present owner alone shows.
    ///
    /// For example, node A gets no result for a shop from 10:00 and passes it to B, which passes it
    /// to C. The time without a result then counts from 10:00, and not from when C took over.
    pub(super) fn cause_with_chain(
        &self,
        now: Time,
        slot: Slot,
        cause: Option<Cause>,
    ) -> Option<Cause> {
        let Some(chain) = self.chains.get(&slot) else {
            return cause;
        };
        let mut cause = match cause {
            Some(cause) => cause,
            // The target has been passed around for long enough to count as unchecked.
            None if chain.is_gap => chain.cause.clone(),
            None => return None,
        };

        let across_all_owners = chain.without_result_for(now);
        cause.without_result_for = cause.without_result_for.max(across_all_owners);
        Some(cause)
    }

    pub(crate) fn nodes(&self, target: &str) -> impl Iterator<Item = &Arc<str>> {
        self.yielders.get(target).into_iter().flatten()
    }

    pub(crate) fn is_yielded(&self, target: &str) -> bool {
        self.nodes(target).next().is_some()
    }

    pub(crate) fn has_yielded(&self, node: &str, target: &str) -> bool {
        self.yielders
            .get(target)
            .is_some_and(|nodes| nodes.contains(node))
    }

    pub(crate) fn targets<'a>(&'a self, node: &'a str) -> impl Iterator<Item = &'a Arc<str>> {
        let all = self.yielders.iter();
        all.filter_map(move |(target, nodes)| nodes.contains(node).then_some(target))
    }

    /// Whether the uplink is the reason why any target has no result.
    pub(crate) fn lack_uplink(&self) -> bool {
        self.inconclusive
            .values()
            .any(|(_, cause)| cause.is_lost_path())
    }

    /// Forgets the inconclusive checks of a target, with the retry that the first of them has
    /// scheduled and any verdict as a standby. Returns whether there were any such checks. The
    /// target's yields stay.
    pub(super) fn forget_inconclusive(&mut self, slot: Slot) -> bool {
        self.standby_verdicts.remove(&slot);
        let inconclusive = self.inconclusive.remove(&slot);
        if let Some((since, _)) = inconclusive {
            self.retries.remove(&(since + RETRY_AFTER, slot));
        }
        inconclusive.is_some()
    }

    /// Records that this node, as a standby, has reached a verdict. Returns whether it had done so before.
    pub(super) fn record_standby_verdict_and_is_repeat(&mut self, slot: Slot) -> bool {
        !self.standby_verdicts.insert(slot)
    }

    pub(super) fn retry_at(&mut self, at: Time, slot: Slot) {
        self.retries.insert((at, slot));
    }

    fn take_due_retry(&mut self, now: Time) -> Option<Slot> {
        self.retries.first().filter(|(at, _)| *at <= now)?;
        self.retries.pop_first().map(|(_, slot)| slot)
    }

    /// Stores the `cause` of a target's latest inconclusive check, and returns whether that check is
    /// the first in a row. The first schedules a retry, unless the next check is near.
    fn record_inconclusive(&mut self, cx: &Context<'_>, slot: Slot, mut cause: Cause) -> bool {
        // A verdict as a standby no longer shows that this node can check the target.
        self.standby_verdicts.remove(&slot);

        if let Some((_, known)) = self.inconclusive.get_mut(&slot) {
            // This is the time without a result before the first check, so it does not grow.
            cause.without_result_for = known.without_result_for;
            *known = cause;
            return false;
        }

        self.inconclusive.insert(slot, (cx.now, cause));
        if cx.active[slot.index()].interval > RETRY_AFTER * 2 {
            self.retry_at(cx.now + RETRY_AFTER, slot);
        }
        true
    }

    fn inconclusive_targets(&self) -> impl Iterator<Item = Slot> {
        self.inconclusive.keys().copied()
    }

    /// The name of one of the targets that this node has yielded. Successive calls take them in turn.
    fn next_to_probe(&mut self) -> &str {
        let later = self
            .own
            .range::<str, _>((Excluded(&*self.last_probed), Unbounded));
        let next = later.chain(&self.own).next();
        self.last_probed = next.map(|(name, _)| Arc::clone(name)).unwrap_or_default();
        &self.last_probed
    }

    /// Shortens this node's yields after a path has returned, except for those for lost votes. They
    /// do not end at once, because a lossy link may fail again, and targets that kept moving would
    /// never get a verdict.
    pub(super) fn shorten_after_loss(&mut self, now: Time) {
        let yielded = self.own.values_mut();
        for own in yielded.filter(|own| own.why != YieldReason::Outvoted) {
            own.until = own.until.min(now + UNSTEADY_FOR);
        }
    }

    /// Whether this node must keep checking a target that it has yielded, because the owner cannot
    /// be relied on: it has yielded the target too, or is *draining* (giving up its targets). A
    /// node that is still joining, or is isolated, counts as draining.
    pub(crate) fn must_check_despite_yield(&self, cx: &Context<'_>, slot: Slot) -> bool {
        // Most nodes have yielded nothing, and then need not read the target's name.
        let own_yields = &self.own;
        let has_yielded = !own_yields.is_empty() && own_yields.contains_key(cx.row(slot).name());
        if !has_yielded || Defect::EveryNodeYields.is_in(cx.defect) {
            return false;
        }

        let is_owner_draining = || {
            let owner = cx.cluster.ownership.owners(slot).next();
            owner.is_some_and(|owner| owner.standing == Standing::Draining)
        };
        cx.is_yielded_by_all(slot) || is_owner_draining()
    }

    /// Takes a yielded target back after a conclusive result. If this node yielded because it was outvoted,
    /// its results are in doubt. It then takes the target back only if no other node can check it.
    pub(super) fn end_yield_if_able(&mut self, cx: &mut Context<'_>, slot: Slot) {
        if self.own.is_empty() || Defect::EveryNodeYields.is_in(cx.defect) {
            return;
        }
        let name = cx.row(slot).shared_name();
        let why = self.own.get(&name).map(|own| own.why);
        if why == Some(YieldReason::CannotProbe) || self.must_check_despite_yield(cx, slot) {
            self.take_back_target(cx, &name);
        }
    }

    /// Does nothing if this node has no peers, or has yielded the target already.
    pub(super) fn yield_target(&mut self, cx: &mut Context<'_>, slot: Slot, why: YieldReason) {
        // Even a peer that cannot take the target over counts, because it may have to send the
        // alert that the target is unchecked.
        let name = cx.row(slot).shared_name();
        let has_peers = cx.members().others() > 0;
        if !has_peers || self.own.contains_key(&name) {
            return;
        }

        let yield_key = unable_key(&cx.members().name, &name);
        let until = cx.now + PASSED_OVER_FOR;
        self.own.insert(name, Yield { until, why });

        let value = self.encoded_gap_cause(cx, slot);
        cx.cluster.write(cx.now, yield_key, Some(value));
    }

    pub(super) fn take_back_target(&mut self, cx: &mut Context<'_>, name: &str) {
        let now = cx.now;
        if self.own.remove(name).is_some() {
            let key = unable_key(&cx.members().name, name);
            cx.cluster.write(now, key, None);
        }
    }

    /// Takes back the targets whose yields have expired, and extends the yields that cannot end
    /// yet.
    pub(super) fn expire_yields(&mut self, cx: &mut Context<'_>) {
        let now = cx.now;
        self.take_back_where(cx, |own| own.until <= now);

        for own in self.own.values_mut() {
            // An expired yield is still here if this node is retrying the target without a result.
            if own.until <= now {
                own.until = now + EXTENSION;
            }
        }
    }

    /// Takes back the targets whose yields `selects` picks, except for those that this node [must
    /// retry](Self::must_check_despite_yield). It checks these anyway, and takes them back when it
    /// has a result.
    fn take_back_where(&mut self, cx: &mut Context<'_>, selects: impl Fn(Yield) -> bool) {
        let is_retried = |name: &str| {
            cx.known(name)
                .is_some_and(|entry| self.must_check_despite_yield(cx, entry.slot))
        };
        let yielded = self.own.iter();
        let ended = yielded.filter(|(name, own)| selects(**own) && !is_retried(name));
        let names: Vec<Arc<str>> = ended.map(|(name, _)| Arc::clone(name)).collect();

        for name in names {
            self.take_back_target(cx, &name);
        }
    }
}

/// Whether a peer would learn of a write to the store.
pub(super) fn is_in_contact(cx: &Context<'_>) -> bool {
    cx.now.since(cx.members().last_packet) < STALL
}
