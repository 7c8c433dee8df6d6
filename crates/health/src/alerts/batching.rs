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

use super::delivery::{Alert, Batch, Delivery, Priority};
use super::due::Due;
use super::retry::Retry;
use super::{Act, Alerts, Kind, Sink, after};
use crate::defect::Defect;
use crate::timing::{BATCH_WAIT_MAX, OVERDUE, PEER_VERDICT_WAIT, POLL_EVERY, RECHECK};

/// The most alerts in one message.
const ITEMS_MAX: usize = 10_000;

/// Which of the alerts that have not been attempted yet are held back.
struct Waiting {
    /// Outage alerts wait, because more are likely to follow.
    holds_outages: bool,
    /// The recoveries of outages wait for the rest of their group.
    holds_recoveries: bool,
    /// The incidents of targets and nodes that have recovered and failed again. The new alert is held until the
    /// recovery has been attempted, so that the sink receives them in order.
    blocked: BTreeSet<(Arc<str>, Kind)>,
}

impl Waiting {
    /// The priority of the message for `alert`, or `None` if the alert is held back. An alert that
    /// is known to have been attempted is never held back.
    fn priority_unless_held(&self, alert: &Alert, is_attempted: bool) -> Option<Priority> {
        if is_attempted {
            return Some(usual_priority(alert));
        }

        let has_failed_again = self.blocked.contains(&alert.incident());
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
#[derive(PartialEq, Eq, PartialOrd, Ord)]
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
    /// Sorts the due alerts into messages and queues them. Leaves out the alerts that must wait,
    /// and schedules another evaluation for them.
    pub(super) fn enqueue(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        due: Due,
        now: Time,
        wall: Wall,
        is_any_target_failing: &dyn Fn() -> bool,
    ) {
        let waiting = self.decide_waiting(sink, delivery, &due, now, wall, is_any_target_failing);
        if waiting.holds_outages || waiting.holds_recoveries {
            self.evaluate_at(now + POLL_EVERY);
        }

        let mut batches: BTreeMap<BatchKey, Vec<Alert>> = BTreeMap::new();
        for alert in due.alerts {
            // Skip the alert until its next attempt is due. That is later if the last attempt
            // failed, or may have missed some recipients.
            let retry = delivery.retries.get(&alert);
            if let Some(retry) = retry
                && retry.not_before > now
            {
                self.evaluate_at(retry.not_before);
                continue;
            }
            if let Some(at) = alert
                .uncertain_delivery()
                .and_then(|uncertain_delivery| uncertain_delivery.wait_until(wall))
            {
                self.evaluate_at_wall(now, wall, at);
                continue;
            }

            if let Some(key) = self.batch_key(sink, delivery, &alert, retry, &waiting) {
                batches.entry(key).or_default().push(alert);
            }
        }

        fill_queue(delivery, batches);
    }

    /// Decides which new alerts wait briefly, so that related ones can share one message. Also
    /// starts or clears the timers that limit those waits.
    fn decide_waiting(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        due: &Due,
        now: Time,
        wall: Wall,
        is_any_target_failing: &dyn Fn() -> bool,
    ) -> Waiting {
        let problems = unattempted_alerts(delivery, due, Act::Begins);
        let recoveries = unattempted_alerts(delivery, due, Act::Ends);
        // A subject that has recovered and failed again must report its recovery first.
        let blocked = blocked_incidents(&problems, &recoveries);

        // Warnings have a separate wait, in `hold_back_warnings`.
        let outages = only_outages(problems);
        let outage_recoveries = only_outages(recoveries);

        let outages_waited =
            time_waited_if_below_max(&mut delivery.outages_waiting_since, &outages, now);
        let holds_outages = outages_waited.is_some_and(|waited| {
            are_more_alerts_imminent(sink, due, waited, wall)
                || self.waits_for_suspected_outages(
                    sink,
                    &outages,
                    waited,
                    now,
                    wall,
                    is_any_target_failing,
                )
        });

        let holds_recoveries = self.decide_recoveries_wait(delivery, &outage_recoveries, now);

        Waiting {
            holds_outages,
            holds_recoveries,
            blocked,
        }
    }

    /// Whether the alerts about `outages` wait because further outages are suspected. A mere
    /// suspicion is no reason to delay an alert that is overdue.
    fn waits_for_suspected_outages(
        &mut self,
        sink: &Sink,
        outages: &[&Alert],
        waited: Duration,
        now: Time,
        wall: Wall,
        is_any_target_failing: &dyn Fn() -> bool,
    ) -> bool {
        if self.is_any_overdue(sink, outages, wall) {
            return false;
        }

        self.may_be_mass_outage(outages, waited, wall)
            || self.has_just_seen_failing_checks(now, is_any_target_failing)
    }

    /// Returns whether `recoveries` should wait, so that further recoveries can share their
    /// message. Starts or clears the timer that limits the wait.
    fn decide_recoveries_wait(
        &self,
        delivery: &mut Delivery,
        recoveries: &[&Alert],
        now: Time,
    ) -> bool {
        let since = &mut delivery.recoveries_waiting_since;
        let Some(waited) = time_waited_if_below_max(since, recoveries, now) else {
            return false;
        };

        recoveries
            .iter()
            .any(|recovery| self.expects_more_recoveries(delivery, recovery, waited))
    }

    /// Whether one of the alerts about `outages` has been due for [`OVERDUE`], which ends the wait
    /// for further outages.
    ///
    /// Only a cluster needs this. Each node that takes over the sending restarts the batching
    /// timer, which could delay an alert again and again.
    fn is_any_overdue(&self, sink: &Sink, outages: &[&Alert], wall: Wall) -> bool {
        let is_clustered = self.members.is_some();
        is_clustered
            && outages
                .iter()
                .filter_map(|alert| self.outage_alert_due_at(sink, alert))
                .any(|due_at| after(due_at, OVERDUE) <= wall)
    }

    /// When the alert about a failing target became due. Returns `None` for a gap or a lost node,
    /// whose alert becomes due only some time after the start in its record.
    fn outage_alert_due_at(&self, sink: &Sink, alert: &Alert) -> Option<Wall> {
        let subject = self.subjects.get(&alert.id)?;
        if subject.is_unchecked || subject.is_node {
            return None;
        }
        let sink_delay = sink.after;
        let delay_ends_at = after(alert.record.began, sink_delay);
        // If the outage began as a gap, the target may have gone down only after the delay ended.
        let went_down_at = subject.since;
        Some(delay_ends_at.max(went_down_at))
    }

    /// Whether other members of a recovery's group are still down, and may not have had the time
    /// that a target needs to be marked as up (`rises_in`).
    fn expects_more_recoveries(
        &self,
        delivery: &Delivery,
        recovery: &Alert,
        waited: Duration,
    ) -> bool {
        delivery.is_open(recovery.record.group)
            && self
                .subjects
                .get(&recovery.id)
                .is_some_and(|subject| waited < subject.rises_in)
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

    /// Whether `outages` suggests that more targets are about to go down: at least two have just
    /// gone down, and not all targets have been checked since.
    ///
    /// This node cannot see the failing checks of other nodes. It therefore waits for `falls_in`,
    /// which is about one check interval, in which they would notice a failure with the same cause.
    fn may_be_mass_outage(&self, outages: &[&Alert], waited: Duration, wall: Wall) -> bool {
        let mut recently_down = outages.iter().filter_map(|alert| {
            let subject = self.subjects.get(&alert.id)?;
            // The record of an outage that follows a gap has the gap's start, so use the start of
            // the target's latest outage if that is later.
            let went_down = subject.outages.starts().next();
            let began = went_down.map_or(alert.record.began, |at| at.max(alert.record.began));
            let is_recent = after(began, BATCH_WAIT_MAX) > wall;
            is_recent.then_some(subject)
        });
        let has_several = recently_down.clone().nth(1).is_some();
        has_several && recently_down.any(|subject| waited < subject.falls_in)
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

/// The due alerts with this `act` that no node is known to have tried to send.
fn unattempted_alerts<'a>(delivery: &Delivery, due: &'a Due, act: Act) -> Vec<&'a Alert> {
    due.alerts
        .iter()
        .filter(|alert| alert.act == act && delivery.is_unattempted(alert))
        .collect()
}

fn only_outages(mut alerts: Vec<&Alert>) -> Vec<&Alert> {
    alerts.retain(|alert| alert.record.kind == Kind::Outage);
    alerts
}

/// The incidents that are in both lists; see [`Waiting::blocked`].
fn blocked_incidents(problems: &[&Alert], recoveries: &[&Alert]) -> BTreeSet<(Arc<str>, Kind)> {
    let recovering: BTreeSet<_> = recoveries.iter().map(|alert| alert.incident()).collect();
    problems
        .iter()
        .map(|alert| alert.incident())
        .filter(|incident| recovering.contains(incident))
        .collect()
}

/// Returns how long `alerts` have waited; `None` if there are none or the wait has reached
/// [`BATCH_WAIT_MAX`]. Sets `since` when the first alert appears, and clears it when no alert is left.
fn time_waited_if_below_max(
    since: &mut Option<Time>,
    alerts: &[&Alert],
    now: Time,
) -> Option<Duration> {
    if alerts.is_empty() {
        *since = None;
        return None;
    }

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

/// Queues the messages, most urgent first. Splits any with more than [`ITEMS_MAX`] alerts.
fn fill_queue(delivery: &mut Delivery, batches: BTreeMap<BatchKey, Vec<Alert>>) {
    for (key, alerts) in batches {
        delivery
            .queue
            .extend(alerts.chunks(ITEMS_MAX).map(|alerts| Batch {
                alerts: alerts.to_vec(),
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
