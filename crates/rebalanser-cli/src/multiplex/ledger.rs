//! The resources that the child holds or is about to get. Removing one from here releases it.

use std::collections::{BTreeMap, BTreeSet};

use rebalanser::{Event, Work};
use tokio::time::Instant;

use super::protocol::Request;
use crate::guarded::time_left;

/// Requests are encoded in batches of about this size, as late as possible, so that the time in a stop is current.
const BATCH_BYTES: usize = 4096;

/// A resource's name and token.
type Key = (String, u64);

/// Both queues are subsets of `held`, so a child that reads nothing cannot make them grow.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    held: BTreeMap<Key, Work>,
    unsent_starts: BTreeSet<Key>,
    unsent_stops: BTreeSet<Key>,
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
                self.unsent_starts.insert(key.clone());
                self.held.insert(key, work);
                Some(deadline)
            }
            Event::Stop {
                resource, token, ..
            } => {
                let key = (resource.to_string(), token);
                if self.unsent_starts.remove(&key) {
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
        if self.unsent_starts.contains(&key) {
            return None;
        }
        self.unsent_stops.remove(&key);
        self.held.remove(&key)
    }

    /// Releases every resource, after the child has died.
    pub(super) fn fail_all(&mut self) {
        for work in std::mem::take(self).held.into_values() {
            if !work.is_stopped() {
                work.mark_failed();
            }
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
