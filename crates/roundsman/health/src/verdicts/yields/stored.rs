//! Encodes the [`Yields`] in the store, and applies their changes.

use std::collections::btree_map::Entry;
use std::sync::Arc;

use base::wire::{Reader, Writer};
use base::{Duration, Slot, Time};
use model::InconclusiveReason;

use super::{Yield, YieldChain, YieldReason, Yields};
use crate::cluster::unable_key;
use crate::context::Context;
use crate::timing::{PASS_ON_MAX, PASSED_OVER_FOR, YIELD_CHAIN_MAX};
use crate::verdicts::cause::Cause;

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

/// Why the nodes that have yielded a target cannot probe it.
pub(in crate::verdicts) fn cause_of_yields(cx: &Context<'_>, slot: Slot) -> Cause {
    let name = cx.row(slot).name();
    let mut nodes = cx.cluster.ownership.owners(slot);
    let read = |node: &str| decode_cause(cx.cluster.store.get(&unable_key(node, name))?);
    match nodes.find_map(|node| read(&node.name)) {
        Some((cause, _)) => cause,
        None => Cause::of(InconclusiveReason::Unable, None),
    }
}

impl Yields {
    /// Applies a change of the store's `key`: `node` has yielded `target`, or has taken it back.
    /// Returns the target's slot if its gap may have begun or ended.
    pub(in crate::verdicts) fn apply_stored(
        &mut self,
        cx: &mut Context<'_>,
        node: &Arc<str>,
        target: &Arc<str>,
        key: &[u8],
    ) -> Option<Slot> {
        let has_yielded = cx.cluster.store.get(key).is_some();
        let is_new = has_yielded && !self.has_yielded(node, target);
        if has_yielded {
            self.add_yielder(cx, node, target);
        } else {
            self.remove_yielder(cx, node, target);
        }

        // A yield can arrive before the target's definition. It is then applied when the target is
        // added.
        let slot = cx.slot_of(target)?;

        let has_chain_changed = if !has_yielded {
            // The node probably has a result again, so the target is no longer being passed on.
            self.end_chain(slot)
        } else if is_new
            && let Some((cause, lasted)) = cx.cluster.store.get(key).and_then(decode_cause)
        {
            // A stored cause means that the node got no results.
            self.add_yield_to_chain(cx, slot, cause, lasted)
        } else {
            false
        };

        update_ownership(cx, slot, node, has_yielded);
        has_chain_changed.then_some(slot)
    }

    fn add_yielder(&mut self, cx: &Context<'_>, node: &Arc<str>, target: &Arc<str>) {
        let nodes = self.yielders.entry(Arc::clone(target)).or_default();
        nodes.insert(Arc::clone(node));

        // A peer may have written the yield on this node's behalf.
        if *node == cx.members().name {
            self.own.entry(Arc::clone(target)).or_insert(Yield {
                until: cx.now + PASSED_OVER_FOR,
                why: YieldReason::Inherited,
            });
        }
    }

    fn remove_yielder(&mut self, cx: &Context<'_>, node: &Arc<str>, target: &str) {
        if let Some(nodes) = self.yielders.get_mut(target) {
            nodes.remove(node);
            if nodes.is_empty() {
                self.yielders.remove(target);
            }
        }

        // A peer may have deleted this node's yield.
        if *node == cx.members().name {
            self.own.remove(target);
        }
    }

    /// Restores the yields of a member that has returned, which `ownership` dropped when it left.
    ///
    /// Returns the targets that this node has yielded and the member now owns. This node may still
    /// be checking those because no other node could, and must decide its role again.
    pub(in crate::verdicts) fn member_returned(
        &self,
        cx: &mut Context<'_>,
        name: &Arc<str>,
    ) -> Vec<Slot> {
        let slots = Vec::from_iter(self.targets(name).filter_map(|target| cx.slot_of(target)));
        for slot in slots {
            update_ownership(cx, slot, name, true);
        }

        let yielded_here = self.own.keys().filter_map(|target| cx.slot_of(target));
        yielded_here
            .filter(|slot| cx.cluster.ownership.is_owner(*slot, name))
            .collect()
    }

    /// Forgets the chains that no further yield has continued in time, and returns their targets.
    pub(super) fn expire_chains(&mut self, now: Time) -> impl Iterator<Item = Slot> {
        let expired = self
            .chains
            .extract_if(.., move |_, chain| chain.expires_at <= now);
        expired.map(|(slot, _)| slot)
    }

    /// Notes that one more owner has yielded a target for lack of a result, and returns whether the
    /// target has a [`YieldChain`]. `without_result_for` is how long that owner had no result, or
    /// `None` if it never had one.
    fn add_yield_to_chain(
        &mut self,
        cx: &Context<'_>,
        slot: Slot,
        cause: Cause,
        without_result_for: Option<Duration>,
    ) -> bool {
        let now = cx.now;
        let chain = match self.chains.entry(slot) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                // Only an owner that knows when the results stopped can begin a chain of yields.
                let Some(without_result_for) = without_result_for else {
                    return false;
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
        true
    }

    /// The stored value of a yield: the cause of the target's inconclusive checks, or nothing if
    /// there were none, as when this node was outvoted.
    pub(super) fn encoded_gap_cause(&self, cx: &Context<'_>, slot: Slot) -> Vec<u8> {
        let Some(cause) = self.cause(slot) else {
            return Vec::new();
        };
        // The peers date the gap by how long this node has been without a result. It knows that
        // only if it has ever had one. Failures that still await a verdict do not count as results.
        let last_result_at = cx.active[slot.index()].passed_or_settled.get();
        let knows_gap_start = last_result_at.is_some();
        encode_cause(cause, knows_gap_start)
    }
}
