//! Merges the history of a backup with the files of a data directory, cell by cell, into a new file.
//!
//! A file lists the time that it has lost. That time stays lost only where the other side does not cover it.
//! One source is open at a time, so this needs at most twice the memory that a node needs for its file.

use base::Wall;

use crate::cell_store::CellStore;
use crate::{Broken, History, Pages, Resolution, is_history, last_run};

/// A time from its start to its end.
type Span = (Wall, Wall);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Merged {
    /// The number of damaged or missing blocks in the backup.
    pub damaged_in_backup: u64,
    /// The same for each existing file; `None` if it is unreadable or has an unknown format.
    pub damaged: Vec<Option<u64>>,
    /// The time in which some history is still lost.
    pub lost: Option<(Wall, Wall)>,
}

/// What the backup or the existing files know.
#[derive(Clone, Copy, Debug, Default)]
struct Side {
    /// The time that it has recorded, except for `lost`.
    covered: Option<Span>,
    lost: Option<Span>,
}

fn hull(spans: impl IntoIterator<Item = Option<Span>>) -> Option<Span> {
    let spans = spans.into_iter().flatten().filter(|it| it.0 < it.1);
    spans.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)))
}

impl Side {
    /// The part of this side's lost time that `other` lacks too.
    fn still_lost(self, other: Self) -> Option<Span> {
        let (from, until) = self.lost?;
        let Some((first, last)) = other.covered else {
            return self.lost;
        };
        let both = other.lost.map(|it| (from.max(it.0), until.min(it.1)));
        let before = (from, until.min(first));
        let after = (from.max(last), until);
        hull([Some(before), Some(after), both])
    }
}

/// Writes the history of `backup` and of the `existing` files to the empty file `new`. The sources may be
/// damaged, and should refuse writes.
///
/// # Errors
/// If `new` cannot be written completely, or cannot hold all targets.
pub fn merge(
    new: Box<dyn Pages>,
    backup: Box<dyn Pages>,
    existing: Vec<Box<dyn Pages>>,
    now: Wall,
) -> Result<Merged, Broken> {
    let mut history = History::new(new, now, 0);
    let mut saved = Side::default();
    let mut found = Side::default();

    let damaged_in_backup = history.add_file(backup, now, &mut saved)?;
    // A backup has all that the node knew at the time, even if that is nothing.
    let until = stopped_at(&mut history.cell_store, now);
    saved.covered = Some((Wall(0), covered_until(&mut history.cell_store, now)));

    let mut damaged = Vec::new();
    for file in existing {
        damaged.push(history.add_file(file, until, &mut found)?);
    }

    let lost = hull([saved.still_lost(found), found.still_lost(saved)]);
    history.cell_store.pager.header.gap = lost;
    history.cell_store.pager.flush();
    history.is_written()?;
    Ok(Merged {
        damaged_in_backup: damaged_in_backup.unwrap_or(1),
        damaged,
        lost,
    })
}

fn stopped_at(cell_store: &mut CellStore, now: Wall) -> Wall {
    last_run::stopped_at(last_run::read_own(cell_store, now), cell_store, now)
}

/// Without a [`LastRun`](health::LastRun), the stop is known only to a period, which must not count as covered.
fn covered_until(cell_store: &mut CellStore, now: Wall) -> Wall {
    match last_run::read_own(cell_store, now) {
        Some(run) => run.until,
        None => Wall(stopped_at(cell_store, now).0 - Resolution::Minutes.period_ms()),
    }
}

impl History {
    pub(crate) const fn is_written(&self) -> Result<(), Broken> {
        match self.cell_store.pager.failures + self.cell_store.pager.refused {
            0 => Ok(()),
            _ => Err(Broken),
        }
    }

    /// Returns the number of damaged blocks in the file, unless none of it is usable.
    fn add_file(
        &mut self,
        mut file: Box<dyn Pages>,
        known_until: Wall,
        side: &mut Side,
    ) -> Result<Option<u64>, Broken> {
        let (damaged, lost) = if is_history(&mut *file) == Ok(true) && file.size() > 0 {
            let mut source = CellStore::open(file, self.wall, None);
            side.covered = hull([side.covered, self.copy(&mut source, known_until)?]);
            (Some(source.pager.damaged), source.pager.header.gap)
        } else {
            (None, Some((Wall(0), self.wall)))
        };

        side.lost = hull([side.lost, lost]);
        self.is_written()?;
        // The new file has no other copy of a block that it cannot read back.
        match self.cell_store.pager.damaged {
            0 => Ok(damaged),
            _ => Err(Broken),
        }
    }

    /// Adds all cells of `source`, and returns the time that it covers. The backup ends at `known_until`.
    fn copy(&mut self, source: &mut CellStore, known_until: Wall) -> Result<Option<Span>, Broken> {
        // In the order of the file, so that each block is read once.
        let mut targets = Vec::from_iter(source.locations.iter().map(|(name, at)| (*at, *name)));
        targets.retain(|(_, name)| !last_run::RESERVED.contains(name));
        targets.sort_unstable();

        let mut first = self.wall;
        let last = stopped_at(source, self.wall);
        for (from, name) in targets {
            let to = self.cell_store.location(name).ok_or(Broken)?;
            for resolution in Resolution::ALL {
                // This includes the sums that the source has yet to store, whose parts may no longer fit.
                for (period, cell) in
                    source.cells_with_slowest(from, (resolution, 0, u32::MAX), None)
                {
                    if !cell.is_empty() {
                        let start = resolution.start(period);
                        let end = resolution.start(period.saturating_add(1)).min(last);
                        first = first.min(start.max(Wall(end.0 - cell.seen_ms().cast_signed())));
                    }
                    self.cell_store
                        .put(to, resolution, period, cell.rounded(resolution));
                }
            }
            self.is_written()?;
        }

        // If the file began after the backup, the node last ran with the restored statuses at the time of the backup.
        if let Some(mut run) =
            last_run::read_own(source, self.wall).filter(|_| first <= known_until)
        {
            // The restored statuses may be older than this record.
            run.was_current = false;
            last_run::write_own(
                &mut self.cell_store,
                run,
                last_run::marker(source, self.wall),
            );
        }

        Ok(Some((first, covered_until(source, self.wall))))
    }
}
