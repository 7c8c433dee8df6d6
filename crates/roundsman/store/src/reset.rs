//! Completes a sync: adopts the sender's version vector and, in a *reset* (full resync), its deletions.
//!
//! A node needs a reset if it missed writes whose tombstones or causal contexts the sender has
//! garbage-collected. The sender's entries then no longer show what they replaced, so the sender lists the
//! dots of all its entries. The receiver drops each entry that the sender has seen but does not list. It also
//! drops copies of such an entry, which a partitioned node may have made. This module does not know how a
//! sync is sent.
//!
//! A reset can affect millions of entries, so it is applied in slices. Peers and the disk still see a single
//! step, because the store ignores messages and holds its writes until the last slice.

use std::collections::{BTreeMap, VecDeque};

use base::{Duration, NodeId, Origin};

use crate::batch::DotRange;
use crate::claims::Claims;
use crate::exchange::{Entries, Parts};
use crate::message::{Live, Marker, Sent};
use crate::table::EntryId;
use crate::{Dot, Record, Seen, Slot, Store, record};

/// The maximum number of entries that one slice of a full resync merges, drops or reports as changed.
pub(crate) const SLICE: usize = 4_096;
/// The maximum number of local entries that one slice looks up in the sender's list of current entries.
const COMPARED_MAX: u32 = 1 << 16;
/// The pause between two slices.
pub(crate) const PAUSE: Duration = Duration::from_millis(1);

/// A full resync that has been received completely, and is being applied in slices.
#[derive(Clone, Debug)]
pub(crate) struct Reset {
    from: NodeId,
    marker: Marker,
    parts: Parts,
    /// The entries that have not been merged yet.
    unmerged: VecDeque<(Origin, Vec<Sent>)>,
    sender: SenderDots,
    /// The position in the local table up to which entries have been compared with the sender's.
    compared_up_to: u32,
    /// The disk records that earlier slices produced. The last slice writes them all in one transaction.
    records: Vec<Record>,
}

/// Whether a step of a reset has work left for another slice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    Finished,
    Unfinished,
}

/// The dots that the sender of a full resync has seen, and the dots of the entries that it currently holds.
#[derive(Clone, Debug)]
struct SenderDots {
    seen: BTreeMap<Slot, Seen>,
    entries: BTreeMap<Slot, Vec<u64>>,
    /// For the sender's entries that are copies (moved from another origin), the dots of the
    /// original writes.
    originals: BTreeMap<Slot, Vec<u64>>,
}

impl SenderDots {
    fn has_seen(&self, dot: Dot) -> bool {
        self.seen
            .get(&dot.slot)
            .is_some_and(|seen| seen.has(dot.seq))
    }

    /// Whether the sender knows that the entry `dot` is superseded: it has seen the entry but no longer holds
    /// it. For an entry that was moved from another origin, the same test also applies to its `original`.
    fn has_superseded(&self, dot: Dot, original: Option<Dot>) -> bool {
        if is_listed(&self.entries, dot) {
            return false;
        }
        self.has_seen(dot)
            || original.is_some_and(|original| self.has_superseded_original(original))
    }

    /// Whether the sender has seen the write `original`, but holds neither it nor a copy of it.
    fn has_superseded_original(&self, original: Dot) -> bool {
        self.has_seen(original)
            && !is_listed(&self.originals, original)
            && !is_listed(&self.entries, original)
    }
}

/// Whether a dot is in `lists`, which has the sorted sequence numbers of each origin.
fn is_listed(lists: &BTreeMap<Slot, Vec<u64>>, dot: Dot) -> bool {
    lists
        .get(&dot.slot)
        .is_some_and(|seqs| seqs.binary_search(&dot.seq).is_ok())
}

impl Store {
    /// Whether a large full resync is in progress. It lasts until all its slices are applied, on disk, and
    /// reported as [`Output::Changed`](crate::Output). During that time, local writes do not reach the disk.
    #[must_use]
    pub const fn is_resetting(&self) -> bool {
        self.reset_flush.is_some()
    }

    /// Applies the remaining slices of a reset, so that local writes reach the disk before a shutdown.
    pub fn finish_reset(&mut self) {
        while let Some(reset) = self.reset.take() {
            self.continue_reset(reset);
        }
    }

    /// Starts to apply a full resync from the peer `from`. If it fits in one slice, it is complete
    /// when this function returns.
    ///
    /// `entries` are those that this node lacked. `live` lists the dots of all the peer's entries
    /// and, for those that are copies, of the original writes. `parts` says whether the sync took
    /// several messages, in which case its entries are not pushed on to other peers.
    pub(crate) fn start_reset(
        &mut self,
        from: NodeId,
        entries: Entries,
        marker: Marker,
        live: Live,
        parts: Parts,
    ) {
        let sender = SenderDots {
            seen: self.peer_vector_of(&marker.vector).seen,
            entries: self.lists_by_slot(live.entries),
            originals: self.lists_by_slot(live.originals),
        };

        // Each received or dropped entry takes one disk record. The number of drops is a guess.
        let entry_count: usize = entries.iter().map(|(_, group)| group.len()).sum();
        let expected_drops = entry_count.min(SLICE);
        let records = Vec::with_capacity(entry_count + expected_drops);

        self.continue_reset(Box::new(Reset {
            from,
            marker,
            parts,
            unmerged: entries.into(),
            sender,
            compared_up_to: 0,
            records,
        }));
    }

    /// Applies the next slice of a reset. Superseded entries are dropped only after all received
    /// entries have been merged.
    pub(crate) fn continue_reset(&mut self, mut reset: Box<Reset>) {
        let mut progress = self.merge_slice(&mut reset);
        if progress == Progress::Finished {
            progress = self.drop_slice(&mut reset);
        }

        match progress {
            Progress::Finished => self.commit_reset(*reset),
            Progress::Unfinished => self.pause_reset(reset),
        }
    }

    /// Adopts the sender's version vector, and writes all slices to the disk in one transaction.
    fn commit_reset(&mut self, reset: Reset) {
        self.counters.resets += 1;
        let had_several_slices = self.reset_flush == Some(self.next_flush());
        self.batch.is_bulk |= had_several_slices;
        self.complete_exchange(reset.from, reset.marker);
        self.submit_batch_with(reset.records);
    }

    /// Keeps the disk records of this slice for the final transaction, and schedules the next slice.
    fn pause_reset(&mut self, mut reset: Box<Reset>) {
        reset.records.extend(self.batch.take_records());
        self.trim_batch(&reset.sender);

        // The next transaction will hold all slices. `is_resetting` is true until it is on disk and
        // its changed keys have been reported.
        self.reset_flush = Some(self.next_flush());
        self.reset = Some(reset);
        self.next_slice_at = self.now + PAUSE;
    }

    /// Removes from the batch what the end of the reset does not need. Otherwise the batch would
    /// grow with each slice.
    fn trim_batch(&mut self, sender: &SenderDots) {
        // The last slice adds all dots that the sender has seen. Merging adds one dot at a time, so
        // it is enough to look at single dots.
        let is_added_by_last_slice = |&DotRange { slot, first, last }: &DotRange| {
            let is_single_dot = first == last;
            is_single_dot && sender.has_seen(Dot { slot, seq: first })
        };
        self.batch
            .new_dots
            .retain(|range| !is_added_by_last_slice(range));

        // The new entries of a large sync are never pushed. Keep one of them anyway, because a
        // non-empty list makes this node prompt its peers to sync.
        self.batch.new_entries.truncate(1);
    }

    /// Merges about [`SLICE`] of the received entries.
    fn merge_slice(&mut self, reset: &mut Reset) -> Progress {
        let mut slice = Vec::new();
        let mut count = 0;
        while count < SLICE
            && let Some((origin, group)) = reset.unmerged.pop_front()
        {
            count += group.len();
            slice.push((origin, group));
        }

        self.merge_part(reset.from, &slice, reset.parts);
        if reset.unmerged.is_empty() {
            Progress::Finished
        } else {
            Progress::Unfinished
        }
    }

    /// Compares the next stretch of the local table with the sender's entries, and drops up to
    /// [`SLICE`] entries that the sender knows to be superseded.
    fn drop_slice(&mut self, reset: &mut Reset) -> Progress {
        let start = reset.compared_up_to;
        let end = start.saturating_add(COMPARED_MAX).min(self.table.end());
        let is_superseded = |&entry_id: &EntryId| {
            let dot = self.table.dot(entry_id);
            reset.sender.has_superseded(dot, self.original_of(entry_id))
        };

        // Look for one entry more than a slice drops. If it exists, the next slice resumes there.
        let candidates = self.table.within(start..end);
        let mut superseded: Vec<EntryId> =
            candidates.filter(is_superseded).take(SLICE + 1).collect();
        let resume_at = superseded.get(SLICE).copied();
        reset.compared_up_to = resume_at.map_or(end, EntryId::position);
        superseded.truncate(SLICE);

        for entry_id in superseded {
            self.drop_entry(entry_id);
        }

        if reset.compared_up_to == self.table.end() {
            Progress::Finished
        } else {
            Progress::Unfinished
        }
    }

    /// The dots of all current entries. The receiver of a reset uses them to find what it must drop.
    pub(crate) fn dots_of_entries(&self) -> Live {
        Live {
            entries: self.live_entries(),
            originals: self.live_originals(),
        }
    }

    /// The sequence numbers of each origin's entries, in ascending order.
    fn live_entries(&self) -> Vec<(Origin, Vec<u64>)> {
        let mut lists = Vec::new();
        for (slot, state) in (0..).zip(&self.origins) {
            let live = self.table.of_origin(slot);
            let mut seqs: Vec<u64> = live.map(|entry_id| self.table.seq(entry_id)).collect();
            // The table lists the newest entry first, but the message needs ascending order.
            seqs.reverse();
            if !seqs.is_empty() {
                lists.push((state.origin, seqs));
            }
        }
        lists
    }

    /// The dots of the originals of all entries that are copies, grouped by origin and sorted.
    fn live_originals(&self) -> Vec<(Origin, Vec<u64>)> {
        let mut lists: BTreeMap<Origin, Vec<u64>> = BTreeMap::new();
        for copy in self.contexts.values().filter_map(|context| context.copy_of) {
            let (origin, seq) = self.global_dot(copy.original);
            lists.entry(origin).or_default().push(seq);
        }
        lists.values_mut().for_each(|seqs| seqs.sort_unstable());
        lists.into_iter().collect()
    }

    /// Finishes a sync whose parts have all arrived. This node now has everything that the sender
    /// had, so it adopts the sender's version vector and its progress of garbage collection.
    pub(crate) fn complete_exchange(&mut self, from: NodeId, marker: Marker) {
        self.counters.exchanges += 1;

        let peer_vector = self.peer_vector_of(&marker.vector);
        for (&slot, peer_dots) in &peer_vector.seen {
            self.adopt_dots(slot, peer_dots);
        }

        // A reset of several slices ends only when its transaction (`reset_flush`) is on disk, so
        // there must be one even if the sync brought nothing new.
        if let Some(&any_slot) = peer_vector.seen.keys().next() {
            self.batch.force_transaction(any_slot);
        }

        // The received entries lack whatever the sender has garbage-collected, so the same now
        // counts as collected here.
        for (origin, floor) in marker.floors {
            self.raise_gc_floor(origin, floor);
        }
        for (origin, final_dots) in marker.vector.retired {
            self.adopt_closed_origin(origin, final_dots);
        }

        // Record that the sender has these dots on disk, since it sends a marker only then. Claims
        // are stored compressed, relative to a shared baseline that this call may update.
        let claims = Claims::of(&peer_vector.seen, &mut self.baseline);
        self.set_peer_claims(from, claims);
        self.mark_synced(from);
    }

    /// Marks the dots of one origin that a peer has seen as seen here too, and saves them.
    fn adopt_dots(&mut self, slot: Slot, peer_dots: &Seen) {
        let state = &mut self.origins[usize::from(slot)];

        // For most origins, the dots before the first gap include the peer's, and are saved.
        let prefix = state.seen.prefix();
        let has_seen_all = peer_dots.last() <= prefix;
        let is_saved = state.saved_prefix >= prefix;
        if has_seen_all && is_saved {
            return;
        }

        state.seen.join(peer_dots);
        self.invalidate_gc_state_if_closed(slot);

        self.save_adopted_dots(DotRange {
            slot,
            first: 1,
            last: peer_dots.prefix(),
        });
        for &(first, last) in peer_dots.beyond() {
            self.save_adopted_dots(DotRange { slot, first, last });
        }
    }

    /// Saves a range of a peer's dots, so that they still count as seen after a restart.
    ///
    /// After a gap, a restart remembers only the dots that have an entry or are listed as
    /// *entryless*. For example, if the peer has seen 1, 2 and 5, and 5 is superseded, no entry
    /// arrives for 5, so it must be listed. It does no harm to list a dot that has an entry.
    fn save_adopted_dots(&mut self, range: DotRange) {
        self.batch.new_dots.push(range);
        self.add_entryless_dots(range);
    }

    fn lists_by_slot(&mut self, lists: Vec<(Origin, Vec<u64>)>) -> BTreeMap<Slot, Vec<u64>> {
        let mut by_slot: BTreeMap<Slot, Vec<u64>> = BTreeMap::new();
        for (origin, seqs) in lists {
            // An origin's list may have arrived in several ordered pieces, so append instead of replacing.
            by_slot.entry(self.slot(origin)).or_default().extend(seqs);
        }
        by_slot
    }

    /// Records that an origin's garbage has been collected up to `floor`. A floor never decreases.
    pub(crate) fn raise_gc_floor(&mut self, origin: Origin, floor: u64) {
        let slot = usize::from(self.slot(origin));
        let state = &mut self.origins[slot];
        if floor > state.gc_floor {
            state.gc_floor = floor;
            self.gc_state = None;
            self.batch.put(record::floor(origin, floor));
        }
    }
}
