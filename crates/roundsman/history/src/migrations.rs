//! Converts a history file of format 1. `agent::storage::migrations` provides the files.
//!
//! Format 1 has a header page, then 1 MiB for each 256 targets: a page of names, then the rings. A ring is a
//! circular buffer with one page per slot. A cell does not store its period number. That number is derived
//! from the cell's slot, a one-byte tag in the cell, and the time in the header.

use base::Wall;

use crate::History;
use crate::block::{has_blocks, name_in, offset, start_of};
use crate::cell::{BYTES, Cell};
use crate::pager::{Broken, Pages};
use crate::resolution::Resolution;

const MAGIC_1: &[u8; 16] = b"roundsman hist 1";
const GROUP: usize = 256;
const GROUP_BYTES: usize = 1 << 20;

/// Whether a file has format 1. Its header may be damaged.
///
/// # Errors
/// If the file cannot be read.
pub fn is_format_1(pages: &mut dyn Pages) -> Result<bool, Broken> {
    let start = start_of(pages)?;
    let names = &start[offset(0) as usize..].as_chunks().0[..GROUP];
    let has_names = names.iter().any(|entry| name_in(entry).is_some());
    Ok(!has_blocks(&start) && (start.starts_with(MAGIC_1) || has_names))
}

/// Adds the content of the format 1 file `old` to `new`, which is empty or has the current format.
///
/// # Errors
/// If part of the content could not be read or stored. The old file must then be kept.
pub fn convert(old: &mut dyn Pages, new: Box<dyn Pages>, now: Wall) -> Result<(), Broken> {
    let mut history = History::new(new, now, 0);
    history.import(old)?;
    history.write_whole()
}

/// Makes the empty file `new` a history without targets.
///
/// # Errors
/// If it cannot be written.
pub fn create(new: Box<dyn Pages>, now: Wall) -> Result<(), Broken> {
    History::new(new, now, 0).write_whole()
}

impl History {
    fn write_whole(&mut self) -> Result<(), Broken> {
        self.cell_store.pager.flush();
        self.is_written()
    }

    fn import(&mut self, old: &mut dyn Pages) -> Result<(), Broken> {
        let mut header = [0; 20];
        old.read(0, &mut header)?;
        let hour = u32::from_le_bytes([header[16], header[17], header[18], header[19]]);
        self.cell_store.pager.damaged += u64::from(!header.starts_with(MAGIC_1));
        let hour = Some(hour).filter(|hour| *hour > 0 && header.starts_with(MAGIC_1));
        // Format 1 updated its header once an hour, so the last write was by the end of that hour.
        let written = hour.map_or(self.wall, |hour| {
            Resolution::Hours.start(hour.saturating_add(1))
        });

        let mut bytes = vec![0; GROUP_BYTES];
        for at in (offset(0)..old.size()).step_by(GROUP_BYTES) {
            old.read(at, &mut bytes)?;
            let entries = bytes.as_chunks::<BYTES>().0;
            for (index, entry) in entries[..GROUP].iter().enumerate() {
                if let Some(name) = name_in(entry) {
                    let slots: Vec<_> = entries[GROUP + index..].iter().step_by(GROUP).collect();
                    self.import_target(name, &slots, written);
                } else if *entry != [0; BYTES] && *entry != [0xff; BYTES] {
                    self.cell_store.pager.damaged += 1;
                    self.cell_store.pager.lose(None);
                }
            }
        }
        Ok(())
    }

    fn import_target(&mut self, name: u64, mut slots: &[&[u8; BYTES]], written: Wall) {
        let Some(location) = self.cell_store.location(name) else {
            return;
        };

        // Estimate when the old process stopped. `written` may be up to an hour too late, or in the future.
        let stopped = if self.wall <= written {
            self.wall
        } else {
            Wall(written.0 - Resolution::Hours.period_ms())
        };

        for resolution in Resolution::ALL {
            // The file stores only a one-byte tag of each period number. Either the file's time or the clock
            // may be wrong, so try the periods near both. For `Minutes`, try only the file's time, because
            // the tags of five-minute periods repeat every 3 weeks.
            let clocks = [
                Some(written),
                (resolution != Resolution::Minutes).then_some(self.wall),
            ];
            for last in clocks
                .into_iter()
                .flatten()
                .map(|at| resolution.period_at(at))
            {
                let mut has_begun = false;
                for period in last.saturating_sub(resolution.count() + 12)..=last.saturating_add(12)
                {
                    let mut cell = Cell::decode(
                        resolution,
                        period,
                        slots[(period % resolution.count()) as usize],
                    );
                    has_begun |= !cell.is_empty();
                    // Format 1 does not record whether maintenance excluded an outage. Assume an exclusion in
                    // every period in which the old process was recording.
                    cell.has_exclusion =
                        has_begun && (!cell.is_empty() || resolution.start(period) <= stopped);
                    self.cell_store.put(location, resolution, period, cell);
                }
            }
            slots = &slots[resolution.count() as usize..];
        }
    }
}
