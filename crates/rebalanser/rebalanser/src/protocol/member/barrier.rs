//! The two barrier strategies, which stop all work for each new plan. They come from Rebalanser for .NET.
//!
//! Every plan starts a round. A member first stops and releases all its resources. With the global barrier,
//! it then reports that it has stopped, and waits until all other members have too. Finally it acquires its
//! new resources, and starts work only once it holds all of them.

use super::Member;
use crate::protocol::{Defect, Strategy};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Stage {
    round: u64,
    step: Step,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Step {
    /// All resources are being stopped and released.
    #[default]
    Clearing,
    /// The locks of the new plan are being acquired.
    Acquiring,
    /// All locks are held.
    Working,
}

impl Stage {
    pub(super) const fn round(&self) -> u64 {
        self.round
    }
}

impl Member {
    const fn has_rounds(&self) -> bool {
        !matches!(self.config.strategy, Strategy::Handover)
    }

    /// Whether all resources must be released before the new plan applies.
    pub(super) fn is_clearing_for_round(&self) -> bool {
        self.has_rounds() && self.stage.step == Step::Clearing
    }

    pub(super) fn may_acquire_in_round(&self) -> bool {
        !self.has_rounds() || self.stage.step != Step::Clearing
    }

    pub(super) fn may_start_in_round(&self) -> bool {
        !self.has_rounds() || self.stage.step == Step::Working
    }

    /// Whether other members are waiting for this member to report that it has stopped.
    pub(super) fn must_report_stopped(&self) -> bool {
        self.config.strategy == Strategy::GlobalBarrier
            && self.stage.step == Step::Clearing
            && self.has_released_everything()
            && !self.has_reported_stopped(&self.name)
    }

    fn has_released_everything(&self) -> bool {
        self.stage.round > 0 && self.work.is_idle() && !self.view.holds_any_lock(self.session)
    }

    /// Whether member `name` has reported that it stopped all work for the current round or a later one.
    fn has_reported_stopped(&self, name: &str) -> bool {
        let accepts_any_round = self.config.has_test_defect(Defect::StoppedWithoutRound);
        let report = self.view.stopped.get(name);
        report.is_some_and(|report| accepts_any_round || report.value.number >= self.stage.round)
    }

    fn all_have_reported(&self) -> bool {
        self.view
            .members()
            .filter(|(_, record)| record.session().is_some())
            .all(|(name, _)| self.has_reported_stopped(name))
    }

    /// Moves this member through the barrier, at which all members stop their work before they
    /// follow a new plan. Each pass through the barrier is a *round*, and begins with the step
    /// `Clearing`.
    pub(super) fn follow_round(&mut self) {
        let takes_part = self.has_rounds() && self.has_joined();
        if !takes_part {
            return;
        }

        // Any change of the round number starts a new round. The number can also decrease, if the registry
        // was restored from a backup.
        let round = self
            .view
            .round
            .as_ref()
            .map_or(0, |stored| stored.value.number);
        let step = if round == self.stage.round {
            self.next_step()
        } else {
            Step::Clearing
        };

        let stage = Stage { round, step };
        if stage != self.stage {
            self.stage = stage;
            self.mark_all_dirty();
        }
    }

    fn next_step(&self) -> Step {
        match self.stage.step {
            Step::Clearing if self.has_released_everything() && !self.waits_for_others() => {
                Step::Acquiring
            }
            Step::Acquiring if self.holds_whole_share() => Step::Working,
            step => step,
        }
    }

    fn waits_for_others(&self) -> bool {
        self.config.strategy == Strategy::GlobalBarrier && !self.all_have_reported()
    }

    /// Whether this member holds every resource that is assigned to it and still exists.
    fn holds_whole_share(&self) -> bool {
        self.view
            .share_of(&self.name)
            .all(|name| self.holds(name) || !self.view.resources.contains_key(name))
    }
}
