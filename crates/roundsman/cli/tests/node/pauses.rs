//! `pause` and `resume` with real nodes.

use crate::cluster::Cluster;
use crate::support::node::Node;

const CONFIG: &str = "targets:\n\
    - { name: a, push: { every: 1h }, labels: { team: db } }\n\
    - { name: b, push: { every: 1h }, labels: { team: db } }\n\
    - { name: c, push: { every: 1h }, paused: true }\n";

#[track_caller]
fn expect(node: &Node, arguments: &str, succeeds: bool, part: &str) {
    let exit = node.cli(&Vec::from_iter(arguments.split(' ')));
    assert!(
        (exit.code == 0) == succeeds && exit.text().contains(part),
        "{exit:?}"
    );
}

#[test]
fn targets_from_the_file_are_paused_and_resumed_on_any_node() {
    let cluster = Cluster::start(2, CONFIG);
    cluster.wait_until("all are alive", Cluster::alive);
    let [one, other] = [&cluster.nodes[0], &cluster.nodes[1]];
    cluster.wait_all("the file is in effect", |node| node.count("paused") == 1);
    expect(one, "pause --label team=bd", false, "no target has");
    expect(one, "pause a d", false, "there is no target 'd'");
    expect(one, "resume a", false, "no pause applies to 'a'");
    expect(one, "resume c", false, "in the target's configuration");

    let pause = "pause --label team=db --by ops --why upgrade";
    expect(one, pause, true, "paused 2 targets");
    other.wait("all are paused", || other.count("paused") == 3);
    expect(
        other,
        "explain a",
        true,
        "by ops through the labels team=db",
    );
    assert_eq!(other.get("/v1/targets/a")["pause"]["comment"], "upgrade");
    expect(other, "resume a", true, "resumed 1 target");
    expect(other, "pauses", true, "team=db except a  since ");
    one.wait("a is resumed", || one.state("a") != "paused");
    assert_eq!(one.state("b"), "paused");

    expect(one, "pause --label team=db --for 1s", true, " until 20");
    other.wait("the pause has expired", || {
        other.count("paused") == 1 && other.cli(&["pauses"]).text().is_empty()
    });
}

#[test]
fn resume_leaves_an_api_target_with_the_key_paused() {
    let node = Node::start("targets: []");
    node.create("job", r#"{"push": "1d", "paused": true}"#);
    node.cli(&["pause", "job"]).success();
    for _ in 0..2 {
        node.cli(&["resume", "job"])
            .assert_error(1, "remove 'paused: true'");
        assert_eq!(node.count("paused"), 1);
    }
}
