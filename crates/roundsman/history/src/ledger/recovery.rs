//! Finds out after a crash how long the logs ran beyond their last chunks.
//!
//! A chunk every second would wear out the disk. The history file is rewritten in place instead, and keeps a time
//! and a [`Marker`] for this node's log, and for the logs of some peers, whose disks may be lost in the same crash.

use base::{Wall, hash64};

use super::{Ledger, Mark, Month, Record};
use crate::Resolution;

/// Identifies a log and its length.
pub(crate) type Marker = [u8; 5];

/// What a process without a ledger leaves in place of a marker.
const NO_MARKER: Marker = [0; 5];

/// What the history file says about earlier processes.
#[derive(Debug)]
pub(crate) struct Buckets {
    /// When the previous process last ran, and the marker of its log.
    pub(crate) stopped: Wall,
    pub(crate) marker: Marker,
    /// That process did not say when it last ran, so `stopped` is only the end of its last period.
    pub(crate) is_stop_estimated: bool,
    /// The file has later times than the clock, so `stopped` and `marker` may be missing.
    pub(crate) is_ahead: bool,
    /// The ends of the oldest period, and of the newest one that has begun.
    pub(crate) oldest: Option<Wall>,
    pub(crate) newest: Option<Wall>,
}

/// The number of peers whose marks a node keeps on disk.
pub(crate) const PEERS_KEPT: usize = 3;

impl Ledger {
    /// Writes the pending changes, and returns the marker of this node's log.
    pub(crate) fn marker(&mut self) -> Marker {
        self.write_changes(false);
        marker_of(self.log.mark(self.wall))
    }

    /// How long the logs that follow this node's in a ring have run.
    pub(crate) fn peer_markers(&self) -> impl Iterator<Item = (Wall, Marker)> {
        let marks = &self.gossip.marks;
        let own = self.log.id;
        let next = marks.range(own..).chain(marks.range(..own));
        next.take(PEERS_KEPT)
            .map(|(_, (mark, _))| (mark.until, marker_of(*mark)))
    }

    /// Completes the log of the previous process, and notes the times that only the buckets know.
    pub(crate) fn recover(&mut self, buckets: &Buckets) {
        let stopped = buckets.stopped;
        let is_lost = self.archive.spans().next().is_none();
        // A process with a ledger leaves a marker, even if a full disk or a wrong clock hides its log.
        let is_older = buckets.marker == NO_MARKER && !buckets.is_ahead;

        // A first process that ran only briefly leaves no marker either. Its log ends before the estimated
        // stop, by up to one period, or a little more after a crash.
        let period = Resolution::Minutes.period_ms();
        let slack = if buckets.is_stop_estimated {
            2 * period
        } else {
            0
        };
        if !self.complete(stopped, buckets.marker) && (is_older || is_lost) {
            self.note_older(stopped, slack);
        }

        // A process may have recorded periods, but not when it last ran.
        if let Some(newest) = buckets.newest.filter(|at| at.0 > stopped.0 + 2 * period) {
            self.note_older(newest, 2 * period);
        }

        // A backup without a ledger may have been restored beside a newer ledger.
        let first_log = self.archive.spans().map(|(from, _)| from).min();
        let first_log = first_log.filter(|_| self.first_month().is_none());
        if let Some((first_log, oldest)) = first_log.zip(buckets.oldest)
            && oldest.0 + 2 * period < first_log.0
            && self
                .archive
                .index(Month::UNDATED)
                .is_none_or(|it| it.older.is_empty())
        {
            self.note_older(first_log, 0);
        }

        self.note_expired(buckets);
        self.end_open_spans();
    }

    /// Ends the times in which a peer kept no ledger. Every member keeps one now.
    fn end_open_spans(&mut self) {
        let index = self.archive.index(Month::UNDATED);
        let spans = index.into_iter().flat_map(|it| &it.older);
        let open = spans.filter(|(_, until)| until.is_none());
        let ends = Vec::from_iter(open.map(|(at, _)| Record::Older(*at, Some(self.wall))));
        if !ends.is_empty() {
            self.append(Month::UNDATED, ends);
        }
    }

    /// Notes the months that only the buckets have, although a conversion has finished. A short retention
    /// may have deleted them from the ledger.
    fn note_expired(&mut self, buckets: &Buckets) {
        let from = self.stored_from();
        if let Some(index) = self.archive.index(Month::UNDATED)
            && !index.converted.is_empty()
            && !index.older.contains_key(&from)
            && buckets.oldest.is_some_and(|oldest| oldest <= from)
            && !buckets.is_ahead
        {
            self.note_older(from, 0);
        }
    }

    /// Records that only the buckets have the time until `until`, unless a log ran then, or up to `slack` milliseconds earlier.
    fn note_older(&mut self, until: Wall, slack: i64) {
        if self.unrecorded_since(until).0 + slack < until.0 {
            self.append(Month::UNDATED, [Record::Older(until, Some(until))]);
        }
    }

    /// Records that a log still ran at `until`, and returns whether the log is known.
    pub(crate) fn complete(&mut self, until: Wall, marker: Marker) -> bool {
        let month = Month::of(until);
        let logs = self
            .archive
            .index(month)
            .into_iter()
            .flat_map(|it| &it.logs);
        // Further chunks may have reached the disk after the marker.
        let mut marks = logs.flat_map(|(&log, segment)| {
            (1..=segment.end()).map(move |chunks| Mark {
                log,
                month,
                chunks,
                until,
            })
        });
        let found = marks.find(|mark| marker_of(*mark) == marker);
        drop(marks);
        if let Some(mark) = found.filter(|it| !self.archive.covers(it)) {
            self.append(month, [Record::Mark(mark)]);
        }
        found.is_some()
    }
}

fn marker_of(mark: Mark) -> Marker {
    let numbers = [mark.log, mark.month.0.into(), mark.chunks.into()];
    let hash = hash64(numbers.map(u64::to_le_bytes).as_flattened()).to_le_bytes();
    // This differs from `NO_MARKER`.
    [hash[0] | 1, hash[1], hash[2], hash[3], hash[4]]
}
