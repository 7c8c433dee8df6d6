//! The component that derives incidents from targets, members and stored warnings, and triggers alerts.
//!
//! It feeds the alerts state machine (`alerts.rs`) with *subjects*: the targets, nodes and zones that can
//! have incidents. It also keeps the state machine's records in the store. Without a sink, it only follows the gaps
//! and absences, for the journal. Start reading at [`Incidents::turn`], and drain [`Incidents::poll`] after every call. The
//! agent sends the messages.

pub(crate) mod absences;
mod condition;
mod containers;
mod dependents;
mod faults;
mod findings;
pub(crate) mod gaps;
pub(crate) mod holds;
mod nodes;
mod recurrence;
mod targets;
mod warnings;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use base::{Slot, Time, Version, Wall};
use model::{ProbeKinds, State};

use super::{
    Able, Absences, Alerts, DeliveryRecord, Faults, Key, LongPauses, Patterns, Plan, Warning,
};
use crate::alerts;
use crate::cluster::{Interruption, PendingWrites};
use crate::context::Context;
use crate::defect::Defect;
use crate::heartbeats::Heartbeats;
use crate::targets::Pauses;
use crate::verdicts::{Verdicts, Warnings};
use dependents::Dependents;
use findings::Findings;
use gaps::{Gaps, zone_loss};
use holds::{Holds, Sources};
pub(crate) use nodes::Attendance;
use recurrence::Recurrences;
use warnings::Thresholds;

/// An action that the `incidents` component requests from the rest of the node.
#[derive(Debug)]
pub(crate) enum Effect {
    /// Send this message to its sink.
    Send(Box<alerts::Message>),
    /// The state of alerting has changed.
    Status(Arc<alerts::AlertStatus>),
    /// These are now the warnings of the named target, which may no longer exist.
    Warned(Arc<str>, Arc<[Warning]>),
    /// A delivery record for this subject (a target or node) has been stored.
    Notified(Arc<str>),
    /// Check this target ahead of its schedule, because an alert is waiting for the result.
    CheckSoon(Slot),
}

/// Tracks the incidents of targets, nodes and zones, and drives the alerts state machine.
#[derive(Debug, Default)]
pub(crate) struct Incidents {
    core: Alerts,
    /// Whether any sink is configured.
    is_watching: bool,
    /// The targets whose rows have changed since the last turn. `gone` names those that were removed.
    touched: Vec<Slot>,
    gone: Vec<Arc<str>>,
    /// How many changed targets one turn may examine. The remaining targets are examined at `backlog_at`.
    slice: usize,
    backlog_at: Option<Time>,
    /// Whether `touched` still has targets from [`Self::touch_all`].
    is_reviewing_all: bool,
    gaps: Gaps,
    findings: Findings,
    pub(crate) holds: Holds,
    /// Targets whose zones (`from`) an operator has changed since their outage began.
    relocated: BTreeSet<Slot>,
    /// The targets whose incidents a check result may change.
    watches: BTreeMap<Slot, condition::Watch>,
    /// Down targets that need an early check after a partition, each with the time at which a peer returned.
    rechecks: BTreeMap<Slot, Time>,
    /// Targets that are down in one of their zones, each with the deadline for the owner's report of that.
    reports_due: BTreeMap<Slot, Time>,
    /// Down targets whose alerts wait for the verdict on a dependency.
    waiting_dependents: BTreeSet<Slot>,
    warnings: Warnings,
    thresholds: Thresholds,
    dependents: Dependents,
    recurrences: Recurrences,
    pending_writes: PendingWrites<Vec<u8>>,
    /// For each pending write of delivery records, the entries of peers that `core` had seen before it.
    replaced: BTreeMap<Vec<u8>, Vec<Version>>,
    /// The writes that are not on a second disk yet, as store version to the write's number in `core`.
    unconfirmed: BTreeMap<Version, u64>,
    absences: Absences,
    /// The zones that are or recently were without a live node, as (time of the loss, expiry of this entry).
    zone_losses: BTreeMap<Arc<str>, (Wall, Time)>,
    /// When this node's zone lost its last live node before this process started, as reported by a peer.
    zone_lost_at: Option<Wall>,
    /// Dead members that `membership` has forgotten, but whose incidents are still open.
    dropped: BTreeSet<Arc<str>>,
    /// Members that are passed over as senders of alerts, because they were recently suspected or dead. Empty
    /// unless this node's uplink loses packets.
    passed_over: Vec<Arc<str>>,
    /// Members that report that they cannot reach any target.
    isolated: BTreeSet<Arc<str>>,
    /// The sinks that each node has announced it can send to.
    able: BTreeMap<Arc<str>, Able>,
    are_members_old: bool,
    faults: Faults,
    long_pauses: LongPauses,
    probes: ProbeKinds,
    effects: VecDeque<Effect>,
}

impl Incidents {
    pub(crate) fn new(
        me: Arc<str>,
        patterns: Patterns,
        probes: ProbeKinds,
        slice: usize,
        defect: Option<Defect>,
    ) -> Self {
        // A config revision changes `slice` targets per turn. Examine four times as many to avoid a backlog.
        let slice = slice.max(1).saturating_mul(4);
        Self {
            core: Alerts::new(me, patterns, slice, defect),
            slice,
            are_members_old: true,
            probes,
            ..Self::default()
        }
    }

    /// Marks a target for examination in the next turn, because its row has changed.
    pub(crate) fn touch(&mut self, slot: Slot) {
        self.touched.push(slot);
    }

    pub(crate) fn touch_all(&mut self, slots: impl Iterator<Item = Slot>) {
        self.touched.extend(slots);
        self.is_reviewing_all = !self.touched.is_empty();
    }

    pub(crate) const fn is_reviewing_all(&self) -> bool {
        self.is_reviewing_all
    }

    /// Notes that a target's zones (`from`) have changed. Only the new zones now decide when its outage ends.
    pub(crate) fn relocate(&mut self, slot: Slot, name: &str) {
        if self.core.is_out(name) {
            self.relocated.insert(slot);
        }
    }

    /// Forgets a target that has been removed.
    pub(crate) fn remove(&mut self, slot: Slot, name: &str, wall: Wall) {
        self.holds.remove(slot, name, wall);
        self.gaps.close(slot);
        self.findings.remove(slot);
        self.recurrences.forget(slot);
        self.watches.remove(&slot);
        self.rechecks.remove(&slot);
        self.relocated.remove(&slot);
        if self.is_watching {
            self.gone.push(name.into());
        }
    }

    pub(crate) const fn members_are_old(&mut self) {
        self.are_members_old = true;
    }

    pub(crate) const fn is_watching(&self) -> bool {
        self.is_watching
    }

    /// Whether a notification has been sent and the sink has not responded yet.
    pub(crate) fn is_sending(&self) -> bool {
        self.core.is_sending()
    }

    /// Whether no notification is in flight and every write of an alert record is confirmed. A peer can then
    /// take over as sender without sending a duplicate or a false notification.
    pub(crate) fn is_settled(&self) -> bool {
        !self.is_sending() && !self.has_outputs() && self.unconfirmed.is_empty()
    }

    pub(crate) const fn alerts(&self) -> &Alerts {
        &self.core
    }

    pub(crate) const fn warnings(&self) -> &Warnings {
        &self.warnings
    }

    pub(crate) fn poll(&mut self) -> Option<Effect> {
        crate::context::pop(&mut self.effects)
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.backlog_at.or(self.core.deadline())
    }

    /// Whether the next turn would continue work that did not fit into one slice.
    pub(crate) fn is_slice_due(&self, now: Time) -> bool {
        let next = self.backlog_at.or(self.core.next_slice());
        next.is_some_and(|at| at <= now)
    }

    /// Whether only the holds have kept the last turn from sending alerts.
    pub(crate) fn awaits_holds(&self) -> bool {
        self.touched.is_empty() && self.holds.is_busy()
    }

    pub(crate) fn is_due(&self, now: Time) -> bool {
        if let Some(at) = self.backlog_at {
            return at <= now;
        }
        let has_changes = self.are_members_old || !self.touched.is_empty() || !self.gone.is_empty();
        has_changes || self.holds.is_busy() || self.core.deadline().is_some_and(|due| due <= now)
    }
}

/// Adds `node` to `nodes` if its store entry has values (`live`), and removes `node` if it has none.
fn mirror(nodes: &mut BTreeSet<Arc<str>>, node: &Arc<str>, live: &[Vec<u8>]) {
    if live.is_empty() {
        nodes.remove(node);
    } else {
        nodes.insert(Arc::clone(node));
    }
}

impl Incidents {
    /// Applies the alerting config, at boot and whenever it changes.
    pub(crate) fn configure(&mut self, cx: &mut Context<'_>, verdicts: &Verdicts, plan: Arc<Plan>) {
        self.handle(cx, alerts::Input::Plan(plan));
        let was_watching = self.is_watching;
        self.is_watching = self.core.has_sinks();
        if self.is_watching && !was_watching {
            // The first sink was added. Changes were not tracked until now, so examine every target that may
            // need an alert. That includes an up target that changed recently, as it may be flapping.
            let wall = cx.wall();
            let affected = cx.targets.rows().iter().filter(|(slot, row)| {
                row.state() != State::Up
                    || cx.owned(*slot).is_fallback
                    || verdicts.yields().cause(*slot).is_some()
                    || row.transition() > 1 && alerts::after(row.since(), alerts::FLAPS_FOR) > wall
            });
            self.touched.extend(affected.map(|(slot, _)| slot));
            let warned = self.warnings.keys();
            let ids: Vec<Arc<str>> = warned.chain(self.core.ids()).cloned().collect();
            for id in ids {
                match cx.known(&id) {
                    Some(entry) => self.touched.push(entry.slot),
                    None if alerts::node_of_fault(&id).is_some() || alerts::is_node(&id) => {}
                    None => self.gone.push(id),
                }
            }
        }
        if cx.members().is_ready() {
            self.handle(cx, alerts::Input::Complete);
        }
    }

    pub(crate) fn handle(&mut self, cx: &mut Context<'_>, input: alerts::Input) {
        let wall = cx.wall();
        let has_new_senders = matches!(input, alerts::Input::Plan(_) | alerts::Input::Members(_));
        self.core.handle(cx.now, wall, input);
        if has_new_senders {
            cx.cluster.outgoing.senders = self.core.senders().cloned().collect();
        }
    }

    /// Pauses notifications while the delivery records may be outdated.
    pub(crate) fn interrupted(&mut self, cx: &mut Context<'_>, interruption: Interruption) {
        if self.is_watching {
            self.handle(cx, alerts::Input::StoodStill);
        }
        if interruption == Interruption::Sleep {
            self.make_outages_pending(cx);
        }
    }

    /// Passes the changed targets to the alerts state machine, and runs it. `fails` returns
    /// whether any target is failing but has no verdict yet.
    pub(crate) fn turn(
        &mut self,
        cx: &mut Context<'_>,
        (verdicts, pauses): (&Verdicts, &Pauses),
        fails: &dyn Fn(&Context<'_>) -> bool,
    ) {
        self.update_subjects(cx, verdicts, pauses);
        self.is_reviewing_all &= !self.touched.is_empty();
        // Run the alerts state machine only once it has received every changed target. It would mistake a
        // missing target for a recovery.
        let is_behind = !self.touched.is_empty() || self.holds.is_busy();
        self.backlog_at = is_behind.then(|| cx.now + alerts::SLICE_EVERY);
        if self.backlog_at.is_some() {
            return;
        }
        let wall = cx.wall();
        self.core.await_targets(cx.cluster.revision.is_pending);
        self.core.needs_zones = cx.targets.has_zones();
        self.core.turn(cx.now, wall, &|| fails(cx));
    }

    /// Whether [`Self::execute_outputs`] has work.
    pub(crate) fn has_outputs(&self) -> bool {
        !self.core.outputs.is_empty()
    }

    /// Executes the outputs of the alerts state machine. They must not wait for a backlog, because a node
    /// that exits meanwhile would lose its delivery records.
    pub(crate) fn execute_outputs(&mut self, cx: &mut Context<'_>) {
        while let Some(output) = self.core.poll() {
            match output {
                alerts::Output::Write(write, key, value) => {
                    self.write_record(cx, write, &key, value)
                }
                alerts::Output::Send(mut message) => {
                    self.findings.date_gaps(cx, &mut message);
                    message.dependents = self.dependents.count(&message);
                    self.effects.push_back(Effect::Send(message));
                }
                alerts::Output::AlertStatus(status) => {
                    self.effects.push_back(Effect::Status(status))
                }
            }
        }
    }

    /// Finds the alerts that must wait for a new result. `is_review` is set once a second.
    pub(crate) fn update_holds(
        &mut self,
        cx: &Context<'_>,
        (verdicts, jobs): (&Verdicts, &Heartbeats),
        is_review: bool,
    ) {
        let sources = Sources {
            verdicts,
            jobs,
            alerts: &self.core,
        };
        self.holds.advance(cx, self.probes, &sources, self.slice);
        if is_review {
            self.holds.review(cx, &sources);
        }
    }

    /// Whether the members have changed since the last call.
    pub(crate) fn take_member_change(&mut self) -> bool {
        std::mem::take(&mut self.are_members_old)
    }

    /// Passes the live members to the alerts state machine, which chooses the node that notifies each sink.
    pub(crate) fn update_senders(&mut self, cx: &mut Context<'_>) {
        let cluster = &*cx.cluster;
        let is_here =
            |state| matches!(state, membership::State::Alive | membership::State::Suspect);
        let all = cluster.members().membership.members();
        let incarnations: BTreeMap<&str, u64> = all
            .filter(|member| is_here(member.state) && !self.passed_over.contains(&member.name))
            .map(|member| (&*member.name, member.incarnation.0))
            .collect();
        let members = cluster.ownership.members().filter_map(|member| {
            let able = self.able.get(&member.name)?;
            // Ignore a sink list that the member published before its restart. Those sinks may be gone.
            let is_now = able.is_of(*incarnations.get(&*member.name)?);
            is_now.then(|| (member.clone(), able.clone()))
        });
        let members = members.collect();
        self.handle(cx, alerts::Input::Members(members));
    }

    fn write_record(
        &mut self,
        cx: &mut Context<'_>,
        write: u64,
        key: &Key,
        value: Option<Vec<u8>>,
    ) {
        let is_delivery = matches!(key, Key::Delivery(..));
        let key = key.to_bytes();
        // The store may hold delivery records from peers that the alerts state machine has not seen, because
        // they are not on disk yet. Merge those records into this write. If they were overwritten, the
        // recovery messages for their alerts would never be sent.
        let store = &cx.cluster.store;
        let held = store.entries(&key);
        let of_peers = held
            .iter()
            .filter(|held| Some(held.version.origin) != store.origin());
        // Until a write is on disk, the store still lists the entries that it replaces. Merging those into the
        // next write would bring back the records that the first one has deleted.
        if is_delivery && !self.pending_writes.contains(&key) {
            let versions = of_peers.clone().map(|held| held.version);
            let seen = Vec::from_iter(versions.filter(|version| store.claims(*version)));
            if !seen.is_empty() {
                self.replaced.insert(key.clone(), seen);
            }
        }

        let replaced = self.replaced.get(&key).map_or(&[][..], Vec::as_slice);
        let unseen = of_peers.filter(|held| !replaced.contains(&held.version));
        let unseen = unseen.filter_map(|held| held.value);
        let value = match is_delivery && unseen.clone().next().is_some() {
            true => Some(DeliveryRecord::merge(unseen.chain(value.as_deref()))),
            false => value,
        };
        let version = cx.cluster.write(cx.now, key.clone(), value);
        self.pending_writes.insert(key, version);
        self.unconfirmed.insert(version, write);
    }

    /// Handles the confirmation that a write is on two disks, or on a standalone node's disk.
    pub(crate) fn write_confirmed(&mut self, cx: &mut Context<'_>, version: Version) {
        if let Some(write) = self.unconfirmed.remove(&version) {
            self.handle(cx, alerts::Input::Safe(write));
        }
    }

    /// Handles a change of a store entry that concerns alerts.
    pub(crate) fn entry_stored(&mut self, cx: &mut Context<'_>, key: Key) {
        let bytes = key.to_bytes();
        let held = cx.cluster.store.entries(&bytes);
        if !self.pending_writes.settle(&bytes, &held) {
            return;
        }
        self.replaced.remove(&bytes);

        let live = held.iter().filter_map(|held| held.value);
        let live = live.map(<[u8]>::to_vec).collect();
        self.apply_entry(cx, key, live);
    }

    fn apply_entry(&mut self, cx: &mut Context<'_>, key: Key, live: Vec<Vec<u8>>) {
        if let Key::Delivery(_, subject) = &key
            && !live.is_empty()
        {
            self.effects
                .push_back(Effect::Notified(Arc::clone(subject)));
        }
        match &key {
            Key::Warnings(target) => {
                let read = Warning::merge(&live);
                let now = read.clone().unwrap_or_default();
                match read {
                    Some(warnings) => self.warnings.insert(Arc::clone(target), warnings),
                    None => self.warnings.remove(target),
                };
                self.touch_named(cx, target);
                self.effects
                    .push_back(Effect::Warned(Arc::clone(target), now));
            }
            Key::Isolation(node) => mirror(&mut self.isolated, node, &live),
            Key::Dropped(node) => mirror(&mut self.dropped, node, &live),
            Key::Able(node) => {
                let read = live.last().and_then(|bytes| Able::decode(bytes).ok());
                match read {
                    Some(able) => self.able.insert(Arc::clone(node), able),
                    None => self.able.remove(node),
                };
                self.members_are_old();
            }
            Key::Faults(node) => self.apply_faults(cx, node, &live),
            Key::Gaps(node) if cx.is_booting && *node == cx.members().name => {
                self.gaps
                    .restore(cx.now, live.last().map_or(&[], Vec::as_slice));
            }
            Key::Gaps(node) if !cx.is_booting && *node != cx.members().name => {
                let mut gaps = Gaps::default();
                gaps.restore(cx.now, live.last().map_or(&[], Vec::as_slice));
                let key = zone_loss(&cx.members().membership.me().meta.zone);
                self.zone_lost_at = gaps.inherited(&key).or(self.zone_lost_at);
            }
            // A mass recovery deletes thousands of records at once, which concerns only `relocated`.
            Key::Delivery(..) if live.is_empty() && self.relocated.is_empty() => {}
            // A node has notified a sink about this target. The next notification may be this node's job, so
            // pass the target's current state to the alerts state machine.
            Key::Delivery(_, subject) if !self.core.is_out(subject) => {
                self.touch_named(cx, subject);
            }
            Key::Delivery(..)
            | Key::Heartbeat(_)
            | Key::Container(_)
            | Key::Failure(..)
            | Key::OpenGroup(..)
            | Key::Silence(_)
            | Key::Gaps(_) => {}
        }

        let notified = match &key {
            Key::Delivery(_, subject) if !live.is_empty() => Some(Arc::clone(subject)),
            _ => None,
        };
        self.handle(cx, alerts::Input::Stored(key, live));
        if let Some(name) = notified.filter(|name| self.core.next_recheck(name, None).is_some()) {
            self.holds.expect_recheck(name);
        }
    }

    fn touch_named(&mut self, cx: &mut Context<'_>, name: &str) {
        if let Some(entry) = cx.known(name) {
            self.touch(entry.slot);
        }
    }

    /// Writes an alerting entry that does not come from the state machine, and applies it locally at once.
    pub(crate) fn write_entry(
        &mut self,
        cx: &mut Context<'_>,
        key: Key,
        value: Option<Vec<u8>>,
    ) -> Version {
        let bytes = key.to_bytes();
        let version = cx.cluster.write(cx.now, bytes.clone(), value.clone());
        self.pending_writes.insert(bytes, version);
        self.apply_entry(cx, key, value.into_iter().collect());
        version
    }
}
