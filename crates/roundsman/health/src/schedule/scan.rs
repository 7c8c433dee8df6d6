//! A pass over the targets that this node owns. It takes several ticks, because visiting a million
//! targets at once would delay checks and packets.

use std::collections::BTreeMap;

use base::{Duration, Slot};

use crate::targets::{ActiveCheck, ActiveChecks, Role};

/// The state of one pass, which collects a `T` for each selected check interval.
#[derive(Debug, Default)]
pub(super) struct Scan<T> {
    /// The value that has been collected so far for each selected interval. Empty between passes.
    found: BTreeMap<Duration, T>,
    /// The position in [`ActiveChecks`], which is not a slot, at which the pass continues.
    next_position: usize,
    /// Targets that were added or changed since the last `advance`. The pass may have skipped them.
    changed: Vec<Slot>,
}

impl<T> Scan<T> {
    pub(super) fn is_running(&self) -> bool {
        !self.found.is_empty()
    }

    pub(super) fn begin(&mut self, intervals: BTreeMap<Duration, T>) {
        self.found = intervals;
        self.next_position = 0;
    }

    /// Makes a running pass visit a target again.
    pub(super) fn revisit(&mut self, slot: Slot) {
        if self.is_running() {
            self.changed.push(slot);
        }
    }

    /// Visits the next `limit` targets, and those that have changed since the last call. Returns
    /// the value collected for each selected interval if this call ends the pass.
    ///
    /// `visit` is called only for owned targets with a selected interval.
    pub(super) fn advance(
        &mut self,
        checks: &ActiveChecks,
        limit: usize,
        mut visit: impl FnMut(&mut T, Slot, &ActiveCheck),
    ) -> Option<BTreeMap<Duration, T>> {
        if !self.is_running() {
            return None;
        }

        let changed = self
            .changed
            .drain(..)
            .map(|slot| (slot, &checks[slot.index()]));
        let next_part = checks.part(self.next_position, limit);
        for (slot, active) in changed.chain(next_part) {
            if active.role == Role::Owner
                && let Some(found) = self.found.get_mut(&active.interval)
            {
                visit(found, slot, active);
            }
        }

        self.next_position = self.next_position.saturating_add(limit);
        let is_finished = self.next_position >= checks.positions();
        is_finished.then(|| std::mem::take(&mut self.found))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_running_scan_visits_a_target_that_is_added_behind_its_cursor() {
        let owned = ActiveCheck {
            is_live: true,
            role: Role::Owner,
            ..ActiveCheck::default()
        };
        let mut checks = ActiveChecks::default();
        let mut scan = Scan::default();
        (0..4).for_each(|slot| checks.activate(Slot(slot), owned.clone()));
        scan.begin([(owned.interval, Vec::new())].into());
        let visit = |found: &mut Vec<u32>, slot: Slot, _: &ActiveCheck| found.push(slot.0);
        assert!(scan.advance(&checks, 2, visit).is_none());
        checks.deactivate(Slot(0));
        checks.activate(Slot(9), owned.clone());
        scan.revisit(Slot(9));
        let found = scan.advance(&checks, 2, visit).unwrap();
        assert_eq!(found[&owned.interval], [0, 1, 9, 2, 3]);
        assert!(!scan.is_running());
    }
}
