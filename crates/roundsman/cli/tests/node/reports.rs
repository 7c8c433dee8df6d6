//! Reports from real history and incidents, through the command line.

mod customers;
mod lengths;
mod mail;
mod migrations;

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use crate::cluster::{Cluster, config};
use crate::history::millis;
use crate::support::assert_has;
use crate::support::client::list;
use crate::support::node::Node;
use crate::support::targets::{Mode, Targets};

/// Starts the node with its wall clock at this time in UTC.
pub(crate) fn boot_at(node: &mut Node, faketime: &Path, time: &str) {
    let mut command = Command::new(testkit::roundsman!());
    command.args(node.command().get_args());
    testkit::set_clock(&mut command, faketime, time);
    node.spawn_command(command);
    node.wait_ready();
}

/// Has `t0` fail and recover, and returns the duration of the incident in milliseconds.
fn outage(targets: &Targets, node: &Node, at_least: i64) -> i64 {
    fail_and_recover(targets, node, at_least);
    let incident = &node.get("/v1/incidents?target=t0")["items"][0];
    incident["duration_ms"].as_i64().expect("a duration")
}

fn fail_and_recover(targets: &Targets, node: &Node, at_least: i64) {
    let grows = |key: &str, by: i64| {
        let before = millis(node, "t0", key);
        node.wait("it is recorded", || millis(node, "t0", key) > before + by);
    };
    grows("up_ms", 300);
    targets.set(0, Mode::Status503);
    grows("down_ms", at_least);
    targets.set(0, Mode::Up);
    node.wait_state("t0", "up");
    grows("up_ms", 300);
}

fn print(node: &Node, arguments: &str) -> String {
    let arguments = Vec::from_iter(["report"].into_iter().chain(arguments.split_whitespace()));
    node.cli(&arguments).success()
}

fn report(node: &Node, arguments: &str) -> Value {
    serde_json::from_str(&print(node, &format!("{arguments} --format json"))).expect("JSON")
}

#[track_caller]
fn assert_down(row: &Value, expected: i64, incidents: u64) {
    let figures = &row["without_maintenance"];
    let down = figures["down_ms"].as_i64().expect("a number");
    let is_right = (down - expected).abs() <= 100 && figures["incidents"] == incidents;
    assert!(is_right, "{expected} ms: {row}");
}

fn has_reason(row: &Value, code: &str) -> bool {
    row["incomplete"] == true && list(&row["incomplete_reasons"]).contains(&json!(code))
}

#[test]
fn a_report_divides_outages_at_local_midnight_months_later() {
    let Some(faketime) = testkit::program("ROUNDSMAN_TEST_FAKETIME", "faketime") else {
        return;
    };
    let targets = Targets::start();
    let mut node = Node::prepare(&[], &[], "");
    node.write_config(&format!(
        "defaults: {{ interval: 500ms, timeout: 400ms }}\n\
         targets: [{{ name: t0, group: '=läden', http: '{}' }},\n  \
         {{ name: t1, group: '=läden', http: '{}' }}]\n\
         maintenance: [{{ name: always, cron: '0 0 * * *', for: 24h, match: {{ target: t1 }} }}]",
        targets.url(0),
        targets.url(1)
    ));
    // In India, November begins at 18:30 UTC.
    let [october, november] = [("18:00", 100), ("18:40", 1_500)].map(|(time, at_least)| {
        boot_at(&mut node, &faketime, &format!("2025-10-31 {time}:00"));
        let duration = outage(&targets, &node, at_least);
        if time == "18:40" {
            targets.set(1, Mode::Status503);
            node.wait_state("t1", "down");
        }
        node.stop();
        duration
    });
    boot_at(&mut node, &faketime, "2025-12-15 12:00:00");
    let previous = report(&node, "--time-zone Asia/Kolkata");
    assert!(previous["from"] == "2025-11-01" && previous["to"] == "2025-11-30");
    assert_down(&previous["rows"][0], november, 1);
    node.stop();

    boot_at(&mut node, &faketime, "2026-06-01 12:00:00");
    let india = "--time-zone Asia/Kolkata --month";
    let first = report(&node, &format!("{india} 2025-10"));
    assert_down(&first["rows"][0], october, 1);
    assert!(has_reason(&first["total"], "before_first_check"));
    let began = ["Monitoring began on 31 October."];
    assert_has(&print(&node, &format!("{india} 2025-10")), &began);
    assert_has(&node.text("/reports?month=2025-10"), &began);
    let in_utc = report(&node, "t0 --month 2025-10");
    assert_down(&in_utc["total"], october + november, 2);
    let second = report(&node, &format!("{india} 2025-11"));
    assert_down(&second["rows"][0], november, 1);
    assert_eq!(
        second["rows"][0]["incomplete_reasons"],
        json!(["unchecked"])
    );
    let began = second["incidents"][0]["began_at"].as_str().expect("a time");
    assert!(began.starts_with("2025-11-01T00:1") && began.ends_with("+05:30"));

    // The other target went down in maintenance just before the node stopped, and has not recovered.
    assert_down(&second["rows"][1], 0, 0);
    let with = &second["rows"][1]["with_maintenance"];
    assert!(
        with["incidents"] == 1 && with["down_ms"].as_u64() < Some(60_000),
        "{second}"
    );
    let day = "t1 --from 2025-11-02 --to 2025-11-02 --time-zone America/New_York";
    let ongoing = &report(&node, day)["incidents"][0];
    assert!(ongoing["ended_at"].is_null() && ongoing["duration_ms"] == 25 * 3_600_000);
    assert_eq!(second["incidents"][1]["in_maintenance"], true);

    assert!(has_reason(
        &report(&node, "--month 2026-06")["total"],
        "not_over"
    ));
    let old = report(&node, "--month 2024-01");
    assert!(has_reason(&old["total"], "beyond_retention"));
    node.cli(&["report", "--month", "November"])
        .assert_error(2, "such as 2026-11");
    assert_formats_agree(&node);
}

/// An objective that equals the uptime is met, and the next higher one is missed.
fn assert_formats_agree(node: &Node) {
    let range = "t0 --month 2025-10 --by group";
    let figures = &report(node, range)["rows"][0]["without_maintenance"];
    let uptime = figures["uptime_percent"].as_f64().expect("a number");
    let down = figures["down_ms"].as_f64().expect("a number") / 1_000.0;
    for (objective, verdict) in [(uptime, "met"), (uptime + 0.000_1, "missed")] {
        let arguments = format!("{range} --objective {objective:.4}");
        let marked = format!("{verdict} (incomplete)");
        let csv = print(node, &format!("{arguments} --format csv"));
        assert!(csv.starts_with("\u{feff}by,name,"), "{csv}");
        let cells = Vec::from_iter(csv.lines().nth(1).expect("a row").split(','));
        let expected = ["'=läden", &uptime.to_string(), &down.to_string(), &marked];
        assert_eq!([1, 7, 9, 12].map(|at| cells[at]), expected, "{csv}");
        let table = print(node, &arguments);
        let summary = print(node, &format!("{arguments} --format summary"));
        for (all, verdict) in [(&table, marked.as_str()), (&summary, verdict)] {
            let line = all.lines().find(|line| line.starts_with("=läden"));
            let line = line.expect("a row");
            let texts = [
                format!("{uptime:.4} %"),
                format!("{}s", down.round() % 60.0),
                verdict.to_owned(),
            ];
            assert!(texts.iter().all(|text| line.contains(text)), "{all}");
        }
        assert!(table.starts_with("Uptime from 2025-10-01"), "{table}");
        assert!(table.contains("\nWith maintenance\n"), "{table}");
        assert_eq!(summary.matches("incomplete").count(), 1, "{summary}");
    }
    let incidents = print(node, &format!("{range} --format incidents-csv"));
    assert!(incidents.contains("t0,2025-10-31 18:4"), "{incidents}");
}

#[test]
fn a_restart_during_maintenance_adds_no_downtime() {
    let targets = Targets::start();
    targets.set(0, Mode::Status503);
    // Checks are spread over the interval, so one of many runs right after the start.
    let url = targets.url(0);
    let list = Vec::from_iter((0..20).map(|n| format!("{{ name: t{n}, http: '{url}' }}")));
    let mut node = Node::start(&format!(
        "defaults: {{ interval: 500ms, timeout: 400ms }}\ntargets: [{}]\n\
         maintenance: [{{ name: always, cron: '0 0 * * *', for: 24h }}]",
        list.join(", ")
    ));
    (0..20).for_each(|n| node.wait_state(&format!("t{n}"), "down"));
    node.restart();
    let total = || report(&node, "--from 2020-01-01")["total"].clone();
    let down = || total()["with_maintenance"]["down_ms"].as_u64();
    let later = down().map(|it| it + 20 * 2_000);
    node.wait("the first checks are recorded", || down() > later);
    let figures = &total()["without_maintenance"];
    assert!(
        figures["down_ms"] == 0 && figures["incidents"] == 0,
        "{figures}"
    );
}

#[test]
fn a_new_target_does_not_make_the_total_incomplete() {
    let Some(faketime) = testkit::program("ROUNDSMAN_TEST_FAKETIME", "faketime") else {
        return;
    };
    let targets = Targets::start();
    let mut node = Node::prepare(&[], &[], "");
    let mut list = Vec::new();
    for (n, time) in ["2025-10-31 12:00:00", "2025-11-15 12:00:00"]
        .iter()
        .enumerate()
    {
        list.push(format!("{{ name: t{n}, http: '{}' }}", targets.url(0)));
        node.write_config(&format!(
            "defaults: {{ interval: 500ms, timeout: 400ms }}\ntargets: [{}]",
            list.join(", ")
        ));
        boot_at(&mut node, &faketime, time);
        node.wait_state(&format!("t{n}"), "up");
        let found = report(&node, "--from 2025-10-31");
        assert!(has_reason(&found["total"], "before_first_check"), "{found}");
        if n == 0 {
            node.stop();
        }
    }
    let found = report(&node, "--month 2025-11");
    assert!(
        has_reason(&found["rows"][1], "before_first_check"),
        "{found}"
    );
    assert!(
        !has_reason(&found["total"], "before_first_check"),
        "{found}"
    );
}

#[test]
fn every_node_gives_the_same_report_even_without_its_peers() {
    let targets = Targets::start();
    let cluster = Cluster::converged(3, &config(&targets, 1));
    let duration = outage(&targets, &cluster.nodes[0], 100);
    for node in &cluster.nodes {
        let mut found = Value::Null;
        node.wait("the recovery has arrived", || {
            found = report(node, "--from 2020-01-01");
            found["incidents"][0]["ended_at"].is_string()
        });
        assert_down(&found["total"], duration, 1);
    }
    cluster.nodes[1..].iter().for_each(|it| it.signal("STOP"));
    let alone = report(&cluster.nodes[0], "--from 2020-01-01");
    assert_down(&alone["total"], duration, 1);
}

/// The parts of a report that must never change.
fn lasting(node: &Node, arguments: &str) -> Value {
    let found = report(node, arguments);
    json!([found["rows"], found["total"], found["incidents"]])
}

#[test]
fn a_finished_month_outlasts_its_targets_windows_labels_and_node() {
    let Some(faketime) = testkit::program("ROUNDSMAN_TEST_FAKETIME", "faketime") else {
        return;
    };
    let targets = Targets::start();
    let mut node = Node::prepare(&[], &[], "");
    let config = |list: &str| format!("defaults: {{ interval: 500ms, timeout: 400ms }}\n{list}");
    let (failing, healthy) = (targets.url(0), targets.url(1));
    node.write_config(&config(&format!(
        "targets: [{{ name: t0, labels: {{ team: a }}, http: '{failing}' }},\n  \
         {{ name: t1, labels: {{ team: a }}, http: '{failing}' }}]\n\
         maintenance: [{{ name: always, cron: '0 0 * * *', for: 24h, match: {{ target: t1 }} }}]"
    )));
    boot_at(&mut node, &faketime, "2025-10-15 12:00:00");
    let duration = outage(&targets, &node, 1_500);
    node.wait_state("t1", "up");
    node.stop();
    boot_at(&mut node, &faketime, "2025-11-02 12:00:00");
    let october = "--month 2025-10 --by label:team";
    let first = lasting(&node, october);
    assert_down(&first[0][0], duration, 1);
    assert_eq!(first[1]["with_maintenance"]["incidents"], 2);

    node.write_config(&config(&format!(
        "targets: [{{ name: t1, labels: {{ team: b }}, http: '{healthy}' }},\n  \
         {{ name: t2, labels: {{ team: a }}, http: '{healthy}' }}]"
    )));
    node.cli(&["reload"]).success();
    node.wait_state("t2", "up");
    assert_eq!(lasting(&node, october), first);
    assert_down(&report(&node, "t0 --month 2025-10")["total"], duration, 1);

    let (backup, mut other) = (node.path("backup"), Node::prepare(&[], &[], "targets: []"));
    node.cli(&["backup", &backup]).success();
    let restore = ["restore", &backup, "--data-dir", &other.path("data")];
    other.cli(&restore).success();
    boot_at(&mut other, &faketime, "2027-11-20 12:00:00");
    assert_eq!(lasting(&other, october), first);
}

#[test]
fn a_short_retention_expires_incidents_but_not_the_uptime_of_a_year() {
    let Some(faketime) = testkit::program("ROUNDSMAN_TEST_FAKETIME", "faketime") else {
        return;
    };
    let targets = Targets::start();
    let mut node = Node::prepare(&[], &[], &config(&targets, 1));
    node.set_identity("name: test, retention_months: 1");
    for month in ["07", "08", "09"] {
        boot_at(&mut node, &faketime, &format!("2025-{month}-15 12:00:00"));
        fail_and_recover(&targets, &node, 100);
        node.stop();
    }
    // A target's status implies its last few incidents for as long as it exists.
    node.write_config("targets: []");
    node.set_identity("name: test, retention_months: 1");
    boot_at(&mut node, &faketime, "2025-10-15 12:00:00");
    let incidents = || node.text("/v1/incidents?target=t0&kind=outage");
    node.wait("July expires", || !incidents().contains("2025-07-15"));
    assert!(incidents().contains("2025-09-15"), "{}", incidents());
    let july = report(&node, "--month 2025-07");
    assert!(
        july["total"]["without_maintenance"]["down_ms"].as_i64() > Some(0),
        "{july}"
    );
}
