//! One outage has one length, in messages, lists, pages and reports.

use serde_json::json;
use testkit::webhook::Webhook;

use super::{print, report};
use crate::cluster::config;
use crate::history::millis;
use crate::support::assert_has;
use crate::support::node::Node;
use crate::support::targets::{Mode, Targets};

const ALL: &str = "--from 2020-01-01";

#[test]
fn an_outage_has_the_same_start_end_and_length_everywhere() {
    let targets = Targets::start();
    let (webhook, address) = Webhook::start();
    // A whole number of seconds is where rounding up and rounding down differ most easily.
    let target = config(&targets, 1).replace("500ms", "1s");
    let node = Node::start(&format!(
        "{target}alerts: [{{ name: hook, webhook: 'http://{address}/' }}]"
    ));
    node.wait_state("t0", "up");
    targets.set(0, Mode::Status503);
    node.wait("the outage is notified", || !webhook.messages().is_empty());
    targets.set(0, Mode::Up);
    node.wait("the recovery is notified", || webhook.messages().len() == 2);
    let up = millis(&node, "t0", "up_ms");
    node.wait("it is recorded", || millis(&node, "t0", "up_ms") > up + 500);

    let recovery = &webhook.messages()[1]["items"][0];
    let length = recovery["duration"].as_str().expect("a duration");
    assert_eq!(length, format!("{}s", recovery["seconds"]));
    assert_has(
        &recovery["text"].to_string(),
        &[&format!("after {length};")],
    );

    let column = format!(" {length} ");
    assert_has(&node.cli(&["incidents"]).success(), &[&column]);
    assert_has(&node.cli(&["uptime"]).success(), &[&column]);
    assert_has(&print(&node, ALL), &[&column]);

    let listed = format!("<b>{length}</b>");
    let down = format!("<td>{length}</td>");
    let longest = format!("<dt>Longest outage</dt><dd>{length}</dd>");
    assert_has(&node.text("/incidents"), &[&listed]);
    assert_has(&node.text("/targets/t0"), &[&listed, &down]);
    assert_has(&node.text("/reports?from=2020-01-01"), &[&longest]);

    let reported = &report(&node, ALL)["incidents"][0];
    for (in_report, in_message) in [("began_at", "since"), ("ended_at", "until")] {
        let time = reported[in_report].as_str().expect("a time");
        assert_eq!(time.replace("+00:00", "Z"), recovery[in_message]);
    }
}

#[test]
fn the_longest_outage_leaves_out_maintenance_as_the_downtime_does() {
    let targets = Targets::start();
    let page = "status_page: { targets: [t0] }";
    let node = Node::start(&format!("{}{page}", config(&targets, 1)));
    node.wait_state("t0", "up");
    targets.set(0, Mode::Status503);
    node.wait_state("t0", "down");

    let window = json!({ "cron": "0 0 * * *", "for": "24h" }).to_string();
    assert!(node.send("PUT", "/v1/maintenance/work", &window).status < 300);
    node.wait("it is down in the window", || {
        let total = &report(&node, ALL)["total"];
        let down = |key: &str| total[key]["down_ms"].as_i64().unwrap_or(0);
        down("with_maintenance") > down("without_maintenance") + 3_000
    });
    assert!(node.send("DELETE", "/v1/maintenance/work", "").status < 300);
    let before = millis(&node, "t0", "down_ms");
    node.wait("it overruns", || {
        millis(&node, "t0", "down_ms") > before + 1_000
    });
    targets.set(0, Mode::Up);
    node.wait_state("t0", "up");
    let up = millis(&node, "t0", "up_ms");
    node.wait("it is recorded", || millis(&node, "t0", "up_ms") > up + 500);

    for query in ["from=2020-01-01", "from=2020-01-01&page=default"] {
        let found = node.get(&format!("/v1/report?{query}"));
        let down = found["total"]["without_maintenance"]["down_ms"]
            .as_u64()
            .expect("a number");
        assert_eq!(found["incidents"][0]["down_ms"], down, "{found}");
        assert!(found["incidents"][0]["duration_ms"].as_u64() > Some(down + 2_900));

        let longest = format!("<dt>Longest outage</dt><dd>{}s</dd>", (down + 500) / 1_000);
        assert_has(&node.text(&format!("/reports?{query}")), &[&longest]);
    }
}
