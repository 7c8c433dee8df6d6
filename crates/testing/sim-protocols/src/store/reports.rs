//! Measures how fast and at what cost changes spread. Each result is a pure function of its seed.
//!
//! Every node knows all others from the start. Links have LAN delays and lose 10 % of datagrams,
//! and disk writes take up to 8 ms. A change is visible on a node when its store reports
//! [`Observation::Changed`], which is after the local disk write. All times are simulated.

use std::collections::BTreeMap;

use base::{Duration, Rng, Time};

use super::node::{Call, Instrumentation, Observation, Replica, id_of};
use crate::membership::reports::Spans;
use world::{Host, Link, Plan, World};

/// How many of a thousand datagrams are lost.
pub const LOSS: u64 = 100;
/// The warm-up time before a measurement.
const SETTLE: Duration = Duration::from_secs(5);

/// How long changes took to become visible on every node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Visible {
    /// The number of changes that were not visible everywhere at the end.
    pub missing: u64,
    /// The 99th percentile of the other changes' times.
    pub p99: Duration,
}

/// Measures how long `changes` changes take to become visible on all `nodes`. Random nodes make ten
/// changes a second on average. Without `push`, changes spread only by pulls.
#[must_use]
pub fn visible(seed: u64, nodes: u32, push: bool, changes: u64) -> Visible {
    let mut rng = Rng::new(seed ^ 0x715_1b1e);
    let span = Duration::from_millis(changes * 100);
    let mut world = world(
        seed,
        nodes,
        SETTLE + span + Duration::from_secs(15),
        push,
        None,
    );

    let mut writes = Vec::new();
    for n in 0..changes {
        let at = Time::ZERO + SETTLE + between(&mut rng, span);
        world.call_at(at, any(&mut rng, nodes), change(n));
        writes.push(at);
    }

    let mut shown: BTreeMap<Vec<u8>, (u32, Time)> = BTreeMap::new();
    while let Some(step) = world.step() {
        for observation in step.observed {
            if let Observation::Changed(key) = observation {
                let (count, last) = shown.entry(key).or_default();
                (*count, *last) = (*count + 1, step.at);
            }
        }
    }

    let mut spans = Spans::default();
    for (n, at) in (0..).zip(writes) {
        if let Some((count, last)) = shown.get(&key(n))
            && *count >= nodes
        {
            spans.push(last.since(at));
        }
    }
    Visible {
        missing: changes - spans.count() as u64,
        p99: spans.percentile(99),
    }
}

/// Measures the datagrams of all nodes per change. Random nodes make `rate` changes a second for
/// ten seconds, and the count includes the two seconds after that.
#[must_use]
pub fn datagrams_per_change(seed: u64, nodes: u32, rate: u64) -> f64 {
    let mut rng = Rng::new(seed ^ 0x10ad);
    let (span, changes) = (Duration::from_secs(10), rate * 10);
    let end = SETTLE + span + Duration::from_secs(2);
    let mut world = world(seed, nodes, end, true, None);
    for n in 0..changes {
        let at = Time::ZERO + SETTLE + between(&mut rng, span);
        world.call_at(at, any(&mut rng, nodes), change(n));
    }
    let before = until(&mut world, nodes, Time::ZERO + SETTLE);
    let after = until(&mut world, nodes, Time::ZERO + end);
    float(after.datagrams - before.datagrams) / float(changes)
}

/// Measures the largest number of datagrams with a single change that any of `nodes` sends.
#[must_use]
pub fn most_copies(seed: u64, nodes: u32) -> u64 {
    let marker = b"a change like no other".to_vec();
    let end = SETTLE + Duration::from_secs(15);
    let mut world = world(seed, nodes, end, true, Some(marker.clone()));
    let writer = any(&mut Rng::new(seed), nodes);
    world.call_at(Time::ZERO + SETTLE, writer, Call::Put(key(0), marker));
    while world.step().is_some() {}
    let copies = world.nodes().map(|(_, node)| node.marked());
    copies.max().unwrap_or(0)
}

/// Measures the time until `changes` simultaneous changes, made by one node or spread over all
/// nodes, are visible on every node. Returns `None` if that takes more than a minute.
#[must_use]
pub fn flood(seed: u64, nodes: u32, changes: u64, is_spread: bool) -> Option<Duration> {
    let at = Time::ZERO + SETTLE;
    let mut world = world(seed, nodes, SETTLE + Duration::from_secs(60), true, None);
    for n in 0..changes {
        let writer = if is_spread { n % u64::from(nodes) } else { 0 };
        world.call_at(at, host(writer), change(n));
    }
    let all = changes * u64::from(nodes);
    let mut shown = 0;
    while let Some(step) = world.step() {
        let changed = step
            .observed
            .iter()
            .filter(|w| matches!(w, Observation::Changed(_)));
        shown += changed.count() as u64;
        if shown >= all {
            return Some(step.at.since(at));
        }
    }
    None
}

/// Measures the payload bytes per second that an idle node sends, after every node has written once.
#[must_use]
pub fn idle_bytes_per_second(seed: u64, nodes: u32) -> f64 {
    let settled = Duration::from_secs(20);
    let span = Duration::from_secs(10);
    let mut world = world(seed, nodes, settled + span, true, None);
    for n in 0..u64::from(nodes) {
        world.call_at(Time(1_000_000 + n * 1_000), host(n), change(n));
    }
    let before = until(&mut world, nodes, Time::ZERO + settled);
    let after = until(&mut world, nodes, Time::ZERO + settled + span);
    float(after.bytes - before.bytes) / f64::from(nodes) / span.as_secs_f64()
}

fn world(
    seed: u64,
    nodes: u32,
    span: Duration,
    push: bool,
    marker: Option<Vec<u8>>,
) -> World<Replica> {
    let mut plan = Plan::fault_free(seed, nodes, span);
    plan.link = Link::lossy(LOSS);
    let tuning = Instrumentation {
        sealed: false,
        marker,
    };
    let mut world = World::new(plan, move |boot| {
        Replica::new(&boot, &tuning, |config| config.push = push)
    });

    for host in (0..nodes).map(Host) {
        let others: Vec<_> = (0..nodes)
            .map(Host)
            .filter(|o| *o != host)
            .map(id_of)
            .collect();
        world.call_at(Time(1), host, Call::Peers(others.clone(), others));
    }
    world
}

/// What all nodes have sent so far.
#[derive(Debug, Default)]
struct Traffic {
    datagrams: u64,
    bytes: u64,
}

/// Runs until `at`, and returns the traffic so far.
fn until(world: &mut World<Replica>, nodes: u32, at: Time) -> Traffic {
    while world.now() < at && world.step().is_some() {}
    let mut traffic = Traffic::default();
    for host in (0..nodes).map(Host) {
        let sent = world.network.sent(host);
        traffic.datagrams += sent.datagrams;
        traffic.bytes += sent.total();
    }
    traffic
}

/// A write of the size of a target's status: 8 bytes of key and 12 of value.
fn change(n: u64) -> Call {
    let mut value = n.to_le_bytes().to_vec();
    value.extend_from_slice(b"down");
    Call::Put(key(n), value)
}

fn key(n: u64) -> Vec<u8> {
    base::hash64(&n.to_le_bytes()).to_be_bytes().to_vec()
}

fn host(n: u64) -> Host {
    Host(u32::try_from(n).expect("few hosts"))
}

fn any(rng: &mut Rng, nodes: u32) -> Host {
    host(rng.below(u64::from(nodes)))
}

fn between(rng: &mut Rng, span: Duration) -> Duration {
    let micros = u64::try_from(span.as_micros()).expect("short");
    Duration::from_micros(rng.below(micros))
}

#[expect(clippy::cast_precision_loss, reason = "counts far below 2^52")]
const fn float(n: u64) -> f64 {
    n as f64
}
