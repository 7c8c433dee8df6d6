//! The queues of the history thread: check results, replication and reads, each with its own limit.
//!
//! Check results always go first and the other two take turns, so readers can neither fill the
//! recording queue nor delay it by more than one read.

use std::collections::VecDeque;
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use base::{Duration, Time, Wall};
use history::ledger::Ledger;
use history::{Export, Message, Note, Question};
use net::clock::Clock;
use tokio::sync::oneshot;

use super::HistoryResponse;
use crate::storage::backup::Piece;

/// Check results that may wait: a minute at 10,000 checks a second.
const NOTES_MAX: usize = 600_000;
/// The limit on distinct queued reads. Identical reads share an entry.
const READS_MAX: usize = 256;
/// Commands and peer messages that may wait, and the bytes of those messages.
const OTHERS_MAX: usize = 4_096;
const BYTES_MAX: usize = 32 << 20;

/// The clients that wait for the same read.
pub(super) type Readers = Vec<oneshot::Sender<Arc<HistoryResponse>>>;

#[derive(Debug)]
pub(super) enum Command {
    Notes(Vec<Note>),
    Received(Arc<str>, Vec<u8>),
    Request(Question, Readers),
    Checkpoint,
    Export(Export, SyncSender<(Export, Option<Piece>)>),
    Ledger(Job),
    Leave,
    Stop(SyncSender<()>),
}

/// A reader's access to the ledger.
pub(super) struct Job(pub(super) Box<dyn FnOnce(&mut Ledger) + Send>);

impl std::fmt::Debug for Job {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Job")
    }
}

#[derive(Debug)]
pub(super) struct Inbox {
    pub(super) clock: Clock,
    queues: Mutex<Queues>,
    arrived: Condvar,
}

#[derive(Debug, Default)]
struct Queues {
    /// With the time of arrival: after a stall, the thread must still see time pass evenly.
    notes: VecDeque<((Time, Wall), Vec<Note>)>,
    note_count: usize,
    others: VecDeque<Command>,
    reads: VecDeque<Command>,
    bytes: usize,
    is_turn_of_reads: bool,
}

impl Inbox {
    pub(super) fn new(clock: Clock) -> Self {
        Self {
            clock,
            queues: Mutex::default(),
            arrived: Condvar::new(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Queues> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn note(&self, notes: Vec<Note>) -> Result<(), Vec<Note>> {
        let mut queues = self.lock();
        if queues.note_count >= NOTES_MAX {
            return Err(notes);
        }
        queues.note_count += notes.len() + 1;
        queues
            .notes
            .push_back(((self.clock.now(), self.clock.wall()), notes));
        self.arrived.notify_one();
        Ok(())
    }

    /// Drops the message if its queue is full. The sender repeats it or reports a partial result.
    pub(super) fn receive(&self, from: Arc<str>, bytes: Vec<u8>) {
        let queues = &mut *self.lock();
        let (queue, max) = if Message::is_read(&bytes) {
            (&mut queues.reads, READS_MAX)
        } else {
            // The other half is reserved for local commands.
            (&mut queues.others, OTHERS_MAX / 2)
        };
        if queue.len() < max && queues.bytes < BYTES_MAX {
            queues.bytes += bytes.len();
            queue.push_back(Command::Received(from, bytes));
            self.arrived.notify_one();
        }
    }

    pub(super) fn command(&self, command: Command) {
        let others = &mut self.lock().others;
        match command {
            Command::Stop(_) => others.push_front(command),
            _ if others.len() < OTHERS_MAX => others.push_back(command),
            _ => {}
        }
        self.arrived.notify_one();
    }

    /// Queues a read. The receiver fails immediately if the queue is full.
    pub(super) fn query(&self, question: Question) -> oneshot::Receiver<Arc<HistoryResponse>> {
        let (reply, response) = oneshot::channel();
        let reads = &mut self.lock().reads;
        let equal = reads.iter_mut().find_map(|read| match read {
            Command::Request(other, readers) if *other == question => Some(readers),
            _ => None,
        });
        if let Some(readers) = equal {
            readers.retain(|reader| !reader.is_closed());
            readers.push(reply);
        } else if reads.len() < READS_MAX {
            reads.push_back(Command::Request(question, vec![reply]));
            self.arrived.notify_one();
        }
        response
    }

    /// Waits for the next command and returns it with the time at which to handle it.
    pub(super) fn take(&self, timeout: Duration) -> ((Time, Wall), Option<Command>) {
        let is_empty = |queues: &mut Queues| {
            queues.notes.is_empty() && queues.others.is_empty() && queues.reads.is_empty()
        };
        let waited = self
            .arrived
            .wait_timeout_while(self.lock(), timeout, is_empty);
        let (mut queues, _) = waited.unwrap_or_else(PoisonError::into_inner);

        if let Some((at, notes)) = queues.notes.pop_front() {
            queues.note_count -= notes.len() + 1;
            return (at, Some(Command::Notes(notes)));
        }

        queues.is_turn_of_reads ^= true;
        let reads_first = queues.is_turn_of_reads;
        let Queues { reads, others, .. } = &mut *queues;
        let command = if reads_first {
            reads.pop_front().or_else(|| others.pop_front())
        } else {
            others.pop_front().or_else(|| reads.pop_front())
        };
        if let Some(Command::Received(_, bytes)) = &command {
            queues.bytes -= bytes.len();
        }
        ((self.clock.now(), self.clock.wall()), command)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn question(name: u64) -> Question {
        Question {
            number: 0,
            targets: vec![(name, Vec::new())],
            slices: Vec::new(),
        }
    }

    #[test]
    fn a_flood_of_reads_neither_displaces_nor_delays_recording_and_replication() {
        let inbox = Inbox::new(Clock::start());
        for name in 0..5_000 {
            drop(inbox.query(question(name)));
            inbox.receive(
                "b".into(),
                Message::Request(1, Vec::new(), vec![name]).encode(),
            );
        }
        assert_eq!(inbox.lock().reads.len(), READS_MAX);
        inbox.receive("b".into(), Message::Cells(Vec::new()).encode());
        assert_eq!(inbox.note(vec![Note::Dropped]), Ok(()));
        let [first, _, third] = [(); 3].map(|()| inbox.take(Duration::ZERO).1);
        assert!(matches!(first, Some(Command::Notes(_))));
        assert!(matches!(third, Some(Command::Received(_, bytes)) if !Message::is_read(&bytes)));
    }

    #[test]
    fn equal_reads_are_served_together() {
        let inbox = Inbox::new(Clock::start());
        let waiting: Vec<_> = (0..1_000).map(|_| inbox.query(question(1))).collect();
        let (_, command) = inbox.take(Duration::ZERO);
        assert!(
            matches!(command, Some(Command::Request(_, readers)) if readers.len() == waiting.len())
        );
    }
}
