//! Stores the chunks of all logs in one append-only file per month, and keeps an index of them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;

use base::Wall;

use super::chunk::{BYTES_MAX, Chunk};
use super::roster::Rosters;
use super::{Mark, Month, Record};
use crate::{Broken, Pages};

/// The most bytes of one month. Further chunks are refused, and the rest of the month is unobserved.
const MONTH_MAX: u64 = 1 << 30;
/// The most bytes of one month that wait in memory while writes fail.
const UNWRITTEN_MAX: usize = 32 << 20;
/// How much of a file is read at once.
const WINDOW: usize = 1 << 20;
/// The index has the offset of at least one chunk of a log in this many bytes.
const RUN_BYTES: u64 = 256 << 10;

/// The ledger's files.
pub trait Folder: Debug + Send {
    fn months(&self) -> Vec<Month>;
    /// Opens a month's file. The first write creates it.
    fn open(&self, month: Month) -> Box<dyn Pages>;
    fn remove(&self, month: Month);
}

/// The chunks of each log that a node has in one month, as ranges of their numbers.
pub(super) type Inventory = BTreeMap<u64, Vec<(u32, u32)>>;

/// The chunks of one log in one month.
#[derive(Debug, Default)]
pub(super) struct Segment {
    /// Chunks that follow each other in the file: the first number, the number after the last, and the offset.
    runs: BTreeMap<u32, (u32, u64)>,
    /// The first and the last time at which the log is known to have run.
    pub(super) span: Option<(Wall, Wall)>,
    /// The latest [`Record::Checksum`].
    pub(super) checksum: Option<(Wall, u64)>,
}

impl Segment {
    fn contains(&self, number: u32) -> bool {
        let run = self.runs.range(..=number).next_back();
        run.is_some_and(|(_, (end, _))| number < *end)
    }

    fn insert(&mut self, number: u32, offset: u64) {
        match self.runs.range_mut(..number).next_back() {
            Some((_, (end, start))) if *end == number && offset - *start < RUN_BYTES => *end += 1,
            _ => drop(self.runs.insert(number, (number + 1, offset))),
        }
    }

    fn ran_at(&mut self, at: Wall) {
        let (from, until) = self.span.unwrap_or((at, at));
        self.span = Some((from.min(at), until.max(at)));
    }

    /// The number after the last chunk.
    pub(super) fn end(&self) -> u32 {
        self.runs.values().next_back().map_or(0, |(end, _)| *end)
    }

    fn ranges(&self) -> Vec<(u32, u32)> {
        let mut ranges: Vec<(u32, u32)> = Vec::new();
        for (&first, &(end, _)) in &self.runs {
            match ranges.last_mut() {
                Some(last) if last.1 == first => last.1 = end,
                _ => ranges.push((first, end)),
            }
        }
        ranges
    }
}

/// What a month's file holds.
#[derive(Debug, Default)]
pub(super) struct Index {
    pub(super) logs: BTreeMap<u64, Segment>,
    /// The sum of the chunks' checksums, which does not depend on their order.
    pub(super) digest: u64,
    /// The earliest known end of each [`Record::Older`].
    pub(super) older: BTreeMap<Wall, Option<Wall>>,
    pub(super) converted: BTreeSet<Wall>,
    pub(super) zones_converted: BTreeSet<Wall>,
    /// The records that [`Archive::rosters`] has yet to take.
    for_rosters: Vec<Record>,
}

impl Index {
    fn contains(&self, chunk: &Chunk<'_>) -> bool {
        let segment = self.logs.get(&chunk.head.log);
        segment.is_some_and(|it| it.contains(chunk.head.number))
    }

    fn insert(&mut self, offset: u64, chunk: &Chunk<'_>) {
        if self.contains(chunk) {
            return;
        }
        self.digest = self.digest.wrapping_add(chunk.checksum.into());
        let segment = self.logs.entry(chunk.head.log).or_default();
        segment.insert(chunk.head.number, offset);
        if chunk.head.is_complete {
            segment.ran_at(chunk.head.at);
        }

        for record in chunk.records().separate() {
            match record {
                Record::ZonesConverted(at) => drop(self.zones_converted.insert(at)),
                other => self.for_rosters.push(other),
            }
        }

        for record in chunk.records().indexed() {
            match record {
                Record::Mark(mark) => self.logs.entry(mark.log).or_default().ran_at(mark.until),
                Record::Checksum(at, sum) => {
                    let segment = self.logs.entry(chunk.head.log).or_default();
                    segment.checksum = segment.checksum.max(Some((at, sum)));
                }
                Record::Older(at, until) => {
                    let end = self.older.entry(at).or_default();
                    *end = end.iter().copied().chain(until).min();
                }
                Record::Converted(at) => drop(self.converted.insert(at)),
                _ => {}
            }
        }
    }

    pub(super) fn inventory(&self) -> Inventory {
        let logs = self.logs.iter();
        logs.map(|(log, it)| (*log, it.ranges())).collect()
    }
}

#[derive(Debug)]
struct File {
    pages: Box<dyn Pages>,
    written: u64,
    /// The end of the file, which the disk has not accepted yet.
    unwritten: Vec<u8>,
    index: Index,
}

impl File {
    fn open(pages: Box<dyn Pages>) -> Self {
        let written = pages.size();
        let mut index = Index::default();
        let mut file = Self {
            pages,
            written,
            unwritten: Vec::new(),
            index: Index::default(),
        };
        file.scan(0, |offset, chunk| {
            index.insert(offset, chunk);
            true
        });
        Self { index, ..file }
    }

    const fn len(&self) -> u64 {
        self.written + self.unwritten.len() as u64
    }

    /// Reads at most [`WINDOW`] bytes.
    fn read(&mut self, at: u64) -> Result<Vec<u8>, Broken> {
        let mut bytes = vec![0; self.written.saturating_sub(at).min(WINDOW as u64) as usize];
        self.pages.read(at, &mut bytes)?;
        let rest = self.unwritten.iter();
        let rest = rest.skip(at.saturating_sub(self.written) as usize);
        bytes.extend(rest.take(WINDOW - bytes.len()));
        Ok(bytes)
    }

    /// Visits the intact chunks from an offset on, for as long as `visit` returns true.
    fn scan(&mut self, mut at: u64, mut visit: impl FnMut(u64, &Chunk<'_>) -> bool) {
        while at < self.len() {
            let is_last = self.len() - at <= WINDOW as u64;
            // A chunk that begins later may be cut off, so it belongs to the next window.
            let mut next = if is_last { WINDOW } else { WINDOW - BYTES_MAX };
            for (offset, chunk) in Chunk::all(&self.read(at).unwrap_or_default()) {
                if !visit(at + offset as u64, &chunk) {
                    return;
                }
                next = next.max(offset + chunk.bytes.len());
            }
            at += next as u64;
        }
    }

    fn flush(&mut self) {
        if !self.unwritten.is_empty() && self.pages.write(self.written, &self.unwritten).is_ok() {
            self.written += std::mem::take(&mut self.unwritten).len() as u64;
        }
    }
}

/// The chunks that one node has.
#[derive(Debug)]
pub struct Archive {
    folder: Box<dyn Folder>,
    files: BTreeMap<Month, File>,
    rosters: Arc<Rosters>,
    pub(super) failures: u64,
}

impl Archive {
    /// Reads and verifies all files.
    #[must_use]
    pub fn open(folder: Box<dyn Folder>) -> Self {
        let months = folder.months().into_iter();
        let files = months.map(|month| (month, File::open(folder.open(month))));
        Self {
            files: files.collect(),
            rosters: Arc::default(),
            failures: 0,
            folder,
        }
    }

    /// Adds the chunks in `bytes` that are new, and returns their number. [`Self::flush`] writes them.
    pub fn merge(&mut self, bytes: &[u8]) -> usize {
        let mut added = 0;
        for (_, chunk) in Chunk::all(bytes) {
            let month = chunk.head.month;
            let file = self.files.entry(month);
            let file = file.or_insert_with(|| File::open(self.folder.open(month)));
            if file.unwritten.len() >= WINDOW {
                file.flush();
            }
            let has_room = file.len() < MONTH_MAX && file.unwritten.len() < UNWRITTEN_MAX;
            if has_room && !file.index.contains(&chunk) {
                file.index.insert(file.len(), &chunk);
                file.unwritten.extend(chunk.bytes);
                added += 1;
            }
        }
        added
    }

    /// Writes the new chunks, and returns whether all of them are written.
    pub fn flush(&mut self) -> bool {
        self.files.values_mut().for_each(File::flush);
        self.failures += u64::from(!self.is_written());
        self.is_written()
    }

    pub(super) fn is_written(&self) -> bool {
        self.files.values().all(|it| it.unwritten.is_empty())
    }

    pub fn months(&self) -> impl DoubleEndedIterator<Item = Month> {
        self.files.keys().copied()
    }

    /// Returns whole chunks of a month from an offset on, and the offset of the next ones. It returns no chunks
    /// at the end of the file.
    pub fn read(&mut self, month: Month, mut at: u64) -> (Vec<u8>, u64) {
        let mut bytes = Vec::new();
        if let Some(file) = self.files.get_mut(&month) {
            file.scan(at, |offset, chunk| {
                bytes.extend(chunk.bytes);
                at = offset + chunk.bytes.len() as u64;
                bytes.len() < WINDOW - 2 * BYTES_MAX
            });
        }
        (bytes, at)
    }

    /// The offset at which the next chunks of a month will begin.
    #[must_use]
    pub fn end_of(&self, month: Month) -> u64 {
        self.files.get(&month).map_or(0, File::len)
    }

    pub fn rosters(&mut self) -> &Arc<Rosters> {
        for (month, file) in &mut self.files {
            for record in std::mem::take(&mut file.index.for_rosters) {
                Arc::make_mut(&mut self.rosters).add(*month, &record);
            }
        }
        &self.rosters
    }

    /// The months in which a chunk is missing between others, because it was damaged or never written.
    pub fn damaged(&self) -> impl Iterator<Item = Month> {
        let has_hole = |it: &Segment| it.ranges().iter().any(|(first, _)| *first > 0);
        let files = self.files.iter();
        let damaged = files.filter(move |(_, it)| it.index.logs.values().any(has_hole));
        damaged.map(|(month, _)| *month)
    }

    pub(super) fn index(&self, month: Month) -> Option<&Index> {
        self.files.get(&month).map(|it| &it.index)
    }

    pub(super) fn segment(&self, month: Month, log: u64) -> Option<&Segment> {
        self.index(month)?.logs.get(&log)
    }

    /// Whether the stored chunks already show what a mark says.
    pub(super) fn covers(&self, mark: &Mark) -> bool {
        let span = self.segment(mark.month, mark.log).and_then(|it| it.span);
        span.is_some_and(|(_, until)| until >= mark.until)
    }

    /// The times in which each log ran.
    pub(super) fn spans(&self) -> impl Iterator<Item = (Wall, Wall)> {
        let segments = self.files.values().flat_map(|it| it.index.logs.values());
        segments.filter_map(|it| it.span)
    }

    /// Returns about `limit` bytes of the chunks that are not in `theirs`, and whether there may be more.
    pub(super) fn lacking(
        &mut self,
        month: Month,
        theirs: &Inventory,
        limit: usize,
    ) -> (Vec<u8>, bool) {
        let has = |log: u64, first: u32, end: u32| {
            let mut ranges = theirs.get(&log).into_iter().flatten();
            ranges.any(|it| it.0 <= first && end <= it.1)
        };

        let mut bytes = Vec::new();
        let Some(file) = self.files.get_mut(&month) else {
            return (bytes, false);
        };
        let offsets = file.index.logs.iter().flat_map(|(log, segment)| {
            let runs = segment.runs.iter();
            let runs = runs.filter(|(first, (end, _))| !has(*log, **first, *end));
            runs.map(|(_, (_, offset))| *offset)
        });

        if let Some(first) = offsets.min() {
            file.scan(first, |_, chunk| {
                if !has(chunk.head.log, chunk.head.number, chunk.head.number + 1) {
                    bytes.extend(chunk.bytes);
                }
                bytes.len() < limit
            });
        }

        let has_more = bytes.len() >= limit;
        (bytes, has_more)
    }

    /// Reads a month's file again, so that peers replace what has been damaged or deleted since.
    pub(super) fn verify(&mut self, month: Month) {
        let file = self.files.get_mut(&month);
        if let Some(file) = file.filter(|it| it.unwritten.is_empty()) {
            *file = File::open(self.folder.open(month));
        }
    }

    pub(super) fn expire(&mut self, first: Month) {
        let is_old = |month: &Month, _: &mut File| *month != Month::UNDATED;
        for (month, _) in self.files.extract_if(..first, is_old) {
            self.folder.remove(month);
            Arc::make_mut(&mut self.rosters).expire(first);
        }
    }
}
