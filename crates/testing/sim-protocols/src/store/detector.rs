//! An oracle that replaces membership: it decides which peers are live and which are waited for.
//!
//! A host is live to another while both run and can reach each other, and for
//! [`Detector::timeout`] longer. It stays in the other's frontier (the peers that garbage
//! collection waits for) for [`Detector::retention`]. A long partition thus removes nodes from each
//! other's frontier, as membership would.

use base::{Duration, Time};

use super::node::{Call, LIVE_TIMEOUT, Replica, id_of};
use world::{Host, World};

/// A failure detector for all hosts.
#[derive(Clone, Debug)]
pub struct Detector {
    /// How long a silent host is still live.
    pub timeout: Duration,
    /// How long a silent host is still waited for.
    pub retention: Duration,
    /// When two hosts could last reach each other, indexed by observer and then by peer.
    last_contact: Vec<Vec<Time>>,
    /// The last update that each host received, with its boot number.
    updates: Vec<Option<(u64, Call)>>,
    due: Time,
}

const EVERY: Duration = Duration::from_millis(250);

impl Detector {
    /// Creates a detector for `hosts` hosts, which are all initially live.
    #[must_use]
    pub fn new(hosts: u32, retention: Duration) -> Self {
        let count = hosts as usize;
        Self {
            timeout: LIVE_TIMEOUT.min(retention),
            retention,
            last_contact: vec![vec![Time::ZERO; count]; count],
            updates: vec![None; count],
            due: Time::ZERO,
        }
    }

    /// Sends each running host its peers if they have changed. Call it before every step.
    pub fn update(&mut self, world: &mut World<Replica>) {
        let now = world.now();
        if now < self.due {
            return;
        }
        self.due = now + EVERY;

        let hosts: Vec<Host> = (0..self.last_contact.len())
            .map(|n| Host(u32::try_from(n).expect("few hosts")))
            .collect();
        let runs: Vec<bool> = hosts.iter().map(|&host| world.is_running(host)).collect();
        for &one in hosts.iter().filter(|host| runs[host.index()]) {
            for &other in hosts.iter().filter(|host| runs[host.index()]) {
                if world.network.is_open(one, other) && world.network.is_open(other, one) {
                    self.last_contact[one.index()][other.index()] = now;
                }
            }
        }

        for &host in hosts.iter().filter(|host| runs[host.index()]) {
            let call = self.call(now, host, &hosts);
            let update = Some((world.boot_count(host), call.clone()));
            if self.updates[host.index()] != update {
                self.updates[host.index()] = update;
                world.call_at(now, host, call);
            }
        }
    }

    fn call(&self, now: Time, host: Host, hosts: &[Host]) -> Call {
        let within = |span: Duration| {
            hosts
                .iter()
                .filter(|&&other| other != host)
                .filter(|other| now.since(self.last_contact[host.index()][other.index()]) <= span)
                .map(|&other| id_of(other))
                .collect()
        };
        Call::Peers(within(self.timeout), within(self.retention))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::node::Instrumentation;
    use world::{Fault, Happened, Plan};

    /// Returns the updates that host 0 received: the numbers of live and of awaited peers.
    fn updates(fault: Fault) -> Vec<(usize, usize)> {
        let plan = Plan::fault_free(1, 3, Duration::from_secs(40));
        let tuning = Instrumentation {
            sealed: true,
            marker: None,
        };
        let mut world = World::new(plan, move |boot| Replica::new(&boot, &tuning, |_| {}));
        world.fault_at(Time(5_000_000), fault);
        // Schedule frequent steps, because the detector runs only between steps.
        for n in 0..400 {
            world.fault_at(Time(n * 100_000), Fault::BackUp(Host(0)));
        }
        let mut detector = Detector::new(3, Duration::from_secs(8));
        let mut updates = Vec::new();
        loop {
            detector.update(&mut world);
            let Some(step) = world.step() else {
                return updates;
            };
            if let (Some(Host(0)), Happened::Called(Call::Peers(live, frontier))) =
                (step.host, step.what)
            {
                updates.push((live.len(), frontier.len()));
            }
        }
    }

    #[test]
    fn a_long_partition_takes_a_host_out_of_the_frontier_until_it_ends() {
        let fault = Fault::Partition(vec![Host(2)], Duration::from_secs(20));
        assert_eq!(updates(fault), [(2, 2), (1, 2), (1, 1), (2, 2)]);
    }

    #[test]
    fn a_short_partition_is_not_noticed() {
        let fault = Fault::Partition(vec![Host(2)], Duration::from_secs(1));
        assert_eq!(updates(fault), [(2, 2)]);
    }
}
