//! The alerts state machine: decides what to send to each sink, when, and from which node.
//!
//! Each sink is notified at least once of an outage, unless the outage ends before the alert can be sent. A
//! sink that may have received the alert is also notified of the recovery. Messages are not stored. Instead,
//! the store holds *delivery records* for each sink: what may have been delivered (written before the
//! request) and what was delivered (written after the response). An *evaluation* compares these records with
//! the current state to find the alerts that are due (`due.rs`). One node sends to a sink, and the next takes
//! over if that node fails (`sender.rs`). An alert passes through `due.rs`, `groups.rs`, `batching.rs`,
//! `dispatch.rs`, `message.rs`, `outcome.rs` and `retry.rs`.
//!
//! A *subject* is a target or a node, and an *incident* is one thing that is wrong with it. A *gap* is a
//! time in which no node can check a target. `now` is the monotonic clock, and `wall` the wall clock. Start
//! reading at [`Alerts::turn`]. Message formats and transports are outside this module.

mod able;
mod acknowledgements;
mod batching;
pub mod bulletins;
mod cursor;
mod delivery;
mod dispatch;
mod doubt;
mod due;
mod faults;
mod groups;
pub(crate) mod incidents;
mod long_pauses;
mod message;
mod open;
mod outcome;
mod record;
mod retention;
mod retry;
mod sender;
mod silences;
#[cfg(test)]
mod tests;
mod warnings;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use base::{Duration, Time, Wall};
use model::State;
use ownership::Member;

pub(crate) use crate::cluster::keys::alerts::Key;
pub(crate) use able::Able;
pub use acknowledgements::{AlertId, AlertKind, Scope};
use delivery::{Alert, Delivery};
pub(crate) use faults::Faults;
pub(crate) use incidents::absences::Absences;
pub(crate) use long_pauses::{LongPauses, add_long_pause};
pub(crate) use model::alerting::*;
pub use open::{AlertQuery, OpenAlert, OpenAlerts};
pub(crate) use record::DeliveryRecord;
use retry::Retries;
pub use sender::Failure;
use silences::Silences;

use crate::defect::Defect;
use crate::timing::{CATCH_UP, LOSSY_DELAY, SPREAD, STARTUP};
use crate::uplink::Avoided;

/// The minimum time between two searches for due alerts. If many targets and nodes are tracked, the minimum
/// rises to `EVALUATE_PER_SUBJECT` times their number.
const EVALUATE_EVERY: Duration = Duration::from_millis(50);
const EVALUATE_PER_SUBJECT: Duration = Duration::from_micros(40);
/// Finding due alerts and matching silences are done in slices. This pause between them lets checks run.
pub(crate) const SLICE_EVERY: Duration = Duration::from_millis(10);

/// An event that the alerts state machine handles.
#[derive(Clone, Debug)]
pub(crate) enum Input {
    /// The config in effect.
    Plan(Arc<Plan>),
    /// The live members, each with the sinks that it can send to.
    Members(Vec<(Member, Able)>),
    /// The current state of the target or node with this id; `None` if it was removed. The state is kept only
    /// while the target or node has an incident or a delivery record.
    Subject(Arc<str>, Option<Arc<Subject>>),
    /// All targets and nodes that have an incident have been passed in as [`Input::Subject`]. Until then, no
    /// alerts are evaluated, because a missing incident would look like a recovery.
    Complete,
    /// The current values of a store key. There are several if they were written concurrently.
    Stored(Key, Vec<Vec<u8>>),
    /// The [`Output::Write`] with this number is on two nodes' disks, or on this node's if it has no peers.
    Safe(u64),
    /// The result of an attempt to deliver a message.
    Answered(u64, Answer),
    /// These servers of sinks have failed this node's uplink tests, so this node must avoid sending to them.
    Avoid(Avoided),
    /// This process was stalled.
    StoodStill,
    /// A node has returned, perhaps from the other side of a partition.
    Reconnected,
    /// The delivery records were restored from a backup.
    Restored,
    /// The process is about to exit, so no further message may be started.
    Stopping,
}

/// An effect that the node must execute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Output {
    /// Write or delete this key in the replicated store, and confirm the write's number with [`Input::Safe`].
    Write(u64, Key, Option<Vec<u8>>),
    /// Deliver this message to its sink.
    Send(Box<Message>),
    /// The state shown to readers has changed.
    AlertStatus(Arc<AlertStatus>),
}

/// The state of alerting, as the API and the web UI show it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AlertStatus {
    /// The silences and maintenance windows.
    pub quiet: Arc<Quiet>,
    /// The IDs of the unexpired acknowledgements that no longer apply, except those that
    /// [follow a status](Scope::follows_status).
    pub lapsed: Arc<BTreeSet<Arc<str>>>,
    /// Every sink.
    pub sinks: Vec<Standing>,
}

impl AlertStatus {
    /// Whether no sink is failing or has rejected a pending message.
    #[must_use]
    pub fn is_delivered(&self) -> bool {
        let works = |sink: &Standing| sink.failure.is_none() && sink.rejected.is_none();
        self.sinks.iter().all(works)
    }
}

/// The delivery state of a sink.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Standing {
    /// The sink's name.
    pub name: Arc<str>,
    /// The node that currently sends to the sink.
    pub sender: Option<Arc<str>>,
    /// The error, if no node can reach the sink.
    pub failure: Option<Failure>,
    /// The latest error of a pending message that the sink does not accept.
    pub rejected: Option<Failure>,
    /// This node should not report to the sink that alerting works. Either this node cannot reach the sink,
    /// or it has just started or reconnected and does not know yet which alerts are due.
    pub is_avoided: bool,
}

/// The state machine that decides which alerts this node sends; see the module documentation.
#[derive(Debug, Default)]
pub(crate) struct Alerts {
    me: Arc<str>,
    /// The live members and the sinks that each can send to; `None` on a standalone node.
    members: Option<Vec<(Member, Able)>>,
    quiet: Arc<Quiet>,
    /// The targets and nodes that have an incident or a delivery record, by id.
    subjects: BTreeMap<Arc<str>, Arc<Subject>>,
    /// When each flapping target will count as stable again. A wrong wall clock cannot affect these times.
    stable_at: BTreeMap<Arc<str>, Time>,
    /// A dead man's switch is an external monitor that raises an alarm when this node stops calling it. The
    /// calls are suspended until this time, because some alerts may not have been delivered yet.
    backlog_until: Time,
    silences: Silences,
    /// See [`AlertStatus::lapsed`].
    lapsed: Arc<BTreeSet<Arc<str>>>,
    /// When this process received each silence.
    silences_received: BTreeMap<Arc<str>, Time>,
    /// The delivery state of each sink, by name.
    deliveries: BTreeMap<Arc<str>, Delivery>,
    /// See [`Input::Avoid`].
    avoided: Avoided,
    /// See [`Input::Complete`].
    is_complete: bool,
    /// A config revision is waiting to be applied, and may define targets that this node does not know yet.
    awaits_targets: bool,
    is_stopping: bool,
    /// Contact with a peer is intermittent, so its changes to delivery records may take minutes to arrive.
    pub(crate) has_lossy_peer: bool,
    /// Some target's `from` setting limits the zones that check it. Nodes that run a release without support
    /// for zones must then not send alerts.
    pub(crate) needs_zones: bool,
    /// After a stall or a reconnection, no message starts before this time, so that the writes of peers can
    /// arrive first.
    catch_up_until: Time,
    /// An input has arrived since the last search for due alerts began.
    is_dirty: bool,
    /// When the last search for due alerts began.
    evaluated_at: Time,
    /// When the next search for due alerts is needed even if no input arrives.
    evaluation_due: Option<Time>,
    /// The maximum number of targets and nodes that one turn searches for due alerts, per sink. If more
    /// remain, the search continues at the time `next_slice`.
    slice: usize,
    next_slice: Option<Time>,
    /// When `dispatch` must next run, to send the queued messages or to time out those in flight.
    next_dispatch: Option<Time>,
    /// When this node last saw a target whose checks were failing but that was not marked as down yet.
    failing_seen_at: Option<Time>,
    /// The last number that was given to a store write or a message.
    last_number: u64,
    status: Arc<AlertStatus>,
    outputs: VecDeque<Output>,
    defect: Option<Defect>,
}

impl Alerts {
    pub(crate) fn new(
        me: Arc<str>,
        patterns: Patterns,
        slice: usize,
        defect: Option<Defect>,
    ) -> Self {
        let quiet = Quiet {
            patterns,
            ..Quiet::default()
        };
        Self {
            me,
            quiet: Arc::new(quiet),
            silences: Silences::new(patterns),
            slice,
            defect,
            ..Self::default()
        }
    }

    pub(crate) fn has_sinks(&self) -> bool {
        self.deliveries
            .values()
            .any(|delivery| delivery.sink.is_some())
    }

    pub(crate) const fn quiet(&self) -> &Arc<Quiet> {
        &self.quiet
    }

    /// Whether any message is in flight.
    pub(crate) fn is_sending(&self) -> bool {
        self.deliveries
            .values()
            .any(|delivery| !delivery.attempts.is_empty())
    }

    /// Whether a target or node is tracked: it has an incident, or a sink has a delivery record for it.
    pub(crate) fn is_tracked(&self, id: &str) -> bool {
        let mut deliveries = self.deliveries.values();
        self.subjects.contains_key(id)
            || deliveries.any(|delivery| delivery.records.contains_key(id))
    }

    /// The ids of the targets and nodes that this process knows to have an outage.
    pub(crate) fn outages(&self) -> impl Iterator<Item = &Arc<str>> {
        self.subjects.keys().filter(|id| self.has_outage(id))
    }

    pub(crate) fn has_outage(&self, id: &str) -> bool {
        self.known_outage_start(id).is_some()
    }

    /// When the outage of the target or node `id` began, if this process knows of one.
    pub(crate) fn known_outage_start(&self, id: &str) -> Option<Wall> {
        Some(self.subjects.get(id)?.incident(Kind::Outage)?.began)
    }

    /// Whether the outage of `id` is a gap, which means that no node can check the target.
    pub(crate) fn has_gap(&self, id: &str) -> bool {
        self.subjects
            .get(id)
            .is_some_and(|subject| subject.is_unchecked)
    }

    /// Whether the target `id` has a gap because this node has lost its uplink.
    pub(crate) fn lacks_uplink(&self, id: &str) -> bool {
        self.subjects
            .get(id)
            .is_some_and(|subject| subject.lacks_uplink())
    }

    /// Whether the target or node `id` has an outage, or a sink may have been notified of one.
    pub(crate) fn has_outage_or_record(&self, id: &str) -> bool {
        let mut records = self
            .deliveries
            .values()
            .flat_map(|delivery| delivery.records(id));
        self.has_outage(id) || records.any(|record| record.kind == Kind::Outage)
    }

    /// Whether `id` has an outage whose first alert may be days away.
    pub(crate) fn may_await_hours(&self, id: &str) -> bool {
        let mut sinks = self.deliveries.values().flat_map(|delivery| &delivery.sink);
        self.has_outage(id) && sinks.any(|sink| sink.hours.is_some() && sink.subscriptions.unknown)
    }

    /// For each configured sink, whether it is known to have received an outage alert about `id`.
    pub(crate) fn has_outage_by_sink(&self, id: &str) -> impl Iterator<Item = bool> {
        let sinks = self
            .deliveries
            .values()
            .filter(|delivery| delivery.is_configured());
        sinks.map(move |delivery| delivery.has_outage(id))
    }

    /// The start time of the latest outage of `id` that any sink may have been notified of.
    pub(crate) fn notified_outage_start(&self, id: &str) -> Option<Wall> {
        let records = self
            .deliveries
            .values()
            .flat_map(|delivery| delivery.records(id));
        let outages = records.filter(|record| record.kind == Kind::Outage);
        outages.map(|record| record.began).max()
    }

    /// When the target `id` must be checked next, because a ring that it shared has ended; see
    /// `groups/sharing.rs`. Only the rechecks later than `checked_at` count, or all if it is `None`.
    pub(crate) fn next_recheck(&self, id: &str, checked_at: Option<Wall>) -> Option<Wall> {
        self.deliveries
            .values()
            .filter_map(|delivery| delivery.latest_outage(id)?.recheck_at())
            .filter(|at| checked_at.is_none_or(|checked_at| *at > checked_at))
            .min()
    }

    /// The ids of the nodes and zones that have an incident. This includes any node or zone that appears only
    /// in a delivery record, because the sink has not been sent its recovery yet.
    pub(crate) fn nodes_with_incidents(&self) -> BTreeSet<Arc<str>> {
        // The ids of nodes and zones begin with U+0001, so they form one range of each map.
        let node_ids = (Bound::Included("\u{1}"), Bound::Excluded("\u{2}"));

        let with_incident = self
            .subjects
            .range::<str, _>(node_ids)
            .filter(|(_, subject)| !subject.incidents.is_empty())
            .map(|(id, _)| id);
        let only_recorded = self
            .deliveries
            .values()
            .flat_map(|delivery| delivery.records.range::<str, _>(node_ids))
            .map(|(id, _)| id)
            .filter(|id| !self.subjects.contains_key(*id));
        with_incident.chain(only_recorded).cloned().collect()
    }

    /// The ids of all tracked targets and nodes, possibly repeated.
    pub(crate) fn ids(&self) -> impl Iterator<Item = &Arc<str>> {
        let recorded = self
            .deliveries
            .values()
            .flat_map(|delivery| delivery.records.keys());
        self.subjects.keys().chain(recorded)
    }

    /// Applies an input. Call [`Self::turn`] afterwards.
    pub(crate) fn handle(&mut self, now: Time, wall: Wall, input: Input) {
        self.is_dirty = true;
        match input {
            Input::Plan(plan) => self.apply_plan(&plan, wall),
            Input::Members(members) => self.apply_members(now, wall, members),
            Input::Subject(id, subject) => self.apply_subject(now, wall, id, subject),
            Input::Complete => self.is_complete = true,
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
                self.catch_up_until = now + CATCH_UP;
                self.withdraw_unsent(wall);
            }
            Input::Reconnected => self.catch_up_after_reconnection(now),
        }
    }

    /// Replaces the live members, and chooses each sink's senders among them.
    fn apply_members(&mut self, now: Time, wall: Wall, members: Vec<(Member, Able)>) {
        // A node that has just started does not know yet which alerts are due.
        if self.members.is_none() {
            self.backlog_until = now + STARTUP;
        }
        self.members = Some(members);
        self.order_senders(wall);
    }

    /// Pauses sending until the writes of a returned peer can have arrived. A reconnection during or just
    /// after a pause is ignored, so that a peer that keeps reconnecting cannot block all alerts.
    fn catch_up_after_reconnection(&mut self, now: Time) {
        if now >= self.catch_up_until + SPREAD / 2 {
            self.catch_up_until = now + SPREAD;
        }
    }

    /// Ends the flapping incidents of targets that have been stable long enough. This needs a timer, because
    /// no input arrives when a target merely stays in its state.
    fn expire_flapping(&mut self, now: Time, wall: Wall) {
        self.stable_at.retain(|_, until| *until > now);
        if let Some(until) = self.stable_at.values().min() {
            self.evaluate_at(*until);
        }

        let mut next_expiry: Option<Wall> = None;
        let mut expect_expiry = |at: Wall| {
            next_expiry = Some(next_expiry.map_or(at, |next| next.min(at)));
        };
        for (id, subject) in &mut self.subjects {
            // The current outage continues the alert about the flapping only for a limited time.
            match subject.continues_until {
                Some(at) if at > wall => expect_expiry(at),
                Some(_) => {
                    Arc::make_mut(subject).continues_until = None;
                    // An acknowledgement of the flapping no longer applies.
                    self.silences.forget(id);
                }
                None => {}
            }

            // A target that has kept its state until `look_at` no longer flaps.
            match subject.look_at {
                Some(at) if at > wall => expect_expiry(at),
                Some(_) => end_flapping(Arc::make_mut(subject)),
                None => {}
            }
        }

        if let Some(at) = next_expiry {
            self.evaluate_at_wall(now, wall, at);
        }
    }

    /// Drops subjects that have neither an incident nor a delivery record.
    fn drop_healthy_subjects(&mut self) {
        let deliveries = &self.deliveries;
        self.subjects.retain(|id, subject| {
            let has_record = || {
                deliveries
                    .values()
                    .any(|delivery| delivery.records.contains_key(id))
            };
            let is_kept = !subject.incidents.is_empty() || has_record();
            if !is_kept {
                self.silences.forget(id);
            }
            is_kept
        });
    }

    /// Outputs the state that readers see, if it has changed.
    fn publish_status(&mut self) {
        let sinks: Vec<Standing> = self
            .deliveries
            .iter()
            .filter(|(_, delivery)| delivery.is_configured())
            .map(|(name, delivery)| self.standing(name, delivery))
            .collect();
        let is_unchanged = self.status.sinks == sinks
            && Arc::ptr_eq(&self.status.quiet, &self.quiet)
            && Arc::ptr_eq(&self.status.lapsed, &self.lapsed);
        if is_unchanged {
            return;
        }

        self.status = Arc::new(AlertStatus {
            quiet: Arc::clone(&self.quiet),
            lapsed: Arc::clone(&self.lapsed),
            sinks,
        });
        self.outputs
            .push_back(Output::AlertStatus(Arc::clone(&self.status)));
    }

    /// The state of one sink, as readers see it.
    fn standing(&self, name: &Arc<str>, delivery: &Delivery) -> Standing {
        // Until the sink's backlog has been searched for, this node cannot say that alerting works.
        let may_have_backlog = delivery.backlog_until.max(self.backlog_until) > self.evaluated_at;
        let is_avoided = delivery.sink.as_ref().is_some_and(|sink| {
            let is_unreachable =
                self.avoided.error(sink).is_some() || delivery.avoided_since.is_some();
            is_unreachable || may_have_backlog
        });

        Standing {
            name: Arc::clone(name),
            sender: delivery.sender().cloned(),
            failure: delivery.failure_of_sink().cloned(),
            rejected: delivery.failures.get(sender::REJECTED).cloned(),
            is_avoided,
        }
    }

    /// The next output; drain until `None`.
    pub(crate) fn poll(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// When [`Self::turn`] must be called next.
    pub(crate) fn deadline(&self) -> Option<Time> {
        let next_search = self.next_slice.or(self.next_evaluation());
        next_search.into_iter().chain(self.next_dispatch).min()
    }

    /// When a search for due alerts, or the matching of silences, continues.
    fn next_slice(&self) -> Option<Time> {
        let silences = self.next_dispatch.filter(|_| self.silences.has_backlog());
        self.next_slice.into_iter().chain(silences).min()
    }

    /// When the next search for due alerts begins; `None` if nothing calls for one.
    fn next_evaluation(&self) -> Option<Time> {
        let wanted = if self.is_dirty {
            Time::ZERO
        } else {
            self.evaluation_due?
        };
        Some(wanted.max(self.evaluated_at + self.evaluation_interval()))
    }

    /// The least time between two searches for due alerts. Each search visits every tracked target and node.
    fn evaluation_interval(&self) -> Duration {
        let count = u32::try_from(self.subjects.len()).unwrap_or(u32::MAX);
        EVALUATE_EVERY.max(EVALUATE_PER_SUBJECT * count)
    }

    /// Applies the sinks and maintenance windows of a config.
    fn apply_plan(&mut self, plan: &Plan, wall: Wall) {
        for delivery in self.deliveries.values_mut() {
            // Keep the `Delivery` even if the new config no longer has its sink, because its delivery records
            // must keep matching the store. Reset only the sink's config and the pending work.
            delivery.sink = None;
            delivery.is_elsewhere = false;
            delivery.queue.clear();
            delivery.evaluation = None;
        }

        for name in &plan.elsewhere {
            self.deliveries
                .entry(Arc::clone(name))
                .or_default()
                .is_elsewhere = true;
        }
        for sink in &plan.sinks {
            let delivery = self.deliveries.entry(Arc::clone(&sink.name)).or_default();
            delivery.sink = Some(Arc::new(sink.clone()));
            // A changed config may have repaired the sink, so its failed alerts are retried at once.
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
        let before = std::mem::replace(&mut self.avoided, servers);
        for delivery in self.deliveries.values_mut() {
            let is_reachable_again = delivery.sink.as_ref().is_some_and(|sink| {
                before.error(sink).is_some() && self.avoided.error(sink).is_none()
            });
            if is_reachable_again {
                delivery.retries = Retries::default();
            }
        }
    }

    /// Decides for each sink which nodes can send to it, and in which order they take over.
    fn order_senders(&mut self, wall: Wall) {
        // Take the map out, so that the loop can borrow `self`.
        let mut deliveries = std::mem::take(&mut self.deliveries);
        for (name, delivery) in &mut deliveries {
            delivery.senders = self.rank_nodes(name, |able| able.has_sink(name));
            // This node lacks what the sink needs, whatever it has last announced.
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
    fn rank_nodes(&self, key: &str, is_able: impl Fn(&Able) -> bool) -> Vec<Arc<str>> {
        let Some(members) = &self.members else {
            return vec![Arc::clone(&self.me)];
        };
        let able = members.iter().filter(|(_, able)| is_able(able));
        let able: Vec<Member> = able.map(|(member, _)| member.clone()).collect();
        sender::order(key, &able)
    }

    /// For each sink, its preferred sender and the next two, which are in different zones if possible.
    pub(crate) fn senders(&self) -> impl Iterator<Item = &Arc<str>> {
        self.deliveries
            .values()
            .flat_map(|delivery| delivery.senders.iter().take(3))
    }

    /// The names of all sinks in the config.
    pub(crate) fn sinks(&self) -> impl Iterator<Item = &str> {
        let known = self
            .deliveries
            .iter()
            .filter(|(_, delivery)| delivery.sink.is_some());
        known.map(|(name, _)| &**name)
    }

    /// Applies the current state of a target or node; see [`Input::Subject`].
    fn apply_subject(
        &mut self,
        now: Time,
        wall: Wall,
        id: Arc<str>,
        subject: Option<Arc<Subject>>,
    ) {
        let before = self.subjects.get(&id).cloned();
        let subject = match (subject, &before) {
            // A recovered target keeps the time and the address of its failure (`onset`), because
            // related outages may join its group until its recovery is sent.
            (Some(mut subject), Some(before)) if subject.state == State::Up => {
                Arc::make_mut(&mut subject).onset = before.onset;
                Some(subject)
            }
            (Some(subject), _) => Some(subject),
            // A removed target is kept without incidents, so that its recovery can be described.
            (None, Some(before)) => Some(Arc::new(Subject::clone(before).gone(wall))),
            (None, None) => None,
        };

        self.invalidate_alerts(&id, subject.as_deref());
        self.track_stability(now, &id, before.as_deref(), subject.as_deref());
        if before != subject {
            self.silences.forget(&id);
        }

        // A subject without incidents is still needed to describe the recovery of a delivery record.
        let has_record = self
            .deliveries
            .values()
            .any(|delivery| delivery.records.contains_key(&id));
        if let Some(subject) = subject
            && (has_record || !subject.incidents.is_empty())
        {
            self.subjects.insert(id, subject);
        } else {
            self.subjects.remove(&id);
            self.silences.forget(&id);
        }
    }

    /// Holds back the queued alerts about a subject that has changed. Also ends the wait in
    /// [`Delivery::awaited_incidents`] once the subject has an incident for each delivery record.
    fn invalidate_alerts(&mut self, id: &Arc<str>, subject: Option<&Subject>) {
        let has_incident = |record: &DeliveryRecord| {
            subject.is_some_and(|subject| subject.incident(record.kind).is_some())
        };
        for delivery in self.deliveries.values_mut() {
            if delivery.sink.is_none() {
                continue;
            }
            delivery.invalidate(id);
            if delivery.records(id).iter().all(has_incident) {
                delivery.awaited_incidents.remove(id);
            }
        }
    }

    /// Restarts the time that a flapping target needs to count as stable, whenever its state changes.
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

    /// Applies the current values of a store key; see [`Input::Stored`].
    fn apply_stored(&mut self, now: Time, wall: Wall, key: Key, entries: &[Vec<u8>]) {
        let newest = entries.last();
        match key {
            Key::Delivery(sink, id) => self.apply_records(now, wall, sink, id, entries),
            Key::OpenGroup(sink, group) => {
                let left_open = &mut self.deliveries.entry(sink).or_default().left_open;
                match newest.and_then(|bytes| Alert::decode_recovery(bytes)) {
                    Some(alert) => left_open.insert(group, alert),
                    None => left_open.remove(&group),
                };
            }
            Key::Failure(sink, node) => {
                let failure = newest.and_then(|bytes| Failure::decode(bytes).ok());
                let delivery = self.deliveries.entry(sink).or_default();
                delivery.failures.set(&node, failure, now);
            }
            Key::Silence(id) => self.apply_silence(now, id, entries),
            // Other components apply these keys.
            Key::Warnings(_)
            | Key::Heartbeat(_)
            | Key::Container(_)
            | Key::Isolation(_)
            | Key::Dropped(_)
            | Key::Able(_)
            | Key::Faults(_)
            | Key::Gaps(_) => {}
        }
    }

    /// Replaces a sink's delivery records about the target or node `id` with the stored ones.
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
        delivery.invalidate(&id);
        if records.is_empty() {
            delivery.awaited_incidents.remove(&id);
            delivery.records.remove(&id);
            return;
        }

        // A peer's record may arrive before the incident that it describes, which looks as if the incident
        // had ended. Delay the recovery, so that the incident can arrive.
        let subject = self.subjects.get(&id);
        let lacks_incident = |record: &DeliveryRecord| {
            subject.is_none_or(|subject| subject.incident(record.kind).is_none())
        };
        let is_new = |record: &DeliveryRecord| {
            delivery
                .records(&id)
                .iter()
                .all(|old| old.kind != record.kind || old.began != record.began)
        };
        let early_record = records
            .iter()
            .find(|record| lacks_incident(record) && is_new(record));
        if let Some(record) = early_record {
            // The incident may be as late as a lossy link makes it, counted from when the alert was sent.
            let age = Duration::from_millis(wall.0.abs_diff(record.at.0));
            let wait = LOSSY_DELAY.saturating_sub(age).max(SPREAD);
            delivery
                .awaited_incidents
                .insert(Arc::clone(&id), now + wait);
        }

        delivery.records.insert(id, records);
    }

    /// Adds, replaces or removes a silence. Of concurrent values, the one that was updated last wins.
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

        // Discard the queued alerts, because the changed silence may suppress some of them.
        for delivery in self.deliveries.values_mut() {
            delivery.queue.clear();
            if let Some(due) = &mut delivery.evaluation {
                due.have_silences_changed = true;
            }
        }
        self.dispatch_at(now + SLICE_EVERY);
    }

    /// Finds the alerts that are due and sends them. Does nothing before the time that `deadline` returns.
    /// The callback `is_any_failing` returns whether any target is failing but has no verdict yet.
    pub(crate) fn turn(&mut self, now: Time, wall: Wall, is_any_failing: &dyn Fn() -> bool) {
        let is_due = self.deadline().is_some_and(|at| at <= now);
        if !is_due {
            return;
        }
        self.next_dispatch = None;
        self.silences.renew_budget();

        // A search for due alerts takes several turns. A new one begins only after the last has ended.
        let is_searching = self.next_slice.is_some();
        if !is_searching && self.next_evaluation().is_some_and(|due| due <= now) {
            self.begin_search(now, wall);
        } else if self.silences.has_backlog() {
            // Match the incidents that exceeded an earlier turn's budget. Another search uses the results.
            self.silences.resume(&self.subjects);
            self.is_dirty = true;
        }

        if self.next_slice.is_some_and(|at| at <= now) {
            self.continue_search(now, wall, is_any_failing);
        }
        if self.silences.has_backlog() {
            self.dispatch_at(now + SLICE_EVERY);
        }

        self.for_each_sink(|this, sink, delivery| this.dispatch(sink, delivery, now, wall));
        self.publish_status();
    }

    /// Updates the state that depends on time, and begins an evaluation for each sink.
    fn begin_search(&mut self, now: Time, wall: Wall) {
        self.evaluated_at = now;
        self.is_dirty = false;
        self.evaluation_due = None;

        self.expire_flapping(now, wall);
        self.forget_old_silences(now, wall);
        self.review_acknowledgements(now, wall);
        self.refresh_silences(now, wall);

        self.for_each_sink(|this, sink, delivery| this.begin_evaluation(sink, delivery, now, wall));
        self.next_slice = Some(now);

        // Search again when the next silence or window begins or ends.
        if let Some(next) = self.quiet.next(wall) {
            self.evaluate_at_wall(now, wall, next);
        }
    }

    /// Runs one slice of each sink's evaluation.
    fn continue_search(&mut self, now: Time, wall: Wall, is_any_failing: &dyn Fn() -> bool) {
        // Each evaluation that remains unfinished sets `next_slice` again.
        self.next_slice = None;
        self.for_each_sink(|this, sink, delivery| {
            this.continue_evaluation(sink, delivery, now, wall, is_any_failing)
        });

        if self.next_slice.is_none() {
            self.drop_healthy_subjects();
        }
    }

    /// Sets whether a config revision is waiting to be applied. While one is waiting, an unknown target does
    /// not count as removed and gets no recovery, because the revision may define the target.
    pub(crate) const fn await_targets(&mut self, awaits: bool) {
        self.is_dirty |= self.awaits_targets && !awaits;
        self.awaits_targets = awaits;
    }

    /// Calls `visit` for each sink that this node can send to. `self.deliveries` is empty during the calls.
    fn for_each_sink(&mut self, mut visit: impl FnMut(&mut Self, &Sink, &mut Delivery)) {
        let mut deliveries = std::mem::take(&mut self.deliveries);
        for delivery in deliveries.values_mut() {
            if let Some(sink) = delivery.sink.clone() {
                visit(self, &sink, delivery);
            } else {
                delivery.usable_since = None;
            }
        }
        self.deliveries = deliveries;
    }

    /// Ensures that the queued and in-flight messages are attended to by the time `at`.
    fn dispatch_at(&mut self, at: Time) {
        self.next_dispatch = Some(self.next_dispatch.map_or(at, |next| next.min(at)));
    }

    /// Ensures that a search for due alerts begins at the time `at`, even if no input arrives.
    fn evaluate_at(&mut self, at: Time) {
        self.evaluation_due = Some(self.evaluation_due.map_or(at, |due| due.min(at)));
    }

    /// Like [`Self::evaluate_at`], for a time on the wall clock.
    fn evaluate_at_wall(&mut self, now: Time, wall: Wall, at: Wall) {
        let millis = u64::try_from(at.0.saturating_sub(wall.0)).unwrap_or(0);
        // Wake after at most 15 s, because the wall clock may be corrected during a long wait.
        self.evaluate_at(now + Duration::from_millis(millis.clamp(10, 15_000)));
    }

    /// Records that a write is durable. If a message has waited only for that write, it can be sent.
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

/// Removes the flapping incident of a target that has become stable.
fn end_flapping(subject: &mut Subject) {
    subject.look_at = None;
    let mut incidents = std::mem::take(&mut subject.incidents).into_vec();
    incidents.retain(|incident| incident.kind != Kind::Flapping);
    subject.incidents = incidents.into();
}
