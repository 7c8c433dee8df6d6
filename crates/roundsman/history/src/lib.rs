//! The past of targets: the [`ledger`] with their uptime, and *buckets* with a year of their response times.
//!
//! Drive it with [`History::new`], [`History::handle`], [`History::poll`] until `None`, and
//! [`History::deadline`]. A target's owner writes the exact times of its changes to the ledger (`phases.rs`).
//!
//! The [`Recorder`] turns a node's outputs into inputs. The owner records [`Cell`]s (`record.rs`) in a file
//! (`cell_store.rs`), the other [`Replicas`] keep copies (`replication.rs`), and a query merges these (`query.rs`).
//! Cells also have the time up and down, which weights their percentiles and decides merges. Each hour also keeps
//! its slowest check (`slowest.rs`). The caller provides the files and the network. See `docs/internals/history.md`.

mod accumulator;
mod block;
mod cell;
mod cell_store;
mod clock;
mod last_run;
mod layout;
pub mod ledger;
mod merge;
mod message;
pub mod migrations;
mod pager;
mod phases;
mod query;
mod record;
mod recorder;
mod replicas;
mod replication;
mod resolution;
mod slowest;
mod step;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use base::{Duration, Slot, Time, Wall};
use health::{LastRun, View};

pub use accumulator::{Seen, Terms};
pub use block::{BLOCK, is_history};
pub use cell::{Cell, RANKS, Sum};
pub use layout::Layout;
pub use merge::{Merged, merge};
pub use message::{Message, Record, Slice};
pub use pager::{Broken, Export, Pages};
pub use query::{Question, TargetHistory};
pub use record::Note;
pub use recorder::Recorder;
pub use replicas::Replicas;
pub use replication::STALLED;
pub use resolution::Resolution;
pub use slowest::{Slowest, SlowestCheck};
pub use step::Step;

use accumulator::Accumulator;
use cell_store::CellStore;
use clock::Clock;
use ledger::Ledger;
use query::{PendingQuery, mark_partial};
use replication::Replication;

/// Hashes a target's name to the key of its history. In this crate, a `name: u64` is such a hash.
#[must_use]
pub fn name_of(target: &str) -> u64 {
    base::hash64(target.as_bytes())
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// Events of this node's targets, in order.
    Notes(Vec<Note>),
    /// A message from the peer with this name.
    Received(Arc<str>, Vec<u8>),
    /// A query from this node's API.
    Request(Question),
    Layout(Layout),
    /// The driver sends this every second to record that the node is running. The flag is true if each of the
    /// node's targets that is up has a recent result.
    Running(bool),
    /// The node's targets, for the ledger. The driver sends this every second once they are loaded.
    Targets(Arc<View>),
    /// Check the next part of the file for damage.
    Verify,
    /// The time returned by [`History::deadline`] has come.
    Tick,
    /// Save and replicate the period in progress now, as before a backup or a shutdown.
    Checkpoint,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Send a message to the peer with this name. It may be lost.
    Send(Arc<str>, Vec<u8>),
    /// A query's number, its targets' histories in the requested order, and the peers that did not respond.
    Response(u64, Vec<TargetHistory>, Vec<Arc<str>>),
}

/// The state of a node's history, for metrics, readiness and shutdown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HistoryTotals {
    pub targets: usize,
    /// The number of failed reads and writes of the history file.
    pub failures: u64,
    /// The number of damaged or missing blocks found in the history file since the process started.
    pub damaged: u64,
    /// Data was lost, and has not been restored from a peer.
    pub has_gap: bool,
    /// The number of blocks that have not been written to the history file yet.
    pub unwritten: usize,
    /// The number of pending replication items that peers have not acknowledged yet.
    pub backlog: usize,
    /// The number of targets whose history may not have arrived from peers yet.
    pub incoming: usize,
    /// Milliseconds added to the local clock because most nodes disagree with it.
    pub clock_offset_ms: i64,
    /// The initial copy of history from the peers is complete or has timed out.
    pub is_ready: bool,
    /// How the previous process ended, if the file has a record of it.
    pub last_run: Option<LastRun>,
    /// The ledger has dropped the months before this time.
    pub expired_before: Option<Wall>,
    /// Incidents that ended before this time are no longer kept.
    pub incidents_expired_before: Option<Wall>,
    /// Time that only the buckets have recorded has yet to be added to the ledger.
    pub has_unconverted: bool,
}

/// Bugs that tests inject to prove that an invariant detects them.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    /// A new replica receives only new cells, not the existing history.
    NoCopy,
    /// The node reports that it is ready before it has copied the history from its peers.
    ReadyAtOnce,
    /// A change of state or owner does not save the period in progress.
    NoCheckpoint,
    /// Each checkpoint adds the whole period again.
    CheckpointsAddUp,
    /// Periods are deleted by their age on the wall clock.
    ExpiresByClock,
    /// A node dates its history by its own clock, even if most nodes disagree with that clock.
    TrustsLocalClock,
    /// A block is discarded when its write fails.
    FailedWriteIsDropped,
    /// A damaged block reads as empty.
    DamageIsSilent,
    /// A replica never considers its copy complete.
    NeverComplete,
}

impl Defect {
    fn is_in(self, planted: Option<Self>) -> bool {
        cfg!(any(test, feature = "defects")) && planted == Some(self)
    }
}

/// How often the period in progress is saved and replicated. Each save rewrites one disk page per 83 targets.
const CHECKPOINT_EVERY: Duration = Duration::from_mins(1);
/// A periodic save leaves out this many recent milliseconds, because a [`Note`] may be up to a second late.
const NOTES_LAG: i64 = 2_000;
/// How often failed disk writes are retried.
const RETRY_EVERY: Duration = Duration::from_secs(2);
/// How often the history of unused targets is deleted, and all copies are compared with peers.
const CLEANUP_EVERY: Duration = Duration::from_hours(6);

/// The history of one node.
#[derive(Debug)]
pub struct History {
    cell_store: CellStore,
    replication: Replication,
    ledger: Option<Ledger>,
    last_run: Option<LastRun>,
    clock: Clock,
    now: Time,
    local_wall: Wall,
    /// When the local wall clock last jumped.
    jumped_at: Option<Time>,
    /// The local wall clock, corrected if most nodes disagree with it.
    wall: Wall,
    /// The period in progress of each target that this node checks, by slot.
    accumulators: Vec<Option<Box<Accumulator>>>,
    /// For each entry of `accumulators`, the slowest check of this hour that has not been stored yet.
    unsaved_slowest: Vec<Slowest>,
    by_name: BTreeMap<u64, Slot>,
    /// The five-minute period in progress.
    period: u32,
    checkpoint_at: Time,
    flush_at: Time,
    cleanup_at: Option<Time>,
    /// The number of losses (damaged blocks, and changes dropped because the disk was full) at the file's
    /// last repair. A higher count triggers the next repair.
    losses: u64,
    pending_queries: BTreeMap<u64, PendingQuery>,
    last_number: u64,
    outputs: VecDeque<Output>,
    defect: Option<Defect>,
}

impl History {
    /// Opens and verifies a file. `seed` must differ between starts.
    #[must_use]
    pub fn new(pages: Box<dyn Pages>, wall: Wall, seed: u64) -> Self {
        Self::with_defect(pages, wall, seed, None)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn with_defect(
        pages: Box<dyn Pages>,
        wall: Wall,
        seed: u64,
        defect: Option<Defect>,
    ) -> Self {
        let mut cell_store = CellStore::open(pages, wall, defect);
        let last_run = last_run::read_own(&mut cell_store, wall);
        let mut history = Self {
            ledger: None,
            last_run,
            losses: cell_store.pager.damaged,
            cell_store,
            replication: Replication::default(),
            clock: Clock::default(),
            now: Time::ZERO,
            local_wall: wall,
            jumped_at: None,
            wall,
            accumulators: Vec::new(),
            unsaved_slowest: Vec::new(),
            by_name: BTreeMap::new(),
            period: Resolution::Minutes.period_at(wall),
            checkpoint_at: Time::ZERO,
            flush_at: Time::ZERO,
            cleanup_at: None,
            // Start at a random number, so that a response from before a restart matches no new request.
            last_number: seed >> 1,
            pending_queries: BTreeMap::new(),
            outputs: VecDeque::new(),
            defect,
        };

        history.replication.session = history.next_number();
        history
    }

    /// Records that the previous file was unusable, so all earlier history is missing.
    pub fn lost_file(&mut self) {
        self.cell_store.pager.damaged += 1;
        self.cell_store.pager.lose(None);
    }

    /// Handles one input. `now` and `wall` must have been read together.
    pub fn handle(&mut self, now: Time, wall: Wall, input: Input) {
        let expected = self
            .clock
            .is_set()
            .then(|| Wall(self.wall.0 + now.since(self.now).as_millis() as i64));
        if self.clock.read(now, wall) {
            self.jumped_at = Some(now);
            // The wall clock has jumped. Restart replication, which gives all peers new clock readings.
            self.resync();
        }

        (self.now, self.local_wall, self.wall) = (now, wall, self.clock.correct(wall));
        if let Some(ledger) = &mut self.ledger {
            ledger.set_time(now, self.wall);
        }
        if let Some(expected) = expected.filter(|at| at.0.abs_diff(self.wall.0) > clock::TOLERANCE)
        {
            self.jump(expected);
        }
        self.cell_store.pager.now = self.wall;

        // Notes describe past events, which may belong to a period that has ended. Record the notes before
        // that period is closed.
        if !matches!(input, Input::Notes(_)) {
            self.close_ended_periods(self.wall);
        }

        match input {
            Input::Notes(notes) => notes.into_iter().for_each(|note| self.note(note)),
            Input::Received(peer, bytes) => self.receive(&peer, &bytes),
            Input::Request(question) => self.start_query(question),
            Input::Layout(layout) => self.set_layout(layout),
            Input::Running(was_current) => {
                let until = self.wall;
                let marker = self.ledger.as_mut().map(Ledger::marker);
                let last_run = LastRun { until, was_current };
                last_run::write_own(&mut self.cell_store, last_run, marker.unwrap_or_default());
                let peers = self.ledger.iter().flat_map(Ledger::peer_markers);
                last_run::write_peers(&mut self.cell_store, peers);
            }
            Input::Targets(view) => self.ledger.iter_mut().for_each(|it| it.list_targets(&view)),
            Input::Verify => self.cell_store.pager.verify(),
            Input::Tick => {}
            Input::Checkpoint => {
                self.checkpoint(self.wall);
                self.save_all_slowest();
                self.end_log(self.wall);
                let ledger = self.ledger.iter_mut();
                ledger.for_each(|it| it.save_marks(Duration::ZERO));
                // Also update the hourly, daily and weekly totals, which serve as a second copy of the last
                // hour's data. Write at most 64 blocks, to keep a shutdown short.
                self.cell_store.roll_up_all(64);
                self.flush_at = now;
                self.cell_store.pager.is_urgent = true;
            }
        }

        self.close_ended_periods(self.wall);
        self.work();
    }

    /// The next output; drain until `None`.
    pub fn poll(&mut self) -> Option<Output> {
        let first = self.outputs.pop_front();
        first.or_else(|| self.ledger.as_mut()?.poll())
    }

    /// When to pass [`Input::Tick`], if no other input comes first.
    #[must_use]
    pub fn deadline(&self) -> Option<Time> {
        let deadlines = [
            (!self.by_name.is_empty()).then_some(self.checkpoint_at),
            self.cell_store.next_roll_up().map(|_| self.now),
            (self.cell_store.pager.unwritten() > 0).then_some(self.flush_at),
            self.replication.deadline(),
            self.query_deadline(),
            self.ledger.as_ref().and_then(Ledger::deadline),
        ];
        deadlines
            .into_iter()
            .flatten()
            .min()
            .map(|due| due.max(self.now))
    }

    #[must_use]
    pub fn totals(&self) -> HistoryTotals {
        let pager = &self.cell_store.pager;
        let ledger = self.ledger.as_ref();
        HistoryTotals {
            targets: self.cell_store.locations.len()
                - self.cell_store.locations.range(last_run::RESERVED).count(),
            failures: pager.failures + pager.refused + ledger.map_or(0, Ledger::failures),
            damaged: pager.damaged,
            has_gap: pager.header.gap.is_some(),
            unwritten: pager.unwritten() + usize::from(ledger.is_some_and(|it| !it.is_written())),
            backlog: self.replication.backlog()
                + usize::from(ledger.is_some_and(Ledger::is_unshared)),
            incoming: self.replication.incoming.len(),
            clock_offset_ms: self.clock.offset,
            is_ready: self.replication.is_ready && ledger.is_none_or(Ledger::is_ready),
            last_run: self.last_run,
            expired_before: ledger.and_then(Ledger::expired_before),
            incidents_expired_before: ledger.and_then(Ledger::incidents_expired_before),
            has_unconverted: ledger.is_some_and(Ledger::has_unconverted),
        }
    }

    /// Returns the next piece of a backup of the file, with its offset. Recording may go on between pieces.
    pub fn export(&mut self, export: &mut Export) -> Option<(u64, Vec<u8>)> {
        self.cell_store.pager.export(export)
    }

    const fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Does a bounded amount of the work that is due.
    fn work(&mut self) {
        let now = self.now;
        if now >= self.checkpoint_at {
            // Schedule the next save for `NOTES_LAG` after the full minute. All nodes save at that time, so
            // that a standby can write all owners' updates at once.
            let periods = (self.wall.0 - NOTES_LAG).rem_euclid(CHECKPOINT_EVERY.as_millis() as i64);
            self.checkpoint_at =
                now + (CHECKPOINT_EVERY - Duration::from_millis(periods.unsigned_abs()));
            self.checkpoint(Wall(self.wall.0 - NOTES_LAG));
        }

        if let Some(block) = self.cell_store.next_roll_up() {
            self.cell_store.roll_up(block);
        }

        if now >= *self.cleanup_at.get_or_insert(now + CLEANUP_EVERY) {
            self.cleanup_at = None;
            self.clean_up();
        }

        if self.has_new_losses() && !self.cell_store.pager.is_failing() {
            self.losses = self.cell_store.pager.damaged + self.cell_store.pager.refused;
            self.cell_store.rebuild();
            self.resync();
        }

        self.push();
        if now >= self.flush_at && self.cell_store.pager.unwritten() > 0 {
            self.cell_store.pager.flush();
            if self.cell_store.pager.unwritten() > 0 {
                self.flush_at = now + RETRY_EVERY;
            }
        }

        self.cell_store.pager.commit_if_urgent();
        self.expire_queries();
        self.ledger.iter_mut().for_each(Ledger::work);
    }

    const fn has_new_losses(&self) -> bool {
        self.losses != self.cell_store.pager.damaged + self.cell_store.pager.refused
    }

    fn clean_up(&mut self) {
        let layout = &self.replication.layout;
        if layout.is_joined && !self.replication.is_copying() {
            let names = self.cell_store.locations.keys().copied();
            let unused =
                names.filter(|name| !layout.is_mine(*name) && !self.by_name.contains_key(name));
            self.cell_store.forget_idle(unused.collect());
        }
        self.offer_all(None);
    }
}
