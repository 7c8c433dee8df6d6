//! The invariants of routed nodes.

use base::Duration;
use health::State;
use links::Route;
use world::Host;

use super::{Access, KINDS, Run, Running, TESTED};

/// A property that must hold in every scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Invariant {
    /// No running node is declared dead.
    NoFalseDeath,
    /// Every node sees all running nodes as alive, and every target as up and fresh.
    FullMember,
    /// Messages of every size arrive between every pair.
    Delivery,
    /// No message arrives twice.
    AtMostOnce,
    /// Each pair uses the most direct transport that works, and knows its round-trip time.
    BestRoute,
    /// A flat network has no connections, and a fixed budget of probes per node.
    FlatCost,
    /// Exactly the later of two nodes with one address is rejected.
    UniqueAddress,
    /// Each fallback is logged once, and nothing is logged for a pair that never had one.
    LoggedOnce,
}

/// A violated invariant, with the details.
#[derive(Clone, Debug)]
pub struct Violation(pub Invariant, pub String);

fn require(holds: bool, invariant: Invariant, how: impl Fn() -> String) -> Result<(), Violation> {
    holds
        .then_some(())
        .ok_or_else(|| Violation(invariant, how()))
}

impl Run<'_> {
    pub(super) fn check_death(&mut self, observer: usize, dead: Option<Host>) {
        let node = dead.and_then(|host| self.nodes[host.index()].as_ref());
        // The death of a restarted node may be that of its previous process.
        let is_false = |node: &Running| {
            node.started.0 == 1 || self.now.since(node.started) > Duration::from_secs(15)
        };
        if node.is_some_and(is_false) {
            let how = format!("at {}, host {observer} declared {dead:?} dead", self.now);
            self.violations
                .push(Violation(Invariant::NoFalseDeath, how));
        }
    }

    pub(super) fn check_end(&self) -> Vec<Violation> {
        let is_twin_rejected = self.rejected == self.scenario.twin.as_slice();
        let how = || format!("rejected: {:?}", self.rejected);
        let unique = require(is_twin_rejected, Invariant::UniqueAddress, how);
        let mut results = vec![unique, self.check_cost()];
        for (from, node) in self.running() {
            for (to, _) in self.running().filter(|&(to, _)| to != from) {
                results.push(self.check_delivery(from, to));
                results.push(self.check_route(from, node, to));
            }
            results.push(self.check_view(from, node));
        }
        results.into_iter().filter_map(Result::err).collect()
    }

    fn check_view(&self, host: usize, node: &Running) -> Result<(), Violation> {
        let view = node.process.node().view();
        let members = &view.fleet().expect("it is in a cluster").members;
        let live = members
            .iter()
            .filter(|it| matches!(it.state, "alive" | "suspect"));
        let fresh = view.rows(None).filter(|row| {
            let freshness = view.freshness(row, self.now);
            row.state() == State::Up && freshness.is_some_and(|it| !it.is_stale)
        });
        let seen = (live.count(), fresh.count());
        let expected = (self.running().count(), super::targets().len());
        require(seen == expected, Invariant::FullMember, || {
            format!("host {host} has {seen:?} live members and fresh targets, not {expected:?}")
        })
    }

    fn check_delivery(&self, from: usize, to: usize) -> Result<(), Violation> {
        let source = self.network.machines[from].address;
        for (kind, (way, len)) in (0..).zip(KINDS) {
            let messages = (source, to, kind, 0)..=(source, to, kind, u8::MAX);
            let counts: Vec<u32> = self.arrived.range(messages).map(|(_, &n)| n).collect();
            let how = || format!("{len} bytes as {way:?} from {from} to {to}: {counts:?}");
            require(counts.iter().all(|&n| n == 1), Invariant::AtMostOnce, how)?;
            // The first messages may reveal a failure, and the last are still in flight.
            require(counts.len() as u64 >= TESTED - 5, Invariant::Delivery, how)?;
        }
        Ok(())
    }

    fn check_route(&self, from: usize, node: &Running, to: usize) -> Result<(), Violation> {
        let (own, peer) = (&self.network.machines[from], &self.network.machines[to]);
        if own.access == Access::Legacy {
            return Ok(());
        }
        let link = node.router.link(peer.address);
        let transports = match self.network.is_local(from, to) {
            true => &["udp"],
            false => own.access.transports_to(peer.access),
        };
        let is_best = link.is_some_and(|link| {
            let hops = 1 + u32::from(matches!(link.route, Route::Relay(_)));
            let rtt = self.scenario.rtt * hops;
            let plausible = rtt..=rtt * 3 + Duration::from_millis(300);
            let is_measured = link.rtt.is_some_and(|rtt| plausible.contains(&rtt));
            // The budget spreads the first measurements in a large cluster over a longer time.
            let is_exempt = peer.access == Access::Legacy || self.nodes.len() > 12;
            transports.contains(&link.route.name()) && (is_measured || is_exempt)
        });
        require(is_best, Invariant::BestRoute, || {
            format!("from {from} to {to}: {link:?}")
        })?;
        let logged = self.logged.get(&(from, peer.address));
        let logged: Vec<_> = logged.into_iter().flatten().map(|it| it.name()).collect();
        let times = |name| logged.iter().filter(|&&it| it == name).count();
        let is_logged = match *transports {
            ["udp"] if self.is_flat() => logged.is_empty(),
            [only] if only != "udp" => times(only) == 1,
            _ => times("tcp") <= 1 && times("relay") <= 1,
        };
        require(is_logged, Invariant::LoggedOnce, || {
            format!("host {from} logged {logged:?} for host {to}")
        })
    }

    fn is_flat(&self) -> bool {
        let is_open = |access: &Access| matches!(access, Access::Open | Access::Legacy);
        self.scenario.hosts.iter().all(is_open) && self.scenario.changes.is_empty()
    }

    fn check_cost(&self) -> Result<(), Violation> {
        if !self.is_flat() || self.scenario.loss > 0 {
            return Ok(());
        }
        // A probe and its response for both budgets: their bursts, one per 10 s and one per second.
        let per_node = 2 * (2 * 17 + self.scenario.seconds / 10 + self.scenario.seconds);
        let is_cheap = self.dials == 0 && self.controls <= per_node * self.nodes.len() as u64;
        require(is_cheap, Invariant::FlatCost, || {
            format!(
                "{} dials and {} control datagrams",
                self.dials, self.controls
            )
        })
    }
}
