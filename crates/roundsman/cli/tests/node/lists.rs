//! Lists of targets are complete on every node.

use crate::cluster::Cluster;
use crate::support::targets::Targets;

#[test]
fn every_list_on_every_node_shows_the_latency_of_every_target() {
    let targets = Targets::start();
    // The long names need several requests per owner.
    let target = |i| format!("  - {{ name: t{i:0150}, http: \"{}\" }}\n", targets.url(i));
    let list: String = (0..40).map(target).collect();
    let cluster = Cluster::start(
        3,
        &format!("defaults: {{ interval: 2s }}\ntargets:\n{list}"),
    );
    cluster.wait_until("all nodes agree", |cluster| {
        cluster.alive() && cluster.agrees()
    });
    // One node for each kind of list, so that none uses what another has cached.
    cluster.wait_until("the API has all latencies", |cluster| {
        let list = cluster.nodes[0].get("/v1/targets");
        (0..40).all(|i| list["items"][i]["latency_ms"].is_number())
    });
    cluster.wait_until("the page has all latencies", |cluster| {
        let page = cluster.nodes[1].text("/");
        let cells = page.split("<td class=\"latency\">").skip(1);
        cells.filter(|cell| !cell.starts_with('<')).count() == 40
    });
    cluster.wait_until("the table has all latencies", |cluster| {
        let table = cluster.nodes[2].cli(&["status"]).out;
        table.matches(" ms\n").count() == 40
    });
}
