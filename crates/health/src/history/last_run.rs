//! Stores the last time at which the node was running, so that it can compute its downtime after a crash.
//!
//! The time is stored like the history of a target, under a reserved name: the latest period's start plus
//! that period's "uptime" gives the time. This way it shares a disk page with cells that are saved anyway, is
//! part of backups, and is ignored by older releases. It is not replicated.

use base::Wall;

use super::block::Key;
use super::cell_store::CellStore;
use super::{Cell, Ring, Step};
use crate::view::LastRun;

/// The reserved name hash under which the time is stored.
pub(super) const NAME: u64 = u64::MAX;

impl LastRun {
    pub(super) fn read(cell_store: &mut CellStore, now: Wall) -> Option<Self> {
        let (location, ring) = (cell_store.find(NAME)?, Ring::Minutes);
        let cells = cell_store.cells(location, (ring, 0, ring.period_at(now)), None);
        cells.last().map(|(period, cell)| Self {
            until: Wall(ring.start(*period).0 + i64::from(cell.up_ms)).min(now),
            was_current: cell.score > 0,
        })
    }

    pub(super) fn write(self, cell_store: &mut CellStore, marker: [u8; 5]) {
        let period = Ring::Minutes.period_at(self.until);
        let cell = Cell {
            up_ms: (self.until.0 - Ring::Minutes.start(period).0).max(1) as u32,
            score: self.was_current.into(),
            steps: marker.map(Step),
            ..Cell::default()
        };
        if let Some(location) = cell_store.location(NAME) {
            cell_store.put(location, Ring::Minutes, period, cell);
        }
    }
}

/// The ledger's marker that was stored with the time, in place of response times.
pub(super) fn marker(cell_store: &mut CellStore, now: Wall) -> [u8; 5] {
    let slice = (Ring::Minutes, 0, Ring::Minutes.period_at(now));
    let cells = cell_store
        .find(NAME)
        .map(|it| cell_store.cells(it, slice, None));
    let last = cells.unwrap_or_default().pop();
    last.map_or([0; 5], |(_, cell)| cell.steps.map(|it| it.0))
}

/// Returns the time at which the previous process stopped. A file from an older release has no `last_run`, so
/// the end of the file's last five-minute period is used. For a new file, returns the Unix epoch.
pub(super) fn stopped_at(last_run: Option<LastRun>, cell_store: &CellStore, now: Wall) -> Wall {
    let end = |key: &Key| match *key {
        Key::Cells(_, Ring::Minutes, period) => Some(Ring::Minutes.start(period.saturating_add(1))),
        Key::Cells(..) | Key::Names(..) | Key::Free => None,
    };
    let recorded = || cell_store.pager.index.keys().filter_map(end).max();
    let stopped = last_run.map(|it| it.until).or_else(recorded);
    stopped.unwrap_or_default().min(now)
}
