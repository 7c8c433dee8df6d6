//! Runs a scenario, and checks every invariant after every step.

use std::collections::VecDeque;

use base::{Duration, Time};
use rebalanser::protocol::Defect;
use rebalanser::protocol::record::Keys;
use registry::{Change, Op};

use super::checker::{Checker, Invariant, Violation};
use super::member::{Call, MemberProcess, Observation, Process, Sessions};
use super::messages::MessageTable;
use super::scenario::{Action, Scenario};
use super::server::{Server, SharedState};
use world::Trace;
use world::{Boot, DiskAfter, Fault, Happened, Host, Step, World, cut_down};

#[derive(Clone, Debug)]
pub struct Report {
    /// The first violation, which ended the run.
    pub violation: Option<Violation>,
    /// The last `keep` lines of the trace.
    pub trace: Trace,
    pub starts: u64,
}

/// Runs a scenario to its end or to the first violation.
#[must_use]
pub fn run(scenario: &Scenario, keep: usize) -> Report {
    let quorum = SharedState::new();
    let mut checker = Checker::new(scenario, quorum.clone());
    let transit = MessageTable::default();
    let of = scenario.clone();
    let sessions: Vec<Sessions> = (0..scenario.plan.hosts)
        .map(|_| Sessions::default())
        .collect();
    let world = World::new(scenario.plan.clone(), move |boot| {
        process(&of, &boot, &transit, &quorum, &sessions[boot.host.index()])
    });

    let mut driver = Driver::new(scenario, world);
    let mut report = Report {
        violation: None,
        trace: Trace::new(keep),
        starts: 0,
    };

    while let Some(step) = driver.world.step() {
        let starts = step
            .observed
            .iter()
            .filter(|w| matches!(w, Observation::Started { .. }));
        report.starts += starts.count() as u64;
        if keep > 0 {
            write(&mut report.trace, &step);
        }

        if let Some(found) = checker.after(&driver.world, &step) {
            report.trace.line(step.at, || found.to_string());
            report.violation = Some(found);
            return report;
        }
        if checker.is_done() {
            return report;
        }
        driver.react(&step);
    }

    report.violation = Some(checker.unfinished());
    report
}

/// Returns the scenario with only the actions that are needed to violate `invariant`. The final
/// repairs are kept, because almost no invariant would hold without them.
#[must_use]
pub fn minimize(scenario: &Scenario, invariant: Invariant) -> Scenario {
    let healthy_from = scenario.plan.healthy_from;
    let (bad, good): (Vec<_>, Vec<_>) = scenario
        .actions
        .iter()
        .cloned()
        .partition(|d| d.0 < healthy_from);
    let with = |actions: &[(Time, Action)]| Scenario {
        actions: [actions, &good].concat(),
        ..scenario.clone()
    };
    let fails = |actions: &[(Time, Action)]| {
        let violation = run(&with(actions), 0).violation;
        violation.is_some_and(|violation| violation.invariant == invariant)
    };
    with(&cut_down(&bad, fails))
}

fn process(
    scenario: &Scenario,
    boot: &Boot,
    transit: &MessageTable,
    quorum: &super::server::Quorum,
    sessions: &Sessions,
) -> Process {
    if boot.host.0 < scenario.servers {
        let server = Server::new(quorum.clone(), transit.clone(), boot.seed);
        return Process::Server(Box::new(server));
    }

    let mut config = scenario.config.clone();
    let has_duplicate_name = scenario.duplicate_names && boot.host.0 == scenario.plan.hosts - 1;
    let number = boot.host.0 - u32::from(has_duplicate_name);
    config.name = scenario.named.then(|| format!("m{number}").into());

    let servers = (0..scenario.servers)
        .map(|at| Host(at).address(0))
        .collect();
    let member = MemberProcess::new(
        boot,
        config,
        scenario,
        servers,
        transit.clone(),
        sessions.clone(),
    );
    Process::Member(Box::new(member))
}

/// Applies a scenario's actions to the world, and restarts processes that end.
struct Driver {
    world: World<Process>,
    actions: VecDeque<(Time, Action)>,
    away: Vec<Duration>,
    servers: u32,
    keys: Keys,
    deletes_locks: bool,
}

/// The default delay before a process that exited is restarted.
const TRY_AGAIN: Duration = Duration::from_millis(500);

impl Driver {
    fn new(scenario: &Scenario, world: World<Process>) -> Self {
        let mut driver = Self {
            world,
            actions: scenario.actions.iter().cloned().collect(),
            away: vec![TRY_AGAIN; scenario.plan.hosts as usize],
            servers: scenario.servers,
            keys: Keys::new(&scenario.config.group),
            deletes_locks: scenario.config.defect == Some(Defect::LockGoesWithResource),
        };
        for resource in 0..scenario.resources {
            driver.add(Time::ZERO, resource);
        }
        driver
    }

    fn write(&mut self, at: Time, changes: Vec<Change>) {
        let compares = Vec::new();
        let call = Call::Write(Op::Write { compares, changes });
        // Any server may be down, so write through all of them. Repeating a write is harmless.
        for server in 0..self.servers {
            self.world.call_at(at, Host(server), call.clone());
        }
    }

    fn add(&mut self, at: Time, resource: u32) {
        let key = self.keys.resource(&format!("r{resource}"));
        self.write(at, vec![Change::Put(key, b"{}"[..].into())]);
    }

    fn remove(&mut self, at: Time, resource: u32) {
        let name = format!("r{resource}");
        let mut changes = vec![Change::Delete(self.keys.resource(&name))];
        if self.deletes_locks {
            changes.push(Change::Delete(self.keys.lock(&name)));
        }
        self.write(at, changes);
    }

    fn react(&mut self, step: &Step<Process>) {
        if let Some(host) = step.host {
            for observation in &step.observed {
                if matches!(observation, Observation::Left | Observation::Exits) {
                    let away = self.away[host.index()];
                    let crash = Fault::Crash(host, away, DiskAfter::Kept);
                    self.world.fault_at(step.at, crash);
                }
            }
        }
        while let Some((_, action)) = self.actions.pop_front_if(|(at, _)| *at <= step.at) {
            self.act(step.at, action);
        }
    }

    fn act(&mut self, now: Time, action: Action) {
        let all = 0..self.servers;
        match action {
            Action::Fault(fault) => self.world.fault_at(now, fault),
            Action::Recreate(resource, after) => {
                self.remove(now, resource);
                self.add(now + after, resource);
            }
            Action::Remove(resource) => self.remove(now, resource),
            Action::Leave(host, away) => {
                self.away[host.index()] = away;
                self.world.call_at(now, host, Call::Leave);
            }
            Action::StallWatch(host, span) => self.world.call_at(now, host, Call::StallWatch(span)),
            Action::LoseLeader(span) => {
                for server in all {
                    let call = Call::LoseLeader(span);
                    self.world.call_at(now, Host(server), call);
                }
            }
            Action::BackUp => self.world.call_at(now, Host(0), Call::BackUp),
            Action::Restore(wiped) => self.world.call_at(now, Host(0), Call::Restore(wiped)),
        }
    }
}

fn write(trace: &mut Trace, step: &Step<Process>) {
    let idle = matches!(step.what, Happened::Received(..) | Happened::Ticked);
    if idle && step.observed.is_empty() {
        return;
    }
    trace.line(step.at, || {
        let host = step
            .host
            .map_or_else(|| "all".to_owned(), |h| format!("n{}", h.0));
        let mut line = match &step.what {
            Happened::Received(from, ..) => format!("{host} receives from {}", from.ip()),
            what => format!("{host} {what:?}"),
        };
        for observation in &step.observed {
            line += &match observation {
                Observation::Logged(event) => format!("; {event}"),
                other => format!("; {other:?}"),
            };
        }
        line
    });
}
