//! Finds out after a crash how long the logs ran beyond their last chunks.
//!
//! A chunk every second would wear out the disk. The history file is rewritten in place instead, and keeps a time
//! and a [`Marker`] for this node's log, and for the logs of some peers, whose disks may be lost in the same crash.

use base::{Wall, hash64};

use super::{Ledger, Mark, Month, Record};

/// Identifies a log and its length.
pub(in crate::history) type Marker = [u8; 5];

/// The number of peers whose marks a node keeps on disk.
pub(in crate::history) const PEERS_KEPT: usize = 3;

impl Ledger {
    /// Writes the pending changes, and returns the marker of this node's log.
    pub(in crate::history) fn marker(&mut self) -> Marker {
        self.write_changes(false);
        marker_of(self.log.mark(self.wall))
    }

    /// How long the logs that follow this node's in a ring have run.
    pub(in crate::history) fn peer_markers(&self) -> impl Iterator<Item = (Wall, Marker)> {
        let marks = &self.gossip.marks;
        let own = self.log.id;
        let next = marks.range(own..).chain(marks.range(..own));
        next.take(PEERS_KEPT)
            .map(|(_, (mark, _))| (mark.until, marker_of(*mark)))
    }

    /// Completes the log of the previous process, which last ran at `stopped`.
    pub(in crate::history) fn recover(&mut self, stopped: Wall, marker: Marker) {
        // Without that log, an older release has written the history, or the ledger has been lost.
        if !self.complete(stopped, marker) && self.unrecorded_since(stopped) < stopped {
            self.append(Month::UNDATED, [Record::Older(stopped, Some(stopped))]);
        }
    }

    /// Records that a log still ran at `until`, and returns whether the log is known.
    pub(in crate::history) fn complete(&mut self, until: Wall, marker: Marker) -> bool {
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
    // An older release leaves zeros.
    [hash[0] | 1, hash[1], hash[2], hash[3], hash[4]]
}
