//! A backup is consistent despite concurrent writes, and a restored node does not harm its cluster.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

use testkit::webhook::Webhook;

use crate::cluster::Cluster;
use crate::support::client::column;
use crate::support::node::Node;

const TARGET: &str = "{\"tcp\": \"127.0.0.1:9\", \"interval\": \"1h\"}";

fn names(node: &Node) -> Vec<String> {
    column(&node.targets(), "name")
}

/// Fails if the backup copies the store file while it is being written.
#[test]
fn a_backup_during_writes_contains_every_acknowledged_write() {
    let mut node = Node::start("");
    let (acknowledged, is_over) = (AtomicUsize::new(0), AtomicBool::new(false));
    let (file, before) = std::thread::scope(|threads| {
        threads.spawn(|| {
            for n in 0..10_000 {
                if is_over.load(SeqCst) {
                    return;
                }
                node.create(&format!("t{n}"), TARGET);
                acknowledged.store(n + 1, SeqCst);
            }
        });
        node.wait("writes", || acknowledged.load(SeqCst) > 100);
        let before = acknowledged.load(SeqCst);
        let file = node.backup();
        is_over.store(true, SeqCst);
        (file, before)
    });
    node.kill();
    node.recover(&file);
    let names = names(&node);
    for n in 0..before {
        let name = format!("t{n}");
        assert!(names.contains(&name), "{name} of {before} is lost");
    }
}

#[test]
fn a_restore_that_would_lose_data_is_refused_with_a_hint() {
    let mut node = Node::start("");
    node.create("kept", TARGET);
    let file = node.backup();
    node.restore(&file, &["--force"])
        .assert_error(1, "stop its node first");

    node.create("later", TARGET);
    node.stop();
    node.restore(&file, &[]).assert_error(1, "--force");

    let whole = std::fs::read(&file).expect("the backup");
    let damaged = node.write("damaged", &whole[..whole.len() / 2]);
    assert_eq!(node.restore(&damaged, &["--force"]).code, 2);
    node.boot();
    assert_eq!(names(&node), ["kept", "later"], "nothing was changed");

    node.stop();
    let forced = node.restore(&file, &["--force"]);
    assert!(
        forced.code == 0 && forced.text().contains("store.redb.former"),
        "{forced:?}"
    );
    node.boot();
    assert_eq!(names(&node), ["kept"]);
}

/// Event numbers that readers have seen must not be reused. Fails if the store's own origin is
/// restored too.
#[test]
fn a_restored_node_does_not_reuse_version_tokens() {
    let mut node = Node::start("");
    let file = node.backup();
    let lost = node.create("lost", TARGET);
    node.kill();
    node.recover(&file);
    let path = format!("/v1/targets?min_version={lost}&within=100ms");
    assert_eq!(node.status(&path), Some(504));
    let new = node.create("new", TARGET);
    assert_ne!(new.split('-').next(), lost.split('-').next());
}

/// Fails if other nodes consider a restored store newer than their own data.
#[test]
fn a_restored_node_receives_newer_changes_from_its_peers() {
    let mut cluster = Cluster::start(2, "targets: []\n");
    cluster.wait_until("all see each other", Cluster::alive);

    for name in ["deleted", "kept"] {
        cluster.nodes[0].create(name, TARGET);
    }
    let file = cluster.nodes[0].backup();
    assert_eq!(cluster.nodes[0].delete("deleted"), Some(204));
    cluster.nodes[0].create("by-it", TARGET);
    cluster.nodes[1].create("by-another", TARGET);
    cluster.nodes[0].kill();

    cluster.nodes[1].create("meanwhile", TARGET);
    cluster.nodes[0].recover(&file);
    let expected = ["by-another", "by-it", "kept", "meanwhile"];
    cluster.wait_all("both have the same", |node| names(node) == expected);
    cluster.nodes[0].create("after", TARGET);
    cluster.wait_all("its writes count", |node| names(node).len() == 5);
    // Deleted targets do not reappear in later rounds either.
    std::thread::sleep(std::time::Duration::from_secs(3));
    assert!(cluster.nodes.iter().all(|node| names(node).len() == 5));
}

/// The sink may have received the recovery since the backup.
#[test]
#[ignore = "waits for a minute"]
fn a_restored_node_notifies_an_open_outage_again() {
    let (webhook, hook) = Webhook::start();
    let mut node = Node::start(&format!(
        "alerts: [{{ name: hook, webhook: 'http://{hook}/' }}]\n\
         targets: [{{ name: db, tcp: '127.0.0.1:9', interval: 1s, timeout: 1s }}]\n"
    ));
    let count = || webhook.messages().len();
    node.wait("the outage is notified", || count() == 1);
    std::thread::sleep(std::time::Duration::from_secs(1));
    let file = node.backup();
    node.kill();
    // A notification of the last minute is not repeated.
    std::thread::sleep(std::time::Duration::from_secs(60));
    node.recover(&file);
    node.wait("it is notified again", || count() == 2);
}
