//! Updates the delivery records and the failure state from a sink's response.

use std::sync::Arc;

use base::{Time, Wall};

use super::delivery::{Alert, Batch, Delivery, add_member};
use super::record::DeliveryRecord;
use super::retry::Diagnosis;
use super::sender::{FAILING, Failure, REJECTED, THROTTLED};
use super::{Act, Alerts, Answer, Key, Output, Sink};
use crate::defect::Defect;

impl Alerts {
    pub(super) fn answered(&mut self, now: Time, wall: Wall, id: u64, answer: &Answer) {
        self.dispatch_at(now);
        self.each_sink(|this, sink, delivery| {
            if let Some(at) = delivery.attempts.iter().position(|a| a.id == id) {
                let attempt = delivery.attempts.remove(at);
                match answer {
                    // The agent cancels requests at shutdown, so the sink is not at fault.
                    Answer::Refused(_) if this.is_stopping => {
                        this.record(sink, delivery, wall, &attempt.batch, answer);
                    }
                    _ => this.conclude(sink, delivery, now, wall, &attempt.batch, answer),
                }
            } else if let Some(at) = delivery.late.iter().position(|a| a.id == id)
                && let Some(attempt) = delivery.late.remove(at)
                && !Defect::LateResponsesIgnored.is_in(this.defect)
            {
                // This attempt was counted as failed when it timed out, so do not count a failure again.
                match answer {
                    Answer::Delivered => {
                        this.conclude(sink, delivery, now, wall, &attempt.batch, answer)
                    }
                    _ => this.record(sink, delivery, wall, &attempt.batch, answer),
                }
            }
        });
    }

    /// Cancels the messages that were not handed to the agent yet, and reverts their delivery records.
    pub(super) fn withdraw(&mut self, wall: Wall) {
        let cancelled = Answer::Refused("withdrawn".into());
        self.each_sink(|this, sink, delivery| {
            let unsent = delivery.attempts.extract_if(.., |it| it.unsent.is_some());
            for attempt in unsent.collect::<Vec<_>>() {
                this.record(sink, delivery, wall, &attempt.batch, &cancelled);
            }
        });
    }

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

        self.record(sink, delivery, wall, batch, answer);
        if delivery.retries.streak > 0 || *answer != Answer::Delivered {
            // Both a failure and the first success after a failure change which alerts are retried together.
            // Drop the queued retries, so that they are batched again.
            delivery.queue.retain(|batch| batch.failures.is_none());
        }
        delivery.postponed.take_if(|(until, _)| *until <= now);
        // Clear the `THROTTLED` mark only once the sink's pause is over and no other alert waits for a retry.
        // The mark keeps nodes from reporting to external monitors that alerting works.
        let is_last = delivery.retries.count() <= batch.alerts.len();
        if is_last && delivery.postponed.is_none() && !matches!(answer, Answer::Later(..)) {
            self.set_failure(sink, delivery, now, THROTTLED.into(), None);
        }
        let me = Arc::clone(&self.me);
        let why = match answer {
            Answer::Delivered => {
                delivery.delivered_at = Some(wall);
                delivery.retries.succeeded(&batch.alerts);
                // Clear the `FAILING` mark only once no pending retry is likely to succeed. The mark keeps
                // nodes from reporting to external monitors that alerting works.
                if !delivery.retries.expects_success() {
                    self.set_failure(sink, delivery, now, FAILING.into(), None);
                }
                return self.set_failure(sink, delivery, now, me, None);
            }
            Answer::Doubtful(_, why) => {
                return self.conclude_doubtful(sink, delivery, now, wall, batch, why);
            }
            Answer::Partial(reached, why) => {
                if reached
                    .iter()
                    .any(|one| !batch.alerts[0].record.reached.contains(one))
                {
                    delivery.retries.succeeded(&[]);
                }
                why
            }
            Answer::Rejected(why)
            | Answer::Refused(why)
            | Answer::Lost(why)
            | Answer::Later(_, why) => why,
        };
        // If `reached` is not empty, this was a resend to the recipients that an earlier attempt missed.
        // Treat any error as a partial delivery, so that the whole sink is not marked as failing or paused.
        let leftover = Answer::Partial(Vec::new(), Arc::clone(why));
        let answer = if batch.alerts[0].record.reached.is_empty() {
            answer
        } else {
            &leftover
        };
        let may_split = !Defect::FailedBatchesStayWhole.is_in(self.defect);
        let diagnosis = delivery.retries.failed(batch, answer, may_split, now);
        let failure = Failure {
            at: delivery.failures.timestamp(wall),
            since: delivery.failing_since().unwrap_or(wall),
            why: Arc::clone(why).into(),
            times: delivery.retries.streak,
            is_partial: !delivery.retries.blame_sink(),
        };
        if let Answer::Later(wait, _) = answer {
            // The sink asks for a pause. It would throttle other nodes too, so this node remains the sender.
            delivery.retries.not_before = now;
            delivery.postponed = Some((now + *wait, failure.clone()));
            // Store the pause, so that peers also stop reporting to external monitors that alerting works.
            return self.set_failure(sink, delivery, now, THROTTLED.into(), Some(failure));
        }
        if diagnosis == Diagnosis::Message {
            let name = batch.alerts[0].id.trim_start_matches(char::is_control);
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
            self.set_failure(sink, delivery, now, me, Some(failure));
        }
        let failures = &delivery.failures;
        if let (Some(failure), None) = (failures.of_all(&delivery.order), failures.get(FAILING)) {
            self.set_failure(sink, delivery, now, FAILING.into(), Some(failure.clone()));
        }
    }

    /// Updates the delivery records after a response.
    fn record(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        wall: Wall,
        batch: &Batch,
        answer: &Answer,
    ) {
        for alert in &batch.alerts {
            delivery.invalidate(&alert.id);
            let known = delivery.record(alert);
            let mut updated = match answer {
                Answer::Delivered => delivered(alert, known, &[], wall),
                Answer::Partial(reached, _) | Answer::Doubtful(reached, _)
                    if !reached.is_empty() =>
                {
                    delivered(alert, known, reached, wall)
                }
                Answer::Lost(_) | Answer::Partial(..) | Answer::Doubtful(..) => {
                    possibly_delivered(alert, known)
                }
                // The message did not arrive. If the record was created for this attempt, delete it, so that
                // the sink gets no recovery for an alert that it never saw.
                Answer::Rejected(_) | Answer::Refused(_) | Answer::Later(..) => {
                    let is_unsent = alert.is_first && known == Some(&alert.record);
                    if !is_unsent || Defect::UnsentAlertsRecover.is_in(self.defect) {
                        continue;
                    }
                    None
                }
            };
            if let (Some(record), Answer::Doubtful(..)) = (&mut updated, answer) {
                record.doubt = Some(alert.next_doubt(wall));
            }
            let mut has_changed = updated.as_ref() != known;
            let was_member = known.is_some_and(|record| record.times > 0);
            if alert.act == Act::Begins && *answer == Answer::Delivered {
                // The alert has arrived, so mark its group (the incidents first sent together) as open. The
                // queued recovery of another incident must not close the group too early.
                delivery
                    .groups
                    .entry(alert.record.group)
                    .or_default()
                    .get_or_insert(alert.record.kind);
                if !was_member {
                    add_member(&mut delivery.members, &alert.id, &alert.record);
                }
            }
            match updated {
                Some(record) => delivery.put(&alert.id, record),
                None => delivery.take(&alert.id, &alert.record),
            }
            if *answer == Answer::Delivered && alert.act == Act::Ends {
                has_changed |= self.resend_newer(delivery, alert);
            } else if *answer == Answer::Delivered && sink.repeat.is_some() {
                delivery
                    .repeated
                    .insert((Arc::clone(&alert.id), alert.record.kind));
            }
            if has_changed {
                self.write_records(sink, delivery, &alert.id);
            }
        }
        // Some sinks, such as PagerDuty, track incidents by group (`is_keyed`). Each message to such a sink
        // is about one group. After a recovery, record whether that group is still open.
        if let Some(alert) = batch.alerts.last().filter(|it| it.act == Act::Ends)
            && *answer == Answer::Delivered
            && sink.is_keyed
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

    pub(super) fn close_group(&mut self, sink: &Sink, delivery: &mut Delivery, group: u64) {
        if delivery.left_open.remove(&group).is_some() {
            self.write(Key::OpenGroup(Arc::clone(&sink.name), group), None);
        }
    }

    /// After the recovery `ended` was delivered, marks other incidents of the same target or node and the
    /// same kind for resending. The sink may have closed those too. Returns whether any incident was marked.
    fn resend_newer(&self, delivery: &mut Delivery, ended: &Alert) -> bool {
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
                records.iter_mut().for_each(|it| it.is_restored = true);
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
        self.last += 1;
        let write = Output::Write(self.last, key, value);
        self.outputs.push_back(write);
        self.last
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
    known: Option<&DeliveryRecord>,
    only: &[u64],
    wall: Wall,
) -> Option<DeliveryRecord> {
    let mut record = alert.record.clone();
    record.doubt = None;
    record.reached.extend(only);
    record.reached.sort_unstable();
    record.reached.dedup();
    if only.is_empty() {
        record.reached.clear();
    }
    match alert.act {
        Act::Ends if only.is_empty() => None,
        Act::Ends => Some(DeliveryRecord {
            is_delivered: false,
            is_ending: true,
            ..record
        }),
        Act::Acknowledges => known.map(|known| DeliveryRecord {
            is_acknowledged: true,
            ..known.clone()
        }),
        // Leave the record unchanged, so that periodic repeats cause no store writes.
        Act::Repeats if known.is_some() => known.cloned(),
        // Return a record even if none is stored (`known` is `None`). In that case, this alert reached the
        // sink after another node's recovery, and the new record causes the recovery to be sent again.
        Act::Begins | Act::Repeats => Some(DeliveryRecord {
            is_delivered: true,
            // Resending to the recipients that a message missed does not postpone the next reminder.
            at: if alert.record.reached.is_empty() {
                wall
            } else {
                record.at
            },
            times: record.times.saturating_add(1),
            ..record
        }),
    }
}

/// The record after a request that may or may not have reached the sink.
fn possibly_delivered(alert: &Alert, known: Option<&DeliveryRecord>) -> Option<DeliveryRecord> {
    match alert.act {
        // The recovery may have arrived. Mark the alert as undelivered, to resend it if the incident resumes.
        Act::Ends => known.map(|record| DeliveryRecord {
            is_delivered: false,
            ..record.clone()
        }),
        Act::Acknowledges => known.cloned(),
        Act::Begins | Act::Repeats => Some(known.unwrap_or(&alert.record).clone()),
    }
}
