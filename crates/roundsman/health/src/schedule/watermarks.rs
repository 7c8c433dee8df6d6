//! Tracks which targets the owners' watermarks cover, and publishes this node's.
//!
//! A status is written only when it changes, so other nodes need evidence that it is still fresh. A
//! *watermark* gives that without a message for each check. It is a time since which an owner has
//! checked all its targets of one interval. A target that no recent watermark covers is *stale*.
//!
//! - An owner tracks its targets of one interval in *rounds* (`freshness/rounds.rs`). A round waits
//!   until each target has had a check that left no *verdict* (a change of state) pending. The
//!   round's start then becomes the *settled* watermark. While that lags, the owner also publishes
//!   a *progress* watermark, which ignores pending verdicts (`progress.rs`).
//! - A target is *hanging* if a late round still waits for it. A watermark can list a few targets
//!   as *exceptions*, which it does not cover, so that they do not make all others stale.
//! - Every node keeps a *checksum* of each owner's targets, and accepts a watermark only if the
//!   owner's checksum matches. The *epoch* counts the changes of all checksums on this node. A
//!   watermark does not cover a target whose epoch is higher than its own.
//! - Every node keeps an [`Owned`] record for each target, by *slot* (the target's index). It holds
//!   the target's epoch, and in `owner_and_standbys` the indexes of the names of its owner and
//!   first two standbys. `is_yielded_by_all` means that no node can probe the target. Changes to
//!   the record are requested with `Effect::Owners`, and are not visible in `cx` until the node
//!   applies that effect.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Duration, NodeId, Slot, hash64};
use model::State;
use ownership::Change;

use super::{Effect, Scheduler};
use crate::cluster::{Basis, Dated, EXCEPTIONS_MAX, NOBODY, OwnWatermark, Owned, RoundNumber};
use crate::context::Context;
use crate::defect::Defect;
use crate::targets::{ActiveCheck, Row};

/// A search for hanging targets, whose unfinished checks or verdicts keep a watermark from advancing.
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
    /// Only the targets with a pending verdict.
    #[default]
    PendingVerdicts,
    AllUnfinished,
}

impl HangingSearch {
    /// Creates a search for the targets that hold up a late round of checks, one search for each
    /// check interval.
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

/// Excludes hanging targets from their watermarks, so that one stuck check does not make all other
/// targets look stale.
///
/// The finished searches may be outdated, so each target is tested again by the current criteria.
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
    if let Some(row) = cx.targets.rows().get(slot)
        && let Some(last_check) = estimate_last_check(cx, owned, row)
    {
        owned.carried.raise(last_check);
    }
    owned
}

/// Estimates from its owner's watermarks when a target was last checked.
fn estimate_last_check(cx: &Context<'_>, owned: Owned, row: &Row) -> Option<Dated> {
    // A settled watermark waits for verdicts, so it lags behind the checks by up to `verdict_time`.
    // Assume the full lag, so that a target that is being checked does not look stale.
    let by_settled = latest_watermark(cx, owned, row, Basis::Settled)
        .map(|at| at.plus(row.definition().verdict_time()));
    let by_progress = latest_watermark(cx, owned, row, Basis::Progress);

    let later_estimate = by_settled.max(by_progress)?;
    Some(later_estimate.min(Dated::of(cx.now)))
}

/// Returns the time of the latest watermark of one kind (`basis`) with which a target's owner has
/// reported the target as checked.
fn latest_watermark(cx: &Context<'_>, owned: Owned, row: &Row, basis: Basis) -> Option<Dated> {
    let (interval, _timeout) = row.interval_and_timeout();
    let in_view = cx
        .view()
        .cluster()
        .and_then(|cluster_view| cluster_view.covered(owned, row.name(), interval, basis));

    // The view is a snapshot, so a newer watermark may have arrived since.
    let received = live_owner(cx, owned)
        .and_then(|owner| cx.freshness.watermarks.get((owner, interval, basis)))
        .filter(|watermark| owned.is_covered(row.name(), watermark.epoch, &watermark.except))
        .map(|watermark| watermark.at);

    in_view.max(received)
}

/// The ID of a target's owner, if the owner is alive.
fn live_owner(cx: &Context<'_>, owned: Owned) -> Option<NodeId> {
    let [owner_index, ..] = owned.owner_and_standbys;
    let names = cx.freshness.assignments.names();
    let owner_name = names.get(usize::from(owner_index))?;
    cx.members().living(owner_name)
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

    let status_hash = foreign_status_hash(cx, row, owner_index);
    let assignments = &mut cx.freshness.assignments;
    assignments.move_to_checksum(cx.now, slot, row.name(), checksum_key, status_hash)
}

/// Counts a target in the checksum of the owner that `record` names. If a checksum changes, stores
/// the new epoch in `record`, so that earlier watermarks no longer show the target as fresh.
fn move_to_owners_checksum(cx: &mut Context<'_>, slot: Slot, record: &mut Owned) {
    if let Some(epoch) = update_checksum(cx, slot, *record) {
        record.epoch = epoch;
    }
}

/// The hash of a target's status if that is *foreign*, and otherwise 0. A status is foreign if a
/// node other than the owner wrote it, so that the owner may not know it. The hash is part of the
/// checksum, so the checksums match only once the owner has the same status.
fn foreign_status_hash(cx: &Context<'_>, row: &Row, owner_index: u16) -> u64 {
    // Tests can plant the bug that foreign statuses are ignored.
    if Defect::WatermarkHoldsAtOnce.is_in(cx.defect) {
        return 0;
    }
    let names = cx.freshness.assignments.names();
    let owner_name = names.get(usize::from(owner_index));
    owner_name.map_or(0, |owner| row.foreign_to(owner))
}

/// Returns a target's new owner and first two standbys, each as the index that stands for the
/// node's name. [`NOBODY`] fills the places for which there is no node.
fn owner_and_standby_indexes(cx: &mut Context<'_>, change: &Change) -> [u16; 3] {
    if change.is_fallback && Defect::EveryNodeYields.is_in(cx.defect) {
        return [NOBODY; 3];
    }

    let mut indexes = [NOBODY; 3];
    let new_names = &change.after;
    for (index, name) in indexes.iter_mut().zip(new_names) {
        *index = name_index(cx, name);
    }
    indexes
}

/// Takes a deleted target out of the checksum of its owner's targets.
pub(super) fn remove_from_checksum(cx: &mut Context<'_>, row: &Row) {
    let no_checksum = None;
    let no_foreign_status = 0;
    let assignments = &mut cx.freshness.assignments;
    assignments.move_to_checksum(cx.now, row.slot, row.name(), no_checksum, no_foreign_status);
}

/// Returns a target's [`Owned`] record with the owner and the standbys from `change`.
fn record_after(cx: &mut Context<'_>, change: &Change) -> Owned {
    let owner_and_standbys = owner_and_standby_indexes(cx, change);
    let mut record = cx.owned(change.slot);

    // Save the time of the former owner's last check, so that the target does not look stale until
    // the new owner reports a check.
    let [former_owner, ..] = record.owner_and_standbys;
    let [new_owner, ..] = owner_and_standbys;
    if new_owner != former_owner {
        record = with_last_check_time(cx, change.slot);
    }

    record.owner_and_standbys = owner_and_standbys;
    // A target gets a fallback owner when all nodes have yielded it, because none can probe it.
    record.is_yielded_by_all = change.is_fallback;
    record
}

/// This node's regular watermarks. Each says since when the targets of one check interval, apart
/// from the listed exceptions, have all had a check that left no change of state pending.
fn settled_watermarks(cx: &Context<'_>) -> Vec<OwnWatermark> {
    let hash_of_name = |slot: &Slot| hash64(cx.row(*slot).name().as_bytes());
    let watermarks = cx.freshness.rounds.watermarks();
    watermarks
        .map(|(interval, at, total, exceptions)| OwnWatermark {
            interval,
            basis: Basis::Settled,
            at: Dated::of(at),
            total,
            except: exceptions.iter().map(hash_of_name).collect(),
        })
        .collect()
}

impl Scheduler {
    /// Records a target's new owner and standbys, so that the target's status is judged as fresh or
    /// stale by the new owner's checks.
    pub(crate) fn assign(&mut self, cx: &mut Context<'_>, change: &Change) {
        let slot = change.slot;
        let mut record = record_after(cx, change);

        self.leave_or_rejoin_round(cx, slot, record);
        move_to_owners_checksum(cx, slot, &mut record);

        self.effects.push_back(Effect::Owners(slot, record));
    }

    /// Stops this node's round of checks from waiting for an owned target once no node can probe
    /// the target, and makes the round wait again once some node can. `cx` must still have the old
    /// record.
    fn leave_or_rejoin_round(&mut self, cx: &mut Context<'_>, slot: Slot, new_record: Owned) {
        let old_record = cx.owned(slot);
        if new_record.is_yielded_by_all != old_record.is_yielded_by_all && cx.owns(slot) {
            // Leaving follows the old record and joining the new one, so the target ends up in the
            // round only if the new record allows.
            self.leave_round(cx, cx.row(slot));
            self.join_round_as(cx, slot, new_record);
        }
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
    /// `cx`. Does not add a target that belongs in no watermark. In either case, it updates the set
    /// of failing targets, and makes a running scan for a progress watermark visit the target.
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
        if let Some(finished_searches) = self.advance_hanging_scan(cx) {
            exclude_if_still_hanging(cx, finished_searches);
        }
    }

    /// Continues the scan for hanging targets, those that hold up a late round of checks. Once the
    /// scan is complete, returns what was found for each check interval.
    fn advance_hanging_scan(
        &mut self,
        cx: &Context<'_>,
    ) -> Option<BTreeMap<Duration, HangingSearch>> {
        let collect_if_hanging = |search: &mut HangingSearch, slot, active: &ActiveCheck| {
            // One target over the limit is enough to show that too many hang to exclude them all.
            let has_too_many = search.slots.len() > EXCEPTIONS_MAX;
            if !has_too_many && search.is_hanging(cx, slot, active) {
                search.slots.push(slot);
            }
        };
        self.hanging
            .advance(cx.active, self.scan_max, collect_if_hanging)
    }

    /// Tells the peers how recently this node has checked its targets, by publishing its
    /// watermarks. Call it once a second.
    pub(crate) fn publish_watermarks(&mut self, cx: &mut Context<'_>) {
        if !cx.members().is_ready() {
            return;
        }

        // Progress watermarks stand in for the regular, settled ones that lag.
        self.progress.begin(cx);
        let progress = self.progress.advance(cx, self.scan_max);

        let mut watermarks = settled_watermarks(cx);
        watermarks.extend(progress);
        cx.freshness.publish(cx.cluster, cx.now, watermarks);
    }
}
