//! SIGHUP, SIGTERM, and a second node where one runs already.

use testkit::free_address;

use crate::support::node::Node;
use crate::support::process::run;
use crate::support::targets::Targets;

#[test]
fn sigterm_stops_the_node_cleanly_and_a_restart_keeps_its_states() {
    let targets = Targets::start();
    let target = format!(
        "targets: [{{ name: web, interval: 200ms, timeout: 200ms, http: \"{}\" }}]\n",
        targets.url(0)
    );
    let mut node = Node::start(&target);
    node.wait_state("web", "up");
    let since = node.get("/v1/targets/web")["since"].clone();
    node.restart();
    let again = node.get("/v1/targets/web");
    assert_eq!((&again["state"], &again["since"]), (&"up".into(), &since));
}

#[test]
fn sighup_reloads_and_a_wrong_config_keeps_the_old_one() {
    let node = Node::start("targets: [{ name: a, tcp: \"127.0.0.1:1\" }]\n");
    node.write_config(
        "targets: [{ name: a, tcp: \"127.0.0.1:1\" }, { name: b, tcp: \"127.0.0.1:1\" }]\n",
    );
    node.signal("HUP");
    node.wait("b is there", || node.count("total") == 2);
    node.write_config("targets: [{ name: a, tpc: \"127.0.0.1:1\" }]\n");
    node.signal("HUP");
    node.wait_metric("roundsman_config_last_reload_successful", 0.0);
    assert_eq!(node.count("total"), 2);
    assert!(node.log().contains("did you mean 'tcp'"), "{}", node.log());
    assert_eq!(node.cli(&["reload"]).code, 1);
}

#[test]
fn an_emptied_file_takes_nothing_away_and_an_empty_list_does() {
    let node = Node::start("targets: [{ name: a, tcp: \"127.0.0.1:1\" }]\n");
    node.replace_config("# being edited\n");
    assert_eq!(node.cli(&["reload"]).code, 1);
    assert_eq!(node.count("total"), 1);
    assert!(node.log().contains("targets: []"), "{}", node.log());
    node.write_config("targets: []\n");
    node.signal("HUP");
    node.wait("a is gone", || node.count("total") == 0);
}

#[test]
fn of_many_reloads_at_once_the_last_one_is_not_lost() {
    let node = Node::start("targets: []\n");
    for round in 1..=30 {
        let names: Vec<String> = (0..round)
            .map(|n| format!("  - {{ name: t{n}, tcp: \"127.0.0.1:1\" }}"))
            .collect();
        node.write_config(&format!("targets:\n{}\n", names.join("\n")));
        node.signal("HUP");
    }
    node.wait("all are there", || node.count("total") == 30);
}

#[test]
fn an_open_cluster_port_without_a_key_is_refused() {
    let node = Node::start("");
    run(node.command().args(["--cluster-listen", "0.0.0.0:0"])).assert_error(2, "no cluster key");
}

#[test]
fn a_second_node_on_the_same_port_or_directory_fails_with_a_hint() {
    let node = Node::start("");
    run(&mut node.command()).assert_error(1, "another address with --listen");
    let elsewhere = free_address().to_string();
    run(node.command().args(["--listen", &elsewhere]))
        .assert_error(1, "give each node its own --data-dir");
}
