//! Finds, verifies, caches and writes the blocks of the history file.
//!
//! A block whose write fails stays in memory until it can be written. A damaged block is counted and dropped.
//! The header then records the block's time span as lost, in its `gap` field.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};

use base::Wall;

use crate::block::{self, BLOCK, EMPTY, Entries, GROUP, HEADER, Header, Key, offset};
use crate::{Defect, Resolution, Slowest, TargetHistory};

/// Persistent storage with random access. Bytes that were never written read as zeros.
pub trait Pages: std::fmt::Debug + Send {
    fn read(&mut self, at: u64, into: &mut [u8]) -> Result<(), Broken>;
    fn write(&mut self, at: u64, bytes: &[u8]) -> Result<(), Broken>;
    /// The length in bytes.
    fn size(&self) -> u64;
    /// Makes the writes that the implementation has deferred.
    fn commit(&mut self) {}
}

/// A read or write failed. The implementation of [`Pages`] logs the cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Broken;

/// The most unchanged blocks that are cached, which is enough for a year of 900 targets.
const CACHED_MAX: usize = 4_096;
/// The most changed blocks that are kept in memory while writes fail (32 MiB).
const DIRTY_MAX: usize = 32_768;
/// The number of blocks that one call of [`Pager::verify`] or [`Pager::export`] reads.
const BATCH: usize = 512;

#[derive(Debug)]
pub(crate) struct Pager {
    pages: Box<dyn Pages>,
    /// The position of every block.
    pub(crate) index: BTreeMap<Key, u32>,
    free: BTreeSet<u32>,
    /// Free positions that are not yet marked as free on disk.
    blank: BTreeSet<u32>,
    end: u32,
    cached: BTreeMap<Key, Box<Entries>>,
    dirty: BTreeMap<Key, Box<Entries>>,
    pub(crate) header: Header,
    header_on_disk: Option<Header>,
    verified: Key,
    pub(crate) now: Wall,
    pub(crate) failures: u64,
    pub(crate) damaged: u64,
    /// The number of changes that were lost because both disk and memory were full.
    pub(crate) refused: u64,
    /// The changes must not be deferred, because they include downtime or a gap, or the node is stopping.
    pub(crate) is_urgent: bool,
    defect: Option<Defect>,
}

impl Pager {
    /// Reads the whole file and passes each undamaged block to `visit`.
    pub(crate) fn open(
        pages: Box<dyn Pages>,
        now: Wall,
        defect: Option<Defect>,
        mut visit: impl FnMut(Key, &Entries),
    ) -> Self {
        let size = pages.size();
        let mut pager = Self {
            pages,
            index: BTreeMap::new(),
            free: BTreeSet::new(),
            blank: BTreeSet::new(),
            end: u32::try_from(size.saturating_sub(offset(0)).div_ceil(BLOCK as u64)).unwrap_or(0),
            cached: BTreeMap::new(),
            dirty: BTreeMap::new(),
            header: Header::default(),
            header_on_disk: None,
            verified: Key::Free,
            now,
            failures: 0,
            damaged: 0,
            refused: 0,
            is_urgent: false,
            defect,
        };

        if size > 0 {
            pager.open_header();
        }

        for position in 0..pager.end {
            let Ok(block) = pager.read(position) else {
                // The read error may be temporary, so do not mark the block's position as free.
                pager.damage(None);
                continue;
            };
            match (block::key(&block), block::entries(&block)) {
                (Some(Key::Free), Some(_)) => drop(pager.free.insert(position)),
                (Some(key), Some(entries)) => {
                    visit(key, entries);
                    if let Some(duplicate) = pager.index.insert(key, position) {
                        pager.release(duplicate);
                    }
                }
                (key, _) => {
                    // The block is invalid. Count it as damage only if the header says that it was written. A
                    // block beyond the header's count may be a write that a crash interrupted.
                    if position < pager.header.blocks {
                        pager.damage(key);
                    }
                    pager.release(position);
                }
            }
        }

        pager
    }

    fn open_header(&mut self) {
        self.header_on_disk = self.read_header();
        let Some(header) = self.header_on_disk else {
            self.header.blocks = self.end;
            // The header is unreadable. If the file has blocks, the history survives in them, so count the
            // damage but mark no time as lost (`Key::Free`). If it has no blocks, mark all history as lost.
            return self.damage((self.end > 0).then_some(Key::Free));
        };
        self.header = header;
        if let Some(since) = self.header.unsaved_since.take() {
            self.widen_gap(since, self.now);
        }
        if header.blocks > self.end {
            self.damaged += u64::from(header.blocks - self.end);
            self.header.blocks = self.end;
            self.lose(None);
        }
    }

    fn read_header(&mut self) -> Option<Header> {
        let mut bytes = [0; HEADER];
        self.pages.read(0, &mut bytes).ok()?;
        Header::decode(&bytes)
    }

    fn read(&mut self, position: u32) -> Result<[u8; BLOCK], Broken> {
        let mut block = [0; BLOCK];
        let result = self.pages.read(offset(position), &mut block);
        self.failures += u64::from(result.is_err());
        result.map(|()| block)
    }

    fn damage(&mut self, key: Option<Key>) {
        if !Defect::DamageIsSilent.is_in(self.defect) {
            self.damaged += 1;
            self.lose(key);
        }
    }

    /// Adds a lost block's period to the time span of lost data. Without a key, all past time is added.
    pub(crate) fn lose(&mut self, key: Option<Key>) {
        match key {
            Some(Key::Cells(_, resolution, period)) => {
                let from = resolution.start(period);
                let until = resolution.start(period.saturating_add(1));
                self.widen_gap(
                    from,
                    if from < self.now {
                        until.min(self.now)
                    } else {
                        until
                    },
                );
            }
            Some(Key::Free | Key::Names(..) | Key::Slowest(..)) => {}
            None => self.widen_gap(Wall(0), self.now),
        }
    }

    pub(crate) fn widen_gap(&mut self, from: Wall, until: Wall) {
        let (first, last) = self.header.gap.unwrap_or((from, until));
        self.header.gap = Some((first.min(from), last.max(until)));
    }

    /// Reads a block from disk. A damaged block is rewritten from the cache, or else dropped.
    fn load(&mut self, key: Key) -> Option<Box<Entries>> {
        let block = self.read(*self.index.get(&key)?).ok();
        let block = block
            .as_ref()
            .filter(|block| block::key(block) == Some(key));
        if let Some(entries) = block.and_then(block::entries) {
            return Some(Box::new(*entries));
        }
        if let Some(entries) = self.cached.remove(&key) {
            self.damaged += 1;
            self.dirty.insert(key, entries);
        } else {
            self.damage(Some(key));
            self.remove(key);
        }
        None
    }

    pub(crate) fn get(&mut self, key: Key) -> Option<&Entries> {
        if !self.cached.contains_key(&key) && !self.dirty.contains_key(&key) {
            let entries = self.load(key)?;
            self.cache(key, entries);
        }
        self.dirty
            .get(&key)
            .or_else(|| self.cached.get(&key))
            .map(Box::as_ref)
    }

    fn cache(&mut self, key: Key, entries: Box<Entries>) {
        if self.cached.len() >= CACHED_MAX {
            self.cached.clear();
        }
        self.cached.insert(key, entries);
    }

    /// Returns a block for modification, creating it if necessary; `None` if both disk and memory are full.
    pub(crate) fn edit(&mut self, key: Key) -> Option<&mut Entries> {
        if !self.dirty.contains_key(&key) {
            if self.dirty.len() >= CACHED_MAX && !self.is_failing() {
                self.flush();
            }
            if self.dirty.len() >= DIRTY_MAX && matches!(key, Key::Cells(..)) {
                self.refused += 1;
                self.lose(Some(key));
                return None;
            }
            if self.dirty.len() >= CACHED_MAX && matches!(key, Key::Slowest(..)) {
                // Writes are failing. Leave the remaining memory to the cells.
                return None;
            }
            let entries = self.cached.remove(&key).or_else(|| self.load(key));
            if entries.is_none() {
                self.allocate(key);
            }
            self.dirty
                .insert(key, entries.unwrap_or_else(|| Box::new(EMPTY)));
        }
        self.dirty.get_mut(&key).map(Box::as_mut)
    }

    fn allocate(&mut self, key: Key) {
        let reused = match key {
            // Target names are stored twice, and the other copy already exists. Leave 8 blocks free before
            // this copy, so that the two copies never share a disk page.
            Key::Names(group, copy) if self.index.contains_key(&Key::Names(group, copy ^ 1)) => {
                (self.end..self.end + 8).for_each(|position| self.release(position));
                self.end += 8;
                None
            }
            _ => self.free.pop_first(),
        };
        let position = reused.unwrap_or(self.end);
        self.end = self.end.max(position + 1);
        self.blank.remove(&position);
        self.index.insert(key, position);
    }

    pub(crate) fn remove(&mut self, key: Key) {
        self.cached.remove(&key);
        self.dirty.remove(&key);
        if let Some(position) = self.index.remove(&key) {
            self.release(position);
        }
    }

    fn release(&mut self, position: u32) {
        self.free.insert(position);
        self.blank.insert(position);
    }

    pub(crate) const fn is_failing(&self) -> bool {
        self.header.unsaved_since.is_some()
    }

    /// How many blocks, the header included, are waiting to be written.
    pub(crate) fn unwritten(&self) -> usize {
        self.dirty.len() + self.blank.len() + usize::from(self.header_on_disk != Some(self.header))
    }

    /// Writes all changes. Continues after a failed write, because a full disk still accepts overwrites.
    pub(crate) fn flush(&mut self) {
        let failures = self.failures;
        for (key, entries) in std::mem::take(&mut self.dirty) {
            if self.write(offset(self.index[&key]), &block::encode(key, &entries)) {
                self.cache(key, entries);
            } else if !Defect::FailedWriteIsDropped.is_in(self.defect) {
                self.dirty.insert(key, entries);
            }
        }
        for position in std::mem::take(&mut self.blank) {
            if !self.write(offset(position), &block::encode(Key::Free, &EMPTY)) {
                self.blank.insert(position);
            }
        }
        if self.failures == failures {
            (self.header.blocks, self.header.unsaved_since) = (self.end, None);
        } else {
            self.header.unsaved_since.get_or_insert(self.now);
        }
        if self.header_on_disk != Some(self.header) && self.write(0, &self.header.encode()) {
            self.header_on_disk = Some(self.header);
        }
    }

    pub(crate) fn commit_if_urgent(&mut self) {
        if std::mem::take(&mut self.is_urgent) {
            self.pages.commit();
        }
    }

    fn write(&mut self, at: u64, bytes: &[u8]) -> bool {
        let is_written = self.pages.write(at, bytes).is_ok();
        self.failures += u64::from(!is_written);
        is_written
    }

    /// Checks the header and the next batch of blocks, to find damage while peers can still repair it.
    pub(crate) fn verify(&mut self) {
        if self.header_on_disk.is_some() && self.read_header() != self.header_on_disk {
            self.damaged += 1;
            self.header_on_disk = None;
        }
        let keys = self.keys_after(self.verified);
        self.verified = keys.get(BATCH - 1).copied().unwrap_or(Key::Free);
        for key in keys {
            if !self.dirty.contains_key(&key) {
                self.load(key);
            }
        }
    }

    fn keys_after(&self, key: Key) -> Vec<Key> {
        self.index
            .range((Excluded(key), Unbounded))
            .take(BATCH)
            .map(|(key, _)| *key)
            .collect()
    }

    /// Returns the next piece of the exported file as (offset, bytes), including blocks not yet on disk.
    pub(crate) fn export(&mut self, export: &mut Export) -> Option<(u64, Vec<u8>)> {
        let keys = self.keys_after(export.after?);
        export.after = keys.last().copied();
        if keys.is_empty() {
            let header = Header {
                blocks: export.blocks,
                gap: self.header.gap,
                ..Header::default()
            };
            return Some((0, header.encode().to_vec()));
        }

        let at = offset(export.blocks);
        let mut bytes = Vec::new();
        for key in keys {
            if let Key::Names(group, _) | Key::Cells(group, ..) | Key::Slowest(group, _) = key {
                export.groups = export.groups.max(group.saturating_add(1));
            }
            // The file stores target names twice. Export only the first copy. Opening the export recreates
            // the second copy on a different disk page.
            if let Some(entries) = self.get(key).filter(|_| !matches!(key, Key::Names(_, 1))) {
                bytes.extend(block::encode(key, entries));
                export.blocks += 1;
            }
        }

        Some((at, bytes))
    }
}

/// The progress of an export of the history file.
#[derive(Clone, Copy, Debug)]
pub struct Export {
    after: Option<Key>,
    blocks: u32,
    groups: u32,
}

impl Export {
    /// The state before anything is copied.
    pub const START: Self = Self {
        after: Some(Key::Free),
        blocks: 0,
        groups: 0,
    };

    /// How many targets share a block. Pass this many per call to [`Self::append`] to fill the blocks.
    pub const TARGETS: usize = GROUP;

    /// Adds targets to a finished export. Returns a file offset and the bytes to write there. The added
    /// history replaces any that the export already holds for the same names.
    pub fn append(
        &mut self,
        targets: impl Iterator<Item = (u64, TargetHistory)>,
    ) -> (u64, Vec<u8>) {
        let first = self.groups;
        let mut blocks = BTreeMap::new();
        for (index, (name, periods)) in targets.enumerate() {
            let group = first.saturating_add((index / GROUP) as u32);
            self.groups = group.saturating_add(1);
            let place = index % GROUP;

            let names = blocks.entry(Key::Names(group, 0)).or_insert(EMPTY);
            names[place] = block::entry_of(name);

            for ((resolution, period), cell) in periods {
                let cells = blocks
                    .entry(Key::Cells(group, resolution, period))
                    .or_insert(EMPTY);
                cells[place] = cell.pack(resolution);

                if resolution == Resolution::Hours && cell.slowest != Slowest::NONE {
                    let checks = blocks.entry(Key::slowest(group, period)).or_insert(EMPTY);
                    cell.slowest.write(&mut checks[place], period);
                }
            }
        }
        let at = offset(self.blocks);
        self.blocks += blocks.len() as u32;
        let bytes = blocks
            .iter()
            .flat_map(|(key, entries)| block::encode(*key, entries));
        (at, bytes.collect())
    }
}
