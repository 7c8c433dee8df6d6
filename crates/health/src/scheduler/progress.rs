//! Computes progress watermarks. They keep an owner's targets from becoming stale on other nodes while many
//! pending verdicts or new targets hold back its regular (*settled*) watermark.
//!
//! A progress watermark is the time of the oldest last result among the owner's targets of one interval.
//! Computing it takes a pass over the owned targets, so it is done only while the settled watermark lags.

use std::collections::{BTreeMap, BinaryHeap};

use base::{Duration, Slot, Time, hash64};

use super::scan::Scan;
use crate::active_checks::ActiveCheck;
use crate::cluster::{EXCEPTIONS_MAX, OwnWatermark, Rounds};
use crate::cluster_view::{Basis, Dated};
use crate::context::Context;
use crate::status::State;

/// How many times per interval a progress watermark is renewed, at most.
const RENEWALS: u32 = 4;

/// The timers and the running pass for this node's progress watermarks.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// For each interval whose regular watermark is late, when to compute the next progress watermark.
    renewals: BTreeMap<Duration, Time>,
    /// Finds the owned targets with the oldest results, over several turns. A target may get a newer result
    /// meanwhile without harm, but none that the watermark will cover may be missed.
    pub(super) scan: Scan<Oldest>,
}

/// The targets with the oldest last results. It holds one more than a watermark can list as exceptions.
type Oldest = BinaryHeap<(Dated, Slot)>;

impl Progress {
    /// Starts a scan of the owned targets if any progress watermark is due. Call it once a second.
    pub(super) fn begin(&mut self, cx: &Context<'_>) {
        if self.scan.is_running() {
            return;
        }
        let (now, renewals) = (cx.now, &mut self.renewals);
        renewals.retain(|_, at| *at > now);
        let lagging = cx.cluster.rounds.lagging(now).map(|(interval, _)| interval);
        let due = lagging.filter(|interval| !renewals.contains_key(interval));
        let due: BTreeMap<_, _> = due.map(|interval| (interval, Oldest::new())).collect();
        renewals.extend(due.keys().map(|it| (*it, now + *it / RENEWALS)));
        self.scan.begin(due);
    }

    /// Scans up to `limit` more targets. Returns the watermarks once the scan is complete.
    pub(super) fn advance(&mut self, cx: &Context<'_>, limit: usize) -> Vec<OwnWatermark> {
        let visit =
            |oldest: &mut Oldest, slot, active: &ActiveCheck| keep_if_old(cx, oldest, slot, active);
        let (now, mut found) = (cx.now, self.scan.advance(cx.active, limit, visit));
        if found.is_empty() {
            return Vec::new();
        }
        let each = cx
            .cluster
            .rounds
            .lagging(now)
            .filter_map(|(interval, total)| {
                let oldest = found.remove(&interval)?.into_sorted_vec();
                let is_late = |(at, _): &(Dated, Slot)| at.age(now) > Rounds::age_max(interval);
                let late = oldest.partition_point(is_late).min(EXCEPTIONS_MAX);
                // A target may have been removed during the pass.
                let rows = oldest[..late]
                    .iter()
                    .filter_map(|it| cx.targets.rows().get(it.1));
                Some(OwnWatermark {
                    interval,
                    basis: Basis::Progress,
                    at: oldest.get(late)?.0,
                    total,
                    except: rows.map(|row| hash64(row.name().as_bytes())).collect(),
                })
            });
        each.collect()
    }
}

fn keep_if_old(cx: &Context<'_>, oldest: &mut Oldest, slot: Slot, active: &ActiveCheck) {
    let is_full = oldest.len() > EXCEPTIONS_MAX;
    let newest = oldest.peek().filter(|_| is_full).map(|(at, _)| *at);
    let own = own_evidence(active);
    if newest.is_some() && own >= newest {
        return;
    }
    let (row, owned) = (cx.row(slot), cx.owned(slot));
    if row.is_paused() || owned.is_fallback {
        return;
    }
    // The target's last status change also counts as a result: it dates from a check, or from its creation.
    let status_age = Duration::from_millis(cx.wall().0.abs_diff(row.since().0));
    let status = Dated::ago(cx.now, status_age);
    let at = own
        .max(owned.carried.get())
        .map_or(status, |at| at.max(status));
    oldest.push((at, slot));
    if is_full {
        oldest.pop();
    }
}

/// When this node last checked a target. For a target that is up, the time is capped at its last passed check
/// plus the time that a verdict takes, so that failures without a verdict do not keep it fresh.
fn own_evidence(active: &ActiveCheck) -> Option<Dated> {
    let checked = active.checked.get()?;
    if active.counters.state != State::Up {
        return Some(checked);
    }
    let verdict_time = active.rule.verdict_time(active.interval);
    Some(checked.min(active.passed.get()?.plus(verdict_time)))
}
