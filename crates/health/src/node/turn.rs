//! The *turn* after every input: calls the components that have work, and routes the cluster's effects.
//!
//! The order of the calls matters, because each may write to the store or change a row that a later one
//! reads. Start reading at `Node::turn`.

use std::sync::Arc;

use base::{Duration, Slot, Version};
use ownership::Change;

use super::Node;
use super::input::Output;
use super::keys::{Kind, kind_of};
use crate::alerts::incidents::{Attendance, Incidents};
use crate::alerts::{self, Fault, Key};
use crate::cluster::{Effect, Interruption, Reply, origins};
use crate::config::ConfigSync;
use crate::context::Context;
use crate::defect::Defect;
use crate::heartbeats::Heartbeats;
use crate::schedule::{self, Lapse, Scheduler, Start};
use crate::verdicts::Verdicts;

impl Node {
    pub(super) fn turn(&mut self, is_tick: bool) {
        let now = self.shared.now;
        let idle = now.since(self.shared.continuity.last_turn());
        let interruption = self.shared.continuity.turn(now, &self.shared.cluster);
        let has_slept = interruption == Some(Interruption::Sleep);
        if has_slept && !self.shared.is_booting {
            self.heartbeats(Heartbeats::requests_refused);
        }
        if self.cluster_deadline() <= now {
            self.shared.cluster.tick(now, &mut self.shared.freshness);
            self.verdicts
                .ping_silent_members(&mut self.shared.cluster, now);
        }
        self.apply_cluster_effects();
        self.review_roles();
        if Defect::BurstAfterPause.is_in(self.shared.defect) && idle >= Duration::from_secs(2) {
            self.check_all_owned();
        }
        if let Some(interruption) = interruption {
            self.incidents(|it, cx| it.interrupted(cx, interruption));
        }
        if has_slept {
            self.verdicts.woke(now);
        }
        self.heartbeats(Heartbeats::allow_for_restart);
        self.verdicts(Verdicts::turn_uplink);
        self.verdicts(Verdicts::decide_votes);
        if !self.scheduler.is_stopping() {
            let (rate, spare) = self.scheduler.capacity();
            self.verdicts(|it, cx| it.make_confirmation_probes(cx, rate, spare));
        }
        if self.stats.deadline().is_some_and(|due| due <= now) {
            self.outputs.extend(
                self.stats
                    .retry(&mut self.shared.context())
                    .into_iter()
                    .map(Output::from),
            );
        }
        self.end_handovers();
        let is_housekeeping_due = self.lifecycle.start_housekeeping(now);
        if !self.shared.members().is_sole {
            self.apply_revision();
            if is_housekeeping_due {
                let config = self.config_sync.files().stored(self.shared.members());
                self.shared.cluster.advance_first_sync(config);
                self.apply_cluster_effects();
            }
            self.config_sync(ConfigSync::choose_files);
        }
        self.continue_loads();
        self.config_sync(ConfigSync::update_sections);
        if is_housekeeping_due {
            self.housekeeping();
        }
        self.apply_pauses();
        self.update_zones();
        // Run the uplink logic again, because the steps above may have requested a test of the uplink.
        self.verdicts(Verdicts::turn_uplink);
        (self.shared.continuity).set_reconnected(self.verdicts.uplink().restored());
        // On a node that is short of CPU time, the next slice is always due. Leave it to the tick, or every
        // check result and packet would wait for a slice. No tick follows during a shutdown.
        let may_slice = is_tick || is_housekeeping_due || self.scheduler.is_stopping();
        if may_slice || !self.incidents.is_slice_due(now) {
            self.update_holds(is_housekeeping_due);
            self.update_incidents();
        }
        if self.incidents.has_outputs() {
            self.incidents(Incidents::execute_outputs);
        }
        // The steps above write to the store, which produces further effects.
        self.apply_cluster_effects();
        while self.commits.has_open_flush() && self.shared.staging.open.writes.is_empty() {
            if let Some(flush) = self.commits.seal_empty() {
                self.shared.cluster.persisted(now, flush);
            }
            self.apply_cluster_effects();
        }
        if self.config_sync.is_busy() {
            self.config_sync(ConfigSync::report_loads);
        }
        self.send_packets();
        // Start checks last, because the steps above may have changed which targets this node owns.
        self.start_checks();
    }

    /// Runs the periodic work of all components, once a second.
    fn housekeeping(&mut self) {
        let now = self.shared.now;
        if !self.shared.members().is_sole {
            self.cluster_housekeeping();
        }
        self.verdicts(Verdicts::retry);
        (self.shared.continuity).review(
            now,
            self.shared.cluster.members(),
            self.scheduler.suspects(),
        );
        self.update_absences();
        let cx = &mut self.shared.context();
        self.incidents.review(cx, &self.verdicts);
        self.apply_effects();
        self.scheduler(Scheduler::except_hanging);
        self.scheduler(Scheduler::review_dependencies);
        self.origins
            .retire_earlier(&mut self.shared.cluster, self.shared.now);
        self.scheduler(Scheduler::expire_streaks);
        self.scheduler.forget_stopped(now);
        self.notices
            .delete_expired(&mut self.shared.cluster, (now, self.shared.clock.wall(now)));
        self.review_journal();
        for (name, status, since) in self.orphans.sweep_statuses(&mut self.shared.context()) {
            let cx = &mut self.shared.context();
            self.journal.target_deleted(cx, &name, &status, since);
        }
        for name in self.orphans.take_expired(&self.shared.context()) {
            self.delete_orphans(&name);
        }
        self.sweep_leftovers();
        self.heartbeats(Heartbeats::add_timestamps);
        self.pauses
            .expire(&mut self.shared.cluster, (now, self.shared.clock.wall(now)));
        if let Some(warning) = self.scheduler.review_overload(now) {
            self.incidents(|it, cx| it.report_fault(cx, Fault::Overload, warning.as_deref()));
        }
        let cx = &mut self.shared.context();
        self.incidents
            .update_own_warnings(cx, self.verdicts.uplink(), self.pauses.pauses());
        self.apply_effects();
        // If no peer has confirmed a write in time, treat it as confirmed by the local disk alone. Skip this
        // during a full resync of the store from a peer, when writes do not reach the local disk either.
        if !self.shared.cluster.store.is_resetting() {
            for write in self.commits.timed_out(now) {
                self.confirmed(write);
            }
        }
        self.lifecycle
            .finish_leave(&mut self.shared.context(), self.incidents.is_settled());
    }

    fn review_journal(&mut self) {
        let cx = &mut self.shared.context();
        let observed = self.incidents.observed(cx);
        self.journal.review(cx, observed, |cx, topic| {
            self.incidents.end_of(cx, &self.verdicts, topic)
        });
        self.journal.flush(cx);
    }

    /// The housekeeping that only a node with present or past peers needs.
    fn cluster_housekeeping(&mut self) {
        self.verdicts(Verdicts::decide_alone);
        // Publish the list of this node's origins before the watermarks. A peer that receives a watermark
        // then waits for the list before it trusts that watermark.
        self.origins.publish(
            &mut self.shared.cluster,
            self.shared.now,
            self.config.release,
        );
        self.incidents
            .publish_sinks(&mut self.shared.context(), self.verdicts.uplink());
        self.apply_effects();
        self.scheduler(Scheduler::publish_watermarks);
        let is_out = |node: &str| self.incidents.is_node_out(node);
        let late = self
            .verdicts
            .review_watermarks(&self.shared.context(), is_out);
        let events = self.log_limiter.flush().chain(late);
        self.outputs
            .extend(events.map(|it| Output::Log(Box::new(it))));
        self.verdicts(Verdicts::expire_yields);
        self.verdicts(Verdicts::yield_for_older);
        self.origins
            .finish_retirements(&mut self.shared.cluster, self.shared.now);
        origins::delete_former_identities(&mut self.shared.cluster, self.shared.now);
        self.config_sync(ConfigSync::update_cluster_identity);
        self.save_members();
    }

    fn save_members(&mut self) {
        let write = self.commits.take_members(self.shared.members());
        self.shared.staging.open.writes.extend(write);
    }

    pub(super) fn send_packets(&mut self) {
        while let Some((to, way, bytes)) = self.shared.cluster.send() {
            self.outputs.push_back(Output::Send(to, way, bytes));
        }
    }

    pub(super) fn apply_cluster_effects(&mut self) {
        while let Some(effect) = self.shared.cluster.poll() {
            self.apply_cluster_effect(effect);
        }
    }

    fn apply_cluster_effect(&mut self, effect: Effect) {
        let cx = &mut self.shared.context();
        match effect {
            Effect::Persist(flush, records) => {
                let writes = self.commits.flush(flush, records);
                self.shared.staging.open.writes.extend(writes);
            }
            Effect::Owners(change) => self.owners_changed(&change),
            Effect::Stored(key) => self.stored(&key),
            Effect::Confirmed(version) => self.confirmed(version),
            Effect::VoteRequest(from, request) => {
                self.verdicts(|it, cx| it.vote_requested(cx, from, request))
            }
            Effect::VoteReply(from, reply) => self.verdicts.vote_received(cx.now, from, reply),
            Effect::Usable(member) => {
                cx.freshness.repeat(cx.cluster, member);
                self.scheduler.repeat_streaks(member);
            }
            Effect::Gone(member) => cx.freshness.watermarks.forget(member),
            Effect::Pong(from) => {
                let peer = crate::uplink::Contact::Peer(from);
                let result = model::Connection::Prompt;
                self.uplink(crate::uplink::Input::Contacted(peer, None, result));
            }
            Effect::Streak(streak) => {
                self.verdicts.streak_received(cx, &streak);
                if let Some(target) = cx.known(&streak.target).filter(|_| streak.failures > 0)
                    && !cx.row(target.slot).is_outage()
                {
                    self.scheduler
                        .check_dependencies(cx, &self.verdicts, target.slot);
                }
                self.scheduler.receive_streak(cx, streak);
            }
            Effect::StatsRequest(from, request) => self
                .outputs
                .extend(self.stats.serve(cx, from, &request).map(Output::from)),
            Effect::StatsResponse(from, response) => self
                .outputs
                .extend(self.stats.receive(cx, from, &response).map(Output::from)),
            Effect::History(from, bytes) => self
                .outputs
                .push_back(Output::Posted(cx.members().name_of(from), bytes)),
            Effect::Seated(name) => self.verdicts(|it, cx| it.member_returned(cx, &name)),
            Effect::Suspect(name, is_suspect) => {
                if self.scheduler.set_suspect(&name, is_suspect) {
                    if is_suspect {
                        self.shared.continuity.suspect(self.shared.now, &name);
                    }
                    self.review_roles();
                }
            }
            Effect::Members => {
                self.incidents.members_are_old();
                self.shared.targets.members_changed();
                self.snapshot.invalidate_members();
                self.snapshot.invalidate();
                self.commits.members_changed();
                self.config_sync(ConfigSync::files_changed);
            }
            Effect::FirstSync => {
                // The progress of this node's first store sync is saved with the member list. Save the list
                // now, so that it reaches the disk no later than the first entries from peers. Without it, a
                // restarted node could mistake a partial store for a complete one.
                self.commits.members_changed();
                self.save_members();
                self.config_sync(ConfigSync::files_changed);
            }
            Effect::Watermarks => self.snapshot.invalidate(),
            Effect::Ready => {
                self.shared.targets.members_changed();
                self.snapshot.invalidate();
                self.scheduler.begin_review(None);
                self.review_roles();
                self.config_sync(ConfigSync::files_changed);
                self.alert(alerts::Input::Complete);
            }
            // An operator or a timeout has removed a member. Only the node whose name sorts first cleans up.
            Effect::Forgotten(id, name) if cx.cluster.is_first() => {
                origins::request_retirement(cx.cluster, cx.now, id);
                self.delete_entries_of(&name);
            }
            Effect::Forgotten(..) => {}
            Effect::Dropped(name) => self.incidents(|it, cx| it.keep_absence(cx, &name)),
            Effect::Refused(name, at) => self.outputs.push_back(Output::Refused { name, at }),
            Effect::Left => self.outputs.push_back(Output::Left),
            Effect::Log(event) => self.log(event),
        }
    }

    /// Passes a changed key of the store to the component that owns it.
    pub(super) fn stored(&mut self, key: &[u8]) {
        self.snapshot.invalidate();
        let Some(kind) = kind_of(key) else {
            return;
        };
        self.leftovers.stored(&kind);
        let cx = &mut self.shared.context();
        match kind {
            Kind::Definition(source, name) => {
                self.config_sync(|it, cx| it.definition_stored(cx, source, &name, key))
            }
            Kind::Status(name) => self.status_stored(&name),
            Kind::Manifest(part) => self.config_sync(|it, cx| it.manifest_stored(cx, &part, key)),
            Kind::Chunk(sum, index) => self.config_sync(|it, cx| it.chunk_stored(cx, sum, index)),
            Kind::Update(id, update) => {
                self.notices
                    .update_stored(&cx.cluster.store, cx.now, &id, update, key)
            }
            Kind::Reading(node) => self.config_sync(|it, cx| it.checksums_stored(cx, node, key)),
            Kind::Unable(node, target) => {
                self.verdicts(|it, cx| it.yield_stored(cx, &node, &target, key))
            }
            Kind::Pause(selector) => self
                .pauses
                .pause_stored(&cx.cluster.store, cx.now, selector),
            Kind::Item(id) => {
                let item = self.items.item_stored(cx, &id);
                self.outputs.push_back(Output::Item(id, item));
            }
            Kind::Journal(id) => self
                .outputs
                .push_back(Output::Journal(id, self.journal.record_stored(cx, id))),
            Kind::Origins(node) => {
                self.origins
                    .list_stored(cx.cluster, cx.freshness, node, key);
                self.snapshot.invalidate_members();
            }
            Kind::Gone(node) => self
                .origins
                .retirement_stored(cx.cluster, cx.now, node, key),
            Kind::Alerts(Key::Heartbeat(target)) => {
                self.heartbeats(|it, cx| it.record_stored(cx, &target))
            }
            Kind::Alerts(Key::Container(target)) => self.track_orphans(&target),
            Kind::Alerts(key) => self.incidents(|it, cx| it.entry_stored(cx, key)),
        }
    }

    fn confirmed(&mut self, write: Version) {
        self.incidents(|it, cx| it.write_confirmed(cx, write));
        if let Some((request, answer)) = self.commits.confirmed(write) {
            self.reply(request, Reply::Now(answer));
        }
    }

    /// Deletes a removed node's store entries about its yields and gaps, unless a current member has the same
    /// name. The node's fault warnings stay for a while, because it may have returned with a new ID.
    pub(super) fn delete_entries_of(&mut self, node: &str) {
        if !self.shared.members().knows(node) {
            self.incidents(|it, cx| it.delete_gaps_of(cx, node));
            self.verdicts
                .delete_yields_of(&mut self.shared.context(), node);
        }
    }

    /// Does one slice of the remaining work of loading a config file or repairing an incomplete revision.
    pub(super) fn continue_loads(&mut self) {
        if self.config_sync.is_busy() {
            self.config_sync(ConfigSync::advance);
            self.apply_cluster_effects();
        }
    }

    /// Applies a slice of the newest revision, if all its entries have arrived.
    pub(super) fn apply_revision(&mut self) {
        self.config_sync(ConfigSync::apply_revision);
        self.config_sync(ConfigSync::finish_slice);
    }

    fn owners_changed(&mut self, change: &Change) {
        self.snapshot.invalidate_members();
        let slot = change.slot;
        let was_fallback = self.shared.staging.owned(slot).is_fallback;
        self.scheduler(|it, cx| it.assign(cx, change));
        if !self.shared.targets.is_live(slot) {
            return;
        }
        if was_fallback || change.is_fallback || self.verdicts.yields().cause(slot).is_some() {
            self.incidents.touch(slot);
        }
        self.mask(slot);
        let cx = &mut self.shared.context();
        self.log_limiter.owners_changed(cx, &self.verdicts, change);
        schedule::pass_on_streak(cx, slot);
        if let Some(lapse) = self.scheduler.lapse_after(cx, &self.verdicts, change) {
            self.update_role(slot, Some(lapse));
        }
    }

    pub(super) fn update_role(&mut self, slot: Slot, lapse: Option<Lapse>) {
        if self.shared.members().is_ready() {
            self.mask(slot);
            self.scheduler
                .update_role(&mut self.shared.context(), &self.verdicts, slot, lapse);
            self.apply_scheduler_effects();
        }
    }

    fn review_roles(&mut self) {
        while self.scheduler.is_reviewing()
            && let Some((slot, lapse)) = self.scheduler(Scheduler::next_review)
        {
            self.update_role(slot, Some(lapse));
        }
    }

    fn end_handovers(&mut self) {
        while self.scheduler.is_handover_due(self.shared.now) && self.shared.cluster.slice.take() {
            if let Some(slot) = self.scheduler(Scheduler::end_handover) {
                // Recompute the role, because this node may now be the first standby of a suspected owner.
                self.update_role(slot, None);
            }
        }
    }

    /// Starts the checks that are due or queued, up to the limits of rate and concurrency.
    fn start_checks(&mut self) {
        let cx = self.shared.context();
        self.scheduler.prepare(cx.now, cx.clock, cx.active);
        while let cx = self.shared.context()
            && let Some(start) =
                self.scheduler
                    .next_check(cx.now, cx.clock, cx.active, &self.verdicts)
        {
            self.start(start);
        }
    }

    pub(super) fn start(&mut self, start: Start) {
        match start {
            Start::Probe(check) => {
                self.verdicts.check_started(&self.shared.context(), &check);
                self.probe(check);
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
                self.start(start);
            }
        }
    }

    /// Lets the `incidents` component process what the current input has changed.
    fn update_incidents(&mut self) {
        if !self.incidents.is_due(self.shared.now) {
            return;
        }
        if self.incidents.take_member_change() && !self.shared.members().is_sole {
            self.update_absences();
            self.incidents(Incidents::update_senders);
        }
        self.turn_incidents();
        // Every gap that opens or closes gives the holds work. If that waited for the next turn, one such
        // change per turn would block all alerts.
        if self.incidents.awaits_holds() {
            self.update_holds(false);
            self.turn_incidents();
        }
    }

    fn turn_incidents(&mut self) {
        let fails = |cx: &Context<'_>| self.scheduler.is_any_failing(cx);
        self.incidents.turn(
            &mut self.shared.context(),
            (&self.verdicts, self.pauses.pauses()),
            &fails,
        );
        self.apply_effects();
    }

    fn update_absences(&mut self) {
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
        let is_reviewing = self.incidents.is_reviewing_all();
        self.verdicts(|it, cx| it.set_late(cx, &attendance.late, is_reviewing));
        self.incidents
            .update_absences(&mut self.shared.context(), &self.verdicts, &attendance);
        self.apply_effects();
    }
}
