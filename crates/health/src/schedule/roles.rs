//! This node's role for each target: owner, active standby, or handing over.
//!
//! A target's due times depend on its name, so a new owner continues the old owner's schedule. A
//! node that loses a target keeps checking it for one interval plus a second, because the new owner
//! may not know yet. The first standby of a suspected owner starts checking at once.

use std::sync::Arc;

use base::{Duration, Slot, Time};
use ownership::Change;

use super::checks::renew_ticket;
use super::{Effect, Lapse, Scheduler};
use crate::context::Context;
use crate::defect::Defect;
use crate::targets::{ActiveCheck, Role};
use crate::timing::{NodeTime, PEER_TIMEOUT, SILENT_MAX, TICK};
use crate::verdicts::Verdicts;

/// A pass over all targets that updates this node's roles, a slice at a time.
#[derive(Debug)]
pub(super) struct Review {
    /// If set, the pass visits only the targets that this suspected member owns and for which this node is
    /// the first standby.
    suspect: Option<Arc<str>>,
    next: Slot,
}

/// The number that stands for this node among the owners and standbys in an `Owned` record.
fn own_index(cx: &mut Context<'_>) -> u16 {
    cx.freshness.assignments.place(&cx.cluster.members().name)
}

/// Whether a target must be checked at once because its `former` owner has yielded it, so that the last check
/// had no result.
fn is_urgent_after_yield(
    cx: &Context<'_>,
    verdicts: &Verdicts,
    slot: Slot,
    former: Option<&Arc<str>>,
) -> bool {
    let yields = verdicts.yields();
    let row = cx.row(slot);
    let has_yielded = |node: &Arc<str>| yields.has_yielded(node, row.name());
    // If other nodes have yielded the target, assume that a dead owner has yielded it too. On a lossy link,
    // the owner may have been declared dead before its yield arrived.
    let is_assumed_to_have_yielded = |node: &Arc<str>| {
        cx.members().living(node).is_none() && yields.nodes(row.name()).next().is_some()
    };
    let has_given_up =
        former.is_some_and(|node| has_yielded(node) || is_assumed_to_have_yielded(node));
    if !has_given_up || has_yielded(&cx.members().name) {
        return false;
    }

    // The next due time is too late if the interval is long, or if many nodes must try the target in turn to
    // find out that no node can check it.
    let (interval, _timeout) = row.pace();
    interval > PEER_TIMEOUT || yields.nodes(row.name()).count() > 2
}

impl Scheduler {
    /// After a change of a target's owners, returns the period in which the target may have gone unchecked.
    /// Returns `None` if the change cannot affect this node's role, as with most changes in a large cluster.
    pub(crate) fn lapse_after(
        &self,
        cx: &mut Context<'_>,
        verdicts: &Verdicts,
        change: &Change,
    ) -> Option<Lapse> {
        let slot = change.slot;
        let former = change.before.first();
        let is_abandoned = Defect::KeepsDeadOwners.is_in(cx.defect)
            && former.is_some_and(|name| cx.members().living(name).is_none());
        let [owner, first_standby, _] = cx.owned(slot).three;
        let me = own_index(cx);
        let is_concerned = me == owner
            || me == first_standby
            || cx.active[slot.index()].role != Role::None
            || verdicts.must_retry(cx, slot);
        if is_abandoned || !is_concerned {
            return None;
        }

        let mut lapse = Lapse::of(cx, &self.suspects, former);
        if is_urgent_after_yield(cx, verdicts, slot, former) {
            // Widen the lapse, so that the last due check counts as missed.
            lapse.from = NodeTime(0);
            lapse.until = cx.clock.node(cx.now);
        }
        Some(lapse)
    }

    /// Updates this node's role for a target from the target's owners. If the node starts to check the
    /// target, it makes up for a check that was missed during `lapse`.
    pub(crate) fn update_role(
        &mut self,
        cx: &mut Context<'_>,
        verdicts: &Verdicts,
        slot: Slot,
        lapse: Option<Lapse>,
    ) {
        let me = own_index(cx);
        let [owner, first_standby, _] = cx.owned(slot).three;
        let is_owner = |name: &Arc<str>| cx.freshness.assignments.place(name) == owner;
        let stands_in = first_standby == me && self.suspects.iter().any(is_owner);
        let is_active_standby = stands_in || verdicts.must_retry(cx, slot);

        if !cx.members().is_eligible(cx.zones_of(slot)) {
            // This node is outside the target's zones, so its results do not count, even during a handover.
            return self.stop_checking(cx, slot);
        }

        let role = cx.active[slot.index()].role;
        match role {
            Role::Owner if owner == me => {}
            Role::Owner => self.begin_handover(cx, slot),
            _ if owner == me => self.become_owner(cx, slot, lapse),
            Role::None if is_active_standby => self.set_role(cx, slot, Role::ActiveStandby, lapse),
            Role::ActiveStandby if !is_active_standby => self.stop_checking(cx, slot),
            Role::None | Role::ActiveStandby | Role::HandingOver => {}
        }
    }

    fn become_owner(&mut self, cx: &mut Context<'_>, slot: Slot, lapse: Option<Lapse>) {
        self.set_role(cx, slot, Role::Owner, lapse);
        self.continue_streak(cx, slot);
        self.join_round(cx, slot);
        self.effects.push_back(Effect::Acquired(slot));
    }

    /// Gives up the ownership of a target, but keeps checking it for a while, because the new owner may not
    /// know of the change yet. A duplicate check is better than a missed one.
    fn begin_handover(&mut self, cx: &mut Context<'_>, slot: Slot) {
        let active = &mut cx.active[slot.index()];
        self.handovers.insert(slot, cx.now + active.interval + TICK);
        // The new owner needs the streak if a check is still running or a change has not been sent.
        active.owes_streak = active.in_flight || active.is_streak_dirty;

        self.set_role(cx, slot, Role::HandingOver, None);
        self.disown(cx, slot);
    }

    /// Gives this node a role for the target. If the node had no role before, it starts to check the target.
    fn set_role(&mut self, cx: &mut Context<'_>, slot: Slot, role: Role, lapse: Option<Lapse>) {
        let streak_age = self.streaks.age(cx.now, cx.row(slot).name());
        if cx.active[slot.index()].role == Role::None {
            return self.start_checking(cx, slot, role, lapse, streak_age);
        }

        cx.active[slot.index()].role = role;
        // This node already checks the target, but may have begun only after the last due time. If no node
        // ran the check at that time and the interval is long, queue the check now.
        let missed = lapse.and_then(|lapse| lapse.missed(cx, slot, streak_age));
        if missed.is_some() && cx.active[slot.index()].interval > PEER_TIMEOUT {
            self.catch_up(cx.active, slot);
        }
    }

    /// Schedules a target for which this node had no role, and makes up for a check missed during `lapse`.
    /// `streak_age` is the age of the last streak that the previous owner sent.
    fn start_checking(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        role: Role,
        lapse: Option<Lapse>,
        streak_age: Option<Duration>,
    ) {
        let row = cx.row(slot);
        let definition = row.scheduled();
        let ignores_phase = Defect::TakeoverWithoutPhase.is_in(cx.defect);

        // A target is *uncovered* if no other node can have checked it while this node was restarting.
        let last_start = self.stopped.remove(slot);
        let is_starting = last_start.is_none() && cx.now.since(cx.members().began()) < SILENT_MAX;
        let was_unattended = cx.is_alone || (is_starting && !cx.cluster.was_covered(slot));

        let (counters, onset) = self.inherit_streak(cx, row, was_unattended);
        let active = ActiveCheck {
            counters,
            last_start: last_start.unwrap_or_default(),
            interval: definition.interval,
            rule: definition.rule,
            is_live: true,
            role,
            // If `was_checked` is false, the first check runs early. A target that has a status needs an
            // early check only if no peer checked the target while this node was down.
            was_checked: row.transition() > 0 && !was_unattended && !ignores_phase,
            ..ActiveCheck::default()
        };
        cx.active.activate(slot, active);
        if let Some(onset) = onset {
            cx.active.onsets.insert(slot, onset);
        }
        renew_ticket(&mut cx.active[slot.index()]);

        if ignores_phase {
            self.check_soon(cx.active, slot);
        }
        self.schedule(slot, &definition);
        if let Some(due) = lapse.and_then(|lapse| lapse.missed(cx, slot, streak_age)) {
            self.missed.push((due, slot));
        }
        self.effects
            .push_back(Effect::Define(slot, definition, row.source));
    }

    /// Ends this node's role for a target, if it has one.
    pub(crate) fn stop_checking(&mut self, cx: &mut Context<'_>, slot: Slot) {
        match cx.active[slot.index()].role {
            Role::None => return,
            Role::Owner => self.disown(cx, slot),
            Role::ActiveStandby => self.keep_streak(cx, slot),
            Role::HandingOver => {
                // A failure is dropped with the role, so the check must be repeated if the target returns.
                let active = &mut cx.active[slot.index()];
                if active.in_flight || active.counters.failures > 0 {
                    active.last_start = Time::ZERO;
                }
            }
        }

        self.unschedule(slot, &cx.row(slot).scheduled());
        self.stopped
            .insert(slot, cx.active[slot.index()].last_start);
        cx.active.deactivate(slot);
        self.effects.push_back(Effect::Stopped(slot));
    }

    /// Drops the state that only a target's owner has.
    pub(crate) fn disown(&mut self, cx: &mut Context<'_>, slot: Slot) {
        self.leave_round(cx, cx.row(slot));
        // Delete the saved streak if the target has a new owner. A draining node, which hands over all its
        // targets, keeps the streak instead, because the new owner may be about to stop too.
        if !cx.members().is_draining() && cx.cluster.ownership.owners(slot).next().is_some() {
            self.delete_streak(cx.row(slot).name());
        }
        self.effects.push_back(Effect::Disowned(slot));
    }

    pub(crate) fn is_handover_due(&self, now: Time) -> bool {
        self.handovers.first().is_some_and(|due| due <= now)
    }

    /// Ends one expired handover. Returns the target if this node has stopped checking it as a result.
    pub(crate) fn end_handover(&mut self, cx: &mut Context<'_>) -> Option<Slot> {
        let slot = self.handovers.take_due(cx.now)?;
        // The target may have returned to this node, or been deleted, during the handover.
        if cx.active[slot.index()].role != Role::HandingOver {
            return None;
        }
        self.stop_checking(cx, slot);
        Some(slot)
    }

    /// Drops the entries of `stopped` that are older than [`SILENT_MAX`], because no takeover needs them.
    pub(crate) fn forget_stopped(&mut self, now: Time) {
        let expired = std::iter::from_fn(|| self.stopped.take_due(now - SILENT_MAX));
        expired.take(self.scan_max).for_each(drop);
    }

    /// Records whether a member is suspected. On a change, starts to update this node's roles for the
    /// member's targets, and returns `true`.
    pub(crate) fn set_suspect(&mut self, name: &Arc<str>, is_suspect: bool) -> bool {
        let is_news = if is_suspect {
            self.suspects.insert(Arc::clone(name))
        } else {
            self.suspects.remove(name)
        };
        if is_news {
            self.begin_review(Some(Arc::clone(name)));
        }
        is_news
    }

    /// Begins or restarts a [`Review`] of this node's roles for the targets of `suspect`, or for all targets.
    pub(crate) fn begin_review(&mut self, suspect: Option<Arc<str>>) {
        self.reviews.retain(|review| review.suspect != suspect);
        let next = Slot(0);
        self.reviews.push_back(Review { suspect, next });
    }

    pub(crate) fn is_reviewing(&self) -> bool {
        !self.reviews.is_empty()
    }

    /// The next target whose role must be updated. Returns `None` if this turn's slice is used up, or while
    /// the owners are being recomputed.
    pub(crate) fn next_review(&mut self, cx: &mut Context<'_>) -> Option<(Slot, Lapse)> {
        while !cx.cluster.ownership.has_moves()
            && let Some(Review { suspect, next }) = self.reviews.front_mut()
        {
            let me = own_index(cx);
            let suspect_place = suspect
                .as_ref()
                .map(|name| cx.freshness.assignments.place(name));

            while next.index() < cx.targets.rows().capacity() {
                let slot = *next;
                if !cx.is_live(slot) {
                    next.0 += 1;
                    continue;
                }
                if !cx.cluster.slice.take() {
                    // The next call resumes at this slot.
                    return None;
                }
                next.0 += 1;

                let is_affected = suspect_place.is_none_or(|suspect| {
                    let [owner, first_standby, _] = cx.owned(slot).three;
                    owner == suspect && first_standby == me
                });
                if is_affected {
                    return Some((slot, Lapse::of(cx, &self.suspects, suspect.as_ref())));
                }
            }

            self.reviews.pop_front();
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_turn_drops_a_limited_number_of_expired_entries_for_stopped_targets() {
        let mut scheduler = Scheduler::new(1, 1);
        for n in 0..1_000 {
            scheduler.stopped.insert(Slot(n), Time(n.into()));
        }
        scheduler.forget_stopped(Time::ZERO + SILENT_MAX * 2);
        assert_eq!(scheduler.stopped.first(), Some(Time(32)));
    }
}
