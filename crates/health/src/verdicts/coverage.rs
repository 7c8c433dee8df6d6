//! Decides whether a target has a gap (no node gets check results for it), and finds the cause.
//!
//! This node sees its own results directly. For a peer's targets it relies on the peer's *watermarks*, which
//! state since when the peer has checked all of them. A target with `each` has one *per-zone check* for each
//! zone, and an overall state that combines them.

use std::sync::Arc;

use base::{Duration, Slot, Time, Wall};
use model::{InconclusiveReason, Reason, State};

use super::cause::Cause;
use super::{Effect, Verdicts};
use crate::cluster::Streak;
use crate::context::Context;
use crate::defect::Defect;
use crate::targets::Row;
use crate::timing::{PEER_TIMEOUT, RESTART, REVIEW_LATE_EVERY, REVIEW_PER_TARGET};

/// Whether the watermarks of a target's owner prove a recent check, which ran at or after `since` if that is
/// set.
fn is_recently_checked_by_peer(cx: &Context<'_>, row: &Row, since: Option<Time>) -> bool {
    let Some(freshness) = cx.view().freshness(row, cx.now) else {
        return false;
    };
    if freshness.is_stale {
        return false;
    }
    match since {
        Some(since) => freshness.checked.is_some_and(|checked| checked >= since),
        None => true,
    }
}

impl Verdicts {
    /// Records the `owners` whose watermarks are overdue. The targets of an owner that stays overdue may have
    /// gaps, so this also requests a review of all targets from time to time. `is_reviewing` is whether the
    /// alerts are still working through a review of all targets.
    pub(crate) fn set_late_owners(
        &mut self,
        cx: &Context<'_>,
        owners: &[Arc<str>],
        is_reviewing: bool,
    ) {
        self.late_since.retain(|name, _| owners.contains(name));
        for name in owners {
            self.late_since.entry(Arc::clone(name)).or_insert(cx.now);
        }
        let long_overdue = self.long_overdue_owners(cx);

        // Count the pause between two reviews from the end of the first. No alert is sent during a review,
        // and a slow node would otherwise begin the next before it has finished this one.
        if !is_reviewing {
            self.is_reviewing_late = false;
        }
        if self.is_reviewing_late {
            self.late_reviewed_at = cx.now;
        }

        let is_unchanged = self.long_overdue == long_overdue;
        if is_unchanged && long_overdue.is_empty() {
            return;
        }

        // A review visits every target, so the pause grows with their number. The pause is longer while the
        // same owners are overdue, and only more of their targets can have become stale.
        let targets = u32::try_from(cx.targets.rows().capacity()).unwrap_or(u32::MAX);
        let mut pause = REVIEW_PER_TARGET * targets;
        if is_unchanged {
            pause += REVIEW_LATE_EVERY;
        }

        if cx.now.since(self.late_reviewed_at) >= pause {
            self.long_overdue = long_overdue;
            self.late_reviewed_at = cx.now;
            self.is_reviewing_late = true;
            self.effects.push_back(Effect::AllGapsChanged);
        }
    }

    /// The owners whose watermarks have been overdue for longer than a restart would explain.
    fn long_overdue_owners(&self, cx: &Context<'_>) -> Vec<Arc<str>> {
        // Every watermark is overdue after this node has slept, so count only the time since it woke.
        let woke = cx.continuity.woke();
        self.late_since
            .iter()
            .filter(|(_, since)| cx.now.since(woke.max(**since)) >= RESTART)
            .map(|(name, _)| Arc::clone(name))
            .collect()
    }

    /// Whether the target is stale and its owner's watermarks have been overdue for at least `RESTART`.
    fn is_stale_at_overdue_owner(&self, cx: &Context<'_>, slot: Slot) -> bool {
        let mut late = self.long_overdue.iter();
        let is_stale = || {
            let view = cx.view();
            let row = cx.row(slot);
            let age = view.vouched(row).map(|at| at.age(cx.now));
            view.is_stale(row, age) && view.is_stale_remotely(row, cx.now, || cx.wall())
        };
        late.any(|owner| cx.cluster.ownership.is_owner(slot, owner)) && is_stale()
    }

    /// Decides whether this node is cut off from its peers, so that it cannot know the results of their
    /// targets. Call it once a second.
    ///
    /// Waiting for the failure detector would take too long: on an isolated node, the detector needs about
    /// ten seconds to declare each member dead.
    pub(super) fn update_contact(&mut self, cx: &Context<'_>) {
        // The node is cut off if no peer has sent a packet for `PEER_TIMEOUT`. Its own sleep neither begins
        // such a silence nor ends one.
        let last_packet = cx.members().last_packet;
        let silent_since = if self.is_cut_off {
            last_packet
        } else {
            last_packet.max(cx.continuity.woke())
        };
        let are_peers_silent = cx.has_live_peer() && cx.now.since(silent_since) > PEER_TIMEOUT;

        // A lossy link delivers some packets but no results, so the node is also cut off if its uplink is
        // down and it suspects a peer.
        let suspects_peer = || {
            let mut members = cx.members().membership.members();
            members.any(|member| member.state == membership::State::Suspect)
        };
        let is_cut_off = are_peers_silent || (self.uplink.is_disconnected() && suspects_peer());

        if is_cut_off != self.is_cut_off {
            self.is_cut_off = is_cut_off;
            self.effects.push_back(Effect::AllGapsChanged);
        }
    }

    /// Records an owner's report of how long its target has been failing. If the target later has a gap, this
    /// time counts as part of the gap, so the gap's alert is sent sooner.
    pub(crate) fn streak_received(&mut self, cx: &Context<'_>, streak: &Streak) {
        let Some(slot) = cx.slot_of(&streak.target) else {
            return;
        };

        // A streak is valid only for the status during which it was counted.
        let row = cx.row(slot);
        let is_about_current_up = row.state() == State::Up && row.transition() == streak.transition;
        if is_about_current_up && streak.failures > 0 {
            let (interval, _timeout) = row.pace();
            let since_first_failure = interval * u32::from(streak.failures - 1);
            self.failing_elsewhere
                .insert(slot, (cx.now, since_first_failure));
        } else {
            self.failing_elsewhere.remove(&slot);
        }
    }

    /// The cause of a target's gap, or `None` if some node can check the target.
    pub(crate) fn gap_cause(&self, cx: &Context<'_>, slot: Slot) -> Option<Cause> {
        let mut cause = self.recorded_gap_cause(cx, slot)?;

        // The cause may describe the loss of one path, from before the whole uplink proved to be lost.
        // Replace it with the current description.
        let describes_lost_path = cause.is_no_uplink() && cause.detail.is_some();
        if describes_lost_path && self.uplink.is_offline() {
            let loss = self.uplink.describe_loss(slot, None);
            cause.reason = loss.reason.into();
            cause.detail = loss.detail;
        }

        // If the target was already failing on its owner, that time counts as part of the gap.
        if let Some(failing_for) = self.reported_failure(cx, slot) {
            cause.delay = cause.delay.max(failing_for);
        }
        Some(cause)
    }

    /// Returns how long a target has been failing, according to the peer that owns the target.
    pub(super) fn reported_failure(&self, cx: &Context<'_>, slot: Slot) -> Option<Duration> {
        let &(at, lasted) = self.failing_elsewhere.get(&slot)?;
        let (interval, _) = cx.row(slot).pace();

        // Ignore an old report. The target may have passed since then, and that update may have been lost.
        let is_current = cx.now.since(at) < interval + PEER_TIMEOUT * 2;
        (is_current && !cx.owns(slot)).then(|| lasted + cx.now.since(at))
    }

    /// Why a target has no results, or `None` if it has some or needs none.
    fn recorded_gap_cause(&self, cx: &Context<'_>, slot: Slot) -> Option<Cause> {
        let row = cx.row(slot);
        if row.is_paused() || Defect::LostZoneIsSilent.is_in(cx.defect) {
            return None;
        }

        // A target is masked while its zones have no live node. If this node is disconnected, they may only
        // seem to have none.
        if cx.is_masked(slot) {
            if self.uplink.is_disconnected() {
                return Some(Cause::of(InconclusiveReason::NothingAnswers, None));
            }
            let detail = row.status().detail.map(|detail| detail.for_sink());
            return Some(Cause::no_live_node(detail));
        }

        let zone_checks = self.overalls.zone_checks(slot);
        if !zone_checks.is_empty() {
            return self.gap_cause_in_all_zones(cx, row, zone_checks);
        }

        // `cause_here` is set if this node's own last check of the target was inconclusive.
        let cause_here = self.yields.cause(slot).cloned();
        let cause = if cx.is_yielded_by_all(slot) {
            Some(cause_here.unwrap_or_else(|| self.cause_of_yields(cx, slot)))
        } else if cx.owns(slot) {
            cause_here
        } else {
            self.gap_cause_of_peer_target(cx, slot)
        };

        // Include the time in which earlier owners have tried the target without a result.
        self.yields.cause_with_relay(cx.now, slot, cause)
    }

    /// The cause of the gap of a target that is checked from several zones. Returns `None` unless the check
    /// in every zone has a gap.
    fn gap_cause_in_all_zones(
        &self,
        cx: &Context<'_>,
        row: &Row,
        zone_checks: &[Slot],
    ) -> Option<Cause> {
        let is_up = row.state() == State::Up;
        let sees_outage = |check: Slot| cx.row(check).is_outage() && !cx.is_masked(check);

        let mut causes = Vec::new();
        for &check in zone_checks {
            // A zone that sees an outage cannot confirm an overall `up`, so its results do not close the gap.
            if is_up && sees_outage(check) {
                continue;
            }
            causes.push(self.gap_cause(cx, check)?);
        }

        // Report a zone without a live node only if no zone has another cause. `false` sorts before `true`.
        causes.into_iter().min_by_key(Cause::is_no_live_node)
    }

    /// Why the results of a target that a peer owns do not reach this node, or `None` if they do.
    fn gap_cause_of_peer_target(&self, cx: &Context<'_>, slot: Slot) -> Option<Cause> {
        let are_results_missing = self.is_cut_off || self.is_stale_at_overdue_owner(cx, slot);
        if !are_results_missing {
            return None;
        }

        // Blame the owner only if this node has both an uplink and contact with its peers.
        let cause = if self.uplink.is_disconnected() {
            Cause::of(InconclusiveReason::NothingAnswers, None)
        } else if self.is_cut_off {
            Cause::cut_off()
        } else {
            Cause::silent_owner()
        };
        Some(cause)
    }

    /// Whether a recent check, on any node, has confirmed the status that a target shows. If `since` is set
    /// and a peer owns the target, that check must also have run at or after `since`.
    pub(crate) fn has_result(&self, cx: &Context<'_>, slot: Slot, since: Option<Time>) -> bool {
        // `unknown` is the lack of a verdict, unless it stands for an unconfirmed outage.
        let row = cx.row(slot);
        let has_verdict = row.state() != State::Unknown || row.is_outage();
        if !has_verdict {
            return false;
        }

        let zone_checks = self.overalls.zone_checks(slot);
        if !zone_checks.is_empty() {
            self.has_result_in_any_zone(cx, row, zone_checks, since)
        } else if cx.owns(slot) {
            cx.active[slot.index()].has_recent_result(cx.now)
        } else {
            is_recently_checked_by_peer(cx, row, since)
        }
    }

    /// Like [`Self::has_result`], for a target that is checked from each zone. One zone's result suffices.
    fn has_result_in_any_zone(
        &self,
        cx: &Context<'_>,
        row: &Row,
        zone_checks: &[Slot],
        since: Option<Time>,
    ) -> bool {
        // A zone that sees an outage cannot confirm an overall `up`.
        let contradicts = |check: Slot| row.state() == State::Up && cx.row(check).is_outage();
        zone_checks
            .iter()
            .filter(|&&check| !contradicts(check))
            .any(|&check| self.has_result(cx, check, since))
    }

    /// For a target that is checked from each zone, returns the reason of an outage that some zone still sees
    /// although the overall state may be `up`. That state can turn `up` merely because healthy zones come
    /// back online. Returns `None` if no zone sees an outage, or if any zone has really recovered at or after
    /// `since`.
    pub(crate) fn lasting_failure(
        &self,
        cx: &Context<'_>,
        slot: Slot,
        since: Wall,
    ) -> Option<Reason> {
        let checks = self.overalls.zone_checks(slot).iter();
        let mut zones = checks.map(|&check| cx.unmasked_row(check));
        let failing = zones.clone().find(|zone| zone.is_outage())?;

        let has_recovered = |zone: &Row| {
            let has_turned_up = zone.state() == State::Up && zone.since() >= since;
            // A zone whose first status came during the outage has never seen the failure.
            let has_first_status = zone.transition() == 1;
            let was_added_during_outage = has_first_status && failing.since() <= since;
            has_turned_up && !was_added_during_outage
        };
        if zones.any(has_recovered) {
            return None;
        }
        Some(failing.status().reason)
    }
}
