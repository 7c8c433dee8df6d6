//! Finds out what is wrong with targets, nodes and zones, and tells the alerts state machine.
//!
//! The state machine (`alerts.rs`) decides what to send, but reads neither the targets nor the
//! store. This component connects it to both. For example, when a target goes down:
//!
//! 1. Its row changes, so it is *touched*: marked for examination ([`Incidents::touch`]).
//! 2. The next turn describes it to the state machine as a *subject*, which is a target, node or
//!    zone with its *incidents*, the things that are wrong with it ([`Incidents::turn`]).
//! 3. The state machine asks for a message to a *sink* (a destination for notifications), and for
//!    writes of *delivery records*, which tell all nodes what that sink may have received
//!    ([`Incidents::execute_outputs`]).
//! 4. Every node passes the stored records to its own state machine ([`Incidents::entry_stored`]),
//!    so that it can take over as the *sender*, the one node that notifies that sink.
//!
//! Drain [`Incidents::poll`] after every call. Without a sink, the component still follows gaps and
//! absences, for the journal (the history of incidents).
//!
//! Other terms:
//!
//! - A *slot* is a target's index on this node, and a *row* has its definition and status.
//! - A turn examines one *slice* of the touched targets. The rest is the *backlog*.
//! - A *gap* is a time in which no node can check a target. An *absence* is a time in which a node
//!   or a whole zone is missing.
//! - A *pending* incident lacks evidence, so sinks get neither an alert nor a recovery for it.
//! - A *hold* keeps an incident pending until the target fails again, for example after a
//!   maintenance window has ended.
//! - A *recheck* is the check of a target whose outage was only added to an earlier alert, and so
//!   has not made a pager ring. If the recheck fails, the outage gets an alert of its own.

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
use store::Held;

use super::{
    Absences, Alerts, DeliveryRecord, Faults, Key, LongPauses, Patterns, Plan, UsableSinks, Warning,
};
use crate::alerts;
use crate::cluster::{Cluster, Interruption, PendingWrites};
use crate::context::Context;
use crate::defect::Defect;
use crate::heartbeats::Heartbeats;
use crate::targets::{Pauses, Row};
use crate::verdicts::{Verdicts, Warnings};
use dependents::Dependents;
use findings::Findings;
use gaps::{Gaps, zone_loss_key};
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
    alerts: Alerts,
    /// Whether any sink is configured.
    has_sinks: bool,
    /// The targets to examine, usually because their rows have changed. May have duplicates.
    touched: Vec<Slot>,
    /// The names of the targets that have been removed since the last turn.
    removed_targets: Vec<Arc<str>>,
    /// How many touched targets one turn may examine.
    slice: usize,
    /// When to continue the work that did not fit into the last turn; `None` if there is none.
    backlog_at: Option<Time>,
    /// Whether `touched` still has targets from [`Self::touch_all`].
    is_reviewing_all: bool,
    gaps: Gaps,
    /// The gaps as the journal records them.
    findings: Findings,
    pub(crate) holds: Holds,
    /// Targets whose zones (`from`) an operator has changed since their outage began.
    zones_changed_in_outage: BTreeSet<Slot>,
    /// The targets whose incidents a check result may change.
    watches: BTreeMap<Slot, condition::Watch>,
    /// Down targets to check ahead of their schedule after a partition, each with the time at which
    /// a peer returned.
    early_checks: BTreeMap<Slot, Time>,
    /// Targets that are down in one of their zones, each with the deadline for the owner's report
    /// of that.
    reports_due: BTreeMap<Slot, Time>,
    /// Down targets whose alerts wait for the verdict on a dependency.
    waiting_dependents: BTreeSet<Slot>,
    warnings: Warnings,
    thresholds: Thresholds,
    dependents: Dependents,
    recurrences: Recurrences,
    /// This node's writes that are not on its disk yet, by key.
    awaiting_own_disk: PendingWrites<Vec<u8>>,
    /// By key, for each pending write of delivery records: the versions of the peers' entries that
    /// `alerts` had seen before it. The write may replace those.
    replaceable_peer_entries: BTreeMap<Vec<u8>, Vec<Version>>,
    /// The writes that are not on a second disk yet, as store version to the write's number in
    /// `alerts`.
    awaiting_second_disk: BTreeMap<Version, u64>,
    /// The nodes and zones that are missing now.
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
    /// By node, the sinks that it can send to.
    announced_sinks: BTreeMap<Arc<str>, UsableSinks>,
    /// The senders of the sinks must be chosen again.
    have_members_changed: bool,
    /// The failures of the checker itself, such as a full disk.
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
            alerts: Alerts::new(me, patterns, slice, defect),
            slice,
            have_members_changed: true,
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
        if self.alerts.has_outage_or_record(name) {
            self.zones_changed_in_outage.insert(slot);
        }
    }

    /// Forgets a target that has been removed.
    pub(crate) fn remove(&mut self, slot: Slot, name: &str, wall: Wall) {
        self.holds.remove(slot, name, wall);
        self.gaps.close(slot);
        self.findings.remove(slot);
        self.recurrences.forget(slot);
        self.watches.remove(&slot);
        self.early_checks.remove(&slot);
        self.zones_changed_in_outage.remove(&slot);
        if self.has_sinks {
            self.removed_targets.push(name.into());
        }
    }

    /// Notes that the list of members has changed, so that the senders are chosen again.
    pub(crate) const fn members_changed(&mut self) {
        self.have_members_changed = true;
    }

    /// Whether any sink is configured.
    pub(crate) const fn has_sinks(&self) -> bool {
        self.has_sinks
    }

    /// Whether a notification has been sent and the sink has not responded yet.
    pub(crate) fn is_sending(&self) -> bool {
        self.alerts.is_sending()
    }

    /// Whether no notification is in flight and every write of an alert record is confirmed. A peer can then
    /// take over as sender without sending a duplicate or a false notification.
    pub(crate) fn is_settled(&self) -> bool {
        !self.is_sending() && !self.has_outputs() && self.awaiting_second_disk.is_empty()
    }

    pub(crate) const fn alerts(&self) -> &Alerts {
        &self.alerts
    }

    pub(crate) const fn warnings(&self) -> &Warnings {
        &self.warnings
    }

    pub(crate) fn poll(&mut self) -> Option<Effect> {
        crate::context::pop(&mut self.effects)
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.backlog_at.or(self.alerts.deadline())
    }

    /// Whether the next turn would continue work that did not fit into one slice.
    pub(crate) fn is_slice_due(&self, now: Time) -> bool {
        let next = self.backlog_at.or(self.alerts.next_slice());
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
        let has_changes = self.have_members_changed
            || !self.touched.is_empty()
            || !self.removed_targets.is_empty();
        has_changes || self.holds.is_busy() || self.alerts.deadline().is_some_and(|due| due <= now)
    }
}

/// Adds `node` to `nodes` if its store entry has `values`, and removes it if the entry was deleted.
fn update_node_set(nodes: &mut BTreeSet<Arc<str>>, node: &Arc<str>, values: &[Vec<u8>]) {
    if values.is_empty() {
        nodes.remove(node);
    } else {
        nodes.insert(Arc::clone(node));
    }
}

/// Whether a subject's id is the name of a target, and not that of a node, a zone or a node's
/// fault.
fn is_target_id(id: &str) -> bool {
    alerts::node_of_fault(id).is_none() && !alerts::is_node(id)
}

/// Whether all nodes have *yielded* a target (passed it on because they cannot check it), or this
/// node has a reason to yield it. The target may then have a gap.
fn is_yielded_by_all_or_here(cx: &Context<'_>, verdicts: &Verdicts, slot: Slot) -> bool {
    cx.is_yielded_by_all(slot) || verdicts.yields().cause(slot).is_some()
}

/// Whether a target has changed its state recently. Its first verdict, which is transition number
/// 1, does not count.
fn may_be_flapping(row: &Row, wall: Wall) -> bool {
    if row.transition() <= 1 {
        return false;
    }
    let stable_at = alerts::after(row.since(), alerts::FLAPS_FOR);
    wall < stable_at
}

impl Incidents {
    /// Applies the alerting config, at boot and whenever it changes.
    pub(crate) fn configure(&mut self, cx: &mut Context<'_>, verdicts: &Verdicts, plan: Arc<Plan>) {
        self.handle(cx, alerts::Input::Plan(plan));

        let had_sinks = self.has_sinks;
        self.has_sinks = self.alerts.has_sinks();
        if self.has_sinks && !had_sinks {
            self.touch_possible_incidents(cx, verdicts);
        }

        // Once the store has synced with the peers, this node knows all incidents.
        if cx.members().is_ready() {
            self.handle(cx, alerts::Input::Complete);
        }
    }

    /// Touches every target that may need an alert or a recovery. Called when the first sink is
    /// added, because the state machine was told of no target while there was no sink.
    fn touch_possible_incidents(&mut self, cx: &Context<'_>, verdicts: &Verdicts) {
        let wall = cx.wall();
        for (slot, row) in cx.targets.rows().iter() {
            if row.state() != State::Up
                || is_yielded_by_all_or_here(cx, verdicts, slot)
                || may_be_flapping(row, wall)
            {
                self.touched.push(slot);
            }
        }

        // A target that is up may still have a stored warning, or be owed a recovery. So may a
        // target that has been removed meanwhile. Other ids are those of nodes, zones and faults.
        for id in self.warnings.keys().chain(self.alerts.ids()) {
            if let Some(target) = cx.known(id) {
                self.touched.push(target.slot);
            } else if is_target_id(id) {
                self.removed_targets.push(Arc::clone(id));
            }
        }
    }

    /// Passes an input to the alerts state machine. If it can change the senders, tells the cluster
    /// which nodes those are.
    pub(crate) fn handle(&mut self, cx: &mut Context<'_>, input: alerts::Input) {
        let wall = cx.wall();
        let has_new_senders = matches!(input, alerts::Input::Plan(_) | alerts::Input::Members(_));
        self.alerts.handle(cx.now, wall, input);
        if has_new_senders {
            cx.cluster.outgoing.senders = self.alerts.senders().cloned().collect();
        }
    }

    /// Pauses notifications while the delivery records may be outdated.
    pub(crate) fn interrupted(&mut self, cx: &mut Context<'_>, interruption: Interruption) {
        if self.has_sinks {
            self.handle(cx, alerts::Input::StoodStill);
        }
        if interruption == Interruption::Sleep {
            self.make_outages_pending(cx);
        }
    }

    /// Passes one slice of the touched targets to the alerts state machine, and then runs it. If
    /// touched targets remain or the holds have work left, schedules another turn instead.
    ///
    /// `is_any_failing` returns whether any target is failing but has no verdict yet.
    pub(crate) fn turn(
        &mut self,
        cx: &mut Context<'_>,
        verdicts: &Verdicts,
        pauses: &Pauses,
        is_any_failing: &dyn Fn(&Context<'_>) -> bool,
    ) {
        self.update_subjects(cx, verdicts, pauses);
        // The review of all targets, which `touch_all` begins, is over once none is left.
        if self.touched.is_empty() {
            self.is_reviewing_all = false;
        }

        // The state machine must not run on partial knowledge. It would mistake a target that it
        // has not received yet for a recovery, or send an alert that is about to be put on hold.
        let is_behind = !self.touched.is_empty() || self.holds.is_busy();
        self.backlog_at = is_behind.then(|| cx.now + alerts::SLICE_EVERY);
        if is_behind {
            return;
        }

        let wall = cx.wall();
        // A config revision that is not applied yet may define a target that is unknown so far, so
        // such a target must not get a recovery.
        self.alerts
            .set_revision_pending(cx.cluster.revision.is_pending);

        // If any target is restricted to zones, a node on a release without zones must not send.
        self.alerts.needs_zones = cx.targets.has_zones();

        self.alerts.turn(cx.now, wall, &|| is_any_failing(cx));
    }

    /// Whether [`Self::execute_outputs`] has work.
    pub(crate) fn has_outputs(&self) -> bool {
        !self.alerts.outputs.is_empty()
    }

    /// Executes the outputs of the alerts state machine. They must not wait for a backlog, because a node
    /// that exits meanwhile would lose its delivery records.
    pub(crate) fn execute_outputs(&mut self, cx: &mut Context<'_>) {
        while let Some(output) = self.alerts.poll() {
            match output {
                alerts::Output::Write(write, key, value) => {
                    self.write_record(cx, write, &key, value)
                }
                alerts::Output::Send(mut message) => {
                    self.findings.backdate_gaps(cx, &mut message);
                    message.dependents = self.dependents.count(&message);
                    self.effects.push_back(Effect::Send(message));
                }
                alerts::Output::AlertStatus(status) => {
                    self.effects.push_back(Effect::Status(status))
                }
            }
        }
    }

    /// Puts alerts on hold where they must wait for a new failure, and releases them; see
    /// `holds.rs`. `is_review` is set once a second, to advance all existing holds too.
    pub(crate) fn update_holds(
        &mut self,
        cx: &Context<'_>,
        verdicts: &Verdicts,
        jobs: &Heartbeats,
        is_review: bool,
    ) {
        let sources = Sources {
            verdicts,
            jobs,
            alerts: &self.alerts,
        };
        self.holds.advance(cx, self.probes, &sources, self.slice);
        if is_review {
            self.holds.review(cx, &sources);
        }
    }

    /// Whether the members have changed since the last call.
    pub(crate) fn take_member_change(&mut self) -> bool {
        std::mem::take(&mut self.have_members_changed)
    }

    /// Tells the alerts state machine which members can send to which sinks. From those, it chooses
    /// the sender of each sink.
    pub(crate) fn update_senders(&mut self, cx: &mut Context<'_>) {
        let eligible = self.eligible_senders(cx.cluster);

        // A candidate is an eligible member that has announced its sinks. The state machine takes
        // the member records of `ownership`, which lack the incarnation.
        let candidates = cx
            .cluster
            .ownership
            .members()
            .filter_map(|member| {
                let sinks = self.announced_sinks.get(&member.name)?;
                let incarnation = *eligible.get(&*member.name)?;
                // Ignore a sink list that the member published before its restart. Those sinks may
                // be gone.
                sinks
                    .is_from_process(incarnation)
                    .then(|| (member.clone(), sinks.clone()))
            })
            .collect();
        self.handle(cx, alerts::Input::Members(candidates));
    }

    /// The members that may send alerts: the live ones, except those that are `passed_over` because
    /// of packet loss. Each comes with its *incarnation*, a counter that grows when it restarts.
    fn eligible_senders<'a>(&self, cluster: &'a Cluster) -> BTreeMap<&'a str, u64> {
        let is_live =
            |state| matches!(state, membership::State::Alive | membership::State::Suspect);
        let members = cluster.members().membership.members();
        members
            .filter(|member| is_live(member.state) && !self.passed_over.contains(&member.name))
            .map(|member| (&*member.name, member.incarnation.0))
            .collect()
    }

    /// Writes a record of the alerts state machine to the store, or deletes it if `value` is
    /// `None`. [`Self::write_confirmed`] later confirms the write to it by `write_number`.
    fn write_record(
        &mut self,
        cx: &mut Context<'_>,
        write_number: u64,
        key: &Key,
        mut value: Option<Vec<u8>>,
    ) {
        let key_bytes = key.to_bytes();
        if matches!(key, Key::Delivery(..)) {
            value = self.keep_unseen_deliveries(cx, &key_bytes, value);
        }

        let version = cx.cluster.write(cx.now, key_bytes.clone(), value);
        self.awaiting_own_disk.insert(key_bytes, version);
        self.awaiting_second_disk.insert(version, write_number);
    }

    /// Prepares a write of delivery records, which replaces what the peers have stored under `key`.
    /// Returns `value` with those of their records that the state machine has not seen, even if the
    /// write is a deletion. Otherwise, those alerts would never get a recovery.
    fn keep_unseen_deliveries(
        &mut self,
        cx: &Context<'_>,
        key: &Vec<u8>,
        value: Option<Vec<u8>>,
    ) -> Option<Vec<u8>> {
        let store = &cx.cluster.store;
        let is_from_other_writer = |entry: &Held<'_>| Some(entry.version.origin) != store.origin();
        let mut peer_entries = store.entries(key);
        peer_entries.retain(is_from_other_writer);

        // The first call notes which entries count as seen, and the second merges all others.
        self.note_replaceable_peer_entries(cx, key, &peer_entries);
        self.with_unseen_deliveries(key, &peer_entries, value)
    }

    /// Notes which of the peers' entries under `key` the next write may replace.
    ///
    /// The state machine is shown an entry once it is on this node's disk, so only those entries
    /// are replaceable. Replacing any other would lose a peer's record of a delivery, which is why
    /// [`Self::with_unseen_deliveries`] copies their records into the write.
    ///
    /// The note lasts until this node's write is on disk too ([`Self::entry_stored`]).
    fn note_replaceable_peer_entries(
        &mut self,
        cx: &Context<'_>,
        key: &Vec<u8>,
        peer_entries: &[Held<'_>],
    ) {
        // While a write is pending, the state machine is shown no entries under its key, so the
        // note from before that write still says what it has seen.
        let has_earlier_write_pending = self.awaiting_own_disk.contains(key);
        if has_earlier_write_pending {
            return;
        }

        let is_on_disk = |version: &Version| cx.cluster.store.claims(*version);
        let seen: Vec<Version> = peer_entries
            .iter()
            .map(|entry| entry.version)
            .filter(is_on_disk)
            .collect();
        if !seen.is_empty() {
            self.replaceable_peer_entries.insert(key.clone(), seen);
        }
    }

    /// Returns the `value` to write under `key`, merged with the peers' delivery records that the
    /// alerts state machine has not seen.
    ///
    /// A write replaces all entries that the store has for the key, but the state machine sees a
    /// peer's entry only once it is on this node's disk. If an unseen record were overwritten, no
    /// node would know that the sink has received that alert, and its recovery would never be sent.
    fn with_unseen_deliveries(
        &self,
        key: &[u8],
        peer_entries: &[Held<'_>],
        value: Option<Vec<u8>>,
    ) -> Option<Vec<u8>> {
        let seen = self
            .replaceable_peer_entries
            .get(key)
            .map_or(&[][..], Vec::as_slice);
        let unseen: Vec<&[u8]> = peer_entries
            .iter()
            .filter(|entry| !seen.contains(&entry.version))
            .filter_map(|entry| entry.value)
            .collect();
        if unseen.is_empty() {
            return value;
        }
        Some(DeliveryRecord::merge(
            unseen.into_iter().chain(value.as_deref()),
        ))
    }

    /// Handles the confirmation that a write is on two disks, or on a standalone node's disk.
    pub(crate) fn write_confirmed(&mut self, cx: &mut Context<'_>, version: Version) {
        if let Some(write) = self.awaiting_second_disk.remove(&version) {
            self.handle(cx, alerts::Input::Safe(write));
        }
    }

    /// Reads and applies the values under `key`, after a write to it by any node has reached the
    /// disk. A key has several entries, each with a value, if nodes have written it concurrently.
    pub(crate) fn entry_stored(&mut self, cx: &mut Context<'_>, key: Key) {
        let key_bytes = key.to_bytes();
        let entries = cx.cluster.store.entries(&key_bytes);

        // If this node's latest write of the key is among the entries, stop waiting for it. If that
        // write is still pending, apply nothing yet: the older values would undo it in memory.
        let are_own_writes_on_disk = self.awaiting_own_disk.settle(&key_bytes, &entries);
        if !are_own_writes_on_disk {
            return;
        }
        // No write of this key is pending now, so forget which peer entries it could replace.
        self.replaceable_peer_entries.remove(&key_bytes);

        let values = entries
            .iter()
            .filter_map(|entry| entry.value)
            .map(<[u8]>::to_vec)
            .collect();
        self.apply_entry(cx, key, values);
    }

    /// Applies a store entry to this component, and then passes it to the alerts state machine. If
    /// the entry is a delivery record that schedules a recheck, also tells the holds.
    ///
    /// `values` has the entry's concurrent values, and is empty if the entry has been deleted.
    fn apply_entry(&mut self, cx: &mut Context<'_>, key: Key, values: Vec<Vec<u8>>) {
        match &key {
            Key::Warnings(target) => self.apply_warnings(cx, target, &values),
            Key::Isolation(node) => update_node_set(&mut self.isolated, node, &values),
            Key::Dropped(node) => update_node_set(&mut self.dropped, node, &values),
            Key::UsableSinks(node) => self.apply_sinks(node, &values),
            Key::Faults(node) => self.apply_faults(cx, node, &values),
            Key::Gaps(node) => self.apply_gaps(cx, node, &values),
            Key::Delivery(_, subject) => self.apply_delivery_records(cx, subject, &values),
            Key::Heartbeat(_)
            | Key::Container(_)
            | Key::Failure(..)
            | Key::OpenGroup(..)
            | Key::Silence(_) => {}
        }

        // `handle` consumes the key, so first note whose delivery record this is, if it is one.
        let subject_of_record = match &key {
            Key::Delivery(_, subject) if !values.is_empty() => Some(Arc::clone(subject)),
            _ => None,
        };
        self.handle(cx, alerts::Input::Stored(key, values));

        // The state machine has now decoded the record. If the record schedules a recheck, the
        // holds must request that check.
        if let Some(subject) = subject_of_record
            && self.has_recheck(&subject)
        {
            self.holds.expect_recheck(subject);
        }
    }

    /// Whether any delivery record schedules a recheck of the target `name`.
    fn has_recheck(&self, name: &str) -> bool {
        self.alerts.next_recheck(name, None).is_some()
    }

    /// Handles a change to the delivery records about `subject`: reports a stored record as
    /// [`Effect::Notified`], and touches the target if it must be examined again. `values` is empty
    /// if the records were deleted.
    fn apply_delivery_records(
        &mut self,
        cx: &mut Context<'_>,
        subject: &Arc<str>,
        values: &[Vec<u8>],
    ) {
        let is_deleted = values.is_empty();
        if is_deleted {
            // Once its outage and its last record are gone, an examination must take the target out
            // of `zones_changed_in_outage`. Skip that if the set is empty, because a mass recovery
            // deletes thousands of records.
            let has_any_zone_change = !self.zones_changed_in_outage.is_empty();
            if has_any_zone_change && !self.alerts.has_outage_or_record(subject) {
                self.touch_named(cx, subject);
            }
            return;
        }

        self.effects
            .push_back(Effect::Notified(Arc::clone(subject)));
        // The state machine may have forgotten a target that had neither an outage nor a record.
        // This node may have to send the next message about the target, so describe it again.
        let may_be_forgotten = !self.alerts.has_outage_or_record(subject);
        if may_be_forgotten {
            self.touch_named(cx, subject);
        }
    }

    /// Applies the stored warnings of a target, and reports them to the rest of the node.
    fn apply_warnings(&mut self, cx: &mut Context<'_>, target: &Arc<str>, values: &[Vec<u8>]) {
        let merged = Warning::merge(values);
        match &merged {
            Some(warnings) => self
                .warnings
                .insert(Arc::clone(target), Arc::clone(warnings)),
            None => self.warnings.remove(target),
        };

        self.touch_named(cx, target);
        let warnings = merged.unwrap_or_default();
        self.effects
            .push_back(Effect::Warned(Arc::clone(target), warnings));
    }

    /// Applies a node's announcement of the sinks that it can send to.
    fn apply_sinks(&mut self, node: &Arc<str>, values: &[Vec<u8>]) {
        let announced = values
            .last()
            .and_then(|bytes| UsableSinks::decode(bytes).ok());
        match announced {
            Some(sinks) => self.announced_sinks.insert(Arc::clone(node), sinks),
            None => self.announced_sinks.remove(node),
        };
        self.members_changed();
    }

    /// Reads the entry in which `node` stores when its gaps and absences began. At boot, this node
    /// restores those times from its own entry. After that, it reads its peers' entries, but only
    /// to learn when its own zone was lost.
    fn apply_gaps(&mut self, cx: &Context<'_>, node: &Arc<str>, values: &[Vec<u8>]) {
        let value = values.last().map_or(&[][..], Vec::as_slice);
        let is_own = *node == cx.members().name;
        if is_own && cx.is_booting {
            self.gaps.restore(cx.now, value);
        } else if !is_own && !cx.is_booting {
            let of_peer = Gaps::decode(cx.now, value);
            let key = zone_loss_key(&cx.members().membership.me().meta.zone);
            self.zone_lost_at = of_peer.restored_time(&key).or(self.zone_lost_at);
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
        self.awaiting_own_disk.insert(bytes, version);
        self.apply_entry(cx, key, value.into_iter().collect());
        version
    }
}
