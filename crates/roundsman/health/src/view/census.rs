//! Counts the targets of successive views, recounting only the rows that differ. Start at [`Census::update`].
//!
//! An unchanged row can become stale, so the census caches eight bytes per row, which usually prove that its
//! result is recent. Rows without such a proof are decoded and judged by [`Recency`].

mod counters;
mod evidence;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Duration, Slot, Time};
use model::{State, split_zone};

use super::overview::{Flags, Overview};
use super::{Observer, Recency, View};
use crate::Row;
use counters::Counters;
use evidence::{Evidence, UpdateContext};

/// If at most this many targets are stale, every update checks whether they have become fresh again.
const FEW_STALE: usize = 1_000;
/// If more than [`FEW_STALE`] targets are stale, the unchanged stale targets are not re-evaluated in every
/// update. The pause between evaluations is this duration times the number of stale targets.
const STALE_FOR_EACH: Duration = Duration::from_micros(10);

/// The target counts of the view that was last read. Always use it with the same [`Observer`].
#[derive(Debug)]
pub struct Census {
    view: Arc<View>,
    flags: Vec<Flags>,
    counters: Counters,
    evidence: Evidence,
    /// Maps a target with per-zone checks to the one check that last proved that the target is not stale.
    supporters: BTreeMap<Slot, Slot>,
    evaluated_at: Time,
    decoded: usize,
}

impl Default for Census {
    fn default() -> Self {
        Self {
            view: Arc::new(View::empty()),
            flags: Vec::new(),
            counters: Counters::default(),
            evidence: Evidence::default(),
            supporters: BTreeMap::new(),
            evaluated_at: Time::ZERO,
            decoded: 0,
        }
    }
}

impl Census {
    /// Counts the targets of `view` as `observer` shows them at `now`, which must not decrease between calls.
    /// A target is never counted as up without a recent result.
    pub fn update(&mut self, view: &Arc<View>, observer: &dyn Observer, now: Time) -> Overview {
        let context = UpdateContext::new(view, observer, now);
        // Owners are stored as indexes into the list of node names, so recount all rows if the list changes.
        let names = |view: &View| {
            view.cluster_view()
                .map(|cluster_view| Arc::clone(&cluster_view.names))
        };
        if names(view) != names(&self.view) || !self.evidence.is_valid(&context) {
            *self = Self::default();
        }
        self.decoded = 0;
        self.follow_changes(view, &context);
        self.update_staleness(&context);
        self.counters.overview(view, &self.flags)
    }

    /// How many times the last update had to decode a row, which is most of its cost.
    #[must_use]
    pub const fn decoded(&self) -> usize {
        self.decoded
    }

    fn follow_changes(&mut self, view: &Arc<View>, context: &UpdateContext<'_>) {
        let old = std::mem::replace(&mut self.view, Arc::clone(view));
        let slots = view.rows.capacity().max(self.flags.len());
        self.flags.reserve_exact(slots - self.flags.len());
        self.flags.resize(slots, Flags::default());
        self.evidence.resize(slots);
        let me = context.observer.identity().0;
        for slot in view.changed_since(&old) {
            self.decoded += 1;
            let flags = std::mem::take(&mut self.flags[slot.index()]);
            if let Some(row) = old.row(slot) {
                self.counters.remove((&old, me), row, flags);
                self.forget_supporter(&old, row);
            }
            if let Some(row) = view.row(slot) {
                let flags = flags_of(row, &context.recency());
                self.flags[slot.index()] = flags;
                self.counters.add((view, me), row, flags);
                self.evidence.reset(slot, row, context);
            }
        }
    }

    fn forget_supporter(&mut self, view: &View, changed: &Row) {
        let target = match split_zone(changed.name()) {
            (target, Some(_)) => view.get(target),
            (_, None) => Some(changed),
        };
        if let Some(target) = target {
            self.supporters.remove(&target.slot);
        }
    }

    fn update_staleness(&mut self, context: &UpdateContext<'_>) {
        let view = context.view;
        let stale = self.counters.stale();
        let rechecks_stale =
            stale <= FEW_STALE || context.now >= self.evaluated_at + STALE_FOR_EACH * stale as u32;
        if rechecks_stale {
            self.evaluated_at = context.now;
        }
        self.evidence.prepare(context);
        for slot in (0..self.flags.len() as u32).map(Slot) {
            let flags = self.flags[slot.index()];
            if !flags.has(Flags::TARGET) || flags.is_stale() && !rechecks_stale {
                continue;
            }
            let is_stale = !self.is_proven_recent(slot, flags, context)
                && self.decode_is_stale(view.at(slot), context);
            if is_stale != flags.is_stale() {
                let updated = flags.with(Flags::STALE, is_stale);
                self.counters.replace(view.at(slot), flags, updated);
                self.flags[slot.index()] = updated;
            }
        }
    }

    fn is_proven_recent(&mut self, slot: Slot, flags: Flags, context: &UpdateContext<'_>) -> bool {
        if !flags.is_overall() || flags.stored_state() == State::Paused {
            return self.evidence.is_recent(slot, flags, context);
        }
        let Some(&zone) = self.supporters.get(&slot) else {
            return false;
        };
        let evidence = &mut self.evidence;
        (flags.is_checked_here() || evidence.is_recent(slot, flags, context))
            && evidence.is_recent(zone, self.flags[zone.index()], context)
    }

    /// Decodes `row` and returns whether it is stale. If one of the target's per-zone checks has a recent
    /// result, caches that check in `supporters`.
    fn decode_is_stale(&mut self, row: &Row, context: &UpdateContext<'_>) -> bool {
        self.decoded += 1;
        if context.recency().is_stale(row) {
            return true;
        }
        let mut zones = context.view.zone_rows(row).map(|(_, zone)| zone);
        let supporter = zones.find(|zone| {
            let flags = self.flags[zone.slot.index()];
            (row.state() != State::Up || zone.state() == State::Up)
                && self.evidence.is_recent(zone.slot, flags, context)
        });
        if let Some(zone) = supporter {
            self.supporters.insert(row.slot, zone.slot);
        }
        false
    }
}

/// A row's flags, except for `STALE`, which depends on the time.
fn flags_of(row: &Row, recency: &Recency<'_>) -> Flags {
    Flags::of(row.state())
        .with(Flags::TARGET, row.zone().is_none())
        .with(Flags::UNCONFIRMED, row.is_unconfirmed())
        .with(Flags::NO_LIVE_NODE, row.has_no_live_node())
        .with(Flags::OVERALL, row.is_overall())
        .with(Flags::CHECKED_HERE, recency.is_checked_here(row))
}
