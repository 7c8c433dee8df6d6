//! Runs a scenario, and checks every step against the model.

use std::collections::{BTreeMap, BTreeSet};

use base::{Duration, Origin, Rng, Time};
use store::{Config, Store};

use super::detector::Detector;
use super::invariants::{Invariant, Violation};
use super::model::{Failure, Model};
use super::node::{Call, Instrumentation, Observation, Replica, id_of, records};
use super::scenario::{Kind, Scenario};
use super::view::View;
use world::Trace;
use world::{DiskAfter, Fault, Happened, Host, Step, World};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The first violation, which ended the run.
    pub violation: Option<Violation>,
    /// The last `keep` lines of the trace.
    pub trace: Trace,
    pub writes: u64,
    pub confirmed: u64,
    /// How often a node took a fresh origin.
    pub renamed: u64,
    pub retired: u64,
}

/// The interval between searches for origins that no host uses any more.
const RETIRE_EVERY: Duration = Duration::from_secs(4);

/// Runs a scenario, and checks every invariant after every step. `tuning` adjusts the store's
/// settings, and the trace keeps the last `keep` lines.
#[must_use]
pub fn run(scenario: &Scenario, tuning: fn(&mut Config), keep: usize) -> Report {
    Runner::new(scenario, tuning, keep).finish()
}

/// Returns the scenario with only the faults and writes that are needed to violate `invariant`.
#[must_use]
pub fn minimize(scenario: &Scenario, tuning: fn(&mut Config), invariant: Invariant) -> Scenario {
    let fails = |scenario: &Scenario| {
        let violation = run(scenario, tuning, 0).violation;
        violation.is_some_and(|violation| violation.invariant == invariant)
    };
    let mut minimal = scenario.clone();
    minimal.plan.faults = world::cut_down(&scenario.plan.faults, |faults| {
        let mut fewer = scenario.clone();
        fewer.plan.faults = faults.to_vec();
        fails(&fewer)
    });
    let base = minimal.clone();
    minimal.calls = world::cut_down(&base.calls, |calls| {
        let mut fewer = base.clone();
        fewer.calls = calls.to_vec();
        fails(&fewer)
    });
    minimal
}

struct Runner<'a> {
    scenario: &'a Scenario,
    tuning: fn(&mut Config),
    world: World<Replica>,
    detector: Detector,
    model: Model,
    trace: Trace,
    rng: Rng,
    report: Report,
    retire_at: Time,
    gone: BTreeSet<Origin>,
    /// Every origin under which a node has written.
    origins: BTreeSet<Origin>,
    /// The origin under which each host writes, or wrote before it crashed.
    writers: Vec<Option<Origin>>,
}

impl<'a> Runner<'a> {
    fn new(scenario: &'a Scenario, tuning: fn(&mut Config), keep: usize) -> Self {
        let push = scenario.push;
        let settings = Instrumentation {
            sealed: true,
            marker: None,
        };
        let mut world = World::new(scenario.plan.clone(), move |boot| {
            let change = |config: &mut Config| {
                config.push = push;
                tuning(config);
            };
            Replica::new(&boot, &settings, change)
        });

        for (at, host, call) in &scenario.calls {
            world.call_at(*at, *host, call.clone());
        }

        Self {
            scenario,
            tuning,
            world,
            detector: Detector::new(scenario.plan.hosts, scenario.retention),
            model: Model::new(scenario.plan.hosts),
            trace: Trace::new(keep),
            rng: Rng::new(scenario.plan.seed ^ 0x4e71),
            report: Report {
                violation: None,
                trace: Trace::new(0),
                writes: 0,
                confirmed: 0,
                renamed: 0,
                retired: 0,
            },
            retire_at: Time::ZERO + RETIRE_EVERY,
            gone: BTreeSet::new(),
            origins: BTreeSet::new(),
            writers: vec![None; scenario.plan.hosts as usize],
        }
    }

    fn finish(mut self) -> Report {
        loop {
            self.detector.update(&mut self.world);
            self.retire();
            let Some(step) = self.world.step() else {
                break;
            };
            self.note(&step);
            let host = step.host;
            if let Err(failure) = self.check(step) {
                return self.over(host, failure);
            }
        }
        match self.check_end() {
            Err((host, failure)) => self.over(host, failure),
            Ok(()) => self.ended(),
        }
    }

    fn over(mut self, host: Option<Host>, (invariant, details): Failure) -> Report {
        self.report.violation = Some(Violation {
            invariant,
            at: self.world.now(),
            host,
            details,
        });
        self.ended()
    }

    fn ended(mut self) -> Report {
        self.report.trace = self.trace;
        self.report.writes = self.model.written.len() as u64;
        let confirmed = self.model.written.iter().filter(|w| w.is_confirmed);
        self.report.confirmed = confirmed.count() as u64;
        self.report.retired = self.gone.len() as u64;
        self.report
    }

    fn note(&mut self, step: &Step<Replica>) {
        self.trace.line(step.at, || {
            let subject = step
                .host
                .map_or("all".to_owned(), |h| format!("host {}", h.0));
            let observed = if step.observed.is_empty() {
                String::new()
            } else {
                format!(" -> {:?}", step.observed)
            };
            format!("{subject} {:?}{observed}", step.what)
        });
    }

    fn check(&mut self, step: Step<Replica>) -> Result<(), Failure> {
        if let Happened::Faulted(Fault::CrashAll(_)) = step.what {
            return Ok(());
        }
        let Some(host) = step.host else {
            return Ok(());
        };

        match &step.what {
            Happened::Crashed => {
                self.crashed(host, step.at);
                return Ok(());
            }
            Happened::Booted => self.booted(host)?,
            Happened::Persisted(_) => self.settled(host)?,
            _ => {}
        }

        let Some(node) = self.world.node(host) else {
            return Ok(());
        };
        let view = View::of(node.store());
        if let Happened::Called(call) = &step.what {
            self.called(host, call, &view)?;
        }

        let node = self.world.node(host).expect("it is still there");
        self.writers[host.index()] = view.last.map(|last| last.origin);
        self.origins.extend(view.last.map(|last| last.origin));
        self.model.observe(host, view)?;
        let claimed = View::of_vector(&node.store().claimed());
        self.model.claimed(host, &claimed)?;
        bounded(node)?;

        for observation in step.observed {
            match observation {
                Observation::Confirmed(dot) => {
                    let is_alone = node.store().is_alone();
                    self.model.confirmed(host, dot, is_alone)?;
                }
                Observation::Renamed(..) => self.report.renamed += 1,
                Observation::Changed(_) => {}
            }
        }
        Ok(())
    }

    /// Records in the model a request that a node has just handled.
    fn called(&mut self, host: Host, call: &Call, view: &View) -> Result<(), Failure> {
        match call {
            Call::Put(key, value) => self.model.requested(host, key, Some(value), view.last),
            Call::Delete(key) => self.model.requested(host, key, None, view.last),
            Call::Collapse(key) => {
                let shown = self.model.hosts[host.index()].view.collapse(key);
                match shown {
                    Some(value) => self.model.requested(host, key, value.as_deref(), view.last),
                    None => Ok(()),
                }
            }
            Call::Peers(..) | Call::Retire(_) => Ok(()),
        }
    }

    fn crashed(&mut self, host: Host, at: Time) {
        let touched = self.scenario.plan.faults.iter().any(|(when, fault)| {
            *when == at
                && matches!(fault, Fault::Crash(dead, _, after)
                    if *dead == host && *after != DiskAfter::Kept)
        });
        if touched {
            self.model.disk_replaced(host);
        }
    }

    fn booted(&mut self, host: Host) -> Result<(), Failure> {
        let node = self.world.node(host).expect("it has just booted");
        let view = View::of(node.store());
        // The disk may be a copy whose last writes no node has shown yet.
        self.settled(host)?;
        self.model.booted(host, view)
    }

    /// Reads the disk as a boot would.
    fn settled(&mut self, host: Host) -> Result<(), Failure> {
        let view = self.disk(host);
        self.model.on_disk(host, &view)
    }

    fn disk(&self, host: Host) -> View {
        let mut config = Config::lan(id_of(host), Origin(0), 1);
        (self.tuning)(&mut config);
        let records = records(&self.world.disk(host).read());
        let store = Store::new(config, records).expect("a disk that a store wrote");
        View::of(&store)
    }

    /// Retires the origins that no host uses any more: randomly during the faults, and on every
    /// running node after them.
    fn retire(&mut self) {
        let now = self.world.now();
        if !self.scenario.retires || now < self.retire_at {
            return;
        }
        self.retire_at = now + RETIRE_EVERY;
        let is_healthy = now >= self.scenario.plan.healthy_from;
        let late = self.scenario.plan.healthy_from + Duration::from_secs(9);
        let early = self.scenario.kind != Kind::Disks && self.rng.chance(40);
        if now > late || !is_healthy && !early {
            return;
        }
        let hosts: Vec<Host> = (0..self.scenario.plan.hosts).map(Host).collect();
        let kept: BTreeSet<Origin> = self.writers.iter().flatten().copied().collect();
        let gone: Vec<Origin> = self.origins.difference(&kept).copied().collect();
        for origin in gone {
            self.gone.insert(origin);
            for &host in &hosts {
                if is_healthy || self.rng.chance(80) {
                    self.world.call_at(now, host, Call::Retire(origin));
                }
            }
        }
    }

    /// Checks the invariants that must hold at the end of a run.
    fn check_end(&self) -> Result<(), (Option<Host>, Failure)> {
        let all = &self.model.hosts;
        let mut known = BTreeMap::new();
        for (host, state) in (0..).map(Host).zip(all) {
            let at = Some(host);
            let failure = |invariant, details| Err((at, (invariant, details)));
            for origin in &self.gone {
                let view = &state.view;
                let entry = view.held.iter().find(|held| held.dot.origin == *origin);
                if entry.is_some() || view.prefix.contains_key(origin) {
                    let details = format!("{origin} is still there: {entry:?}");
                    return failure(Invariant::RetiredGoesAway, details);
                }
            }

            let (first, mine) = (&all[0].view, &state.view);
            if dots(first) != dots(mine) || first.prefix != mine.prefix {
                let details = format!("{first:?}\nand host {}: {mine:?}", host.0);
                return failure(Invariant::Convergence, details);
            }
            for held in &mine.held {
                if let Some(other) = known.insert((host, &held.key), held) {
                    let details = format!("{held:?} and {other:?} after the collapse");
                    return failure(Invariant::SiblingsBounded, details);
                }
                if held.context > 0 || held.value.is_none() {
                    return failure(Invariant::ContextsClear, format!("{held:?} is left"));
                }
            }

            for (n, write) in self.model.written.iter().enumerate() {
                let kept = all.iter().any(|state| state.durable.has(n));
                let known = state.seen.has(n) || state.covered.has(n);
                if write.is_confirmed && kept && !known {
                    return failure(Invariant::NoLostWrite, self.model.name(n));
                }
            }
        }
        Ok(())
    }
}

fn dots(view: &View) -> Vec<base::Version> {
    view.held.iter().map(|held| held.dot).collect()
}

/// The maximum number of messages that one input may cause, for clusters of the simulated sizes.
const SENDS: usize = 64;

fn bounded(node: &Replica) -> Result<(), Failure> {
    let most = node.store().config().packet_size;
    if node.longest() > most {
        let details = format!("a datagram of {} bytes", node.longest());
        return Err((Invariant::Bounded, details));
    }
    if node.most_sends() > SENDS {
        let details = format!("{} messages at once", node.most_sends());
        return Err((Invariant::Bounded, details));
    }
    Ok(())
}
