//! A failure counts unless the other hosts on its path show that the node's own network is at fault.

use base::Duration;
use sim::{Invariant, Run, State};

use crate::script::{holds, received, simulate};

const HOME: &str = "end 200s\nsite home access=nat\nsite region\nsink mail private=true site=home";

fn is_paged_as_down(run: &Run, prefix: &str) -> bool {
    received(&run.record, prefix).any(|it| it.state == State::Down)
}

fn downtime(run: &Run, name: &str) -> Duration {
    let target = run.env.target(name).expect("a target");
    let uptimes = run
        .record
        .nodes
        .iter()
        .filter_map(|it| it.uptime.get(&target));
    uptimes.map(|it| it.down).max().unwrap_or_default()
}

#[track_caller]
fn assert_outage(text: &str) {
    let run = holds(text);
    assert!(downtime(&run, "shop") > Duration::from_secs(50), "{text}");
}

#[track_caller]
fn assert_gap(text: &str) {
    let run = holds(text);
    assert!(
        downtime(&run, "shop").is_zero() && !is_paged_as_down(&run, "shop"),
        "{text}"
    );
    assert!(
        received(&run.record, "shop").any(|it| it.state == State::Unchecked),
        "{text}"
    );
}

#[test]
fn an_outage_counts_although_the_only_public_sink_fails_with_it() {
    for witness in [
        "node n site=home\ntarget blog",
        "node n site=home\ntarget blog interval=60s",
        "node n site=home uplink=true",
        "node n site=home\nsink pager team=pay",
        "node n count=3",
    ] {
        assert_outage(&format!(
            "{HOME}\n{witness}\ntarget shop site=region\nsink chat site=region\n70s..140s blackout region"
        ));
    }
}

#[test]
fn one_silent_host_is_down_whatever_fails_on_other_paths() {
    for (kind, other) in [
        ("site=home", "30s.. offline home"),
        ("site=home", "70s..140s offline home"),
        ("vpn=true", "70s..140s blackout region"),
        ("ipv6=true", "70s..140s blackout region"),
        ("proxy=true", "70s..140s blackout region"),
    ] {
        assert_outage(&format!(
            "{HOME}\nnode n site=home\ntarget shop {kind}\nsink chat site=region\n70s..140s drop shop\n{other}"
        ));
    }
}

/// A shop and other targets whose names begin with `shop`, each on its own host.
fn machines(count: usize, settings: &str) -> String {
    let others = (1..count).map(|nth| format!("target shop{nth}x {settings}\n"));
    format!("target shop {settings}\n") + &String::from_iter(others)
}

#[test]
fn dead_machines_on_the_link_are_down_if_a_name_server_or_a_host_beyond_it_responds() {
    for witness in [
        "site home\nnode n site=home\nsink chat",
        "site home\nnode n site=home\nsink chat\nnode m count=2 site=home\n130s..430s kill m1",
        "site home\nnode n site=home\ntarget blog",
        "site home\nnode n site=home\ntarget blog vpn=true",
        "site home\nnode n site=home uplink=true",
        "site home resolver=true\nnode n site=home\n100s.. offline home",
    ] {
        for (count, pace) in [
            (4, "interval=3s timeout=2s"),
            (4, "fall=1"),
            (20, "interval=60s"),
        ] {
            let targets = machines(count, &format!("site=home {pace}"));
            let text = format!("end 560s\n{witness}\n{targets}130s..430s drop shop*");
            let run = holds(&text);
            for target in run
                .env
                .targets
                .iter()
                .filter(|it| it.name.starts_with("shop"))
            {
                assert!(
                    downtime(&run, &target.name) > Duration::from_secs(100),
                    "{text}"
                );
            }
            assert!(
                received(&run.record, "shop").all(|it| it.state != State::Unchecked),
                "{text}"
            );
        }
    }
}

#[test]
fn a_node_at_another_site_proves_the_link() {
    let targets = machines(4, "site=home from=home");
    assert_outage(&format!(
        "end 200s\nsite home\nnode far zone=far\nnode n site=home zone=home\n{targets}70s..140s drop shop*"
    ));
}

#[test]
fn an_unplugged_node_records_no_outage() {
    for pace in [
        "interval=3s timeout=2s",
        "interval=3s timeout=2s fall=1",
        "interval=10s",
    ] {
        for until in [75, 77, 78, 79, 80, 82, 95, 140] {
            let targets = machines(4, &format!("site=home {pace}"));
            let text = format!(
                "end 180s\nsite home resolver=true\nnode n site=home\nsink chat\n{targets}\
                 70s..{until}s drop shop*\n70s..{until}s offline home\n70s..{until}s no-dns home"
            );
            let run = holds(&text);
            let mut targets = run.env.targets.iter();
            assert!(
                targets.all(|it| downtime(&run, &it.name).is_zero()),
                "{text}"
            );
        }
    }
}

#[test]
fn a_lost_vpn_is_called_a_lost_uplink_only_if_the_internet_is_silent_too() {
    for (fault, reason) in [("no-vpn", "network unreachable"), ("offline", "no uplink")] {
        for (nodes, interval) in [(1, 3), (1, 60), (3, 10), (3, 60)] {
            let targets = machines(
                12,
                &format!("vpn=true subnet=branch interval={interval}s timeout=2s"),
            );
            let text = format!(
                "end 430s\nsite home resolver=true\nnode n site=home count={nodes}\nsink chat\n\
                 sink mail private=true site=home\n{targets}130s.. {fault} home"
            );
            let run = simulate(&text);
            // The known failures already list the early checks that a lost VPN causes.
            let mut violations = run.violations.iter();
            assert!(
                violations.all(|it| it.invariant == Invariant::NoBurst),
                "{text}"
            );
            let problems = received(&run.record, "shop").filter(|it| it.end.is_none());
            let mut reasons = Vec::from_iter(problems.map(|it| &*it.reason));
            reasons.dedup();
            assert_eq!(reasons, [reason], "{text}");
        }
    }
}

#[test]
fn hosts_that_accept_connections_and_then_hang_are_down() {
    assert_outage(&format!(
        "{HOME}\nnode n site=home\ntarget shop\ntarget blog\n70s..140s hang shop,blog"
    ));
}

#[test]
fn a_host_that_refuses_connections_proves_its_path() {
    assert_outage(&format!(
        "{HOME}\nnode n site=home\ntarget shop\ntarget wiki\ntarget blog\n\
         20s.. refuse blog\n70s..140s drop shop,wiki"
    ));
}

#[test]
fn a_host_that_died_earlier_does_not_make_the_next_outage_inconclusive() {
    for earlier in [
        "target old\n20s.. drop old",
        "sink chat site=region\n0s.. blackout region",
    ] {
        assert_outage(&format!(
            "{HOME}\nnode n site=home\ntarget shop\n{earlier}\n70s..140s drop shop"
        ));
    }
}

#[test]
fn a_host_on_another_path_proves_nothing_beyond_the_link() {
    for (kind, fault) in [
        ("vpn", "no-vpn"),
        ("ipv6", "no-ipv6"),
        ("proxy", "no-proxy"),
    ] {
        for uplink in [false, true] {
            assert_gap(&format!(
                "{HOME}\nnode n site=home uplink={uplink}\ntarget shop {kind}=true\ntarget wiki {kind}=true\n\
                 target blog\ntarget nas site=home\nsink chat\n70s..140s {fault} home"
            ));
        }
    }
}

#[test]
fn node_uplink_is_tested_on_each_path() {
    for (kind, fault) in [
        ("ipv6", "no-ipv6"),
        ("ipv6", "offline"),
        ("proxy", "offline"),
        ("vpn", "offline"),
    ] {
        let node = format!("{HOME}\nnode n site=home uplink=true\ntarget shop {kind}=true");
        assert_gap(&format!("{node}\n70s..140s {fault} home"));
    }
    for kind in ["ipv6", "proxy"] {
        assert_outage(&format!(
            "{HOME}\nnode n site=home uplink=true\ntarget shop {kind}=true site=region\n\
             target wiki {kind}=true site=region\n70s..140s blackout region"
        ));
    }
}

#[test]
fn a_target_that_ignores_the_uplink_records_its_loss() {
    let text = format!(
        "{HOME}\nnode n site=home uplink=true\ntarget shop ignore_uplink=true\ntarget blog\nsink chat\n\
         70s..140s offline home"
    );
    assert_outage(&text);
    assert!(downtime(&holds(&text), "blog").is_zero());
}

#[test]
fn packet_loss_on_the_nodes_own_link_causes_no_outage() {
    for (seed, permille) in (0..12).zip([300, 500, 700].into_iter().cycle()) {
        let witness = ["sink chat", "", "node far"][seed / 4];
        let text = format!(
            "{HOME}\nseed {seed}\nnode n site=home\n{witness}\ntarget shop\ntarget web count=9\n\
             target db\ntarget api\n30s..170s congest home permille={permille}"
        );
        let run = holds(&text);
        let is_paged = |name| is_paged_as_down(&run, name);
        assert!(
            !["shop", "web", "db", "api"].into_iter().any(is_paged),
            "{text}"
        );
    }
}

#[test]
fn a_target_that_dies_behind_a_lossy_link_is_notified() {
    let hosts = String::from_iter((0..30).map(|nth| format!("target host{nth}x\n")));
    let run = holds(&format!(
        "{HOME}\nnode n site=home\ntarget shop\n{hosts}30s.. congest home permille=500\n70s.. drop shop"
    ));
    assert!(received(&run.record, "shop").next().is_some());
}

#[test]
fn a_short_loss_causes_no_outage_although_only_targets_are_witnesses() {
    let hosts = String::from_iter(
        (0..8).map(|nth| format!("target host{nth}x fall=1 interval=3s timeout=2s\n")),
    );
    let run = holds(&format!(
        "{HOME}\nnode n site=home\n{hosts}30s..35s offline home\n70s..76s offline home"
    ));
    assert!(!is_paged_as_down(&run, "host"));
}

#[test]
fn a_sink_that_has_always_been_blocked_does_not_excuse_a_plugin() {
    assert_outage(&format!(
        "{HOME}\nnode n site=home\ntarget shop plugin=true\nsink chat site=region\n0s.. blackout region\n0s.. drop shop"
    ));
}

#[test]
fn a_pass_with_a_stale_address_does_not_end_an_outage() {
    let run = holds(&format!(
        "{HOME}\nnode n site=home\ntarget shop by_name=true\n20s..60s refuse shop\n50s..120s no-dns home"
    ));
    let ends = run.record.notifications.iter();
    let mut ends = ends.filter(|it| it.alerts.iter().any(|it| it.end.is_some()));
    let at = ends.next().map(|it| it.at.0 / 1_000_000);
    assert!(matches!(at, Some(120..150)), "{at:?}");
}

/// The checkers accept a false outage only if a real one looks the same to the node, and must be recorded.
#[test]
fn a_loss_that_leaves_no_evidence_has_the_results_of_a_real_outage() {
    let job = "site home\ntarget shop every=20s interval=1s cron=true";
    let resets = "site home resets=true\nsink chat";
    let wiped = "site home\nsite region\nsink chat site=region\n50s..65s wipe n";
    let plugin = "target shop plugin=true";
    for (deployment, outage) in [
        (job.to_owned(), "drop shop"),
        (
            format!("{resets}\ntarget shop every=20s interval=1s cron=true"),
            "drop shop\n60s..160s sink-down chat",
        ),
        (
            format!("{resets}\n{plugin}"),
            "refuse shop\n60s..160s sink-down chat",
        ),
        (
            format!("{wiped}\n{plugin}"),
            "refuse shop\n60s..160s blackout region",
        ),
    ] {
        let [lost, real] = ["offline home", outage].map(|fault| {
            holds(&format!(
                "end 220s\n{deployment}\nnode n site=home\nsink mail private=true site=home\n60s..160s {fault}"
            ))
        });
        assert!(
            downtime(&real, "shop") > Duration::from_secs(50),
            "{deployment}"
        );
        let error = downtime(&lost, "shop").abs_diff(downtime(&real, "shop"));
        assert!(error < Duration::from_secs(3), "{deployment}: {error:?}");
        assert!(is_paged_as_down(&real, "shop") && is_paged_as_down(&lost, "shop"));
    }
}

#[test]
fn a_sink_that_refused_before_an_earlier_loss_excuses_no_refusal() {
    assert_outage(&format!(
        "{HOME}\nnode n site=home\ntarget shop interval=5s\nsink chat
        10s.. sink-down chat\n30s..70s offline home\n110s.. refuse shop"
    ));
}
