//! Requests for the checks, which panic on an unexpected response.

use std::time::Duration;

use crate::{
    Change, Compare, Entry, Event, Key, Notice, Op, Registry, Reply, Revision, Value, Watch,
};

pub(super) fn put(key: &str, value: &str) -> Change {
    let value: Value = value.as_bytes().into();
    Change::Put(key.into(), value)
}

pub(super) fn delete(key: &str) -> Change {
    Change::Delete(key.into())
}

pub(super) fn op(compares: Vec<Compare>, changes: Vec<Change>) -> Op {
    Op::Write { compares, changes }
}

pub(super) async fn write(
    registry: &dyn Registry,
    compares: Vec<Compare>,
    changes: Vec<Change>,
) -> Reply {
    registry
        .submit(op(compares, changes))
        .await
        .expect("a response")
}

pub(super) async fn written(registry: &dyn Registry, changes: Vec<Change>) -> Revision {
    match write(registry, Vec::new(), changes).await {
        Reply::Written(revision) => revision,
        other => panic!("{other:?}"),
    }
}

pub(super) async fn read(registry: &dyn Registry, prefix: &str) -> (Revision, Vec<Entry>) {
    let prefix: Key = prefix.into();
    match registry
        .submit(Op::Read { prefix })
        .await
        .expect("a response")
    {
        Reply::Entries { revision, entries } => (revision, entries),
        other => panic!("{other:?}"),
    }
}

pub(super) async fn next(watch: &mut Watch) -> Option<Notice> {
    let waited = tokio::time::timeout(Duration::from_secs(30), watch.next());
    waited.await.expect("a notice within 30 s")
}

pub(super) fn text(entry: &Entry) -> String {
    String::from_utf8_lossy(&entry.value).into_owned()
}

fn line(event: &Event) -> String {
    match event {
        Event::Put(entry) => format!("{}={}@{}", entry.key, text(entry), entry.revision.0),
        Event::Deleted { key, revision } => format!("-{key}@{}", revision.0),
    }
}

/// The events of the next notice, which must not be a gap.
pub(super) async fn batch(watch: &mut Watch) -> Vec<Event> {
    match next(watch).await {
        Some(Notice::Events(events)) => events,
        _ => panic!("a gap after {:?}", watch.after()),
    }
}

/// Requires that the next event is the put `key=value`, at this revision.
pub(super) async fn assert_put(watch: &mut Watch, put: &str, revision: Revision) {
    assert_eq!(events(watch, 1).await, [format!("{put}@{}", revision.0)]);
}

/// The next `count` events as text: `key=value@revision`, or `-key@revision`.
pub(super) async fn events(watch: &mut Watch, count: usize) -> Vec<String> {
    let mut all = Vec::new();
    while all.len() < count {
        all.extend(batch(watch).await.iter().map(line));
    }
    all
}
