//! Where the cells lie: one file of fixed places, 4 KiB for each target.
//!
//! Groups of 256 targets take a mebibyte: a page of names, then a page for each period of each ring,
//! so that what is written at the same time lies together. A cell is written by itself and stands for
//! itself: whatever a crash tears off, all others are whole. The shell brings the bytes ([`Pages`]).

use std::collections::BTreeMap;

use base::Wall;

use super::cell::{BYTES, Cell, Sum};
use super::ring::Ring;

/// Bytes that outlive the process, as a file has them: zeros where nothing was written.
pub trait Pages: std::fmt::Debug + Send {
    /// Reads bytes from this place on.
    fn read(&mut self, at: u64, into: &mut [u8]) -> Result<(), Broken>;
    /// Writes bytes from this place on.
    fn write(&mut self, at: u64, bytes: &[u8]) -> Result<(), Broken>;
}

/// The bytes could not be read or written. The shell knows why, and says it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Broken;

/// What the file begins with: another format has other bytes there.
pub const MAGIC: &[u8; 16] = b"roundsman hist 1";
const HEAD: u64 = 4_096;
const GROUP: u32 = 256;
const GROUP_BYTES: u64 = 1 << 20;
const PAGE: u64 = GROUP as u64 * BYTES as u64;
/// Targets that are remembered at most.
const PLACES_MAX: u32 = 1 << 20;
/// A place that was given back. A page of zeros would end the file.
const NOBODY: [u8; BYTES] = [0xff; BYTES];

/// The place of one target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place(u32);

#[derive(Debug)]
pub(super) struct Shelf {
    pages: Box<dyn Pages>,
    places: BTreeMap<u64, Place>,
    /// By place: whose it is; 0 where it is nobody's.
    names: Vec<u64>,
    free: Vec<Place>,
    /// The first place that was never taken.
    end: u32,
    /// Reads and writes that failed.
    pub(super) broken: u64,
}

impl Shelf {
    /// What lies there; nothing where the bytes are of another kind.
    pub(super) fn open(mut pages: Box<dyn Pages>) -> Self {
        let mut magic = [0; 16];
        let is_ours = pages.read(0, &mut magic).is_ok() && magic == *MAGIC;
        let mut shelf = Self {
            pages,
            places: BTreeMap::new(),
            names: Vec::new(),
            free: Vec::new(),
            end: 0,
            broken: 0,
        };
        if is_ours {
            shelf.read_names();
        } else {
            shelf.write(0, MAGIC);
        }
        shelf
    }

    fn read_names(&mut self) {
        let mut page = vec![0; PAGE as usize];
        while self.end < PLACES_MAX {
            let group = self.end / GROUP;
            let is_read = self.pages.read(group_at(group), &mut page).is_ok();
            if !is_read || page.iter().all(|byte| *byte == 0) {
                break;
            }
            for entry in page.as_chunks::<BYTES>().0 {
                let place = Place(self.end);
                self.end += 1;
                let name = name_in(entry);
                self.names.push(name.unwrap_or(0));
                match name {
                    Some(name) => drop(self.places.insert(name, place)),
                    None => self.free.push(place),
                }
            }
        }
    }

    pub(super) fn len(&self) -> usize {
        self.places.len()
    }

    pub(super) fn find(&self, name: u64) -> Option<Place> {
        self.places.get(&name).copied()
    }

    /// The place of a target, and whether it is new; `None` when there is no room.
    pub(super) fn place(&mut self, name: u64) -> Option<(Place, bool)> {
        if let Some(place) = self.find(name) {
            return Some((place, false));
        }
        let place = match self.free.pop() {
            Some(place) => place,
            None if self.end < PLACES_MAX => {
                // The whole group at once, so that its page of names is there.
                let more = self.end..self.end + GROUP;
                self.free.extend(more.rev().map(Place));
                self.end += GROUP;
                self.names.resize(self.end as usize, 0);
                self.free.pop()?
            }
            None => return None,
        };
        self.write(self.name_at(place), &entry_of(name));
        self.places.insert(name, place);
        self.names[place.0 as usize] = name;
        Some((place, true))
    }

    /// Gives the place of a target back, with all that lies there.
    pub(super) fn forget(&mut self, name: u64) {
        let Some(place) = self.places.remove(&name) else {
            return;
        };
        for ring in Ring::ALL {
            for period in 0..ring.count() {
                self.write(cell_at(place, ring, period), &[0; BYTES]);
            }
        }
        self.write(self.name_at(place), &NOBODY);
        self.names[place.0 as usize] = 0;
        self.free.push(place);
    }

    /// The hashes of all names that have a place.
    pub(super) fn names(&self) -> Vec<u64> {
        self.places.keys().copied().collect()
    }

    /// What was stored of a period.
    pub(super) fn get(&mut self, place: Place, ring: Ring, period: u32) -> Cell {
        let mut bytes = [0; BYTES];
        self.read(cell_at(place, ring, period), &mut bytes);
        Cell::decode(ring, period, &bytes)
    }

    pub(super) fn put(&mut self, place: Place, ring: Ring, period: u32, cell: &Cell) {
        self.write(cell_at(place, ring, period), &cell.encode(ring, period));
    }

    /// All that is known of a period: what was stored, or what its parts add up to while they are
    /// still there.
    pub(super) fn whole(&mut self, place: Place, ring: Ring, period: u32, now: Wall) -> Cell {
        let stored = self.get(place, ring, period);
        let Some(finer) = ring.finer() else {
            return stored;
        };
        if period + 1 < ring.period_at(now) {
            return stored;
        }
        let latest = finer.period_at(now);
        let parts = ring.parts(period).filter(|part| *part <= latest);
        let parts: Vec<Cell> = parts
            .map(|part| self.whole(place, finer, part, now))
            .collect();
        stored.or(Sum::of(parts).within(ring))
    }

    /// A period of a whole group is over: it is stored as the sum of its parts. What it was for a
    /// target is told if it is more than was known.
    pub(super) fn fold(&mut self, group: u32, ring: Ring, period: u32) -> Vec<(u64, Cell)> {
        let Some(finer) = ring.finer() else {
            return Vec::new();
        };
        let parts = ring.parts(period);
        let pages: Vec<(u32, Vec<u8>)> = parts
            .map(|part| (part, self.page(group, finer, part)))
            .collect();
        let mut page = self.page(group, ring, period);
        let mut folded = Vec::new();
        for (at, bytes) in page.as_chunks_mut::<BYTES>().0.iter_mut().enumerate() {
            let parts = pages.iter().filter_map(|(part, page)| {
                let cell = Cell::decode(finer, *part, &page.as_chunks().0[at]);
                (!cell.is_empty()).then_some(cell)
            });
            let parts: Vec<Cell> = parts.collect();
            let stored = Cell::decode(ring, period, bytes);
            let sum = match parts.is_empty() {
                true => continue,
                false => stored.or(Sum::of(parts).within(ring)),
            };
            if sum != stored {
                *bytes = sum.encode(ring, period);
                folded.push((self.names[group as usize * GROUP as usize + at], sum));
            }
        }
        if !folded.is_empty() {
            self.write(page_at(group, ring, period), &page);
        }
        folded
    }

    /// Takes away what the minutes still hold of hours before the last two: their number comes round
    /// again after three weeks.
    pub(super) fn sweep(&mut self, group: u32, now: Wall) {
        self.mend_names(group);
        let hour = Ring::Hours.period_at(now);
        let kept = Ring::Hours.parts(hour.saturating_sub(1)).start..Ring::Hours.parts(hour).end;
        for period in kept {
            let mut page = self.page(group, Ring::Minutes, period);
            let mut is_old = false;
            for bytes in page.as_chunks_mut::<BYTES>().0 {
                let is_empty = Cell::decode(Ring::Minutes, period, bytes).is_empty();
                if is_empty && *bytes != [0; BYTES] {
                    *bytes = [0; BYTES];
                    is_old = true;
                }
            }
            if is_old {
                self.write(page_at(group, Ring::Minutes, period), &page);
            }
        }
    }

    pub(super) const fn groups(&self) -> u32 {
        self.end / GROUP
    }

    /// The hour up to which all was folded; 0 if never.
    pub(super) fn folded(&mut self) -> u32 {
        let mut bytes = [0; 4];
        self.read(MAGIC.len() as u64, &mut bytes);
        u32::from_le_bytes(bytes)
    }

    /// With the magic bytes: when the file was made the disk may have been full.
    pub(super) fn set_folded(&mut self, hour: u32) {
        let mut head = [0; MAGIC.len() + 4];
        head[..MAGIC.len()].copy_from_slice(MAGIC);
        head[MAGIC.len()..].copy_from_slice(&hour.to_le_bytes());
        self.write(0, &head);
    }

    /// Writes again the names of a group that the disk did not take.
    fn mend_names(&mut self, group: u32) {
        let first = group as usize * GROUP as usize;
        let Some(names) = self.names.get(first..first + GROUP as usize) else {
            return;
        };
        let entries = names.iter().map(|name| match name {
            0 => NOBODY,
            name => entry_of(*name),
        });
        let wanted: Vec<u8> = entries.flatten().collect();
        let mut page = vec![0; PAGE as usize];
        self.read(group_at(group), &mut page);
        if page != wanted {
            self.write(group_at(group), &wanted);
        }
    }

    fn page(&mut self, group: u32, ring: Ring, period: u32) -> Vec<u8> {
        let mut page = vec![0; PAGE as usize];
        self.read(page_at(group, ring, period), &mut page);
        page
    }

    const fn name_at(&self, place: Place) -> u64 {
        group_at(place.0 / GROUP) + (place.0 % GROUP) as u64 * BYTES as u64
    }

    fn read(&mut self, at: u64, into: &mut [u8]) {
        if self.pages.read(at, into).is_err() {
            self.broken += 1;
            into.fill(0);
        }
    }

    fn write(&mut self, at: u64, bytes: &[u8]) {
        self.broken += u64::from(self.pages.write(at, bytes).is_err());
    }
}

const fn group_at(group: u32) -> u64 {
    HEAD + group as u64 * GROUP_BYTES
}

const fn page_at(group: u32, ring: Ring, period: u32) -> u64 {
    let before = match ring {
        Ring::Minutes => 1,
        Ring::Hours => 1 + Ring::Minutes.count(),
        Ring::Days => 1 + Ring::Minutes.count() + Ring::Hours.count(),
        Ring::Weeks => 1 + Ring::Minutes.count() + Ring::Hours.count() + Ring::Days.count(),
    };
    group_at(group) + (before + period % ring.count()) as u64 * PAGE
}

const fn cell_at(place: Place, ring: Ring, period: u32) -> u64 {
    page_at(place.0 / GROUP, ring, period) + (place.0 % GROUP) as u64 * BYTES as u64
}

/// A name's hash with a sum of its own: a torn one is none.
fn entry_of(name: u64) -> [u8; BYTES] {
    let mut entry = [0; BYTES];
    entry[..8].copy_from_slice(&name.to_le_bytes());
    let sum = base::hash64(&entry[..8]) as u32 | 1;
    entry[8..].copy_from_slice(&sum.to_le_bytes());
    entry
}

fn name_in(entry: &[u8; BYTES]) -> Option<u64> {
    let name = u64::from_le_bytes(entry[..8].try_into().expect("eight bytes"));
    (entry_of(name) == *entry).then_some(name)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use std::sync::{Arc, Mutex};

    /// Bytes that may be opened again, torn or refused.
    #[derive(Clone, Debug, Default)]
    pub(crate) struct Sheets {
        pub(crate) bytes: Arc<Mutex<Vec<u8>>>,
        pub(crate) is_full: Arc<std::sync::atomic::AtomicBool>,
    }

    impl Pages for Sheets {
        fn read(&mut self, at: u64, into: &mut [u8]) -> Result<(), Broken> {
            let bytes = self.bytes.lock().unwrap();
            for (to, from) in into.iter_mut().zip(at as usize..) {
                *to = bytes.get(from).copied().unwrap_or(0);
            }
            Ok(())
        }

        fn write(&mut self, at: u64, new: &[u8]) -> Result<(), Broken> {
            if self.is_full.load(std::sync::atomic::Ordering::Relaxed) {
                return Err(Broken);
            }
            let mut bytes = self.bytes.lock().unwrap();
            let end = at as usize + new.len();
            let len = bytes.len().max(end);
            bytes.resize(len, 0);
            bytes[at as usize..end].copy_from_slice(new);
            Ok(())
        }
    }

    fn cell(up_ms: u32) -> Cell {
        Cell {
            up_ms,
            ..Cell::default()
        }
    }

    #[test]
    fn a_year_of_one_target_takes_no_more_than_four_kibibytes() {
        let periods: u32 = Ring::ALL.into_iter().map(Ring::count).sum();
        let last = page_at(0, Ring::Weeks, Ring::Weeks.count() - 1) + PAGE;
        assert_eq!(u64::from(periods + 1) * PAGE, last - HEAD);
        assert!(last - HEAD <= GROUP_BYTES);
        assert_eq!(GROUP_BYTES / u64::from(GROUP), 4_096);
    }

    #[test]
    fn names_and_cells_are_there_again_after_a_restart() {
        let sheets = Sheets::default();
        let mut shelf = Shelf::open(Box::new(sheets.clone()));
        for name in 1..=600 {
            let (place, is_new) = shelf.place(name).unwrap();
            assert!(is_new);
            shelf.put(place, Ring::Days, 20_000, &cell(name as u32 * 100));
        }
        shelf.forget(7);
        let mut again = Shelf::open(Box::new(sheets));
        assert_eq!((again.len(), again.groups()), (599, 3));
        for name in (1..=600).filter(|name| *name != 7) {
            let place = again.find(name).unwrap();
            assert_eq!(
                again.get(place, Ring::Days, 20_000),
                cell(name as u32 * 100)
            );
        }
        let (reused, _) = again.place(601).unwrap();
        assert_eq!(again.get(reused, Ring::Days, 20_000), Cell::default());
    }

    /// Whatever part of a write reaches the disk, no other target's memory is touched.
    #[test]
    fn a_torn_file_costs_what_was_written_last_and_nothing_else() {
        let sheets = Sheets::default();
        let mut shelf = Shelf::open(Box::new(sheets.clone()));
        let (one, _) = shelf.place(1).unwrap();
        shelf.put(one, Ring::Hours, 480_000, &cell(3_600_000));
        let (two, _) = shelf.place(2).unwrap();
        let whole = sheets.bytes.lock().unwrap().clone();
        shelf.put(two, Ring::Hours, 480_000, &cell(3_600_000));
        for torn in 0..BYTES {
            let mut bytes = sheets.bytes.lock().unwrap().clone();
            let at = cell_at(two, Ring::Hours, 480_000) as usize;
            let before = |byte| whole.get(byte).copied().unwrap_or(0);
            let lost: Vec<u8> = (at + torn..at + BYTES).map(before).collect();
            bytes[at + torn..at + BYTES].copy_from_slice(&lost);
            let torn = Sheets::default();
            *torn.bytes.lock().unwrap() = bytes;
            let mut again = Shelf::open(Box::new(torn));
            assert_eq!(again.get(one, Ring::Hours, 480_000), cell(3_600_000));
            assert!(again.get(two, Ring::Hours, 480_000).up_ms <= 3_600_000);
        }
    }

    #[test]
    fn minutes_of_three_weeks_ago_are_not_taken_for_those_of_now() {
        let mut shelf = Shelf::open(Box::new(Sheets::default()));
        let (place, _) = shelf.place(1).unwrap();
        let old = 5_000_000;
        shelf.put(place, Ring::Minutes, old, &cell(300_000));
        let again = old + 256 * Ring::Minutes.count();
        assert_eq!(shelf.get(place, Ring::Minutes, again), cell(300_000));
        shelf.sweep(0, Ring::Minutes.start(old + 30));
        assert_eq!(shelf.get(place, Ring::Minutes, again), Cell::default());
    }
}
