//! Finds the dependencies of a target that may be about to go down.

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

    /// Whether the alert of a target that has just gone down waits for the verdict on a dependency.
    pub(crate) fn awaits_dependency(&self, cx: &Context<'_>, row: &OpenRow) -> bool {
        let wall = cx.wall();
        let since = row.status.since;
        let is_new = since <= after(wall, CLOCK_TOLERANCE) && wall < after(since, DEPENDENCY_WAIT);
        let Some(onset) = row.status.onset.filter(|_| is_new) else {
            return false;
        };

        let mut undecided = dependencies(cx, row.slot);
        undecided.retain(|dependency| !dependency.is_outage());
        self.checks_of(&undecided)
            .into_iter()
            .any(|check| self.may_go_down(cx, check, row, onset))
    }

    /// Whether the dependency's check in `slot` may yet explain the outage of `dependent`, which has this onset.
    fn may_go_down(&self, cx: &Context<'_>, slot: Slot, dependent: &OpenRow, onset: Onset) -> bool {
        // A zone's new outage may still change the overall state, but an old one has not.
        if cx.row(slot).is_outage() {
            return cx.row(slot).since() >= onset.passed_at;
        }

        let active = &cx.active[slot.index()];
        let is_failing = active.counters.failures > 0
            || active.counters.state == model::State::Down
            || self.reported_failure(cx, slot).is_some();
        if is_failing {
            return true;
        }

        // A pass since the dependent's first failure clears the dependency.
        let passed_here = active.passed.get().and_then(|passed| passed.time());
        if passed_here.is_some_and(|at| cx.clock.wall(at) >= onset.failed_at) {
            return false;
        }

        // Another owner reports only failures, so its silence counts once it has had time to check.
        // Every outage of a flapping target could be over by then.
        let asked_within =
            dependent.definition.timeout + dependent.definition.interval.min(RECHECK);
        let (_, timeout) = cx.row(slot).pace();
        dependent.status.flapping.is_none()
            && cx.wall() < after(onset.failed_at, asked_within + timeout + REPORT_TAKES)
    }
}

/// The dependencies of a target that can be probed.
fn dependencies<'a>(cx: &Context<'a>, slot: Slot) -> Vec<&'a Row> {
    // A per-zone check has the dependencies of its target.
    let (name, zone) = split_zone(cx.row(slot).name());
    let target = zone
        .and_then(|_| cx.known(name))
        .map_or(slot, |entry| entry.slot);

    let definition = cx.row(target).definition();
    let names = definition
        .alerting
        .iter()
        .flat_map(|alerting| &alerting.depends_on);
    let rows = names.filter_map(|name| cx.targets.rows().get(cx.known(name)?.slot));
    rows.filter(|row| !row.is_paused() && row.probe_tag() != Push::TAG)
        .collect()
}
