//! Sorts the due alerts of one sink into a queue of messages, so that one cause gives few messages.
//!
//! If a switch fails, fifty targets go down within seconds. The first alert therefore waits for
//! other targets that are failing. Likewise, a recovery waits for the targets that were reported
//! down in the same message. Neither waits longer than [`BATCH_WAIT_MAX`]. New alerts never share a
//! message with alerts whose delivery has failed before. Start reading at [`Alerts::enqueue`].
//!
//! - An *alert* is one notification about one incident. Its `Act` says whether it reports a problem
//!   (`Begins`, which includes reminders), a recovery (`Ends`), a periodic repeat or an
//!   acknowledgement.
//! - A *subject* is a target or a node. An *incident* is one thing that is wrong with it: an
//!   outage, or a *warning*, such as an expiring certificate.
//! - A *gap* is a time in which no node can check a target (`Subject::is_unchecked`). It counts as
//!   an outage, although the target may be healthy.
//! - A *batch* is the alerts of one message.
//! - A *group* is the incidents that were first sent in one message, and those that joined them
//!   later. They share one id, by which a *keyed* sink, such as PagerDuty, tracks them as one. A
//!   group is *open* while one of its delivered incidents has not ended.
//! - An *evaluation* is one search for the due alerts, and [`Due`] is its result. An alert that is
//!   left out here is not lost, because the next evaluation finds it again.
//! - An *uncertain* delivery may have reached only some of a sink's recipients, and it is not known
//!   which.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Time, Wall};

use super::cursor::Cursor;
use super::delivery::{Alert, Batch, Delivery, Priority};
use super::due::Due;
use super::retry::Retry;
use super::sorting::SortingTurn;
use super::{Act, Alerts, Kind, Sink, Subject, after};
use crate::defect::Defect;
use crate::timing::{BATCH_WAIT_MAX, OVERDUE, PEER_VERDICT_WAIT, POLL_EVERY, RECHECK};

/// The most alerts in one message.
const ITEMS_MAX: usize = 10_000;

/// What decides whether alerts wait for others. It covers only those that have not been attempted.
#[derive(Debug, Default)]
pub(super) struct Survey {
    has_outages: bool,
    /// The alert about some outage has been due for [`OVERDUE`].
    is_any_overdue: bool,
    /// How many targets have just gone down, and the longest `falls_in` among them.
    recently_down_count: usize,
    longest_fall: Duration,
    has_outage_recoveries: bool,
    /// The longest `rises_in` of a recovered target whose group has members that are still down.
    longest_rise: Duration,
    /// `None` unless both problems and recoveries are due, because nothing can be blocked then.
    blocking: Option<Blocking>,
}

/// The incidents with a due problem, and those with a due recovery. One that has both belongs to a
/// target or node that has recovered and failed again. The new alert is held until the recovery has
/// been attempted, so that the sink receives them in order.
#[derive(Debug, Default)]
struct Blocking {
    problems: BTreeSet<(Arc<str>, Kind)>,
    recoveries: BTreeSet<(Arc<str>, Kind)>,
}

impl Blocking {
    fn add(&mut self, alert: &Alert) {
        match alert.act {
            Act::Begins => self.problems.insert(alert.incident()),
            Act::Ends => self.recoveries.insert(alert.incident()),
            Act::Repeats | Act::Acknowledges => false,
        };
    }

    fn has_failed_again(&self, alert: &Alert) -> bool {
        let incident = alert.incident();
        self.recoveries.contains(&incident) && self.problems.contains(&incident)
    }
}

impl Survey {
    /// Starts a survey of the `due` alerts.
    pub(super) fn new(due: &[Alert]) -> Self {
        let has_act = |act| due.iter().any(|alert| alert.act == act);
        let may_block = has_act(Act::Begins) && has_act(Act::Ends);
        Self {
            blocking: may_block.then(Blocking::default),
            ..Self::default()
        }
    }

    fn add_outage(&mut self, sink: &Sink, alert: &Alert, subject: Option<&Subject>, wall: Wall) {
        self.has_outages = true;
        let Some(subject) = subject else {
            return;
        };

        let due_at = outage_alert_due_at(sink, alert, subject);
        self.is_any_overdue |= due_at.is_some_and(|due_at| after(due_at, OVERDUE) <= wall);

        if has_just_gone_down(alert, subject, wall) {
            self.recently_down_count += 1;
            self.longest_fall = self.longest_fall.max(subject.falls_in);
        }
    }

    fn add_recovery(&mut self, delivery: &Delivery, alert: &Alert, subject: Option<&Subject>) {
        self.has_outage_recoveries = true;
        if let Some(subject) = subject
            && delivery.is_open(alert.record.group)
        {
            self.longest_rise = self.longest_rise.max(subject.rises_in);
        }
    }

    /// Whether the outages suggest that more targets are about to go down: at least two have just
    /// gone down, and not all targets have been checked since.
    ///
    /// This node cannot see the failing checks of other nodes. It therefore waits for `falls_in`,
    /// which is about one check interval, in which they would notice a failure with the same cause.
    fn may_be_mass_outage(&self, waited: Duration) -> bool {
        self.recently_down_count >= 2 && waited < self.longest_fall
    }

    /// Whether other members of a recovery's group are still down, and may not have had the time
    /// that a target needs to be marked as up.
    fn expects_more_recoveries(&self, waited: Duration) -> bool {
        waited < self.longest_rise
    }
}

/// The messages that are being filled with the due alerts.
#[derive(Debug)]
pub(super) struct Batches {
    waiting: Waiting,
    /// The alerts of each key, in messages of at most [`ITEMS_MAX`].
    by_key: BTreeMap<BatchKey, Vec<Vec<Alert>>>,
}

impl Batches {
    fn add(&mut self, key: BatchKey, alert: Alert) {
        let messages = self.by_key.entry(key).or_default();
        match messages.last_mut() {
            Some(alerts) if alerts.len() < ITEMS_MAX => alerts.push(alert),
            _ => messages.push(vec![alert]),
        }
    }
}

/// Which of the alerts that have not been attempted yet are held back.
#[derive(Debug)]
struct Waiting {
    /// Outage alerts wait, because more are likely to follow.
    holds_outages: bool,
    /// The recoveries of outages wait for the rest of their group.
    holds_recoveries: bool,
    blocking: Option<Blocking>,
}

impl Waiting {
    /// The priority of the message for `alert`, or `None` if the alert is held back. An alert that
    /// is known to have been attempted is never held back.
    fn priority_unless_held(&self, alert: &Alert, is_attempted: bool) -> Option<Priority> {
        if is_attempted {
            return Some(usual_priority(alert));
        }

        let blocking = self.blocking.as_ref();
        let has_failed_again = blocking.is_some_and(|blocking| blocking.has_failed_again(alert));
        if self.holds(alert, has_failed_again) {
            None
        } else if has_failed_again && alert.act == Act::Ends {
            // This recovery is urgent, because the alert about the new failure waits for it.
            Some(Priority::BlockingRecovery)
        } else {
            Some(usual_priority(alert))
        }
    }

    /// Whether `alert`, which has not been attempted yet, must wait. If its subject has recovered
    /// and `has_failed_again`, the new alert waits for the recovery, so the recovery must not wait.
    fn holds(&self, alert: &Alert, has_failed_again: bool) -> bool {
        let is_outage = alert.record.kind == Kind::Outage;
        match alert.act {
            Act::Begins => has_failed_again || (is_outage && self.holds_outages),
            Act::Ends => !has_failed_again && is_outage && self.holds_recoveries,
            Act::Repeats | Act::Acknowledges => false,
        }
    }
}

/// The priority of an alert for which no other alert waits.
fn usual_priority(alert: &Alert) -> Priority {
    let record = &alert.record;
    // An alert that must be sent again has `is_delivered` reset, and is not a reminder.
    let is_reminder = record.delivery_count > 0 && record.is_delivered;
    match alert.act {
        Act::Begins if record.kind == Kind::Outage && !is_reminder => Priority::Outage,
        Act::Ends => Priority::Recovery,
        Act::Begins | Act::Repeats | Act::Acknowledges => Priority::Routine,
    }
}

/// What the alerts of one message have in common. The order of the fields decides between messages that are
/// equally urgent.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct BatchKey {
    priority: Priority,
    /// How many attempts have failed or had an uncertain result; `None` unless the message is a
    /// retry.
    failures: Option<u32>,
    /// Some node has attempted to send the alerts.
    is_attempted: bool,
    /// See [`Retry::batch_number`].
    retry_batch: Option<u64>,
    act: Act,
    kind: Kind,
    /// The group, if the sink needs a separate message for each.
    group: Option<u64>,
    /// The recipients that have the alerts already.
    reached: Vec<u64>,
}

impl Alerts {
    /// Adds one slice of the due alerts to `survey`.
    pub(super) fn add_to_survey(
        &self,
        survey: &mut Survey,
        slice: &[Alert],
        turn: &SortingTurn<'_>,
    ) {
        let delivery = &*turn.delivery;
        let mut subjects = Cursor::new(&self.subjects);
        for alert in slice.iter().filter(|alert| delivery.is_unattempted(alert)) {
            if let Some(blocking) = &mut survey.blocking {
                blocking.add(alert);
            }

            // Warnings have a separate wait, in `warnings.rs`.
            if alert.record.kind != Kind::Outage {
                continue;
            }

            let subject = subjects.find(&alert.id).map(Arc::as_ref);
            match alert.act {
                Act::Begins => survey.add_outage(turn.sink, alert, subject, turn.wall),
                Act::Ends => survey.add_recovery(delivery, alert, subject),
                Act::Repeats | Act::Acknowledges => {}
            }
        }
    }

    /// Decides from the finished `survey` which new alerts wait briefly, so that related ones can
    /// share one message, and schedules another evaluation for them. Returns empty batches.
    pub(super) fn begin_batches(&mut self, survey: Survey, turn: &mut SortingTurn<'_>) -> Batches {
        let holds_outages = self.decide_outages_wait(&survey, turn);
        let holds_recoveries = decide_recoveries_wait(&survey, turn.delivery, turn.now);
        if holds_outages || holds_recoveries {
            self.evaluate_at(turn.now + POLL_EVERY);
        }

        let waiting = Waiting {
            holds_outages,
            holds_recoveries,
            blocking: survey.blocking,
        };
        Batches {
            waiting,
            by_key: BTreeMap::new(),
        }
    }

    /// Sorts one slice of the due alerts into messages. Leaves out the alerts that must wait, and
    /// schedules another evaluation for them.
    pub(super) fn add_to_batches(
        &mut self,
        batches: &mut Batches,
        slice: Vec<Alert>,
        turn: &SortingTurn<'_>,
    ) {
        let delivery = &*turn.delivery;
        for alert in slice {
            // Skip the alert until its next attempt is due. That is later if the last attempt
            // failed, or may have missed some recipients.
            let retry = delivery.retries.get(&alert);
            if let Some(retry) = retry
                && retry.not_before > turn.now
            {
                self.evaluate_at(retry.not_before);
                continue;
            }
            if let Some(at) = alert
                .uncertain_delivery()
                .and_then(|uncertain_delivery| uncertain_delivery.wait_until(turn.wall))
            {
                self.evaluate_at_wall(turn.now, turn.wall, at);
                continue;
            }

            if let Some(key) = self.batch_key(turn.sink, delivery, &alert, retry, &batches.waiting)
            {
                batches.add(key, alert);
            }
        }
    }

    /// Queues the messages, without the alerts that a silence has suppressed during the sorting.
    pub(super) fn enqueue(&mut self, mut batches: Batches, turn: &mut SortingTurn<'_>) {
        if turn.due.have_silences_changed {
            self.refresh_silences(turn.now, turn.wall);
            for messages in batches.by_key.values_mut() {
                messages.retain_mut(|alerts| {
                    self.drop_silenced_alerts(alerts, turn.due);
                    !alerts.is_empty()
                });
            }
        }

        fill_queue(turn.delivery, batches);
    }

    /// Returns whether the new outage alerts should wait, so that further ones can share their
    /// message. Starts or clears the timer that limits the wait.
    fn decide_outages_wait(&mut self, survey: &Survey, turn: &mut SortingTurn<'_>) -> bool {
        let since = &mut turn.delivery.outages_waiting_since;
        if !survey.has_outages {
            *since = None;
            return false;
        }

        time_waited_if_below_max(since, turn.now).is_some_and(|waited| {
            are_more_alerts_imminent(turn.sink, turn.due, waited, turn.wall)
                || self.waits_for_suspected_outages(survey, waited, turn)
        })
    }

    /// Whether the new outage alerts wait because further outages are suspected.
    fn waits_for_suspected_outages(
        &mut self,
        survey: &Survey,
        waited: Duration,
        turn: &SortingTurn<'_>,
    ) -> bool {
        // A mere suspicion is no reason to delay an alert that is overdue. Only a cluster needs
        // this rule: each node that takes over the sending restarts the batching timer, which could
        // delay an alert again and again.
        let is_clustered = self.members.is_some();
        if is_clustered && survey.is_any_overdue {
            return false;
        }

        survey.may_be_mass_outage(waited)
            || self.has_just_seen_failing_checks(turn.now, turn.is_any_target_failing)
    }

    /// The key of the message that a due alert belongs in. Alerts with equal keys are sent
    /// together. Returns `None` if the alert waits for others.
    fn batch_key(
        &self,
        sink: &Sink,
        delivery: &Delivery,
        alert: &Alert,
        retry: Option<&Retry>,
        waiting: &Waiting,
    ) -> Option<BatchKey> {
        let record = &alert.record;
        let is_attempted = delivery.is_attempted(alert);
        let priority = waiting.priority_unless_held(alert, is_attempted)?;

        let failures_on_this_node = retry.map(|retry| retry.failures);
        // An attempt by any node that may have missed some recipients counts as a failure too.
        let uncertain_attempts = alert
            .uncertain_delivery()
            .map(|uncertain_delivery| uncertain_delivery.attempts.into());

        Some(BatchKey {
            priority,
            failures: failures_on_this_node.or(uncertain_attempts),
            is_attempted,
            retry_batch: retry.map(|retry| retry.batch_number),
            act: alert.act,
            kind: record.kind,
            group: self.needs_message_per_group(sink).then_some(record.group),
            reached: record.reached.clone(),
        })
    }

    /// Whether alerts of different groups must go to `sink` in separate messages.
    fn needs_message_per_group(&self, sink: &Sink) -> bool {
        if Defect::GroupsShareAMessage.is_in(self.defect) {
            return false;
        }

        // A sink such as PagerDuty tracks each group under a key of its own.
        sink.is_keyed
    }

    /// Whether a target that is not marked as down yet is failing on this node, or was a moment
    /// ago. That moment lets the outages that peers find at the same time arrive. Updates
    /// `failing_seen_at`.
    fn has_just_seen_failing_checks(
        &mut self,
        now: Time,
        is_any_target_failing: &dyn Fn() -> bool,
    ) -> bool {
        if is_any_target_failing() {
            self.failing_seen_at = Some(now);
        }
        self.failing_seen_at
            .is_some_and(|at| now.since(at) < PEER_VERDICT_WAIT)
    }
}

/// Returns whether the recoveries of outages should wait, so that further ones can share their
/// message. Starts or clears the timer that limits the wait.
fn decide_recoveries_wait(survey: &Survey, delivery: &mut Delivery, now: Time) -> bool {
    let since = &mut delivery.recoveries_waiting_since;
    if !survey.has_outage_recoveries {
        *since = None;
        return false;
    }

    time_waited_if_below_max(since, now)
        .is_some_and(|waited| survey.expects_more_recoveries(waited))
}

/// When the alert about a failing target became due. Returns `None` for a gap or a lost node, whose
/// alert becomes due only some time after the start in its record.
fn outage_alert_due_at(sink: &Sink, alert: &Alert, subject: &Subject) -> Option<Wall> {
    if subject.is_unchecked || subject.is_node {
        return None;
    }
    let sink_delay = sink.after;
    let delay_ends_at = after(alert.record.began, sink_delay);
    // If the outage began as a gap, the target may have gone down only after the delay ended.
    let went_down_at = subject.since;
    Some(delay_ends_at.max(went_down_at))
}

/// Whether the outage of `alert` began within [`BATCH_WAIT_MAX`].
fn has_just_gone_down(alert: &Alert, subject: &Subject, wall: Wall) -> bool {
    // The record of an outage that follows a gap has the gap's start, so use the start of the
    // target's latest outage if that is later.
    let went_down = subject.outages.starts().next();
    let began = went_down.map_or(alert.record.began, |at| at.max(alert.record.began));
    after(began, BATCH_WAIT_MAX) > wall
}

/// Returns how long some alerts have waited; `None` if the wait has reached [`BATCH_WAIT_MAX`].
/// Sets `since` at the first call.
fn time_waited_if_below_max(since: &mut Option<Time>, now: Time) -> Option<Duration> {
    let waited = now.since(*since.get_or_insert(now));
    (waited < BATCH_WAIT_MAX).then_some(waited)
}

/// Whether the evaluation has found alerts that are about to become due, and that new outage alerts
/// should wait for. They have `waited` this long so far.
fn are_more_alerts_imminent(sink: &Sink, due: &Due, waited: Duration, wall: Wall) -> bool {
    // If another alert becomes due soon because its delay (`sink.after`) ends, wait for that alert.
    let is_soon = |next| !sink.after.is_zero() && next <= after(wall, BATCH_WAIT_MAX - waited);

    // The other alerts may also wait for the matching of silences, or for the result of a check.
    due.is_incomplete
        || due.awaits_rechecks
        || (due.awaits_checks && waited < RECHECK)
        || due.next_due_at.is_some_and(is_soon)
}

/// Queues the messages, most urgent first.
fn fill_queue(delivery: &mut Delivery, batches: Batches) {
    for (key, messages) in batches.by_key {
        delivery
            .queue
            .extend(messages.into_iter().map(|alerts| Batch {
                alerts,
                priority: key.priority,
                failures: key.failures,
                // This is decided when the message is built.
                closes_group: false,
            }));
    }

    // The sort is stable, so ties keep the order of `BatchKey`.
    delivery.queue.make_contiguous().sort_by_key(SendOrder::of);
}

/// A message's place in the queue. The fields are compared in order, and the lowest is sent first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct SendOrder {
    /// Routine messages rank with recoveries, so that a recovery that keeps failing cannot hold up
    /// a new warning.
    urgency: Priority,
    /// First attempts (`None`) go first, then the retries that have failed least often.
    failures: Option<u32>,
    /// The number of alerts in a retry. The smallest is the most likely to succeed.
    retry_size: Option<usize>,
}

impl SendOrder {
    fn of(batch: &Batch) -> Self {
        Self {
            urgency: match batch.priority {
                Priority::Routine => Priority::Recovery,
                other => other,
            },
            failures: batch.failures,
            retry_size: batch.failures.map(|_| batch.alerts.len()),
        }
    }
}
