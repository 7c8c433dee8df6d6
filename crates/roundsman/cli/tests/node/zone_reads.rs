//! Every real node reports the results of all zones, in the API, the metrics and the CLI.

use serde_json::Value;

use crate::cluster::Cluster;
use crate::support::node::Node;
use crate::tls;

/// Enough that some are combined by one node of `eu` and checked by the other.
const TARGETS: usize = 6;

fn output(node: &Node, arguments: &[&str]) -> String {
    let text = node.cli(arguments).out;
    assert!(!text.contains(['\u{1f}', '\u{fffd}']), "{text}");
    let lines = text
        .lines()
        .map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "));
    lines.collect::<Vec<_>>().join("\n")
}

fn series(node: &Node, start: &str) -> usize {
    let text = node.text("/metrics");
    text.lines().filter(|line| line.starts_with(start)).count()
}

#[test]
fn any_node_reports_every_zone_also_after_a_zone_is_lost() {
    let folder = tempfile::tempdir().unwrap();
    let Some((_server, address)) = tls::serve(folder.path()) else {
        return;
    };
    let http = format!("http: {{ url: 'https://{address}/', tls: {{ verify: false }} }}");
    let mut config = format!(
        "defaults: {{ interval: 2s }}\ntargets:\n\
         - {{ name: shop, {http}, from: {{ each: [ap, eu] }} }}\n\
         - {{ name: printer, {http}, from: [ap] }}\n"
    );
    for n in 0..TARGETS {
        config += &format!("- {{ name: t{n}, {http}, from: {{ each: [eu] }} }}\n");
    }
    let members = [("ap1", "ap"), ("eu1", "eu"), ("eu2", "eu")];
    let mut nodes = Cluster::in_zones(&members, &config).nodes;

    let is_known =
        |it: &Value| it["state"] == "up" && it["stale"] == false && it["latency_ms"].is_f64();
    for node in &nodes {
        node.wait("both zones have a state and a latency", || {
            let shop = node.get("/v1/targets/shop");
            [&shop, &shop["zones"][0], &shop["zones"][1]]
                .into_iter()
                .all(is_known)
        });
        node.wait("both zones have results", || {
            let zones = &node.get("/v1/targets/shop/explain")["zones"];
            zones[0]["by"] == "ap1" && (0..2).all(|at| zones[at]["recent"][0].is_object())
        });
        for family in ["state", "stale", "duration_seconds", "uptime_ratio"] {
            let start = format!("roundsman_zone_target_{family}{{");
            node.wait(&start, || series(node, &start) == TARGETS + 2);
        }
    }
    let count = |nodes: &[Node], start| nodes.iter().map(|it| series(it, start)).sum::<usize>();
    for start in [
        "probe_ssl_earliest_cert_expiry{",
        "probe_success{",
        "roundsman_target_state{",
    ] {
        nodes[0].wait(start, || count(&nodes, start) == TARGETS + 2);
    }
    nodes[0].wait("each target is owned once", || {
        let members = nodes[0].get("/v1/members");
        let sum = |key| {
            (0..3)
                .filter_map(|at| members["items"][at][key].as_u64())
                .sum::<u64>()
        };
        ["owned", "zone_checks"].map(sum) == [TARGETS as u64 + 2; 2]
    });
    let prints = |node: &Node, arguments: &[&str], parts: &[&str]| {
        node.wait(&format!("{arguments:?} prints {parts:?}"), || {
            let text = output(node, arguments);
            parts.iter().all(|part| text.contains(part))
        });
    };
    prints(
        &nodes[1],
        &["status"],
        &["\nup from ap ", "\nup from eu ", "8 targets: "],
    );
    prints(
        &nodes[1],
        &["uptime", "shop"],
        &["\nshop 100", "\nfrom ap 100"],
    );
    let parts = [
        "(down_if: majority)",
        "\nfrom ap up ",
        "checked by ap1",
        "recent checks",
    ];
    prints(&nodes[1], &["explain", "shop"], &parts);

    nodes.remove(0).kill();
    let parts = [
        "printer is unknown",
        "no live node in zone ap",
        "only nodes in zone ap",
    ];
    prints(&nodes[0], &["explain", "printer"], &parts);
    prints(
        &nodes[0],
        &["status"],
        &["\nup shop ", "\nunknown from ap "],
    );
    let unknown = r#"roundsman_target_state{target="printer",group="",state="unknown"}"#;
    nodes[0].wait(unknown, || count(&nodes, unknown) == 1);
    // The list of members is published separately from the targets, and may follow a moment later.
    let live_nodes = r#"roundsman_zone_live_nodes{zone="ap"} 0"#;
    nodes[0].wait(live_nodes, || series(&nodes[0], live_nodes) == 1);
}
