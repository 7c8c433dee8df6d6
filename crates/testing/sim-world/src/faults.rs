//! Fault plans, generated from a seed.
//!
//! The seed also selects which kinds of faults occur (swarm testing: Groce and others 2012). For example, one
//! seed has partitions but no crashes, and another has only crashes that lose the disk. No fault is active
//! after [`Plan::healthy_from`], so that convergence can be checked.

use base::{Duration, Rng, Time};

use super::{Host, Link};

/// The content of a host's disk when it restarts after a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskAfter {
    /// The writes that reached the disk before the crash.
    Kept,
    Wiped,
    /// The disk has an older state, as if a backup was restored or its controller ignored flushes.
    RolledBack,
    /// The disk has another host's content, as if an operator had copied the data directory.
    CopyOf(Host),
}

/// An injected fault. A fault with a duration ends by itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Changes every link that has no settings of its own.
    DefaultLink(Link),
    /// Changes the settings of the link that carries traffic from the first host to the second.
    SetLink(Host, Host, Link),
    /// Drops all traffic between these hosts and all others.
    Partition(Vec<Host>, Duration),
    /// Drops traffic from the first hosts to the second, but not in the other direction.
    OneWay(Vec<Host>, Vec<Host>, Duration),
    /// Stalls the process.
    Pause(Host, Duration),
    /// Kills the process, and restarts it after this delay.
    Crash(Host, Duration, DiskAfter),
    /// Kills all processes at once, and restarts each within this time.
    CrashAll(Duration),
    /// Slows every disk write by the first duration. The fault lasts for the second duration.
    SlowDisk(Host, Duration, Duration),
    /// Saves a backup of the disk, for a later [`DiskAfter::RolledBack`].
    BackUp(Host),
    /// Gives the host another address while its process keeps running.
    Move(Host),
    /// Ends all partitions, removes per-link settings, and drops stream messages in transit.
    Heal,
}

/// The kinds of faults that a generated plan may contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mix {
    /// Enables links that are slow, or that lose, delay, duplicate, reorder or corrupt packets.
    pub bad_links: bool,
    /// Enables partitions, including one-way partitions.
    pub partitions: bool,
    /// Enables crashes of one process, or of all at once, after which the disk is intact.
    pub crashes: bool,
    /// Enables slow disks, and crashes after which the disk is empty, rolled back or a copy of another.
    pub disks: bool,
    /// The longest stall of a process, or zero for no stalls.
    pub pauses: Duration,
    /// Enables changes of a host's address.
    pub moves: bool,
}

impl Mix {
    #[must_use]
    pub const fn all() -> Self {
        Self {
            bad_links: true,
            partitions: true,
            crashes: true,
            disks: true,
            pauses: Duration::from_secs(10),
            moves: true,
        }
    }
}

/// The hosts, faults and duration of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The source of all randomness.
    pub seed: u64,
    /// The initial number of hosts.
    pub hosts: u32,
    /// The initial settings of every link.
    pub link: Link,
    /// Ordered by time.
    pub faults: Vec<(Time, Fault)>,
    /// The time after which no fault is active.
    pub healthy_from: Time,
    pub end: Time,
}

impl Plan {
    #[must_use]
    pub const fn fault_free(seed: u64, hosts: u32, span: Duration) -> Self {
        Self {
            seed,
            hosts,
            link: Link::lan(),
            faults: Vec::new(),
            healthy_from: Time::ZERO,
            end: Time(span.as_micros() as u64),
        }
    }

    /// Generates up to 12 faults during `fault_phase`, followed by `healthy_phase` without faults. The seed
    /// selects a subset of the kinds in `mix`.
    #[must_use]
    pub fn generate(
        seed: u64,
        hosts: u32,
        mix: Mix,
        fault_phase: Duration,
        healthy_phase: Duration,
    ) -> Self {
        let mut rng = Rng::new(seed ^ 0x5707_a11e);
        let mix = random_subset(mix, &mut rng);
        let mut plan = Self::fault_free(seed, hosts, fault_phase + healthy_phase);
        plan.healthy_from = Time::ZERO + fault_phase;

        let span = micros(fault_phase);
        let count = 1 + rng.below(12);
        for _ in 0..count {
            let at = Time(rng.below(span * 9 / 10));
            let left = Duration::from_micros(span - at.0);
            if let Some(fault) = random_fault(&mut rng, hosts, mix, left) {
                if let Fault::Crash(host, _, DiskAfter::RolledBack) = fault {
                    let before = Time(rng.below(at.0.max(1)));
                    plan.faults.push((before, Fault::BackUp(host)));
                }
                plan.faults.push((at, fault));
            }
        }

        plan.faults
            .push((plan.healthy_from, Fault::DefaultLink(Link::lan())));
        plan.faults.push((plan.healthy_from, Fault::Heal));
        plan.faults.sort_by_key(|(at, _)| *at);
        plan
    }
}

/// Returns `mix` with each kind of fault disabled at random, with a probability of one third.
fn random_subset(mix: Mix, rng: &mut Rng) -> Mix {
    let mut keep = || !rng.chance(33);
    Mix {
        bad_links: mix.bad_links && keep(),
        partitions: mix.partitions && keep(),
        crashes: mix.crashes && keep(),
        disks: mix.disks && keep(),
        pauses: if keep() { mix.pauses } else { Duration::ZERO },
        moves: mix.moves && keep(),
    }
}

/// Generates a fault that ends within `left`, or none if the chosen kind is disabled.
fn random_fault(rng: &mut Rng, hosts: u32, mix: Mix, left: Duration) -> Option<Fault> {
    let host = random_host(rng, hosts);
    let span = up_to(rng, left);
    match rng.below(12) {
        0 | 1 if mix.bad_links => Some(Fault::DefaultLink(bad_link(rng))),
        2 if mix.bad_links => Some(Fault::SetLink(host, random_host(rng, hosts), bad_link(rng))),
        3 | 4 if mix.partitions => Some(Fault::Partition(random_hosts(rng, hosts), span)),
        5 if mix.partitions => Some(Fault::OneWay(
            random_hosts(rng, hosts),
            random_hosts(rng, hosts),
            span,
        )),
        6 | 7 if mix.crashes => Some(Fault::Crash(host, span, DiskAfter::Kept)),
        8 if mix.crashes => Some(Fault::CrashAll(up_to(
            rng,
            left.min(Duration::from_secs(20)),
        ))),
        9 if mix.disks => Some(Fault::Crash(host, span, disk_after(rng, hosts))),
        10 if mix.disks => {
            let slower = Duration::from_millis(rng.below(3_000));
            Some(Fault::SlowDisk(host, slower, span))
        }
        11 if mix.moves && rng.chance(50) => Some(Fault::Move(host)),
        11 if mix.pauses > Duration::ZERO => {
            Some(Fault::Pause(host, up_to(rng, mix.pauses.min(left))))
        }
        _ => None,
    }
}

fn disk_after(rng: &mut Rng, hosts: u32) -> DiskAfter {
    match rng.below(4) {
        0 | 1 => DiskAfter::RolledBack,
        2 => DiskAfter::Wiped,
        _ => DiskAfter::CopyOf(random_host(rng, hosts)),
    }
}

fn bad_link(rng: &mut Rng) -> Link {
    let mut link = Link::lan();
    let slow = rng.below(200);
    link.delay.1 = Duration::from_millis(2 + slow);
    if rng.chance(60) {
        link.loss = rng.below(300);
    }
    if rng.chance(40) {
        link.duplicated = rng.below(300);
    }
    if rng.chance(40) {
        link.late = rng.below(300);
        link.late_by = Duration::from_millis(rng.below(3_000));
    }
    if rng.chance(30) {
        link.corrupted = rng.below(100);
    }
    if rng.chance(20) {
        link.bytes_per_second = 5_000 + rng.below(100_000);
    }
    link
}

fn random_host(rng: &mut Rng, hosts: u32) -> Host {
    Host(u32::try_from(rng.below(u64::from(hosts))).expect("below a u32"))
}

/// Picks a random subset of the hosts: at least one, and not all.
fn random_hosts(rng: &mut Rng, hosts: u32) -> Vec<Host> {
    let mut chosen: Vec<Host> = (0..hosts).map(Host).filter(|_| rng.chance(40)).collect();
    if chosen.is_empty() || chosen.len() == hosts as usize {
        chosen = vec![random_host(rng, hosts)];
    }
    chosen
}

fn up_to(rng: &mut Rng, most: Duration) -> Duration {
    Duration::from_micros(rng.below(micros(most).max(1)))
}

fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAULT_PHASE: Duration = Duration::from_secs(60);
    const HEALTHY_PHASE: Duration = Duration::from_secs(20);

    #[test]
    fn generated_plans_schedule_every_kind_of_fault_by_the_start_of_the_healthy_phase() {
        let mut kinds = std::collections::BTreeSet::new();
        for seed in 0..500 {
            let plan = Plan::generate(seed, 5, Mix::all(), FAULT_PHASE, HEALTHY_PHASE);
            for (at, fault) in &plan.faults {
                assert!(*at <= plan.healthy_from, "seed {seed}");
                let text = format!("{fault:?}");
                kinds.insert(text.split(['(', ' ']).next().unwrap_or("").to_owned());
            }
        }
        assert_eq!(kinds.len(), 11, "{kinds:?}");
    }
}
