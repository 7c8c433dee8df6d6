//! Finds the dependencies (`depends_on`) of a target that may be about to go down.
//!
//! Suppose that a shop depends on a router, and the router dies. The shop may be found down first.
//! Its alert then waits briefly for the verdict on the router, which may have another owner, so
//! that the user gets one alert about the cause instead of two.

use base::{Slot, Wall};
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
        // A peer's wrong clock can date the outage in the future, which would make the wait too long.
        let down_since = row.status.since;
        let is_date_plausible = down_since <= after(cx.wall(), CLOCK_TOLERANCE);
        if !is_date_plausible || cx.wall() >= after(down_since, DEPENDENCY_WAIT) {
            return false;
        }

        // The dependencies can be judged only against the time when the target began to fail.
        let Some(onset) = row.status.onset else {
            return false;
        };

        // A dependency that already has an outage has its verdict, so there is nothing to wait for.
        let mut undecided = dependencies(cx, row.slot);
        undecided.retain(|dependency| !dependency.is_outage());
        self.checks_of(&undecided)
            .into_iter()
            .any(|dependency| self.may_go_down(cx, dependency, row, onset))
    }

    /// Whether `dependency`, which may be a check in one zone, may yet go down and explain the
    /// outage of `dependent`, which began at `onset`.
    fn may_go_down(
        &self,
        cx: &Context<'_>,
        dependency: Slot,
        dependent: &OpenRow,
        onset: Onset,
    ) -> bool {
        // The dependency has an outage in this zone. Other zones may follow, unless the outage is
        // older than the dependent's last pass.
        let dependency_row = cx.row(dependency);
        if dependency_row.is_outage() {
            return dependency_row.since() >= onset.passed_at;
        }

        let dependency_results = &cx.active[dependency.index()];
        let is_failing_here = dependency_results.has_failures()
            || dependency_results.counters.state == model::State::Down;
        if is_failing_here
            || self
                .coverage
                .failing_for_according_to_owner(cx, dependency)
                .is_some()
        {
            return true;
        }

        // The dependency has passed since the dependent's first failure, so it is not the cause.
        let last_pass = dependency_results.last_passed().map(|at| cx.clock.wall(at));
        if last_pass.is_some_and(|at| at >= onset.failed_at) {
            return false;
        }

        // Do not wait on a mere guess if the dependent keeps going up and down (flapping). Its
        // outage could be over before the wait ends.
        if dependent.status.flapping.is_some() {
            return false;
        }

        // Only failures are reported, so assume a pass once a report would have arrived.
        cx.wall() < failure_report_due(dependency_row, dependent, onset)
    }
}

/// Returns by when this node would have heard of a failure of `dependency`. The failure of
/// `dependent` prompts an extra check of the dependency, whose result must then reach this node.
fn failure_report_due(dependency: &Row, dependent: &OpenRow, onset: Onset) -> Wall {
    let dependent_timeout = dependent.definition.timeout;
    let wait_for_extra_check = dependent.definition.interval.min(RECHECK);
    let (_interval, extra_check_timeout) = dependency.interval_and_timeout();
    after(
        onset.failed_at,
        dependent_timeout + wait_for_extra_check + extra_check_timeout + REPORT_TAKES,
    )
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
