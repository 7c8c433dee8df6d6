//! The resources that the child holds or is about to get. Removing one from here releases it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rebalanser::{Event, Work};
use tokio::time::Instant;

use super::protocol::Request;
use super::suspects::{Suspects, WINDOW};
use crate::run::guarded::{KILL_MARGIN, time_left};

/// Requests are encoded in batches of about this size, as late as possible, so that the time in a stop is current.
const BATCH_BYTES: usize = 4096;

/// A resource's name and token.
pub(super) type Key = (String, u64);

/// The queues are subsets of `held` or of the lines in the pipe, so a child that reads nothing cannot make them grow.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    held: BTreeMap<Key, Work>,
    unsent_starts: BTreeSet<Key>,
    unsent_stops: BTreeSet<Key>,
    /// When the child got each start.
    sent: BTreeMap<Key, Instant>,
    /// The resources that an ended run may still use, with their tokens in `held`. Only the child can release them.
    retained: BTreeMap<String, u64>,
    /// The child has read its first line. It gets no start before, so that a stop need not wait for it.
    has_greeted: bool,
    /// The number of bytes in all batches for this child.
    batched: u64,
    /// The starts that the child acknowledges by reading them, by the position in its input at which they end.
    unread: BTreeMap<u64, Key>,
    suspects: Suspects,
    /// With a progress deadline, the child acknowledges a start with its first report instead.
    progress_deadline: Option<Duration>,
    /// The child has written `died`, so later starts were withheld from it.
    has_died: bool,
    /// The child has written `restart`, so later starts are withheld from it.
    is_restarting: bool,
}

impl Ledger {
    pub(super) fn new(progress_deadline: Option<Duration>) -> Self {
        Self {
            progress_deadline,
            ..Self::default()
        }
    }

    /// Applies an event of the member. Returns the deadline that the event sets for the child, if any.
    pub(super) fn apply(&mut self, event: Event) -> Option<Instant> {
        match event {
            Event::Start(work) => {
                let key = (work.resource().to_owned(), work.token());
                let deadline = work.ends_by();
                if let Some(token) = self.retained.get_mut(&key.0) {
                    let ended = (key.0.clone(), std::mem::replace(token, key.1));
                    self.forget(&ended);
                } else if work.is_stopped() {
                    // After a pause of this process, the start may be out of date.
                    return None;
                }
                if self.suspects.crashes.contains_key(&key.0) {
                    self.suspects.waiting.insert(key.clone());
                } else {
                    self.unsent_starts.insert(key.clone());
                }
                self.held.insert(key, work);
                Some(deadline)
            }
            Event::Stop {
                resource, token, ..
            } => {
                let key = (resource.to_string(), token);
                if self.unsent_starts.remove(&key) || self.suspects.waiting.remove(&key) {
                    self.withdraw(&key);
                }
                let deadline = self.held.get(&key)?.ends_by();
                self.unsent_stops.insert(key);
                Some(deadline)
            }
            Event::Prepare(_) | Event::Aborted(_) => None,
        }
    }

    /// Gives up a start that the child has not been sent. If the resource is retained, the child must still stop it.
    fn withdraw(&mut self, key: &Key) {
        if self.retained.contains_key(&key.0) {
            self.sent.insert(key.clone(), Instant::now());
        } else {
            self.held.remove(key);
        }
    }

    fn forget(&mut self, key: &Key) -> Option<Work> {
        self.sent.remove(key);
        self.unsent_starts.remove(key);
        self.unsent_stops.remove(key);
        self.held.remove(key)
    }

    /// The next lines for the child, stops first. `may_start` is whether it may be given more work.
    pub(super) fn next_batch(&mut self, may_start: bool) -> Vec<u8> {
        if self.batched == 0 {
            let hello = Request::Hello.line();
            self.batched = hello.len() as u64;
            return hello.into_bytes();
        }

        let may_start = may_start && self.has_greeted && !self.is_restarting;
        let mut batch = Vec::new();
        while batch.len() < BATCH_BYTES {
            let line = if let Some(key) = self.unsent_stops.pop_first() {
                let timeout = time_left(self.held[&key].ends_by());
                let resource = &key.0;
                let token = key.1;
                Request::Stop {
                    resource,
                    token,
                    timeout,
                }
                .line()
            } else if may_start && let Some(key) = self.unsent_starts.pop_first() {
                if self.held[&key].is_stopped() {
                    self.withdraw(&key);
                    continue;
                }
                self.start_line(key)
            } else {
                break;
            };

            self.batched += line.len() as u64;
            batch.extend(line.bytes());
        }
        batch
    }

    fn start_line(&mut self, key: Key) -> String {
        let request = Request::Start {
            resource: &key.0,
            token: key.1,
            progress_ms: self.progress_deadline.map(|deadline| deadline.as_millis()),
        };
        let line = request.line();
        self.sent.insert(key.clone(), Instant::now());
        match self.progress_deadline {
            Some(_) => self.held[&key].report_progress(),
            None => drop(self.unread.insert(self.batched + line.len() as u64, key)),
        }
        line
    }

    /// Acknowledges the starts within the first `bytes` of the child's input.
    pub(super) fn record_read(&mut self, bytes: u64) {
        self.has_greeted |= bytes >= self.batched;
        let unread = self.unread.split_off(&(bytes + 1));
        let read = std::mem::replace(&mut self.unread, unread);
        for work in read.values().filter_map(|key| self.held.get(key)) {
            work.mark_started();
        }
    }

    pub(super) const fn has_greeted(&self) -> bool {
        self.has_greeted
    }

    /// A report can cross a `stopped` from another thread of the child, so one for unknown work is not an error.
    pub(super) fn record_progress(&self, key: &Key) {
        if self.progress_deadline.is_some() && self.sent.contains_key(key) {
            self.held[key].mark_started();
            self.held[key].report_progress();
        }
    }

    pub(super) fn record_unserved(&self, key: &Key) {
        if self.sent.contains_key(key) {
            self.held[key].mark_unserved();
        }
    }

    /// Keeps the starts that arrive while the child shuts down from counting as failed.
    pub(super) fn record_died(&mut self) {
        self.has_died = true;
    }

    pub(super) const fn record_restart(&mut self) {
        self.is_restarting = true;
    }

    /// Keeps the resources that wait for the child, or for its exit, from counting as hanging. If `is_late`, that
    /// excludes the wait for its first read, or a child that hangs at its start would keep its resources.
    pub(super) fn extend_waiting(&self, is_late: bool) {
        if self.is_restarting {
            self.held.values().for_each(Work::report_progress);
        } else if self.has_greeted || !is_late {
            for key in self.unsent_starts.iter().chain(&self.suspects.waiting) {
                self.held[key].report_progress();
            }
        }
    }

    /// Takes back a resource that the child has stopped. `None` if it does not hold the resource under this token.
    pub(super) fn take(&mut self, resource: &str, token: u64) -> Option<Work> {
        let key = (resource.to_owned(), token);
        self.sent.get(&key)?;
        self.suspects.crashes.remove(resource);
        self.retained.remove(resource);
        self.forget(&key)
    }

    /// Like [`Self::take`], for a resource that the child may still use.
    pub(super) fn retain(&mut self, resource: &str, token: u64) -> Option<&Work> {
        let key = (resource.to_owned(), token);
        self.sent.get(&key)?;
        self.suspects.crashes.remove(resource);
        self.retained.insert(resource.to_owned(), token);
        self.held.get(&key)
    }

    /// Queues the starts of suspects that are due.
    pub(super) fn admit_suspects(&mut self, now: Instant) {
        let last_start = self.sent.values().max().copied();
        self.unsent_starts
            .extend(self.suspects.next_wave(now, last_start));
    }

    /// Releases the resources of a child that has announced its exit.
    pub(super) fn release_after_restart(&mut self) {
        let next = Self::new(self.progress_deadline);
        let Self {
            held,
            sent,
            mut suspects,
            ..
        } = std::mem::replace(self, next);

        let mut crashes = BTreeMap::new();
        let mut unstarted = Vec::new();
        for (key, work) in held {
            if sent.contains_key(&key) {
                work.mark_interrupted();
            } else {
                crashes.extend(suspects.crashes.remove_entry(&key.0));
                unstarted.push(work);
            }
        }

        self.suspects = Suspects::new(crashes);
        for work in unstarted {
            self.apply(Event::Start(work));
        }
    }

    /// Whether the child was asked to stop something that it still holds.
    pub(super) fn has_stops(&self) -> bool {
        self.held.values().any(Work::is_stopped)
    }

    /// Releases the resources of a dead child that failed at `crashed`.
    ///
    /// If it was killed because one resource did not stop, the others have not failed. If it ran some resources for a
    /// while and crashed just after it got others, only those have failed. Otherwise the child itself may be broken,
    /// and all have failed.
    pub(super) fn release_after_crash(&mut self, crashed: Instant) {
        let next = Self::new(self.progress_deadline);
        let Self {
            held,
            sent,
            suspects,
            has_died,
            ..
        } = std::mem::replace(self, next);

        // The guard kills one margin early, and its clock may be slightly faster.
        let is_overdue = held
            .values()
            .any(|work| work.is_stopped() && work.ends_by() < crashed + KILL_MARGIN * 2);
        let is_recent =
            |start: &Instant| !is_overdue && crashed.saturating_duration_since(*start) < WINDOW;
        let recent = sent.values().filter(|start| is_recent(start)).count();
        let is_isolated = is_overdue || (0 < recent && recent < sent.len());

        let mut crashes = BTreeMap::new();
        let mut unstarted = Vec::new();
        for (key, work) in held.into_iter().filter(|(_, work)| !work.is_stopped()) {
            let before = suspects.crashes.get(&key.0).copied().unwrap_or(0);
            let was_recent = sent.get(&key).map(is_recent);
            match was_recent {
                Some(true) => drop(crashes.insert(key.0, before + 1)),
                None if before > 0 && (recent > 0 || is_overdue) => {
                    crashes.insert(key.0, before);
                }
                _ => {}
            }

            match was_recent {
                Some(false) if is_isolated => work.mark_completed(),
                // No child has seen this token, so the next one can have it.
                None if is_isolated || has_died => unstarted.push(work),
                _ => work.mark_failed(),
            }
        }

        self.suspects = Suspects::new(crashes);
        for work in unstarted {
            self.apply(Event::Start(work));
        }
    }

    /// The work that must end first.
    pub(super) fn most_urgent(&self) -> Option<&Work> {
        self.held.values().min_by_key(|work| work.ends_by())
    }

    pub(super) fn len(&self) -> usize {
        self.held.len()
    }
}
