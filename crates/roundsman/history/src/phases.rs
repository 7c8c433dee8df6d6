//! Passes the phases of this node's targets from their accumulators to the ledger.

use base::{Slot, Wall};

use crate::ledger::{Ledger, Month};
use crate::{History, Resolution, last_run};

impl History {
    /// Starts to keep a ledger. Call this before the first input.
    pub fn keep_ledger(&mut self, mut ledger: Ledger) {
        ledger.set_time(self.now, self.wall);
        let buckets = last_run::buckets(self.last_run, &mut self.cell_store, self.wall);
        ledger.restart(self.next_number());
        for (until, marker) in last_run::read_peers(&mut self.cell_store, self.wall) {
            ledger.complete(until, marker);
        }
        ledger.recover(&buckets);
        ledger.begin(self.wall);
        self.ledger = Some(ledger);
    }

    /// The ledger, as of the last input.
    pub const fn ledger(&mut self) -> Option<&mut Ledger> {
        self.ledger.as_mut()
    }

    /// Records a change of a target's phase, and the expiry of its last result before `at`.
    pub(crate) fn follow_phase(&mut self, slot: Slot, at: Wall) {
        let accumulator = self.accumulators.get_mut(slot.index());
        if let (Some(ledger), Some(Some(accumulator))) = (&mut self.ledger, accumulator)
            && let Some((since, phase)) = accumulator.take_phase(at)
        {
            ledger.change(accumulator.name, since, phase);
        }
    }

    /// Continues in the next month's file if the period in progress belongs there.
    pub(crate) fn follow_month(&mut self) {
        let month = Month::of(Resolution::Minutes.start(self.period));
        let last = self.ledger.as_ref().map(Ledger::month);
        if let Some(last) = last.filter(|it| *it < month) {
            self.end_log(last.end());
            self.restate(month.start());
        }
    }

    /// Writes everything until `at`.
    pub(crate) fn end_log(&mut self, at: Wall) {
        for slot in (0..).map(Slot).take(self.accumulators.len()) {
            self.follow_phase(slot, at);
        }
        if let Some(ledger) = &mut self.ledger {
            ledger.save(at);
        }
    }

    /// Begins a new log after a jump of the clock, because a log stands for a time without interruption.
    pub(crate) fn restart_log(&mut self, at: Wall) {
        let id = self.ledger.is_some().then(|| self.next_number());
        if let Some((ledger, id)) = self.ledger.as_mut().zip(id) {
            ledger.restart(id);
            self.restate(at);
        }
    }

    fn restate(&mut self, at: Wall) {
        let Some(ledger) = &mut self.ledger else {
            return;
        };
        for accumulator in self.accumulators.iter().flatten() {
            if let Some(phase) = accumulator.phase() {
                ledger.restate(accumulator.name, at, phase);
            }
        }
        ledger.begin(at);
    }
}
