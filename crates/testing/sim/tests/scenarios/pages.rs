//! What a person on call receives: one cause opens one incident, and another cause opens another.

use std::collections::BTreeSet;
use std::ops::Range;

use sim::{Invariant, Notification, Run, State};

use crate::script::{holds, received, simulate};

/// One node, and a cluster in which owners, standbys and senders differ.
const CLUSTERS: [&str; 2] = ["node n1", "node n count=5"];
const PAGER: &str = "sink pager keyed=true";

/// Runs a scenario in which all invariants must hold. Targets of one declaration share an address.
#[track_caller]
fn run(seconds: u64, parts: &[&str]) -> Run {
    holds(&format!(
        "seed 1\ndetail api\nend {seconds}s\n{}",
        parts.join("\n")
    ))
}

/// The messages about targets' outages and gaps.
fn messages(run: &Run) -> Vec<&Notification> {
    let all = run.record.notifications.iter();
    all.filter(|it| it.alerts.iter().any(|it| it.alertname == "TargetDown"))
        .collect()
}

fn second(message: &Notification) -> u64 {
    message.at.0 / 1_000_000
}

/// The seconds at which a pager rings: it gets a problem whose key is not open.
fn rings(run: &Run) -> Vec<u64> {
    let mut open = BTreeSet::new();
    let mut rings = Vec::new();
    for message in messages(run) {
        if message.closes_group {
            open.remove(&message.group);
        } else if message.alerts[0].end.is_none() && open.insert(message.group) {
            rings.push(second(message));
        }
    }
    rings
}

fn resolutions(run: &Run) -> Vec<u64> {
    let closing = messages(run).into_iter().filter(|it| it.closes_group);
    closing.map(second).collect()
}

fn reported_down(run: &Run) -> BTreeSet<&str> {
    let problems =
        received(&run.record, "").filter(|it| it.alertname == "TargetDown" && it.end.is_none());
    problems
        .filter(|it| it.state == State::Down)
        .map(|it| &*it.name)
        .collect()
}

#[track_caller]
fn assert_within(seconds: &[u64], expected: &[Range<u64>]) {
    let are_within = seconds
        .iter()
        .zip(expected)
        .all(|(at, range)| range.contains(at));
    assert!(
        seconds.len() == expected.len() && are_within,
        "{seconds:?}, expected {expected:?}"
    );
}

#[track_caller]
fn assert_once(seconds: &[u64], expected: Range<u64>) {
    assert_within(seconds, &[expected]);
}

/// From 60 s on, `name` fails for `down` seconds in each of `count` minutes.
fn crash_loop(name: &str, down: u64, count: u64) -> String {
    let step = |minute| format!("{}s..{}s refuse {name}\n", minute * 60, minute * 60 + down);
    (1..=count).map(step).collect()
}

#[test]
fn a_crash_loop_is_one_alert_until_the_target_is_stable() {
    for nodes in CLUSTERS {
        let restarts = "290s kill n*\n900s kill n*";
        let run = run(
            1_300,
            &[
                nodes,
                PAGER,
                "target shop",
                &crash_loop("shop", 30, 9),
                restarts,
            ],
        );
        assert_within(&rings(&run), &[60..70, 120..130, 180..190]);
        assert_within(&resolutions(&run), &[90..100, 150..160, 1_170..1_180]);
    }
}

#[test]
fn a_delay_adds_up_the_downtime_of_a_flapping_target() {
    let pager = "sink pager keyed=true after=210s";
    for nodes in CLUSTERS {
        // The eighth outage completes the delay. A status has the transitions of only four.
        let looping = run(
            700,
            &[nodes, pager, "target shop", &crash_loop("shop", 30, 9)],
        );
        assert_once(&rings(&looping), 484..514);
        let blips = run(
            900,
            &[nodes, pager, "target shop", &crash_loop("shop", 30, 3)],
        );
        assert_within(&rings(&blips), &[]);
    }
}

#[test]
fn a_lasting_outage_after_flapping_rings_again_and_its_end_resolves_both_alerts() {
    for nodes in CLUSTERS {
        let run = run(
            800,
            &[
                nodes,
                PAGER,
                "target shop",
                &crash_loop("shop", 30, 3),
                "300s..700s refuse shop",
            ],
        );
        assert_once(&rings(&run)[3..], 420..435);
        assert_within(&resolutions(&run)[2..], &[700..710, 700..710]);
    }
}

#[test]
fn each_outage_of_a_slow_crash_loop_rings_once() {
    let step = |nth| format!("{}s..{}s refuse shop\n", nth * 240, nth * 240 + 200);
    let steps: String = (1..8).map(step).collect();
    let run = run(2_000, &["node n1", PAGER, "target shop", &steps]);
    let expected = Vec::from_iter((1..8).map(|nth| nth * 240..nth * 240 + 10));
    assert_within(&rings(&run), &expected);
}

#[test]
fn restarts_during_maintenance_are_not_flapping() {
    let steps =
        "10s..230s put-window work targets=*\n300s..320s refuse shop\n400s..480s refuse shop";
    let run = run(
        600,
        &[
            "node n1",
            "sink pager keyed=true after=60s",
            "target shop",
            &crash_loop("shop", 30, 3),
            steps,
        ],
    );
    assert_once(&rings(&run), 460..470);
    assert_once(&resolutions(&run), 480..490);
}

#[test]
fn a_flapping_dependency_suppresses_only_while_it_is_down() {
    let targets = "target gateway\ntarget shop depends_on=gateway\n400s.. refuse shop";
    let run = run(
        450,
        &[
            "node n1",
            PAGER,
            targets,
            &crash_loop("gateway,shop", 30, 5),
        ],
    );
    assert_within(&rings(&run), &[60..75, 120..135, 180..195, 400..415]);
}

#[test]
fn sites_behind_one_proxy_are_one_incident_whatever_their_interval() {
    for nodes in CLUSTERS {
        for interval in [60, 300] {
            let sites =
                format!("target site count=20 interval={interval}s fall=2\n400s.. refuse site*");
            let run = run(500 + interval * 2, &[nodes, PAGER, &sites]);
            assert_eq!(rings(&run).len(), 1, "{nodes}, {interval} s");
            assert_eq!(reported_down(&run).len(), 20);
        }
    }
}

#[test]
fn a_group_accepts_targets_after_a_restart_and_behind_a_delay() {
    let sites = "target site count=20 interval=120s fall=1\n200s.. refuse site*\n250s kill n1";
    for pager in [PAGER, "sink pager keyed=true after=300s"] {
        let run = run(700, &["node n1", pager, sites]);
        assert_eq!(rings(&run).len(), 1, "{pager}");
        assert_eq!(reported_down(&run).len(), 20);
    }
}

#[test]
fn a_rack_that_fails_and_boots_is_one_incident_and_at_most_five_messages() {
    for nodes in CLUSTERS {
        for intervals in [&[3][..], &[60], &[10, 10, 30, 60]] {
            let mut rack = String::new();
            for (nth, interval) in (0..40).zip(intervals.iter().cycle()) {
                let booted = 400 + nth * 90 / 39;
                rack += &format!("target host{nth} subnet=rack interval={interval}s\n");
                rack += &format!("130s..{booted}s drop host{nth}\n");
            }
            let run = run(700, &[nodes, PAGER, &rack]);
            let seconds: Vec<u64> = messages(&run).into_iter().map(second).collect();
            assert!(seconds.len() <= 5, "{nodes}, {intervals:?}: {seconds:?}");
            assert_eq!(reported_down(&run).len(), 40);
            assert_eq!(rings(&run).len(), 1);
            assert_once(&resolutions(&run), 490..620);
        }
    }
}

/// A node that checks no other host of the rack's network takes it for lost, and yields its targets.
#[test]
fn a_rack_behind_a_gateway_is_one_incident_although_its_targets_change_owners() {
    for start in [127, 141, 143, 175] {
        let mut text =
            format!("seed 1\ndetail api\nend 700s\nsite dc\nnode n count=3 site=dc\n{PAGER}\n");
        // n3 owns neither of these, so it yields the rack. It has just returned, so the nodes that take
        // its targets are about to end their handovers of the same targets.
        text += "target other0 vpn=true subnet=rack interval=10s\n";
        text += "target other1 vpn=true subnet=rack interval=10s\n";
        text += &format!("30s..{}s stop n3\n", start - 15);
        for (nth, interval) in (0..40).zip([10, 30, 60].iter().cycle()) {
            let booted = 450 + nth * 90 / 39;
            text += &format!(
                "target srv{nth:02} vpn=true subnet=rack timeout=2s interval={interval}s\n"
            );
            text += &format!("{start}s..{booted}s drop srv{nth:02}\n");
        }
        let run = simulate(&text);
        assert_eq!(reported_down(&run).len(), 40);
        assert_eq!(rings(&run).len(), 1);
        assert!(messages(&run).len() <= 5, "from {start} s");
        // The known failures already list the early checks that a lost VPN causes.
        let mut violations = run.violations;
        violations.retain(|it| it.invariant != Invariant::NoBurst);
        assert_eq!(violations, [], "from {start} s");
    }
}

#[test]
fn recoveries_of_slow_targets_that_are_a_minute_apart_are_one_message() {
    let targets = "target early count=20 subnet=rack interval=120s
        target late subnet=rack
        130s..600s refuse early*
        130s..892s refuse late";
    let run = run(1_000, &["node n1", PAGER, targets]);
    let mut recoveries = messages(&run);
    recoveries.retain(|it| it.alerts[0].end.is_some());
    assert_eq!(recoveries.len(), 1);
}

#[test]
fn slow_targets_do_not_ring_again_when_the_fast_ones_have_recovered() {
    let targets = "target fast subnet=rack\ntarget slow count=20 subnet=rack interval=60s fall=2";
    let run = run(450, &["node n1", PAGER, targets, "130s..230s refuse *"]);
    assert!(reported_down(&run).len() > 1);
    assert_eq!(rings(&run).len(), 1);
    assert_eq!(resolutions(&run).len(), 1);
}

#[test]
fn a_failure_that_may_have_another_cause_rings_again() {
    let others = [
        // It has passed since the first alert.
        "target other subnet=rack\n160s.. refuse other",
        // It shares nothing.
        "target other interval=60s\n100s.. refuse other",
        // It goes down too late.
        "target other subnet=rack interval=60s fall=25\n100s.. refuse other",
        // It was silenced.
        "target other subnet=rack\n100s.. refuse other\n50s..300s silence other",
        // It is a job.
        "target other every=100s depends_on=router\n100s.. drop other",
    ];
    let first = "target router\ntarget first subnet=rack depends_on=router\n100s.. refuse first";
    for pager in [PAGER, "sink pager keyed=true after=120s"] {
        for other in others {
            let run = run(1_800, &["node n1", pager, first, other]);
            assert_eq!(rings(&run).len(), 2, "{pager}\n{other}");
        }
    }
}

#[test]
fn no_target_joins_the_alert_of_a_flapping_target_that_is_up() {
    let targets = "target shop subnet=rack
        target nas subnet=rack interval=60s
        181s.. refuse nas";
    let run = run(
        450,
        &["node n1", PAGER, targets, &crash_loop("shop", 30, 3)],
    );
    assert_once(&rings(&run)[3..], 300..380);
}

#[test]
fn a_gap_that_becomes_outages_is_reported_in_few_messages() {
    for interval in [10, 60] {
        let mut text =
            "site dc\nnode n count=3 site=dc\nsink pager keyed=true site=dc\n".to_owned();
        for nth in 0..24 {
            text += &format!("target site{nth} subnet=hoster interval={interval}s\n");
        }
        let run = run(800, &[&text, "130s..500s offline dc\n490s.. refuse site*"]);
        let seconds: Vec<u64> = messages(&run).into_iter().map(second).collect();
        assert!(
            seconds.iter().filter(|at| **at >= 500).count() <= 2,
            "{seconds:?}"
        );
        assert_eq!(reported_down(&run).len(), 24);
        // One for the gap, and one for the outages.
        assert_eq!(rings(&run).len(), 2, "{seconds:?}");
    }
}

#[test]
fn the_alert_is_about_the_dependency_whatever_its_interval() {
    // The settings of the gateway and of the shops, and the shops' bound T.
    let cases = [
        ("interval=300s", "interval=10s", 94),
        ("interval=60s timeout=10s", "interval=60s timeout=10s", 262),
        ("interval=300s", "interval=60s fall=1", 124),
        ("interval=300s", "interval=10s fall=9", 154),
    ];
    for nodes in CLUSTERS {
        for (gateway, shops, bound) in cases {
            for delay in [0, 60] {
                let text = format!(
                    "sink pager keyed=true after={delay}s
                    target gateway {gateway}
                    target shop count=6 depends_on=gateway {shops}
                    130s.. drop *"
                );
                let run = run(500, &[nodes, &text]);
                assert_eq!(reported_down(&run), ["gateway"].into(), "{nodes}\n{text}");
                assert_once(&rings(&run), 130..130 + bound + delay);
            }
        }
    }
}

#[test]
fn a_dependency_recovers_as_fast_as_it_went_down() {
    let targets = "target gateway interval=3600s\ntarget shop interval=5s depends_on=gateway";
    for nodes in CLUSTERS {
        for shop in [
            "100s.. refuse shop",
            "100s..160s refuse shop\n140s kill n*\n200s.. refuse shop",
        ] {
            let run = run(
                300,
                &[nodes, PAGER, targets, "100s..160s refuse gateway", shop],
            );
            assert_once(&resolutions(&run), 160..190);
            assert_within(&rings(&run), &[110..130, 160..230]);
        }
    }
}

#[test]
fn a_healthy_dependency_delays_no_alert_and_is_soon_left_alone() {
    let targets = "target gateway interval=300s\ntarget shop interval=10s depends_on=gateway";
    for nodes in CLUSTERS {
        let run = run(400, &[nodes, PAGER, targets, "100s.. refuse shop"]);
        assert_once(&rings(&run), 120..133);
        assert!(
            run.record.probes[0].len() <= 8,
            "{:?}",
            run.record.probes[0]
        );
    }
}

#[test]
fn extra_checks_do_not_turn_a_short_failure_of_a_dependency_into_an_outage() {
    let targets =
        "target gateway interval=60s\ntarget shop count=10 interval=60s depends_on=gateway";
    for nodes in CLUSTERS {
        let run = run(400, &[nodes, PAGER, targets, "130s..245s refuse *"]);
        assert_within(&rings(&run), &[]);
    }
}

#[test]
fn extra_checks_do_not_report_a_restart_that_a_dependent_tolerates_with_its_fall() {
    let targets = "target db interval=60s\ntarget shop interval=10s fall=9 depends_on=db";
    for nodes in CLUSTERS {
        let run = run(300, &[nodes, PAGER, targets, "130s..175s refuse *"]);
        assert_within(&rings(&run), &[]);
    }
}

#[test]
fn a_target_rings_the_pager_that_it_names_although_the_filter_excludes_it() {
    for cluster in CLUSTERS {
        let targets = "target blog\ntarget shop notify=pager";
        let outages = "30s..100s refuse blog\n200s..300s refuse shop";
        let run = run(
            400,
            &[cluster, "sink pager keyed=true team=pay", targets, outages],
        );
        assert!(matches!(rings(&run)[..], [200..300]), "{:?}", rings(&run));
    }
}

#[test]
fn a_long_timeout_does_not_delay_the_alert_of_a_refusing_target_that_joins_a_group() {
    let targets = "target first interval=1s timeout=1s fall=1 subnet=rack
        target slow count=10 interval=20s timeout=16s fall=1 subnet=rack";
    let run = run(300, &["node n1", PAGER, targets, "100s.. refuse *"]);
    let last = second(messages(&run).last().unwrap());
    assert!(rings(&run).len() == 1 && last < 147, "{last}");
}
