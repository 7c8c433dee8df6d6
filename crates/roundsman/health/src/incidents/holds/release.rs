//! Obtains the result that a hold waits for, and decides when the hold is over.
//!
//! Every node has its own copy of a hold, but the owner obtains the result, and tells the others
//! through `resumed` in the status:
//!
//! - A probed target is checked at once. A failure *confirms* the outage, and sets `resumed` to the
//!   time of the end.
//! - For a job, `resumed` is set when the wait for the next run begins, and cleared after a
//!   success.
//!
//! An owner without a hold does neither. The hold then ends when the owner's watermark shows a new
//! check, or else by the time that it would have marked a working target as up.

use base::{Duration, Slot, Time, Wall};
use model::{Resumed, State, Status};

use super::suppressions::HoldTrigger;
use super::{Effect, Holds, Sources};
use crate::alerts::{AwaitedRun, after};
use crate::context::Context;
use crate::heartbeats::Runs;
use crate::targets::{OpenRow, Role};
use crate::timing::{RECHECK, RESTART, RETRY_AFTER};
use crate::verdicts::Verdicts;

/// How much earlier than this node the owner may have learned that a suppression was deleted, in
/// milliseconds.
const OWNER_LEAD_MAX_MS: i64 = 60_000;

/// One target's hold. *Releasing* it lets the alert go out, and *ending* it removes it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Hold {
    /// The time of the end that has caused this hold.
    pub(super) cause_ended: Wall,
    /// When this node learned of the end.
    since: Time,
    wait: Wait,
    /// False once released. The hold is then kept to obtain, write or compare `resumed`.
    pub(super) blocks_alert: bool,
    /// This node has confirmed the outage, so it writes `resumed` if it is the owner.
    is_confirmed: bool,
    /// The suppression was a maintenance window.
    pub(super) is_excluded_from_downtime: bool,
    /// This wait for a run replaces an earlier one, whose end the status may still have.
    pub(super) is_renewal: bool,
}

#[derive(Clone, Copy, Debug)]
enum Wait {
    /// For a failed check, but no longer than `until`. If the check fails on another node, the
    /// status gets a `resumed` of at least `resumed_min`.
    Check { until: Time, resumed_min: Wall },
    /// For a job's next run, which must be reported by this time.
    Run(Wall),
}

/// The time after which an owner has marked a working target as up, even without early checks.
fn rise_time(row: &OpenRow) -> Duration {
    let definition = &row.definition;
    definition.interval * u32::from(definition.rule.rise) + definition.timeout + RESTART
}

/// Whether a job's hold has proved to be needless: the job did report before the end, and its
/// `status` has only now caught up.
fn is_hold_needless(hold: &Hold, runs: &Runs, status: &Status) -> bool {
    let has_missed_nothing = status.state == State::Up && runs.due > hold.cause_ended;
    // If the owner has announced a wait, this node would only join it again.
    let is_wait_announced = status.resumed.job_waits_since().is_some();
    has_missed_nothing && !is_wait_announced
}

fn needs_early_check(cx: &Context<'_>, slot: Slot, since: Time) -> bool {
    let active = &cx.active[slot.index()];
    let can_check_early =
        active.role != Role::None && active.interval > RECHECK && !active.in_flight;
    let is_unchecked = active.last_start < since;
    let is_rising = active.counters.successes > 0 && cx.now.since(active.last_start) >= RECHECK;
    can_check_early && (is_unchecked || is_rising)
}

/// Whether a peer owns the target, has checked it since the hold began, and still shows an outage.
/// This stands in for `resumed`, which an owner without a hold does not set.
fn has_peer_seen_outage_continue(
    cx: &Context<'_>,
    verdicts: &Verdicts,
    slot: Slot,
    held_since: Time,
) -> bool {
    let is_owned_by_peer = !cx.owns(slot);
    is_owned_by_peer && cx.row(slot).is_outage() && verdicts.has_result(cx, slot, Some(held_since))
}

/// The lowest `resumed` in the status that counts as the owner's confirmation for `end`. The owner
/// writes its own time of the end there, which may be earlier than this node's, down to `floor`.
fn lowest_confirming_resumed(
    cx: &Context<'_>,
    row: &OpenRow,
    end: &HoldTrigger,
    floor: Wall,
) -> Wall {
    let has_owner_same_time = end.is_time_agreed || cx.owns(row.slot);
    if has_owner_same_time {
        return end.at;
    }
    // Each node has dated the end when it learned of it, and the owner may have been first.
    let owner_learned_at_earliest = Wall(end.at.0.saturating_sub(OWNER_LEAD_MAX_MS));
    owner_learned_at_earliest.max(floor)
}

impl Hold {
    /// A hold that lasts until the target fails a check after `end`. A [`Status::resumed`] before
    /// `resumed_floor` is about an earlier end, and is ignored.
    pub(super) fn for_check(
        cx: &Context<'_>,
        row: &OpenRow,
        end: &HoldTrigger,
        resumed_floor: Wall,
        is_excluded_from_downtime: bool,
    ) -> Self {
        let resumed_min = lowest_confirming_resumed(cx, row, end, resumed_floor);
        // Wait only as long as a working target needs to be marked as up.
        let until = cx.now + rise_time(row);
        Self {
            cause_ended: end.at,
            since: cx.now,
            wait: Wait::Check { until, resumed_min },
            blocks_alert: true,
            is_confirmed: false,
            is_excluded_from_downtime,
            is_renewal: false,
        }
    }

    pub(super) const fn for_run(
        cx: &Context<'_>,
        end: Wall,
        deadline: Wall,
        is_excluded_from_downtime: bool,
    ) -> Self {
        Self {
            cause_ended: end,
            since: cx.now,
            wait: Wait::Run(deadline),
            blocks_alert: true,
            is_confirmed: false,
            is_excluded_from_downtime,
            is_renewal: false,
        }
    }

    /// Whether the awaited run was due during the outage of a dependency, whose recovery is `end`.
    pub(super) fn awaited_run_during(&self, end: &HoldTrigger, grace: Duration) -> bool {
        let during = end.cause_began..=after(end.at, grace);
        end.is_recovery && matches!(self.wait, Wait::Run(deadline) if during.contains(&deadline))
    }

    /// Whether the wait that the owner has reported in `resumed` takes the place of this one. The
    /// owner decides, unless this is a renewal and `resumed` still shows the wait before it.
    fn is_replaced_by(&self, resumed: Wall) -> bool {
        let is_same_wait = resumed == self.cause_ended;
        !is_same_wait && !self.renews(resumed)
    }

    /// Whether `resumed` is from a wait that this one renews.
    fn renews(&self, resumed: Wall) -> bool {
        self.is_renewal && resumed < self.cause_ended
    }

    /// Whether `status` already tells the other nodes of this wait for a run.
    fn is_announced_in(&self, status: &Status) -> bool {
        let announced = status.resumed.job_waits_since();
        announced.is_some_and(|resumed| !self.renews(resumed))
    }

    /// The wait for a job's next run, while it keeps the alert back.
    pub(super) const fn awaited_run(&self) -> Option<AwaitedRun> {
        match self.wait {
            Wait::Run(until) if self.blocks_alert => Some(AwaitedRun {
                from: self.cause_ended,
                until,
            }),
            Wait::Run(_) | Wait::Check { .. } => None,
        }
    }

    pub(super) const fn waits_for_job_run(&self) -> bool {
        matches!(self.wait, Wait::Run(_))
    }
}

impl Holds {
    /// Notes that a check has failed on this node while the target has an outage.
    pub(crate) fn check_failed(&mut self, cx: &Context<'_>, slot: Slot) {
        if self.is_awaited(slot, cx.active[slot.index()].last_start) {
            self.confirm(cx, slot);
        }
    }

    /// Whether the failure of a check that began at `started` ends the target's hold.
    pub(crate) fn is_awaited(&self, slot: Slot, started: Time) -> bool {
        self.holds
            .get(&slot)
            .is_some_and(|hold| !hold.waits_for_job_run() && started >= hold.since)
    }

    /// Releases the alert because the outage continues. The owner also tells the other nodes.
    fn confirm(&mut self, cx: &Context<'_>, slot: Slot) {
        self.release(slot);
        if let Some(hold) = self.holds.get_mut(&slot) {
            hold.is_confirmed = true;
            if cx.owns(slot) {
                let resumed = Resumed::confirmation(hold.cause_ended);
                self.effects.push_back(Effect::SetResumed(slot, resumed));
            }
        }
    }

    fn release(&mut self, slot: Slot) {
        self.set_blocks_alert(slot, false);
    }

    fn set_blocks_alert(&mut self, slot: Slot, blocks_alert: bool) {
        if let Some(hold) = self.holds.get_mut(&slot)
            && std::mem::replace(&mut hold.blocks_alert, blocks_alert) != blocks_alert
        {
            self.effects.push_back(Effect::Changed(slot));
        }
    }

    /// The owner's status can end a wait for a check, or begin a wait for a job's next run.
    pub(super) fn follow_owner_status(
        &mut self,
        cx: &Context<'_>,
        sources: &Sources<'_>,
        row: &OpenRow,
    ) {
        match self.holds.get(&row.slot) {
            Some(&Hold {
                cause_ended,
                wait: Wait::Check { resumed_min, .. },
                ..
            }) => {
                if self.is_check_answered(row, cause_ended, resumed_min) {
                    self.end_hold(row.slot);
                }
            }
            _ => self.adopt_owners_wait_if_job(cx, sources, row),
        }
    }

    /// Whether `row` shows how a target has fared since `end`. The owner may have dated the end
    /// earlier than this node, so any `resumed` from `resumed_min` on counts.
    fn is_check_answered(&self, row: &OpenRow, end: Wall, resumed_min: Wall) -> bool {
        if row.is_outage() {
            let is_confirmed = row.status.resumed.is_confirmed_since(resumed_min);
            let is_new_outage = row.status.since >= end;
            is_confirmed || is_new_outage
        } else {
            // The target has recovered, unless it has a gap.
            !self.gap_starts.contains_key(&row.slot)
        }
    }

    /// Makes this node wait for the same run of a job as the job's owner.
    fn adopt_owners_wait_if_job(&mut self, cx: &Context<'_>, sources: &Sources<'_>, row: &OpenRow) {
        let slot = row.slot;
        let Some(owner_waits_since) = row.status.resumed.job_waits_since() else {
            return;
        };

        let own_hold = self.holds.get(&slot);
        let is_up_to_date = own_hold.is_some_and(|hold| !hold.is_replaced_by(owner_waits_since));
        if is_up_to_date {
            return;
        }

        // Only a job has a deadline.
        let Some(deadline) = sources.jobs.deadline_after(cx, slot, owner_waits_since) else {
            return;
        };

        // The owner shows a job as `unknown` instead of down if maintenance covers its run.
        let is_excluded_from_downtime = row.status.state == State::Unknown && !row.is_outage();
        let hold = Hold::for_run(cx, owner_waits_since, deadline, is_excluded_from_downtime);
        self.begin_hold(slot, hold);
    }

    /// Ends the target's hold if it is over, or else requests what it waits for.
    pub(super) fn advance_hold(&mut self, cx: &Context<'_>, sources: &Sources<'_>, slot: Slot) {
        let Some(hold) = self.holds.get(&slot).copied() else {
            return;
        };
        match hold.wait {
            Wait::Check { until, .. } if until <= cx.now => self.end_hold(slot),
            // The status does not show the confirmation yet, or the hold would have ended. Repeat
            // it, because this node may have become the owner since.
            Wait::Check { .. } if hold.is_confirmed => self.confirm(cx, slot),
            Wait::Check { .. } => self.await_check(cx, sources, slot, hold.since),
            Wait::Run(deadline) => self.await_run(cx, sources, slot, hold, deadline),
        }
    }

    /// Lets the alert go out if no node can check the target or a peer has confirmed the outage, or
    /// else requests an early check. [`Self::check_failed`] handles the failures on this node.
    fn await_check(
        &mut self,
        cx: &Context<'_>,
        sources: &Sources<'_>,
        slot: Slot,
        held_since: Time,
    ) {
        let verdicts = sources.verdicts;
        let has_given_up = self.give_up_if_uncheckable(cx, verdicts, slot, held_since);
        if has_given_up {
            return;
        }

        let is_checked_per_zone = !verdicts.overalls().zone_checks(slot).is_empty();
        if is_checked_per_zone {
            // The per-zone checks have holds of their own, and the owner combines their answers.
            if cx.owns(slot) && self.zones_confirm_outage(cx, verdicts, slot) {
                self.confirm(cx, slot);
            }
            return;
        }

        // An owner without a hold never confirms an outage. Let the alert go out once the
        // owner has checked the target again and still shows the outage.
        if has_peer_seen_outage_continue(cx, verdicts, slot, held_since) {
            self.end_hold(slot);
        } else if needs_early_check(cx, slot, held_since) {
            self.effects.push_back(Effect::CheckSoon(slot));
        }
    }

    /// Lets a held alert go out if there was time for one more attempt, and still no node can check
    /// the target. Returns whether it did.
    fn give_up_if_uncheckable(
        &mut self,
        cx: &Context<'_>,
        verdicts: &Verdicts,
        slot: Slot,
        held_since: Time,
    ) -> bool {
        let row = cx.row(slot);
        let (_, timeout) = row.interval_and_timeout();
        let had_time_to_retry = cx.now.since(held_since) >= RETRY_AFTER + timeout;
        if !had_time_to_retry {
            return false;
        }

        // Without an outage, the held alert is about a gap.
        if !row.is_outage() {
            self.end_hold(slot);
            return true;
        }

        let is_uncheckable = verdicts.gap_cause(cx, slot).is_some();
        if is_uncheckable {
            // Keep the hold, because peers may still be waiting for this node to report a failed
            // check.
            self.release(slot);
        }
        is_uncheckable
    }

    /// Whether a target that is checked from each zone is still down in one of them. False while
    /// the answer may be outdated: a per-zone check is still on hold, or a hold or a status has yet
    /// to be updated.
    fn zones_confirm_outage(&self, cx: &Context<'_>, verdicts: &Verdicts, slot: Slot) -> bool {
        let checks = verdicts.overalls().zone_checks(slot);
        let is_settled =
            !self.is_busy() && !verdicts.overalls().is_due() && !verdicts.is_writing(slot);
        let is_outdated = |check: &Slot| self.is_held(*check) || verdicts.is_writing(*check);
        let is_down = |check: &Slot| cx.row(*check).is_outage();
        is_settled && !checks.iter().any(is_outdated) && checks.iter().any(is_down)
    }

    /// Holds the alert until the job's next run fails or misses `deadline`. The hold itself is kept
    /// until the job is up, so that a job that stays down gets no second wait.
    fn await_run(
        &mut self,
        cx: &Context<'_>,
        sources: &Sources<'_>,
        slot: Slot,
        hold: Hold,
        deadline: Wall,
    ) {
        let Some(runs) = sources.jobs.runs(cx, slot) else {
            return self.end_hold(slot);
        };
        let row = cx.row(slot);
        // Unlike the status in `row`, this includes the writes that are not on disk yet.
        let newest_status = sources.verdicts.newest_of(row, cx.cluster);

        let has_run_since_end = runs.last > hold.cause_ended;
        if !has_run_since_end {
            self.wait_for_first_run(cx, slot, hold, deadline, &runs, &newest_status);
        } else if runs.has_failed {
            self.release(slot);
        } else if row.state() == State::Up {
            self.finish_wait(cx, slot, &newest_status);
        } else {
            // The run has succeeded, but the owner needs a few checks to mark the job as up. Hold
            // the alert for that long, unless the state has changed since the run.
            let is_state_from_before_run = row.since() < runs.last;
            let is_about_to_be_up =
                is_state_from_before_run && cx.wall() < after(runs.last, rise_time(&row.open()));
            self.set_blocks_alert(slot, is_about_to_be_up);
        }
    }

    fn wait_for_first_run(
        &mut self,
        cx: &Context<'_>,
        slot: Slot,
        hold: Hold,
        deadline: Wall,
        runs: &Runs,
        newest_status: &Status,
    ) {
        let is_waiting = crate::heartbeats::is_waiting(cx.wall(), hold.cause_ended, deadline);
        self.set_blocks_alert(slot, is_waiting);

        if is_hold_needless(&hold, runs, newest_status) {
            self.end_hold(slot);
        } else if is_waiting && cx.owns(slot) {
            // Tell the other nodes, so that they hold the alert too.
            self.announce_wait(slot, hold, newest_status);
        }
    }

    /// Winds up the hold of a job that has succeeded and is up. The hold must stay until the owner
    /// has cleared `resumed`, or this node would take that for a new wait.
    fn finish_wait(&mut self, cx: &Context<'_>, slot: Slot, status: &Status) {
        match status.resumed.job_waits_since() {
            Some(_) if cx.owns(slot) => self
                .effects
                .push_back(Effect::SetResumed(slot, Resumed::NONE)),
            Some(_) => self.release(slot),
            None => self.end_hold(slot),
        }
    }

    /// Tells the other nodes that the alert waits for the job's next run. Only the owner may call
    /// this.
    fn announce_wait(&mut self, slot: Slot, hold: Hold, status: &Status) {
        let is_announced = hold.is_announced_in(status);
        let follows_maintenance = hold.is_excluded_from_downtime;

        if follows_maintenance {
            // A run that was missed during maintenance is no outage, so the status must also show
            // the job as `unknown` instead of down.
            let is_unknown_without_outage = status.state == State::Unknown && !status.is_outage();
            let is_up_to_date = is_announced && is_unknown_without_outage;
            if !is_up_to_date {
                self.effects
                    .push_back(Effect::DiscountJobFailure(slot, hold.cause_ended));
            }
        } else if !is_announced {
            let resumed = Resumed::job_wait(hold.cause_ended);
            self.effects.push_back(Effect::SetResumed(slot, resumed));
        }
    }
}
