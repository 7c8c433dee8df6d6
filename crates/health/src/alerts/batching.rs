//! Groups the pending alerts of one sink into a queue of messages.
//!
//! Related alerts are batched. When a target goes down, its alert waits for other targets that are failing.
//! When a target recovers, its recovery waits for the targets that were reported down in the same message.
//! New alerts never share a message with alerts whose delivery has failed before.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Time, Wall};

use super::delivery::{Alert, Batch, Delivery, Priority};
use super::due::{Due, Evaluation};
use super::retry::Retries;
use super::sender::{FAILING, Failure, REJECTED, THROTTLED};
use super::silences::Coverage;
use super::{Act, Alerts, Hours, Kind, SLICE_EVERY, Sink, after};
use crate::defect::Defect;
use crate::timing::{
    BACKLOG, BATCH_WAIT_MAX, LOSSY_MAX, OVERDUE, PEER_VERDICT_WAIT, POLL_EVERY, RECHECK, SETTLE,
};

/// The most alerts in one message.
const ITEMS_MAX: usize = 10_000;

impl Alerts {
    /// Begins to rebuild a sink's queue from the current state.
    pub(super) fn begin_evaluation(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        now: Time,
        wall: Wall,
    ) {
        delivery.queue.clear();
        delivery.outdated.clear();
        if self.avoided.error(sink).is_some() || self.avoided.is_lossy(sink) {
            delivery.avoided_since.get_or_insert(now);
        } else if let Some(since) = delivery.avoided_since.take()
            && now.since(since) >= SETTLE
        {
            delivery.settled_at = now + BACKLOG;
        }
        // `awaited` delays the recovery of a delivery record that arrived before its incident. Remove expired
        // delays, but not while this node's link is lossy, because the incident may be in transit.
        if !self.avoided.is_lossy(sink) {
            let records = &delivery.records;
            delivery.awaited.retain(|id, until| {
                let mut records = records.get(id).into_iter().flatten();
                // No check on this node would find a peer's fault, so only that peer can report it.
                let is_fault =
                    super::node_of_fault(id).is_some() && !self.subjects.contains_key(id);
                let is_delayed =
                    self.has_lossy_peer && (is_fault || records.all(|it| it.times == 0));
                *until + LOSSY_MAX * u32::from(is_delayed) > now
            });
        }
        if let Some(until) = delivery.awaited.values().min() {
            self.wake((*until).max(now + POLL_EVERY * 4));
        }
        let failure = delivery.failures.get(FAILING);
        let has_backlog = failure.is_some_and(|it| after(it.at, SETTLE) <= wall);
        if std::mem::replace(&mut delivery.has_backlog, has_backlog) && failure.is_none() {
            self.backlog_until = now + BACKLOG;
        }
        if self.backlog_until > now {
            self.wake(self.backlog_until);
        }
        if delivery.settled_at > now {
            self.wake(delivery.settled_at);
        }
        delivery.held.retain(|id, _| self.subjects.contains_key(id));
        if !self.is_complete || now < self.hold_until {
            // This node may not know all incidents yet. Try again later, because a missing incident would be
            // mistaken for a recovery.
            return self.wake(self.hold_until.max(now + POLL_EVERY));
        }
        if let Some((at, node)) = delivery.failures.next_expiry() {
            self.wake(at);
            if at <= now {
                self.set_failure(sink, delivery, now, node, None);
            }
        }
        self.exclude_older_releases(sink, delivery, now, wall);
        self.defer_to_peers(sink, delivery, now, wall);
        if !self.is_sender(delivery) {
            (delivery.begins_since, delivery.ends_since) = (None, None);
            delivery.warnings_since.clear();
            delivery.rechecks.clear();
            (delivery.repeat_at, delivery.postponed) = (now, None);
            delivery.explained.clear();
            return;
        }
        if let Some(every) = sink.repeat {
            if now >= delivery.repeat_at {
                delivery.repeat_at = now + every;
                delivery.repeated.clear();
            }
            self.wake(delivery.repeat_at);
        }
        if sink.hours.is_some() && !self.subjects.is_empty() {
            self.wake_at(now, wall, Hours::next_minute(wall));
        }
        delivery.groups.clear();
        delivery.members.clear();
        delivery.evaluation = Some(Due::new(sink, delivery, wall));
    }

    /// Searches the next slice of targets and nodes for due alerts. After the last, fills the sink's queue.
    pub(super) fn continue_evaluation(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        now: Time,
        wall: Wall,
        fails: &dyn Fn() -> bool,
    ) {
        let Some(mut due) = delivery.evaluation.take() else {
            return;
        };
        let evaluation = Evaluation {
            sink,
            subjects: &self.subjects,
            stable_at: &self.stable_at,
            silences: &mut self.silences,
            wall,
            awaits_targets: self.awaits_targets,
            defect: self.defect,
            due: &mut due,
        };
        let is_finished = evaluation.compare(delivery, self.slice);
        for (id, record) in due.rechecks.drain(..) {
            delivery.outdated.insert(Arc::clone(&id));
            delivery.put(&id, record);
            self.write_records(sink, delivery, &id);
        }
        if !is_finished {
            (delivery.evaluation, self.next_slice) = (Some(due), Some(now + SLICE_EVERY));
            return;
        }
        delivery.count_recoveries(&due.alerts);
        // Drop the alerts of targets and nodes that have changed since the search for due alerts began.
        due.alerts.retain(|it| !delivery.outdated.contains(&it.id));
        if due.are_silences_old {
            self.refresh_silences(now, wall);
            due.alerts.retain(|it| {
                let Some(subject) = self.subjects.get(&it.id).filter(|_| it.act == Act::Begins)
                else {
                    return true;
                };
                let coverage = self
                    .silences
                    .coverage(&it.id, subject, (it.record.kind, None));
                due.is_incomplete |= coverage == Coverage::Unknown;
                coverage == Coverage::Clear
            });
        }
        if self.avoided.is_lossy(sink) {
            due.alerts
                .retain(|it| it.act != Act::Begins || !self.lacks_uplink(&it.id));
        }
        if let Some(next) = due.next {
            self.wake_at(now, wall, next);
        }
        for alert in due.alerts.iter_mut().filter(|alert| alert.is_first) {
            alert.record.group = delivery.retries.get(alert).map_or(0, |retry| retry.group);
        }
        let left_open = delivery.left_open.iter();
        let emptied = left_open.filter(|(group, _)| !delivery.groups.contains_key(group));
        due.alerts.extend(emptied.map(|(_, alert)| alert.clone()));
        due.alerts
            .extend(self.due_acknowledgements(sink, delivery, now, wall));
        self.drop_needless_recoveries(sink, delivery, &mut due.alerts);
        self.keep_failing_while_in_doubt(sink, delivery, &due.alerts, now);
        if !due.is_incomplete && delivery.outdated.is_empty() {
            delivery.retries.retain(&due.alerts);
            if due.alerts.is_empty() && delivery.attempts.is_empty() && !due.has_pending {
                self.clear_failures(sink, delivery, now);
            }
        }
        let groups = std::mem::take(&mut due.groups);
        if let Some(next) = groups.arrange(sink, delivery, &self.subjects, &mut due.alerts, wall) {
            self.wake_at(now, wall, next);
        }
        self.is_dirty |= !delivery.rechecks.is_empty();
        self.collect_warnings(sink, delivery, &mut due.alerts, now);
        self.enqueue(sink, delivery, due, now, wall, fails);
    }

    /// If this node's link to the sink is lossy, stores a failure so that another node becomes the sender.
    /// Waiting for a failed request is not enough, because this node may never learn that an alert is due.
    fn defer_to_peers(&mut self, sink: &Sink, delivery: &mut Delivery, now: Time, wall: Wall) {
        let is_idle = delivery.attempts.is_empty() && delivery.failures.get(&self.me).is_none();
        if is_idle && delivery.order.len() > 1 && self.avoided.is_lossy(sink) {
            let failure = Failure {
                at: delivery.failures.timestamp(wall),
                since: delivery.failing_since().unwrap_or(wall),
                why: "the connection loses packets".into(),
                times: 1,
                is_partial: true,
            };
            self.set_failure(sink, delivery, now, Arc::clone(&self.me), Some(failure));
        }
    }

    /// Stops nodes that run older releases from becoming the sender, by storing a [`Failure`] for each of
    /// them. Those releases do not know gaps or targets that are restricted to zones (`from`), and would send
    /// false recoveries for both. Only the first up-to-date node in `delivery.order` stores the failures.
    fn exclude_older_releases(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        now: Time,
        wall: Wall,
    ) {
        let members = self.members.iter().flatten();
        let older = members.filter(|(member, able)| {
            !able.knows_gaps || self.needs_zones && !member.supports_zones
        });
        let older: Vec<_> = older.map(|(member, _)| Arc::clone(&member.name)).collect();
        if delivery.order.iter().find(|node| !older.contains(node)) != Some(&self.me) {
            return;
        }
        for node in older {
            if delivery.failures.get(&node).is_none() {
                let failure = Failure {
                    at: wall,
                    since: delivery.failing_since().unwrap_or(wall),
                    why: format!("node '{node}' runs a release that would omit alerts; upgrade it")
                        .into(),
                    times: 1,
                    is_partial: true,
                };
                self.set_failure(sink, delivery, now, node, Some(failure));
            }
        }
    }

    pub(super) fn is_sender(&self, delivery: &Delivery) -> bool {
        match Defect::of(self.defect) {
            Some(Defect::AllNodesSend) => true,
            Some(Defect::NoSenderTakesOver) => delivery.order.first() == Some(&self.me),
            _ => delivery.failures.sender(&delivery.order) == Some(&self.me),
        }
    }

    /// Clears a sink's failures once nothing is left to send. Normally, a successful delivery clears them.
    fn clear_failures(&mut self, sink: &Sink, delivery: &mut Delivery, now: Time) {
        delivery.retries = Retries::default();
        if let Some((_, failure)) = &mut delivery.postponed {
            // Setting `is_partial` stops the sink from counting as failing, but keeps its requested pause.
            failure.is_partial = true;
        }
        for node in [&*self.me, REJECTED, THROTTLED, FAILING].map(Arc::from) {
            let is_deferring = delivery.failures.get(&node).is_some_and(|it| it.is_partial);
            if !(node == self.me && is_deferring && self.avoided.is_lossy(sink)) {
                self.set_failure(sink, delivery, now, node, None);
            }
        }
    }

    /// Drops the recoveries that the sink is not subscribed to or keeps rejecting, and deletes their records.
    fn drop_needless_recoveries(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        alerts: &mut Vec<Alert>,
    ) {
        alerts.retain(|alert| {
            let Alert {
                id, act, record, ..
            } = alert;
            // A receiver that tracks incidents needs even the end of an event.
            let tracks_incidents = sink.is_keyed || sink.repeat.is_some();
            let is_needless = *act == Act::Ends
                && (!sink.subscriptions.up
                    || record.kind.is_event() && !tracks_incidents
                    || delivery.retries.is_exhausted(sink, alert)
                    || self.abandons_recovery(alert)
                    || !record.is_delivered && Defect::RecoveryNeedsDelivery.is_in(self.defect));
            if is_needless {
                delivery.take(id, record);
                self.close_group(sink, delivery, record.group);
                self.write_records(sink, delivery, id);
            }
            !is_needless
        });
    }

    fn enqueue(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        due: Due,
        now: Time,
        wall: Wall,
        fails: &dyn Fn() -> bool,
    ) {
        let new = |act| {
            let is_new = |a: &&Alert| a.act == act && delivery.is_unattempted(a);
            due.alerts.iter().filter(is_new).collect::<Vec<&Alert>>()
        };
        let mut begins = new(Act::Begins);
        let mut ends = new(Act::Ends);
        // If a target or node has recovered and failed again, hold the new alert until the recovery has been
        // attempted, so that the sink receives them in order.
        let incident = |alert: &Alert| (Arc::clone(&alert.id), alert.record.kind);
        let ending: BTreeSet<_> = ends.iter().copied().map(incident).collect();
        let blocked = begins.iter().copied().map(incident);
        let blocked: BTreeSet<_> = blocked.filter(|one| ending.contains(one)).collect();

        // Warnings have been collected already.
        let is_outage = |alert: &Alert| alert.record.kind == Kind::Outage;
        begins.retain(|alert| is_outage(alert));
        ends.retain(|alert| is_outage(alert));
        let begins_wait = waited(&mut delivery.begins_since, &begins, now).is_some_and(|waited| {
            // If another alert becomes due soon because its delay (`sink.after`) ends, wait for that alert.
            let is_soon =
                |next| !sink.after.is_zero() && next <= after(wall, BATCH_WAIT_MAX - waited);
            // Each node that takes over as sender restarts the batching timer, which could delay an alert
            // again and again. Stop batching once an outage alert has been due for `OVERDUE`.
            let is_overdue = |Alert { id, record, .. }: &&Alert| {
                let Some(subject) = self.subjects.get(id) else {
                    return false;
                };
                // An outage that follows a gap has the gap's start, but is due only since its verdict.
                let due = after(record.began, sink.after).max(subject.since);
                let is_verdict = !subject.is_unchecked && !subject.is_node;
                is_verdict && after(due, OVERDUE) <= wall
            };
            due.is_incomplete
                || due.awaits_rechecks
                || due.awaits_checks && waited < RECHECK
                || due.next.is_some_and(is_soon)
                || !(self.members.is_some() && begins.iter().any(is_overdue))
                    && self.expects_more(&begins, waited, now, wall, fails)
        });
        let ends_wait = waited(&mut delivery.ends_since, &ends, now).is_some_and(|waited| {
            ends.iter().any(|end| {
                delivery.is_open(end.record.group)
                    && self
                        .subjects
                        .get(&end.id)
                        .is_some_and(|s| waited < s.rises_in)
            })
        });
        if begins_wait || ends_wait {
            self.wake(now + POLL_EVERY);
        }

        let is_keyed = sink.is_keyed && !Defect::GroupsShareAMessage.is_in(self.defect);
        let mut batches: BTreeMap<_, Vec<Alert>> = BTreeMap::new();
        for alert in due.alerts {
            let retry = delivery.retries.get(&alert);
            let record = &alert.record;
            if let Some(retry) = retry.filter(|retry| retry.not_before > now) {
                self.wake(retry.not_before);
                continue;
            }
            let doubt = alert.doubt();
            if let Some(at) = doubt.and_then(|it| it.wait_until(wall)) {
                self.wake_at(now, wall, at);
                continue;
            }
            let is_new = delivery.is_unattempted(&alert);
            let is_blocked = is_new && blocked.contains(&incident(&alert));
            let may_wait = is_new && is_outage(&alert);
            let priority = match alert.act {
                Act::Begins if is_blocked || may_wait && begins_wait => continue,
                Act::Begins
                    if record.kind == Kind::Outage
                        && (record.times == 0 || !record.is_delivered) =>
                {
                    Priority::Outage
                }
                Act::Ends if is_blocked => Priority::BlockingRecovery,
                Act::Ends if may_wait && ends_wait => continue,
                Act::Ends => Priority::Recovery,
                Act::Begins | Act::Repeats | Act::Acknowledges => Priority::Routine,
            };
            let attempt = (!is_new, retry.map(|retry| retry.batch));
            let content = (
                alert.act,
                record.kind,
                is_keyed.then_some(record.group),
                record.reached.clone(),
            );
            let key = (
                priority,
                retry
                    .map(|it| it.failures)
                    .or(doubt.map(|it| it.attempts.into())),
                attempt,
                content,
            );
            batches.entry(key).or_default().push(alert);
        }
        for ((priority, failures, ..), alerts) in batches {
            let batch = |alerts: &[Alert]| Batch {
                alerts: alerts.to_vec(),
                priority,
                failures,
                closes_group: false,
            };
            delivery.queue.extend(alerts.chunks(ITEMS_MAX).map(batch));
        }
        // Among retries, send the smallest message first, because it is the most likely to succeed.
        delivery.queue.make_contiguous().sort_by_key(|batch| {
            let retry = batch
                .failures
                .map(|failures| (failures, batch.alerts.len()));
            (batch.priority.min(Priority::Recovery), retry)
        });
    }

    /// Whether the new alerts (`begins`) should wait because more targets are likely to go down. Returns true
    /// if checks are failing on this node. This node cannot see the checks of other nodes, so it also returns
    /// true for about one check interval if `begins` holds at least two recent outages.
    fn expects_more(
        &mut self,
        begins: &[&Alert],
        waited: Duration,
        now: Time,
        wall: Wall,
        fails: &dyn Fn() -> bool,
    ) -> bool {
        let mut fresh = begins.iter().filter_map(|alert| {
            let subject = self.subjects.get(&alert.id)?;
            // An outage that follows a gap has the gap's start.
            let began = alert
                .record
                .began
                .max(subject.outages.starts().next().unwrap_or(Wall(i64::MIN)));
            (after(began, BATCH_WAIT_MAX) > wall).then_some(subject)
        });
        if fresh.clone().nth(1).is_some() && fresh.any(|subject| waited < subject.falls_in) {
            return true;
        }
        if fails() {
            self.failing = Some(now);
        }
        self.failing
            .is_some_and(|at| now.since(at) < PEER_VERDICT_WAIT)
    }
}

/// Returns how long `alerts` have waited; `None` if there are none or the wait has reached
/// [`BATCH_WAIT_MAX`]. Sets `since` when the first alert appears, and clears it when no alert is left.
fn waited(since: &mut Option<Time>, alerts: &[&Alert], now: Time) -> Option<Duration> {
    *since = alerts.first().map(|_| since.unwrap_or(now));
    since
        .map(|since| now.since(since))
        .filter(|waited| *waited < BATCH_WAIT_MAX)
}
