//! Does the work on the incidents of targets that depends on time.

use std::sync::Arc;

use base::{NodeId, Slot, Time, Wall};
use model::{State, split_zone};

use crate::alerts::{self, Key};
use crate::context::Context;
use crate::incidents::absences::Absences;
use crate::incidents::absences::name_in_id;
use crate::incidents::gaps::{disk_only_member_key, zone_loss_key};
use crate::incidents::{Effect, Incidents};
use crate::targets::Role;
use crate::timing::{CONFIRM_MAX, ZONE_LOSS_KEPT};
use crate::verdicts::Verdicts;

impl Incidents {
    /// Called once a second.
    pub(crate) fn review(&mut self, cx: &mut Context<'_>, verdicts: &Verdicts) {
        self.alerts
            .set_revision_pending(cx.cluster.revision.is_pending);
        self.to_examine.extend(self.gaps.promote_due(cx.now));

        self.update_zone_losses(cx.now);
        self.store_gaps_entry(cx);

        self.review_waiting_targets(cx, verdicts);

        // These targets' owners should have reported a zone's failure by now.
        let overdue = self.reports_due.extract_if(.., |_, due| *due <= cx.now);
        self.to_examine.extend(overdue.map(|(slot, _)| slot));

        self.request_early_checks(cx);
    }

    /// Remembers when each absent zone was lost, so that its nodes can read that when they return.
    fn update_zone_losses(&mut self, now: Time) {
        for (id, since) in self.absences.starts() {
            if let Some(zone) = alerts::node_as_zone(name_in_id(&id)) {
                let expiry = now + ZONE_LOSS_KEPT;
                self.zone_losses
                    .insert(zone_loss_key(zone), (since, expiry));
            }
        }
        self.zone_losses.retain(|_, (_, expiry)| *expiry > now);
    }

    /// Saves the gaps and absences in one store entry, for the peers and for this node's restart.
    fn store_gaps_entry(&mut self, cx: &mut Context<'_>) {
        let mut other_times = Vec::new();
        self.add_absence_starts(cx, &mut other_times);
        for (key, (lost_at, _expiry)) in &self.zone_losses {
            other_times.push((Arc::clone(key), *lost_at));
        }
        self.add_disk_only_members(cx, &mut other_times);

        if let Some(encoded) = self.gaps.take_change(cx.now, other_times) {
            let key = Key::Gaps(Arc::clone(&cx.members().name));
            let value = (!encoded.is_empty()).then_some(encoded);
            self.write_entry(cx, key, value);
        }
    }

    /// Adds the start of each absence to `other_times`, unless most nodes are alive. In that case,
    /// the live peers remember the starts while this node restarts.
    fn add_absence_starts(&self, cx: &Context<'_>, other_times: &mut Vec<(Arc<str>, Wall)>) {
        // Both counts include this node.
        let cluster_size = cx.members().others() + 1;
        let in_any_zone = None;
        let live_nodes = cx.cluster.living_in(in_any_zone);

        let has_live_majority = live_nodes * 2 > cluster_size;
        if !has_live_majority {
            other_times.extend(self.absences.starts());
        }
    }

    /// Adds to `other_times` each member that has an incident and is known to this node only from
    /// its disk. Otherwise, a new peer that has never heard of the member would take it to be
    /// removed, and end the incident.
    fn add_disk_only_members(&self, cx: &Context<'_>, other_times: &mut Vec<(Arc<str>, Wall)>) {
        for (NodeId(id), name) in cx.members().unseen_members() {
            let has_incident = self.is_node_out(name);
            if has_incident {
                // `other_times` can hold only times, so the id is stored in that form.
                let id_as_time = Wall(id.cast_signed());
                other_times.push((disk_only_member_key(name), id_as_time));
            }
        }
    }

    /// Nothing is added while `to_examine` has a backlog. No alert is sent during a backlog, and
    /// adding the same targets every second could make the backlog endless.
    fn review_waiting_targets(&mut self, cx: &Context<'_>, verdicts: &Verdicts) {
        // Targets that were queued after a complete turn are no backlog.
        let has_backlog = self.backlog_at.is_some() && !self.to_examine.is_empty();
        if !has_backlog {
            let dependents = std::mem::take(&mut self.waiting_dependents);
            self.to_examine.extend(dependents);
        }

        for (&slot, wait) in &self.result_waits {
            let is_removed = cx.targets.rows().get(slot).is_none();
            if is_removed {
                continue;
            }

            // A wait without a deadline accepts any recent check, and so needs no early check.
            let needs_check_since = wait.needs_check_since();
            if needs_check_since.is_some_and(|since| needs_early_check(cx, slot, since)) {
                self.effects.push_back(Effect::CheckSoon(slot));
            }

            let has_expired = wait.until.is_some_and(|until| until <= cx.now);
            if !has_backlog && (has_expired || verdicts.has_result(cx, slot, needs_check_since)) {
                self.to_examine.push(slot);
            }
        }
    }

    fn request_early_checks(&mut self, cx: &Context<'_>) {
        self.early_checks
            .retain(|_, returned_at| cx.now.since(*returned_at) < CONFIRM_MAX);
        for (&slot, &returned_at) in &self.early_checks {
            if needs_early_check(cx, slot, returned_at) {
                self.effects.push_back(Effect::CheckSoon(slot));
            }
        }
    }

    /// Schedules early checks of the down targets that this node checks, unless all sinks know of
    /// the outage already. Call it when a node returns, which may be the end of a partition.
    ///
    /// After a partition, an alert waits up to [`CONFIRM_MAX`] for a check to confirm the outage.
    /// The next regular check may be too late for that.
    pub(in crate::incidents) fn schedule_early_checks(&mut self, cx: &Context<'_>) {
        for (slot, active) in cx.active.iter() {
            // Any role counts, because an owner that has just rejoined may hand the target back.
            let is_checked_here = active.role != Role::None;
            let is_down = active.counters.state == State::Down;
            if !(is_checked_here && is_down) {
                continue;
            }

            // A per-zone check has no alerts of its own, so look up its target.
            let (target, _) = split_zone(cx.row(slot).name());
            if !self.do_all_sinks_know_outage(target) {
                self.early_checks.entry(slot).or_insert(cx.now);
            }
        }
    }

    fn do_all_sinks_know_outage(&self, target: &str) -> bool {
        self.alerts.has_outage_by_sink(target).all(|knows| knows)
    }

    /// Makes all outages wait for a new check after a long stall, because they may have ended
    /// meanwhile. For the same reason, forgets the absences.
    pub(in crate::incidents) fn make_outages_pending(&mut self, cx: &Context<'_>) {
        self.absences = Absences::default();
        self.have_members_changed = true;

        for entry in self.alerts.outages().filter_map(|name| cx.known(name)) {
            self.result_waits.entry(entry.slot).or_default().until = Some(cx.now + CONFIRM_MAX);
            self.to_examine.push(entry.slot);
        }
    }
}

/// Whether to check a down target ahead of its schedule, because its alert waits for a check that
/// begins at or after `since`. One is needed if none has begun yet, or if the target has begun to
/// recover and needs more passes. A target with a short interval is checked soon enough anyway.
fn needs_early_check(cx: &Context<'_>, slot: Slot, since: Time) -> bool {
    let active = &cx.active[slot.index()];
    if active.role == Role::None || !cx.row(slot).is_outage() {
        return false;
    }

    let has_long_interval = active.interval > CONFIRM_MAX / 2;
    let was_just_checked = cx.now.since(active.last_start) < CONFIRM_MAX / 4;
    let is_unchecked = active.last_start < since;
    let is_recovering = active.counters.successes > 0;
    has_long_interval && !was_just_checked && (is_unchecked || is_recovering)
}
