//! The *turn* after every input: calls the components that have work, and routes the cluster's
//! effects.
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
//! - A *lapse* is a period in which no node may have checked a target, as after its owner has died.
//!   The checks that were due in it count as missed.
//! - A node *yields* a target that it cannot check, which passes it to the next node. A *gap* is a
//!   time in which no node can check a target.
//! - A *watermark* is a time since which an owner has checked all its targets of one interval. It
//!   tells the peers that the statuses are fresh.
//!
//! How results become alerts:
//!
//! - A *streak* is a run of results that has not changed the status yet. In a *vote round*, the
//!   owner asks peers to confirm a failure with a probe of their own.
//! - The *uplink* is this node's own connection to the network. It is tested so that its loss is
//!   not blamed on the targets.
//! - A *hold* makes an alert wait for a new failure, for example after a maintenance window.
//! - The *journal* is the stored record of past and open incidents.
//!
//! The node itself:
//!
//! - *Housekeeping* is the work that is done once a second.
//! - A *slice* is the number of targets that one input may process during bulk work.
//! - A *revision* is one version of the cluster-wide config.
//! - An *origin* is an ID under which one process has written to the replicated store. A *flush* is
//!   a group of the store's writes. It goes to the disk in a *batch* of the node's changes.
//! - A node is *sole* (`is_sole`) if it runs alone and has never been part of a cluster.
//! - `snapshot` builds the description of the cluster that readers see. Invalidating it requests a
//!   new one.
//! - A `Defect` is a bug that tests inject, to prove that they would catch it.

use std::sync::Arc;

use base::{Duration, NodeId, Slot, Version};
use ownership::Change;

use super::Node;
use super::input::Output;
use super::keys::{Kind, kind_of};
use crate::alerts::incidents::{Attendance, Incidents};
use crate::alerts::{self, Fault, Key};
use crate::cluster::{Effect, Interruption, Reply, Streak, origins};
use crate::config::ConfigSync;
use crate::context::Context;
use crate::defect::Defect;
use crate::heartbeats::Heartbeats;
use crate::schedule::{self, Lapse, Load, Scheduler, Start};
use crate::verdicts::Verdicts;

impl Node {
    /// Runs the work that is due after an input. `is_tick` is whether that input was `Input::Tick`.
    pub(super) fn turn(&mut self, is_tick: bool) {
        self.begin_turn();
        self.advance_verdicts();
        self.retry_stats_requests();
        self.end_handovers();

        // Apply the changes to the targets, and do the periodic work once a second.
        let is_housekeeping_due = self.lifecycle.start_housekeeping(self.shared.now);
        self.advance_config(is_housekeeping_due);
        if is_housekeeping_due {
            self.housekeeping();
        }
        self.apply_pauses();
        self.update_zones();

        // `advance_verdicts` has advanced the tests of the uplink, but the steps since then may
        // have requested another, so advance them again. Then record when the network last came
        // back.
        self.with_verdicts(Verdicts::turn_uplink);
        let reconnected_at = self.verdicts.uplink().restored();
        self.shared.continuity.set_reconnected(reconnected_at);

        self.advance_alerts(is_tick, is_housekeeping_due);

        // The steps above write to the store, which produces further effects. Among them may be
        // flushes with nothing to write, which the disk will never confirm.
        self.apply_cluster_effects();
        self.complete_empty_flushes();

        // A config file is reported as loaded once it is in effect and its writes are durable,
        // which any of the effects above may have brought about.
        if self.config_sync.is_busy() {
            self.with_config_sync(ConfigSync::report_loads);
        }
        self.send_packets();

        // Start checks last, because the steps above may have changed which targets this node owns.
        self.start_checks();
    }

    /// Brings the cluster and this node's roles up to date, and tells the components if the node
    /// was interrupted since its previous turn, for example because its machine was asleep.
    fn begin_turn(&mut self) {
        let now = self.shared.now;
        let since_last_turn = now.since(self.shared.continuity.last_turn());
        let interruption = self.shared.continuity.turn(now, &self.shared.cluster);
        let has_slept = interruption == Some(Interruption::Sleep);
        if has_slept && !self.shared.is_booting {
            // Jobs could not deliver their heartbeats during the sleep. Extend their deadlines as
            // if the API had refused their requests, or healthy jobs would be reported as late.
            // This writes to the store, so it comes before the cluster's effects are applied.
            self.with_heartbeats(Heartbeats::requests_refused);
        }

        // Run the timers of the cluster's protocols. They may change the members, and so the targets' owners.
        if self.cluster_deadline() <= now {
            self.shared.cluster.tick(now, &mut self.shared.freshness);
            self.verdicts
                .ping_silent_members(&mut self.shared.cluster, now);
        }
        self.apply_cluster_effects();
        self.review_roles();

        if Defect::BurstAfterPause.is_in(self.shared.defect)
            && since_last_turn >= Duration::from_secs(2)
        {
            self.check_all_owned();
        }

        // Now that the members and roles are up to date, tell the other components about any
        // interruption. After a sleep, `verdicts` tests the network, which may not be back yet.
        if let Some(interruption) = interruption {
            self.with_incidents(|incidents, cx| incidents.interrupted(cx, interruption));
        }
        if has_slept {
            self.verdicts.woke(now);
        }

        // Extend the deadlines of the heartbeats that were due while this node was restarting. This
        // call does nothing once that has been done.
        self.with_heartbeats(Heartbeats::allow_for_restart);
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

    /// Continues the work on the config. In a cluster, that means applying the newest revision, and
    /// comparing the nodes' files to decide whether to publish this node's. Every node also
    /// continues to load its own file, and reports the config sections that have changed.
    fn advance_config(&mut self, is_housekeeping_due: bool) {
        // A sole node uses its own file, and needs no revisions.
        if !self.shared.members().is_sole {
            self.apply_revision();
            if is_housekeeping_due {
                // A node with a new data directory begins by copying the store from its peers.
                // Whether that *first sync* is complete also depends on the config that has
                // arrived.
                let config = self.config_sync.files().stored(self.shared.members());
                self.shared.cluster.advance_first_sync(config);
                self.apply_cluster_effects();
            }
            self.with_config_sync(ConfigSync::choose_files);
        }

        self.continue_loads();
        self.with_config_sync(ConfigSync::update_sections);
    }

    /// Updates the holds and the incidents, and executes what the alerts request.
    fn advance_alerts(&mut self, is_tick: bool, is_housekeeping_due: bool) {
        // Normally the updates below are cheap, and follow every input. But if `incidents` has a
        // backlog, each update works through a slice of it. On a node that is short of CPU time,
        // every check result and packet would have to wait for that. So both updates are then left
        // to a tick or the housekeeping, except in a shutdown, where no tick follows.
        let may_run_slice = is_tick || is_housekeeping_due || self.scheduler.is_stopping();
        let must_defer = !may_run_slice && self.incidents.is_slice_due(self.shared.now);
        if !must_defer {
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

    /// Runs the periodic work of all components, once a second.
    fn housekeeping(&mut self) {
        let now = self.shared.now;
        if !self.shared.members().is_sole {
            self.cluster_housekeeping();
        }
        // Repeat the checks that had no result.
        self.with_verdicts(Verdicts::retry);
        self.review_members_and_incidents();

        // A target whose check hangs would hold back this node's watermark, and all targets that it
        // covers would look stale. List such targets as exceptions instead.
        self.with_scheduler(Scheduler::exclude_hanging_targets);
        // Queue the early checks of targets on which a failing or recovered target depends.
        self.with_scheduler(Scheduler::review_dependencies);

        // Drop what has expired.
        self.origins.retire_earlier(&mut self.shared.cluster, now);
        self.with_scheduler(Scheduler::expire_streaks);
        self.scheduler.forget_stopped(now);
        let wall = self.shared.clock.wall(now);
        self.notices
            .delete_expired(&mut self.shared.cluster, (now, wall));

        // Bring the other entries of the store up to date.
        self.review_journal();
        self.sweep_orphans();
        self.sweep_leftovers();
        self.with_heartbeats(Heartbeats::add_timestamps);
        self.pauses.expire(&mut self.shared.cluster, (now, wall));

        // Look after this node itself.
        self.review_own_warnings();
        self.confirm_overdue_writes();
        let are_alerts_settled = self.incidents.is_settled();
        self.lifecycle
            .finish_leave(&mut self.shared.context(), are_alerts_settled);
    }

    /// Records which members are reachable, and then reviews the incidents, which depend on that.
    fn review_members_and_incidents(&mut self) {
        let members = self.shared.cluster.members();
        let suspects = self.scheduler.suspects();
        self.shared
            .continuity
            .review(self.shared.now, members, suspects);
        self.update_absences();

        let cx = &mut self.shared.context();
        self.incidents.review(cx, &self.verdicts);
        self.apply_effects();
    }

    /// Deletes the store entries that have belonged to no target for long enough.
    fn sweep_orphans(&mut self) {
        for (name, status, since) in self.orphans.sweep_statuses(&mut self.shared.context()) {
            let cx = &mut self.shared.context();
            self.journal.target_deleted(cx, &name, &status, since);
        }
        for name in self.orphans.take_expired(&self.shared.context()) {
            self.delete_orphans(&name);
        }
    }

    /// Raises or clears the warnings about this node itself, such as overload.
    fn review_own_warnings(&mut self) {
        match self.scheduler.review_overload(self.shared.now) {
            Load::Undecided => {}
            Load::KeepsUp => self.report_overload(None),
            Load::Overloaded(warning) => self.report_overload(Some(&warning)),
        }

        let cx = &mut self.shared.context();
        self.incidents
            .update_own_warnings(cx, self.verdicts.uplink(), self.pauses.pauses());
        self.apply_effects();
    }

    /// Raises the warning about overload with this text, or clears it.
    fn report_overload(&mut self, warning: Option<&str>) {
        self.with_incidents(|incidents, cx| incidents.report_fault(cx, Fault::Overload, warning));
    }

    /// Treats each write that no peer has confirmed in time as confirmed by the local disk alone.
    fn confirm_overdue_writes(&mut self) {
        // During a full resync of the store from a peer, writes do not reach the local disk either.
        if self.shared.cluster.store.is_resetting() {
            return;
        }
        for write in self.commits.timed_out(self.shared.now) {
            self.write_confirmed(write);
        }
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
        let now = self.shared.now;
        // End the vote rounds whose only possible voter is gone, as in a two-node cluster.
        self.with_verdicts(Verdicts::decide_alone);

        self.publish_to_peers();
        self.review_watermarks_and_flush_log();

        // Take back the targets whose yields have expired.
        self.with_verdicts(Verdicts::expire_yields);
        // Yield targets on behalf of the members whose older release cannot run their probes.
        self.with_verdicts(Verdicts::yield_for_older);

        // Clean up after the nodes that are gone, and after the IDs that nodes no longer use.
        self.origins
            .finish_retirements(&mut self.shared.cluster, now);
        origins::delete_former_identities(&mut self.shared.cluster, now);

        // Keep the cluster's ID and size current in the stored config, and save the members if they
        // have changed.
        self.with_config_sync(ConfigSync::update_cluster_identity);
        self.save_members();
    }

    /// Tells the peers about this node's origins, notification sinks, isolation and watermarks.
    fn publish_to_peers(&mut self) {
        // Publish the list of origins before the watermarks below. A peer accepts a watermark only
        // once it has this node's earlier writes. It then also has the list, which it needs to find
        // this node's writes from before a restart.
        let now = self.shared.now;
        self.origins
            .publish(&mut self.shared.cluster, now, self.config.release);

        // Publish which notification sinks this node can send to, and whether it is *isolated*: no
        // target responds to it, although the peers reach them.
        self.incidents
            .publish_sinks_and_isolation(&mut self.shared.context(), self.verdicts.uplink());
        self.apply_effects();

        // Publish how fresh the statuses of this node's targets are.
        self.with_scheduler(Scheduler::publish_watermarks);
    }

    /// Works out whose watermarks are late. Logs how many targets have moved and how many log lines
    /// were suppressed in the past second, and then the findings about the watermarks.
    fn review_watermarks_and_flush_log(&mut self) {
        // A node is *out* if it has an incident, or if a sink may have been notified of one.
        let has_alert = |node: &str| self.incidents.is_node_out(node);
        let watermark_events = self
            .verdicts
            .review_watermarks(&self.shared.context(), has_alert);
        for event in self.log_limiter.flush().chain(watermark_events) {
            self.outputs.push_back(Output::Log(Box::new(event)));
        }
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

    /// Passes what the cluster has reported or requested to the component that handles it. [`Effect`]
    /// describes each variant.
    fn apply_cluster_effect(&mut self, effect: Effect) {
        let cx = &mut self.shared.context();
        match effect {
            // The store.
            Effect::Persist(flush_id, records) => self.add_flush_to_batch(flush_id, records),
            Effect::Stored(key) => self.key_stored(&key),
            Effect::Confirmed(version) => self.write_confirmed(version),

            // Messages from peers.
            Effect::VoteRequest(from, request) => {
                self.with_verdicts(|verdicts, cx| verdicts.vote_requested(cx, from, request))
            }
            Effect::VoteReply(from, reply) => self.verdicts.vote_received(cx.now, from, reply),
            Effect::Pong(from) => self.peer_responded(from),
            Effect::Streak(streak) => self.streak_received(streak),
            Effect::StatsRequest(from, request) => {
                let effects = self.stats.serve(cx, from, &request);
                self.outputs.extend(effects.map(Output::from));
            }
            Effect::StatsResponse(from, response) => {
                let effects = self.stats.receive(cx, from, &response);
                self.outputs.extend(effects.map(Output::from));
            }
            Effect::History(from, message) => self.pass_history_message_to_agent(from, message),
            // A newer watermark was accepted, which readers must see.
            Effect::Watermarks => self.snapshot.invalidate(),

            // The members, and which targets they own.
            Effect::Members => self.members_changed(),
            Effect::Owners(change) => self.owners_changed(&change),
            Effect::Suspect(name, is_suspect) => self.set_suspect(&name, is_suspect),
            Effect::Usable(member) => self.member_became_available(member),
            // A live member now has this name, so its earlier yields apply again.
            Effect::Seated(name) => {
                self.with_verdicts(|verdicts, cx| verdicts.member_returned(cx, &name))
            }
            // The membership protocol no longer knows this ID.
            Effect::Gone(id) => cx.freshness.watermarks.forget(id),
            Effect::Forgotten(id, name) => self.member_removed_for_good(id, &name),
            // A member has been dead for so long that it is no longer listed. The incident about
            // its absence must stay open nevertheless.
            Effect::Dropped(name) => {
                self.with_incidents(|incidents, cx| incidents.keep_absence(cx, &name))
            }

            // This node itself.
            Effect::FirstSync => self.first_sync_advanced(),
            Effect::Ready => self.became_ready(),
            // The live node at the address `at` has the same name, so this node must exit.
            Effect::Refused(name, at) => self.outputs.push_back(Output::Refused { name, at }),
            Effect::Left => self.outputs.push_back(Output::Left),
            Effect::Log(event) => self.log(event),
        }
    }

    /// Adds the records of one of the store's flushes to the open batch, as writes for the disk.
    fn add_flush_to_batch(&mut self, flush_id: store::FlushId, records: Vec<store::Record>) {
        let writes = self.commits.flush(flush_id, records);
        self.shared.staging.open.writes.extend(writes);
    }

    /// Hands a peer's message of the uptime history protocol to the agent, the program around the
    /// node.
    fn pass_history_message_to_agent(&mut self, from: NodeId, message: Vec<u8>) {
        let sender = self.shared.members().name_of(from);
        self.outputs.push_back(Output::Posted(sender, message));
    }

    /// Sends this node's watermarks and streaks again to a member that is alive and accepts
    /// targets, because it may have lost them in a restart.
    fn member_became_available(&mut self, member: NodeId) {
        let cx = &mut self.shared.context();
        cx.freshness.repeat(cx.cluster, member);
        self.scheduler.repeat_streaks(member);
    }

    /// Cleans up after a member that an operator or a timeout has removed for good. One node is
    /// enough for that: the one whose name sorts first.
    fn member_removed_for_good(&mut self, id: NodeId, name: &str) {
        if self.shared.cluster.is_first() {
            origins::request_retirement(&mut self.shared.cluster, self.shared.now, id);
            self.delete_yields_and_gaps_of(name);
        }
    }

    /// Counts a peer's response to a ping as evidence that the network path to it works.
    fn peer_responded(&mut self, peer: NodeId) {
        let contact = crate::uplink::Contact::Peer(peer);
        let result = model::Connection::Prompt;
        self.tell_uplink(crate::uplink::Input::Contacted(contact, None, result));
    }

    /// Handles a peer's report of a target's streak. The scheduler continues it if this node owns
    /// the target, and otherwise keeps it in case this node takes the target over.
    fn streak_received(&mut self, streak: Streak) {
        let cx = &mut self.shared.context();

        // `verdicts` notes for how long the target has been failing. If it later has a gap, that
        // time counts as part of the gap, so that the alert is sent sooner.
        self.verdicts.streak_received(cx, &streak);

        // If the target has begun to fail, the cause may be a target that it depends on. Check
        // those of its dependencies that this node owns ahead of their schedule.
        if let Some(target) = cx.known(&streak.target)
            && streak.failures > 0
            && !cx.row(target.slot).is_outage()
        {
            self.scheduler
                .check_dependencies(cx, &self.verdicts, target.slot);
        }

        self.scheduler.receive_streak(cx, streak);
    }

    /// Records whether a member is suspected. While it is, the first standbys check its targets.
    fn set_suspect(&mut self, name: &Arc<str>, is_suspect: bool) {
        let has_changed = self.scheduler.set_suspect(name, is_suspect);
        if !has_changed {
            return;
        }
        if is_suspect {
            self.shared.continuity.suspect(self.shared.now, name);
        }
        self.review_roles();
    }

    /// Invalidates everything that is derived from the list of members.
    fn members_changed(&mut self) {
        self.incidents.members_changed();
        self.shared.targets.members_changed();
        self.snapshot.invalidate_members();
        self.snapshot.invalidate();
        self.commits.members_changed();
        self.with_config_sync(ConfigSync::files_changed);
    }

    fn first_sync_advanced(&mut self) {
        // The progress of this node's first store sync is saved with the member list. Save the list now, so
        // that it reaches the disk no later than the first entries from peers. Without it, a restarted node
        // could mistake a partial store for a complete one.
        self.commits.members_changed();
        self.save_members();
        self.with_config_sync(ConfigSync::files_changed);
    }

    /// Reviews this node's role for every target, because it takes no role before the cluster is ready.
    fn became_ready(&mut self) {
        self.shared.targets.members_changed();
        self.snapshot.invalidate();
        self.scheduler.begin_review(None);
        self.review_roles();
        self.with_config_sync(ConfigSync::files_changed);
        self.tell_alerts(alerts::Input::Complete);
    }

    /// Passes a key that has been written or deleted in the store to the component that owns it, which then
    /// reads the new value. [`Kind`] describes each kind of key.
    pub(super) fn key_stored(&mut self, key: &[u8]) {
        self.snapshot.invalidate();
        // A key from a newer release is replicated, but otherwise ignored.
        let Some(kind) = kind_of(key) else {
            return;
        };
        self.leftovers.stored(&kind);

        let cx = &mut self.shared.context();
        match kind {
            Kind::Definition(source, name) => {
                self.with_config_sync(|sync, cx| sync.definition_stored(cx, source, &name, key))
            }
            Kind::Status(name) => self.status_stored(&name),
            Kind::Manifest(part) => {
                self.with_config_sync(|sync, cx| sync.manifest_stored(cx, &part, key))
            }
            Kind::Chunk(sum, index) => {
                self.with_config_sync(|sync, cx| sync.chunk_stored(cx, sum, index))
            }
            Kind::NoticeUpdate(id, update) => {
                self.notices
                    .update_stored(&cx.cluster.store, cx.now, &id, update, key)
            }
            Kind::FileChecksums(node) => {
                self.with_config_sync(|sync, cx| sync.checksums_stored(cx, node, key))
            }
            Kind::Yield(node, target) => {
                self.with_verdicts(|verdicts, cx| verdicts.yield_stored(cx, &node, &target, key))
            }
            Kind::Pause(selector) => self
                .pauses
                .pause_stored(&cx.cluster.store, cx.now, selector),
            Kind::Item(id) => {
                let item = self.items.item_stored(cx, &id);
                self.outputs.push_back(Output::Item(id, item));
            }
            Kind::Journal(id) => {
                let record = self.journal.record_stored(cx, id);
                self.outputs.push_back(Output::Journal(id, record));
            }
            Kind::Origins(node) => {
                self.origins
                    .list_stored(cx.cluster, cx.freshness, node, key);
                self.snapshot.invalidate_members();
            }
            Kind::Retirement(node) => self
                .origins
                .retirement_stored(cx.cluster, cx.now, node, key),
            Kind::Alerts(Key::Heartbeat(target)) => {
                self.with_heartbeats(|heartbeats, cx| heartbeats.record_stored(cx, &target))
            }
            Kind::Alerts(Key::Container(target)) => self.track_orphans(&target),
            Kind::Alerts(key) => {
                self.with_incidents(|incidents, cx| incidents.entry_stored(cx, key))
            }
        }
    }

    fn write_confirmed(&mut self, write: Version) {
        self.with_incidents(|incidents, cx| incidents.write_confirmed(cx, write));
        if let Some((request, answer)) = self.commits.confirmed(write) {
            self.reply(request, Reply::Now(answer));
        }
    }

    /// Deletes a removed node's store entries about its yields and gaps, unless a current member has the same
    /// name. The node's fault warnings stay for a while, because it may have returned with a new ID.
    pub(super) fn delete_yields_and_gaps_of(&mut self, node: &str) {
        if !self.shared.members().knows(node) {
            self.with_incidents(|incidents, cx| incidents.delete_gaps_of(cx, node));
            self.verdicts
                .delete_yields_of(&mut self.shared.context(), node);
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

    /// Handles a change of a target's owner or standbys. Records the new ones, has the target's gap
    /// and its zones looked at again, logs the move, and updates this node's role.
    fn owners_changed(&mut self, change: &Change) {
        // The list of members shows how many targets each owns.
        self.snapshot.invalidate_members();
        let slot = change.slot;
        // Read this before `assign` overwrites it.
        let was_yielded_by_all = self.shared.staging.owned(slot).is_yielded_by_all;

        // Record the new owner and standbys. This node's role for the target changes only in
        // `update_role` below.
        self.with_scheduler(|scheduler, cx| scheduler.assign(cx, change));
        let target_exists = self.shared.targets.is_live(slot);
        if !target_exists {
            return;
        }

        if self.does_gap_depend_on_owner(change, was_yielded_by_all) {
            // Queue the target's incident for another evaluation.
            self.incidents.touch(slot);
        }
        // A target is shown as `unknown` (masked) while none of the zones that may check it has a
        // live node. That may just have begun or ended.
        self.update_mask(slot);

        let cx = &mut self.shared.context();
        self.log_limiter.owners_changed(cx, &self.verdicts, change);

        // If this node still has the role of owner, send its streak to the new owner and standbys,
        // so that they continue to count the results.
        schedule::pass_on_streak(cx, slot);

        // Most changes cannot affect this node's role. For the others, work out the lapse too.
        let lapse_if_role_is_affected = self.scheduler.lapse_after(cx, &self.verdicts, change);
        if let Some(lapse) = lapse_if_role_is_affected {
            self.update_role(slot, Some(lapse));
        }
    }

    /// Whether a `change` of a target's owners may open or close a gap. That is so if all nodes
    /// have yielded the target, before or after the change, or if this node's last check of it had
    /// no result.
    fn does_gap_depend_on_owner(&self, change: &Change, was_yielded_by_all: bool) -> bool {
        // `ownership` *falls back* to nodes that have yielded a target only if all nodes have.
        let is_yielded_by_all = change.is_fallback;
        let had_no_result_here = || self.verdicts.yields().cause(change.slot).is_some();
        was_yielded_by_all || is_yielded_by_all || had_no_result_here()
    }

    /// Starts or stops checking a target, as its present owner and standbys require. A node takes
    /// no role before it has caught up with its cluster.
    pub(super) fn update_role(&mut self, slot: Slot, lapse: Option<Lapse>) {
        if self.shared.members().is_ready() {
            self.update_mask(slot);
            self.scheduler
                .update_role(&mut self.shared.context(), &self.verdicts, slot, lapse);
            self.apply_scheduler_effects();
        }
    }

    fn review_roles(&mut self) {
        while self.scheduler.is_reviewing()
            && let Some((slot, lapse)) = self.with_scheduler(Scheduler::next_review)
        {
            self.update_role(slot, Some(lapse));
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
        let cx = self.shared.context();
        self.scheduler.prepare(cx.now, cx.clock, cx.active);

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

    /// Lets the `incidents` component process what the current input has changed, if it has any work.
    fn update_incidents(&mut self) {
        if !self.incidents.is_due(self.shared.now) {
            return;
        }

        // A change of members affects the incidents of nodes, and which nodes send the notifications.
        let have_members_changed = self.incidents.take_member_change();
        if have_members_changed && !self.shared.members().is_sole {
            self.update_absences();
            self.with_incidents(Incidents::update_senders);
        }
        self.examine_targets_and_send_alerts();

        // No alert is sent while the holds have targets left to examine, and the call above gives
        // them another whenever a gap opens or closes. If that happened in every turn, no alert
        // would ever be sent. So let the holds catch up now, and try once more.
        let are_alerts_blocked_by_holds = self.incidents.awaits_holds();
        if are_alerts_blocked_by_holds {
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

    /// The members that are suspected of being dead, the owners whose watermarks are late, and the
    /// zones with and without a live node.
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
