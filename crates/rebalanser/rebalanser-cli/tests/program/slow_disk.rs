//! `serve` on a disk that is slow, stalls or fills up.

mod capacity;
mod crashes;
mod servers;

use std::fs;
use std::process::Command;
use std::time::Duration;

use registry::log::Log;
use registry::{Change, Error, Op, Registry, Reply};
use rustix::process::Signal;
use testkit::Wait;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::assert_contains;
use crate::monitoring::assert_valid;
use servers::Servers;

async fn put(log: Log, key: String) -> Result<Reply, Error> {
    let changes = vec![Change::Put(key.into(), [0].into())];
    let compares = Vec::new();
    log.submit(Op::Write { compares, changes }).await
}

/// Concurrently writes the keys `{prefix}0` and so on.
fn put_many(log: &Log, prefix: &str, count: usize) -> JoinSet<Result<Reply, Error>> {
    let write = |n| put(log.clone(), format!("{prefix}{n}"));
    (0..count).map(write).collect()
}

/// Retries, because there may be no leader for a few seconds.
async fn written(log: &Log, key: &str) {
    let retried = async { while put(log.clone(), key.to_owned()).await.is_err() {} };
    let written = timeout(Duration::from_secs(90), retried).await;
    written.expect("the log accepts writes");
}

async fn count_keys(log: &Log, prefix: &str) -> usize {
    let prefix = prefix.into();
    match log.submit(Op::Read { prefix }).await {
        Ok(Reply::Entries { entries, .. }) => entries.len(),
        other => panic!("{other:?}"),
    }
}

async fn until_warning(log: &Log, text: &str) {
    let check = || async {
        let warnings = log.warnings().await.expect("warnings").concat();
        warnings.contains(text).then_some(()).ok_or(warnings)
    };
    let wait = Wait::secs(90).every_ms(50);
    wait.poll_async(check).await.expect(text);
}

#[tokio::test]
async fn concurrent_writes_share_their_fsyncs_on_every_server() {
    let Some(servers) = Servers::start(&[100; 3]).await else {
        return;
    };
    let log = servers.client();
    written(&log, "first").await;
    let before = [0, 1, 2].map(|at| servers.fsyncs(at));
    for round in 0..3 {
        for outcome in put_many(&log, &format!("k{round}/"), 100).join_all().await {
            outcome.unwrap();
        }
    }
    servers.until_ready().await;
    for (at, before) in before.into_iter().enumerate() {
        let fsyncs = servers.fsyncs(at) - before;
        assert!((3..75).contains(&fsyncs), "{fsyncs} fsyncs for 300 writes");
        let within =
            |le| servers.metric(at, &format!("fsync_duration_seconds_bucket{{le=\"{le}\"}}"));
        assert!(within("0.064") == 0.0 && within("8.192") >= 3.0);
    }
}

#[tokio::test]
async fn the_metrics_of_a_server_are_valid_and_documented() {
    let Some(servers) = Servers::start(&[0; 3]).await else {
        return;
    };
    written(&servers.client(), "first").await;
    servers.until_ready().await;

    let metrics = servers.metrics(0);
    assert_contains(&metrics, "# TYPE rebalanser_log_fsync_duration_seconds");
    let manual = include_str!("../../../../../docs/rebalanser/log.md");
    for line in metrics.lines() {
        if let Some(rest) = line.strip_prefix("# TYPE rebalanser_log_") {
            assert_contains(manual, &format!("`{}", rest.split(' ').next().unwrap()));
        }
    }
    if let Some(promtool) = testkit::program("PROMTOOL", "promtool") {
        assert_valid(&promtool, &["metrics"], &metrics);
    }
}

#[tokio::test]
async fn writes_that_were_abandoned_during_a_pause_are_not_executed() {
    let Some(servers) = Servers::start(&[0]).await else {
        return;
    };
    let log = servers.client();
    // Opens the connections in whose buffers the later writes wait.
    put_many(&log, "early", 20).join_all().await;
    servers.pause(0).await;
    for outcome in put_many(&log, "late", 20).join_all().await {
        outcome.unwrap_err();
    }
    servers.process(0).signal(Signal::CONT);
    written(&log, "last").await;
    assert_eq!(count_keys(&log, "late").await, 0);
    let is_counted = || servers.metric(0, "dropped_writes_total") > 0.0;
    servers.until("the writes are counted", is_counted).await;
}

#[tokio::test]
async fn a_server_with_a_stalled_disk_serves_reads_and_refuses_writes() {
    let Some(servers) = Servers::start(&[0]).await else {
        return;
    };
    let log = servers.client();
    written(&log, "first").await;
    let stall = servers.stall(0).await;
    let outcome = put(log.clone(), "stalled".to_owned()).await;
    assert!(matches!(outcome, Err(Error::Unknown(_))), "{outcome:?}");
    assert_eq!(count_keys(&log, "stalled").await, 0);
    until_warning(&log, "disk is slow").await;
    assert_eq!(servers.metric(0, "queued_writes"), 1.0);
    // The queue has room for 20 of these, which then expire.
    let outcomes = put_many(&log, &"refused.".repeat(50_000), 24)
        .join_all()
        .await;
    let errors: Vec<_> = outcomes.into_iter().map(Result::unwrap_err).collect();
    let count = |text| {
        let is_refused =
            |it: &&Error| matches!(it, Error::Refused(why) if why.to_string().contains(text));
        errors.iter().filter(is_refused).count()
    };
    let (full, expired) = (count("are queued (limits"), count("was queued for"));
    assert!(
        full > 0 && expired > 0 && full + expired == 24,
        "{errors:?}"
    );
    let counters =
        || ["refused", "dropped"].map(|it| servers.metric(0, &format!("{it}_writes_total")));
    let is_counted = || counters() == [full as f64, expired as f64];
    servers.until("the writes are counted", is_counted).await;
    drop(stall);
    let is_empty = || servers.metric(0, "queued_writes") == 0.0;
    servers.until("the queue is empty", is_empty).await;
    assert_eq!(count_keys(&log, "stalled").await, 1);
    assert_eq!(count_keys(&log, "refused").await, 0);
}

#[tokio::test]
async fn stalled_followers_cause_neither_an_acknowledgment_nor_an_election() {
    let Some(servers) = Servers::start(&[0; 3]).await else {
        return;
    };
    let (log, leader) = (servers.client(), servers.leader().await);
    written(&log, "first").await;
    servers.until_ready().await;
    let term = servers.metric(leader, "term");
    let first = servers.stall((leader + 1) % 3).await;
    put(log.clone(), "majority".to_owned()).await.unwrap();
    let second = servers.stall((leader + 2) % 3).await;
    put(log.clone(), "minority".to_owned()).await.unwrap_err();
    assert_eq!(count_keys(&log, "minority").await, 0);
    drop((first, second));
    written(&log, "last").await;
    servers.until_ready().await;
    assert_eq!(servers.metric(leader, "term"), term);
}

#[tokio::test]
async fn a_leader_with_a_stalled_disk_is_replaced() {
    let Some(servers) = Servers::start(&[0; 3]).await else {
        return;
    };
    let log = servers.client();
    written(&log, "first").await;
    let stall = servers.stall(servers.leader().await).await;
    written(&log, "second").await;
    drop(stall);
    servers.until_ready().await;
}

/// Fails if a restarted leader resumes its term: it then gives a new write the id of one that only its followers have.
#[tokio::test]
async fn a_leader_that_crashes_before_its_fsync_does_not_diverge_from_its_followers() {
    let Some(mut servers) = Servers::start(&[0; 3]).await else {
        return;
    };
    let (log, leader) = (servers.client(), servers.leader().await);
    written(&log, "first").await;
    let (term, stall) = (servers.metric(leader, "term"), servers.stall(leader).await);
    let mut writes = Vec::new();
    // The first write is in the page cache when its fsync stalls, and so survives the crash. The second is not.
    for queued in [1.0, 2.0] {
        writes.push(put_many(&log, &format!("k{queued}"), 1));
        let is_queued = || {
            servers.metric(leader, "queued_writes") == queued
                || servers.metric(leader, "is_leader") == 0.0
        };
        servers.until("the write is queued", is_queued).await;
    }
    servers.process(leader).signal(Signal::KILL);
    drop((stall, writes, servers.processes[leader].take()));
    servers.serve(leader, 0, testkit::rebalanser!().as_ref());
    written(&log, "first").await;
    servers.until_ready().await;
    assert!(servers.metric(leader, "term") > term);
    for at in 0..3 {
        assert_eq!(servers.metric(at, "keys"), servers.metric(leader, "keys"));
    }
}

#[tokio::test]
async fn members_are_warned_before_the_disk_is_full_and_no_write_is_lost_when_it_is() {
    let Some(mut servers) = Servers::stopped(1) else {
        return;
    };
    let (data, log) = (servers.data(0), servers.client());
    fs::create_dir(&data).unwrap();
    let mut mount = Command::new("mount");
    let mount = mount.args(["-t", "tmpfs", "-o", "size=32m", "tmpfs"]);
    testkit::run(mount.arg(&data));
    servers.serve(0, 0, testkit::rebalanser!().as_ref());
    written(&log, "first").await;
    assert_eq!(log.warnings().await.unwrap(), [""; 0]);

    fs::write(data.join("other"), vec![1; 29 << 20]).unwrap();
    until_warning(&log, "almost full").await;
    let is_low =
        || servers.metric(0, "warnings") == 1.0 && servers.metric(0, "disk_free_bytes") < 4e6;
    servers.until("the metrics show it", is_low).await;
    assert_contains(&servers.logs(), "log_disk_almost_full");
    let group = rebalanser::Group::new(servers.client(), "orders");
    let member = group.join(|_| async {}).unwrap();
    let is_warned = || {
        member
            .statistics()
            .warnings
            .concat()
            .contains("almost full")
    };
    servers.until("the member reports it", is_warned).await;

    let mut count = 0;
    while put(log.clone(), format!("k{count:65000}")).await.is_ok() {
        count += 1;
    }
    assert!(count > 0, "the warning came too late");
    let has_failed = || servers.logs().contains("No space left");
    servers.until("the server fails", has_failed).await;
    fs::remove_file(data.join("other")).unwrap();
    written(&log, "last").await;
    assert!(count_keys(&log, "k").await >= count);
    let is_clear = || servers.metric(0, "warnings") == 0.0;
    servers.until("the warning ends", is_clear).await;
    Command::new("umount").arg("-l").arg(data).status().unwrap();
}
