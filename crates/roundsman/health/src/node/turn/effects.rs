//! Routes the cluster's effects to the components that handle them.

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

    fn apply_cluster_effect(&mut self, effect: Effect) {
        let cx = &mut self.shared.context();
        match effect {
            // The store.
            Effect::Persist(flush_id, records) => {
                let writes = self.commits.flush(flush_id, records);
                self.shared.staging.open.writes.extend(writes);
            }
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
            Effect::History(from, message) => {
                let sender = cx.members().name_of(from);
                self.outputs.push_back(Output::Posted(sender, message));
            }
            // An owner has reported more recent checks, which readers must see.
            Effect::Watermarks => self.snapshot.invalidate(),

            // The members, and which targets they own.
            Effect::Members => self.members_changed(),
            Effect::Owners(change) => self.owners_changed(&change),
            Effect::Suspect(name, is_suspect) => self.set_suspect(&name, is_suspect),
            // The member may have lost this node's watermarks and streaks in a restart.
            Effect::Usable(member) => {
                cx.freshness.repeat(cx.cluster, member);
                self.scheduler.repeat_streaks(member);
            }
            // A live member has this name again, so its yields count again.
            Effect::Seated(name) => {
                self.with_verdicts(|verdicts, cx| verdicts.member_returned(cx, &name))
            }
            Effect::Gone(id) => cx.freshness.watermarks.forget(id),
            Effect::Forgotten(id, name) => self.member_removed_for_good(id, &name),
            // A long-dead member is no longer listed. Keep the incident about its absence open.
            Effect::Dropped(name) => {
                self.with_incidents(|incidents, cx| incidents.keep_absence(cx, &name))
            }

            // This node itself.
            Effect::FirstSync => self.first_sync_advanced(),
            Effect::Ready => self.became_ready(),
            Effect::Refused(name, at) => self.outputs.push_back(Output::Refused { name, at }),
            Effect::Left => self.outputs.push_back(Output::Left),
            Effect::Log(event) => self.log(event),
        }
    }

    /// One node is enough to clean up: the one whose name sorts first.
    fn member_removed_for_good(&mut self, id: NodeId, name: &str) {
        if self.shared.cluster.is_first() {
            origins::request_retirement(&mut self.shared.cluster, self.shared.now, id);
            self.delete_yields_and_gaps_of(name);
        }
    }

    /// Counts a peer's response to a ping as evidence that the network path to it works.
    fn peer_responded(&mut self, peer: NodeId) {
        let contact = crate::cluster::uplink::Contact::Peer(peer);
        let result = model::Connection::Prompt;
        self.tell_uplink(crate::cluster::uplink::Input::Contacted(
            contact, None, result,
        ));
    }

    /// A peer's report lets this node continue the count if it takes the target over.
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

    /// Passes a key that was written or deleted to the component that owns it, which reads the
    /// value.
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

    fn owners_changed(&mut self, change: &Change) {
        let slot = change.slot;
        // Read this before `assign` overwrites it.
        let was_yielded_by_all = self.shared.staging.owned(slot).is_yielded_by_all;

        // The list of members shows how many targets each member owns.
        self.snapshot.invalidate_members();
        self.with_scheduler(|scheduler, cx| scheduler.assign(cx, change));
        let target_exists = self.shared.targets.is_live(slot);
        if !target_exists {
            return;
        }

        if self.does_gap_depend_on_owner(change, was_yielded_by_all) {
            self.incidents.queue_for_examination(slot);
        }

        self.update_unknown_override(slot);

        let cx = &mut self.shared.context();
        self.log_limiter.owners_changed(cx, &self.verdicts, change);

        // If this node was the owner, let its successors continue the count of recent results.
        schedule::pass_on_streak(cx, slot);

        // There is no unchecked period if the change cannot affect this node.
        if let Some(unchecked_period) =
            self.scheduler
                .unchecked_period_after(cx, &self.verdicts, change)
        {
            self.update_role(change.slot, Some(unchecked_period));
        }
    }

    /// Whether a `change` of a target's owners may open or close a gap.
    fn does_gap_depend_on_owner(&self, change: &Change, was_yielded_by_all: bool) -> bool {
        // `ownership` *falls back* to nodes that have yielded a target only if all nodes have.
        let is_yielded_by_all = change.is_fallback;
        let had_no_result_here = || self.verdicts.yields().cause(change.slot).is_some();
        was_yielded_by_all || is_yielded_by_all || had_no_result_here()
    }
}
