//! Finds the slowest check of the hour in progress, for each target that this node checks.
//!
//! Some target has a new slowest check in almost every minute, so storing each at once would add to the writes
//! of an idle node. The check stays in memory until the hour ends, the target moves or the node stops. Only a very
//! slow check is stored with the next save, so that it survives a crash.

use base::{Slot, Wall};

use crate::slowest::Slowest;
use crate::{History, Record, Resolution, Seen, Step};

impl History {
    /// The hour that contains the period in progress.
    fn hour(&self) -> u32 {
        Resolution::Hours.period_at(Resolution::Minutes.start(self.period))
    }

    /// Remembers a check if it is the slowest so far.
    pub(super) fn note_slowest(&mut self, slot: Slot, seen: &Seen) {
        let accumulator = self.at(slot);
        let Some(took) = accumulator.and_then(|accumulator| accumulator.response_time(seen)) else {
            return;
        };

        // A late note counts towards the period in progress, so its time must lie in that period too.
        let start = Resolution::Minutes.start(self.period);
        let end = Wall(start.0 + Resolution::Minutes.period_ms() - 1);
        let check = Slowest::new(seen.at.clamp(start, end), took, seen.phases);

        let slowest = &mut self.unsaved_slowest[slot.index()];
        *slowest = check.max(*slowest);
    }

    /// Makes `period` the period in progress, and stores the slowest checks if that ends their hour.
    pub(super) fn enter_period(&mut self, period: u32) {
        if Resolution::Minutes.hour_of(period) != Some(self.hour()) {
            self.save_all_slowest();
        }
        self.period = period;
    }

    pub(crate) fn save_all_slowest(&mut self) {
        for slot in (0..).map(Slot).take(self.unsaved_slowest.len()) {
            self.save_slowest(slot);
        }
    }

    /// Stores the target's slowest check if it was so slow that its Apdex score is zero.
    pub(super) fn save_slowest_if_very_slow(&mut self, slot: Slot) {
        let Some(accumulator) = self.at(slot) else {
            return;
        };
        let limit = Step::of(accumulator.tolerated());

        if self.unsaved_slowest[slot.index()].step() >= limit {
            self.save_slowest(slot);
        }
    }

    /// Stores the target's slowest check, and queues it for the other replicas.
    pub(super) fn save_slowest(&mut self, slot: Slot) {
        let Some(name) = self.at(slot).map(|accumulator| accumulator.name) else {
            return;
        };
        let hour = self.hour();
        let slowest = std::mem::take(&mut self.unsaved_slowest[slot.index()]);
        let Some(check) = slowest.check(hour) else {
            return;
        };
        let Some(location) = self.cell_store.location(name) else {
            return;
        };
        if !self.cell_store.put_slowest(location, hour, slowest) {
            return;
        }

        // The check travels with any cell of its hour. The latest one is sent anyway, unless it is empty.
        let latest = self
            .cell_store
            .get(location, Resolution::Minutes, self.period);
        let period = if latest.is_empty() {
            Resolution::Minutes.period_at(check.at)
        } else {
            self.period
        };
        self.replicate(location, name, period);
    }

    /// Adds the target's slowest check in memory to its `records` of the hour in progress.
    pub(crate) fn add_unsaved_slowest(&self, slot: Slot, records: &mut [Record]) {
        let unsaved = self.unsaved_slowest[slot.index()];
        let hour = self.hour();

        for record in records {
            if record.resolution.hour_of(record.period) == Some(hour) {
                record.cell.slowest = record.cell.slowest.max(unsaved);
            }
        }
    }
}
