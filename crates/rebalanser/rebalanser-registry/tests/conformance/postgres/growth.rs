//! The size of the tables and the cost of requests, with and without a working vacuum.

use std::io::Write;
use std::time::Duration;

use registry::{Change, Compare, Notice, Op, Registry};
use testkit::{Graceful, Wait};

use super::Database;
use crate::steps::{batch, delete, next, put, read, write, written};

const MIB: u64 = 1 << 20;

/// Writes 12,800 small events.
async fn write_many(registry: &dyn Registry) {
    for _ in 0..100 {
        let keys = (0..Op::MAX_CHANGES).map(|n| put(&format!("heartbeat/{n}"), &"x".repeat(100)));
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
    written(registry, vec![put("deleted", "")]).await;
    written(registry, vec![delete("deleted")]).await;
    let mut blocker = block_vacuum(&database);
    for round in 0..450 {
        let keys = (0..Op::MAX_CHANGES).map(|n| put(&format!("{}/{n}", round % 8), ""));
        written(registry, keys.collect()).await;
    }
    assert!(number(&database, "SELECT count(*) FROM rebalanser_events") <= 32 << 10);
    // A read takes the keys beyond the first thousand in another way.
    assert_eq!(read(registry, "").await.1.len(), 8 * Op::MAX_CHANGES);
    assert_eq!(
        next(&mut registry.watch("".into(), start)).await,
        Some(Notice::Gap)
    );
    until_warnings(registry, |all| all.contains("end long transactions")).await;
    let deleted = "SELECT count(*) FROM rebalanser_keys WHERE value IS NULL";
    assert_eq!(number(&database, deleted), 0);
    drop(blocker.0.stdin.take());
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

/// Starts a transaction, which lasts until the standard input of the process is closed.
fn block_vacuum(database: &Database) -> Graceful {
    let mut blocker = database.files.spawn(&database.files.psql(database.address));
    let input = blocker.0.stdin.as_mut().expect("a pipe");
    writeln!(input, "BEGIN; SELECT txid_current();").expect("a session");
    let began = "SELECT count(*) > 0 FROM pg_stat_activity WHERE backend_xid IS NOT NULL \
                 AND state = 'idle in transaction'";
    database.wait_until(began);
    blocker
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_rows_do_not_make_postgres_requests_read_more_pages() {
    let settings = "shared_preload_libraries = pg_stat_statements\nautovacuum = off\n";
    let Some(database) = Database::start(settings) else {
        return;
    };
    database.sql("CREATE EXTENSION pg_stat_statements");
    let registry = &*database.client();
    written(registry, vec![put("heartbeat", "")]).await;
    // The first round also reads the catalog.
    pages_per_request(&database, registry).await;
    let before = pages_per_request(&database, registry).await;
    let _blocker = block_vacuum(&database);
    // One key is overwritten, and the other is created and deleted in turn.
    database.sql(
        "SELECT format('CALL rebalanser_request(''public'', ''write'', 0, NULL, NULL, NULL, NULL, ''{heartbeat,lock}'', \
             %L, NULL, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL)',
             ARRAY[repeat('x', 500), CASE WHEN n % 2 = 1 THEN repeat('x', 500) END])
         FROM generate_series(1, 4000) n \\gexec",
    );
    let after = pages_per_request(&database, registry).await;
    // Each index has gained a level.
    assert!(
        after
            .iter()
            .zip(before)
            .all(|(&after, before)| after <= 2 * before + 5),
        "{before:?} pages before, {after:?} after"
    );
}

/// The pages that the server touches for a request and for a watch's poll, on average.
async fn pages_per_request(database: &Database, registry: &dyn Registry) -> [u64; 2] {
    database.sql("SELECT pg_stat_statements_reset()");
    let mut watch = registry.watch("heartbeat".into(), read(registry, "").await.0);
    for _ in 0..20 {
        let seen = read(registry, "").await.1[0].revision;
        let compares = vec![
            Compare::Unchanged("heartbeat".into(), seen),
            Compare::Absent("lock".into()),
        ];
        // The value does not fit into a notification, so the watch must fetch it.
        write(
            registry,
            compares,
            vec![put("heartbeat", &"x".repeat(4_100))],
        )
        .await;
        batch(&mut watch).await;
    }
    ["request", "follow"].map(|routine| {
        let pages = format!(
            "SELECT round(sum(shared_blks_hit + shared_blks_read) / sum(calls)) FROM pg_stat_statements \
             WHERE query LIKE '%.rebalanser_{routine}(%'"
        );
        number(database, &pages)
    })
}

async fn until_warnings(registry: &dyn Registry, holds: impl Fn(&str) -> bool) {
    let check = || async {
        let warnings = registry.warnings().await.expect("warnings").join("\n");
        holds(&warnings).then_some(()).ok_or(warnings)
    };
    let wait = Wait::secs(60).every_ms(200);
    wait.poll_async(check).await.expect("other warnings");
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
