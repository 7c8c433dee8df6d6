//! Applies the result of a message: updates the delivery records, the retries and the stored
//! failures.
//!
//! Start reading at [`Alerts::answered`]. The result is an [`Answer`]. Apart from `Delivered`, it
//! says that the message has reached only some recipients (`Partial`, or `Doubtful` if it is
//! unknown which), that it may have arrived (`Lost`), or that it has not: the sink is unreachable
//! (`Refused`), does not accept this message (`Rejected`) or asks for a pause (`Later`).
//!
//! - An *alert* is one notification about one incident. Its `Act` says whether it reports a problem
//!   (`Begins`, which includes reminders), a recovery (`Ends`), a periodic repeat or an
//!   acknowledgement.
//! - A *batch* is the alerts of one message, and an *attempt* is one try to send it. The *agent* is
//!   the part of the program that makes the request.
//! - A *delivery record* is the stored note that a sink has received, or may have received, an
//!   alert. It is written before the first request, and deleted once the recovery is delivered.
//! - A *group* is the incidents that were first sent in one message, and those that joined them
//!   later. They share one id, by which a *keyed* sink, such as PagerDuty, tracks them as one. A
//!   group is *open* while one of its delivered incidents has not ended.
//! - The *sender* is the one node that currently sends to a sink. A node that fails to reach the
//!   sink stores a *failure* under its own name, which makes the next node take over.
//! - A failure of the sink as a whole is stored under a reserved key, so it does not change the
//!   sender. [`SINK_FAILING_KEY`] says that the sink does not work, [`SINK_THROTTLED_KEY`] that it
//!   has asked for a pause, and [`SINK_REJECTED_KEY`] that it does not accept some message.
//! - The *back-off* is the pause of all retries to a sink after a failure.

use std::sync::Arc;

use base::{Duration, Time, Wall};

use super::delivery::{Alert, Attempt, Batch, Delivery, RequestedPause, add_member};
use super::record::DeliveryRecord;
use super::retry::Diagnosis;
use super::sender::{Failure, SINK_FAILING_KEY, SINK_REJECTED_KEY, SINK_THROTTLED_KEY};
use super::{Act, Alerts, Answer, Key, Sink};
use crate::defect::Defect;

/// A message that did not reach all of its recipients.
struct Failed<'a> {
    batch: &'a Batch,
    answer: &'a Answer,
    /// The error message in `answer`.
    why: &'a Arc<str>,
}

impl Failed<'_> {
    /// The recipients that earlier attempts have reached. They are the same for all of the alerts.
    fn reached_before(&self) -> &[u64] {
        &self.batch.alerts[0].record.reached
    }

    /// Whether the message was only for the recipients that an earlier attempt has missed.
    fn is_resend(&self) -> bool {
        !self.reached_before().is_empty()
    }

    /// The pause that the sink has asked for, if any.
    ///
    /// The request is ignored if the message went only to recipients that an earlier attempt has
    /// missed. One throttled mailbox must not hold up the alerts to all other recipients.
    fn pause_to_honour(&self) -> Option<Duration> {
        match self.answer {
            Answer::Later(pause, _) if !self.is_resend() => Some(*pause),
            _ => None,
        }
    }

    /// Whether a partial delivery has reached someone whom no earlier attempt has reached.
    fn has_reached_new_recipient(&self) -> bool {
        let is_new = |recipient| !self.reached_before().contains(recipient);
        matches!(self.answer, Answer::Partial(reached, _) if reached.iter().any(is_new))
    }
}

impl Alerts {
    /// Applies the result of the message `id`, which may be in flight or have timed out.
    pub(super) fn answered(&mut self, now: Time, wall: Wall, id: u64, answer: &Answer) {
        // The next queued message may have been waiting for this response.
        self.dispatch_at(now);

        let has_id = |attempt: &Attempt| attempt.id == id;
        self.for_each_sink(|this, sink, delivery| {
            if let Some(index) = delivery.attempts.iter().position(has_id) {
                let batch = delivery.attempts.remove(index).batch;
                this.answered_in_time(sink, delivery, now, wall, &batch, answer);
            } else if let Some(index) = delivery.timed_out.iter().position(has_id)
                && let Some(late) = delivery.timed_out.remove(index)
            {
                this.answered_late(sink, delivery, now, wall, &late.batch, answer);
            }
        });
    }

    /// Applies the result of a message that was still in flight.
    fn answered_in_time(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        now: Time,
        wall: Wall,
        batch: &Batch,
        answer: &Answer,
    ) {
        let is_cancelled_by_shutdown = self.is_stopping && matches!(answer, Answer::Refused(_));
        if is_cancelled_by_shutdown {
            // A request that this node has cancelled is not a failure of the sink.
            self.update_records(sink, delivery, wall, batch, answer);
        } else {
            self.apply_answer(sink, delivery, now, wall, batch, answer);
        }
    }

    /// Applies the result of a message whose timeout has already been counted as a failure. A
    /// success corrects that, and an error does not count a second time.
    fn answered_late(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        now: Time,
        wall: Wall,
        batch: &Batch,
        answer: &Answer,
    ) {
        if Defect::LateResponsesIgnored.is_in(self.defect) {
            return;
        }
        if *answer == Answer::Delivered {
            self.apply_answer(sink, delivery, now, wall, batch, answer);
        } else {
            self.update_records(sink, delivery, wall, batch, answer);
        }
    }

    /// Cancels the messages that were not handed to the agent yet, and reverts their delivery records.
    pub(super) fn withdraw_unsent(&mut self, wall: Wall) {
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

    /// Applies the result of a message to the delivery records, retries and stored failures.
    pub(super) fn apply_answer(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        now: Time,
        wall: Wall,
        batch: &Batch,
        answer: &Answer,
    ) {
        let answer = ignore_rejected_acknowledgement(batch, answer);
        self.rest.note_step(batch.alerts.len(), now);

        self.update_records(sink, delivery, wall, batch, answer);
        drop_outdated_retries(delivery, answer);
        self.end_throttling_if_over(sink, delivery, now, batch, answer);

        match answer {
            Answer::Delivered => self.apply_delivered(sink, delivery, now, wall, batch),
            Answer::Doubtful(_, why) => {
                self.apply_uncertain_delivery(sink, delivery, now, wall, batch, why)
            }
            Answer::Partial(_, why)
            | Answer::Rejected(why)
            | Answer::Refused(why)
            | Answer::Lost(why)
            | Answer::Later(_, why) => {
                let failed = Failed { batch, answer, why };
                self.apply_failed(sink, delivery, now, wall, failed);
            }
        }
    }

    /// Stops marking a sink as throttled once its pause is over and the delayed alerts are sent.
    /// While the [`SINK_THROTTLED_KEY`] is stored, no node tells external monitors that alerting
    /// works.
    fn end_throttling_if_over(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        now: Time,
        batch: &Batch,
        answer: &Answer,
    ) {
        delivery.requested_pause.take_if(|pause| pause.until <= now);
        let asks_for_new_pause = matches!(answer, Answer::Later(..));
        if delivery.requested_pause.is_some() || asks_for_new_pause {
            return;
        }

        // Keep that entry while more alerts wait for a retry than this batch holds. If the batch
        // was a first attempt, a few retries may thus remain when the entry is cleared.
        let has_other_retries = delivery.retries.count() > batch.alerts.len();
        if !has_other_retries {
            self.clear_failure(sink, delivery, now, SINK_THROTTLED_KEY.into());
        }
    }

    /// Handles a message that the sink has accepted: ends the back-off, and deletes the stored
    /// failures that the success disproves.
    fn apply_delivered(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        now: Time,
        wall: Wall,
        batch: &Batch,
    ) {
        delivery.delivered_at = Some(wall);
        delivery.retries.record_success(&batch.alerts);

        // The sink stays marked as failing while earlier alerts still wait for a retry that is
        // likely to succeed.
        let has_more_to_retry = delivery.retries.has_promising_retry();
        if !has_more_to_retry {
            self.clear_failure(sink, delivery, now, SINK_FAILING_KEY.into());
        }

        // This node reaches the sink, so it no longer gives way to other senders.
        self.clear_own_failure(sink, delivery, now);
    }

    /// Schedules the retries of a failed message, and stores the failure so that a peer can take
    /// over the sending. If the sink has asked for a pause, starts that pause instead.
    fn apply_failed(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        now: Time,
        wall: Wall,
        failed: Failed<'_>,
    ) {
        let diagnosis = self.schedule_retries(delivery, now, &failed);
        let failure = describe_failure(delivery, wall, failed.why);

        if let Some(pause) = failed.pause_to_honour() {
            self.start_requested_pause(sink, delivery, now, now + pause, failure);
            return;
        }

        if diagnosis == Diagnosis::Message {
            // Store the rejection, so that readers see which alert the sink does not accept.
            let rejection = describe_rejection(&failed, &failure, wall);
            self.set_failure(sink, delivery, now, SINK_REJECTED_KEY.into(), rejection);
        }

        // Let a peer take over, because its secrets or routes may work. Stay the sender while the
        // message is being split in halves, because a peer would send it whole again.
        let has_had_turn = delivery.failures.get(&self.me).is_some();
        let stays_sender = match diagnosis {
            Diagnosis::Splitting => true,
            Diagnosis::SinkOrMessage => has_had_turn && delivery.senders.len() > 1,
            Diagnosis::Message | Diagnosis::Sink => false,
        };
        if !stays_sender {
            self.set_own_failure(sink, delivery, now, failure);
        }
        self.mark_failing_if_all_failed(sink, delivery, now);
    }

    /// Replaces the back-off with the pause that the sink has asked for, for example with
    /// `Retry-After`.
    fn start_requested_pause(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        now: Time,
        until: Time,
        failure: Failure,
    ) {
        delivery.retries.cancel_back_off(now);
        delivery.requested_pause = Some(RequestedPause {
            until,
            failure: failure.clone(),
        });

        // Tell the peers that alerts are not getting through. A failure under this node's name
        // would make a peer take over, only to be throttled too, so store it under a reserved key.
        self.set_failure(sink, delivery, now, SINK_THROTTLED_KEY.into(), failure);
    }

    /// Schedules the retries of a failed message, and returns the likely cause of the failure.
    fn schedule_retries(
        &self,
        delivery: &mut Delivery,
        now: Time,
        failed: &Failed<'_>,
    ) -> Diagnosis {
        let retries = &mut delivery.retries;
        if failed.has_reached_new_recipient() {
            retries.note_sink_works();
        }

        if failed.is_resend() {
            // For example, an email has reached Ann, and now fails again for Bob alone. That is
            // still a partial delivery, which does not mark the whole sink as failing.
            let partial = Answer::Partial(Vec::new(), Arc::clone(failed.why));
            return retries.record_failure(failed.batch, &partial, self.defect, now);
        }
        retries.record_failure(failed.batch, failed.answer, self.defect, now)
    }

    /// Stores the [`SINK_FAILING_KEY`] once every node has failed to reach the sink.
    fn mark_failing_if_all_failed(&mut self, sink: &Sink, delivery: &mut Delivery, now: Time) {
        if delivery.failures.get(SINK_FAILING_KEY).is_none()
            && let Some(failure) = delivery.failures.shared_by_all(&delivery.senders).cloned()
        {
            self.set_failure(sink, delivery, now, SINK_FAILING_KEY.into(), failure);
        }
    }

    /// Records what the sink has received of `batch`, according to its `answer`. For a *keyed*
    /// sink, such as PagerDuty, also records whether the batch's group still has to be closed.
    fn update_records(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        wall: Wall,
        batch: &Batch,
        answer: &Answer,
    ) {
        for alert in &batch.alerts {
            // Queued alerts about the same subject are based on the old record, so they must wait.
            delivery.hold_back_queued_alerts(&alert.id);
            self.update_record(sink, delivery, wall, alert, answer);
        }

        if sink.is_keyed && *answer == Answer::Delivered {
            self.track_group_closure(sink, delivery, batch);
        }
    }

    /// Keeps a copy of a delivered recovery until its group is closed at the sink, so that the copy
    /// can be sent again to close the group.
    ///
    /// Normally a group's last recovery closes the group. During a partition, two nodes may each
    /// send one of the last two recoveries, and neither knows that its own is the last.
    fn track_group_closure(&mut self, sink: &Sink, delivery: &mut Delivery, batch: &Batch) {
        // All alerts of the batch are in one group, so one recovery stands for all.
        let Some(recovery) = batch.alerts.last().filter(|alert| alert.act == Act::Ends) else {
            return;
        };
        let group = recovery.record.group;

        // The group stays open if it has gained an alert while this message was in flight.
        let is_group_closed = batch.closes_group && !delivery.awaits_recovery(group);
        if is_group_closed {
            self.forget_closing_recovery(sink, delivery, group);
        } else {
            self.keep_closing_recovery(sink, delivery, recovery);
        }
    }

    /// Stores a delivered `recovery` that has not closed its group. It is sent again to close the
    /// group if no other recovery does; see [`Delivery::left_open`].
    fn keep_closing_recovery(&mut self, sink: &Sink, delivery: &mut Delivery, recovery: &Alert) {
        let group = recovery.record.group;
        delivery.left_open.insert(group, recovery.clone());

        let key = Key::OpenGroup(Arc::clone(&sink.name), group);
        self.write_in_order(delivery, key, Some(recovery.encode_recovery()));
    }

    /// Updates the delivery record of one alert, given the sink's `answer`, and stores it if it has
    /// changed.
    fn update_record(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        wall: Wall,
        alert: &Alert,
        answer: &Answer,
    ) {
        let stored = delivery.record_of(alert);
        if self.leaves_record_unchanged(alert, stored, answer) {
            return;
        }

        let updated = record_after_answer(alert, stored, answer, wall);
        let mut has_changed = updated.as_ref() != stored;
        let is_delivered = *answer == Answer::Delivered;

        // Mark the group first, because `mark_group_open` reads the old record.
        if is_delivered && alert.act == Act::Begins {
            mark_group_open(delivery, alert);
        }
        match updated {
            Some(record) => delivery.put_record(&alert.id, record),
            None => delivery.remove_record(&alert.id, &alert.record),
        }

        if is_delivered {
            let have_other_records_changed = self.after_delivery(sink, delivery, alert);
            has_changed |= have_other_records_changed;
        }
        if has_changed {
            self.write_records(sink, delivery, &alert.id);
        }
    }

    /// Whether the `stored` record of `alert` stays as it is, because sending has certainly failed.
    ///
    /// Returns false for a record that was created just for this attempt. Such a record must be
    /// deleted, or the sink would get a recovery for an alert that it never saw.
    fn leaves_record_unchanged(
        &self,
        alert: &Alert,
        stored: Option<&DeliveryRecord>,
        answer: &Answer,
    ) -> bool {
        let has_certainly_failed = matches!(
            answer,
            Answer::Rejected(_) | Answer::Refused(_) | Answer::Later(..)
        );
        if Defect::UnsentAlertsRecover.is_in(self.defect) {
            return has_certainly_failed;
        }

        let was_created_for_attempt = alert.is_first && stored == Some(&alert.record);
        has_certainly_failed && !was_created_for_attempt
    }

    /// Applies the side effects of a delivered `alert`, and returns whether a record has changed.
    ///
    /// At a recovery, a sink may close all of the subject's incidents of that kind, even an outage
    /// that has begun since, so those are marked to be sent again. Any other alert counts as the
    /// incident's periodic repeat in this round.
    fn after_delivery(&self, sink: &Sink, delivery: &mut Delivery, alert: &Alert) -> bool {
        if alert.act == Act::Ends {
            return self.mark_others_for_resend(delivery, alert);
        }
        if sink.repeat.is_some() {
            delivery.repeated.insert(alert.incident());
        }
        false
    }

    /// Deletes the recovery that was kept for closing `group` at the sink
    /// ([`Delivery::left_open`]), if there is one. Sends nothing.
    pub(super) fn forget_closing_recovery(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        group: u64,
    ) {
        if delivery.left_open.remove(&group).is_some() {
            let key = Key::OpenGroup(Arc::clone(&sink.name), group);
            self.write_in_order(delivery, key, None);
        }
    }

    /// After the recovery `ended` was delivered, marks other incidents of the same target or node and the
    /// same kind for resending. The sink may have closed those too. Returns whether any incident was marked.
    fn mark_others_for_resend(&self, delivery: &mut Delivery, ended: &Alert) -> bool {
        if Defect::LateResponsesIgnored.is_in(self.defect) {
            return false;
        }

        let mut has_marked = false;
        for record in delivery.records.get_mut(&ended.id).into_iter().flatten() {
            if record.kind == ended.record.kind && record.is_delivered {
                record.is_delivered = false;
                has_marked = true;
            }
        }
        has_marked
    }

    /// Marks all delivery records as restored from a backup, so that open incidents are sent again.
    /// A sink may have received a recovery for such an incident after the backup was made.
    pub(super) fn mark_restored(&mut self) {
        let mut writes = Vec::new();
        for (sink, delivery) in &mut self.deliveries {
            for (id, records) in &mut delivery.records {
                for record in records.iter_mut() {
                    record.is_restored = true;
                }
                let key = Key::Delivery(Arc::clone(sink), Arc::clone(id));
                writes.push((key, DeliveryRecord::encode_all(records)));
            }
        }
        for (key, value) in writes {
            self.write(key, Some(value));
        }
    }

    /// Stores a failure to reach the sink, if the failure has changed. `failure_key` is the node
    /// that has failed, or a reserved key such as [`SINK_FAILING_KEY`], which belongs to no node.
    pub(super) fn set_failure(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        now: Time,
        failure_key: Arc<str>,
        failure: Failure,
    ) {
        let value = failure.encode();
        let has_changed = delivery.failures.set(&failure_key, Some(failure), now);
        if has_changed {
            let key = Key::Failure(Arc::clone(&sink.name), failure_key);
            self.write_in_order(delivery, key, Some(value));
        }
    }

    /// Stores that this node has failed to reach the sink, so that it gives way to other senders.
    pub(super) fn set_own_failure(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        now: Time,
        failure: Failure,
    ) {
        self.set_failure(sink, delivery, now, Arc::clone(&self.me), failure);
    }

    /// Deletes this node's stored failure, if any, so that it no longer gives way to other senders.
    pub(super) fn clear_own_failure(&mut self, sink: &Sink, delivery: &mut Delivery, now: Time) {
        self.clear_failure(sink, delivery, now, Arc::clone(&self.me));
    }

    /// Deletes a stored failure to reach the sink, if there is one. `failure_key` is the node that
    /// had failed, or a reserved key such as [`SINK_FAILING_KEY`], which belongs to no node.
    pub(super) fn clear_failure(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        now: Time,
        failure_key: Arc<str>,
    ) {
        if Defect::FailureNeverClears.is_in(self.defect) {
            return;
        }

        let has_changed = delivery.failures.set(&failure_key, None, now);
        if has_changed {
            let key = Key::Failure(Arc::clone(&sink.name), failure_key);
            self.write_in_order(delivery, key, None);
        }
    }
}

/// Returns `answer`, except that a rejected acknowledgement counts as delivered.
///
/// A service that imitates PagerDuty may not support acknowledgements. Such a service still
/// receives alerts, so it must not be marked as failing.
fn ignore_rejected_acknowledgement<'a>(batch: &Batch, answer: &'a Answer) -> &'a Answer {
    let is_acknowledgement = batch.act() == Act::Acknowledges;
    match answer {
        Answer::Rejected(_) if is_acknowledgement => &Answer::Delivered,
        other => other,
    }
}

/// Drops the queued retries and an unfinished sorting if `answer` may change which alerts are
/// retried together. A failure may split a message, and the next success may merge messages.
fn drop_outdated_retries(delivery: &mut Delivery, answer: &Answer) {
    let follows_failure = delivery.retries.failures_in_a_row > 0;
    let is_failure = *answer != Answer::Delivered;
    if follows_failure || is_failure {
        delivery.queue.retain(|batch| !batch.is_retry());
        delivery.discard_sorting();
    }
}

/// The failure to store for the error `why`. Call this after the retries have been scheduled.
fn describe_failure(delivery: &Delivery, wall: Wall, why: &Arc<str>) -> Failure {
    Failure {
        // This may be moved ahead of `wall`, because the order of the failures decides which node
        // sends next.
        at: delivery.failures.timestamp(wall),
        since: delivery.failing_since().unwrap_or(wall),
        why: Arc::clone(why).into(),
        times: delivery.retries.failures_in_a_row,
        // If only some messages are at fault, the sink does not count as failing.
        is_sink_considered_working: !delivery.retries.is_sink_to_blame(),
    }
}

/// A copy of `failure` for readers, with the real time and the name of the message's first subject.
fn describe_rejection(failed: &Failed<'_>, failure: &Failure, wall: Wall) -> Failure {
    // The id of a node begins with a control character, which is not shown.
    let name = failed.batch.alerts[0]
        .id
        .trim_start_matches(char::is_control);
    Failure {
        at: wall,
        why: format!("{name}: {}", failed.why).into(),
        ..*failure
    }
}

/// Returns what to store about `alert` now that the sink has answered; `None` to delete the
/// `stored` record.
///
/// If the message did not arrive, call this only for a record that was created for this attempt. An
/// older record must stay, because the sink may have received an earlier message.
fn record_after_answer(
    alert: &Alert,
    stored: Option<&DeliveryRecord>,
    answer: &Answer,
    wall: Wall,
) -> Option<DeliveryRecord> {
    let mut record = match answer {
        // The sink never saw the alert, so it must get no recovery for it either.
        Answer::Rejected(_) | Answer::Refused(_) | Answer::Later(..) => return None,
        Answer::Delivered => record_after_delivery(alert, stored, Reach::All, wall)?,
        // Some recipients are known to have the message.
        Answer::Partial(reached, _) | Answer::Doubtful(reached, _) if !reached.is_empty() => {
            record_after_delivery(alert, stored, Reach::Only(reached), wall)?
        }
        // Nobody is known to have the message, but some recipients may.
        Answer::Lost(_) | Answer::Partial(..) | Answer::Doubtful(..) => {
            record_after_unknown_result(alert, stored)?
        }
    };

    // If the sink cannot tell whom it has reached, count the attempt, so that resending slows down.
    if matches!(answer, Answer::Doubtful(..)) {
        record.uncertain_delivery = Some(alert.next_uncertain_delivery(wall));
    }
    Some(record)
}

/// Which of its remaining recipients a message has reached.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reach<'a> {
    All,
    Only(&'a [u64]),
}

/// The record that replaces the `stored` one after `alert` has reached all or some of its remaining
/// recipients; `None` if the record is to be deleted.
///
/// `alert.record` is the record as it was sent. `stored` is the one in the store now, which another
/// node may have changed or deleted meanwhile.
fn record_after_delivery(
    alert: &Alert,
    stored: Option<&DeliveryRecord>,
    reach: Reach<'_>,
    wall: Wall,
) -> Option<DeliveryRecord> {
    let sent = &alert.record;
    match alert.act {
        // Everyone has the recovery, so the incident needs no record any more.
        Act::Ends if reach == Reach::All => None,
        // Keep the record, marked as not delivered, until the other recipients have the recovery.
        Act::Ends => Some(DeliveryRecord {
            is_delivered: false,
            reached_is_for_recovery: true,
            ..with_recipients(sent, reach)
        }),
        Act::Acknowledges => stored.map(|stored| DeliveryRecord {
            is_acknowledged: true,
            ..stored.clone()
        }),
        // Leave the record unchanged, so that periodic repeats cause no store writes.
        Act::Repeats if stored.is_some() => stored.cloned(),
        // The sink now shows the incident as open, so a record is needed even if a peer has just
        // deleted the stored one.
        Act::Begins | Act::Repeats => Some(with_delivery_counted(sent, reach, wall)),
    }
}

/// A copy of `sent` that counts one more delivery, made at the time `wall`.
fn with_delivery_counted(sent: &DeliveryRecord, reach: Reach<'_>, wall: Wall) -> DeliveryRecord {
    // A resend to missed recipients keeps the old time, so that the next reminder is not postponed.
    let is_resend = sent.is_partly_delivered();
    DeliveryRecord {
        is_delivered: true,
        sent_at: if is_resend { sent.sent_at } else { wall },
        delivery_count: sent.delivery_count.saturating_add(1),
        ..with_recipients(sent, reach)
    }
}

/// A copy of `sent` without its `uncertain_delivery`. The copy lists the recipients that have the
/// message, so that a resend can skip them. The list is empty once all have it.
fn with_recipients(sent: &DeliveryRecord, reach: Reach<'_>) -> DeliveryRecord {
    let mut record = sent.clone();
    record.uncertain_delivery = None;
    match reach {
        Reach::All => record.reached.clear(),
        Reach::Only(recipients) => {
            record.reached.extend(recipients);
            record.reached.sort_unstable();
            record.reached.dedup();
        }
    }
    record
}

/// The record after a request that may or may not have reached the sink.
fn record_after_unknown_result(
    alert: &Alert,
    stored: Option<&DeliveryRecord>,
) -> Option<DeliveryRecord> {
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
fn mark_group_open(delivery: &mut Delivery, alert: &Alert) {
    let open_kind = delivery.open_kinds.entry(alert.record.group).or_default();
    open_kind.get_or_insert(alert.record.kind);

    let was_member = delivery
        .record_of(alert)
        .is_some_and(|record| record.delivery_count > 0);
    if !was_member {
        add_member(&mut delivery.members_by_group, &alert.id, &alert.record);
    }
}
