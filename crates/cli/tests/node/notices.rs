//! Incident notices and the `status_page` section on real nodes.

use crate::cluster::Fleet;
use crate::support::Node;

fn run(node: &Node, arguments: &[&str]) -> String {
    let output = node.ask(arguments);
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

fn wait_for(node: &Node, path: &str, text: &str) {
    node.wait(&format!("{path} contains {text}"), || {
        node.try_get(path)
            .is_some_and(|(_, body)| body.contains(text))
    });
}

#[test]
fn a_notice_survives_the_death_of_its_node_and_a_restore() {
    let mut fleet = Fleet::start(3, "targets: []");
    fleet.wait_until("all nodes are members", Fleet::alive);
    let [first, second, third] = &mut fleet.nodes[..] else {
        unreachable!("three nodes were started");
    };
    let logo = first.directory.path().join("logo.gif");
    std::fs::write(&logo, "GIF89a").unwrap();
    first.write_config(&format!(
        "status_page: {{ title: Acme, logo_file: {logo:?} }}"
    ));
    assert!(run(first, &["reload"]).contains("+ status_page"));
    std::fs::remove_file(logo).unwrap();
    wait_for(second, "/status/logo", "GIF89a");
    wait_for(third, "/status", "<h1>Acme</h1>");

    let id = run(
        first,
        &["notice", "post", "Checkout fails", "--text", "Looking"],
    );
    first.kill();
    wait_for(second, "/status", "Checkout fails");
    wait_for(second, "/status/feed.atom", &id);
    run(
        second,
        &[
            "notice", "update", &id, "--text", "Fixed", "--state", "resolved",
        ],
    );
    wait_for(third, "/status/feed.atom", "Fixed");
    let feed = |node: &Node| {
        let (_, xml) = node.try_get("/status/feed.atom").unwrap();
        xml.replace(&node.address.to_string(), "")
    };
    assert_eq!(feed(second), feed(third));

    let mut restored = Node::prepare(&[], &[], "");
    let (file, data) = (restored.directory.path().join("backup"), restored.data());
    let (file, data) = (file.to_str().unwrap(), data.to_str().unwrap());
    run(third, &["backup", file]);
    run(&restored, &["restore", file, "--data-dir", data]);
    restored.spawn();
    restored.wait_ready();
    assert!(run(&restored, &["notice", "list"]).starts_with(&format!("{id}  resolved")));
    run(&restored, &["notice", "delete", &id]);
    assert_eq!(run(&restored, &["notice", "list"]), "");
}
