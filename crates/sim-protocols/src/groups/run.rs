//! Lets a course happen and checks every promise after every step.

use std::collections::VecDeque;

use base::{Duration, Time};
use rebalanser::protocol::Defect;
use rebalanser::protocol::record::Keys;
use registry::{Change, Op};

use super::course::{Course, Deed};
use super::judge::{Broken, Judge, Promise};
use super::member::{Call, Lives, Observation, Process, Shell};
use super::post::Post;
use super::server::{Agreed, Server};
use world::Trace;
use world::{Boot, DiskAfter, Fault, Happened, Host, Step, World, cut_down};

/// What a run showed.
#[derive(Clone, Debug)]
pub struct Report {
    /// The first promise that did not hold.
    pub broken: Option<Broken>,
    /// The last lines; as many as were asked for.
    pub trace: Trace,
    /// How many steps the world took.
    pub steps: u64,
    /// How often work was started.
    pub starts: u64,
}

/// Runs a course to its end or to the first broken promise.
#[must_use]
pub fn run(course: &Course, keep: usize) -> Report {
    let quorum = Agreed::new();
    let mut judge = Judge::new(course, quorum.clone());
    let post = Post::default();
    let of = course.clone();
    let lives: Vec<Lives> = (0..course.plan.hosts).map(|_| Lives::default()).collect();
    let world = World::new(course.plan.clone(), move |boot| {
        process(&of, &boot, &post, &quorum, &lives[boot.host.index()])
    });
    let mut room = Room::new(course, world);
    let mut report = Report {
        broken: None,
        trace: Trace::new(keep),
        steps: 0,
        starts: 0,
    };
    while let Some(step) = room.world.step() {
        report.steps += 1;
        let starts = step
            .observed
            .iter()
            .filter(|w| matches!(w, Observation::Started { .. }));
        report.starts += starts.count() as u64;
        if keep > 0 {
            write(&mut report.trace, &step);
        }
        if let Some(found) = judge.after(&room.world, &step) {
            report.trace.line(step.at, || found.to_string());
            report.broken = Some(found);
            return report;
        }
        if judge.is_done() {
            return report;
        }
        room.answer(&step);
    }
    report.broken = Some(judge.unfinished());
    report
}

/// The course with only those deeds that `promise` needs to break. What ends the bad times stays: without it hardly any
/// promise would hold.
#[must_use]
pub fn least(course: &Course, promise: Promise) -> Course {
    let calm = course.plan.calm_from;
    let (bad, good): (Vec<_>, Vec<_>) = course.deeds.iter().cloned().partition(|d| d.0 < calm);
    let with = |deeds: &[(Time, Deed)]| Course {
        deeds: [deeds, &good].concat(),
        ..course.clone()
    };
    let breaks = |deeds: &[(Time, Deed)]| {
        let broken = run(&with(deeds), 0).broken;
        broken.is_some_and(|broken| broken.promise == promise)
    };
    with(&cut_down(&bad, breaks))
}

fn process(
    course: &Course,
    boot: &Boot,
    post: &Post,
    quorum: &super::server::Quorum,
    lives: &Lives,
) -> Process {
    if boot.host.0 < course.servers {
        let server = Server::new(quorum.clone(), post.clone(), boot.seed);
        return Process::Server(Box::new(server));
    }
    let mut config = course.config.clone();
    let is_namesake = course.namesakes && boot.host.0 == course.plan.hosts - 1;
    let number = boot.host.0 - u32::from(is_namesake);
    config.name = course.named.then(|| format!("m{number}").into());
    let servers = (0..course.servers).map(|at| Host(at).address(0)).collect();
    let shell = Shell::new(boot, config, course, servers, post.clone(), lives.clone());
    Process::Member(Box::new(shell))
}

/// The world and the people in it.
struct Room {
    world: World<Process>,
    deeds: VecDeque<(Time, Deed)>,
    away: Vec<Duration>,
    servers: u32,
    keys: Keys,
    lock_goes: bool,
}

/// How long a process is away that ended itself.
const TRY_AGAIN: Duration = Duration::from_millis(500);

impl Room {
    fn new(course: &Course, world: World<Process>) -> Self {
        let mut room = Self {
            world,
            deeds: course.deeds.iter().cloned().collect(),
            away: vec![TRY_AGAIN; course.plan.hosts as usize],
            servers: course.servers,
            keys: Keys::new(&course.config.group),
            lock_goes: course.config.defect == Some(Defect::LockGoesWithResource),
        };
        for resource in 0..course.resources {
            room.add(Time::ZERO, resource);
        }
        room
    }

    fn write(&mut self, at: Time, changes: Vec<Change>) {
        let compares = Vec::new();
        let call = Call::Write(Op::Write { compares, changes });
        // Whichever server runs: the first may be down, and the same write twice harms nobody.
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
        if self.lock_goes {
            changes.push(Change::Delete(self.keys.lock(&name)));
        }
        self.write(at, changes);
    }

    fn answer(&mut self, step: &Step<Process>) {
        if let Some(host) = step.host {
            for observation in &step.observed {
                if matches!(observation, Observation::Left | Observation::Exits) {
                    let away = self.away[host.index()];
                    let crash = Fault::Crash(host, away, DiskAfter::Kept);
                    self.world.fault_at(step.at, crash);
                }
            }
        }
        while let Some((_, deed)) = self.deeds.pop_front_if(|(at, _)| *at <= step.at) {
            self.act(step.at, deed);
        }
    }

    fn act(&mut self, now: Time, deed: Deed) {
        let all = 0..self.servers;
        match deed {
            Deed::Fault(fault) => self.world.fault_at(now, fault),
            Deed::Renew(resource, after) => {
                self.remove(now, resource);
                self.add(now + after, resource);
            }
            Deed::Remove(resource) => self.remove(now, resource),
            Deed::Leave(host, away) => {
                self.away[host.index()] = away;
                self.world.call_at(now, host, Call::Leave);
            }
            Deed::LoseLeader(span) => {
                for server in all {
                    let call = Call::LoseLeader(span);
                    self.world.call_at(now, Host(server), call);
                }
            }
            Deed::BackUp => self.world.call_at(now, Host(0), Call::BackUp),
            Deed::Restore(wiped) => self.world.call_at(now, Host(0), Call::Restore(wiped)),
        }
    }
}

fn write(trace: &mut Trace, step: &Step<Process>) {
    let quiet = matches!(step.what, Happened::Received(..) | Happened::Ticked);
    if quiet && step.observed.is_empty() {
        return;
    }
    trace.line(step.at, || {
        let host = step
            .host
            .map_or_else(|| "all".to_owned(), |h| format!("n{}", h.0));
        let mut line = match &step.what {
            Happened::Received(from, ..) => format!("{host} hears {}", from.ip()),
            what => format!("{host} {what:?}"),
        };
        for observation in &step.observed {
            line += &match observation {
                Observation::Said(said) => format!("; {said}"),
                other => format!("; {other:?}"),
            };
        }
        line
    });
}
