//! The event loop of the simulation.
//!
//! The loop drives a node as the agent does: it drains `poll` after every call, and never calls `tick` early.
//! While a process is stalled, its inputs wait, and datagrams that overflow the socket buffer are lost. Each
//! host's clock starts at its boot and drifts. Start reading at [`World::step`].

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
    Reconnect(Vec<(Host, Host)>),
    Boot(Host),
    DiskIsFast(Host),
    Datagram(SocketAddr, SocketAddr, Vec<u8>),
    /// A stream message. The `u64` is the receiver's boot count at the time of sending. The message is
    /// dropped if the receiver has restarted since.
    Stream(Host, u64, SocketAddr, Vec<u8>),
    Wake(Host, u64),
    Disk(Host, u64),
    Call(Host, C),
    /// Like `Call`, but dropped if the host has restarted. The `u64` is its boot count at scheduling time.
    Reply(Host, u64, C),
}

/// The number of datagrams that a socket buffer holds while its process is stalled.
const SOCKET_BUFFER: u32 = 256;
/// The true wall-clock time at the start of a run, in milliseconds.
pub const EPOCH_MS: u64 = 1_700_000_000_000;

/// All hosts, the network between them, and the scheduled events.
pub struct World<N: Node> {
    /// The network; settings may be changed between steps.
    pub network: Network,
    plan: Plan,
    rng: Rng,
    now: Time,
    agenda: Agenda<Event<N::Call>>,
    machines: Vec<Machine<N>>,
    hosts_by_address: BTreeMap<SocketAddr, Host>,
    make: Box<dyn FnMut(Boot) -> N>,
}

impl<N: Node> World<N> {
    /// Creates a world in which every host of the plan boots at once. `make` creates their nodes.
    pub fn new(plan: Plan, make: impl FnMut(Boot) -> N + 'static) -> Self {
        let mut world = Self::empty(plan, make);
        for host in (0..world.plan.hosts).map(Host) {
            world.boot_at(Time::ZERO, host);
        }
        world
    }

    /// Like [`Self::new`], but hosts boot only after [`Self::boot_at`].
    pub fn empty(plan: Plan, make: impl FnMut(Boot) -> N + 'static) -> Self {
        let mut world = Self {
            network: Network::new(plan.seed ^ 0x11e7, plan.link.clone()),
            rng: Rng::new(plan.seed ^ 0x3041d),
            now: Time::ZERO,
            agenda: Agenda::default(),
            machines: Vec::new(),
            hosts_by_address: BTreeMap::new(),
            make: Box::new(make),
            plan,
        };

        for (at, fault) in world.plan.faults.clone() {
            world.agenda.push(at, Event::Fault(fault));
        }
        for host in (0..world.plan.hosts).map(Host) {
            world.hosts_by_address.insert(host.address(0), host);
            let machine = Machine {
                drift: i64::try_from(world.rng.below(400)).expect("small") - 200,
                skew_ms: world.rng.below(60_000),
                ..Machine::new(host.address(0))
            };
            world.machines.push(machine);
        }
        world
    }

    #[must_use]
    pub const fn now(&self) -> Time {
        self.now
    }

    #[must_use]
    pub const fn plan(&self) -> &Plan {
        &self.plan
    }

    /// Returns a host's node, if its process is running.
    #[must_use]
    pub fn node(&self, host: Host) -> Option<&N> {
        self.machines.get(host.index())?.node.as_ref()
    }

    pub fn nodes(&self) -> impl Iterator<Item = (Host, &N)> {
        (0..)
            .map(Host)
            .zip(&self.machines)
            .filter_map(|(host, machine)| Some((host, machine.node.as_ref()?)))
    }

    /// Returns whether a host's process is running and not stalled.
    #[must_use]
    pub fn is_running(&self, host: Host) -> bool {
        self.machines
            .get(host.index())
            .is_some_and(|m| m.node.is_some() && m.paused_until <= self.now)
    }

    /// Returns the number of times that a host's process has been started.
    #[must_use]
    pub fn boot_count(&self, host: Host) -> u64 {
        self.machines[host.index()].boot_count
    }

    /// Pending writes are not visible on the disk.
    #[must_use]
    pub fn disk(&self, host: Host) -> &Disk {
        &self.machines[host.index()].disk
    }

    #[must_use]
    pub fn address(&self, host: Host) -> SocketAddr {
        self.machines[host.index()].address
    }

    #[must_use]
    pub fn host(&self, address: SocketAddr) -> Option<Host> {
        self.hosts_by_address.get(&address).copied()
    }

    fn local_time(&self, host: Host) -> Time {
        self.machines[host.index()].local_time(self.now)
    }

    /// Schedules the start of a host's process. It has no effect if the process is running by then.
    pub fn boot_at(&mut self, at: Time, host: Host) {
        self.agenda.push(at, Event::Boot(host));
    }

    /// Schedules a call to a node. It is dropped if the process is not running by then.
    pub fn call_at(&mut self, at: Time, host: Host, call: N::Call) {
        self.agenda.push(at, Event::Call(host, call));
    }

    /// Like [`Self::call_at`], but dropped if the process has restarted by then. Use it for the
    /// response to an operation that the running process began.
    pub fn reply_at(&mut self, at: Time, host: Host, call: N::Call) {
        self.agenda
            .push(at, Event::Reply(host, self.boot_count(host), call));
    }

    pub fn fault_at(&mut self, at: Time, fault: Fault) {
        self.agenda.push(at, Event::Fault(fault));
    }

    /// Processes the next event. Returns `None` at the end of the plan.
    pub fn step(&mut self) -> Option<Step<N>> {
        self.step_until(self.plan.end)
    }

    /// Processes the next event if it is due by `end`. Otherwise advances the clock to `end`.
    pub fn step_until(&mut self, end: Time) -> Option<Step<N>> {
        while let Some((at, event)) = self.agenda.pop_due(end) {
            // An event can be overdue after `skip` has advanced the clock. Never move the clock backwards.
            self.now = self.now.max(at);
            if let Some(step) = self.process(event) {
                return Some(step);
            }
        }
        self.now = self.now.max(end);
        None
    }

    fn process(&mut self, event: Event<N::Call>) -> Option<Step<N>> {
        let event = self.unless_paused(event)?;
        match event {
            Event::Fault(fault) => Some(self.inflict(fault)),
            Event::Reconnect(links) => {
                for (from, to) in links {
                    self.network.reconnect(from, to);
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
            Event::Stream(host, boot_count, from, bytes) => {
                if self.boot_count(host) != boot_count {
                    return None;
                }
                self.receive(host, from, Way::Stream, bytes)
            }
            Event::Wake(host, boot_count) => self.wake(host, boot_count),
            Event::Disk(host, boot_count) => self.settle(host, boot_count),
            Event::Reply(host, boot_count, _) if self.boot_count(host) != boot_count => None,
            Event::Call(host, call) | Event::Reply(host, _, call) => {
                let cause = Happened::Called(call.clone());
                self.invoke(host, cause, |node, now| node.call(now, call))
            }
        }
    }

    /// Returns the event if its process is not stalled. An event for a stalled process is postponed until the
    /// stall ends. A datagram is dropped instead if the socket buffer is full.
    fn unless_paused(&mut self, event: Event<N::Call>) -> Option<Event<N::Call>> {
        let host = match &event {
            Event::Datagram(to, ..) => self.hosts_by_address.get(to).copied(),
            Event::Stream(host, ..)
            | Event::Wake(host, _)
            | Event::Disk(host, _)
            | Event::Reply(host, ..)
            | Event::Call(host, _) => Some(*host),
            Event::Fault(_) | Event::Reconnect(_) | Event::Boot(_) | Event::DiskIsFast(_) => None,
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
        let cause = Happened::Received(from, way, bytes.len());
        self.invoke(host, cause, |node, now| {
            node.received(now, from, way, bytes);
        })
    }

    fn wake(&mut self, host: Host, boot_count: u64) -> Option<Step<N>> {
        let now = self.now;
        let machine = &mut self.machines[host.index()];
        if machine.boot_count != boot_count || machine.wake.is_none_or(|at| at > now) {
            return None;
        }
        machine.wake = None;
        let local = machine.local_time(now);
        match machine.node.as_ref()?.deadline() {
            Some(due) if due <= local => self.invoke(host, Happened::Ticked, |node, now| {
                node.tick(now);
            }),
            _ => {
                self.schedule(host);
                None
            }
        }
    }

    fn settle(&mut self, host: Host, boot_count: u64) -> Option<Step<N>> {
        let now = self.now;
        let machine = &mut self.machines[host.index()];
        if machine.boot_count != boot_count {
            return None;
        }
        let transaction = machine.disk.settle(now)?;
        self.invoke(host, Happened::Persisted(transaction), |node, now| {
            node.persisted(now, transaction);
        })
    }

    /// Makes one call into a node, and performs the resulting effects.
    fn invoke(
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
                    let boot_count = machine.boot_count;
                    let due = machine
                        .disk
                        .write(self.now, &mut self.rng, transaction, writes);
                    self.agenda.push(due, Event::Disk(host, boot_count));
                }
                Effect::Report(observation) => observed.push(observation),
            }
        }
        self.schedule(host);
        observed
    }

    pub fn send(&mut self, host: Host, to: SocketAddr, way: Way, bytes: Vec<u8>) {
        let from = self.address(host);
        let Some(peer) = self.host(to) else {
            return;
        };
        let boot_count = self.boot_count(peer);
        for arrival in self.network.send(self.now, host, peer, way, bytes) {
            let event = match way {
                Way::Datagram => Event::Datagram(to, from, arrival.bytes),
                Way::Stream => Event::Stream(peer, boot_count, from, arrival.bytes),
            };
            self.agenda.push(arrival.at, event);
        }
    }

    /// Schedules a wake-up for the host at its node's deadline.
    fn schedule(&mut self, host: Host) {
        let machine = &mut self.machines[host.index()];
        let Some(due) = machine.node.as_ref().and_then(N::deadline) else {
            return;
        };
        let at = machine.world_time(due).max(self.now);
        if machine.wake.is_none_or(|earlier| at < earlier) {
            machine.wake = Some(at);
            let boot_count = machine.boot_count;
            self.agenda.push(at, Event::Wake(host, boot_count));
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
            life: machine.boot_count,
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
