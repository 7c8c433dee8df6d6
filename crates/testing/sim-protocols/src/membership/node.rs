//! A simulated process that runs only the membership protocol and stores its identity on disk.
//!
//! As in the agent, the identity is generated once and persisted before the node sends anything. A
//! disk with another node's name was copied, and counts as empty. The incarnation starts from the
//! wall time of the boot. The run supplies the addresses to join.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;

use ::membership::{Config, Defect, Incarnation, Input, Member, Membership, Meta, Output, State};
use base::{Duration, NodeId, Rng, Time, Way};

use world::{Boot, Effect, Host, Node};

/// A request from the run to a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    /// Join the cluster through these addresses.
    Join(Vec<SocketAddr>),
    Leave,
    /// Publish this metadata.
    Describe(Meta),
    /// Permanently remove this dead member.
    Forget(NodeId),
}

/// A report from a node to the checker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Observation {
    /// The node has an identity and has started. Contains its initial member record.
    Began(Member),
    Changed(Member),
    /// The node has removed this member from its table.
    Forgotten(NodeId),
    /// Another member has the node's name, so the node must exit.
    Refused(NodeId),
    /// The node's leave message was acknowledged, and it exits.
    Left,
    /// The second member reported the first as unresponsive at this incarnation.
    Accused(NodeId, NodeId, Incarnation),
    /// Many members died at once. Contains their number and the size of the cluster.
    MassLoss(usize, usize),
}

/// A defect that is injected into every node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EdgeDefect {
    /// A defect inside the membership state machine.
    Core(Defect),
    /// Every boot starts from the same incarnation.
    LostIncarnation,
    NoLeaveMessage,
    HidesSuspicions,
    /// Every suspicion is immediately reported as cleared, at the same incarnation.
    ClearsSuspicions,
    /// Members are probed only every 30 s.
    ProbesRarely,
    /// Dead members are forgotten after 30 s.
    ForgetsDeadSoon,
    /// Datagrams may be four times the size limit.
    OversizedDatagrams,
    /// The node's deadline is always due.
    Spins,
}

const IDENTITY: &[u8] = b"identity";

/// A process that runs the membership protocol.
#[derive(Debug)]
pub struct Peer {
    config: Config,
    core: Option<Membership>,
    /// Inputs that arrived before the identity was persisted.
    early: Vec<Input>,
    effects: VecDeque<Effect<Observation>>,
    largest: [usize; 2],
    edge_defect: Option<EdgeDefect>,
}

impl Peer {
    #[must_use]
    pub fn new(boot: &Boot, edge_defect: Option<EdgeDefect>) -> Self {
        Self::named(boot, name_of(boot.host), edge_defect)
    }

    /// Like [`Self::new`], with a name that need not be unique.
    #[must_use]
    pub fn named(boot: &Boot, name: Arc<str>, edge_defect: Option<EdgeDefect>) -> Self {
        let known = boot.disk.iter().find(|(key, _)| key == IDENTITY);
        let id = known.and_then(|(_, value)| read_identity(value, &name));
        let lost = edge_defect == Some(EdgeDefect::LostIncarnation);
        let me = Member {
            id: id.unwrap_or_else(|| NodeId(Rng::new(boot.seed ^ 0x1d).word())),
            name,
            address: boot.address,
            state: State::Alive,
            incarnation: Incarnation(if lost { 1 } else { boot.wall_ms }),
            meta: meta_of(boot.host),
        };
        let config = Config::lan(me, boot.seed);
        let mut peer = Self::waiting(config, edge_defect);
        if id.is_some() {
            peer.begin(boot.now);
        } else {
            let value = write_identity(&peer.config.me);
            let write = (IDENTITY.to_vec(), Some(value));
            peer.effects.push_back(Effect::Persist(1, vec![write]));
        }
        peer
    }

    /// Creates a process with a given identity, which starts immediately.
    #[must_use]
    pub fn running(config: Config, edge_defect: Option<EdgeDefect>, now: Time) -> Self {
        let mut peer = Self::waiting(config, edge_defect);
        peer.begin(now);
        peer
    }

    fn waiting(mut config: Config, edge_defect: Option<EdgeDefect>) -> Self {
        match edge_defect {
            Some(EdgeDefect::Core(defect)) => config.defect = defect,
            Some(EdgeDefect::ProbesRarely) => config.probe_every = Duration::from_secs(30),
            Some(EdgeDefect::OversizedDatagrams) => config.packet_size = 4 * PACKET_SIZE,
            Some(EdgeDefect::ForgetsDeadSoon) => config.remember_dead = Duration::from_secs(30),
            _ => {}
        }
        Self {
            config,
            core: None,
            early: Vec::new(),
            effects: VecDeque::new(),
            largest: [0; 2],
            edge_defect,
        }
    }

    /// Returns the state machine, once the node has an identity.
    #[must_use]
    pub const fn core(&self) -> Option<&Membership> {
        self.core.as_ref()
    }

    #[must_use]
    pub const fn id(&self) -> NodeId {
        self.config.me.id
    }

    /// The bytes of the largest datagram and of the largest stream message that it sent.
    #[must_use]
    pub const fn largest(&self) -> [usize; 2] {
        self.largest
    }

    fn begin(&mut self, now: Time) {
        let core = Membership::new(self.config.clone()).expect("the settings are in their bounds");
        self.core = Some(core);
        let me = self.config.me.clone();
        self.effects
            .push_back(Effect::Report(Observation::Began(me)));
        for input in std::mem::take(&mut self.early) {
            self.handle(now, input);
        }
    }

    fn handle(&mut self, now: Time, input: Input) {
        match &mut self.core {
            Some(core) => core.handle(now, input),
            None if matches!(input, Input::Received(..)) => {}
            None => self.early.push(input),
        }
    }

    fn measure(&mut self, way: Way, len: usize) {
        let largest = match way {
            Way::Datagram => &mut self.largest[0],
            Way::Stream => &mut self.largest[1],
        };
        *largest = len.max(*largest);
    }
}

impl Node for Peer {
    type Call = Call;
    type Observation = Observation;

    fn received(&mut self, now: Time, from: SocketAddr, way: Way, bytes: Vec<u8>) {
        self.handle(now, Input::Received(from, way, bytes));
    }

    fn call(&mut self, now: Time, call: Call) {
        if call == Call::Leave && self.edge_defect == Some(EdgeDefect::NoLeaveMessage) {
            self.core = None;
            self.effects.push_back(Effect::Report(Observation::Left));
            return;
        }
        let input = match call {
            Call::Join(addresses) => Input::Join(addresses),
            Call::Leave => Input::Leave,
            Call::Describe(meta) => Input::Describe(meta),
            Call::Forget(id) => Input::Forget(id),
        };
        self.handle(now, input);
    }

    fn persisted(&mut self, now: Time, _transaction: u64) {
        if self.core.is_none() {
            self.begin(now);
        }
    }

    fn moved(&mut self, now: Time, to: SocketAddr) {
        if self.core.is_none() {
            self.config.me.address = to;
        }
        self.handle(now, Input::Moved(to));
    }

    fn tick(&mut self, now: Time) {
        self.handle(now, Input::Tick);
    }

    fn deadline(&self) -> Option<Time> {
        let due = self.core.as_ref()?.deadline()?;
        let spins = self.edge_defect == Some(EdgeDefect::Spins);
        Some(if spins { Time::ZERO } else { due })
    }

    fn poll(&mut self) -> Option<Effect<Observation>> {
        if let Some(effect) = self.effects.pop_front() {
            return Some(effect);
        }
        let output = self.core.as_mut()?.poll()?;

        let suspects = matches!(&output, Output::Changed(m) if m.state == State::Suspect);
        if suspects && self.edge_defect == Some(EdgeDefect::HidesSuspicions) {
            return self.poll();
        }
        if suspects
            && self.edge_defect == Some(EdgeDefect::ClearsSuspicions)
            && let Output::Changed(member) = &output
        {
            let mut member = member.clone();
            member.state = State::Alive;
            self.effects
                .push_back(Effect::Report(Observation::Changed(member)));
        }

        Some(match output {
            Output::Send(to, way, bytes) => {
                self.measure(way, bytes.len());
                Effect::Send(to, way, bytes)
            }
            Output::Changed(member) => Effect::Report(Observation::Changed(member)),
            Output::Forgotten(id) => Effect::Report(Observation::Forgotten(id)),
            Output::Refused { holder, .. } => Effect::Report(Observation::Refused(holder)),
            Output::Left => Effect::Report(Observation::Left),
            Output::Accused {
                member,
                by,
                incarnation,
            } => Effect::Report(Observation::Accused(member, by, incarnation)),
            Output::MassLoss { lost, of } => Effect::Report(Observation::MassLoss(lost, of)),
        })
    }
}

/// The size limit of a datagram.
pub(crate) const PACKET_SIZE: usize = 1_200;

/// The default name of a host's node.
pub(crate) fn name_of(host: Host) -> Arc<str> {
    format!("n{}", host.0).into()
}

pub(crate) fn meta_of(host: Host) -> Meta {
    Meta {
        zone: ["a", "b", "c"][host.index() % 3].into(),
        weight: 1,
        wire: (1, 1),
        ..Meta::default()
    }
}

fn write_identity(me: &Member) -> Vec<u8> {
    let mut value = me.id.0.to_be_bytes().to_vec();
    value.extend_from_slice(me.name.as_bytes());
    value
}

/// Decodes an identity, unless the disk was copied from another node.
fn read_identity(value: &[u8], name: &str) -> Option<NodeId> {
    let (id, stored_name) = value.split_first_chunk::<8>()?;
    (stored_name == name.as_bytes()).then(|| NodeId(u64::from_be_bytes(*id)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn boot(host: u32, disk: Vec<(Vec<u8>, Vec<u8>)>, seed: u64) -> Boot {
        Boot {
            host: Host(host),
            life: 0,
            now: Time(0),
            wall_ms: 1_700_000_000_000,
            skew_ms: 0,
            drift: 0,
            address: Host(host).address(0),
            seed,
            disk,
        }
    }

    fn written_by(peer: &mut Peer) -> Vec<(Vec<u8>, Vec<u8>)> {
        let Some(Effect::Persist(_, writes)) = peer.poll() else {
            panic!("a fresh node writes first");
        };
        let full = |(key, value): (_, Option<Vec<u8>>)| (key, value.expect("a value"));
        writes.into_iter().map(full).collect()
    }

    #[test]
    fn a_new_node_sends_nothing_until_its_identity_is_persisted() {
        let mut peer = Peer::new(&boot(1, Vec::new(), 7), None);
        written_by(&mut peer);
        peer.call(Time(5), Call::Join(vec![Host(0).address(0)]));
        assert_eq!(peer.poll(), None);
        peer.persisted(Time(10), 1);
        assert!(matches!(
            peer.poll(),
            Some(Effect::Report(Observation::Began(_)))
        ));
    }

    #[test]
    fn an_identity_is_kept_across_boots_and_a_copied_one_is_discarded() {
        let mut first = Peer::new(&boot(1, Vec::new(), 7), None);
        let disk = written_by(&mut first);
        let again = Peer::new(&boot(1, disk.clone(), 8), None);
        assert_eq!(again.id(), first.id());
        let copied = Peer::new(&boot(2, disk, 9), None);
        assert_ne!(copied.id(), first.id());
    }
}
