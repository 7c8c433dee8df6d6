//! The anti-replay window of RFC 6479 (as in IPsec), with one bit per packet number.

/// The window size. Older packet numbers are rejected.
pub(crate) const SPAN: u64 = 1_024;
const WORDS: usize = 16;

#[derive(Clone, Debug, Default)]
pub(crate) struct ReplayWindow {
    highest: u64,
    bits: [u64; WORDS],
}

impl ReplayWindow {
    /// Records `number`, and returns whether it is new and within the window.
    pub(crate) fn insert(&mut self, number: u64) -> bool {
        if number > self.highest {
            self.advance(number);
        } else if self.highest - number >= SPAN {
            return false;
        }
        let (word, bit) = Self::position(number);
        let is_first = self.bits[word] & bit == 0;
        self.bits[word] |= bit;
        is_first
    }

    /// Slides the window so that `number` is the highest.
    fn advance(&mut self, number: u64) {
        if number - self.highest >= SPAN {
            self.bits = [0; WORDS];
        } else {
            for passed in self.highest + 1..=number {
                let (word, bit) = Self::position(passed);
                self.bits[word] &= !bit;
            }
        }
        self.highest = number;
    }

    fn position(number: u64) -> (usize, u64) {
        let at = number % SPAN;
        let word = usize::try_from(at / 64).expect("the index is below 16");
        (word, 1 << (at % 64))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use base::Rng;

    use super::*;

    #[test]
    fn every_number_is_accepted_once_in_any_order() {
        for seed in 0..200 {
            let mut rng = Rng::new(seed);
            let mut window = ReplayWindow::default();
            let mut seen = BTreeSet::new();
            let mut highest = 0;
            for _ in 0..3_000 {
                let step = if rng.chance(1) { 3_000 } else { 40 };
                let number = (highest + rng.below(step)).saturating_sub(rng.below(1_500));
                let is_late = highest.saturating_sub(number) >= SPAN;
                let expected = !is_late && !seen.contains(&number);
                assert_eq!(
                    window.insert(number),
                    expected,
                    "seed {seed}, {number} at {highest}"
                );
                seen.insert(number);
                highest = highest.max(number);
            }
        }
    }

    #[test]
    fn the_largest_number_does_not_overflow() {
        let mut window = ReplayWindow::default();
        assert!(window.insert(u64::MAX));
        assert!(!window.insert(u64::MAX));
        assert!(window.insert(u64::MAX - SPAN + 1));
        assert!(!window.insert(u64::MAX - SPAN));
    }
}
