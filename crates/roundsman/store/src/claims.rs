//! A compact encoding of the dots that a peer claims to have on disk.
//!
//! A node keeps one claim per peer and origin, which makes a million in a cluster of a thousand nodes. Most
//! peers have reached similar sequence numbers, so a claim is stored in one byte, as its distance below a
//! shared [`Baseline`]. Peers with identical claims share one array, and store only later updates separately.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::{Seen, Slot};

/// A byte in `EncodedVector::distances` that means that the peer has reported no writes of the
/// origin.
const NO_CLAIM: u8 = u8::MAX - 1;
/// A byte in `EncodedVector::distances` that means that the origin's dots are stored in `outliers`.
/// This is needed if the dots have gaps, or are too far from the [`Baseline`].
const OUTLIER: u8 = u8::MAX;
/// A new [`Baseline`] is set this far above the current sequence numbers, to leave room for later writes.
const HEADROOM: u64 = 64;
/// If more than about 1 in `OUTLIER_RATIO` origins is an [`OUTLIER`], the encoder tries a new [`Baseline`].
const OUTLIER_RATIO: usize = 16;
/// This many further outliers are tolerated, so that a version vector with few origins does not
/// cause a new [`Baseline`].
const OUTLIERS_ALWAYS_ALLOWED: usize = 16;

/// One reference sequence number per origin. Peers' numbers are stored as distances below the reference.
#[derive(Clone, Debug, Default)]
pub(crate) struct Baseline(Arc<[u64]>);

impl Baseline {
    /// A baseline that lies [`HEADROOM`] above the dots of each origin in `seen`.
    fn above(seen: &BTreeMap<Slot, Seen>) -> Self {
        let mut above = vec![0; slot_count(seen)];
        for (&slot, seen) in seen {
            above[usize::from(slot)] = seen.prefix() + HEADROOM;
        }
        Self(above.into())
    }

    /// How far an origin's `dots` end below the baseline, or `None` if one byte cannot describe them.
    fn distance_to(&self, slot: Slot, dots: &Seen) -> Option<u8> {
        let reference = self.0.get(usize::from(slot))?;
        let distance = u8::try_from(reference.checked_sub(dots.prefix())?).ok()?;
        let has_gaps = !dots.beyond().is_empty();
        (distance < NO_CLAIM && !has_gaps).then_some(distance)
    }
}

/// The dots that one peer has reported to have on disk, by origin.
#[derive(Clone, Debug, Default)]
pub(crate) struct Claims {
    /// The last full version vector that the peer sent, or `None` if it has sent none.
    vector: Option<Arc<EncodedVector>>,
    /// The dots that the peer has reported for single origins since it sent `vector`. They override `vector`.
    updates: BTreeMap<Slot, Seen>,
}

/// A peer's version vector, compressed to one byte for most origins.
#[derive(Clone, Debug, Default)]
struct EncodedVector {
    baseline: Baseline,
    /// For each origin, how far the peer is below `baseline`, or [`NO_CLAIM`] or [`OUTLIER`].
    distances: Box<[u8]>,
    outliers: BTreeMap<Slot, Seen>,
}

impl Claims {
    /// Compresses a peer's version vector. If too many origins are far from `baseline`, replaces it
    /// with one that fits better. Existing claims keep the baseline that they were encoded with.
    pub(crate) fn of(seen: &BTreeMap<Slot, Seen>, baseline: &mut Baseline) -> Self {
        let mut vector = EncodedVector::of(seen, baseline);

        // An outlier is an origin whose dots cannot be encoded in one byte.
        let outliers_max = OUTLIERS_ALWAYS_ALLOWED + seen.len() / OUTLIER_RATIO;
        if vector.outliers.len() > outliers_max {
            let new_baseline = Baseline::above(seen);
            let reencoded = EncodedVector::of(seen, &new_baseline);
            if reencoded.outliers.len() < vector.outliers.len() {
                vector = reencoded;
                *baseline = new_baseline;
            }
        }

        Self {
            vector: Some(Arc::new(vector)),
            updates: BTreeMap::new(),
        }
    }

    /// The dots of an origin that the peer has on disk; `None` if it reported none.
    pub(crate) fn get(&self, slot: Slot) -> Option<Seen> {
        let updates = self.updates.get(&slot).cloned();
        updates.or_else(|| self.vector.as_ref()?.get(slot))
    }

    /// The number up to which the peer has all of an origin's writes on disk; 0 if it reported none.
    pub(crate) fn prefix(&self, slot: Slot) -> u64 {
        if let Some(seen) = self.updates.get(&slot) {
            return seen.prefix();
        }
        self.vector.as_ref().map_or(0, |vector| vector.prefix(slot))
    }

    pub(crate) fn insert(&mut self, slot: Slot, seen: Seen) {
        self.updates.insert(slot, seen);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.updates.is_empty()
            && self
                .vector
                .as_ref()
                .is_none_or(|vector| vector.distances.is_empty())
    }

    /// Tests equality cheaply, by checking for a shared allocation. May return false for equal contents.
    pub(crate) fn is_shared_with(&self, other: &Self) -> bool {
        let are_same = match (&self.vector, &other.vector) {
            (Some(one), Some(two)) => Arc::ptr_eq(one, two),
            (one, two) => one.is_none() && two.is_none(),
        };
        are_same && self.updates.is_empty() && other.updates.is_empty()
    }

    /// One past the highest origin index that the peer has reported on.
    pub(crate) fn slot_count(&self) -> usize {
        let vector = self
            .vector
            .as_ref()
            .map_or(0, |vector| vector.distances.len());
        vector.max(slot_count(&self.updates))
    }
}

/// One past the highest slot in `seen`, which is the length of an array indexed by slot.
fn slot_count(seen: &BTreeMap<Slot, Seen>) -> usize {
    let last = seen.last_key_value();
    last.map_or(0, |(&slot, _)| usize::from(slot) + 1)
}

impl EncodedVector {
    /// Encodes each origin's dots as one byte, their distance below `baseline`. Dots for which that
    /// is impossible are stored in full, as outliers.
    fn of(seen: &BTreeMap<Slot, Seen>, baseline: &Baseline) -> Self {
        let mut vector = Self {
            baseline: baseline.clone(),
            distances: vec![NO_CLAIM; slot_count(seen)].into(),
            outliers: BTreeMap::new(),
        };

        for (&slot, dots) in seen {
            if let Some(distance) = baseline.distance_to(slot, dots) {
                vector.distances[usize::from(slot)] = distance;
            } else {
                vector.distances[usize::from(slot)] = OUTLIER;
                vector.outliers.insert(slot, dots.clone());
            }
        }
        vector
    }

    fn prefix(&self, slot: Slot) -> u64 {
        match self.distances.get(usize::from(slot)) {
            None | Some(&NO_CLAIM) => 0,
            Some(&OUTLIER) => self.outliers.get(&slot).map_or(0, Seen::prefix),
            Some(&distances) => self.baseline.0[usize::from(slot)] - u64::from(distances),
        }
    }

    fn get(&self, slot: Slot) -> Option<Seen> {
        match *self.distances.get(usize::from(slot))? {
            NO_CLAIM => None,
            OUTLIER => self.outliers.get(&slot).cloned(),
            distances => {
                let above = self.baseline.0[usize::from(slot)];
                Some(Seen::up_to(above - u64::from(distances)))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use base::Rng;

    use super::*;

    fn all(claims: &Claims) -> BTreeMap<Slot, Seen> {
        let slots = (0..claims.slot_count()).map(|slot| Slot::try_from(slot).unwrap());
        let vector = slots.filter_map(|slot| Some((slot, claims.get(slot)?)));
        vector.collect()
    }

    #[test]
    fn later_updates_override_the_shared_vector_without_affecting_other_peers() {
        let vector = BTreeMap::from([(1, Seen::up_to(5)), (2, Seen::up_to(7))]);
        let mut one = Claims::of(&vector, &mut Baseline::default());
        let other = one.clone();
        assert!(one.is_shared_with(&other));
        one.insert(2, Seen::up_to(9));
        one.insert(3, Seen::up_to(1));
        let five = Seen::up_to(5);
        let nine = Seen::up_to(9);
        let first = Seen::up_to(1);
        assert_eq!(all(&one), [(1, five), (2, nine), (3, first)].into());
        assert_eq!((one.prefix(2), other.prefix(2)), (9, 7));
        assert_eq!(all(&other), vector);
        assert!(!one.is_shared_with(&other));
    }

    #[test]
    fn an_unreported_origin_differs_from_one_reported_without_dots() {
        let vector = BTreeMap::from([(1, Seen::default())]);
        let claims = Claims::of(&vector, &mut Baseline::default());
        assert_eq!(
            (claims.get(0), claims.get(1)),
            (None, Some(Seen::default()))
        );
        assert_eq!(
            (claims.prefix(0), claims.prefix(1), claims.prefix(9)),
            (0, 0, 0)
        );
        assert!(!claims.is_empty() && Claims::default().is_empty());
    }

    /// Regression test: encoding failed for an origin that had no dots and was missing from the `Baseline`.
    #[test]
    fn encoding_preserves_arbitrary_version_vectors() {
        for seed in 0..300 {
            let mut rng = Rng::new(seed);
            let mut baseline = Baseline::default();
            for _ in 0..20 {
                let scale = [3, 100, 400, 1 << 40][usize::try_from(rng.below(4)).unwrap()];
                let mut vector = BTreeMap::new();
                for slot in 0..Slot::try_from(rng.below(60)).unwrap() {
                    let mut seen = Seen::up_to(scale + rng.below(scale));
                    if rng.chance(5) {
                        seen.add(seen.prefix() + 3, seen.prefix() + 4);
                    }
                    if rng.chance(80) {
                        vector.insert(slot, seen);
                    }
                }
                let claims = Claims::of(&vector, &mut baseline);
                assert_eq!(all(&claims), vector, "seed {seed}");
                let prefixes = vector.iter().map(|(slot, seen)| (*slot, seen.prefix()));
                assert!(
                    prefixes
                        .into_iter()
                        .all(|(slot, n)| claims.prefix(slot) == n),
                    "seed {seed}"
                );
            }
        }
    }

    #[test]
    fn similar_version_vectors_take_one_byte_per_origin() {
        let mut baseline = Baseline::default();
        for step in 0..500_u64 {
            let near = |slot: Slot| Seen::up_to(1_000 + u64::from(slot % 7) * 20 + step);
            let vector: BTreeMap<Slot, Seen> = (0..1_000).map(|slot| (slot, near(slot))).collect();
            let claims = Claims::of(&vector, &mut baseline);
            let vector = claims.vector.expect("a vector was stored");
            assert_eq!(vector.outliers.len(), 0, "step {step}");
            assert_eq!(vector.distances.len(), 1_000);
        }
    }
}
