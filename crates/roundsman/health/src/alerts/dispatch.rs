//! Sends the queued messages of one sink and times them out.
//!
//! Messages are sent one at a time. If a request is slow, the next message is sent without waiting
//! for it, so that a request that hangs delays only its own alerts. Start reading at
//! [`Alerts::dispatch`].
//!
//! - An *alert* is one notification about one incident. Its `Act` says whether it reports a problem
//!   (`Begins`, which includes reminders), a recovery (`Ends`), a periodic repeat or an
//!   acknowledgement.
//! - A *batch* is the alerts of one message, and an *attempt* is one try to send it. An attempt
//!   first writes its delivery records. Once those are durable, it hands the message to the
//!   *agent*, the part of the program that makes the request.
//! - A *delivery record* is the stored note that a sink has received, or may have received, an
//!   alert. It is written before the first request, and deleted once the recovery is delivered.
//! - A *group* is the incidents that were first sent in one message, and those that joined them
//!   later. They share one id, by which a *keyed* sink, such as PagerDuty, tracks them as one. A
//!   group is *open* while one of its delivered incidents has not ended.
//! - The *sender* is the one node that currently sends to a sink.
//! - An *evaluation* is the search for due alerts, which fills the queue.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::{Time, Wall, hash64};

use super::delivery::{Alert, Attempt, Batch, Delivery, Priority};
use super::writes::AwaitedWrites;
use super::{Act, Alerts, Answer, DeliveryRecord, Kind, Output, Sink};
use crate::defect::Defect;
use crate::timing::{RESULT_GRACE, SAFE_AFTER, SLOW_SINK, SPREAD};

/// How many timed-out attempts are kept for their late response.
const LATE_MAX: usize = 16;

impl Alerts {
    /// Times out overdue messages, starts the next queued one, and sends those that are ready.
    pub(super) fn dispatch(&mut self, sink: &Sink, delivery: &mut Delivery, now: Time, wall: Wall) {
        self.time_out_attempts(sink, delivery, now, wall);

        if let Some(batch) = self.next_batch(sink, delivery, now) {
            match self.bad_links.error(sink) {
                Some(error) => self.fail_without_sending(sink, delivery, now, wall, &batch, error),
                None => self.start_attempt(sink, delivery, now, wall, batch),
            }

            // The next message waits at most `SLOW_SINK` for the response to this one.
            self.dispatch_at(now + SLOW_SINK);
        }

        self.send_ready_messages(sink, delivery, now);
    }

    /// Counts `batch` as failed, because this node's network tests show that the sink is
    /// unreachable. A request could hang until the network returns, and then deliver stale alerts.
    fn fail_without_sending(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        now: Time,
        wall: Wall,
        batch: &Batch,
        error: Arc<str>,
    ) {
        delivery.retries.record_start(batch);
        self.apply_answer(sink, delivery, now, wall, batch, &Answer::Refused(error));

        // Request the evaluation that queues the retry.
        self.needs_evaluation = true;
    }

    /// Counts the requests whose response is overdue as lost, but keeps them in case it still arrives.
    fn time_out_attempts(&mut self, sink: &Sink, delivery: &mut Delivery, now: Time, wall: Wall) {
        let is_overdue = |attempt: &Attempt| attempt.unsent.is_none() && attempt.deadline <= now;
        while let Some(index) = delivery.attempts.iter().position(is_overdue) {
            let attempt = delivery.attempts.remove(index);
            let answer = Answer::Lost("the request timed out".into());
            self.apply_answer(sink, delivery, now, wall, &attempt.batch, &answer);

            delivery.timed_out.push_front(attempt);
            delivery.timed_out.truncate(LATE_MAX);
            self.needs_evaluation = true;
        }
    }

    /// Hands over the messages whose delivery records are durable, or that have waited
    /// [`SAFE_AFTER`] for that since their last write.
    fn send_ready_messages(&mut self, sink: &Sink, delivery: &mut Delivery, now: Time) {
        for attempt in &mut delivery.attempts {
            if !attempt.awaited_writes.are_issued() {
                continue;
            }

            let is_ready = attempt.awaited_writes.are_durable() || attempt.deadline <= now;
            if is_ready && let Some(message) = attempt.unsent.take() {
                attempt.deadline = now + sink.deadline + RESULT_GRACE;
                self.rest.note_step(message.items.len(), now);
                self.outputs.push_back(Output::Send(message));
            }
            self.dispatch_at(attempt.deadline);
        }
    }

    /// Takes the most urgent message that may be sent now. If one may be sent later, schedules a
    /// dispatch for then.
    fn next_batch(&mut self, sink: &Sink, delivery: &mut Delivery, now: Time) -> Option<Batch> {
        let usable_since = *delivery.usable_since.get_or_insert(now);

        // After a stall or a reconnection, wait to learn which alerts the peers have sent.
        let is_catching_up = now < self.catch_up_until;
        let must_not_send = is_catching_up || self.is_handing_over || self.is_stopping;
        if delivery.queue.is_empty() || must_not_send || !self.is_sender(delivery) {
            return None;
        }

        if let Some(at) = self.earliest_start(delivery, usable_since)
            && at > now
        {
            self.dispatch_at(at);
            return None;
        }

        // Dispatch again when the pause of the retries ends. First attempts need not wait for that.
        if delivery.retries.not_before > now {
            self.dispatch_at(delivery.retries.not_before);
        }
        take_batch(sink, delivery, now)
    }

    /// The earliest time at which the sink's next message may start; `None` if there is no limit.
    /// This node has been able to use the sink since `usable_since`.
    fn earliest_start(&self, delivery: &Delivery, usable_since: Time) -> Option<Time> {
        // Wait for the response to the previous request, until that request counts as slow.
        let previous = delivery.attempts.last();
        let previous_is_slow_at = previous.map(|attempt| attempt.started + SLOW_SINK);

        let pause_ends_at = delivery.requested_pause.as_ref().map(|pause| pause.until);

        // Let the peers learn that this node can use the sink, or two nodes would both send.
        let is_clustered = self.members.is_some();
        let known_to_peers_at = is_clustered.then(|| usable_since + SPREAD);

        previous_is_slow_at
            .max(pause_ends_at)
            .max(known_to_peers_at)
    }

    /// Resets the timer that limits how long alerts like those in `batch` wait to share a message.
    /// Call this when `batch` starts.
    ///
    /// Without the reset, an outage that arrives before the next evaluation would inherit the timer
    /// of the outages in `batch`, and would have less time to wait for others.
    fn reset_batching_timer(&self, delivery: &mut Delivery, batch: &Batch) {
        // Retries do not use the timer.
        if batch.is_retry() {
            return;
        }

        // Keep the timer while similar alerts are queued, so that they do not wait a second time.
        let is_same_type_queued = delivery.queue.iter().any(|queued| {
            !queued.is_retry() && queued.act() == batch.act() && queued.kind() == batch.kind()
        });
        if is_same_type_queued {
            return;
        }

        match (batch.act(), batch.kind()) {
            (Act::Begins, Kind::Outage) => delivery.outages_waiting_since = None,
            (Act::Ends, Kind::Outage) => delivery.recoveries_waiting_since = None,
            _ => self.reset_warning_timer(delivery, batch),
        }
    }

    /// Resets the timer of the warnings in `batch`, or of their recoveries. Does nothing if the
    /// batch has only alerts that never wait, such as reminders.
    fn reset_warning_timer(&self, delivery: &mut Delivery, batch: &Batch) {
        let timer_key = batch
            .alerts
            .iter()
            .find_map(|alert| self.warning_category(delivery, alert));
        if let Some(timer_key) = timer_key {
            delivery.warnings_waiting_since.remove(&timer_key);
        }
    }

    /// Starts an attempt to send `batch`: stores the delivery records of new incidents, and builds
    /// the message. [`Self::send_ready_messages`] hands the message over once those records are
    /// durable, or after [`SAFE_AFTER`].
    fn start_attempt(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        now: Time,
        wall: Wall,
        mut batch: Batch,
    ) {
        self.rest.note_step(batch.alerts.len(), now);

        delivery.retries.record_start(&batch);
        // The count of unsent recoveries must be current, so that the last one closes its group.
        delivery.subtract_started_recoveries(&batch);
        self.reset_batching_timer(delivery, &batch);

        group_new_alerts(sink, &mut batch);
        let awaited_writes = self.store_first_records(sink, delivery, &batch);

        let message = self.message(sink, delivery, &batch, wall);
        batch.closes_group = message.items.iter().any(|item| item.closes_group);
        let writes_deadline = now + SAFE_AFTER;
        delivery.attempts.push(Attempt {
            id: message.id,
            unsent: Some(Box::new(message)),
            positions_by_id: batch.positions_by_id(),
            batch,
            awaited_writes,
            started: now,
            deadline: writes_deadline,
        });
    }

    /// Stores a delivery record for each alert in `batch` that has none, and returns the writes. If
    /// this node dies while sending, the next sender then knows that the sink may need a recovery.
    fn store_first_records(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        batch: &Batch,
    ) -> AwaitedWrites {
        let mut writes = AwaitedWrites::default();
        if Defect::NotifiesBeforeWriting.is_in(self.defect) {
            return writes;
        }

        // The writes may take several turns, so store the first alert last. If this node dies in
        // between, the next sender can derive the same key from that alert for the alerts that
        // have no record yet.
        for alert in batch.alerts.iter().rev().filter(|alert| alert.is_first) {
            delivery.put_record(&alert.id, alert.record.clone());
            writes.add(self.write_records(sink, delivery, &alert.id));
        }
        writes
    }
}

/// Takes the next message from the queue, leaving out the alerts that are outdated or could
/// overtake a request in flight. The next evaluation finds those alerts again if they are still
/// due. A message with no alerts left is discarded.
fn take_batch(sink: &Sink, delivery: &mut Delivery, now: Time) -> Option<Batch> {
    let in_flight = InFlight::new(sink, delivery);
    loop {
        let index = next_in_queue(delivery, now)?;
        let mut batch = delivery.queue.remove(index)?;
        batch.alerts.retain(|alert| {
            !delivery.outdated.contains(&alert.id) && !in_flight.conflicts_with(delivery, alert)
        });
        if !batch.alerts.is_empty() {
            return Some(batch);
        }
    }
}

/// What a sink's unanswered requests are about. Concurrent requests may arrive in any order, so a
/// related alert must wait. Otherwise, a recovery could arrive before the alert that it ends.
#[derive(Default)]
struct InFlight {
    groups_with_recoveries: BTreeSet<u64>,
    groups_with_other_alerts: BTreeSet<u64>,
}

impl InFlight {
    /// Collects the groups of the requests to `sink` that are still unanswered.
    fn new(sink: &Sink, delivery: &Delivery) -> Self {
        let mut in_flight = Self::default();

        // Groups matter only to a keyed sink, such as PagerDuty, which sees each as one incident.
        if sink.is_keyed {
            for alert in delivery.in_flight() {
                let group = alert.record.group;
                if alert.act == Act::Ends {
                    in_flight.groups_with_recoveries.insert(group);
                } else {
                    in_flight.groups_with_other_alerts.insert(group);
                }
            }
        }
        in_flight
    }

    /// Whether `alert` must wait, because it could overtake a related request. Within a group, a
    /// recovery waits for the other types of alert, and those wait for a recovery.
    fn conflicts_with(&self, delivery: &Delivery, alert: &Alert) -> bool {
        let conflicting_groups = if alert.act == Act::Ends {
            &self.groups_with_other_alerts
        } else {
            &self.groups_with_recoveries
        };
        let mut about_subject = delivery.in_flight_about(&alert.id);
        conflicting_groups.contains(&alert.record.group)
            || about_subject.any(|sent| sent.record.kind == alert.record.kind)
    }
}

/// The index of the first queued message that may start now. One whose outage alerts keep failing
/// is the last choice.
fn next_in_queue(delivery: &Delivery, now: Time) -> Option<usize> {
    let mut allowed = delivery.queue.iter().enumerate().filter(|(_, batch)| {
        delivery.attempts.len() < in_flight_max(batch) && delivery.retries.allows(batch, now)
    });
    let preferred = allowed
        .clone()
        .find(|(_, batch)| !delivery.retries.should_go_last(batch));
    let (index, _) = preferred.or_else(|| allowed.next())?;
    Some(index)
}

/// `batch` may be sent only while fewer than this many messages are in flight to its sink. The limit is
/// lowest for retries and highest for new outages.
const fn in_flight_max(batch: &Batch) -> usize {
    match (batch.failures, batch.priority) {
        (Some(_), _) => 2,
        (None, Priority::Recovery | Priority::Routine) => 3,
        (None, Priority::Outage | Priority::BlockingRecovery) => 4,
    }
}

/// Puts the new alerts in `batch` into one new group. An alert that has joined a group, or has one
/// from an earlier attempt, stays in that group.
fn group_new_alerts(sink: &Sink, batch: &mut Batch) {
    let mut new_group = None;
    for alert in &mut batch.alerts {
        if alert.is_first && !alert.record.has_group() {
            alert.record.group =
                *new_group.get_or_insert_with(|| new_group_id(sink, &alert.id, &alert.record));
        }
    }
}

/// The id shared by the incidents that are first sent in one message, derived from its first alert. Two nodes
/// that send the same message compute the same id.
fn new_group_id(sink: &Sink, id: &str, record: &DeliveryRecord) -> u64 {
    let text = format!(
        "{}\0{id}\0{}\0{}",
        sink.name,
        record.kind.name(),
        record.began.0
    );
    // Zero is reserved for `NO_GROUP`.
    hash64(text.as_bytes()).max(1)
}
