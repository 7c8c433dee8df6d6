//! The slowest check of an hour, in six bytes.
//!
//! A week of hours makes up most of a young history file, so these details may take only half the space of an
//! hour's cell. The check's time is exact to the second, and its duration to 0.4 %. The phases are stored as
//! shares of that duration, except for the longest one, which is the remainder.

use base::{Duration, Wall};
use model::{Phase, Phases};

use crate::{Cell, Resolution, Slice, Step, TargetHistory};

/// The size of a stored [`Slowest`].
pub(crate) const BYTES: usize = 6;

/// Each [`Step`] is divided into this many parts, for a more precise duration.
const SUBSTEPS: u64 = 8;
const SUBSTEPS_PER_DOUBLING: f64 = 12.0 * SUBSTEPS as f64;
const SECONDS: u64 = 3_600;
/// The index that stands for the longest phase if no phases were measured.
const NO_PHASE: u64 = Phase::ALL.len() as u64;

/// How the checks within a range of steps are numbered.
#[derive(Clone, Copy)]
struct Scale {
    first_step: u16,
    /// The number of the first check.
    start: u64,
    /// The number of different shares that a phase can have.
    shares: u64,
}

impl Scale {
    /// The checks of up to two minutes.
    const SHORT: Self = Self {
        first_step: 0,
        start: 0,
        shares: 50,
    };
    /// Longer checks have coarser shares, to fit in the numbers that remain. Release 0.5.0 reads those as
    /// no check.
    const LONG: Self = Self {
        first_step: 256,
        start: 256 * Self::SHORT.per_step(),
        shares: 21,
    };

    /// How many numbers each step takes.
    const fn per_step(self) -> u64 {
        SUBSTEPS * SECONDS * self.shares.pow(4) * (NO_PHASE + 1)
    }
}

/// The slowest check of some time. Only the checks that have response times count: those that passed while the
/// target was up and not in maintenance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlowestCheck {
    /// When its result arrived, to the second.
    pub at: Wall,
    pub took: Duration,
    /// How long each phase took; `None` if the probe does not measure phases.
    pub phases: Option<Phases>,
}

impl SlowestCheck {
    /// The check that has the longest response time in these periods, if its details are known.
    ///
    /// The details may be missing, or belong to another check, after a crash or if only the cell has recorded
    /// some of the time. They are therefore returned only if they agree with the cells.
    #[must_use]
    pub fn within(history: &TargetHistory, (resolution, first, last): Slice) -> Option<Self> {
        let cells = history.range((resolution, first)..=(resolution, last));
        let longest = cells.clone().map(|(_, cell)| cell.longest()).max()?;

        cells
            .filter(|(_, cell)| cell.longest() == longest)
            .filter_map(|((_, period), cell)| Self::of_cell(cell, resolution, *period))
            .max_by_key(|check| check.took)
    }

    fn of_cell(cell: &Cell, resolution: Resolution, period: u32) -> Option<Self> {
        let check = cell.slowest.check(resolution.hour_of(period)?)?;
        let is_in_period = resolution.period_at(check.at) == period;
        let is_longest = cell.slowest.step() == cell.longest();
        (is_in_period && is_longest).then_some(check)
    }
}

/// A [`SlowestCheck`] as it is stored and sent. The default value stands for no check.
///
/// The bytes are one big-endian number in mixed radix, whose first digit is the duration. The slower of two
/// checks is therefore the greater value, and `max` merges them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Slowest(pub(crate) [u8; BYTES]);

impl Slowest {
    pub(crate) const NONE: Self = Self([0; BYTES]);

    /// Encodes a check. Its hour is not part of the result.
    pub(crate) fn new(at: Wall, took: Duration, phases: Phases) -> Self {
        let step = Step::of(took);
        let second = (at.0 / 1_000).unsigned_abs() % SECONDS;
        let scale = if step.0 < Scale::LONG.first_step {
            Scale::SHORT
        } else {
            Scale::LONG
        };

        let mut number = Digits((step.0 - scale.first_step).into());
        number.push(substep_of(took, step), SUBSTEPS);
        number.push(second, SECONDS);
        number.push_phases(phases, scale);

        let [_, _, bytes @ ..] = (scale.start + number.0).to_be_bytes();
        Self(bytes)
    }

    fn digits(self) -> (Digits, Scale) {
        let mut bytes = [0; 8];
        bytes[2..].copy_from_slice(&self.0);
        let number = u64::from_be_bytes(bytes);
        match number.checked_sub(Scale::LONG.start) {
            Some(rest) => (Digits(rest), Scale::LONG),
            None => (Digits(number), Scale::SHORT),
        }
    }

    /// The duration as a cell has it.
    pub(crate) fn step(self) -> Step {
        let (number, scale) = self.digits();
        let step = Step(scale.first_step + (number.0 / scale.per_step()) as u16);
        if step <= Step::MAX { step } else { Step::NONE }
    }

    /// Decodes the check of the hour with this number.
    pub(crate) fn check(self, hour: u32) -> Option<SlowestCheck> {
        let middle = self.step().micros()? as f64;

        let (mut number, scale) = self.digits();
        let longest = number.pop(NO_PHASE + 1) as usize;
        let shares = [(); 4].map(|()| number.pop(scale.shares));
        let second = number.pop(SECONDS);
        let substep = number.pop(SUBSTEPS);

        let from_middle = substep as f64 + 0.5 - SUBSTEPS as f64 / 2.0;
        let micros = (middle * (from_middle / SUBSTEPS_PER_DOUBLING).exp2()).round() as u64;
        Some(SlowestCheck {
            at: Wall(Resolution::Hours.start(hour).0 + second.cast_signed() * 1_000),
            took: Duration::from_micros(micros),
            phases: (longest < Phase::ALL.len()).then(|| phases_of(micros, longest, shares, scale)),
        })
    }
}

/// A number that is used as a stack of digits, each with its own radix.
struct Digits(u64);

impl Digits {
    const fn push(&mut self, digit: u64, radix: u64) {
        self.0 = self.0 * radix + digit;
    }

    const fn pop(&mut self, radix: u64) -> u64 {
        let digit = self.0 % radix;
        self.0 /= radix;
        digit
    }

    /// Pushes the shares of the four shorter phases, last phase first, and then the index of the longest.
    fn push_phases(&mut self, phases: Phases, scale: Scale) {
        let total = phases.total();
        let indexes = 0..Phase::ALL.len();
        let longest = indexes.clone().max_by_key(|index| phases.0[*index]);

        for index in indexes.rev().filter(|index| Some(*index) != longest) {
            self.push(share_of(phases.0[index], total, scale), scale.shares);
        }

        let measured = longest.filter(|_| !total.is_zero());
        let digit = measured.map_or(NO_PHASE, |index| index as u64);
        self.push(digit, NO_PHASE + 1);
    }
}

/// The part of `step` that contains `took`.
fn substep_of(took: Duration, step: Step) -> u64 {
    let middle = step.micros().unwrap_or(1) as f64;
    let from_middle = (took.as_micros() as f64 / middle).log2() * SUBSTEPS_PER_DOUBLING;
    let substep = (from_middle + SUBSTEPS as f64 / 2.0) as u64;
    substep.min(SUBSTEPS - 1)
}

/// Encodes a phase that is not the longest, and so takes at most half of `total`. The scale is quadratic, which
/// gives short phases finer steps.
fn share_of(micros: u64, total: Duration, scale: Scale) -> u64 {
    let of_half = 2.0 * micros as f64 / total.as_micros().max(1) as f64;
    (of_half.sqrt() * (scale.shares - 1) as f64).round() as u64
}

fn phases_of(total_micros: u64, longest: usize, shares: [u64; 4], scale: Scale) -> Phases {
    let mut phases = Phases::default();
    let shorter = (0..Phase::ALL.len()).filter(|index| *index != longest);
    for (index, share) in shorter.zip(shares) {
        phases.0[index] = total_micros * share.pow(2) / (2 * (scale.shares - 1).pow(2));
    }

    phases.0[longest] = total_micros.saturating_sub(phases.0.iter().sum());
    phases
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::Rng;

    const HOUR: u32 = 488_889;

    fn encode(second: i64, phases: Phases) -> Slowest {
        let at = Wall(Resolution::Hours.start(HOUR).0 + second * 1_000 + 999);
        Slowest::new(at, phases.total(), phases)
    }

    #[test]
    fn a_check_keeps_its_second_its_duration_and_the_shares_of_its_phases() {
        let mut rng = Rng::new(7);
        for _ in 0..20_000 {
            let second = rng.below(3_600).cast_signed();
            let phases = Phases([(); 5].map(|()| {
                let limit = 10_u64.pow(3 + rng.below(5) as u32);
                100 + rng.below(limit)
            }));
            let total = phases.total().as_secs_f64();

            let check = encode(second, phases).check(HOUR).unwrap();
            let decoded = check.phases.unwrap();

            assert_eq!(check.at.0, Resolution::Hours.start(HOUR).0 + second * 1_000);
            assert!((check.took.as_secs_f64() / total - 1.0).abs() < 0.006);
            assert_eq!(decoded.total(), check.took);
            for phase in Phase::ALL {
                let error = decoded.get(phase).abs_diff(phases.get(phase));
                assert!(
                    error.as_secs_f64() < total * 0.03,
                    "{phases:?}: {decoded:?}"
                );
            }
        }
    }

    #[test]
    fn a_slow_response_reads_as_three_seconds_of_which_the_server_took_most() {
        let phases = Phases([12_000, 25_000, 0, 2_900_000, 63_000]);
        let check = encode(840, phases).check(HOUR).unwrap();
        let decoded = check.phases.unwrap();

        let shown = |span: Duration| format!("{:.1}", span.as_secs_f64());
        assert_eq!(shown(check.took), "3.0");
        assert_eq!(shown(decoded.get(Phase::Processing)), "2.9");
        assert_eq!(decoded.get(Phase::Tls), Duration::ZERO);
    }

    #[test]
    fn the_slower_check_is_the_greater_value_whatever_its_time_and_phases() {
        let faster = encode(3_599, Phases([500_000, 0, 0, 0, 500_000]));
        let slower = encode(0, Phases([1_010_000, 0, 0, 0, 0]));
        let longest = encode(3_599, Phases([1 << 40, 0, 0, 0, 1 << 40]));

        assert!(Slowest::NONE < faster && faster < slower && slower < longest);
        assert_eq!(longest.step(), Step::MAX);
    }

    #[test]
    fn a_check_without_phases_has_none_after_decoding() {
        let slowest = Slowest::new(Wall(0), Duration::ZERO, Phases::default());

        assert_eq!(slowest.check(0).unwrap().phases, None);
        assert_eq!(Slowest::NONE.check(0), None);
    }

    #[test]
    fn arbitrary_bytes_decode_to_no_check_or_to_one_within_the_hour() {
        let mut rng = Rng::new(8);
        for _ in 0..20_000 {
            let slowest = Slowest([(); BYTES].map(|()| rng.below(256) as u8));
            let check = slowest.check(HOUR);
            assert!(check.is_none_or(|check| Resolution::Hours.period_at(check.at) == HOUR));
        }
    }
}
