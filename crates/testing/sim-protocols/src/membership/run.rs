//! Runs a scenario, and checks every invariant after every step.

use std::collections::VecDeque;
use std::net::SocketAddr;

use base::{Duration, Time};

use super::invariants::{Checker, Invariant, Violation, brief};
use super::node::{Call, EdgeDefect, Observation, Peer};
use super::scenario::{Action, Scenario};
use world::Trace;
use world::{DiskAfter, Fault, Happened, Host, Step, World, cut_down};

#[derive(Clone, Debug)]
pub struct Report {
    /// The first violation, which ended the run.
    pub violation: Option<Violation>,
    /// The last `keep` lines of the trace.
    pub trace: Trace,
    /// Whether the run lasted long enough after the last action for convergence to be checked.
    pub convergence_checked: bool,
}

/// The delay before a node whose name was rejected restarts.
const TRY_AGAIN: Duration = Duration::from_secs(3);
/// The restart delay of a process that never restarts.
const FOREVER: Duration = Duration::from_secs(1_000_000);

/// Runs `scenario` to its end or to the first violation. `edge_defect` applies to every node, and the
/// trace keeps the last `keep` lines.
#[must_use]
pub fn run(scenario: &Scenario, edge_defect: Option<EdgeDefect>, keep: usize) -> Report {
    let mut checker = Checker::new(&scenario.plan);
    let mut driver = Driver::new(scenario, edge_defect);
    let mut trace = Trace::new(keep);
    let mut violation = None;
    while let Some(step) = driver.world.step() {
        write(&mut trace, &step);
        if let Some(found) = checker.after(&driver.world, &step) {
            trace.line(step.at, || found.to_string());
            violation = Some(found);
            break;
        }
        if driver.react(&step) {
            checker.disturbed();
        }
    }
    let (at_the_end, convergence_checked) = checker.at_the_end(scenario.plan.end);
    Report {
        violation: violation.or(at_the_end),
        convergence_checked,
        trace,
    }
}

/// Returns the scenario with only the actions that are needed to violate `invariant`.
#[must_use]
pub fn minimize(
    scenario: &Scenario,
    edge_defect: Option<EdgeDefect>,
    invariant: Invariant,
) -> Scenario {
    let with = |actions: &[(Time, Action)]| Scenario {
        plan: scenario.plan.clone(),
        actions: actions.to_vec(),
    };
    let fails = |actions: &[(Time, Action)]| {
        let violation = run(&with(actions), edge_defect, 0).violation;
        violation.is_some_and(|violation| violation.invariant == invariant)
    };
    with(&cut_down(&scenario.actions, fails))
}

/// Applies a scenario's actions to the world, and restarts processes that end.
struct Driver {
    world: World<Peer>,
    /// The remaining operator actions, ordered by time.
    actions: VecDeque<(Time, Action)>,
    /// How long each host stays away once it has left.
    away: Vec<Duration>,
}

impl Driver {
    fn new(scenario: &Scenario, edge_defect: Option<EdgeDefect>) -> Self {
        let plan = scenario.plan.clone();
        let hosts = plan.hosts as usize;
        let mut world = World::new(plan, move |boot| Peer::new(&boot, edge_defect));
        let mut actions = VecDeque::new();
        for (at, action) in scenario.actions.iter().cloned() {
            match action {
                Action::Fault(fault) => world.fault_at(at, fault),
                action => actions.push_back((at, action)),
            }
        }
        Self {
            world,
            actions,
            away: vec![FOREVER; hosts],
        }
    }

    /// Reacts to a step and applies the actions that are due. Returns whether membership may
    /// change.
    fn react(&mut self, step: &Step<Peer>) -> bool {
        let now = step.at;
        let mut did = false;
        if let Some(host) = step.host {
            if step.what == Happened::Booted {
                self.send_addresses(now, host);
            }
            for observation in &step.observed {
                did |= self.restart(now, host, observation);
            }
        }
        while let Some((_, action)) = self.actions.pop_front_if(|(at, _)| *at <= now) {
            self.act(now, action);
            did = true;
        }
        did
    }

    fn restart(&mut self, now: Time, host: Host, observation: &Observation) -> bool {
        let span = match observation {
            Observation::Refused(_) => TRY_AGAIN,
            Observation::Left => self.away[host.index()],
            _ => return false,
        };
        let stop = Fault::Crash(host, span, DiskAfter::Kept);
        self.world.fault_at(now, stop);
        true
    }

    fn act(&mut self, now: Time, action: Action) {
        match action {
            Action::Fault(fault) => self.world.fault_at(now, fault),
            Action::Leave(host, away) => {
                self.away[host.index()] = away;
                self.world.call_at(now, host, Call::Leave);
            }
            Action::Describe(host, meta) => {
                self.world.call_at(now, host, Call::Describe(meta));
            }
            Action::Resolve => {
                for host in (0..self.world.plan().hosts).map(Host) {
                    self.send_addresses(now, host);
                }
            }
        }
    }

    /// Gives a node the current addresses of all other nodes.
    fn send_addresses(&mut self, now: Time, host: Host) {
        let hosts = (0..self.world.plan().hosts).map(Host);
        let others = hosts.filter(|other| *other != host);
        let addresses: Vec<SocketAddr> = others.map(|h| self.world.address(h)).collect();
        self.world.call_at(now, host, Call::Join(addresses));
    }
}

fn write(trace: &mut Trace, step: &Step<Peer>) {
    trace.line(step.at, || {
        let host = step
            .host
            .map_or_else(|| "all".to_owned(), |h| format!("n{}", h.0));
        let mut line = match &step.what {
            Happened::Received(from, way, len) => {
                format!("{host} gets {len} bytes ({way:?}) from {}", from.ip())
            }
            what => format!("{host} {what:?}"),
        };
        for observation in &step.observed {
            line += &match observation {
                Observation::Began(me) => format!("; begins as {}", brief(me)),
                Observation::Changed(member) => format!("; {}", brief(member)),
                other => format!("; {other:?}"),
            };
        }
        line
    });
}
