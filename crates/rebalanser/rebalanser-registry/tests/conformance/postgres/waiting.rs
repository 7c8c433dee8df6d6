//! Who waits after a failover, and for how long. The tests set the server's clock instead of sleeping.

use std::time::Duration;

use registry::Registry;

use super::{Database, assert_refused, client};
use crate::fixture::until_ready;
use crate::steps::{op, put, read, text, written};

pub(super) const HOUR: Duration = Duration::from_secs(3600);

impl Database {
    /// Replaces a built-in function for sessions that start later.
    pub(super) fn replace_builtin(&self, name: &str, result: &str, body: &str) {
        self.sql(&format!(
            "ALTER FUNCTION pg_catalog.{name} RENAME TO real_{name};
             CREATE FUNCTION pg_catalog.{name}() RETURNS {result} LANGUAGE plpgsql AS $$ BEGIN {body}; END $$"
        ));
    }

    /// A server whose clock moves only with [`Self::step`].
    pub(super) fn with_manual_clock() -> Option<Self> {
        let database = Self::start("")?;
        database.sql("CREATE TABLE clock AS SELECT now(); GRANT SELECT ON clock TO PUBLIC");
        for name in ["clock_timestamp", "now"] {
            database.replace_builtin(name, "timestamptz", "RETURN (SELECT * FROM public.clock)");
        }
        Some(database)
    }

    pub(super) fn step(&self, seconds: i32) {
        self.sql(&format!(
            "UPDATE clock SET now = now + interval '{seconds} s'"
        ));
    }

    /// Restarts the server as a standby, and promotes it.
    pub(super) fn fail_over(&self) {
        self.files.write("data/standby.signal", "").expect("a file");
        self.restart();
        self.sql("SELECT pg_promote()");
    }
}

/// Writes a key of a group, and returns the reason if it has to wait.
pub(super) async fn pause(registry: &dyn Registry, group: &str) -> Option<String> {
    registry.identity().await.expect("a connection");
    let write = op(
        Vec::new(),
        vec![put(&format!("rebalanser/{group}/key"), "")],
    );
    let why = registry.submit(write).await.err()?.to_string();
    assert!(why.contains("reads and writes pause"), "{why}");
    Some(why)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_postgres_group_waits_only_for_its_own_recent_leases_and_only_once() {
    let Some(database) = Database::with_manual_clock() else {
        return;
    };
    let (members, operator) = (&*database.client(), &*database.client());
    members.register_lease_on("rebalanser/abandoned/", HOUR);
    assert_eq!(pause(members, "abandoned").await, None);
    database.step(3 * 3600);
    members.register_lease_on("rebalanser/slow/", HOUR);
    members.register_lease_on("rebalanser/fast/", Duration::from_secs(10));
    for group in ["slow", "fast"] {
        assert_eq!(pause(members, group).await, None);
    }
    database.fail_over();
    let why = pause(operator, "slow").await.expect("a pause");
    assert!(
        why.contains("group \"slow\"") && why.contains("3600 s"),
        "{why}"
    );

    // A step back during the period neither ends nor prolongs it.
    for seconds in [8, -7200, 6] {
        database.step(seconds);
        assert!(pause(operator, "fast").await.is_some());
    }
    for seconds in [2, -7200] {
        database.step(seconds);
        assert_eq!(pause(members, "fast").await, None);
        assert_eq!(pause(operator, "abandoned").await, None);
        assert!(pause(operator, "slow").await.is_some());
    }
    let late = &*database.client();
    late.register_lease(HOUR);
    assert!(pause(late, "fast").await.is_some());
    assert_eq!(pause(members, "fast").await, None);

    database.step(3580);
    assert!(pause(operator, "slow").await.is_some());
    let warnings = operator.warnings().await.expect("warnings").join("\n");
    assert!(
        warnings.contains("\"slow\"") && !warnings.contains("\"fast\""),
        "{warnings}"
    );
    database.step(90);
    assert_eq!(pause(members, "slow").await, None);

    database.step(86_400);
    assert_eq!(pause(members, "fast").await, None);
    database.step(-2 * 86_400);
    late.register_lease(2 * HOUR);
    assert_eq!(pause(late, "new").await, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_postgres_promotion_is_detected_without_the_wal_and_control_functions() {
    let Some(database) = Database::with_manual_clock() else {
        return;
    };
    database.replace_builtin("pg_current_wal_lsn", "pg_lsn", "RAISE SQLSTATE '55000'");
    database.sql("REVOKE ALL ON FUNCTION pg_control_system FROM PUBLIC");
    let (old, new, files) = (database.address, testkit::free_address(), &database.files);
    let stranded = &*database.client();
    assert_eq!(pause(stranded, "g").await, None);
    files.replicate("replica", old).expect("a replica");
    let _replica = database.serve("replica", new);
    let witness = &*client(&[old, new]);
    until_ready(witness).await;
    files.sql(new, "SELECT pg_promote()").expect("a promotion");
    let lost = written(stranded, vec![put("key", "lost")]).await;

    // This client does not know of the lost write.
    let moved = &*client(&[new]);
    assert!(pause(moved, "g").await.is_some());
    files
        .sql(new, "UPDATE clock SET now = now + interval '11 s'")
        .expect("a step");
    assert!(written(moved, vec![put("key", "new")]).await.0 > lost.0 + 1_000_000_000);

    // The old primary returns, and starts the latest epoch.
    database.step(60);
    database.restart();
    let late = &*client(&[old, new]);
    assert_refused(late, "stop the old one").await;
    until_ready(witness).await;
    assert_eq!(text(&read(witness, "key").await.1[0]), "new");
    database.stop();
    until_ready(late).await;
    assert_eq!(text(&read(late, "key").await.1[0]), "new");
}
