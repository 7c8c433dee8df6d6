//! Writes statuses to the store, and tracks those that are not on disk yet.

use std::sync::Arc;

use base::{Slot, Wall};
use model::{Reason, State, Status};

use super::{Effect, Verdicts, Why};
use crate::cluster::{Cluster, LogEvent, Votes, status_key};
use crate::context::Context;
use crate::defect::Defect;
use crate::targets::{Counters, Role, Row, StatusEntry, is_outage};

/// A sort key for the statuses of one target. The newer status has the greater key.
pub(super) const fn recency_of(status: &Status) -> (u32, Wall, u8) {
    (status.transition, status.since, status.state as u8)
}

/// Whether this node owns a target, or is still handing it over.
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

impl Verdicts {
    pub(crate) fn is_unconfirmed(&self, cx: &Context<'_>, slot: Slot) -> bool {
        self.newest_status(cx, slot).is_unconfirmed()
    }

    /// A target's newest known status, even if it is not on disk or in the view yet. Always derive the next
    /// status from this one, because a write replaces every version that the store holds.
    pub(crate) fn newest_of(&self, row: &Row, cluster: &Cluster) -> Status {
        let known = self.unstored.get(&row.slot).cloned();
        let known = known.unwrap_or_else(|| row.status());
        let (held, _) = cluster.held_status(row.name());
        match held {
            Some(held) if recency_of(&held.status) > recency_of(&known) => held.status,
            _ => known,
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

    /// Like [`Self::declare`], but also stores the votes. Does nothing unless this node may write the status.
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
        if to == State::Down {
            self.end_gap(cx, slot);
        }

        if newest.state == to && newest.transition > cx.row(slot).transition() {
            // Another node has already written this transition. Wait until that write is on the local disk.
            self.awaited_statuses.insert(slot);
            return;
        }

        let mut status = newest.changed(to, at, why.reason, why.detail, 0);
        status.onset = self.take_onset(cx, slot, &status);
        self.write_entry(cx, slot, status, votes);
    }

    /// Writes a status to the store as it is, and remembers it until it is on disk.
    pub(crate) fn write_entry(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        status: Status,
        votes: Option<Votes>,
    ) {
        let now = cx.now;
        let key = status_key(cx.row(slot).name());
        let entry = StatusEntry {
            status: status.clone(),
            by: Arc::clone(&cx.members().name),
            votes: votes.map(Arc::new),
            is_chosen: false,
        };

        // The status is about an outage if it begins, amends or ends one.
        let is_about_outage = status.is_outage()
            || (status.transition > 1 && self.newest_status(cx, slot).is_outage());
        if !is_about_outage {
            self.end_replaced_outages(cx, slot, &status);
        }

        self.unstored.insert(slot, status);
        cx.cluster.write(now, key, Some(entry.encode()));
        if is_about_outage {
            self.effects
                .push_back(Effect::Outage(slot, Box::new(entry)));
        }
    }

    /// Replaces concurrent writes of a status with the winning one, without counting a new transition.
    pub(crate) fn collapse(&mut self, cx: &mut Context<'_>, slot: Slot) {
        let name = cx.row(slot).shared_name();
        let (Some(entry), siblings) = cx.cluster.held_status(&name) else {
            return;
        };
        if siblings <= 1 || self.is_writing(slot) || Defect::NoCollapse.is_in(cx.defect) {
            return;
        }

        if !entry.status.is_outage() {
            self.end_replaced_outages(cx, slot, &entry.status);
        }

        self.unstored.insert(slot, entry.status.clone());
        let chosen = StatusEntry {
            is_chosen: true,
            ..entry
        };
        cx.cluster
            .write(cx.now, status_key(&name), Some(chosen.encode()));
        self.effects
            .push_back(Effect::Event(LogEvent::Collapsed { target: name }));
    }

    /// Ends the outages in concurrent statuses that `next` replaces, unless its own transitions have
    /// ended an outage since.
    fn end_replaced_outages(&mut self, cx: &Context<'_>, slot: Slot, next: &Status) {
        for mut lost in cx.cluster.held_statuses(cx.row(slot).name()) {
            if lost.status.is_outage() && !has_ended_outage(next, lost.status.since) {
                lost.status = lost
                    .status
                    .changed(next.state, cx.wall(), next.reason, None, 0);
                self.effects.push_back(Effect::Outage(slot, Box::new(lost)));
            }
        }
    }

    /// Records that a target's status is on disk. Returns whether this node is still writing a newer one.
    pub(crate) fn status_stored(&mut self, slot: Slot, entry: &StatusEntry) -> bool {
        self.awaited_statuses.remove(&slot);
        self.failing_elsewhere.remove(&slot);
        self.amendments.track(slot, entry);
        let is_stored = |ahead: &Status| entry.status.transition >= ahead.transition;
        if self.unstored.get(&slot).is_some_and(is_stored) {
            self.unstored.remove(&slot);
        }
        self.is_writing(slot)
    }

    /// Whether this node has written a status that is not on disk yet.
    pub(crate) fn is_writing(&self, slot: Slot) -> bool {
        self.unstored.contains_key(&slot)
    }
}
