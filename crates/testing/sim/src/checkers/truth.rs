//! The ground truth of a run: which nodes ran and were connected, and which faults were in effect.
//!
//! The submodules derive further facts from this ground truth. Most methods return [`Spans`], the set of
//! times at which a fact holds.

mod deadlines;
mod disks;
mod edits;
mod items;
mod jobs;
mod links;
mod observations;
mod outages;

use std::collections::BTreeMap;

use base::{Duration, Time};

use crate::environment::{Effect, Environment};
use crate::record::{NodeRecord, Record, Status};
use crate::scenario::{Action, Subject, Target};
use crate::spans::{Series, Spans};
pub(super) use deadlines::{
    AMPLIFICATION, Bounds, stale_age, streak_step, streak_time, warning_wait,
};
pub(crate) use deadlines::{recovery_time, verdict_time};
pub(super) use observations::Verdict;
pub(super) use outages::Onset;

pub(super) const SECOND: Duration = Duration::from_secs(1);
/// Faults that only make some packets between nodes late or lost.
const LOSSY: [Action; 3] = [Action::Lose, Action::Delay, Action::Duplicate];
/// Severe faults. During these faults, the bound B applies, but the manual's shorter limits do not.
const ROUGH: [Action; 7] = [
    Action::Congest,
    Action::NoDns,
    Action::Starve,
    Action::SlowDisk,
    Action::NoDescriptors,
    Action::Overload,
    Action::Cut,
];

/// Which nodes run and are connected, during a period in which that does not change.
#[derive(Debug)]
pub(crate) struct Moment {
    from: Time,
    /// For each node, the side of a partition that it is on, or `None` if the node does not run. A side is
    /// identified by its lowest node index. Without a partition, all running nodes are on one side.
    pub(crate) sides: Vec<Option<usize>>,
}

impl Moment {
    pub(crate) fn running(&self) -> impl Iterator<Item = usize> + Clone {
        (0..self.sides.len()).filter(|&node| self.sides[node].is_some())
    }

    /// The nodes that `node` is connected with, including itself; none if it does not run.
    pub(super) fn side(&self, node: usize) -> impl Iterator<Item = usize> + Clone {
        self.running()
            .filter(move |&other| self.sides[other] == self.sides[node])
    }

    pub(super) fn connects(&self, a: usize, b: usize) -> bool {
        self.sides[a].is_some() && self.sides[a] == self.sides[b]
    }
}

/// What really happened in a run, derived from its scenario and its record.
#[derive(Debug)]
pub(crate) struct Truth<'a> {
    pub(crate) env: &'a Environment,
    pub(crate) record: &'a Record,
    moments: Vec<Moment>,
    /// For each node, when its process exists and is not suspended.
    pub(crate) runs: Vec<Spans>,
    /// The instants at which a process or an infrastructure fault began or ended.
    pub(crate) changes: Vec<Time>,
    /// The times when some infrastructure fault is in effect, or some member does not run.
    pub(crate) disturbed: Spans,
    /// The times when one of the [`LOSSY`] faults is in effect.
    pub(super) lossy: Spans,
    /// The times when one of the [`ROUGH`] faults is in effect.
    pub(super) rough: Spans,
    /// The times when all running nodes are connected.
    pub(crate) united: Spans,
    /// The times when all members run and are connected over good links.
    pub(super) whole: Spans,
    /// Maps each job to two sets of times: when it may be reported as down, and when it must be.
    late: BTreeMap<usize, [Spans; 2]>,
}

impl<'a> Truth<'a> {
    pub(crate) fn new(env: &'a Environment, record: &'a Record) -> Self {
        let runs =
            |(node, it): (usize, &NodeRecord)| it.uptimes() - &spans(env, Action::Stall, node);
        let is_change = |action: Action| {
            action.is_infrastructure_fault() || matches!(action, Action::Drain | Action::Forget)
        };
        let faults = env.effects.iter().filter(|it| is_change(it.step.action));
        let boots = record.nodes.iter().flat_map(|it| &it.boots);
        let changes = faults
            .map(|it| [it.from, it.until])
            .chain(boots.map(|it| [it.from, it.until]));
        let mut changes: Vec<Time> = changes.flatten().chain([Time::ZERO]).collect();
        changes.retain(|at| *at <= env.end());
        changes.sort_unstable();
        changes.dedup();

        let mut truth = Self {
            runs: record.nodes.iter().enumerate().map(runs).collect(),
            env,
            record,
            changes,
            moments: Vec::new(),
            disturbed: Spans::default(),
            lossy: Spans::default(),
            rough: Spans::default(),
            united: Spans::default(),
            whole: Spans::default(),
            late: BTreeMap::new(),
        };

        truth.moments = truth.changes.iter().map(|&at| truth.snapshot(at)).collect();
        truth.classify();
        let jobs = (0..env.targets.len()).filter(|&it| env.original(it).is_job());
        truth.late = jobs.map(|job| (job, truth.lateness(job))).collect();
        truth
    }

    fn classify(&mut self) {
        let is_absent = |moment: &Moment, at| self.members(at).any(|it| moment.sides[it].is_none());
        let absent = self.when(None, is_absent);
        let lasts = |it: Action| !matches!(it, Action::Ahead | Action::Behind | Action::Filter);
        let faults = self.during(|it| it.is_infrastructure_fault() && lasts(it));
        // Extend each severe fault by twice its delay, because a slow disk stays busy after the fault ends.
        let rough = self.env.effects_of(&ROUGH);
        let rough = rough
            .map(|it| (it.from, it.until + it.step.delay * 2))
            .collect();
        let united = self.when(None, |moment, _| {
            let first = moment.running().next();
            first.is_some_and(|first| moment.running().all(|it| moment.connects(first, it)))
        });
        (self.lossy, self.rough) = (self.during(|it| LOSSY.contains(&it)), rough);
        self.whole = united.clone() - &absent - &self.lossy - &self.rough;
        self.disturbed = faults | &absent | &self.rough;
        self.united = united;
    }

    /// Groups the running nodes into sides. The nodes of one side can exchange messages, directly or through
    /// other nodes.
    fn snapshot(&self, at: Time) -> Moment {
        let env = self.env;
        let nodes = 0..self.runs.len();
        let is_peer = |node: usize| {
            self.record.nodes[node]
                .boot(at)
                .is_some_and(|it| !it.is_standalone)
        };
        let talk = |a: usize, b: usize| {
            self.can_dial(a, b, at)
                && is_peer(a)
                && is_peer(b)
                && env.is_open(a, b, at)
                && env.is_open(b, a, at)
        };

        let mut sides = vec![None; nodes.len()];
        for first in nodes.clone() {
            let mut reached = vec![first];
            while let Some(node) = reached.pop() {
                if sides[node].is_none() && self.runs[node].contains(at) {
                    sides[node] = Some(first);
                    reached.extend(
                        nodes
                            .clone()
                            .filter(|&it| sides[it].is_none() && talk(node, it)),
                    );
                }
            }
        }
        Moment { from: at, sides }
    }

    pub(crate) fn moment(&self, at: Time) -> &Moment {
        &self.moments[self.moments.partition_point(|it| it.from <= at) - 1]
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = (usize, &'a NodeRecord)> + Clone + use<'a> {
        self.record.nodes.iter().enumerate()
    }

    /// The nodes that have started at least once by `at`.
    pub(super) fn members(&self, at: Time) -> impl Iterator<Item = usize> + Clone + use<'a> {
        let has_run = move |it: &NodeRecord| it.boots.first().is_some_and(|it| it.from <= at);
        self.nodes()
            .filter(move |(_, it)| has_run(it))
            .map(|(node, _)| node)
    }

    /// Every target's index with each of its editions (the versions of its definition).
    pub(super) fn editions(&self) -> impl Iterator<Item = (usize, &'a Target)> + use<'a> {
        let env = self.env;
        (0..env.targets.len()).flat_map(|target| env.editions(target).map(move |it| (target, it)))
    }

    pub(super) fn name(&self, target: usize) -> &'a str {
        &self.env.targets[target].name
    }

    pub(super) fn node_name(&self, node: usize) -> &'a str {
        &self.env.nodes[node].0.name
    }

    pub(super) fn sink_name(&self, sink: usize) -> &'a str {
        &self.env.scenario.sinks[sink].name
    }

    pub(super) fn zone(&self, node: usize) -> &'a str {
        &self.env.nodes[node].0.zone
    }

    /// Returns the times when a scenario step whose action satisfies `selects` is in effect.
    pub(super) fn during(&self, selects: impl Fn(Action) -> bool) -> Spans {
        let effects = self.env.effects.iter().filter(|it| selects(it.step.action));
        effects.map(extent).collect()
    }

    /// Returns the times when a step with this action affects the site, node, target or sink `index`.
    pub(super) fn spans(&self, action: Action, index: usize) -> Spans {
        spans(self.env, action, index)
    }

    /// Returns the instants at which a process or an infrastructure fault starts or ends. Also includes the
    /// instants at which `subject`, which is a site, node, target or sink, changes.
    fn instants(&self, subject: Option<(Subject, usize)>) -> Vec<Time> {
        let effects = subject
            .into_iter()
            .flat_map(|(kind, index)| self.env.effects_on(kind, index));
        let job = subject
            .filter(|it| it.0 == Subject::Target)
            .and_then(|it| self.late.get(&it.1));
        let late = job.into_iter().flatten().flat_map(Spans::iter);
        let own = effects
            .map(|it| (it.from, it.until))
            .chain(late)
            .flat_map(<[Time; 2]>::from);
        let mut instants: Vec<Time> = self.changes.iter().copied().chain(own).collect();
        instants.sort_unstable();
        instants.dedup();
        instants
    }

    /// Returns the times when the condition `holds` is true. The condition is evaluated only when the nodes
    /// or `subject` change, so it must not depend on anything else.
    pub(crate) fn when(
        &self,
        subject: Option<(Subject, usize)>,
        holds: impl Fn(&Moment, Time) -> bool,
    ) -> Spans {
        let mut series = Series::default();
        for at in self.instants(subject) {
            series.set(at, holds(self.moment(at), at));
        }
        series.when(|holds| *holds)
    }

    /// Returns the times when two nodes run and can exchange messages, directly or through other nodes.
    pub(super) fn connected(&self, a: usize, b: usize) -> Spans {
        self.when(None, |moment, _| moment.connects(a, b))
    }

    pub(crate) fn any_runs(&self) -> Spans {
        self.runs.iter().cloned().collect()
    }

    /// Returns the times when at least one node's API shows a status of `target` that satisfies `holds`.
    pub(super) fn any_shows(&self, target: usize, holds: impl Fn(&Status) -> bool) -> Spans {
        self.nodes().map(|it| it.1.shows(target, &holds)).collect()
    }

    pub(super) fn wrong_clocks(&self) -> Spans {
        self.during(|it| matches!(it, Action::Ahead | Action::Behind))
    }

    /// Returns the times when an operator forgets the node, renames it or makes it standalone. Each of these
    /// actions ends the node's membership.
    pub(super) fn retirements(&self, node: usize) -> Spans {
        let steps = [Action::Forget, Action::Rename, Action::Standalone];
        Spans::from_iter(steps.map(|it| self.spans(it, node)))
    }
}

fn spans(env: &Environment, action: Action, index: usize) -> Spans {
    let effects = env
        .effects_on(action.subject(), index)
        .filter(|it| it.step.action == action);
    effects.map(extent).collect()
}

/// The start and the end of a step. A step without a duration counts as one millisecond.
fn extent(effect: &Effect) -> (Time, Time) {
    (
        effect.from,
        effect.until.max(effect.from + Duration::from_millis(1)),
    )
}
