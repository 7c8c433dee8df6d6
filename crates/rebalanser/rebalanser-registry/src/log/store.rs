//! The engine's log storage: entries take effect in memory and reach the [`Disk`] in batches (group commit).
//!
//! [`Store`] reports the append of a client's write as complete at once, so that the engine never waits for an fsync.
//! The engine overestimates what is durable, and four rules keep that from having an effect:
//!
//! 1. A follower acknowledges an entry only when it is on its disk ([`Store::flushed`]).
//! 2. A server applies an entry only when it is on its disk, and so responds to the client only then.
//! 3. A leader announces a commit only as far as its own disk has it ([`Store::limit`]).
//! 4. A restarted leader does not resume its term. Followers may have entries that it lost, and it would write
//!    different entries with the same ids.
//!
//! The leader's fsync thus runs in parallel with those of its followers (Ongaro 2014, section 10.2.1).

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::{Arc, Mutex};

use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{AnyError, EntryPayload, LogIdOptionExt, LogState, OptionalSend, RaftLogReader};
use tokio::sync::Notify;

use super::disk::{Disk, Edit, aside};
use super::{Entry, LogId, Types, Vote, lock, queue};

/// The target size of one append request, which must arrive within its timeout on a slow link.
const APPEND_BYTES: usize = 256 << 10;
/// Written entries stay in memory up to this size, so that applying and replicating them does not wait for the disk.
const RECENT_BYTES: usize = 2 << 20;

/// Clones refer to the same log.
#[derive(Clone)]
pub(super) struct Store(Arc<Shared>);

struct Shared {
    disk: Disk,
    state: Mutex<State>,
    /// Notified when a batch was written or has failed.
    progress: Notify,
}

#[derive(Default)]
struct State {
    /// The end of the log without gaps, with the number of each entry's batch. Earlier entries are on the disk.
    recent: VecDeque<(Entry, u64)>,
    recent_bytes: usize,
    /// The edits of batch `started + 1`.
    pending: Vec<Edit>,
    /// The numbers of the last batch that was started, and of the last that is on the disk.
    started: u64,
    written: u64,
    is_writing: bool,
    vote: Option<Vote>,
    /// The last entry in the newest snapshot, and the number of that snapshot's batch.
    snapshot: (Option<LogId>, u64),
    /// After a failure, nothing more is written or acknowledged.
    failure: Option<AnyError>,
}

fn size(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(op) => queue::size(op),
        EntryPayload::Blank | EntryPayload::Membership(_) => size_of_val(entry),
    }
}

impl State {
    /// The number of recent entries before `index`.
    fn position(&self, index: u64) -> usize {
        self.recent.partition_point(|it| it.0.log_id.index < index)
    }

    /// The number of the batch that writes the entry at `index`, or 0 if it is not recent.
    fn batch(&self, index: u64) -> u64 {
        let found = self.recent.get(self.position(index));
        let found = found.filter(|it| it.0.log_id.index == index);
        found.map_or(0, |it| it.1)
    }

    fn forget(&mut self, positions: Range<usize>) {
        let forgotten = self.recent.drain(positions);
        self.recent_bytes -= forgotten.map(|it| size(&it.0)).sum::<usize>();
    }

    /// Keeps the last written entry, which [`Store::limit`] needs.
    fn trim(&mut self) {
        while self.recent_bytes > RECENT_BYTES
            && self.recent.get(1).is_some_and(|it| it.1 <= self.written)
        {
            self.forget(0..1);
        }
    }
}

impl Store {
    /// `snapshot` is the last entry in the snapshot on the disk.
    pub(super) fn new(disk: Disk, snapshot: Option<LogId>) -> Self {
        let state = State {
            snapshot: (snapshot, 0),
            ..State::default()
        };
        Self(Arc::new(Shared {
            disk,
            state: Mutex::new(state),
            progress: Notify::new(),
        }))
    }

    pub(super) fn disk(&self) -> &Disk {
        &self.0.disk
    }

    /// Waits until the entry at `index`, which was appended earlier, is on the disk.
    pub(super) async fn flushed(&self, index: u64) -> Result<(), AnyError> {
        let batch = lock(&self.0.state).batch(index);
        self.until(|state| state.written >= batch).await
    }

    /// Returns `id` if that entry is on the disk, and otherwise an earlier one that is.
    pub(super) fn limit(&self, id: Option<LogId>) -> Option<LogId> {
        let state = lock(&self.0.state);
        if state.batch(id?.index) <= state.written {
            return id;
        }
        let written = state.recent.partition_point(|it| it.1 <= state.written);
        Some(state.recent[written.checked_sub(1)?].0.log_id)
    }

    /// Stores an encoded snapshot that ends with `last`, unless a newer one was stored meanwhile.
    pub(super) async fn keep_snapshot(
        &self,
        last: Option<LogId>,
        encoded: Vec<u8>,
    ) -> Result<(), AnyError> {
        let batch = {
            let mut state = lock(&self.0.state);
            if last >= state.snapshot.0 {
                state.snapshot = (last, self.enqueue(&mut state, Edit::Snapshot(encoded))?);
            }
            state.snapshot.1
        };
        self.until(|state| state.written >= batch).await
    }

    /// Makes all current and later operations fail.
    pub(super) fn fail(&self, error: AnyError) {
        lock(&self.0.state).failure.get_or_insert(error);
        self.0.progress.notify_waiters();
    }

    pub(super) fn has_failed(&self) -> bool {
        lock(&self.0.state).failure.is_some()
    }

    /// Waits for a failure, which the engine only notices at its next operation.
    pub(super) async fn failed(&self) -> AnyError {
        let ended = self.until(|_| false).await;
        ended.expect_err("only a failure ends the wait")
    }

    async fn until(&self, holds: impl Fn(&State) -> bool) -> Result<(), AnyError> {
        loop {
            let progress = self.0.progress.notified();
            match &*lock(&self.0.state) {
                State {
                    failure: Some(error),
                    ..
                } => return Err(error.clone()),
                state if holds(state) => return Ok(()),
                _ => {}
            }
            progress.await;
        }
    }

    /// Adds an edit to the next batch, and returns that batch's number.
    fn enqueue(&self, state: &mut State, edit: Edit) -> Result<u64, AnyError> {
        if let Some(error) = &state.failure {
            return Err(error.clone());
        }
        state.pending.push(edit);
        if !std::mem::replace(&mut state.is_writing, true) {
            let store = self.clone();
            tokio::task::spawn_blocking(move || store.write_batches());
        }
        Ok(state.started + 1)
    }

    fn write_batches(&self) {
        let mut state = lock(&self.0.state);
        while !state.pending.is_empty() {
            let edits = std::mem::take(&mut state.pending);
            state.started += 1;
            drop(state);
            if let Err(error) = self.0.disk.commit(edits) {
                return self.fail(AnyError::error(format!("cannot write the log: {error}")));
            }
            state = lock(&self.0.state);
            state.written = state.started;
            state.trim();
            self.0.progress.notify_waiters();
        }
        state.is_writing = false;
    }

    /// Reads entries until `budget` bytes are exceeded, but at least one.
    async fn entries(&self, range: Range<u64>, budget: usize) -> Result<Vec<Entry>, AnyError> {
        let (recent, older) = {
            let state = lock(&self.0.state);
            let first = state.recent.front().map(|it| it.0.log_id.index);
            let recent = state.recent.range(state.position(range.start)..);
            let mut left = budget;
            let fits = |entry: &&Entry| {
                let fits = left > 0 && entry.log_id.index < range.end;
                left = left.saturating_sub(size(entry));
                fits
            };
            let recent: Vec<_> = recent.map(|it| &it.0).take_while(fits).cloned().collect();
            (
                recent,
                range.start..range.end.min(first.unwrap_or(u64::MAX)),
            )
        };
        if older.is_empty() {
            return Ok(recent);
        }

        let disk = self.0.disk.clone();
        let mut entries = aside(move || disk.entries(older, budget)).await?;
        if budget == usize::MAX {
            entries.extend(recent);
        }
        Ok(entries)
    }
}

impl RaftLogReader<Types> for Store {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<Entry>> {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(before) => before.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(last) => last.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        let read = self.entries(start..end, usize::MAX).await;
        read.map_err(io::Error::other)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let read = self.entries(start..end, APPEND_BYTES).await;
        read.map_err(io::Error::other)
    }

    /// The engine calls this only when it starts.
    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        let disk = self.0.disk.clone();
        let read = aside(move || disk.read("vote")).await;
        let vote = read.map_err(io::Error::other)?.map(undecided);
        lock(&self.0.state).vote = vote;
        Ok(vote)
    }
}

impl RaftLogStorage<Types> for Store {
    type LogReader = Self;

    /// The engine calls this only before its first append.
    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let disk = self.0.disk.clone();
        let read = aside(move || Ok((disk.read("purged")?, disk.last()?))).await;
        let (purged, last) = read.map_err(io::Error::other)?;
        Ok(LogState {
            last_purged_log_id: purged,
            last_log_id: last.or(purged),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    /// Returns when the vote and all earlier entries are on the disk.
    ///
    /// Whether the candidate has won is not stored. That saves an fsync, and enforces rule 4.
    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let vote = undecided(*vote);
        let batch = {
            let mut state = lock(&self.0.state);
            if state.vote.replace(vote) == Some(vote) {
                return Ok(());
            }
            self.enqueue(&mut state, Edit::Vote(vote))
        };
        let batch = batch.map_err(io::Error::other)?;
        let written = self.until(|state| state.written >= batch).await;
        written.map_err(io::Error::other)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut awaited = 0;
        for entry in entries {
            let mut state = lock(&self.0.state);
            let batch = self.enqueue(&mut state, Edit::Append(entry.clone()));
            let batch = batch.map_err(io::Error::other)?;
            // The engine acts on the commit of these: a leader's first entry commits those of earlier terms
            // (Ongaro 2014, section 3.6.2), and a membership change permits the next one.
            if !matches!(entry.payload, EntryPayload::Normal(_)) {
                awaited = batch;
            }
            state.recent_bytes += size(&entry);
            state.recent.push_back((entry, batch));
        }

        let written = self.until(|state| state.written >= awaited).await;
        written.map_err(io::Error::other)?;
        callback.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let from = last.next_index();
        let mut state = lock(&self.0.state);
        let removed = state.position(from)..state.recent.len();
        state.forget(removed);
        let queued = self.enqueue(&mut state, Edit::Truncate(from));
        queued.map(drop).map_err(io::Error::other)
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        // The engine purges while it still installs a received snapshot. A crash in between would lose both.
        let is_covered = |it: &State| it.snapshot.0 >= Some(upto) && it.snapshot.1 <= it.written;
        let covered = self.until(is_covered).await;
        covered.map_err(io::Error::other)?;
        let mut state = lock(&self.0.state);
        let removed = 0..state.position(upto.index + 1);
        state.forget(removed);
        let queued = self.enqueue(&mut state, Edit::Purge(upto));
        queued.map(drop).map_err(io::Error::other)
    }
}

const fn undecided(mut vote: Vote) -> Vote {
    vote.committed = false;
    vote
}
