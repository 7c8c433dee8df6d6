//! Decides whether a target has a gap, and finds its [`Cause`]. Start at [`Verdicts::gap_cause`].
//!
//! The owner sees the results itself, and other nodes rely on its watermarks. The alerts ask for a
//! target's gap whenever it may have changed, and in a *review* for that of every target.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Duration, Slot, Time, Wall};
use model::{Reason, State};

use super::Verdicts;
use super::cause::Cause;
use super::yields::cause_of_yields;
use crate::cluster::Streak;
use crate::cluster::uplink::Uplink;
use crate::context::Context;
use crate::defect::Defect;
use crate::targets::Row;
use crate::timing::{PEER_TIMEOUT, RESTART, REVIEW_LATE_EVERY, REVIEW_PER_TARGET};

/// The last review that late owners have caused.
#[derive(Debug, Default)]
pub(super) struct LateReview {
    /// The names of the owners that were long overdue when it was requested.
    long_overdue: Vec<Arc<str>>,
    is_running: bool,
    /// When it was last known to be running, which is where the pause before the next one begins.
    pause_began_at: Time,
}

impl LateReview {
    fn begin_if_due(
        &mut self,
        cx: &Context<'_>,
        long_overdue: Vec<Arc<str>>,
        is_reviewing: bool,
    ) -> bool {
        // No alert is sent during a review, so reviews need a pause, which must not begin before the
        // review has ended. A slow node would otherwise begin each before it has finished the last.
        if !is_reviewing {
            self.is_running = false;
        } else if self.is_running {
            self.pause_began_at = cx.now;
        }

        // Review while an owner is long overdue, because more of its targets become stale over
        // time. Review once more afterwards, to find the targets that are checked again.
        if long_overdue.is_empty() && self.long_overdue.is_empty() {
            return false;
        }

        // A review visits every target, so the pause grows with their number.
        let targets = u32::try_from(cx.targets.rows().capacity()).unwrap_or(u32::MAX);
        let mut pause = REVIEW_PER_TARGET * targets;
        if long_overdue == self.long_overdue {
            // The review can only find that more of their targets are stale, which is less urgent.
            pause += REVIEW_LATE_EVERY;
        }

        let is_due = cx.now.since(self.pause_began_at) >= pause;
        if is_due {
            *self = Self {
                long_overdue,
                is_running: true,
                pause_began_at: cx.now,
            };
        }
        is_due
    }
}

/// What this node knows about the targets that its peers check, or fail to.
#[derive(Debug, Default)]
pub(super) struct Coverage {
    /// Whether this node receives too few packets from its peers, although it considers them alive.
    is_cut_off: bool,
    /// Since when the watermarks of each peer have been overdue, even if only briefly.
    overdue_since: BTreeMap<Arc<str>, Time>,
    late_review: LateReview,
    /// For each failing target that a peer owns, when the owner's report arrived, and how long the
    /// target had been failing then.
    failing_elsewhere: BTreeMap<Slot, (Time, Duration)>,
}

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

impl Coverage {
    /// Records which `owners` are late with their watermarks, and returns whether the gaps of all
    /// targets must be reviewed now. `is_reviewing` is whether any such review is still running.
    pub(super) fn set_late_owners(
        &mut self,
        cx: &Context<'_>,
        owners: &[Arc<str>],
        is_reviewing: bool,
    ) -> bool {
        self.overdue_since.retain(|name, _| owners.contains(name));
        for name in owners {
            self.overdue_since.entry(Arc::clone(name)).or_insert(cx.now);
        }

        // A restart explains a short delay. Every watermark is overdue after this node has slept, so
        // count only the time since it woke.
        let woke_at = cx.continuity.woke_at();
        let long_overdue = self
            .overdue_since
            .iter()
            .filter(|(_, since)| cx.now.since(woke_at.max(**since)) >= RESTART)
            .map(|(name, _)| Arc::clone(name))
            .collect();
        self.late_review
            .begin_if_due(cx, long_overdue, is_reviewing)
    }

    /// Updates whether this node is cut off from its peers, and returns whether that has changed.
    /// This is quicker than the failure detector, which on an isolated node needs about ten seconds
    /// to declare each member dead.
    pub(super) fn update_contact(&mut self, cx: &Context<'_>, uplink: &Uplink) -> bool {
        // A sleeping machine receives nothing, so count only the time since it woke. But a node that
        // is already cut off must not seem connected just because it has woken up.
        let mut silent_for = cx.now.since(cx.members().last_packet);
        if !self.is_cut_off {
            silent_for = silent_for.min(cx.now.since(cx.continuity.woke_at()));
        }
        let are_peers_silent = cx.has_live_peer() && silent_for > PEER_TIMEOUT;

        // A lossy link delivers some packets but no results, so the node is also cut off if its
        // uplink is down and it suspects a peer.
        let suspects_peer = || {
            let mut members = cx.members().membership.members();
            members.any(|member| member.state == membership::State::Suspect)
        };
        let is_cut_off = are_peers_silent || (uplink.is_disconnected() && suspects_peer());
        std::mem::replace(&mut self.is_cut_off, is_cut_off) != is_cut_off
    }

    /// Drops what a peer has reported about a target's failures.
    pub(super) fn forget_failures(&mut self, slot: Slot) {
        self.failing_elsewhere.remove(&slot);
    }

    /// Whether the target is stale and its owner's watermarks have been overdue for at least `RESTART`.
    fn is_stale_at_overdue_owner(&self, cx: &Context<'_>, slot: Slot) -> bool {
        let is_owner = |node: &Arc<str>| cx.cluster.ownership.is_owner(slot, node);
        if !self.late_review.long_overdue.iter().any(is_owner) {
            return false;
        }

        // The first test looks only at watermarks. The second also exempts a target whose status
        // was written recently, because a watermark can take two intervals to cover a new target.
        let view = cx.view();
        let row = cx.row(slot);
        let last_check_age = view.last_check_by_watermarks(row).map(|at| at.age(cx.now));
        view.is_stale(row, last_check_age) && view.is_stale_remotely(row, cx.now, || cx.wall())
    }

    /// Remembers how long a peer's target has been failing, if it is still `up`.
    ///
    /// For example, a shop fails from 10:00, and the peer dies before it can declare the shop down.
    /// The shop then counts as unchecked since 10:00, so the alert about that is sent sooner.
    pub(super) fn streak_received(&mut self, cx: &Context<'_>, streak: &Streak) {
        let Some(slot) = cx.slot_of(&streak.target) else {
            return;
        };

        let row = cx.row(slot);
        let is_about_current_status = row.transition() == streak.transition;
        let is_up_but_failing = row.state() == State::Up && streak.failures > 0;
        if is_about_current_status && is_up_but_failing {
            let failing_for = row.streak_interval() * u32::from(streak.failures - 1);
            self.failing_elsewhere.insert(slot, (cx.now, failing_for));
        } else {
            self.failing_elsewhere.remove(&slot);
        }
    }

    pub(super) fn failing_for_according_to_owner(
        &self,
        cx: &Context<'_>,
        slot: Slot,
    ) -> Option<Duration> {
        let &(reported_at, lasted) = self.failing_elsewhere.get(&slot)?;
        let (interval, _) = cx.row(slot).interval_and_timeout();

        // Ignore an old report. The target may have passed since then, and that update may have been lost.
        let report_age = cx.now.since(reported_at);
        let is_current = report_age < interval + PEER_TIMEOUT * 2;
        (is_current && !cx.owns(slot)).then(|| lasted + report_age)
    }

    /// Why the results of a target that a peer owns do not reach this node, or `None` if they do.
    fn gap_cause_of_peer_target(
        &self,
        cx: &Context<'_>,
        uplink: &Uplink,
        slot: Slot,
    ) -> Option<Cause> {
        let are_results_missing = self.is_cut_off || self.is_stale_at_overdue_owner(cx, slot);
        if !are_results_missing {
            return None;
        }

        // Blame the owner only if this node has both an uplink and contact with its peers.
        let cause = if uplink.is_disconnected() {
            Cause::lost_uplink()
        } else if self.is_cut_off {
            Cause::cut_off()
        } else {
            Cause::silent_owner()
        };
        Some(cause)
    }
}

impl Verdicts {
    /// Returns `None` if the target has no gap.
    pub(crate) fn gap_cause(&self, cx: &Context<'_>, slot: Slot) -> Option<Cause> {
        let mut cause = self.detect_gap(cx, slot)?;

        // "No response from 10.0.0.0/24" misleads once the whole uplink has turned out to be lost.
        let blames_one_path = cause.is_lost_path() && cause.detail.is_some();
        if blames_one_path && self.uplink.is_offline() {
            let loss = self.uplink.describe_loss(slot, None);
            cause.reason = loss.reason.into();
            cause.detail = loss.detail;
        }

        // Failed checks that never led to a `down` also count as time without a result.
        if let Some(failing_for) = self.coverage.failing_for_according_to_owner(cx, slot)
            && failing_for > cause.without_result_for
        {
            cause.without_result_for = failing_for;
        }
        Some(cause)
    }

    fn detect_gap(&self, cx: &Context<'_>, slot: Slot) -> Option<Cause> {
        if Defect::LostZoneIsSilent.is_in(cx.defect) {
            return None;
        }

        let row = cx.row(slot);
        if row.is_paused() {
            return None;
        }

        if cx.is_overridden_as_unknown(slot) {
            // The nodes in the target's zones may only seem dead because this node is disconnected.
            if self.uplink.is_disconnected() {
                return Some(Cause::lost_uplink());
            }
            let detail = row.status().detail.map(|detail| detail.for_sink());
            return Some(Cause::no_live_node(detail));
        }

        let zone_checks = self.overalls.zone_checks(slot);
        if !zone_checks.is_empty() {
            return self.gap_cause_in_all_zones(cx, row, zone_checks);
        }

        let cause = self.gap_cause_at_current_owner(cx, slot);

        // Include the time for which earlier owners got no result either.
        self.yields.cause_with_chain(cx.now, slot, cause)
    }

    fn gap_cause_at_current_owner(&self, cx: &Context<'_>, slot: Slot) -> Option<Cause> {
        let own_inconclusive_cause = self.yields.cause(slot).cloned();
        if cx.is_yielded_by_all(slot) {
            // Prefer what this node has seen to the cause that is stored with the yields.
            Some(own_inconclusive_cause.unwrap_or_else(|| cause_of_yields(cx, slot)))
        } else if cx.owns(slot) {
            own_inconclusive_cause
        } else {
            self.coverage
                .gap_cause_of_peer_target(cx, &self.uplink, slot)
        }
    }

    /// The gap of a target that is checked from each zone; `None` if one zone has a usable result.
    fn gap_cause_in_all_zones(
        &self,
        cx: &Context<'_>,
        row: &Row,
        zone_checks: &[Slot],
    ) -> Option<Cause> {
        let mut causes = Vec::new();
        for &check in zone_checks {
            // A live zone that sees an outage cannot confirm an overall `up`.
            if row.state() == State::Up
                && cx.row(check).is_outage()
                && !cx.is_overridden_as_unknown(check)
            {
                continue;
            }

            causes.push(self.gap_cause(cx, check)?);
        }

        // Prefer any other cause to "no live node" (`false` sorts before `true`). The reason breaks
        // ties, because the order of the zones depends on their names.
        causes
            .into_iter()
            .min_by_key(|cause| (cause.is_no_live_node(), cause.reason.clone()))
    }

    /// Whether a recent check, on any node, has confirmed the status that a target shows. If `since` is set
    /// and a peer owns the target, that check must also have run at or after `since`.
    pub(crate) fn has_result(&self, cx: &Context<'_>, slot: Slot, since: Option<Time>) -> bool {
        // `unknown` is the lack of a verdict, unless it stands for an unconfirmed outage or a
        // container that is gone.
        let row = cx.row(slot);
        let has_verdict =
            row.state() != State::Unknown || row.is_outage() || row.status().is_container_gone();
        if !has_verdict {
            return false;
        }

        let zone_checks = self.overalls.zone_checks(slot);
        if !zone_checks.is_empty() {
            // One zone's result suffices, but a zone that sees an outage cannot confirm an overall `up`.
            let contradicts = |check: Slot| row.state() == State::Up && cx.row(check).is_outage();
            let mut checks = zone_checks.iter();
            checks.any(|&check| !contradicts(check) && self.has_result(cx, check, since))
        } else if cx.owns(slot) {
            cx.active[slot.index()].has_recent_result(cx.now)
        } else {
            is_recently_checked_by_peer(cx, row, since)
        }
    }

    /// Returns why a target that is checked from each zone still fails, if no zone has recovered
    /// since `outage_began`. Its alert then stays open, even if the overall state is `up`.
    ///
    /// For example, with `down_if: all`, a shop is `down` while it fails in `eu` and `us` has no
    /// live node. It turns `up` when a node in `us` returns, although nothing has recovered.
    pub(crate) fn ongoing_zone_failure(
        &self,
        cx: &Context<'_>,
        slot: Slot,
        outage_began: Wall,
    ) -> Option<Reason> {
        let checks = self.overalls.zone_checks(slot).iter();
        let mut zones = checks.map(|&check| cx.real_row(check));

        // The oldest failure shows whether the original one continues.
        let failing_zones = zones.clone().filter(|zone| zone.is_outage());
        let failing_zone = failing_zones.min_by_key(|zone| (zone.since(), zone.status().reason))?;
        let original_failure_continues = failing_zone.since() <= outage_began;

        let has_come_up = |zone: &Row| zone.state() == State::Up && zone.since() >= outage_began;
        let has_any_zone_recovered = if original_failure_continues {
            // A newly added zone starts as `up`, which is no recovery from the original failure.
            let is_new = |zone: &Row| zone.transition() == 1;
            zones.any(|zone| has_come_up(zone) && !is_new(zone))
        } else {
            zones.any(has_come_up)
        };
        if has_any_zone_recovered {
            return None;
        }
        Some(failing_zone.status().reason)
    }
}
