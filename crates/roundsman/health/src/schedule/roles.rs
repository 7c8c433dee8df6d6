//! Decides this node's [`Role`] for each target.
//!
//! A target must be checked even while it moves between nodes that learn of the move at different
//! times. Its due times depend only on its definition, so every node that checks it follows the
//! same schedule.

use std::sync::Arc;

use base::{Duration, Slot, Time};
use model::{Definition, State};
use ownership::Change;

use super::checks::renew_ticket;
use super::watermarks::name_index;
use super::{Effect, Scheduler, UncheckedPeriod};
use crate::context::Context;
use crate::defect::Defect;
use crate::targets::{ActiveCheck, Role, Row};
use crate::timing::{NodeTime, PEER_TIMEOUT, SILENT_MAX, TICK};
use crate::verdicts::Verdicts;

/// With a longer interval, a new owner does not wait for the next due time to replace a missing
/// result. That could take longer than the cluster needs to notice a dead node.
const SHORT_INTERVAL_MAX: Duration = PEER_TIMEOUT;
/// Once this many nodes have yielded a target, perhaps no node can check it.
const MANY_YIELDS: usize = 3;

/// A pass over all targets that updates this node's roles, a slice at a time.
#[derive(Debug)]
pub(super) struct RoleReview {
    /// If set, the pass visits only the targets that this suspected member owns and for which this node is
    /// the first standby.
    suspect: Option<Arc<str>>,
    next_slot: Slot,
}

/// The number that stands for this node among the owners and standbys in an `Owned` record.
fn own_index(cx: &mut Context<'_>) -> u16 {
    cx.freshness
        .assignments
        .index_of_name(&cx.cluster.members().name)
}

/// Whether this node must check a target at once, because the `former` owner could not check the
/// target and has yielded it to the next node.
fn is_urgent_after_yield(
    cx: &Context<'_>,
    verdicts: &Verdicts,
    slot: Slot,
    former: Option<&Arc<str>>,
) -> bool {
    let Some(former) = former else {
        return false;
    };
    let yields = verdicts.yields();
    let row = cx.row(slot);

    // A member may be declared dead before the news of its yield arrives, so any node's yield counts.
    let has_probably_yielded = yields.has_yielded(former, row.name())
        || (cx.members().living(former).is_none() && yields.is_yielded(row.name()));
    if !has_probably_yielded {
        return false;
    }

    // If this node has yielded the target too, another attempt is unlikely to get a result.
    if yields.has_yielded(&cx.members().name, row.name()) {
        return false;
    }

    // Waiting for the next due time would delay the result too much if the interval is long, or if
    // many nodes in a row have each spent an interval on the target.
    let (interval, _timeout) = row.interval_and_timeout();
    let is_interval_long = interval > SHORT_INTERVAL_MAX;
    let have_many_yielded = || yields.nodes(row.name()).count() >= MANY_YIELDS;
    is_interval_long || have_many_yielded()
}

/// Whether no other node can have checked a target while this node was down: there are no peers, or
/// this is its first role since the boot and none of the owner and standbys was running then.
/// `had_recent_role` is whether this node has stopped checking the target within [`SILENT_MAX`].
fn was_unattended(cx: &Context<'_>, slot: Slot, had_recent_role: bool) -> bool {
    if cx.is_alone {
        return true;
    }

    // Former roles are forgotten after `SILENT_MAX`, so later a first role cannot be recognised.
    let remembers_all_roles = cx.now.since(cx.members().began()) < SILENT_MAX;
    let is_first_role_since_boot = remembers_all_roles && !had_recent_role;
    is_first_role_since_boot && !cx.cluster.had_running_peer(slot)
}

/// Whether a target's pause has ended, and its status shows no result since.
fn is_just_resumed(row: &Row) -> bool {
    match row.state() {
        State::Paused => !row.is_paused(),
        State::Unknown => (row.status().recent.last()).is_some_and(|it| it.from == State::Paused),
        State::Up | State::Down => false,
    }
}

impl Scheduler {
    /// Returns the period in which a target may have gone unchecked, after a `change` of its
    /// owners. Returns `None` if the change cannot affect this node's role.
    pub(crate) fn unchecked_period_after(
        &self,
        cx: &mut Context<'_>,
        verdicts: &Verdicts,
        change: &Change,
    ) -> Option<UncheckedPeriod> {
        let slot = change.slot;
        let former_owner = change.before.first();
        let [owner, first_standby, _] = cx.owned(slot).owner_and_standbys;
        let me = own_index(cx);
        let may_have_role = me == owner
            || me == first_standby
            || cx.is_checked_here(slot)
            || verdicts.yields().must_check_despite_yield(cx, slot);
        if !may_have_role {
            return None;
        }

        let is_dead = |name: &Arc<str>| cx.members().living(name).is_none();
        if Defect::KeepsDeadOwners.is_in(cx.defect) && former_owner.is_some_and(is_dead) {
            return None;
        }

        if is_urgent_after_yield(cx, verdicts, slot, former_owner) {
            // Let the period span all of the past, so that the last due check counts as missed.
            return Some(UncheckedPeriod {
                from: NodeTime(0),
                until: cx.clock.node(cx.now),
            });
        }
        Some(UncheckedPeriod::of(cx, &self.suspects, former_owner))
    }

    /// Updates this node's role for a target. If it starts to check the target or becomes its
    /// owner, it makes up for a check that was missed during `unchecked_period`.
    pub(crate) fn update_role(
        &mut self,
        cx: &mut Context<'_>,
        verdicts: &Verdicts,
        slot: Slot,
        unchecked_period: Option<UncheckedPeriod>,
    ) {
        let me = own_index(cx);
        let [owner, first_standby, _] = cx.owned(slot).owner_and_standbys;
        let should_own = owner == me;

        // The first standby steps in as soon as the owner is suspected of being dead.
        let is_owner = |name: &Arc<str>| name_index(cx, name) == owner;
        let should_stand_by = (first_standby == me && self.suspects.iter().any(is_owner))
            || verdicts.yields().must_check_despite_yield(cx, slot);

        if !cx.members().is_eligible(cx.zones_of(slot)) {
            // This node is outside the target's zones, so its results do not count, even during a handover.
            return self.stop_checking(cx, slot);
        }

        match cx.active[slot.index()].role {
            Role::Owner if should_own => {}
            Role::Owner => self.begin_handover(cx, slot),
            _ if should_own => {
                self.set_role(cx, slot, Role::Owner, unchecked_period);
                self.continue_streak(cx, slot);
                self.join_round(cx, slot);
                self.effects.push_back(Effect::Acquired(slot));
            }
            Role::None if should_stand_by => {
                self.set_role(cx, slot, Role::ActiveStandby, unchecked_period)
            }
            Role::ActiveStandby if !should_stand_by => self.stop_checking(cx, slot),
            // A handover ends by its timer.
            Role::None | Role::ActiveStandby | Role::HandingOver => {}
        }
    }

    /// Gives up the ownership of a target, but keeps checking it for a while, because the new owner may not
    /// know of the change yet. A duplicate check is better than a missed one.
    fn begin_handover(&mut self, cx: &mut Context<'_>, slot: Slot) {
        let active = &mut cx.active[slot.index()];
        self.handovers.insert(slot, cx.now + active.interval + TICK);
        // The new owner needs the streak if a check is still running or a change has not been sent.
        active.owes_streak = active.in_flight || active.is_streak_dirty;

        self.set_role(cx, slot, Role::HandingOver, None);
        self.drop_owner_state(cx, slot);
    }

    fn set_role(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        role: Role,
        unchecked_period: Option<UncheckedPeriod>,
    ) {
        let active = &mut cx.active[slot.index()];
        if active.role == Role::None {
            return self.start_checking(cx, slot, role, unchecked_period);
        }
        active.role = role;

        // This node already checks the target, but may have begun only after the last due time. If
        // no node ran the check at that time and the interval is long, queue the check now.
        let is_interval_long = active.interval > SHORT_INTERVAL_MAX;
        if is_interval_long && self.missed_due_time(cx, slot, unchecked_period).is_some() {
            self.catch_up(cx.active, slot);
        }
    }

    /// When the target's last check was due, if `unchecked_period` means that this node must make
    /// up for it.
    fn missed_due_time(
        &self,
        cx: &Context<'_>,
        slot: Slot,
        unchecked_period: Option<UncheckedPeriod>,
    ) -> Option<NodeTime> {
        let unchecked_period = unchecked_period?;
        // A recent streak from the previous owner shows that it has completed that check.
        let streak_age = self.streaks.age(cx.now, cx.row(slot).name());
        unchecked_period.missed_due_time(cx, slot, streak_age)
    }

    fn start_checking(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        role: Role,
        unchecked_period: Option<UncheckedPeriod>,
    ) {
        let row = cx.row(slot);
        let definition = row.scheduled();
        self.create_active_check(cx, slot, role, &definition);

        if Defect::TakeoverWithoutPhase.is_in(cx.defect) {
            cx.active[slot.index()].was_checked = false;
            self.check_soon(cx.active, slot);
        }

        self.schedule(slot, &definition);
        if let Some(due) = self.missed_due_time(cx, slot, unchecked_period) {
            self.missed_due_times.push((due, slot));
        }
        self.effects
            .push_back(Effect::Define(slot, definition, row.source));
    }

    /// Creates the state that this node needs to check a target. The counters continue from the
    /// results that another node has sent, or that were saved before a restart.
    fn create_active_check(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        role: Role,
        definition: &Definition,
    ) {
        let row = cx.row(slot);
        let last_start = self.last_starts_of_stopped.remove(slot);
        let was_unattended = was_unattended(cx, slot, last_start.is_some());
        let (counters, onset) = self.inherit_streak(cx, row, was_unattended);

        let has_status = row.transition() != 0;
        let needs_early_check = !has_status || is_just_resumed(row) || was_unattended;

        let active = ActiveCheck {
            counters,
            last_start: last_start.unwrap_or_default(),
            interval: definition.interval,
            retry_interval: definition.retry_interval,
            rule: definition.rule,
            is_live: true,
            role,
            was_checked: !needs_early_check,
            ..ActiveCheck::default()
        };
        cx.active.activate(slot, active);
        if let Some(onset) = onset {
            cx.active.onsets.insert(slot, onset);
        }

        // A probe from an earlier role may still be running. A new ticket makes its result invalid.
        renew_ticket(&mut cx.active[slot.index()]);
    }

    /// Ends this node's role for a target, if it has one.
    pub(crate) fn stop_checking(&mut self, cx: &mut Context<'_>, slot: Slot) {
        let active = &cx.active[slot.index()];
        // Remember the last check, so as not to repeat it if the target soon returns. If a handover
        // loses results, it must be repeated after all, as if it had never run.
        let loses_results =
            active.role == Role::HandingOver && (active.in_flight || active.has_failures());
        let last_start = if loses_results {
            Time::ZERO
        } else {
            active.last_start
        };

        match active.role {
            Role::None => return,
            Role::Owner => self.drop_owner_state(cx, slot),
            Role::ActiveStandby => self.keep_standby_streak(cx, slot),
            Role::HandingOver => {}
        }

        self.unschedule(slot, &cx.row(slot).scheduled());
        self.last_starts_of_stopped.insert(slot, last_start);
        self.extra_checks.remove(slot);
        cx.active.deactivate(slot);
        self.effects.push_back(Effect::Stopped(slot));
    }

    /// Drops the state that only a target's owner has.
    pub(crate) fn drop_owner_state(&mut self, cx: &mut Context<'_>, slot: Slot) {
        self.leave_round(cx, cx.row(slot));
        // Delete the saved streak if the target has a new owner. A draining node, which hands over all its
        // targets, keeps the streak instead, because the new owner may be about to stop too.
        if !cx.members().is_draining() && cx.cluster.ownership.owners(slot).next().is_some() {
            self.delete_saved_streak(cx.row(slot).name());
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

    /// Forgets the last checks that are older than [`SILENT_MAX`], because no takeover needs them.
    pub(crate) fn forget_stopped(&mut self, now: Time) {
        let expired = std::iter::from_fn(|| self.last_starts_of_stopped.take_due(now - SILENT_MAX));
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

    /// Begins or restarts a [`RoleReview`] for the targets of `suspect`, or for all targets.
    pub(crate) fn begin_review(&mut self, suspect: Option<Arc<str>>) {
        self.role_reviews.retain(|review| review.suspect != suspect);
        let next_slot = Slot(0);
        self.role_reviews
            .push_back(RoleReview { suspect, next_slot });
    }

    pub(crate) fn is_reviewing(&self) -> bool {
        !self.role_reviews.is_empty()
    }

    /// Returns the next target for which this node must update its role, with the period in which
    /// the target may have gone unchecked.
    ///
    /// `None` means that there is nothing more to do in this turn. A later call resumes any
    /// unfinished [`RoleReview`].
    pub(crate) fn next_review(&mut self, cx: &mut Context<'_>) -> Option<(Slot, UncheckedPeriod)> {
        // Wait while targets are moving, because `cx.owned` may still list their previous owners.
        while !cx.cluster.ownership.has_moves()
            && let Some(RoleReview { suspect, next_slot }) = self.role_reviews.front_mut()
        {
            let me = own_index(cx);
            let suspect_index = suspect.as_ref().map(|name| name_index(cx, name));

            while next_slot.index() < cx.targets.rows().capacity() {
                let slot = *next_slot;
                if !cx.is_live(slot) {
                    next_slot.0 += 1;
                    continue;
                }

                // A turn may handle only so many targets. The next turn resumes at this slot.
                if !cx.cluster.slice.take() {
                    return None;
                }
                next_slot.0 += 1;

                let [owner, first_standby, _] = cx.owned(slot).owner_and_standbys;
                if suspect_index.is_none_or(|suspect| owner == suspect && first_standby == me) {
                    let period = UncheckedPeriod::of(cx, &self.suspects, suspect.as_ref());
                    return Some((slot, period));
                }
            }

            self.role_reviews.pop_front();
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
            scheduler
                .last_starts_of_stopped
                .insert(Slot(n), Time(n.into()));
        }
        scheduler.forget_stopped(Time::ZERO + SILENT_MAX * 2);
        assert_eq!(scheduler.last_starts_of_stopped.first(), Some(Time(32)));
    }
}
