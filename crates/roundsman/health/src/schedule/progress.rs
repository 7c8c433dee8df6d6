//! Computes progress watermarks, which show that an owner's checks are running during a large
//! outage.
//!
//! If hundreds of targets fail or are added at once, the settled watermark *lags* behind their
//! pending verdicts, and all the owner's targets would become stale. A progress watermark ignores
//! verdicts, and has the time of the oldest last result. Finding that takes a scan over several
//! turns, so this is done only during a lag.

use std::collections::{BTreeMap, BinaryHeap};

use base::{Duration, Slot, Time, hash64};
use model::State;

use super::scan::Scan;
use super::watermarks::is_watermarked;
use crate::cluster::{Basis, Dated, EXCEPTIONS_MAX, OwnWatermark, Owned, Rounds};
use crate::context::Context;
use crate::targets::{ActiveCheck, Row};
use crate::timing::RESTART;

#[derive(Debug, Default)]
pub(super) struct Progress {
    /// For each interval whose regular watermark is late, when to compute the next progress watermark.
    next_scans: BTreeMap<Duration, Time>,
    /// Finds the owned targets with the oldest results, over several turns. A target may safely get a newer
    /// result during the scan, but the scan must visit every target that the watermark will cover.
    pub(super) scan: Scan<Oldest>,
}

/// The targets whose last results are oldest, with the times of those results. The newest of them
/// is at the top of the heap.
type Oldest = BinaryHeap<(Dated, Slot)>;

/// The most targets in [`Oldest`]: as many as a watermark can exclude, and one more, whose time can
/// become the watermark.
const OLDEST_CAPACITY: usize = EXCEPTIONS_MAX + 1;

impl Progress {
    /// Starts a scan for each interval whose settled watermark lags. Call it once a second.
    pub(super) fn begin(&mut self, cx: &Context<'_>) {
        if self.scan.is_running() {
            return;
        }

        let now = cx.now;
        self.next_scans
            .retain(|_, next_scan_at| *next_scan_at > now);

        let mut to_scan = BTreeMap::new();
        for (interval, _target_count) in cx.freshness.rounds.lagging(now) {
            if self.next_scans.contains_key(&interval) {
                continue;
            }
            // Peers raise an alert about an owner whose watermarks are late for `RESTART`. One that has
            // caught up must therefore publish sooner than that, however long the interval is.
            let pause = (interval / 4).min(RESTART / 2);
            self.next_scans.insert(interval, now + pause);
            to_scan.insert(interval, Oldest::new());
        }
        self.scan.begin(to_scan);
    }

    /// Scans up to `limit` more targets. Once the scan is complete, returns a watermark for each scanned
    /// interval that still lags. Until then, the list is empty.
    pub(super) fn advance(&mut self, cx: &Context<'_>, limit: usize) -> Vec<OwnWatermark> {
        let visit = |oldest: &mut Oldest, slot, active: &ActiveCheck| {
            keep_if_among_oldest(cx, oldest, slot, active)
        };
        let Some(mut oldest_by_interval) = self.scan.advance(cx.active, limit, visit) else {
            return Vec::new();
        };

        let lagging_intervals = cx.freshness.rounds.lagging(cx.now);
        lagging_intervals
            .filter_map(|(interval, target_count)| {
                // Skip an interval that this scan did not include.
                let oldest = oldest_by_interval.remove(&interval)?;
                build_watermark(cx, interval, target_count, oldest)
            })
            .collect()
    }
}

/// Builds the progress watermark that says since when the `total` targets of one interval have all
/// had a result. A few targets with late results are left out, and listed as exceptions.
fn build_watermark(
    cx: &Context<'_>,
    interval: Duration,
    total: usize,
    oldest: Oldest,
) -> Option<OwnWatermark> {
    // The oldest result comes first, so the late ones form a prefix.
    let oldest = oldest.into_sorted_vec();
    let is_late = |(at, _): &(Dated, Slot)| at.age(cx.now) > Rounds::age_max(interval);
    let exception_count = oldest.partition_point(is_late).min(EXCEPTIONS_MAX);
    let (exceptions, covered) = oldest.split_at(exception_count);

    // The oldest remaining result gives the watermark its time.
    let &(at, _slot) = covered.first()?;

    // List the exceptions by the hashes of their names, skipping targets deleted during the scan.
    let except = exceptions
        .iter()
        .filter_map(|(_, slot)| cx.targets.rows().get(*slot))
        .map(|row| hash64(row.name().as_bytes()))
        .collect();
    Some(OwnWatermark {
        interval,
        basis: Basis::Progress,
        at,
        total,
        except,
    })
}

/// Adds a target to `oldest`, which keeps the [`OLDEST_CAPACITY`] targets that have gone longest
/// without a result.
fn keep_if_among_oldest(cx: &Context<'_>, oldest: &mut Oldest, slot: Slot, active: &ActiveCheck) {
    // Rule out recently checked targets first, which avoids reading most rows.
    let checked_here = last_check_here(active);
    if oldest.len() >= OLDEST_CAPACITY
        && let (Some(at), Some(&(newest, _))) = (checked_here, oldest.peek())
        && at >= newest
    {
        return;
    }

    let row = cx.row(slot);
    let owned = cx.owned(slot);
    if !is_watermarked(row, owned) {
        return;
    }

    oldest.push((last_result_at(cx, row, owned, checked_here), slot));
    if oldest.len() > OLDEST_CAPACITY {
        // `oldest` is a max-heap, so this drops the target with the newest result.
        oldest.pop();
    }
}

/// The time of a target's last result. It is the latest of three times: the last check here, the
/// last one by a previous owner, and the last change of status. A status changes only at a check or
/// when the target is created.
fn last_result_at(cx: &Context<'_>, row: &Row, owned: Owned, checked_here: Option<Dated>) -> Dated {
    // A time in the future comes from a wrong clock. `abs_diff` keeps it from counting as fresh.
    let status_age = Duration::from_millis(cx.wall().0.abs_diff(row.since().0));
    let status_changed = Dated::ago(cx.now, status_age);

    let known_checks = [checked_here, owned.carried.get()].into_iter().flatten();
    known_checks.fold(status_changed, Dated::max)
}

/// The time of this node's last check of a target, as far as a progress watermark may rely on it.
///
/// A target that is up but keeps failing should be down within `verdict_time` of its last pass.
/// Later checks do not count. If the verdict is stuck, the target thus becomes stale instead of
/// being shown as up indefinitely.
fn last_check_here(active: &ActiveCheck) -> Option<Dated> {
    let checked = active.checked.get()?;
    if active.counters.state != State::Up {
        return Some(checked);
    }
    let verdict_time = active.rule.verdict_time(active.interval);
    Some(checked.min(active.passed_or_settled.get()?.plus(verdict_time)))
}
