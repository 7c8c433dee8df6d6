//! Computes progress watermarks, which keep an owner's targets from becoming stale on other nodes
//! while its settled watermark is held back by many pending verdicts or new targets.
//!
//! A progress watermark is the oldest evidence that the owner has for any target of an interval. It
//! takes a pass over the owned targets, so it is computed only while the settled one lags.

use std::collections::{BTreeMap, BinaryHeap};

use base::{Duration, Slot, Time, hash64};

use super::Verdicts;
use crate::active_checks::{ActiveCheck, Role};
use crate::cluster::{EXCEPTIONS_MAX, OwnWatermark, Rounds};
use crate::context::Context;
use crate::fleet::{Basis, Dated};
use crate::status::State;

/// How many times per interval a progress watermark is renewed, at most.
const RENEWALS: u32 = 4;

/// When the watermark of each lagging interval is renewed next.
#[derive(Debug, Default)]
pub(super) struct Progress(BTreeMap<Duration, Time>);

/// The targets with the oldest evidence, one more than a watermark can list as exceptions.
type Oldest = BinaryHeap<(Dated, Slot)>;

impl Verdicts {
    /// Once a second: the progress watermarks that are due.
    pub(crate) fn progress_watermarks(&mut self, cx: &mut Context<'_>) -> Vec<OwnWatermark> {
        let (now, renewals) = (cx.now, &mut self.progress.0);
        renewals.retain(|_, at| *at > now);
        let lagging = cx.cluster.rounds.lagging(now);
        let due = lagging.filter(|(interval, _)| !renewals.contains_key(interval));
        let mut due: BTreeMap<Duration, (usize, Oldest)> = due
            .map(|(interval, total)| (interval, (total, Oldest::new())))
            .collect();
        if due.is_empty() {
            return Vec::new();
        }
        for (slot, active) in cx.active.iter().filter(|(_, it)| it.role == Role::Owner) {
            if let Some((_, oldest)) = due.get_mut(&active.interval) {
                keep_if_old(cx, oldest, slot, active);
            }
        }
        renewals.extend(due.keys().map(|it| (*it, now + *it / RENEWALS)));
        let each = due.into_iter().filter_map(|(interval, (total, oldest))| {
            let oldest = oldest.into_sorted_vec();
            let is_late = |(at, _): &(Dated, Slot)| at.age(now) > Rounds::age_max(interval);
            let late = oldest.partition_point(is_late).min(EXCEPTIONS_MAX);
            let hash = |(_, slot): &(Dated, Slot)| hash64(cx.row(*slot).name().as_bytes());
            Some(OwnWatermark {
                interval,
                basis: Basis::Progress,
                at: oldest.get(late)?.0,
                total,
                except: oldest[..late].iter().map(hash).collect(),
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
