//! Stores the last time at which the node was running, so that it can compute its downtime after a crash.
//!
//! The time is stored like the history of a target, under a reserved name: the latest period's start plus
//! that period's "uptime" gives the time. This way it shares a disk page with cells that are saved anyway, and is
//! part of backups. It is not replicated. The times of some peers are stored
//! in the same way, for the ledger.

use std::ops::{Range, RangeInclusive};

use base::Wall;
use health::LastRun;

use crate::block::Key;
use crate::cell_store::CellStore;
use crate::ledger::{Buckets, Marker, PEERS_KEPT};
use crate::{Cell, Resolution, Step};

/// The name hash under which this node's time is stored.
const NAME: u64 = u64::MAX;
const PEERS: Range<u64> = NAME - PEERS_KEPT as u64..NAME;
/// The name hashes that belong to no target.
pub(crate) const RESERVED: RangeInclusive<u64> = PEERS.start..=NAME;

pub(crate) fn read_own(cell_store: &mut CellStore, now: Wall) -> Option<LastRun> {
    read(cell_store, NAME, now).map(|(run, _)| run)
}

pub(crate) fn write_own(cell_store: &mut CellStore, run: LastRun, marker: Marker) {
    write(cell_store, NAME, run, marker);
}

fn read(cell_store: &mut CellStore, name: u64, now: Wall) -> Option<(LastRun, Marker)> {
    let location = cell_store.find(name)?;
    let resolution = Resolution::Minutes;
    let mut cells = cell_store.cells(location, (resolution, 0, resolution.period_at(now)), None);
    let (period, cell) = cells.pop()?;
    let run = LastRun {
        until: Wall(resolution.start(period).0 + i64::from(cell.up_ms)).min(now),
        was_current: cell.score > 0,
    };
    Some((run, cell.steps.map(|it| it.0 as u8)))
}

fn write(cell_store: &mut CellStore, name: u64, run: LastRun, marker: Marker) {
    let period = Resolution::Minutes.period_at(run.until);
    let cell = Cell {
        up_ms: (run.until.0 - Resolution::Minutes.start(period).0).max(1) as u32,
        score: run.was_current.into(),
        steps: marker.map(|byte| Step(byte.into())),
        ..Cell::default()
    };
    if let Some(location) = cell_store.location(name) {
        cell_store.put(location, Resolution::Minutes, period, cell);
    }
}

/// The ledger's marker that was stored with the time, in place of response times.
pub(crate) fn marker(cell_store: &mut CellStore, now: Wall) -> Marker {
    read(cell_store, NAME, now).map_or([0; 5], |(_, marker)| marker)
}

/// What the ledger needs to know about the file when a process starts.
pub(crate) fn buckets(last_run: Option<LastRun>, cell_store: &mut CellStore, now: Wall) -> Buckets {
    let marker = marker(cell_store, now);
    let periods = cell_store.pager.index.keys().filter_map(|key| match *key {
        Key::Cells(_, resolution, period) if resolution.start(period) <= now => {
            Some((resolution, period))
        }
        Key::Cells(..) | Key::Names(..) | Key::Slowest(..) | Key::Free => None,
    });
    let end = |(resolution, period): (Resolution, u32)| {
        resolution.start(period.saturating_add(1)).min(now)
    };
    let is_future = |key: &Key| matches!(*key, Key::Cells(_, Resolution::Minutes, period) if Resolution::Minutes.start(period) > now);
    Buckets {
        is_ahead: cell_store.pager.index.keys().any(is_future),
        stopped: stopped_at(last_run, cell_store, now),
        marker,
        is_stop_estimated: last_run.is_none(),
        oldest: periods.clone().map(end).min(),
        newest: periods
            .filter(|(resolution, _)| *resolution == Resolution::Minutes)
            .map(end)
            .max(),
    }
}

pub(crate) fn read_peers(cell_store: &mut CellStore, now: Wall) -> Vec<(Wall, Marker)> {
    let peers = PEERS.filter_map(|name| read(cell_store, name, now));
    peers.map(|(run, marker)| (run.until, marker)).collect()
}

pub(crate) fn write_peers(cell_store: &mut CellStore, peers: impl Iterator<Item = (Wall, Marker)>) {
    for (name, (until, marker)) in PEERS.zip(peers) {
        let was_current = false;
        write(cell_store, name, LastRun { until, was_current }, marker);
    }
}

/// Returns the time at which the previous process stopped. If the file has no `last_run`,
/// the end of the file's last five-minute period is used. For a new file, returns the Unix epoch.
pub(crate) fn stopped_at(last_run: Option<LastRun>, cell_store: &CellStore, now: Wall) -> Wall {
    let end = |key: &Key| match *key {
        Key::Cells(_, Resolution::Minutes, period) => {
            Some(Resolution::Minutes.start(period.saturating_add(1)))
        }
        Key::Cells(..) | Key::Names(..) | Key::Slowest(..) | Key::Free => None,
    };
    let recorded = || cell_store.pager.index.keys().filter_map(end).max();
    let stopped = last_run.map(|it| it.until).or_else(recorded);
    stopped.unwrap_or_default().min(now)
}
