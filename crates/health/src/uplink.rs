//! Decides whether a failed check is evidence against its target, or against this node's network.
//!
//! A check travels a *path*. Any other host that responds on the same path proves it. Timeouts are
//! inconclusive only while several hosts on a path are silent and none responds. `uplink/rule.rs` is that
//! rule, and this file schedules its tests. `docs/internals/evidence.md` has the reasons.

mod paths;
mod rule;
mod sinks;
#[cfg(test)]
mod tests;
mod witness;

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;

use base::{Duration, NodeId, Slot, Time};
use model::{Connection, Dial, Server};

pub(crate) use paths::{Host, PathId};
use paths::{Level, Paths};
pub(crate) use rule::{Attempt, Proof, Responses, Symptom};
pub(crate) use sinks::Avoided;
use sinks::Holds;
pub(crate) use witness::Contact;
pub use witness::Finding;
use witness::{Step, Witness};

/// The least time between two rounds of tests on one path.
const ROUND_EVERY: Duration = Duration::from_secs(1);
const URGENT_ROUND_EVERY: Duration = Duration::from_millis(100);
/// How often a lost path or a silent host is tested again.
const RETEST_EVERY: Duration = Duration::from_secs(5);
/// While nothing fails, the servers of `node.uplink` take turns to get one connection this often.
const IDLE_EVERY: Duration = Duration::from_secs(40);
/// How many peers are tested on each path.
const PEERS_MAX: usize = 3;
/// How many targets are probed at once on each path.
const PROBED_MAX: usize = 2;

/// An input of [`Uplink::handle`].
#[derive(Debug)]
pub(crate) enum Input {
    Subnets(Vec<model::Subnet>),
    /// The servers of `node.uplink`.
    Configured(Vec<Arc<str>>),
    /// The servers of all sinks, each with its sink's name.
    Sinks(Vec<(Arc<str>, Server)>),
    /// The other members, live ones first. Sent once a second, also on a node without peers.
    Peers(Vec<(NodeId, Arc<str>, IpAddr)>),
    /// Test this path, or all paths.
    Suspicion(Option<PathId>),
    /// Like [`Self::Suspicion`], but sooner: a failure other than a timeout is usually the target's.
    Urgent(Option<PathId>),
    /// Contact the sinks and peers once, and test them only if that fails.
    Glance,
    /// A target on this path timed out here, but peers reached it and outvoted this node.
    Outvoted(Option<PathId>),
    /// The result of a dial, ping or probe, with a server's address. A silent peer needs no result.
    Contacted(Contact, Option<IpAddr>, Connection),
    /// The time from [`Uplink::deadline`] has been reached.
    Tick,
}

/// An output of [`Uplink::poll`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Output {
    Dial(Dial),
    Ping(NodeId),
    Probe(Slot),
    /// A test has finished, so a pending failure may be decided now.
    Progress,
    /// Failures on some path have become inconclusive (`true`), or count again.
    Cut(bool),
    /// The name of each path in use, and whether the path is lost. Emitted when that changes.
    Paths(Vec<(Arc<str>, bool)>),
    /// The set of sink servers that must not receive notifications has changed.
    Avoid(Avoided),
}

/// The state of this node's network paths.
#[derive(Debug, Default)]
pub(crate) struct Uplink {
    configured: Vec<Arc<str>>,
    sinks: Vec<(Arc<str>, Server)>,
    paths: Paths,
    /// All servers, some peers of each path, and the targets that are being probed.
    witnesses: Vec<Witness>,
    /// The number of [`Input::Outvoted`] since any target has responded.
    outvoted: u8,
    /// Identifies the current time of total silence; see [`Responses`].
    silence: u16,
    /// When a path last began to work again.
    restored: Option<Time>,
    retest_at: Time,
    idle_at: Time,
    reported: Vec<(Arc<str>, bool)>,
    holds: Holds,
    deadline: Option<Time>,
    outputs: VecDeque<Output>,
}

impl Uplink {
    pub(crate) fn handle(&mut self, now: Time, input: Input) {
        match input {
            Input::Subnets(subnets) => self.paths.subnets = subnets,
            Input::Configured(servers) => {
                self.configured = servers;
                self.replace_servers(now);
            }
            Input::Sinks(servers) => {
                self.sinks = servers;
                self.replace_servers(now);
            }
            Input::Peers(peers) => {
                self.replace_peers(&peers);
                self.retest(now);
            }
            Input::Suspicion(path) => {
                let path = path.filter(|it| !self.is_alone(*it));
                self.paths.request(path, ROUND_EVERY);
            }
            Input::Urgent(path) => self.paths.request(path, URGENT_ROUND_EVERY),
            Input::Glance => {
                for index in 0..self.witnesses.len() {
                    if !self.witnesses[index].is_configured() {
                        self.start(now, index, true);
                    }
                }
            }
            Input::Outvoted(path) => self.count_outvoted(path),
            Input::Contacted(contact, address, connection) => {
                self.contacted(now, &contact, address, &connection);
            }
            Input::Tick => {}
        }
        let is_late = |it: &&Witness| it.deadline().is_some_and(|at| at <= now);
        let late = self.witnesses.iter().filter(is_late);
        for peer in Vec::from_iter(late.map(|it| it.contact.clone())) {
            self.contacted(now, &peer, None, &Connection::Failed("".into()));
        }
        for id in self.paths.ids() {
            self.run_round(now, id);
            self.update(now, id);
        }
        self.report(now);
        let rounds = self.paths.ids().map(|id| self.round_at(id));
        let pings = self.witnesses.iter().map(Witness::deadline);
        self.deadline = rounds.chain(pings).flatten().min();
    }

    pub(crate) fn poll(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    pub(crate) const fn deadline(&self) -> Option<Time> {
        self.deadline
    }

    /// The path of a check, which is in use for `interval` from now on; `None` if it stays on this machine.
    pub(crate) fn path_of(
        &mut self,
        now: Time,
        probed: &model::outcome::Probed,
        interval: Duration,
    ) -> Option<(PathId, Host)> {
        let (id, host) = match &probed.transit.proxy {
            Some((proxy, host)) => (self.paths.through(proxy)?, *host),
            None => self
                .paths
                .locate(probed.address.filter(|_| !probed.local)?)?,
        };
        if self.paths[id].mark_used(now, interval) {
            self.replace_servers(now);
        }
        Some((id, host))
    }

    /// Whether an extra probe of this target belongs to a test.
    pub(crate) fn is_probing(&self, slot: Slot) -> bool {
        let contact = Contact::Target(slot);
        self.witnesses.iter().any(|it| it.contact == contact)
    }

    /// Stops using a target as a witness, because it cannot be probed any more.
    pub(crate) fn forget(&mut self, now: Time, slot: Slot) {
        self.paths.ids().for_each(|id| self.paths[id].forget(slot));
        if self.is_probing(slot) {
            let result = Input::Contacted(Contact::Target(slot), None, Connection::Untestable);
            self.handle(now, result);
        }
    }

    /// Keeps one witness for each server and address family, and for `node.uplink` also for each proxy in
    /// use. New ones are tested at once, so that a server that is blocked is known before a target fails.
    fn replace_servers(&mut self, now: Time) {
        let mut wanted = Vec::new();
        for address in &self.configured {
            for proxy in [None].into_iter().chain(self.paths.proxies().map(Some)) {
                let address = Arc::clone(address);
                wanted.push((None, Server { address, proxy }));
            }
        }
        let sinks = self.sinks.iter().cloned();
        wanted.extend(sinks.map(|(name, server)| (Some(name), server)));
        let is_server = |it: &mut Witness| it.server().is_some();
        let mut known = Vec::from_iter(self.witnesses.extract_if(.., is_server));
        for (sink, server) in wanted {
            let proxy = server.proxy.as_ref().map(|it| self.paths.through(it));
            for &is_ipv6 in &[false, true][..2 - usize::from(proxy.is_some())] {
                // A server counts as public until a test has found its address.
                let path = proxy.unwrap_or((!is_ipv6).then_some(PathId::PUBLIC));
                let new = Witness::of_server(sink.clone(), server.clone(), is_ipv6, path);
                if self.witnesses.iter().any(|it| it.contact == new.contact) {
                    continue;
                }
                let same = known.extract_if(.., |it| it.is_same(&new)).next();
                let is_new = same.is_none();
                self.witnesses.push(same.unwrap_or(new));
                if is_new {
                    self.start(now, self.witnesses.len() - 1, false);
                }
            }
        }
    }

    fn replace_peers(&mut self, peers: &[(NodeId, Arc<str>, IpAddr)]) {
        let is_peer = |it: &mut Witness| matches!(it.contact, Contact::Peer(_));
        let mut known = Vec::from_iter(self.witnesses.extract_if(.., is_peer));
        let first = self.witnesses.len();
        for (id, name, address) in peers {
            let Some((path, host)) = self.paths.locate(*address) else {
                continue;
            };
            let chosen = self.witnesses[first..].iter();
            if chosen.filter(|it| it.path == Some(path)).count() < PEERS_MAX {
                let new =
                    Witness::new(Contact::Peer(*id), Some(Arc::clone(name)), Some(path), host);
                let is_same = |it: &mut Witness| it.is_same(&new) && it.path == new.path;
                let same = known.extract_if(.., is_same).next();
                self.witnesses.push(same.unwrap_or(new));
            }
        }
    }

    /// Starts the tests that no failed check requests.
    fn retest(&mut self, now: Time) {
        if self.paths.expire(now) {
            self.replace_servers(now);
        }
        if now >= self.retest_at {
            self.retest_at = now + RETEST_EVERY;
            for index in 0..self.witnesses.len() {
                if self.witnesses[index].is_silent() {
                    self.start(now, index, false);
                }
            }
            for id in self.paths.ids() {
                if self.paths[id].is_cut() {
                    self.paths.request(Some(id), ROUND_EVERY);
                }
            }
        }
        if now >= self.idle_at {
            self.idle_at = now + IDLE_EVERY;
            // A server without a path may have got an address on one.
            let all = self.witnesses.iter().enumerate();
            let due = all.filter(|(_, it)| it.is_configured() || it.path.is_none());
            let (lacking, located) = due.partition::<Vec<_>, _>(|(_, it)| it.path.is_none());
            let oldest = |all: Vec<(usize, &Witness)>| {
                let oldest = all.into_iter().min_by_key(|(_, it)| it.contacted);
                oldest.map(|(index, _)| index)
            };
            for index in [oldest(lacking), oldest(located)].into_iter().flatten() {
                self.start(now, index, true);
            }
        }
    }

    fn round_at(&self, id: PathId) -> Option<Time> {
        let path = &self.paths[id];
        let pause = path.requested?;
        Some(path.last_round.map_or(Time::ZERO, |at| at + pause))
    }

    /// Tests a path's servers and peers if that is requested. Targets are probed only if those have failed.
    fn run_round(&mut self, now: Time, id: PathId) {
        if self.round_at(id).is_some_and(|at| at <= now) {
            let is_alone = self.on(id).all(Witness::is_target);
            self.paths[id].begin_round(now, is_alone);
            for index in 0..self.witnesses.len() {
                if self.witnesses[index].path == Some(id) {
                    self.start(now, index, false);
                }
            }
        }
        if self.is_overridden(id) || self.on(id).any(|it| !it.is_target() && !it.has_failed()) {
            return;
        }
        while self.on(id).filter(|it| it.is_target()).count() < PROBED_MAX
            && let Some((host, slot)) = self.paths[id].candidates.pop()
        {
            if !self.is_probing(slot) {
                let witness = Witness::new(Contact::Target(slot), None, Some(id), host);
                self.witnesses.push(witness);
                self.start(now, self.witnesses.len() - 1, false);
            }
        }
    }

    fn start(&mut self, now: Time, index: usize, is_brief: bool) {
        let witness = &mut self.witnesses[index];
        let path = witness.path.map(|id| &self.paths[id]);
        let is_strict = path.is_some_and(|it| it.level == Level::Lost || it.is_lossy(now));
        self.outputs.extend(witness.start(now, is_brief, is_strict));
    }

    fn contacted(
        &mut self,
        now: Time,
        contact: &Contact,
        address: Option<IpAddr>,
        connection: &Connection,
    ) {
        let is_awaited = |it: &Witness| it.contact == *contact && it.is_running();
        let Some(index) = self.witnesses.iter().position(is_awaited) else {
            return;
        };
        if let Some(address) = address {
            self.witnesses[index].locate(address, self.paths.locate(address));
        }
        let (path, is_judge) = (
            self.witnesses[index].path,
            self.is_judge(&self.witnesses[index]),
        );
        let was_doubted = path.is_some_and(|id| self.is_doubted(id));
        let has_responded = !matches!(connection, Connection::Failed(_) | Connection::Untestable);
        if has_responded && is_judge && path.is_some_and(|id| self.paths[id].is_cut()) {
            self.silence = self.silence.wrapping_add(1);
        }
        match self.witnesses[index].record(now, connection) {
            Step::Again(attempt) => self.outputs.push_back(attempt),
            Step::Unchanged => {}
            Step::Finished { has_begun_to_fail } => {
                if has_begun_to_fail && !self.witnesses[index].is_target() {
                    // The other hosts show whether this one is at fault, or its path, or the whole uplink.
                    self.paths.request(None, ROUND_EVERY);
                }
                if let Some(id) = path {
                    self.finish(now, id, index, was_doubted);
                }
                self.outputs.push_back(Output::Progress);
            }
        }
    }

    fn report(&mut self, now: Time) {
        let mut paths = self.paths.states();
        if self.is_contradicted() {
            paths.push((paths::TO_TARGETS.into(), true));
        }
        if paths != self.reported {
            self.reported.clone_from(&paths);
            self.outputs.push_back(Output::Paths(paths));
        }
        let avoided = self.holds.update(now, &self.witnesses, &self.paths);
        self.outputs.extend(avoided.map(Output::Avoid));
    }

    /// The witnesses on a path.
    fn on(&self, id: PathId) -> impl Iterator<Item = &Witness> + Clone {
        self.witnesses.iter().filter(move |it| it.path == Some(id))
    }

    /// Why timeouts on a path are inconclusive.
    pub(crate) fn describe_loss(&self, id: PathId) -> String {
        let name = &self.paths[id].name;
        match (self.is_contradicted(), self.is_overridden(id)) {
            (true, _) => "only other nodes reach the targets".to_owned(),
            (_, true) => format!("no server of 'node.uplink' responds on the path '{name}'"),
            (_, false) => format!("no host responds on the path '{name}'"),
        }
    }

    /// A path's name, whether it is lost, and the last test of each host on it.
    pub(crate) fn describe(
        &self,
        id: PathId,
    ) -> (
        Arc<str>,
        bool,
        impl Iterator<Item = (&Contact, String, Finding, Time)>,
    ) {
        let path = &self.paths[id];
        let tested = self.on(id).chain(&path.probed);
        let hosts = tested.filter_map(|it| Some((&it.contact, it.title(), it.finding?, it.tested)));
        (Arc::clone(&path.name), path.level == Level::Lost, hosts)
    }
}
