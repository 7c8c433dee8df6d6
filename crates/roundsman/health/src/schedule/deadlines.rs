//! A set of deadlines with at most one per slot, ordered by time.

use std::collections::{BTreeMap, BTreeSet};

use base::{Slot, Time};

#[derive(Debug, Default)]
pub(super) struct Deadlines {
    due: BTreeSet<(Time, Slot)>,
    until: BTreeMap<Slot, Time>,
}

impl Deadlines {
    pub(super) fn insert(&mut self, slot: Slot, until: Time) {
        self.remove(slot);
        self.until.insert(slot, until);
        self.due.insert((until, slot));
    }

    /// Sets a slot's deadline, unless it has an earlier one.
    pub(super) fn bring_forward(&mut self, slot: Slot, until: Time) {
        if self.until.get(&slot).is_none_or(|known| until < *known) {
            self.insert(slot, until);
        }
    }

    pub(super) fn remove(&mut self, slot: Slot) -> Option<Time> {
        let until = self.until.remove(&slot)?;
        self.due.remove(&(until, slot));
        Some(until)
    }

    pub(super) fn first(&self) -> Option<Time> {
        self.due.first().map(|(until, _)| *until)
    }

    /// Removes and returns a slot whose deadline has passed.
    pub(super) fn take_due(&mut self, now: Time) -> Option<Slot> {
        let &(until, slot) = self.due.first()?;
        if until > now {
            return None;
        }
        self.due.pop_first();
        self.until.remove(&slot);
        Some(slot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_deadline_replaces_the_previous_one() {
        let mut deadlines = Deadlines::default();
        deadlines.insert(Slot(1), Time(10));
        deadlines.insert(Slot(2), Time(12));
        deadlines.insert(Slot(1), Time(20));
        assert_eq!(deadlines.first(), Some(Time(12)));
        assert_eq!(deadlines.take_due(Time(11)), None);
        assert_eq!(deadlines.take_due(Time(19)), Some(Slot(2)));
        assert_eq!(deadlines.take_due(Time(19)), None);
        assert_eq!(deadlines.take_due(Time(20)), Some(Slot(1)));
        assert!(deadlines.due.is_empty() && deadlines.until.is_empty());
    }
}
