//! A database that an application uses too: its schemas, pooled sessions and publications.

use registry::Registry;

use super::{Database, client, until_refused};
use crate::fixture::until_ready;
use crate::steps::{assert_put, put, read, written};

async fn assert_works(registry: &dyn Registry) {
    let mut watch = registry.watch("key".into(), read(registry, "key").await.0);
    for value in ["1", "2", "3"] {
        let revision = written(registry, vec![put("key", value)]).await;
        assert_put(&mut watch, &format!("key={value}"), revision).await;
    }
    assert_eq!(registry.warnings().await, Ok(Vec::new()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_postgres_database_gets_a_second_registry_only_on_request() {
    let Some(database) = Database::start("") else {
        return;
    };
    database.sql(
        r#"CREATE SCHEMA tenant AUTHORIZATION app; CREATE SCHEMA "x$$ ""Y'" AUTHORIZATION app"#,
    );
    let (_pooler, address) = database.pooler();
    let running = client(&[address]);
    until_ready(&*running).await;
    let identity = running.identity().await;

    // The pooler takes its server connections in turn, so this reaches all of them.
    let url = format!("postgres://app@{address}/app");
    let mut leaks = vec!["-X", &url];
    leaks.extend(["-c", "SET search_path = tenant"].repeat(30));
    database.run("psql", &leaks);
    for registry in [&running, &client(&[address])] {
        assert_works(&**registry).await;
        assert_eq!(registry.identity().await, identity);
    }
    let elsewhere = database.client_with("options=-csearch_path%3Dtenant");
    until_refused(&*elsewhere, "has a registry in the schema public").await;
    until_refused(
        &*database.client_with("schema=typo"),
        "the schema must exist",
    )
    .await;
    assert_eq!(database.registries(), "public");

    for query in ["schema=tenant", "schema=x$$%20%22Y'"] {
        let separate = database.client_with(query);
        assert_eq!(read(&*separate, "").await.1, []);
        assert_works(&*separate).await;
        assert_ne!(separate.identity().await, identity);
    }
    assert_works(&*running).await;
    assert_eq!(running.identity().await, identity);
    assert_eq!(client(&[address]).identity().await, identity);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn postgres_tables_enter_a_publication_only_on_request() {
    let Some(database) = Database::start("wal_level = logical\n") else {
        return;
    };
    database.sql("CREATE PUBLICATION everything FOR ALL TABLES");
    until_refused(&*database.client(), "the publication everything").await;
    assert_eq!(database.registries(), "");
    assert_works(&*database.client_with("allow_publication=true")).await;
    assert_works(&*database.client()).await;

    if database.sql("SELECT current_setting('server_version_num')::int >= 150000") == "t" {
        database.sql(
            "DROP PUBLICATION everything; CREATE SCHEMA shared AUTHORIZATION app;
             CREATE SCHEMA own AUTHORIZATION app; CREATE PUBLICATION part FOR TABLES IN SCHEMA shared",
        );
        until_refused(
            &*database.client_with("schema=shared"),
            "the publication part",
        )
        .await;
        assert_works(&*database.client_with("schema=own")).await;
        assert_eq!(database.registries(), "own public");
    }
}
