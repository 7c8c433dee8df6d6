//! A rolling upgrade from the program of the last release, on the same data directories. The new
//! servers start from the released ones' snapshots.
//!
//! After every replaced process, both versions remove and add resources. The names are reused, so
//! the checker also compares the tokens from before a removal with those after it.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Result, ensure};
use registry::{Change, Op};
use rustix::process::Signal;
use testkit::Wait;
use testkit::fixtures::block_on;
use tokio::task::{JoinSet, LocalSet};

use self::Step::{Member, Server};
use crate::cluster::{Cluster, Kind};
use crate::fault::Fault;

#[derive(Clone, Copy, Debug)]
enum Step {
    Server(usize),
    /// Replaces the oldest member with one of the same name.
    Member,
}

const SERVERS_FIRST: [[Step; 3]; 2] = [[Server(0), Server(1), Server(2)], [Member; 3]];
const MEMBERS_FIRST: [[Step; 3]; 2] = [[Member; 3], [Server(2), Server(1), Server(0)]];

#[test]
#[ignore = "builds the released program"]
fn a_rolling_upgrade_with_servers_first_keeps_exclusion_and_service() {
    upgrade(SERVERS_FIRST.as_flattened()).unwrap();
}

#[test]
#[ignore = "builds the released program"]
fn a_rolling_upgrade_with_members_first_keeps_exclusion_and_service() {
    upgrade(MEMBERS_FIRST.as_flattened()).unwrap();
}

#[test]
#[ignore = "builds the released program"]
fn released_members_work_through_an_upgrade_and_postgres_failovers() {
    upgrade_on_postgres().unwrap();
}

fn last_release() -> PathBuf {
    let cache = env!("CARGO_TARGET_TMPDIR");
    testkit::released(cache, testkit::LAST_RELEASE, "rebalanser-cli", "rebalanser")
}

#[expect(clippy::print_stderr, reason = "the summary of a manual run")]
fn upgrade_on_postgres() -> Result<()> {
    let old = last_release();
    let new = Path::new(testkit::rebalanser!());
    if !Kind::Postgres.is_installed() || !testkit::enter_network() {
        return Ok(());
    }
    let mut cluster = Cluster::start(Kind::Postgres, 7, &old)?;
    new.clone_into(&mut cluster.program);
    for round in 0..2 {
        let name = cluster.stop_member(0);
        cluster.start_member_as(&name);
        cluster.recover("the replacement of a member", Instant::now());
        churn(&mut cluster, round, [&old, new]);
        cluster.inject(Fault::FailOverWithoutFencing)?;
    }
    cluster.inject(Fault::FailOverWithStrandedMember)?;
    eprintln!("{}", cluster.finish());
    Ok(())
}

#[expect(clippy::print_stderr, reason = "the summary of a manual run")]
fn upgrade(steps: &[Step]) -> Result<()> {
    // The build may need the network, so it comes first.
    let old = last_release();
    let new = Path::new(testkit::rebalanser!());
    ensure!(fs::read(&old)? != fs::read(new)?, "both programs are equal");
    if !Kind::Log.is_installed() || !testkit::enter_network() {
        return Ok(());
    }
    let mut cluster = Cluster::start(Kind::Log, 7, &old)?;
    let mut round = 0;
    block_on(LocalSet::new().run_until(cause_snapshot(&cluster.ensemble.url)))?;
    new.clone_into(&mut cluster.program);
    for &step in steps {
        let change = format!("the replacement of {step:?}");
        cluster.note(&change);
        match step {
            Server(at) => cluster.ensemble.replace(at, new)?,
            Member => {
                let name = cluster.stop_member(0);
                cluster.start_member_as(&name);
            }
        }
        cluster.recover(&change, Instant::now());
        churn(&mut cluster, round, [&old, new]);
        // The two remaining servers must form a majority, whichever versions they run.
        cluster.inject(Fault::KillLeader)?;
        churn(&mut cluster, round + 1, [new, &old]);
        round += 2;
    }
    // Only the data directories can preserve the resources and the tokens through this.
    for at in 0..3 {
        cluster.ensemble.end(at, Signal::KILL);
    }
    for at in 0..3 {
        cluster.ensemble.start(at)?;
    }
    churn(&mut cluster, round, [new, new]);
    eprintln!("{}", cluster.finish());
    Ok(())
}

/// Writes 6,000 entries, because a server takes a snapshot after every 5,000.
async fn cause_snapshot(url: &str) -> Result<()> {
    let log = registry::open(url)?;
    // Concurrent writes share an fsync.
    let mut writers = JoinSet::new();
    for _ in 0..30 {
        let log = Arc::clone(&log);
        writers.spawn_local(async move {
            let write = Op::Write {
                compares: Vec::new(),
                changes: vec![Change::Put("filler".into(), b"x"[..].into())],
            };
            for _ in 0..200 {
                let submit = || log.submit(write.clone());
                Wait::secs(30).poll_async(submit).await?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(result) = writers.join_next().await {
        result??;
    }
    Ok(())
}

/// Removes two resources with one program, and adds them and a new one with the other.
fn churn(cluster: &mut Cluster, round: usize, [remover, adder]: [&Path; 2]) {
    let mut names = vec![format!("r {}", round % 3), format!("r {}", 3 + round % 4)];
    cluster.remove(remover, &names);
    cluster.wait_until_balanced();
    names.push(format!("added {round}"));
    cluster.add(adder, &names);
    cluster.wait_until_balanced();
}
