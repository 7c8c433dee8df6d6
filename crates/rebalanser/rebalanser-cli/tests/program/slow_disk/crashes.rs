//! Servers with slow disks are killed under load, while they take and send snapshots.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use registry::log::Log;
use registry::{Change, Compare, Error, Key, Op, Registry, Reply};
use tokio::task::JoinSet;

use super::servers::Servers;

/// Counts up in one key, and panics if the log contradicts an earlier response.
async fn count_up(log: Log, key: Key, is_done: Arc<AtomicBool>) {
    let (mut count, mut revision, mut is_unknown) = (0_u64, None, false);
    let mut is_last = false;
    loop {
        is_last |= is_done.load(Ordering::Relaxed);
        let next = (count + 1).to_be_bytes();
        let compare = revision.map_or(Compare::Absent(key.clone()), |revision| {
            Compare::Unchanged(key.clone(), revision)
        });
        let changes = vec![Change::Put(key.clone(), next[..].into())];
        let compares = vec![compare];
        let written = match log.submit(Op::Write { compares, changes }).await {
            Ok(Reply::Written(written)) => written,
            Ok(Reply::Refused { present, .. }) => {
                let entry = present[0].as_ref().expect("the key was not lost");
                let is_explained = is_unknown && *entry.value == next;
                assert!(
                    is_explained,
                    "wrote {count} at {revision:?}, found {entry:?}"
                );
                entry.revision
            }
            Ok(other) => panic!("{other:?}"),
            Err(error) => {
                is_unknown |= matches!(error, Error::Unknown(_));
                continue;
            }
        };
        assert!(Some(written) > revision);
        (count, revision, is_unknown) = (count + 1, Some(written), false);
        if is_last {
            return;
        }
    }
}

/// Each round lists the delay and the program with which a killed leader returns, and the writes that it misses.
async fn survive(first: [(u64, &Path); 3], rounds: &[(u64, &Path, u32)]) {
    let Some(mut servers) = Servers::stopped(3) else {
        return;
    };
    for (at, (delay_ms, program)) in first.into_iter().enumerate() {
        servers.serve(at, delay_ms, program);
    }
    servers.until_ready().await;
    let (log, is_done) = (servers.client(), Arc::new(AtomicBool::new(false)));
    let writer = |n| count_up(log.clone(), format!("k{n}").into(), is_done.clone());
    let writers: JoinSet<()> = (0..100).map(writer).collect();
    let revision = |servers: &Servers| {
        let revisions = (0..3).map(|at| servers.metric(at, "revision"));
        revisions.fold(0.0, f64::max)
    };
    for &(delay_ms, program, missed) in rounds {
        let (leader, goal) = (
            servers.leader().await,
            revision(&servers) + f64::from(missed),
        );
        servers.processes[leader] = None;
        let has_missed = || missed == 0 || revision(&servers) >= goal;
        servers.until("the others continue", has_missed).await;
        servers.serve(leader, delay_ms, program);
        let has_caught_up = || servers.metric(leader, "revision") >= goal + 300.0;
        servers.until("it catches up", has_caught_up).await;
    }
    is_done.store(true, Ordering::Relaxed);
    writers.join_all().await;
    servers.until_ready().await;
    assert!(
        !servers.logs().contains("log_server_failed"),
        "{}",
        servers.logs()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes two minutes"]
async fn no_acknowledged_write_is_lost_when_leaders_with_slow_disks_crash() {
    let new = Path::new(testkit::rebalanser!());
    let rounds = [
        (100, 0),
        (200, 0),
        (0, 6500),
        (100, 0),
        (0, 0),
        (100, 6500),
        (200, 100),
    ];
    let rounds = rounds.map(|(delay_ms, missed)| (delay_ms, new, missed));
    survive([(100, new); 3], &rounds).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "builds the released program"]
async fn released_servers_work_with_new_ones_on_slow_disks_and_read_their_data() {
    let cache = env!("CARGO_TARGET_TMPDIR");
    let old = testkit::released(cache, testkit::LAST_RELEASE, "rebalanser-cli", "rebalanser");
    let (old, new) = (old.as_path(), Path::new(testkit::rebalanser!()));
    let rounds = [
        (0, old, 0),
        (100, new, 100),
        (0, old, 6500),
        (0, old, 100),
        (100, new, 0),
        (100, new, 6500),
        (0, old, 0),
    ];
    survive([(100, new), (100, new), (0, old)], &rounds).await;
}
