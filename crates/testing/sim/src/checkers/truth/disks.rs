//! Works out when disks lost data, and which data the cluster must have kept despite those losses.

use base::Time;

use super::{SECOND, Truth, extent};
use crate::environment::Effect;
use crate::scenario::Action;
use crate::spans::{NEVER, Spans};

const DISK_FAULTS: [Action; 4] = [
    Action::Wipe,
    Action::Restore,
    Action::FullDisk,
    Action::SlowDisk,
];

impl Truth<'_> {
    /// Returns the times when data may have been lost, because a disk was wiped or restored, or refused
    /// writes before its process exited.
    pub(crate) fn data_losses(&self) -> Spans {
        let exits_after = |it: &Effect| {
            let mut boots = it.on.iter().flat_map(|&it| &self.record.nodes[it].boots);
            boots.any(|boot| (it.from..NEVER).contains(&boot.until))
        };
        let loses = |it: &&Effect| match it.step.action {
            Action::Wipe | Action::Restore => true,
            Action::FullDisk => exits_after(it),
            Action::SlowDisk => it.step.delay >= SECOND && exits_after(it),
            _ => false,
        };
        let losses = self.env.effects.iter().filter(loses);
        losses
            .map(|it| (it.from, extent(it).1 + it.step.delay))
            .collect()
    }

    /// Returns the times when `node` cannot know what was written at `at`: it has lost its disk since, and
    /// has met no other node after that.
    pub(crate) fn has_forgotten(&self, node: usize, at: Time) -> Spans {
        let others = self.nodes().filter(|it| it.0 != node);
        let met: Spans = others.map(|it| self.connected(node, it.0)).collect();
        let losses = self.env.effects_of(&[Action::Wipe, Action::Restore]);
        let until_met = |loss: &Effect| {
            let later = met.clone() & &Spans::since(loss.from);
            (loss.from, later.first().unwrap_or(NEVER))
        };
        let is_in_backup = |loss: &Effect| {
            let mut backups = self.env.effects_of(&[Action::Backup]);
            let is_between = |it: &Effect| (at + SECOND * 10..loss.from).contains(&it.from);
            loss.step.action == Action::Restore
                && backups.any(|it| it.on.contains(&node) && is_between(it))
        };
        losses
            .filter(|it| it.from > at && it.on.contains(&node) && !is_in_backup(it))
            .map(until_met)
            .collect()
    }

    /// Returns whether data written at `at` must exist at the end of the run. That is required if all members
    /// had time to copy the data before each loss of a disk.
    pub(crate) fn survives(&self, at: Time) -> bool {
        let losses = self.data_losses();
        let copied = (self.whole.clone() - &losses).held(SECOND * 10 + self.transfer_time());
        let mut since = at;
        let is_covered = |(from, until): (Time, Time)| {
            let earliest = std::mem::replace(&mut since, until) + SECOND * 10;
            let lost = self.env.effects_of(&DISK_FAULTS);
            let lost = lost.filter(|it| (from..until).contains(&it.from));
            let disks: usize = lost.map(|it| it.on.len()).sum();
            disks < self.members(from).count() && earliest < from && copied.meets(earliest, from)
        };
        losses.iter().filter(|it| it.1 > at).all(is_covered)
    }
}
