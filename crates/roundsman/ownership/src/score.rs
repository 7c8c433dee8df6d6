//! A member's score for a target, in integer arithmetic so that every machine agrees.
//!
//! The names of the member and the target are hashed to a number u in (0, 1]. A member of weight w has the
//! cost −ln(u)/w, and the lowest cost wins. Its chance to win is then w divided by the sum of all weights.
//! The code uses base-2 logarithms, interpolated linearly in a table of 1,024 steps. The absolute error is
//! below 2⁻²¹. The relative error is below 1/2,000 for costs down to 2⁻²⁰, the winning cost among a million
//! members. Shares therefore deviate from the weights by less than 1/2,000. Ties are broken by name.

use base::hash64;

pub const WEIGHT_MAX: u32 = 1_000;

/// A target's name, hashed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyHash(pub u64);

impl KeyHash {
    #[must_use]
    pub fn of(name: &str) -> Self {
        Self(hash64(name.as_bytes()))
    }
}

/// A member's precomputed inputs for scoring.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Scorer {
    hash: u64,
    /// The result of `scrambled(hash)`, which is precomputed because [`mix`] needs it for every target.
    scrambled: u64,
    weight: u64,
}

impl Scorer {
    pub(crate) fn new(name: &str, weight: u32) -> Self {
        let hash = hash64(name.as_bytes());
        Self {
            hash,
            scrambled: scrambled(hash),
            weight: u64::from(weight.clamp(1, WEIGHT_MAX)),
        }
    }

    /// The member's cost for a target; the lowest wins.
    pub(crate) fn cost(self, key: KeyHash) -> u64 {
        self.cost_of(mix(key.0, self.hash, self.scrambled))
    }

    /// The cost, if it does not exceed `max`.
    pub(crate) fn cost_at_most(self, key: KeyHash, max: u64) -> Option<u64> {
        if self.is_surely_above(key, max) {
            return None;
        }
        let cost = self.cost(key);
        (cost <= max).then_some(cost)
    }

    /// Cheaply tests whether the cost exceeds `max`. A result of `true` is certain, but `false` is not. The
    /// cost is −log2(u) / weight for a hash u in (0, 1], and −log2(u) > 1 − u, even with our approximate
    /// logarithm. Testing 1 − u therefore rejects most members without computing a logarithm.
    pub(crate) const fn is_surely_above(&self, key: KeyHash, max: u64) -> bool {
        let bits = mix(key.0, self.hash, self.scrambled);
        // The hash has 64 fractional bits and a cost has 56.
        let one_minus_u = bits.wrapping_neg() >> 8;
        one_minus_u > max.saturating_mul(self.weight)
    }

    fn cost_of(self, bits: u64) -> u64 {
        // Shift left by 16 bits first, so that the division by the weight keeps a resolution of 2⁻⁴⁶.
        (minus_log2(bits) << 16) / self.weight
    }
}

const fn scrambled(member: u64) -> u64 {
    member.rotate_left(32).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

/// Combines two hashes by applying the finaliser of MurmurHash3 (Appleby) twice. It is not symmetric.
const fn mix(key: u64, member: u64, scrambled: u64) -> u64 {
    let mut z = key ^ scrambled;
    z = (z ^ (z >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
    z = (z ^ (z >> 33)).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    z = (z ^ (z >> 33)).wrapping_add(member);
    z = (z ^ (z >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
    z = (z ^ (z >> 33)).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    z ^ (z >> 33)
}

/// The number of fractional bits in a fixed-point logarithm.
const FRACTION: u32 = 40;
const STEPS: usize = 1 << 10;
/// log2(1 + i/1024) for i = 0 to 1024.
const LOG2: [u64; STEPS + 1] = table();

/// Returns −log2(u), where u is `bits` read as a fraction of 2⁶⁴. For example, u = 1/4 gives 2. The
/// result is from 0 to 64, with [`FRACTION`] fractional bits.
fn minus_log2(bits: u64) -> u64 {
    // Zero has no logarithm, so the lowest bit is always set.
    let n = bits | 1;

    // −log2(n / 2⁶⁴) = 64 − log2(n).
    (64 << FRACTION) - log2(n)
}

/// Returns log2(`n`) with [`FRACTION`] fractional bits. `n` must not be zero.
///
/// It writes `n` as 2^whole × (1 + rest), and looks up log2(1 + rest) in [`LOG2`]. For example,
/// 12 = 2³ × 1.5, so log2(12) = 3 + log2(1.5).
fn log2(n: u64) -> u64 {
    // Shift out the highest set bit. The remaining bits are `rest`, as a fraction of 2⁶⁴.
    let whole = n.ilog2();
    let rest = (n << (63 - whole)) << 1;

    // The top 10 bits select a step of the table, and the next 32 the position within that step.
    let step = usize::try_from(rest >> 54).expect("ten bits");
    let within = (rest >> 22) & 0xffff_ffff;

    // Interpolate between the two ends of the step.
    let low = LOG2[step];
    let high = LOG2[step + 1];
    let fraction = low + (((high - low) * within) >> 32);

    (u64::from(whole) << FRACTION) + fraction
}

/// Computes [`LOG2`].
const fn table() -> [u64; STEPS + 1] {
    let mut logs = [0_u64; STEPS + 1];
    let mut step = 0;
    while step < STEPS {
        // This is 1 + step/1024, with 62 fractional bits.
        let x = ((STEPS + step) as u128) << 52;
        logs[step] = fractional_log2(x);
        step += 1;
    }
    // The last entry is log2(2) = 1.
    logs[STEPS] = 1 << FRACTION;
    logs
}

/// Returns log2(`x`) with [`FRACTION`] fractional bits. `x` is at least 1 and below 2, with 62 fractional bits.
///
/// Squaring x doubles its logarithm, which moves the next bit of the result before the binary point. If x
/// then reaches 2, that bit is 1, and halving x removes it again.
const fn fractional_log2(mut x: u128) -> u64 {
    const TWO: u128 = 2 << 62;

    let mut log = 0_u64;
    let mut bit = FRACTION;
    while bit > 0 {
        bit -= 1;
        x = (x * x) >> 62;
        if x >= TWO {
            x >>= 1;
            log |= 1 << bit;
        }
    }
    log
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_absolute_error_of_the_logarithm_is_below_three_ten_millionths() {
        let mut rng = base::Rng::new(1);
        for _ in 0..100_000 {
            let bits = rng.word() >> rng.below(60);
            #[expect(clippy::cast_precision_loss, reason = "a comparison to seven digits")]
            let (expected, got) = (
                64.0 - ((bits | 1) as f64).log2(),
                minus_log2(bits) as f64 / (1_u64 << FRACTION) as f64,
            );
            assert!(
                (expected - got).abs() < 3e-7,
                "{bits:x}: {got}, not {expected}"
            );
        }
    }

    /// This test fails if `minus_log2` does not interpolate between the entries of its table.
    #[test]
    fn low_costs_have_a_relative_error_below_one_in_2000() {
        let mut rng = base::Rng::new(2);
        for _ in 0..100_000 {
            let gap = rng.word() >> (1 + rng.below(20));
            #[expect(clippy::cast_precision_loss, reason = "a comparison to four digits")]
            let (expected, got) = (
                -f64::ln_1p(-((gap | 1) as f64) / 2_f64.powi(64)) / std::f64::consts::LN_2,
                minus_log2((gap | 1).wrapping_neg()) as f64 / (1_u64 << FRACTION) as f64,
            );
            let off = (got / expected - 1.0).abs();
            assert!(
                off < 1.0 / 2_000.0 || gap < 1 << 44,
                "{gap:x}: off by {off}"
            );
        }
    }

    #[test]
    fn the_logarithm_handles_the_smallest_and_largest_input() {
        assert!(minus_log2(u64::MAX) < 1 << 20);
        assert_eq!(minus_log2(0), 64 << FRACTION);
    }

    /// `is_surely_above` uses a lower bound on the cost. This test fails if that bound is doubled, because
    /// members with the lowest costs are then rejected.
    #[test]
    fn the_cheap_cost_bound_never_rejects_a_member_that_the_exact_cost_accepts() {
        let mut rng = base::Rng::new(3);
        for round in 0..300_000_u64 {
            let key = KeyHash(rng.word());
            let one = Scorer::new(
                &format!("n{}", rng.below(1_000)),
                1 + (round % 1_000) as u32,
            );
            let cost = one.cost(key);
            let near = [
                cost / 2,
                cost - 1,
                cost,
                cost + 1,
                cost * 2,
                rng.word() >> rng.below(60),
            ];
            for max in near {
                let below = (cost <= max).then_some(cost);
                assert_eq!(one.cost_at_most(key, max), below, "{key:?} {one:?} {max}");
            }
        }
    }

    #[test]
    fn the_cost_for_a_known_member_and_target_equals_the_recorded_value() {
        let scorer = Scorer::new("a", 3);
        assert_eq!(scorer.cost(KeyHash::of("web")), COST_OF_WEB_AT_A);
    }

    /// The expected cost must never change, because an upgrade would then reassign every target.
    const COST_OF_WEB_AT_A: u64 = 109_665_848_902_243_669;
}
