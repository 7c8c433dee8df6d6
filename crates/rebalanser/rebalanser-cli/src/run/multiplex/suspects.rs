//! Finds a resource that crashes the child when it starts, so that the other resources do not fail with it.
//!
//! Resources that started just before a crash are suspects. The next child gets them last and in waves, so each crash
//! narrows them down.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use super::ledger::Key;

/// A crash is attributed to the starts within this time before it.
pub(super) const WINDOW: Duration = Duration::from_secs(1);
/// Suspects with the same number of crashes are split into at most this many waves.
const WAVES: usize = 8;
/// Seconds before a wave, by its number of crashes. Each is at most twice the previous one, because the member takes
/// a run of twice the length for a recovery. The last two alternate, so that a child that always crashes after the same
/// time cannot keep matching a wave.
const DELAYS: [u64; 11] = [1, 2, 3, 4, 6, 9, 13, 19, 28, 40, 45];
/// How long other starts can postpone a wave.
const MAX_POSTPONEMENT: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Suspects {
    /// By resource, the crashes that followed its start. It has only resources that were held at the last crash.
    pub(super) crashes: BTreeMap<String, usize>,
    /// Starts that wait for their wave.
    pub(super) waiting: BTreeSet<Key>,
    /// The time of this child's last wave, or of its start.
    last_wave: Option<Instant>,
}

impl Suspects {
    pub(super) fn new(crashes: BTreeMap<String, usize>) -> Self {
        Self {
            crashes,
            ..Self::default()
        }
    }

    /// The starts that are due, those with the fewest crashes first.
    pub(super) fn next_wave(&mut self, now: Instant, last_start: Option<Instant>) -> Vec<Key> {
        let waited = now - *self.last_wave.get_or_insert(now);
        let crashes = |key: &Key| self.crashes.get(&key.0).copied().unwrap_or(1);
        let Some(fewest) = self.waiting.iter().map(crashes).min() else {
            return Vec::new();
        };
        let step = (fewest - 1).min(DELAYS.len() - 1 - fewest % 2);
        let mut delay = Duration::from_secs(DELAYS[step]);
        if last_start.is_some_and(|start| now - start < WINDOW) {
            delay += MAX_POSTPONEMENT;
        }
        if waited < delay {
            return Vec::new();
        }
        let peers = self.crashes.values().filter(|count| **count == fewest);
        let size = peers.count().div_ceil(WAVES).max(1);
        let wave = self.waiting.iter().filter(|key| crashes(key) == fewest);
        let wave: Vec<Key> = wave.take(size).cloned().collect();
        for key in &wave {
            self.waiting.remove(key);
        }
        self.last_wave = Some(now);
        wave
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ten_thousand_suspects_start_in_eight_waves_and_a_repeated_one_last() {
        let mut crashes: BTreeMap<_, _> = (0..10_000).map(|at| (format!("r{at}"), 1)).collect();
        crashes.insert("poison".to_owned(), 2);
        let mut suspects = Suspects::new(crashes.clone());
        suspects.waiting = crashes.into_keys().map(|name| (name, 1)).collect();
        let start = Instant::now();
        let sizes = (0..11).map(|at| suspects.next_wave(start + WINDOW * at, None).len());
        let expected = [&[0][..], &[1_250; 8], &[0, 1]].concat();
        assert_eq!(sizes.collect::<Vec<_>>(), expected);
    }
}
