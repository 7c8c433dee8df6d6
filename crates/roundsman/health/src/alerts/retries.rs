//! Decides when failed alerts are retried, and in which messages.
//!
//! A temporary error does not show whether the sink or the message is at fault. A message that
//! keeps failing is therefore split in half repeatedly, with a growing back-off. Once any message
//! succeeds, the sink is known to work, so the remaining parts are merged and sent again. If the
//! merged message fails too, the message is at fault. It is then split without back-off until the
//! undeliverable alerts are isolated.
//!
//! This state affects only timing and batching, so it is not stored. A node that takes over as the
//! sender starts without it.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Duration, Time, Wall};
use model::alerting::{Act, Answer, Kind, Sink};

use super::alert::{Alert, AlertKey, Batch, NO_GROUP, Priority, Ring};
use crate::defect::Defect;
use crate::timing::{RETRY_REJECTED, RETRY_TEMPORARY};

/// How many messages may fail in a row before back-off begins. This is enough to split the largest message in
/// half repeatedly until a single alert is left.
const BURST: u32 = 16;
/// A message is split at this failure if nothing points to the message or to the sink.
const FIRST_SPLIT: u32 = 2;
/// After this many failed deliveries, a target's outage alert stops suppressing the alerts of its dependents.
const STUCK: u32 = 3;
/// A recovery is abandoned after this many rejections, which takes about a day.
const REJECTIONS_MAX: u32 = 300;
/// Replaces [`REJECTIONS_MAX`] for a sink with `repeat`, such as Alertmanager. Such a sink resolves an alert
/// by itself about four minutes after the last repeat, so further retries are pointless.
const REJECTIONS_UNTIL_EXPIRY: u32 = 5;

/// The retry state of one alert.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Retry {
    /// Alerts with the same number are retried in one message.
    pub(super) batch_number: u64,
    /// The `DeliveryRecord::group` of the first attempt. Kept here because a failure may delete the record.
    /// [`NO_GROUP`] if the alert was to join a group, because the sharing may end before the retry.
    group: u64,
    pub(super) failures: u32,
    pub(super) not_before: Time,
    /// How often the sink has rejected the alert, not counting rejections that led to splitting the message.
    rejections: u32,
    /// The sink has accepted another message since this alert first failed, or its own message has
    /// reached only some recipients. The alert itself may then be at fault.
    is_suspect: bool,
    /// The alert's last failure counts towards showing the sink as failing. This does not affect
    /// when or how the alert is retried.
    counts_against_sink: bool,
    /// The current evaluation has found that the alert is still due.
    is_marked: bool,
}

impl Retry {
    /// Whether the alert is unlikely to be delivered soon.
    const fn is_stuck(&self) -> bool {
        self.failures >= STUCK || self.rejections > 0
    }

    /// Marks the alert as one whose message has just been split or merged, and so has not been
    /// tried in that form.
    const fn mark_untried(&mut self) {
        self.failures = 0;
    }

    /// Gives a message that is at fault a delay of its own, which does not hold up the other
    /// retries.
    fn postpone(&mut self, message_fault: MessageFault, now: Time) {
        let wait = match message_fault {
            MessageFault::Permanent => {
                self.rejections += 1;
                delay(RETRY_REJECTED, self.rejections)
            }
            MessageFault::Suspected => delay(RETRY_TEMPORARY, self.failures),
        };
        self.not_before = now + wait;
    }
}

/// Why a failure points to the message rather than to the sink.
#[derive(Clone, Copy, Debug)]
enum MessageFault {
    /// The sink has rejected the message, for all recipients or for some.
    Permanent,
    /// The request had no result, although the sink has accepted other messages since this one
    /// first failed.
    Suspected,
}

impl MessageFault {
    /// Returns `None` if nothing points to the message.
    const fn of(answer: &Answer, retry: &Retry) -> Option<Self> {
        match answer {
            Answer::Rejected(_) | Answer::Partial(..) => Some(Self::Permanent),
            Answer::Lost(_) if retry.is_suspect => Some(Self::Suspected),
            _ => None,
        }
    }
}

/// The likely cause of a failed delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Diagnosis {
    /// Not known yet: the halves of the message are sent next.
    Splitting,
    /// The sink does not accept this message.
    Message,
    /// The sink may be unavailable, but this node tries one half of the message before it gives way.
    /// The next node would start again with the whole message.
    SinkOrMessage,
    /// The sink may be unavailable.
    Sink,
}

/// The retry state of one sink.
#[derive(Debug, Default)]
pub(super) struct Retries {
    alerts: BTreeMap<AlertKey, Retry>,
    /// Consecutive failed messages.
    failures_in_a_row: u32,
    /// The end of the *back-off*, which pauses all retries after a failure. First attempts ignore it.
    not_before: Time,
    /// An outage alert has failed, so one retry of lower priority may skip the back-off. This keeps failing
    /// outage alerts from starving the other retries.
    may_skip_back_off: bool,
    last_batch_number: u64,
}

impl Retries {
    pub(super) fn get(&self, alert: &Alert) -> Option<&Retry> {
        // Retries are rare, so save the cost of the key.
        if self.alerts.is_empty() {
            return None;
        }
        self.alerts.get(&alert.key())
    }

    pub(super) const fn failures_in_a_row(&self) -> u32 {
        self.failures_in_a_row
    }

    pub(super) const fn back_off_end(&self) -> Time {
        self.not_before
    }

    /// Whether some node is known to have attempted to send an alert.
    pub(super) fn is_attempted(&self, alert: &Alert) -> bool {
        let record = &alert.record;
        // A record is stored before each first attempt, so an undelivered one means that a node has
        // tried.
        let has_undelivered_record =
            alert.act == Act::Begins && !alert.is_first && !record.is_delivered;
        has_undelivered_record
            || record.is_partly_delivered()
            || alert.uncertain_delivery().is_some()
            || self.get(alert).is_some()
    }

    /// Gives each retried alert the group of its first attempt, whose failure has deleted the record.
    pub(super) fn restore_groups(&self, alerts: &mut [Alert]) {
        for alert in alerts.iter_mut().filter(|alert| alert.is_first) {
            alert.record.group = self.get(alert).map_or(NO_GROUP, |retry| retry.group);
        }
    }

    /// Whether the alert about this incident has failed and is still due.
    pub(super) fn has_failed_alert(&self, id: &Arc<str>, kind: Kind, began: Wall) -> bool {
        self.alerts
            .contains_key(&(Arc::clone(id), Act::Begins, (kind, began, NO_GROUP)))
    }

    /// Whether an alert is unlikely to be delivered soon.
    pub(super) fn is_stuck(&self, alert: &Alert) -> bool {
        alert.uncertain_delivery().is_some() || self.get(alert).is_some_and(Retry::is_stuck)
    }

    /// Whether a recovery has been rejected too often to try again.
    pub(super) fn is_exhausted(&self, sink: &Sink, alert: &Alert) -> bool {
        let limit = sink
            .repeat
            .map_or(REJECTIONS_MAX, |_| REJECTIONS_UNTIL_EXPIRY);
        self.get(alert)
            .is_some_and(|retry| retry.rejections >= limit)
    }

    /// The number of alerts that have failed and are still due.
    pub(super) fn count(&self) -> usize {
        self.alerts.len()
    }

    /// Whether any alert waits for a retry that is likely to succeed.
    pub(super) fn has_promising_retry(&self) -> bool {
        self.alerts.values().any(|retry| !retry.is_stuck())
    }

    /// Whether the failure of any pending alert counts as a failure of the sink.
    pub(super) fn is_sink_to_blame(&self) -> bool {
        self.alerts.values().any(|retry| retry.counts_against_sink)
    }

    /// Begins a search for the alerts that are no longer due.
    pub(super) fn unmark_all(&mut self) {
        for retry in self.alerts.values_mut() {
            retry.is_marked = false;
        }
    }

    /// Marks the `due` alerts, so that [`Self::forget_unmarked`] keeps their retry state.
    pub(super) fn mark(&mut self, due: &[Alert]) {
        for alert in due {
            if let Some(retry) = self.alerts.get_mut(&alert.key()) {
                retry.is_marked = true;
            }
        }
    }

    /// Forgets the retry state of all alerts that are no longer due.
    pub(super) fn forget_unmarked(&mut self) {
        self.alerts.retain(|_, retry| retry.is_marked);
    }

    /// Whether the back-off allows a message now.
    pub(super) fn allows(&self, batch: &Batch, now: Time) -> bool {
        let skips_back_off = self.may_skip_back_off && batch.priority != Priority::Outage;
        !batch.is_retry() || now >= self.not_before || skips_back_off
    }

    /// Whether `batch` holds outage alerts that have failed so often that other messages should go first. A
    /// rate-limited sink allows one request per pause, and a failing batch must not use every such request.
    pub(super) fn should_go_last(&self, batch: &Batch) -> bool {
        self.may_skip_back_off
            && batch.priority == Priority::Outage
            && batch.failures >= Some(STUCK)
    }

    /// Records that `batch` is being sent. A retry uses up the permission to skip the back-off.
    pub(super) fn record_start(&mut self, batch: &Batch) {
        if batch.is_retry() {
            self.may_skip_back_off = false;
        }
    }

    /// Forgets the `delivered` alerts and ends the back-off, after the sink has accepted a message.
    pub(super) fn record_success(&mut self, delivered: &[Alert]) {
        for alert in delivered {
            self.alerts.remove(&alert.key());
        }
        self.note_sink_works();
    }

    /// Ends the back-off, because a message has got through.
    pub(super) fn note_sink_works(&mut self) {
        self.not_before = Time::ZERO;
        let was_failing = self.failures_in_a_row > 0;
        if was_failing {
            self.failures_in_a_row = 0;
            self.retry_failed_alerts_now();
        }
    }

    /// Retries the failed alerts at once and in one message, now that the sink works again.
    ///
    /// Each alert gets this chance only once, and is then marked as suspect: if the alert fails
    /// again, the alert itself may be at fault.
    fn retry_failed_alerts_now(&mut self) {
        self.last_batch_number += 1;
        let merged_batch = self.last_batch_number;

        for retry in self.alerts.values_mut() {
            // Stop showing the sink as failing because of this alert.
            retry.counts_against_sink = false;
            if retry.is_suspect {
                continue;
            }
            retry.is_suspect = true;
            retry.batch_number = merged_batch;
            retry.mark_untried();
            retry.not_before = Time::ZERO;
        }
    }

    /// Counts a failed message, pauses the retries to the sink, and schedules the message's own
    /// retry, whole or in two halves. Returns the likely cause of the failure.
    pub(super) fn record_failure(
        &mut self,
        batch: &Batch,
        answer: &Answer,
        defect: Option<Defect>,
        now: Time,
    ) -> Diagnosis {
        let mut retry = self.count_failure(batch, answer);
        let message_fault = MessageFault::of(answer, &retry);
        retry.counts_against_sink = counts_against_sink(message_fault, &retry, batch.act());

        let will_split =
            should_split(batch, answer, &retry) && !Defect::FailedBatchesStayWhole.is_in(defect);
        let diagnosis = self.diagnose(message_fault, will_split, &retry);
        self.back_off(diagnosis, retry.failures, now);

        // Let one other message skip the back-off after a failed outage alert. Outage alerts go
        // first in the queue, and would otherwise use up every retry.
        self.may_skip_back_off |= batch.priority == Priority::Outage;

        self.schedule_retry(batch, retry, message_fault, will_split, now);
        diagnosis
    }

    /// Counts a failure of `batch`, and returns the updated retry state that its alerts share.
    fn count_failure(&mut self, batch: &Batch, answer: &Answer) -> Retry {
        let mut retry = self.get(&batch.alerts[0]).copied().unwrap_or_default();
        // A partial delivery shows that the sink works, so the message becomes suspect.
        retry.is_suspect |= matches!(answer, Answer::Partial(..));
        retry.failures = retry.failures.saturating_add(1);
        self.failures_in_a_row = self.failures_in_a_row.saturating_add(1);
        retry
    }

    /// Schedules the alerts of `batch` for a retry, in one message or in two halves.
    /// `message_fault` is `Some` if the message seems to be to blame, and `None` if the sink does.
    fn schedule_retry(
        &mut self,
        batch: &Batch,
        mut retry: Retry,
        message_fault: Option<MessageFault>,
        will_split: bool,
        now: Time,
    ) {
        if let Some(fault) = message_fault {
            if will_split {
                // Either half may be fine, so each half starts with no failures.
                retry.mark_untried();
            } else {
                // Delay only this message, so that others can go ahead.
                retry.postpone(fault, now);
            }
        }

        let count = batch.alerts.len();
        let part_size = if will_split { count.div_ceil(2) } else { count };
        for part in batch.alerts.chunks(part_size) {
            self.retry_together(part, retry);
        }
    }

    /// The likely cause of a failure. `message_fault` is `None` if nothing points to the message,
    /// and `will_split` says that its halves are sent next.
    ///
    /// While parts of a split message are untried, the result is `Splitting`, so that this node
    /// remains the sender. Another node would start again with the whole message. [`BURST`] ends
    /// this if every part fails.
    fn diagnose(
        &self,
        message_fault: Option<MessageFault>,
        will_split: bool,
        retry: &Retry,
    ) -> Diagnosis {
        let is_splitting = will_split || self.has_untried_part(retry.batch_number);
        match message_fault {
            None if will_split && retry.failures == FIRST_SPLIT => Diagnosis::SinkOrMessage,
            None => Diagnosis::Sink,
            Some(_) if is_splitting && self.failures_in_a_row <= BURST => Diagnosis::Splitting,
            Some(_) => Diagnosis::Message,
        }
    }

    /// Whether some suspect message, other than the one with this number, has not failed since it
    /// was split or merged.
    fn has_untried_part(&self, batch_number: u64) -> bool {
        self.alerts.values().any(|retry| {
            retry.is_suspect && retry.failures == 0 && retry.batch_number != batch_number
        })
    }

    /// Ends the back-off at `now`, because a pause that the sink has requested replaces it.
    pub(super) const fn cancel_back_off(&mut self, now: Time) {
        self.not_before = now;
    }

    /// Sets the back-off, after a message has failed `failures` times. The pause is long only if
    /// the sink itself may be unavailable, and zero while a message is being split.
    fn back_off(&mut self, diagnosis: Diagnosis, failures: u32, now: Time) {
        let (shortest, _) = RETRY_TEMPORARY;
        let pause = match diagnosis {
            Diagnosis::Splitting => Duration::ZERO,
            Diagnosis::Message => shortest,
            Diagnosis::Sink | Diagnosis::SinkOrMessage => delay(RETRY_TEMPORARY, failures),
        };

        // A running back-off may be shortened, but never extended. First attempts are sent during a
        // back-off, and their failures could otherwise put off the retries for ever.
        let is_backing_off = self.not_before > now;
        self.not_before = if is_backing_off {
            self.not_before.min(now + pause)
        } else {
            now + pause
        };
    }

    /// Schedules `alerts` to be retried in one message.
    fn retry_together(&mut self, alerts: &[Alert], mut retry: Retry) {
        self.last_batch_number += 1;
        retry.batch_number = self.last_batch_number;
        for alert in alerts {
            // An alert that was to join an existing group must look for one again, because it may
            // be too late to join by the time of the retry.
            let group = match alert.record.ring {
                Ring::Own(_) => alert.record.group,
                Ring::Shared | Ring::Recheck(_) => NO_GROUP,
            };
            self.alerts.insert(alert.key(), Retry { group, ..retry });
        }
    }
}

/// Whether a failure counts towards showing the sink as failing. Even a rejection usually does,
/// because the sink's URL may no longer exist.
///
/// A failure that points to the message does not count if the sink is known to work, or if the
/// message is a recovery. A sink usually rejects that because someone has closed the incident by
/// hand.
fn counts_against_sink(message_fault: Option<MessageFault>, retry: &Retry, act: Act) -> bool {
    let is_only_the_message = message_fault.is_some() && (retry.is_suspect || act == Act::Ends);
    !is_only_the_message
}

/// A delay that starts at the first value of `range`, and doubles with each failure up to the
/// second.
fn delay(range: (Duration, Duration), failures: u32) -> Duration {
    let (first, longest) = range;
    let doublings = failures.saturating_sub(1).min(8);
    (first * (1 << doublings)).min(longest)
}

/// Whether to send the halves of a failed message next, in case one of its alerts causes the error.
/// A partial delivery is not split, because it has failed for some recipients and not for some
/// alerts.
fn should_split(batch: &Batch, answer: &Answer, retry: &Retry) -> bool {
    if batch.alerts.len() <= 1 || matches!(answer, Answer::Partial(..)) {
        return false;
    }
    MessageFault::of(answer, retry).is_some() || retry.failures > tolerated_failures(answer)
}

/// How often a message may fail before it is split. Splitting adds requests, so more failures are tolerated if
/// the sink is rate limiting.
const fn tolerated_failures(answer: &Answer) -> u32 {
    match answer {
        Answer::Later(..) => 4,
        _ => FIRST_SPLIT - 1,
    }
}
