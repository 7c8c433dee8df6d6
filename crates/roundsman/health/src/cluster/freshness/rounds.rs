//! Computes an owner's watermarks, one per interval, from its [`Rounds`]. Each result costs O(1).

use std::collections::{BTreeMap, BTreeSet};

use base::{Duration, Slot, Time};

use crate::cluster::packet::EXCEPTIONS_MAX;

/// The last round that a target has completed; 0 for a new target. The caller keeps one per target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RoundNumber(pub(crate) u32);

#[derive(Debug)]
struct Class {
    /// Never 0, which is the [`RoundNumber`] of a new target.
    round: u32,
    began: Time,
    /// When the latest target was added.
    joined: Time,
    total: usize,
    /// The targets that this round still waits for, not counting `exceptions`.
    remaining: usize,
    /// The start of the last completed round.
    watermark: Option<Time>,
    /// The targets that the watermark does not cover: since its time, no check of theirs has completed a
    /// round.
    exceptions: BTreeSet<Slot>,
}

/// The check rounds of all intervals. A *round* is one pass over an owner's targets of one interval. A target
/// completes it when a check that started within the round leaves no verdict pending. Once all have, the
/// round's start becomes the watermark. A few hanging targets can be left out as *exceptions*; with too many,
/// the watermark stops advancing.
#[derive(Debug, Default)]
pub(crate) struct Rounds {
    classes: BTreeMap<Duration, Class>,
}

impl Rounds {
    pub(crate) fn join(&mut self, now: Time, slot: Slot, interval: Duration) {
        let class = self.classes.entry(interval).or_insert(Class {
            round: 1,
            began: now,
            joined: now,
            total: 0,
            remaining: 0,
            watermark: None,
            exceptions: BTreeSet::new(),
        });
        class.joined = now;
        // The current watermark says nothing about a new target, so list the target as an exception.
        if class.exceptions.insert(slot) {
            class.total += 1;
        }
    }

    pub(crate) fn leave(
        &mut self,
        now: Time,
        slot: Slot,
        interval: Duration,
        last_completed: RoundNumber,
    ) {
        let Some(class) = self.classes.get_mut(&interval) else {
            return;
        };
        class.total -= 1;
        if !class.exceptions.remove(&slot) && last_completed.0 != class.round {
            class.remaining -= 1;
        }
        if class.total == 0 {
            self.classes.remove(&interval);
        } else {
            class.complete(now);
        }
    }

    /// Records that a check that `began` then has left no verdict pending. Returns the target's new number.
    pub(crate) fn rested(
        &mut self,
        now: Time,
        slot: Slot,
        interval: Duration,
        began: Time,
        last_completed: RoundNumber,
    ) -> RoundNumber {
        let Some(class) = self.classes.get_mut(&interval) else {
            return last_completed;
        };

        let in_round = began >= class.began;
        let is_behind = class.exceptions.contains(&slot);
        let done = RoundNumber(class.round);
        if is_behind {
            // If this check started before the watermark's time, the watermark cannot cover the target yet.
            if class.watermark.is_some_and(|watermark| began < watermark) {
                return last_completed;
            }
            class.exceptions.remove(&slot);
            if !in_round {
                // The check started after the watermark's time but before this round, so this round must wait
                // for another check of the target.
                class.remaining += 1;
                return RoundNumber(0);
            }
        } else if !in_round || last_completed == done {
            return last_completed;
        } else {
            class.remaining -= 1;
        }

        class.complete(now);
        done
    }

    /// The intervals whose round is overdue. The caller should make exceptions of the targets that it waits
    /// for.
    pub(crate) fn overdue(&self, now: Time) -> Vec<(Duration, RoundNumber)> {
        let is_late = |(interval, class): &(&Duration, &Class)| {
            class.remaining > 0 && now.since(class.began) > **interval * 2 + Duration::from_secs(1)
        };
        let late = self.classes.iter().filter(is_late);
        late.map(|(interval, class)| (*interval, RoundNumber(class.round)))
            .collect()
    }

    /// The intervals whose watermark is about to expire, and whose round has outlasted the interval.
    pub(crate) fn expiring(&self, now: Time) -> Vec<(Duration, RoundNumber)> {
        let is_expiring = |(interval, class): &(&Duration, &Class)| {
            let is_old = |at| now.since(at) > **interval * 2 + Duration::from_secs(2);
            class.remaining > 0
                && now.since(class.began) > **interval
                && class.watermark.is_some_and(is_old)
        };
        let expiring = self.classes.iter().filter(is_expiring);
        expiring
            .map(|(interval, class)| (*interval, RoundNumber(class.round)))
            .collect()
    }

    /// Advances the watermark of each interval whose targets are all exceptions. It never completes a round,
    /// so peers would otherwise consider this node late.
    pub(crate) fn advance_idle(&mut self, now: Time) {
        for (interval, class) in &mut self.classes {
            let is_idle = class.exceptions.len() == class.total && class.total <= EXCEPTIONS_MAX;
            if is_idle && now.since(class.began) > *interval {
                (class.watermark, class.began) = (Some(class.began), now);
            }
        }
    }

    pub(crate) fn exceptions(&self, interval: Duration) -> &BTreeSet<Slot> {
        static NONE: BTreeSet<Slot> = BTreeSet::new();
        self.classes
            .get(&interval)
            .map_or(&NONE, |it| &it.exceptions)
    }

    /// Lets the round end without these targets, unless the watermark would have too many exceptions.
    pub(crate) fn add_exceptions(&mut self, now: Time, interval: Duration, slots: &[Slot]) {
        let Some(class) = self.classes.get_mut(&interval) else {
            return;
        };
        if class.exceptions.len() + slots.len() > EXCEPTIONS_MAX {
            return;
        }
        for &slot in slots {
            if class.exceptions.insert(slot) {
                class.remaining -= 1;
            }
        }
        class.complete(now);
    }

    pub(crate) fn watermarks(
        &self,
    ) -> impl Iterator<Item = (Duration, Time, usize, &BTreeSet<Slot>)> {
        let few = |class: &&Class| class.exceptions.len() <= EXCEPTIONS_MAX;
        let covered = self.classes.iter().filter(move |(_, class)| few(class));
        covered.filter_map(|(interval, class)| {
            Some((*interval, class.watermark?, class.total, &class.exceptions))
        })
    }

    /// The intervals whose watermark is missing, will soon be stale or omits new targets, with their sizes.
    pub(crate) fn lagging(&self, now: Time) -> impl Iterator<Item = (Duration, usize)> {
        let lags = move |(interval, class): &(&Duration, &Class)| {
            let at = class.watermark.unwrap_or(class.began);
            let age_max = Self::age_max(**interval);
            // A target that this node has just taken over is covered only by the previous owner's watermark.
            // That watermark is about to expire, so the interval counts as lagging.
            let omits_new = !class.exceptions.is_empty() && now.since(class.joined) <= age_max;
            class.exceptions.len() > EXCEPTIONS_MAX || now.since(at) > age_max || omits_new
        };
        let lagging = self.classes.iter().filter(lags);
        lagging.map(|(interval, class)| (*interval, class.total))
    }

    /// The maximum age of a watermark while all checks are quick and on time.
    pub(crate) fn age_max(interval: Duration) -> Duration {
        interval * 2 + Duration::from_secs(1)
    }
}

impl Class {
    fn complete(&mut self, now: Time) {
        let few = self.exceptions.len() <= EXCEPTIONS_MAX && self.exceptions.len() < self.total;
        if self.remaining > 0 || !few {
            return;
        }
        self.watermark = Some(self.began);
        self.began = now;
        self.round = self.round.wrapping_add(1).max(1);
        self.remaining = self.total - self.exceptions.len();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::Rng;

    const SECOND: Duration = Duration::from_secs(1);

    fn at(ms: u64) -> Time {
        Time(ms * 1_000)
    }

    fn watermark(rounds: &Rounds) -> Option<(Time, usize)> {
        let (_, watermark, _, exceptions) = rounds.watermarks().next()?;
        Some((watermark, exceptions.len()))
    }

    #[test]
    fn a_watermark_is_the_start_of_the_last_round_in_which_all_targets_were_checked() {
        let mut rounds = Rounds::default();
        rounds.join(at(0), Slot(0), SECOND);
        rounds.join(at(0), Slot(1), SECOND);
        assert_eq!(watermark(&rounds), None);
        let a = rounds.rested(at(100), Slot(0), SECOND, at(90), RoundNumber(0));
        let b = rounds.rested(at(600), Slot(1), SECOND, at(590), RoundNumber(0));
        let (first, exceptions) = watermark(&rounds).expect("both are done");
        assert!(first <= at(90) && exceptions <= 1);
        let a = rounds.rested(at(1_100), Slot(0), SECOND, at(1_090), a);
        rounds.rested(at(1_600), Slot(1), SECOND, at(1_590), b);
        let (second, exceptions) = watermark(&rounds).expect("both are done again");
        assert!(second > first && second <= at(1_090) && exceptions == 0);
        // A check that started before the round does not count for it.
        let before = watermark(&rounds);
        rounds.rested(at(1_700), Slot(0), SECOND, at(1_000), a);
        assert_eq!(watermark(&rounds), before);
    }

    #[test]
    fn a_watermark_is_never_later_than_the_last_check_of_a_covered_target() {
        for seed in 0..500 {
            let mut rng = Rng::new(seed);
            let mut rounds = Rounds::default();
            // For each slot: its last completed round, and the start of its last check that left no verdict pending.
            let mut slots: BTreeMap<Slot, (RoundNumber, Option<Time>)> = BTreeMap::new();
            let mut now = Time(0);
            for _ in 0..400 {
                now += Duration::from_millis(1 + rng.below(60));
                let slot = Slot(u32::try_from(rng.below(6)).unwrap());
                match (slots.get_mut(&slot), rng.below(20)) {
                    (None, _) => {
                        rounds.join(now, slot, SECOND);
                        slots.insert(slot, (RoundNumber(0), None));
                    }
                    (Some((last_completed, _)), 0) => {
                        rounds.leave(now, slot, SECOND, *last_completed);
                        slots.remove(&slot);
                    }
                    (Some((last_completed, last)), 1..16) => {
                        let micros = rng.below(50_000);
                        let began = Time(now.0.saturating_sub(micros));
                        *last_completed = rounds.rested(now, slot, SECOND, began, *last_completed);
                        *last = (*last).max(Some(began));
                    }
                    (Some(_), _) => {
                        for (interval, round) in rounds.overdue(now) {
                            let hang: Vec<Slot> = slots
                                .iter()
                                .filter(|(_, (last_completed, _))| *last_completed != round)
                                .map(|(slot, _)| *slot)
                                .collect();
                            let exceptions = rounds.exceptions(interval);
                            let fresh: Vec<Slot> = hang
                                .into_iter()
                                .filter(|s| !exceptions.contains(s))
                                .collect();
                            rounds.add_exceptions(now, interval, &fresh);
                        }
                    }
                }
                for (_, watermark, _, exceptions) in rounds.watermarks() {
                    for (slot, (_, last)) in &slots {
                        let held = exceptions.contains(slot) || *last >= Some(watermark);
                        assert!(held, "seed {seed}: {slot:?} {last:?} {watermark:?}");
                    }
                }
            }
        }
    }
}
