//! Drives a process's uptime history as the agent's history thread does, on files in memory.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use base::{Duration, Slot, Time, Wall};
use health::{CheckResult, LastRun, Phase, Phases};
use history::ledger::{Archive, Folder, Ledger, Month, Span, Timelines};
use history::{Broken, History, Input, Output, Pages, Recorder, Replicas};

use super::Cluster;
use crate::record::Uptime;

/// How long before the end of a run the uptime is read.
pub(super) const READ_TIME: Duration = Duration::from_millis(500);

/// A history file, which outlives the process.
#[derive(Clone, Debug, Default)]
pub(super) struct HistoryFile(Arc<Mutex<Vec<u8>>>);

impl HistoryFile {
    /// Returns a file with its own copy of the bytes, whereas `clone` shares the bytes.
    pub(super) fn copy(&self) -> Self {
        Self(Arc::new(Mutex::new(self.bytes().clone())))
    }

    fn bytes(&self) -> MutexGuard<'_, Vec<u8>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Pages for HistoryFile {
    fn read(&mut self, at: u64, into: &mut [u8]) -> Result<(), Broken> {
        let bytes = self.bytes();
        let bytes = bytes.get(at as usize..).unwrap_or_default();
        let (known, missing) = into.split_at_mut(into.len().min(bytes.len()));
        known.copy_from_slice(&bytes[..known.len()]);
        missing.fill(0);
        Ok(())
    }

    fn write(&mut self, at: u64, new: &[u8]) -> Result<(), Broken> {
        let mut bytes = self.bytes();
        let end = at as usize + new.len();
        if bytes.len() < end {
            bytes.resize(end, 0);
        }
        bytes[at as usize..end].copy_from_slice(new);
        Ok(())
    }

    fn size(&self) -> u64 {
        self.bytes().len() as u64
    }
}

/// The files of a ledger, which outlive the process.
#[derive(Clone, Debug, Default)]
pub(super) struct LedgerFolder(Arc<Mutex<BTreeMap<Month, HistoryFile>>>);

impl LedgerFolder {
    fn files(&self) -> MutexGuard<'_, BTreeMap<Month, HistoryFile>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds the chunks of `other`, as a backup and a restore do.
    pub(super) fn merge(&self, other: &Self) {
        let mut archive = Archive::open(Box::new(self.clone()));
        for file in other.files().values() {
            archive.merge(&file.bytes());
        }
        archive.flush();
    }
}

impl Folder for LedgerFolder {
    fn months(&self) -> Vec<Month> {
        self.files().keys().copied().collect()
    }

    fn open(&self, month: Month) -> Box<dyn Pages> {
        Box::new(self.files().entry(month).or_default().clone())
    }

    fn remove(&self, month: Month) {
        self.files().remove(&month);
    }
}

#[derive(Debug)]
pub(super) struct Uptimes {
    history: History,
    recorder: Recorder,
}

impl Uptimes {
    pub(super) fn open(file: &HistoryFile, ledger: Ledger, wall: Wall, seed: u64) -> Self {
        let mut history = History::new(Box::new(file.clone()), wall, seed);
        history.keep_ledger(ledger);
        Self {
            history,
            recorder: Recorder::default(),
        }
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.history.deadline()
    }

    pub(super) fn last_run(&self) -> Option<LastRun> {
        self.history.totals().last_run
    }
}

impl Cluster {
    fn feed_history(&mut self, node: usize, input: Input) {
        let input = self.distort_history(input);
        let now = self.now;
        let wall = self.wall(node);
        let process = self.process(node);
        let Some(uptimes) = &mut process.uptimes else {
            return;
        };
        uptimes
            .history
            .handle(process.clock.local(now), wall, input);
        let outputs: Vec<Output> = std::iter::from_fn(|| uptimes.history.poll()).collect();
        for output in outputs {
            match output {
                Output::Send(peer, bytes) => {
                    let post = super::Message::Input(health::Input::Post(peer, bytes));
                    self.send_at(now, node, post);
                }
                Output::Response(..) => {}
            }
        }
    }

    /// Passes a node's output to the uptime history, if the output is relevant to it.
    pub(super) fn note_history(&mut self, node: usize, output: &health::Output) {
        if self.process(node).uptimes.is_none() {
            return;
        }

        let is_clustered = self.record.nodes[node]
            .boots
            .last()
            .is_some_and(|it| !it.is_standalone);
        let wall = self.wall(node);
        let process = self.process(node);
        let recorder = &mut process.uptimes.as_mut().expect("checked above").recorder;
        let mut check = |slot: Slot, result: CheckResult| {
            let mut phases = Phases::default();
            phases.add(Phase::Processing, Duration::from_millis(20));
            recorder.check(&process.node, slot, (wall, result, phases), |_| false);
        };

        match output {
            health::Output::Judged(slot, result) | health::Output::Overall(slot, result) => {
                check(*slot, *result)
            }
            health::Output::Define(slot, definition, _) => {
                recorder.define(*slot, definition, is_clustered)
            }
            health::Output::Undefine(slot) => recorder.undefine(*slot),
            health::Output::Event(event) | health::Output::ZoneEvent(event) => {
                recorder.transition(event)
            }
            health::Output::Posted(from, bytes) => {
                self.feed_history(node, Input::Received(Arc::clone(from), bytes.clone()))
            }
            _ => {}
        }
    }

    /// Passes the recorder's pending notes to the uptime history, along with the nodes that keep each
    /// target's history. Does so only if `is_due` is set or the recorder has an urgent note.
    pub(super) fn update_history(&mut self, node: usize, is_due: bool) {
        if self.process(node).uptimes.is_none() {
            return;
        }
        let wall = self.wall(node);
        let process = self.process(node);
        let recorder = &mut process.uptimes.as_mut().expect("checked above").recorder;
        recorder.follow_owners(&process.node, wall, |_| false);
        if is_due || recorder.is_due(usize::MAX) {
            let notes = recorder.take();
            let layout = Replicas::new(process.node.view()).layout(&process.name, true);
            self.feed_history(node, Input::Notes(notes));
            self.feed_history(node, Input::Layout(layout));
        }
        if is_due && self.process(node).is_ready() {
            self.feed_history(node, Input::Running(self.is_current(node)));
            let view = Arc::clone(self.process(node).node.view());
            self.feed_history(node, Input::Targets(view));
        }
    }

    pub(super) fn tick_history(&mut self, node: usize) {
        let now = self.now;
        let process = self.process(node);
        let due = process.uptimes.as_ref().and_then(Uptimes::deadline);
        if due.is_some_and(|due| due <= process.clock.local(now)) {
            self.feed_history(node, Input::Tick);
        }
    }

    pub(super) fn save_history(&mut self, node: usize) {
        self.update_history(node, true);
        self.feed_history(node, Input::Checkpoint);
    }

    /// Reads the uptime of every target from the node's ledger.
    pub(super) fn read_uptime(&mut self, node: usize) {
        let now = self.now;
        if self.machines[node]
            .process
            .as_ref()
            .is_none_or(|it| it.stalled_until > now)
        {
            return;
        }

        self.feed_history(node, Input::Tick);
        let process = self.process(node);
        let view = Arc::clone(process.node.view());
        let Some(ledger) = process.uptimes.as_mut().and_then(|it| it.history.ledger()) else {
            return;
        };

        let mut timelines = Timelines::default();
        let status = ledger.read(Span::ALWAYS, &mut timelines);
        for row in view.rows(None) {
            let course = timelines.course_of(row.name(), status.settled_until).live();
            let tally = course.tally(Span::ALWAYS);
            let uptime = Uptime {
                up: Duration::from_millis(tally.without.up_ms()),
                down: Duration::from_millis(tally.without.down_ms()),
                is_partial: tally.is_partial() || !status.silent.is_empty(),
            };
            if let Some(target) = self.env.target(row.name()) {
                self.record.nodes[node].uptime.insert(target, uptime);
            }
        }
    }
}
