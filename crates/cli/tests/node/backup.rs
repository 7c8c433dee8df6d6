//! A backup is consistent despite concurrent writes, and a restored node does not harm its cluster.

use std::path::{Path, PathBuf};
use std::process::Output;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

use serde_json::Value;

use crate::alerts::Judge;
use crate::cluster::Fleet;
use crate::support::Node;

const TARGET: &str = "{\"tcp\": \"127.0.0.1:9\", \"interval\": \"1h\"}";

fn backup(node: &Node) -> PathBuf {
    let file = node.directory.path().join("backup");
    let made = node.ask(&["backup", text(&file)]);
    assert!(made.status.success(), "{made:?}");
    file
}

fn restore(node: &Node, file: &Path, more: &[&str]) -> Output {
    let data = node.data();
    let arguments = ["restore", text(file), "--data-dir", text(&data)];
    node.ask(&[&arguments[..], more].concat())
}

fn text(path: &Path) -> &str {
    path.to_str().expect("text")
}

fn said(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr[..]].concat()).into_owned()
}

fn names(node: &Node) -> Vec<String> {
    let list = node.get("/v1/targets?limit=1000");
    let items = list["items"].as_array().expect("a list").iter();
    let name = |target: &Value| target["name"].as_str().expect("a name").to_owned();
    items.map(name).collect()
}

fn lose(node: &Node) {
    std::fs::remove_dir_all(node.data()).expect("it was there");
}

/// Fails if the backup copies the store file while it is being written.
#[test]
fn what_was_answered_before_a_backup_is_in_it_however_much_is_written() {
    let mut node = Node::start("");
    let (answered, is_over) = (AtomicUsize::new(0), AtomicBool::new(false));
    let (file, before) = std::thread::scope(|threads| {
        threads.spawn(|| {
            for n in 0..10_000 {
                if is_over.load(SeqCst) {
                    return;
                }
                let (status, _) = node.put(&format!("t{n}"), TARGET).expect("an answer");
                assert_eq!(status, 201);
                answered.store(n + 1, SeqCst);
            }
        });
        node.wait("writes", || answered.load(SeqCst) > 100);
        let before = answered.load(SeqCst);
        let file = backup(&node);
        is_over.store(true, SeqCst);
        (file, before)
    });
    node.kill();
    lose(&node);
    let restored = restore(&node, &file, &[]);
    assert!(restored.status.success(), "{restored:?}");
    node.spawn();
    node.wait_ready();
    let names = names(&node);
    for n in 0..before {
        let name = format!("t{n}");
        assert!(names.contains(&name), "{name} of {before} is lost");
    }
}

#[test]
fn a_restore_refuses_what_would_lose_something_and_names_the_way_out() {
    let mut node = Node::start("");
    assert_eq!(
        node.put("kept", TARGET).map(|(status, _)| status),
        Some(201)
    );
    let file = backup(&node);
    let refused = restore(&node, &file, &["--force"]);
    assert_eq!(refused.status.code(), Some(1), "{refused:?}");
    assert!(
        said(&refused).contains("stop its node first"),
        "{refused:?}"
    );

    assert_eq!(
        node.put("later", TARGET).map(|(status, _)| status),
        Some(201)
    );
    node.signal("TERM");
    assert_eq!(node.wait_end(), Some(0));
    let refused = restore(&node, &file, &[]);
    assert_eq!(refused.status.code(), Some(1), "{refused:?}");
    assert!(said(&refused).contains("--force"), "{refused:?}");

    let whole = std::fs::read(&file).expect("the backup");
    let damaged = node.directory.path().join("damaged");
    std::fs::write(&damaged, &whole[..whole.len() / 2]).expect("half of it");
    let refused = restore(&node, &damaged, &["--force"]);
    assert_eq!(refused.status.code(), Some(2), "{refused:?}");
    node.spawn();
    node.wait_ready();
    assert_eq!(names(&node), ["kept", "later"], "nothing was changed");

    node.signal("TERM");
    assert_eq!(node.wait_end(), Some(0));
    let forced = restore(&node, &file, &["--force"]);
    assert!(forced.status.success(), "{forced:?}");
    assert!(said(&forced).contains("store.redb.former"), "{forced:?}");
    node.spawn();
    node.wait_ready();
    assert_eq!(names(&node), ["kept"]);
}

/// Event numbers that readers have seen must not be reused. Fails if the store's own origin is
/// restored too.
#[test]
fn a_restored_node_gives_its_events_and_writes_other_names() {
    let mut node = Node::start("");
    let file = backup(&node);
    let version = |name: &str| {
        let (_, answer) = node.put(name, TARGET).expect("an answer");
        answer["version"].as_str().expect("a version").to_owned()
    };
    let lost = version("lost");
    node.kill();
    lose(&node);
    assert!(restore(&node, &file, &[]).status.success());
    node.spawn();
    node.wait_ready();
    let path = format!("/v1/targets?min_version={lost}&within=100ms");
    let (status, text) = node.try_get(&path).expect("an answer");
    assert_eq!(status, 504, "{text}");
    let (_, answer) = node.put("new", TARGET).expect("an answer");
    let new = answer["version"].as_str().expect("a version");
    assert_ne!(new.split('-').next(), lost.split('-').next());
}

/// Fails if other nodes consider a restored store newer than their own data.
#[test]
fn a_node_restored_beside_others_takes_from_them_what_changed_since() {
    let mut fleet = Fleet::start(2, "targets: []\n");
    fleet.wait_until("all see each other", Fleet::alive);
    let put = |node: &Node, name: &str| {
        let status = node.put(name, TARGET).map(|(status, _)| status);
        assert_eq!(status, Some(201), "{name}");
    };
    for name in ["deleted", "kept"] {
        put(&fleet.nodes[0], name);
    }
    let file = backup(&fleet.nodes[0]);
    assert_eq!(fleet.nodes[0].delete("deleted"), Some(204));
    put(&fleet.nodes[0], "by-it");
    put(&fleet.nodes[1], "by-another");
    fleet.nodes[0].kill();
    lose(&fleet.nodes[0]);
    put(&fleet.nodes[1], "meanwhile");
    assert!(restore(&fleet.nodes[0], &file, &[]).status.success());
    fleet.nodes[0].spawn();
    fleet.nodes[0].wait_ready();
    let expected = ["by-another", "by-it", "kept", "meanwhile"];
    fleet.wait_until("both have the same", |fleet| {
        fleet.nodes.iter().all(|node| names(node) == expected)
    });
    put(&fleet.nodes[0], "after");
    fleet.wait_until("its writes count", |fleet| {
        fleet.nodes.iter().all(|node| names(node).len() == 5)
    });
    // Deleted targets do not reappear in later rounds either.
    std::thread::sleep(std::time::Duration::from_secs(3));
    assert!(fleet.nodes.iter().all(|node| names(node).len() == 5));
}

/// The sink may have received the recovery since the backup.
#[test]
fn a_restored_node_notifies_an_open_outage_again() {
    let (judge, hook) = Judge::start();
    let mut node = Node::start(&format!(
        "alerts: [{{ name: judge, webhook: 'http://{hook}/' }}]\n\
         targets: [{{ name: db, tcp: '127.0.0.1:9', interval: 1s, timeout: 1s }}]\n"
    ));
    let count = || judge.messages.lock().expect("nobody panics here").len();
    node.wait("the outage is notified", || count() == 1);
    std::thread::sleep(std::time::Duration::from_secs(1));
    let file = backup(&node);
    node.kill();
    lose(&node);
    // A notification of the last minute is not repeated.
    std::thread::sleep(std::time::Duration::from_secs(60));
    assert!(restore(&node, &file, &[]).status.success());
    node.spawn();
    node.wait("it is notified again", || count() == 2);
}

#[test]
fn a_client_of_the_first_release_gets_a_format_that_it_reads_with_all_data() {
    let mut node = Node::start("");
    node.put("kept", TARGET).expect("a response");
    let request = ureq::get(format!("http://{}/v1/backup", node.address))
        .header("User-Agent", "roundsman/0.1.0")
        .header("Authorization", format!("Bearer {}", crate::support::TOKEN));
    let bytes = request.call().unwrap().body_mut().read_to_vec().unwrap();
    assert!(bytes.starts_with(b"roundsman backup 1\n"));
    let file = node.directory.path().join("backup");
    std::fs::write(&file, bytes).unwrap();
    node.kill();
    lose(&node);
    assert!(restore(&node, &file, &[]).status.success());
    assert!(node.data().join("history").exists());
    node.spawn();
    node.wait_ready();
    assert_eq!(names(&node), ["kept"]);
}
