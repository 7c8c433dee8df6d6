//! Works out how long an outage is shown, when it may have begun, and which targets may fail for one cause.

use std::collections::BTreeMap;
use std::net::IpAddr;

use base::{Duration, Time};

use super::{SECOND, Truth};
use crate::environment::Path;
use crate::record::{Probe, Response, State, Status, Write};
use crate::scenario::Action;
use crate::spans::{NEVER, Spans};

/// The period in which an outage or a gap began, as far as the checks can tell.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Onset {
    /// The start of the last check that passed.
    pub(crate) passed: Time,
    /// The end of the first check that failed, or the start of the gap.
    pub(crate) failed: Time,
}

impl Truth<'_> {
    /// Returns the times when some running node shows a status of the target that satisfies `holds`.
    fn running_shows(&self, target: usize, holds: impl Fn(&Status) -> bool) -> Spans {
        let nodes = self.nodes();
        let shown = nodes.map(|(node, record)| record.shows(target, &holds) & &self.runs[node]);

        shown.collect()
    }

    /// Returns the times when the running nodes agree that the target is up.
    fn shown_up(&self, target: usize) -> Spans {
        let up = self.running_shows(target, |status| status.state == State::Up);

        up - &self.running_shows(target, is_problem)
    }

    /// Returns the first time from `at` on when the target's recovery is shown.
    pub(crate) fn next_recovery(&self, target: usize, at: Time) -> Time {
        let later = self.shown_up(target) & &Spans::since(at);

        later.first().unwrap_or(NEVER)
    }

    /// Returns when the outage that is shown at `at` ends. A node that is cut off shows the target as up
    /// throughout, so the state is no recovery before a check has passed. A job has no checks.
    pub(crate) fn end_of_outage(&self, target: usize, at: Time) -> Time {
        if self.record.probes[target].is_empty() {
            return self.next_recovery(target, at);
        }

        let began = self.first_shown(target, at);
        let mut later = self.own_checks(target).filter(|probe| probe.end() >= began);
        let pass = later.find(|probe| probe.response == Response::Good);

        let Some(pass) = pass else {
            return NEVER;
        };
        let up = self.shown_up(target) - &self.restarts_in_outage(target);

        let later = up & &Spans::since(at.max(pass.end()));
        later.first().unwrap_or(NEVER)
    }

    /// Returns the times when a node is stopped, and shows an outage both before and after. That outage does
    /// not end merely because only the nodes that are cut off from it are running.
    fn restarts_in_outage(&self, target: usize) -> Spans {
        let mut restarts = Vec::new();
        for (node, record) in self.nodes() {
            let shows = |is_outage| {
                record.shows(target, |status| status.state.is_outage() == is_outage)
                    & &self.runs[node]
            };
            let outages = Vec::from_iter(shows(true).iter());
            let between = outages.windows(2).map(|pair| (pair[0].1, pair[1].0));
            restarts.extend(between.filter(|&(from, to)| {
                (shows(false) & &Spans::from_iter([(from, to)]))
                    .first()
                    .is_none()
            }));
        }
        Spans::from_iter(restarts)
    }

    /// Returns when a gap that `node` has at `at` ends with a passed check. The API may show the target as up
    /// throughout a gap, so its state alone does not tell.
    pub(crate) fn end_of_gap(&self, target: usize, node: usize, at: Time) -> Time {
        let mut passes = self.passes_for(target, node);
        let next = passes.find(|pass| pass.at >= at);

        next.map_or(NEVER, |pass| self.next_recovery(target, pass.end()))
    }

    /// A target's checks. Votes, and probes with which a node only tests its path, are none.
    fn own_checks(&self, target: usize) -> impl Iterator<Item = &Probe> {
        let probes = self.record.probes[target].iter();

        probes.filter(|probe| !probe.is_vote)
    }

    /// The passed checks of a target, apart from those that a partition hides from `node`.
    fn passes_for(&self, target: usize, node: usize) -> impl Iterator<Item = &Probe> {
        self.own_checks(target).filter(move |probe| {
            let is_known = self.united.contains(probe.at)
                || self.moment(probe.at).connects(node, probe.node.into());
            probe.response == Response::Good && is_known
        })
    }

    /// Returns when the target's latest outage up to `at` was first shown.
    pub(crate) fn first_shown(&self, target: usize, at: Time) -> Time {
        let down = self.running_shows(target, |status| status.state.is_outage());
        let outages = down.extended_by(&self.shown_up(target).complement());
        let starts = outages.iter().map(|(from, _)| from);

        starts.take_while(|from| *from <= at).last().unwrap_or(at)
    }

    pub(crate) fn onset_of_gap(&self, target: usize, node: usize, began: Time) -> Onset {
        let passes = self.passes_for(target, node);
        let last_pass = passes.take_while(|pass| pass.at <= began).last();

        Onset {
            passed: last_pass.map_or(Time::ZERO, |pass| pass.at),
            failed: began,
        }
    }

    /// `shown` is when the outage was first shown.
    pub(crate) fn onset_of_outage(&self, target: usize, shown: Time) -> Onset {
        let probes = self.own_checks(target);
        let probes = Vec::from_iter(probes.take_while(|probe| probe.end() <= shown));

        // A target that is down may still pass in another zone, or for an outvoted node.
        let latest = BTreeMap::from_iter(probes.iter().map(|probe| (probe.node, probe)));
        let is_dissent = |probe: &Probe| {
            let node = usize::from(probe.node);
            latest[&probe.node].response == Response::Good
                && self.sight(target, node, shown).can_pass
                && self.failing(target).contains(probe.at)
        };

        let is_pass = |probe: &&&Probe| probe.response == Response::Good && !is_dissent(probe);
        let last_pass = probes.iter().rfind(is_pass);
        let passed = last_pass.map_or(Time::ZERO, |probe| probe.at);

        let is_failure = |probe: &&&Probe| {
            probe.response != Response::Good
                && probe.at >= passed
                && !self.is_inconclusive(target, probe)
        };
        let first_failure = probes.iter().find(is_failure);
        let failed = first_failure.map_or(shown, |probe| probe.end());

        Onset { passed, failed }
    }

    /// Whether a check failed because its node was offline while another could check. That is neither a failure
    /// of the target nor a gap.
    fn is_inconclusive(&self, target: usize, probe: &Probe) -> bool {
        let path = |node| self.env.path_to_target(node, target, probe.at);
        let can_check = |node| self.may_check(target, node) && matches!(path(node), Path::Open(..));

        path(probe.node.into()) == Path::SourceOffline
            && self.moment(probe.at).running().any(can_check)
    }

    /// Whether neither target passed a check after the other's first failed check.
    pub(crate) fn may_coincide(&self, one: Onset, other: Onset) -> bool {
        // Nodes compare the times of checks by their wall clocks.
        let wrong_clocks = self.env.effects_of(&[Action::Ahead, Action::Behind]);
        let latest = one.failed.max(other.failed);
        let earlier = wrong_clocks.filter(|effect| effect.from <= latest);
        let error = SECOND + earlier.map(|effect| effect.step.delay).sum::<Duration>();

        one.passed <= other.failed + error && other.passed <= one.failed + error
    }

    /// The targets on which a target depends, directly or not, apart from itself.
    pub(crate) fn dependencies(&self, target: usize) -> Vec<usize> {
        let mut found = vec![target];
        let mut next = 0;

        while let Some(&dependent) = found.get(next) {
            let editions = self.env.editions(dependent);
            for cause in editions.flat_map(|edition| self.env.targets_named(&edition.depends_on)) {
                if !found.contains(&cause) {
                    found.push(cause);
                }
            }
            next += 1;
        }

        found.split_off(1)
    }

    /// Whether two targets have a dependency in common that is down at some time of `period`. That may be one
    /// of the two.
    pub(crate) fn share_failed_dependency(
        &self,
        targets: [usize; 2],
        period: (Time, Time),
    ) -> bool {
        let [mut one, mut other] = targets.map(|target| self.dependencies(target));
        one.push(targets[0]);
        other.push(targets[1]);

        let is_down = |cause: usize| {
            let down = self.any_shows(cause, |status| status.state.is_outage());
            down.meets(period.0, period.1)
        };
        let mut shared = one.into_iter().filter(|cause| other.contains(cause));

        shared.any(is_down)
    }

    /// Whether two targets are in one /24 or /64 for nodes that may check them at `at`.
    pub(crate) fn share_subnet(&self, targets: [usize; 2]) -> bool {
        let env = self.env;
        let [one, other] = targets.map(|target| {
            let nodes = (0..env.nodes.len()).filter(|&node| self.may_check(target, node));
            let seen_from = |node: usize| {
                let address = env.address_of_target(node, target)?;
                Some((address, env.nodes[node].1))
            };
            Vec::from_iter(nodes.filter_map(seen_from))
        });

        // Two sites may use the same private addresses for different hosts.
        let is_one_site = env.targets[targets[0]].site == env.targets[targets[1]].site;
        let is_shared = |&(a, from_a): &(IpAddr, usize), &(b, from_b): &(IpAddr, usize)| {
            let is_private = matches!(a, IpAddr::V4(address) if address.is_private());
            subnet(a) == subnet(b) && (!is_private || is_one_site || from_a == from_b)
        };

        one.iter().any(|a| other.iter().any(|b| is_shared(a, b)))
    }

    /// Returns the times when an acknowledgement suppresses the target's outage or gap.
    pub(crate) fn acknowledged(&self, target: usize) -> Spans {
        let is_acknowledgement = |write: &&Write| {
            let action = self.env.effects[write.effect].step.action;
            action == Action::Acknowledge && write.target == target
        };
        let suppressed = |write: &Write| {
            let since_write = |until| Spans::from_iter([(write.at, until)]);
            let down = self.any_shows(target, |status| status.state.is_outage());

            // An outage that follows a gap is a new problem.
            if down.contains(write.at) {
                since_write(self.next_recovery(target, write.at))
            } else {
                since_write(self.end_of_gap(target, write.node, write.at)) - &down
            }
        };

        let writes = self.record.writes.iter();
        writes.filter(is_acknowledgement).map(suppressed).collect()
    }
}

fn is_problem(status: &Status) -> bool {
    status.state.is_outage() || status.state == State::Unchecked
}

fn subnet(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets()[..3].to_vec(),
        IpAddr::V6(address) => address.octets()[..8].to_vec(),
    }
}
