//! Checks that nodes list the targets that the operator specified (invariant group F), and that replication
//! makes progress (group G).

use base::{Duration, Time};

use super::truth::{AMPLIFICATION, SECOND, Truth};
use super::{Invariant, Violations, seconds};
use crate::record::{Status, Write};
use crate::scenario::{Action, Node};
use crate::spans::{NEVER, Series, Spans};

/// The time from the end of the last fault until all nodes must agree.
pub(crate) const CONVERGENCE: Duration = Duration::from_secs(5);
/// The time that a change takes to reach all nodes.
const SPREAD: Duration = Duration::from_millis(1_500);
/// The largest backlog that nodes push to each other (docs/internals/store.md).
const PUSH_BACKLOG_BYTES: u64 = 32 << 10;
/// The time that a config takes to be in effect on all nodes.
const ROLLOUT: Duration = Duration::from_secs(20);
/// Nodes that start within this time from the beginning of the run are the cluster's founding members.
const FOUNDING: Duration = Duration::from_mins(1);
/// The traffic that one node may send per second while nothing changes.
const IDLE_BYTES: u64 = 4_000;
/// The traffic that each failed probe, heartbeat, transition or alert may cause per node.
const STATUS_BYTES: u64 = 128;

pub(super) fn operator_owns_config(truth: &Truth<'_>, violations: &mut Violations) {
    let removable = removable_from(truth);
    for (target, &removable) in removable.iter().enumerate() {
        let vanished = truth.nodes().filter_map(|(node, record)| {
            let listed = record.shows(target, |_| true);
            let mut ends = listed.iter().map(|it| it.1);
            Some((
                ends.find(|&at| at < removable && record.boot(at).is_some())?,
                node,
            ))
        });
        if let Some((at, node)) = vanished.min() {
            let message = format!(
                "{} disappeared from {}, although no operator removed it",
                truth.name(target),
                truth.node_name(node)
            );
            let about = (Some(node), Some(target));
            violations.add(Invariant::OperatorOwnsConfig, at, about, message);
        }
    }
    files_take_effect(truth, violations);
    writes_take_effect(truth, violations);
}

/// For each target, the first time at which an operator did something that removes it.
fn removable_from(truth: &Truth<'_>) -> Vec<Time> {
    let env = truth.env;
    let is_api = |target| env.editions(target).all(|it| it.api);
    let mut from = vec![NEVER; env.targets.len()];
    let mut remove_all_but = |file, at: Time| {
        let mut kept = env.contents(file).into_iter().map(|it| it.0).peekable();
        for (target, from) in from.iter_mut().enumerate() {
            if kept.next_if_eq(&target).is_none() && !is_api(target) {
                *from = at.min(*from);
            }
        }
    };

    // The config files of the founding nodes apply from time zero, so a target that is missing from one of
    // these files may vanish at once. The file of a node that joins later has no effect until it is reloaded.
    let founders: Vec<usize> = truth.members(Time::ZERO + FOUNDING).collect();
    founders
        .iter()
        .for_each(|&node| remove_all_but(env.file(node, Time::ZERO), Time::ZERO));

    for effect in &env.effects {
        let is_rollout = effect.step.action == Action::Deploy
            && effect.on.iter().any(|it| founders.contains(it));
        if is_rollout || effect.step.action == Action::Reload {
            remove_all_but((&effect.step.targets, effect.step.edition), effect.from);
        }
    }

    let deletes = env.effects_of(&[Action::Delete]);
    for (effect, &target) in deletes.flat_map(|it| it.on.iter().map(move |target| (it, target))) {
        from[target] = from[target].min(effect.from);
    }
    from
}

/// Returns the times in `steady` when the cluster has been healthy long enough to agree on its targets.
fn rolled_out(truth: &Truth<'_>, steady: &Spans) -> Spans {
    let changes = Spans::after(truth.changes.iter().copied(), Duration::from_millis(1));
    ((steady.clone() & &truth.whole) - &changes)
        .held(ROLLOUT + truth.transfer_time() + truth.env.poll_period())
}

/// Checks that, at `times`, every node lists the given `edition` (version of the definition) of a target. If
/// `edition` is `None`, no node may list the target. On a mismatch, adds
/// a violation and returns `false`.
fn require_listed(
    truth: &Truth<'_>,
    times: &Spans,
    (target, edition): (usize, Option<u32>),
    violations: &mut Violations,
) -> bool {
    let wrong = truth.nodes().filter_map(|(node, record)| {
        let right = record.statuses[target].when(|it| it.map(|it| it.edition) == edition);
        Some((
            ((times.clone() & &record.uptimes()) - &right).first()?,
            node,
        ))
    });

    let Some((at, node)) = wrong.min() else {
        return true;
    };
    let shown = truth.record.nodes[node]
        .status(target, at)
        .map(|it| it.edition);
    let message = format!(
        "{} lists edition {shown:?} of {}, but the operator specified {edition:?}",
        truth.node_name(node),
        truth.name(target)
    );
    let about = (Some(node), Some(target));
    violations.add(Invariant::OperatorOwnsConfig, at, about, message);
    false
}

/// Checks that the nodes list the targets of the config file that is in effect. That is the file that all
/// nodes have read or, if their files differ, the file that an operator reloaded last.
fn files_take_effect(truth: &Truth<'_>, violations: &mut Violations) {
    let env = truth.env;
    let writes = env.effects_of(&[Action::Deploy, Action::Reload]);
    let mut instants: Vec<Time> = writes
        .clone()
        .map(|it| it.from)
        .chain(truth.changes.iter().copied())
        .collect();
    instants.sort_unstable();

    let mut in_effect = Series::default();
    for at in instants {
        let periods = writes.clone().filter(|it| it.from <= at);
        let read = |node: usize| {
            let reloads = periods
                .clone()
                .filter(|it| it.step.action == Action::Reload && it.on.contains(&node));
            let boot = truth.record.nodes[node].boot(at).map(|it| it.from);
            let read = env.file(node, reloads.map(|it| it.from).chain(boot).max()?);
            // The node may read its file again at any time. If the file has changed on disk since the last
            // known read, the checker cannot tell which version the node has, so return `None`.
            (read == env.file(node, at)).then_some(read)
        };

        let mut files = truth.members(at).map(read);
        let common = files
            .next()
            .flatten()
            .filter(|first| files.all(|it| it == Some(*first)));

        let reloaded = periods.clone().next_back().filter(|it| {
            let is_changed =
                |&node: &usize| env.file(node, it.from - SECOND / 1_000) != env.file(node, it.from);
            let is_alone = periods
                .clone()
                .filter(|other| other.from + ROLLOUT > it.from)
                .count()
                == 1;
            let is_accepted = truth.whole.held(ROLLOUT).contains(it.from)
                && truth.whole.held(ROLLOUT).contains(it.from + SECOND * 5)
                && it.on.iter().all(|&node| truth.runs[node].contains(it.from));
            let is_newest = periods
                .clone()
                .filter(|other| other.from < it.from)
                .all(|other| other.step.edition < it.step.edition);
            it.step.action == Action::Reload
                && it.on.iter().all(is_changed)
                && is_alone
                && is_accepted
                && is_newest
                && truth.survives(it.from)
        });

        in_effect.set(
            at,
            common.or(reloaded.map(|it| (&it.step.targets, it.step.edition))),
        );
    }

    let mut files: Vec<_> = in_effect.changes().iter().filter_map(|it| it.1).collect();
    files.dedup();
    for file in files {
        let times = rolled_out(truth, &in_effect.when(|it| *it == Some(file)));
        let mut contents = env.contents(file).into_iter().peekable();
        let mut targets = (0..env.targets.len())
            .map(|target| (target, contents.next_if(|it| it.0 == target).map(|it| it.1)));
        let is_api = |target| env.editions(target).any(|it| it.api);
        targets.all(|it| is_api(it.0) || require_listed(truth, &times, it, violations));
    }
}

/// Returns each of the API writes to one target or item, with the times when all nodes must show it. Skips a
/// write that was concurrent with an earlier one, because either may win.
pub(super) fn binding<'a>(truth: &Truth<'_>, writes: &[&'a Write]) -> Vec<(&'a Write, Spans)> {
    let synced = truth.whole.held(SECOND * 10 + truth.transfer_time());
    let always = rolled_out(truth, &Spans::since(Time::ZERO));
    let binding = |(nth, &write): (usize, &&'a Write)| {
        let follows = |earlier: &&Write| {
            synced.meets(earlier.at + SECOND * 10, write.at) && earlier.at + SECOND * 10 < write.at
        };
        let at = write
            .acknowledged
            .filter(|&at| writes[..nth].iter().all(follows) && truth.survives(at))?;
        let until = writes.get(nth + 1).map_or(NEVER, |next| next.at);
        let times = Spans::from_iter([(at, until)]).held(ROLLOUT + truth.transfer_time());
        Some((write, times & &always))
    };
    writes.iter().enumerate().filter_map(binding).collect()
}

/// Checks that each target matches the last acknowledged API write to it.
fn writes_take_effect(truth: &Truth<'_>, violations: &mut Violations) {
    let step = |write: &Write| &truth.env.effects[write.effect].step;
    let mut by_target = vec![Vec::new(); truth.env.targets.len()];
    let writes = truth
        .record
        .writes
        .iter()
        .filter(|it| matches!(step(it).action, Action::Put | Action::Delete));
    writes.for_each(|write| by_target[write.target].push(write));
    for writes in by_target.iter().filter(|it| !it.is_empty()) {
        for (write, times) in binding(truth, writes) {
            let edition = (step(write).action == Action::Put).then_some(step(write).edition);
            if !require_listed(truth, &times, (write.target, edition), violations) {
                return;
            }
        }
    }
}

pub(super) fn read_your_writes(truth: &Truth<'_>, violations: &mut Violations) {
    let writes = &truth.record.writes;
    let env = truth.env;
    let step = |write: &Write| &env.effects[write.effect].step;
    let always = rolled_out(truth, &Spans::since(Time::ZERO));

    for write in writes
        .iter()
        .filter(|it| step(it).action == Action::Put && env.effects[it.effect].on.len() == 1)
    {
        let same = || writes.iter().filter(|it| it.target == write.target);
        let replaced = |it: &&Write| {
            same().find(|old| {
                old.at < it.at
                    && step(old).action == Action::Put
                    && Some(step(old).edition) == it.replaced
            })
        };
        let older: Vec<u32> = std::iter::successors(Some(write), replaced)
            .skip(1)
            .map(|it| step(it).edition)
            .collect();

        for (node, _) in truth.nodes() {
            let name = truth.name(write.target);
            let about = (Some(node), Some(write.target));
            let problem = match (write.reads.get(&node), write.acknowledged) {
                (Some(&(at, Some(edition))), _) if older.contains(&edition) => {
                    Some((at, format!("returned edition {edition}")))
                }
                (Some(&(at, None)), _)
                    if !same().any(|it| {
                        step(it).action == Action::Delete && (write.at..=at).contains(&it.at)
                    }) =>
                {
                    truth
                        .survives(write.at)
                        .then(|| (at, "did not find it".to_owned()))
                }
                (None, Some(at)) if truth.survives(at) => {
                    let due = Spans::since(at + ROLLOUT) & &always & &truth.runs[node];
                    due.first().map(|at| (at, "never responded".to_owned()))
                }
                _ => None,
            };

            if let Some((at, problem)) = problem {
                let message = format!(
                    "{name} was read on {} with the token of edition {}, and the node {problem}",
                    truth.node_name(node),
                    step(write).edition
                );
                violations.add(Invariant::ReadYourWrites, at, about, message);
            }
        }
    }
}

/// Returns the times when the running nodes must agree, and how long a change may take to reach all of them.
pub(super) fn calm(truth: &Truth<'_>) -> (Spans, Duration) {
    // The nodes must agree within `CONVERGENCE` after the last fault. Treat a reload like a fault, because
    // concurrent reloads take as long to reconcile as the effects of a fault.
    let reloads = truth.env.effects_of(&[Action::Reload]);
    let changes = truth
        .changes
        .iter()
        .copied()
        .chain(reloads.map(|it| it.from));
    let changes = Spans::after(changes, Duration::from_millis(1));
    let calm = truth.united.clone() - &truth.lossy - &truth.rough - &changes;
    // Allow extra time if the nodes have to find each other at new addresses or behind NAT.
    let reconnection = truth.detection_times()[0] - SECOND * 6;
    let calm = calm.held(CONVERGENCE + reconnection + truth.distance() * 20);
    // A node shows a change only once the change is on disk. Allow time for two disk commits: one that is
    // already in progress, and the one that saves the change. A backlog that is too large to push takes a
    // third, because a node requests no exchange until the previous large one is on disk.
    let disks = truth.env.scenario.nodes.iter().map(Node::longest_commit);
    let count = 2 + u32::from(truth.config_bytes() > PUSH_BACKLOG_BYTES);
    let commits = disks.max().unwrap_or_default() * count;
    let spread =
        SPREAD + truth.env.poll_period() + truth.transfer_time() + truth.distance() * 8 + commits;
    (calm, spread)
}

pub(super) fn replication(truth: &Truth<'_>, violations: &mut Violations) {
    let (calm, spread) = calm(truth);
    for target in 0..truth.env.targets.len() {
        let differs = (disagreement(truth, target) & &calm).held(spread);
        violations.forbid(
            Invariant::Convergence,
            &differs,
            (None, Some(target)),
            |at| {
                let shown = truth.moment(at).running().map(|node| {
                    let status = truth.record.nodes[node]
                        .status(target, at)
                        .map(|it| (it.state, it.number, it.edition));
                    format!("{status:?} on {}", truth.node_name(node))
                });
                format!(
                    "{} has differed since {}: {}",
                    truth.name(target),
                    seconds(at - spread),
                    shown.collect::<Vec<_>>().join(", ")
                )
            },
        );
    }

    for (node, record) in truth.nodes() {
        let targets: std::collections::BTreeSet<usize> = record
            .conflicts
            .changes()
            .iter()
            .flat_map(|it| it.1.iter().copied())
            .collect();
        for target in targets {
            let times = (record.conflicts.when(|it| it.contains(&target))
                & &truth.runs[node]
                & &calm
                & &truth.whole)
                .held(spread);
            let message = |_| {
                format!(
                    "{} still has concurrent statuses on {}",
                    truth.name(target),
                    truth.node_name(node)
                )
            };
            let about = (Some(node), Some(target));
            violations.forbid(Invariant::Convergence, &times, about, message);
        }
    }

    bounded_traffic(truth, violations);
}

/// Returns the times when the running nodes show different states, transition numbers or definitions of a
/// target.
pub(crate) fn disagreement(truth: &Truth<'_>, target: usize) -> Spans {
    let key = |it: Option<Status>| it.map(|it| (it.state, it.number, it.edition));
    let statuses = truth
        .nodes()
        .flat_map(|(_, it)| it.statuses[target].changes());
    let mut instants: Vec<Time> = statuses
        .map(|it| it.0)
        .chain(truth.changes.iter().copied())
        .collect();
    instants.sort_unstable();
    instants.dedup();

    let mut differs = Series::default();
    for at in instants {
        let nodes = truth
            .moment(at)
            .running()
            .map(|node| &truth.record.nodes[node]);
        let mut shown = nodes.map(|it| key(it.status(target, at)));
        let first = shown.next();
        differs.set(at, shown.any(|it| Some(it) != first));
    }
    differs.when(|differs| *differs)
}

fn bounded_traffic(truth: &Truth<'_>, violations: &mut Violations) {
    let nodes = truth.runs.len() as u64;
    let edits = truth.env.effects_of(&[Action::Reload, Action::Deploy]);
    // Count the copies of the config that may be sent: one per new process, and one per node for each edit.
    let boots: usize = truth.nodes().map(|(_, it)| it.boots.len()).sum();
    let copies = boots as u64 + edits.count() as u64 * nodes;
    let changes = truth.transitions().len() + truth.alerts().count();

    let is_news = |(target, it): &(usize, &crate::Probe)| {
        it.response != crate::Response::Good || truth.env.original(*target).is_job()
    };
    let probes = truth
        .record
        .probes
        .iter()
        .enumerate()
        .flat_map(|(target, all)| all.iter().map(move |it| (target, it)));
    let probes = probes.filter(is_news).count();
    let changed =
        truth.config_bytes() * copies + STATUS_BYTES * (changes + probes) as u64 * (nodes - 1);

    // Each node's idle traffic grows with the cluster, so allow `IDLE_BYTES` once for every ten nodes.
    let idle = IDLE_BYTES * nodes * nodes.div_ceil(10) * truth.env.scenario.end.as_secs().max(1);
    let budget = AMPLIFICATION * changed + idle;

    let sent = |at| {
        truth
            .nodes()
            .map(|(_, it)| it.sent_bytes.at(at).copied().unwrap_or(0))
            .sum::<u64>()
    };
    let seconds =
        (0..=truth.env.scenario.end.as_secs()).map(|it| Time::ZERO + Duration::from_secs(it));
    if let Some(at) = seconds.into_iter().find(|&at| sent(at) > budget) {
        let message = format!(
            "the nodes have sent over {budget} bytes for {changed} changed bytes, and {} by the end",
            sent(NEVER)
        );
        violations.add(Invariant::BoundedTraffic, at, (None, None), message);
    }
}
