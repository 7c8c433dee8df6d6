//! A queue of simulated events, ordered by time.

use std::cmp::Ordering;
use std::collections::BinaryHeap;

use base::Time;

/// A queue ordered by time. Simultaneous events keep their insertion order, so that the same seed always
/// gives the same run.
#[derive(Debug)]
pub struct Agenda<E> {
    heap: BinaryHeap<Entry<E>>,
    pushed: u64,
}

impl<E> Default for Agenda<E> {
    fn default() -> Self {
        Self {
            heap: BinaryHeap::new(),
            pushed: 0,
        }
    }
}

impl<E> Agenda<E> {
    pub fn push(&mut self, at: Time, event: E) {
        self.pushed += 1;
        let nth = self.pushed;
        self.heap.push(Entry { at, nth, event });
    }

    /// When the first event is due.
    #[must_use]
    pub fn next_at(&self) -> Option<Time> {
        self.heap.peek().map(|entry| entry.at)
    }

    /// Takes the first event, if it is due by `end`.
    pub fn pop_due(&mut self, end: Time) -> Option<(Time, E)> {
        if self.next_at()? > end {
            return None;
        }
        self.heap.pop().map(|entry| (entry.at, entry.event))
    }

    /// Removes and returns all events that match, earliest first.
    pub(crate) fn take_if(&mut self, is_taken: impl Fn(&E) -> bool) -> Vec<E> {
        let (mut taken, kept): (Vec<_>, Vec<_>) =
            self.heap.drain().partition(|entry| is_taken(&entry.event));
        self.heap = kept.into();
        taken.sort_by_key(|entry| (entry.at, entry.nth));
        taken.into_iter().map(|entry| entry.event).collect()
    }
}

#[derive(Debug)]
struct Entry<E> {
    at: Time,
    nth: u64,
    event: E,
}

impl<E> Ord for Entry<E> {
    /// Compares in reverse, so that the max-heap returns the earliest event first.
    fn cmp(&self, other: &Self) -> Ordering {
        (other.at, other.nth).cmp(&(self.at, self.nth))
    }
}

impl<E> PartialOrd for Entry<E> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<E> PartialEq for Entry<E> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl<E> Eq for Entry<E> {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn due_events_are_returned_by_time_and_then_in_insertion_order() {
        let mut agenda = Agenda::default();
        for (at, event) in [(9, 'd'), (5, 'Y'), (5, 'b'), (5, 'c'), (1, 'a'), (2, 'X')] {
            agenda.push(Time(at), event);
        }
        assert_eq!(agenda.take_if(char::is_ascii_uppercase), ['X', 'Y']);
        let due = std::iter::from_fn(|| agenda.pop_due(Time(5)));
        assert_eq!(due.map(|(_, event)| event).collect::<String>(), "abc");
        assert_eq!(agenda.next_at(), Some(Time(9)));
    }
}
