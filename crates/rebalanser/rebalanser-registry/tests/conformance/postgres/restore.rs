//! `pg_restore` while clients are running.

use std::sync::Arc;
use std::time::{Duration, Instant};

use registry::{Notice, Registry};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::{Database, until_refused};
use crate::fixture::until_ready;
use crate::steps::{op, put, read, text, written};

const WAITS: &str = "waits 30 s for a restore";

fn replace_database(database: &Database) {
    let url = format!("postgres://postgres@{}/postgres", database.address);
    let (drop, create) = ("DROP DATABASE app (FORCE)", "CREATE DATABASE app OWNER app");
    database.run("psql", &["-X", &url, "-c", drop, "-c", create]);
}

/// Writes and watches as a member does, but without pauses.
fn keep_busy(tasks: &mut JoinSet<()>, registry: Arc<dyn Registry>) {
    let mut watch = registry.watch("beat".into(), registry::Revision(1));
    tasks.spawn(async move { while let Some(Notice::Events(_)) = watch.next().await {} });
    tasks.spawn(async move {
        loop {
            let beats = (0..32).map(|n| put(&format!("beat/{n}"), "")).collect();
            if registry.submit(op(Vec::new(), beats)).await.is_err() {
                sleep(Duration::from_millis(100)).await;
            }
        }
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn running_clients_do_not_abort_a_postgres_restore() {
    let Some(database) = Database::start("") else {
        return;
    };
    // A deadlock then always aborts the restore, instead of whichever session has waited longer.
    database.sql("ALTER ROLE app SET deadlock_timeout = '1min'");
    let url = format!("postgres://postgres@{}/app", database.address);
    let restore = |flags: &[&str]| {
        database.run(
            "pg_restore",
            &[flags, &["--single-transaction", "-d", &url, "dump"]].concat(),
        );
    };
    let running = database.client();
    written(&*running, vec![put("key", "saved")]).await;
    let identity = running.identity().await;
    database.run("pg_dump", &["-Fc", "-f", "dump", &url]);
    written(&*running, vec![put("key", "lost")]).await;
    let mut tasks = JoinSet::new();
    for _ in 0..4 {
        keep_busy(&mut tasks, database.client());
    }
    database.wait_until("SELECT revision > 50 FROM rebalanser_meta");
    restore(&["--clean", "--if-exists"]);
    until_refused(&*running, "has failed over or been restored").await;

    replace_database(&database);
    until_refused(&*running, WAITS).await;
    sleep(Duration::from_secs(2)).await;
    restore(&[]);
    until_refused(&*running, "has failed over or been restored").await;
    tasks.shutdown().await;
    until_ready(&*running).await;
    assert_eq!(text(&read(&*running, "key").await.1[0]), "saved");
    assert_eq!(running.identity().await, identity);

    // The restored database is now the client's own, in which it does not wait.
    database
        .sql("DROP TABLE rebalanser_meta, rebalanser_keys, rebalanser_events, rebalanser_watches");
    assert_eq!(read(&*running, "").await.1, []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes 35 seconds"]
async fn a_replaced_postgres_database_gets_a_registry_after_the_wait() {
    let Some(database) = Database::start("") else {
        return;
    };
    let running = database.client();
    written(&*running, vec![put("key", "lost")]).await;
    let began = Instant::now();
    replace_database(&database);
    until_refused(&*running, WAITS).await;
    until_ready(&*running).await;
    assert!(began.elapsed() > Duration::from_secs(30));
    assert_eq!(read(&*running, "").await.1, []);
}
