//! Steps the world, and plays the servers and the sinks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Rng, Time};
use health::alerting::{Answer, Message, Plan, Sink};
use health::{Definition, Finding, Locations, Phase, Reason, WIRE, split_zone};
use world::{Broken, DiskAfter, Fault, Happened, Host, Link, Step, World};

use super::gateway::Gateway;
use super::notifications::Alerts;
use super::{Delivery, Invariant, Report, Scenario, Target};
use crate::fleet::node::{Call, Observation, Process, Setup};
use crate::fleet::run::{RESTLESS, TRY_AGAIN};
use crate::target::Mood;

/// How often all nodes and sinks are compared with the model.
const LOOK_EVERY: Duration = Duration::from_secs(2);

pub(super) struct Run<'a> {
    pub(super) scenario: &'a Scenario,
    pub(super) world: World<Gateway>,
    pub(super) targets: BTreeMap<&'a str, &'a Target>,
    /// The last scheduled check of each row, by host.
    pub(super) checked: BTreeMap<Arc<str>, Vec<Time>>,
    /// The rows of single zones that some node has shown as down.
    pub(super) were_down: BTreeSet<Arc<str>>,
    pub(super) alerts: Alerts,
    report: Report,
    is_traced: bool,
    rng: Rng,
}

fn file(scenario: &Scenario, at: Time) -> Vec<Arc<Definition>> {
    let define = |target: &Target| match target.moved {
        None => Arc::clone(&target.definition),
        Some(_) => Arc::new(Definition {
            from: target.locations(at).cloned(),
            ..(*target.definition).clone()
        }),
    };
    scenario.targets.iter().map(define).collect()
}

fn world(scenario: &Scenario) -> World<Gateway> {
    let hosts = u32::try_from(scenario.machines.len()).expect("few hosts");
    let plan = world::Plan::calm(scenario.seed, hosts, scenario.end.since(Time::ZERO));
    let own = scenario.clone();
    let mut world = World::new(plan, move |boot| {
        let now = Time((boot.wall_ms - boot.skew_ms - world::EPOCH_MS) * 1_000);
        let setup = Setup {
            contacts: hosts,
            first: 1,
            file: file(&own, now),
            defect: own.defect,
            skew_ms: i64::try_from(boot.skew_ms % 100).expect("below 100"),
            keeps_time: true,
            is_alone: false,
        };
        let machine = &own.machines[boot.host.index()];
        let wire = if machine.is_older {
            Locations::WIRE - 1
        } else {
            WIRE
        };
        let process = Process::in_zone(&boot, &setup, &machine.zone, wire);
        Gateway::new(process, &boot, &own)
    });
    let far = Link {
        delay: (
            scenario.rtt / 2,
            scenario.rtt / 2 + Duration::from_millis(2),
        ),
        ..Link::lossy(scenario.loss)
    };
    let moved = scenario.targets.iter().filter_map(|it| it.moved.as_ref());
    let reloads: BTreeSet<Time> = moved.map(|(at, _)| *at).collect();
    for host in scenario.hosts() {
        let is_far = |other: &Host| scenario.zone_of(*other) != scenario.zone_of(host);
        for other in scenario.hosts().filter(is_far) {
            world.network.set(host, other, Some(far.clone()));
        }
        for &at in &reloads {
            let delay = Duration::from_millis(200) * host.0;
            world.call_at(at + delay, host, Call::Load(file(scenario, at)));
        }
    }
    for kill in &scenario.kills {
        let (from, until) = kill.span;
        world.fault_at(from, Fault::Crash(kill.host, until.since(from), kill.disk));
    }
    world
}

impl<'a> Run<'a> {
    pub(super) fn new(scenario: &'a Scenario, is_traced: bool) -> Self {
        let targets = scenario.targets.iter();
        Self {
            scenario,
            world: world(scenario),
            targets: targets.map(|it| (&*it.definition.name, it)).collect(),
            checked: BTreeMap::new(),
            were_down: BTreeSet::new(),
            alerts: Alerts::new(),
            report: Report {
                probes: vec![0; scenario.machines.len()],
                ..Report::default()
            },
            is_traced,
            rng: Rng::new(scenario.seed ^ 0x517e5),
        }
    }

    pub(super) fn finish(mut self) -> Report {
        let scenario = self.scenario;
        let looks = (1..).map(|nth| Time::ZERO + LOOK_EVERY * nth);
        let looks = looks.take_while(|at| *at < scenario.end);
        let stops: BTreeSet<Time> = looks
            .chain(scenario.changes())
            .chain([scenario.end])
            .collect();
        for &stop in stops.range(..=scenario.end) {
            let (mut last, mut restless) = (Time::ZERO, 0);
            while let Some(step) = self.world.step_until(stop) {
                restless = if step.at == last { restless + 1 } else { 0 };
                last = step.at;
                if restless > RESTLESS {
                    let how = format!("{RESTLESS} steps at one moment");
                    self.violate(Invariant::NoBusyLoop, step.host, how);
                    return self.report;
                }
                self.step(step);
            }
            if scenario.changes().any(|at| at == stop) {
                self.apply_cuts(stop);
            }
            self.check_states(stop);
            self.check_sinks(stop);
        }
        self.report
    }

    /// Cuts may overlap, so each link is set from the model.
    fn apply_cuts(&mut self, now: Time) {
        for from in self.scenario.hosts() {
            for to in self.scenario.hosts() {
                match self.scenario.is_cut(from, to, now) {
                    true => self.world.network.cut(from, to),
                    false => self.world.network.mend(from, to),
                }
            }
        }
    }

    pub(super) fn violate(&mut self, promise: Invariant, host: Option<Host>, how: String) {
        if self
            .report
            .violations
            .iter()
            .all(|it| it.promise != promise)
        {
            self.trace(host, || format!("VIOLATION {promise:?}: {how}"));
            let at = self.world.now();
            self.report.violations.push(Broken {
                promise,
                at,
                host,
                how,
            });
        }
    }

    fn trace(&mut self, host: Option<Host>, line: impl FnOnce() -> String) {
        if self.is_traced {
            let node = host.map(|it| format!("n{} ({})", it.0 + 1, self.scenario.zone_of(it)));
            let (now, node) = (self.world.now(), node.unwrap_or_default());
            self.report.trace.push(format!("{now} {node} {}", line()));
        }
    }

    fn step(&mut self, step: Step<Gateway>) {
        let (Some(host), now) = (step.host, step.at) else {
            return;
        };
        if matches!(step.what, Happened::Booted) {
            let sinks = (0..self.scenario.sinks.len()).map(|it| Sink::new(&it.to_string()));
            let plan = Plan {
                sinks: sinks.collect(),
                ..Plan::default()
            };
            self.world
                .call_at(now, host, Call::Alerting(Arc::new(plan)));
        }
        let life = self.world.life(host) - 1;
        for observation in step.observed {
            match observation {
                Observation::Probe {
                    definition,
                    slot,
                    ticket,
                    is_opinion,
                } => {
                    let (after, finding) = self.probe(host, &definition, is_opinion);
                    let call = Call::Probed {
                        life,
                        slot,
                        ticket,
                        after,
                        finding,
                    };
                    self.world.call_at(now + after, host, call);
                }
                Observation::Alert(message) => {
                    let id = message.id;
                    let (after, answer) = self.deliver(host, *message);
                    self.world
                        .call_at(now + after, host, Call::Alerted(life, id, answer));
                }
                Observation::Refused => {
                    self.world
                        .fault_at(now, Fault::Crash(host, TRY_AGAIN, DiskAfter::Kept));
                }
                Observation::Event(event) => self.trace(Some(host), || {
                    let (name, it) = (event.target, event.transition);
                    format!(
                        "{name:?} #{} {:?} {:?} {:?}",
                        it.number, it.to, it.reason, event.detail
                    )
                }),
                Observation::Notice(notice) => self.trace(Some(host), || format!("{notice:?}")),
                _ => {}
            }
        }
    }

    fn probe(&mut self, host: Host, definition: &Definition, is_vote: bool) -> (Duration, Finding) {
        let target = self.targets[split_zone(&definition.name).0];
        self.report.probes[host.index()] += 1;
        self.check_probe(host, target, &definition.name, is_vote);
        let latency = Duration::from_millis(1 + self.rng.below(40)).min(definition.timeout / 2);
        match self.scenario.mood(target, host, self.world.now()) {
            Mood::Up => (latency, Finding::Passed),
            Mood::Silent => (
                definition.timeout,
                Finding::Failed(Reason::Timeout(Phase::Connect)),
            ),
            _ => (latency, Finding::Failed(Reason::Refused)),
        }
    }

    fn deliver(&mut self, host: Host, message: Message) -> (Duration, Answer) {
        let (at, sink) = (
            self.world.now(),
            message.sink.parse().expect("sinks are numbered"),
        );
        if !self.scenario.reaches_sink(host, sink, at) {
            return (
                Duration::from_secs(1),
                Answer::Refused("unreachable".into()),
            );
        }
        for item in &message.items {
            self.trace(Some(host), || {
                let (act, kind, it) = (message.act, item.kind, &item.subject);
                format!(
                    "sink {sink}: {act:?} {kind:?} {} {:?} {:?}",
                    it.name, it.state, it.detail
                )
            });
            self.check_notification(host, sink, message.act, item);
        }
        self.report.deliveries.push(Delivery {
            at,
            host,
            sink,
            message,
        });
        (Duration::from_millis(50), Answer::Heard)
    }
}
