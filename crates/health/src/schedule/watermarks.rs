//! Tracks which targets the owners' watermarks cover, and publishes this node's.
//!
//! A *watermark* is a time since which an owner has checked all its targets of one interval. It lets the
//! other nodes know that a status is fresh without a message for each check.
//!
//! Every node keeps an *assignment checksum* of each owner's targets, which identifies the targets that the
//! owner's watermarks cover. The owner also adds each target to a *round* (`freshness/rounds.rs`). Once all
//! targets of a round have been checked, the round's start becomes the watermark. A watermark can list a few
//! targets as *exceptions*, which it does not cover.

use std::collections::BTreeMap;

use base::{Duration, Slot, hash64};
use model::State;
use ownership::Change;

use super::{Effect, Scheduler};
use crate::cluster::{Basis, Dated, EXCEPTIONS_MAX, NOBODY, OwnWatermark, Owned, Stamp};
use crate::context::Context;
use crate::defect::Defect;
use crate::targets::{ActiveCheck, Row};

/// A search for hanging targets, whose unfinished checks or verdicts keep a watermark from advancing.
#[derive(Debug, Default)]
pub(super) struct Hanging {
    /// The number of the unfinished round. A target has this stamp once it is done with the round.
    round: Stamp,
    /// Whether the round of checks is overdue. If so, the search collects every target that the watermark
    /// waits for. If not, the search collects only the targets with a pending verdict.
    is_overdue: bool,
    /// The targets found so far, at most one more than a watermark can list as exceptions.
    slots: Vec<Slot>,
}

impl Hanging {
    /// Creates a search for each interval whose watermark is late and has room for more exceptions.
    fn searches(cx: &Context<'_>) -> BTreeMap<Duration, Self> {
        let rounds = &cx.freshness.rounds;
        // When a watermark is about to become stale (`expiring`), exclude the targets with a pending verdict
        // from it. This keeps one failing target from making all other targets stale.
        let expiring = rounds.expiring(cx.now);
        let overdue = rounds.overdue(cx.now);

        // If an interval is in both lists, the wider search for an overdue round replaces the other.
        let mut searches = BTreeMap::new();
        for (late_rounds, is_overdue) in [(expiring, false), (overdue, true)] {
            for (interval, round) in late_rounds {
                let exceptions = rounds.behind(interval);
                if exceptions.len() < EXCEPTIONS_MAX {
                    let search = Self {
                        round,
                        is_overdue,
                        slots: Vec::new(),
                    };
                    searches.insert(interval, search);
                }
            }
        }
        searches
    }

    /// Whether the round waits for this target, and this search is meant to find it.
    fn includes(&self, cx: &Context<'_>, slot: Slot, active: &ActiveCheck) -> bool {
        active.stamp != self.round
            && (self.is_overdue || !active.counters.is_at_rest())
            && active.counters.state != State::Paused
            && !cx.freshness.rounds.behind(active.interval).contains(&slot)
            && is_watermarked(cx.row(slot), cx.owned(slot))
    }
}

/// Whether a target belongs in its owner's watermark. A target that no node can probe (`is_fallback`) is left
/// out, because it would hold the watermark back, and because older releases assign it no owner.
fn is_watermarked(row: &Row, owned: Owned) -> bool {
    !row.is_paused() && !owned.is_fallback
}

/// Returns a target's [`Owned`] record, with the time of the last check that its owner's watermarks prove.
/// The record carries that time over a change of owner or definition, after which those watermarks no longer
/// count.
fn with_last_check_time(cx: &Context<'_>, slot: Slot) -> Owned {
    let mut owned = cx.owned(slot);
    let Some(row) = cx.targets.rows().get(slot) else {
        return owned;
    };

    // A `Settled` watermark lags the last check by an interval, or by more while a verdict is pending. To
    // estimate the time of the last check, add the time that a verdict takes.
    let settled = latest_watermark(cx, owned, row, Basis::Settled);
    let by_settled = settled.map(|at| at.plus(row.definition().verdict_time()));
    let by_progress = latest_watermark(cx, owned, row, Basis::Progress);

    // Use the later of the two, but no time in the future.
    if let Some(checked) = by_settled.max(by_progress) {
        owned.carried.raise(checked.min(Dated::of(cx.now)));
    }
    owned
}

/// Returns the time of the owner's latest watermark with this `basis` that covers a target, even if no view
/// shows that watermark yet.
fn latest_watermark(cx: &Context<'_>, owned: Owned, row: &Row, basis: Basis) -> Option<Dated> {
    let (interval, _timeout) = row.pace();
    let in_view = cx
        .view()
        .cluster()
        .and_then(|cluster_view| cluster_view.covered(owned, row.name(), interval, basis));

    // A live owner may have sent a newer one since the view was built.
    let [owner_index, ..] = owned.three;
    let owner_name = cx
        .freshness
        .assignments
        .names()
        .get(usize::from(owner_index));
    let received = owner_name
        .and_then(|name| cx.members().living(name))
        .and_then(|owner| cx.freshness.watermarks.get((owner, interval, basis)))
        .filter(|watermark| owned.is_covered(row.name(), watermark.epoch, &watermark.except))
        .map(|watermark| watermark.at);

    in_view.max(received)
}

/// Updates a target's part of the checksum that identifies its owner's targets. If the checksum changes,
/// returns the target's new `Owned::epoch`, which counts such changes.
pub(crate) fn update_checksum(cx: &mut Context<'_>, slot: Slot, owned: Owned) -> Option<u32> {
    let row = cx.targets.rows().get(slot)?;
    let [owner_index, ..] = owned.three;
    let (interval, _timeout) = row.pace();
    // There is one checksum for each owner and interval. A target outside all watermarks is in none.
    let checksum_key = is_watermarked(row, owned).then_some((owner_index, interval));

    // The hash of a status that the owner did not write is part of the checksum, because the owner may not
    // know that status. The hash is 0 for any other status.
    let assignments = &mut cx.freshness.assignments;
    let foreign_status_hash = match assignments.names().get(usize::from(owner_index)) {
        Some(owner) if !Defect::WatermarkHoldsAtOnce.is_in(cx.defect) => row.foreign_to(owner),
        _ => 0,
    };
    assignments.count(cx.now, slot, row.name(), checksum_key, foreign_status_hash)
}

impl Scheduler {
    /// Records a change of a target's owner or standbys in its [`Owned`] record, and moves the target to the
    /// checksum of its new owner.
    pub(crate) fn assign(&mut self, cx: &mut Context<'_>, change: &Change) {
        let slot = change.slot;

        // The record holds the owner and the first two standbys as indexes of their names.
        let mut owners = [NOBODY; 3];
        let drops_owners = change.is_fallback && Defect::EveryNodeYields.is_in(cx.defect);
        if !drops_owners {
            for (index, name) in owners.iter_mut().zip(&change.after) {
                *index = cx.freshness.assignments.place(name);
            }
        }

        // The former owner's watermarks stop covering the target, so keep the check time that they prove.
        let mut owned = cx.owned(slot);
        let [former_owner, ..] = owned.three;
        let [new_owner, ..] = owners;
        if new_owner != former_owner {
            owned = with_last_check_time(cx, slot);
        }

        // A target that no node can probe (`is_fallback`) is not part of its owner's round of checks. If that
        // changes for an owned target, it must leave the round or join it.
        let has_fallback_changed = owned.is_fallback != change.is_fallback;
        owned.three = owners;
        owned.is_fallback = change.is_fallback;
        if has_fallback_changed && cx.owns(slot) {
            self.leave_round(cx, cx.row(slot));
            self.join_round_as(cx, slot, owned);
        }

        if let Some(epoch) = update_checksum(cx, slot, owned) {
            owned.epoch = epoch;
        }
        self.effects.push_back(Effect::Owners(slot, owned));
    }

    /// Saves a target's last check time, as known from watermarks. Call it before redefining the target.
    pub(crate) fn carry_freshness(&mut self, cx: &Context<'_>, slot: Slot) {
        let owned = with_last_check_time(cx, slot);
        self.effects.push_back(Effect::Owners(slot, owned));
    }

    /// Updates a target's part of the checksum that identifies its owner's targets. If the checksum changes,
    /// older watermarks stop covering the target.
    pub(crate) fn refresh_assignment(&mut self, cx: &mut Context<'_>, slot: Slot) {
        let mut owned = cx.owned(slot);
        if let Some(epoch) = update_checksum(cx, slot, owned) {
            owned.epoch = epoch;
            self.effects.push_back(Effect::Owners(slot, owned));
        }
    }

    /// Makes this node's watermark wait for a check of a target that it owns.
    pub(crate) fn join_round(&mut self, cx: &mut Context<'_>, slot: Slot) {
        self.join_round_as(cx, slot, cx.owned(slot));
    }

    fn join_round_as(&mut self, cx: &mut Context<'_>, slot: Slot, owned: Owned) {
        self.update_failing(cx.active, slot);
        self.progress.scan.revisit(slot);
        let is_watermarked = is_watermarked(cx.row(slot), owned);
        let active = &mut cx.active[slot.index()];
        active.stamp = Stamp::default();
        if is_watermarked {
            cx.freshness.rounds.join(cx.now, slot, active.interval);
        }
    }

    pub(super) fn leave_round(&mut self, cx: &mut Context<'_>, row: &Row) {
        let slot = row.slot;
        let active = &cx.active[row.slot.index()];
        self.streaks.failing.remove(&slot);
        if is_watermarked(row, cx.owned(slot)) {
            let rounds = &mut cx.freshness.rounds;
            rounds.leave(cx.now, slot, active.interval, active.stamp);
        }
    }

    /// Excludes an owned target from this node's watermark until the target has been checked again.
    pub(crate) fn await_new_check(&mut self, cx: &mut Context<'_>, slot: Slot) {
        if cx.owns(slot) {
            self.leave_round(cx, cx.row(slot));
            self.join_round(cx, slot);
        }
    }

    /// Lets late watermarks advance by excluding the targets that hold them back. Call this once a second.
    pub(crate) fn except_hanging(&mut self, cx: &mut Context<'_>) {
        cx.freshness.rounds.advance_idle(cx.now);
        if !self.hanging.is_running() {
            self.hanging.begin(Hanging::searches(cx));
            self.scan_hanging(cx);
        }
    }

    /// Continues the search for the targets that hold a late watermark back. Once it is complete, makes them
    /// exceptions of that watermark, so that it can advance without them.
    pub(super) fn scan_hanging(&mut self, cx: &mut Context<'_>) {
        let collect_if_hanging = |search: &mut Hanging, slot, active: &ActiveCheck| {
            if search.slots.len() <= EXCEPTIONS_MAX && search.includes(cx, slot, active) {
                search.slots.push(slot);
            }
        };
        let finished_searches = self
            .hanging
            .advance(cx.active, self.scan_max, collect_if_hanging);
        if finished_searches.is_empty() {
            return;
        }

        // The scan can span several turns, so verify that each found target still holds its watermark back.
        let current_searches = Hanging::searches(cx);
        for (interval, Hanging { mut slots, .. }) in finished_searches {
            let Some(search) = current_searches.get(&interval) else {
                continue;
            };
            slots.retain(|&slot| {
                let active = &cx.active[slot.index()];
                cx.owns(slot) && active.interval == interval && search.includes(cx, slot, active)
            });
            if !slots.is_empty() {
                cx.freshness.rounds.leave_behind(cx.now, interval, &slots);
            }
        }
    }

    /// Publishes this node's watermarks to its peers. Call it once a second.
    pub(crate) fn publish_watermarks(&mut self, cx: &mut Context<'_>) {
        if !cx.members().is_ready() {
            return;
        }

        // An interval whose settled watermark lags also gets a progress watermark (`progress.rs`). If its
        // scan does not finish in this turn, a later tick publishes it.
        self.progress.begin(cx);
        let progress = self.progress.advance(cx, self.scan_max);

        // Each interval's rounds of checks yield its settled watermark, which lists its exceptions by hash.
        let hash_of_name = |slot: &Slot| hash64(cx.row(*slot).name().as_bytes());
        let watermarks = cx.freshness.rounds.watermarks();
        let settled = watermarks.map(|(interval, at, total, exceptions)| OwnWatermark {
            interval,
            basis: Basis::Settled,
            at: Dated::of(at),
            total,
            except: exceptions.iter().map(hash_of_name).collect(),
        });

        let all = settled.chain(progress).collect();
        cx.freshness.publish(cx.cluster, cx.now, all);
    }
}
