//! Applies each [`Fault`] to links, processes, disks and addresses.

use std::net::SocketAddr;

use base::{Duration, Time};

use super::{Event, World};
use crate::{DiskAfter, Fault, Happened, Host, Node, Step};

impl<N: Node> World<N> {
    pub fn inflict(&mut self, fault: Fault) -> Step<N> {
        let mut host = None;
        let mut what = Happened::Faulted(fault.clone());

        match fault {
            Fault::DefaultLink(link) => self.network.default = link,
            Fault::SetLink(from, to, link) => self.network.set(from, to, Some(link)),
            Fault::Partition(these, span) => {
                let others: Vec<Host> = self.hosts().filter(|h| !these.contains(h)).collect();
                self.cut(&these, &others, span);
                self.cut(&others, &these, span);
            }
            Fault::OneWay(from, to, span) => self.cut(&from, &to, span),
            Fault::Pause(paused, span) => {
                let until = self.now + span;
                let machine = &mut self.machines[paused.index()];
                machine.paused_until = machine.paused_until.max(until);
                host = Some(paused);
            }
            Fault::Crash(dead, span, disk) => {
                self.crash(dead, disk);
                self.boot_at(self.now + span, dead);
                (host, what) = (Some(dead), Happened::Crashed);
            }
            Fault::CrashAll(span) => {
                for dead in self.hosts() {
                    self.crash(dead, DiskAfter::Kept);
                    let micros = u64::try_from(span.as_micros()).unwrap_or(u64::MAX);
                    let back = self.now + Duration::from_micros(self.rng.below(micros.max(1)));
                    self.boot_at(back, dead);
                }
            }
            Fault::SlowDisk(slow, by, span) => {
                self.machines[slow.index()].disk.slowness = by;
                self.agenda.push(self.now + span, Event::DiskIsFast(slow));
            }
            Fault::BackUp(kept) => self.machines[kept.index()].disk.back_up(),
            Fault::Move(moved) => return self.relocate(moved),
            Fault::Heal => {
                self.network.heal();
                // Healing resets the connections, so drop the stream messages that are in transit.
                self.agenda
                    .take_if(|event| matches!(event, Event::Stream(..)));
            }
        }

        Step {
            at: self.now,
            host,
            what,
            observed: Vec::new(),
        }
    }

    fn hosts(&self) -> impl Iterator<Item = Host> + use<N> {
        (0..self.plan.hosts).map(Host)
    }

    fn cut(&mut self, from: &[Host], to: &[Host], span: Duration) {
        let pairs = from.iter().flat_map(|&a| to.iter().map(move |&b| (a, b)));
        let links: Vec<(Host, Host)> = pairs.filter(|(a, b)| a != b).collect();
        for &(a, b) in &links {
            self.network.cut(a, b);
        }
        self.agenda.push(self.now + span, Event::Reconnect(links));
    }

    fn crash(&mut self, host: Host, after: DiskAfter) {
        let copied = match after {
            DiskAfter::CopyOf(other) => Some(self.machines[other.index()].disk.clone()),
            _ => None,
        };
        let machine = &mut self.machines[host.index()];
        machine.node = None;
        machine.paused_until = Time::ZERO;
        machine.disk.crash(&mut self.rng);
        match (after, copied) {
            (DiskAfter::CopyOf(_), Some(other)) => machine.disk.copy_from(&other),
            (DiskAfter::Wiped, _) => machine.disk.wipe(),
            (DiskAfter::RolledBack, _) => machine.disk.roll_back(),
            _ => {}
        }
    }

    /// Gives a host an address that was never used before.
    fn refresh(&mut self, host: Host) -> SocketAddr {
        self.hosts_by_address.remove(&self.address(host));
        let machine = &mut self.machines[host.index()];
        machine.moves += 1;
        machine.address = host.address(machine.moves);
        self.hosts_by_address.insert(machine.address, host);
        machine.address
    }

    fn relocate(&mut self, host: Host) -> Step<N> {
        let address = self.refresh(host);
        let given = self.invoke(host, Happened::Moved, |node, now| {
            node.moved(now, address);
        });
        given.unwrap_or(Step {
            at: self.now,
            host: Some(host),
            what: Happened::Moved,
            observed: Vec::new(),
        })
    }
}
