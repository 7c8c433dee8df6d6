//! Runs the node's *housekeeping*: the work that is done once a second.

use crate::alerts::Fault;
use crate::cluster::origins;
use crate::config::ConfigSync;
use crate::heartbeats::Heartbeats;
use crate::node::Node;
use crate::node::input::Output;
use crate::schedule::{Load, Scheduler};
use crate::verdicts::Verdicts;

impl Node {
    pub(super) fn housekeeping(&mut self) {
        if !self.shared.members().is_sole {
            self.cluster_housekeeping();
        }
        // Repeat the checks that had no result.
        self.with_verdicts(Verdicts::retry);
        self.review_members_and_incidents();

        // Keep a hanging check from making this node's other targets look stale.
        self.with_scheduler(Scheduler::exclude_hanging_targets);

        self.drop_expired_state();
        self.maintain_store_entries();
        self.review_own_warnings();
        self.confirm_overdue_writes();

        // If this node is to drain or to leave the cluster, see whether it can do so now.
        self.drain_if_due();
        let are_alerts_settled = self.incidents.is_settled(&self.shared.context());
        self.lifecycle
            .finish_leave(&mut self.shared.context(), are_alerts_settled);
    }

    fn drop_expired_state(&mut self) {
        let now = self.shared.now;

        // The IDs under which earlier runs of this node wrote to the store.
        self.origins.retire_earlier(&mut self.shared.cluster, now);

        // The recent results and check times that were kept in case of a takeover.
        self.with_scheduler(Scheduler::expire_streaks);
        self.scheduler.forget_stopped(now);

        // The notices on status pages.
        let wall = self.shared.clock.wall(now);
        self.notices
            .delete_expired(&mut self.shared.cluster, (now, wall));
    }

    fn maintain_store_entries(&mut self) {
        let now = self.shared.now;
        let wall = self.shared.clock.wall(now);

        self.review_journal();
        self.sweep_orphans();
        self.sweep_leftovers();
        self.with_heartbeats(Heartbeats::add_timestamps);
        self.pauses.expire(&mut self.shared.cluster, (now, wall));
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
        let refusal = cx.cluster.refused_writes.review(cx.now);
        self.incidents
            .report_fault(cx, Fault::Write, refusal.as_deref());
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

    /// Runs the once-a-second work that only a node with present or past peers needs.
    fn cluster_housekeeping(&mut self) {
        let now = self.shared.now;
        // End the vote rounds whose only possible voter is gone, as in a two-node cluster.
        self.with_verdicts(Verdicts::decide_alone);

        self.publish_to_peers();
        self.review_watermarks_and_flush_log();

        self.with_verdicts(Verdicts::expire_yields);

        // Clean up after the nodes that are gone, and after the IDs that nodes no longer use.
        self.origins
            .finish_retirements(&mut self.shared.cluster, now);
        origins::delete_former_identities(&mut self.shared.cluster, now);

        // Keep the cluster's ID and size current in the stored config.
        self.with_config_sync(ConfigSync::update_cluster_identity);
        self.save_members();
    }

    fn publish_to_peers(&mut self) {
        let now = self.shared.now;
        self.origins
            .publish(&mut self.shared.cluster, now, self.config.release);

        self.incidents
            .publish_sinks_and_isolation(&mut self.shared.context(), self.verdicts.uplink());
        self.apply_effects();

        // This comes last, because a peer needs the origins to interpret a watermark.
        self.with_scheduler(Scheduler::publish_watermarks);
    }

    /// Logs the past second's moves and suppressed lines, and then whose watermarks are late.
    fn review_watermarks_and_flush_log(&mut self) {
        let has_alert = |node: &str| self.incidents.is_node_out(node);
        let watermark_events = self
            .verdicts
            .review_watermarks(&self.shared.context(), has_alert);
        for event in self.log_limiter.flush().chain(watermark_events) {
            self.outputs.push_back(Output::Log(Box::new(event)));
        }
    }

    pub(super) fn save_members(&mut self) {
        let write = self.commits.take_members(self.shared.members());
        self.shared.staging.open.writes.extend(write);
    }
}
