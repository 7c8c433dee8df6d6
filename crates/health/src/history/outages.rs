//! Compares a target's history with the transitions in its status.
//!
//! A status is synced to disk before it becomes visible, and every node has a copy. It may therefore still
//! list an outage that the history has lost.

use base::{Duration, Wall};
use model::alerting::after;
use model::{Reason, State, Transition};

use super::clock::TOLERANCE;
use super::{Slice, TargetHistory};

/// History may lack this many milliseconds of an outage, as after a restart, without being marked partial.
const SLACK: i64 = 5_000;
/// A reboot during an outage leaves up to this many milliseconds of it unrecorded, which is ordinary unchecked time.
const REBOOT: i64 = 300_000;

/// Compares `history` with `transitions`: marks incomplete outages as partial, and adds missing outages.
///
/// A transition proves only the result that caused it, because no node may have run until the next one. An
/// added outage therefore lasts at most `good_for`, the validity of that result.
pub fn reconcile(
    history: &mut TargetHistory,
    slice: Slice,
    (transitions, good_for): (&[Transition], Duration),
    now: Wall,
) {
    let (ring, first, last) = slice;
    for (index, begin) in transitions.iter().enumerate() {
        if begin.to != State::Down && begin.reason != Reason::Unconfirmed {
            continue;
        }
        let end = transitions.get(index + 1).map_or(now, |next| next.at);
        // If the outage ends in the future, a clock was wrong. Assume the shortest possible outage.
        let end = if end.0 > now.0.saturating_add_unsigned(TOLERANCE) {
            begin.at
        } else {
            end.min(now)
        };
        let from = begin.at.0;
        let until = end.0.max(begin.at.0.saturating_add(1));
        let periods =
            ring.period_at(begin.at).max(first)..=ring.period_at(Wall(until - 1)).min(last);
        let overlap = |period, until: i64| {
            until.min(ring.start(period).0 + ring.period_ms()) - from.max(ring.start(period).0)
        };
        let cells = periods
            .clone()
            .filter_map(|period| history.get(&(ring, period)));
        if cells.clone().any(|cell| cell.has_exclusion) {
            continue;
        }
        let recorded: i64 = cells.map(|cell| i64::from(cell.down_ms)).sum();
        let length: i64 = periods.clone().map(|it| overlap(it, until)).sum();
        if recorded > 0 && recorded + SLACK >= length {
            continue;
        }
        // If the outage began before the slice, all of its observed time may be recorded there.
        let is_missing = recorded == 0 && ring.period_at(begin.at) >= first;
        let proven = until.min(after(begin.at, good_for).0);
        for period in periods {
            let cell = history.entry((ring, period)).or_default();
            cell.is_partial = true;
            cell.is_uncertain |= recorded == 0 || recorded + REBOOT < length;
            if is_missing && overlap(period, proven) > 0 {
                let unseen = ring.period_ms() - i64::from(cell.up_ms);
                cell.down_ms = overlap(period, proven).min(unseen).max(1) as u32;
            }
        }
    }
}

/// Marks the last period of each range as partial and uncertain, so that any sum that includes it is too.
pub fn mark_partial(history: &mut TargetHistory, slices: &[Slice]) {
    for (ring, _, last) in slices {
        let cell = history.entry((*ring, *last)).or_default();
        (cell.is_partial, cell.is_uncertain) = (true, true);
    }
}
