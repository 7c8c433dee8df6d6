//! Databases that have the routines of release 0.2.0.

use registry::Registry;

use super::Database;
use super::waiting::{HOUR, pause};
use crate::steps::{assert_put, put, read, written};

fn install_released(database: &Database) {
    let routines = include_str!("released/routines-1.sql");
    database.sql(&format!("SET ROLE app; BEGIN; {routines} COMMIT"));
}

async fn is_outdated(registry: &dyn Registry) -> bool {
    let warnings = registry.warnings().await.expect("warnings").join("\n");
    warnings.contains("as the role that owns them")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_postgres_migration_keeps_keys_watches_leases_and_the_access_of_other_roles() {
    let Some(database) = Database::with_manual_clock() else {
        return;
    };
    database.sql("ALTER DEFAULT PRIVILEGES FOR ROLE app REVOKE EXECUTE ON ROUTINES FROM PUBLIC");
    install_released(&database);
    database.sql(
        "CREATE ROLE guest LOGIN PASSWORD 'secret';
         GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA public TO guest;
         GRANT EXECUTE ON ALL ROUTINES IN SCHEMA public TO guest",
    );
    let url = format!("postgres://guest:secret@{}/app", database.address);
    let guest = &*registry::open(&url).expect("a valid URL");
    guest.register_lease_on("rebalanser/old/", HOUR);
    assert_eq!(pause(guest, "old").await, None);
    assert!(is_outdated(guest).await);
    let before = read(guest, "").await;
    let mut watch = guest.watch("key".into(), before.0);

    let administrator = registry::open(&format!("postgres://postgres@{}/app", database.address));
    assert!(!is_outdated(&*administrator.expect("a valid URL")).await);
    let owner = &*database.client();
    assert_eq!(read(owner, "").await, before);
    assert!(!is_outdated(guest).await);
    let revision = written(guest, vec![put("key", "x")]).await;
    assert_put(&mut watch, "key=x", revision).await;

    database.fail_over();
    assert!(pause(owner, "new").await.is_some());
    database.step(20);
    assert!(pause(owner, "old").await.is_some());

    // The restore of an older dump brings these routines back.
    install_released(&database);
    assert!(pause(owner, "old").await.is_some());
    assert!(!is_outdated(owner).await);
    assert_eq!(pause(owner, "new").await, None);
    assert!(pause(owner, "old").await.is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn postgres_routines_that_fail_on_their_server_are_replaced() {
    let Some(database) = Database::with_manual_clock() else {
        return;
    };
    install_released(&database);
    database.replace_builtin("pg_current_wal_lsn", "pg_lsn", "RAISE SQLSTATE '55000'");
    let registry = &*database.client();
    assert!(pause(registry, "g").await.is_some());
    database.step(11);
    assert_eq!(pause(registry, "g").await, None);
}
