//! Cluster membership and failure detection.
//!
//! SWIM with suspicion (Das, Gupta, Motivala 2002) and Lifeguard (Dadgar, Phillips, Currey 2017);
//! `docs/internals/membership.md` explains the extensions. Pure: no sockets, clocks or threads.
//! Start reading at [`Membership::handle`]. Then `probe.rs` shows how a member becomes a suspect,
//! `merge.rs` how it is declared dead, and `refute.rs` how it refutes either. Does not know about
//! checks or the store.

mod awareness;
#[cfg(test)]
mod cluster_tests;
mod config;
mod counters;
mod gossip;
mod gossip_queue;
mod input;
mod join;
mod leave;
mod member;
mod merge;
pub mod message;
mod names;
mod probe;
mod refute;
mod responder;
mod ring;
mod rtt;
#[cfg(test)]
mod scale_tests;
mod suspicion;
mod table;
#[cfg(test)]
mod testing;
mod timers;

pub use config::{Config, ConfigError, Defect};
pub use counters::Counters;
pub use input::{Input, Output};
pub use member::{Incarnation, Member, Meta, Standing, State};
pub use message::{Packet, PacketError, decode};
pub use responder::Responder;

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;

use base::{Duration, NodeId, Rng, Time, Way};

use crate::awareness::Awareness;
use crate::gossip::GossipState;
use crate::join::Seeds;
use crate::leave::Phase;
use crate::message::Message;
use crate::probe::{Ack, IndirectProbe, Probe};
use crate::ring::Ring;
use crate::rtt::Rtt;
use crate::table::Table;
use crate::timers::{Reading, StallFreeClock, Timer, Timers};

/// The node that sent a packet, and the way by which the packet came.
#[derive(Clone, Copy, Debug)]
struct Sender {
    id: NodeId,
    address: SocketAddr,
    way: Way,
}

/// One node's view of the cluster's members.
#[derive(Debug)]
pub struct Membership {
    config: Config,
    rng: Rng,
    table: Table,
    clock: StallFreeClock,
    timers: Timers,
    phase: Phase,
    awareness: Awareness,
    /// The round-trip estimate over all members. It is used for a member whose round trip is not measured.
    rtt: Rtt,
    /// The earliest time at which an ack to a table comparison ([`probe::Purpose::Pull`]) may improve the
    /// local health score again.
    next_health_gain_at: Time,
    /// The number of consecutive timely acks to pings that compare member tables ([`probe::Purpose::Pull`]).
    timely_pull_acks: u8,
    gossip: GossipState,
    probe_order: Ring,
    pull_order: Ring,
    next_pull_at: Time,
    /// The times of the last and the next periodic probe.
    last_probe_at: Time,
    next_probe_at: Time,
    /// The position in the list of dead members of the one that was pinged last.
    recontact_index: usize,
    next_seq: u32,
    probes: BTreeMap<u32, Probe>,
    indirect_probes: BTreeMap<u32, IndirectProbe>,
    /// Members that ignored a request for an indirect probe, and when each was last probed because of that.
    silent_helpers: BTreeMap<NodeId, Time>,
    seeds: Seeds,
    is_name_verified: bool,
    /// When this node assumes that its name is unique, even if no seed has responded.
    assume_name_unique_at: Time,
    /// The times of recent deaths, oldest first.
    recent_deaths: VecDeque<Time>,
    /// Whether [`Output::MassLoss`] has been emitted for the current episode of deaths.
    has_reported_mass_loss: bool,
    outputs: VecDeque<Output>,
    counters: Counters,
}

impl Membership {
    /// Creates a node that knows only itself. Its timers start at the first [`Self::handle`].
    ///
    /// # Errors
    /// When a setting is out of its bounds.
    pub fn new(config: Config) -> Result<Self, ConfigError> {
        let mut config = config.checked()?;
        config.me.state = State::Alive;
        let defect = config.defect;
        let mut rng = Rng::new(config.seed);
        // Start at a random number, so that an ack to a ping of an earlier process matches no
        // probe.
        let next_seq = u32::try_from(rng.below(1 << 32)).expect("32 bits");

        Ok(Self {
            rng,
            table: Table::new(config.me.clone()),
            clock: StallFreeClock::new(defect),
            timers: Timers::default(),
            phase: Phase::New,
            awareness: Awareness::new(defect),
            rtt: Rtt::default(),
            next_health_gain_at: Time::ZERO,
            timely_pull_acks: 0,
            gossip: GossipState::default(),
            probe_order: Ring::default(),
            pull_order: Ring::default(),
            next_pull_at: Time::ZERO,
            last_probe_at: Time::ZERO,
            next_probe_at: Time::ZERO,
            recontact_index: 0,
            next_seq,
            probes: BTreeMap::new(),
            indirect_probes: BTreeMap::new(),
            silent_helpers: BTreeMap::new(),
            seeds: Seeds::default(),
            is_name_verified: false,
            assume_name_unique_at: Time::ZERO,
            recent_deaths: VecDeque::new(),
            has_reported_mass_loss: false,
            outputs: VecDeque::new(),
            counters: Counters::default(),
            config,
        })
    }

    /// Processes an input and fires the timers due by `now`. Never fails or blocks.
    ///
    /// `now` must never decrease. The first call may have any time and starts the clock.
    pub fn handle(&mut self, now: Time, input: Input) {
        // The protocol runs on its own clock, which leaves out the times when this process was
        // stalled.
        let Reading { now, stall } = self.clock.read(now, self.timers.first());
        if self.phase == Phase::New {
            self.start(now);
        }
        if let Some(span) = stall {
            self.on_stall(now, span);
        }

        match input {
            Input::Tick => {}
            Input::Received(from, way, bytes) => self.receive(now, from, way, &bytes),
            Input::Join(addresses) => self.join(now, addresses),
            Input::Leave => self.leave(now),
            Input::Describe(meta) => self.describe(meta),
            Input::Moved(address) => self.move_to(address),
            Input::Forget(id) => self.forget(now, id),
        }

        // Timers fire after the input, so that an ack arriving at its deadline still counts.
        while let Some(timer) = self.timers.pop(now) {
            self.fire(now, timer);
        }
        self.flush_gossip(now);
    }

    /// Returns the next output. Drain until `None` after every [`Self::handle`].
    pub fn poll(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// When [`Input::Tick`] is next due. Until the first [`Self::handle`], it is due at once.
    ///
    /// Call [`Self::handle`] promptly: a delay of 250 ms or more counts as a stall of the process,
    /// and all pending timeouts are extended accordingly.
    #[must_use]
    pub fn deadline(&self) -> Option<Time> {
        if self.phase == Phase::New {
            return Some(Time::ZERO);
        }
        self.timers.first().map(|due| self.clock.to_external(due))
    }

    /// Every member that is known, this node included, in the order of their ids.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.table.records().map(|record| &record.member)
    }

    #[must_use]
    pub fn member(&self, id: NodeId) -> Option<&Member> {
        self.table.get(id).map(|record| &record.member)
    }

    /// Whether a member was removed explicitly, by an operator or a name conflict, rather than by expiry.
    #[must_use]
    pub fn is_forgotten(&self, id: NodeId) -> bool {
        self.table.tombstone(id).is_some()
    }

    #[must_use]
    pub const fn me(&self) -> &Member {
        &self.config.me
    }

    /// The number of alive or suspect members, this node included. O(1).
    #[must_use]
    pub fn living(&self) -> usize {
        self.table.living_count()
    }

    /// The other alive or suspect members, in arbitrary order. O(1).
    #[must_use]
    pub fn others(&self) -> &[NodeId] {
        self.table.living()
    }

    /// The number of known members in any state, this node included. O(1).
    #[must_use]
    pub fn known(&self) -> usize {
        self.table.record_count()
    }

    /// A hash of the member table; equal on nodes with the same view.
    #[must_use]
    pub const fn digest(&self) -> u64 {
        self.table.digest()
    }

    /// Lifeguard's local health score: 0 is healthy, 8 the worst.
    #[must_use]
    pub const fn health(&self) -> u8 {
        self.awareness.score()
    }

    /// Event counts since startup.
    #[must_use]
    pub const fn counters(&self) -> Counters {
        self.counters
    }

    /// Starts the periodic timers, and reports this node as the first member. Each timer gets a
    /// random offset, so that nodes which start together do not send at the same moments.
    fn start(&mut self, now: Time) {
        let probe_every = self.config.probe_every;
        self.phase = Phase::Running;

        // A node that finds nobody to join cannot verify its name, so it waits only this long.
        self.assume_name_unique_at = now + probe_every * 3;

        self.next_probe_at = now + self.jitter(probe_every);
        self.timers.set(self.next_probe_at, Timer::Probe);
        self.next_pull_at = now + self.jitter(probe_every);
        self.timers.set(self.next_pull_at, Timer::Pull);
        let recontact_at = now + self.jitter(probe_every);
        self.timers.set(recontact_at, Timer::Recontact);

        self.outputs
            .push_back(Output::Changed(self.config.me.clone()));
    }

    /// A random fraction of `span`, so that nodes that start together do not act in lockstep.
    fn jitter(&mut self, span: Duration) -> Duration {
        let whole = u64::try_from(span.as_micros()).unwrap_or(u64::MAX);
        Duration::from_micros(self.rng.below(whole))
    }

    /// Runs the handler of a timer that is due.
    fn fire(&mut self, now: Time, timer: Timer) {
        match timer {
            Timer::AckTimeout(seq) => self.on_ack_timeout(now, seq),
            Timer::IndirectProbe(seq) => self.indirect_probe_failed(now, seq),
            Timer::SuspicionTimeout(id) => self.suspicion_timed_out(now, id),
            Timer::Gossip => self.on_gossip_timer(now),
            Timer::Probe => self.on_probe_timer(now),
            Timer::Pull => self.on_pull_timer(now),
            Timer::Recontact => self.recontact(now),
            Timer::Join => self.on_join_timer(now),
            Timer::Leave => self.announce_leave(now),
            Timer::Expiry => self.expire_dead(now),
        }
    }

    /// Decodes and handles a packet. A packet that is unreadable, or that has this node's own id,
    /// is counted and dropped.
    fn receive(&mut self, now: Time, from: SocketAddr, way: Way, bytes: &[u8]) {
        let packet = match decode(bytes) {
            Ok(packet) => packet,
            Err(error) => {
                match error {
                    PacketError::Corrupt => self.counters.corrupt += 1,
                    PacketError::TooNew(_) => self.counters.too_new += 1,
                    PacketError::Malformed(_) => self.counters.malformed += 1,
                }
                return;
            }
        };

        if packet.sender == self.config.me.id {
            self.counters.from_myself += 1;
            return;
        }
        if self.phase.is_over() {
            // This node has left, or has lost its name.
            return;
        }

        // If the sender is one of the addresses to join through, it need not be tried again.
        self.seeds.mark_answered(from);
        self.dispatch(now, from, way, packet);
    }

    /// Merges the claims of a packet into the member table, and handles its message.
    ///
    /// The handlers of pings and syncs merge the claims themselves, because their responses depend
    /// on them.
    fn dispatch(&mut self, now: Time, from: SocketAddr, way: Way, packet: Packet) {
        let claims = packet.claims;
        let sender = Sender {
            id: packet.sender,
            address: from,
            way,
        };

        match packet.message {
            Message::Ping { seq, to, .. } => self.on_ping(now, sender, seq, to, claims),
            Message::Ack {
                seq,
                digest,
                settled,
            } => {
                self.merge_gossip(now, sender.id, claims);
                // A member is "settled" once it has verified that its name is unique.
                let ack = Ack {
                    seq,
                    digest,
                    is_name_verified: settled,
                };
                self.on_ack(now, sender, ack);
            }
            // `Ask` is SWIM's ping-req: the sender asks this node to ping `target` for it.
            Message::Ask {
                seq,
                target,
                address,
                patience_ms,
            } => {
                self.merge_gossip(now, sender.id, claims);
                let timeout = Duration::from_millis(patience_ms.into());
                self.on_ping_req(now, from, seq, target, address, timeout);
            }
            Message::Nack { seq } => {
                self.merge_gossip(now, sender.id, claims);
                self.on_nack(sender.id, seq);
            }
            Message::Gossip => self.merge_gossip(now, sender.id, claims),
            Message::Compare { buckets } => {
                self.merge_gossip(now, sender.id, claims);
                self.on_compare(now, from, &buckets);
            }
            Message::Sync {
                mask,
                reply: wants_reply,
            } => {
                if wants_reply {
                    self.on_sync_request(now, sender, mask, claims);
                } else {
                    self.on_sync_response(now, sender.id, mask, claims);
                }
            }
        }
    }
}
