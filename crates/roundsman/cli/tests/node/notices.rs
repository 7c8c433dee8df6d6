//! Incident notices and the `status_page` section on real nodes.

use crate::cluster::Cluster;
use crate::support::node::Node;

#[track_caller]
fn cli(node: &Node, arguments: &[&str]) -> String {
    node.cli(arguments).success().trim().to_owned()
}

#[test]
fn a_notice_survives_the_death_of_its_node_and_a_restore() {
    let mut cluster = Cluster::start(3, "targets: []");
    cluster.wait_until("all nodes are members", Cluster::alive);
    let [first, second, third] = &mut cluster.nodes[..] else {
        unreachable!("three nodes were started");
    };
    let logo = first.write("logo.gif", "GIF89a");
    let config = format!("status_page: {{ title: Acme, logo_file: {logo:?} }}");
    assert!(first.reload(&config).contains("+ status_page"));
    std::fs::remove_file(logo).unwrap();
    second.wait_shows("/status/logo", "GIF89a");
    third.wait_shows("/status", "<h1>Acme</h1>");

    let id = cli(
        first,
        &["notice", "post", "Checkout fails", "--text", "Looking"],
    );
    first.kill();
    second.wait_shows("/status", "Checkout fails");
    second.wait_shows("/status/feed.atom", &id);
    cli(
        second,
        &[
            "notice", "update", &id, "--text", "Fixed", "--state", "resolved",
        ],
    );
    third.wait_shows("/status/feed.atom", "Fixed");
    let feed = |node: &Node| {
        node.text("/status/feed.atom")
            .replace(&node.address.to_string(), "")
    };
    assert_eq!(feed(second), feed(third));

    let restored = Node::restored("", &third.backup());
    assert!(cli(&restored, &["notice", "list"]).starts_with(&format!("{id}  resolved")));
    cli(
        &restored,
        &["notice", "correct", &id, "0", "--text", "- Found"],
    );
    let shown = cli(&restored, &["notice", "show", &id]);
    let resolving = shown.lines().find_map(|it| it.split_once("  resolved"));
    cli(&restored, &["notice", "remove", &id, resolving.unwrap().0]);
    assert!(cli(&restored, &["notice", "show", &id]).ends_with("    - Found"));
    cli(&restored, &["notice", "delete", &id]);
    assert_eq!(cli(&restored, &["notice", "list"]), "");
}
