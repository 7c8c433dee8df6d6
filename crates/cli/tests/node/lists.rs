//! Lists of targets are complete on every node.

use crate::cluster::Fleet;
use crate::server::Targets;

#[test]
fn every_list_on_every_node_shows_the_latency_of_every_target() {
    let targets = Targets::start();
    // The long names need several requests per owner.
    let target = |i| format!("  - {{ name: t{i:0150}, http: \"{}\" }}\n", targets.url(i));
    let list: String = (0..40).map(target).collect();
    let fleet = Fleet::start(
        3,
        &format!("defaults: {{ interval: 2s }}\ntargets:\n{list}"),
    );
    fleet.wait_until("all nodes agree", |fleet| fleet.alive() && fleet.agrees());
    // One node for each kind of list, so that none uses what another has cached.
    fleet.wait_until("the API has all latencies", |fleet| {
        let list = fleet.nodes[0].get("/v1/targets");
        (0..40).all(|i| list["items"][i]["latency_ms"].is_number())
    });
    fleet.wait_until("the page has all latencies", |fleet| {
        let (_, page) = fleet.nodes[1].try_get("/").expect("the page");
        let cells = page.split("<td class=\"latency\">").skip(1);
        cells.filter(|cell| !cell.starts_with('<')).count() == 40
    });
    fleet.wait_until("the table has all latencies", |fleet| {
        let table = fleet.nodes[2].ask(&["status"]).stdout;
        String::from_utf8_lossy(&table).matches(" ms\n").count() == 40
    });
}
