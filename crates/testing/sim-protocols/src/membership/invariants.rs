//! Checks the invariants of membership after every step.
//!
//! A [`Checker`] compares each node's member table with the ground truth: which processes run, and
//! what each member has claimed about itself. It checks every intermediate transition, so it finds
//! an illegal one even if a later one hides it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ::membership::{Incarnation, Member, State};
use base::{Duration, NodeId, Time};

use super::node::{Call, Observation, PACKET_SIZE, Peer};
use super::truth::{Connectivity, Truth};
use world::{Happened, Host, Network, Plan, Step, World};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Invariant {
    /// In one node's table a member only moves forward: to a higher incarnation, or at the same one
    /// from alive to suspect to dead to left. No node lists itself as suspect or dead.
    LegalTransitions,
    /// Only a member raises its own incarnation, also across restarts. The address and metadata of
    /// a live member are those that it published.
    OnlyOwnerRaisesIncarnation,
    EveryChangeIsReported,
    /// A running member that is not stalled and has good links to a majority is not declared dead
    /// by a node that is not partitioned, even if that node stalls or has bad links. A member that
    /// left gracefully is listed as left, not as dead.
    NoFalseDeath,
    /// No node accuses running members more than a few times a minute. A node with bad reception
    /// lowers its own health score first. It may accuse members to which it has no path or only a
    /// lossy relay, as long as it has a path to another.
    FewFalseAccusations,
    /// No node that can reach the others lists a dead process as alive for long.
    DeathIsNoticed,
    /// After the faults have ended, every running node lists exactly the running nodes as alive,
    /// with their current metadata. While links lose datagrams, suspicions are allowed.
    Converges,
    /// Once the cluster has converged, every table that lists a departed member lists it as left.
    LeftStaysLeft,
    /// No table holds two living members of one name.
    OneNameOneMember,
    /// Datagrams, stream messages and tables stay within their size limits.
    Bounded,
    /// An idle node waits instead of spinning.
    NoSpinning,
}

pub type Violation = world::Violation<Invariant>;

/// How long conditions must have been good before a declared death counts as false. It exceeds any
/// suspicion that began during a fault.
const SETTLED: Duration = Duration::from_secs(20);
/// How often a node may accuse running members within a minute.
const ACCUSATIONS: usize = 15;
/// How long a node that can reach the others may list a dead process as alive.
const NOTICED: Duration = Duration::from_secs(30);
/// How long the cluster may take to converge.
const HEALED: Duration = Duration::from_secs(10);
/// The maximum size of a stream message, for clusters of the simulated sizes.
const STREAM_SIZE: usize = 64 * 1024;
/// More ticks than this at one instant count as spinning.
const MAX_TICKS_AT_ONCE: u32 = 50;

/// One node's member table, reconstructed from its reports.
#[derive(Debug)]
struct Table {
    of: NodeId,
    members: BTreeMap<NodeId, Member>,
    /// Since when a member has been known at its incarnation.
    learned: BTreeMap<NodeId, Time>,
    /// When the node accused running members, within the last minute.
    accused: VecDeque<Time>,
}

#[derive(Debug)]
pub(super) struct Checker {
    violation: Option<Violation>,
    now: Time,
    truth: Truth,
    connectivity: Connectivity,
    tables: BTreeMap<Host, Table>,
    /// The declared deaths that have been checked.
    deaths: BTreeSet<(NodeId, Incarnation)>,
    healthy_from: Time,
    /// Whether links lose datagrams even after the faults have ended.
    is_lossy: bool,
    /// When the cluster must have converged, unless it is disturbed again.
    converged_by: Time,
    /// Whether any node has reported something since the last convergence check.
    has_changes: bool,
    ticks: (Option<Host>, Time, u32),
}

impl Checker {
    pub(super) fn new(plan: &Plan) -> Self {
        let healthy_from = plan.healthy_from;
        Self {
            violation: None,
            now: Time::ZERO,
            truth: Truth::default(),
            connectivity: Connectivity::new(plan.hosts),
            tables: BTreeMap::new(),
            deaths: BTreeSet::new(),
            healthy_from,
            is_lossy: plan.link.loss > 0,
            converged_by: healthy_from + HEALED,
            has_changes: true,
            ticks: (None, Time::ZERO, 0),
        }
    }

    /// Checks a step, and returns the first violation.
    pub(super) fn after(&mut self, world: &World<Peer>, step: &Step<Peer>) -> Option<Violation> {
        self.now = step.at;
        self.has_changes |= !step.observed.is_empty();
        self.follow_the_world(world, step);
        if let Some(host) = step.host {
            for observation in &step.observed {
                self.observe(&world.network, host, observation);
            }
            self.check_table(world, host);
        }
        self.check_spinning(step);
        self.deaths_are_noticed();
        self.check_convergence();
        self.violation.take()
    }

    /// Runs the final checks. Returns the first violation, and whether the cluster had enough time
    /// to converge.
    pub(super) fn at_the_end(&mut self, end: Time) -> (Option<Violation>, bool) {
        self.now = end;
        self.has_changes = true;
        self.deaths_are_noticed();
        self.check_convergence();
        (self.violation.take(), end >= self.converged_by)
    }

    /// Postpones the convergence deadline after a restart or an operator's action.
    pub(super) fn disturbed(&mut self) {
        self.converged_by = self.now.max(self.healthy_from) + HEALED;
        self.has_changes = true;
    }

    fn follow_the_world(&mut self, world: &World<Peer>, step: &Step<Peer>) {
        match &step.what {
            Happened::Booted => {
                self.connectivity.connected_from(step.host, step.at);
                self.disturbed();
            }
            Happened::Crashed => self.gone(world),
            Happened::Moved => {
                self.connectivity.moved(step.host, step.at);
                self.disturbed();
            }
            Happened::Faulted(fault) => {
                self.connectivity.fault(step.at, fault);
                self.gone(world);
            }
            Happened::Called(Call::Join(_)) => {}
            Happened::Called(_) => self.disturbed(),
            Happened::Received(..) | Happened::Ticked | Happened::Persisted(_) => {}
        }
    }

    /// Records the end of each process that is no longer running.
    fn gone(&mut self, world: &World<Peer>) {
        let gone: Vec<Host> = self.tables.keys().copied().collect();
        for host in gone.into_iter().filter(|&h| world.node(h).is_none()) {
            let table = self.tables.remove(&host).expect("just listed");
            self.truth.ended(table.of, self.now);
            self.disturbed();
        }
    }

    fn observe(&mut self, network: &Network, host: Host, observation: &Observation) {
        match observation {
            Observation::Began(me) => self.begin(host, me),
            Observation::Changed(member) => self.changed(host, member),
            Observation::Forgotten(id) => {
                let table = self
                    .tables
                    .get_mut(&host)
                    .expect("a node reports only after it has started");
                table.members.remove(id);
                table.learned.remove(id);
            }
            Observation::Accused(whom, by, _) => self.accused(network, host, *whom, *by),
            Observation::Refused(_) | Observation::MassLoss(..) => {}
            Observation::Left => self.record_leave(host),
        }
    }

    fn record_leave(&mut self, host: Host) {
        let table = &self.tables[&host];
        let mut known = table.members.values();
        let has_peers = known.any(|m| m.id != table.of && m.state == State::Alive);
        self.truth.left(table.of, has_peers);
    }

    fn begin(&mut self, host: Host, me: &Member) {
        if let Some(before) = self.truth.began(host, me, self.now) {
            self.fails(Invariant::OnlyOwnerRaisesIncarnation, || {
                format!(
                    "{} restarts at {:?}, its last was at {before:?}",
                    me.name, me.incarnation
                )
            });
        }
        let table = Table {
            of: me.id,
            members: BTreeMap::from([(me.id, me.clone())]),
            learned: BTreeMap::new(),
            accused: VecDeque::new(),
        };
        self.tables.insert(host, table);
    }

    fn changed(&mut self, host: Host, member: &Member) {
        let of = self.tables[&host].of;
        if member.id == of {
            self.truth.claimed(member);
        }
        self.legal(host, of, member);
        self.claimed_by_its_subject(host, member);
        if member.state == State::Dead {
            self.death_is_true(host, member);
        }
        let now = self.now;
        let table = self
            .tables
            .get_mut(&host)
            .expect("a node reports only after it has started");
        let before = table.members.insert(member.id, member.clone());
        if before.is_none_or(|before| before.incarnation != member.incarnation) {
            table.learned.insert(member.id, now);
        }
        self.one_name(host, member);
    }

    /// Whether `from` has a two-way link, but neither a link to `to` nor a reliable relay.
    fn has_no_path(&self, network: &Network, from: Host, to: Host) -> bool {
        let is_linked = |a, b| a == b || network.is_open(a, b) && network.is_open(b, a);
        let others = self.tables.keys().copied().filter(|it| *it != from);
        let linked = Vec::from_iter(others.filter(|it| is_linked(from, *it)));
        // If three of a relay's four hops each lose over 10%, more than a quarter of the probes fail.
        let relays = |it| {
            let hops = [(from, it), (it, to), (to, it), (it, from)].into_iter();
            let lossy = hops.filter(|&(a, b)| network.link(a, b).loss > 100);
            is_linked(it, to) && (linked.len() > 1 || lossy.count() < 3)
        };
        !linked.is_empty() && !linked.iter().any(|&it| it == to || relays(it))
    }

    fn accused(&mut self, network: &Network, host: Host, whom: NodeId, by: NodeId) {
        let is_false = (self.truth.identity(whom))
            .is_some_and(|it| it.runs && !self.has_no_path(network, host, it.host));
        let now = self.now;
        let table = self
            .tables
            .get_mut(&host)
            .expect("a node reports only after it has started");
        if !is_false || by != table.of {
            return;
        }

        let minute = Duration::from_secs(60);
        while table
            .accused
            .pop_front_if(|at| now.since(*at) > minute)
            .is_some()
        {}
        table.accused.push_back(now);

        let count = table.accused.len();
        if count > ACCUSATIONS {
            self.fails(Invariant::FewFalseAccusations, || {
                format!(
                    "host {} accuses running members {count} times in a minute",
                    host.0
                )
            });
        }
    }

    fn legal(&mut self, host: Host, of: NodeId, member: &Member) {
        let ghost = matches!(member.state, State::Suspect | State::Dead);
        if member.id == of && ghost {
            self.fails(Invariant::LegalTransitions, || {
                format!("host {} calls itself {:?}", host.0, member.state)
            });
        }
        let Some(before) = self.tables[&host].members.get(&member.id) else {
            return;
        };
        let rank = |m: &Member| (m.incarnation, m.state);
        if rank(member) < rank(before) {
            let before = before.clone();
            self.fails(Invariant::LegalTransitions, || {
                format!("at host {}: {} → {}", host.0, brief(&before), brief(member))
            });
        }
    }

    fn claimed_by_its_subject(&mut self, host: Host, member: &Member) {
        if let Some(why) = self.truth.contradicts(member) {
            self.fails(Invariant::OnlyOwnerRaisesIncarnation, || {
                format!("host {} reports {}: {why}", host.0, brief(member))
            });
        }
    }

    fn death_is_true(&mut self, host: Host, member: &Member) {
        if !self.deaths.insert((member.id, member.incarnation)) {
            return;
        }
        let victim = |host| self.connectivity.is_healthy_for(host, self.now, SETTLED);
        let accuser = |host| self.connectivity.is_connected_for(host, self.now, SETTLED);
        let Some(identity) = self.truth.identity(member.id) else {
            return;
        };
        let current = member.incarnation >= identity.first;
        let there = identity.runs || identity.left_with_peers;
        if there && current && accuser(host) && victim(identity.host) {
            let state = if identity.runs { "runs" } else { "has left" };
            let by = host.0;
            self.fails(Invariant::NoFalseDeath, || {
                format!("host {by} declares {}, which {state}", brief(member))
            });
        }
    }

    fn one_name(&mut self, host: Host, member: &Member) {
        let living = |m: &Member| matches!(m.state, State::Alive | State::Suspect);
        if !living(member) {
            return;
        }
        let mut all = self.tables[&host].members.values();
        let other = all.find(|m| m.id != member.id && m.name == member.name && living(m));
        if let Some(other) = other.cloned() {
            self.fails(Invariant::OneNameOneMember, || {
                let (one, two) = (brief(&other), brief(member));
                format!("host {} holds both {one} and {two}", host.0)
            });
        }
    }

    /// Checks that a node's table matches its reports and that it respects the size limits.
    fn check_table(&mut self, world: &World<Peer>, host: Host) {
        let (Some(peer), Some(table)) = (world.node(host), self.tables.get(&host)) else {
            return;
        };
        let Some(core) = peer.core() else {
            return;
        };

        let differs = core
            .members()
            .find(|&m| table.members.get(&m.id) != Some(m));
        let differs = differs.map(|m| (m.clone(), table.members.get(&m.id).cloned()));
        let (has, reported) = (core.members().count(), table.members.len());
        let identities = self.truth.identities();
        let [datagram, stream] = peer.largest();

        if let Some((inside, reported)) = differs {
            self.fails(Invariant::EveryChangeIsReported, || {
                format!("host {} holds {inside:?} but reported {reported:?}", host.0)
            });
        }
        if has != reported {
            self.fails(Invariant::EveryChangeIsReported, || {
                format!("host {} has {has} members but reported {reported}", host.0)
            });
        }
        if datagram > PACKET_SIZE || stream > STREAM_SIZE || has > identities {
            self.fails(Invariant::Bounded, || {
                format!(
                    "host {}: {datagram} bytes at once, {stream} in a stream, {has} of {identities} identities",
                    host.0
                )
            });
        }
    }

    fn check_spinning(&mut self, step: &Step<Peer>) {
        if step.what != Happened::Ticked {
            return;
        }
        let (host, at, count) = self.ticks;
        let again = (host, at) == (step.host, step.at);
        self.ticks = (step.host, step.at, if again { count + 1 } else { 0 });
        if self.ticks.2 > MAX_TICKS_AT_ONCE {
            self.fails(Invariant::NoSpinning, || {
                format!("{host:?} is due again and again at once")
            });
        }
    }

    fn deaths_are_noticed(&mut self) {
        for (id, identity) in self.truth.ended_before(self.now, NOTICED) {
            for (host, table) in &self.tables {
                let Some(member) = table.members.get(&id) else {
                    continue;
                };
                let living = matches!(member.state, State::Alive | State::Suspect);
                let known = table.learned.get(&id).copied().unwrap_or_default();
                let long = self.now.since(known) > NOTICED
                    && self.connectivity.is_healthy_for(*host, self.now, NOTICED);
                if living && long {
                    let what = format!(
                        "host {} still holds {}, whose process ended at {}",
                        host.0,
                        brief(member),
                        identity.since
                    );
                    self.fails(Invariant::DeathIsNoticed, || what);
                    return;
                }
            }
        }
    }

    fn check_convergence(&mut self) {
        if self.now < self.converged_by || !self.has_changes {
            return;
        }
        self.has_changes = false;
        if let Some((invariant, what)) = self.divergence() {
            self.fails(invariant, || what);
        }
    }

    fn divergence(&self) -> Option<(Invariant, String)> {
        for (host, table) in &self.tables {
            for other in self.tables.values() {
                let own = &other.members[&other.of];
                let seen = table.members.get(&other.of);
                let there = seen.is_some_and(|m| matches!(m.state, State::Alive | State::Suspect));
                if seen != Some(own) && !(self.is_lossy && there) {
                    let seen = seen.map_or_else(|| "nothing".to_owned(), brief);
                    let what = format!("host {} sees {seen}, which is {}", host.0, brief(own));
                    return Some((Invariant::Converges, what));
                }
            }

            for member in table.members.values() {
                let left = self.left_anywhere(member.id);
                let gone = self.truth.identity(member.id).is_some_and(|identity| {
                    let noticed = if left { HEALED } else { NOTICED };
                    !identity.runs && self.now.since(identity.since) > noticed
                });
                if !gone {
                    continue;
                }

                if matches!(member.state, State::Alive | State::Suspect) {
                    let what = format!("host {} sees {}, which is gone", host.0, brief(member));
                    let invariant = [Invariant::Converges, Invariant::LeftStaysLeft];
                    return Some((invariant[usize::from(left)], what));
                }
                if left && member.state != State::Left {
                    let what = format!("host {} sees {}, which has left", host.0, brief(member));
                    return Some((Invariant::LeftStaysLeft, what));
                }
            }
        }
        None
    }

    fn left_anywhere(&self, id: NodeId) -> bool {
        let mut seen = self.tables.values().filter_map(|t| t.members.get(&id));
        seen.any(|m| m.state == State::Left)
    }

    fn fails(&mut self, invariant: Invariant, what: impl FnOnce() -> String) {
        if self.violation.is_none() {
            self.violation = Some(Violation {
                invariant,
                at: self.now,
                host: None,
                details: what(),
            });
        }
    }
}

pub(super) fn brief(member: &Member) -> String {
    format!(
        "{} ({:.6}) {:?} at {}",
        member.name,
        member.id.to_string(),
        member.state,
        member.incarnation.0 % 100_000_000
    )
}
