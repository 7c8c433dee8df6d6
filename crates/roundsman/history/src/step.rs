//! Response times on a logarithmic scale: twelve steps per doubling, for a precision of 3 %.

use base::Duration;

/// A response time between 50 µs and two days; values outside that range are clamped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Step(pub(crate) u16);

/// The lower end of the scale.
const FIRST_MICROS: u64 = 50;
/// The lower bounds of the twelve steps in one doubling: 2^(n/12), scaled by 65,536.
const STEP_BOUNDS: [u64; 12] = [
    65_536, 69_433, 73_562, 77_936, 82_570, 87_480, 92_682, 98_193, 104_032, 110_218, 116_772,
    123_715,
];

impl Step {
    /// Nothing was measured.
    pub(crate) const NONE: Self = Self(0);
    /// The highest step that a cell can store.
    pub(crate) const MAX: Self = Self(381);

    /// The step that contains this response time.
    #[must_use]
    pub fn of(took: Duration) -> Self {
        // The upper limit is far above the last step, and keeps the shift from overflowing.
        let micros = took.as_micros().clamp(FIRST_MICROS.into(), 1 << 40) as u64;
        let ratio = (micros << 16) / FIRST_MICROS;
        let doublings = ratio.ilog2() - 16;
        let rest = ratio >> doublings;
        let substeps = STEP_BOUNDS.partition_point(|bound| *bound <= rest);
        let step = u64::from(doublings) * 12 + substeps as u64;
        Self(step as u16).min(Self::MAX)
    }

    /// The midpoint of the step, in microseconds; `None` if nothing was measured.
    #[must_use]
    pub fn micros(self) -> Option<u64> {
        let above = f64::from(self.0.checked_sub(1)?) + 0.5;
        Some((FIRST_MICROS as f64 * (above / 12.0).exp2()).round() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_times_round_trip_within_three_percent() {
        let long = (2_000_000..=86_400_000_000).step_by(999_983);
        for micros in (50..2_000_000_u64).step_by(37).chain(long) {
            let back = Step::of(Duration::from_micros(micros)).micros().unwrap() as f64;
            let off = back / micros as f64;
            assert!((0.970..1.030).contains(&off), "{micros} µs reads as {back}");
        }
    }

    #[test]
    fn a_longer_response_time_never_gets_a_lower_step() {
        let mut last = Step::NONE;
        for micros in [0, 49, 50, 51, 900, 1_000, 59_000_000, 150_000_000, u64::MAX] {
            let step = Step::of(Duration::from_micros(micros));
            assert!(step >= last && step > Step::NONE, "{micros}");
            last = step;
        }
        assert_eq!(Step::NONE.micros(), None);
    }
}
