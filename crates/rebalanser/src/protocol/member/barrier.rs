//! The two barrier strategies, which stop all work for each new plan. They come from Rebalanser for .NET.
//!
//! Every plan starts a round. A member first stops and releases all its resources. With the global barrier,
//! it then reports that it has stopped, and waits until all other members have too. Finally it acquires its
//! new resources, and starts work only once it holds all of them.

use super::{Member, Phase};
use crate::protocol::{Defect, Strategy};

#[derive(Clone, Copy, Debug, Default)]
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
    pub(super) fn clears_for_round(&self) -> bool {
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
            && self.is_cleared()
            && !self.has_reported(&self.name)
    }

    fn is_cleared(&self) -> bool {
        self.stage.round > 0
            && self.work.is_idle()
            && self.view.held_by(self.session).next().is_none()
    }

    /// Whether member `name` has reported that it stopped all work for the current round or a later one.
    fn has_reported(&self, name: &str) -> bool {
        let any = self.config.defect == Some(Defect::StoppedWithoutRound);
        let report = self.view.stopped.get(name);
        report.is_some_and(|report| any || report.value.number >= self.stage.round)
    }

    fn all_have_reported(&self) -> bool {
        let mut present = self
            .view
            .cards
            .iter()
            .filter(|(_, c)| c.value.life.is_some());
        present.all(|(name, _)| self.has_reported(name))
    }

    pub(super) fn follow_round(&mut self) {
        if !self.has_rounds() || self.phase != Phase::Present {
            return;
        }
        let round = self.view.round.as_ref().map_or(0, |seen| seen.value.number);
        let before = (self.stage.round, self.stage.step);
        // Any change of the round number starts a new round. The number can also decrease, if the registry
        // was restored from a backup.
        if round != self.stage.round {
            self.stage = Stage {
                round,
                step: Step::Clearing,
            };
        } else {
            self.stage.step = self.next_step();
        }
        if before != (self.stage.round, self.stage.step) {
            self.mark_all_dirty();
        }
    }

    fn next_step(&self) -> Step {
        match self.stage.step {
            Step::Clearing if self.is_cleared() => {
                let together = self.config.strategy == Strategy::GlobalBarrier;
                if together && !self.all_have_reported() {
                    Step::Clearing
                } else {
                    Step::Acquiring
                }
            }
            Step::Acquiring => {
                let mut share = self.view.share_of(&self.name);
                let held = |name| {
                    let lock = self.view.locks.get(name);
                    let held = lock.is_some_and(|lock| lock.value.holder == Some(self.session));
                    held || !self.view.resources.contains_key(name)
                };
                if share.all(held) {
                    Step::Working
                } else {
                    Step::Acquiring
                }
            }
            step => step,
        }
    }
}
