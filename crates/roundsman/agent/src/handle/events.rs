//! A bounded log of recent state changes, from which a reconnecting client can resume.
//!
//! An event's id is the `origin-seq` of the write that carried the change, so it survives a
//! restart. A client whose position is no longer in the log is notified of the gap.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};

use base::{Origin, Version};
use health::Event;
use tokio::sync::watch;

/// How many changes are kept.
pub const CAPACITY: usize = 8_192;

#[derive(Debug, Default)]
pub struct Events {
    log: Mutex<Log>,
    last: watch::Sender<u64>,
}

#[derive(Debug, Default)]
struct Log {
    origin: Origin,
    kept: VecDeque<Arc<Event>>,
    /// Every change with a higher number is in `kept`.
    complete_after: u64,
}

/// The events after a client's position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventBatch {
    /// Some events after the position are no longer in the log.
    pub gap: bool,
    /// The origin of the sequence numbers.
    pub origin: Origin,
    /// The changes, oldest first.
    pub events: Vec<Arc<Event>>,
    /// The position after these events.
    pub newest: Version,
}

impl Events {
    /// Initializes the log with the stored events, oldest first. Events up to `complete_after` may
    /// be incomplete.
    pub fn restore(&self, origin: Origin, complete_after: u64, events: Vec<Event>) {
        let mut log = self.lock();
        log.origin = origin;
        log.complete_after = complete_after;
        log.kept = events.into_iter().map(Arc::new).collect();
        log.trim();
    }

    /// Appends a change and wakes the readers.
    pub fn push(&self, event: Event) {
        let seq = event.transition.seq;
        let mut log = self.lock();
        log.kept.push_back(Arc::new(event));
        log.trim();
        drop(log);
        self.last.send_replace(seq);
    }

    /// The position at the end of the log, which exists even if the log is empty.
    #[must_use]
    pub fn newest(&self) -> Version {
        self.lock().position()
    }

    /// Returns the events after `position`, or all events without one.
    #[must_use]
    pub fn after(&self, position: Option<Version>) -> EventBatch {
        let log = self.lock();
        let (from, gap) = match position {
            None => (0, false),
            Some(position) if position.origin != log.origin => (0, true),
            // The store was rolled back, so the events that the client saw no longer exist.
            Some(position) if position.seq > log.newest() => (0, true),
            Some(position) => (position.seq, position.seq < log.complete_after),
        };
        let first = log.kept.partition_point(|e| e.transition.seq <= from);
        let events = log.kept.range(first..).cloned().collect();
        EventBatch {
            gap,
            origin: log.origin,
            events,
            newest: log.position(),
        }
    }

    /// Changes whenever something was appended.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.last.subscribe()
    }

    fn lock(&self) -> MutexGuard<'_, Log> {
        self.log.lock().expect("the lock is not poisoned")
    }
}

impl Log {
    /// The highest number that a reader can have seen.
    fn newest(&self) -> u64 {
        let last = self.kept.back().map_or(0, |e| e.transition.seq);
        last.max(self.complete_after)
    }

    fn position(&self) -> Version {
        Version {
            origin: self.origin,
            seq: self.newest(),
        }
    }

    fn trim(&mut self) {
        while self.kept.len() > CAPACITY {
            if let Some(gone) = self.kept.pop_front() {
                self.complete_after = self.complete_after.max(gone.transition.seq);
            }
        }
    }
}

/// Reads an event's id, `origin-seq`.
#[must_use]
pub fn parse_id(text: &str) -> Option<Version> {
    let (origin, seq) = text.split_once('-')?;
    let is_plain = |text: &str| text.bytes().all(|b| b.is_ascii_hexdigit());
    if !is_plain(origin) || !is_plain(seq) {
        return None;
    }
    let origin = u64::from_str_radix(origin, 16)
        .ok()
        .filter(|_| origin.len() == 16)?;
    Some(Version {
        origin: Origin(origin),
        seq: seq.parse().ok()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::Wall;
    use health::{Reason, State, Transition};

    const HERE: Origin = Origin(7);

    fn event(seq: u64) -> Event {
        let transition = Transition {
            number: 1,
            at: Wall(0),
            from: State::Unknown,
            to: State::Up,
            reason: Reason::None,
            seq,
        };
        Event {
            target: "web".into(),
            transition,
            detail: None,
            seen_only_by: None,
        }
    }

    fn at(origin: Origin, seq: u64) -> Option<Version> {
        Some(Version { origin, seq })
    }

    fn seqs(batch: &EventBatch) -> Vec<u64> {
        batch.events.iter().map(|e| e.transition.seq).collect()
    }

    #[test]
    fn a_reader_resumes_after_the_last_id_it_saw() {
        let events = Events::default();
        events.restore(HERE, 0, Vec::new());
        (1..=5).for_each(|seq| events.push(event(seq)));
        let batch = events.after(at(HERE, 3));
        assert_eq!((batch.gap, seqs(&batch)), (false, vec![4, 5]));
        assert_eq!(seqs(&events.after(None)), [1, 2, 3, 4, 5]);
    }

    #[test]
    fn a_position_older_than_the_log_is_a_gap() {
        let events = Events::default();
        events.restore(HERE, 0, Vec::new());
        (1..=CAPACITY as u64 + 10).for_each(|seq| events.push(event(seq)));
        assert!(events.after(at(HERE, 9)).gap);
        assert!(!events.after(at(HERE, 10)).gap);
        assert_eq!(events.after(None).events.len(), CAPACITY);
    }

    /// A client that waits for its first event must not miss it across a restart.
    #[test]
    fn a_reader_without_events_has_a_position() {
        let events = Events::default();
        events.restore(HERE, 8, vec![event(3)]);
        let position = events.newest();
        assert_eq!(position.seq, 8);
        let again = Events::default();
        again.restore(HERE, 8, vec![event(3), event(9)]);
        let batch = again.after(Some(position));
        assert_eq!((batch.gap, seqs(&batch)), (false, vec![9]));
        assert_eq!(batch.newest, again.newest());
    }

    #[test]
    fn an_id_of_another_origin_is_a_gap() {
        let events = Events::default();
        events.restore(HERE, 4, vec![event(3), event(5)]);
        assert!(events.after(at(Origin(8), 5)).gap);
        assert!(events.after(at(HERE, 3)).gap);
        assert!(!events.after(at(HERE, 4)).gap);
    }

    #[test]
    fn an_id_ahead_of_the_log_is_a_gap() {
        let events = Events::default();
        events.restore(HERE, 0, vec![event(3), event(5)]);
        let batch = events.after(at(HERE, 6));
        assert_eq!((batch.gap, seqs(&batch)), (true, vec![3, 5]));
    }

    #[test]
    fn an_id_reads_back_as_it_prints() {
        let version = Version {
            origin: Origin(0xabc),
            seq: 42,
        };
        assert_eq!(parse_id(&version.to_string()), Some(version));
        for wrong in [
            "",
            "-",
            "1",
            "xyz-1",
            "00000000000000ab-",
            "0000000000000abc-x",
            "+000000000000abc-1",
            "0000000000000abc-+1",
            "0000000000000abc--1",
            "0000000000000abc-18446744073709551616",
            "é0000000000000ab-1",
        ] {
            assert_eq!(parse_id(wrong), None, "{wrong}");
        }
    }

    #[tokio::test]
    async fn a_waiting_reader_wakes_when_something_happens() {
        let events = Events::default();
        let mut watch = events.watch();
        events.push(event(1));
        watch.changed().await.unwrap();
        assert_eq!(*watch.borrow(), 1);
    }
}
