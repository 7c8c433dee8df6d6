//! Checks rebalanser's invariants after every step.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::rc::Rc;

use base::{Duration, Time};
use rebalanser::protocol::record::Keys;
use rebalanser::protocol::{LogEvent, Name, SessionId, Strategy, View};

use super::member::{Observation, Process};
use super::scenario::{Kind, Scenario};
use super::server::Quorum;
use world::{Happened, Host, Step, World};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Invariant {
    /// No member starts work on a resource before another member's stop has completed.
    NoOverlap,
    /// Every start has a larger token than all earlier ones on that resource.
    TokensRise,
    /// After the faults have ended, exactly one member makes progress on each resource, and the status shows it.
    Served,
    /// The status shows a resource as served only after the application has acknowledged its start.
    HonestStatus,
    /// After the faults have ended, the group has every declared resource, and no other if the lists are equal.
    Declared,
    /// After the faults have ended, the members' resource counts differ by at most one.
    Even,
    /// Work on a resource that does not move is not stopped.
    NoNeedlessStop,
    /// A member that can reach the registry and is not stalled is never evicted.
    NoFalseEviction,
    /// With the global barrier, no member starts work in a round before all have stopped for it.
    Barrier,
    /// No member starts a resource that its own view assigns to another member.
    StartsOnlyAssigned,
    /// A process has at most one session in the group.
    OneLife,
    /// In a stable group, the registry holds no key of a removed resource or a departed member.
    NoGarbage,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub invariant: Invariant,
    pub details: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.invariant, self.details)
    }
}

#[derive(Clone, Copy, Debug)]
struct Run {
    host: Host,
    token: u64,
    round: u64,
    stops: bool,
    hangs: bool,
}

pub(super) struct Checker {
    kind: Kind,
    strategy: Strategy,
    quorum: Quorum,
    keys: Keys,
    works: BTreeMap<Name, Vec<Run>>,
    tokens: BTreeMap<Name, u64>,
    acknowledged: BTreeSet<(Name, u64)>,
    /// The list that the member on each host declares.
    lists: Vec<Option<Vec<String>>>,
    sessions: BTreeMap<SessionId, (Host, u64)>,
    /// The registry's entries at the last check, and the view that was parsed from them.
    parsed: RefCell<(Vec<registry::Entry>, Rc<View>)>,
    next_check: Time,
    /// From this time on, all resources must be served.
    settled: Time,
    bound: Duration,
}

const CHECK_INTERVAL: Duration = Duration::from_millis(250);

impl Checker {
    pub(super) fn new(scenario: &Scenario, quorum: Quorum) -> Self {
        Self {
            kind: scenario.kind,
            strategy: scenario.config.strategy,
            quorum,
            keys: Keys::new(&scenario.config.group),
            works: BTreeMap::new(),
            tokens: BTreeMap::new(),
            acknowledged: BTreeSet::new(),
            lists: Vec::from_iter((0..scenario.plan.hosts).map(|at| scenario.list(Host(at)))),
            sessions: BTreeMap::new(),
            parsed: RefCell::default(),
            next_check: Time::ZERO,
            settled: scenario.plan.healthy_from + scenario.bound(),
            bound: scenario.bound(),
        }
    }

    pub(super) fn after(
        &mut self,
        world: &World<Process>,
        step: &Step<Process>,
    ) -> Option<Violation> {
        if let Some(host) = step.host {
            if matches!(step.what, Happened::Crashed) {
                self.ends_all(host);
            }
            if let Some(Process::Member(member)) = world.node(host) {
                self.sessions
                    .insert(member.session_id(), (host, world.boot_count(host)));
            }
            for observation in &step.observed {
                let violation = self.observe(host, observation);
                if violation.is_some() {
                    return violation;
                }
            }
        }

        if step.at < self.next_check {
            return None;
        }
        self.next_check = step.at + CHECK_INTERVAL;

        let view = self.registry_view();
        let found = (self.stale_session(world, &view)).or_else(|| self.served_early(&view));

        // The end of a backoff moves a resource, like a fault does.
        let mut resources = view.resources.keys();
        if resources.any(|name| view.failing_on(name).next().is_some()) {
            self.settled = self.settled.max(step.at + self.bound);
        }

        if found.is_some() || step.at < self.settled {
            return found;
        }
        (self.undeclared(&view))
            .or_else(|| self.unserved(&view))
            .or_else(|| self.garbage(&view))
    }

    fn served_early(&self, view: &View) -> Option<Violation> {
        let mut served = view.locks.iter().filter(|(name, _)| view.is_served(name));
        let (name, _) = served.find(|(name, it)| {
            !self
                .acknowledged
                .contains(&((*name).clone(), it.value.token))
        })?;
        Some(violation(Invariant::HonestStatus, name.to_string()))
    }

    fn undeclared(&self, view: &View) -> Option<Violation> {
        let sessions = view.cards.values().filter_map(|card| card.value.life);
        let lists =
            sessions.filter_map(|it| self.lists[self.sessions.get(&it)?.0.index()].as_ref());
        let lists = BTreeSet::from_iter(lists);
        let declared = BTreeSet::from_iter(lists.iter().copied().flatten().map(String::as_str));
        let listed = BTreeSet::from_iter(view.resources.keys().map(|name| &**name));
        let holds = declared.is_subset(&listed) && (lists.len() != 1 || declared == listed);
        (!holds).then(|| violation(Invariant::Declared, format!("{listed:?} for {lists:?}")))
    }

    /// Whether the stable group has been checked for a second.
    pub(super) fn is_done(&self) -> bool {
        self.next_check >= self.settled + Duration::from_secs(1)
    }

    /// The violation for a run that ends before [`Self::is_done`].
    pub(super) fn unfinished(&self) -> Violation {
        violation(
            Invariant::Served,
            format!(
                "work still counts as failing; stable only at {:?}",
                self.settled
            ),
        )
    }

    fn garbage(&self, view: &View) -> Option<Violation> {
        let (shared_state, shared) = (self.quorum.borrow(), self.keys.shared());
        let is_garbage = |key: &&str| match key[shared.len()..].split_once('/') {
            None | Some(("member" | "resource", _)) => false,
            Some(("stopped", member)) => !view.cards.contains_key(member),
            Some(("lost", resource)) => view.resources.contains_key(resource),
            Some((_, resource)) => !view.resources.contains_key(resource),
        };
        let mut keys = shared_state.state.entries(&shared).map(|entry| &*entry.key);
        let key = keys.find(is_garbage)?;
        Some(violation(Invariant::NoGarbage, key.to_owned()))
    }

    /// The group's state in the registry. It is cached, because most checks find no change.
    fn registry_view(&self) -> Rc<View> {
        let mut parsed = self.parsed.borrow_mut();
        let (shared_state, shared) = (self.quorum.borrow(), self.keys.shared());
        if !shared_state.state.entries(&shared).eq(&parsed.0) {
            let entries: Vec<_> = shared_state.state.entries(&shared).cloned().collect();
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

    fn observe(&mut self, host: Host, observation: &Observation) -> Option<Violation> {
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
                    hangs: false,
                };
                let violation = self.started(resource, run, *planned);
                self.works.entry(resource.clone()).or_default().push(run);
                violation
            }
            Observation::Acknowledged(name, token) => {
                self.acknowledged.insert((name.clone(), *token));
                None
            }
            Observation::Hangs(name, token) => {
                let runs = self.works.entry(name.clone()).or_default();
                runs.iter_mut()
                    .for_each(|run| run.hangs |= run.token == *token);
                None
            }
            Observation::StopRequested(name) => {
                self.stops(host, name);
                None
            }
            Observation::StoppedNeedlessly(name) => {
                self.stops(host, name);
                let is_violation =
                    self.strategy == Strategy::Handover && !self.is_forgotten(host, name);
                is_violation
                    .then(|| violation(Invariant::NoNeedlessStop, format!("{name} on n{}", host.0)))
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
            Observation::Logged(LogEvent::Lost { .. }) if self.kind == Kind::NoFaults => {
                Some(violation(
                    Invariant::NoFalseEviction,
                    format!("n{} was evicted", host.0),
                ))
            }
            Observation::Logged(_) | Observation::Left => None,
        }
    }

    /// Whether a restored registry has lost this member's lock, which forces the work to stop.
    fn is_forgotten(&self, host: Host, name: &Name) -> bool {
        let view = self.registry_view();
        let holder = view.locks.get(name).and_then(|lock| lock.value.holder);
        let holder = holder.and_then(|session_id| self.sessions.get(&session_id));
        self.kind == Kind::Restored && holder.is_none_or(|(holder, _)| *holder != host)
    }

    fn stops(&mut self, host: Host, name: &Name) {
        for run in self.works.entry(name.clone()).or_default() {
            run.stops |= run.host == host;
        }
    }

    fn started(&mut self, name: &Name, run: Run, planned: bool) -> Option<Violation> {
        let at = |other: &Run| {
            let (host, other_host) = (run.host.0, other.host.0);
            format!(
                "{name} by n{host} under {} while it runs on n{other_host} under {}",
                run.token, other.token
            )
        };

        let last = self.tokens.insert(name.clone(), run.token).unwrap_or(0);
        if run.token <= last {
            return Some(violation(
                Invariant::TokensRise,
                format!("{name} by n{} under {} after {last}", run.host.0, run.token),
            ));
        }

        let only_tokens = matches!(self.kind, Kind::LongPauses | Kind::Restored);
        let running = self.works.get(name).and_then(|runs| runs.first());
        if let Some(other) = running.filter(|_| !only_tokens) {
            return Some(violation(Invariant::NoOverlap, at(other)));
        }
        if !planned {
            return Some(violation(
                Invariant::StartsOnlyAssigned,
                format!("{name} by n{}", run.host.0),
            ));
        }

        let mut earlier = self.works.values().flatten();
        let earlier = earlier.find(|other| other.round < run.round && other.host != run.host);
        let barrier = self.strategy == Strategy::GlobalBarrier && !only_tokens;
        earlier
            .filter(|_| barrier)
            .map(|other| violation(Invariant::Barrier, at(other)))
    }

    /// Finds a session that is in the group although its process has moved on to another.
    fn stale_session(&self, world: &World<Process>, view: &View) -> Option<Violation> {
        if self.kind == Kind::Restored {
            return None;
        }
        let sessions = view.cards.iter().filter_map(|(name, card)| {
            let session_id = card.value.life?;
            Some((name, session_id, *self.sessions.get(&session_id)?))
        });
        for (name, session_id, (host, boot)) in sessions {
            let Some(Process::Member(member)) = world.node(host) else {
                continue;
            };
            if world.boot_count(host) == boot && member.session_id() != session_id {
                let seen = format!("{name} is n{}, which is {}", host.0, member.name());
                return Some(violation(Invariant::OneLife, seen));
            }
        }
        None
    }

    fn unserved(&self, view: &View) -> Option<Violation> {
        let mut counts: BTreeMap<Host, usize> = BTreeMap::new();
        for name in view.resources.keys() {
            let runs = self.works.get(name).map_or(&[][..], |runs| runs);
            match runs {
                [run] if !run.stops && !run.hangs && view.is_served(name) => {
                    *counts.entry(run.host).or_default() += 1;
                }
                _ => {
                    let seen = format!("{name}: {runs:?}, planned {:?}", view.targets.get(name));
                    return Some(violation(Invariant::Served, seen));
                }
            }
        }
        let members = view.cards.len();
        let most = counts.values().max().copied().unwrap_or(0);
        let fewest = if counts.len() < members {
            0
        } else {
            counts.values().min().copied().unwrap_or(0)
        };
        (most > fewest + 1).then(|| violation(Invariant::Even, format!("{counts:?} of {members}")))
    }
}

const fn violation(invariant: Invariant, details: String) -> Violation {
    Violation { invariant, details }
}
