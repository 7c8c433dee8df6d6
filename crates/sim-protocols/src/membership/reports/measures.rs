//! Measures failure detection, convergence and idle traffic.

use ::membership::State;
use base::{Duration, Rng, Time};

use super::super::node::{Call, meta_of};
use super::cluster::{Cluster, Spans, TableChange};
use world::{DiskAfter, Fault, Host, Link};

/// How long a cluster may take to converge before a measurement gives up.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a cluster runs undisturbed before a fault is injected.
const SETTLE: Duration = Duration::from_secs(10);

/// The average traffic of an idle node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Idle {
    /// Bytes of payload per second and node.
    pub bytes_per_second: u64,
    /// Datagrams per hundred seconds and node.
    pub datagrams_per_100_s: u64,
}

/// The effects of one member that stalls repeatedly.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stalls {
    /// The number of stalls.
    pub stalls: u64,
    /// How often another member was declared dead in any table, including the stalling member's.
    pub false_deaths: u64,
    /// How often another member was suspected in any table.
    pub suspicions: u64,
    /// How often the stalling member was declared dead in any table.
    pub staller_deaths: u64,
    /// The time from each resumption until all nodes listed the member as alive.
    pub alive_again: Spans,
    /// The time from each resumption until no node listed it as dead, capped at the next stall.
    pub dead_no_more: Spans,
}

/// Measures the time from a crash until all other nodes list the node as dead, capped at a minute.
/// One cluster has `crashes` crashes, and the node restarts after each.
#[must_use]
pub fn crash_known_to_all(seed: u64, hosts: u32, link: Link, crashes: u32) -> Spans {
    let each = Duration::from_secs(90);
    let mut cluster = converged(seed, hosts, link, each * (crashes + 1));
    let mut rng = Rng::new(seed ^ 0xc4a5);
    let mut spans = Spans::default();
    for _ in 0..crashes {
        let wait = Duration::from_micros(rng.below(5_000_000));
        let from = cluster.world.now() + SETTLE + wait;
        cluster.pass(from);
        let at = cluster.world.now();
        let dead = some_host(&mut rng, hosts);
        let away = Duration::from_secs(60);
        let fault = Fault::Crash(dead, away, DiskAfter::Kept);
        cluster.world.fault_at(at, fault);
        spans.push(noticed_by_all(&mut cluster, dead, at, at + away));
        cluster.pass(at + away);
        let back = cluster.converge(at + away + CONVERGENCE_TIMEOUT);
        assert!(back, "seed {seed}: a restarted node is not found again");
    }
    spans
}

fn noticed_by_all(cluster: &mut Cluster, dead: Host, at: Time, until: Time) -> Duration {
    let mut unaware = cluster.size() - 1;
    while let Some((now, table_changes)) = cluster.step() {
        let about = |change: &&TableChange| change.of == dead && change.member.state == State::Dead;
        unaware -= table_changes.iter().filter(about).count();
        if unaware == 0 {
            return now.since(at);
        }
        if now >= until {
            break;
        }
    }
    until.since(at)
}

/// Measures how long `hosts` nodes that boot at once take to converge through host 0, capped at a
/// minute.
#[must_use]
pub fn joined_by_all(seed: u64, hosts: u32, link: Link) -> Duration {
    let mut cluster = Cluster::new(seed, hosts, link, CONVERGENCE_TIMEOUT);
    if cluster.converge(Time::ZERO + CONVERGENCE_TIMEOUT) {
        cluster.world.now().since(Time::ZERO)
    } else {
        CONVERGENCE_TIMEOUT
    }
}

/// Measures a cluster for `span` in which host 7 (or the last) stalls for `stall` once in `every`.
#[must_use]
pub fn stalls(
    seed: u64,
    hosts: u32,
    link: Link,
    (stall, every): (Duration, Duration),
    span: Duration,
) -> Stalls {
    let staller = Host(7.min(hosts - 1));
    let mut cluster = converged(seed, hosts, link, CONVERGENCE_TIMEOUT + SETTLE + span);
    let mut report = Stalls::default();
    let end = cluster.world.now() + span;
    let mut at = cluster.world.now() + SETTLE;
    while at + every <= end {
        cluster.world.fault_at(at, Fault::Pause(staller, stall));
        one_stall(
            &mut cluster,
            staller,
            at,
            at + stall,
            at + every,
            &mut report,
        );
        at += every;
    }
    report
}

/// Watches one stall from `at` until the next begins at `until`.
fn one_stall(
    cluster: &mut Cluster,
    staller: Host,
    at: Time,
    wake: Time,
    until: Time,
    report: &mut Stalls,
) {
    cluster.pass(at);
    report.stalls += 1;
    let all = cluster.size();
    let mut alive = None;
    let mut dead_no_more = Since(wake, true);
    while cluster.world.now() < until {
        let Some((now, table_changes)) = cluster.step() else {
            break;
        };
        for change in table_changes {
            match (change.of == staller, change.member.state) {
                (false, State::Dead) => report.false_deaths += 1,
                (false, State::Suspect) => report.suspicions += 1,
                (true, State::Dead) => report.staller_deaths += 1,
                _ => {}
            }
        }
        if now >= wake {
            let everywhere = cluster.alive(staller) == all;
            alive = alive.or_else(|| everywhere.then_some(now));
            dead_no_more.is(now, cluster.dead(staller) == 0);
        }
    }
    report.alive_again.push(alive.unwrap_or(until).since(wake));
    let span = dead_no_more.after(wake, until);
    report.dead_no_more.push(span);
}

/// Tracks since when a condition has held without interruption.
struct Since(Time, bool);

impl Since {
    const fn is(&mut self, now: Time, holds: bool) {
        if holds && !self.1 {
            self.0 = now;
        }
        self.1 = holds;
    }

    /// The time from `from` until the condition began to hold, or until `end` if it does not hold.
    fn after(&self, from: Time, end: Time) -> Duration {
        if self.1 { self.0 } else { end }.since(from)
    }
}

/// Partitions a cluster into halves for `span`, and measures the time from the end of the partition
/// until convergence, capped at ten minutes.
#[must_use]
pub fn heals_after(seed: u64, hosts: u32, link: Link, span: Duration) -> Duration {
    let timeout = Duration::from_secs(600);
    let whole = CONVERGENCE_TIMEOUT + SETTLE * 2 + span + timeout;
    let mut cluster = converged(seed, hosts, link, whole);
    let from = cluster.world.now() + SETTLE;
    cluster.pass(from);
    let at = cluster.world.now();
    let half = (0..hosts / 2).map(Host).collect();
    cluster.world.fault_at(at, Fault::Partition(half, span));
    let healed = at + span;
    cluster.pass(healed);
    cluster.converge(healed + timeout);
    cluster.world.now().since(healed)
}

/// Measures the traffic of `hosts` idle nodes over a minute.
#[must_use]
pub fn idle(seed: u64, hosts: u32, link: Link) -> Idle {
    let span = Duration::from_secs(60);
    let mut cluster = converged(seed, hosts, link, CONVERGENCE_TIMEOUT + SETTLE + span * 2);
    let from = cluster.world.now() + SETTLE + Duration::from_secs(20);
    cluster.pass(from);
    let sent = |cluster: &Cluster| {
        let all = (0..hosts).map(|host| cluster.world.network.sent(Host(host)));
        all.fold((0, 0), |(bytes, datagrams), sent| {
            (bytes + sent.total(), datagrams + sent.datagrams)
        })
    };
    let before = sent(&cluster);
    cluster.pass(from + span);
    let after = sent(&cluster);
    let per_node = |count: u64| count / u64::from(hosts) / span.as_secs();
    Idle {
        bytes_per_second: per_node(after.0 - before.0),
        datagrams_per_100_s: per_node((after.1 - before.1) * 100),
    }
}

/// Measures the time from a metadata change until every node has it, `changes` times, 5 s apart.
#[must_use]
pub fn description_spread(seed: u64, hosts: u32, link: Link, changes: u16) -> Spans {
    let each = Duration::from_secs(5);
    let span = CONVERGENCE_TIMEOUT + SETTLE * 2 + each * u32::from(changes + 1);
    let mut cluster = converged(seed, hosts, link, span);
    let mut rng = Rng::new(seed ^ 0xde5c);
    let mut spans = Spans::default();
    let from = cluster.world.now() + SETTLE;
    cluster.pass(from);
    for change in 0..changes {
        let at = cluster.world.now();
        let host = some_host(&mut rng, hosts);
        let mut meta = meta_of(host);
        meta.weight = 2 + change % 900;
        cluster
            .world
            .call_at(at, host, Call::Describe(meta.clone()));
        let mut unaware = cluster.size();
        let mut took = each;
        while cluster.world.now() < at + each {
            let Some((now, table_changes)) = cluster.step() else {
                break;
            };
            let about = |change: &&TableChange| change.of == host && change.member.meta == meta;
            unaware = unaware.saturating_sub(table_changes.iter().filter(about).count());
            if unaware == 0 && took == each {
                took = now.since(at);
            }
        }
        spans.push(took);
    }
    spans
}

/// Returns a cluster that has converged.
fn converged(seed: u64, hosts: u32, link: Link, span: Duration) -> Cluster {
    let mut cluster = Cluster::new(seed, hosts, link, CONVERGENCE_TIMEOUT + SETTLE + span);
    let whole = cluster.converge(Time::ZERO + CONVERGENCE_TIMEOUT);
    assert!(whole, "seed {seed}: {hosts} nodes did not find each other");
    cluster
}

fn some_host(rng: &mut Rng, hosts: u32) -> Host {
    Host(u32::try_from(rng.below(u64::from(hosts))).expect("a host"))
}
