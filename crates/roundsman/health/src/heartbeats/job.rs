//! Decides whether a job is late, from its record and this node's clocks ([`Job::evaluate`]).
//!
//! A node that sees a heartbeat arrive measures its age on the monotonic clock, so no wall clock
//! matters. Only a node that learns of the heartbeat later relies on the record's timestamps.

use base::{Duration, Time, Wall};
use model::alerting::after;
use model::text::utc;
use model::{Calendar, CheckResult, InconclusiveReason, Push, Reason, State, Status, between};

use super::record::STAMPS_MAX;
use super::{Heartbeat, Record};
use crate::targets::FIRST_HEARTBEAT;
use crate::timing::{CLOCK_TOLERANCE, EXTENSION_MAX, JITTER, STEP_MIN, micros};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Now {
    pub(crate) time: Time,
    pub(crate) wall: Wall,
    pub(crate) calendar: Calendar,
}

/// How the age of a heartbeat is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Basis {
    /// This node saw the heartbeat arrive.
    Arrival,
    /// The age was computed from a timestamp in the record.
    Timestamp,
    /// All timestamps were in the future, so the age counts from when this node read the record.
    Guess,
}

/// A *job* is a program, such as a cron job, that sends heartbeats to a `push` target instead of
/// being probed. This is its record with the age of its last heartbeat.
#[derive(Debug)]
pub(crate) struct Job {
    pub(crate) record: Record,
    /// A monotonic time, and the last heartbeat's age at that time. `age` adds the time elapsed since.
    anchor: (Time, Duration),
    basis: Basis,
    /// By how much the heartbeat's age was reduced after a wrong clock or timestamp was corrected.
    correction: Duration,
    /// The arrival time of the last heartbeat, and the age at which the next one is due. Cached, because
    /// calendar computations are slow.
    due: Option<(Wall, Duration)>,
    /// When this node saw the first start after the last heartbeat arrive from a peer.
    pub(super) start_seen: Option<Time>,
    /// When a check on this node first found the target down.
    pub(crate) down_since: Option<Time>,
    /// A notification about the target has been recorded since it was last up.
    pub(crate) is_notified: bool,
}

impl Job {
    /// `is_live` means that the record was written a moment ago.
    pub(crate) fn new(record: Record, now: Now, is_live: bool) -> Self {
        let mut job = Self {
            record,
            anchor: (now.time, Duration::ZERO),
            basis: if is_live {
                Basis::Arrival
            } else {
                Basis::Guess
            },
            correction: Duration::ZERO,
            due: None,
            start_seen: None,
            down_since: None,
            is_notified: false,
        };
        job.recompute(now);
        job
    }

    /// Replaces the record. The age is kept unless the record is about another heartbeat.
    pub(crate) fn update(&mut self, record: Record, now: Now, is_live: bool) {
        if record.rank() != self.record.rank() {
            // If two records without a heartbeat merge, the older one wins. Such a record may therefore be
            // old when it arrives, so never treat it as just written.
            let is_live = is_live && record.last.is_some();
            *self = Self {
                down_since: self.down_since,
                is_notified: self.is_notified,
                ..Self::new(record, now, is_live)
            };
            return;
        }
        if is_live && self.record.starts.is_empty() && !record.starts.is_empty() {
            self.start_seen = Some(now.time);
        }
        let has_new_stamp = record.stamps != self.record.stamps;
        self.record = record;
        if has_new_stamp && self.basis == Basis::Timestamp {
            self.recompute(now);
        }
    }

    /// The record of a heartbeat that arrives now.
    pub(crate) fn next(&self, heartbeat: Heartbeat, now: Now) -> Record {
        // The new heartbeat's logical timestamp is the previous timestamp plus the elapsed time, so a wrong
        // wall clock cannot reorder heartbeats. That sum can be too low by the previous heartbeat's
        // replication delay, so prefer the wall clock if it is within `CLOCK_TOLERANCE` of the sum.
        let age = i64::try_from(self.age(now).as_millis()).unwrap_or(i64::MAX);
        let elapsed = self.record.order.saturating_add(age);
        let agrees = Duration::from_millis(elapsed.abs_diff(now.wall.0)) <= CLOCK_TOLERANCE;
        let order = if agrees { now.wall } else { Wall(elapsed) };
        Record {
            stamps: vec![now.wall],
            ..Record::after(Some(&self.record), heartbeat, order)
        }
    }

    /// Whether `record` reached this node late, with all its timestamps more than `CLOCK_TOLERANCE` in the past. A
    /// timestamp before the last known heartbeat indicates a wrong clock, so it does not count as a delay.
    pub(crate) fn is_delayed(&self, record: &Record, now: Now) -> bool {
        let is_past =
            |at: &Wall| *at >= self.arrival(now) && between(*at, now.wall) > CLOCK_TOLERANCE;
        record.stamps.iter().all(is_past)
    }

    /// Recomputes the heartbeat's age from the record's timestamps, unless this node saw it arrive.
    pub(crate) fn recompute(&mut self, now: Now) {
        // Timestamps in the future are certainly wrong, so use the latest one that is not. If any timestamp
        // is right, this choice cannot overestimate the age, and so cannot cause a false alert.
        let mut stamps = self.record.stamps.iter();
        let Some(stamp) = stamps.rfind(|at| between(now.wall, **at) <= CLOCK_TOLERANCE) else {
            return;
        };
        let age = between(*stamp, now.wall);
        if self.basis == Basis::Guess || self.basis == Basis::Timestamp && age < self.age(now) {
            self.correction += self.age(now).saturating_sub(age);
            (self.anchor, self.basis) = ((now.time, age), Basis::Timestamp);
        }
    }

    /// Forgets the cached due time, because the schedule may have changed.
    pub(crate) const fn reschedule(&mut self) {
        self.due = None;
    }

    /// The time since the last heartbeat, or since the first one became expected.
    pub(crate) fn age(&self, now: Now) -> Duration {
        self.anchor.1 + now.time.since(self.anchor.0)
    }

    pub(crate) fn arrival(&self, now: Now) -> Wall {
        let age = i64::try_from(self.age(now).as_millis()).unwrap_or(i64::MAX);
        Wall(now.wall.0.saturating_sub(age))
    }

    /// Adds the heartbeat's arrival time on this node's wall clock to the record, so that the age survives a
    /// restart. Does nothing if a stored timestamp is within `CLOCK_TOLERANCE`. Returns whether the record changed.
    pub(crate) fn add_own_stamp(&mut self, now: Now) -> bool {
        let own = self.arrival(now);
        let stamps = &self.record.stamps;
        let differs = |at: &Wall| Duration::from_millis(at.0.abs_diff(own.0)) > CLOCK_TOLERANCE;
        let is_needed = stamps.len() < STAMPS_MAX && stamps.iter().all(differs);
        if is_needed {
            self.record.add_stamp(own);
        }
        is_needed
    }

    fn due(&mut self, push: &Push, now: Now) -> Option<Duration> {
        let arrival = self.arrival(now);
        let step = |at: Wall| Duration::from_millis(at.0.abs_diff(arrival.0));
        if self.due.is_none_or(|(at, _)| step(at) > STEP_MIN) {
            // After a small clock step, stay close to the cached due time, so that the heartbeat is not
            // attributed to a different scheduled run.
            let kept = self.due.filter(|(at, _)| step(*at) <= CLOCK_TOLERANCE);
            let due = now.calendar.due_after(push, arrival);
            let due = match kept {
                Some((_, kept)) => due.map(|due| due.clamp(kept, kept + CLOCK_TOLERANCE)),
                None => due,
            };
            self.due = due.map(|due| (arrival, due));
        }
        self.due.map(|(_, due)| due)
    }

    /// When the last heartbeat arrived; `None` if that was before this node's monotonic clock started.
    pub(crate) fn arrived(&self, now: Now) -> Option<Time> {
        let age = micros(self.age(now));
        now.time.0.checked_sub(age).map(Time)
    }

    /// Whether the next heartbeat is due. Without a schedule, the first heartbeat is due at any time.
    pub(crate) fn is_due(&mut self, push: &Push, now: Now) -> bool {
        let is_first = self.record.last.is_none() && push.schedule.is_none();
        is_first || self.due(push, now).is_some_and(|due| self.age(now) >= due)
    }

    /// How long ago the grace period ended; zero if it has not.
    pub(crate) fn overdue(&mut self, push: &Push, now: Now) -> Duration {
        let due = self.due(push, now).unwrap_or(Duration::MAX);
        self.age(now).saturating_sub(due).saturating_sub(push.grace)
    }

    /// Whether a heartbeat that arrives now is from the run that has missed its deadline, and not from a later
    /// one. That is assumed if the run began in the first half of the period.
    pub(super) fn is_from_missed_run(&mut self, push: &Push, took: Duration, now: Now) -> bool {
        let overdue = self.overdue(push, now);
        if overdue.is_zero() || self.record.last.is_none() {
            return false;
        }
        let due = after(self.arrival(now), self.due(push, now).unwrap_or_default());
        let period = now.calendar.due_after(push, due).unwrap_or_default();
        overdue.saturating_add(push.grace).saturating_sub(took) < period / 2
    }

    /// The time until the next heartbeat counts as unusually late. The next heartbeat may lag its schedule by
    /// twice as much as the last one did. Returns `None` if the job has never reported, is already marked as
    /// late, or has an extended deadline.
    pub(crate) fn until_late(&mut self, push: &Push, now: Now) -> Option<Duration> {
        let record = &self.record;
        if record.last.is_none() || record.is_late || !record.extension.is_zero() {
            return None;
        }
        let due = self.due(push, now)?;
        let usual = due + now.calendar.delay_of(push, self.arrival(now)) * 2;
        Some((usual + CLOCK_TOLERANCE.max(push.grace / 10)).saturating_sub(self.age(now)))
    }

    /// Extends the deadline to the following run, if a heartbeat may have been sent while no node could
    /// receive it. Returns whether the record changed.
    ///
    /// After a restart, a deadline that is already extended is extended again only if the node was also down
    /// when that following run was due. A node that keeps restarting therefore still reports a dead job.
    pub(crate) fn extend(&mut self, push: &Push, now: Now, is_restart: bool) -> bool {
        let age = self.age(now);
        let extension = self.record.extension;
        let is_due =
            self.is_due(push, now) || self.due(push, now).is_some_and(|due| age + JITTER >= due);
        // A job that has never reported may run at any time, including while this node was down.
        let is_new = self.record.last.is_none() && self.overdue(push, now) < push.every;
        // A restart early in a run loses no heartbeat, but a run may be somewhat faster than the last.
        let soonest = || now.calendar.delay_of(push, self.arrival(now)) * 3 / 4;
        let awaited = self.since_awaited_run(push, now);
        let may_renew = !is_restart || is_new || awaited.is_some_and(|since| since >= soonest());
        let renews = may_renew && self.overdue(push, now) < EXTENSION_MAX;
        if !is_due || self.record.is_missed || !(extension.is_zero() || renews) {
            return false;
        }
        let next = now.calendar.due_after(push, now.wall).unwrap_or_default();
        let wait = next.saturating_add(push.grace).min(EXTENSION_MAX);
        // To limit writes, renew the extension only if that adds more than half of the grace period.
        let is_needed = extension + push.grace.min(wait) / 2 < age + wait;
        if is_needed {
            (self.record.extension, self.record.is_extension_used) = (age + wait, false);
        }
        is_needed
    }

    /// Whether the run that an extended deadline waits for should have reported by now. A scheduled job
    /// reports when its run ends, so it gets the time that its last run took.
    pub(crate) fn is_awaited_heartbeat_due(&self, push: &Push, now: Now) -> bool {
        self.since_awaited_run(push, now)
            .is_some_and(|since| since >= now.calendar.delay_of(push, self.arrival(now)))
    }

    /// If `extend` moved the deadline to a later run of the job, returns how long that run has been due.
    /// Returns `None` before then, and once an owner of the target has recorded that it was running when the
    /// run's heartbeat was due (`is_extension_used`).
    fn since_awaited_run(&self, push: &Push, now: Now) -> Option<Duration> {
        let extension = self.record.extension;
        let is_open = !extension.is_zero() && !self.record.is_extension_used;
        // Round the run's due time down to a whole number of periods after the last heartbeat. If the due
        // time were measured from this node's restart, a node that restarts regularly could be down at every
        // due time.
        let latest = extension.saturating_sub(push.grace).as_millis();
        let offset = latest.checked_rem(push.every.as_millis()).unwrap_or(0);
        // With a cron schedule, the extended deadline is already aligned to a scheduled run.
        let offset = if push.schedule.is_some() { 0 } else { offset };
        let due = Duration::from_millis(u64::try_from(latest - offset).ok()?);
        self.age(now).checked_sub(due).filter(|_| is_open)
    }

    /// Returns the result of a check, and its detail text.
    pub(crate) fn evaluate(
        &mut self,
        push: &Push,
        status: &Status,
        now: Now,
    ) -> (CheckResult, String) {
        let failed = self.record.last.as_ref().filter(|last| !last.is_well);
        if let Some(last) = failed {
            return (
                CheckResult::Failed(Reason::Reported),
                last.words.to_string(),
            );
        }
        if let Some(words) = self.record.pending_failure() {
            let reason = self.record.failure_reason();
            return (CheckResult::Failed(reason), words.to_owned());
        }
        if self.due(push, now).is_none() {
            let why = "the schedule has no runs, or its time zone is unknown on this node";
            return (
                CheckResult::Inconclusive(InconclusiveReason::Unable),
                why.to_owned(),
            );
        }

        // Only a heartbeat ends an outage. Raising `every`, a pause or a clock change does not. Before the
        // outage, `is_missed` is the opinion of one owner, whose clock may be wrong, so a voter decides
        // by its own clock.
        let was_up = status.recent.last().is_some_and(|it| it.from == State::Up);
        let is_waiting = status.state == State::Unknown && was_up && !status.is_outage();
        let is_on_time = self.overdue(push, now).is_zero() && !self.has_overrun(push, now);
        let is_refuted = status.state == State::Up || is_waiting && is_on_time;
        let stays_down = self.record.is_missed && !is_refuted
            || self.record.last.is_none() && status.is_outage();

        if !stays_down && is_on_time {
            let last = self.record.last.as_ref();
            let words = last.map_or(FIRST_HEARTBEAT, |last| &last.words);
            return (CheckResult::Passed, words.to_owned());
        }
        if !stays_down && let Some(why) = self.reason_to_wait(push, status, now) {
            let why = self.record.last.as_ref().map_or(FIRST_HEARTBEAT, |_| why);
            return (
                CheckResult::Inconclusive(InconclusiveReason::Waiting),
                why.to_owned(),
            );
        }

        self.missed(push, now)
    }

    fn missed(&mut self, push: &Push, now: Now) -> (CheckResult, String) {
        // A run that started after the deadline is not why the deadline was missed.
        let overdue = self.overdue(push, now).min(push.grace);
        if let Some(running) = self.running(now).filter(|it| *it > overdue) {
            let started = utc(now.wall.plus_micros(-micros(running).cast_signed()));
            let grace = span(push.grace);
            let detail =
                format!("started at {started} and did not finish in time (grace: {grace})");
            return (CheckResult::Failed(Reason::Unfinished), detail);
        }
        let received = utc(self.arrival(now));
        let expected = match push.schedule {
            Some(_) => "on schedule".to_owned(),
            None => format!("every {}", span(push.every)),
        };
        let detail = match self.record.last {
            Some(_) => format!("last received at {received}, expected {expected}"),
            None => "no heartbeat received yet".to_owned(),
        };
        (CheckResult::Failed(Reason::Missed), detail)
    }

    fn reason_to_wait(&self, push: &Push, status: &Status, now: Now) -> Option<&'static str> {
        let resumed = status.recent.iter().rfind(|t| t.from == State::Paused);
        let resumed = resumed.map(|it| it.at);
        if self.is_hung(push, resumed, now) {
            return None;
        }
        // Ignore an extended deadline that is more than `EXTENSION_MAX` away: it comes from a wrong clock.
        let left = self.record.extension.checked_sub(self.age(now));
        let is_plausible = |left: &Duration| *left <= EXTENSION_MAX + CLOCK_TOLERANCE;
        let corrected = left.and_then(|left| left.checked_sub(self.correction));
        if left.iter().chain(&corrected).any(is_plausible) || self.is_run_extended(now) {
            return Some("the heartbeat was due while the node could not receive it");
        }
        let resumed = resumed?;
        let wait = now.calendar.due_after(push, resumed)?;
        let since = Duration::from_millis(now.wall.0.abs_diff(resumed.0));
        (since <= wait.saturating_add(push.grace))
            .then_some("no run has been due since the target was resumed")
    }
}

/// Formats a duration to the second, such as `1h30m`.
pub(super) fn span(span: Duration) -> String {
    let mut left = span.as_secs().max(1);
    let mut text = String::new();
    for (size, unit) in [(86_400, 'd'), (3_600, 'h'), (60, 'm'), (1, 's')] {
        if left >= size {
            text += &format!("{}{unit}", left / size);
            left %= size;
        }
    }
    text
}
