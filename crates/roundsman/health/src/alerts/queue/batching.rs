//! Sorts alerts into messages. New alerts never share one with alerts whose delivery has failed before.

use std::collections::BTreeMap;

use base::{Time, Wall};
use model::alerting::{Act, Kind};

use super::Upstream;
use super::waiting::Waiting;
use crate::alerts::alert::{Alert, Batch, Priority};
use crate::alerts::context::Context;
use crate::defect::Defect;

/// The most alerts in one message.
const ITEMS_MAX: usize = 10_000;

/// The messages that are being filled with the due alerts.
#[derive(Debug)]
pub(in crate::alerts) struct Batches {
    /// When the filling began, on both clocks. All slices use this time, or a retry that becomes
    /// due between two slices would be split into two messages.
    began: Time,
    began_wall: Wall,
    waiting: Waiting,
    /// The alerts of each key, in messages of at most [`ITEMS_MAX`].
    by_key: BTreeMap<BatchKey, Vec<Vec<Alert>>>,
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
    /// Alerts with the same number are retried together.
    retry_batch: Option<u64>,
    act: Act,
    kind: Kind,
    /// The group, if the sink needs a separate message for each.
    group: Option<u64>,
    /// The recipients that have the alerts already.
    reached: Vec<u64>,
}

impl Batches {
    pub(in crate::alerts) const fn new(cx: &Context, waiting: Waiting) -> Self {
        Self {
            began: cx.now,
            began_wall: cx.wall,
            waiting,
            by_key: BTreeMap::new(),
        }
    }

    /// Leaves out the `alerts` that must wait, and schedules an evaluation for those that are retries.
    pub(in crate::alerts) fn add(
        &mut self,
        cx: &mut Context,
        upstream: Upstream<'_>,
        alerts: Vec<Alert>,
    ) {
        let needs_message_per_group =
            upstream.sink.is_keyed && !Defect::GroupsShareAMessage.is_in(cx.defect);
        for alert in alerts {
            let retry = upstream.retries.get(&alert);
            if let Some(retry) = retry.filter(|retry| retry.not_before > self.began) {
                cx.agenda.evaluate_at(retry.not_before);
                continue;
            }
            let uncertain = alert.uncertain_delivery();
            if let Some(at) = uncertain.and_then(|it| it.wait_until(self.began_wall)) {
                cx.evaluate_at_wall(at);
                continue;
            }
            let is_attempted = upstream.retries.is_attempted(&alert);
            let Some(priority) = self.waiting.priority_unless_held(&alert, is_attempted) else {
                continue;
            };

            let own_failures = retry.map(|retry| retry.failures);
            let key = BatchKey {
                priority,
                failures: own_failures.or(uncertain.map(|it| it.attempts.into())),
                is_attempted,
                retry_batch: retry.map(|retry| retry.batch_number),
                act: alert.act,
                kind: alert.record.kind,
                group: needs_message_per_group.then_some(alert.record.group),
                reached: alert.record.reached.clone(),
            };
            let messages = self.by_key.entry(key).or_default();
            match messages.last_mut() {
                Some(alerts) if alerts.len() < ITEMS_MAX => alerts.push(alert),
                _ => messages.push(vec![alert]),
            }
        }
    }

    /// The messages, most urgent first.
    pub(super) fn into_sorted(self) -> Vec<Batch> {
        let mut batches = Vec::new();
        for (key, messages) in self.by_key {
            batches.extend(messages.into_iter().map(|alerts| Batch {
                alerts,
                priority: key.priority,
                failures: key.failures,
                closes_group: false,
            }));
        }
        // The sort is stable, so ties keep the order of `BatchKey`.
        batches.sort_by_key(SendOrder::of);
        batches
    }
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
