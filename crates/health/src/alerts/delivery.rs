//! The delivery state of one sink: its records, the message in flight, and failures.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use base::{Duration, Time, Wall};

use super::message::Message;
use super::plan::Sink;
use super::sender::Failure;
use super::subject::Kind;
use super::told::Told;

/// Attempts without an answer that are remembered: their answer may still come.
const LATE_MAX: usize = 16;
/// After a failure this node waits, longer each time, up to this.
const BACK_OFF_MAX: Duration = Duration::from_secs(60);

/// One sink, as this node sees it.
#[derive(Debug, Default)]
pub(super) struct Delivery {
    /// The sink's config; `None` if it is not configured on this node.
    pub(super) sink: Option<Arc<Sink>>,
    /// The candidate senders, best first.
    pub(super) order: Vec<Arc<str>>,
    pub(super) told: BTreeMap<Arc<str>, Vec<Told>>,
    pub(super) failures: BTreeMap<Arc<str>, Failure>,
    pub(super) attempt: Option<Attempt>,
    late: VecDeque<Attempt>,
    /// Troubles whose first message came from this node and was definitely not delivered.
    pub(super) refused: BTreeSet<(Arc<str>, Kind, Wall)>,
    /// By which silence a subject was held back last.
    pub(super) held: BTreeMap<Arc<str>, Arc<str>>,
    pub(super) failed: u32,
    pub(super) not_before: Time,
    /// The sink has asked for a retry later.
    pub(super) postponed: Option<Failure>,
    /// Since when a message has been delayed for batching.
    pub(super) begins_since: Option<Time>,
    pub(super) ends_since: Option<Time>,
    pub(super) repeat_at: Time,
}

/// A message on its way.
#[derive(Debug)]
pub(super) struct Attempt {
    pub(super) message: Message,
    /// The message's items as delivery records.
    pub(super) items: Vec<(Arc<str>, Told)>,
    /// Writes that must be safe before it goes out.
    pub(super) waits: BTreeSet<u64>,
    pub(super) is_sent: bool,
    /// When this is given up: waiting for the writes, or for an answer.
    pub(super) until: Time,
    /// The troubles that it reports for the first time.
    pub(super) fresh: BTreeSet<(Arc<str>, Kind, Wall)>,
}

impl Delivery {
    /// Stops waiting for the current attempt, but keeps it in case the answer still comes.
    pub(super) fn give_up(&mut self) {
        if self.late.len() == LATE_MAX {
            self.late.pop_front();
        }
        self.late.extend(self.attempt.take());
    }

    /// The attempt that an answer belongs to, and whether it is late.
    pub(super) fn answered(&mut self, id: u64) -> Option<(Attempt, bool)> {
        if self.attempt.as_ref().is_some_and(|a| a.message.id == id) {
            return self.attempt.take().map(|attempt| (attempt, false));
        }
        let at = self.late.iter().position(|a| a.message.id == id)?;
        self.late.remove(at).map(|attempt| (attempt, true))
    }

    /// Puts a record in, or over what is there of the same trouble.
    pub(super) fn put(&mut self, id: &Arc<str>, told: Told) {
        let all = self.told.entry(Arc::clone(id)).or_default();
        match all
            .iter_mut()
            .find(|one| (one.kind, one.began) == (told.kind, told.began))
        {
            Some(one) => *one = told,
            None => all.push(told),
        }
    }

    /// Takes a record out.
    pub(super) fn take(&mut self, id: &Arc<str>, told: &Told) {
        if let Some(all) = self.told.get_mut(id) {
            all.retain(|one| (one.kind, one.began) != (told.kind, told.began));
            if all.is_empty() {
                self.told.remove(id);
            }
        }
    }

    /// Waits longer after each failure.
    pub(super) fn back_off(&mut self, now: Time) {
        self.failed = self.failed.saturating_add(1);
        let seconds = 1_u64 << self.failed.min(7);
        self.not_before = now + Duration::from_secs(seconds).min(BACK_OFF_MAX);
    }
}
