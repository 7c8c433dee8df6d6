//! Crashes, pauses, partitions and latency, checked by the resources themselves.
//!
//! Members are `rebalanser run`, and each registry has real servers. Every process runs on its
//! own host (a network namespace), and the checker sees every use of a resource with its token. After
//! each fault, all resources must be in use again within [`Cluster::bound`]. Two processes must never
//! use one resource, and tokens must never fall. Start reading at [`Cluster::inject`].
//!
//! Fails with an overlap at the first pause if a guard lets its command run past its deadline.
#![cfg(all(feature = "etcd", feature = "zookeeper"))]

mod checker;
mod cluster;
mod failover;
mod fault;
mod frozen;
mod login;
mod migration;
mod packaging;
mod partition;
mod upgrade;

use cluster::{Cluster, Kind};
use fault::Fault;
use partition::Direction::{Both, Inbound, Outbound};

/// The faults of every registry. The long runs draw from these lists; CI spreads most of them over the registries.
const ANY: [Fault; 14] = [
    Fault::KillMember,
    Fault::PauseMember,
    Fault::FreezeMember,
    Fault::Join,
    Fault::Leave,
    Fault::KillLeader,
    Fault::PauseLeader,
    Fault::RestartServer,
    Fault::IsolateMember(Both),
    Fault::IsolateMember(Inbound),
    Fault::IsolateMember(Outbound),
    Fault::Latency { round_trip_ms: 50 },
    Fault::Latency { round_trip_ms: 200 },
    Fault::KillLeaderWithLatency,
];
/// The further faults of registries that elect their leader.
const ELECTIONS: [Fault; 5] = [
    Fault::IsolateLeader(Both),
    Fault::IsolateLeader(Inbound),
    Fault::IsolateLeader(Outbound),
    Fault::IsolateFollower,
    Fault::HideLeader,
];
/// The further faults of PostgreSQL.
const PROMOTIONS: [Fault; 2] = [
    Fault::FailOverWithStrandedMember,
    Fault::FailOverWithoutFencing,
];

#[expect(clippy::print_stderr, reason = "progress and summary of a manual run")]
fn survive(kind: Kind, seed: u64, faults: impl FnOnce(&mut Cluster) -> Vec<Fault>) {
    if !kind.is_installed() || !testkit::enter_network() {
        return;
    }
    let cluster = Cluster::start(kind, seed, testkit::rebalanser!().as_ref());
    let mut cluster = cluster.expect("the cluster starts");
    for fault in faults(&mut cluster) {
        let began = std::time::Instant::now();
        cluster.inject(fault).expect("the fault takes effect");
        eprintln!("{kind:?}: {fault:?} took {:.1?}", began.elapsed());
    }
    eprintln!("{}", cluster.finish());
}

#[test]
fn the_log_survives_faults() {
    let faults = [
        Fault::Latency { round_trip_ms: 200 },
        Fault::KillMember,
        Fault::HideLeader,
        Fault::RestartServer,
        Fault::PauseMember,
        Fault::KillLeader,
        Fault::IsolateLeader(Both),
    ];
    survive(Kind::Log, 1, |_| faults.to_vec());
}

#[test]
fn etcd_survives_faults() {
    let faults = [
        Fault::Latency { round_trip_ms: 200 },
        Fault::IsolateMember(Both),
        Fault::KillLeader,
        Fault::FreezeMember,
        Fault::IsolateLeader(Outbound),
    ];
    survive(Kind::Etcd, 2, |_| faults.to_vec());
}

#[test]
fn zookeeper_survives_faults() {
    let faults = [
        Fault::Latency { round_trip_ms: 50 },
        Fault::KillLeader,
        Fault::IsolateMember(Inbound),
        Fault::PauseLeader,
        Fault::IsolateLeader(Both),
    ];
    survive(Kind::ZooKeeper, 3, |_| faults.to_vec());
}

#[test]
fn postgres_survives_faults() {
    let faults = [Fault::KillLeader, Fault::FailOverWithStrandedMember];
    survive(Kind::Postgres, 8, |_| faults.to_vec());
}

#[test]
fn pgbouncer_survives_faults() {
    let faults = [Fault::PauseLeader, Fault::IsolateMember(Both)];
    survive(Kind::PgBouncer, 9, |_| faults.to_vec());
}

/// Injects a fifth of `ROUNDSMAN_FAULTS`. Each round has every fault once, in random order.
fn survive_many(kind: Kind, seed: u64) {
    let total = std::env::var("ROUNDSMAN_FAULTS").map_or(Ok(335), |set| set.parse::<usize>());
    let count = total.expect("ROUNDSMAN_FAULTS is a number").div_ceil(5);
    survive(kind, seed, |cluster| {
        let mut round = Vec::new();
        let next = |_| {
            if round.is_empty() {
                let further: &[Fault] = if kind.elects() {
                    &ELECTIONS
                } else {
                    &PROMOTIONS
                };
                round = [&ANY, further].concat();
            }
            round.swap_remove(cluster.draw(round.len()))
        };
        (0..count).map(next).collect()
    });
}

#[test]
#[ignore = "takes ten minutes"]
fn the_log_survives_many_faults() {
    survive_many(Kind::Log, 4);
}

#[test]
#[ignore = "takes ten minutes"]
fn etcd_survives_many_faults() {
    survive_many(Kind::Etcd, 5);
}

#[test]
#[ignore = "takes a quarter of an hour"]
fn zookeeper_survives_many_faults() {
    survive_many(Kind::ZooKeeper, 6);
}

#[test]
#[ignore = "takes ten minutes"]
fn postgres_survives_many_faults() {
    survive_many(Kind::Postgres, 10);
}

#[test]
#[ignore = "takes ten minutes"]
fn pgbouncer_survives_many_faults() {
    survive_many(Kind::PgBouncer, 11);
}
