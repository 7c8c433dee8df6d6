//! Reports when a target that is down starts to fail for a different kind of reason, for example an
//! expired certificate followed by a refused connection.
//!
//! The owner writes a transition from `down` to `down`, but only after `fall` such failures in a
//! row, so that one odd failure changes nothing.

use std::sync::Arc;

use base::{Slot, Time};
use model::{CheckResult, Reason, State};

use super::{Verdicts, Why};
use crate::cluster::{Vote, Votes};
use crate::context::Context;
use crate::targets::Role;
use crate::timing::{PROPAGATION_MAX, micros};

impl Verdicts {
    /// Counts a failure of a target that may be down, and returns whether the caller must now write
    /// its reason.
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

        // A failure of a third kind restarts the count.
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
        let since = Time(cx.now.0.saturating_sub(micros(PROPAGATION_MAX)));
        // No voter has been asked how large the cluster is, so only this node's own count applies.
        cx.quorum_of(slot).is_met(since, 0)
    }

    pub(super) fn declare_new_reason(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        reason: Reason,
        detail: Option<Arc<str>>,
    ) {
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

    votes
        .votes
        .insert(0, Vote::of(me, Some(CheckResult::Failed(reason))));
    Some(votes)
}
