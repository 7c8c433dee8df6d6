//! Limits how many checks are in flight, and how fast queued checks start.
//!
//! After a stall, a lack of file descriptors or a clock jump, thousands of checks may be late.
//! Starting them all at once would flood the targets and this node. A check therefore starts at
//! once only if it is on time and within the concurrency limit.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::ops::RangeInclusive;

use base::{Duration, Slot, Time};
use model::Definition;

use crate::timing::micros;

/// A busy node delays due checks so that it can start them in groups of up to this size.
const GROUP: u64 = 64;
/// The longest delay for grouping checks grows with the mean check interval, but stays within this range.
const GROUPING_MAX: RangeInclusive<Duration> =
    Duration::from_millis(16)..=Duration::from_millis(50);
/// A check that is overdue by more than this is queued, so that late checks do not start in a burst.
const ON_TIME: Duration = Duration::from_millis(10);

/// If a queued check is released this much later than it could have been, the process was stalled.
const STALL: Duration = Duration::from_secs(1);

/// If more due checks than this are queued, they start at 1.35 times the rate that the schedule needs, so
/// that the queue empties before the same targets are due again.
const LONG_QUEUE: usize = 1_000;

const CHECK_COST: i64 = 1_000_000;
/// A refill of two checks per second that every node gets. With few targets, a share of the steady
/// rate would be too little to empty a queue soon.
const BASE_RATE: u64 = 2_000_000;
/// The token bucket's capacity on a node without targets: two checks.
const BASE_CAPACITY: u64 = 2_000_000;

/// The extra refill that the queues always get, as a share of the steady rate.
const HEADROOM_PERCENT: u64 = 10;
/// The further refill during a backlog, as a share of the steady rate. It must let a node run a
/// dead owner's missed checks within the detection time. The worst case is the survivor of two
/// nodes, which must catch up on 5 seconds of checks for half of all targets.
const BACKLOG_PERCENT: u64 = 25;

/// The token bucket's minimum refill per second while new targets wait for their first check, so that targets
/// with long intervals get a status soon.
const EARLY_RATE_MIN: u64 = 20_000_000;

/// At the concurrency limit, one in this many started checks is a missed check or a new target's first check.
/// This share is small enough for the queue of due checks to keep shrinking.
const OFF_SCHEDULE_EVERY: u8 = 16;

/// A check that has left one of the queues, and may start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Released {
    pub(super) slot: Slot,
    /// When the check was due; `None` for a check outside the schedule.
    pub(super) due: Option<Time>,
}

/// The concurrency limit, and three queues of checks: `due`, `missed` and `early`, in order of
/// priority.
///
/// A token bucket releases the queued checks. It refills at 1.1 × the steady rate, or at 1.35 ×
/// during a backlog. Every check costs tokens, even one that was never queued, so the queues get
/// only the surplus. Tokens and rates are counted in millionths of a check.
#[derive(Debug, Default)]
pub(super) struct Pace {
    pub(super) in_flight: u32,
    in_flight_max: u32,
    /// Checks that are due, as (overdue since, scheduled time, slot). The most overdue target comes first.
    due: BinaryHeap<Reverse<(Time, Time, Slot)>>,
    /// How many due checks were released since the last check from `missed` or `early`.
    due_in_a_row: u8,
    /// Retries, extra checks of dependencies, and checks that a previous owner missed. They start after all checks in `due`.
    missed: VecDeque<Slot>,
    /// *Early checks*, which run ahead of the schedule: after a change that makes a result urgent,
    /// or for a target whose `was_checked` is false. They start last, so that a large reload does
    /// not delay other targets.
    early: VecDeque<Slot>,
    /// Whether new checks must queue because the concurrency limit was hit. Cleared once `due` is empty.
    is_crowded: bool,
    /// The steady rate: the checks per second that the schedule needs, in millionths.
    steady_rate: u64,
    /// The retries per second that are needed if all targets fail, in millionths.
    retry_rate: u64,
    targets: u64,
    tokens: i64,
    refilled_at: Time,
}

impl Pace {
    pub(super) fn new(in_flight_max: u32) -> Self {
        Self {
            in_flight_max,
            ..Self::default()
        }
    }

    pub(super) fn add(&mut self, interval: Duration) {
        self.steady_rate += rate_of(interval);
        self.targets += 1;
    }

    pub(super) fn remove(&mut self, interval: Duration) {
        self.steady_rate -= rate_of(interval);
        self.targets -= 1;
    }

    pub(super) fn add_retries(&mut self, definition: &Definition) {
        self.retry_rate += retry_rate_of(definition);
    }

    pub(super) fn remove_retries(&mut self, definition: &Definition) {
        self.retry_rate -= retry_rate_of(definition);
    }

    /// Whether a due check that is `late` behind its scheduled time may start without queueing.
    /// Marks the node as crowded if the concurrency limit is reached.
    pub(super) fn may_start_at_once(&mut self, late: Duration) -> bool {
        self.is_crowded |= self.in_flight >= self.in_flight_max;
        (late <= ON_TIME || late <= ON_TIME + self.grouping()) && !self.is_crowded
    }

    /// Queues a check that was scheduled for `due`. `needed` is the time one interval after the target's last
    /// check. The earlier of the two times decides the position in the queue.
    pub(super) fn queue_due(&mut self, slot: Slot, due: Time, needed: Time) {
        self.due.push(Reverse((needed.min(due), due, slot)));
    }

    pub(super) fn queue_early(&mut self, slot: Slot) {
        self.early.push_back(slot);
    }

    pub(super) fn queue_missed(&mut self, slot: Slot) {
        self.missed.push_back(slot);
    }

    pub(super) fn started(&mut self, now: Time) {
        self.refill(now);
        self.in_flight += 1;
        self.tokens = (self.tokens - CHECK_COST).max(-self.bucket_size());
    }

    /// Counts a probe for a peer's vote request as in flight. It costs no tokens, because the votes in a mass
    /// outage would otherwise delay the checks of healthy targets.
    pub(super) const fn started_for_peer(&mut self) {
        self.in_flight += 1;
    }

    /// How many probes for peers' vote requests may start now. They may not use the last quarter of the
    /// concurrency limit, which is reserved for this node's own checks.
    pub(super) const fn spare_for_peers(&self) -> u32 {
        (self.in_flight_max - self.in_flight_max / 4).saturating_sub(self.in_flight)
    }

    pub(super) fn ended(&mut self) {
        self.in_flight = self
            .in_flight
            .checked_sub(1)
            .expect("every check ends once");
    }

    /// Takes the next check from the queues, if the rate limit and the concurrency limit allow one
    /// to start. The check costs no tokens until the caller reports it with [`Self::started`].
    pub(super) fn release(&mut self, now: Time) -> Option<Released> {
        self.refill(now);
        if self.tokens < CHECK_COST || self.in_flight >= self.in_flight_max {
            return None;
        }

        // On a crowded node, `due` may never empty, but new targets must still get their first checks.
        let is_turn_of_others = self.is_crowded && self.due_in_a_row >= OFF_SCHEDULE_EVERY - 1;
        let released = if self.due.is_empty() || is_turn_of_others {
            self.pop_off_schedule().or_else(|| self.pop_due())
        } else {
            self.pop_due()
        };

        // With the backlog gone, new checks may start without queueing again.
        if self.due.is_empty() {
            self.is_crowded = false;
        }
        released
    }

    fn pop_off_schedule(&mut self) -> Option<Released> {
        let slot = self.missed.pop_front().or_else(|| self.early.pop_front())?;
        self.due_in_a_row = 0;
        Some(Released { slot, due: None })
    }

    fn pop_due(&mut self) -> Option<Released> {
        self.due_in_a_row = self.due_in_a_row.saturating_add(1);
        let Reverse((_overdue_since, due, slot)) = self.due.pop()?;
        Some(Released {
            slot,
            due: Some(due),
        })
    }

    /// When the next queued check may start; `None` if there is none or only the concurrency limit
    /// blocks it.
    pub(super) fn deadline(&self) -> Option<Time> {
        if self.waiting() == 0 || self.in_flight >= self.in_flight_max {
            return None;
        }
        let lacking = (CHECK_COST - self.tokens).max(0).unsigned_abs();
        Some(
            self.refilled_at
                + Duration::from_micros((lacking * 1_000_000).div_ceil(self.refill_rate())),
        )
    }

    /// If the process has stalled, empties the queues `due` and `missed`, and returns their targets.
    pub(super) fn drain_after_stall(&mut self, now: Time) -> Vec<Slot> {
        let could_start_at = self.deadline();
        if could_start_at.is_none_or(|at| now.since(at) < STALL) {
            return Vec::new();
        }
        self.is_crowded = false;
        let due = self.due.drain().map(|Reverse((.., slot))| slot);
        due.chain(self.missed.drain(..)).collect()
    }

    pub(super) const fn per_second(&self) -> u64 {
        self.steady_rate / 1_000_000
    }

    /// How long a due check may be delayed so that it starts together with others. Waking the threads for a
    /// few checks costs as much CPU time as the checks themselves.
    pub(super) fn grouping(&self) -> Duration {
        let rate = self.per_second();
        if rate < GROUP {
            return Duration::ZERO;
        }

        // `targets / rate` is the mean interval in seconds. Allow a delay of 1/500 of that interval.
        let allowed = Duration::from_micros(self.targets * 2_000 / rate)
            .clamp(*GROUPING_MAX.start(), *GROUPING_MAX.end());
        let time_to_fill_group = Duration::from_micros(GROUP * 1_000_000 / rate);
        allowed.min(time_to_fill_group)
    }

    /// The concurrency limit, if checks wait because of it.
    pub(super) fn limit_reached(&self) -> Option<u32> {
        self.is_crowded.then_some(self.in_flight_max)
    }

    pub(super) fn waiting(&self) -> usize {
        self.due.len() + self.missed.len() + self.early.len()
    }

    /// In millionths of a check per second.
    fn refill_rate(&self) -> u64 {
        let minimum = self.steady_rate + BASE_RATE;
        let headroom = self.steady_rate * HEADROOM_PERCENT / 100;

        let has_backlog = !self.missed.is_empty() || self.due.len() > LONG_QUEUE;
        let for_backlog = if has_backlog {
            self.steady_rate * BACKLOG_PERCENT / 100
        } else {
            0
        };

        let for_early_checks = if self.early.is_empty() {
            0
        } else {
            EARLY_RATE_MIN.saturating_sub(minimum)
        };

        // Retries start on time even if all targets fail, but those that are due together are spread.
        let for_retries = if self.retry_rate == 0 || self.missed.is_empty() {
            0
        } else {
            self.retry_rate.max(EARLY_RATE_MIN)
        };

        minimum + headroom + for_backlog + for_early_checks + for_retries
    }

    /// The bucket's capacity: the tokens for 50 ms of checks at the steady rate, plus
    /// `BASE_CAPACITY`.
    fn bucket_size(&self) -> i64 {
        i64::try_from(self.steady_rate / 20 + BASE_CAPACITY).unwrap_or(i64::MAX)
    }

    fn refill(&mut self, now: Time) {
        // One second refills even an empty bucket, so cap the elapsed time at one second.
        let passed = micros(now.since(self.refilled_at)).min(1_000_000);
        let gained = u128::from(self.refill_rate()) * u128::from(passed) / 1_000_000;
        self.tokens =
            (self.tokens + i64::try_from(gained).unwrap_or(i64::MAX)).min(self.bucket_size());
        self.refilled_at = self.refilled_at.max(now);
    }
}

/// The checks per second of one target with this interval, in millionths.
fn rate_of(interval: Duration) -> u64 {
    1_000_000_000_000 / micros(interval).max(1)
}

/// The most retries per second of one target, averaged over its interval, in millionths.
fn retry_rate_of(definition: &Definition) -> u64 {
    let Some(retry_interval) = definition.retry_interval else {
        return 0;
    };
    let retries = definition.rule.fall.max(definition.rule.rise) - 1;
    let needed = rate_of(definition.interval) * u64::from(retries);
    needed.min(rate_of(retry_interval))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn pace_of(targets: u32, in_flight_max: u32) -> Pace {
        let mut pace = Pace::new(in_flight_max);
        (0..targets).for_each(|_| pace.add(SECOND));
        pace
    }

    fn release_all(pace: &mut Pace, now: Time) -> u32 {
        let mut released = 0;
        while pace.release(now).is_some() {
            pace.started(now);
            pace.ended();
            released += 1;
        }
        released
    }

    #[test]
    fn queued_checks_start_only_slightly_faster_than_the_schedule_needs() {
        let mut pace = pace_of(1_000, u32::MAX);
        (0..5_000).for_each(|i| pace.queue_early(Slot(i)));
        let mut released = Vec::new();
        for second in 1..=4 {
            let before: u32 = released.iter().sum();
            let mut n = 0;
            for step in 0..1_000 {
                n += release_all(&mut pace, Time(second * 1_000_000 + step * 1_000));
            }
            released.push(n);
            assert!(before <= 5_000);
        }
        assert!(
            released.iter().all(|n| (1_000..=1_200).contains(n)),
            "{released:?}"
        );
    }

    #[test]
    fn checks_missed_by_a_previous_owner_start_at_a_raised_rate_before_first_checks() {
        let mut pace = pace_of(1_000, u32::MAX);
        (0..500).for_each(|i| pace.queue_early(Slot(i)));
        (500..3_000).for_each(|i| pace.queue_missed(Slot(i)));
        pace.queue_due(Slot(3_000), Time(0), Time(0));
        let mut order = Vec::new();
        let mut by_second = [0; 4];
        for step in 0..4_000 {
            let now = Time(1_000_000 + step * 1_000);
            while let Some(Released { slot, .. }) = pace.release(now) {
                pace.started(now);
                pace.ended();
                order.push(slot.0);
                by_second[usize::try_from(step).unwrap() / 1_000] += 1;
            }
        }
        assert_eq!(order[..3], [3_000, 500, 501]);
        assert_eq!(order.last(), Some(&499));
        // The bucket starts full, which adds 50 ms worth of checks to the first second.
        assert!((1_300..1_420).contains(&by_second[0]), "{by_second:?}");
        assert_eq!(by_second.iter().sum::<i32>(), 3_001);
        assert!(by_second.iter().all(|n| *n < 1_420), "{by_second:?}");
    }

    #[test]
    fn a_process_stall_drops_all_queued_checks_except_the_first_checks_of_new_targets() {
        let mut pace = pace_of(1_000, 1);
        pace.queue_early(Slot(0));
        pace.queue_due(Slot(1), Time(900_000), Time(900_000));
        pace.queue_missed(Slot(2));
        assert_eq!(pace.drain_after_stall(Time(1_000_000)), []);
        pace.started(Time(1_000_000));
        assert_eq!(
            pace.drain_after_stall(Time(9_000_000)),
            [],
            "there was no room"
        );
        pace.ended();
        let could_have = pace.deadline().expect("three wait");
        let late = could_have + STALL;
        assert_eq!(pace.drain_after_stall(Time(late.0 - 1)), []);
        assert_eq!(pace.drain_after_stall(late), [Slot(1), Slot(2)]);
        let early = Released {
            slot: Slot(0),
            due: None,
        };
        assert_eq!(pace.release(late), Some(early));
        assert_eq!(pace.waiting(), 0);
    }

    #[test]
    fn a_punctual_check_starts_at_once_unless_the_concurrency_limit_holds_checks_back() {
        let mut pace = pace_of(10, 2);
        assert!(pace.may_start_at_once(Duration::ZERO));
        pace.started(Time(0));
        pace.started(Time(0));
        assert!(!pace.may_start_at_once(Duration::ZERO));
        pace.queue_due(Slot(7), Time(0), Time(0));
        pace.ended();
        assert!(
            !pace.may_start_at_once(Duration::ZERO),
            "no check overtakes a queued one"
        );
        assert!(pace.release(Time(1_000_000)).is_some());
        assert!(
            pace.may_start_at_once(ON_TIME)
                && !pace.may_start_at_once(ON_TIME + Duration::from_micros(1))
        );
    }

    #[test]
    fn at_the_concurrency_limit_a_new_target_is_checked_after_the_15_most_overdue_targets() {
        let mut pace = pace_of(1_000, 1);
        pace.started(Time(0));
        assert!(!pace.may_start_at_once(Duration::ZERO));
        pace.ended();
        pace.queue_early(Slot(99));
        for i in 0..40 {
            pace.queue_due(Slot(i), Time(1_000), Time(u64::from(40 - i)));
        }
        let order = std::iter::from_fn(|| pace.release(Time(1_000_000)));
        let mut order: Vec<u32> = order.map(|released| released.slot.0).collect();
        assert_eq!(order.remove(15), 99);
        assert_eq!(order, Vec::from_iter((0..40).rev()));
    }

    #[test]
    fn the_deadline_is_when_the_rate_limit_allows_the_next_queued_check() {
        let mut pace = pace_of(100, 5);
        (0..50).for_each(|i| pace.queue_early(Slot(i)));
        release_all(&mut pace, Time(1));
        let at = pace.deadline().expect("some still wait");
        assert_eq!(release_all(&mut pace, at), 1);
        (0..5).for_each(|_| pace.started(at));
        assert_eq!(
            pace.deadline(),
            None,
            "room is lacking, an outcome will wake us"
        );
    }
}
