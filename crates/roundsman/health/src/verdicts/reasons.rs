//! Reports when a target that is down starts to fail for a different kind of reason, for example an
//! expired certificate followed by a refused connection.
//!
//! Two reasons are of the same *kind* if they differ only in a particular, such as the status code
//! or the phase of a timeout. The target's *owner*, the node that checks it, writes the new reason
//! as a transition from `down` to `down`. It first waits for `fall` such failures in a row, the
//! same setting that makes a target `down`, so that one odd failure changes nothing.
//!
//! A *quorum* is a majority of the nodes that may check the target. The *votes* of a status are the
//! results with which such nodes have confirmed the outage.

use std::sync::Arc;

use base::{Slot, Time};
use model::{CheckResult, Reason, State};

use super::{Verdicts, Why};
use crate::cluster::{Vote, Votes};
use crate::context::Context;
use crate::targets::Role;
use crate::timing::PROPAGATION_MAX;

impl Verdicts {
    /// Counts a failure of a target that is already down, if it is of another kind than the stored reason.
    /// Returns whether the caller must now write the new reason. That takes `fall` failures of the new kind
    /// in a row, and recent contact with a quorum.
    pub(super) fn count_new_reason(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        reason: Reason,
    ) -> bool {
        let active = &cx.active[slot.index()];
        let is_owned_and_down = active.counters.state == State::Down && active.role == Role::Owner;
        if !is_owned_and_down {
            return false;
        }

        // A failure of the stored kind interrupts the count.
        let stored = cx.row(slot).status();
        let is_new_kind = stored.state == State::Down && reason.is_other_kind(stored.reason);
        if !is_new_kind {
            self.new_reasons.remove(&slot);
            return false;
        }

        // Count the failures of the new kind in a row. A failure of a third kind restarts the
        // count.
        let (last_reason, in_a_row) = self.new_reasons.entry(slot).or_default();
        if last_reason.is_other_kind(reason) {
            *in_a_row = 1;
        } else {
            *in_a_row = in_a_row.saturating_add(1);
        }
        *last_reason = reason;

        *in_a_row >= active.rule.fall && self.has_recent_quorum(cx, slot)
    }

    /// Whether packets from a quorum have arrived recently. A node on the minority side of a partition must
    /// not write a transition, because the status with more transitions wins when the partition heals.
    fn has_recent_quorum(&self, cx: &Context<'_>, slot: Slot) -> bool {
        let since = Time(
            cx.now
                .0
                .saturating_sub(crate::timing::micros(PROPAGATION_MAX)),
        );
        // No voter has been asked how large the cluster is, so only this node's own count applies.
        let members_reported_by_voters = 0;
        cx.quorum_of(slot).is_met(since, members_reported_by_voters)
    }

    /// Records that a target which is already down now fails for another reason, for example with
    /// a timeout instead of a refused connection.
    pub(super) fn declare_new_reason(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        reason: Reason,
        detail: Option<Arc<str>>,
    ) {
        // The failures that were counted towards this change are no longer needed.
        self.new_reasons.remove(&slot);

        let votes = votes_with_own_reason(cx, slot, reason);
        self.declare_with(cx, slot, State::Down, Why { reason, detail }, votes);
        self.advance_watermark(cx, slot);
    }
}

/// The votes of a target's outage, with this node's vote replaced by a failure for `reason`. That
/// vote comes first, because a status lists the vote of its writer first.
fn votes_with_own_reason(cx: &Context<'_>, slot: Slot, reason: Reason) -> Option<Votes> {
    let stored_votes = cx.row(slot).votes()?;
    let mut votes = Votes::clone(&stored_votes);

    let me = Arc::clone(&cx.members().name);
    votes.votes.retain(|vote| vote.node != me);

    let failed = CheckResult::Failed(reason);
    votes.votes.insert(0, Vote::of(me, Some(failed)));
    Some(votes)
}
