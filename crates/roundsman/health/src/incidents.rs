//! Finds out what is wrong with targets, nodes and zones, and tells the alerts state machine, which
//! reads neither the targets nor the store.
//!
//! A changed row is queued ([`Incidents::queue_for_examination`]) and described as a
//! [`Subject`](model::alerting::Subject) in the next [`Incidents::turn`]. The resulting messages
//! and delivery records leave through [`Incidents::execute_outputs`]. Every node applies the stored
//! records ([`Incidents::entry_stored`]), so that it can take over a sink.
//!
//! Drain [`Incidents::poll`] after every call. Without a sink, gaps and absences are still
//! followed, for the journal.

pub(crate) mod absences;
mod condition;
mod containers;
mod dependents;
mod entries;
mod fault_reports;
mod faults;
pub(crate) mod gaps;
pub(crate) mod holds;
pub mod journal;
mod journal_gaps;
mod long_pauses;
mod nodes;
mod recurrence;
mod targets;
mod warnings;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use base::{Slot, Time, Version, Wall};
use model::{ProbeKinds, State};

use crate::alerts;
use crate::alerts::{Alerts, Patterns, Plan, UsableSinks, Warning};
use crate::cluster::{Cluster, Interruption, PendingWrites};
use crate::context::Context;
use crate::defect::Defect;
use crate::heartbeats::Heartbeats;
use crate::targets::{Pauses, Row};
use crate::verdicts::{Verdicts, Warnings};
use absences::Absences;
use dependents::Dependents;
pub use fault_reports::FaultDelivery;
use fault_reports::Faults;
use gaps::Gaps;
use holds::{Holds, Sources};
use journal_gaps::JournalGaps;
use long_pauses::LongPauses;
pub(crate) use nodes::Attendance;
use recurrence::Recurrences;
use warnings::Thresholds;

#[derive(Debug)]
pub(crate) enum Effect {
    Send(Box<alerts::Message>),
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
    has_sinks: bool,
    /// The targets to examine, usually because their rows have changed. May have duplicates.
    to_examine: Vec<Slot>,
    /// The targets that have been removed since the last turn.
    removed_targets: Vec<Arc<str>>,
    /// How many queued targets one turn may examine.
    slice: usize,
    /// When to continue the *backlog*, the work that did not fit into the last turn; `None` without
    /// one.
    backlog_at: Option<Time>,
    /// Whether `to_examine` still has targets from [`Self::queue_all_for_examination`].
    is_reviewing_all: bool,
    gaps: Gaps,
    journal_gaps: JournalGaps,
    pub(crate) holds: Holds,
    /// Targets whose zones (`from`) an operator has changed since their outage began.
    zones_changed_in_outage: BTreeSet<Slot>,
    /// The targets whose incidents a check result may change.
    result_waits: BTreeMap<Slot, condition::ResultWait>,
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
    seen_peer_entries: BTreeMap<Vec<u8>, Vec<Version>>,
    /// By key, the peers' delivery records that this node's writes have taken over, and that
    /// `alerts` has not seen yet. Every further write of the key must include them.
    unapplied_deliveries: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The writes that are not on a second disk yet, as store version to the write's number in
    /// `alerts`.
    awaiting_second_disk: BTreeMap<Version, u64>,
    /// When the last confirmed one of those writes will have reached all connected nodes.
    records_spread_at: Time,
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
    faults: Faults,
    long_pauses: LongPauses,
    probes: ProbeKinds,
    effects: VecDeque<Effect>,
}

impl Incidents {
    /// `slice` is how many targets a config revision changes per turn.
    pub(crate) fn new(
        me: Arc<str>,
        patterns: Patterns,
        probes: ProbeKinds,
        slice: usize,
        defect: Option<Defect>,
    ) -> Self {
        // Examine targets four times as fast as a revision changes them, to avoid a backlog.
        let slice = slice.max(1).saturating_mul(4);
        Self {
            alerts: Alerts::new(me, patterns, slice, defect),
            slice,
            have_members_changed: true,
            probes,
            ..Self::default()
        }
    }

    pub(crate) fn queue_for_examination(&mut self, slot: Slot) {
        self.to_examine.push(slot);
    }

    pub(crate) fn queue_all_for_examination(&mut self, slots: impl Iterator<Item = Slot>) {
        self.to_examine.extend(slots);
        self.is_reviewing_all = !self.to_examine.is_empty();
    }

    pub(crate) const fn is_reviewing_all(&self) -> bool {
        self.is_reviewing_all
    }

    /// Notes that a target's zones (`from`) have changed. Only the new zones now decide when its outage ends.
    pub(crate) fn note_zones_changed(&mut self, slot: Slot, name: &str) {
        if self.alerts.has_outage_or_record(name) {
            self.zones_changed_in_outage.insert(slot);
        }
    }

    pub(crate) fn remove(&mut self, slot: Slot, name: &str, wall: Wall) {
        self.holds.remove(slot, name, wall);
        self.gaps.close(slot);
        self.journal_gaps.remove(slot);
        self.recurrences.forget(slot);
        self.result_waits.remove(&slot);
        self.early_checks.remove(&slot);
        self.zones_changed_in_outage.remove(&slot);
        if self.has_sinks {
            self.removed_targets.push(name.into());
        }
    }

    pub(crate) const fn members_changed(&mut self) {
        self.have_members_changed = true;
    }

    pub(crate) const fn has_sinks(&self) -> bool {
        self.has_sinks
    }

    /// Whether a notification has been sent and the sink has not responded yet.
    pub(crate) fn is_sending(&self) -> bool {
        self.alerts.is_sending()
    }

    /// Whether no notification is in flight, and the live peers have had the time to receive every
    /// record. A peer can then take over as sender without sending a duplicate or a false
    /// notification.
    pub(crate) fn is_settled(&self, cx: &Context<'_>) -> bool {
        let are_records_stored = !self.has_outputs()
            && self.alerts.next_writes().is_none()
            && self.awaiting_second_disk.is_empty();
        let have_records_spread = are_records_stored && cx.now >= self.records_spread_at;
        let has_live_peers = cx.members().membership.living() > 1;

        !self.is_sending() && (have_records_spread || !has_live_peers)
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
        self.to_examine.is_empty() && self.holds.is_busy()
    }

    pub(crate) fn is_due(&self, now: Time) -> bool {
        if let Some(at) = self.backlog_at {
            return at <= now;
        }
        let has_changes = self.have_members_changed
            || !self.to_examine.is_empty()
            || !self.removed_targets.is_empty();
        has_changes || self.holds.is_busy() || self.alerts.deadline().is_some_and(|due| due <= now)
    }
}

/// Whether a subject's id is the name of a target, and not that of a node, a zone or a node's
/// fault.
fn is_target_id(id: &str) -> bool {
    alerts::node_of_fault(id).is_none() && !alerts::is_node(id)
}

/// Whether the target may have a gap.
fn is_yielded_by_all_or_here(cx: &Context<'_>, verdicts: &Verdicts, slot: Slot) -> bool {
    cx.is_yielded_by_all(slot) || verdicts.yields().cause(slot).is_some()
}

/// Whether a target has changed its state recently. Its first verdict, transition 1, does not
/// count.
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
            self.queue_possible_incidents(cx, verdicts);
        }

        // Once the store has synced with the peers, this node knows all incidents.
        if cx.members().is_ready() {
            self.handle(cx, alerts::Input::Complete);
        }
    }

    /// Queues every target that may need an alert or a recovery. Called when the first sink is
    /// added, because the state machine was told of no target while there was no sink.
    fn queue_possible_incidents(&mut self, cx: &Context<'_>, verdicts: &Verdicts) {
        let wall = cx.wall();
        for (slot, row) in cx.targets.rows().iter() {
            if row.state() != State::Up
                || is_yielded_by_all_or_here(cx, verdicts, slot)
                || may_be_flapping(row, wall)
            {
                self.to_examine.push(slot);
            }
        }

        // A target that is up or has been removed may still have a stored warning, or be owed a
        // recovery.
        for id in self.warnings.keys().chain(self.alerts.ids()) {
            if let Some(target) = cx.known(id) {
                self.to_examine.push(target.slot);
            } else if is_target_id(id) {
                self.removed_targets.push(Arc::clone(id));
            }
        }
    }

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

    /// Examines one slice of the queued targets and, unless work remains, lets the alerts decide
    /// what to send. `is_any_failing` returns whether any target is failing but has no verdict yet.
    pub(crate) fn turn(
        &mut self,
        cx: &mut Context<'_>,
        verdicts: &Verdicts,
        pauses: &Pauses,
        is_any_failing: &dyn Fn(&Context<'_>) -> bool,
    ) {
        self.update_subjects(cx, verdicts, pauses);
        if self.to_examine.is_empty() {
            self.is_reviewing_all = false;
        }

        // The state machine must not run on partial knowledge. It would mistake a target that it
        // has not received yet for a recovery, or send an alert that is about to be put on hold.
        let is_behind = !self.to_examine.is_empty() || self.holds.is_busy();
        self.backlog_at = is_behind.then(|| cx.now + alerts::SLICE_EVERY);
        if is_behind {
            // The changes to the delivery records have been decided already, and need not wait.
            self.alerts.continue_writes(cx.now);
            return;
        }

        let wall = cx.wall();
        // While a config revision is pending, an unknown target may be new instead of removed, and
        // must not get a recovery.
        self.alerts
            .set_revision_pending(cx.cluster.revision.is_pending);

        self.alerts.turn(cx.now, wall, &|| is_any_failing(cx));
    }

    pub(crate) fn has_outputs(&self) -> bool {
        self.alerts.has_outputs()
    }

    /// Call this even during a backlog, or a node that exits would lose delivery records.
    pub(crate) fn execute_outputs(&mut self, cx: &mut Context<'_>) {
        while let Some(output) = self.alerts.poll() {
            match output {
                alerts::Output::Write(write, key, value) => {
                    self.write_record(cx, write, &key, value)
                }
                alerts::Output::Send(mut message) => {
                    self.journal_gaps.backdate_gaps(cx, &mut message);
                    message.dependents = self.dependents.count(&message);
                    self.effects.push_back(Effect::Send(message));
                }
                alerts::Output::AlertStatus(status) => {
                    self.effects.push_back(Effect::Status(status))
                }
            }
        }
    }

    /// `is_review` is set once a second, to advance all existing holds too.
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
            self.alerts.show_awaited_runs(self.holds.awaited_runs(cx));
        }
    }

    pub(crate) fn take_member_change(&mut self) -> bool {
        std::mem::take(&mut self.have_members_changed)
    }

    /// Tells the alerts which members can send to which sinks, so that they can choose the senders.
    pub(crate) fn update_senders(&mut self, cx: &mut Context<'_>) {
        let eligible = self.eligible_senders(cx.cluster);

        // A candidate is an eligible member that has announced its sinks.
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

    /// The live members that are not `passed_over`, each with its incarnation.
    fn eligible_senders<'a>(&self, cluster: &'a Cluster) -> BTreeMap<&'a str, u64> {
        let is_live =
            |state| matches!(state, membership::State::Alive | membership::State::Suspect);
        let members = cluster.members().membership.members();
        members
            .filter(|member| is_live(member.state) && !self.passed_over.contains(&member.name))
            .map(|member| (&*member.name, member.incarnation.0))
            .collect()
    }
}
