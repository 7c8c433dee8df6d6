//! Obtains the result that a hold waits for, and decides when the hold is over.
//!
//! An owner on an older release neither checks early nor sets `resumed`. Its watermark then ends the hold, or
//! else the time by which it would have marked the target as up.

use base::{Duration, Slot, Time, Wall};
use model::State;

use super::covers::End;
use super::{Effect, Holds, Sources};
use crate::alerts::after;
use crate::context::Context;
use crate::targets::{OpenRow, Role};
use crate::timing::{RECHECK, RESTART, RETRY_AFTER};

/// How much earlier than this node the owner may have learned that a cover was deleted, in milliseconds.
const OWNER_AHEAD: i64 = 60_000;

/// The reason why a target's alert is held.
#[derive(Clone, Copy, Debug)]
pub(super) struct Hold {
    pub(super) end: Wall,
    /// When this node learned of the end.
    since: Time,
    wait: Wait,
    /// False once the alert is released. The hold is then kept to obtain, write or compare `resumed`.
    pub(super) is_active: bool,
    /// This node has confirmed the outage, so it writes `resumed` if it is the owner.
    is_confirmed: bool,
    /// The cover was a maintenance window.
    pub(super) is_excused: bool,
    /// This wait for a run replaces an earlier one, whose end the status may still have.
    pub(super) is_renewal: bool,
}

#[derive(Clone, Copy, Debug)]
enum Wait {
    /// For a failed check, at most `until`. A `resumed` of at least `accepted` reports one on another node.
    Check { until: Time, accepted: Wall },
    /// For a job's next run, which must be reported by this time.
    Run(Wall),
}

/// The time after which an owner has marked a working target as up, even without early checks.
fn rise_time(row: &OpenRow) -> Duration {
    let definition = &row.definition;
    definition.interval * u32::from(definition.rule.rise) + definition.timeout + RESTART
}

impl Hold {
    pub(super) fn for_check(cx: &Context<'_>, row: &OpenRow, end: &End, is_excused: bool) -> Self {
        let accepted = match end.is_shared || cx.owns(row.slot) {
            true => end.at,
            false => Wall(end.at.0.saturating_sub(OWNER_AHEAD)).max(end.from),
        };
        let until = cx.now + rise_time(row);
        Self {
            end: end.at,
            since: cx.now,
            wait: Wait::Check { until, accepted },
            is_active: true,
            is_confirmed: false,
            is_excused,
            is_renewal: false,
        }
    }

    pub(super) const fn for_run(
        cx: &Context<'_>,
        end: Wall,
        deadline: Wall,
        is_excused: bool,
    ) -> Self {
        Self {
            end,
            since: cx.now,
            wait: Wait::Run(deadline),
            is_active: true,
            is_confirmed: false,
            is_excused,
            is_renewal: false,
        }
    }

    /// Whether the awaited run was due during the outage of a dependency that has now recovered.
    pub(super) fn was_spoiled_by(&self, end: &End, grace: Duration) -> bool {
        let during = end.from..=after(end.at, grace);
        end.is_recovery && matches!(self.wait, Wait::Run(deadline) if during.contains(&deadline))
    }

    pub(super) const fn is_for_run(&self) -> bool {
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
        (self.all.get(&slot)).is_some_and(|it| !it.is_for_run() && started >= it.since)
    }

    fn confirm(&mut self, cx: &Context<'_>, slot: Slot) {
        self.set_active(slot, false);
        if let Some(hold) = self.all.get_mut(&slot) {
            hold.is_confirmed = true;
            if cx.owns(slot) {
                self.effects.push_back(Effect::Resume(slot, Some(hold.end)));
            }
        }
    }

    fn set_active(&mut self, slot: Slot, is_active: bool) {
        if let Some(hold) = self.all.get_mut(&slot)
            && std::mem::replace(&mut hold.is_active, is_active) != is_active
        {
            self.effects.push_back(Effect::Changed(slot));
        }
    }

    /// Applies what the owner has written to the target's status.
    pub(super) fn read_status(&mut self, cx: &Context<'_>, sources: &Sources<'_>, row: &OpenRow) {
        let slot = row.slot;
        let status = &row.status;
        let hold = self.all.get(&slot).copied();
        if let Some(hold) = hold
            && let Wait::Check { accepted, .. } = hold.wait
        {
            let is_confirmed = status.resumed >= Some(accepted) || status.since >= hold.end;
            let is_over = !row.is_outage() && !self.gaps.contains_key(&slot);
            if is_over || row.is_outage() && is_confirmed {
                self.end_hold(slot);
            }
        } else if let Some(end) = status
            .resumed
            .filter(|at| hold.is_none_or(|it| it.end < *at || it.end > *at && !it.is_renewal))
            && let Some(deadline) = sources.jobs.deadline_after(cx, slot, end)
        {
            let is_excused = status.state == State::Unknown && !row.is_outage();
            self.begin_hold(slot, Hold::for_run(cx, end, deadline, is_excused));
        }
    }

    pub(super) fn step(&mut self, cx: &Context<'_>, sources: &Sources<'_>, slot: Slot) {
        let Some(hold) = self.all.get(&slot).copied() else {
            return;
        };
        match hold.wait {
            Wait::Check { until, .. } if until <= cx.now => self.end_hold(slot),
            Wait::Check { .. } if hold.is_confirmed => self.confirm(cx, slot),
            Wait::Check { .. } => self.await_check(cx, sources, slot, hold.since),
            Wait::Run(deadline) => self.await_run(cx, sources, slot, hold, deadline),
        }
    }

    fn await_check(&mut self, cx: &Context<'_>, sources: &Sources<'_>, slot: Slot, since: Time) {
        let verdicts = sources.verdicts;
        let active = &cx.active[slot.index()];
        if cx.now.since(since) >= RETRY_AFTER + cx.row(slot).pace().1 {
            if !cx.row(slot).is_outage() {
                return self.end_hold(slot);
            }
            if verdicts.gap_cause(cx, slot).is_some() {
                // Other nodes may see no gap and keep waiting, so a later failure must still be reported.
                return self.set_active(slot, false);
            }
        }
        let zones = verdicts.overalls().zone_checks(slot);
        if !zones.is_empty() {
            // The overall state is current once each failing zone has a new result, or has had a gap.
            let is_settled = !self.is_busy() && !verdicts.overalls().is_due();
            if cx.owns(slot)
                && is_settled
                && !verdicts.is_writing(slot)
                && !zones
                    .iter()
                    .any(|it| self.is_held(*it) || verdicts.is_writing(*it))
                && zones.iter().any(|it| cx.row(*it).is_outage())
            {
                self.confirm(cx, slot);
            }
            return;
        }
        if !cx.owns(slot) && cx.row(slot).is_outage() && verdicts.has_result(cx, slot, Some(since))
        {
            return self.end_hold(slot);
        }
        let is_rising = active.counters.successes > 0 && cx.now.since(active.last_start) >= RECHECK;
        if active.role != Role::None
            && active.interval > RECHECK
            && !active.in_flight
            && (active.last_start < since || is_rising)
        {
            self.effects.push_back(Effect::CheckSoon(slot));
        }
    }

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
        let wall = cx.wall();
        let status = sources.verdicts.newest_of(row, cx.cluster);
        if runs.last <= hold.end {
            let waits = crate::heartbeats::is_waiting(wall, hold.end, deadline);
            self.set_active(slot, waits);
            let is_shown = status.state == State::Unknown && !status.is_outage();
            if status.state == State::Up && runs.due > hold.end && status.resumed.is_none() {
                // The job had reported before the end, and its status has caught up.
                self.end_hold(slot);
            } else if waits
                && cx.owns(slot)
                && (status
                    .resumed
                    .is_none_or(|at| hold.is_renewal && at < hold.end)
                    || hold.is_excused && !is_shown)
            {
                let effect = match hold.is_excused {
                    true => Effect::Excuse(slot, hold.end),
                    false => Effect::Resume(slot, Some(hold.end)),
                };
                self.effects.push_back(effect);
            }
        } else if row.state() == State::Up && !runs.has_failed {
            match status.resumed {
                Some(_) if cx.owns(slot) => self.effects.push_back(Effect::Resume(slot, None)),
                Some(_) => self.set_active(slot, false),
                None => self.end_hold(slot),
            }
        } else {
            // After a successful run, the status lags behind until the owner's next checks.
            let is_rising = !runs.has_failed
                && row.since() < runs.last
                && wall < after(runs.last, rise_time(&row.open()));
            self.set_active(slot, is_rising);
        }
    }
}
