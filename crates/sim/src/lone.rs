//! One node on a machine in trouble: paused, starved, cut off, out of descriptors, killed.
//!
//! The node is the same as in [`crate::fleet`]. With nobody else to check its targets, every check
//! and every verdict can be accounted for, so the [`Promise`]s here are exact where a fleet's allow
//! for takeovers. [`Plan::draw`] draws targets and faults, [`run`] lets them happen, and [`shrink`]
//! cuts a failing plan down.

mod flight;
mod plan;
mod process;
mod promises;
mod reference;
mod subject;
mod watch;

pub use plan::{Fault, Plan};
pub use promises::{Broken, Promise};
pub use subject::EdgeDefect;

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Duration, Rng, Time};
use health::{Definition, Finding, Input, Reason};
use world::{Agenda, Host, Trace, World};

use crate::target::{Mood, Server};
use plan::{edit, random_definition};
use process::Process;
use promises::Ledger;
use reference::Reading;
use subject::{Errand, Subject};
use watch::Watch;

/// The only machine.
const HOST: Host = Host(0);

/// What a run yielded.
#[derive(Debug)]
pub struct Report {
    /// The first promise that broke, if any.
    pub broken: Option<Broken>,
    /// The course of the run.
    pub trace: Trace,
    /// Checks started.
    pub checks: u64,
    /// Transitions to down that were shown.
    pub downs: u64,
    /// Restarts of the process.
    pub restarts: u64,
    /// Outcomes that the node held to be inconclusive.
    pub inconclusive: u64,
}

/// What happens outside the machine, whether its process runs or not.
#[derive(Clone, Debug)]
enum Happening {
    Fault(Fault),
    /// A server begins or ends to misbehave.
    Mood(Arc<str>),
    /// A target must be shown as it is by now, unless the watch with this number was replaced.
    Verify(Arc<str>, u64),
}

/// The machine, its targets, and what is expected of the node.
struct Run {
    world: World<Subject>,
    agenda: Agenda<Happening>,
    in_flight_max: u32,
    rng: Rng,
    /// By how much the wall clock has jumped in all.
    jumped_ms: i64,
    servers: BTreeMap<Arc<str>, Server>,
    file: Vec<Arc<Definition>>,
    process: Option<Process>,
    /// The end of the last fault that may delay or skip checks.
    disturbed_until: Time,
    /// The number of the last cut of the uplink, and when it ends.
    cut: (u64, Time),
    cut_from: Time,
    /// When the last room was taken.
    crowded_at: Time,
    starve_until: Time,
    no_descriptors_until: Time,
    watches: BTreeMap<Arc<str>, Watch>,
    readings: BTreeMap<Arc<str>, Reading>,
    /// What the counters were when the process stopped in order; they must come back.
    farewell: BTreeMap<Arc<str>, (Arc<Definition>, health::Explanation)>,
    ledger: Ledger,
    report: Report,
    requests: u64,
    /// How many watches were begun.
    watched: u64,
}

/// Lets a plan happen; keeps the last `trace_lines` lines of the trace.
#[must_use]
pub fn run(plan: &Plan, edge_defect: Option<EdgeDefect>, trace_lines: usize) -> Report {
    let mut run = Run::new(plan, edge_defect, trace_lines);
    let end = Time::ZERO + plan.span;
    while run.ledger.broken.is_none() {
        let until = run.agenda.next_at().map_or(end, |at| at.min(end));
        let step = run.world.step_until(until);
        run.ledger.at(run.now());
        if let Some(step) = step {
            run.stepped(step);
        } else if let Some((_, happening)) = run.agenda.pop_due(end) {
            run.happen(happening);
        } else {
            break;
        }
    }
    run.finish()
}

/// The plan with only those faults that `promise` needs to break.
#[must_use]
pub fn shrink(plan: &Plan, edge_defect: Option<EdgeDefect>, promise: Promise) -> Plan {
    let with = |faults: &[(Time, Fault)]| Plan {
        faults: faults.to_vec(),
        ..plan.clone()
    };
    with(&world::cut_down(&plan.faults, |faults| {
        let broken = run(&with(faults), edge_defect, 0).broken;
        broken.is_some_and(|broken| broken.promise == promise)
    }))
}

impl Run {
    fn new(plan: &Plan, edge_defect: Option<EdgeDefect>, trace_lines: usize) -> Self {
        let in_flight_max = plan.in_flight_max;
        let machine = world::Plan::calm(plan.seed, 1, plan.span);
        let mut run = Self {
            world: World::new(machine, move |boot| {
                Subject::new(boot.seed, in_flight_max, edge_defect)
            }),
            agenda: Agenda::default(),
            in_flight_max,
            rng: Rng::new(plan.seed),
            jumped_ms: 0,
            servers: plan.servers.clone(),
            file: plan.file.clone(),
            process: None,
            disturbed_until: Time::ZERO,
            cut: (0, Time::ZERO),
            cut_from: Time::ZERO,
            crowded_at: Time::ZERO,
            starve_until: Time::ZERO,
            no_descriptors_until: Time::ZERO,
            watches: BTreeMap::new(),
            readings: BTreeMap::new(),
            farewell: BTreeMap::new(),
            ledger: Ledger::default(),
            report: Report {
                broken: None,
                trace: Trace::new(trace_lines),
                checks: 0,
                downs: 0,
                restarts: 0,
                inconclusive: 0,
            },
            requests: 0,
            watched: 0,
        };
        for (at, fault) in plan.faults.iter().cloned() {
            if let Fault::Outage(name, mood, span) = fault {
                if let Some(server) = run.servers.get_mut(&name) {
                    server.moods.push((at, at + span, mood));
                }
                run.agenda.push(at, Happening::Mood(Arc::clone(&name)));
                run.agenda.push(at + span, Happening::Mood(name));
            } else {
                run.agenda.push(at, Happening::Fault(fault));
            }
        }
        run
    }

    const fn now(&self) -> Time {
        self.world.now()
    }

    fn note(&mut self, text: impl FnOnce() -> String) {
        self.report.trace.line(self.world.now(), text);
    }

    fn happen(&mut self, happening: Happening) {
        match happening {
            Happening::Fault(fault) => self.fault(fault),
            Happening::Mood(name) => {
                let mood = self
                    .servers
                    .get(&name)
                    .map(|server| server.mood(self.now()));
                self.note(|| format!("server {name} is {mood:?}"));
                self.watch(&name);
            }
            Happening::Verify(name, token) => self.verify(&name, token),
        }
    }

    fn for_node(&mut self, at: Time, what: Errand) {
        self.world.reply_at(at, HOST, what);
    }

    fn disturb(&mut self, span: Duration) {
        self.disturbed_until = self.disturbed_until.max(self.now() + span);
    }

    fn fault(&mut self, fault: Fault) {
        self.note(|| format!("FAULT {fault:?}"));
        match fault {
            Fault::Pause(span) => {
                self.disturb(span);
                self.stall(span);
            }
            Fault::Starve(span) => {
                self.disturb(span + Duration::from_millis(80));
                self.starve_until = self.starve_until.max(self.now() + span);
            }
            Fault::JumpWall(by_ms) => {
                // Up to a second until it is heard; then small jumps are slewed for some seconds.
                let span = if by_ms.abs() <= 1_000 { 14 } else { 2 };
                self.disturb(Duration::from_secs(span));
                self.jumped_ms += by_ms;
            }
            Fault::CutUplink(span) => {
                self.disturb(span);
                self.cut_from = self.now();
                self.cut = (self.cut.0 + 1, self.cut.1.max(self.now() + span));
                self.cut_flights();
            }
            Fault::NoDescriptors(span) => {
                self.disturb(span);
                self.no_descriptors_until = self.no_descriptors_until.max(self.now() + span);
            }
            Fault::SlowDisk(span) => {
                self.disturb(span + Duration::from_millis(500));
                let by = Duration::from_millis(50 + self.rng.below(450));
                self.world.inflict(world::Fault::SlowDisk(HOST, by, span));
            }
            Fault::Crash => {
                self.end_process();
                self.disturb(Duration::from_millis(200));
            }
            Fault::Stop => self.stop_process(),
            Fault::Reload(word) => {
                self.file = edit(&mut Rng::new(word), &self.file);
                let input = Input::Load(self.file.clone().into());
                self.for_node(self.now(), Errand::Give(input));
            }
            Fault::Put(word) => {
                let mut rng = Rng::new(word);
                let name = api_name(&mut rng);
                let definition = Arc::new(random_definition(&mut rng, &name));
                self.requests += 1;
                let request = health::Request(self.requests);
                self.for_node(self.now(), Errand::Give(Input::Put(request, definition)));
            }
            Fault::Delete(word) => {
                let name = api_name(&mut Rng::new(word)).into();
                self.requests += 1;
                let request = health::Request(self.requests);
                self.for_node(self.now(), Errand::Give(Input::Delete(request, name)));
            }
            Fault::Outage(..) => {}
        }
    }

    fn is_cut(&self) -> bool {
        self.now() < self.cut.1
    }

    /// The server of this name; made up if nobody planned it.
    fn server(&mut self, name: &Arc<str>) -> &Server {
        self.servers.entry(Arc::clone(name)).or_insert_with(|| {
            let mut rng = Rng::new(base::hash64(name.as_bytes()));
            Server::random(&mut rng, Duration::from_millis(100))
        })
    }

    fn finish(mut self) -> Report {
        if self.ledger.broken.is_none() {
            self.nobody_starved();
        }
        let broken = self.ledger.broken.take();
        if let Some(broken) = &broken {
            self.report
                .trace
                .line(self.world.now(), || format!("BROKEN {broken}"));
        }
        Report {
            broken,
            ..self.report
        }
    }
}

/// Some names are in the file too, so that one shadows the other.
fn api_name(rng: &mut Rng) -> String {
    if rng.chance(25) {
        format!("t{}", rng.below(10))
    } else {
        format!("api{}", rng.below(5))
    }
}

const fn is_failing(mood: Mood, timeout: Duration) -> Option<bool> {
    match mood {
        Mood::Up => Some(false),
        Mood::Refusing | Mood::Silent | Mood::Unavailable => Some(true),
        Mood::Slow(after) => {
            let (after, timeout) = (after.as_micros(), timeout.as_micros());
            if after > timeout + 10_000 {
                Some(true)
            } else if after + 10_000 < timeout {
                Some(false)
            } else {
                None
            }
        }
        Mood::Flapping(_) => None,
    }
}

const GAVE_UP: Finding = Finding::Failed(Reason::ClosedEarly);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fleet_without_faults_goes_up_and_stays_so() {
        let mut plan = Plan::draw(1);
        plan.faults.clear();
        let report = run(&plan, None, 50);
        assert_eq!(report.broken, None, "{}", report.trace);
        assert_eq!((report.downs, report.restarts), (0, 0));
        assert!(report.checks > 100);
    }

    #[test]
    fn slow_servers_fail_only_beyond_the_timeout() {
        let second = Duration::from_secs(1);
        assert_eq!(is_failing(Mood::Slow(second * 2), second), Some(true));
        assert_eq!(is_failing(Mood::Slow(second / 2), second), Some(false));
        assert_eq!(is_failing(Mood::Slow(second), second), None);
    }
}
