//! Whatever pages is listed: gaps, lost nodes, lost zones and uplink losses.

use std::collections::BTreeSet;

use std::ops::RangeInclusive;

use health::journal::GAPS_MAX;
use sim::{OtherIncident, Run};
use world::EPOCH_MS;

use crate::script::{holds, received, simulate};

fn second(stamp: i64) -> i64 {
    (stamp - EPOCH_MS.cast_signed()) / 1_000
}

/// The incidents other than outages, which all running nodes must agree on.
#[track_caller]
fn listed(run: &Run) -> &[OtherIncident] {
    let nodes = run.record.nodes.iter();
    let mut running = nodes.filter(|it| it.boot(run.env.end()).is_some());
    let first = &running.next().expect("a running node").other_incidents;
    running.for_each(|it| assert_eq!(it.other_incidents, *first));
    first
}

#[track_caller]
fn only<'a>(run: &'a Run, kind: &str, name: &str) -> &'a OtherIncident {
    let all = listed(run).iter();
    match Vec::from_iter(all.filter(|it| it.kind == kind && *it.name == *name))[..] {
        [only] => only,
        _ => panic!("not one {kind} of {name}: {:#?}", listed(run)),
    }
}

#[track_caller]
fn assert_span(
    incident: &OtherIncident,
    began: RangeInclusive<i64>,
    (ended, how): (RangeInclusive<i64>, &str),
) {
    let has_ended = |(at, ending)| ended.contains(&second(at)) && ending == how;
    let stored = &incident.stored;
    assert!(
        began.contains(&second(stored.began)) && stored.ended.is_some_and(has_ended),
        "{incident:?}"
    );
}

/// Whether each notification was a recovery.
fn notified(incident: &OtherIncident) -> Vec<bool> {
    Vec::from_iter(incident.stored.notifications.iter().map(|it| it.2))
}

/// Two nodes in the cloud, and one in an office with a target of its own.
const OFFICE: &str = "detail api\nsite office\nnode a count=2 zone=cloud\n\
    node b site=office zone=office\ntarget web\ntarget db from=office\n";
/// A single node, whose uplink a sink on its own network does not depend on.
const HOME: &str = "detail api\nsite home\nnode n site=home\ntarget web\nsink chat team=pay\n";
const MAIL: &str = "sink mail private=true site=home\n";

#[test]
fn a_lost_zone_its_node_and_its_gaps_are_listed_once_with_or_without_a_sink() {
    for sink in ["", "sink hook\n"] {
        for restarts in [
            "",
            "100s kill a1\n120s stop a2",
            "100s kill a*",
            "100s.. kill a1",
        ] {
            let run = holds(&format!(
                "{OFFICE}end 260s\n{sink}30s..180s kill b\n{restarts}"
            ));
            for (kind, name) in [("node", "b"), ("zone", "office"), ("gap", "db")] {
                assert_span(only(&run, kind, name), 30..=50, (180..=200, "recovered"));
            }
            assert!(only(&run, "gap", "db").cause.contains("office"));
            let expected: &[bool] = if sink.is_empty() { &[] } else { &[false, true] };
            assert_eq!(notified(only(&run, "zone", "office")), expected);
        }
    }
}

#[test]
fn a_node_that_both_sides_of_a_partition_miss_is_one_incident() {
    let run = holds(
        "detail api\nend 260s\nnode n count=5\ntarget web\nsink hook\n\
         20s..120s partition n1,n2\n20s..180s kill n5",
    );
    assert_span(only(&run, "node", "n5"), 20..=50, (180..=195, "recovered"));
    assert!(listed(&run).iter().all(|it| it.stored.ended.is_some()));
}

#[test]
fn a_node_that_is_cut_off_lists_its_uplink_but_no_gaps_of_targets_that_others_check() {
    let run = holds(&format!(
        "{OFFICE}end 260s\nsink hook\n30s..180s offline office"
    ));
    assert_span(only(&run, "uplink", "b"), 30..=50, (180..=195, "recovered"));
    only(&run, "gap", "db");
    assert!(listed(&run).iter().all(|it| &*it.name != "web"));
}

#[test]
fn an_uplink_loss_of_ten_seconds_is_listed_from_its_start_although_nobody_can_be_notified() {
    let run = holds(&format!(
        "{HOME}end 200s\n20s..26s offline home\n60s..140s offline home"
    ));
    assert_span(only(&run, "uplink", "n"), 60..=80, (140..=150, "recovered"));
    assert_span(only(&run, "gap", "web"), 60..=80, (140..=155, "recovered"));
    assert_eq!(run.record.notifications, []);
}

#[test]
fn an_uplink_loss_continues_across_a_restart_but_not_while_the_node_is_off() {
    for action in ["kill", "stop"] {
        let run = holds(&format!(
            "{HOME}end 260s\n30s..200s offline home\n100s {action} n"
        ));
        assert_span(only(&run, "uplink", "n"), 30..=50, (200..=210, "recovered"));
        let run = holds(&format!(
            "{HOME}end 700s\n30s..200s offline home\n150s..600s {action} n"
        ));
        assert_span(only(&run, "uplink", "n"), 30..=50, (100..=152, "unknown"));
    }
}

#[test]
fn an_incident_ends_when_its_node_is_forgotten_or_its_target_is_paused_or_deleted() {
    for (step, kind, name, ending) in [
        ("forget b by=a1", "node", "b", "deleted"),
        ("pause db by=a1", "gap", "db", "paused"),
        ("delete api by=a1", "gap", "api", "deleted"),
    ] {
        let run = holds(&format!(
            "{OFFICE}end 200s\ntarget api from=office api=true\n5s put api by=a1\n30s.. kill b\n120s.. {step}"
        ));
        assert_span(only(&run, kind, name), 30..=50, (120..=130, ending));
    }
}

#[test]
fn the_recovery_of_a_gap_has_the_times_of_the_gap_even_after_a_restart() {
    for restart in ["", "120s kill n"] {
        let run = holds(&format!(
            "{HOME}{MAIL}end 260s\n60s..180s offline home\n{restart}"
        ));
        let gap = only(&run, "gap", "web");
        assert_span(gap, 60..=75, (180..=200, "recovered"));
        assert_eq!(notified(gap), [false, true]);
        let last = received(&run.record, "web").last().unwrap();
        assert_eq!(last.incident, Some("gap"));
        assert_eq!(last.shown.0, gap.stored.began);
        assert!(last.shown.1.unwrap().abs_diff(gap.stored.ended.unwrap().0) <= 1_000);
    }
}

#[test]
fn a_gap_starts_between_the_last_result_and_the_first_check_without_one() {
    for nodes in [1, 3] {
        let run = holds(&format!(
            "detail api\nend 700s\nsite home\nnode n count={nodes} site=home\nsink chat team=pay\n{MAIL}\
             target web interval=60s timeout=5s\n100s..500s offline home"
        ));
        let mut probes = run.record.probes[0].iter().map(|it| it.at.0 / 1_000_000);
        let first = i64::try_from(probes.find(|at| *at >= 100).unwrap()).unwrap();
        let began = first - 61..=first + 20;
        assert_span(
            only(&run, "gap", "web"),
            began.clone(),
            (500..=570, "recovered"),
        );
        let shown = Vec::from_iter(received(&run.record, "web").map(|it| second(it.shown.0)));
        assert!(
            shown.len() == 2 && shown.iter().all(|it| began.contains(it)),
            "{shown:?}"
        );
    }
}

#[test]
fn a_gap_that_turns_into_an_outage_gets_a_new_key_and_closes_as_that_outage() {
    for restarts in ["", "220s kill a*", "220s.. kill a1", "220s.. kill a2"] {
        let run = holds(&format!(
            "detail api\nend 320s\nnode a count=3 zone=cloud\nnode b zone=office\n\
             target db from=office team=pay\nsink hook team=pay\n\
             30s..150s kill b\n100s..260s refuse db\n{restarts}"
        ));
        let outage = &run.record.nodes[2].incidents.last().unwrap()[&0][0];
        let gap = only(&run, "gap", "db");
        assert_eq!(gap.stored.ended, Some((outage.began, "down")));
        assert_eq!(notified(gap), [false]);
        assert!(outage.notifications.last().unwrap().2);
        let alerts = Vec::from_iter(received(&run.record, "db"));
        let (first, last) = (alerts[0], alerts[alerts.len() - 1]);
        assert_eq!(
            (first.incident, last.incident),
            (Some("gap"), Some("outage"))
        );
        assert_ne!(first.key, last.key);
        assert_ne!(first.group, last.group);
        let ends = alerts.iter().filter(|alert| alert.end.is_some());
        let ends = BTreeSet::from_iter(ends.map(|alert| &alert.key));
        assert_eq!(ends, [&first.key, &last.key].into());
        assert_eq!(last.shown, (outage.began, outage.ended.map(|it| it.0)));
    }
}

#[test]
fn an_outage_stays_an_outage_while_no_node_can_check_the_target() {
    let run = holds(&format!(
        "{OFFICE}end 260s\nsink hook\n20s..100s refuse db\n60s..180s kill b"
    ));
    assert!(received(&run.record, "db").all(|it| it.incident == Some("outage")));
    assert!(listed(&run).iter().all(|it| it.kind != "gap"));
}

#[test]
fn a_mass_gap_is_recorded_within_its_bound() {
    let count = GAPS_MAX + 500;
    let run = simulate(&format!(
        "{HOME}end 140s\ntarget many count={count} interval=20s fall=1\n30s.. offline home"
    ));
    let gaps = listed(&run).iter().filter(|it| it.kind == "gap");
    assert_eq!(gaps.count(), GAPS_MAX);
    only(&run, "uplink", "n");
}

#[test]
fn every_alert_about_a_target_node_or_zone_has_an_incident_that_lists_its_sink() {
    for faults in [
        "30s..150s kill b",
        "30s..150s offline office",
        "30s..150s offline office\n100s..200s refuse db",
        "30s..150s partition b\n60s..200s refuse web",
        "30s..150s kill a1\n90s..180s offline office",
        "30s..90s offline office\n120s..190s offline office",
    ] {
        let run = holds(&format!(
            "{OFFICE}end 320s\nsink hook\nsink mail private=true site=office\n{faults}"
        ));
        assert_ne!(run.record.notifications, []);
        let outages = run.record.nodes[0].incidents.last().unwrap();
        for request in &run.record.notifications {
            for alert in request.alerts.iter().filter(|it| it.incident.is_some()) {
                let others = listed(&run).iter();
                let others =
                    others.filter(|it| Some(it.kind) == alert.incident && it.name == alert.name);
                let target = run
                    .env
                    .target(&alert.name)
                    .filter(|_| alert.incident == Some("outage"));
                let outages = target.and_then(|it| outages.get(&it)).into_iter().flatten();
                let all = others.map(|it| &it.stored).chain(outages);
                let mut sent = all.flat_map(|it| &it.notifications);
                let at = i64::try_from(request.at.0 / 1_000_000).unwrap();
                let is_it = |it: &(i64, usize, bool)| {
                    (it.1, it.2) == (request.sink, alert.end.is_some())
                        && second(it.0).abs_diff(at) <= 2
                };
                assert!(
                    sent.any(is_it),
                    "{faults}: {alert:?} at {at}\n{:#?}",
                    listed(&run)
                );
            }
        }
        assert!(
            listed(&run).iter().all(|it| it.stored.ended.is_some()),
            "{faults}"
        );
    }
}

#[test]
fn a_node_that_wakes_briefly_between_two_sleeps_reports_no_gap() {
    for (nodes, rule) in [(2, "interval=5s"), (3, "interval=30s fall=1")] {
        for asleep_again in [217.4, 218.4, 220.9] {
            let run = holds(&format!(
                "end 350s\nnode n count={nodes}\ntarget web count=3 {rule}\nsink mail
                103s..216.851s stall n1\n{asleep_again}s..307.3s stall n1"
            ));
            assert_eq!(received(&run.record, "web").count(), 0);
            let incidents = listed(&run);
            assert!(
                incidents.iter().all(|it| it.kind == "node"),
                "{incidents:#?}"
            );
        }
    }
}
