//! Lifeguard's local health multiplier (Dadgar, Phillips, Currey 2017).
//!
//! A node whose probes keep failing may be at fault itself, so it waits longer before it suspects other
//! members. This module only keeps the score.

use crate::Defect;

/// The worst score, at which probe intervals and timeouts are nine times as long.
const WORST: u8 = 8;

/// The *local health score*: how likely it is that this node itself is slow or cut off, from 0 (healthy) to 8.
#[derive(Clone, Debug, Default)]
pub(crate) struct Awareness {
    score: u8,
    is_disabled: bool,
}

impl Awareness {
    /// Creates a health score of 0. Under [`Defect::NoNacks`], the score stays at 0.
    pub(crate) fn new(defect: Defect) -> Self {
        Self {
            score: 0,
            is_disabled: Defect::NoNacks.is_in(defect),
        }
    }

    /// Raises the score by `by` after a failure that this node may have caused itself.
    pub(crate) fn worsen(&mut self, by: usize) {
        let by = u8::try_from(by).unwrap_or(WORST);
        self.score = self.score.saturating_add(by).min(WORST);
        if self.is_disabled {
            self.score = 0;
        }
    }

    /// Records a successful probe.
    pub(crate) const fn improve(&mut self) {
        self.score = self.score.saturating_sub(1);
    }

    pub(crate) const fn score(&self) -> u8 {
        self.score
    }

    pub(crate) fn timeout_multiplier(&self) -> u32 {
        u32::from(self.score) + 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_score_stays_between_0_and_8() {
        let mut health = Awareness::new(Defect::None);
        health.improve();
        assert_eq!(health.score(), 0);
        health.worsen(3);
        health.worsen(100);
        assert_eq!((health.score(), health.timeout_multiplier()), (8, 9));
        health.improve();
        assert_eq!(health.score(), 7);
    }
}
