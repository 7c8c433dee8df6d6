//! What is promised, and whether it holds after every step.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

use base::{Duration, Time};
use rebalanser::protocol::record::Keys;
use rebalanser::protocol::{Life, Name, Said, Strategy, View};

use super::course::{Course, Kind};
use super::member::{Observation, Process};
use super::server::Quorum;
use world::{Happened, Host, Step, World};

/// What must hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Promise {
    /// Nobody starts work on a resource before another's stop has returned.
    NoOverlap,
    /// Every start has a larger token than all earlier ones on that resource.
    TokensRise,
    /// Once nothing fails any more, every resource is worked on by exactly one member.
    Served,
    /// And their numbers differ by one at most.
    Even,
    /// Work that moves nowhere is not stopped.
    Undisturbed,
    /// Who is in reach of the registry and not standing still is never evicted.
    Stays,
    /// With the global barrier nobody starts in a round before all have stopped for it.
    Barrier,
    /// Nobody starts what it knows to be another's.
    Planned,
    /// A process is one member, not two.
    OneLife,
    /// At rest, the registry holds no key of a removed resource or a departed member.
    Collected,
}

/// A promise that did not hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broken {
    /// Which.
    pub promise: Promise,
    /// What was seen.
    pub seen: String,
}

impl fmt::Display for Broken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.promise, self.seen)
    }
}

#[derive(Clone, Copy, Debug)]
struct Run {
    host: Host,
    token: u64,
    round: u64,
    stops: bool,
}

pub(super) struct Judge {
    kind: Kind,
    strategy: Strategy,
    quorum: Quorum,
    keys: Keys,
    works: BTreeMap<Name, Vec<Run>>,
    tokens: BTreeMap<Name, u64>,
    lives: BTreeMap<Life, (Host, u64)>,
    /// The registry's entries at the last look, and what they mean.
    parsed: RefCell<(Vec<registry::Entry>, Rc<View>)>,
    looks: Time,
    /// From here on all must be served.
    settled: Time,
    bound: Duration,
}

const LOOK_EVERY: Duration = Duration::from_millis(250);

impl Judge {
    pub(super) fn new(course: &Course, quorum: Quorum) -> Self {
        Self {
            kind: course.kind,
            strategy: course.config.strategy,
            quorum,
            keys: Keys::new(&course.config.group),
            works: BTreeMap::new(),
            tokens: BTreeMap::new(),
            lives: BTreeMap::new(),
            parsed: RefCell::default(),
            looks: Time::ZERO,
            settled: course.plan.calm_from + course.bound(),
            bound: course.bound(),
        }
    }

    pub(super) fn after(&mut self, world: &World<Process>, step: &Step<Process>) -> Option<Broken> {
        if let Some(host) = step.host {
            if matches!(step.what, Happened::Crashed) {
                self.ends_all(host);
            }
            if let Some(Process::Member(shell)) = world.node(host) {
                self.lives.insert(shell.life(), (host, world.life(host)));
            }
            for observation in &step.observed {
                let broken = self.hear(host, observation);
                if broken.is_some() {
                    return broken;
                }
            }
        }
        if step.at < self.looks {
            return None;
        }
        self.looks = step.at + LOOK_EVERY;
        let view = self.truth();
        let ghost = self.ghost(world, &view);
        // The end of a backoff moves a resource, like a fault does.
        let mut resources = view.resources.keys();
        if resources.any(|name| view.failing_on(name).next().is_some()) {
            self.settled = self.settled.max(step.at + self.bound);
        }
        if ghost.is_some() || step.at < self.settled {
            return ghost;
        }
        self.unserved(&view).or_else(|| self.garbage(&view))
    }

    /// Whether the group has been checked at rest for a second.
    pub(super) fn is_done(&self) -> bool {
        self.looks >= self.settled + Duration::from_secs(1)
    }

    /// What is wrong with a run that ends before [`Self::is_done`].
    pub(super) fn unfinished(&self) -> Broken {
        broken(
            Promise::Served,
            format!(
                "work still counts as failing; at rest only at {:?}",
                self.settled
            ),
        )
    }

    fn garbage(&self, view: &View) -> Option<Broken> {
        let (agreed, shared) = (self.quorum.borrow(), self.keys.shared());
        let is_garbage = |key: &&str| match key[shared.len()..].split_once('/') {
            None | Some(("member" | "resource", _)) => false,
            Some(("stopped", member)) => !view.cards.contains_key(member),
            Some((_, resource)) => !view.resources.contains_key(resource),
        };
        let mut keys = agreed.state.entries(&shared).map(|entry| &*entry.key);
        let key = keys.find(is_garbage)?;
        Some(broken(Promise::Collected, key.to_owned()))
    }

    /// The group as the registry has it. Parsed anew only after a change, which most looks don't find.
    fn truth(&self) -> Rc<View> {
        let mut parsed = self.parsed.borrow_mut();
        let (agreed, shared) = (self.quorum.borrow(), self.keys.shared());
        if !agreed.state.entries(&shared).eq(&parsed.0) {
            let entries: Vec<_> = agreed.state.entries(&shared).cloned().collect();
            let view = Rc::new(View::of(&self.keys, &entries));
            *parsed = (entries, view);
        }
        Rc::clone(&parsed.1)
    }

    fn ends_all(&mut self, host: Host) {
        for runs in self.works.values_mut() {
            runs.retain(|run| run.host != host);
        }
    }

    fn hear(&mut self, host: Host, observation: &Observation) -> Option<Broken> {
        match observation {
            Observation::Started {
                resource,
                token,
                round,
                planned,
            } => {
                let run = Run {
                    host,
                    token: *token,
                    round: *round,
                    stops: false,
                };
                let broken = self.started(resource, run, *planned);
                self.works.entry(resource.clone()).or_default().push(run);
                broken
            }
            Observation::Told(name) => {
                self.stops(host, name);
                None
            }
            Observation::Disturbed(name) => {
                self.stops(host, name);
                let calm = self.strategy == Strategy::Handover && !self.is_forgotten(host, name);
                calm.then(|| broken(Promise::Undisturbed, format!("{name} on n{}", host.0)))
            }
            Observation::Ended(name, token) => {
                let runs = self.works.entry(name.clone()).or_default();
                runs.retain(|run| (run.host, run.token) != (host, *token));
                None
            }
            Observation::Exits => {
                self.ends_all(host);
                None
            }
            Observation::Said(Said::Lost { .. }) if self.kind == Kind::Calm => {
                Some(broken(Promise::Stays, format!("n{} was evicted", host.0)))
            }
            Observation::Said(_) | Observation::Left => None,
        }
    }

    /// Whether a restored registry does not know that this member has the resource: then it must stop.
    fn is_forgotten(&self, host: Host, name: &Name) -> bool {
        let view = self.truth();
        let holder = view.locks.get(name).and_then(|lock| lock.value.holder);
        let holder = holder.and_then(|life| self.lives.get(&life));
        self.kind == Kind::Restored && holder.is_none_or(|(holder, _)| *holder != host)
    }

    fn stops(&mut self, host: Host, name: &Name) {
        for run in self.works.entry(name.clone()).or_default() {
            run.stops |= run.host == host;
        }
    }

    fn started(&mut self, name: &Name, run: Run, planned: bool) -> Option<Broken> {
        let at = |other: &Run| {
            let (host, other_host) = (run.host.0, other.host.0);
            format!(
                "{name} by n{host} under {} beside n{other_host} under {}",
                run.token, other.token
            )
        };
        let last = self.tokens.insert(name.clone(), run.token).unwrap_or(0);
        if run.token <= last {
            return Some(broken(
                Promise::TokensRise,
                format!("{name} by n{} under {} after {last}", run.host.0, run.token),
            ));
        }
        let only_tokens = matches!(self.kind, Kind::Wild | Kind::Restored);
        let beside = self.works.get(name).and_then(|runs| runs.first());
        if let Some(other) = beside.filter(|_| !only_tokens) {
            return Some(broken(Promise::NoOverlap, at(other)));
        }
        if !planned {
            return Some(broken(
                Promise::Planned,
                format!("{name} by n{}", run.host.0),
            ));
        }
        let mut earlier = self.works.values().flatten();
        let earlier = earlier.find(|other| other.round < run.round && other.host != run.host);
        let barrier = self.strategy == Strategy::GlobalBarrier && !only_tokens;
        earlier
            .filter(|_| barrier)
            .map(|other| broken(Promise::Barrier, at(other)))
    }

    /// A life in the group that its process knows nothing of.
    fn ghost(&self, world: &World<Process>, view: &View) -> Option<Broken> {
        if self.kind == Kind::Restored {
            return None;
        }
        let lives = view.cards.iter().filter_map(|(name, card)| {
            let life = card.value.life?;
            Some((name, life, *self.lives.get(&life)?))
        });
        for (name, life, (host, boot)) in lives {
            let Some(Process::Member(shell)) = world.node(host) else {
                continue;
            };
            if world.life(host) == boot && shell.life() != life {
                let seen = format!("{name} is n{}, which is {}", host.0, shell.name());
                return Some(broken(Promise::OneLife, seen));
            }
        }
        None
    }

    fn unserved(&self, view: &View) -> Option<Broken> {
        let mut counts: BTreeMap<Host, usize> = BTreeMap::new();
        for name in view.resources.keys() {
            let runs = self.works.get(name).map_or(&[][..], |runs| runs);
            let [
                Run {
                    host, stops: false, ..
                },
            ] = runs
            else {
                let seen = format!("{name}: {runs:?}, planned {:?}", view.targets.get(name));
                return Some(broken(Promise::Served, seen));
            };
            *counts.entry(*host).or_default() += 1;
        }
        let members = view.cards.len();
        let most = counts.values().max().copied().unwrap_or(0);
        let least = if counts.len() < members {
            0
        } else {
            counts.values().min().copied().unwrap_or(0)
        };
        (most > least + 1).then(|| broken(Promise::Even, format!("{counts:?} of {members}")))
    }
}

const fn broken(promise: Promise, seen: String) -> Broken {
    Broken { promise, seen }
}
