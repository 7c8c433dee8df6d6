//! Runs the crate `history` with its file on a dedicated thread.
//!
//! The driver hands over check results without waiting, so a stalled disk delays no check. Readers,
//! backups, readiness and shutdown go through [`HistoryHandle`].

mod deferred;
mod excerpts;
mod export;
mod file;
mod inbox;
pub mod ledger;
mod restore;
mod worker;

use std::io;
use std::path::Path;
use std::sync::mpsc::sync_channel;
use std::sync::{Arc, OnceLock, Weak};

use arc_swap::ArcSwap;
use base::{Duration, Time, Wall};
use health::{Row, View};
use history::ledger::Rosters;
pub use history::name_of;
use history::{HistoryTotals, Note, Question, Replicas, Resolution, STALLED, Slice, TargetHistory};
use net::clock::Clock;

use excerpts::Excerpts;
use inbox::{Command, Inbox};
use worker::Worker;

pub use file::at_rest;
pub(crate) use file::{FILE, HistoryFile, STAND_IN};
pub use restore::RestoredHistory;
pub(crate) use restore::StagedHistory;

/// How long a reader waits for one batch of targets; peers have 400 ms of that.
const READ_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The history thread's access to its node.
pub trait NodeContext: Send + Sync {
    fn view(&self) -> Arc<View>;
    fn name(&self) -> &Arc<str>;
    /// Whether the node has loaded its targets and checks them.
    fn is_checking(&self) -> bool;
    /// Whether every target that is up has a recent result. O(n) in targets.
    fn is_current(&self) -> bool;
    /// The number of finished months that the ledger keeps.
    fn retention_months(&self) -> u32;
}

/// Sends a history message to the peer with this name.
pub type Post = Box<dyn Fn(Arc<str>, Vec<u8>) + Send>;

#[derive(Debug, Default)]
pub struct HistoryHandle {
    inbox: OnceLock<Arc<Inbox>>,
    shared: Arc<Shared>,
}

/// What readers share with the thread.
#[derive(Debug, Default)]
struct Shared {
    progress: ArcSwap<Progress>,
    rosters: ArcSwap<Rosters>,
    excerpts: Excerpts,
}

/// The status that the thread publishes after each step.
#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    at: Time,
    totals: HistoryTotals,
    is_leaving: bool,
}

#[derive(Clone, Debug, Default)]
pub struct HistoryResponse {
    /// By target, in the order of the request.
    pub histories: Vec<TargetHistory>,
    /// Nodes that did not respond in time.
    pub silent: Vec<Arc<str>>,
}

impl HistoryHandle {
    /// Starts the thread over the history file of this directory; `seed` is random. `has_run` says that
    /// the store shows earlier runs, so a missing file was lost.
    ///
    /// # Errors
    /// If the thread cannot be started. An unusable file is only logged.
    pub fn start(
        &self,
        (directory, has_run): (&Path, bool),
        clock: Clock,
        context: Weak<dyn NodeContext>,
        (seed, post): (u64, Post),
    ) -> io::Result<()> {
        let inbox = Arc::clone(self.inbox.get_or_init(|| Arc::new(Inbox::new(clock))));
        let directory = directory.to_owned();
        let shared = Arc::clone(&self.shared);
        shared.progress.store(Arc::new(Progress {
            at: clock.now(),
            ..Progress::default()
        }));

        let me = context
            .upgrade()
            .map(|it| Arc::clone(it.name()))
            .unwrap_or_default();
        let thread = std::thread::Builder::new().name("history".into());
        // The thread opens the file, so that a stalled disk does not delay the start.
        thread.spawn(move || {
            let worker = Worker::new((&directory, has_run), clock.wall(), me, (seed, post));
            worker.run(&inbox, &context, &shared)
        })?;
        Ok(())
    }

    /// Hands over check results without waiting.
    ///
    /// # Errors
    /// Returns them if their queue is full, which only a stalled disk can cause.
    pub fn note(&self, notes: Vec<Note>) -> Result<(), Vec<Note>> {
        self.inbox.get().map_or(Ok(()), |inbox| inbox.note(notes))
    }

    /// Hands over a message from a peer.
    pub fn receive(&self, from: Arc<str>, bytes: Vec<u8>) {
        if let Some(inbox) = self.inbox.get() {
            inbox.receive(from, bytes);
        }
    }

    /// The figures for `/metrics`.
    pub fn totals(&self) -> HistoryTotals {
        self.shared.progress.load().totals
    }

    /// Whether the history has arrived from peers, or waiting for it has timed out.
    pub fn is_ready(&self) -> bool {
        let progress = self.shared.progress.load();
        let is_stalled = |inbox: &Arc<Inbox>| inbox.clock.now().since(progress.at) > 3 * STALLED;
        progress.totals.is_ready || self.inbox.get().is_none_or(is_stalled)
    }

    /// Sends everything recorded so far to the replicas that remain.
    pub(crate) fn leave(&self) {
        self.command(Command::Leave);
    }

    /// Whether peers have acknowledged everything since [`Self::leave`].
    pub(crate) fn is_handed_over(&self) -> bool {
        let progress = self.shared.progress.load();
        progress.is_leaving && progress.totals.backlog == 0
    }

    /// Saves the period in progress and waits briefly for the disk.
    pub(crate) fn stop(&self) {
        let (done, is_done) = sync_channel(1);
        self.command(Command::Stop(done));
        let _ = is_done.recv_timeout(Duration::from_millis(500));
    }

    fn command(&self, command: Command) {
        if let Some(inbox) = self.inbox.get() {
            inbox.command(command);
        }
    }

    /// The buckets of these targets from this node (`me`) and their replicas. Missing data is marked in the cells.
    pub async fn recall(
        &self,
        me: &Arc<str>,
        (view, rows): (&View, &[&Row]),
        slices: Vec<Slice>,
    ) -> HistoryResponse {
        let mut all = HistoryResponse::default();
        let replicas = Replicas::new(view);
        for rows in rows.chunks(Question::targets_max(&slices)) {
            // A node that timed out is skipped in later batches, so it costs only one timeout.
            let targets = rows.iter().map(|row| {
                let peers = replicas
                    .of(row)
                    .filter(|node| *node != me && !all.silent.contains(node));
                (name_of(row.name()), peers.cloned().collect())
            });
            let question = Question {
                number: 0,
                targets: targets.collect(),
                slices: slices.clone(),
            };

            let batch = if all.silent.contains(me) {
                HistoryResponse::default()
            } else {
                self.query(question)
                    .await
                    .unwrap_or_else(|| HistoryResponse {
                        histories: Vec::new(),
                        silent: vec![Arc::clone(me)],
                    })
            };
            all.silent.extend(batch.silent);

            let mut histories = batch.histories.into_iter();
            for row in rows {
                let mut periods = histories.next().unwrap_or_default();
                replicas.mark_if_incomplete((row, &mut periods), &slices, (me, &all.silent));
                all.histories.push(periods);
            }
        }
        all
    }

    async fn query(&self, question: Question) -> Option<HistoryResponse> {
        let response = self.inbox.get()?.query(question);
        let response = tokio::time::timeout(READ_TIMEOUT, response)
            .await
            .ok()?
            .ok()?;
        Some(Arc::unwrap_or_clone(response))
    }
}

/// The periods that cover the last `over`.
pub fn slice(over: Duration, now: Wall) -> Slice {
    let (resolution, from) = Resolution::for_the_last(over, now);
    (resolution, from, resolution.period_at(now))
}
