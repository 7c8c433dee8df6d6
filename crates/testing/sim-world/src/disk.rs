//! A simulated disk that has latency, completes transactions in order, and can be rolled back.
//!
//! Transactions are atomic. This models the agent's store file, in which a partly written transaction fails
//! its checksum at the next boot. A crash therefore keeps the first few pending transactions, and loses the
//! rest.

use std::collections::{BTreeMap, VecDeque};

use base::{Duration, Rng, Time};

/// One key and its new content, or `None` to remove it.
pub type Write = (Vec<u8>, Option<Vec<u8>>);

#[derive(Clone, Debug, Default)]
pub struct Disk {
    content: BTreeMap<Vec<u8>, Vec<u8>>,
    pending: VecDeque<(u64, Vec<Write>, Time)>,
    /// An older state, which a rollback restores.
    backup: BTreeMap<Vec<u8>, Vec<u8>>,
    /// If true, writes complete but are not stored. Use this only in simulations in which no host restarts.
    pub forgets: bool,
    /// A fixed latency for every write, instead of a random one.
    pub latency: Option<Duration>,
    /// Extra latency for every write.
    pub slowness: Duration,
}

impl Disk {
    /// Queues a transaction, and returns when it will be durable: after 0.2 to 8 ms by default.
    pub fn write(
        &mut self,
        now: Time,
        rng: &mut Rng,
        transaction: u64,
        mut writes: Vec<Write>,
    ) -> Time {
        if self.forgets {
            writes = Vec::new();
        }
        let after = self.pending.back().map_or(now, |last| last.2.max(now));
        let drawn = || Duration::from_micros(200 + rng.below(7_800));
        let span = self.latency.unwrap_or_else(drawn) + self.slowness;
        let due = after.max(now + span);
        self.pending.push_back((transaction, writes, due));
        due
    }

    /// Completes the transactions that are due, and returns the number of the last one.
    pub fn settle(&mut self, now: Time) -> Option<u64> {
        let mut last = None;
        while let Some((transaction, writes, _)) =
            self.pending.pop_front_if(|(.., due)| *due <= now)
        {
            apply(&mut self.content, writes);
            last = Some(transaction);
        }
        last
    }

    /// Completes all pending transactions, and returns the number of the last one.
    pub fn flush(&mut self) -> Option<u64> {
        self.settle(Time(u64::MAX))
    }

    /// Returns the durable value of a key.
    #[must_use]
    pub fn get(&self, key: &[u8]) -> Option<&[u8]> {
        self.content.get(key).map(Vec::as_slice)
    }

    /// Returns the durable content, for a test to tamper with.
    pub const fn content_mut(&mut self) -> &mut BTreeMap<Vec<u8>, Vec<u8>> {
        &mut self.content
    }

    /// Simulates a crash: a random prefix of the pending transactions is kept, and the rest is
    /// lost.
    pub fn crash(&mut self, rng: &mut Rng) {
        let reached = rng.below(self.pending.len() as u64 + 1);
        for (_, writes, _) in self
            .pending
            .drain(..)
            .take(usize::try_from(reached).expect("a length"))
        {
            apply(&mut self.content, writes);
        }
    }

    /// Returns the durable content, as a boot reads it.
    #[must_use]
    pub fn read(&self) -> Vec<(Vec<u8>, Vec<u8>)> {
        self.content
            .iter()
            .map(|(k, v)| (k.clone(), v.clone()))
            .collect()
    }

    /// Saves a backup of the durable content.
    pub fn back_up(&mut self) {
        self.backup.clone_from(&self.content);
    }

    /// Restores the last backup, or empties the disk if there is none.
    pub fn roll_back(&mut self) {
        self.content.clone_from(&self.backup);
        self.pending.clear();
    }

    pub fn wipe(&mut self) {
        self.content.clear();
        self.pending.clear();
    }

    pub fn copy_from(&mut self, other: &Self) {
        self.content.clone_from(&other.content);
        self.pending.clear();
    }
}

fn apply(content: &mut BTreeMap<Vec<u8>, Vec<u8>>, writes: Vec<Write>) {
    for (key, value) in writes {
        match value {
            Some(value) => content.insert(key, value),
            None => content.remove(&key),
        };
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn put(n: u8) -> Vec<Write> {
        vec![(vec![n], Some(vec![n]))]
    }

    #[test]
    fn transactions_complete_in_order() {
        let mut rng = Rng::new(1);
        let mut disk = Disk::default();
        let mut last = Time(0);
        for n in 1..50 {
            let due = disk.write(Time(0), &mut rng, u64::from(n), put(n));
            assert!(due >= last);
            last = due;
        }
        assert_eq!(disk.settle(last), Some(49));
        assert_eq!(disk.read().len(), 49);
    }

    #[test]
    fn a_crash_keeps_a_prefix_of_the_pending_transactions() {
        let mut lengths = BTreeSet::new();
        for seed in 0..200 {
            let mut rng = Rng::new(seed);
            let mut disk = Disk::default();
            for n in 0..10 {
                disk.write(Time(0), &mut rng, u64::from(n), put(n));
            }
            disk.crash(&mut rng);
            let keys: Vec<u8> = disk.read().iter().map(|(key, _)| key[0]).collect();
            let prefix: Vec<u8> = (0..u8::try_from(keys.len()).expect("ten")).collect();
            assert_eq!(keys, prefix, "seed {seed}");
            lengths.insert(keys.len());
        }

        // Every length must occur, or a crash that always keeps nothing would pass.
        assert_eq!(lengths, (0..=10).collect());
    }

    #[test]
    fn a_rollback_restores_the_backup() {
        let mut rng = Rng::new(1);
        let mut disk = Disk::default();
        disk.write(Time(0), &mut rng, 1, put(1));
        disk.settle(Time(1_000_000));
        disk.back_up();
        disk.write(Time(0), &mut rng, 2, put(2));
        disk.settle(Time(2_000_000));
        disk.roll_back();
        assert_eq!(disk.read(), [(vec![1], vec![1])]);
    }
}
