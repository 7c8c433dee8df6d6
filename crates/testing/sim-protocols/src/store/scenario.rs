//! Generates the faults and writes of a run from a seed.

use base::{Duration, Rng, Time};

use super::node::Call;
use world::{Host, Mix, Plan};

/// The focus of a scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Loss, delay, duplication, reordering and slow links, without crashes.
    Network,
    /// Partitions that outlast the retention, one-way partitions and pauses.
    Partitions,
    /// Crashes that keep the disk, of one process or of all at once.
    Crashes,
    /// Disks that are lost, rolled back, copied or slow.
    Disks,
    /// Many deletes and a short retention, which exercise garbage collection and resets.
    Deletes,
    /// Lost disks and crashes, and the origins of lost disks are retired.
    Retirement,
    All,
}

impl Kind {
    pub const ALL: [Self; 7] = [
        Self::Network,
        Self::Partitions,
        Self::Crashes,
        Self::Disks,
        Self::Deletes,
        Self::Retirement,
        Self::All,
    ];

    const fn mix(self) -> Mix {
        let mut mix = Mix {
            bad_links: false,
            partitions: false,
            crashes: false,
            disks: false,
            pauses: Duration::ZERO,
            moves: false,
        };

        match self {
            Self::Network => mix.bad_links = true,
            Self::Partitions => {
                (mix.partitions, mix.bad_links) = (true, true);
                mix.pauses = Duration::from_secs(15);
            }
            Self::Crashes => (mix.crashes, mix.bad_links) = (true, true),
            Self::Disks | Self::Retirement => {
                (mix.disks, mix.crashes, mix.bad_links, mix.partitions) = (true, true, true, true);
            }
            Self::Deletes => {
                (mix.partitions, mix.crashes, mix.bad_links) = (true, true, true);
                mix.pauses = Duration::from_secs(15);
            }
            Self::All => {
                mix = Mix::all();
                mix.moves = false;
            }
        }
        mix
    }

    /// The percentage of writes that are deletes.
    const fn deletes(self) -> u64 {
        match self {
            Self::Deletes | Self::All => 40,
            _ => 12,
        }
    }
}

/// The settings, faults and writes of one run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scenario {
    pub kind: Kind,
    /// The hosts, the faults and the end.
    pub plan: Plan,
    /// How long a silent host is waited for.
    pub retention: Duration,
    /// Whether origins whose disk is gone are retired.
    pub retires: bool,
    /// Whether changes are pushed in addition to being pulled.
    pub push: bool,
    /// The writes, ordered by time.
    pub calls: Vec<(Time, Host, Call)>,
}

/// The length of the final phase without faults. It allows for exchanges with all peers, garbage
/// collection and a collapse write.
const HEALTHY_PHASE: Duration = Duration::from_secs(28);
/// When the collapse writes occur in the final phase. An exchange whose connection broke is retried
/// only after ten seconds.
const COLLAPSE_AFTER: Duration = Duration::from_secs(13);

impl Scenario {
    /// Generates a scenario with three to five hosts, 10 to 40 s of faults and one to eight keys.
    #[must_use]
    pub fn generate(kind: Kind, seed: u64) -> Self {
        let mut rng = Rng::new(seed ^ 0x570_4e5);
        let hosts = 3 + u32::try_from(rng.below(3)).expect("small");
        let fault_phase = Duration::from_millis(10_000 + rng.below(30_000));
        let plan = Plan::generate(seed, hosts, kind.mix(), fault_phase, HEALTHY_PHASE);
        let retention = if kind == Kind::Deletes {
            Duration::from_millis(1_000 + rng.below(6_000))
        } else {
            Duration::from_millis(3_000 + rng.below(25_000))
        };
        let mut calls = writes(kind, &mut rng, &plan);
        collapses(&mut calls, &mut rng, &plan);
        calls.sort_by_key(|(at, ..)| *at);
        Self {
            kind,
            retention,
            retires: matches!(kind, Kind::Disks | Kind::Retirement | Kind::All),
            push: !rng.chance(10),
            plan,
            calls,
        }
    }
}

#[must_use]
pub(crate) fn key(n: u64) -> Vec<u8> {
    format!("key-{n}").into_bytes()
}

fn writes(kind: Kind, rng: &mut Rng, plan: &Plan) -> Vec<(Time, Host, Call)> {
    let keys = 1 + rng.below(8);
    let span = plan.healthy_from.0;
    // Either each key has one writer, which changes periodically, or all hosts write all keys.
    let shift = rng.chance(50).then(|| 2_000_000 + rng.below(10_000_000));

    let mut calls = Vec::new();
    let count = 5 + rng.below(60);
    for n in 0..count {
        let at = rng.below(span);
        let key = rng.below(keys);
        let host = match shift.and_then(|shift| at.checked_div(shift)) {
            None => any(rng, plan),
            Some(round) => {
                Host(u32::try_from((key + round) % u64::from(plan.hosts)).expect("small"))
            }
        };
        let length = if rng.chance(10) { 1 + rng.below(12) } else { 1 };
        for more in 0..length {
            let call = write(kind, rng, (key + more) % keys, n);
            calls.push((Time(at + more * rng.below(3_000)), host, call));
        }
    }

    if rng.chance(6) {
        burst(&mut calls, rng, plan);
    }
    calls
}

fn write(kind: Kind, rng: &mut Rng, name: u64, n: u64) -> Call {
    if rng.chance(kind.deletes()) {
        return Call::Delete(key(name));
    }
    // Often repeat an earlier value, because equal content must still count as a new write.
    let value = if rng.chance(30) {
        format!("v{}", rng.below(3))
    } else {
        format!("value-{n}-{}", rng.below(1_000))
    };
    Call::Put(key(name), value.into_bytes())
}

/// Adds more simultaneous writes than fit into the datagrams of a push.
fn burst(calls: &mut Vec<(Time, Host, Call)>, rng: &mut Rng, plan: &Plan) {
    let at = rng.below(plan.healthy_from.0);
    let host = any(rng, plan);
    for n in 0..60 + rng.below(60) {
        let value = vec![b'x'; 20 + usize::try_from(rng.below(100)).expect("small")];
        calls.push((Time(at + n), host, Call::Put(key(100 + n), value)));
    }
}

/// In the final phase, one host overwrites every key that has siblings.
fn collapses(calls: &mut Vec<(Time, Host, Call)>, rng: &mut Rng, plan: &Plan) {
    let owner = any(rng, plan);
    for n in (0..8).chain(100..220) {
        let at = plan.healthy_from + COLLAPSE_AFTER;
        calls.push((at, owner, Call::Collapse(key(n))));
    }
}

fn any(rng: &mut Rng, plan: &Plan) -> Host {
    Host(u32::try_from(rng.below(u64::from(plan.hosts))).expect("below a u32"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_seed_generates_the_same_scenario() {
        for seed in 0..50 {
            for kind in Kind::ALL {
                let generate = || Scenario::generate(kind, seed);
                assert_eq!(generate(), generate(), "seed {seed}");
            }
        }
    }

    #[test]
    fn only_collapse_writes_occur_after_the_faults_end() {
        for seed in 0..200 {
            let scenario = Scenario::generate(Kind::All, seed);
            for (at, _, call) in &scenario.calls {
                let late = *at > scenario.plan.healthy_from + Duration::from_secs(1);
                assert!(!late || matches!(call, Call::Collapse(_)), "seed {seed}");
            }
        }
    }
}
