//! Recognises the format of a history file and imports format 1.
//!
//! Format 1 has a header page, then 1 MiB for each 256 targets: a page of names, then the rings. A ring is a
//! circular buffer with one page per slot. A cell does not store its period number. That number is derived
//! from the cell's slot, a one-byte tag in the cell, and the time in the header.

use base::Wall;

use super::History;
use super::block::{self, BLOCK, MAGIC, name_in, offset};
use super::cell::{BYTES, Cell};
use super::pager::{Broken, Pages};
use super::ring::Ring;

const MAGIC_1: &[u8; 16] = b"roundsman hist 1";
const GROUP: usize = 256;
const GROUP_BYTES: usize = 1 << 20;

/// The format of a history file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Format 2, possibly damaged or empty.
    Current,
    /// Format 1; see [`History::import`].
    One,
    /// A newer format, or a file that is not a history file.
    Unknown,
}

impl Format {
    /// Detects the format of a file. The blocks are examined before the header, which may be damaged.
    pub fn of(pages: &mut dyn Pages) -> Result<Self, Broken> {
        let mut start = vec![0; pages.size().clamp(8_192, 1 << 20) as usize];
        pages.read(0, &mut start)?;
        let body = &start[offset(0) as usize..];
        let mut names = body.as_chunks().0[..GROUP].iter();
        Ok(
            if body
                .as_chunks::<BLOCK>()
                .0
                .iter()
                .any(|bytes| block::key(bytes).is_some())
            {
                Self::Current
            } else if start.starts_with(MAGIC_1) || names.any(|entry| name_in(entry).is_some()) {
                Self::One
            } else if start.starts_with(MAGIC) || pages.size() < MAGIC.len() as u64 {
                Self::Current
            } else {
                Self::Unknown
            },
        )
    }
}

impl History {
    /// Adds the content of a format 1 file. Importing a file twice changes nothing.
    ///
    /// # Errors
    /// If part of the file could not be read or stored. The old file must then be kept.
    pub fn import(&mut self, old: &mut dyn Pages) -> Result<(), Broken> {
        let mut header = [0; 20];
        old.read(0, &mut header)?;
        let hour = u32::from_le_bytes([header[16], header[17], header[18], header[19]]);
        self.cell_store.pager.damaged += u64::from(!header.starts_with(MAGIC_1));
        let hour = Some(hour).filter(|hour| *hour > 0 && header.starts_with(MAGIC_1));
        // Format 1 updated its header once an hour, so the last write was by the end of that hour.
        let written = hour.map_or(self.wall, |hour| Ring::Hours.start(hour.saturating_add(1)));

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

        self.cell_store.pager.flush();
        if self.cell_store.pager.refused == 0 {
            Ok(())
        } else {
            Err(Broken)
        }
    }

    fn import_target(&mut self, name: u64, mut slots: &[&[u8; BYTES]], written: Wall) {
        let Some(location) = self.cell_store.location(name) else {
            return;
        };

        // Estimate when the old process stopped. `written` may be up to an hour too late, or in the future.
        let stopped = if self.wall <= written {
            self.wall
        } else {
            Wall(written.0 - Ring::Hours.period_ms())
        };

        for ring in Ring::ALL {
            // The file stores only a one-byte tag of each period number. Either the file's time or the clock
            // may be wrong, so try the periods near both. For `Minutes`, try only the file's time, because
            // the tags of five-minute periods repeat every 3 weeks.
            let clocks = [Some(written), (ring != Ring::Minutes).then_some(self.wall)];
            for last in clocks.into_iter().flatten().map(|at| ring.period_at(at)) {
                let mut has_begun = false;
                for period in last.saturating_sub(ring.count() + 12)..=last.saturating_add(12) {
                    let mut cell =
                        Cell::decode(ring, period, slots[(period % ring.count()) as usize]);
                    has_begun |= !cell.is_empty();
                    // Format 1 does not record whether maintenance excluded an outage. Assume an exclusion in
                    // every period in which the old process was recording.
                    cell.has_exclusion =
                        has_begun && (!cell.is_empty() || ring.start(period) <= stopped);
                    self.cell_store.put(location, ring, period, cell);
                }
            }
            slots = &slots[ring.count() as usize..];
        }
    }
}
