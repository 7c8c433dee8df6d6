//! Checks of watches.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::{Event, Key, Notice, Revision};

use super::Subject;
use super::steps::{assert_put, batch, delete, events, next, put, read, text, written};

/// Concurrent writers use several folders, some of them new, during a watch.
pub(super) async fn events_come_in_order_and_whole(subject: Arc<Subject>) {
    const WRITERS: usize = 4;
    const EACH: usize = 40;

    let prefix: Key = "order/".into();
    let (start, _) = read(&*subject.registry, &prefix).await;
    let mut watch = subject.registry.watch(prefix.clone(), start);

    let writers: Vec<_> = (0..WRITERS)
        .map(|writer| {
            let registry = [&subject.registry, &subject.other][writer % 2].clone();
            tokio::spawn(async move {
                for n in 0..EACH {
                    // Both keys of a write carry the same value.
                    let value = format!("{writer}-{n}");
                    let folder = format!("order/{writer}-{}", n / 10);
                    let common = format!("order/common/{}", n % 7);
                    let keys = [&folder, &format!("{folder}/x"), &common];
                    let puts = keys.map(|key| put(key, &value));
                    written(&*registry, puts.into()).await;
                    if n % 5 == 0 {
                        written(&*registry, vec![delete(&folder), delete(&common)]).await;
                    }
                }
            })
        })
        .collect();

    let mut state = BTreeMap::new();
    let mut last = start;
    let mut puts = 0;
    while puts < WRITERS * EACH * 3 {
        let events = batch(&mut watch).await;
        assert!(
            events[0].revision() > last,
            "{events:?} came after {last:?}, or only in part"
        );
        assert!(events.is_sorted_by_key(Event::revision), "{events:?}");
        last = events.last().map_or(last, Event::revision);
        for event in events {
            match event {
                Event::Put(entry) => {
                    puts += 1;
                    state.insert(entry.key.clone(), entry)
                }
                Event::Deleted { key, .. } => state.remove(&key),
            };
        }
    }

    for writer in writers {
        writer.await.expect("a writer");
    }
    let (revision, entries) = read(&*subject.registry, &prefix).await;
    assert!(revision >= last);

    // The last deletions may still be on their way.
    while !state.values().eq(&entries) {
        for event in batch(&mut watch).await {
            let Event::Deleted { key, .. } = event else {
                panic!("{event:?}")
            };
            state.remove(&key);
        }
    }
}

pub(super) async fn a_watch_resumes_where_another_stopped(subject: Arc<Subject>) {
    let registry = &*subject.registry;
    let first = written(registry, vec![put("on/1", "x")]).await;
    let mut watch = registry.watch("on/".into(), first);
    let second = written(registry, vec![put("on/2", "y"), put("off/1", "-")]).await;
    let third = written(registry, vec![delete("on/1"), delete("on/9")]).await;
    let expected = [format!("on/2=y@{}", second.0), format!("-on/1@{}", third.0)];
    assert_eq!(events(&mut watch, 2).await, expected);
    assert_eq!(watch.after(), third);
    drop(watch);
    let mut resumed = subject.other.watch("on/".into(), first);
    assert_eq!(events(&mut resumed, 2).await, expected);
    let mut resumed = subject.other.watch("on/".into(), second);
    assert_eq!(events(&mut resumed, 1).await, expected[1..]);
}

/// No key has the prefix when the watch begins.
pub(super) async fn a_new_folder_is_watched_too(subject: Arc<Subject>) {
    let (start, _) = read(&*subject.registry, "new/").await;
    let mut watch = subject.registry.watch("new/".into(), start);
    tokio::time::sleep(std::time::Duration::from_millis(200)).await;
    let first = written(&*subject.other, vec![put("new/a/1", "x")]).await;
    assert_put(&mut watch, "new/a/1=x", first).await;
    let second = written(&*subject.other, vec![put("new/b/1", "y")]).await;
    assert_put(&mut watch, "new/b/1=y", second).await;
    let (_, entries) = read(&*subject.registry, "new/").await;
    assert_eq!(entries.iter().map(text).collect::<Vec<_>>(), ["x", "y"]);
}

/// As after a restored backup.
pub(super) async fn a_watch_from_a_future_revision_ends_with_a_gap(subject: Arc<Subject>) {
    let (revision, _) = read(&*subject.registry, "gap/").await;
    let mut watch = subject
        .registry
        .watch("gap/".into(), Revision(revision.0 + 1_000_000));
    assert_eq!(next(&mut watch).await, Some(Notice::Gap));
    assert_eq!(next(&mut watch).await, None);
}
