//! Sorts the due alerts of one sink into a queue of messages, so that one cause gives few messages.
//!
//! New alerts never share a message with alerts whose delivery has failed before. `waiting.rs`
//! decides which alerts wait for others. Start reading at [`Alerts::add_to_batches`].
//!
//! - An *alert* is one notification about one incident. Its `Act` says whether it reports a problem
//!   (`Begins`, which includes reminders), a recovery (`Ends`), a periodic repeat or an
//!   acknowledgement.
//! - A *batch* is the alerts of one message.
//! - A *group* is the incidents that were first sent in one message, and those that joined them
//!   later. They share one id, by which a *keyed* sink, such as PagerDuty, tracks them as one. A
//!   group is *open* while one of its delivered incidents has not ended.
//! - An *evaluation* is one search for the due alerts. An alert that is left out here is not lost,
//!   because the next evaluation finds it again.
//! - An *uncertain* delivery may have reached only some of a sink's recipients, and it is not known
//!   which.

use std::collections::BTreeMap;

use base::{Time, Wall};

use super::delivery::{Alert, Batch, Delivery, Priority};
use super::retry::Retry;
use super::sorting::SortingTurn;
use super::waiting::Waiting;
use super::{Act, Alerts, Kind, Sink};
use crate::defect::Defect;

/// The most alerts in one message.
const ITEMS_MAX: usize = 10_000;

/// The messages that are being filled with the due alerts.
#[derive(Debug)]
pub(super) struct Batches {
    /// When the filling began, on both clocks. All slices use this time, or a retry that becomes
    /// due between two slices would be split into two messages.
    began: Time,
    began_wall: Wall,
    waiting: Waiting,
    /// The alerts of each key, in messages of at most [`ITEMS_MAX`].
    by_key: BTreeMap<BatchKey, Vec<Vec<Alert>>>,
}

impl Batches {
    pub(super) const fn new(waiting: Waiting, now: Time, wall: Wall) -> Self {
        Self {
            began: now,
            began_wall: wall,
            waiting,
            by_key: BTreeMap::new(),
        }
    }

    fn add(&mut self, key: BatchKey, alert: Alert) {
        let messages = self.by_key.entry(key).or_default();
        match messages.last_mut() {
            Some(alerts) if alerts.len() < ITEMS_MAX => alerts.push(alert),
            _ => messages.push(vec![alert]),
        }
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
                && retry.not_before > batches.began
            {
                self.evaluate_at(retry.not_before);
                continue;
            }
            if let Some(at) = alert
                .uncertain_delivery()
                .and_then(|uncertain_delivery| uncertain_delivery.wait_until(batches.began_wall))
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
}

/// Queues the messages, most urgent first.
pub(super) fn fill_queue(delivery: &mut Delivery, batches: Batches) {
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
