//! `pause` and `resume` with real nodes.

use crate::cluster::Fleet;
use crate::support::Node;

const CONFIG: &str = "targets:\n\
    - { name: a, push: { every: 1h }, labels: { team: db } }\n\
    - { name: b, push: { every: 1h }, labels: { team: db } }\n\
    - { name: c, push: { every: 1h }, paused: true }\n";

/// Runs a subcommand, and returns whether it succeeded and what it printed.
fn run(node: &Node, arguments: &str) -> (bool, String) {
    let output = node.ask(&Vec::from_iter(arguments.split(' ')));
    let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("UTF-8");
    (output.status.success(), text)
}

#[track_caller]
fn expect(node: &Node, arguments: &str, succeeds: bool, part: &str) {
    let (succeeded, text) = run(node, arguments);
    assert!(succeeded == succeeds && text.contains(part), "{text}");
}

#[test]
fn targets_from_the_file_are_paused_and_resumed_on_any_node() {
    let fleet = Fleet::start(2, CONFIG);
    fleet.wait_until("all are alive", Fleet::alive);
    let [one, other] = [&fleet.nodes[0], &fleet.nodes[1]];
    fleet.wait_until("the file is in effect", |it| {
        it.nodes.iter().all(|node| node.count("paused") == 1)
    });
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
        other.count("paused") == 1 && run(other, "pauses").1.is_empty()
    });
}
