//! A buffer of recent events, from which watches resume.

use std::collections::VecDeque;

use crate::{Event, Revision};

/// Large values would otherwise let the history grow to gigabytes.
const MAX_BYTES: usize = 64 << 20;

/// A bounded buffer of recent events. A watcher that needs older events must read the keys again.
#[derive(Clone, Debug)]
pub struct History {
    events: VecDeque<Event>,
    /// The buffer holds all events after this revision.
    after: Revision,
    most: usize,
    /// The size of all keys and values in `events`.
    bytes: usize,
}

impl History {
    /// Creates a buffer for the last `most` events after revision `after`. It keeps fewer if they
    /// exceed 64 MiB.
    pub const fn new(after: Revision, most: usize) -> Self {
        Self {
            events: VecDeque::new(),
            after,
            most,
            bytes: 0,
        }
    }

    /// Appends the events of one write.
    pub fn push(&mut self, events: Vec<Event>) {
        self.bytes += events.iter().map(size).sum::<usize>();
        self.events.extend(events);
        while self.events.len() > self.most || self.bytes > MAX_BYTES {
            let Some(revision) = self.events.front().map(Event::revision) else {
                return;
            };
            // The events of one write are dropped together.
            while let Some(event) = self
                .events
                .pop_front_if(|event| event.revision() == revision)
            {
                self.bytes -= size(&event);
            }
            self.after = revision;
        }
    }

    /// Returns the events after revision `after` for keys that start with `prefix`, or `None` if
    /// some were already discarded.
    pub fn since(&self, prefix: &str, after: Revision) -> Option<Vec<Event>> {
        if after < self.after {
            return None;
        }
        let from = self
            .events
            .partition_point(|event| event.revision() <= after);
        let wanted = self
            .events
            .range(from..)
            .filter(|event| event.key().starts_with(prefix));
        Some(wanted.cloned().collect())
    }
}

fn size(event: &Event) -> usize {
    match event {
        Event::Put(entry) => entry.key.len() + entry.value.len(),
        Event::Deleted { key, .. } => key.len(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn removed(key: &str, revision: u64) -> Event {
        Event::Deleted {
            key: key.into(),
            revision: Revision(revision),
        }
    }

    #[test]
    fn large_values_shorten_the_history() {
        let mut history = History::new(Revision(0), 1000);
        let value: crate::Value = vec![0; MAX_BYTES / 64].into();
        for revision in (1..=100).map(Revision) {
            let key = "a".into();
            let value = value.clone();
            history.push(vec![Event::Put(crate::Entry {
                key,
                value,
                revision,
            })]);
        }
        assert_eq!(history.since("", Revision(36)), None);
        assert_eq!(history.since("", Revision(37)).unwrap().len(), 63);
    }

    #[test]
    fn trimmed_history_is_reported_and_a_write_is_trimmed_as_a_whole() {
        let mut history = History::new(Revision(0), 3);
        history.push(vec![removed("a", 1), removed("b", 1)]);
        history.push(vec![removed("a", 2)]);
        assert_eq!(history.since("", Revision(0)).unwrap().len(), 3);
        history.push(vec![removed("b", 3)]);
        assert_eq!(history.since("", Revision(0)), None);
        assert_eq!(history.since("", Revision(1)).unwrap().len(), 2);
        assert_eq!(history.since("b", Revision(1)).unwrap(), [removed("b", 3)]);
    }
}
