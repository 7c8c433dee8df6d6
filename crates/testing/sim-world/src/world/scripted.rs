//! Lets a test control the simulation directly, instead of through a generated plan.
//!
//! The test starts and kills processes, accesses nodes and disks, and chooses the packets that
//! arrive. These operations take effect at once. Time passes only in [`World::step_until`] and
//! [`World::skip`].

use std::net::SocketAddr;

use base::{Duration, Time, Way};

use super::{Event, World};
use crate::machine::Machine;
use crate::{Disk, Host, Link, Node, Plan};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Packet {
    pub from: SocketAddr,
    pub to: SocketAddr,
    /// Whether it is a datagram or a stream message.
    pub way: Way,
    pub bytes: Vec<u8>,
}

impl<N: Node> World<N> {
    /// Creates a world that has no hosts yet and no end time. Hosts added later have clocks that show the
    /// simulation time, so that a test can compare times across hosts and restarts.
    #[must_use]
    pub fn scripted(seed: u64, link: Link) -> Self {
        let plan = Plan {
            link,
            end: Time(u64::MAX),
            ..Plan::fault_free(seed, 0, Duration::ZERO)
        };
        Self::empty(plan, |boot| {
            panic!(
                "{:?} can't boot by itself in a scripted world: use `kill` and `start`",
                boot.host
            )
        })
    }

    /// Returns the host at this address, and creates it if necessary.
    pub fn host_at(&mut self, address: SocketAddr) -> Host {
        *self.hosts_by_address.entry(address).or_insert_with(|| {
            self.machines.push(Machine::new(address));
            self.plan.hosts += 1;
            Host(self.plan.hosts - 1)
        })
    }

    /// Gives a host another address, without notifying its node.
    pub fn readdress(&mut self, host: Host, address: SocketAddr) {
        self.hosts_by_address.retain(|_, holder| *holder != host);
        self.hosts_by_address.insert(address, host);
        self.machines[host.index()].address = address;
    }

    /// Starts `node` on a host, replacing any previous process. The node is not polled here: call
    /// [`Self::act`] to perform its first effects.
    pub fn start(&mut self, host: Host, node: N) {
        self.machines[host.index()].start(node);
        self.schedule(host);
    }

    /// Ends a host's process and returns its node. All its pending writes reach the disk.
    pub fn kill(&mut self, host: Host) -> Option<N> {
        let machine = &mut self.machines[host.index()];
        machine.disk.flush();
        machine.node.take()
    }

    /// Calls into a node with its local time, performs its effects, and returns its reports. Does
    /// nothing if the process is not running.
    pub fn act(&mut self, host: Host, call: impl FnOnce(&mut N, Time)) -> Vec<N::Observation> {
        let now = self.local_time(host);
        if let Some(node) = self.node_mut(host) {
            call(node, now);
        }
        self.drain(host)
    }

    /// Completes a host's pending writes at once, including those that its node makes in response.
    pub fn sync(&mut self, host: Host) -> Vec<N::Observation> {
        let mut observed = Vec::new();
        while let Some(last) = self.disk_mut(host).flush() {
            observed.extend(self.act(host, |node, now| node.persisted(now, last)));
        }
        observed
    }

    /// Returns a running node for direct access. Its effects are not performed until its next step.
    pub fn node_mut(&mut self, host: Host) -> Option<&mut N> {
        self.machines[host.index()].node.as_mut()
    }

    pub fn disk_mut(&mut self, host: Host) -> &mut Disk {
        &mut self.machines[host.index()].disk
    }

    /// Removes all messages from the network, and returns them in their order of arrival.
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

    /// Advances the time without processing events. Overdue events happen in the next steps.
    pub fn skip(&mut self, span: Duration) {
        self.now += span;
    }
}
