//! Checks of writes and reads.

use std::sync::Arc;

use crate::{Change, Compare, Error, Op, Refusal, Registry, Reply, Value};

use super::Subject;
use super::steps::{delete, op, put, read, text, write, written};

pub(super) async fn all_changes_are_made_or_none(subject: Arc<Subject>) {
    let registry = &*subject.registry;
    let first = written(registry, vec![put("all/a", "1"), put("all/b", "1")]).await;

    let compares = vec![
        Compare::Absent("all/c".into()),
        Compare::Absent("all/a".into()),
        Compare::Unchanged("all/b".into(), first),
    ];
    let reply = write(registry, compares, vec![put("all/c", "2"), delete("all/b")]).await;

    let Reply::Refused { revision, present } = reply else {
        panic!("{reply:?}")
    };
    assert!(revision >= first);
    let present: Vec<_> = present
        .iter()
        .map(|found| found.as_ref().map(|entry| (&*entry.key, entry.revision)))
        .collect();
    assert_eq!(
        present,
        [None, Some(("all/a", first)), Some(("all/b", first))]
    );
    assert_eq!(read(registry, "all/").await.1.len(), 2);

    // The same key may be compared and changed, and what is missing may be deleted.
    let compares = vec![
        Compare::Absent("all/c".into()),
        Compare::Unchanged("all/a".into(), first),
    ];
    let changes = vec![put("all/c", "2"), put("all/a", "2"), delete("all/d")];
    let Reply::Written(second) = write(registry, compares, changes).await else {
        panic!("refused")
    };
    assert!(second > first);

    let (revision, entries) = read(&*subject.other, "all/").await;
    let entries: Vec<_> = entries
        .iter()
        .map(|entry| (&*entry.key, text(entry), entry.revision))
        .collect();
    let wanted = [
        ("all/a", "2".to_owned(), second),
        ("all/b", "1".to_owned(), first),
        ("all/c", "2".to_owned(), second),
    ];
    assert_eq!(entries, wanted);
    assert!(revision >= second);
}

pub(super) async fn a_recreated_key_is_not_unchanged(subject: Arc<Subject>) {
    let registry = &*subject.registry;
    let first = written(registry, vec![put("again/a", "1")]).await;
    written(registry, vec![delete("again/a")]).await;
    let last = written(registry, vec![put("again/a", "1")]).await;
    let unchanged = |since| vec![Compare::Unchanged("again/a".into(), since)];
    assert!(matches!(
        write(registry, unchanged(first), vec![put("again/a", "2")]).await,
        Reply::Refused { .. }
    ));
    assert!(matches!(
        write(registry, unchanged(last), vec![put("again/a", "2")]).await,
        Reply::Written(_)
    ));
}

pub(super) async fn any_text_is_a_key(subject: Arc<Subject>) {
    let long = "x".repeat(1024);
    let mut keys = [
        " a b",
        "%2F",
        ",",
        ".",
        "..",
        "/",
        "//",
        "a\tb\n",
        "é/ü",
        "~2C",
        "\u{1F600}",
        "a/",
        "a",
        &long,
    ]
    .map(|name| format!("text/{name}"));
    for key in &keys {
        written(&*subject.registry, vec![put(key, key)]).await;
    }

    keys.sort();
    let (_, entries) = read(&*subject.other, "text/").await;
    let found: Vec<&str> = entries.iter().map(|entry| &*entry.key).collect();
    assert_eq!(found, keys);
    assert!(entries.iter().all(|entry| text(entry) == *entry.key));
}

pub(super) async fn a_read_returns_all_keys_with_its_prefix_in_order(subject: Arc<Subject>) {
    let registry = &*subject.registry;
    // This exceeds the default message size of some client libraries.
    let value = "v".repeat(3000);
    for part in 0..20 {
        let changes = (0..100).map(|n| put(&format!("many/{}/{part:02}{n:02}", n % 3), &value));
        written(registry, changes.collect()).await;
    }
    written(
        registry,
        vec![put("many", ""), put("many-", ""), put("man/y", "")],
    )
    .await;
    let (_, entries) = read(registry, "many/").await;
    assert_eq!(entries.len(), 2000);
    assert!(entries.is_sorted_by_key(|entry| entry.key.clone()));
    assert!(entries.iter().all(|entry| entry.value.len() == 3000));
    assert_eq!(read(registry, "many/1/19").await.1.len(), 33);
    assert_eq!(read(registry, "many").await.1.len(), 2002);
}

pub(super) async fn writers_that_compare_lose_nothing(subject: Arc<Subject>) {
    const EACH: usize = 20;
    let one = &*subject.registry;
    let two = &*subject.other;
    tokio::join!(
        count(one, EACH),
        count(two, EACH),
        count(one, EACH),
        count(two, EACH)
    );
    let (_, entries) = read(one, "count").await;
    assert_eq!(text(&entries[0]), (4 * EACH).to_string());
}

/// Increments a counter with compare-and-write.
async fn count(registry: &dyn Registry, times: usize) {
    let mut done = 0;
    while done < times {
        let (_, entries) = read(registry, "count").await;
        let (compare, next) = match entries.first() {
            None => (Compare::Absent("count".into()), 1),
            Some(entry) => {
                let number: usize = text(entry).parse().expect("a number");
                let unchanged = Compare::Unchanged("count".into(), entry.revision);
                (unchanged, number + 1)
            }
        };
        let next = vec![put("count", &next.to_string())];
        if let Reply::Written(_) = write(registry, vec![compare], next).await {
            done += 1;
        }
    }
}

pub(super) async fn the_size_limits_are_exact(subject: Arc<Subject>) {
    let registry = &*subject.registry;
    let value: Value = vec![7; Op::MAX_BYTES - "large/a".len()].into();
    let largest = op(Vec::new(), vec![Change::Put("large/a".into(), value)]);
    assert!(matches!(
        registry.submit(largest).await,
        Ok(Reply::Written(_))
    ));

    let numbered = |count: usize| {
        (0..count)
            .map(|n| put(&format!("large/{n}"), "x"))
            .collect::<Vec<_>>()
    };
    let absent = (0..Op::MAX_CHANGES)
        .map(|n| Compare::Absent(format!("large/{n}").into()))
        .collect();
    assert!(matches!(
        write(registry, absent, numbered(Op::MAX_CHANGES)).await,
        Reply::Written(_)
    ));

    let before = read(registry, "large/").await.1.len();
    let large = put("large/b", &"x".repeat(Op::MAX_BYTES));
    for bad in [vec![large], numbered(Op::MAX_CHANGES + 1)] {
        let refused = registry.submit(op(Vec::new(), bad)).await;
        assert!(
            matches!(refused, Err(Error::Refused(Refusal::Invalid(_)))),
            "{refused:?}"
        );
    }
    assert_eq!(read(registry, "large/").await.1.len(), before);
}

pub(super) async fn all_clients_see_one_identity(subject: Arc<Subject>) {
    let identity = subject.registry.identity().await.expect("an identity");
    assert_eq!(subject.other.identity().await, Ok(identity));
    assert_ne!(crate::Memory::new().identity().await, Ok(identity));
}
