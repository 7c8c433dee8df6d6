//! One figure of uptime for operators and customers: in reports, the API, badges and status pages.

use serde_json::json;

use super::{assert_down, boot_at, outage, print, report};
use crate::cluster::Cluster;
use crate::history::{millis, uptime};
use crate::support::assert_has;
use crate::support::client::{column, list};
use crate::support::node::Node;
use crate::support::targets::{Mode, Targets};

const ALL: &str = "--from 2020-01-01";
const PAGE: &str = "--from 2020-01-01 --page default";

/// The targets `t0` and `t1`, of which `public` is the service with this name.
fn config(targets: &Targets, public: &str, service: &str) -> String {
    format!(
        "defaults: {{ interval: 500ms, timeout: 400ms, confirm: 0 }}
targets: [{{ name: t0, http: '{}' }}, {{ name: t1, http: '{}' }}]
status_page: {{ title: Acme, targets: [{{ target: {public}, name: {service} }}] }}",
        targets.url(0),
        targets.url(1)
    )
}

/// The number before the first occurrence of `unit`.
fn number_before(text: &str, unit: &str) -> Option<f64> {
    let (before, _) = text.split_once(unit)?;
    let mut words = before.rsplit(|it: char| !it.is_ascii_digit() && it != '.');
    words.next()?.parse().ok()
}

/// The uptime of `t0` in percent, as the API, the two reports, the two badges and the page give it.
fn percentages(node: &Node) -> [Option<f64>; 6] {
    let reported = |arguments: &str| {
        report(node, arguments)["rows"][0]["without_maintenance"]["uptime_percent"].as_f64()
    };
    let shown = |path: &str, unit: &str| number_before(&node.text(path), unit);
    [
        uptime(node, "t0")["uptime_percent"].as_f64(),
        reported(&format!("t0 {ALL}")),
        reported(PAGE),
        shown("/v1/targets/t0/badge.svg?show=uptime", " %"),
        shown("/status/services/Shop/badge.svg?show=uptime", " %"),
        shown("/status", " % uptime"),
    ]
}

/// Waits until all nodes show one uptime everywhere, and returns it. Pages truncate it to a tenth or a hundredth.
fn agreed_uptime(nodes: &[Node], is_expected: impl Fn(f64) -> bool) -> f64 {
    let read = || Vec::from_iter(nodes.iter().flat_map(percentages));
    let mut agreed = 0.0;
    let agree = || {
        let all = read();
        agreed = all[0].unwrap_or(-1.0);
        let is_same = |it: &Option<f64>| it.is_some_and(|it| (it - agreed).abs() <= 0.1);
        is_expected(agreed) && all.iter().all(is_same)
    };
    testkit::Wait::secs(60).until("all figures agree", agree, || format!("{:?}", read()));
    agreed
}

/// Stops the figures from growing.
fn pause(node: &Node) {
    node.cli(&["pause", "t0"]).success();
    node.wait_state("t0", "paused");
}

#[test]
fn all_figures_agree_on_every_node_after_the_owner_is_killed_during_an_outage() {
    let targets = Targets::start();
    let mut cluster = Cluster::converged(3, &config(&targets, "t0", "Shop"));
    cluster.wait_state("t0", "up");
    let owner = cluster.nodes[0].get("/v1/targets/t0")["owner"].clone();
    let at = (0..3).find(|at| owner == format!("n{at}"));
    let at = at.unwrap_or_else(|| panic!("the owner is {owner}"));
    let other = (at + 1) % 3;
    let grows = |node: &Node, key: &str| {
        let before = millis(node, "t0", key);
        node.wait(key, || millis(node, "t0", key) > before + 2_000);
    };
    grows(&cluster.nodes[at], "up_ms");
    targets.set(0, Mode::Status503);
    grows(&cluster.nodes[at], "down_ms");
    cluster.nodes[at].kill();
    let node = &cluster.nodes[other];
    node.wait("another node has taken over", || {
        node.get("/v1/targets/t0")["owner"] != owner
    });
    grows(node, "down_ms");
    targets.set(0, Mode::Up);
    grows(node, "up_ms");
    pause(node);
    cluster.nodes[at].boot();

    agreed_uptime(&cluster.nodes, |percent| percent > 0.0 && percent < 100.0);
    let down = millis(&cluster.nodes[0], "t0", "down_ms");
    assert!(down > 4_000, "{down} ms");
    for node in &cluster.nodes {
        assert_eq!(millis(node, "t0", "down_ms"), down);
        // Each rounds to the nearest second.
        let seconds = (down + 500) / 1_000;
        assert_has(
            &node.cli(&["uptime"]).success(),
            &[&format!(" {seconds}s ")],
        );
        assert_has(&print(node, PAGE), &[&format!(" {seconds}s ")]);
        node.wait_shows("/status", &format!("Downtime: {seconds} s"));
        for arguments in [ALL, PAGE] {
            let figures = &report(node, arguments)["rows"][0]["without_maintenance"];
            assert_eq!(figures["down_ms"], down, "{figures}");
            assert_eq!(figures["incidents"], 1, "{figures}");
        }
    }
}

#[test]
fn an_excluded_outage_counts_nowhere_is_listed_and_can_count_again() {
    let targets = Targets::start();
    let mut cluster = Cluster::converged(2, &config(&targets, "t0", "Shop"));
    let node = &cluster.nodes[0];
    let duration = outage(&targets, node, 1_000);
    pause(node);
    let measured = agreed_uptime(&cluster.nodes, |percent| percent < 100.0);
    let id = node.get("/v1/incidents?target=t0")["items"][0]["id"].clone();
    let path = format!("/v1/incidents/{}/exclusion", id.as_str().expect("an ID"));
    assert_eq!(node.send("PUT", &path, r#"{"reason": " "}"#).status, 422);
    let reply = node.send("PUT", &path, r#"{"reason": "Mistyped URL"}"#);
    assert_eq!(reply.status, 204, "{reply:?}");
    node.wait_log("outage_excluded");
    node.wait_shows("/v1/changes", "Mistyped URL");

    cluster.nodes[1].restart();
    agreed_uptime(&cluster.nodes, |percent| percent >= 100.0);
    let node = &cluster.nodes[1];
    for (arguments, name) in [(ALL, "t0"), (PAGE, "Shop")] {
        let found = report(node, arguments);
        assert_down(&found["rows"][0], 0, 0);
        let down = found["rows"][0]["measured"]["down_ms"].as_i64();
        assert!(
            down.is_some_and(|it| (it - duration).abs() <= 100),
            "{found}"
        );
        assert_eq!(found["exclusions"][0]["target"], name, "{found}");
        assert_has(&print(node, arguments), &["Mistyped URL", "as measured"]);
    }

    assert_eq!(node.send("DELETE", &path, "").status, 204);
    node.wait_log("outage_counted");
    agreed_uptime(&cluster.nodes, |percent| {
        (percent - measured).abs() < 0.0001
    });
    assert_eq!(report(node, ALL)["exclusions"], json!([]));
}

#[test]
fn a_service_keeps_its_past_notices_and_badge_when_it_is_renamed_and_gets_another_target() {
    let targets = Targets::start();
    let mut node = Node::start(&config(&targets, "t0", "Shop"));
    let duration = outage(&targets, &node, 1_000);
    let post = ["notice", "post", "Checkout fails", "--service", "Shop"];
    node.cli(&[&post[..], &["--text", "Sorry", "--impact", "outage"]].concat())
        .success();
    for public in ["t0", "t1"] {
        node.reload(&config(&targets, public, "Store"));
        // A node records each change within a fraction of a second.
        let before = millis(&node, "t1", "up_ms");
        node.wait("time passes", || {
            millis(&node, "t1", "up_ms") > before + 3_000
        });
    }
    node.restart();
    // This target is no longer public.
    outage(&targets, &node, 1_000);

    let found = report(&node, PAGE);
    assert_eq!(found["rows"].as_array().map(Vec::len), Some(1), "{found}");
    assert_eq!(found["rows"][0]["name"], "Store");
    assert_down(&found["rows"][0], duration, 1);
    assert_eq!(found["page"]["notices"][0]["services"], json!(["Store"]));
    for name in ["Shop", "Store"] {
        let badge = node.text(&format!("/status/services/{name}/badge.svg"));
        assert_has(&badge, &["Outage"]);
    }
}

#[test]
fn the_report_of_a_closed_month_keeps_the_services_that_the_page_had_then() {
    let Some(faketime) = testkit::program("ROUNDSMAN_TEST_FAKETIME", "faketime") else {
        return;
    };
    let targets = Targets::start();
    let mut node = Node::prepare(&[], &[], &config(&targets, "t0", "Shop"));
    boot_at(&mut node, &faketime, "2025-10-15 12:00:00");
    let duration = outage(&targets, &node, 2_500);
    node.stop();
    node.write_config(&config(&targets, "t1", "Blog"));
    boot_at(&mut node, &faketime, "2025-11-02 12:00:00");
    let october = report(&node, "--page default --month 2025-10");
    assert_eq!(column(&list(&october["rows"]), "name"), ["Shop"]);
    assert_down(&october["rows"][0], duration, 1);
    let november = print(&node, "--page default --month 2025-11");
    assert!(!november.contains("Shop"), "{november}");
}

#[test]
fn the_report_of_a_page_has_nothing_that_the_page_hides() {
    let targets = Targets::start();
    let node = Node::start(&config(&targets, "t0", "Shop"));
    targets.set(1, Mode::Status503);
    outage(&targets, &node, 500);
    let id = node.get("/v1/incidents?target=t0")["items"][0]["id"].clone();
    let path = format!("/v1/incidents/{}/note", id.as_str().expect("an ID"));
    assert_eq!(
        node.send("PUT", &path, r#"{"text": "Blame Bob"}"#).status,
        204
    );
    node.cli(&["notice", "post", "Checkout fails", "--text", "Sorry"])
        .success();

    let page = node.text("/reports?page=default&from=2020-01-01");
    let (_, document) = page.split_once("id=\"report\"").expect("a report");
    let mut texts = vec![document.to_owned(), print(&node, PAGE)];
    assert_has(&texts[0], &["Acme", "Checkout fails"]);
    assert_has(&texts[1], &["Acme", "Checkout fails"]);
    for format in ["json", "csv", "incidents-csv"] {
        texts.push(print(&node, &format!("{PAGE} --format {format}")));
    }
    for text in texts {
        assert_has(&text, &["Shop"]);
        let words = Vec::from_iter(text.split(|it: char| !it.is_alphanumeric()));
        for hidden in ["t0", "t1", "Blame", "expected"] {
            assert!(!words.contains(&hidden), "{hidden} in {text}");
        }
        assert!(!text.contains("127.0.0.1"), "{text}");
    }
    assert_eq!(node.status("/v1/report?page=missing"), Some(404));
}

#[test]
fn a_service_that_is_renamed_right_after_its_publication_keeps_its_notice() {
    let node = Node::start("targets: [{ name: job, push: 1d }]");
    let publish = |name: &str| {
        let page = json!({ "targets": [{ "target": "job", "name": name }] });
        assert!(
            node.send("PUT", "/v1/status-page", &page.to_string())
                .status
                < 300
        );
    };
    publish("Shop");
    let notice = r#"{"title": "Checkout fails", "text": "Sorry", "services": ["Shop"]}"#;
    node.wait("the notice is posted", || {
        node.send("POST", "/v1/notices", notice).status == 201
    });
    publish("Store");
    node.wait("the notice follows its service", || {
        report(&node, PAGE)["page"]["notices"][0]["services"] == json!(["Store"])
    });
}
