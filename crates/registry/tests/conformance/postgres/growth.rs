//! The size of the tables on disk, with and without a working vacuum.

use std::io::Write;
use std::time::{Duration, Instant};

use registry::{Change, Notice, Op, Registry};

use super::Database;
use crate::steps::{next, put, read, written};

const MIB: u64 = 1 << 20;

/// Writes 12,800 small events.
async fn write_many(registry: &dyn Registry) {
    for _ in 0..100 {
        let keys = (0..Op::MAX_CHANGES).map(|n| put(&format!("beat/{n}"), &"x".repeat(100)));
        written(registry, keys.collect()).await;
    }
}

/// Writes 8 MiB that cannot be compressed.
async fn write_large(registry: &dyn Registry) {
    let mut value = vec![0; 256 << 10];
    getrandom::fill(&mut value).expect("random bytes");
    for _ in 0..32 {
        written(
            registry,
            vec![Change::Put("large".into(), value[..].into())],
        )
        .await;
    }
}

fn number(database: &Database, query: &str) -> u64 {
    database.sql(query).parse().expect("a number")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn postgres_keeps_a_bounded_history_and_warns_while_vacuum_is_blocked() {
    let Some(database) = Database::start("autovacuum_naptime = 1s\n") else {
        return;
    };
    let registry = &*database.client();
    let (start, _) = read(registry, "").await;
    assert_eq!(registry.warnings().await, Ok(Vec::new()));
    let mut blocker = database.spawn(&database.files.psql(database.address));
    let mut input = blocker.0.stdin.take().expect("a pipe");
    writeln!(input, "BEGIN; SELECT txid_current();").expect("a session");
    let began = "SELECT count(*) > 0 FROM pg_stat_activity WHERE state = 'idle in transaction'";
    database
        .files
        .wait_until(database.address, began)
        .expect("a transaction");
    // Many keys keep the chain of dead versions of each one short.
    for round in 0..450 {
        let keys = (0..Op::MAX_CHANGES).map(|n| put(&format!("{}/{n}", round % 8), ""));
        written(registry, keys.collect()).await;
    }
    assert!(number(&database, "SELECT count(*) FROM rebalanser_events") <= 32 << 10);
    assert_eq!(
        next(&mut registry.watch("".into(), start)).await,
        Some(Notice::Gap)
    );
    until_warnings(registry, |all| all.contains("end long transactions")).await;
    drop(input);
    until_warnings(registry, str::is_empty).await;
    for _ in 0..3 {
        write_large(registry).await;
    }
    assert!(
        number(
            &database,
            "SELECT sum(length(value)) FROM rebalanser_events"
        ) <= 16 * MIB
    );
}

async fn until_warnings(registry: &dyn Registry, holds: impl Fn(&str) -> bool) {
    let until = Instant::now() + Duration::from_secs(60);
    loop {
        let warnings = registry.warnings().await.expect("warnings").join("\n");
        if holds(&warnings) {
            return;
        }
        assert!(Instant::now() < until, "{warnings:?}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes two minutes"]
#[expect(clippy::print_stderr, reason = "the summary of a manual run")]
async fn postgres_tables_stop_growing_on_disk() {
    let Some(database) = Database::start("autovacuum_naptime = 1s\n") else {
        return;
    };
    let registry = &*database.client();
    let size = "SELECT sum(pg_total_relation_size(id)) FROM unnest(rebalanser_tables()) id";
    let mut sizes = Vec::new();
    // Without trimming or vacuum, the tables would reach 600 MiB.
    for _ in 0..30 {
        write_many(registry).await;
        write_large(registry).await;
        tokio::time::sleep(Duration::from_secs(2)).await;
        sizes.push(number(&database, size) / MIB);
    }
    eprintln!("MiB after each round: {sizes:?}");
    assert!(sizes.iter().all(|&size| size < 100), "{sizes:?}");
}
