//! Reports for the time in which an older release ran.

use std::path::PathBuf;
use std::process::Command;
use std::time::Instant;

use super::{assert_down, boot_at, boot_program_at, fail_and_recover, lasting, outage, report};
use crate::cluster::config;
use crate::history::{millis, uptime};
use crate::support::node::Node;
use crate::support::process::{released, run};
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
    assert_down(&lasting(&node, "--month 2025-10")[1], duration, 1);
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
#[ignore = "builds the released programs"]
fn downtime_survives_an_upgrade_a_rollback_and_another_upgrade() {
    let Some(faketime) = testkit::program("ROUNDSMAN_TEST_FAKETIME", "faketime") else {
        return;
    };
    for commit in ["bc4e453", "f063056", "ce347832", "c1c009b0"] {
        let (old, targets) = (released(commit), Targets::start());
        let mut node = Node::prepare(&[], &[], &config(&targets, 1));
        let new_outage = |node: &Node| {
            let before = millis(node, "t0", "down_ms");
            fail_and_recover(&targets, node, 1_500);
            millis(node, "t0", "down_ms") - before
        };
        // The history rounds each outage to tenths of a second.
        let is_near =
            |found: Option<i64>, expected| found.is_some_and(|it| it.abs_diff(expected) <= 300);
        let reported = |node: &Node| {
            lasting(node, "--month 2025-10")[1]["without_maintenance"]["down_ms"].as_i64()
        };
        let upgrade = |node: &mut Node, time| {
            boot_at(node, &faketime, time);
            // 0.3.0 writes the ledger itself.
            if commit != "c1c009b0" {
                node.wait_log("ledger_converted");
            }
        };

        boot_program_at(&mut node, old.as_ref(), &faketime, "2025-10-15 10:00:00");
        let first = new_outage(&node);
        node.stop();

        upgrade(&mut node, "2025-10-15 11:00:00");
        assert!(is_near(reported(&node), first), "{commit}: {first} ms");
        let second = new_outage(&node);
        node.stop();

        boot_program_at(&mut node, old.as_ref(), &faketime, "2025-10-15 12:00:00");
        let kept = millis(&node, "t0", "down_ms");
        // 0.1.0 cannot read the later format of the history.
        let readable = first + if commit == "bc4e453" { 0 } else { second };
        assert!(kept >= readable - 300, "{commit}: {kept} of {readable} ms");
        let all = first + second + new_outage(&node);
        node.stop();

        upgrade(&mut node, "2025-10-15 13:00:00");
        node.stop();
        node.write_config("targets: []");
        boot_at(&mut node, &faketime, "2027-06-02 12:00:00");
        let found = reported(&node);
        assert!(is_near(found, all), "{commit}: {found:?} of {all} ms");
    }
}

#[test]
#[ignore = "builds the released programs"]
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
    // 0.2.0 records the months before this one, and 0.3.0 converts them.
    for first_with_ledger in [6, 7, 9] {
        let targets = Targets::start();
        let mut node = Node::prepare(&[], &[], &config(&targets, 1));
        let mut commit = "ce347832";
        let mut before = [0; 2];
        for month in 6..=10 {
            if month == first_with_ledger {
                commit = "c1c009b0";
                node.set_identity("name: test, retention_months: 1");
            }
            // The last 90 days include the outage in July.
            let day = if month == 10 { 5 } else { 20 };
            let time = format!("2025-{month:02}-{day:02} 12:00:00");
            boot_program_at(&mut node, released(commit).as_ref(), &faketime, &time);
            fail_and_recover(&targets, &node, 1_500);
            before = downtimes(&node);
            node.stop();
        }
        let july = PathBuf::from(node.path("data/ledger/2025-07"));
        assert!(!july.exists());

        for time in ["2025-10-05 13:00:00", "2025-10-05 14:00:00"] {
            boot_at(&mut node, &faketime, time);
            let after = downtimes(&node);
            // Weekly buckets round downtime up to seconds, so the year may shrink, but it must include June.
            let [quarter, year] = after;
            let is_kept = quarter.abs_diff(before[0]) <= 500
                && (quarter + 1_500..=before[1] + 500).contains(&year);
            assert!(is_kept, "{first_with_ledger}: {before:?}, then {after:?}");
            node.wait("July is stored", || july.exists());
            node.stop();
        }
    }
}
