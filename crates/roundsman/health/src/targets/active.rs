//! Counters and timers of the targets that this node checks.

use std::collections::BTreeMap;
use std::ops::{Index, IndexMut};

use base::{Duration, Slot, Ticket, Time};
use model::{Onset, Rule};

use super::rows::grow_to;
use super::streak::Counters;
use crate::cluster::uplink::PathId;
use crate::cluster::{Carried, RoundNumber};

#[derive(Clone, Debug, Default)]
pub(crate) struct ActiveCheck {
    pub(crate) counters: Counters,
    pub(crate) last_start: Time,
    pub(crate) interval: Duration,
    pub(crate) retry_interval: Option<Duration>,
    pub(crate) rule: Rule,
    pub(crate) ticket: Ticket,
    pub(crate) is_live: bool,
    /// Some node has checked the target with its current settings, so it needs no early first check.
    pub(crate) was_checked: bool,
    /// A check has completed since this node began to check the target with its current settings.
    pub(crate) had_result: bool,
    pub(crate) in_flight: bool,
    /// The target is in one of the queues of checks, and that check is still wanted.
    pub(crate) is_queued: bool,
    /// The target is in the queue of checks that are due but could not start yet.
    pub(crate) is_in_due_queue: bool,
    /// The last check started late. If the next check is skipped, that counts as a sign of overload.
    pub(crate) was_late: bool,
    /// Another check of the target became due while a check was in flight.
    pub(crate) is_check_owed: bool,
    /// The streak has changed since it was last sent and saved.
    pub(crate) is_streak_dirty: bool,
    /// This node has handed the target over, and has yet to send its final streak to the new owner.
    pub(crate) owes_streak: bool,
    /// The last check has passed or failed, as opposed to being inconclusive or still running.
    pub(crate) was_conclusive: bool,
    /// The last conclusive check has failed.
    pub(crate) is_failing: bool,
    /// The last check confirmed the current status: it was conclusive and left no verdict pending.
    pub(crate) confirms_status: bool,
    /// A check has failed on this node. Reset when a check passes while the target is already up.
    pub(crate) has_failed: bool,
    /// At least one check has passed since this node began to check the target.
    pub(crate) has_passed: bool,
    /// How often in a row the target has responded while the other hosts on its path were silent.
    pub(crate) responses_in_silence: u8,
    /// The path of the last check, if it had an address on another machine.
    pub(crate) path: Option<PathId>,
    /// A response has taken more than a second, so a slow check is no reason to test the path.
    pub(crate) was_slow: bool,
    pub(crate) role: Role,
    /// See [`Rounds`](crate::cluster::Rounds).
    pub(crate) last_completed_round: RoundNumber,
    /// The start time of the last check that had a result.
    pub(crate) checked: Carried,
    /// The start time of the last check that passed or left no verdict pending.
    pub(crate) passed_or_settled: Carried,
}

impl ActiveCheck {
    /// When the last check began; `None` if this node knows of no check that it has started.
    pub(crate) fn last_started(&self) -> Option<Time> {
        (self.last_start != Time::ZERO).then_some(self.last_start)
    }

    pub(crate) fn streak_interval(&self) -> Duration {
        self.retry_interval.unwrap_or(self.interval)
    }

    /// When the check before the last one probably began. Call this before the last check's result
    /// is counted.
    pub(crate) fn previous_start(&self) -> Time {
        if self.counters.is_at_rest() {
            self.last_start - self.interval
        } else {
            self.last_start - self.streak_interval()
        }
    }

    pub(crate) const fn has_failures(&self) -> bool {
        self.counters.failures > 0
    }

    /// The value of [`Self::passed_or_settled`] on this process's clock; `None` if it is unset or
    /// precedes the process.
    pub(crate) fn last_passed(&self) -> Option<Time> {
        self.passed_or_settled.get()?.time()
    }

    /// Whether the last check confirmed the target's status and began at most two intervals ago. A target is
    /// checked once per interval, so an older result means that this process has stalled.
    pub(crate) fn has_recent_result(&self, now: Time) -> bool {
        self.confirms_status && now.since(self.last_start) <= self.interval * 2
    }
}

/// Why a target is checked on this node.
///
/// All nodes rank the eligible live members in the same order for each target. The first that has not yielded
/// it is its *owner*, which checks it and writes its status. The next ones are its *standbys*: they receive
/// its streak, so that they can take over.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Role {
    #[default]
    None,
    Owner,
    /// This node owned the target until recently, and keeps checking it, because the new owner may not know
    /// of the change yet.
    HandingOver,
    /// This node checks the target but does not write its status. Either this node is the standby and the
    /// owner is suspected to be dead, or this node has yielded the target and is trying it again.
    ActiveStandby,
}

/// A sparse map from slot to [`ActiveCheck`], to save memory. For a target that this node does not check,
/// reads return the default and writes are discarded, so call [`Self::activate`] first.
#[derive(Debug, Default)]
pub(crate) struct ActiveChecks {
    /// By slot: the index into `entries` plus one, or 0 if the target is not checked.
    by_slot: Vec<u32>,
    entries: Vec<ActiveCheck>,
    slots: Vec<Slot>,
    free: Vec<u32>,
    empty: ActiveCheck,
    discarded: ActiveCheck,
    /// The first ticket of a new entry. It exceeds those of all removed entries, so that a late result for a
    /// removed target cannot match a new target in the same slot.
    last: u32,
    /// How each failing target began to fail, until its status is written. This travels with its streak.
    pub(crate) onsets: BTreeMap<Slot, Onset>,
    /// The most entries that one call of `part` has covered. Tests use it to verify that work is sliced.
    #[cfg(test)]
    pub(crate) longest_part: std::cell::Cell<usize>,
}

impl ActiveChecks {
    /// Adds or replaces the entry of a target that is checked from now on.
    pub(crate) fn activate(&mut self, slot: Slot, active: ActiveCheck) {
        grow_to(&mut self.by_slot, slot);
        if self.by_slot.len() <= slot.index() {
            self.by_slot.resize(slot.index() + 1, 0);
        }
        let active = ActiveCheck {
            ticket: Ticket(self.last),
            ..active
        };
        let known = self.by_slot[slot.index()];
        if known > 0 {
            self.deactivate(slot);
        }
        let position = self.free.pop().unwrap_or_else(|| {
            let position = u32::try_from(self.entries.len()).expect("fewer than slots");
            grow_to(&mut self.entries, Slot(position));
            self.entries.push(ActiveCheck::default());
            self.slots.push(slot);
            position
        });
        self.entries[position as usize] = active;
        self.slots[position as usize] = slot;
        self.by_slot[slot.index()] = position + 1;
    }

    pub(crate) fn deactivate(&mut self, slot: Slot) {
        self.onsets.remove(&slot);
        let position = self.by_slot.get_mut(slot.index()).map(std::mem::take);
        if let Some(position) = position.and_then(|position| position.checked_sub(1)) {
            let active = std::mem::take(&mut self.entries[position as usize]);
            self.last = self.last.max(active.ticket.0.wrapping_add(1));
            self.free.push(position);
        }
    }

    /// All checked targets, in arbitrary order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (Slot, &ActiveCheck)> {
        self.part(0, usize::MAX)
    }

    /// The length of `entries`, including free positions. An entry never moves while it is active.
    pub(crate) const fn positions(&self) -> usize {
        self.entries.len()
    }

    /// The checked targets among the `count` positions of `entries` that begin at `from`.
    pub(crate) fn part(
        &self,
        from: usize,
        count: usize,
    ) -> impl Iterator<Item = (Slot, &ActiveCheck)> {
        let range = from..from.saturating_add(count).min(self.positions());
        #[cfg(test)]
        self.longest_part.update(|most| most.max(range.len()));
        let all = self.slots[range.clone()]
            .iter()
            .copied()
            .zip(&self.entries[range]);
        all.filter(|(_, active)| active.is_live)
    }

    fn position(&self, slot: usize) -> Option<usize> {
        let position = *self.by_slot.get(slot)?;
        position.checked_sub(1).map(|position| position as usize)
    }
}

impl Index<usize> for ActiveChecks {
    type Output = ActiveCheck;

    fn index(&self, slot: usize) -> &ActiveCheck {
        self.position(slot)
            .map_or(&self.empty, |position| &self.entries[position])
    }
}

impl IndexMut<usize> for ActiveChecks {
    fn index_mut(&mut self, slot: usize) -> &mut ActiveCheck {
        if let Some(position) = self.position(slot) {
            return &mut self.entries[position];
        }
        self.discarded = ActiveCheck::default();
        &mut self.discarded
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn active() -> ActiveCheck {
        ActiveCheck {
            is_live: true,
            ..ActiveCheck::default()
        }
    }

    #[test]
    fn writes_to_an_inactive_slot_are_discarded() {
        let mut active_checks = ActiveChecks::default();
        active_checks[7].in_flight = true;
        assert!(!active_checks[7].in_flight && active_checks.iter().next().is_none());
        active_checks.activate(Slot(7), active());
        active_checks[7].in_flight = true;
        active_checks[8].in_flight = true;
        assert!(active_checks[7].in_flight && !active_checks[8].in_flight);
        active_checks.deactivate(Slot(7));
        assert!(!active_checks[7].in_flight && active_checks.iter().next().is_none());
    }

    #[test]
    fn tickets_are_not_reused_after_a_slot_is_deactivated() {
        let mut active_checks = ActiveChecks::default();
        active_checks.activate(Slot(1), active());
        active_checks[1].ticket = Ticket(41);
        active_checks.deactivate(Slot(1));
        active_checks.activate(Slot(2), active());
        active_checks.activate(Slot(1), active());
        assert!(active_checks[1].ticket.0 > 41 && active_checks[2].ticket.0 > 41);
    }

    #[test]
    fn a_reused_entry_does_not_inherit_the_counters_of_its_previous_target() {
        let mut active_checks = ActiveChecks::default();
        (0..10).for_each(|n| active_checks.activate(Slot(n), active()));
        (0..10).for_each(|n| active_checks[n].counters.failures = n as u16);
        (0..10)
            .step_by(2)
            .for_each(|n| active_checks.deactivate(Slot(n)));
        (20..25).for_each(|n| active_checks.activate(Slot(n), active()));
        assert_eq!(active_checks.entries.len(), 10);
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
