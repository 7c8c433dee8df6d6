//! How much of a window was observed, and whether pages, badges and tables mention it.
//!
//! The share counts from the target's first data, or from the start of the window if the target is older.

use std::sync::Arc;

use base::Wall;
use health::history::{Cell, Ring, Slice, TargetHistory};
use health::{Row, State, View};

use super::{HistoryHandle, HistoryResponse};

/// A partial result is mentioned if less than this percentage was observed.
const ENOUGH: f64 = 99.0;

/// How much is known about a window.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Coverage {
    /// Data of the window is known to be missing.
    pub is_partial: bool,
    /// The observed share, truncated to two decimals. `None` without data, or if the reader may lack recorded
    /// data or an outage.
    pub percent: Option<f64>,
}

impl Coverage {
    /// The coverage of a history that could not be read.
    pub const UNKNOWN: Self = Self {
        is_partial: true,
        percent: None,
    };

    /// The coverage of the periods `window`, which end `now`. `history` should come from
    /// [`HistoryHandle::recall_uptime`].
    #[must_use]
    pub fn of(row: Option<&Row>, history: &TargetHistory, window: Slice, now: Wall) -> Self {
        let all = || cells(history, window).map(|(_, cell)| cell);
        let seen: u64 = all().map(Cell::seen_ms).sum();
        let mut began = first_data(history, window, now);
        if begins_with_gap(history, window) {
            // Each of these is a time by which the target had been checked, so the earliest is the closest.
            let rings = Ring::ALL.map(|ring| first_data(history, whole(ring, now), now));
            let known = rings.into_iter().chain([row.and_then(oldest_result)]);
            began = began.and(known.flatten().min());
        }
        let share = |began: Wall| {
            let from = began.max(window.0.start(window.1));
            let elapsed = now.0 - from.0 - left_out(history, window, (from, now));
            (seen * 10_000 / elapsed.unsigned_abs().max(seen)) as f64 / 100.0
        };
        let is_certain = all().all(|cell| !cell.is_uncertain);
        Self {
            is_partial: all().any(|cell| cell.is_partial),
            percent: began.filter(|_| is_certain).map(share),
        }
    }

    /// Whether so much is missing that a figure of this window needs a remark.
    #[must_use]
    pub fn matters(self) -> bool {
        self.is_partial && self.percent.is_none_or(|percent| percent < ENOUGH)
    }

    /// The one of two that deserves a remark more.
    #[must_use]
    pub fn worse(self, other: Self) -> Self {
        match other.matters() && (!self.matters() || other.percent < self.percent) {
            true => other,
            false => self,
        }
    }

    /// Appends "(97 % observed)" to a figure if that matters, or "(partial)" if the share is not known.
    #[must_use]
    pub fn marked(self, text: String) -> String {
        match self.percent {
            _ if !self.matters() => text,
            None => text + " (partial)",
            Some(..1.0) => text + " (under 1 % observed)",
            Some(percent) => format!("{text} ({} % observed)", percent.floor()),
        }
    }
}

/// The unobserved time that no gap can account for, as in pauses and maintenance. Only the end of a gap is
/// marked, and the gap may reach back to the last period with observations.
fn left_out(
    history: &TargetHistory,
    (ring, first, last): Slice,
    (from, until): (Wall, Wall),
) -> i64 {
    let mut sum = 0;
    let mut is_gap_open = false;
    for period in (first..=last).rev() {
        let cell = history.get(&(ring, period)).copied().unwrap_or_default();
        if !is_gap_open && !cell.is_partial {
            let length = ring.start(period + 1).min(until).0 - ring.start(period).max(from).0;
            sum += (length - cell.seen_ms().cast_signed()).max(0);
        }
        is_gap_open = cell.is_partial || is_gap_open && cell.is_empty();
    }
    sum
}

fn cells(
    history: &TargetHistory,
    (ring, first, last): Slice,
) -> impl Iterator<Item = (u32, &Cell)> {
    let range = history.range((ring, first)..=(ring, last));
    range.map(|((_, period), cell)| (*period, cell))
}

/// All periods of a ring that are kept.
pub(super) fn whole(ring: Ring, now: Wall) -> Slice {
    let last = ring.period_at(now);
    (ring, last.saturating_sub(ring.count() - 1), last)
}

/// The latest time at which the data of a slice can have begun. A cell does not tell when it was observed.
fn first_data(history: &TargetHistory, slice: Slice, now: Wall) -> Option<Wall> {
    let (period, cell) = cells(history, slice).find(|(_, cell)| !cell.is_empty())?;
    let end = slice.0.start(period.saturating_add(1)).min(now);
    Some(Wall(end.0 - cell.seen_ms().cast_signed()))
}

/// Whether a gap may reach into the first period with data. The window alone then cannot tell unchecked time
/// from the time before the target existed. A gap is marked where it ends, which may be the next period with data.
fn begins_with_gap(history: &TargetHistory, window: Slice) -> bool {
    let known = cells(history, window).filter(|(_, cell)| cell.is_partial || !cell.is_empty());
    let mut first = known.take(2);
    first.any(|(_, cell)| cell.is_partial && !cell.is_uncertain)
}

/// The time of the oldest result that the status lists.
fn oldest_result(row: &Row) -> Option<Wall> {
    let status = row.status();
    let mut transitions = status.recent.iter();
    let first = transitions.find(|it| matches!(it.to, State::Up | State::Down));
    first.map(|it| it.at)
}

impl HistoryHandle {
    /// Like [`Self::recall`]. Where [`Coverage`] needs a target's age, the result also has the first cell of
    /// each ring, which may lie outside `slices`.
    pub async fn recall_uptime(
        &self,
        me: &Arc<str>,
        (view, rows): (&View, &[&Row]),
        slices: Vec<Slice>,
    ) -> HistoryResponse {
        let mut response = self.recall(me, (view, rows), slices.clone()).await;
        let inbox = self.inbox.get().filter(|_| response.silent.is_empty());
        let Some(now) = inbox.map(|inbox| inbox.clock.wall()) else {
            return response;
        };
        let lacks_age = |row: &Row, history: &TargetHistory| {
            slices.iter().any(|slice| {
                begins_with_gap(history, *slice)
                    && oldest_result(row).is_none_or(|at| at > slice.0.start(slice.1))
            })
        };
        let all = rows.iter().copied().zip(&mut response.histories);
        let (rows, histories): (Vec<_>, Vec<_>) = all.filter(|it| lacks_age(it.0, it.1)).unzip();
        let rings = Ring::ALL.map(|ring| whole(ring, now));
        let older = self.recall(me, (view, &rows), rings.to_vec()).await;
        for (history, older) in histories.into_iter().zip(&older.histories) {
            for ring in rings {
                if let Some((period, cell)) = cells(older, ring).find(|it| !it.1.is_empty()) {
                    history.entry((ring.0, period)).or_insert(*cell);
                }
            }
        }
        response
    }
}
