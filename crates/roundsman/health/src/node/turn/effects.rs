//! Routes the cluster's effects to the components that handle them.
//!
//! - A *slot* is a target's index on this node, and its *row* holds its definition and status.
//! - A target's *owner* checks it, and its *standbys* would take over. This node's *role* says
//!   whether it checks the target, and why. In a *handover*, a former owner keeps checking for a
//!   while.
//! - A node *yields* a target that it cannot check, which passes it to the next node. A *gap* is a
//!   time in which no node can check a target.
//! - A *watermark* is a time since which an owner has checked all its targets of one interval. It
//!   tells the peers that the statuses are fresh.
//! - A *streak* is a run of results that has not changed the status yet.
//! - A *flush* is a group of the store's writes. It goes to the disk in a *batch* of the node's
//!   changes.

use std::sync::Arc;

use base::{NodeId, Version};
use ownership::Change;

use crate::alerts::{self, Key};
use crate::cluster::{Effect, Reply, Streak, origins};
use crate::config::ConfigSync;
use crate::node::Node;
use crate::node::input::Output;
use crate::node::keys::{Kind, kind_of};
use crate::schedule;

impl Node {
    pub(in crate::node) fn apply_cluster_effects(&mut self) {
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
            // An owner has reported more recent checks, which readers must see.
            Effect::Watermarks => self.snapshot.invalidate(),

            // The members, and which targets they own.
            Effect::Members => self.members_changed(),
            Effect::Owners(change) => self.owners_changed(&change),
            Effect::Suspect(name, is_suspect) => self.set_suspect(&name, is_suspect),
            Effect::Usable(member) => self.member_became_available(member),
            // A live member has this name again, so the targets that it had passed on (*yielded*)
            // count as yielded again.
            Effect::Seated(name) => {
                self.with_verdicts(|verdicts, cx| verdicts.member_returned(cx, &name))
            }
            // The membership protocol no longer knows this ID.
            Effect::Gone(id) => cx.freshness.watermarks.forget(id),
            Effect::Forgotten(id, name) => self.member_removed_for_good(id, &name),
            // A long-dead member is no longer listed. Keep the incident about its absence open.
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

    /// Handles a peer's report of a target's *streak*: a run of results that has not changed the
    /// status yet. The report lets this node continue the count if it takes the target over.
    fn streak_received(&mut self, streak: Streak) {
        let cx = &mut self.shared.context();

        // Note how long the target has been failing, to alert sooner if its checks then stop.
        self.verdicts.streak_received(cx, &streak);

        // If the target has begun to fail, check its dependencies early: one may be the cause.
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
    pub(in crate::node) fn key_stored(&mut self, key: &[u8]) {
        self.snapshot.invalidate();
        // A key from a newer release is replicated, but otherwise ignored.
        let Some(kind) = kind_of(key) else {
            return;
        };

        // If the entry belongs to a node, track the node, to clean up once it is gone.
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
            Kind::Chunk(section_hash, index) => {
                self.with_config_sync(|sync, cx| sync.chunk_stored(cx, section_hash, index))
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
            Kind::Alerts(Key::Run(target, place)) => {
                self.with_heartbeats(|heartbeats, cx| heartbeats.run_stored(cx, &target, place))
            }
            Kind::Alerts(Key::Container(target)) => self.track_orphans(&target),
            Kind::Alerts(key) => {
                self.with_incidents(|incidents, cx| incidents.entry_stored(cx, key))
            }
        }
    }

    pub(super) fn write_confirmed(&mut self, write: Version) {
        self.with_incidents(|incidents, cx| incidents.write_confirmed(cx, write));
        if let Some((request, answer)) = self.commits.confirmed(write) {
            self.reply(request, Reply::Now(answer));
        }
    }

    /// Deletes a removed node's store entries about its yields and gaps, unless a current member has the same
    /// name. The node's fault warnings stay for a while, because it may have returned with a new ID.
    pub(in crate::node) fn delete_yields_and_gaps_of(&mut self, node: &str) {
        if !self.shared.members().knows(node) {
            self.with_incidents(|incidents, cx| incidents.delete_gaps_of(cx, node));
            self.verdicts
                .delete_yields_of(&mut self.shared.context(), node);
        }
    }

    /// Handles a change of the node that checks a target (its *owner*), or of the nodes that would
    /// take over (its *standbys*).
    fn owners_changed(&mut self, change: &Change) {
        let slot = change.slot;
        // Read this before `assign` overwrites it.
        let was_yielded_by_all = self.shared.staging.owned(slot).is_yielded_by_all;

        // Record the change. The list of members shows how many targets each member owns.
        self.snapshot.invalidate_members();
        self.with_scheduler(|scheduler, cx| scheduler.assign(cx, change));
        let target_exists = self.shared.targets.is_live(slot);
        if !target_exists {
            return;
        }

        // Review the target's incident if a time without checks (a *gap*) may have begun or ended.
        if self.does_gap_depend_on_owner(change, was_yielded_by_all) {
            self.incidents.queue_for_examination(slot);
        }

        // Show the target as `unknown` if none of its zones has a live node.
        self.update_unknown_override(slot);

        let cx = &mut self.shared.context();
        self.log_limiter.owners_changed(cx, &self.verdicts, change);

        // If this node was the owner, let its successors continue the count of recent results.
        schedule::pass_on_streak(cx, slot);

        self.update_role_if_affected(change);
    }

    /// Starts or stops checking a target, if a `change` of its owners can affect this node.
    fn update_role_if_affected(&mut self, change: &Change) {
        // There is no unchecked period if the change cannot affect this node.
        let cx = &mut self.shared.context();
        if let Some(unchecked_period) =
            self.scheduler
                .unchecked_period_after(cx, &self.verdicts, change)
        {
            self.update_role(change.slot, Some(unchecked_period));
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
}
