//! Drives a process's uptime history as the agent's history thread does, on a file in memory.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use base::{Duration, Slot, Time, Wall};
use health::history::{
    Broken, History, Input, LastRun, Output, Pages, Question, Replicas, Ring, Slice, Sum,
    TargetHistory, name_of,
};
use health::{CheckResult, Recorder, Row};

use super::Cluster;
use crate::record::Uptime;

/// The time that a read of the uptime may take.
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

#[derive(Debug)]
pub(super) struct Uptimes {
    history: History,
    recorder: Recorder,
    /// The time range of the uptime query that is in progress.
    read: Option<Slice>,
}

impl Uptimes {
    pub(super) fn open(file: &HistoryFile, wall: Wall, seed: u64) -> Self {
        Self {
            history: History::new(Box::new(file.clone()), wall, seed),
            recorder: Recorder::default(),
            read: None,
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
                Output::Response(target, histories, silent) => {
                    self.finish_read(node, target as usize, histories, &silent)
                }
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
            let took = Duration::from_millis(20);
            recorder.check(&process.node, slot, (wall, result, took), |_| false);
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

    /// Requests the uptime of every target over the last hour.
    pub(super) fn read_uptime(&mut self, node: usize) {
        let now = self.now;
        let wall = self.wall(node);
        let process = self.machines[node]
            .process
            .as_mut()
            .filter(|it| it.stalled_until <= now);
        let Some((Some(uptimes), view, me)) =
            process.map(|it| (it.uptimes.as_mut(), it.node.view(), &it.name))
        else {
            return;
        };
        let (ring, first) = Ring::for_the_last(Duration::from_hours(1), wall);
        let slice = (ring, first, ring.period_at(wall));
        let replicas = Replicas::new(view);
        uptimes.read = Some(slice);
        let question = |row: &Row| {
            let peers = replicas.of(row).filter(|peer| *peer != me).cloned();
            Some(Question {
                number: self.env.target(row.name())? as u64,
                targets: vec![(name_of(row.name()), peers.collect())],
                slices: vec![slice],
            })
        };
        let questions: Vec<Question> = view.rows(None).filter_map(question).collect();
        questions
            .into_iter()
            .for_each(|it| self.feed_history(node, Input::Request(it)));
        self.schedule_wake(node);
    }

    fn finish_read(
        &mut self,
        node: usize,
        target: usize,
        histories: Vec<TargetHistory>,
        silent: &[Arc<str>],
    ) {
        let wall = self.wall(node);
        let name = Arc::clone(&self.env.targets[target].name);
        let process = &*self.process(node);
        let view = process.node.view();
        let slice = process.uptimes.as_ref().and_then(|it| it.read);
        let (Some(row), Some(slice), Some(mut periods)) =
            (view.get(&name), slice, histories.into_iter().next())
        else {
            return;
        };
        Replicas::new(view).complete(
            (row, &mut periods),
            &[slice],
            (&process.name, silent),
            Some(wall),
        );
        let sum = Sum::of(periods.into_values());
        let uptime = Uptime {
            up: Duration::from_millis(sum.up_ms),
            down: Duration::from_millis(sum.down_ms),
            is_partial: sum.is_partial,
        };
        self.record.nodes[node].uptime.insert(target, uptime);
    }
}
