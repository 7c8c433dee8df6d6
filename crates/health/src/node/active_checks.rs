//! Counters and timers of the targets that this node checks.
//!
//! A node shows all targets but checks only some, so an unchecked target costs one index entry.
//! Reading such a slot yields the default and writes to it are discarded: call
//! [`ActiveChecks::warm`] first. Does not know why a target is checked.

use std::ops::{Index, IndexMut};

use base::{Duration, Slot, Ticket, Time};

use crate::cluster::Stamp;
use crate::definition::Rule;
use crate::rows::make_room;
use crate::verdict::Counters;

/// What every outcome touches, in one cache line.
#[derive(Clone, Debug, Default)]
pub(super) struct Hot {
    pub(super) counters: Counters,
    pub(super) last_start: Time,
    pub(super) interval: Duration,
    pub(super) rule: Rule,
    pub(super) ticket: Ticket,
    pub(super) is_live: bool,
    pub(super) was_checked: bool,
    /// A check has come back since the start of the process.
    pub(super) was_heard: bool,
    pub(super) in_flight: bool,
    pub(super) waits: bool,
    /// The last beat came while its check was under way.
    pub(super) owed: bool,
    pub(super) dirty: bool,
    /// The last conclusive check got no response at all.
    pub(super) is_silent: bool,
    /// Consecutive failures that were not counted because the uplink seemed to be down.
    pub(super) held: u8,
    /// Why it is checked here.
    pub(super) role: Role,
    /// The watermark round in which the target last had no verdict pending.
    pub(super) stamp: Stamp,
}

/// Why a target is checked on this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Role {
    /// It is not.
    #[default]
    None,
    /// It is this node's: its verdicts are written.
    Owner,
    /// It was this node's until a moment ago; the new owner may not know it yet.
    HandingOver,
    /// Its owner is suspected, and this node is next.
    ActiveStandby,
}

/// A sparse map from slot to [`Hot`].
#[derive(Debug, Default)]
pub(super) struct ActiveChecks {
    /// By slot: the index into `hots` plus one, or 0 if the target is not checked.
    places: Vec<u32>,
    hots: Vec<Hot>,
    slots: Vec<Slot>,
    free: Vec<u32>,
    /// For unchecked slots, reads return `nothing` and writes go to `lost`.
    nothing: Hot,
    lost: Hot,
    /// Higher than the ticket of any removed entry, so that a late outcome cannot match a reused
    /// slot.
    last: u32,
}

impl ActiveChecks {
    /// Adds or replaces the entry of a target that is checked from now on.
    pub(super) fn warm(&mut self, slot: Slot, hot: Hot) {
        make_room(&mut self.places, slot);
        if self.places.len() <= slot.index() {
            self.places.resize(slot.index() + 1, 0);
        }
        let hot = Hot {
            ticket: Ticket(self.last),
            ..hot
        };
        let known = self.places[slot.index()];
        if known > 0 {
            self.cool(slot);
        }
        let place = self.free.pop().unwrap_or_else(|| {
            let place = u32::try_from(self.hots.len()).expect("fewer than slots");
            make_room(&mut self.hots, Slot(place));
            self.hots.push(Hot::default());
            self.slots.push(slot);
            place
        });
        self.hots[place as usize] = hot;
        self.slots[place as usize] = slot;
        self.places[slot.index()] = place + 1;
    }

    /// A target is not checked any more.
    pub(super) fn cool(&mut self, slot: Slot) {
        let place = self.places.get_mut(slot.index()).map(std::mem::take);
        if let Some(place) = place.and_then(|place| place.checked_sub(1)) {
            let hot = std::mem::take(&mut self.hots[place as usize]);
            self.last = self.last.max(hot.ticket.0.wrapping_add(1));
            self.free.push(place);
        }
    }

    /// All checked targets, in arbitrary order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (Slot, &Hot)> {
        let all = self.slots.iter().copied().zip(&self.hots);
        all.filter(|(_, hot)| hot.is_live)
    }

    fn place(&self, slot: usize) -> Option<usize> {
        let place = *self.places.get(slot)?;
        place.checked_sub(1).map(|place| place as usize)
    }
}

impl Index<usize> for ActiveChecks {
    type Output = Hot;

    fn index(&self, slot: usize) -> &Hot {
        self.place(slot)
            .map_or(&self.nothing, |place| &self.hots[place])
    }
}

impl IndexMut<usize> for ActiveChecks {
    fn index_mut(&mut self, slot: usize) -> &mut Hot {
        if let Some(place) = self.place(slot) {
            return &mut self.hots[place];
        }
        self.lost = Hot::default();
        &mut self.lost
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hot() -> Hot {
        Hot {
            is_live: true,
            ..Hot::default()
        }
    }

    #[test]
    fn what_is_not_checked_keeps_nothing() {
        let mut active_checks = ActiveChecks::default();
        active_checks[7].in_flight = true;
        assert!(!active_checks[7].in_flight && active_checks.iter().next().is_none());
        active_checks.warm(Slot(7), hot());
        active_checks[7].in_flight = true;
        active_checks[8].in_flight = true;
        assert!(active_checks[7].in_flight && !active_checks[8].in_flight);
        active_checks.cool(Slot(7));
        assert!(!active_checks[7].in_flight && active_checks.iter().next().is_none());
    }

    #[test]
    fn a_ticket_of_an_earlier_time_is_never_given_again() {
        let mut active_checks = ActiveChecks::default();
        active_checks.warm(Slot(1), hot());
        active_checks[1].ticket = Ticket(41);
        active_checks.cool(Slot(1));
        active_checks.warm(Slot(2), hot());
        active_checks.warm(Slot(1), hot());
        assert!(active_checks[1].ticket.0 > 41 && active_checks[2].ticket.0 > 41);
    }

    #[test]
    fn places_are_used_again_and_belong_to_one_slot_each() {
        let mut active_checks = ActiveChecks::default();
        (0..10).for_each(|n| active_checks.warm(Slot(n), hot()));
        (0..10).for_each(|n| active_checks[n].counters.failures = n as u16);
        (0..10).step_by(2).for_each(|n| active_checks.cool(Slot(n)));
        (20..25).for_each(|n| active_checks.warm(Slot(n), hot()));
        assert_eq!(active_checks.hots.len(), 10);
        let mut slots: Vec<u32> = active_checks.iter().map(|(slot, _)| slot.0).collect();
        slots.sort_unstable();
        assert_eq!(slots, [1, 3, 5, 7, 9, 20, 21, 22, 23, 24]);
        assert_eq!(
            (
                active_checks[9].counters.failures,
                active_checks[20].counters.failures
            ),
            (9, 0)
        );
    }
}
