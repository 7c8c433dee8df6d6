//! A shared registry state with watches.

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::watch;

use crate::watch::Source;
use crate::{Event, History, Key, Notice, Op, Reply, Revision, State};

/// How many events a watch may fall behind.
const PAST: usize = 65_536;

/// The state, shared by writers and watchers. Clones refer to the same state.
#[derive(Clone, Debug)]
pub(crate) struct Replica {
    kept: Arc<Kept>,
}

#[derive(Debug)]
struct Kept {
    now: Mutex<(State, History)>,
    /// Wakes the watchers.
    latest: watch::Sender<Revision>,
}

impl Replica {
    pub(crate) fn new(state: State) -> Self {
        let latest = watch::Sender::new(state.revision());
        let history = History::new(state.revision(), PAST);
        let now = Mutex::new((state, history));
        Self {
            kept: Arc::new(Kept { now, latest }),
        }
    }

    pub(crate) fn apply(&self, op: &Op) -> Reply {
        let mut now = self.lock();
        let (reply, events) = now.0.apply(op);
        now.1.push(events);
        let revision = now.0.revision();
        // Reads and refused writes must not wake every watch.
        self.kept
            .latest
            .send_if_modified(|latest| std::mem::replace(latest, revision) != revision);
        reply
    }

    pub(crate) fn state(&self) -> State {
        self.lock().0.clone()
    }

    #[cfg(feature = "log")]
    pub(crate) fn revision(&self) -> Revision {
        *self.kept.latest.borrow()
    }

    /// Waits until the state has reached `revision`.
    #[cfg(feature = "log")]
    pub(crate) async fn reached(&self, revision: Revision) {
        let mut latest = self.kept.latest.subscribe();
        // `self` holds the sender, so this cannot fail.
        let _ = latest.wait_for(|latest| *latest >= revision).await;
    }

    #[cfg(feature = "log")]
    pub(crate) fn keys(&self) -> usize {
        self.lock().0.keys()
    }

    /// Replaces the state. Watches that are behind the new state receive a gap.
    #[cfg(feature = "log")]
    pub(crate) fn replace(&self, state: State) {
        let revision = state.revision();
        *self.lock() = (state, History::new(revision, PAST));
        self.kept.latest.send_replace(revision);
    }

    pub(crate) fn follow(&self, prefix: Key, after: Revision) -> Follower {
        Follower {
            latest: self.kept.latest.subscribe(),
            replica: self.clone(),
            prefix,
            after,
        }
    }

    fn lock(&self) -> MutexGuard<'_, (State, History)> {
        // Nothing in here panics between two changes that belong together.
        self.kept.now.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Reads a replica's history as it grows.
pub(crate) struct Follower {
    replica: Replica,
    latest: watch::Receiver<Revision>,
    prefix: Key,
    after: Revision,
}

impl Follower {
    /// The last delivered revision.
    #[cfg(feature = "log")]
    pub(crate) const fn after(&self) -> Revision {
        self.after
    }
}

impl Source for Follower {
    fn next(&mut self) -> Pin<Box<dyn Future<Output = Notice> + Send + '_>> {
        Box::pin(async move {
            loop {
                let latest = *self.latest.borrow_and_update();
                // A revision that this registry has not reached comes from another one.
                let since = (self.after <= latest)
                    .then(|| self.replica.lock().1.since(&self.prefix, self.after))
                    .flatten();
                let Some(events) = since else {
                    return Notice::Gap;
                };
                self.after = events.last().map_or(latest, Event::revision);
                if !events.is_empty() {
                    return Notice::Events(events);
                }
                if self.latest.changed().await.is_err() {
                    return Notice::Gap;
                }
            }
        })
    }
}
