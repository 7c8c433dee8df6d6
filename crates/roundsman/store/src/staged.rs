//! Local writes that wait for the disk, in order and counted by key.
//!
//! Loading a long config file queues thousands of writes at once. With the counts, a new write need not scan
//! the queue for earlier writes to its key. This module does not know what a write means.

use std::collections::{BTreeMap, VecDeque};

use crate::write::Staged;

/// Local writes that are staged: submitted to the disk, but not yet confirmed by it.
#[derive(Clone, Debug, Default)]
pub(crate) struct StagedWrites {
    queue: VecDeque<Staged>,
    count_by_key: BTreeMap<Vec<u8>, u32>,
    /// The number of staged writes that move an existing entry to this process's origin.
    copy_count: usize,
}

impl StagedWrites {
    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(crate) fn push(&mut self, staged: Staged) {
        *self.count_by_key.entry(staged.key.clone()).or_default() += 1;
        self.copy_count += usize::from(staged.context.copy_of.is_some());
        self.queue.push_back(staged);
    }

    /// Removes and returns the oldest write, if `is_due` accepts it.
    pub(crate) fn pop_if(&mut self, is_due: impl FnOnce(&Staged) -> bool) -> Option<Staged> {
        let first = self.queue.pop_front_if(|staged| is_due(staged))?;

        self.copy_count -= usize::from(first.context.copy_of.is_some());
        let count = self
            .count_by_key
            .get_mut(&first.key)
            .expect("it was counted");
        *count -= 1;
        if *count == 0 {
            self.count_by_key.remove(&first.key);
        }

        if self.queue.is_empty() {
            // Release the memory that a bulk write left in the queue.
            self.queue.shrink_to(64);
        }
        Some(first)
    }

    pub(crate) fn has(&self, key: &[u8]) -> bool {
        self.count_by_key.contains_key(key)
    }

    pub(crate) fn under(&self, key: &[u8]) -> impl Iterator<Item = &Staged> {
        // Scan the queue only if it has a write to the key.
        let scan_len = if self.has(key) { self.queue.len() } else { 0 };
        self.queue
            .iter()
            .take(scan_len)
            .filter(move |staged| staged.key == key)
    }

    /// Whether any staged write moves an existing entry to this process's origin.
    pub(crate) const fn has_copies(&self) -> bool {
        self.copy_count > 0
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Staged> {
        self.queue.iter_mut()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::merge::{Context, Copied};
    use crate::{Dot, FlushId};
    use base::Rng;

    fn staged(seq: u64, key: u8, is_copy: bool) -> Staged {
        let copy_of = is_copy.then_some(Copied {
            original: Dot { slot: 1, seq },
            times: 1,
        });
        Staged {
            flush: FlushId(seq),
            slot: 0,
            seq,
            key: vec![key],
            value: None,
            context: Context {
                replaced: Vec::new(),
                copy_of,
            },
            is_cancelled: false,
        }
    }

    #[test]
    fn staged_writes_behave_like_a_plain_queue() {
        for seed in 0..100 {
            let mut rng = Rng::new(seed);
            let mut writes = StagedWrites::default();
            let mut model = VecDeque::new();
            for seq in 1..200 {
                if rng.chance(55) {
                    let one = staged(seq, u8::try_from(rng.below(9)).unwrap(), rng.chance(10));
                    writes.push(one.clone());
                    model.push_back(one);
                } else {
                    let due = FlushId(rng.below(seq));
                    let first = writes.pop_if(|one| one.flush <= due).map(|one| one.seq);
                    let same = model.pop_front_if(|one: &mut Staged| one.flush <= due);
                    assert_eq!(first, same.map(|one| one.seq), "seed {seed}");
                }
                let copies = model.iter().any(|one| one.context.copy_of.is_some());
                assert_eq!(writes.has_copies(), copies, "seed {seed}");
                assert_eq!(writes.is_empty(), model.is_empty(), "seed {seed}");
                for key in 0..9 {
                    let under: Vec<u64> = writes.under(&[key]).map(|one| one.seq).collect();
                    let same = model.iter().filter(|one| one.key == [key]);
                    assert_eq!(under, same.map(|one| one.seq).collect::<Vec<_>>());
                    assert_eq!(writes.has(&[key]), !under.is_empty(), "seed {seed}");
                }
            }
        }
    }
}
