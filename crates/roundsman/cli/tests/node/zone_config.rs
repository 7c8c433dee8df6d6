//! Targets with `from` on real nodes: probes, logs, history and discovery.

use std::net::SocketAddr;

use serde_json::json;
use testkit::free_address;

use crate::history::{millis, uptime};
use crate::support::node::Node;
use crate::support::targets::{Mode, Targets};

const FAST: &str = "defaults: { interval: 200ms, fall: 1, rise: 1 }\n";

/// Starts a node that is named after its zone.
fn start(zone: &str, flags: &[&str], config: &str) -> Node {
    let mut node = Node::prepare(&[], flags, config);
    node.set_identity(&format!("name: {zone}, zone: {zone}, exec: true"));
    node.spawn();
    node.wait("the API responds", || node.try_get("/readyz").is_some());
    node
}

fn join(zone: &str, (own, seed): (SocketAddr, SocketAddr), more: &[&str], config: &str) -> Node {
    let (own, seed) = (own.to_string(), seed.to_string());
    start(
        zone,
        &[&["--cluster-listen", &own, "--join", &seed], more].concat(),
        config,
    )
}

fn has_member(node: &Node, name: &str, state: &str) -> bool {
    node.members_in(state).iter().any(|it| it == name)
}

#[test]
fn a_per_zone_check_uses_the_name_and_restrictions_of_its_target() {
    let config = r#"targets:
- { name: job, exec: [sh, -c, 'test "$$ROUNDSMAN_TARGET" = job'], interval: 1s, from: { each: all } }
- { name: printer, tcp: '127.0.0.1:1', from: office }
"#;
    let node = start("eu", &[], config);
    node.wait_ready();
    node.wait_state("job", "up");
    node.wait("it has uptime", || millis(&node, "job", "up_ms") > 0);
    let job = uptime(&node, "job");
    assert_eq!(job["apdex"], job["zones"][0]["apdex"]);
    assert_eq!(node.get("/v1/targets/printer")["reason"], "no_live_node");

    let program = r#"{"exec":["true"],"from":{"each":"all"}}"#;
    assert!(node.put("api", program).status >= 400);
    node.create("api", r#"{"tcp":"127.0.0.1:1","from":"lab"}"#);
    assert_eq!(
        node.get("/v1/targets/api/explain")["definition"]["from"],
        json!(["lab"])
    );

    let has_line = |parts: &[&str]| {
        node.log()
            .lines()
            .any(|line| parts.iter().all(|it| line.contains(it)))
    };
    node.wait("the zone's state is logged", || {
        has_line(&["target_zone_state_changed", r#"name="job" zone="eu""#])
    });
    node.wait("the unchecked target is logged", || {
        has_line(&["targets_in_other_zones", "printer", "set node.zone"])
    });
    assert!(!node.log().contains('\u{1f}') && !node.log().contains("u{1f}"));
}

#[test]
fn the_history_of_a_site_is_merged_and_outlives_its_only_node() {
    let targets = Targets::start();
    let url = targets.url(0);
    let config = format!("{FAST}targets: [{{ name: t, http: '{url}', from: office }}]");
    let (a, b) = (free_address(), free_address());
    let mut hq = join("hq", (a, b), &[], &config);
    let mut office = join("office", (b, a), &[], &config);
    hq.wait_ready();
    hq.wait("it has the target", || hq.targets().len() == 1);
    hq.wait_state("t", "up");

    // The office records an outage on its own.
    hq.stop();
    targets.set(0, Mode::Status503);
    office.wait("there is downtime", || {
        millis(&office, "t", "down_ms") > 300
    });
    targets.set(0, Mode::Up);
    office.wait_state("t", "up");
    hq.boot();
    office.wait("hq is back", || has_member(&office, "hq", "alive"));
    let up = millis(&office, "t", "up_ms");
    office.stop();
    assert!(!office.log().contains("history_handover_timeout"));

    // Statuses also hold outages, but only the history holds the time that a target was up.
    let is_kept =
        |node: &Node| millis(node, "t", "up_ms") + 100 >= up && millis(node, "t", "down_ms") >= 300;
    assert!(
        up > 100 && is_kept(&hq),
        "{up} ms, then {}",
        uptime(&hq, "t")
    );
    hq.wait("the result is marked", || {
        uptime(&hq, "t")["partial"] == true
    });

    // The replacement checks nothing, so it can only have copied the history.
    let paused = config.replace("from:", "paused: true, from:");
    let office = join("office", (b, a), &[], &paused);
    office.wait_ready();
    hq.wait("the office is back", || has_member(&hq, "office", "alive"));
    hq.stop();
    assert!(is_kept(&office), "{}", uptime(&office, "t"));
}

#[test]
fn only_nodes_of_its_zones_read_a_discovery_source() {
    let directory = tempfile::tempdir().unwrap();
    let list = directory.path().join("list.json");
    std::fs::write(&list, r#"[{"targets":["127.0.0.1:1"]}]"#).unwrap();
    let source = |zone| {
        format!(
            "- {{ name: {zone}, file_sd: {{ files: [{list:?}] }}, probe: tcp, from: {zone} }}\n"
        )
    };
    let node = start(
        "eu",
        &[],
        &format!("discover:\n{}{}", source("eu"), source("us")),
    );
    node.wait_ready();
    node.wait("the list is read", || node.count("total") > 0);
    node.wait_log("only nodes with 'node.zone' us");
    assert_eq!(node.count("total"), 1);
}

#[test]
fn a_maintenance_window_covers_the_checks_of_every_zone() {
    let config = "defaults: { interval: 500ms, from: { each: all } }
maintenance: [{ name: always, cron: '* * * * *', for: 2h, match: { target: db } }]
targets: [{ name: db, tcp: '127.0.0.1:1' }, { name: web, tcp: '127.0.0.1:1' }]";
    let node = start("eu", &[], config);
    node.wait_ready();
    node.wait("both are down", || node.count("down") == 2);
    let down = |name| uptime(&node, name)["zones"][0]["down_ms"].as_i64();
    let before = down("web").expect("a number");
    node.wait("downtime is recorded", || down("web") > Some(before + 600));
    assert_eq!(down("db"), Some(0));
}
