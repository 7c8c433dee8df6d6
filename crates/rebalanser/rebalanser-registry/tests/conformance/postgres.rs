//! The PostgreSQL backend against real servers, as an ordinary role.

mod access;
mod failover;
mod growth;
mod migration;
mod restore;
mod sharing;
mod waiting;

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use registry::conformance::Suite;
use registry::{Change, Error, Notice, Op, Refusal, Registry, open};
use tempfile::TempDir;
use testkit::{Graceful, Postgres, Wait};
use tokio::task::JoinSet;

use crate::fixture::until_ready;
use crate::steps::{assert_put, next, op, put, read, text, written};

/// Settings under which a naive client would fail or lose acknowledged writes.
const AWKWARD: &str = "default_transaction_isolation = serializable\nsynchronous_commit = off\n\
                       wal_writer_delay = 10s\n";

/// A running primary.
struct Database {
    server: Mutex<Option<Graceful>>,
    address: SocketAddr,
    files: Postgres,
    folder: TempDir,
}

impl Database {
    fn start(settings: &str) -> Option<Self> {
        let database = Self::create(settings)?;
        database.restart();
        Some(database)
    }

    fn create(settings: &str) -> Option<Self> {
        let folder = Postgres::is_installed().then(|| TempDir::new().expect("a folder"))?;
        let files = Postgres::new(folder.path()).expect("a folder");
        let settings = format!("fsync = off\n{settings}");
        files.create("data", &settings).expect("a data directory");
        Some(Self {
            server: Mutex::default(),
            address: testkit::free_address(),
            files,
            folder,
        })
    }

    fn stop(&self) {
        self.server.lock().expect("a lock").take();
    }

    fn restart(&self) {
        self.stop();
        *self.server.lock().expect("a lock") = Some(self.serve("data", self.address));
    }

    fn serve(&self, name: &str, address: SocketAddr) -> Graceful {
        self.files.serve(name, address).expect("a server")
    }

    /// Starts PgBouncer in front of the primary.
    fn pooler(&self) -> (Graceful, SocketAddr) {
        let address = testkit::free_address();
        let line = self.files.pooler(address, self.address).expect("its files");
        (self.files.spawn(&line), address)
    }

    fn wait_until(&self, query: &str) {
        self.files.wait_until(self.address, query).expect("true");
    }

    fn sql(&self, statements: &str) -> String {
        self.files.sql(self.address, statements).expect("a result")
    }

    /// Runs one of PostgreSQL's programs, which must succeed.
    fn run(&self, program: &str, arguments: &[&str]) {
        self.files.run(program, arguments).expect("a success");
    }

    /// The schemas that have a registry.
    fn registries(&self) -> String {
        self.sql("SELECT string_agg(schemaname, ' ' ORDER BY schemaname) FROM pg_tables WHERE tablename = 'rebalanser_meta'")
    }

    fn client_with(&self, query: &str) -> Arc<dyn Registry> {
        open(&format!("postgres://app@{}/app?{query}", self.address)).expect("a valid URL")
    }

    fn client(&self) -> Arc<dyn Registry> {
        client(&[self.address])
    }
}

fn client(servers: &[SocketAddr]) -> Arc<dyn Registry> {
    let servers: Vec<String> = servers.iter().map(SocketAddr::to_string).collect();
    open(&format!("postgres://app@{}/app", servers.join(","))).expect("a valid URL")
}

/// The reason why a write is refused.
async fn refusal(registry: &dyn Registry) -> Refusal {
    // On a connection that has just been closed, the outcome of a write would be unknown.
    let _ = registry.identity().await;
    match registry
        .submit(op(Vec::new(), vec![put("refused", "")]))
        .await
    {
        Err(Error::Refused(refusal)) => refusal,
        other => panic!("{other:?}"),
    }
}

/// Requires that a write is refused with an error that contains `why`.
async fn assert_refused(registry: &dyn Registry, why: &str) {
    let refusal = refusal(registry).await.to_string();
    assert!(refusal.contains(why), "{why:?} is missing in: {refusal}");
}

/// Repeats a read until it is refused with an error that contains `why`. No read may succeed.
async fn until_refused(registry: &dyn Registry, why: &str) {
    let check = || async {
        let response = registry.submit(Op::Read { prefix: "".into() }).await;
        let error = response.expect_err(why).to_string();
        error.contains(why).then_some(()).ok_or(error)
    };
    let wait = Wait::secs(60).every_ms(100);
    wait.poll_async(check).await.expect(why);
}

async fn conforms(database: Arc<Database>, address: SocketAddr) {
    let restart = move || {
        tokio::task::block_in_place(|| database.restart());
        async {}
    };
    let suite = Suite::over_tcp(address, |address| client(&[address]));
    let report = suite.with_restart(restart).run().await;
    assert!(
        report.failed.is_empty() && report.skipped.is_empty(),
        "{report:#?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn postgres_conforms() {
    let Some(database) = Database::start(AWKWARD).map(Arc::new) else {
        return;
    };
    concurrent_first_clients_create_one_registry(&database).await;
    conforms(database.clone(), database.address).await;
    keys_may_exceed_the_size_of_an_index_entry(&database).await;
    only_watched_writes_notify_and_a_client_has_one_connection(&database).await;
    a_dropped_schema_is_a_new_registry(&database).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn postgres_conforms_through_pgbouncer() {
    let Some(database) = Database::start(AWKWARD).map(Arc::new) else {
        return;
    };
    let (_pooler, address) = database.pooler();
    conforms(database.clone(), address).await;
    assert_eq!(database.sql("SELECT count(*) FROM rebalanser_watches"), "0");
}

async fn concurrent_first_clients_create_one_registry(database: &Database) {
    let mut clients = JoinSet::new();
    for _ in 0..8 {
        let client = database.client();
        clients.spawn(async move { client.identity().await.expect("an identity") });
    }
    let identities = clients.join_all().await;
    assert!(identities.iter().all(|it| *it == identities[0]));
}

async fn keys_may_exceed_the_size_of_an_index_entry(database: &Database) {
    let registry = &*database.client();
    // PostgreSQL would compress repeated text.
    let long: String = (1..800_u64)
        .map(|n| format!("{:x}", n.wrapping_mul(0x9e37_79b9_7f4a_7c15)))
        .collect();
    let mut watch = registry.watch(format!("{long}/").into(), read(registry, &long).await.0);
    let keys = ["-\0", "/a", "0"].map(|end| format!("{long}{end}"));
    let revision = written(registry, keys.iter().map(|key| put(key, "x")).collect()).await;
    let (_, entries) = read(registry, &long).await;
    assert!(entries.iter().map(|entry| &*entry.key).eq(&keys));
    assert_eq!(read(registry, &format!("{long}/")).await.1.len(), 1);
    assert_put(&mut watch, &format!("{long}/a=x"), revision).await;
}

async fn only_watched_writes_notify_and_a_client_has_one_connection(database: &Database) {
    let registry = &*database.client_with("application_name=counted");
    let mut watch = registry.watch("seen/".into(), read(registry, "seen/").await.0);
    let first = written(registry, vec![put("seen/1", "x")]).await;
    assert_put(&mut watch, "seen/1=x", first).await;
    let identity = database.sql("SELECT identity FROM rebalanser_meta");
    let notifies = |key: &str| {
        let call = format!(
            "LISTEN rebalanser_{identity}; CALL rebalanser_request('public', 'write', 0, NULL, NULL, '{{}}', '{{}}', \
             '{{{key}}}', '{{x}}', '', 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL); SELECT"
        );
        database.sql(&call).contains("Asynchronous notification")
    };
    assert_eq!([notifies("seen/2"), notifies("unseen/2")], [true, false]);
    let count = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'counted'";
    assert_eq!(database.sql(count), "1");
}

async fn a_dropped_schema_is_a_new_registry(database: &Database) {
    let registry = &*database.client();
    let before = registry.identity().await.expect("an identity");
    let mut watch = registry.watch("wiped".into(), read(registry, "wiped").await.0);
    database.sql(
        "BEGIN; LOCK rebalanser_meta; DROP SCHEMA public CASCADE;
         CREATE SCHEMA public AUTHORIZATION app; COMMIT",
    );
    assert_eq!(next(&mut watch).await, Some(Notice::Gap));
    written(registry, vec![Change::Put("wiped".into(), [].into())]).await;
    let (_, entries) = read(registry, "").await;
    assert_eq!(entries.iter().map(text).collect::<Vec<_>>(), [""]);
    assert_ne!(registry.identity().await, Ok(before));

    database.sql("UPDATE rebalanser_meta SET version = 2");
    assert_refused(&*database.client(), "upgrade this client").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unrelated_postgres_servers_in_one_url_are_refused() {
    let (Some(one), Some(other)) = (Database::start(""), Database::start("")) else {
        return;
    };
    for database in [&one, &other] {
        until_ready(&*database.client()).await;
    }
    let both = client(&[one.address, other.address]);
    assert_refused(&*both, "list only one primary").await;
    other.stop();
    until_ready(&*both).await;
    // The other database must not replace the registry while that is down.
    one.stop();
    other.restart();
    assert_refused(&*both, "list only one primary").await;
}
