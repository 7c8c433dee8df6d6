//! Tracks which targets the owners' [watermarks](crate::cluster::Watermarks) cover, and publishes
//! this node's.
//!
//! A change to a target's [`Owned`] record is requested with [`Effect::Owners`], and is not visible
//! in `cx` until the node applies that effect.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Duration, Slot, hash64};
use model::State;
use ownership::Change;

use super::{Effect, Scheduler};
use crate::cluster::{Basis, Dated, EXCEPTIONS_MAX, NOBODY, OwnWatermark, Owned, RoundNumber};
use crate::context::Context;
use crate::defect::Defect;
use crate::targets::{ActiveCheck, Row};

/// A search for *hanging* targets, for which a late round of checks still waits. A watermark can
/// list a few as exceptions, so that they do not make all others stale.
#[derive(Debug, Default)]
pub(super) struct HangingSearch {
    /// The number of the unfinished round. A target has this number once it is done with the round.
    round: RoundNumber,
    wanted: Wanted,
    /// The targets found so far, at most one more than a watermark can list as exceptions.
    slots: Vec<Slot>,
}

/// Which of the targets that a round waits for are collected by a [`HangingSearch`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Wanted {
    #[default]
    PendingVerdicts,
    AllUnfinished,
}

impl HangingSearch {
    fn for_late_rounds(cx: &Context<'_>) -> BTreeMap<Duration, Self> {
        let rounds = &cx.freshness.rounds;
        let mut searches = BTreeMap::new();
        let mut set_search = |interval, round, wanted| {
            // A search is useful only if the watermark can leave out the targets that are found.
            let has_room_for_exception = rounds.exceptions(interval).len() < EXCEPTIONS_MAX;
            if has_room_for_exception {
                let search = Self {
                    round,
                    wanted,
                    slots: Vec::new(),
                };
                searches.insert(interval, search);
            }
        };

        for (interval, round) in rounds.expiring(cx.now) {
            set_search(interval, round, Wanted::PendingVerdicts);
        }
        // A round that is both expiring and overdue gets this wider search instead.
        for (interval, round) in rounds.overdue(cx.now) {
            set_search(interval, round, Wanted::AllUnfinished);
        }
        searches
    }

    /// Whether the round waits for this target, and this search is meant to find it.
    fn is_hanging(&self, cx: &Context<'_>, slot: Slot, active: &ActiveCheck) -> bool {
        active.last_completed_round != self.round
            && (self.wanted == Wanted::AllUnfinished || !active.counters.is_at_rest())
            && active.counters.state != State::Paused
            && !cx
                .freshness
                .rounds
                .exceptions(active.interval)
                .contains(&slot)
            && is_watermarked(cx.row(slot), cx.owned(slot))
    }
}

/// The finished searches may be outdated, so each target is tested again before it is excluded.
fn exclude_if_still_hanging(
    cx: &mut Context<'_>,
    finished_searches: BTreeMap<Duration, HangingSearch>,
) {
    let current_searches = HangingSearch::for_late_rounds(cx);
    for (interval, finished) in finished_searches {
        let Some(current) = current_searches.get(&interval) else {
            // The round is no longer late, or its watermark can exclude no more targets.
            continue;
        };

        let mut still_hanging = finished.slots;
        still_hanging.retain(|&slot| {
            let active = &cx.active[slot.index()];
            let is_still_in_round = cx.owns(slot) && active.interval == interval;
            is_still_in_round && current.is_hanging(cx, slot, active)
        });
        if !still_hanging.is_empty() {
            cx.freshness
                .rounds
                .add_exceptions(cx.now, interval, &still_hanging);
        }
    }
}

/// Whether a target belongs in its owner's watermark. A target that no node can probe
/// (`is_yielded_by_all`) is left out, because it would hold the watermark back, and because older
/// releases assign it no owner.
pub(super) fn is_watermarked(row: &Row, owned: Owned) -> bool {
    !row.is_paused() && !owned.is_yielded_by_all
}

/// The number that stands for a node in [`Owned`] records. A new name is given one.
pub(super) fn name_index(cx: &mut Context<'_>, name: &Arc<str>) -> u16 {
    cx.freshness.assignments.index_of_name(name)
}

/// Returns a target's [`Owned`] record with the time of its last check saved in it.
///
/// After a change of owner or definition, the old watermarks no longer cover the target. The saved
/// time keeps it from looking stale until a new one does.
fn with_last_check_time(cx: &Context<'_>, slot: Slot) -> Owned {
    let mut owned = cx.owned(slot);
    let Some(row) = cx.targets.rows().get(slot) else {
        return owned;
    };

    // A settled watermark waits for verdicts, so it lags behind the checks by up to `verdict_time`.
    // Assume the full lag, so that a target that is being checked does not look stale.
    let by_settled = latest_watermark(cx, owned, row, Basis::Settled)
        .map(|at| at.plus(row.definition().verdict_time()));
    let by_progress = latest_watermark(cx, owned, row, Basis::Progress);
    if let Some(last_check) = by_settled.max(by_progress) {
        owned.carried.raise(last_check.min(Dated::of(cx.now)));
    }
    owned
}

/// The time of the owner's latest watermark with this `basis` that covers the target.
fn latest_watermark(cx: &Context<'_>, owned: Owned, row: &Row, basis: Basis) -> Option<Dated> {
    let (interval, _timeout) = row.interval_and_timeout();
    let in_view = cx
        .view()
        .cluster()
        .and_then(|cluster_view| cluster_view.covered(owned, row.name(), interval, basis));

    // The view is a snapshot, so a newer watermark may have arrived since.
    let [owner_index, ..] = owned.owner_and_standbys;
    let names = cx.freshness.assignments.names();
    let received = names
        .get(usize::from(owner_index))
        .and_then(|name| cx.members().living(name))
        .and_then(|owner| cx.freshness.watermarks.get((owner, interval, basis)))
        .filter(|watermark| owned.is_covered(row.name(), watermark.epoch, &watermark.except))
        .map(|watermark| watermark.at);

    in_view.max(received)
}

/// Moves a target to the checksum of its current owner and interval. `owned` names the owner.
///
/// Returns the new epoch if a checksum has changed. Storing that epoch in the target's [`Owned`]
/// record makes the existing watermarks stop covering the target.
pub(crate) fn update_checksum(cx: &mut Context<'_>, slot: Slot, owned: Owned) -> Option<u32> {
    let row = cx.targets.rows().get(slot)?;
    let [owner_index, ..] = owned.owner_and_standbys;
    let (interval, _timeout) = row.interval_and_timeout();
    // There is one checksum for each owner and interval. A target outside all watermarks is in none.
    let checksum_key = is_watermarked(row, owned).then_some((owner_index, interval));

    // The owner may not know a status that another node wrote. Its hash is part of the checksum, so
    // the checksums match only once the owner has the same status.
    let names = cx.freshness.assignments.names();
    let status_hash = match names.get(usize::from(owner_index)) {
        Some(owner) if !Defect::WatermarkHoldsAtOnce.is_in(cx.defect) => row.foreign_to(owner),
        _ => 0,
    };
    let assignments = &mut cx.freshness.assignments;
    assignments.move_to_checksum(cx.now, slot, row.name(), checksum_key, status_hash)
}

pub(super) fn remove_from_checksum(cx: &mut Context<'_>, row: &Row) {
    let no_checksum = None;
    let no_foreign_status = 0;
    let assignments = &mut cx.freshness.assignments;
    assignments.move_to_checksum(cx.now, row.slot, row.name(), no_checksum, no_foreign_status);
}

impl Scheduler {
    /// Records a target's new owner and standbys, so that the target's status is judged as fresh or
    /// stale by the new owner's checks.
    pub(crate) fn assign(&mut self, cx: &mut Context<'_>, change: &Change) {
        let slot = change.slot;
        let mut indexes = [NOBODY; 3];
        if !(change.is_fallback && Defect::EveryNodeYields.is_in(cx.defect)) {
            for (index, name) in indexes.iter_mut().zip(&change.after) {
                *index = name_index(cx, name);
            }
        }

        let old_record = cx.owned(slot);
        let has_new_owner = indexes[0] != old_record.owner_and_standbys[0];
        let mut record = if has_new_owner {
            with_last_check_time(cx, slot)
        } else {
            old_record
        };
        record.owner_and_standbys = indexes;
        // A target gets a fallback owner when all nodes have yielded it.
        record.is_yielded_by_all = change.is_fallback;

        // A round must not wait for a target that no node can probe. Leaving follows the old record
        // and joining the new one, so the target ends up in the round only if the new record allows.
        if record.is_yielded_by_all != old_record.is_yielded_by_all && cx.owns(slot) {
            self.leave_round(cx, cx.row(slot));
            self.join_round_as(cx, slot, record);
        }

        if let Some(epoch) = update_checksum(cx, slot, record) {
            record.epoch = epoch;
        }

        self.effects.push_back(Effect::Owners(slot, record));
    }

    /// Saves a target's last check time, as known from watermarks. Call it before redefining the target.
    pub(crate) fn save_last_check_time(&mut self, cx: &Context<'_>, slot: Slot) {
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

    /// Like [`Self::join_round`], but takes the target's record, which may be newer than the one in
    /// `cx`.
    fn join_round_as(&mut self, cx: &mut Context<'_>, slot: Slot, owned: Owned) {
        self.update_failing(cx.active, slot);
        self.progress.scan.revisit(slot);
        let is_watermarked = is_watermarked(cx.row(slot), owned);
        let active = &mut cx.active[slot.index()];
        active.last_completed_round = RoundNumber::default();
        if is_watermarked {
            cx.freshness.rounds.join(cx.now, slot, active.interval);
        }
    }

    /// Stops this node's watermark from waiting for a target, and drops it from the set of failing
    /// targets.
    pub(super) fn leave_round(&mut self, cx: &mut Context<'_>, row: &Row) {
        let slot = row.slot;
        let active = &cx.active[row.slot.index()];
        self.streaks.failing.remove(&slot);
        if is_watermarked(row, cx.owned(slot)) {
            let rounds = &mut cx.freshness.rounds;
            rounds.leave(cx.now, slot, active.interval, active.last_completed_round);
        }
    }

    /// Excludes an owned target from this node's watermark until the target has been checked again.
    pub(crate) fn await_new_check(&mut self, cx: &mut Context<'_>, slot: Slot) {
        if cx.owns(slot) {
            // A target that joins a round is an exception until its next check.
            self.leave_round(cx, cx.row(slot));
            self.join_round(cx, slot);
        }
    }

    /// Lets late watermarks advance by excluding the targets that hold them back. Call this once a second.
    pub(crate) fn exclude_hanging_targets(&mut self, cx: &mut Context<'_>) {
        cx.freshness.rounds.advance_idle(cx.now);
        if !self.hanging.is_running() {
            self.hanging.begin(HangingSearch::for_late_rounds(cx));
            self.scan_hanging(cx);
        }
    }

    /// Continues the scan for hanging targets. Once it is complete, makes them exceptions of their
    /// watermarks, which can then advance without them.
    pub(super) fn scan_hanging(&mut self, cx: &mut Context<'_>) {
        let collect_if_hanging = |search: &mut HangingSearch, slot, active: &ActiveCheck| {
            // One target over the limit is enough to show that too many hang to exclude them all.
            let has_too_many = search.slots.len() > EXCEPTIONS_MAX;
            if !has_too_many && search.is_hanging(cx, slot, active) {
                search.slots.push(slot);
            }
        };
        let finished = self
            .hanging
            .advance(cx.active, self.scan_max, collect_if_hanging);
        if let Some(searches) = finished {
            exclude_if_still_hanging(cx, searches);
        }
    }

    /// Call it once a second.
    pub(crate) fn publish_watermarks(&mut self, cx: &mut Context<'_>) {
        if !cx.members().is_ready() {
            return;
        }

        // Progress watermarks stand in for the regular, settled ones that lag.
        self.progress.begin(cx);
        let progress = self.progress.advance(cx, self.scan_max);

        let hash_of_name = |slot: &Slot| hash64(cx.row(*slot).name().as_bytes());
        let rounds = cx.freshness.rounds.watermarks();
        let settled = rounds.map(|(interval, at, total, exceptions)| OwnWatermark {
            interval,
            basis: Basis::Settled,
            at: Dated::of(at),
            total,
            except: exceptions.iter().map(hash_of_name).collect(),
        });
        let watermarks = settled.chain(progress).collect();
        cx.freshness.publish(cx.cluster, cx.now, watermarks);
    }
}
