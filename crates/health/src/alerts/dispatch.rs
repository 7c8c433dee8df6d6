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

use base::{Time, Wall, hash64};

use super::delivery::{Alert, Attempt, Batch, Delivery, Priority};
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
            // If this node's tests of its network show that the sink is unreachable, fail the
            // message without sending it. A request could hang until the network returns, and then
            // deliver outdated alerts.
            if let Some(error) = self.bad_links.error(sink) {
                delivery.retries.record_start(&batch);
                self.apply_answer(sink, delivery, now, wall, &batch, &Answer::Refused(error));
                // Only an evaluation queues the retry, and no input will arrive to cause one.
                self.needs_evaluation = true;
            } else {
                self.start_attempt(sink, delivery, now, wall, batch);
            }

            // If no response has come by then, the next message may overtake this one.
            self.dispatch_at(now + SLOW_SINK);
        }

        self.send_ready_messages(sink, delivery, now);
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

    /// Hands over the messages whose delivery records are durable, or that have waited [`SAFE_AFTER`] for that.
    fn send_ready_messages(&mut self, sink: &Sink, delivery: &mut Delivery, now: Time) {
        for attempt in &mut delivery.attempts {
            let is_ready = attempt.unconfirmed_writes.is_empty() || attempt.deadline <= now;
            if is_ready && let Some(message) = attempt.unsent.take() {
                attempt.deadline = now + sink.deadline + RESULT_GRACE;
                self.outputs.push_back(Output::Send(message));
            }
            self.dispatch_at(attempt.deadline);
        }
    }

    /// Takes the most urgent message that may be sent now. If one may be sent later, schedules a
    /// dispatch for then.
    fn next_batch(&mut self, sink: &Sink, delivery: &mut Delivery, now: Time) -> Option<Batch> {
        let usable_since = *delivery.usable_since.get_or_insert(now);
        // After a stall or a reconnection, first catch up with the writes of peers, because one of
        // them may have sent these alerts already.
        let must_not_send = now < self.catch_up_until || self.is_stopping;
        if delivery.queue.is_empty() || must_not_send || !self.is_sender(delivery) {
            return None;
        }

        // Three things can delay the message. The previous request must be answered or count as
        // slow. A pause that the sink has requested must end. And if the sink is new to this node,
        // the peers must have had time to learn that, or two nodes would both act as the sender.
        let last_is_slow_at = delivery
            .attempts
            .last()
            .map(|last| last.started + SLOW_SINK);
        let pause_ends_at = delivery.requested_pause.as_ref().map(|pause| pause.until);
        let is_clustered = self.members.is_some();
        let known_to_peers_at = is_clustered.then(|| usable_since + SPREAD);
        let earliest_start = last_is_slow_at.max(pause_ends_at).max(known_to_peers_at);
        if let Some(at) = earliest_start
            && at > now
        {
            self.dispatch_at(at);
            return None;
        }

        // After a failure, retries pause until `not_before`, so dispatch again then. A first
        // attempt may still be sent now.
        if delivery.retries.not_before > now {
            self.dispatch_at(delivery.retries.not_before);
        }
        take_batch(sink, delivery, now)
    }

    /// Resets the timer that limits how long alerts like those in `batch` wait to share a message.
    /// Call this when `batch` starts.
    ///
    /// For example, outages have waited and are sent together at 10:00. Without a reset, an outage
    /// at 10:01 would find its wait used up, and would be sent alone.
    fn reset_batching_timer(&self, delivery: &mut Delivery, batch: &Batch) {
        // Retries do not use the timer.
        if batch.is_retry() {
            return;
        }

        // The alerts of a queued message have waited already, and must not wait twice.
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
            .find_map(|alert| self.collection(delivery, alert));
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
        delivery.retries.record_start(&batch);
        // Update each group's count of unsent recoveries before the message is built, because the
        // recovery that leaves none closes the group.
        delivery.subtract_started_recoveries(&batch);
        self.reset_batching_timer(delivery, &batch);

        group_new_alerts(sink, &mut batch);
        let unconfirmed_writes = self.store_first_records(sink, delivery, &batch);

        let message = self.message(sink, delivery, &batch, wall);
        batch.closes_group = message.items.iter().any(|item| item.closes_group);
        let writes_deadline = now + SAFE_AFTER;
        delivery.attempts.push(Attempt {
            id: message.id,
            unsent: Some(Box::new(message)),
            batch,
            unconfirmed_writes,
            started: now,
            deadline: writes_deadline,
        });
    }

    /// Stores a delivery record for each alert in `batch` that has none, and returns the numbers of
    /// the writes. If this node dies while sending, the next sender then knows that the sink may
    /// need a recovery.
    fn store_first_records(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        batch: &Batch,
    ) -> BTreeSet<u64> {
        if Defect::NotifiesBeforeWriting.is_in(self.defect) {
            return BTreeSet::new();
        }

        let mut writes = BTreeSet::new();
        for alert in batch.alerts.iter().filter(|alert| alert.is_first) {
            delivery.put_record(&alert.id, alert.record.clone());
            writes.insert(self.write_records(sink, delivery, &alert.id));
        }
        writes
    }
}

/// Removes the next message from the queue, without the alerts that are outdated or must wait for a
/// response. Discards the messages that this leaves empty. The next evaluation finds the skipped
/// alerts again if they are still due.
fn take_batch(sink: &Sink, delivery: &mut Delivery, now: Time) -> Option<Batch> {
    // Concurrent requests may arrive in any order, and a recovery must not overtake its alert.
    let incidents_in_flight: BTreeSet<_> = delivery.in_flight().map(Alert::incident).collect();

    // A keyed sink sees a whole group as one incident, so a group's recoveries also wait while its
    // other alerts are in flight, and the reverse.
    let mut groups_sending_recoveries = BTreeSet::new();
    let mut groups_sending_other_alerts = BTreeSet::new();
    if sink.is_keyed {
        for alert in delivery.in_flight() {
            if alert.act == Act::Ends {
                groups_sending_recoveries.insert(alert.record.group);
            } else {
                groups_sending_other_alerts.insert(alert.record.group);
            }
        }
    }

    let must_wait = |alert: &Alert| {
        let could_overtake_in_group = if alert.act == Act::Ends {
            groups_sending_other_alerts.contains(&alert.record.group)
        } else {
            groups_sending_recoveries.contains(&alert.record.group)
        };
        incidents_in_flight.contains(&alert.incident()) || could_overtake_in_group
    };

    loop {
        let index = next_in_queue(delivery, now)?;
        let mut batch = delivery.queue.remove(index)?;
        batch
            .alerts
            .retain(|alert| !delivery.outdated.contains(&alert.id) && !must_wait(alert));
        if !batch.alerts.is_empty() {
            return Some(batch);
        }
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
