//! Writes statuses to the store, and keeps the journal's outages in step ([`Effect::Outage`]).
//!
//! A [`Row`] follows a write only once that is on disk, so derive the next status from
//! [`Verdicts::newest_of`]. During a partition, a target may have an owner on each side. The store
//! then keeps both of their *concurrent* statuses, until a later write replaces them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Slot, Wall};
use model::{Reason, State, Status};

use super::{Effect, Verdicts, Why};
use crate::cluster::{Cluster, LogEvent, Votes, status_key};
use crate::context::Context;
use crate::defect::Defect;
use crate::targets::{Counters, Role, Row, StatusEntry, is_outage};

/// A sort key for the statuses of one target. The newer status has the greater key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Recency {
    transition: u32,
    since: Wall,
    state: u8,
}

pub(super) const fn recency_of(status: &Status) -> Recency {
    Recency {
        transition: status.transition,
        since: status.since,
        state: status.state as u8,
    }
}

/// The `seq` of a new transition. The event log assigns the real one when it records the
/// transition.
const UNASSIGNED_SEQ: u64 = 0;

/// Returns `status` after one more transition, to the state `to` and without a detail.
pub(super) fn after_transition(status: &Status, to: State, at: Wall, reason: Reason) -> Status {
    status.changed(to, at, reason, None, UNASSIGNED_SEQ)
}

pub(super) fn may_write_status(cx: &Context<'_>, slot: Slot) -> bool {
    matches!(
        cx.active[slot.index()].role,
        Role::Owner | Role::HandingOver
    )
}

/// Whether the recent transitions of `status` include the end of an outage at or after `since`.
fn has_ended_outage(status: &Status, since: Wall) -> bool {
    let earlier = status.recent.iter();
    let later = status.recent.iter().skip(1);
    earlier
        .zip(later)
        .any(|(from, to)| is_outage(from) && !is_outage(to) && to.at >= since)
}

/// The statuses that are on their way to this node's disk.
#[derive(Debug, Default)]
pub(super) struct StatusWrites {
    /// Those that this node has written.
    unstored: BTreeMap<Slot, Status>,
    /// The targets for which another node has written one.
    awaited: BTreeSet<Slot>,
}

impl StatusWrites {
    /// Writes `entry` to the store, and remembers its status until it is on disk.
    pub(super) fn put(&mut self, cx: &mut Context<'_>, slot: Slot, entry: &StatusEntry) {
        let key = status_key(cx.row(slot).name());
        self.unstored.insert(slot, entry.status.clone());
        cx.cluster.write(cx.now, key, Some(entry.encode()));
    }

    fn stored(&mut self, slot: Slot, status: &Status) {
        self.awaited.remove(&slot);
        let is_stored = |written: &Status| status.transition >= written.transition;
        if self.unstored.get(&slot).is_some_and(is_stored) {
            self.unstored.remove(&slot);
        }
    }

    pub(super) fn awaits_peer(&self, slot: Slot) -> bool {
        self.awaited.contains(&slot)
    }

    pub(super) fn stop_awaiting_peer(&mut self, slot: Slot) {
        self.awaited.remove(&slot);
    }

    pub(super) fn forget_own(&mut self, slot: Slot) {
        self.unstored.remove(&slot);
    }
}

impl Verdicts {
    pub(crate) fn is_unconfirmed(&self, cx: &Context<'_>, slot: Slot) -> bool {
        self.newest_status(cx, slot).is_unconfirmed()
    }

    /// A target's newest known status, even if it is not on disk or in the view yet. Always derive the next
    /// status from this one, because a write replaces every version that the store holds.
    pub(crate) fn newest_of(&self, row: &Row, cluster: &Cluster) -> Status {
        let being_written = self.writes.unstored.get(&row.slot).cloned();
        let local = being_written.unwrap_or_else(|| row.status());
        let (in_store, _siblings) = cluster.held_status(row.name());
        match in_store {
            Some(entry) if recency_of(&entry.status) > recency_of(&local) => entry.status,
            _ => local,
        }
    }

    pub(super) fn newest_status(&self, cx: &Context<'_>, slot: Slot) -> Status {
        self.newest_of(cx.row(slot), cx.cluster)
    }

    /// Writes a new state to the store. The view shows it once it is on disk.
    pub(crate) fn declare(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        to: State,
        reason: Reason,
        detail: Option<Arc<str>>,
    ) {
        self.declare_with(cx, slot, to, Why { reason, detail }, None);
    }

    /// Writes a target's transition to the state `to`, with the `votes` that have decided it, and
    /// resets its counters. Does nothing unless this node may write the status.
    pub(super) fn declare_with(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        to: State,
        why: Why,
        votes: Option<Votes>,
    ) {
        if !may_write_status(cx, slot) {
            return;
        }

        let at = cx.wall();
        let newest = self.newest_status(cx, slot);
        cx.active[slot.index()].counters = Counters::new(to);
        self.effects.push_back(Effect::CountersReset(slot));

        // The outage takes the place of any gap. Ending the gap only now, and not at the first
        // failure, keeps the gap's alert open until there is an outage to alert about.
        if to == State::Down {
            self.end_gap(cx, slot);
        }

        // Another node may already have written this transition, which the row shows only once it
        // is on the local disk. Writing it again would record one change of state twice.
        let is_ahead_of_row = newest.transition > cx.row(slot).transition();
        if newest.state == to && is_ahead_of_row {
            self.writes.awaited.insert(slot);
            return;
        }

        let mut status = newest.changed(to, at, why.reason, why.detail, UNASSIGNED_SEQ);
        status.onset = self.take_onset(cx, slot, &status);
        self.write_entry(cx, slot, status, votes);
    }

    pub(crate) fn write_entry(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        status: Status,
        votes: Option<Votes>,
    ) {
        let entry = StatusEntry {
            status,
            by: Arc::clone(&cx.members().name),
            votes: votes.map(Arc::new),
            // The status is this node's own, and not a winner among concurrent ones.
            is_chosen: false,
        };

        let status = &entry.status;
        let has_predecessor = status.transition > 1;
        let follows_outage = || has_predecessor && self.newest_status(cx, slot).is_outage();
        if status.is_outage() || follows_outage() {
            self.writes.put(cx, slot, &entry);
            self.effects
                .push_back(Effect::Outage(slot, Box::new(entry)));
        } else {
            // Another node may have stored an outage concurrently. End it in the journal before
            // this write replaces it.
            self.end_concurrent_outages_in_journal(cx, slot, status);
            self.writes.put(cx, slot, &entry);
        }
    }

    /// Like [`Self::write_entry`], but removes any votes that the stored status has.
    pub(super) fn write_without_votes(&mut self, cx: &mut Context<'_>, slot: Slot, status: Status) {
        self.write_entry(cx, slot, status, None);
    }

    /// Reduces the concurrent statuses of a target to one, as after a partition. Every node picks
    /// the same winner. Writing the winner again replaces the losers without a new transition.
    pub(crate) fn merge_concurrent_statuses(&mut self, cx: &mut Context<'_>, slot: Slot) {
        let name = cx.row(slot).shared_name();
        let (Some(winner), concurrent_writes) = cx.cluster.held_status(&name) else {
            return;
        };

        // If this node is already writing a status, that write will replace the concurrent ones.
        let needs_collapse = concurrent_writes > 1 && !self.is_writing(slot);
        if !needs_collapse || Defect::NoCollapse.is_in(cx.defect) {
            return;
        }

        for concurrent in cx.cluster.held_statuses(&name) {
            self.restore_outage(cx, slot, &concurrent);
        }
        if self.is_writing(slot) {
            return;
        }

        // A losing status may have begun an outage in the journal, which nothing else would end.
        if !winner.status.is_outage() {
            self.end_concurrent_outages_in_journal(cx, slot, &winner.status);
        }

        // Mark the entry as chosen, so that readers do not take it for a new observation.
        let chosen = StatusEntry {
            is_chosen: true,
            ..winner
        };
        self.writes.put(cx, slot, &chosen);
        self.effects
            .push_back(Effect::Event(LogEvent::Collapsed { target: name }));
    }

    /// Writes this node's outage again if it has lost to a concurrent `up` that is older and merely
    /// has more transitions. Only a passed check may end that outage.
    pub(crate) fn restore_outage(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        replaced: &StatusEntry,
    ) {
        let outage = &replaced.status;
        let is_own = replaced.by == cx.members().name && cx.active[slot.index()].is_failing;
        if !is_own || !outage.is_outage() {
            return;
        }

        let winner = self.newest_status(cx, slot);
        // A recovery has the outage among its transitions, even if its writer's clock is behind.
        let knows_outage = winner.recent.iter().any(|it| it.at == outage.since);
        if winner.state != State::Up || winner.since >= outage.since || knows_outage {
            return;
        }

        let mut status = after_transition(&winner, outage.state, outage.since, outage.reason);
        status.detail.clone_from(&outage.detail);
        status.onset = outage.onset;
        self.write_entry(cx, slot, status, replaced.votes.as_deref().cloned());
    }

    /// Tells the journal that the outages in the stored statuses are over, because `next`, which is
    /// no outage, is about to replace these statuses. Writes nothing to the store.
    fn end_concurrent_outages_in_journal(&mut self, cx: &Context<'_>, slot: Slot, next: &Status) {
        for mut replaced in cx.cluster.held_statuses(cx.row(slot).name()) {
            // If `next` has itself ended an outage since this one began, the journal has had an
            // end.
            let is_open =
                replaced.status.is_outage() && !has_ended_outage(next, replaced.status.since);
            if is_open {
                replaced.status =
                    after_transition(&replaced.status, next.state, cx.wall(), next.reason);
                self.effects
                    .push_back(Effect::Outage(slot, Box::new(replaced)));
            }
        }
    }

    /// Records that a status, written by any node, is on disk. Returns whether this node is still
    /// writing a newer one.
    pub(crate) fn status_stored(&mut self, slot: Slot, entry: &StatusEntry) -> bool {
        self.writes.stored(slot, &entry.status);
        self.coverage.forget_failures(slot);
        self.amendments.track(slot, entry);
        self.is_writing(slot)
    }

    /// Whether this node has written a status that is not on disk yet.
    pub(crate) fn is_writing(&self, slot: Slot) -> bool {
        self.writes.unstored.contains_key(&slot)
    }
}
