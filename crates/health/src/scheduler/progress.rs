//! Computes progress watermarks, which keep an owner's targets from becoming stale on other nodes
//! while its settled watermark is held back by many pending verdicts or new targets.
//!
//! A progress watermark is the oldest evidence that the owner has for any target of an interval. It
//! takes a pass over the owned targets, so it is computed only while the settled one lags.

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

/// See the module documentation.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// When the watermark of each lagging interval is renewed next.
    renewals: BTreeMap<Duration, Time>,
    /// Evidence that is read early in a pass is still true at its end, but the pass must not miss a
    /// target that the watermark will cover.
    pub(super) scan: Scan<Oldest>,
}

/// The targets with the oldest evidence, one more than a watermark can list as exceptions.
type Oldest = BinaryHeap<(Dated, Slot)>;

impl Progress {
    /// Once a second: begins a pass for the watermarks that are due.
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

    /// Continues the pass, and returns the watermarks at its end.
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
    // A status is written right after a check, or dates from the target's definition.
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

/// The last result. Failures keep a target up only for as long as its verdict takes.
fn own_evidence(active: &ActiveCheck) -> Option<Dated> {
    let checked = active.checked.get()?;
    if active.counters.state != State::Up {
        return Some(checked);
    }
    let verdict_time = active.rule.verdict_time(active.interval);
    Some(checked.min(active.passed.get()?.plus(verdict_time)))
}
