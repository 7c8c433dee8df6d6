//! Calls the components that have work after an input. Start reading at `Node::turn`.
//!
//! `turn/effects.rs` routes the cluster's effects, and `turn/housekeeping.rs` has the periodic
//! work.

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
    /// A *turn* is the handling of one input, and ends with this run of the work that is due. The
    /// order matters, because each step may write to the store or change a row that a later one
    /// reads.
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

    /// Includes the tests that this turn has requested.
    fn advance_uplink_tests(&mut self) {
        self.with_verdicts(Verdicts::turn_uplink);
        let reconnected_at = self.verdicts.uplink().restored();
        self.shared.continuity.set_reconnected(reconnected_at);
    }

    fn begin_turn(&mut self) {
        let now = self.shared.now;
        let since_last_turn = now.since(self.shared.continuity.last_turn());
        let interruption = self.shared.continuity.turn(now, &self.shared.cluster);
        let has_slept = interruption == Some(Interruption::Sleep);
        if has_slept && !self.shared.is_booting {
            // To a job, a sleeping node is the same as one that refuses its requests. This writes
            // to the store, so it comes before the cluster is advanced.
            self.with_heartbeats(Heartbeats::requests_refused);
        }

        self.advance_cluster();
        self.review_roles();
        if Defect::BurstAfterPause.is_in(self.shared.defect)
            && since_last_turn >= Duration::from_secs(2)
        {
            self.check_all_owned();
        }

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

    /// This may change the members, and so the owners of targets.
    fn advance_cluster(&mut self) {
        let now = self.shared.now;
        if self.cluster_deadline() <= now {
            self.shared.cluster.tick(now, &mut self.shared.freshness);
            self.verdicts
                .ping_silent_members(&mut self.shared.cluster, now);
        }
        self.apply_cluster_effects();
    }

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

    fn advance_config(&mut self, is_housekeeping_due: bool) {
        // Only a node that has ever had peers shares its config with a cluster.
        if !self.shared.members().is_sole {
            self.apply_revision();
            if is_housekeeping_due {
                // The end of the first sync depends in part on the config that has arrived.
                let stored_config = self.config_sync.files().stored(self.shared.members());
                self.shared.cluster.advance_first_sync(stored_config);
                self.apply_cluster_effects();
            }
            // Compare the nodes' config files, to decide whether to publish this node's file.
            self.with_config_sync(ConfigSync::choose_files);
        }

        self.continue_loads();
        self.with_config_sync(ConfigSync::update_sections);
    }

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

    /// A target that is checked from each zone has no probe of its own.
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

        // No alert is sent while an update of the holds is queued, as it is whenever a gap begins
        // or ends. If that happened in every turn, only this retry would send any alerts.
        if self.incidents.awaits_holds() {
            let reviews_all_holds = false;
            self.update_holds(reviews_all_holds);
            self.examine_targets_and_send_alerts();
        }
    }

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

    fn attendance(&self) -> Attendance {
        let cluster = &self.shared.cluster;
        let targets = &self.shared.targets;
        let mut attendance = Attendance {
            suspects: self.scheduler.suspects().iter().map(Arc::clone).collect(),
            late: self
                .verdicts
                .lateness()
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
