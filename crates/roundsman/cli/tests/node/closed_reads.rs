//! The start that closes a stored node's reads warns its sinks once. A warning takes about 15 s to begin and to end.

use std::net::SocketAddr;
use std::time::Duration;

use agent::storage::disk::{self, Disk};
use health::{Batch, Key, Write};
use serde_json::{Value, json};
use testkit::webhook::Webhook;

use crate::alerts::HEARD;
use crate::cluster::prepare_pair;
use crate::support::assert_has;
use crate::support::client::TOKEN;
use crate::support::node::Node;

const TITLE: &str = "stopped accepting reads without credentials";

fn config(hook: SocketAddr) -> String {
    format!(
        "targets: [{{ name: backup, push: 1d }}]\nalerts:\n  - {{ name: hook, webhook: 'http://{hook}/' }}\n"
    )
}

fn warnings(webhook: &Webhook) -> Vec<Value> {
    let mut all = webhook.messages();
    all.retain(|it| it["items"][0]["kind"] == "reads");
    all
}

fn wait_for_warnings(node: &Node, webhook: &Webhook, count: usize) -> Vec<Value> {
    node.wait("the warning arrives", || warnings(webhook).len() >= count);
    warnings(webhook)
}

/// Waits until a warning that the node reports now would have arrived: a rejected reload takes just as long.
fn wait_for_later_fault(node: &Node, webhook: &Webhook) {
    let failures = || {
        let messages = webhook.messages().into_iter();
        messages
            .filter(|it| it["items"][0]["kind"] == "reload" && it["event"] == "problem")
            .count()
    };
    let before = failures();
    // The node reports its faults once a second, and this one only after its scan of the jobs.
    std::thread::sleep(Duration::from_secs(4));

    let config = node.read_config();
    node.replace_config("targets: [");
    node.signal("HUP");
    node.wait("the later fault arrives", || failures() > before);
    node.replace_config(&config);
}

/// Stops the node, and leaves its store as release 0.5.0 does. The next start has the default for reads.
fn stop_as_older_release(node: &mut Node) {
    node.stop();
    let (store, _) = disk::open(&node.data()).expect("a valid store");
    Disk::start(store, |_| {}).write(Batch(1), vec![Write::Remove(Key::Reads)]);
    node.opens_reads = false;
}

#[test]
fn an_upgrade_warns_once_despite_a_crash_a_restart_and_reminders() {
    let ((webhook, hook), (slack, chat)) = (Webhook::start(), Webhook::start());
    let config =
        config(hook) + &format!("  - {{ name: chat, slack: 'http://{chat}/', remind: 10s }}");
    let mut node = Node::start(&config);
    stop_as_older_release(&mut node);
    node.boot();
    node.wait_log("reads_closed");
    node.kill_and_restart();

    let warning = wait_for_warnings(&node, &webhook, 1).remove(0);
    assert_eq!(warning["title"], format!("node test {TITLE}"));
    let advice = [
        "the role read",
        "Access page",
        "owner's password",
        "no token: backup;",
    ];
    assert_has(&warning["text"].to_string(), &advice);

    node.wait_metric_above(HEARD, 0.0);
    node.wait_metric_above(&HEARD.replace("hook", "chat"), 0.0);
    node.restart();
    wait_for_later_fault(&node, &webhook);
    assert_eq!(warnings(&webhook).len(), 1);
    assert!(!node.log().contains("event=\"reads_closed\""));

    // A decision ends the warning, and only a sink that tracks incidents is notified of that.
    node.write_api_config(
        &format!("token: {TOKEN}, read: tokens"),
        &format!("node: {{ name: test }}\n{config}"),
    );
    node.cli(&["reload"]).success();
    let end = wait_for_warnings(&node, &webhook, 2).remove(1);
    assert_eq!(
        end["title"],
        "node test ended the one-time warning about read access"
    );
    let mut in_chat = slack.messages();
    in_chat.retain(|it| it.to_string().contains(TITLE) || it.to_string().contains("read access"));
    assert_eq!(in_chat.len(), 1, "{in_chat:?}");
}

#[test]
fn a_backup_warns_after_its_restore_only_if_its_reads_were_open() {
    std::thread::scope(|scope| {
        for was_open in [true, false] {
            scope.spawn(move || {
                let (webhook, hook) = Webhook::start();
                let mut node = Node::prepare(&[], &[], &config(hook));
                node.opens_reads = was_open;
                node.boot();
                let backup = node.backup();
                node.stop();

                node.opens_reads = false;
                node.recover(&backup);
                wait_for_later_fault(&node, &webhook);
                assert_eq!(warnings(&webhook).len(), usize::from(was_open));
            });
        }
    });
}

#[test]
fn a_new_node_does_not_warn() {
    let (webhook, hook) = Webhook::start();
    let mut node = Node::start_private(&config(hook));
    assert!(!node.log().contains("event=\"reads_closed\""));
    node.kill_and_restart();
    wait_for_later_fault(&node, &webhook);
    assert_eq!(warnings(&webhook), [] as [Value; 0]);
}

#[test]
fn an_upgrade_does_not_warn_if_the_file_or_the_access_page_decides() {
    std::thread::scope(|scope| {
        for is_in_file in [true, false] {
            scope.spawn(move || {
                let (webhook, hook) = Webhook::start();
                let read = if is_in_file { ", read: tokens" } else { "" };
                let mut node =
                    Node::start_with_api(&format!("token: {TOKEN}{read}"), &config(hook));
                if !is_in_file {
                    let saved = node.send(
                        "PUT",
                        "/v1/settings",
                        &json!({ "read": "tokens" }).to_string(),
                    );
                    assert!(saved.status < 300, "{saved:?}");
                }

                stop_as_older_release(&mut node);
                node.boot();
                wait_for_later_fault(&node, &webhook);
                assert_eq!(warnings(&webhook), [] as [Value; 0]);
            });
        }
    });
}

#[test]
fn a_cluster_whose_members_close_reads_in_turn_warns_once() {
    let (webhook, hook) = Webhook::start();
    let mut nodes = prepare_pair(&[], &config(hook));
    Node::boot_all(&mut nodes);

    for node in &mut nodes {
        stop_as_older_release(node);
        node.boot();
        // This also lets the delivery be recorded. A sender that stops before that causes a second copy.
        wait_for_later_fault(node, &webhook);
        assert_eq!(warnings(&webhook).len(), 1);
    }
}
