//! Keeps the parts of the ledger that pages and the API have recently read, so that each read decodes only new chunks.
//!
//! A month's excerpt has the targets that were requested so far. Another target needs another pass over the file.
//! A reader that keeps requesting new ones, as when it pages through all targets, gets an excerpt of all.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Mutex, PoisonError};

use base::{Duration, Time};
use history::ledger::{Excerpt, Month, Status, Texts, Timelines};

/// An excerpt is dropped this long after its pass. That frees the targets that are no longer requested.
const LIFETIME: Duration = Duration::from_mins(10);
/// After this many passes over a month, the next one keeps all targets.
const PASSES_MAX: u32 = 4;
/// The most records of all excerpts. They take about 240 MB.
const RECORDS_MAX: usize = 6_000_000;

#[derive(Debug)]
struct Kept {
    excerpt: Excerpt,
    /// The offset of the first chunk that it lacks.
    end: u64,
    passes: u32,
    expires: Time,
}

#[derive(Debug, Default)]
pub(super) struct Excerpts(Mutex<BTreeMap<Month, Kept>>);

impl Excerpts {
    /// Adds a month to `timelines`. `read` returns the chunks from an offset on, and the next offset.
    pub(super) fn add_to(
        &self,
        timelines: &mut Timelines,
        month: Month,
        status: &Status,
        now: Time,
        read: impl Fn(Month, u64) -> io::Result<(Vec<u8>, u64)>,
    ) -> io::Result<()> {
        let none = BTreeSet::new();
        let wanted = timelines.selected().unwrap_or(&none);
        let end = status.ends.get(&month).copied().unwrap_or_default();

        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let earlier = all.remove(&month);
        let room = RECORDS_MAX.saturating_sub(all.values().map(|it| it.excerpt.held()).sum());
        let mut kept = match earlier {
            Some(kept) if kept.has(wanted) => kept,
            earlier => Kept::next_pass(month, earlier, wanted, room, now),
        };

        let mut result = Ok(());
        kept.excerpt.add(std::iter::from_fn(|| {
            let piece = (kept.end < end).then(|| read(month, kept.end))?;
            let (bytes, next) = piece.map_err(|error| result = Err(error)).ok()?;
            kept.end = next;
            (!bytes.is_empty()).then_some(bytes)
        }));
        if result.is_ok() {
            timelines.add_excerpt(&kept.excerpt, &status.marks);
        }

        if kept.excerpt.held() <= room {
            all.insert(month, kept);
        }
        result
    }

    /// Never waits, because the history's thread calls it, and a reader may be waiting for that thread.
    pub(super) fn expire(&self, now: Time) {
        if let Ok(mut all) = self.0.try_lock() {
            all.retain(|_, kept| now < kept.expires);
        }
    }
}

impl Kept {
    fn has(&self, wanted: &BTreeSet<u64>) -> bool {
        self.excerpt
            .selected()
            .is_none_or(|own| wanted.is_subset(own))
    }

    /// An empty excerpt for the targets of `earlier` and those that are `wanted`, or for all if they fit in `room`.
    fn next_pass(
        month: Month,
        earlier: Option<Self>,
        wanted: &BTreeSet<u64>,
        room: usize,
        now: Time,
    ) -> Self {
        let passes = earlier.as_ref().map_or(0, |it| it.passes);
        let earlier = earlier.map(|it| it.excerpt);
        let keeps_all =
            passes >= PASSES_MAX && earlier.as_ref().is_some_and(|it| it.offered() <= room);
        let known = earlier.iter().flat_map(Excerpt::selected).flatten();
        let selected = (!keeps_all).then(|| known.chain(wanted).copied().collect());
        Self {
            excerpt: Excerpt::new(month, Texts::Skipped, selected),
            end: 0,
            passes: passes + 1,
            expires: now + LIFETIME,
        }
    }
}
