//! What every registry does, asked of each in turn.
//!
//! etcd and ZooKeeper are the real servers, started here; where one is not installed, its test says so and ends.

mod ground;
mod link;
mod login;
mod order;
#[cfg(feature = "etcd")]
mod tls;
mod trouble;
mod writes;

use std::sync::Arc;
use std::time::Duration;

use registry::{
    Change, Compare, Entry, Event, Key, Notice, Op, Registry, Reply, Revision, Value, Watch,
};

use ground::{Ground, Kind};

/// Asks a registry for every promise, each with keys of its own, and tells all that are broken.
macro_rules! promises {
    ($kind:expr; $($room:ident::$promise:ident),* $(,)?) => {{
        let ground = match Ground::start($kind).await {
            Ok(ground) => Arc::new(ground),
            Err(why) => return testkit::skip(&why),
        };
        let mut broken = Vec::new();
        $(
            let promised = tokio::spawn($room::$promise(ground.clone()));
            if let Err(error) = promised.await {
                broken.push(format!("{}: {error}", stringify!($promise)));
            }
        )*
        assert!(broken.is_empty(), "{:?} breaks {broken:#?}", $kind);
    }};
}

async fn conforms(kind: Kind) {
    promises![kind;
        writes::all_changes_are_made_or_none,
        writes::a_key_that_was_removed_and_made_again_is_not_unchanged,
        writes::any_text_is_a_key,
        writes::a_read_shows_all_keys_with_its_prefix_in_order,
        writes::writers_that_compare_lose_nothing,
        writes::what_is_too_large_is_refused_and_what_is_not_is_taken,
        writes::a_registry_knows_itself,
        order::events_come_in_order_and_whole,
        order::a_watch_goes_on_where_another_stopped,
        order::a_new_folder_is_watched_too,
        order::who_saw_more_than_there_is_has_a_gap,
        trouble::a_lost_answer_leaves_the_outcome_unknown,
        trouble::what_was_given_up_is_void_after_the_next_write,
        trouble::a_watch_outlives_its_connection,
        trouble::a_restart_loses_nothing,
        trouble::a_server_that_is_not_there_is_unreachable,
        login::a_login_is_refused_or_works_within_its_rights,
    ];
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn memory_conforms() {
    conforms(Kind::Memory).await;
}

#[cfg(feature = "log")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_conforms() {
    conforms(Kind::Log).await;
}

#[cfg(feature = "etcd")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_conforms() {
    conforms(Kind::Etcd).await;
}

#[cfg(feature = "zookeeper")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn zookeeper_conforms() {
    conforms(Kind::ZooKeeper).await;
}

fn put(key: &str, value: &str) -> Change {
    let value: Value = value.as_bytes().into();
    Change::Put(key.into(), value)
}

fn delete(key: &str) -> Change {
    Change::Delete(key.into())
}

fn op(compares: Vec<Compare>, changes: Vec<Change>) -> Op {
    Op::Write { compares, changes }
}

async fn write(registry: &dyn Registry, compares: Vec<Compare>, changes: Vec<Change>) -> Reply {
    registry
        .submit(op(compares, changes))
        .await
        .expect("an answer")
}

async fn written(registry: &dyn Registry, changes: Vec<Change>) -> Revision {
    match write(registry, Vec::new(), changes).await {
        Reply::Written(revision) => revision,
        other => panic!("{other:?}"),
    }
}

async fn read(registry: &dyn Registry, prefix: &str) -> (Revision, Vec<Entry>) {
    let prefix: Key = prefix.into();
    match registry
        .submit(Op::Read { prefix })
        .await
        .expect("an answer")
    {
        Reply::Entries { revision, entries } => (revision, entries),
        other => panic!("{other:?}"),
    }
}

async fn next(watch: &mut Watch) -> Option<Notice> {
    let waited = tokio::time::timeout(Duration::from_secs(30), watch.next());
    waited.await.expect("a notice within 30 s")
}

fn text(entry: &Entry) -> String {
    String::from_utf8_lossy(&entry.value).into_owned()
}

fn line(event: &Event) -> String {
    match event {
        Event::Put(entry) => format!("{}={}@{}", entry.key, text(entry), entry.revision.0),
        Event::Deleted { key, revision } => format!("-{key}@{}", revision.0),
    }
}

/// The next `count` events as text: `key=value@revision`, or `-key@revision`.
async fn told(watch: &mut Watch, count: usize) -> Vec<String> {
    let mut all = Vec::new();
    while all.len() < count {
        let Some(Notice::Events(events)) = next(watch).await else {
            panic!("a gap after {all:?}");
        };
        all.extend(events.iter().map(line));
    }
    all
}
