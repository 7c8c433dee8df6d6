//! The resources that the child holds or is about to get. Removing one from here releases it.

use std::collections::{BTreeMap, BTreeSet};

use rebalanser::{Event, Work};
use tokio::time::Instant;

use super::protocol::Request;
use super::suspects::{Suspects, WINDOW};
use crate::guarded::time_left;

/// Requests are encoded in batches of about this size, as late as possible, so that the time in a stop is current.
const BATCH_BYTES: usize = 4096;

/// A resource's name and token.
pub(super) type Key = (String, u64);

/// All queues are subsets of `held`, so a child that reads nothing cannot make them grow.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    held: BTreeMap<Key, Work>,
    unsent_starts: BTreeSet<Key>,
    unsent_stops: BTreeSet<Key>,
    /// When the child got each start.
    sent: BTreeMap<Key, Instant>,
    suspects: Suspects,
}

impl Ledger {
    /// Applies an event of the member. Returns the deadline that the event sets for the child, if any.
    pub(super) fn apply(&mut self, event: Event) -> Option<Instant> {
        match event {
            Event::Start(work) => {
                let (key, deadline) = ((work.resource().to_owned(), work.token()), work.ends_by());
                // After a pause of this process, the start may be out of date.
                if work.is_stopped() {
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
                    self.held.remove(&key);
                }
                let deadline = self.held.get(&key)?.ends_by();
                self.unsent_stops.insert(key);
                Some(deadline)
            }
            Event::Prepare(_) | Event::Aborted(_) => None,
        }
    }

    /// The next lines for the child, stops first.
    pub(super) fn next_batch(&mut self) -> Vec<u8> {
        let mut batch = Vec::new();
        while batch.len() < BATCH_BYTES {
            let line = if let Some(key) = self.unsent_stops.pop_first() {
                let timeout = time_left(self.held[&key].ends_by());
                let (resource, token) = (&key.0, key.1);
                Request::Stop {
                    resource,
                    token,
                    timeout,
                }
                .line()
            } else if let Some(key) = self.unsent_starts.pop_first() {
                if self.held[&key].is_stopped() {
                    self.held.remove(&key);
                    continue;
                }
                self.sent.insert(key.clone(), Instant::now());
                let (resource, token) = (&key.0, key.1);
                Request::Start { resource, token }.line()
            } else {
                break;
            };
            batch.extend(line.bytes());
        }
        batch
    }

    /// Takes back a resource that the child has stopped. `None` if it does not hold the resource under this token.
    pub(super) fn take(&mut self, resource: &str, token: u64) -> Option<Work> {
        let key = (resource.to_owned(), token);
        self.sent.remove(&key)?;
        self.suspects.crashes.remove(resource);
        self.unsent_stops.remove(&key);
        self.held.remove(&key)
    }

    /// Queues the starts of suspects that are due.
    pub(super) fn admit_suspects(&mut self, now: Instant) {
        let last_start = self.sent.values().max().copied();
        self.unsent_starts
            .extend(self.suspects.next_wave(now, last_start));
    }

    /// Releases the resources of a dead child that failed at `crashed`.
    ///
    /// If it ran some resources for a while and crashed just after it got others, only those have failed. Otherwise
    /// the child itself may be broken, and all have failed.
    pub(super) fn release_after_crash(&mut self, crashed: Instant) {
        let Self {
            held,
            sent,
            suspects,
            ..
        } = std::mem::take(self);
        let is_recent = |start: &Instant| crashed.saturating_duration_since(*start) < WINDOW;
        let recent = sent.values().filter(|start| is_recent(start)).count();
        let is_isolated = 0 < recent && recent < sent.len();
        let (mut crashes, mut unstarted) = (BTreeMap::new(), Vec::new());
        for (key, work) in held.into_iter().filter(|(_, work)| !work.is_stopped()) {
            let before = suspects.crashes.get(&key.0).copied().unwrap_or(0);
            let was_recent = sent.get(&key).map(is_recent);
            match was_recent {
                Some(true) => drop(crashes.insert(key.0, before + 1)),
                None if before > 0 && recent > 0 => drop(crashes.insert(key.0, before)),
                _ => {}
            }
            match was_recent {
                Some(false) if is_isolated => work.mark_completed(),
                // No child has seen this token, so the next one can have it.
                None if is_isolated => unstarted.push(work),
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
