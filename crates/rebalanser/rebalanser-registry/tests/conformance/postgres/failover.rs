//! Promoted replicas and restored backups, which have lost acknowledged writes.

use std::process::Command;
use std::time::{Duration, Instant};

use registry::{Notice, Registry, Revision};
use testkit::Wait;
use testkit::fixtures::Relay;

use super::{Database, assert_refused, client, until_refused};
use crate::balancer::Balancer;
use crate::fixture::until_ready;
use crate::steps::{assert_put, next, put, read, text, written};

async fn assert_paused(registry: &dyn Registry, seconds: u32) {
    let why = format!("reads and writes pause for {seconds} s");
    until_refused(registry, &why).await;
    assert_refused(registry, &why).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_promoted_postgres_replica_waits_for_the_longest_lease_and_clients_leave_the_old_primary()
{
    let Some(database) = Database::start("") else {
        return;
    };
    let (old, new, files) = (database.address, testkit::free_address(), &database.files);
    let departed = database.client();
    departed.register_lease(Duration::from_secs(6));
    written(&*departed, vec![put("key", "replicated")]).await;
    files.replicate("replica", old).expect("a replica");
    let _replica = database.serve("replica", new);
    let cut = "ALTER SYSTEM SET primary_conninfo = ''; SELECT pg_reload_conf()";
    files.sql(new, cut).expect("a reload");
    files
        .wait_until(new, "SELECT count(*) = 0 FROM pg_stat_wal_receiver")
        .expect("no replication");

    let both = client(&[new, old]);
    let lost = written(&*both, vec![put("key", "lost")]).await;
    assert_eq!(text(&read(&*both, "key").await.1[0]), "lost");
    let mut watch = both.watch("key".into(), lost);
    let began = Instant::now();
    files.sql(new, "SELECT pg_promote()").expect("a promotion");
    // An address that moves, as a virtual IP address does.
    let relay = Relay::new(new.port(), Duration::ZERO);
    let balancer = Balancer::start(relay.port).await;
    let moving = client(&[balancer.address]);
    assert_paused(&*moving, 11).await;
    // The replica has never seen this lease, and the longer period applies to all clients.
    both.register_lease(Duration::from_secs(8));
    assert_eq!(next(&mut watch).await, Some(Notice::Gap));
    assert_paused(&*both, 13).await;
    assert_paused(&*moving, 13).await;
    // Not even a watch from the new primary's own revision starts.
    let latest = files.sql(new, "SELECT revision FROM rebalanser_meta");
    let latest = Revision(latest.expect("a row").parse().expect("a number"));
    assert_eq!(
        next(&mut both.watch("".into(), latest)).await,
        Some(Notice::Gap)
    );
    let warnings = both.warnings().await.expect("warnings").join("\n");
    assert!(
        warnings.contains("has failed over") && warnings.contains("superseded"),
        "{warnings}"
    );

    let last_on_old = written(&*departed, vec![put("key", "lost too")]).await;
    until_ready(&*both).await;
    assert!(began.elapsed() > Duration::from_secs(13));
    assert_eq!(text(&read(&*both, "key").await.1[0]), "replicated");
    assert!(written(&*moving, vec![put("later", "")]).await.0 > last_on_old.0 + 1_000_000_000);
    written(&*client(&[old, new]), vec![put("key", "new")]).await;
    assert_eq!(text(&read(&*both, "key").await.1[0]), "new");
    relay.switch(old.port());
    assert_refused(&*moving, "superseded").await;
    balancer.route(&[new.port()]);
    until_ready(&*moving).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_postgres_client_and_its_watch_follow_one_address_from_a_standby_to_the_primary() {
    let Some(database) = Database::start("") else {
        return;
    };
    let files = &database.files;
    let primary = database.address;
    let standby = testkit::free_address();
    until_ready(&*database.client()).await;
    files.replicate("replica", primary).expect("a replica");
    let _replica = database.serve("replica", standby);

    let server = Relay::new(primary.port(), Duration::ZERO);
    let balancer = Balancer::start(server.port).await;
    let pooler = testkit::free_address();
    let _pooler = files.spawn(&files.pooler(pooler, balancer.address).expect("its files"));
    let direct = client(&[balancer.address]);
    let pooled = client(&[pooler]);
    until_ready(&*pooled).await;
    let after = written(&*direct, vec![put("key", "1")]).await;

    let listed = Relay::new(standby.port(), Duration::ZERO);
    let listing = client(&[primary, ([127, 0, 0, 1], listed.port).into()]);
    until_ready(&*listing).await;
    let mut watches = [&direct, &pooled, &listing].map(|it| it.watch("key".into(), after));

    // The server is back as a standby before the proxy notices.
    server.switch(standby.port());
    tokio::join!(until_standby(&*direct), until_standby(&*pooled));
    balancer.route(&[primary.port()]);
    until_ready(&*direct).await;
    until_ready(&*pooled).await;
    let revision = written(&*direct, vec![put("key", "2")]).await;
    for watch in &mut watches {
        assert_put(watch, "key=2", revision).await;
    }
    assert!(
        listed.connections() <= 3,
        "a listed standby gets repeated logins"
    );
}

/// Unlike [`until_refused`], this allows for requests that still reach the primary.
async fn until_standby(registry: &dyn Registry) {
    let check = || async {
        match registry.identity().await {
            Err(error) if error.to_string().contains("is a standby") => Ok(()),
            other => Err(other),
        }
    };
    Wait::secs(60).poll_async(check).await.expect("a standby");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_postgres_snapshot_or_dump_counts_as_a_failover() {
    let Some(database) = Database::start("") else {
        return;
    };
    let running = database.client();
    written(&*running, vec![put("key", "saved")]).await;
    let dump = database.files.dump(database.address).expect("a dump");
    let shell = |script: &str| {
        database.stop();
        let mut command = Command::new("sh");
        testkit::run(command.args(["-c", script]).current_dir(&database.folder));
        database.restart();
    };
    shell("cp -a data snapshot");
    until_ready(&*running).await;
    let lost = written(&*running, vec![put("key", "lost")]).await;
    let mut watch = running.watch("key".into(), lost);
    shell("rm -r data && mv snapshot data");
    assert_eq!(next(&mut watch).await, Some(Notice::Gap));
    assert_paused(&*running, 10).await;
    let after_snapshot = database.sql("SELECT revision FROM rebalanser_meta");
    let after_snapshot = Revision(after_snapshot.parse().expect("a number"));
    assert!(after_snapshot > lost);
    drop(running);

    // No client has to remember anything for a dump to be detected.
    database.sql(&format!("BEGIN;\n{dump}\nCOMMIT"));
    let fresh = database.client();
    assert_paused(&*fresh, 10).await;
    until_ready(&*fresh).await;
    let (revision, entries) = read(&*fresh, "key").await;
    assert!(revision > after_snapshot && text(&entries[0]) == "saved");
}
