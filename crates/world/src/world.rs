//! The world itself: an ordered queue of happenings over all hosts.
//!
//! Contract with a node, as the agent keeps it: `poll` is drained after every call; `tick` comes
//! at the deadline and not before; while a process stands still, whatever comes for it waits (and
//! datagrams beyond the socket's buffer are lost); each host's clock starts at its boot and
//! drifts. Start reading at [`World::step`].

mod inflict;
mod scripted;

use std::collections::BTreeMap;
use std::net::SocketAddr;

use base::{Duration, Rng, Time, Way, hash64};

use crate::machine::Machine;
use crate::{Agenda, Boot, Disk, Effect, Fault, Happened, Host, Network, Node, Plan, Step};
pub use scripted::Packet;

#[derive(Clone, Debug)]
enum Event<C> {
    Fault(Fault),
    Mend(Vec<(Host, Host)>),
    Boot(Host),
    DiskIsFast(Host),
    Datagram(SocketAddr, SocketAddr, Vec<u8>),
    /// For one life of the host: a connection dies with the process.
    Stream(Host, u64, SocketAddr, Vec<u8>),
    Wake(Host, u64),
    Disk(Host, u64),
    Call(Host, C),
    /// A call for one life of the host only.
    Reply(Host, u64, C),
}

/// Datagrams that a socket's buffer holds while its process stands still.
const SOCKET_BUFFER: u32 = 256;
/// What a true wall clock says at the start, in milliseconds.
pub const EPOCH_MS: u64 = 1_700_000_000_000;

/// All hosts, the network between them and what is to come.
pub struct World<N: Node> {
    /// The network; settings may be changed between steps.
    pub network: Network,
    plan: Plan,
    rng: Rng,
    now: Time,
    agenda: Agenda<Event<N::Call>>,
    machines: Vec<Machine<N>>,
    book: BTreeMap<SocketAddr, Host>,
    make: Box<dyn FnMut(Boot) -> N>,
}

impl<N: Node> World<N> {
    /// A world in which every host of the plan boots at once; `make` makes their nodes.
    pub fn new(plan: Plan, make: impl FnMut(Boot) -> N + 'static) -> Self {
        let mut world = Self::empty(plan, make);
        for host in (0..world.plan.hosts).map(Host) {
            world.boot_at(Time::ZERO, host);
        }
        world
    }

    /// The same, but nothing boots before [`Self::boot_at`] says so.
    pub fn empty(plan: Plan, make: impl FnMut(Boot) -> N + 'static) -> Self {
        let mut world = Self {
            network: Network::new(plan.seed ^ 0x11e7, plan.link.clone()),
            rng: Rng::new(plan.seed ^ 0x3041d),
            now: Time::ZERO,
            agenda: Agenda::default(),
            machines: Vec::new(),
            book: BTreeMap::new(),
            make: Box::new(make),
            plan,
        };
        for (at, fault) in world.plan.faults.clone() {
            world.agenda.push(at, Event::Fault(fault));
        }
        for host in (0..world.plan.hosts).map(Host) {
            world.book.insert(host.address(0), host);
            let machine = Machine {
                drift: i64::try_from(world.rng.below(400)).expect("small") - 200,
                skew_ms: world.rng.below(60_000),
                ..Machine::new(host.address(0))
            };
            world.machines.push(machine);
        }
        world
    }

    /// The world's own clock.
    #[must_use]
    pub const fn now(&self) -> Time {
        self.now
    }

    /// The plan that this world follows.
    #[must_use]
    pub const fn plan(&self) -> &Plan {
        &self.plan
    }

    /// A running node.
    #[must_use]
    pub fn node(&self, host: Host) -> Option<&N> {
        self.machines.get(host.index())?.node.as_ref()
    }

    /// All running nodes.
    pub fn nodes(&self) -> impl Iterator<Item = (Host, &N)> {
        (0..)
            .map(Host)
            .zip(&self.machines)
            .filter_map(|(host, machine)| Some((host, machine.node.as_ref()?)))
    }

    /// Whether a process runs and does not stand still.
    #[must_use]
    pub fn is_running(&self, host: Host) -> bool {
        self.machines
            .get(host.index())
            .is_some_and(|m| m.node.is_some() && m.paused_until <= self.now)
    }

    /// How often a host's process has been started.
    #[must_use]
    pub fn life(&self, host: Host) -> u64 {
        self.machines[host.index()].life
    }

    /// A host's disk; what is still under way is not on it.
    #[must_use]
    pub fn disk(&self, host: Host) -> &Disk {
        &self.machines[host.index()].disk
    }

    /// Where a host is now.
    #[must_use]
    pub fn address(&self, host: Host) -> SocketAddr {
        self.machines[host.index()].address
    }

    /// Who has an address now.
    #[must_use]
    pub fn host(&self, address: SocketAddr) -> Option<Host> {
        self.book.get(&address).copied()
    }

    /// A host's own clock now.
    fn local_time(&self, host: Host) -> Time {
        self.machines[host.index()].local_time(self.now)
    }

    /// Starts a host's process at a moment, if it doesn't run then.
    pub fn boot_at(&mut self, at: Time, host: Host) {
        self.agenda.push(at, Event::Boot(host));
    }

    /// Asks something of a node at a moment; nothing when it doesn't run then.
    pub fn call_at(&mut self, at: Time, host: Host, call: N::Call) {
        self.agenda.push(at, Event::Call(host, call));
    }

    /// Like [`Self::call_at`], but lost if the process has restarted by then: for the answer to
    /// something that the running process began.
    pub fn reply_at(&mut self, at: Time, host: Host, call: N::Call) {
        self.agenda
            .push(at, Event::Reply(host, self.life(host), call));
    }

    /// Lets a fault happen at a moment.
    pub fn fault_at(&mut self, at: Time, fault: Fault) {
        self.agenda.push(at, Event::Fault(fault));
    }

    /// Lets the next thing happen; `None` at the plan's end.
    pub fn step(&mut self) -> Option<Step<N>> {
        self.step_until(self.plan.end)
    }

    /// Lets the next thing happen if it is due by `end`; otherwise the clock goes on to `end`.
    pub fn step_until(&mut self, end: Time) -> Option<Step<N>> {
        while let Some((at, event)) = self.agenda.pop_due(end) {
            // After a `skip` events are overdue, and the clock must not go back for them.
            self.now = self.now.max(at);
            if let Some(step) = self.happen(event) {
                return Some(step);
            }
        }
        self.now = self.now.max(end);
        None
    }

    fn happen(&mut self, event: Event<N::Call>) -> Option<Step<N>> {
        let event = self.unless_paused(event)?;
        match event {
            Event::Fault(fault) => Some(self.inflict(fault)),
            Event::Mend(links) => {
                for (from, to) in links {
                    self.network.mend(from, to);
                }
                None
            }
            Event::Boot(host) => self.boot(host),
            Event::DiskIsFast(host) => {
                self.machines[host.index()].disk.slowness = Duration::ZERO;
                None
            }
            Event::Datagram(to, from, bytes) => {
                let host = self.host(to)?;
                self.receive(host, from, Way::Datagram, bytes)
            }
            Event::Stream(host, life, from, bytes) => {
                if self.life(host) != life {
                    return None;
                }
                self.receive(host, from, Way::Stream, bytes)
            }
            Event::Wake(host, life) => self.wake(host, life),
            Event::Disk(host, life) => self.settle(host, life),
            Event::Reply(host, life, _) if self.life(host) != life => None,
            Event::Call(host, call) | Event::Reply(host, _, call) => {
                let said = Happened::Called(call.clone());
                self.give(host, said, |node, now| node.call(now, call))
            }
        }
    }

    /// Puts what is for a process that stands still back into the queue.
    fn unless_paused(&mut self, event: Event<N::Call>) -> Option<Event<N::Call>> {
        let host = match &event {
            Event::Datagram(to, ..) => self.book.get(to).copied(),
            Event::Stream(host, ..)
            | Event::Wake(host, _)
            | Event::Disk(host, _)
            | Event::Reply(host, ..)
            | Event::Call(host, _) => Some(*host),
            Event::Fault(_) | Event::Mend(_) | Event::Boot(_) | Event::DiskIsFast(_) => None,
        };
        let Some(machine) = host.and_then(|host| self.machines.get_mut(host.index())) else {
            return Some(event);
        };
        if machine.paused_until <= self.now {
            machine.waiting = 0;
            return Some(event);
        }
        if matches!(event, Event::Datagram(..)) {
            machine.waiting += 1;
            if machine.waiting > SOCKET_BUFFER {
                return None;
            }
        }
        let until = machine.paused_until;
        self.agenda.push(until, event);
        None
    }

    fn receive(
        &mut self,
        host: Host,
        from: SocketAddr,
        way: Way,
        bytes: Vec<u8>,
    ) -> Option<Step<N>> {
        let said = Happened::Received(from, way, bytes.len());
        self.give(host, said, |node, now| {
            node.received(now, from, way, bytes);
        })
    }

    fn wake(&mut self, host: Host, life: u64) -> Option<Step<N>> {
        let now = self.now;
        let machine = &mut self.machines[host.index()];
        if machine.life != life || machine.wake.is_none_or(|at| at > now) {
            return None;
        }
        machine.wake = None;
        let local = machine.local_time(now);
        match machine.node.as_ref()?.deadline() {
            Some(due) if due <= local => self.give(host, Happened::Ticked, |node, now| {
                node.tick(now);
            }),
            _ => {
                self.schedule(host);
                None
            }
        }
    }

    fn settle(&mut self, host: Host, life: u64) -> Option<Step<N>> {
        let now = self.now;
        let machine = &mut self.machines[host.index()];
        if machine.life != life {
            return None;
        }
        let transaction = machine.disk.settle(now)?;
        self.give(host, Happened::Persisted(transaction), |node, now| {
            node.persisted(now, transaction);
        })
    }

    /// One call into a node, then everything that it wants done.
    fn give(
        &mut self,
        host: Host,
        what: Happened<N::Call>,
        call: impl FnOnce(&mut N, Time),
    ) -> Option<Step<N>> {
        let machine = &mut self.machines[host.index()];
        let local = machine.local_time(self.now);
        call(machine.node.as_mut()?, local);
        let observed = self.drain(host);
        Some(Step {
            at: self.now,
            host: Some(host),
            what,
            observed,
        })
    }

    fn drain(&mut self, host: Host) -> Vec<N::Observation> {
        let mut observed = Vec::new();
        while let Some(effect) = self.machines[host.index()].node.as_mut().and_then(N::poll) {
            match effect {
                Effect::Send(to, way, bytes) => self.send(host, to, way, bytes),
                Effect::Persist(transaction, writes) => {
                    let machine = &mut self.machines[host.index()];
                    let life = machine.life;
                    let due = machine
                        .disk
                        .write(self.now, &mut self.rng, transaction, writes);
                    self.agenda.push(due, Event::Disk(host, life));
                }
                Effect::Report(observation) => observed.push(observation),
            }
        }
        self.schedule(host);
        observed
    }

    /// Sends bytes from a host, as [`Effect::Send`] does.
    pub fn send(&mut self, host: Host, to: SocketAddr, way: Way, bytes: Vec<u8>) {
        let from = self.address(host);
        let Some(peer) = self.host(to) else {
            return;
        };
        let life = self.life(peer);
        for arrival in self.network.send(self.now, host, peer, way, bytes) {
            let event = match way {
                Way::Datagram => Event::Datagram(to, from, arrival.bytes),
                Way::Stream => Event::Stream(peer, life, from, arrival.bytes),
            };
            self.agenda.push(arrival.at, event);
        }
    }

    /// Sees to it that the host is woken at its deadline.
    fn schedule(&mut self, host: Host) {
        let machine = &mut self.machines[host.index()];
        let Some(due) = machine.node.as_ref().and_then(N::deadline) else {
            return;
        };
        let at = machine.world_time(due).max(self.now);
        if machine.wake.is_none_or(|earlier| at < earlier) {
            machine.wake = Some(at);
            let life = machine.life;
            self.agenda.push(at, Event::Wake(host, life));
        }
    }

    fn boot(&mut self, host: Host) -> Option<Step<N>> {
        let seed = hash64(&self.rng.word().to_le_bytes());
        let now = self.now;
        if self.machines.get(host.index())?.node.is_some() {
            return None;
        }
        let address = self.address(host);
        let machine = &mut self.machines[host.index()];
        machine.booted = now;
        let boot = Boot {
            host,
            life: machine.life,
            now: machine.local_time(now),
            wall_ms: EPOCH_MS + machine.skew_ms + now.0 / 1_000,
            skew_ms: machine.skew_ms,
            drift: machine.drift,
            address,
            seed,
            disk: machine.disk.read(),
        };
        machine.start((self.make)(boot));
        let observed = self.drain(host);
        Some(Step {
            at: now,
            host: Some(host),
            what: Happened::Booted,
            observed,
        })
    }
}

#[cfg(test)]
mod tests;
