//! Checks the membership and the links between nodes, as `roundsman members` and the logs show them.

use base::{Duration, Time};

use super::truth::{SECOND, Truth};
use super::{Invariant, Violations};
use crate::record::Exit;
use crate::scenario::{Access, Action};
use crate::spans::Spans;

/// How long after a network fault the nodes may still suspect a running node, or list it as dead.
const MEMBERSHIP: Duration = Duration::from_secs(30);

pub(super) fn membership(truth: &Truth<'_>, violations: &mut Violations) {
    let good = truth.united.clone() - &truth.rough - &truth.lossy;
    // A node counts as reachable once the network has been free of faults for `MEMBERSHIP`. There is no such
    // wait at the start of the run, because there is no earlier fault to recover from.
    let reachable = |node: usize| {
        let spans = good.clone() & &truth.runs[node];
        let first = spans.around(Time::ZERO).into_iter().collect::<Spans>();
        spans.held(MEMBERSHIP) | &first
    };
    let reachable: Vec<Spans> = (0..truth.runs.len()).map(reachable).collect();

    let forgotten = truth.during(|it| matches!(it, Action::Forget | Action::Rename));
    for (node, record) in truth.nodes() {
        let name = truth.node_name(node);
        let is_false = |it: &&(Time, usize)| {
            reachable[it.1].contains(it.0)
                && reachable[node].contains(it.0)
                && !forgotten.meets(Time::ZERO, it.0)
        };
        if let Some(&(at, dead)) = record.deaths.iter().find(is_false) {
            let message = format!("{name} declared {} dead", truth.node_name(dead));
            violations.add(Invariant::NoFalseDeath, at, (Some(node), None), message);
        }

        let unlisted = (0..reachable.len())
            .filter(|&it| it != node)
            .filter_map(|other| {
                let leaving = truth.spans(Action::Stop, other).recently(SECOND * 7);
                let due = ((good.clone() & &truth.runs[node] & &truth.runs[other]) - &leaving)
                    .held(MEMBERSHIP + truth.transfer_time());
                Some((
                    (due - &record.live_members.when(|it| it.contains(&other))).first()?,
                    other,
                ))
            });
        if let Some((at, other)) = unlisted.min() {
            let message = format!("{name} does not list {} as alive", truth.node_name(other));
            violations.add(Invariant::NoFalseDeath, at, (Some(node), None), message);
        }

        let is_twin = !truth.env.nodes[node].0.address_of.is_empty();
        if record.boots.iter().any(|it| it.exit == Exit::AddressTaken) != is_twin {
            let message = format!(
                "{name} was {}rejected because of its address",
                if is_twin { "not " } else { "" }
            );
            let about = (Some(node), None);
            violations.add(Invariant::UniqueAddress, truth.env.end(), about, message);
        }
    }
}

/// Returns the transports that a long datagram message may use between sites with these kinds of router.
const fn transports(from: Access, to: Access) -> &'static [&'static str] {
    match (from, to) {
        (Access::Open, Access::Open) => &["udp"],
        // A firewall admits datagrams only while the node behind it is sending, so UDP may or may not work.
        (Access::Firewall, Access::Firewall) => &["udp", "relay"],
        (Access::Firewall, Access::Open) | (Access::Open, Access::Firewall) => &["udp", "tcp"],
        _ if from.is_dialable() || to.is_dialable() => &["tcp"],
        _ => &["relay"],
    }
}

/// Checks that messages between nodes arrive, and take the best route. Nodes choose routes only when they
/// have traffic, so the scenario needs an [`Action::Ping`] step that lasts to the end.
pub(super) fn transport(truth: &Truth<'_>, violations: &mut Violations) {
    let env = truth.env;
    let end = truth.env.end();
    let Some(ping) = env.effects.iter().find(|it| it.step.action == Action::Ping) else {
        return;
    };

    let is_flat = env
        .sites
        .iter()
        .all(|it| it.access == Access::Open && it.loss == 0)
        && truth.changes.len() == 1;

    let nodes = || truth.moment(end).running();
    for (from, to) in nodes().flat_map(|from| {
        nodes()
            .filter(move |&to| to != from)
            .map(move |to| (from, to))
    }) {
        let about = (Some(from), None);
        let pair = format!("from {} to {}", truth.node_name(from), truth.node_name(to));
        for size in 0..3 {
            let counts = truth
                .record
                .pings
                .range((from, to, size, 0)..=(from, to, size, u8::MAX));
            let counts: Vec<u32> = counts.map(|it| *it.1).collect();
            // The `Ping` step sends one message of each size per second. Allow five to be missing: the first
            // ones may be lost before the route changes, and the last ones are in flight at the end.
            if counts.iter().any(|it| *it > 1)
                || (SECOND * (counts.len() as u32 + 5)) < end.since(ping.from)
            {
                let message = format!("messages of size {size} {pair} arrived {counts:?} times");
                violations.add(Invariant::MessagesArriveOnce, end, about, message);
            }
        }

        if let Some(problem) = route_problem(truth, (from, to), is_flat) {
            violations.add(
                Invariant::BestRoute,
                end,
                about,
                format!("the link {pair} {problem}"),
            );
        }
    }

    for (node, record) in truth.nodes().filter(|_| is_flat) {
        // `links::Router` limits the probes that test its links with two budgets: one probe per 10 s and one
        // per second, each with a burst of up to 17. Double the total, because responses count too.
        let budget = 2 * (2 * 17 + env.scenario.end.as_secs() * 11 / 10);
        // The first probe of a link takes two round trips. If the latency is high, that probe times out and
        // the node opens a TCP connection. With such a latency, ignore connections in the first 5 s.
        let dials = record
            .dials
            .iter()
            .filter(|at| truth.distance() * 8 < SECOND || at.0 > 5_000_000)
            .count();
        let probes =
            truth.nodes().map(|(_, it)| it.link_probes).sum::<u64>() / env.nodes.len() as u64;

        if dials > 0 || probes > budget {
            let message = format!(
                "{} dialed {dials} connections, and each node sent {probes} link probes",
                truth.node_name(node)
            );
            let about = (Some(node), None);
            violations.add(Invariant::FlatNetworkIsCheap, end, about, message);
        }
    }
}

fn route_problem(truth: &Truth<'_>, (from, to): (usize, usize), is_flat: bool) -> Option<String> {
    let env = truth.env;
    let end = truth.env.end();
    let record = &truth.record.nodes[from];
    let source = env.nodes[from].1;
    let destination = env.nodes[to].1;

    let allowed: &[&str] = if source == destination {
        &["udp"]
    } else {
        transports(env.access(source, end), env.access(destination, end))
    };
    let Some(&(transport, rtt)) = record.links.get(&to) else {
        return Some("does not exist".to_owned());
    };

    let least = (env.sites[source].delay + env.sites[destination].delay)
        * 2
        * u32::from(source != destination);
    let plausible = least..=least * 6 + Duration::from_millis(300);
    // In a large cluster, the round-trip time may not be measured yet, because link probes are rate-limited.
    let is_measured = rtt.is_some_and(|it| plausible.contains(&it)) || env.nodes.len() > 12;

    let logged: Vec<&str> = record
        .reroutes
        .iter()
        .filter(|it| it.0 == to)
        .map(|it| it.1)
        .collect();
    let times = |name| logged.iter().filter(|it| **it == name).count();
    let is_logged = match *allowed {
        ["udp"] if is_flat => logged.is_empty(),
        [only] if only != "udp" => times(only) == 1,
        _ => times("tcp") <= 1 && times("relay") <= 1,
    };

    (!allowed.contains(&transport) || !is_measured || !is_logged)
        .then(|| format!("uses {transport} with {rtt:?}, and logged {logged:?}"))
}
