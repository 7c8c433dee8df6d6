//! Checks in which connections and servers fail.

use std::sync::Arc;
use std::time::Duration;

use crate::{Compare, Error, Refusal, Reply};
use tokio::time::{sleep, timeout};

use super::Subject;
use super::link::Mode;
use super::steps::{assert_put, events, op, put, read, text, write, written};

/// The write is applied once, but its response is lost.
pub(super) async fn a_lost_response_leaves_the_outcome_unknown(subject: Arc<Subject>) {
    let Some(link) = &subject.link else { return };
    let first = written(&*subject.registry, vec![put("lost", "1")]).await;
    let mut watch = subject.other.watch("lost".into(), first);
    link.set(Mode::Late);
    let registry = subject.registry.clone();
    let pending = tokio::spawn(async move {
        registry
            .submit(op(Vec::new(), vec![put("lost", "2")]))
            .await
    });
    assert_eq!(events(&mut watch, 1).await.len(), 1);
    link.set(Mode::Cut);
    let answer = timeout(Duration::from_secs(10), pending)
        .await
        .expect("an end")
        .expect("no panic");
    assert!(matches!(answer, Err(Error::Unknown(_))), "{answer:?}");
    link.set(Mode::Open);
    let last = written(&*subject.registry, vec![put("lost", "3")]).await;
    assert_put(&mut watch, "lost=3", last).await;
}

/// The write is still in transit when the caller gives up. It cannot take effect once the key that it compares
/// has been written again.
pub(super) async fn an_abandoned_write_is_void_after_the_next_write(subject: Arc<Subject>) {
    let first = written(&*subject.registry, vec![put("void", "1")]).await;
    let ghost = op(
        vec![Compare::Unchanged("void".into(), first)],
        vec![put("void", "ghost")],
    );

    if let Some(link) = &subject.link {
        link.set(Mode::Slow);
        let answer = timeout(Duration::from_secs(10), subject.registry.submit(ghost))
            .await
            .expect("an end");
        // A backend that reads before it writes may know that the write was never sent.
        assert!(
            matches!(
                answer,
                Err(Error::Unknown(_) | Error::Refused(Refusal::Unreachable(_)))
            ),
            "{answer:?}"
        );
    } else {
        drop(subject.registry.submit(ghost));
    }

    let (_, entries) = read(&*subject.other, "void").await;
    let settle = vec![Compare::Unchanged("void".into(), entries[0].revision)];
    assert!(matches!(
        write(&*subject.other, settle, vec![put("void", "3")]).await,
        Reply::Written(_)
    ));

    if let Some(link) = &subject.link {
        link.set(Mode::Open);
        sleep(Duration::from_millis(500)).await;
    }
    assert_eq!(text(&read(&*subject.registry, "void").await.1[0]), "3");
}

pub(super) async fn a_watch_outlives_its_connection(subject: Arc<Subject>) {
    let Some(link) = &subject.link else { return };
    let start = written(&*subject.registry, vec![put("outlive/0", "")]).await;
    let mut watch = subject.registry.watch("outlive/".into(), start);
    let mut expected = Vec::new();
    for n in 1..=9 {
        // Cut at the third, and healed at the sixth.
        match n {
            3 => link.set(Mode::Cut),
            6 => link.set(Mode::Open),
            _ => {}
        }
        let key = format!("outlive/{n}");
        let revision = written(&*subject.other, vec![put(&key, "x")]).await;
        expected.push(format!("{key}=x@{}", revision.0));
        if n == 1 {
            assert_eq!(events(&mut watch, 1).await, expected);
        }
    }
    assert_eq!(events(&mut watch, 8).await, expected[1..]);
}

pub(super) async fn a_restart_loses_nothing(subject: Arc<Subject>) {
    let identity = subject.registry.identity().await;
    let first = written(&*subject.registry, vec![put("stay/1", "x")]).await;
    let mut watch = subject.registry.watch("stay/".into(), first);
    let second = written(&*subject.registry, vec![put("stay/2", "y")]).await;
    subject.restart().await;
    let third = written(&*subject.other, vec![put("stay/3", "z")]).await;
    assert!(third > second);
    assert_eq!(
        events(&mut watch, 2).await,
        [
            format!("stay/2=y@{}", second.0),
            format!("stay/3=z@{}", third.0)
        ]
    );
    let (_, entries) = read(&*subject.registry, "stay/").await;
    let found: Vec<_> = entries.iter().map(|entry| entry.revision).collect();
    assert_eq!(found, [first, second, third]);
    assert_eq!(subject.registry.identity().await, identity);
}

/// Nothing was sent, so the outcome must not be reported as unknown.
pub(super) async fn a_missing_server_is_unreachable(subject: Arc<Subject>) {
    // The port is reserved, but nothing listens on it.
    let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
    socket
        .bind(([127, 0, 0, 1], 0).into())
        .expect("a free port");
    let unreachable = subject.suite.connect(socket.local_addr().ok());
    let pending = timeout(
        Duration::from_secs(10),
        unreachable.submit(op(Vec::new(), vec![put("nobody", "")])),
    );
    let answer = pending.await.expect("an end");
    assert!(
        matches!(answer, Err(Error::Refused(Refusal::Unreachable(_)))),
        "{answer:?}"
    );
}
