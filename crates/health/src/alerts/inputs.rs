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

use super::delivery::Alert;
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
            Input::Stopping => {
                self.is_stopping = true;
                self.withdraw_unsent(wall);
            }
            Input::StoodStill => {
                // Another node may have taken over during the stall. Send nothing until its writes
                // can have arrived.
                self.catch_up_until = now + CATCH_UP;
                self.withdraw_unsent(wall);
            }
            Input::Reconnected => self.catch_up_after_reconnection(now),
        }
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

    /// Applies the sinks and maintenance windows of a config. Discards all queued messages and
    /// running evaluations, which used the old settings, and chooses the senders again.
    fn apply_plan(&mut self, plan: &Plan, wall: Wall) {
        for delivery in self.deliveries.values_mut() {
            // Keep the `Delivery` even if the new config no longer has its sink, because its delivery records
            // must keep matching the store. Reset only the sink's config and the pending work.
            delivery.sink = None;
            delivery.is_elsewhere = false;
            delivery.queue.clear();
            delivery.due_so_far = None;
        }

        // These sinks are left to other nodes, because this one lacks a secret or a file for them.
        for name in &plan.elsewhere {
            self.deliveries
                .entry(Arc::clone(name))
                .or_default()
                .is_elsewhere = true;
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

        let windows = plan.windows.iter().cloned().map(Arc::new).collect();
        Arc::make_mut(&mut self.quiet).windows = windows;
        self.order_senders(wall);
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
            }
        }
    }

    /// Decides for each sink which nodes can send to it, and in which order they take over. If a
    /// sink is left to other nodes and none can send to it, sets the error that users see
    /// (`unserved`).
    fn order_senders(&mut self, wall: Wall) {
        // Take the map out, so that the loop can borrow `self`.
        let mut deliveries = std::mem::take(&mut self.deliveries);
        for (name, delivery) in &mut deliveries {
            delivery.senders = self.rank_nodes(name, |able| able.has_sink(name));
            // This node lacks a secret or a file for the sink. Its published list of sinks may be
            // older and still include the sink, so remove this node explicitly.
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
        let subject = match before.as_deref() {
            Some(before) => Some(with_facts_for_recovery(subject, before, wall)),
            None => subject,
        };

        // The queued alerts describe the old state, so they wait for the next evaluation.
        self.hold_back_alerts_about(&id);
        self.stop_awaiting_if_arrived(&id, subject.as_deref());
        self.track_stability(now, &id, before.as_deref(), subject.as_deref());
        if before != subject {
            // Other silences may match the subject now.
            self.silences.forget(&id);
        }

        self.store_subject_if_needed(id, subject);
    }

    /// Keeps a subject while it has an incident or a sink may need its recovery. Otherwise forgets
    /// it.
    fn store_subject_if_needed(&mut self, id: Arc<str>, subject: Option<Arc<Subject>>) {
        let may_need_recovery = self
            .deliveries
            .values()
            .any(|delivery| delivery.records.contains_key(&id));
        if let Some(subject) = subject
            && (may_need_recovery || !subject.incidents.is_empty())
        {
            self.subjects.insert(id, subject);
        } else {
            self.subjects.remove(&id);
            self.silences.forget(&id);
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
    fn stop_awaiting_if_arrived(&mut self, id: &Arc<str>, subject: Option<&Subject>) {
        let has_incident = |record: &DeliveryRecord| {
            subject.is_some_and(|subject| subject.incident(record.kind).is_some())
        };
        for delivery in self.deliveries.values_mut() {
            if delivery.sink.is_some() && delivery.records(id).iter().all(has_incident) {
                delivery.awaited_incidents.remove(id);
            }
        }
    }

    /// Updates `stable_at`, the time at which a flapping target counts as stable again. Each change
    /// of its state restarts that timer. Removes the timer if the subject is not flapping.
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
        let newest = entries.last().map(Vec::as_slice);
        match key {
            Key::Delivery(sink, id) => self.apply_records(now, wall, sink, id, entries),
            Key::OpenGroup(sink, group) => self.apply_open_group(sink, group, newest),
            Key::Failure(sink, node) => self.apply_failure(now, sink, &node, newest),
            Key::Silence(id) => self.apply_silence(now, id, entries),
            // Other components apply these keys.
            Key::Warnings(_)
            | Key::Heartbeat(_)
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

    /// Replaces a sink's delivery records about the target or node `id` with the stored ones, and
    /// holds back the queued alerts about `id`.
    ///
    /// A peer's record of "the shop is down" may arrive before the outage itself, which looks as if
    /// the outage had ended. The recovery then waits, so that the outage can arrive.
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

        let subject = self.subjects.get(&id);
        let is_ahead_of_incident = |record: &&DeliveryRecord| {
            let has_incident =
                subject.is_some_and(|subject| subject.incident(record.kind).is_some());
            let is_same =
                |old: &DeliveryRecord| old.kind == record.kind && old.began == record.began;
            let was_known = delivery.records(&id).iter().any(is_same);
            !has_incident && !was_known
        };
        if let Some(record) = records.iter().find(is_ahead_of_incident) {
            let deadline = now + wait_for_incident(record, wall);
            delivery.awaited_incidents.insert(Arc::clone(&id), deadline);
        }

        delivery.records.insert(id, records);
    }

    /// Adds, replaces or removes a silence, which suppresses the alerts that it matches, and
    /// discards all queued messages. Of concurrent values, the one that was updated last wins.
    fn apply_silence(&mut self, now: Time, id: Arc<str>, entries: &[Vec<u8>]) {
        let latest = entries
            .iter()
            .filter_map(|bytes| Silence::decode(Arc::clone(&id), bytes).ok())
            .max_by_key(|silence| (silence.updated, silence.until));
        let silences = &mut Arc::make_mut(&mut self.quiet).silences;
        if let Some(silence) = latest {
            self.silences_received.insert(Arc::clone(&id), now);
            silences.insert(id, Arc::new(silence));
        } else {
            self.silences_received.remove(&id);
            silences.remove(&id);
        }

        // The changed silence may suppress some of the queued alerts. The next evaluation queues
        // the others again. One that is in progress matches its alerts again when it finishes.
        for delivery in self.deliveries.values_mut() {
            delivery.queue.clear();
            if let Some(due) = &mut delivery.due_so_far {
                due.have_silences_changed = true;
            }
        }
        // Ensure a turn soon, which publishes the changed silences.
        self.dispatch_at(now + SLICE_EVERY);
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
            let was_awaited = attempt.unconfirmed_writes.remove(&write);
            if was_awaited && attempt.unconfirmed_writes.is_empty() {
                return self.dispatch_at(now);
            }
        }
    }
}

/// Completes a subject's new state with the facts from `before` that its recovery still needs.
/// `subject` is `None` if it was removed.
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
        // Keep when and where it failed, to find later outages with the same cause.
        Arc::make_mut(&mut subject).onset = before.onset;
    }
    subject
}

/// How long to wait for the incident that a peer's `record` describes: until [`LOSSY_DELAY`] after
/// the peer sent the alert, but at least [`SPREAD`], the time that a write needs on a good link.
fn wait_for_incident(record: &DeliveryRecord, wall: Wall) -> Duration {
    let age = Duration::from_millis(wall.0.abs_diff(record.sent_at.0));
    LOSSY_DELAY.saturating_sub(age).max(SPREAD)
}
