//! Reports for the time in which an older release ran.

use std::path::PathBuf;
use std::process::Command;
use std::time::Instant;

use super::{assert_down, boot_at, lasting, outage, report};
use crate::cluster::config;
use crate::history::{millis, uptime};
use crate::stored::{Release, unpack};
use crate::support::node::Node;
use crate::support::process::run;
use crate::support::targets::{Mode, Targets};

#[test]
fn history_from_before_the_ledger_keeps_its_figures_once_its_target_is_deleted() {
    let Some(faketime) = testkit::program("ROUNDSMAN_TEST_FAKETIME", "faketime") else {
        return;
    };
    let targets = Targets::start();
    let mut node = Node::prepare(&[], &[], "");
    node.write_config(&config(&targets, 1));
    boot_at(&mut node, &faketime, "2025-10-15 12:00:00");
    let duration = outage(&targets, &node, 500);
    node.stop();
    // An older release leaves the same files, except for the ledger.
    std::fs::remove_dir_all(node.path("data/ledger")).unwrap();
    boot_at(&mut node, &faketime, "2025-11-02 12:00:00");
    node.wait_log("ledger_converted");
    let first = lasting(&node, "--month 2025-10");
    assert_down(&first[1], duration, 1);
    let observed = first[1]["without_maintenance"]["observed_ms"].as_i64();
    assert!(observed > Some(duration + 400), "{first}");
    node.stop();
    node.write_config("targets: []");
    boot_at(&mut node, &faketime, "2027-06-02 12:00:00");
    assert_eq!(lasting(&node, "--month 2025-10"), first);
}

#[test]
fn history_from_before_the_ledger_keeps_its_totals_if_the_node_was_stopped_during_an_outage() {
    let Some(faketime) = testkit::program("ROUNDSMAN_TEST_FAKETIME", "faketime") else {
        return;
    };
    let targets = Targets::start();
    let mut old = Node::prepare(&[], &[], &config(&targets, 1));
    boot_at(&mut old, &faketime, "2025-10-15 12:00:00");
    outage(&targets, &old, 500);
    targets.set(0, Mode::Status503);
    old.wait("it is down again", || millis(&old, "t0", "down_ms") > 4_000);
    let read_at = Instant::now();
    let least_down = millis(&old, "t0", "down_ms");
    let stored_up = millis(&old, "t0", "up_ms");
    old.stop();
    let until_stopped = read_at.elapsed();
    std::fs::remove_dir_all(old.path("data/ledger")).unwrap();

    // The finest buckets that are left have five minutes, an hour and a day.
    for time in ["10-15 12:04", "10-15 18:00", "10-25 12:00"] {
        for has_incidents in [true, false] {
            let mut node = Node::prepare(&[], &[], &config(&targets, 1));
            let mut copy = Command::new("cp");
            run(copy.arg("-a").arg(old.path("data/.")).arg(node.data())).success();
            for name in ["store.redb", "store.created"]
                .iter()
                .filter(|_| !has_incidents)
            {
                std::fs::remove_file(node.data().join(name)).unwrap();
            }

            let booted_at = Instant::now();
            boot_at(&mut node, &faketime, &format!("2025-{time}:00"));
            node.wait_log("ledger_converted");
            let year = node.get("/v1/targets/t0/uptime?over=365d");
            let report = report(&node, "--from 2025-10-01");

            // The target is still down, and the buckets round up to tenths of a second.
            let added = until_stopped + booted_at.elapsed();
            let expected = least_down..=least_down + added.as_millis() as i64 + 100;
            let context = format!("{time}, incidents: {has_incidents}: {year} {report}");
            let reported = &report["total"]["without_maintenance"];
            for down in [&year["down_ms"], &reported["down_ms"]] {
                assert!(
                    expected.contains(&down.as_i64().unwrap()),
                    "{expected:?}; {context}"
                );
            }
            let up = year["up_ms"].as_i64().unwrap();
            assert!(up.abs_diff(stored_up) <= 100, "{stored_up} ms; {context}");
        }
    }
}

#[test]
fn the_time_after_a_stop_during_an_outage_is_no_downtime_in_maintenance() {
    let Some(faketime) = testkit::program("ROUNDSMAN_TEST_FAKETIME", "faketime") else {
        return;
    };
    let targets = Targets::start();
    targets.set(0, Mode::Status503);
    let window = "maintenance: [{ name: work, cron: '0 12 15 10 *', for: 10s, zone: UTC }]";
    let mut node = Node::prepare(&[], &[], &format!("{window}\n{}", config(&targets, 1)));

    let started_at = Instant::now();
    boot_at(&mut node, &faketime, "2025-10-15 12:00:00");
    node.wait("it outlasts the window", || {
        millis(&node, "t0", "down_ms") > 2_000
    });
    node.stop();
    let running = started_at.elapsed().as_millis() as i64;
    std::fs::remove_dir_all(node.path("data/ledger")).unwrap();

    boot_at(&mut node, &faketime, "2025-11-02 12:00:00");
    node.wait_log("ledger_converted");
    let report = report(&node, "--month 2025-10");
    let down = report["total"]["with_maintenance"]["down_ms"].as_i64();
    assert!(
        (2_000..=running + 1_000).contains(&down.unwrap()),
        "{report}"
    );
}

#[test]
fn the_history_of_a_zone_from_before_the_ledger_keeps_its_downtime() {
    let Some(faketime) = testkit::program("ROUNDSMAN_TEST_FAKETIME", "faketime") else {
        return;
    };
    let targets = Targets::start();
    let config = format!(
        "defaults: {{ interval: 500ms, timeout: 400ms }}\n\
         targets: [{{ name: t0, http: '{}', from: {{ each: [eu, us], down_if: all }} }}]",
        targets.url(0)
    );
    let mut node = Node::prepare(&[], &[], &config);
    node.set_identity("zone: eu");
    boot_at(&mut node, &faketime, "2025-10-15 12:00:00");
    let figure = |node: &Node, key: &str| uptime(node, "t0")["zones"][0][key].as_i64();
    for (mode, key) in [
        (Mode::Up, "up_ms"),
        (Mode::Status503, "down_ms"),
        (Mode::Up, "up_ms"),
    ] {
        let before = figure(&node, key).unwrap_or(0);
        targets.set(0, mode);
        node.wait(key, || figure(&node, key) > Some(before + 2_500));
    }
    let before = figure(&node, "down_ms").expect("a zone");
    node.stop();
    std::fs::remove_dir_all(node.path("data/ledger")).unwrap();
    boot_at(&mut node, &faketime, "2025-10-15 14:00:00");
    node.wait_log("ledger_converted");
    // The history rounds each outage to tenths of a second.
    let after = figure(&node, "down_ms");
    assert!(
        after.is_some_and(|it| it.abs_diff(before) <= 100),
        "{before} ms, then {after:?}"
    );
}

#[test]
fn uptime_keeps_the_months_that_a_short_retention_removed_from_the_ledger_of_c1c009b0() {
    let Some(faketime) = testkit::program("ROUNDSMAN_TEST_FAKETIME", "faketime") else {
        return;
    };
    let downtimes = |node: &Node| {
        ["90d", "365d"].map(|over| {
            let uptime = node.get(&format!("/v1/targets/t0/uptime?over={over}"));
            uptime["down_ms"].as_i64().expect("a number")
        })
    };
    // Each directory has one outage in each month from June to October 2025, and a retention of one month.
    // 0.2.0 has recorded the months before the first with a ledger, and 0.3.0 has converted them and reported `before`.
    for (first_with_ledger, before) in [
        (6, [10_095, 14_495]),
        (7, [10_000, 14_500]),
        (9, [10_100, 14_500]),
    ] {
        let targets = Targets::start();
        let mut node = Node::prepare(&[], &[], &config(&targets, 1));
        node.set_identity("name: test, retention_months: 1");
        let archive = format!("ledger-since-month-{first_with_ledger}.tar.gz");
        unpack(&node, &Release::Ledger.file(&archive));
        let july = PathBuf::from(node.path("data/ledger/2025-07"));
        assert!(!july.exists());

        for time in ["2025-10-05 13:00:00", "2025-10-05 14:00:00"] {
            boot_at(&mut node, &faketime, time);
            node.wait("the months are converted", || {
                let uptime = node.get("/v1/uptime?over=365d");
                july.exists() && uptime["silent"].as_array().is_none_or(Vec::is_empty)
            });
            let after = downtimes(&node);
            // Weekly buckets round downtime up to seconds, so the year may shrink, but it must include June.
            let [quarter, year] = after;
            let is_kept = quarter.abs_diff(before[0]) <= 500
                && (quarter + 1_500..=before[1] + 500).contains(&year);
            assert!(is_kept, "{first_with_ledger}: {before:?}, then {after:?}");
            node.stop();
        }
    }
}
