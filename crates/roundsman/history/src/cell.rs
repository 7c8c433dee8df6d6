//! Merges and sums [`Cell`]s, and stores each in twelve bytes.
//!
//! Two nodes' copies of a cell are merged by taking the larger observed time and the larger downtime. Merges
//! can be repeated in any order. They count nothing twice and never drop an outage.
//!
//! Each response time takes one byte, which reaches two minutes. A cell with a longer one subtracts a common
//! *offset* from all its steps, and keeps that in the spare bits beside its flags. Releases up to 0.5.0 ignore
//! those bits, and so read the longest time as two minutes.

use crate::resolution::Resolution;
use crate::slowest::Slowest;
use crate::step::Step;

/// The response time percentiles that a cell stores.
pub const RANKS: [u64; 5] = [5, 50, 95, 99, 100];

/// The observations of one target in one period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cell {
    /// How long the target was up, in milliseconds.
    pub up_ms: u32,
    /// How long the target was down, in milliseconds.
    pub down_ms: u32,
    /// The Apdex score, scaled from 1 to 255; 0 if unknown.
    pub score: u8,
    /// The response times at [`RANKS`], measured while the target was up.
    pub steps: [Step; 5],
    /// Results of this period are known to be missing. A node sets this only when it reads, but stored cells and
    /// those of peers may have it too.
    pub is_partial: bool,
    /// An outage in this period may have been left out on purpose, as during maintenance.
    pub has_exclusion: bool,
    /// The reader may lack data that was recorded, or an outage, so the observed time does not show how much is
    /// missing. This implies `is_partial`. Only a read sets it, and it is neither stored nor sent.
    pub is_uncertain: bool,
    /// The slowest check of the hour that contains the period. It is stored and sent apart from the cell's bytes.
    pub slowest: Slowest,
}

/// The size of a stored cell.
pub(crate) const BYTES: usize = 12;
const MASK_20_BITS: u64 = (1 << 20) - 1;
/// The flags take the lowest bits of a cell's header, and the offset the others.
const FLAG_BITS: u32 = 2;
/// The offset is a multiple of this many steps, so that its six bits reach [`Step::MAX`].
const OFFSET_UNIT: u16 = 2;

/// The weight of each step.
type Histogram = [u64; Step::MAX.0 as usize + 1];

impl Cell {
    /// The observed time, up or down.
    #[must_use]
    pub const fn seen_ms(&self) -> u64 {
        self.up_ms as u64 + self.down_ms as u64
    }

    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.up_ms == 0 && self.down_ms == 0
    }

    pub(crate) const fn longest(&self) -> Step {
        self.steps[RANKS.len() - 1]
    }

    /// Merges two copies of the same period, taking the larger observed time, the larger downtime and the
    /// slower check.
    #[must_use]
    pub(crate) fn or(self, other: Self) -> Self {
        let longer =
            std::cmp::max_by_key(self, other, |cell| (cell.seen_ms(), cell.score, cell.steps));
        let down_ms = self.down_ms.max(other.down_ms);
        let up_ms = longer.up_ms - (down_ms - longer.down_ms);
        Self {
            up_ms,
            down_ms,
            is_uncertain: self.is_uncertain || other.is_uncertain,
            slowest: self.slowest.max(other.slowest),
            ..longer
        }
        .with_flags(self.flags() | other.flags())
    }

    pub(crate) const fn flags(&self) -> u8 {
        self.is_partial as u8 | (self.has_exclusion as u8) << 1
    }

    pub(crate) const fn with_flags(self, flags: u8) -> Self {
        Self {
            is_partial: flags & 1 != 0,
            has_exclusion: flags & 2 != 0,
            ..self
        }
    }

    /// The smallest offset with which every step fits in a byte.
    fn offset(&self) -> u16 {
        let highest = self.steps.into_iter().max().unwrap_or_default();
        let excess = highest.0.saturating_sub(u8::MAX.into());
        excess.next_multiple_of(OFFSET_UNIT)
    }

    /// The flags and the offset, which [`Self::encode`] omits.
    pub(crate) fn header(&self) -> u8 {
        self.flags() | ((self.offset() / OFFSET_UNIT) as u8) << FLAG_BITS
    }

    /// Completes a cell from [`Self::decode`] with its [`Self::header`].
    pub(crate) fn with_header(self, header: u8) -> Self {
        let offset = u16::from(header >> FLAG_BITS) * OFFSET_UNIT;
        let steps = self.steps.map(|step| match step {
            Step::NONE => step,
            _ => Step(step.0 + offset).min(Step::MAX),
        });
        Self { steps, ..self }.with_flags(header)
    }

    /// The cell with its durations rounded as they are when stored at this `resolution`.
    pub(crate) fn rounded(&self, resolution: Resolution) -> Self {
        Self {
            slowest: self.slowest,
            ..Self::unpack(resolution, &self.pack(resolution))
        }
    }

    /// Encodes the cell for messages. Unlike `pack`, this omits the header, and uses the
    /// first byte for a tag that is derived from the period number.
    pub(crate) fn encode(&self, resolution: Resolution, period: u32) -> [u8; BYTES] {
        let mut bytes = self.pack(resolution);
        bytes[0] = tag(resolution, period);
        bytes
    }

    /// The inverse of [`Self::encode`]. Returns an empty cell if the bytes were encoded for another period.
    pub(crate) fn decode(resolution: Resolution, period: u32, bytes: &[u8; BYTES]) -> Self {
        if bytes[0] == tag(resolution, period) {
            Self::unpack_without_header(resolution, bytes)
        } else {
            Self::default()
        }
    }

    /// Encodes the cell for the history file.
    pub(crate) fn pack(&self, resolution: Resolution) -> [u8; BYTES] {
        let unit = resolution.unit_ms();
        // Round downtime up and uptime down, so that a short outage never disappears.
        let down = u64::from(self.down_ms.div_ceil(unit)).min(MASK_20_BITS);
        let up = u64::from(self.up_ms / unit).min(MASK_20_BITS);
        let spans = (up | down << 20).to_le_bytes();
        let mut bytes = [0; BYTES];
        bytes[0] = self.header();
        bytes[1..6].copy_from_slice(&spans[..5]);
        bytes[6] = self.score;

        let offset = self.offset();
        for (byte, step) in bytes[7..].iter_mut().zip(self.steps) {
            // A time below the offset is rounded up, because zero means that nothing was measured.
            let lowest = u16::from(step != Step::NONE);
            *byte = step.0.saturating_sub(offset).max(lowest) as u8;
        }
        bytes
    }

    pub(crate) fn unpack(resolution: Resolution, bytes: &[u8; BYTES]) -> Self {
        Self::unpack_without_header(resolution, bytes).with_header(bytes[0])
    }

    fn unpack_without_header(resolution: Resolution, bytes: &[u8; BYTES]) -> Self {
        let mut spans = [0; 8];
        spans[..5].copy_from_slice(&bytes[1..6]);
        let spans = u64::from_le_bytes(spans);
        let millis = |units: u64| (units & MASK_20_BITS) as u32 * resolution.unit_ms();
        let period = resolution.period_ms() as u32;
        let down_ms = millis(spans >> 20).min(period);
        Self {
            up_ms: millis(spans).min(period - down_ms),
            down_ms,
            score: bytes[6],
            steps: std::array::from_fn(|at| Step(bytes[7 + at].into())),
            ..Self::default()
        }
    }
}

fn tag(resolution: Resolution, period: u32) -> u8 {
    (period / resolution.count()) as u8
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sum {
    /// How long the target was up, in milliseconds.
    pub up_ms: u64,
    /// How long the target was down, in milliseconds.
    pub down_ms: u64,
    /// Results of some period are known to be missing.
    pub is_partial: bool,
    has_exclusion: bool,
    /// The sum of the scores weighted by observed time, and the sum of the weights.
    score: (u64, u64),
    /// A histogram of response times, weighted by uptime.
    histogram: Option<Box<Histogram>>,
}

impl Sum {
    pub fn of(cells: impl IntoIterator<Item = Cell>) -> Self {
        let mut sum = Self::default();
        for cell in cells {
            sum.add(&cell);
        }
        sum
    }

    fn add(&mut self, cell: &Cell) {
        self.up_ms += u64::from(cell.up_ms);
        self.down_ms += u64::from(cell.down_ms);
        self.is_partial |= cell.is_partial;
        self.has_exclusion |= cell.has_exclusion;
        if cell.score > 0 {
            self.score.0 += u64::from(cell.score) * cell.seen_ms();
            self.score.1 += cell.seen_ms();
        }
        if cell.steps[0] != Step::NONE && cell.up_ms > 0 {
            let histogram = self.histogram.get_or_insert_with(|| Box::new([0; _]));
            add_to_histogram(histogram, cell.steps, cell.up_ms.into());
        }
    }

    /// The response time at percentile `rank`, in microseconds.
    #[must_use]
    pub fn latency(&self, rank: u64) -> Option<u64> {
        self.steps([rank])[0].micros()
    }

    /// The response times at these ascending percentiles.
    fn steps<const N: usize>(&self, ranks: [u64; N]) -> [Step; N] {
        let Some(histogram) = &self.histogram else {
            return [Step::NONE; N];
        };
        let all = histogram.iter().sum::<u64>();
        let mut at = 0;
        let mut below = 0;
        ranks.map(|rank| {
            while below == 0 || below * 100 < all * rank.min(100) {
                below += histogram[at];
                at += 1;
            }
            Step((at - 1) as u16)
        })
    }

    /// The Apdex score: 1 if every check was fast enough, 0 if none was.
    #[must_use]
    pub fn apdex(&self) -> Option<f64> {
        let (score, seen) = self.score;
        (seen > 0).then(|| (score as f64 / seen as f64 - 1.0) / 254.0)
    }

    /// Converts the sum to one cell at this `resolution`. If the durations exceed the length of that
    /// cell's period, uptime is reduced before downtime.
    pub(crate) fn within(&self, resolution: Resolution) -> Cell {
        let period = resolution.period_ms().unsigned_abs();
        let down = self.down_ms.min(period);
        let up = self.up_ms.min(period - down);
        let (score, seen) = self.score;
        Cell {
            up_ms: up as u32,
            down_ms: down as u32,
            score: (score + seen / 2).checked_div(seen).unwrap_or(0) as u8,
            steps: self.steps(RANKS),
            is_partial: self.is_partial,
            has_exclusion: self.has_exclusion,
            is_uncertain: false,
            slowest: Slowest::NONE,
        }
    }
}

/// Adds a cell's uptime to the histogram, spread evenly between its known percentiles.
fn add_to_histogram(histogram: &mut Histogram, steps: [Step; 5], weight: u64) {
    let mut at = usize::from(steps[0].0);
    let mut below = 0;
    for (step, rank) in steps.into_iter().zip(RANKS) {
        let to = usize::from(step.0);
        let share = weight * (rank - below);
        let width = to.saturating_sub(at) as u64;
        if let Some(each) = share.checked_div(width) {
            histogram[at + 1..=to].iter_mut().for_each(|w| *w += each);
            histogram[to] += share - each * width;
        } else {
            histogram[at] += share;
        }
        (at, below) = (to.max(at), rank);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::{Duration, Rng};

    fn step(micros: u64) -> Step {
        Step::of(Duration::from_micros(micros))
    }

    fn cell(up_s: u32, down_s: u32, micros: [u64; 5]) -> Cell {
        Cell {
            up_ms: up_s * 1_000,
            down_ms: down_s * 1_000,
            score: 255,
            steps: micros.map(step),
            ..Cell::default()
        }
    }

    #[test]
    fn a_cell_round_trips_at_every_resolution() {
        for resolution in Resolution::ALL {
            let whole = cell(200, 99, [900, 1_000, 4_000, 9_000, 80_000]);
            let bytes = whole.encode(resolution, 29_333_333);
            assert_eq!(Cell::decode(resolution, 29_333_333, &bytes), whole);
            let before = 29_333_333 - resolution.count();
            assert_eq!(Cell::decode(resolution, before, &bytes), Cell::default());
        }
    }

    #[test]
    fn long_response_times_are_stored_and_survive_a_merge_with_an_older_releases_copy() {
        let resolution = Resolution::Hours;
        for seconds in (100..=86_400).step_by(97) {
            let longest = seconds * 1_000_000;
            let whole = cell(200, 0, [50_000, 3_000_000, longest, longest, longest]);
            let older = Cell::decode(resolution, 9, &whole.encode(resolution, 9));

            assert_eq!(whole.rounded(resolution), whole);
            assert_eq!(older.with_header(whole.header()), whole);
            assert_eq!(older.or(whole), whole);
            assert!(older.longest().micros() > Some(95_000_000));
        }
    }

    /// Guards against a bug of other monitors, which show 100 % uptime despite an outage (cdnjs issue #381).
    #[test]
    fn a_one_millisecond_outage_survives_rounding_in_a_weekly_cell() {
        let almost = Cell {
            up_ms: 604_799_999,
            down_ms: 1,
            ..Cell::default()
        };
        let back = Cell::decode(Resolution::Weeks, 9, &almost.encode(Resolution::Weeks, 9));
        assert_eq!(back.down_ms, 1_000);
        assert!(back.seen_ms() <= 604_800_000);
    }

    #[test]
    fn aggregating_equal_periods_preserves_their_percentiles_and_uptime() {
        let one = cell(300, 0, [900, 1_000, 4_000, 9_000, 80_000]);
        let mut level = one;
        for resolution in [Resolution::Hours, Resolution::Days, Resolution::Weeks] {
            let parts = resolution.parts(1).len();
            level = Sum::of(vec![level; parts]).within(resolution);
            assert_eq!(level.steps, one.steps, "{resolution:?}");
            assert_eq!(i64::from(level.up_ms), resolution.period_ms());
        }
        assert_eq!(Sum::of([level]).apdex(), Some(1.0));
    }

    #[test]
    fn merging_cells_is_commutative_associative_and_idempotent() {
        let mut rng = Rng::new(3);
        for _ in 0..2_000 {
            let mut copy = || cell(rng.below(9) as u32, rng.below(3) as u32, [60; 5]);
            let a = copy();
            let b = copy();
            let c = copy();
            assert_eq!(a.or(b).down_ms, a.down_ms.max(b.down_ms));
            assert_eq!(a.or(b), b.or(a));
            assert_eq!(a.or(b).or(c), a.or(b.or(c)));
            assert_eq!(a.or(b).or(b).or(a), a.or(b));
        }
    }

    #[test]
    fn percentiles_aggregated_over_a_month_are_within_15_percent_of_the_exact_values() {
        let mut rng = Rng::new(11);
        let mut all = Vec::<u32>::new();
        let mut hours = Vec::new();
        for hour in 0..720_u64 {
            // Response times vary with the time of day and have a long tail.
            let base = 20_000 + 15_000 * (hour % 24).abs_diff(12);
            let mut times: Vec<u32> = (0..360)
                .map(|_| (base + rng.below(base) + base * 10 * u64::from(rng.chance(2))) as u32)
                .collect();
            all.extend(&times);
            times.sort_unstable();
            let steps = RANKS.map(|rank| {
                step(times[times.len() * rank as usize / 100 - usize::from(rank == 100)].into())
            });
            hours.push(Cell {
                up_ms: 3_600_000,
                steps,
                ..Cell::default()
            });
        }
        all.sort_unstable();
        let days = hours
            .chunks(24)
            .map(|day| Sum::of(day.to_vec()).within(Resolution::Days));
        let month = Sum::of(days);
        for rank in [50, 95, 99] {
            let exact = f64::from(all[all.len() * rank / 100]);
            let estimate = month.latency(rank as u64).unwrap() as f64;
            let off = estimate / exact;
            assert!(
                (0.85..1.15).contains(&off),
                "p{rank}: {estimate} for {exact}"
            );
        }
    }

    #[test]
    fn a_cell_decoded_from_arbitrary_bytes_holds_no_more_time_than_its_period() {
        let mut rng = Rng::new(5);
        let mut cells = Vec::new();
        for _ in 0..20_000 {
            let bytes: [u8; BYTES] = std::array::from_fn(|_| rng.below(256) as u8);
            for resolution in Resolution::ALL {
                let cell =
                    Cell::decode(resolution, u32::from(bytes[0]) * resolution.count(), &bytes);
                assert!(cell.seen_ms() <= resolution.period_ms().unsigned_abs());
                cells.push(cell);
            }
        }
        let sum = Sum::of(cells);
        assert!(sum.latency(50) <= sum.latency(99));
    }
}
