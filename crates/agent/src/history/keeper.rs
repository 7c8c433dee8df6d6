//! The thread that drives a [`History`]: words in, messages and answers out.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;

use base::{Duration, Slot, Time, Wall};
use health::history::{History, Input, Message, Output, Question};
use tokio::sync::oneshot;

use super::sheet::Sheet;
use super::{Command, Post, Recalled, Surroundings, Told, name_of};
use crate::clock::Clock;

/// How often what was written is synced.
const SYNC_EVERY: Duration = Duration::from_secs(30);
/// How often it is looked which targets are not this node's any more.
const TIDY_EVERY: Duration = Duration::from_hours(6);
/// Copies that one message to another node holds at most.
const RECORDS: usize = 20_000;

/// The thread's state.
pub(super) struct Keeper {
    history: History,
    file: Option<File>,
    clock: Clock,
    around: Weak<dyn Surroundings>,
    post: Post,
    asked: BTreeMap<u64, oneshot::Sender<Recalled>>,
    last: u64,
    sync_at: Time,
    syncing: Option<JoinHandle<()>>,
    tidy_at: Time,
}

impl Keeper {
    pub(super) fn new(
        directory: &Path,
        clock: Clock,
        around: Weak<dyn Surroundings>,
        (seed, post): (u64, Post),
    ) -> Self {
        let sheet = Sheet::open(directory);
        let file = sheet.handle();
        Self {
            history: History::new(Box::new(sheet), clock.wall(), seed),
            file,
            clock,
            around,
            post,
            asked: BTreeMap::new(),
            last: 0,
            sync_at: clock.now() + SYNC_EVERY,
            syncing: None,
            tidy_at: clock.now() + TIDY_EVERY,
        }
    }

    pub(super) fn run(mut self, words: &Receiver<Told>) {
        loop {
            let wait = self.history.deadline();
            let wait = wait.map_or(SYNC_EVERY, |due| due.since(self.clock.now()));
            let heard = words.recv_timeout(wait.min(SYNC_EVERY));
            let wall = match &heard {
                Ok((at, _)) => *at,
                Err(_) => self.clock.wall(),
            };
            let input = match heard.map(|(_, command)| command) {
                Ok(Command::Notes(notes)) => Input::Notes(notes),
                Ok(Command::Heard(from, bytes)) => Input::Heard(from, bytes),
                Ok(Command::Ask(targets, slices, reply)) => {
                    self.last += 1;
                    self.asked.insert(self.last, reply);
                    Input::Ask(Question {
                        number: self.last,
                        targets,
                        slices,
                    })
                }
                Ok(Command::Stop(done)) => {
                    self.give(wall, Input::Stop);
                    // A failure is said with the next write.
                    let _ = self.file.as_ref().map(File::sync_data);
                    let _ = done.send(());
                    continue;
                }
                Err(RecvTimeoutError::Timeout) => Input::Tick,
                Err(RecvTimeoutError::Disconnected) => return,
            };
            self.give(wall, input);
            self.tend(wall);
        }
    }

    fn give(&mut self, wall: Wall, input: Input) {
        self.history.handle(self.clock.now(), wall, input);
        while let Some(output) = self.history.poll() {
            self.carry_out(output);
        }
    }

    fn carry_out(&mut self, output: Output) {
        match output {
            Output::Share(records) => {
                for (node, records) in self.by_keeper(records) {
                    for part in records.chunks(RECORDS) {
                        let message = Message::Cells(part.to_vec());
                        (self.post)(Arc::clone(&node), message.encode());
                    }
                }
            }
            Output::Lack(names) => {
                let names = names.into_iter().map(|(slot, n, since)| (slot, (n, since)));
                for (node, names) in self.by_keeper(names.collect()) {
                    (self.post)(node, Message::Lack(names).encode());
                }
            }
            Output::Say(node, message) => (self.post)(node, message.encode()),
            Output::Told(number, pasts, silent) => {
                if let Some(reply) = self.asked.remove(&number) {
                    let _ = reply.send(Recalled { pasts, silent });
                }
            }
        }
    }

    /// What concerns these slots, by the other nodes that keep their targets.
    fn by_keeper<T: Copy>(&self, all: Vec<(Slot, T)>) -> BTreeMap<Arc<str>, Vec<T>> {
        let mut nodes: BTreeMap<Arc<str>, Vec<T>> = BTreeMap::new();
        let Some(around) = self.around.upgrade() else {
            return nodes;
        };
        let view = around.view();
        for (slot, what) in all {
            for name in view.owners(slot).filter(|n| *n != around.name()) {
                match nodes.get_mut(name) {
                    Some(known) => known.push(what),
                    None => drop(nodes.insert(Arc::clone(name), vec![what])),
                }
            }
        }
        nodes
    }

    /// What is done now and then.
    fn tend(&mut self, wall: Wall) {
        let now = self.clock.now();
        if now >= self.sync_at {
            self.sync_at = now + SYNC_EVERY;
            self.sync();
        }
        let Some(around) = self.around.upgrade() else {
            return;
        };
        let (targets, broken) = self.history.tally();
        around.remembers(targets as u64, broken);
        if now >= self.tidy_at {
            self.tidy_at = now + TIDY_EVERY;
            let (view, me) = (around.view(), around.name());
            let is_kept = |row: &&health::Row| {
                view.fleet().is_none() || view.owners(row.slot).any(|name| name == me)
            };
            let kept = view.rows(None).filter(is_kept);
            let kept = kept.map(|row| name_of(row.name())).collect();
            self.give(wall, Input::Keep(kept));
        }
    }

    /// Beside this thread: a slow disk may take longer than readers wait.
    fn sync(&mut self) {
        let is_idle = self.syncing.as_ref().is_none_or(JoinHandle::is_finished);
        let file = self.file.as_ref().and_then(|file| file.try_clone().ok());
        if let Some(file) = file.filter(|_| is_idle) {
            let thread = std::thread::Builder::new().name("history-sync".into());
            self.syncing = thread.spawn(move || drop(file.sync_data())).ok();
        }
    }
}
