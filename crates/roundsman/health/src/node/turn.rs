//! The *turn* after every input: calls the components that have work.
//!
//! `turn/effects.rs` routes the cluster's effects, and `turn/housekeeping.rs` has the periodic
//! work.
//!
//! The order of the calls matters, because each may write to the store or change a row that a later
//! one reads. Start reading at `Node::turn`. `self.with_verdicts(...)` and its like call a
//! component and then apply the effects that it has queued. `self.apply_effects()` applies those of
//! `verdicts` and `incidents` after a direct call.
//!
//! Who checks a target:
//!
//! - A *slot* is a target's index on this node, and its *row* holds its definition and status.
//! - A target's *owner* checks it, and its *standbys* would take over. This node's *role* says
//!   whether it checks the target, and why. In a *handover*, a former owner keeps checking for a
//!   while.
//! - A node *yields* a target that it cannot check, which passes it to the next node. A *gap* is a
//!   time in which no node can check a target.
//!
//! How results become alerts:
//!
//! - A *streak* is a run of results that has not changed the status yet. In a *vote round*, the
//!   owner asks peers to confirm a failure with a probe of their own.
//! - The *uplink* is this node's own connection to the network. It is tested so that its loss is
//!   not blamed on the targets.
//! - A *hold* makes an alert wait for a new failure, for example after a maintenance window.
//!
//! The node itself:
//!
//! - *Housekeeping* is the work that is done once a second.
//! - A *slice* is the number of targets that one input may process during bulk work.
//! - A *revision* is one version of the cluster-wide config.
//! - A *flush* is a group of the store's writes. It goes to the disk in a *batch* of the node's
//!   changes.
//! - A node is *sole* (`is_sole`) if it runs alone and has never been part of a cluster.
//! - `snapshot` builds the description of the cluster that readers see. Invalidating it requests a
//!   new one.
//! - A `Defect` is a bug that tests inject, to prove that they would catch it.

mod effects;
mod housekeeping;

use std::sync::Arc;

use base::{Duration, Slot};

use super::Node;
use super::input::Output;
use crate::cluster::Interruption;
use crate::config::ConfigSync;
use crate::context::Context;
use crate::defect::Defect;
use crate::heartbeats::Heartbeats;
use crate::incidents::{Attendance, Incidents};
use crate::schedule::{Scheduler, Start, UncheckedPeriod};
use crate::verdicts::Verdicts;

impl Node {
    /// Runs the work that is due after an input. `is_tick` is whether that input was `Input::Tick`.
    pub(super) fn turn(&mut self, is_tick: bool) {
        self.begin_turn();
        self.advance_verdicts();
        self.retry_stats_requests();
        self.end_handovers();

        let is_housekeeping_due = self.lifecycle.start_housekeeping(self.shared.now);
        self.advance_config(is_housekeeping_due);
        if is_housekeeping_due {
            self.housekeeping();
        }
        self.apply_pauses();
        self.update_zones();

        self.advance_uplink_tests();
        if is_tick && self.journal.has_unrecorded_deliveries() {
            self.record_deliveries();
        }
        self.advance_alerts(is_tick, is_housekeeping_due);

        // Apply the effects of what the steps above have written to the store.
        self.apply_cluster_effects();
        self.complete_empty_flushes();

        // Report the config files that have now been applied and saved.
        if self.config_sync.is_busy() {
            self.with_config_sync(ConfigSync::report_loads);
        }
        self.send_packets();

        // Start checks last, because the steps above may have changed which targets this node owns.
        self.start_checks();
    }

    /// Advances the tests of this node's own network connection (its *uplink*), including any that
    /// this turn has requested. Records when the connection last came back.
    fn advance_uplink_tests(&mut self) {
        self.with_verdicts(Verdicts::turn_uplink);
        let reconnected_at = self.verdicts.uplink().restored();
        self.shared.continuity.set_reconnected(reconnected_at);
    }

    /// Brings the cluster and this node's roles up to date, and tells the components if the node
    /// was interrupted since its previous turn, for example because its machine was asleep.
    fn begin_turn(&mut self) {
        let now = self.shared.now;
        let since_last_turn = now.since(self.shared.continuity.last_turn());
        let interruption = self.shared.continuity.turn(now, &self.shared.cluster);
        let has_slept = interruption == Some(Interruption::Sleep);
        if has_slept {
            // This writes to the store, so it comes before the cluster is advanced.
            self.discount_heartbeats_missed_in_sleep();
        }

        self.advance_cluster();
        self.review_roles();
        self.inject_burst_defect(since_last_turn);

        // Report the interruption only now that the members and roles are up to date.
        if let Some(interruption) = interruption {
            self.with_incidents(|incidents, cx| incidents.interrupted(cx, interruption));
        }
        if has_slept {
            // Test the network, which may not be back yet.
            self.verdicts.handle_wake_up(now);
        }

        // After a restart, give jobs more time for the heartbeats that were due in the downtime.
        self.with_heartbeats(Heartbeats::allow_for_restart);
    }

    /// Gives jobs more time for their heartbeats after this node's machine has slept. Otherwise,
    /// healthy jobs would be reported as late.
    fn discount_heartbeats_missed_in_sleep(&mut self) {
        if !self.shared.is_booting {
            // To a job, a sleeping node is the same as one that refuses its requests.
            self.with_heartbeats(Heartbeats::requests_refused);
        }
    }

    /// Runs the due timers of the cluster's protocols, and applies the cluster's effects. This may
    /// change the members, and so the owners of targets.
    fn advance_cluster(&mut self) {
        let now = self.shared.now;
        if self.cluster_deadline() <= now {
            self.shared.cluster.tick(now, &mut self.shared.freshness);
            self.verdicts
                .ping_silent_members(&mut self.shared.cluster, now);
        }
        self.apply_cluster_effects();
    }

    /// Checks all owned targets at once after a stall, if a test has injected that bug.
    fn inject_burst_defect(&mut self, since_last_turn: Duration) {
        if Defect::BurstAfterPause.is_in(self.shared.defect)
            && since_last_turn >= Duration::from_secs(2)
        {
            self.check_all_owned();
        }
    }

    /// Advances the tests of the uplink and the vote rounds, and starts the probes that peers have requested.
    fn advance_verdicts(&mut self) {
        self.with_verdicts(Verdicts::turn_uplink);
        self.with_verdicts(Verdicts::decide_votes);
        if !self.scheduler.is_stopping() {
            let (rate, spare) = self.scheduler.capacity();
            self.with_verdicts(|verdicts, cx| verdicts.make_confirmation_probes(cx, rate, spare));
        }
    }

    fn retry_stats_requests(&mut self) {
        let now = self.shared.now;
        if self.stats.deadline().is_some_and(|due| due <= now) {
            let effects = self.stats.retry(&mut self.shared.context());
            self.outputs.extend(effects.into_iter().map(Output::from));
        }
    }

    /// Continues to load and apply the config, and reports the config sections that have changed.
    fn advance_config(&mut self, is_housekeeping_due: bool) {
        // Only a node that has ever had peers shares its config with a cluster.
        if !self.shared.members().is_sole {
            self.apply_revision();
            if is_housekeeping_due {
                self.advance_first_sync();
            }
            // Compare the nodes' config files, to decide whether to publish this node's file.
            self.with_config_sync(ConfigSync::choose_files);
        }

        self.continue_loads();
        self.with_config_sync(ConfigSync::update_sections);
    }

    /// Advances the *first sync*, in which a node with a new data directory copies the store from
    /// its peers. Whether the sync is complete depends in part on the config that has arrived.
    fn advance_first_sync(&mut self) {
        let stored_config = self.config_sync.files().stored(self.shared.members());
        self.shared.cluster.advance_first_sync(stored_config);
        self.apply_cluster_effects();
    }

    /// Updates the holds and the incidents, and executes what the alerts request.
    fn advance_alerts(&mut self, is_tick: bool, is_housekeeping_due: bool) {
        // With a backlog, the updates are slow, and would delay every check result and packet. They
        // then wait for a tick or the housekeeping, except in a shutdown, where no tick follows.
        let may_do_slow_work = is_tick || is_housekeeping_due || self.scheduler.is_stopping();
        let has_backlog = || self.incidents.is_slice_due(self.shared.now);
        if may_do_slow_work || !has_backlog() {
            self.update_holds(is_housekeeping_due);
            self.update_incidents();
        }

        if self.incidents.has_outputs() {
            self.with_incidents(Incidents::execute_outputs);
        }
    }

    /// Completes the store's flushes that have nothing to write. An empty batch does not go to the disk, so
    /// no `Input::Persisted` would follow. A completed flush can produce effects that open another.
    fn complete_empty_flushes(&mut self) {
        while self.commits.has_open_flush() && self.shared.staging.open.writes.is_empty() {
            if let Some(flush) = self.commits.seal_empty() {
                self.shared.cluster.persisted(self.shared.now, flush);
            }
            self.apply_cluster_effects();
        }
    }

    pub(super) fn send_packets(&mut self) {
        while let Some((to, way, bytes)) = self.shared.cluster.send() {
            self.outputs.push_back(Output::Send(to, way, bytes));
        }
    }

    /// Does one slice of the remaining work of loading a config file or repairing an incomplete revision.
    pub(super) fn continue_loads(&mut self) {
        if self.config_sync.is_busy() {
            self.with_config_sync(ConfigSync::advance);
            self.apply_cluster_effects();
        }
    }

    /// Applies a slice of the newest revision, if all its entries have arrived.
    pub(super) fn apply_revision(&mut self) {
        self.with_config_sync(ConfigSync::apply_revision);
        self.with_config_sync(ConfigSync::finish_slice);
    }

    /// Starts or stops checking a target, as its present owner and standbys require. A node takes
    /// no role before it has caught up with its cluster.
    pub(super) fn update_role(&mut self, slot: Slot, unchecked_period: Option<UncheckedPeriod>) {
        if self.shared.members().is_ready() {
            self.update_unknown_override(slot);
            self.scheduler.update_role(
                &mut self.shared.context(),
                &self.verdicts,
                slot,
                unchecked_period,
            );
            self.apply_scheduler_effects();
        }
    }

    fn review_roles(&mut self) {
        while self.scheduler.is_reviewing()
            && let Some((slot, unchecked_period)) = self.with_scheduler(Scheduler::next_review)
        {
            self.update_role(slot, Some(unchecked_period));
        }
    }

    fn end_handovers(&mut self) {
        while self.scheduler.is_handover_due(self.shared.now) && self.shared.cluster.slice.take() {
            if let Some(slot) = self.with_scheduler(Scheduler::end_handover) {
                // Recompute the role, because this node may now be the first standby of a suspected owner.
                self.update_role(slot, None);
            }
        }
    }

    /// Starts the checks that are due or queued, up to the limits of rate and concurrency.
    fn start_checks(&mut self) {
        let cx = &mut self.shared.context();
        self.scheduler.prepare(cx.now, cx.clock, cx.active);

        // This follows `prepare`, which would discard the new entries if the process has stalled.
        if self.scheduler.are_extra_checks_due(cx.now) {
            self.scheduler.queue_extra_checks(cx, &self.verdicts);
        }

        while let Some(start) = self.next_check() {
            self.run_check(start);
        }
    }

    fn next_check(&mut self) -> Option<Start> {
        let cx = self.shared.context();
        self.scheduler
            .next_check(cx.now, cx.clock, cx.active, &self.verdicts)
    }

    /// Runs a check that the scheduler has started. That is normally a probe. A target that is
    /// checked separately from each zone has no probe of its own: its *overall* state is computed
    /// from those of the zones.
    pub(super) fn run_check(&mut self, start: Start) {
        match start {
            Start::Probe(check) => {
                self.verdicts.check_started(&self.shared.context(), &check);
                self.start_probe(check);
            }
            Start::Overall(slot) => {
                self.verdicts.check_overall(
                    &mut self.shared.context(),
                    slot,
                    self.incidents.warnings(),
                );
                self.apply_effects();
            }
        }
    }

    /// Implements the injected bug `BurstAfterPause`: after a stall, checks all owned targets at once.
    fn check_all_owned(&mut self) {
        for slot in self.shared.targets.slots() {
            let now = self.shared.now;
            let is_owner = self.owns(slot);
            let active = &mut self.shared.active[slot.index()];
            if is_owner && !active.in_flight {
                let start = self.scheduler.start(now, active, &self.verdicts, slot, now);
                self.run_check(start);
            }
        }
    }

    /// Opens and ends the incidents that the current input affects, and sends the due alerts.
    fn update_incidents(&mut self) {
        if !self.incidents.is_due(self.shared.now) {
            return;
        }

        let have_members_changed = self.incidents.take_member_change();
        if have_members_changed && !self.shared.members().is_sole {
            self.update_absences();
            self.with_incidents(Incidents::update_senders);
        }
        self.examine_targets_and_send_alerts();
        self.retry_alerts_blocked_by_holds();
    }

    /// Sends the alerts that were blocked only because the holds were not up to date.
    ///
    /// A *hold* makes an alert wait for a new failure, so no alert is sent while an update of the
    /// holds is queued. One is queued whenever a *gap*, a time in which no node can check a target,
    /// begins or ends. If that happened in every turn, only this retry would send any alerts.
    fn retry_alerts_blocked_by_holds(&mut self) {
        if self.incidents.awaits_holds() {
            let reviews_all_holds = false;
            self.update_holds(reviews_all_holds);
            self.examine_targets_and_send_alerts();
        }
    }

    /// Evaluates the incidents of the targets that have changed. If none is left over and the holds
    /// are up to date, also lets the alerts decide which notifications to send.
    fn examine_targets_and_send_alerts(&mut self) {
        let is_any_failing = |cx: &Context<'_>| self.scheduler.is_any_failing(cx);
        self.incidents.turn(
            &mut self.shared.context(),
            &self.verdicts,
            self.pauses.pauses(),
            &is_any_failing,
        );
        self.apply_effects();
    }

    /// Tells `verdicts` which owners are late, and `incidents` which members, owners and zones are
    /// absent.
    fn update_absences(&mut self) {
        let attendance = self.attendance();

        // While an owner is late, `verdicts` repeatedly asks `incidents` to examine all targets for
        // gaps. It pauses between two such reviews, so it must know whether one is still running.
        let late_owners = &attendance.late;
        let is_reviewing = self.incidents.is_reviewing_all();
        self.with_verdicts(|verdicts, cx| verdicts.set_late_owners(cx, late_owners, is_reviewing));

        self.incidents
            .update_absences(&mut self.shared.context(), &self.verdicts, &attendance);
        self.apply_effects();
    }

    /// Reports who is absent, for the alerts about nodes and zones: the members that may be dead,
    /// the owners that are late in reporting their checks, and the zones with and without a live
    /// node.
    fn attendance(&self) -> Attendance {
        let cluster = &self.shared.cluster;
        let targets = &self.shared.targets;
        let mut attendance = Attendance {
            suspects: self.scheduler.suspects().iter().map(Arc::clone).collect(),
            late: self
                .verdicts
                .late_owners()
                .map(|id| cluster.members().name_of(id))
                .collect(),
            live_zones: targets.live_zones(),
            lost_zones: targets.lost_zones(cluster).into_iter().collect(),
        };
        if Defect::LostZoneIsSilent.is_in(self.shared.defect) {
            attendance.lost_zones.clear();
        }
        attendance
    }
}
