//! The thread that drives a [`History`]: commands in; messages, results and log lines out.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;

use base::{Duration, Time, Wall};
use health::Placement;
use history::ledger::Ledger;
use history::{History, HistoryTotals, Input, Output, Question, Replicas};

use super::inbox::{Command, Inbox, Readers};
use super::ledger::Files;
use super::{FILE, HistoryResponse, NodeContext, Post, Progress, Shared, file};

/// How often the file is synced. This writes nothing while all changes are deferred.
const SYNC_EVERY: Duration = Duration::from_mins(1);
/// How often the next part of the file is checked for damage.
const VERIFY_EVERY: Duration = Duration::from_secs(10);
/// The least time between two layouts, and what each target adds to keep their cost below 5 % CPU.
const LAYOUT_EVERY: Duration = Duration::from_millis(20);
const LAYOUT_EACH: Duration = Duration::from_micros(40);
/// The least time between two reports that the node is running.
const RUNNING_EVERY: Duration = Duration::from_millis(900);
/// What each target adds to the time between two searches for stale ones.
const SEARCH_EACH: Duration = Duration::from_micros(200);

pub(super) struct Worker {
    history: History,
    path: PathBuf,
    post: Post,
    now: Time,
    wall: Wall,
    readers: BTreeMap<u64, Readers>,
    last_number: u64,
    /// The placement and the readiness from which the layout was last made.
    laid_out: (Placement, bool),
    layout_at: Time,
    running_at: Time,
    /// Whether no target that is up was stale, and when to search again.
    is_current: (bool, Time),
    verify_at: Time,
    sync_at: Time,
    syncing: Option<JoinHandle<()>>,
    is_leaving: bool,
}

impl Worker {
    pub(super) fn new(
        (directory, has_run): (&Path, bool),
        wall: Wall,
        me: Arc<str>,
        (seed, post): (u64, Post),
    ) -> Self {
        let path = directory.join(FILE);
        let is_missing = has_run && matches!(path.try_exists(), Ok(false));
        let mut history = file::load(&path, wall, seed);
        if is_missing {
            tracing::error!(event = "history_lost", path = %path.display(), "the history file is missing, although this node has run before; earlier response times are lost unless other nodes have them or a backup is restored");
            history.lost_file();
        }

        let mut ledger = Ledger::new(me, Box::new(Files::in_directory(directory)));
        for month in ledger.archive().damaged() {
            tracing::error!(event = "ledger_damaged", %month, "records of this month are missing; reports mark the affected targets until a peer or a backup replaces them");
        }
        history.keep_ledger(ledger);

        Self {
            history,
            path,
            post,
            now: Time::ZERO,
            wall,
            readers: BTreeMap::new(),
            last_number: 0,
            laid_out: (Placement::default(), false),
            layout_at: Time::ZERO,
            running_at: Time::ZERO,
            is_current: (false, Time::ZERO),
            verify_at: Time::ZERO + VERIFY_EVERY,
            sync_at: Time::ZERO + SYNC_EVERY,
            syncing: None,
            is_leaving: false,
        }
    }

    /// Runs until the node is gone.
    pub(super) fn run(mut self, inbox: &Inbox, context: &Weak<dyn NodeContext>, shared: &Shared) {
        let mut wake_at = Time::ZERO;
        loop {
            let (at, command) = inbox.take(wake_at.since(inbox.clock.now()));
            (self.now, self.wall) = at;
            let Some(context) = context.upgrade() else {
                return;
            };

            // Notes arrive every second, and at once after a pause or another change of state.
            let has_notes = matches!(command, Some(Command::Notes(_)));
            match command {
                Some(command) => self.execute(command),
                None => self.feed(Input::Tick),
            }

            let is_current = self.lay_out(&*context);
            self.report_running(&*context);
            if has_notes && context.is_checking() {
                self.feed(Input::Targets(context.view()));
            }
            self.maintain_file();

            let totals = self.history.totals();
            self.share(shared);
            let before = shared.progress.swap(Arc::new(Progress {
                at: self.now,
                totals,
                is_leaving: self.is_leaving,
            }));
            self.report(before.totals, totals);

            wake_at = if is_current && totals.is_ready {
                self.verify_at
            } else {
                self.layout_at.max(self.now + LAYOUT_EVERY)
            };
            wake_at = self
                .history
                .deadline()
                .map_or(wake_at, |due| due.min(wake_at));
        }
    }

    fn share(&mut self, shared: &Shared) {
        if let Some(ledger) = self.history.ledger() {
            let rosters = ledger.archive().rosters();
            if !Arc::ptr_eq(rosters, &shared.rosters.load()) {
                shared.rosters.store(Arc::clone(rosters));
            }
        }
        shared.excerpts.expire(self.now);
    }

    fn execute(&mut self, command: Command) {
        match command {
            Command::Notes(notes) => self.feed(Input::Notes(notes)),
            Command::Received(from, bytes) => self.feed(Input::Received(from, bytes)),
            Command::Request(_, readers) if readers.iter().all(|reader| reader.is_closed()) => {}
            Command::Request(question, readers) => {
                self.last_number += 1;
                self.readers.insert(self.last_number, readers);
                self.feed(Input::Request(Question {
                    number: self.last_number,
                    ..question
                }));
            }
            Command::Checkpoint => self.feed(Input::Checkpoint),
            Command::Export(mut export, reply) => {
                let piece = self.history.export(&mut export);
                let _ = reply.send((export, piece));
            }
            Command::Ledger(job) => {
                self.feed(Input::Tick);
                self.history.ledger().map(job.0);
            }
            Command::Leave => {
                (self.is_leaving, self.layout_at) = (true, Time::ZERO);
                self.feed(Input::Checkpoint);
            }
            Command::Stop(done) => {
                self.feed(Input::Checkpoint);
                let blocks = self.history.totals().unwritten;
                if blocks > 0 {
                    tracing::error!(
                        event = "history_unwritten",
                        blocks,
                        "recent history could not be written before the shutdown"
                    );
                }
                sync(&self.path);
                let _ = done.send(());
            }
        }
    }

    fn feed(&mut self, input: Input) {
        self.history.handle(self.now, self.wall, input);
        while let Some(output) = self.history.poll() {
            match output {
                Output::Send(peer, bytes) => (self.post)(peer, bytes),
                Output::Response(number, histories, silent) => {
                    let response = Arc::new(HistoryResponse { histories, silent });
                    for reader in self.readers.remove(&number).unwrap_or_default() {
                        let _ = reader.send(Arc::clone(&response));
                    }
                }
            }
        }
    }

    /// Passes on the members and replicas of a new view. Returns `false` if that has to wait.
    fn lay_out(&mut self, context: &dyn NodeContext) -> bool {
        let is_checking = context.is_checking();
        let view = context.view();
        let me = context.name();
        if self.laid_out.0.is_same(view.placement()) && self.laid_out.1 == is_checking {
            return true;
        }
        if self.now < self.layout_at && self.laid_out.1 == is_checking {
            return false;
        }
        self.laid_out = (view.placement().clone(), is_checking);
        let rows = view.len() + view.zone_checks(None).len();
        self.layout_at = self.now + LAYOUT_EVERY + LAYOUT_EACH * rows as u32;
        self.feed(Input::Layout(Replicas::new(&view).layout(me, is_checking)));
        true
    }

    /// The driver sends notes every second, so this needs no timer.
    fn report_running(&mut self, context: &dyn NodeContext) {
        if self.now < self.running_at || !context.is_checking() {
            return;
        }
        self.running_at = self.now + RUNNING_EVERY;
        let targets = context.view().len() as u32;
        if self.now >= self.is_current.1 {
            self.is_current = (context.is_current(), self.now + SEARCH_EACH * targets);
        }
        if let Some(ledger) = self.history.ledger() {
            ledger.set_retention(context.retention_months());
        }
        if targets > 0 {
            self.feed(Input::Running(self.is_current.0));
        }
    }

    fn maintain_file(&mut self) {
        if self.now >= self.verify_at {
            self.verify_at = self.now + VERIFY_EVERY;
            self.feed(Input::Verify);
        }
        if self.now >= self.sync_at && self.syncing.as_ref().is_none_or(JoinHandle::is_finished) {
            self.sync_at = self.now + SYNC_EVERY;
            // On another thread, because a slow disk may take longer than readers wait.
            let thread = std::thread::Builder::new().name("history-sync".into());
            let path = self.path.clone();
            self.syncing = thread.spawn(move || sync(&path)).ok();
        }
    }

    fn report(&self, before: HistoryTotals, after: HistoryTotals) {
        let path = self.path.display();
        if after.damaged > before.damaged {
            tracing::error!(event = "history_damaged", %path, blocks = after.damaged - before.damaged, "the history file is damaged; all other blocks remain in use; check the disk");
        }

        match (before.has_gap, after.has_gap) {
            (false, true) => {
                tracing::warn!(event = "history_missing", %path, "history is missing; earlier response times are lost until a peer or a backup replaces it")
            }
            (true, false) => {
                tracing::info!(event = "history_restored", %path, "missing history was copied from peers")
            }
            _ => {}
        }

        if before.unwritten > 0 && after.unwritten == 0 {
            tracing::info!(event = "history_recovered", %path, "the history file is writable again");
        }

        if after.is_ready && !before.is_ready && after.incoming > 0 {
            tracing::warn!(
                event = "history_copy_timeout",
                targets = after.incoming,
                "copying history from peers timed out; the node reports ready and keeps copying"
            );
        }

        match after.clock_offset_ms {
            offset if offset == before.clock_offset_ms => {}
            0 => tracing::info!(
                event = "clock_skew_resolved",
                "clock skew resolved; history timestamps use this node's clock again"
            ),
            offset => tracing::warn!(
                event = "clock_skew",
                ahead_seconds = -offset / 1_000,
                "this node's clock disagrees with most nodes; history timestamps use the time of the majority; check NTP"
            ),
        }
    }
}

fn sync(path: &Path) {
    let ledger = Files::in_directory(path.parent().unwrap_or(path)).sync();
    if let Err(error) = File::open(path)
        .and_then(|file| file.sync_data())
        .and(ledger)
    {
        tracing::warn!(event = "history_sync_failed", %error, path = %path.display(), "cannot sync the history file");
    }
}
