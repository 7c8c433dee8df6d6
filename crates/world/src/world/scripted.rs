//! The world under a test's script instead of a drawn plan.
//!
//! The test starts and kills processes, reaches into nodes and disks, and picks the packets that
//! arrive. All of it takes effect at once; time passes only in [`World::step_until`] and
//! [`World::skip`].

use std::net::SocketAddr;

use base::{Duration, Time, Way};

use super::{Event, World};
use crate::machine::Machine;
use crate::{Disk, Host, Link, Node, Plan};

/// Bytes on their way.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Packet {
    /// The sender's address.
    pub from: SocketAddr,
    /// The receiver's address.
    pub to: SocketAddr,
    /// As a datagram or on a stream.
    pub way: Way,
    /// The payload.
    pub bytes: Vec<u8>,
}

impl<N: Node> World<N> {
    /// A world without hosts or an end. The clocks of its hosts are the world's own, so that a test
    /// can compare times across hosts and restarts.
    #[must_use]
    pub fn scripted(seed: u64, link: Link) -> Self {
        let plan = Plan {
            link,
            end: Time(u64::MAX),
            ..Plan::calm(seed, 0, Duration::ZERO)
        };
        Self::empty(plan, |boot| {
            panic!(
                "{:?} can't boot by itself in a scripted world: use `kill` and `start`",
                boot.host
            )
        })
    }

    /// The host at this address; a new one if there is none yet.
    pub fn host_at(&mut self, address: SocketAddr) -> Host {
        *self.book.entry(address).or_insert_with(|| {
            self.machines.push(Machine::new(address));
            self.plan.hosts += 1;
            Host(self.plan.hosts - 1)
        })
    }

    /// Gives a host another address, without telling its node.
    pub fn readdress(&mut self, host: Host, address: SocketAddr) {
        self.book.retain(|_, holder| *holder != host);
        self.book.insert(address, host);
        self.machines[host.index()].address = address;
    }

    /// Starts `node` on a host, in place of what ran there. It is first polled by [`Self::act`].
    pub fn start(&mut self, host: Host, node: N) {
        self.machines[host.index()].start(node);
        self.schedule(host);
    }

    /// Ends a host's process and hands its node out. All that it has written reaches the disk.
    pub fn kill(&mut self, host: Host) -> Option<N> {
        let machine = &mut self.machines[host.index()];
        machine.disk.flush();
        machine.node.take()
    }

    /// Calls into a node with its own time, and carries out what it wants done. Returns what it
    /// reported; nothing if it doesn't run.
    pub fn act(&mut self, host: Host, call: impl FnOnce(&mut N, Time)) -> Vec<N::Observation> {
        let now = self.local_time(host);
        if let Some(node) = self.node_mut(host) {
            call(node, now);
        }
        self.drain(host)
    }

    /// Completes a host's writes at once, and those that its node makes when it hears of that.
    pub fn sync(&mut self, host: Host) -> Vec<N::Observation> {
        let mut observed = Vec::new();
        while let Some(last) = self.disk_mut(host).flush() {
            observed.extend(self.act(host, |node, now| node.persisted(now, last)));
        }
        observed
    }

    /// A running node, behind the world's back: nothing that it wants is done until its next step.
    pub fn node_mut(&mut self, host: Host) -> Option<&mut N> {
        self.machines[host.index()].node.as_mut()
    }

    /// A host's disk.
    pub fn disk_mut(&mut self, host: Host) -> &mut Disk {
        &mut self.machines[host.index()].disk
    }

    /// Takes everything off the network, in the order in which it would have arrived.
    pub fn intercept(&mut self) -> Vec<Packet> {
        let taken = self
            .agenda
            .take_if(|event| matches!(event, Event::Datagram(..) | Event::Stream(..)));
        let packet = |event| {
            let (from, to, way, bytes) = match event {
                Event::Datagram(to, from, bytes) => (from, to, Way::Datagram, bytes),
                Event::Stream(to, _, from, bytes) => (from, self.address(to), Way::Stream, bytes),
                _ => unreachable!("only packets were taken"),
            };
            Packet {
                from,
                to,
                way,
                bytes,
            }
        };
        taken.into_iter().map(packet).collect()
    }

    /// Lets time pass while nothing runs. What was due meanwhile happens with the next steps.
    pub fn skip(&mut self, span: Duration) {
        self.now += span;
    }
}
