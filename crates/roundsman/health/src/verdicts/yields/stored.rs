//! Encodes the yields in the store, and applies their changes.
//!
//! - A node *yields* a target to pass it on to the next node, and *takes it back* by deleting the
//!   entry.
//! - A [`YieldChain`] measures how long a target has been passed from owner to owner, so that its
//!   *gap* (the time without a result) is reported sooner.

use std::collections::btree_map::Entry;
use std::sync::Arc;

use base::wire::{Reader, Writer};
use base::{Duration, Slot, Time};

use super::{Yield, YieldChain, YieldReason, Yields};
use crate::context::Context;
use crate::timing::{PASS_ON_MAX, PASSED_OVER_FOR, YIELD_CHAIN_MAX};
use crate::verdicts::cause::Cause;
use crate::verdicts::{Effect, Verdicts};

impl Yields {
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
}

/// Encodes the cause of a yield for the store.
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
pub(super) fn decode_cause(bytes: &[u8]) -> Option<(Cause, Option<Duration>)> {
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
    /// the yield's key in the store. Updates the tables of yields, the target's [`YieldChain`] and
    /// its owner.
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

    /// Records that `node` has given `target` up (*yielded* it), and has the target's owner chosen
    /// again. `key` is the yield's key in the store.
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

        // A stored cause means that the node got no results. Track how long the target is passed
        // from owner to owner for that reason (a `YieldChain`).
        if is_new_yield
            && let Some((gap_cause, without_result_for)) =
                cx.cluster.store.get(key).and_then(decode_cause)
        {
            self.add_yield_to_chain(cx, slot, gap_cause, without_result_for);
        }

        let has_yielded = true;
        update_ownership(cx, slot, node, has_yielded);
    }

    /// Records that `node` has withdrawn its *yield*, the statement that it gives `target` up, and
    /// has the target's owner chosen again.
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
        let had_chain = self.yields.end_chain(slot);
        if had_chain {
            self.effects.push_back(Effect::GapChanged(slot));
        }

        let has_yielded = false;
        update_ownership(cx, slot, node, has_yielded);
    }

    /// Notes that one more owner has given up on a target for lack of a result. If owners keep
    /// passing the target on (a [`YieldChain`]) for too long, it counts as unchecked: it has a gap.
    ///
    /// `without_result_for` is how long that owner had no result, or `None` if it never had one.
    fn add_yield_to_chain(
        &mut self,
        cx: &Context<'_>,
        slot: Slot,
        cause: Cause,
        without_result_for: Option<Duration>,
    ) {
        let now = cx.now;
        let chain = match self.yields.chains.entry(slot) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                // Only an owner that knows when the results stopped can begin a chain of yields.
                let Some(without_result_for) = without_result_for else {
                    return;
                };
                entry.insert(YieldChain {
                    began: now,
                    cause: Cause {
                        without_result_for,
                        ..cause
                    },
                    expires_at: now,
                    is_gap: false,
                })
            }
        };

        // Keep the chain for as long as the next owner needs to check the target and give up too.
        let definition = cx.row(slot).definition();
        chain.expires_at = now + PASS_ON_MAX + definition.timeout;

        // Report a gap only after clearly more time than an ordinary outage takes to detect.
        let time_to_detect_outage = definition.interval * u32::from(definition.rule.fall - 1);
        chain.is_gap = chain.without_result_for(now) > time_to_detect_outage + YIELD_CHAIN_MAX;
        self.effects.push_back(Effect::GapChanged(slot));
    }

    /// Handles the return of the member `name`, for the targets that the member or this node has
    /// given up (*yielded*).
    pub(crate) fn member_returned(&mut self, cx: &mut Context<'_>, name: &Arc<str>) {
        // Restore the member's yields, which `ownership` dropped when the member left.
        let yielded_by_member = self.yields.targets(name);
        let slots = Vec::from_iter(yielded_by_member.filter_map(|target| cx.slot_of(target)));
        for slot in slots {
            let has_yielded = true;
            update_ownership(cx, slot, name, has_yielded);
        }

        // This node may still be checking a yielded target because no other node could. If the
        // member now owns that target, decide this node's role again.
        let yielded_here = self.yields.own.keys();
        for slot in yielded_here.filter_map(|target| cx.slot_of(target)) {
            if cx.cluster.ownership.is_owner(slot, name) {
                self.effects.push_back(Effect::RoleChanged(slot));
            }
        }
    }

    /// Forgets the [`YieldChain`]s that no further yield has continued in time, which may end their
    /// targets' gaps.
    pub(super) fn expire_chains(&mut self, now: Time) {
        let expired = self
            .yields
            .chains
            .extract_if(.., |_, chain| chain.expires_at <= now);
        self.effects
            .extend(expired.map(|(slot, _)| Effect::GapChanged(slot)));
    }

    /// The stored value of a yield: the cause of the target's inconclusive checks, or nothing if
    /// there were none, as when this node was outvoted.
    pub(super) fn encoded_gap_cause(&self, cx: &Context<'_>, slot: Slot) -> Vec<u8> {
        let Some(cause) = self.yields.cause(slot) else {
            return Vec::new();
        };
        // The peers date the gap by how long this node has been without a result. It knows that
        // only if it has ever had one. Failures that still await a verdict do not count as results.
        let last_result_at = cx.active[slot.index()].passed_or_settled.get();
        let knows_gap_start = last_result_at.is_some();
        encode_cause(cause, knows_gap_start)
    }
}
