//! The last stage: sends the queued messages of one sink, and times them out.
//!
//! Messages are sent one at a time. If a request is slow, the next message is sent without waiting
//! for it, so that a request that hangs delays only its own alerts.

mod message;
mod outcome;

use std::collections::{BTreeSet, VecDeque};

use base::{Time, hash64};
use model::alerting::{Act, Answer, Message, Sink};

use super::alert::{Alert, Batch};
use super::context::{Context, Request};
use super::group::Groups;
use super::queue::{Queue, Upstream};
use super::records::{Records, Write};
use super::retries::Retries;
use super::route::Router;
use super::senders::Senders;
use crate::defect::Defect;
use crate::timing::{RESULT_GRACE, SAFE_AFTER, SLOW_SINK, SPREAD};

/// How many timed-out attempts are kept for their late response.
const LATE_MAX: usize = 16;

/// The messages that are in flight to one sink.
#[derive(Debug, Default)]
pub(super) struct Deliveries {
    /// Oldest first.
    attempts: Vec<Attempt>,
    /// The attempts whose response is overdue, but may still arrive.
    timed_out: VecDeque<Attempt>,
    /// Since when this node has been able to send to the sink.
    usable_since: Option<Time>,
}

/// The other parts of the sink's pipeline, which this stage tells of each attempt and its result.
pub(super) struct Stages<'a> {
    pub(super) sink: &'a Sink,
    pub(super) records: &'a mut Records,
    pub(super) retries: &'a mut Retries,
    pub(super) senders: &'a mut Senders,
    pub(super) router: &'a mut Router,
    pub(super) groups: &'a mut Groups,
    pub(super) queue: &'a mut Queue,
    /// Set when a result may have changed which alerts are retried together.
    pub(super) have_retries_changed: bool,
}

/// One try to send a message.
#[derive(Debug)]
struct Attempt {
    id: u64,
    /// The message, until it is handed to the agent.
    unsent: Option<Box<Message>>,
    batch: Batch,
    /// The positions of the alerts, in the order of their ids.
    positions_by_id: Vec<usize>,
    /// The numbers of the writes that must be durable before the message is sent, by their progress.
    queued_writes: BTreeSet<u64>,
    unconfirmed_writes: BTreeSet<u64>,
    started: Time,
    /// The deadline for the writes once all are issued, or for the response once the message is sent.
    deadline: Time,
}

impl Attempt {
    fn alerts_about(&self, id: &str) -> impl Iterator<Item = &Alert> {
        let alert_at = |position: &usize| &self.batch.alerts[*position];
        let positions = &self.positions_by_id;
        let first = positions.partition_point(|position| *alert_at(position).id < *id);
        let from_first = positions[first..].iter().map(alert_at);
        from_first.take_while(move |alert| *alert.id == *id)
    }
}

impl Deliveries {
    pub(super) const fn is_sending(&self) -> bool {
        !self.attempts.is_empty()
    }

    pub(super) fn is_in_flight(&self, alert: &Alert) -> bool {
        let mut sent = self.in_flight_about(&alert.id);
        sent.any(|sent| sent.key() == alert.key())
    }

    fn in_flight_about(&self, id: &str) -> impl Iterator<Item = &Alert> {
        let attempts = self.attempts.iter();
        attempts.flat_map(move |attempt| attempt.alerts_about(id))
    }

    pub(super) fn groups_with_recoveries(&self) -> BTreeSet<u64> {
        self.groups_in_flight(|act| act == Act::Ends)
    }

    fn groups_in_flight(&self, selects: impl Fn(Act) -> bool) -> BTreeSet<u64> {
        let batches = self.attempts.iter().map(|attempt| &attempt.batch);
        let alerts = batches
            .filter(|it| selects(it.act()))
            .flat_map(|it| &it.alerts);
        alerts.map(|alert| alert.record.group).collect()
    }

    /// Notes that this node cannot send to the sink.
    pub(super) const fn note_unusable(&mut self) {
        self.usable_since = None;
    }

    /// Times out overdue messages, starts the next queued one, and sends those that are ready.
    pub(super) fn dispatch(&mut self, cx: &mut Context, stages: &mut Stages<'_>) {
        self.time_out_attempts(cx, stages);

        if let Some(batch) = self.next_batch(cx, stages) {
            stages.retries.record_start(&batch);
            match cx.node.bad_links.error(stages.sink) {
                // A request could hang until the network returns, and then deliver stale alerts.
                Some(error) => {
                    stages.apply_answer(cx, &batch, &Answer::Refused(error));
                    cx.agenda.evaluate_soon();
                }
                None => self.start_attempt(cx, stages, batch),
            }
            cx.agenda.dispatch_at(cx.now + SLOW_SINK);
        }

        self.send_ready_messages(cx, stages.sink);
    }

    fn time_out_attempts(&mut self, cx: &mut Context, stages: &mut Stages<'_>) {
        let now = cx.now;
        let is_overdue =
            |attempt: &mut Attempt| attempt.unsent.is_none() && attempt.deadline <= now;
        for attempt in self.attempts.extract_if(.., is_overdue) {
            let answer = Answer::Lost("the request timed out".into());
            stages.apply_answer(cx, &attempt.batch, &answer);
            self.timed_out.push_front(attempt);
            self.timed_out.truncate(LATE_MAX);
            cx.agenda.evaluate_soon();
        }
    }

    /// Hands over the messages whose records are durable, or that have waited [`SAFE_AFTER`] for that
    /// since their last write.
    fn send_ready_messages(&mut self, cx: &mut Context, sink: &Sink) {
        let attempts = self.attempts.iter_mut();
        for attempt in attempts.filter(|attempt| attempt.queued_writes.is_empty()) {
            let is_ready = attempt.unconfirmed_writes.is_empty() || attempt.deadline <= cx.now;
            if is_ready && let Some(message) = attempt.unsent.take() {
                attempt.deadline = cx.now + sink.deadline + RESULT_GRACE;
                cx.agenda.note_step(message.items.len(), cx.now);
                cx.outbox.push(Request::Send(message));
            }
            cx.agenda.dispatch_at(attempt.deadline);
        }
    }

    /// Takes the most urgent message that may be sent now. If one may be sent later, schedules a
    /// dispatch for then.
    fn next_batch(&mut self, cx: &mut Context, stages: &mut Stages<'_>) -> Option<Batch> {
        let usable_since = *self.usable_since.get_or_insert(cx.now);
        let node = &cx.node;
        let must_not_send =
            cx.now < node.catch_up_until || node.is_handing_over || node.is_stopping;
        if stages.queue.is_empty() || must_not_send || !stages.senders.is_this_node(cx) {
            return None;
        }

        let previous_is_slow_at = self.attempts.last().map(|it| it.started + SLOW_SINK);
        // Let the peers learn that this node can use the sink, or two nodes would both send.
        let known_to_peers_at = node.is_clustered().then(|| usable_since + SPREAD);
        let earliest = previous_is_slow_at.max(known_to_peers_at);
        if let Some(at) = earliest.max(stages.senders.paused_until())
            && at > cx.now
        {
            cx.agenda.dispatch_at(at);
            return None;
        }
        if stages.retries.back_off_end() > cx.now {
            cx.agenda.dispatch_at(stages.retries.back_off_end());
        }

        // Concurrent requests may arrive in any order, so an alert waits for those about its incident.
        // Within the group of a keyed sink, recoveries and the other alerts also wait for each other.
        let is_keyed = stages.sink.is_keyed;
        let with_recoveries = self.groups_in_flight(|act| is_keyed && act == Act::Ends);
        let with_others = self.groups_in_flight(|act| is_keyed && act != Act::Ends);
        let could_overtake = |alert: &Alert| {
            let conflicting = match alert.act {
                Act::Ends => &with_others,
                Act::Begins | Act::Repeats | Act::Acknowledges => &with_recoveries,
            };
            let mut sent = self.in_flight_about(&alert.id);
            conflicting.contains(&alert.record.group)
                || sent.any(|it| it.record.kind == alert.record.kind)
        };
        stages
            .queue
            .take(stages.retries, cx.now, self.attempts.len(), could_overtake)
    }

    /// Stores the records of the new incidents in `batch`, and builds its message. If this node dies
    /// while sending, the next sender then knows that the sink may need a recovery.
    fn start_attempt(&mut self, cx: &mut Context, stages: &mut Stages<'_>, mut batch: Batch) {
        cx.agenda.note_step(batch.alerts.len(), cx.now);
        stages.groups.note_start(&batch);
        let upstream = Upstream {
            sink: stages.sink,
            records: stages.records,
            retries: stages.retries,
            groups: stages.groups,
        };
        stages.queue.note_start(cx, upstream, &batch);
        group_new_alerts(stages.sink, &mut batch);

        let mut queued_writes = BTreeSet::new();
        let mut unconfirmed_writes = BTreeSet::new();
        let must_store = !Defect::NotifiesBeforeWriting.is_in(cx.defect);
        // The writes may take several turns, so store the first alert last. If this node dies in
        // between, the next sender can derive the same key from that alert for the alerts that
        // have no record yet.
        for alert in batch
            .alerts
            .iter()
            .rev()
            .filter(|it| it.is_first && must_store)
        {
            stages.records.put(&alert.id, alert.record.clone());
            match stages.records.write(cx, &alert.id) {
                Write::Queued(number) => queued_writes.insert(number),
                Write::Issued(number) => unconfirmed_writes.insert(number),
            };
        }

        let message = stages.message(cx, &batch);
        batch.closes_group = message.items.iter().any(|item| item.closes_group);
        // This is cheap, because the alerts are nearly in that order.
        let mut positions_by_id = Vec::from_iter(0..batch.alerts.len());
        positions_by_id.sort_by_key(|position| &batch.alerts[*position].id);
        self.attempts.push(Attempt {
            id: message.id,
            unsent: Some(Box::new(message)),
            batch,
            positions_by_id,
            queued_writes,
            unconfirmed_writes,
            started: cx.now,
            deadline: cx.now + SAFE_AFTER,
        });
    }

    /// Gives a write that has just left the queue [`SAFE_AFTER`] to become durable.
    pub(super) fn note_write_issued(&mut self, cx: &mut Context, number: u64) {
        for attempt in &mut self.attempts {
            if attempt.queued_writes.remove(&number) {
                attempt.unconfirmed_writes.insert(number);
                attempt.deadline = cx.now + SAFE_AFTER;
                cx.agenda.dispatch_at(attempt.deadline);
            }
        }
    }

    /// Notes that a write is durable, and returns whether a message has waited only for that.
    pub(super) fn confirm_write(&mut self, number: u64) -> bool {
        self.attempts.iter_mut().any(|attempt| {
            attempt.unconfirmed_writes.remove(&number)
                && attempt.unconfirmed_writes.is_empty()
                && attempt.queued_writes.is_empty()
        })
    }

    /// Applies the result of the message `id`, which may be in flight or have timed out.
    pub(super) fn answered(
        &mut self,
        cx: &mut Context,
        stages: &mut Stages<'_>,
        id: u64,
        answer: &Answer,
    ) {
        let has_id = |attempt: &Attempt| attempt.id == id;
        let (attempt, counts_for_sink) = if let Some(index) = self.attempts.iter().position(has_id)
        {
            // A request that this node has cancelled is not a failure of the sink.
            let is_cancelled = cx.node.is_stopping && matches!(answer, Answer::Refused(_));
            (self.attempts.remove(index), !is_cancelled)
        } else if let Some(index) = self.timed_out.iter().position(has_id)
            && let Some(late) = self.timed_out.remove(index)
            && !Defect::LateResponsesIgnored.is_in(cx.defect)
        {
            // The timeout has counted as a failure. A success corrects that, and an error does not
            // count a second time.
            (late, *answer == Answer::Delivered)
        } else {
            return;
        };

        if counts_for_sink {
            stages.apply_answer(cx, &attempt.batch, answer);
        } else {
            stages.update_records(cx, &attempt.batch, answer);
        }
    }

    /// Cancels the messages that were not handed to the agent yet, and reverts their records.
    pub(super) fn withdraw_unsent(&mut self, cx: &mut Context, stages: &mut Stages<'_>) {
        for attempt in self.attempts.extract_if(.., |it| it.unsent.is_some()) {
            stages.update_records(cx, &attempt.batch, &Answer::Refused("withdrawn".into()));
        }
    }
}

/// Puts the new alerts in `batch` into one new group. An alert that has joined a group, or has one
/// from an earlier attempt, stays in that group.
fn group_new_alerts(sink: &Sink, batch: &mut Batch) {
    let mut new_key = None;
    for alert in &mut batch.alerts {
        if alert.is_first && !alert.record.has_group() {
            alert.record.group = *new_key.get_or_insert_with(|| group_key(sink, alert));
        }
    }
}

/// Derives a group's key from its `first` alert, so that two nodes that send the same message agree.
fn group_key(sink: &Sink, first: &Alert) -> u64 {
    let kind = first.record.kind.name();
    let text = format!(
        "{}\0{}\0{kind}\0{}",
        sink.name, first.id, first.record.began.0
    );
    // Zero is reserved for `NO_GROUP`.
    hash64(text.as_bytes()).max(1)
}
