//! Applies the inputs of the alerts state machine: the config, the members, the subjects and the
//! stored records.
//!
//! An input only changes the state. The next turn finds the alerts that follow from it. Start
//! reading at [`Alerts::handle`].
//!
//! - A *sink* is a destination for notifications, and a `Delivery` is this node's state for one
//!   sink. The *plan* is the part of the config that lists the sinks and the maintenance windows.
//! - A *subject* is a target or a node. An *incident* is one thing that is wrong with it: an
//!   outage, or a *warning*, such as an expiring certificate.
//! - A *delivery record* is the stored note that a sink has received, or may have received, an
//!   alert. It is written before the first request, and deleted once the recovery is delivered.
//! - The *sender* is the one node that currently sends to a sink. A node that fails to reach the
//!   sink stores a *failure* under its own name, which makes the next node take over.
//! - An *evaluation* is the search for a sink's due alerts, which fills its queue of messages.
//! - A target is *flapping* if it has gone down three times in ten minutes. It is *stable* again
//!   after ten minutes without a change of state.
//! - A *lossy* link loses many packets, so requests and the writes of peers may be minutes late.

use std::sync::Arc;

use base::{Duration, Time, Wall};
use model::State;
use ownership::Member;

use super::delivery::{Alert, Delivery};
use super::retry::Retries;
use super::{
    Alerts, DeliveryRecord, FLAPS_FOR, Failure, Input, Key, Kind, Plan, SLICE_EVERY, Silence,
    Subject, UsableSinks, sender,
};
use crate::timing::{CATCH_UP, LOSSY_DELAY, SPREAD, STARTUP};
use crate::uplink::Avoided;

impl Alerts {
    /// Applies an input. Call [`Self::turn`] afterwards.
    pub(crate) fn handle(&mut self, now: Time, wall: Wall, input: Input) {
        self.needs_evaluation = true;
        match input {
            Input::Plan(plan) => self.apply_plan(&plan, wall),
            Input::Members(members) => self.apply_members(now, wall, members),
            Input::Subject(id, subject) => self.apply_subject(now, wall, id, subject),
            Input::Complete => self.has_received_incidents = true,
            Input::Stored(key, entries) => self.apply_stored(now, wall, key, &entries),
            Input::Safe(write) => self.confirm_write(now, write),
            Input::Answered(id, answer) => self.answered(now, wall, id, &answer),
            Input::Avoid(servers) => self.avoid(servers),
            Input::Restored => self.mark_restored(),
            Input::HandingOver(is_handing_over) => self.is_handing_over = is_handing_over,
            Input::Stopping => self.begin_shutdown(now, wall),
            Input::StoodStill => self.catch_up_after_stall(now, wall),
            Input::Reconnected => self.catch_up_after_reconnection(now),
        }
    }

    /// Notes that this node is stopping, cancels the messages that it has not begun to send, and
    /// stores all delivery records.
    fn begin_shutdown(&mut self, now: Time, wall: Wall) {
        self.is_stopping = true;
        self.withdraw_unsent(wall);
        self.issue_queued_writes(now);
    }

    /// Pauses sending after this process has stalled, and cancels the unsent messages. A peer may
    /// have sent the same alerts during the stall, and the pause lets the peer's writes arrive.
    fn catch_up_after_stall(&mut self, now: Time, wall: Wall) {
        self.catch_up_until = now + CATCH_UP;
        self.withdraw_unsent(wall);
    }

    /// Replaces the live members, and chooses each sink's senders among them.
    fn apply_members(&mut self, now: Time, wall: Wall, members: Vec<(Member, UsableSinks)>) {
        // A node that has just started does not know yet which alerts are due. Until it does, it
        // must not tell external monitors that alerting works.
        if self.members.is_none() {
            self.all_switches_suspended_until = now + STARTUP;
        }
        self.members = Some(members);
        self.order_senders(wall);
    }

    /// Pauses sending until the writes of a returned peer can have arrived. A reconnection during
    /// or just after a pause is ignored, so that a peer that keeps reconnecting cannot block all
    /// alerts.
    fn catch_up_after_reconnection(&mut self, now: Time) {
        if now >= self.catch_up_until + SPREAD / 2 {
            self.catch_up_until = now + SPREAD;
        }
    }

    /// Applies the sinks and maintenance windows of a config, and chooses again which node sends to
    /// each sink.
    fn apply_plan(&mut self, plan: &Plan, wall: Wall) {
        self.discard_sink_settings();
        self.configure_sinks(plan);

        let windows = plan.windows.iter().cloned().map(Arc::new).collect();
        Arc::make_mut(&mut self.quiet).windows = windows;

        self.order_senders(wall);
    }

    /// Discards every sink's settings, and the queued messages and running evaluations that are
    /// based on those settings. The delivery records stay, because they must match the store.
    fn discard_sink_settings(&mut self) {
        for delivery in self.deliveries.values_mut() {
            delivery.sink = None;
            delivery.is_elsewhere = false;
            delivery.queue.clear();
            delivery.evaluation_in_progress = None;
        }
    }

    /// Gives each sink its settings from `plan`. A sink for which this node lacks a secret or a
    /// file is only marked as served elsewhere.
    fn configure_sinks(&mut self, plan: &Plan) {
        for name in &plan.elsewhere {
            let delivery = self.deliveries.entry(Arc::clone(name)).or_default();
            delivery.is_elsewhere = true;
        }

        for sink in &plan.sinks {
            let delivery = self.deliveries.entry(Arc::clone(&sink.name)).or_default();
            delivery.sink = Some(Arc::new(sink.clone()));
            // A changed config may have repaired the sink, so its failed alerts are retried at
            // once.
            if plan.is_new {
                delivery.retries = Retries::default();
                delivery.requested_pause = None;
            }
        }
    }

    /// Replaces the servers to avoid. A sink that has become reachable again is retried without back-off.
    fn avoid(&mut self, servers: Avoided) {
        let before = std::mem::replace(&mut self.bad_links, servers);
        for delivery in self.deliveries.values_mut() {
            let is_reachable_again = delivery.sink.as_ref().is_some_and(|sink| {
                before.error(sink).is_some() && self.bad_links.error(sink).is_none()
            });
            if is_reachable_again {
                delivery.retries = Retries::default();
                delivery.discard_sorting();
            }
        }
    }

    /// Decides for each sink which nodes can send to it, and in which order they take over. If no
    /// node has the secrets and files for a sink, sets an error for users to see.
    fn order_senders(&mut self, wall: Wall) {
        // Take the map out, so that the loop can borrow `self`.
        let mut deliveries = std::mem::take(&mut self.deliveries);
        for (name, delivery) in &mut deliveries {
            delivery.senders = self.rank_nodes(name, |able| able.has_sink(name));

            // `is_elsewhere` means that this node cannot send to the sink. The ranking may still
            // include this node, if its published list of usable sinks is out of date.
            if delivery.is_elsewhere {
                delivery.senders.retain(|node| *node != self.me);
            }

            let has_no_sender = delivery.is_elsewhere && delivery.senders.is_empty();
            if has_no_sender {
                let why = "no live node has the secrets or files that this sink needs";
                delivery
                    .unserved
                    .get_or_insert_with(|| Failure::of_sink(wall, wall, why));
            } else {
                delivery.unserved = None;
            }
        }
        self.deliveries = deliveries;
    }

    /// The live nodes that satisfy `is_able`, ordered by rendezvous hashing of `key`.
    pub(super) fn rank_nodes(
        &self,
        key: &str,
        is_able: impl Fn(&UsableSinks) -> bool,
    ) -> Vec<Arc<str>> {
        let Some(members) = &self.members else {
            return vec![Arc::clone(&self.me)];
        };
        let able = members.iter().filter(|(_, able)| is_able(able));
        let able: Vec<Member> = able.map(|(member, _)| member.clone()).collect();
        sender::order(key, &able)
    }

    /// Applies the current state of a target or node; `None` means that it was removed.
    fn apply_subject(
        &mut self,
        now: Time,
        wall: Wall,
        id: Arc<str>,
        subject: Option<Arc<Subject>>,
    ) {
        let before = self.subjects.get(&id).cloned();
        let subject = subject.map(|subject| with_same_name(subject, before.as_deref()));
        let subject = match before.as_deref() {
            Some(before) => Some(with_facts_for_recovery(subject, before, wall)),
            None => subject,
        };

        // The queued alerts describe the old state, so they must not be sent.
        self.hold_back_alerts_about(&id);

        self.end_wait_for_arrived_incidents(&id, subject.as_deref());
        self.track_stability(now, &id, before.as_deref(), subject.as_deref());
        if before != subject {
            // Drop the cached matches, because different silences may match the changed subject.
            self.silences.forget(&id);
        }

        self.store_subject_if_needed(id, subject);
    }

    /// Keeps a subject while it has an incident or a sink may need its recovery. Otherwise forgets
    /// it.
    fn store_subject_if_needed(&mut self, id: Arc<str>, subject: Option<Arc<Subject>>) {
        match subject {
            Some(subject) if self.must_track(&id, &subject) => self.track_subject(id, subject),
            _ => self.forget_subject(&id),
        }
    }

    /// Holds back every sink's queued alerts about the subject `id`, until the next evaluation.
    fn hold_back_alerts_about(&mut self, id: &Arc<str>) {
        for delivery in self.deliveries.values_mut() {
            if delivery.sink.is_some() {
                delivery.hold_back_queued_alerts(id);
            }
        }
    }

    /// If a peer's delivery record has arrived before its incident, the sink has been waiting for
    /// that incident (`awaited_incidents`). Ends that wait once each record has its incident.
    fn end_wait_for_arrived_incidents(&mut self, id: &Arc<str>, subject: Option<&Subject>) {
        let has_incident = |record: &DeliveryRecord| {
            subject.is_some_and(|subject| subject.incident(record.kind).is_some())
        };
        for delivery in self.deliveries.values_mut() {
            if delivery.sink.is_some() && delivery.records(id).iter().all(has_incident) {
                delivery.awaited_incidents.remove(id);
            }
        }
    }

    /// Updates the time at which a *flapping* target, one that keeps going down and up, counts as
    /// stable again: [`FLAPS_FOR`] after its last change of state. Forgets that time if the target
    /// is not flapping.
    fn track_stability(
        &mut self,
        now: Time,
        id: &Arc<str>,
        before: Option<&Subject>,
        subject: Option<&Subject>,
    ) {
        let Some(subject) = subject.filter(|subject| self.is_flapping(id, subject)) else {
            self.stable_at.remove(id);
            return;
        };

        let has_changed_state = before.is_none_or(|before| before.since != subject.since);
        if has_changed_state {
            self.stable_at.insert(Arc::clone(id), now + FLAPS_FOR);
        }
    }

    /// Whether an active target is flapping, according to its own incidents or to a delivery record.
    fn is_flapping(&self, id: &str, subject: &Subject) -> bool {
        if subject.is_gone || subject.state == State::Paused {
            return false;
        }

        let mut records = self
            .deliveries
            .values()
            .filter(|delivery| delivery.sink.is_some())
            .flat_map(|delivery| delivery.records(id));
        subject.incident(Kind::Flapping).is_some()
            || records.any(|record| record.kind == Kind::Flapping)
    }

    /// Applies the current values of a store key. `entries` is empty if the key was deleted, and
    /// has several values if nodes wrote it concurrently.
    pub(super) fn apply_stored(&mut self, now: Time, wall: Wall, key: Key, entries: &[Vec<u8>]) {
        // The stored value would undo a change that waits to be written, and that replaces it.
        if self.has_queued_value(&key) {
            return;
        }

        let newest = entries.last().map(Vec::as_slice);
        match key {
            Key::Delivery(sink, id) => self.apply_records(now, wall, sink, id, entries),
            Key::OpenGroup(sink, group) => self.apply_open_group(sink, group, newest),
            Key::Failure(sink, node) => self.apply_failure(now, sink, &node, newest),
            Key::Silence(id) => self.apply_silence(now, id, entries),
            // Other components apply these keys.
            Key::Warnings(_)
            | Key::Heartbeat(_)
            | Key::Run(..)
            | Key::Container(_)
            | Key::Isolation(_)
            | Key::Dropped(_)
            | Key::UsableSinks(_)
            | Key::Faults(_)
            | Key::Gaps(_) => {}
        }
    }

    /// Remembers the last recovery that was sent for a group that is still open at the sink, or
    /// forgets it if the key was deleted. A *group* is the incidents that a sink tracks as one. If
    /// all of them end and no node has closed the group, this recovery is sent again to close it.
    fn apply_open_group(&mut self, sink: Arc<str>, group: u64, value: Option<&[u8]>) {
        let left_open = &mut self.deliveries.entry(sink).or_default().left_open;
        match value.and_then(Alert::decode_recovery) {
            Some(alert) => left_open.insert(group, alert),
            None => left_open.remove(&group),
        };
    }

    /// Applies or clears a node's stored failure to reach a sink.
    fn apply_failure(&mut self, now: Time, sink: Arc<str>, node: &Arc<str>, value: Option<&[u8]>) {
        let failure = value.and_then(|bytes| Failure::decode(bytes).ok());
        let delivery = self.deliveries.entry(sink).or_default();
        delivery.failures.set(node, failure, now);
    }

    /// Applies the stored delivery records, which say what `sink` has been sent about the target or
    /// node `id`. Holds back the queued alerts about `id`, which are based on the old records.
    fn apply_records(
        &mut self,
        now: Time,
        wall: Wall,
        sink: Arc<str>,
        id: Arc<str>,
        entries: &[Vec<u8>],
    ) {
        let records = DeliveryRecord::decode_all(entries.iter().map(Vec::as_slice));
        let delivery = self.deliveries.entry(sink).or_default();
        delivery.hold_back_queued_alerts(&id);

        if records.is_empty() {
            delivery.awaited_incidents.remove(&id);
            delivery.records.remove(&id);
            return;
        }

        // A peer's record of an outage may arrive before the outage itself. Wait for the outage, or
        // this node would take it for ended and send a recovery.
        let tracked = self.subjects.get_key_value(&id);
        let subject = tracked.map(|(_, subject)| subject.as_ref());
        let early_record = records
            .iter()
            .find(|record| is_ahead_of_incident(record, &id, subject, delivery));
        if let Some(record) = early_record {
            let deadline = now + wait_for_incident(record, wall);
            delivery.awaited_incidents.insert(Arc::clone(&id), deadline);
        }

        // Share the subject's copy of the id, which saves memory in a mass outage.
        let id = tracked.map_or(id, |(shared_id, _)| Arc::clone(shared_id));
        delivery.records.insert(id, records);
    }

    /// Applies a silence that was added, changed or deleted in the store. `entries` is empty after
    /// a deletion, and has several versions after concurrent writes, of which the latest wins.
    fn apply_silence(&mut self, now: Time, id: Arc<str>, entries: &[Vec<u8>]) {
        let latest = entries
            .iter()
            .filter_map(|bytes| Silence::decode(Arc::clone(&id), bytes).ok())
            .max_by_key(|silence| (silence.updated, silence.until));
        self.set_silence(now, id, latest);

        self.require_new_silence_check();

        // Wake up soon, to publish the change to the API and the web UI.
        self.dispatch_at(now + SLICE_EVERY);
    }

    /// Keeps `silence` under `id`, or forgets the silence `id` if given `None`. Also notes when the
    /// silence was received, so that its age can be measured without the wall clock.
    fn set_silence(&mut self, now: Time, id: Arc<str>, silence: Option<Silence>) {
        let silences = &mut Arc::make_mut(&mut self.quiet).silences;
        if let Some(silence) = silence {
            self.silences_received.insert(Arc::clone(&id), now);
            silences.insert(id, Arc::new(silence));
        } else {
            self.silences_received.remove(&id);
            silences.remove(&id);
        }
    }

    /// Ensures that the alerts that wait to be sent are checked against the changed silences.
    fn require_new_silence_check(&mut self) {
        for delivery in self.deliveries.values_mut() {
            // The next search for due alerts refills the queue, without the silenced alerts.
            delivery.queue.clear();
            delivery.discard_sorting();

            // Tell an unfinished search to check the alerts that it has already found.
            if let Some(unfinished_search) = &mut delivery.evaluation_in_progress {
                unfinished_search.have_silences_changed = true;
            }
        }
    }

    /// Records that the write with this number is durable. A message waits a limited time for
    /// its delivery records. If this was the last write that one has waited for, schedules its
    /// sending.
    fn confirm_write(&mut self, now: Time, write: u64) {
        let attempts = self
            .deliveries
            .values_mut()
            .flat_map(|delivery| &mut delivery.attempts);
        for attempt in attempts {
            let was_last_write = attempt.awaited_writes.confirm(write);
            if was_last_write {
                return self.dispatch_at(now);
            }
        }
    }
}

/// Lets `subject` share the name of its earlier state, which the keys of the maps keep alive.
fn with_same_name(mut subject: Arc<Subject>, before: Option<&Subject>) -> Arc<Subject> {
    if let Some(before) = before
        && before.name == subject.name
        && let Some(unshared) = Arc::get_mut(&mut subject)
    {
        unshared.name = Arc::clone(&before.name);
    }
    subject
}

/// Returns the new state of a target or node, plus the facts from its state `before` that are
/// needed until its recovery is sent. `subject` is `None` if the target or node was removed.
fn with_facts_for_recovery(
    subject: Option<Arc<Subject>>,
    before: &Subject,
    wall: Wall,
) -> Arc<Subject> {
    let Some(mut subject) = subject else {
        // A removed target is kept without incidents, so that its recovery can be described.
        return Arc::new(before.clone().gone(wall));
    };
    if subject.state == State::Up {
        // The onset is when and where the target began to fail. Later outages are compared with
        // the onset, to see whether they have the same cause.
        Arc::make_mut(&mut subject).onset = before.onset;
    }
    subject
}

/// Whether `record`, which is about the subject `id`, has reached this node before the incident
/// that it describes.
fn is_ahead_of_incident(
    record: &DeliveryRecord,
    id: &str,
    subject: Option<&Subject>,
    delivery: &Delivery,
) -> bool {
    let has_incident = subject.is_some_and(|subject| subject.incident(record.kind).is_some());
    if has_incident {
        return false;
    }

    // An update of a known record is no sign that an incident is on its way.
    let was_known = delivery
        .records(id)
        .iter()
        .any(|old| old.kind == record.kind && old.began == record.began);
    !was_known
}

/// How long to wait for the incident that a peer's `record` describes: until [`LOSSY_DELAY`] after
/// the peer sent the alert, but at least [`SPREAD`], the time that a write needs on a good link.
fn wait_for_incident(record: &DeliveryRecord, wall: Wall) -> Duration {
    let age = Duration::from_millis(wall.0.abs_diff(record.sent_at.0));
    LOSSY_DELAY.saturating_sub(age).max(SPREAD)
}
