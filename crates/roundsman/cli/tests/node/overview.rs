//! The overview's bulk actions and banners, and the page of nodes, with real nodes.

use testkit::free_address;

use crate::cluster::Cluster;
use crate::support::client::{TOKEN, column, list};
use crate::support::node::Node;
use crate::support::targets::{Mode, Targets};

/// Submits the form of a bulk action, and returns the page that follows.
fn act(node: &Node, action: &str, fields: &[(&str, &str)]) -> String {
    let config = ureq::Agent::config_builder().proxy(None).build();
    let request = ureq::Agent::from(config).post(node.url(&format!("/selection/{action}")));
    let request = request.header("Authorization", format!("Bearer {TOKEN}"));
    let mut response = request.send_form(fields.to_vec()).expect("a page");
    response.body_mut().read_to_string().expect("text")
}

#[test]
fn all_matching_targets_are_paused_resumed_and_silenced_and_no_others() {
    // The long names need several silences.
    let target = |n| format!("  - {{ name: 'job (a+b).{n:060}', push: 1h }}\n");
    let jobs: String = (0..150).map(target).collect();
    let node = Node::start(&format!("targets:\n{jobs}  - {{ name: job, push: 1h }}\n"));
    let all = [("all", "on"), ("filter", "q=a%2Bb"), ("duration", "1h")];
    assert!(act(&node, "pause", &all).contains("Paused 150 targets."));
    node.wait("they are paused", || node.count("paused") == 150);
    let page = act(&node, "resume", &[("all", "on")]);
    assert!(page.contains("Resumed 150 targets") && page.contains("not paused"));
    node.wait("they are resumed", || node.count("paused") == 0);

    assert!(act(&node, "silence", &all).contains("Silenced 150 targets."));
    let silenced = |path| node.text(path).matches(">silenced<").count();
    assert_eq!(
        silenced("/?sort=name") + silenced("/?sort=name&page=2"),
        150
    );
    assert_eq!(list(&node.get("/api/v2/silences")).len(), 3);
}

#[test]
fn a_failing_sink_and_a_config_warning_are_banners_on_other_pages_too() {
    let (targets, closed) = (Targets::start(), free_address());
    targets.set(0, Mode::Status503);
    let config = targets.config(1, "interval: 200ms, timeout: 150ms, fall: 1");
    let node = Node::start(&format!(
        "{config}  - {{ name: job, push: 1h, interval: 10s, timeout: 5s }}\n\
         alerts: [{{ name: chat, webhook: 'http://{closed}/' }}]\n"
    ));
    node.wait_shows(
        "/nodes",
        "Notifications to chat are failing</b> since <time",
    );
    let page = node.text("/targets/t0");
    let (above, _) = page.split_once("<main>").unwrap();
    assert!(above.contains("are failing") && above.contains("does not delay"));
}

/// The cells of a table of links, by row.
fn cells(page: &str, table: &str) -> Vec<Vec<String>> {
    let table = page.split(&format!("id=\"{table}\"")).nth(1);
    let table = table.and_then(|it| it.split("</table>").next());
    let rows = table
        .unwrap_or_default()
        .split("<th scope=\"row\">")
        .skip(1);
    let cells = |row: &str| row.split("<td ").skip(1).map(str::to_owned).collect();
    rows.map(cells).collect()
}

#[test]
fn every_node_shows_the_links_of_all_and_a_dead_node_as_a_banner() {
    let targets = Targets::start();
    let config = targets.config(12, "interval: 500ms, timeout: 400ms");
    let mut cluster = Cluster::in_zones(&[("n0", "eu"), ("n1", "eu"), ("n2", "us")], &config);
    cluster.wait_all("all six links are shown", |node| {
        let page = node.text("/nodes");
        let timed = |table| {
            let cells = cells(&page, table).concat();
            let is_timed = |it: &&String| it.contains(" ms</b>") && it.contains("UDP");
            cells.iter().filter(is_timed).count()
        };
        timed("node-links") == 6 && timed("site-links") == 3 && page.contains("in 2 sites")
    });
    cluster.wait_all("every row has recent checks and a latency", |node| {
        let owners = column(&node.targets(), "owner");
        let page = node.text("/?sort=-latency");
        owners.iter().any(|it| *it != owners[0]) && page.matches(" checks passed").count() == 12
    });

    cluster.nodes[2].kill();
    let node = &cluster.nodes[0];
    node.wait_shows("/", "Node n2 is unreachable");
    node.wait("the survivors report the broken links", || {
        let cells = cells(&node.text("/nodes"), "node-links");
        (cells[0][2].contains("unreachable") && cells[1][2].contains("unreachable"))
            && (cells[1][0].contains("UDP") && cells[2][0].contains("unknown"))
    });
}
