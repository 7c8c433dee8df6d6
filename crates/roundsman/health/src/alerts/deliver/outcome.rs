//! Applies the result of a message to the delivery records, the retries and the stored failures.

use std::sync::Arc;

use base::Wall;
use model::alerting::{Act, Answer};

use super::Stages;
use crate::alerts::alert::{Alert, Batch, DeliveryRecord};
use crate::alerts::context::Context;
use crate::defect::Defect;

impl Stages<'_> {
    pub(super) fn apply_answer(&mut self, cx: &mut Context, batch: &Batch, answer: &Answer) {
        // A service that imitates PagerDuty may not support acknowledgements. It still receives alerts,
        // so it must not be marked as failing.
        let answer = match answer {
            Answer::Rejected(_) if batch.act() == Act::Acknowledges => &Answer::Delivered,
            other => other,
        };
        cx.agenda.note_step(batch.alerts.len(), cx.now);
        self.update_records(cx, batch, answer);

        // A failure may split a message, and the next success may merge messages.
        if self.retries.failures_in_a_row() > 0 || *answer != Answer::Delivered {
            self.queue.discard_retries();
            self.have_retries_changed = true;
        }

        // If the batch was a first attempt, a few retries may remain when the sink counts as caught up.
        let has_caught_up =
            !matches!(answer, Answer::Later(..)) && self.retries.count() <= batch.alerts.len();
        self.senders
            .end_pause_if_over(cx, self.records, has_caught_up);

        match answer {
            Answer::Delivered => {
                self.retries.record_success(&batch.alerts);
                self.senders.note_delivery(cx, self.records, self.retries);
            }
            Answer::Doubtful(_, why) => {
                // Stop the fast retries, which would flood the recipients that have the message.
                self.retries.record_success(&batch.alerts);
                self.senders.note_uncertain_delivery(cx, self.records, why);
            }
            Answer::Partial(_, why)
            | Answer::Rejected(why)
            | Answer::Refused(why)
            | Answer::Lost(why)
            | Answer::Later(_, why) => self.apply_failure(cx, batch, answer, why),
        }
    }

    /// Schedules the retries of a failed message, and stores the failure so that a peer can take
    /// over. If the sink has asked for a pause, begins that instead.
    fn apply_failure(&mut self, cx: &mut Context, batch: &Batch, answer: &Answer, why: &Arc<str>) {
        let first = &batch.alerts[0];
        let reached_before = &first.record.reached;
        if let Answer::Partial(reached, _) = answer
            && reached.iter().any(|it| !reached_before.contains(it))
        {
            self.retries.note_sink_works();
        }

        // If an email has reached Ann, and now fails again for Bob alone, that is still a partial
        // delivery. It neither marks the sink as failing nor pauses the alerts to the others.
        let partial = Answer::Partial(Vec::new(), Arc::clone(why));
        let answer = if reached_before.is_empty() {
            answer
        } else {
            &partial
        };
        let diagnosis = self
            .retries
            .record_failure(batch, answer, cx.defect, cx.now);
        let failure = self.senders.describe(cx.wall, self.retries, why);

        if let Answer::Later(length, _) = answer {
            self.retries.cancel_back_off(cx.now);
            self.senders.pause(cx, self.records, *length, failure);
        } else {
            self.senders
                .note_failure(cx, self.records, failure, diagnosis, first);
        }
    }

    /// Records what the sink has received of `batch`, and whether its group still has to be closed.
    pub(super) fn update_records(&mut self, cx: &mut Context, batch: &Batch, answer: &Answer) {
        for alert in &batch.alerts {
            // Queued alerts about the same subject are based on the old record.
            self.queue.hold_back(&alert.id);
            self.records.mark_changed(&alert.id);
            self.update_record(cx, alert, answer);
        }

        // All alerts for a keyed sink are in one group, so one recovery stands for all.
        if self.sink.is_keyed
            && *answer == Answer::Delivered
            && let Some(recovery) = batch.alerts.last().filter(|it| it.act == Act::Ends)
        {
            let group = recovery.record.group;
            // The group stays open if it has gained an alert while this message was in flight.
            if batch.closes_group && !self.groups.awaits_recovery(group) {
                self.records.forget_left_open(&mut cx.outbox, group);
            } else {
                self.records.keep_left_open(&mut cx.outbox, recovery);
            }
        }
    }

    fn update_record(&mut self, cx: &mut Context, alert: &Alert, answer: &Answer) {
        let stored = self.records.updated_by(alert);
        let has_certainly_failed = matches!(
            answer,
            Answer::Rejected(_) | Answer::Refused(_) | Answer::Later(..)
        );
        // A record that was created just for this attempt must be deleted, or the sink would get a
        // recovery for an alert that it never saw. An older one must stay.
        let was_created_for_attempt = alert.is_first
            && stored == Some(&alert.record)
            && !Defect::UnsentAlertsRecover.is_in(cx.defect);
        if has_certainly_failed && !was_created_for_attempt {
            return;
        }

        let is_delivered = *answer == Answer::Delivered;
        if is_delivered && alert.act == Act::Begins {
            self.groups.note_delivered(alert, stored);
        }
        let updated = record_after_answer(alert, stored, answer, cx.wall);
        let mut has_changed = updated.as_ref() != stored;
        match updated {
            Some(record) => self.records.put(&alert.id, record),
            None => self.records.remove(&alert.id, &alert.record),
        }

        if is_delivered && alert.act == Act::Ends {
            // The sink may have closed all of the subject's incidents of that kind, even an outage
            // that has begun since.
            if !Defect::LateResponsesIgnored.is_in(cx.defect) {
                has_changed |= self.records.mark_for_resend(&alert.id, alert.record.kind);
            }
        } else if is_delivered && self.sink.repeat.is_some() {
            self.router.note_repeated(alert);
        }
        if has_changed {
            self.records.write(cx, &alert.id);
        }
    }
}

/// Returns what to store about `alert` now that the sink has answered; `None` to delete the
/// `stored` record.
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
