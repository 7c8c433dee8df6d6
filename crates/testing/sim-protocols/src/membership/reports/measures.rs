//! Measures failure detection and convergence.

use ::membership::State;
use base::{Duration, Rng, Time};

use super::cluster::{Cluster, Spans, TableChange};
use world::{DiskAfter, Fault, Host, Link};

/// How long a cluster may take to converge before a measurement gives up.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a cluster runs undisturbed before a fault is injected.
const SETTLE: Duration = Duration::from_secs(10);

/// The effects of one member that stalls repeatedly.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stalls {
    /// How often another member was declared dead in any table, including the stalling member's.
    pub false_deaths: usize,
    /// The time from each resumption until all nodes listed the member as alive.
    pub alive_again: Spans,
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
        let about = |change: &&TableChange| change.of == dead && change.state == State::Dead;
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
    let mut alive = None;
    while cluster.world.now() < until {
        let Some((now, table_changes)) = cluster.step() else {
            break;
        };
        let is_false_death =
            |change: &&TableChange| change.of != staller && change.state == State::Dead;
        report.false_deaths += table_changes.iter().filter(is_false_death).count();
        if now >= wake && cluster.alive(staller) == cluster.size() {
            alive.get_or_insert(now);
        }
    }
    report.alive_again.push(alive.unwrap_or(until).since(wake));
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

fn converged(seed: u64, hosts: u32, link: Link, span: Duration) -> Cluster {
    let mut cluster = Cluster::new(seed, hosts, link, CONVERGENCE_TIMEOUT + SETTLE + span);
    let whole = cluster.converge(Time::ZERO + CONVERGENCE_TIMEOUT);
    assert!(whole, "seed {seed}: {hosts} nodes did not find each other");
    cluster
}

fn some_host(rng: &mut Rng, hosts: u32) -> Host {
    Host(u32::try_from(rng.below(u64::from(hosts))).expect("a host"))
}
