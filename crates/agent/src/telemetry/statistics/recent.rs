//! The last [`RECENT`] results of one target, in a ring.
//!
//! Nearly all results are passes that took a few seconds at most. Such a result is stored in its
//! *short* form of six bytes, which has the latency and the low bits of the time. The high bits
//! follow from the time of the next result. Any other result needs its *long* form, for which a
//! second ring exists as long as it is needed.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU8, AtomicU16, AtomicU32, AtomicU64};

use arc_swap::ArcSwapOption;
use base::{Duration, Wall};
use health::{CheckRecord, CheckResult, InconclusiveReason, Reason};

/// How many outcomes of each target are kept.
pub const RECENT: usize = 24;
/// A short form has this many bits for the latency, which last 16 s, and as many for the time,
/// which last 4.6 hours.
const SHORT_BITS: u32 = 24;
const SHORT_MASK: u64 = (1 << SHORT_BITS) - 1;
/// The latency that marks a result as stored in its long form.
const IS_LONG: u64 = SHORT_MASK;
/// A long form has its time above these bits, which lasts until the year 2109.
const RESULT_BITS: u32 = 22;
/// Stands for a pass, and is followed by the doubts. No stored reason has such a low byte.
const PASSED: u32 = 240;

/// The ring. Its owner keeps the [`Cursor`] beside other small fields, which saves padding.
#[derive(Debug, Default)]
pub(super) struct Recent {
    newest_at: AtomicI64,
    /// The low and the high part of each short form.
    low: [AtomicU32; RECENT],
    high: [AtomicU16; RECENT],
    long: ArcSwapOption<LongForms>,
}

/// The number of results so far, which wraps from twice [`RECENT`] to [`RECENT`].
#[derive(Debug, Default)]
pub(super) struct Cursor(AtomicU8);

#[derive(Debug, Default)]
struct LongForms {
    times_and_results: [AtomicU64; RECENT],
    /// In microseconds.
    latencies: [AtomicU32; RECENT],
}

impl Cursor {
    fn count(&self) -> usize {
        usize::from(self.0.load(Relaxed))
    }

    fn advance(&self) {
        let next = self.count() + 1;
        let wrapped = next.min(RECENT + next % RECENT);
        let wrapped = u8::try_from(wrapped).expect("below twice a small constant");
        self.0.store(wrapped, Relaxed);
    }
}

impl Recent {
    /// Adds a result in place of the oldest one. Only one thread may call this.
    pub(super) fn push(&self, cursor: &Cursor, record: CheckRecord) {
        let count = cursor.count();
        let index = count % RECENT;
        let at = Wall(record.at.0.max(0));
        let record = CheckRecord { at, ..record };

        // After a long gap or a step back of the clock, the previous time cannot be derived.
        let gap = at.0 - self.newest_at.load(Relaxed);
        let is_near = u64::try_from(gap).is_ok_and(|gap| gap <= SHORT_MASK);
        if !is_near && let Some(previous) = self.last(cursor) {
            self.store_long((count - 1) % RECENT, previous);
        }

        let micros = u64::from(micros_of(record));
        if record.result == CheckResult::Passed && micros < IS_LONG {
            let replaces_long = self.is_long(index);
            self.store_short(index, at, micros);
            if replaces_long {
                self.free_unused_long_forms();
            }
        } else {
            self.store_long(index, record);
        }

        self.newest_at.store(at.0, Relaxed);
        cursor.advance();
    }

    /// The newest result.
    pub(super) fn last(&self, cursor: &Cursor) -> Option<CheckRecord> {
        let index = cursor.count().checked_sub(1)? % RECENT;
        self.load(index, Wall(self.newest_at.load(Relaxed)))
    }

    /// All results, oldest first.
    pub(super) fn all(&self, cursor: &Cursor) -> Vec<CheckRecord> {
        let count = cursor.count();
        let mut next_at = Wall(self.newest_at.load(Relaxed));
        let mut records = Vec::with_capacity(count.min(RECENT));
        for number in (count.saturating_sub(RECENT)..count).rev() {
            if let Some(record) = self.load(number % RECENT, next_at) {
                next_at = record.at;
                records.push(record);
            }
        }
        records.reverse();
        records
    }

    /// The result at `index`, which was at most 4.6 hours before `next_at` if its form is short.
    fn load(&self, index: usize, next_at: Wall) -> Option<CheckRecord> {
        let short = self.short(index);
        let micros = short & SHORT_MASK;
        if micros == IS_LONG {
            return self.long.load().as_ref()?.load(index);
        }

        let low_bits = short >> SHORT_BITS;
        let gap = next_at.0.cast_unsigned().wrapping_sub(low_bits) & SHORT_MASK;
        Some(CheckRecord {
            at: Wall(next_at.0 - gap.cast_signed()),
            result: CheckResult::Passed,
            latency: Duration::from_micros(micros),
        })
    }

    fn short(&self, index: usize) -> u64 {
        let high = u64::from(self.high[index].load(Relaxed));
        let low = u64::from(self.low[index].load(Relaxed));
        high << u32::BITS | low
    }

    fn is_long(&self, index: usize) -> bool {
        self.short(index) & SHORT_MASK == IS_LONG
    }

    fn store_short(&self, index: usize, at: Wall, micros: u64) {
        let short = at.0.cast_unsigned() << SHORT_BITS | micros;
        self.low[index].store(short as u32, Relaxed);
        self.high[index].store((short >> u32::BITS) as u16, Relaxed);
    }

    fn store_long(&self, index: usize, record: CheckRecord) {
        if let Some(long) = &*self.long.load() {
            long.store(index, record);
        } else {
            let long = LongForms::default();
            long.store(index, record);
            self.long.store(Some(Arc::new(long)));
        }
        self.store_short(index, record.at, IS_LONG);
    }

    fn free_unused_long_forms(&self) {
        let is_used = (0..RECENT).any(|index| self.is_long(index));
        if !is_used {
            self.long.store(None);
        }
    }
}

impl LongForms {
    /// A reason keeps 14 bits of its argument, which is enough for the codes of all protocols.
    fn store(&self, index: usize, record: CheckRecord) {
        let code = match record.result {
            CheckResult::Passed => PASSED,
            CheckResult::Failed(reason) => reason.to_stored() % (1 << RESULT_BITS),
            CheckResult::Inconclusive(inconclusive) => PASSED + 1 + inconclusive as u32,
        };
        let word = record.at.0.cast_unsigned() << RESULT_BITS | u64::from(code);
        self.times_and_results[index].store(word, Relaxed);
        self.latencies[index].store(micros_of(record), Relaxed);
    }

    /// `None` if nothing has been stored yet.
    fn load(&self, index: usize) -> Option<CheckRecord> {
        let word = self.times_and_results[index].load(Relaxed);
        let result = match u32::try_from(word % (1 << RESULT_BITS)).expect("22 bits") {
            _ if word == 0 => return None,
            PASSED => CheckResult::Passed,
            code @ PASSED..256 => {
                let reason = InconclusiveReason::ALL.get((code - PASSED - 1) as usize)?;
                CheckResult::Inconclusive(*reason)
            }
            code => CheckResult::Failed(Reason::from_stored(code)),
        };

        let micros = self.latencies[index].load(Relaxed);
        Some(CheckRecord {
            at: Wall((word >> RESULT_BITS).cast_signed()),
            result,
            latency: Duration::from_micros(micros.into()),
        })
    }
}

fn micros_of(record: CheckRecord) -> u32 {
    u32::try_from(record.latency.as_micros()).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use base::Rng;

    use super::*;

    const FAILED: CheckResult = CheckResult::Failed(Reason::Status(503));

    #[test]
    fn results_come_back_exactly_whatever_their_gaps_and_latencies() {
        let limit = SHORT_MASK.cast_signed();
        let gaps = [0, 1, 60_000, 60_000, limit, limit + 1, 86_400_000, -1];
        let latencies = [0, 700, 700, 700, IS_LONG - 1, IS_LONG, 60_000_000];
        for seed in 0..50 {
            let mut rng = Rng::new(seed);
            let recent = Recent::default();
            let cursor = Cursor::default();
            let mut expected = Vec::new();
            let mut at = Wall(1_800_000_000_000);
            for _ in 0..5 * RECENT {
                at.0 += gaps[rng.below(gaps.len() as u64) as usize];
                let micros = latencies[rng.below(latencies.len() as u64) as usize];
                let has_failed = rng.chance(10);
                let record = CheckRecord {
                    at,
                    result: if has_failed {
                        FAILED
                    } else {
                        CheckResult::Passed
                    },
                    latency: Duration::from_micros(micros),
                };
                recent.push(&cursor, record);
                expected.push(record);

                let kept = &expected[expected.len().saturating_sub(RECENT)..];
                assert_eq!(recent.all(&cursor), kept, "seed {seed}");
                assert_eq!(recent.last(&cursor), Some(record), "seed {seed}");
            }
        }
    }

    #[test]
    fn a_failure_takes_extra_memory_only_while_it_is_recent() {
        let recent = Recent::default();
        let cursor = Cursor::default();
        for number in 0..3 * RECENT {
            let has_failed = number == RECENT;
            let record = CheckRecord {
                at: Wall(1_800_000_000_000 + 60_000 * number as i64),
                result: if has_failed {
                    FAILED
                } else {
                    CheckResult::Passed
                },
                latency: Duration::from_millis(900),
            };
            recent.push(&cursor, record);

            let has_failure = (RECENT..2 * RECENT).contains(&number);
            assert_eq!(recent.long.load().is_some(), has_failure, "{number}");
        }
    }
}
