//! Passes a target on to the next node when this node cannot probe it or keeps being outvoted.
//!
//! A target's *owner* is the node that checks it and writes its status. Suppose that the owner
//! loses its *uplink*, its connection to the network. Its checks are then *inconclusive*: they
//! neither pass nor fail. Another node may well get a result, so the owner *yields* the target. It
//! also does so if it keeps being *outvoted*: it sees the target fail, but the peers that it asks
//! see it pass.
//!
//! A yield is an entry in the store. All nodes then skip the yielding node when they choose the
//! target's owner. The node *takes the target back* by deleting the entry, when it has a result
//! again or the yield has expired.
//!
//! A yield never stops the checks. If every eligible node has yielded, the first one still owns the
//! target. The others keep checking it as *standbys*, which write no status, until one of them gets
//! a conclusive result ([`Verdicts::must_check_despite_yield`]).
//!
//! A target for which no node gets a result has a *gap*, which `coverage.rs` derives from the state
//! in this file. In a large cluster, it takes long until every node has yielded. A [`Relay`]
//! therefore measures how long the target has been passed from owner to owner, so that its gap is
//! reported sooner.
//!
//! A *streak* is a run of results that has not changed the status yet. A *verdict* is the decision
//! that it has: `fall` failures in a row make a target down. A *registry* is the server that a
//! `domain` target asks for its expiry date.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use base::wire::{Reader, Writer};
use base::{Duration, Slot, Time};
use model::InconclusiveReason;
use ownership::Standing;

use super::cause::Cause;
use super::{Effect, Verdicts};
use crate::cluster::unable_key;
use crate::context::Context;
use crate::defect::Defect;
use crate::targets::Counters;
use crate::timing::{
    PASS_ON_MAX, PASSED_OVER_FOR, REGISTRY_RETRY, REGISTRY_SPREAD, RELAY_MAX, RETRY_AFTER, STALL,
    UNSTEADY_FOR,
};

/// How long an expired yield is extended if it cannot end yet, so that it is not examined every
/// second.
const EXTENSION: Duration = RETRY_AFTER.saturating_mul(6);

/// Why a node yields one of its targets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum YieldReason {
    /// This node cannot probe the target.
    CannotProbe,
    /// Only this node sees the target fail.
    Outvoted,
    /// The reason is unknown: this node yielded before it lost its disk, or a peer yielded on its behalf.
    Inherited,
}

/// One of this node's own yields.
#[derive(Clone, Copy, Debug)]
struct Yield {
    /// When the yield expires.
    until: Time,
    why: YieldReason,
}

/// Tracks a target that one owner after another yields for lack of a result. This allows the target's gap to
/// be reported before every node has yielded the target.
#[derive(Debug)]
struct Relay {
    /// The time of the first yield, and its cause.
    began: Time,
    cause: Cause,
    /// Each further yield of the target postpones this time.
    expires_at: Time,
    /// Whether the target had been without a result for long enough to have a gap, as of the latest yield.
    is_gap: bool,
}

impl Relay {
    /// How long the target has had no result: the time before the first yield, plus the time since.
    fn without_result_for(&self, now: Time) -> Duration {
        self.cause.without_result_for + now.since(self.began)
    }
}

/// The yields of all nodes, and this node's inconclusive checks.
#[derive(Debug, Default)]
pub(crate) struct Yields {
    /// For each target, the nodes that have yielded it.
    yielders: BTreeMap<Arc<str>, BTreeSet<Arc<str>>>,
    /// This node's yields, by target name.
    own: BTreeMap<Arc<str>, Yield>,
    /// Maps each target whose checks here are inconclusive to the time of the first such check, and the
    /// cause.
    inconclusive: BTreeMap<Slot, (Time, Cause)>,
    relays: BTreeMap<Slot, Relay>,
    /// Targets for which this node, as a standby, has reached a verdict since the last inconclusive check.
    standby_verdicts: BTreeSet<Slot>,
    /// The extra checks that run ahead of the schedule, sorted by due time.
    retries: BTreeSet<(Time, Slot)>,
    /// The name of the target that [`Verdicts::probe_next_yielded_target`] has probed last.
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

    /// Forgets a target's [`Relay`], and returns whether it had one.
    pub(super) fn end_relay(&mut self, slot: Slot) -> bool {
        self.relays.remove(&slot).is_some()
    }

    /// Completes the `cause` of a target's gap with its [`Relay`], if it has one.
    ///
    /// `cause` is `None` if the present owner shows no sign of a gap. The target has one anyway if
    /// it has been passed on for long enough, and gets the cause of the first yield. In either
    /// case, `without_result_for` is raised to cover all the owners so far.
    pub(super) fn cause_with_relay(
        &self,
        now: Time,
        slot: Slot,
        cause: Option<Cause>,
    ) -> Option<Cause> {
        let Some(relay) = self.relays.get(&slot) else {
            return cause;
        };
        let mut cause = match cause {
            Some(cause) => cause,
            None if relay.is_gap => relay.cause.clone(),
            None => return None,
        };
        cause.without_result_for = cause.without_result_for.max(relay.without_result_for(now));
        Some(cause)
    }

    /// The nodes that have yielded a target.
    pub(crate) fn nodes(&self, target: &str) -> impl Iterator<Item = &Arc<str>> {
        self.yielders.get(target).into_iter().flatten()
    }

    /// Whether any node has yielded a target.
    pub(crate) fn is_yielded(&self, target: &str) -> bool {
        self.nodes(target).next().is_some()
    }

    pub(crate) fn has_yielded(&self, node: &str, target: &str) -> bool {
        self.yielders
            .get(target)
            .is_some_and(|nodes| nodes.contains(node))
    }

    /// The targets that a node has yielded.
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

    /// Stores the `cause` of a target's latest inconclusive check, and returns the time of the
    /// first such check in a row.
    fn remember_inconclusive(&mut self, now: Time, slot: Slot, mut cause: Cause) -> Time {
        let mut first_at = now;
        if let Some((since, previous_cause)) = self.inconclusive.get(&slot) {
            first_at = *since;
            // This is the time without a result before the first check, so it does not grow.
            cause.without_result_for = previous_cause.without_result_for;
        }
        self.inconclusive.insert(slot, (first_at, cause));
        first_at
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

    /// Records that `node` has yielded `target`, and returns whether that is new.
    fn add_yielder(&mut self, target: &Arc<str>, node: &Arc<str>) -> bool {
        let nodes = self.yielders.entry(Arc::clone(target)).or_default();
        nodes.insert(Arc::clone(node))
    }

    fn remove_yielder(&mut self, target: &str, node: &str) {
        if let Some(nodes) = self.yielders.get_mut(target) {
            nodes.remove(node);
            if nodes.is_empty() {
                self.yielders.remove(target);
            }
        }
    }

    /// Adopts a yield that the store has under this node's name, unless this node already knows it.
    fn adopt_own_yield(&mut self, now: Time, target: &Arc<str>) {
        let inherited = Yield {
            until: now + PASSED_OVER_FOR,
            why: YieldReason::Inherited,
        };
        self.own.entry(Arc::clone(target)).or_insert(inherited);
    }

    pub(super) fn retry_at(&mut self, at: Time, slot: Slot) {
        self.retries.insert((at, slot));
    }

    /// Advances `last_probed` to the next target that this node has yielded, and wraps around after
    /// the last.
    fn advance_last_probed(&mut self) {
        let later = self
            .own
            .range::<str, _>((Excluded(&*self.last_probed), Unbounded));
        let next = later.chain(&self.own).next();
        self.last_probed = next.map(|(name, _)| Arc::clone(name)).unwrap_or_default();
    }
}

/// Whether a peer would learn of a write to the store.
pub(super) fn is_in_contact(cx: &Context<'_>) -> bool {
    cx.now.since(cx.members().last_packet) < STALL
}

/// When to ask a target's registry again. Time is divided into periods of `REGISTRY_RETRY`, and
/// each target has a fixed second in them; this returns the one in the next period. That spreads
/// the targets, and several checks of one target request the same retry.
fn next_registry_retry(now: Time, slot: Slot) -> Time {
    let period = now.since(Time(0)).as_secs() / REGISTRY_RETRY.as_secs() + 1;
    let second = period * REGISTRY_RETRY.as_secs() + u64::from(slot.0) % REGISTRY_RETRY.as_secs();
    Time(0) + Duration::from_secs(second)
}

/// Encodes the cause of a yield for the store. Older releases write an empty value and never read it.
/// `cause.without_result_for` is included only if this node `knows_gap_start`.
fn encode_cause(cause: &Cause, knows_gap_start: bool) -> Vec<u8> {
    let mut w = Writer::new();
    w.bytes(cause.reason.description().as_bytes());
    w.bytes(cause.detail.as_deref().unwrap_or_default().as_bytes());
    if knows_gap_start {
        w.number(cause.without_result_for.as_secs());
    }
    w.finish()
}

/// Decodes the cause of a yield, and its time without a result if [`encode_cause`] included that.
fn decode_cause(bytes: &[u8]) -> Option<(Cause, Option<Duration>)> {
    let mut r = Reader::new(bytes);
    let reason = model::alerting::AlertReason::of_stored_gap(r.text().ok()?);
    let detail = r.text().ok().filter(|text| !text.is_empty());
    let seconds = r
        .number()
        .ok()
        .and_then(|number| u32::try_from(number).ok());
    let without_result_for = seconds.map(|seconds| Duration::from_secs(seconds.into()));
    Some((
        Cause::new(reason, detail.map(Arc::from)),
        without_result_for,
    ))
}

/// Tells `ownership` whether `node` has yielded a target. It then chooses the target's owner again,
/// among the nodes that have not.
fn update_ownership(cx: &mut Context<'_>, slot: Slot, node: &Arc<str>, has_yielded: bool) {
    let input = ownership::Input::Unable(slot, Arc::clone(node), has_yielded);
    cx.cluster.own_target(cx.now, input);
}

impl Verdicts {
    /// Applies a change in the store: `node` has yielded `target`, or has taken it back. `key` is
    /// the yield's key in the store. Updates the tables of yields, the target's [`Relay`] and its
    /// owner.
    pub(crate) fn yield_stored(
        &mut self,
        cx: &mut Context<'_>,
        node: &Arc<str>,
        target: &Arc<str>,
        key: &[u8],
    ) {
        let is_added = cx.cluster.store.get(key).is_some();
        if is_added {
            self.yield_added(cx, node, target, key);
        } else {
            self.yield_removed(cx, node, target);
        }
    }

    /// Records that `node` has yielded `target`, begins or continues the target's [`Relay`], and
    /// has its owner chosen again.
    fn yield_added(
        &mut self,
        cx: &mut Context<'_>,
        node: &Arc<str>,
        target: &Arc<str>,
        key: &[u8],
    ) {
        let is_new_yield = self.yields.add_yielder(target, node);
        // A peer may have written the yield on this node's behalf.
        if *node == cx.members().name {
            self.yields.adopt_own_yield(cx.now, target);
        }

        // A yield can arrive before the target's definition. It is then applied when the target is
        // added.
        let Some(slot) = cx.slot_of(target) else {
            return;
        };

        // Only a node that gets no results stores the cause of a gap with its yield. Any other
        // yield, as by a node that was outvoted, is not part of a relay.
        if is_new_yield
            && let Some((gap_cause, without_result_for)) =
                cx.cluster.store.get(key).and_then(decode_cause)
        {
            self.add_yield_to_relay(cx, slot, gap_cause, without_result_for);
        }

        let has_yielded = true;
        update_ownership(cx, slot, node, has_yielded);
    }

    /// Records that `node` has taken `target` back, ends the target's [`Relay`], and has its owner
    /// chosen again.
    fn yield_removed(&mut self, cx: &mut Context<'_>, node: &Arc<str>, target: &Arc<str>) {
        self.yields.remove_yielder(target, node);
        // A peer may have deleted this node's yield.
        if *node == cx.members().name {
            self.yields.own.remove(target);
        }

        let Some(slot) = cx.slot_of(target) else {
            return;
        };

        // The node probably has a result again, so the target is no longer being passed on.
        let had_relay = self.yields.end_relay(slot);
        if had_relay {
            self.effects.push_back(Effect::GapChanged(slot));
        }

        let has_yielded = false;
        update_ownership(cx, slot, node, has_yielded);
    }

    /// Begins or continues a target's [`Relay`] with a new yield, and updates whether it amounts to
    /// a gap.
    ///
    /// `without_result_for` is how long the yielding node had been without a result, or `None` if
    /// it has never had one. The decoded `cause` lacks that time, so a new relay adds it.
    fn add_yield_to_relay(
        &mut self,
        cx: &Context<'_>,
        slot: Slot,
        cause: Cause,
        without_result_for: Option<Duration>,
    ) {
        let now = cx.now;
        let relay = match (self.yields.relays.entry(slot), without_result_for) {
            (Entry::Occupied(entry), _) => entry.into_mut(),
            (Entry::Vacant(entry), Some(without_result_for)) => entry.insert(Relay {
                began: now,
                cause: Cause {
                    without_result_for,
                    ..cause
                },
                expires_at: now,
                is_gap: false,
            }),
            // The yielding node cannot tell when the results stopped, so it cannot begin a relay.
            (Entry::Vacant(_), None) => return,
        };

        // The next owner needs time to check the target and to yield it too.
        let definition = cx.row(slot).definition();
        relay.expires_at = now + PASS_ON_MAX + definition.timeout;

        // Even a target that is simply failing has no verdict until `fall` checks have failed. The
        // relay amounts to a gap only once it has lasted clearly longer than that.
        let verdict_time = definition.interval * u32::from(definition.rule.fall - 1);
        let gap_threshold = verdict_time + RELAY_MAX;
        relay.is_gap = relay.without_result_for(now) > gap_threshold;
        self.effects.push_back(Effect::GapChanged(slot));
    }

    /// Applies the yields that concern the member `name`, which can own targets again after an absence.
    pub(crate) fn member_returned(&mut self, cx: &mut Context<'_>, name: &Arc<str>) {
        // `ownership` dropped the member's own yields when the member left, so tell it of them again.
        let yielded_by_member = self.yields.targets(name);
        let slots = Vec::from_iter(yielded_by_member.filter_map(|target| cx.slot_of(target)));
        for slot in slots {
            let has_yielded = true;
            update_ownership(cx, slot, name, has_yielded);
        }

        // The member may now own targets that this node has yielded. This node may have kept
        // checking them for lack of an able owner (`must_check_despite_yield`), so have that
        // decided again.
        let yielded_here = self.yields.own.keys();
        for slot in yielded_here.filter_map(|target| cx.slot_of(target)) {
            if cx.cluster.ownership.is_owner(slot, name) {
                self.effects.push_back(Effect::RoleChanged(slot));
            }
        }
    }

    /// Whether this node must keep checking a target that it has yielded, because the owner cannot
    /// be relied on: it has yielded the target too, or is *draining* (giving up its targets). A
    /// node that is still joining, or is isolated, counts as draining.
    pub(crate) fn must_check_despite_yield(&self, cx: &Context<'_>, slot: Slot) -> bool {
        // Most nodes have yielded nothing, and then need not read the target's name.
        let own_yields = &self.yields.own;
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

    /// Handles a check that has neither passed nor failed, so that it does not confirm the status:
    ///
    /// 1. If the network is lost, forgets the failures before it and any vote on them.
    /// 2. May schedule an early retry, and records the cause for the target's gap.
    /// 3. Yields the target if another node may be able to get a result.
    pub(super) fn count_inconclusive(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        reason: InconclusiveReason,
        detail: Option<Arc<str>>,
    ) {
        let gap_cause = self.cause_of_inconclusive(cx, slot, reason, detail);

        let active = &mut cx.active[slot.index()];
        active.confirms_status = false;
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
    /// Peers that hold a copy of the streak are not told, unless it has been saved to disk. So they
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

    /// Builds the [`Cause`] that the gap of a target gets from an inconclusive check.
    fn cause_of_inconclusive(
        &self,
        cx: &Context<'_>,
        slot: Slot,
        inconclusive: InconclusiveReason,
        detail: Option<Arc<str>>,
    ) -> Cause {
        let mut cause = Cause::of(inconclusive, detail);

        // The failures just before this check have led to no verdict, so they count as time without
        // a result. At most `fall - 1` can be of that kind, since one more makes a verdict.
        let active = &cx.active[slot.index()];
        let failures = active.counters.failures.min(active.rule.fall - 1);
        cause.without_result_for = active.interval * u32::from(failures);

        // If the network is the cause, the uplink can say which part of it is lost.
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

    /// Whether another node should try a target whose checks here have been inconclusive for `lasted`.
    fn calls_for_yield(
        &self,
        cx: &Context<'_>,
        slot: Slot,
        inconclusive: InconclusiveReason,
        lasted: Duration,
    ) -> bool {
        match inconclusive {
            // The cause lies in this node's settings or network, so another node may succeed at once.
            InconclusiveReason::Unable
            | InconclusiveReason::Denied
            | InconclusiveReason::NameServer
            | InconclusiveReason::NothingAnswers => true,
            // The next node would only send the same requests.
            InconclusiveReason::RegistryQueued => false,
            InconclusiveReason::RegistryUnavailable | InconclusiveReason::NoExpiryDate => {
                // The first owner waits for a retry. A registry fails for all its domains at once,
                // so each target waits a different extra time, or all would move together.
                let spread = Duration::from_secs(u64::from(slot.0) % REGISTRY_SPREAD.as_secs());
                // Later owners do not wait. The first yield would otherwise expire before the last
                // node has yielded, and the target would go round for ever.
                let is_relayed = self.yields.is_yielded(cx.row(slot).name());
                is_relayed || lasted >= REGISTRY_RETRY + spread
            }
            // Any other cause may be brief, so wait for one retry.
            _ => lasted >= RETRY_AFTER,
        }
    }

    /// Requests the retries that are due, expires relays, and may probe one yielded target. Call it
    /// once a second.
    pub(super) fn retry_inconclusive(&mut self, cx: &mut Context<'_>) {
        self.request_due_retries(cx.now);
        self.expire_relays(cx.now);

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

    /// Forgets the [`Relay`]s that no further yield has continued in time, which may end their targets' gaps.
    fn expire_relays(&mut self, now: Time) {
        let expired = self
            .yields
            .relays
            .extract_if(.., |_, relay| relay.expires_at <= now);
        self.effects
            .extend(expired.map(|(slot, _)| Effect::GapChanged(slot)));
    }

    /// Probes one of the targets that this node has yielded. Successive calls take them in turn.
    fn probe_next_yielded_target(&mut self, cx: &mut Context<'_>) {
        self.yields.advance_last_probed();
        if let Some(slot) = cx.slot_of(&self.yields.last_probed)
            && cx.may_probe(slot)
        {
            self.probe_for_self(cx, slot);
        }
    }

    /// Why the nodes that have yielded a target cannot probe it.
    pub(super) fn cause_of_yields(&self, cx: &Context<'_>, slot: Slot) -> Cause {
        let name = cx.row(slot).name();
        let mut nodes = cx.cluster.ownership.owners(slot);
        let read = |node: &str| decode_cause(cx.cluster.store.get(&unable_key(node, name))?);
        let stored = nodes.find_map(|node| read(&node.name));
        stored.map_or_else(
            || Cause::of(InconclusiveReason::Unable, None),
            |(cause, _)| cause,
        )
    }

    /// Ends a target's gap, because the target has a result again. Forgets its relay and its
    /// inconclusive checks, and takes it back if [`Self::end_yield_if_able`] allows that.
    pub(super) fn end_gap(&mut self, cx: &mut Context<'_>, slot: Slot) {
        self.end_yield_if_able(cx, slot);

        let had_relay = self.yields.end_relay(slot);
        let was_inconclusive = self.yields.forget_inconclusive(slot);
        if had_relay || was_inconclusive {
            self.effects.push_back(Effect::GapChanged(slot));
        }
    }

    /// Takes a yielded target back after a conclusive result. If this node yielded because it was outvoted,
    /// its results are in doubt. It then takes the target back only if no other node can check it.
    pub(super) fn end_yield_if_able(&mut self, cx: &mut Context<'_>, slot: Slot) {
        if self.yields.own.is_empty() || Defect::EveryNodeYields.is_in(cx.defect) {
            return;
        }
        let name = cx.row(slot).shared_name();
        let why = self.yields.own.get(&name).map(|own| own.why);
        if why == Some(YieldReason::CannotProbe) || self.must_check_despite_yield(cx, slot) {
            self.take_back_target(cx, &name);
        }
    }

    /// Yields a target to the next node, by writing a yield to the store. The yield expires after
    /// `PASSED_OVER_FOR`. Does nothing if this node has no peers, or has yielded the target
    /// already.
    pub(super) fn yield_target(&mut self, cx: &mut Context<'_>, slot: Slot, why: YieldReason) {
        // Any peer suffices, even one in another zone. Such a peer cannot take the target over, but it may
        // send the alerts, and the yield informs it of the gap.
        let name = cx.row(slot).shared_name();
        let has_peers = cx.members().others() > 0;
        if !has_peers || self.yields.own.contains_key(&name) {
            return;
        }

        let yield_key = unable_key(&cx.members().name, &name);
        let until = cx.now + PASSED_OVER_FOR;
        self.yields.own.insert(name, Yield { until, why });

        let value = self.encoded_gap_cause(cx, slot);
        cx.cluster.write(cx.now, yield_key, Some(value));
    }

    /// The stored value of a yield: the cause of the target's inconclusive checks, or nothing if
    /// there were none, as when this node was outvoted.
    fn encoded_gap_cause(&self, cx: &Context<'_>, slot: Slot) -> Vec<u8> {
        let Some(cause) = self.yields.cause(slot) else {
            return Vec::new();
        };
        // The peers date the gap by how long this node has been without a result. It knows that
        // only if it has ever had one. Failures that still await a verdict do not count as results.
        let last_result_at = cx.active[slot.index()].passed_or_settled.get();
        let knows_gap_start = last_result_at.is_some();
        encode_cause(cause, knows_gap_start)
    }

    /// Takes a yielded target back, for example because its definition has changed.
    pub(crate) fn take_back_target(&mut self, cx: &mut Context<'_>, name: &str) {
        let now = cx.now;
        if self.yields.own.remove(name).is_some() {
            let key = unable_key(&cx.members().name, name);
            cx.cluster.write(now, key, None);
        }
    }

    /// After a reload of the config, which may have fixed the cause, takes back the targets that
    /// this node could not probe and checks those without a result again. Yields for lost votes
    /// stay.
    pub(crate) fn try_all_again(&mut self, cx: &mut Context<'_>) {
        self.take_back_where(cx, |own| own.why != YieldReason::Outvoted);
        self.recheck_inconclusive(cx);
    }

    /// Checks the targets without a result again after the uplink has returned. Also shortens this
    /// node's yields to at most `UNSTEADY_FOR`, except for those for lost votes. They do not end at
    /// once, because a lossy link may fail again, and targets that kept moving would never get a
    /// verdict.
    pub(super) fn uplink_returned(&mut self, cx: &mut Context<'_>) {
        let yielded = self.yields.own.values_mut();
        for own in yielded.filter(|own| own.why != YieldReason::Outvoted) {
            own.until = own.until.min(cx.now + UNSTEADY_FOR);
        }
        self.recheck_inconclusive(cx);
    }

    /// Has the gap of each target without a result reviewed, and checks the target soon if its interval is
    /// long.
    fn recheck_inconclusive(&mut self, cx: &mut Context<'_>) {
        for slot in self.yields.inconclusive.keys().copied().collect::<Vec<_>>() {
            self.effects.push_back(Effect::GapChanged(slot));
            if cx.active[slot.index()].interval > RETRY_AFTER {
                self.effects.push_back(Effect::CheckSoon(slot));
            }
        }
    }

    /// Takes back the targets whose yields have expired, and extends the yields that cannot end
    /// yet.
    pub(crate) fn expire_yields(&mut self, cx: &mut Context<'_>) {
        let now = cx.now;
        self.take_back_where(cx, |own| own.until <= now);

        for own in self.yields.own.values_mut() {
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
        let yielded = self.yields.own.iter();
        let ended = yielded.filter(|(name, own)| selects(**own) && !is_retried(name));
        let names: Vec<Arc<str>> = ended.map(|(name, _)| Arc::clone(name)).collect();

        for name in names {
            self.take_back_target(cx, &name);
        }
    }
}
