//! Finds the dependencies of a target that may be about to go down.
//!
//! A target lists its *dependencies* in `depends_on`, and is their *dependent*. The outage of a dependency
//! suppresses the alerts of its dependents.

use base::Slot;
use model::alerting::after;
use model::{Onset, ProbeSpec, Push, split_zone};

use super::{Cause, Verdicts};
use crate::context::Context;
use crate::targets::{OpenRow, Row};
use crate::timing::{CLOCK_TOLERANCE, DEPENDENCY_WAIT, RECHECK, REPORT_TAKES};

impl Verdicts {
    /// The probes that decide the dependencies of a target.
    pub(crate) fn dependency_checks(&self, cx: &Context<'_>, slot: Slot) -> Vec<Slot> {
        self.checks_of(&dependencies(cx, slot))
    }

    /// Why this node cannot check the container that a target of this node depends on. A daemon that stops
    /// takes its containers with it, so the failures of their ports belong to the alert about the daemon.
    pub(super) fn gap_of_container(&self, cx: &Context<'_>, slot: Slot) -> Option<Cause> {
        // Only a target that is restricted to one node qualifies.
        cx.row(slot).locations()?.node()?;

        let mut containers = dependencies(cx, slot);
        containers.retain(|row| row.probe_tag() == ProbeSpec::DOCKER_TAG);
        let mut causes = containers
            .iter()
            .filter_map(|row| self.yields.cause(row.slot));
        causes.next().cloned()
    }

    /// The slots of the probes behind `targets`: each target's own, or those of its per-zone checks.
    fn checks_of(&self, targets: &[&Row]) -> Vec<Slot> {
        let mut checks = Vec::new();
        for row in targets {
            match self.overalls.zone_checks(row.slot) {
                [] => checks.push(row.slot),
                in_zones => checks.extend(in_zones),
            }
        }
        checks
    }

    /// Whether the alert of a target that has just gone down must wait, because one of its dependencies may
    /// be about to go down too and would then suppress the alert.
    pub(crate) fn awaits_dependency(&self, cx: &Context<'_>, row: &OpenRow) -> bool {
        // The alert waits for `DEPENDENCY_WAIT` at most. A start in the future would prolong that.
        let wall = cx.wall();
        let down_since = row.status.since;
        let has_begun = down_since <= after(wall, CLOCK_TOLERANCE);
        let may_still_wait = has_begun && wall < after(down_since, DEPENDENCY_WAIT);
        if !may_still_wait {
            return false;
        }

        // The onset says when the target began to fail. Without it, no dependency's check can be compared.
        let Some(onset) = row.status.onset else {
            return false;
        };

        let mut undecided = dependencies(cx, row.slot);
        undecided.retain(|dependency| !dependency.is_outage());
        self.checks_of(&undecided)
            .into_iter()
            .any(|check| self.may_go_down(cx, check, row, onset))
    }

    /// Whether the dependency that is checked in `slot` may yet go down and explain the outage of
    /// `dependent`. `onset` says when the dependent last passed and first failed.
    fn may_go_down(&self, cx: &Context<'_>, slot: Slot, dependent: &OpenRow, onset: Onset) -> bool {
        // The dependency as a whole has no outage, so this is the check of one of its zones. A new outage
        // there may still bring the whole dependency down, whereas an old one has not done so.
        let check = cx.row(slot);
        if check.is_outage() {
            return check.since() >= onset.passed_at;
        }

        // The dependency is already failing, here or on the peer that owns it.
        let active = &cx.active[slot.index()];
        let is_failing_here = active.has_failures() || active.counters.state == model::State::Down;
        if is_failing_here || self.reported_failure(cx, slot).is_some() {
            return true;
        }

        // The dependency has passed since the dependent's first failure, so it is not the cause.
        let last_pass = active.last_passed().map(|at| cx.clock.wall(at));
        if last_pass.is_some_and(|at| at >= onset.failed_at) {
            return false;
        }

        // Nothing is known yet. Do not wait for a flapping dependent, whose outage could be over by then.
        if dependent.status.flapping.is_some() {
            return false;
        }

        // An owner reports only failures. Wait until it has had the time to learn of the dependent's failure,
        // to check the dependency and to report the result.
        let time_to_learn =
            dependent.definition.timeout + dependent.definition.interval.min(RECHECK);
        let (_interval, time_to_check) = check.pace();
        cx.wall()
            < after(
                onset.failed_at,
                time_to_learn + time_to_check + REPORT_TAKES,
            )
    }
}

/// The rows of the targets that a target depends on, except those that run no probe: paused ones and jobs.
fn dependencies<'a>(cx: &Context<'a>, slot: Slot) -> Vec<&'a Row> {
    // A per-zone check has the dependencies of the target that it belongs to.
    let target = match split_zone(cx.row(slot).name()) {
        (target_name, Some(_zone)) => cx.slot_of(target_name).unwrap_or(slot),
        (_, None) => slot,
    };

    let definition = cx.row(target).definition();
    let Some(alerting) = &definition.alerting else {
        return Vec::new();
    };
    alerting
        .depends_on
        .iter()
        .filter_map(|name| cx.targets.rows().get(cx.slot_of(name)?))
        .filter(|row| !row.is_paused() && row.probe_tag() != Push::TAG)
        .collect()
}
