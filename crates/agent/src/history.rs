//! The memory of months on a thread of its own, with its file.
//!
//! The driver hands over what checks say once a second and never waits: a disk that stands still costs
//! what it can't take, and no check. Readers ask through [`Memory`]. What is counted, and how copies
//! are joined, is `health::history`.

mod keeper;
mod sheet;
mod uptime;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::mpsc::{SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, OnceLock, Weak};

use base::{Duration, Wall};
use health::history::{Note, Past, Ring, Slice};
use health::{Row, View};
use tokio::sync::oneshot;

use crate::clock::Clock;
use keeper::Keeper;

pub use uptime::percent_in_words;
pub(crate) use uptime::{Uptime, cell_percent};

/// Batches that may wait: a minute of them.
const WAITING: usize = 64;
/// How long a reader waits at most; other nodes have 400 ms.
const PATIENCE: Duration = Duration::from_millis(900);

/// The node around the memory, as far as that must know it.
pub trait Surroundings: Send + Sync {
    /// What everyone sees.
    fn view(&self) -> Arc<View>;
    /// The node's name.
    fn name(&self) -> &Arc<str>;
    /// How many targets are remembered, and how often the file could not be written.
    fn remembers(&self, targets: u64, failures: u64);
}

/// Takes a message for the memory of another node, by its name.
pub type Post = Box<dyn Fn(Arc<str>, Vec<u8>) + Send>;

/// The way to the thread.
#[derive(Debug, Default)]
pub struct Memory(OnceLock<(Clock, SyncSender<Told>)>);

/// What the thread is told, and when: it may hear of it much later, and time must run evenly there.
type Told = (Wall, Command);

/// What the thread is told.
#[derive(Debug)]
enum Command {
    Notes(Vec<Note>),
    Heard(Arc<str>, Vec<u8>),
    Ask(
        Vec<(u64, Vec<Arc<str>>)>,
        Vec<Slice>,
        oneshot::Sender<Recalled>,
    ),
    Stop(SyncSender<()>),
}

/// What is remembered of some targets, in their order, and which nodes did not say what they know.
#[derive(Clone, Debug, Default)]
pub struct Recalled {
    /// By target.
    pub pasts: Vec<Past>,
    /// Nodes that did not answer in time.
    pub silent: Vec<Arc<str>>,
}

impl Memory {
    /// Starts the thread over the history file of this directory; `seed` is random.
    ///
    /// # Errors
    /// When there can be no thread. A file that can't be used is said, and nothing is kept.
    pub fn start(
        &self,
        directory: &Path,
        clock: Clock,
        around: Weak<dyn Surroundings>,
        (seed, post): (u64, Post),
    ) -> std::io::Result<()> {
        let (to, words) = sync_channel(WAITING);
        let directory = directory.to_owned();
        let thread = std::thread::Builder::new().name("history".into());
        thread.spawn(move || {
            // A disk that does not answer must not hold up the start.
            let keeper = Keeper::new(&directory, clock, around, (seed, post));
            keeper.run(&words);
        })?;
        let _ = self.0.set((clock, to));
        Ok(())
    }

    /// Hands over what checks say, without waiting.
    ///
    /// # Errors
    /// Gives back what there is no room for.
    pub fn note(&self, notes: Vec<Note>) -> Result<(), Vec<Note>> {
        match self.tell(Command::Notes(notes)) {
            Err(Command::Notes(notes)) => Err(notes),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Something came from the memory of another node.
    pub fn heard(&self, from: Arc<str>, bytes: Vec<u8>) {
        let _ = self.tell(Command::Heard(from, bytes));
    }

    /// Gives back what there is no room for.
    fn tell(&self, command: Command) -> Result<(), Command> {
        let Some((clock, to)) = self.0.get() else {
            return Ok(());
        };
        match to.try_send((clock.wall(), command)) {
            Err(TrySendError::Full((_, command))) => Err(command),
            Ok(()) | Err(TrySendError::Disconnected(_)) => Ok(()),
        }
    }

    /// Writes what was seen so far; waits for it a moment.
    pub(crate) fn stop(&self) {
        let (done, is_done) = sync_channel(1);
        if self.0.get().is_some() && self.tell(Command::Stop(done)).is_ok() {
            let _ = is_done.recv_timeout(Duration::from_millis(500));
        }
    }

    /// What is remembered of these targets in these periods, by this node (`me`) and others.
    pub(crate) async fn recall(
        &self,
        me: &Arc<str>,
        (view, rows): (&View, &[&Row]),
        slices: Vec<Slice>,
    ) -> Recalled {
        let whom = |row: &Row| {
            let owners = view.owners(row.slot).filter(|name| *name != me);
            owners.cloned().collect()
        };
        let targets = rows.iter().map(|row| (name_of(row.name()), whom(row)));
        let (reply, answer) = oneshot::channel();
        let nothing = || Recalled {
            pasts: vec![BTreeMap::new(); rows.len()],
            silent: vec![Arc::clone(me)],
        };
        let ask = Command::Ask(targets.collect(), slices, reply);
        if self.0.get().is_none() || self.tell(ask).is_err() {
            return nothing();
        }
        let answer = tokio::time::timeout(PATIENCE, answer).await;
        answer.ok().and_then(Result::ok).unwrap_or_else(nothing)
    }
}

/// What stands for a target's name in its memory.
#[must_use]
pub(crate) fn name_of(target: &str) -> u64 {
    base::hash64(target.as_bytes())
}

/// The periods that say how the last `over` were.
pub(crate) fn slice(over: Duration, now: Wall) -> Slice {
    let (ring, from) = Ring::for_the_last(over, now);
    (ring, from, ring.period_at(now))
}
