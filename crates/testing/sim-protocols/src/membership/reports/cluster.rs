//! A large cluster without invariant checks, which counts how the nodes list each other.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use ::membership::State;
use base::{Duration, NodeId, Time};

use super::super::node::{Call, Observation, Peer};
use world::{Happened, Host, Link, Plan, Step, World};

/// A sorted sample of durations.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Spans(Vec<Duration>);

impl Spans {
    pub fn push(&mut self, span: Duration) {
        let at = self.0.partition_point(|other| *other <= span);
        self.0.insert(at, span);
    }

    /// Adds all durations of another sample.
    pub fn extend(&mut self, other: Self) {
        self.0.extend(other.0);
        self.0.sort_unstable();
    }

    #[must_use]
    pub const fn count(&self) -> usize {
        self.0.len()
    }

    /// Returns a percentile by the nearest-rank method, or zero for an empty sample.
    #[must_use]
    pub fn percentile(&self, percent: usize) -> Duration {
        let rank = (self.0.len() * percent).div_ceil(100).max(1) - 1;
        self.0.get(rank).copied().unwrap_or_default()
    }

    #[must_use]
    pub fn median(&self) -> Duration {
        self.percentile(50)
    }

    #[must_use]
    pub fn longest(&self) -> Duration {
        self.percentile(100)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableChange {
    pub of: Host,
    pub state: State,
}

/// Many nodes in one world, all of which join through host 0.
pub struct Cluster {
    pub world: World<Peer>,
    hosts: BTreeMap<NodeId, Host>,
    /// The state of each member in each table, indexed as `[at][of]`.
    held: Vec<Vec<Option<State>>>,
    /// For each host, the number of nodes that list it as alive, including itself.
    alive: Vec<usize>,
    /// The sum of `alive`.
    pairs: usize,
}

impl Cluster {
    /// Creates `hosts` nodes that boot at once.
    #[must_use]
    pub fn new(seed: u64, hosts: u32, link: Link, span: Duration) -> Self {
        let mut plan = Plan::fault_free(seed, hosts, span);
        plan.link = link;
        let many = hosts as usize;
        Self {
            world: World::new(plan, |boot| Peer::new(&boot, None)),
            hosts: BTreeMap::new(),
            held: vec![vec![None; many]; many],
            alive: vec![0; many],
            pairs: 0,
        }
    }

    #[must_use]
    pub const fn size(&self) -> usize {
        self.held.len()
    }

    /// Processes the next event, and returns the table changes. Returns `None` at the end.
    pub fn step(&mut self) -> Option<(Time, Vec<TableChange>)> {
        let step = self.world.step()?;
        let mut table_changes = Vec::new();
        if let Some(host) = step.host {
            self.follow(&step, host);
            for observation in step.observed {
                table_changes.extend(self.observe(host, observation));
            }
        }
        Some((step.at, table_changes))
    }

    /// Runs until the cluster has converged or `until` is reached. Returns whether it converged.
    pub fn converge(&mut self, until: Time) -> bool {
        while !self.is_converged() && self.world.now() < until {
            if self.step().is_none() {
                return false;
            }
        }
        self.is_converged()
    }

    pub fn pass(&mut self, until: Time) {
        while self.world.now() < until && self.step().is_some() {}
    }

    /// Returns whether every node lists every node as alive.
    #[must_use]
    pub const fn is_converged(&self) -> bool {
        self.pairs == self.size() * self.size()
    }

    /// Returns how many nodes list this host as alive, including itself.
    #[must_use]
    pub fn alive(&self, host: Host) -> usize {
        self.alive[host.index()]
    }

    fn follow(&mut self, step: &Step<Peer>, host: Host) {
        match step.what {
            Happened::Booted => {
                let first: SocketAddr = self.world.address(Host(0));
                let second = self.world.address(Host(1));
                let seed = if host == Host(0) { second } else { first };
                self.world.call_at(step.at, host, Call::Join(vec![seed]));
            }
            Happened::Crashed => {
                for of in 0..self.size() {
                    self.set(host, Host(u32::try_from(of).expect("a host")), None);
                }
            }
            _ => {}
        }
    }

    fn observe(&mut self, host: Host, observation: Observation) -> Option<TableChange> {
        let member = match observation {
            Observation::Began(me) => {
                self.hosts.insert(me.id, host);
                me
            }
            Observation::Changed(member) => member,
            Observation::Forgotten(id) => {
                let of = self.hosts[&id];
                self.set(host, of, None);
                return None;
            }
            Observation::Refused(_)
            | Observation::Left
            | Observation::Accused(..)
            | Observation::MassLoss(..) => {
                return None;
            }
        };

        let of = self.hosts[&member.id];
        self.set(host, of, Some(member.state));
        Some(TableChange {
            of,
            state: member.state,
        })
    }

    fn set(&mut self, at: Host, of: Host, state: Option<State>) {
        let before = std::mem::replace(&mut self.held[at.index()][of.index()], state);
        let [was, is] = [before, state].map(|it| usize::from(it == Some(State::Alive)));
        for all in [&mut self.alive[of.index()], &mut self.pairs] {
            *all = *all + is - was;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_use_the_nearest_rank() {
        let mut spans = Spans::default();
        for n in [5, 1, 4, 2, 3] {
            spans.push(Duration::from_secs(n));
        }
        assert_eq!(spans.median(), Duration::from_secs(3));
        assert_eq!(spans.percentile(99), Duration::from_secs(5));
        assert_eq!(spans.longest(), Duration::from_secs(5));
        assert_eq!(Spans::default().median(), Duration::ZERO);
    }
}
