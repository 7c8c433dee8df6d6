//! Reports resources whose work keeps failing on this member, so that the coordinator moves them elsewhere.
//!
//! The member writes one [`Failing`] record per failing resource. If the resource stays here, the record is
//! deleted once the work has run for a while. If the resource moves away, the record is deleted after a
//! backoff. The coordinator then rebalances, which gives this member another try.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use registry::Change;

use super::Member;
use super::writes::BatchBudget;
use crate::protocol::LogEvent;
use crate::protocol::record::{self, Failing, Name, RecordId};
use crate::protocol::sequencer::{Purpose, WriteRequest};

/// After this many consecutive failures, the member reports a resource as failing.
pub(super) const FAILURES_TO_REPORT: u32 = 3;
/// Work counts as failed if it ends within this time and reports no result.
pub(super) const SHORT_RUN: Duration = Duration::from_secs(10);
/// If work ran this long before it failed, the count of consecutive failures restarts. The value exceeds
/// Linux's TCP timeouts: 2 minutes for a connection attempt, and about 15 for an unresponsive connection.
const LONG_RUN: Duration = Duration::from_secs(20 * 60);
/// After a resource has moved away because it kept failing, the coordinator tries this member again
/// `BACKOFF_TTLS` TTLs after the last failure. Each failed try doubles that wait, up to `DOUBLINGS` times.
const BACKOFF_TTLS: u32 = 6;
const DOUBLINGS: u32 = 6;

/// The consecutive failures of the work on one resource.
#[derive(Clone, Copy, Debug, Default)]
struct Streak {
    count: u32,
    longest_run: Duration,
    /// How long it took to detect a hang, or zero if no failure was a hang.
    hang_detection_time: Duration,
}

impl Streak {
    /// Returns how long the next run must last to count as healthy: twice as long as the longest
    /// failed run, within limits. After a hang, the time needed to detect another is added.
    fn probation(&self) -> Duration {
        (self.longest_run * 2).clamp(SHORT_RUN, LONG_RUN) + self.hang_detection_time
    }
}

/// A resource's [`Failing`] record as this member keeps it, together with its backoff.
#[derive(Clone, Copy, Debug)]
struct KeptRecord {
    record: Failing,
    /// When the backoff ends, so that this member may be given the resource again.
    backoff_ends_at: Duration,
    /// How many times that backoff has doubled.
    doublings: u32,
}

#[derive(Debug, Default)]
pub(super) struct Failures {
    streaks: BTreeMap<Name, Streak>,
    /// The [`Failing`] records that the registry should contain for this session, by resource.
    records: BTreeMap<Name, KeptRecord>,
    /// The resources whose entry in `records` has changed and must still be written or deleted.
    unwritten: BTreeSet<Name>,
    /// How many times the backoff has doubled. All resources share this count, because the coordinator may
    /// assign a different resource when it tries this member again.
    doublings: u32,
    /// The entry of `records` whose backoff ended most recently. If work fails again soon, the
    /// backoff doubles.
    last_expired: Option<KeptRecord>,
    pub(super) total: u64,
}

impl Failures {
    pub(super) fn count(&self) -> usize {
        self.records.len()
    }

    /// Forgets all failures when a new session starts. The coordinator deletes the old session's records.
    pub(super) fn reset(&mut self) {
        *self = Self {
            total: self.total,
            ..Self::default()
        };
    }

    pub(super) fn confirm_written(&mut self, records: &[(Name, Option<Failing>)]) {
        for (name, written) in records {
            if self.record_of(name) == *written {
                self.unwritten.remove(name);
            }
        }
    }

    /// Notes in the resource's streak that the latest failure was a hang. The next run must then
    /// last `detection_time` longer to count as healthy. Count the failure first, so that the
    /// streak exists.
    pub(super) fn extend_probation(&mut self, name: &Name, detection_time: Duration) {
        if let Some(streak) = self.streaks.get_mut(name) {
            streak.hang_detection_time = detection_time;
        }
    }

    pub(super) fn has_hung(&self, name: &Name) -> bool {
        self.streaks
            .get(name)
            .is_some_and(|streak| !streak.hang_detection_time.is_zero())
    }

    pub(super) fn has_streak(&self, name: &Name) -> bool {
        self.streaks.contains_key(name)
    }

    fn record_of(&self, name: &Name) -> Option<Failing> {
        self.records.get(name).map(|kept| kept.record)
    }

    fn clear_record(&mut self, name: &Name) {
        if self.records.remove(name).is_some() {
            self.unwritten.insert(name.clone());
        }
    }

    /// Keeps `record` for the resource, and restarts the time for which the resource should stay
    /// away from this member (the backoff). Returns the length of the backoff.
    fn set_record_and_backoff(
        &mut self,
        name: &Name,
        record: Failing,
        now: Duration,
        ttl: Duration,
    ) -> Duration {
        let backoff = self.advance_backoff(now, ttl);
        let kept = KeptRecord {
            record,
            backoff_ends_at: now + backoff,
            doublings: self.doublings,
        };
        self.records.insert(name.clone(), kept);
        backoff
    }

    /// Returns how long a failing resource stays away from this member. The time doubles if the
    /// work fails soon after the last backoff has ended, and starts over if it fails much later.
    fn advance_backoff(&mut self, now: Duration, ttl: Duration) -> Duration {
        if let Some(expired) = self.last_expired.take() {
            let failed_again = now < expired.backoff_ends_at + LONG_RUN * (FAILURES_TO_REPORT + 1);
            self.doublings = if failed_again {
                (expired.doublings + 1).clamp(self.doublings, DOUBLINGS)
            } else {
                0
            };
        }
        ttl * (BACKOFF_TTLS << self.doublings)
    }
}

impl Member {
    /// Counts a failure of work that ran for `ran`, and marks the resource as failing after
    /// [`FAILURES_TO_REPORT`] failures in a row.
    pub(super) fn count_failure(&mut self, name: &Name, ran: Duration) {
        self.failures.total += 1;

        let streak = self.failures.streaks.entry(name.clone()).or_default();
        // A failure after a long run begins a new streak.
        if ran >= LONG_RUN {
            *streak = Streak::default();
        }
        streak.count += 1;
        streak.longest_run = streak.longest_run.max(ran);

        let count = streak.count;
        if count >= FAILURES_TO_REPORT {
            self.mark_failing(name, count);
        }
    }

    /// Reports a resource whose work has failed `count` times in a row, by queuing its [`Failing`]
    /// record if the record has changed.
    ///
    /// Also restarts the *backoff*: the time for which the resource stays away from this member,
    /// should the coordinator move it.
    fn mark_failing(&mut self, name: &Name, count: u32) {
        // Once this member has asked to move the resource, it keeps asking for as long as the
        // record exists.
        let previous_record = self.failures.record_of(name);
        let has_asked_to_move = previous_record.is_some_and(|record| record.asks_to_move);
        let record = Failing {
            asks_to_move: has_asked_to_move || self.should_move(name, count),
        };
        let backoff =
            self.failures
                .set_record_and_backoff(name, record, self.now.long, self.config.ttl);

        // The registry stores only the record, so a new backoff needs no write.
        if previous_record == Some(record) {
            return;
        }

        self.failures.unwritten.insert(name.clone());
        if record.asks_to_move {
            self.log(LogEvent::Trouble(format!(
                "work on {name} failed {count} times in a row on this member; moving it \
                     to another member for {backoff:?} if one is available"
            )));
        }
    }

    /// Whether to ask the coordinator to move a resource whose work has failed `count` times in a row.
    ///
    /// That takes [`FAILURES_TO_REPORT`] failures, plus two more for each other member that has
    /// already given the resource up. Each failure lengthens the delay before the next restart, so
    /// a resource that fails on every member moves less and less often.
    fn should_move(&self, name: &Name, count: u32) -> bool {
        let released_by = self.view.released_by(name);
        let others = released_by
            .into_iter()
            .filter(|member| **member != self.name)
            .count();
        count as usize >= FAILURES_TO_REPORT as usize + 2 * others
    }

    /// Clears the failures of work that reported success, or has run long enough.
    pub(super) fn clear_failures(&mut self, name: &Name) {
        self.failures.streaks.remove(name);
        self.failures.clear_record(name);
        self.serving.mark_completed(name);
    }

    /// Deletes a resource's [`Failing`] record once the work that started at `since` has run
    /// clearly longer than the failed runs did. Until then, sets a timer for that moment.
    pub(super) fn clear_failing_record_once_healthy(&mut self, name: &Name, since: Duration) {
        if self.failures.record_of(name).is_none() {
            return;
        }

        let streak = self.failures.streaks.get(name).copied().unwrap_or_default();
        let healthy_at = since + streak.probation();
        let now = self.now.long;
        if now < healthy_at {
            self.work.reconcile_at(healthy_at, name);
            return;
        }

        // Keep the streak of failures, because the work may only be taking longer to fail.
        self.failures.clear_record(name);
    }

    /// Forgets the failures of a resource that has left this member.
    ///
    /// The [`Failing`] record keeps the resource away from this member, so the record stays until
    /// its backoff ends. A timer repeats this call at that time.
    pub(super) fn forget_failures_of_former_resource(&mut self, name: &Name) {
        // If the resource comes back, its failures are counted from zero.
        self.failures.streaks.remove(name);
        let Some(kept) = self.failures.records.get(name).copied() else {
            return;
        };

        // The backoff applies only if the resource has moved away, not if it was removed.
        let still_exists = self.view.resources.contains_key(name);
        if still_exists && self.now.long < kept.backoff_ends_at {
            self.work.reconcile_at(kept.backoff_ends_at, name);
            return;
        }

        if still_exists {
            // Remember this backoff, so that the next one doubles if work fails again soon.
            self.failures.last_expired = Some(kept);
        }
        self.failures.clear_record(name);
    }

    /// Returns the write that stores or deletes the next batch of [`Failing`] records that have
    /// changed, if any.
    pub(super) fn failure_report(&mut self) -> Option<WriteRequest> {
        let mut budget = BatchBudget::new(self.batch_size());
        let mut written = Vec::new();
        let mut changes = Vec::new();
        for name in &self.failures.unwritten {
            let key = self.keys.at(&RecordId::Failing(self.session, name.clone()));
            if !budget.try_add(&key) {
                break;
            }

            let record = self.failures.record_of(name);
            changes.push(match record {
                Some(record) => Change::Put(key, record::write(&record)),
                None => Change::Delete(key),
            });
            written.push((name.clone(), record));
        }

        // The purpose carries a copy of the records, to detect any that change again while the
        // write is in flight.
        (!changes.is_empty()).then(|| WriteRequest {
            changes,
            ..WriteRequest::new(Purpose::Report(written))
        })
    }
}
