//! The situations in which no observer could know a target's state. The manual lists them.

use std::collections::BTreeSet;

use base::{Duration, Time};

use super::truth::{SECOND, Truth, verdict_time};
use crate::record::{Probe, Response};
use crate::scenario::{Action, Subject};
use crate::spans::{NEVER, Spans};

/// The longest time that a restart may take. If the nodes that saw an outage are absent, the other nodes keep
/// the outage open for this long.
pub(super) const RESTART_MAX: Duration = Duration::from_mins(2);

impl Truth<'_> {
    /// Returns the times when a sink and a target both refuse connections. To a node, this looks as if its
    /// own router had lost the uplink and were resetting all connections.
    pub(super) fn looks_reset(&self) -> Spans {
        let refusals = self.during(|it| it == Action::Refuse).recently(SECOND * 6);
        (self.during(|it| it == Action::SinkDown) & &refusals).recently(SECOND * 8)
    }

    /// Returns the times when a standalone node cannot tell an outage from a lost uplink. That happens if the
    /// node has no remote sink and at least two remote targets, and none of those targets responds.
    pub(super) fn looks_offline(&self) -> Spans {
        let env = self.env;
        let [(_, home)] = env.nodes[..] else {
            return Spans::default();
        };
        let is_remote = |it: &usize| env.targets[*it].site != home && !env.original(*it).is_job();
        let remote = Vec::from_iter((0..env.targets.len()).filter(is_remote));
        let mut sinks = env.scenario.sinks.iter().zip(&env.sink_sites);
        if remote.len() < 2 || sinks.any(|(sink, site)| !sink.api && *site != home) {
            return Spans::default();
        }
        let responds = |target| {
            self.when(Some((Subject::Target, target)), |_, at| {
                env.meets(&[Action::Drop], target, 0, at).is_none()
            })
        };
        Spans::from_iter(remote.into_iter().map(responds)).complement()
    }

    /// Returns the times when every target is silent for `node` because of its own routes, while some respond
    /// to another node. The node then suspects its uplink, and rightly shows no outage.
    pub(super) fn looks_isolated(&self, node: usize) -> Spans {
        let env = self.env;
        let probed = || (0..env.targets.len()).filter(|it| !env.original(*it).is_job());
        let responds = |node: usize| -> Spans {
            let each = probed().map(|target| {
                self.when(Some((Subject::Target, target)), |_, at| {
                    env.meets(&[Action::Drop], target, node, at).is_none()
                })
            });
            each.collect()
        };
        let silent = responds(node).complement();
        if silent.first().is_none() {
            return silent;
        }
        silent & &(0..env.nodes.len()).map(responds).collect()
    }

    /// The nodes that started a check of the target within `period` and saw it fail.
    pub(super) fn saw_failure(&self, target: usize, period: (Time, Time)) -> BTreeSet<usize> {
        let failed = self.probes_in(target, period);
        let failed = failed.filter(|it| it.response != Response::Good);
        failed.map(|it| usize::from(it.node)).collect()
    }

    fn probes_in(&self, target: usize, period: (Time, Time)) -> impl Iterator<Item = &Probe> {
        let probes = self.record.probes[target].iter();
        probes.filter(move |it| (period.0..period.1).contains(&it.at))
    }

    /// Returns the times when `node` shows an outage, but is connected with no observer (a node that saw the
    /// target fail). Only a passed check on an observer ends the outage, so `node` must wait for one. The wait
    /// is at most [`RESTART_MAX`], or unlimited if other nodes saw the target pass during the outage.
    pub(super) fn lacks_observer(&self, node: usize, target: usize) -> Spans {
        let shown = self.record.nodes[node].shows(target, |it| it.state.is_outage());
        if self.runs.len() == 1 || shown.first().is_none() || self.env.original(target).is_job() {
            return Spans::default();
        }
        let original = self.env.original(target);
        let anywhere = self.any_shows(target, |it| it.state.is_outage());
        let mut periods = Vec::from_iter(self.failing(target).iter());
        // A fault that no node saw does not replace the observers of an earlier one.
        periods.retain(|it| {
            !self
                .saw_failure(target, (it.0 - original.timeout, it.1))
                .is_empty()
        });
        let ends = periods.iter().skip(1).map(|it| it.0).chain([NEVER]);
        let of = |(&(from, until), next): (&(Time, Time), Time)| {
            // A failure from long before the outage was declared had no part in it.
            let declared = (anywhere.clone() & &Spans::from_iter([(from, until)])).first();
            let recent = declared.map_or(Time::ZERO, |at| at - self.longest(target, verdict_time));
            let mut observers =
                self.saw_failure(target, (recent.max(from - original.timeout), until));
            let failures = self.probes_in(target, (from - original.timeout, until));
            let last = failures.filter(|it| it.response != Response::Good).last();
            let has_votes = original.confirm > 0;
            if let Some(last) = last.filter(|_| !has_votes) {
                // With `confirm: 0`, no other node votes. The stored status then names only the target's last
                // owner as having seen the failure. During a handover, that may be either of two nodes.
                let owners = self.saw_failure(target, (last.at - original.interval / 2, until));
                observers.retain(|node| owners.contains(node));
            }
            let is_alone = self.when(None, |moment, _| {
                let present = moment.side(node).filter(|it| observers.contains(it));
                let needed = if has_votes { 1 } else { observers.len() };
                !observers.is_empty() && present.count() < needed
            });
            let waits = is_alone & &Spans::from_iter([(from, next)]) & &self.runs[node];
            let mut probes = self.probes_in(target, (from, until));
            match probes.any(|it| it.response == Response::Good) {
                true => waits,
                false => waits.clone() - &waits.held(RESTART_MAX),
            }
        };
        periods.iter().zip(ends).map(of).collect::<Spans>() & &shown
    }
}
