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
    pub(crate) fn set_late(&mut self, cx: &Context<'_>, owners: &[Arc<str>], is_reviewing: bool) {
        self.late_since.retain(|name, _| owners.contains(name));
        for name in owners {
            self.late_since.entry(Arc::clone(name)).or_insert(cx.now);
        }
        // Every watermark is overdue after this node has slept, which is not the owners' fault.
        let woke = cx.continuity.woke();
        let lasting = self
            .late_since
            .iter()
            .filter(|it| cx.now.since(woke.max(*it.1)) >= RESTART);
        let owners = Vec::from_iter(lasting.map(|it| Arc::clone(it.0)));
        let (late, reviewed) = &mut self.late;
        // No alert is sent during a review, so count the pause from its end. A slow node would otherwise
        // begin the next review before it has finished this one.
        self.is_reviewing_late &= is_reviewing;
        if self.is_reviewing_late {
            *reviewed = cx.now;
        }
        let targets = u32::try_from(cx.targets.rows().capacity()).unwrap_or(u32::MAX);
        let pause = match *late == owners {
            true if owners.is_empty() => return,
            true => REVIEW_LATE_EVERY,
            false => Duration::ZERO,
        };
        if cx.now.since(*reviewed) >= pause + REVIEW_PER_TARGET * targets {
            (*late, *reviewed) = (owners, cx.now);
            self.is_reviewing_late = true;
            self.effects.push_back(Effect::AllGapsChanged);
        }
    }

    /// Whether the target is stale and its owner's watermarks have been overdue for at least `RESTART`.
    fn lacks_results(&self, cx: &Context<'_>, slot: Slot) -> bool {
        let mut late = self.late.0.iter();
        let is_stale = || {
            let view = cx.view();
            let row = cx.row(slot);
            let age = view.vouched(row).map(|at| at.age(cx.now));
            view.is_stale(row, age) && view.is_stale_remotely(row, cx.now, || cx.wall())
        };
        late.any(|it| cx.cluster.ownership.is_owner(slot, it)) && is_stale()
    }

    /// Updates `is_cut_off`. Call it once a second. This node is cut off if no peer has sent a packet for
    /// `PEER_TIMEOUT`. It is also cut off if its uplink is down and a peer is suspected, because a lossy link
    /// delivers some packets but no results. Waiting for the failure detector would take too long: on an
    /// isolated node, the detector needs about ten seconds to declare each member dead.
    pub(super) fn update_contact(&mut self, cx: &Context<'_>) {
        // This node's own sleep neither counts as silence nor ends one.
        let silent_since = match self.is_cut_off {
            true => cx.members().last_packet,
            false => cx.members().last_packet.max(cx.continuity.woke()),
        };
        let is_silent = cx.cluster.living_in(None) > 1 && cx.now.since(silent_since) > PEER_TIMEOUT;
        let mut members = cx.members().membership.members();
        let is_cut_off = is_silent
            || self.uplink.is_disconnected()
                && members.any(|it| it.state == membership::State::Suspect);
        if std::mem::replace(&mut self.is_cut_off, is_cut_off) != is_cut_off {
            self.effects.push_back(Effect::AllGapsChanged);
        }
    }

    /// Records an owner's report of how long its target has been failing. If the target later has a gap, this
    /// time counts as part of the gap, so the gap's alert is sent sooner.
    pub(crate) fn streak_received(&mut self, cx: &Context<'_>, streak: &Streak) {
        let Some(slot) = cx.known(&streak.target).map(|it| it.slot) else {
            return;
        };
        let row = cx.row(slot);
        match streak.failures.checked_sub(1) {
            Some(intervals)
                if row.state() == State::Up && row.transition() == streak.transition =>
            {
                let lasted = row.pace().0 * u32::from(intervals);
                self.failing_elsewhere.insert(slot, (cx.now, lasted))
            }
            _ => self.failing_elsewhere.remove(&slot),
        };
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
        cause.delay = cause
            .delay
            .max(self.reported_failure(cx, slot).unwrap_or_default());
        Some(cause)
    }

    /// Returns how long a target has been failing, according to the peer that owns the target.
    pub(super) fn reported_failure(&self, cx: &Context<'_>, slot: Slot) -> Option<Duration> {
        let &(at, lasted) = self.failing_elsewhere.get(&slot)?;
        // Ignore an old report. The target may have passed since then, and that update may have been lost.
        let is_current = cx.now.since(at) < cx.row(slot).pace().0 + PEER_TIMEOUT * 2;
        (is_current && !cx.owns(slot)).then(|| lasted + cx.now.since(at))
    }

    fn missing_results(&self, cx: &Context<'_>, slot: Slot) -> Option<Cause> {
        let row = cx.row(slot);
        if row.is_paused() || Defect::LostZoneIsSilent.is_in(cx.defect) {
            return None;
        }
        if cx.masked(slot).is_some() {
            if self.uplink.is_disconnected() {
                return Some(Cause::of(InconclusiveReason::NothingAnswers, None));
            }
            return Some(Cause::no_live_node(
                row.status().detail.map(|it| it.for_sink()),
            ));
        }
        let checks = self.overalls.zone_checks(slot).iter();
        if checks.len() > 0 {
            // A target that is checked from several zones has a gap only if every zone has a gap. If the
            // combined state is `up`, skip the zones that see an outage, as they cannot confirm that state.
            let is_up = row.state() == State::Up;
            let checks = checks.filter(|check| {
                !is_up || !cx.row(**check).is_outage() || cx.masked(**check).is_some()
            });
            let causes: Option<Vec<Cause>> =
                checks.map(|check| self.gap_cause(cx, *check)).collect();
            return causes?.into_iter().min_by_key(Cause::is_no_live_node);
        }
        let own = self.yields.cause(slot).cloned();
        let cause = match cx.owned(slot).is_fallback {
            true => own.or_else(|| Some(self.cause_of_yields(cx, slot))),
            false if cx.owns(slot) => own,
            false if !self.is_cut_off && !self.lacks_results(cx, slot) => None,
            false if !self.is_cut_off && !self.uplink.is_disconnected() => {
                Some(Cause::silent_owner())
            }
            false => {
                let detail = (!self.uplink.is_disconnected()).then(|| NO_PEER.into());
                Some(Cause::of(InconclusiveReason::NothingAnswers, detail))
            }
        };
        self.yields.with_relay(cx.now, slot, cause)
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
        if !checks.is_empty() {
            let supports = |check: Slot| row.state() != State::Up || !cx.row(check).is_outage();
            return checks
                .iter()
                .any(|it| supports(*it) && self.has_result(cx, *it, since));
        }
        if active.role == Role::Owner {
            return active.has_recent_result(cx.now);
        }
        let freshness = cx.view().freshness(row, cx.now);
        freshness.is_some_and(|it| !it.is_stale && it.checked >= since)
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
        let mut rows = checks.map(|it| cx.masked(*it).unwrap_or_else(|| cx.row(*it)));
        let failing = rows.clone().find(|row| row.is_outage())?;
        let has_recovered = |row: &Row| {
            // A zone that was added during the outage has never seen the failure.
            let is_new = row.transition() == 1 && failing.since() <= since;
            row.state() == State::Up && row.since() >= since && !is_new
        };
        (!rows.any(has_recovered)).then(|| failing.status().reason)
    }
}
