//! Runs the evaluation of one sink: decides whether this node is its sender, searches for the due
//! alerts slice by slice, and drops those that must not be sent.
//!
//! Start reading at [`Alerts::begin_evaluation`]. `due.rs` has the search, and `sorting.rs` queues
//! its result.
//!
//! - An *evaluation* is one search for the alerts that are due for a sink. It runs in *slices* of a
//!   limited number of subjects, so that it does not delay checks.
//! - A *subject* is a target or a node. An *incident* is one thing that is wrong with it: an
//!   outage, or a *warning*, such as an expiring certificate.
//! - A *gap* is a time in which no node can check a target, and a *fault* is a failure of a node
//!   itself, such as a full disk.
//! - A *delivery record* is the stored note that a sink has received, or may have received, an
//!   alert. It is written before the first request, and deleted once the recovery is delivered.
//! - The *sender* is the one node that currently sends to a sink. A node that fails to reach the
//!   sink stores a *failure* under its own name, which makes the next node take over.
//! - A failure of the sink as a whole is stored under a reserved key, so it does not change the
//!   sender. [`SINK_FAILING_KEY`] says that the sink does not work, [`SINK_THROTTLED_KEY`] that it
//!   has asked for a pause, and [`SINK_REJECTED_KEY`] that it does not accept some message.
//! - A *dead man's switch* is an external monitor that raises an alarm unless nodes call it
//!   regularly. Each call claims that alerting works.
//! - A *lossy* link loses many packets, so requests and the writes of peers may be minutes late.
//! - A *group* is the incidents that were first sent in one message, and those that joined them
//!   later. They share one id, by which a *keyed* sink, such as PagerDuty, tracks them as one. A
//!   group is *open* while one of its delivered incidents has not ended.
//! - A target whose outage has joined a group gets a *recheck* after a while: a check that moves it
//!   to a new group if it still fails, so that a pager rings for it.

use std::sync::Arc;

use base::{Duration, Time, Wall};

use super::cursor::Cursor;
use super::delivery::{Alert, Delivery};
use super::due::{Due, Evaluation};
use super::record::NO_GROUP;
use super::retry::Retries;
use super::sender::{Failure, SINK_FAILING_KEY, SINK_REJECTED_KEY, SINK_THROTTLED_KEY};
use super::silences::{Query, Suppression};
use super::sorting::{Selection, Sorting, SortingTurn};
use super::{Act, Alerts, DeliveryRecord, Hours, SLICE_EVERY, Sink, after, node_of_fault};
use crate::defect::Defect;
use crate::timing::{BACKLOG, LOSSY_MAX, POLL_EVERY, SETTLE};

/// After a failure of this length, alerts may have piled up.
const LONG_FAILURE: Duration = SETTLE;
/// How long dead man's switches are not called after such a failure, so that those alerts are sent
/// first.
const SWITCH_SUSPENSION: Duration = BACKLOG;

impl Alerts {
    /// Starts the search for a sink's due alerts, if this node is the one that sends to the sink.
    /// The other nodes only update their timers and the choice of the sender.
    pub(super) fn begin_evaluation(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        now: Time,
        wall: Wall,
    ) {
        self.discard_previous_evaluation(delivery);
        self.expire_awaited_incidents(sink, delivery, now);

        // A call to a dead man's switch claims that alerting works. Suspend those calls after a
        // long failure, so that the piled-up alerts are sent first.
        self.suspend_switch_after_bad_link(sink, delivery, now);
        self.suspend_all_switches_after_failure(delivery, now, wall);

        // Wait until this node knows all incidents, because a missing one looks like a recovery.
        if !self.knows_all_incidents(now) {
            self.evaluate_at(self.catch_up_until.max(now + POLL_EVERY));
            return;
        }

        self.update_sender_choice(sink, delivery, now, wall);
        if !self.is_sender(delivery) {
            reset_sender_state(delivery, now);
            return;
        }

        self.schedule_repeats(sink, delivery, now);
        // The sink's hours may begin or end at the next full minute.
        if sink.hours.is_some() && !self.subjects.is_empty() {
            self.evaluate_at_wall(now, wall, Hours::next_minute(wall));
        }

        start_search(sink, delivery, wall);
    }

    /// Updates the stored failures, which decide which node sends. Expires the oldest, and stores
    /// one for this node if its link is lossy.
    fn update_sender_choice(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        now: Time,
        wall: Wall,
    ) {
        self.expire_oldest_failure(sink, delivery, now);
        self.defer_to_peers(sink, delivery, now, wall);
    }

    /// Discards the messages that the previous evaluation has queued, and its notes on subjects
    /// that have changed or are no longer tracked.
    fn discard_previous_evaluation(&self, delivery: &mut Delivery) {
        delivery.queue.clear();
        delivery.outdated.clear();

        let mut subjects = Cursor::new(&self.subjects);
        delivery
            .silenced_by
            .retain(|id, _| subjects.get(id).is_some());
    }

    /// Ends the overdue waits in [`Delivery::awaited_incidents`], and schedules an evaluation for
    /// the next.
    ///
    /// A peer's delivery record may arrive before its incident, which looks as if the incident had
    /// ended. The recovery therefore waits. If the incident has not arrived in time, it really has
    /// ended, and the recovery is sent.
    fn expire_awaited_incidents(&mut self, sink: &Sink, delivery: &mut Delivery, now: Time) {
        // Nothing expires while this node's link is lossy, because the incident may be in transit.
        if !self.bad_links.is_lossy(sink) {
            delivery.awaited_incidents.retain(|id, until| {
                if now < *until {
                    return true;
                }
                let records = delivery.records.get(id).map_or(&[][..], Vec::as_slice);
                now < *until + self.extra_wait_for_lossy_peer(id, records)
            });
        }

        // A wait that a lossy link has extended is past its time already, so poll it every second.
        if let Some(until) = delivery.awaited_incidents.values().min() {
            self.evaluate_at((*until).max(now + POLL_EVERY * 4));
        }
    }

    /// How much longer to delay the recovery for `id` because a peer's writes may arrive late.
    fn extra_wait_for_lossy_peer(&self, id: &str, records: &[DeliveryRecord]) -> Duration {
        if self.has_lossy_peer && self.could_late_write_cancel_recovery(id, records) {
            LOSSY_MAX
        } else {
            Duration::ZERO
        }
    }

    /// Whether a write that is still in transit could show that the sink needs no recovery for the
    /// `records` about `id`.
    fn could_late_write_cancel_recovery(&self, id: &str, records: &[DeliveryRecord]) -> bool {
        // Only a node itself can report its fault, such as a full disk. While that report is
        // missing, the fault may still exist.
        let lacks_fault_report = node_of_fault(id).is_some() && !self.subjects.contains_key(id);
        // A peer writes a record before it sends the alert, and deletes it if the sending fails.
        let may_alert_be_unsent = records.iter().all(|record| record.delivery_count == 0);
        lacks_fault_report || may_alert_be_unsent
    }

    /// Suspends the calls to `sink`, if it is a dead man's switch, when this node's link to it
    /// works again after [`LONG_FAILURE`] or more. Those calls claim that alerting works, so the
    /// piled-up alerts must go first.
    fn suspend_switch_after_bad_link(&mut self, sink: &Sink, delivery: &mut Delivery, now: Time) {
        let is_link_bad = self.bad_links.error(sink).is_some() || self.bad_links.is_lossy(sink);
        if is_link_bad {
            delivery.bad_link_since.get_or_insert(now);
        } else if let Some(since) = delivery.bad_link_since.take()
            && now.since(since) >= LONG_FAILURE
        {
            delivery.switch_suspended_until = now + SWITCH_SUSPENSION;
        }

        // Evaluate again when the suspension ends, so that the status allows the calls again.
        if delivery.switch_suspended_until > now {
            self.evaluate_at(delivery.switch_suspended_until);
        }
    }

    /// Suspends the calls to all dead man's switches for a while when a sink works again after a
    /// long failure. Those calls claim that alerting works, so the piled-up alerts must go first.
    fn suspend_all_switches_after_failure(
        &mut self,
        delivery: &mut Delivery,
        now: Time,
        wall: Wall,
    ) {
        let has_long_failure_ended = track_long_failure(delivery, wall);
        if has_long_failure_ended {
            self.all_switches_suspended_until = now + SWITCH_SUSPENSION;
        }

        // Evaluate again when the suspension ends, so that its end is published.
        if self.all_switches_suspended_until > now {
            self.evaluate_at(self.all_switches_suspended_until);
        }
    }

    /// Deletes the oldest stored failure if it has expired, so that its node may become the sender again.
    fn expire_oldest_failure(&mut self, sink: &Sink, delivery: &mut Delivery, now: Time) {
        if let Some((at, node)) = delivery.failures.next_expiry() {
            self.evaluate_at(at);
            if at <= now {
                self.clear_failure(sink, delivery, now, node);
            }
        }
    }

    /// Begins the next periodic resend of all open incidents, if the sink needs those and one is due.
    fn schedule_repeats(&mut self, sink: &Sink, delivery: &mut Delivery, now: Time) {
        let Some(every) = sink.repeat else {
            return;
        };
        if now >= delivery.repeat_at {
            delivery.repeat_at = now + every;
            delivery.repeated.clear();
        }
        self.evaluate_at(delivery.repeat_at);
    }

    /// Runs the next slice of a sink's evaluation, if one is in progress. After the last slice,
    /// fills the sink's queue.
    pub(super) fn continue_evaluation(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        now: Time,
        wall: Wall,
        is_any_target_failing: &dyn Fn() -> bool,
    ) {
        let Some(mut due) = delivery.evaluation_in_progress.take() else {
            return;
        };

        if due.sorting.is_none() {
            self.continue_search(sink, delivery, &mut due, wall);
        }

        if let Some(sorting) = due.sorting.take() {
            let mut turn = SortingTurn {
                sink,
                delivery,
                due: &mut due,
                now,
                wall,
                is_any_target_failing,
            };
            let Some(unfinished) = self.sort_slice(sorting, &mut turn) else {
                return;
            };
            due.sorting = Some(unfinished);

            // The alerts become outdated while they wait, so only a large slice is followed by a rest.
            self.continue_at(now);
        } else {
            self.continue_at(now + SLICE_EVERY);
        }

        delivery.evaluation_in_progress = Some(due);
    }

    /// Runs the next slice of the search for due alerts. After the last slice, starts the sorting.
    fn continue_search(&mut self, sink: &Sink, delivery: &mut Delivery, due: &mut Due, wall: Wall) {
        let evaluation = Evaluation {
            sink,
            subjects: &self.subjects,
            stable_at: &self.stable_at,
            silences: &mut self.silences,
            wall,
            awaits_targets: self.awaits_targets,
            defect: self.defect,
            due,
        };
        let is_finished = evaluation.search_slice(delivery, self.slice_size);

        self.store_recheck_times(sink, delivery, due);

        if is_finished {
            due.sorting = Some(Sorting::start(delivery, due));
        }
    }

    /// Stores the delivery records in which the search has noted when to check a target again.
    fn store_recheck_times(&mut self, sink: &Sink, delivery: &mut Delivery, due: &mut Due) {
        for (id, record) in due.records_to_store.drain(..) {
            // An alert that the search has already found for `id` carries the old record.
            delivery.outdated.insert(Arc::clone(&id));
            delivery.put_record(&id, record);
            self.write_records(sink, delivery, &id);
        }
    }

    /// Drops the alerts that must not be sent from one `slice` of the due ones.
    pub(super) fn select_alerts_to_send(
        &mut self,
        selection: &mut Selection,
        slice: &mut Vec<Alert>,
        turn: &mut SortingTurn<'_>,
    ) {
        // Count before dropping, because an unreliable recovery must still keep its group open.
        for alert in slice.iter() {
            if turn.delivery.is_unsent_recovery(alert) {
                let group = alert.record.group;
                *selection.unsent_recoveries.entry(group).or_default() += 1;
            }
        }

        self.drop_unreliable_alerts(selection, slice, turn);
        restore_groups_of_retries(turn.delivery, slice);
        self.drop_needless_recoveries(turn.sink, turn.delivery, slice);
        self.note_selected(slice, turn);
    }

    /// Notes what follows from the fact that `alerts` are due.
    fn note_selected(&mut self, alerts: &[Alert], turn: &mut SortingTurn<'_>) {
        self.keep_failing_while_delivery_is_uncertain(turn.sink, turn.delivery, alerts, turn.now);
        turn.delivery.retries.mark(alerts);

        let groups = &mut turn.due.groups;
        groups.note_attempted_recoveries(turn.delivery, alerts);
    }

    /// Adds the alerts that close or acknowledge a group to the selected ones. Schedules an
    /// evaluation for the next due alert.
    pub(super) fn finish_selection(&mut self, selection: Selection, turn: &mut SortingTurn<'_>) {
        turn.delivery.unsent_recoveries = selection.unsent_recoveries;
        if let Some(next) = turn.due.next_due_at {
            self.evaluate_at_wall(turn.now, turn.wall, next);
        }

        let mut added = Vec::from_iter(closing_recoveries(turn.delivery));
        added.extend(self.due_acknowledgements(turn.sink, turn.delivery, turn.now, turn.wall));
        self.drop_needless_recoveries(turn.sink, turn.delivery, &mut added);
        self.note_selected(&added, turn);
        turn.due.alerts.append(&mut added);

        // The selected alerts show whether the sink still counts as failing.
        self.forget_obsolete_failures(turn.sink, turn.delivery, turn.due, turn.now);
    }

    /// Drops the `alerts` that may be wrong. A later search finds them again if they are still due.
    fn drop_unreliable_alerts(
        &mut self,
        selection: &Selection,
        alerts: &mut Vec<Alert>,
        turn: &mut SortingTurn<'_>,
    ) {
        // Drop the alerts of the targets and nodes that have changed during the search.
        let is_outdated = |alert: &mut Alert| turn.delivery.outdated.contains(&alert.id);
        for alert in alerts.extract_if(.., is_outdated) {
            if turn.delivery.is_unsent_recovery(&alert) {
                let group = alert.record.group;
                turn.due.groups_with_late_recoveries.insert(group);
            }
        }

        if selection.must_match_silences {
            self.refresh_silences(turn.now, turn.wall);
            self.drop_silenced_alerts(alerts, turn.due);
        }

        // Do not report a target as unchecked merely because this node has lost its uplink. While
        // the link is lossy, other nodes may be checking the target without this node knowing.
        if self.bad_links.is_lossy(turn.sink) {
            let is_caused_by_uplink =
                |alert: &Alert| alert.act == Act::Begins && self.lacks_uplink(&alert.id);
            alerts.retain(|alert| !is_caused_by_uplink(alert));
        }
    }

    /// Drops the `alerts` about open incidents that a silence suppresses. Also drops those that
    /// cannot be matched within this turn's work budget, and then marks `due` as incomplete.
    fn drop_silenced_alerts(&mut self, alerts: &mut Vec<Alert>, due: &mut Due) {
        let mut subjects = Cursor::new(&self.subjects);
        alerts.retain(|alert| {
            if alert.act != Act::Begins {
                return true;
            }
            let Some(subject) = subjects.find(&alert.id) else {
                return true;
            };

            let suppression =
                self.silences
                    .suppression(&alert.id, subject, Query::now(alert.record.kind));
            due.is_incomplete |= suppression == Suppression::Unknown;
            suppression == Suppression::Clear
        });
    }

    /// Forgets the retries of alerts that are no longer due. If nothing is left to send, also
    /// forgets the sink's failures.
    fn forget_obsolete_failures(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        due: &Due,
        now: Time,
    ) {
        // An alert may be missing from `due` only because the search was incomplete or is outdated.
        let knows_all_alerts = !due.is_incomplete && delivery.outdated.is_empty();
        if !knows_all_alerts {
            return;
        }

        delivery.retries.forget_unmarked();
        let has_nothing_to_send =
            due.alerts.is_empty() && delivery.attempts.is_empty() && !due.has_pending;
        if has_nothing_to_send {
            self.reset_sink_status_when_idle(sink, delivery, now);
        }
    }

    /// If this node's link to the sink is lossy, stores a failure so that another node becomes the sender.
    /// Waiting for a failed request is not enough, because this node may never learn that an alert is due.
    fn defer_to_peers(&mut self, sink: &Sink, delivery: &mut Delivery, now: Time, wall: Wall) {
        let is_idle = delivery.attempts.is_empty() && delivery.failures.get(&self.me).is_none();
        let has_peers = delivery.senders.len() > 1;
        if is_idle && has_peers && self.bad_links.is_lossy(sink) {
            let at = delivery.failures.timestamp(wall);
            let since = delivery.failing_since().unwrap_or(wall);
            let failure = Failure::of_node(at, since, "the connection loses packets");
            self.set_own_failure(sink, delivery, now, failure);
        }
    }

    /// Whether the link to the sink is still lossy, and this node's stored failure is one that does
    /// not count against the sink, as [`Self::defer_to_peers`] stores it.
    fn is_deferring_to_peers(&self, sink: &Sink, delivery: &Delivery) -> bool {
        let own_failure = delivery.failures.get(&self.me);
        own_failure.is_some_and(|failure| failure.is_sink_considered_working)
            && self.bad_links.is_lossy(sink)
    }

    /// Whether this node is the one that currently sends to the sink.
    pub(super) fn is_sender(&self, delivery: &Delivery) -> bool {
        match Defect::of(self.defect) {
            Some(Defect::AllNodesSend) => true,
            Some(Defect::NoSenderTakesOver) => delivery.senders.first() == Some(&self.me),
            _ => delivery.sender() == Some(&self.me),
        }
    }

    /// Stops showing a sink as failing when nothing is left to send. Otherwise, only the next
    /// delivery would do that, and there may be none for days.
    fn reset_sink_status_when_idle(&mut self, sink: &Sink, delivery: &mut Delivery, now: Time) {
        // No alert is left to retry.
        delivery.retries = Retries::default();

        // Keep any pause that the sink has requested, but stop showing it as an error.
        if let Some(pause) = &mut delivery.requested_pause {
            pause.failure.is_sink_considered_working = true;
        }

        // Delete the stored entry that says that this node cannot reach the sink. A node with a
        // lossy link keeps it, so that a peer remains the sender.
        if !self.is_deferring_to_peers(sink, delivery) {
            self.clear_own_failure(sink, delivery, now);
        }

        // Delete the stored entries about the sink as a whole.
        for key in [SINK_REJECTED_KEY, SINK_THROTTLED_KEY, SINK_FAILING_KEY] {
            self.clear_failure(sink, delivery, now, key.into());
        }
    }

    /// Drops the recoveries that the sink does not want or keeps rejecting. Deletes their stored
    /// records as if they had been delivered, so that the next evaluation does not find them again.
    fn drop_needless_recoveries(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        alerts: &mut Vec<Alert>,
    ) {
        alerts.retain(|alert| {
            let is_needless =
                alert.act == Act::Ends && self.is_needless_recovery(sink, delivery, alert);
            if is_needless {
                self.discard_recovery(sink, delivery, alert);
            }
            !is_needless
        });
    }

    /// Deletes the stored record of a recovery that will not be sent, as if it had been delivered.
    fn discard_recovery(&mut self, sink: &Sink, delivery: &mut Delivery, recovery: &Alert) {
        delivery.remove_record(&recovery.id, &recovery.record);
        // While a group is open at the sink, a copy of its last delivered recovery is kept, to
        // close it later (`Delivery::left_open`). Delete that too, or every evaluation would find
        // it due.
        self.forget_closing_recovery(sink, delivery, recovery.record.group);
        self.write_records(sink, delivery, &recovery.id);
    }

    /// Whether a recovery is dropped instead of sent, because the sink does not want it or further
    /// attempts are futile.
    fn is_needless_recovery(&self, sink: &Sink, delivery: &Delivery, recovery: &Alert) -> bool {
        let record = &recovery.record;
        // An event, such as a crash, has no end worth a message. Only a receiver that tracks
        // incidents needs one, in order to close the incident.
        let tracks_incidents = sink.is_keyed || sink.repeat.is_some();
        let is_wanted = sink.subscriptions.up && (tracks_incidents || !record.kind.is_event());

        !is_wanted
            || delivery.retries.is_exhausted(sink, recovery)
            || self.should_abandon_recovery(recovery)
            || (!record.is_delivered && Defect::RecoveryNeedsDelivery.is_in(self.defect))
    }
}

/// Starts the search for due alerts. Forgets which groups are open and who their members are,
/// because the search rebuilds that from the delivery records.
fn start_search(sink: &Sink, delivery: &mut Delivery, wall: Wall) {
    delivery.open_kinds.clear();
    delivery.members_by_group.clear();
    delivery.evaluation_in_progress = Some(Due::new(sink, delivery, wall));
}

/// Resets the state that only the sender keeps, so that this node starts afresh if it takes over.
fn reset_sender_state(delivery: &mut Delivery, now: Time) {
    delivery.outages_waiting_since = None;
    delivery.recoveries_waiting_since = None;
    delivery.warnings_waiting_since.clear();
    delivery.rechecks.clear();
    delivery.repeat_at = now;
    delivery.requested_pause = None;
    delivery.suppressed_dependents.clear();
}

/// Gives each retried alert the group of its first attempt, whose failure has deleted the delivery record.
fn restore_groups_of_retries(delivery: &Delivery, alerts: &mut [Alert]) {
    for alert in alerts.iter_mut().filter(|alert| alert.is_first) {
        alert.record.group = delivery
            .retries
            .get(alert)
            .map_or(NO_GROUP, |retry| retry.group);
    }
}

/// The recoveries that close the groups in [`Delivery::left_open`] that have no delivery records left.
fn closing_recoveries(delivery: &Delivery) -> impl Iterator<Item = Alert> {
    delivery
        .left_open
        .iter()
        .filter(|(group, _)| !delivery.open_kinds.contains_key(group))
        .map(|(_, recovery)| recovery.clone())
}

/// Records whether all nodes have failed to reach a sink for [`LONG_FAILURE`]. Returns `true` if
/// such a failure has ended since the previous call.
fn track_long_failure(delivery: &mut Delivery, wall: Wall) -> bool {
    let failed_at = delivery
        .failures
        .get(SINK_FAILING_KEY)
        .map(|failure| failure.at);
    let has_ended = delivery.was_failing_for_long && failed_at.is_none();
    delivery.was_failing_for_long = failed_at.is_some_and(|at| wall >= after(at, LONG_FAILURE));
    has_ended
}
