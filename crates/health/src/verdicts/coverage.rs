//! Decides whether a target has a gap (no node gets check results for it), and finds the cause.

use std::sync::Arc;

use base::{Duration, Slot, Time, Wall};
use model::{InconclusiveReason, Reason, State};

use super::cause::{Cause, NO_PEER};
use super::{Effect, Verdicts};
use crate::cluster::Streak;
use crate::context::Context;
use crate::defect::Defect;
use crate::targets::{Role, Row};
use crate::timing::{PEER_TIMEOUT, RESTART, REVIEW_LATE_EVERY, REVIEW_PER_TARGET};

impl Verdicts {
    /// Records the owners whose watermarks are overdue, and triggers a review of all gaps if one is due.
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

        // Every watermark is overdue after this node has slept, which is not the owners' fault.
        let woke = cx.continuity.woke();
        let long_overdue: Vec<Arc<str>> = self
            .late_since
            .iter()
            .filter(|(_, since)| cx.now.since(woke.max(**since)) >= RESTART)
            .map(|(name, _)| Arc::clone(name))
            .collect();

        // No alert is sent during a review, so count the pause from its end. A slow node would otherwise
        // begin the next review before it has finished this one.
        self.is_reviewing_late &= is_reviewing;
        if self.is_reviewing_late {
            self.late_reviewed_at = cx.now;
        }

        let is_unchanged = self.long_overdue == long_overdue;
        if is_unchanged && long_overdue.is_empty() {
            return;
        }

        // A review visits every target, so the pause between two grows with their number.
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

    /// Whether the target is stale and its owner's watermarks have been overdue for at least `RESTART`.
    fn lacks_results(&self, cx: &Context<'_>, slot: Slot) -> bool {
        let mut late = self.long_overdue.iter();
        let is_stale = || {
            let view = cx.view();
            let row = cx.row(slot);
            let age = view.vouched(row).map(|at| at.age(cx.now));
            view.is_stale(row, age) && view.is_stale_remotely(row, cx.now, || cx.wall())
        };
        late.any(|owner| cx.cluster.ownership.is_owner(slot, owner)) && is_stale()
    }

    /// Updates `is_cut_off`. Call it once a second. This node is cut off if no peer has sent a packet for
    /// `PEER_TIMEOUT`. It is also cut off if its uplink is down and a peer is suspected, because a lossy link
    /// delivers some packets but no results. Waiting for the failure detector would take too long: on an
    /// isolated node, the detector needs about ten seconds to declare each member dead.
    pub(super) fn update_contact(&mut self, cx: &Context<'_>) {
        // This node's own sleep neither counts as silence nor ends one.
        let last_packet = cx.members().last_packet;
        let silent_since = if self.is_cut_off {
            last_packet
        } else {
            last_packet.max(cx.continuity.woke())
        };
        let is_silent = cx.cluster.living_in(None) > 1 && cx.now.since(silent_since) > PEER_TIMEOUT;

        let suspects_peer = || {
            let mut members = cx.members().membership.members();
            members.any(|member| member.state == membership::State::Suspect)
        };
        let is_cut_off = is_silent || (self.uplink.is_disconnected() && suspects_peer());

        if std::mem::replace(&mut self.is_cut_off, is_cut_off) != is_cut_off {
            self.effects.push_back(Effect::AllGapsChanged);
        }
    }

    /// Records an owner's report of how long its target has been failing. If the target later has a gap, this
    /// time counts as part of the gap, so the gap's alert is sent sooner.
    pub(crate) fn streak_received(&mut self, cx: &Context<'_>, streak: &Streak) {
        let Some(slot) = cx.known(&streak.target).map(|entry| entry.slot) else {
            return;
        };

        let row = cx.row(slot);
        let is_current = row.state() == State::Up && row.transition() == streak.transition;
        if is_current && streak.failures > 0 {
            let (interval, _) = row.pace();
            let lasted = interval * u32::from(streak.failures - 1);
            self.failing_elsewhere.insert(slot, (cx.now, lasted));
        } else {
            self.failing_elsewhere.remove(&slot);
        }
    }

    /// The cause of a target's gap, or `None` if some node can check the target.
    pub(crate) fn gap_cause(&self, cx: &Context<'_>, slot: Slot) -> Option<Cause> {
        let mut cause = self.missing_results(cx, slot)?;

        // The check or the peer's yield may have named one path before the whole uplink proved to be lost.
        if cause.is_no_uplink() && cause.detail.is_some() && self.uplink.is_offline() {
            let loss = self.uplink.describe_loss(slot, None);
            cause.reason = loss.reason.into();
            cause.detail = loss.detail;
        }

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
    fn missing_results(&self, cx: &Context<'_>, slot: Slot) -> Option<Cause> {
        let row = cx.row(slot);
        if row.is_paused() || Defect::LostZoneIsSilent.is_in(cx.defect) {
            return None;
        }

        // The target's zones have no live node. If this node is disconnected, they may only seem to have none.
        if cx.masked(slot).is_some() {
            if self.uplink.is_disconnected() {
                return Some(Cause::of(InconclusiveReason::NothingAnswers, None));
            }
            let detail = row.status().detail.map(|detail| detail.for_sink());
            return Some(Cause::no_live_node(detail));
        }

        let checks = self.overalls.zone_checks(slot);
        if !checks.is_empty() {
            return self.gap_in_all_zones(cx, row, checks);
        }

        let own = self.yields.cause(slot).cloned();
        let cause = if cx.owned(slot).is_fallback {
            // Every eligible node has yielded the target.
            own.or_else(|| Some(self.cause_of_yields(cx, slot)))
        } else if cx.owns(slot) {
            own
        } else {
            self.missing_results_of_peer(cx, slot)
        };
        self.yields.extend_by_relay(cx.now, slot, cause)
    }

    /// The cause of the gap of a target that is checked from several zones, which has a gap only if every
    /// zone has one. A zone without a live node is reported only if no zone has another cause.
    fn gap_in_all_zones(&self, cx: &Context<'_>, row: &Row, checks: &[Slot]) -> Option<Cause> {
        // If the combined state is `up`, skip the zones that see an outage, as they cannot confirm that state.
        let is_up = row.state() == State::Up;
        let sees_outage = |check: Slot| cx.row(check).is_outage() && cx.masked(check).is_none();

        let mut causes = Vec::new();
        for &check in checks {
            if is_up && sees_outage(check) {
                continue;
            }
            causes.push(self.gap_cause(cx, check)?);
        }
        causes.into_iter().min_by_key(Cause::is_no_live_node)
    }

    /// Why the results of a target that a peer owns do not reach this node, or `None` if they do.
    fn missing_results_of_peer(&self, cx: &Context<'_>, slot: Slot) -> Option<Cause> {
        if !self.is_cut_off && !self.lacks_results(cx, slot) {
            return None;
        }

        // Blame the owner only if this node has both an uplink and contact with its peers.
        let cause = if self.uplink.is_disconnected() {
            Cause::of(InconclusiveReason::NothingAnswers, None)
        } else if self.is_cut_off {
            Cause::of(InconclusiveReason::NothingAnswers, Some(NO_PEER.into()))
        } else {
            Cause::silent_owner()
        };
        Some(cause)
    }

    /// Whether a recent check has confirmed a target's status. If another node owns the target, that check
    /// must also have run at or after `since`.
    pub(crate) fn has_result(&self, cx: &Context<'_>, slot: Slot, since: Option<Time>) -> bool {
        let active = &cx.active[slot.index()];
        let checks = self.overalls.zone_checks(slot);
        let row = cx.row(slot);
        if row.state() == State::Unknown && !row.is_outage() {
            return false;
        }

        // One zone with a result suffices, but a zone that sees an outage cannot confirm an overall `up`.
        if !checks.is_empty() {
            let supports = |check: Slot| row.state() != State::Up || !cx.row(check).is_outage();
            return checks
                .iter()
                .any(|&check| supports(check) && self.has_result(cx, check, since));
        }

        if active.role == Role::Owner {
            return active.has_recent_result(cx.now);
        }
        let freshness = cx.view().freshness(row, cx.now);
        freshness.is_some_and(|freshness| !freshness.is_stale && freshness.checked >= since)
    }

    /// Returns the failure reason of a zone that sees an outage of a target with per-zone checks (`each`).
    /// Returns `None` if there is no such zone, or if any zone has recovered at or after `since`. The overall
    /// state can hide such an outage, because it can turn `up` merely when other zones come back online.
    pub(crate) fn lasting_failure(
        &self,
        cx: &Context<'_>,
        slot: Slot,
        since: Wall,
    ) -> Option<Reason> {
        let checks = self.overalls.zone_checks(slot).iter();
        let mut rows = checks.map(|&check| cx.masked(check).unwrap_or_else(|| cx.row(check)));
        let failing = rows.clone().find(|row| row.is_outage())?;

        let has_recovered = |row: &Row| {
            // A zone that was added during the outage has never seen the failure.
            let is_new = row.transition() == 1 && failing.since() <= since;
            row.state() == State::Up && row.since() >= since && !is_new
        };
        (!rows.any(has_recovered)).then(|| failing.status().reason)
    }
}
