//! etcd's limits: its history, its quota and the size of a write.

use std::sync::Arc;

use registry::{Change, Error, Op, Refusal, Registry};
use tempfile::TempDir;
use testkit::Process;
use testkit::ensemble::single_etcd;
use tokio::task::JoinSet;

use crate::fixture::{Kind, at, free_port, until_ready};
use crate::steps::{op, put, read, written};

/// A ready server with these flags, its port and a client.
async fn start(data: &TempDir, flags: &[&str]) -> Option<(Process, u16, Arc<dyn Registry>)> {
    let (port, flags) = (free_port(), flags.iter().map(|&flag| flag.to_owned()));
    let url = format!("http://127.0.0.1:{port}");
    let server = single_etcd(&url, data.path(), &flags.collect::<Vec<_>>())?;
    let client = at(Kind::Etcd, &[port]);
    until_ready(&client).await;
    Some((server, port, client))
}

fn large(bytes: usize) -> Op {
    op(
        Vec::new(),
        vec![Change::Put("large".into(), vec![0; bytes].into())],
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_with_a_long_history_is_reported_until_it_is_compacted() {
    let data = TempDir::new().expect("a folder");
    let Some((_server, port, writer)) = start(&data, &[]).await else {
        return;
    };
    assert_eq!(writer.warnings().await, Ok(Vec::new()));
    let mut writers = JoinSet::new();
    for _ in 0..50 {
        let writer = writer.clone();
        writers.spawn(async move {
            for _ in 0..200 {
                written(&writer, vec![put("history", "")]).await;
            }
        });
    }
    writers.join_all().await;
    // This client has seen how quickly the history was written, so it may be less than an hour old.
    assert_eq!(writer.warnings().await, Ok(Vec::new()));
    let newcomer = at(Kind::Etcd, &[port]);
    let warnings = newcomer.warnings().await.expect("warnings");
    assert!(
        matches!(&warnings[..], [one] if one.contains("--auto-compaction-retention")),
        "{warnings:?}"
    );
    let revision = read(&writer, "history").await.0.0.cast_signed();
    let admin = etcd_client::Client::connect([format!("http://127.0.0.1:{port}")], None).await;
    admin
        .expect("a client")
        .compact(revision, None)
        .await
        .expect("a compaction");
    assert_eq!(newcomer.warnings().await, Ok(Vec::new()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_limits_are_reported_with_the_flag_that_raises_them() {
    let data = TempDir::new().expect("a folder");
    let flags = [
        "--max-txn-ops=4",
        "--max-request-bytes=100000",
        "--quota-backend-bytes=2000000",
        "--backend-batch-limit=1",
    ];
    let Some((_server, port, client)) = start(&data, &flags).await else {
        return;
    };
    let many = op(
        Vec::new(),
        (0..5).map(|n| put(&n.to_string(), "")).collect(),
    );
    for (write, flag) in [
        (many, "--max-txn-ops"),
        (large(200_000), "--max-request-bytes"),
    ] {
        let refused = client.submit(write).await;
        assert!(
            matches!(&refused, Err(Error::Refused(Refusal::Invalid(why))) if why.contains(flag)),
            "{refused:?}"
        );
    }
    let mut warnings = Vec::new();
    while warnings.is_empty() {
        client
            .submit(large(20_000))
            .await
            .expect("a warning before etcd is full");
        warnings = client.warnings().await.expect("warnings");
    }
    assert!(
        warnings[0].contains("75% of its quota of 2000000 bytes"),
        "{warnings:?}"
    );
    let full = loop {
        if let Err(error) = client.submit(large(20_000)).await {
            break error;
        }
    };
    assert!(
        matches!(&full, Error::Unknown(why) if why.contains("--auto-compaction-retention")),
        "{full:?}"
    );
    let warnings = at(Kind::Etcd, &[port]).warnings().await.expect("warnings");
    assert!(warnings[0].contains("out of space"), "{warnings:?}");
}
