//! Updates the delivery records and the failure state from a sink's response.

use std::sync::Arc;

use base::{Time, Wall};

use super::delivery::{Alert, Attempt, Batch, Delivery, add_member};
use super::record::DeliveryRecord;
use super::retry::Diagnosis;
use super::sender::{FAILING, Failure, REJECTED, THROTTLED};
use super::{Act, Alerts, Answer, Key, Output, Sink};
use crate::defect::Defect;

/// A message that did not reach all of its recipients.
struct Failed<'a> {
    batch: &'a Batch,
    answer: &'a Answer,
    /// The error message in `answer`.
    why: &'a Arc<str>,
}

impl Alerts {
    /// Applies the result of the message `id`, which may be in flight or have timed out.
    pub(super) fn answered(&mut self, now: Time, wall: Wall, id: u64, answer: &Answer) {
        self.dispatch_at(now);

        let is_answered = |attempt: &Attempt| attempt.id == id;
        self.for_each_sink(|this, sink, delivery| {
            if let Some(index) = delivery.attempts.iter().position(is_answered) {
                let batch = delivery.attempts.remove(index).batch;
                // The agent cancels requests at shutdown, so the sink is not at fault.
                let is_cancelled = this.is_stopping && matches!(answer, Answer::Refused(_));
                if is_cancelled {
                    this.update_records(sink, delivery, wall, &batch, answer);
                } else {
                    this.conclude(sink, delivery, now, wall, &batch, answer);
                }
            } else if let Some(index) = delivery.timed_out.iter().position(is_answered)
                && let Some(attempt) = delivery.timed_out.remove(index)
                && !Defect::LateResponsesIgnored.is_in(this.defect)
            {
                // This attempt was counted as failed when it timed out, so do not count a failure again.
                if *answer == Answer::Delivered {
                    this.conclude(sink, delivery, now, wall, &attempt.batch, answer);
                } else {
                    this.update_records(sink, delivery, wall, &attempt.batch, answer);
                }
            }
        });
    }

    /// Cancels the messages that were not handed to the agent yet, and reverts their delivery records.
    pub(super) fn withdraw(&mut self, wall: Wall) {
        let cancelled = Answer::Refused("withdrawn".into());
        self.for_each_sink(|this, sink, delivery| {
            let unsent = delivery
                .attempts
                .extract_if(.., |attempt| attempt.unsent.is_some());
            for attempt in unsent.collect::<Vec<_>>() {
                this.update_records(sink, delivery, wall, &attempt.batch, &cancelled);
            }
        });
    }

    /// Updates the delivery records, the retries and the stored failures with the result of a message.
    pub(super) fn conclude(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        now: Time,
        wall: Wall,
        batch: &Batch,
        answer: &Answer,
    ) {
        // A service that imitates PagerDuty may not know acknowledgements, but it still receives alerts.
        let is_optional = batch.alerts[0].act == Act::Acknowledges;
        let answer = match answer {
            Answer::Rejected(_) if is_optional => &Answer::Delivered,
            other => other,
        };

        self.update_records(sink, delivery, wall, batch, answer);
        if delivery.retries.failures_in_a_row > 0 || *answer != Answer::Delivered {
            // Both a failure and the first success after a failure change which alerts are retried together.
            // Drop the queued retries, so that they are batched again.
            delivery.queue.retain(|batch| batch.failures.is_none());
        }
        self.end_throttling(sink, delivery, now, batch, answer);

        match answer {
            Answer::Delivered => self.conclude_delivered(sink, delivery, now, wall, batch),
            Answer::Doubtful(_, why) => {
                self.conclude_doubtful(sink, delivery, now, wall, batch, why)
            }
            Answer::Partial(_, why)
            | Answer::Rejected(why)
            | Answer::Refused(why)
            | Answer::Lost(why)
            | Answer::Later(_, why) => {
                let failed = Failed { batch, answer, why };
                self.conclude_failed(sink, delivery, now, wall, failed);
            }
        }
    }

    /// Clears the [`THROTTLED`] mark once the sink's pause is over and no other alert waits for a retry. The
    /// mark keeps nodes from reporting to external monitors that alerting works.
    fn end_throttling(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        now: Time,
        batch: &Batch,
        answer: &Answer,
    ) {
        delivery.requested_pause.take_if(|(until, _)| *until <= now);

        let is_paused = delivery.requested_pause.is_some() || matches!(answer, Answer::Later(..));
        let has_other_retries = delivery.retries.count() > batch.alerts.len();
        if !is_paused && !has_other_retries {
            self.set_failure(sink, delivery, now, THROTTLED.into(), None);
        }
    }

    fn conclude_delivered(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        now: Time,
        wall: Wall,
        batch: &Batch,
    ) {
        delivery.delivered_at = Some(wall);
        delivery.retries.record_success(&batch.alerts);

        // Clear the `FAILING` mark only once no pending retry is likely to succeed. The mark keeps nodes from
        // reporting to external monitors that alerting works.
        if !delivery.retries.expects_success() {
            self.set_failure(sink, delivery, now, FAILING.into(), None);
        }
        self.set_failure(sink, delivery, now, Arc::clone(&self.me), None);
    }

    /// Schedules the retries of a failed message, and stores the failure for the peers.
    fn conclude_failed(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        now: Time,
        wall: Wall,
        failed: Failed<'_>,
    ) {
        let Failed {
            batch,
            mut answer,
            why,
        } = failed;
        let first = &batch.alerts[0];
        let reached_before = &first.record.reached;

        // A message that has reached a further recipient proves that the sink works.
        if let Answer::Partial(reached, _) = answer
            && reached
                .iter()
                .any(|recipient| !reached_before.contains(recipient))
        {
            delivery.retries.record_success(&[]);
        }

        // If `reached_before` is not empty, this was a resend to the recipients that an earlier attempt missed.
        // Treat any error as a partial delivery, so that the whole sink is not marked as failing or paused.
        let partial = Answer::Partial(Vec::new(), Arc::clone(why));
        if !reached_before.is_empty() {
            answer = &partial;
        }

        let diagnosis = delivery
            .retries
            .record_failure(batch, answer, self.defect, now);
        let failure = Failure {
            at: delivery.failures.timestamp(wall),
            since: delivery.failing_since().unwrap_or(wall),
            why: Arc::clone(why).into(),
            times: delivery.retries.failures_in_a_row,
            is_partial: !delivery.retries.is_sink_to_blame(),
        };

        if let Answer::Later(wait, _) = answer {
            // The sink asks for a pause. It would throttle other nodes too, so this node remains the sender.
            delivery.retries.not_before = now;
            delivery.requested_pause = Some((now + *wait, failure.clone()));
            // Store the pause, so that peers also stop reporting to external monitors that alerting works.
            self.set_failure(sink, delivery, now, THROTTLED.into(), Some(failure));
            return;
        }

        if diagnosis == Diagnosis::Message {
            // The id of a node begins with a control character.
            let name = first.id.trim_start_matches(char::is_control);
            let rejected = Failure {
                at: wall,
                why: format!("{name}: {why}").into(),
                ..failure
            };
            self.set_failure(sink, delivery, now, REJECTED.into(), Some(rejected));
        }

        // Store this node's failure, so that another node takes over. Do so even if the sink rejected the
        // message: the other node may have different secrets or routes.
        if diagnosis != Diagnosis::Splitting {
            self.set_failure(sink, delivery, now, Arc::clone(&self.me), Some(failure));
        }
        self.mark_failing_if_all_failed(sink, delivery, now);
    }

    /// Stores the [`FAILING`] mark once every node has failed to reach the sink.
    fn mark_failing_if_all_failed(&mut self, sink: &Sink, delivery: &mut Delivery, now: Time) {
        if delivery.failures.get(FAILING).is_none()
            && let Some(failure) = delivery.failures.shared_by_all(&delivery.senders).cloned()
        {
            self.set_failure(sink, delivery, now, FAILING.into(), Some(failure));
        }
    }

    /// Updates the delivery records after a response.
    fn update_records(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        wall: Wall,
        batch: &Batch,
        answer: &Answer,
    ) {
        for alert in &batch.alerts {
            delivery.invalidate(&alert.id);
            self.update_record(sink, delivery, wall, alert, answer);
        }

        // Some sinks, such as PagerDuty, track incidents by group (`is_keyed`). Each message to such a sink
        // is about one group. After a recovery, record whether that group is still open.
        if sink.is_keyed
            && *answer == Answer::Delivered
            && let Some(alert) = batch.alerts.last()
            && alert.act == Act::Ends
        {
            let group = alert.record.group;
            if !batch.closes_group || delivery.awaits_recovery(group) {
                delivery.left_open.insert(group, alert.clone());
                let key = Key::OpenGroup(Arc::clone(&sink.name), group);
                self.write(key, Some(alert.encode_recovery()));
            } else {
                self.close_group(sink, delivery, group);
            }
        }
    }

    /// Updates the delivery record of one alert, and stores it if it has changed.
    fn update_record(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        wall: Wall,
        alert: &Alert,
        answer: &Answer,
    ) {
        let stored = delivery.record_of(alert);
        let mut updated = match answer {
            Answer::Delivered => delivered(alert, stored, &[], wall),
            Answer::Partial(reached, _) | Answer::Doubtful(reached, _) if !reached.is_empty() => {
                delivered(alert, stored, reached, wall)
            }
            Answer::Lost(_) | Answer::Partial(..) | Answer::Doubtful(..) => {
                possibly_delivered(alert, stored)
            }
            // The message did not arrive. If the record was created for this attempt, delete it, so that the
            // sink gets no recovery for an alert that it never saw.
            Answer::Rejected(_) | Answer::Refused(_) | Answer::Later(..) => {
                let is_unsent = alert.is_first && stored == Some(&alert.record);
                if !is_unsent || Defect::UnsentAlertsRecover.is_in(self.defect) {
                    return;
                }
                None
            }
        };
        if matches!(answer, Answer::Doubtful(..))
            && let Some(record) = &mut updated
        {
            record.doubt = Some(alert.next_doubt(wall));
        }

        let mut has_changed = updated.as_ref() != stored;
        let is_delivered = *answer == Answer::Delivered;
        if is_delivered && alert.act == Act::Begins {
            open_group(delivery, alert);
        }
        match updated {
            Some(record) => delivery.put_record(&alert.id, record),
            None => delivery.remove_record(&alert.id, &alert.record),
        }

        if is_delivered && alert.act == Act::Ends {
            has_changed |= self.mark_others_for_resend(delivery, alert);
        } else if is_delivered && sink.repeat.is_some() {
            delivery.repeated.insert(alert.incident());
        }
        if has_changed {
            self.write_records(sink, delivery, &alert.id);
        }
    }

    pub(super) fn close_group(&mut self, sink: &Sink, delivery: &mut Delivery, group: u64) {
        if delivery.left_open.remove(&group).is_some() {
            self.write(Key::OpenGroup(Arc::clone(&sink.name), group), None);
        }
    }

    /// After the recovery `ended` was delivered, marks other incidents of the same target or node and the
    /// same kind for resending. The sink may have closed those too. Returns whether any incident was marked.
    fn mark_others_for_resend(&self, delivery: &mut Delivery, ended: &Alert) -> bool {
        let mut found = false;
        for record in delivery.records.get_mut(&ended.id).into_iter().flatten() {
            if record.kind == ended.record.kind && !Defect::LateResponsesIgnored.is_in(self.defect)
            {
                found |= std::mem::take(&mut record.is_delivered);
            }
        }
        found
    }

    /// Marks all delivery records as restored from a backup, so that open incidents are sent again. A sink
    /// may have received a recovery for such an incident after the backup was made.
    pub(super) fn mark_restored(&mut self) {
        let mut writes = Vec::new();
        for (sink, delivery) in &mut self.deliveries {
            for (id, records) in &mut delivery.records {
                records
                    .iter_mut()
                    .for_each(|record| record.is_restored = true);
                let key = Key::Delivery(Arc::clone(sink), Arc::clone(id));
                writes.push((key, DeliveryRecord::encode_all(records)));
            }
        }
        for (key, value) in writes {
            self.write(key, Some(value));
        }
    }

    /// Stores or deletes the record that `node` has failed to reach the sink.
    pub(super) fn set_failure(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        now: Time,
        node: Arc<str>,
        failure: Option<Failure>,
    ) {
        if failure.is_none() && Defect::FailureNeverClears.is_in(self.defect) {
            return;
        }
        let value = failure.as_ref().map(Failure::encode);
        if delivery.failures.set(&node, failure, now) {
            self.write(Key::Failure(Arc::clone(&sink.name), node), value);
        }
    }

    pub(super) fn write(&mut self, key: Key, value: Option<Vec<u8>>) -> u64 {
        self.last_number += 1;
        let write = Output::Write(self.last_number, key, value);
        self.outputs.push_back(write);
        self.last_number
    }

    /// Writes a subject's delivery records for this sink to the store.
    pub(super) fn write_records(&mut self, sink: &Sink, delivery: &Delivery, id: &Arc<str>) -> u64 {
        let record = delivery
            .records
            .get(id)
            .map(|all| DeliveryRecord::encode_all(all));
        let key = Key::Delivery(Arc::clone(&sink.name), Arc::clone(id));
        self.write(key, record)
    }
}

/// The delivery record after `alert` was delivered; `None` if the record is to be deleted. After a partial
/// delivery, `only` lists the recipients that were reached. It is empty if all were.
fn delivered(
    alert: &Alert,
    stored: Option<&DeliveryRecord>,
    only: &[u64],
    wall: Wall,
) -> Option<DeliveryRecord> {
    let has_reached_all = only.is_empty();
    let mut record = alert.record.clone();
    record.doubt = None;
    if has_reached_all {
        record.reached.clear();
    } else {
        record.reached.extend(only);
        record.reached.sort_unstable();
        record.reached.dedup();
    }

    match alert.act {
        Act::Ends if has_reached_all => None,
        Act::Ends => Some(DeliveryRecord {
            is_delivered: false,
            is_ending: true,
            ..record
        }),
        Act::Acknowledges => stored.map(|stored| DeliveryRecord {
            is_acknowledged: true,
            ..stored.clone()
        }),
        // Leave the record unchanged, so that periodic repeats cause no store writes.
        Act::Repeats if stored.is_some() => stored.cloned(),
        // Return a record even if none is stored (`stored` is `None`). In that case, this alert reached the
        // sink after another node's recovery, and the new record causes the recovery to be sent again.
        Act::Begins | Act::Repeats => {
            // Resending to the recipients that a message missed does not postpone the next reminder.
            let is_resend = !alert.record.reached.is_empty();
            Some(DeliveryRecord {
                is_delivered: true,
                at: if is_resend { record.at } else { wall },
                times: record.times.saturating_add(1),
                ..record
            })
        }
    }
}

/// The record after a request that may or may not have reached the sink.
fn possibly_delivered(alert: &Alert, stored: Option<&DeliveryRecord>) -> Option<DeliveryRecord> {
    match alert.act {
        // The recovery may have arrived. Mark the alert as undelivered, to resend it if the incident resumes.
        Act::Ends => stored.map(|record| DeliveryRecord {
            is_delivered: false,
            ..record.clone()
        }),
        Act::Acknowledges => stored.cloned(),
        Act::Begins | Act::Repeats => Some(stored.unwrap_or(&alert.record).clone()),
    }
}

/// Marks the group of a delivered alert as open, so that the queued recovery of another incident does not close
/// the group too early. Call this before the alert's delivery record is updated.
fn open_group(delivery: &mut Delivery, alert: &Alert) {
    let open_kind = delivery.open_kinds.entry(alert.record.group).or_default();
    open_kind.get_or_insert(alert.record.kind);

    let was_member = delivery
        .record_of(alert)
        .is_some_and(|record| record.times > 0);
    if !was_member {
        add_member(&mut delivery.members, &alert.id, &alert.record);
    }
}
