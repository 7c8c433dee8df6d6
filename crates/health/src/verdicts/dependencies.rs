//! Finds the dependencies of a target that may be about to go down.
//!
//! A target lists its *dependencies* in `depends_on`, and is their *dependent*. The outage of a
//! dependency suppresses the alerts of its dependents. Suppose that a shop depends on a router, and
//! the router dies. The shop may be found down first. Its alert then waits briefly for the verdict
//! on the router, so that the user gets one alert about the cause instead of two.
//!
//! - An *outage* is the state `down`, or a failure that too few nodes could confirm. Its [`Onset`]
//!   has the times of the target's last pass and first failure.
//! - A target's *owner* is the node that checks it. The shop and the router may have different
//!   owners.
//! - A target that is checked from each zone has no probe of its own. It has one *per-zone check*
//!   for each zone, each with its own *slot* (index) and status.
//! - A *gap* is a time in which a target cannot be checked. A *job* is a target that sends
//!   heartbeats instead of being probed.

use base::Slot;
use model::alerting::after;
use model::{Onset, ProbeSpec, Push, split_zone};

use super::{Cause, Verdicts};
use crate::context::Context;
use crate::targets::{OpenRow, Row};
use crate::timing::{CLOCK_TOLERANCE, DEPENDENCY_WAIT, RECHECK, REPORT_TAKES};

impl Verdicts {
    /// The slots of the checks that decide whether the dependencies of a target are down.
    pub(crate) fn dependency_checks(&self, cx: &Context<'_>, slot: Slot) -> Vec<Slot> {
        self.checks_of(&dependencies(cx, slot))
    }

    /// If a target depends on a container that this node cannot check, returns the cause of that
    /// gap. A Docker daemon that stops takes its containers with it, so the failures of their ports
    /// belong to the alert about the daemon.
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
        // The alert waits for `DEPENDENCY_WAIT` at most, counted from the start of the outage. A
        // node with a wrong clock may have dated that start in the future. The alert then does not
        // wait at all, because it would wait too long.
        let wall = cx.wall();
        let down_since = row.status.since;
        let has_begun = down_since <= after(wall, CLOCK_TOLERANCE);
        let may_still_wait = has_begun && wall < after(down_since, DEPENDENCY_WAIT);
        if !may_still_wait {
            return false;
        }

        // Without an onset, there is no telling whether a dependency has passed since the target
        // began to fail.
        let Some(onset) = row.status.onset else {
            return false;
        };

        // A dependency that already has an outage has its verdict, so there is nothing to wait for.
        let mut undecided = dependencies(cx, row.slot);
        undecided.retain(|dependency| !dependency.is_outage());
        self.checks_of(&undecided)
            .into_iter()
            .any(|check| self.may_go_down(cx, check, row, onset))
    }

    /// Whether a dependency may yet go down and explain the outage of `dependent`. `onset` says
    /// when the dependent last passed and first failed.
    ///
    /// `slot` is the dependency's own check, or one of its per-zone checks. The dependency as a
    /// whole has no outage so far, but a per-zone check may have one.
    fn may_go_down(&self, cx: &Context<'_>, slot: Slot, dependent: &OpenRow, onset: Onset) -> bool {
        // If one zone's outage began after the dependent's last pass, the other zones may be about
        // to follow. An older outage has not brought the whole dependency down, and does not
        // explain why the dependent fails now.
        let check = cx.row(slot);
        if check.is_outage() {
            return check.since() >= onset.passed_at;
        }

        // The dependency is already failing, here or on the peer that owns it.
        let active = &cx.active[slot.index()];
        let is_failing_here = active.has_failures() || active.counters.state == model::State::Down;
        if is_failing_here || self.failing_for_according_to_owner(cx, slot).is_some() {
            return true;
        }

        // The dependency has passed since the dependent's first failure, so it is not the cause.
        let last_pass = active.last_passed().map(|at| cx.clock.wall(at));
        if last_pass.is_some_and(|at| at >= onset.failed_at) {
            return false;
        }

        // Nothing is known about the dependency yet. That is too little to delay the alert of a
        // dependent that keeps going up and down (flapping), whose outage could be over before the
        // wait ends.
        if dependent.status.flapping.is_some() {
            return false;
        }

        // The dependency's owner reports only failures, so its silence is the only sign of a pass.
        // That silence means something once there has been time for four steps:
        //
        // 1. The dependent's first failing check ends.
        // 2. The owner starts an extra check of the dependency. It spaces such checks by the
        //    dependent's interval, but by `RECHECK` at most.
        // 3. That check ends.
        // 4. The owner's report arrives.
        let dependent_timeout = dependent.definition.timeout;
        let wait_for_extra_check = dependent.definition.interval.min(RECHECK);
        let (_interval, check_timeout) = check.interval_and_timeout();
        let report_due = after(
            onset.failed_at,
            dependent_timeout + wait_for_extra_check + check_timeout + REPORT_TAKES,
        );
        cx.wall() < report_due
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
