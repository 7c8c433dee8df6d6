//! What sinks receive when nodes restart, uplinks fail or routers reset connections during an incident.

use sim::{Run, State};

use crate::script::{alerts, holds, parse, received, simulate};

/// The seconds at which sinks received recoveries for the names that start with `prefix`.
fn recoveries(run: &Run, prefix: &str) -> Vec<u64> {
    let ends = alerts(run, prefix).into_iter().filter(|it| !it.1);
    ends.map(|it| it.0).collect()
}

/// The seconds at which sinks received a notification that reports some target as down.
fn downs(run: &Run) -> Vec<u64> {
    let requests = run.record.notifications.iter();
    let downs = requests.filter(|it| it.alerts.iter().any(|it| it.state == State::Down));
    downs.map(|it| it.at.0 / 1_000_000).collect()
}

/// The states reported by the alerts whose name starts with `prefix`.
fn states(run: &Run, prefix: &str) -> Vec<State> {
    received(&run.record, prefix).map(|it| it.state).collect()
}

fn has_downtime(run: &Run) -> bool {
    let mut uptimes = run.record.nodes.iter().flat_map(|it| it.uptime.values());
    uptimes.any(|it| !it.down.is_zero())
}

#[test]
fn a_restart_loop_does_not_postpone_the_alert_about_a_gap() {
    for (nodes, action) in [(1, "kill"), (1, "stop"), (3, "kill")] {
        let mut text = format!(
            "end 200s\nnode n count={nodes}\nnode far zone=far\n\
             target db from=far interval=10s team=pay\nsink hook team=pay\n30s.. kill far\n"
        );
        for at in (50..200).step_by(20) {
            text += &format!("{at}s {action} n*\n");
        }
        let first = alerts(&holds(&text), "db").first().copied();
        assert!(matches!(first, Some((..=125, true))), "{first:?}\n{text}");
    }
}

/// The checkers know only configured zones, so they judge the same scenario with a zone of one node.
#[test]
fn a_target_of_one_node_alerts_like_one_of_a_zone_that_has_only_that_node() {
    for faults in [
        "100s..200s refuse db",
        "100s..300s kill nas",
        "60s..400s refuse db\n150s..300s kill nas",
        "100s stop nas\n150s kill n1",
        "100s.. kill n*\n200s..300s refuse db",
    ] {
        let scenario = |nas: &str, from: &str| {
            format!(
                "end 600s\nnode n count=2\nnode nas {nas}\n\
                 target db from={from} interval=10s team=pay\nsink hook team=pay\n{faults}\n"
            )
        };
        let with_zone = holds(&scenario("zone=far", "far"));
        let with_node = simulate(&scenario("", "@nas"));
        let expected = alerts(&with_zone, "db");
        let found = alerts(&with_node, "db");
        assert_eq!(found.len(), expected.len(), "{faults}: {found:?}");
        for (found, expected) in found.iter().zip(&expected) {
            let is_like = found.1 == expected.1 && found.0.abs_diff(expected.0) <= 10;
            assert!(is_like, "{faults}: {found:?} instead of {expected:?}");
        }
        assert_eq!(downs(&with_node), downs(&with_zone), "{faults}");
    }
}

#[test]
fn a_lost_uplink_causes_one_alert_within_three_intervals_and_a_minute() {
    for (nodes, interval) in [(1, 60), (3, 10), (7, 60), (20, 30)] {
        let limit = 90 + 3 * interval + 60;
        let run = holds(&format!(
            "end {limit}s\nsite home\nnode n count={nodes} site=home\n\
             target web interval={interval}s timeout=5s\nsink mail private=true site=home\n\
             sink switch\n90s.. offline home"
        ));
        assert_eq!(alerts(&run, "web").len(), 1, "{nodes} nodes, {interval}s");
    }
}

#[test]
fn the_switch_does_not_wait_for_sinks_to_which_no_alert_about_a_gap_is_due() {
    let run = holds(
        "end 900s\nsite cloud\nsite office\nnode a count=2 site=cloud zone=cloud\n\
         node b site=office zone=office\ntarget db count=4 interval=60s fall=5 from=cloud\n\
         sink mail private=true site=cloud\nsink switch alive=true\n\
         sink escalation after=1800s\nsink other team=pay\n100s..600s offline cloud\n590s.. error db*",
    );
    let calls = run.record.alive_calls.iter().map(|it| it.0.0 / 1_000_000);
    let next = calls.filter(|at| *at >= 600).min();
    assert!(matches!(next, Some(..=660)), "{next:?}");
    // Otherwise the verdicts would have ended a wait.
    let verdicts = Vec::from_iter(downs(&run).into_iter().filter(|at| *at >= 590));
    assert!(matches!(verdicts.first(), Some(780..)), "{verdicts:?}");
}

#[test]
fn the_return_of_an_uplink_during_a_check_causes_no_alert() {
    for (nodes, until) in [(1, 380), (3, 380), (7, 270)] {
        let run = holds(&format!(
            "end 600s\nsite a\nnode a count={nodes} site=a\n\
             target web count=20 interval=60s timeout=10s\nsink hook\n100s..{until}s offline a"
        ));
        assert_eq!(alerts(&run, "web"), [], "{nodes} nodes");
    }
    let run = holds(
        "seed 1\nend 900s\nsite a\nnode a site=a zone=a\nnode b zone=b\n\
         target web2 interval=60s timeout=10s from=a\nsink hook\n100s..700s offline a",
    );
    assert_eq!(alerts(&run, "web"), []);
}

#[test]
fn no_alert_is_sent_while_nodes_without_dns_pass_a_target_on_to_a_node_with_dns() {
    let run = holds(
        "seed 1\nend 1400s\nsite a\nsite b\nnode a count=5 site=a\nnode b count=2 site=b\n\
         target web count=12 interval=60s timeout=10s fall=1 by_name=true\nsink hook\n0s.. no-dns a",
    );
    assert_eq!(alerts(&run, "web"), []);
}

#[test]
fn a_rolling_restart_delays_the_alert_about_an_outage_by_less_than_20_seconds() {
    // Each target has its own address, because one that joins a group waits for the others.
    let targets =
        String::from_iter((1..=6).map(|n| format!("target web{n} interval=60s fall=5\n")));
    let first = |restarts: &str| {
        let run = holds(&format!(
            "end 500s\nnode a count=3\n{targets}sink hook\n\
             100s.. refuse web*\n{restarts}"
        ));
        Vec::from_iter((1..=6).map(|n| alerts(&run, &format!("web{n}"))[0].0))
    };
    for action in ["stop", "kill"] {
        let restarts = format!("250s {action} a1\n270s {action} a2\n290s {action} a3");
        for (with, without) in first(&restarts).into_iter().zip(first("")) {
            assert!(with < without + 20, "{action}: {with}, {without}");
        }
    }
}

#[test]
fn a_restart_of_all_nodes_at_once_does_not_delay_the_alert_about_an_outage() {
    for (nodes, action) in [(2, "stop"), (3, "stop"), (3, "kill"), (5, "kill")] {
        let run = holds(&format!(
            "end 1300s\nnode n count={nodes} zone=a\nnode far zone=far\nsink hook\n\
             target web count=12 interval=300s from=a\n\
             310s.. refuse web*\n750s..753s {action} n*"
        ));
        let alerts = alerts(&run, "web");
        let is_timely = alerts.iter().all(|it| it.0 < 310 + 3 * 300 + 20);
        assert!(alerts.len() == 12 && is_timely, "{action}: {alerts:?}");
    }
}

#[test]
fn a_saved_streak_is_ignored_if_a_peer_has_checked_the_target_since() {
    for steps in [
        "140s..170s kill n1\n170s..185s refuse web*",
        "140s..400s kill n1\n397s..400s stop n2\n400s..410s refuse web*",
        "139s..150s drain n1\n397s..400s kill n*\n400s..410s refuse web*",
    ] {
        let run = holds(&format!(
            "end 500s\nnode n count=2\ntarget web count=12 interval=20s\nsink hook\n\
             100s..140s refuse web*\n{steps}"
        ));
        assert_eq!(alerts(&run, "web"), [], "{steps}");
    }
}

#[test]
fn a_restart_of_the_healthy_zone_does_not_turn_a_partial_outage_into_a_full_one() {
    for at in [250, 270, 290] {
        let run = holds(&format!(
            "end 500s\nnode a count=2 zone=a\nnode b zone=b\nsink hook\n\
             target web count=6 each=all interval=60s\n\
             100s.. refuse web* by=a1,a2\n{at}s..{}s stop b",
            at + 3
        ));
        let mut all = received(&run.record, "");
        assert!(all.all(|it| it.alertname != "TargetDown"), "{at}");
    }
}

#[test]
fn losing_a_node_of_the_healthy_zone_during_a_partial_outage_sends_no_target_down_alert() {
    for (fall, steps) in [
        (1, "170s..175s stop b1"),
        (3, "290s..295s stop b1"),
        (3, "290s..293s kill b1,b2"),
        (3, "290s.. kill b1"),
    ] {
        let run = holds(&format!(
            "end 500s\nnode a count=2 zone=a\nnode b count=2 zone=b\nsink hook\n\
             target web count=12 each=all interval=60s fall={fall}\n\
             100s.. refuse web* by=a1,a2\n{steps}"
        ));
        let mut warned = received(&run.record, "web");
        assert!(warned.all(|it| it.alertname != "TargetDown"), "{steps}");
    }
}

#[test]
fn a_node_that_reconnects_sends_no_outdated_alert_about_targets_with_long_intervals() {
    holds(
        "end 450s\nnode n1\nnode n3\ntarget db1 interval=60s\nsink hook\n142.6s..409.9s stall n3",
    );
    holds(
        "end 540s\nsite office\nnode n1\nnode n2 site=office\ntarget db count=8 interval=30s site=office\n\
         sink pager\nsink mail private=true site=office\n178.83s..453.12s offline office",
    );
}

#[test]
fn an_outage_is_notified_in_time_if_its_zone_is_lost_before_the_verdict() {
    holds(
        "end 270s\nsite cloud\nnode n1 site=cloud zone=cloud\nnode n3\nsink pager team=pay\n\
         target api2 from=cloud interval=30s team=pay\n107s.. drop api2\n179.1s..216.3s offline cloud",
    );
}

#[test]
fn an_alert_group_closes_after_its_alerts_are_resolved_on_different_sides_of_a_partition() {
    let text = "seed 468\nend 480s\nsite cloud\nsite office delay=0.02s\nsite home delay=0.06s loss=5\n\
         node n1 zone=cloud\nnode n2 site=office zone=office\nnode n3 site=home zone=home\n\
         target web count=6 each=any interval=30s team=web\n\
         target job count=2 cron=true every=20s fall=2 interval=1s site=cloud team=pay\n\
         sink hook\nsink pager keyed=true team=pay\n\
         71.758s..373.498s blackout cloud\n146.912s..407.788s partition n3";
    holds(text);
    holds(&format!("{text}\n404s stop n*"));
}

#[test]
fn an_uplink_that_returns_during_a_check_marks_no_target_down_even_with_fall_1() {
    // This test needs the uplink to return during the first check that starts while the site is offline. The
    // time of that check depends on the schedule, so try many times for the uplink's return.
    for until in (103..170).step_by(3) {
        let run = holds(&format!(
            "end 300s\nsite a\nnode a site=a\ntarget web interval=60s timeout=10s fall=1\n\
             sink hook\n100s..{until}s offline a"
        ));
        let is_lost = |it: &&sim::Probe| it.response == sim::Response::Missing;
        let lost = run.record.probes[0].iter().find(is_lost);
        if lost.is_some_and(|it| it.at.0 / 1_000_000 + 3 < until) {
            assert_eq!(alerts(&run, "web"), [], "until {until}s");
        }
    }
}

#[test]
fn the_alert_about_a_failing_target_is_not_postponed_when_the_checking_zone_is_lost() {
    for (nodes, lost) in [(1, 130), (1, 179), (3, 179)] {
        let run = holds(&format!(
            "end 300s\nsite cloud\nnode far count={nodes} site=cloud zone=cloud\nnode n count=4\n\
             target api2 from=cloud interval=30s team=pay\nsink pager team=pay\n\
             107s.. drop api2\n{lost}s.. blackout cloud"
        ));
        assert!(
            matches!(alerts(&run, "api")[..], [(..=220, true)]),
            "{lost}s"
        );
    }
}

#[test]
fn a_sinks_alert_delay_does_not_restart_when_an_unchecked_target_turns_out_to_be_down() {
    let run = holds(
        "end 800s\nnode a zone=a\nnode b zone=b\ntarget db from=a interval=10s team=pay\n\
         sink pager team=pay after=300s\n100s.. refuse db\n101s..350s kill a",
    );
    assert!(matches!(alerts(&run, "db")[..], [(..=420, true)]));
}

#[test]
fn an_outage_that_has_ended_in_a_disconnected_site_is_not_notified_when_the_site_reconnects() {
    for (interval, healed) in [(20, 295), (30, 275), (60, 290), (60, 298)] {
        let run = holds(&format!(
            "end 500s\nsite office\nnode c count=2 zone=cloud\nnode o site=office zone=office\n\
             target db count=4 from=office site=office interval={interval}s\n\
             sink hook\nsink mail private=true site=office\n\
             30s..300s offline office\n40s..{healed}s error db*"
        ));
        let hook = run.record.notifications.iter().filter(|it| it.sink == 0);
        let mut alerts = hook.flat_map(|it| &it.alerts);
        assert!(
            !alerts.any(|it| it.name.starts_with("db")),
            "{interval}s, {healed}s"
        );
    }
}

#[test]
fn a_laptop_that_wakes_before_its_network_marks_no_target_down_even_with_fall_1() {
    for until in (150..180).step_by(3) {
        let run = holds(&format!(
            "end 260s\nsite home\nnode vps zone=vps\nnode laptop site=home zone=home\n\
             target web count=4 from=home interval=5s timeout=2s fall=1\nsink hook\n\
             100s..{until}s stall laptop\n100s..{}s offline home",
            until + 3
        ));
        assert!(!states(&run, "web").contains(&State::Down), "{until}s");
    }
}

#[test]
fn an_earlier_loss_of_a_zone_does_not_count_towards_a_sinks_alert_delay() {
    let passed = ("a", "100s..115s kill a\n240s..530s refuse db*");
    let covered = ("a,b", "100s..600s kill a\n601s..860s refuse db*");
    for (zones, steps) in [passed, covered] {
        let run = holds(&format!(
            "end 1200s\nnode a zone=a\nnode b zone=b\nsink pager team=pay after=300s\n\
             target db count=8 from={zones} interval=100s team=pay\n{steps}"
        ));
        assert_eq!(alerts(&run, "db"), [], "{steps}");
    }
}

#[test]
fn a_recovery_is_delivered_in_time_although_the_sink_rejects_six_other_recoveries() {
    crate::script::has_no_new_failure(&sim::generators::mixed(2977));
}

#[test]
fn one_failed_check_after_a_power_cut_is_not_notified() {
    let run = holds(
        "end 600s\nsite office\nnode c zone=cloud\nnode o site=office zone=office\n\
         target web count=8 from=office interval=60s\nsink hook\nsink pager\nsink chat\n\
         100s..400s blackout office\n399s..425s refuse web*",
    );
    assert_eq!(alerts(&run, "web"), []);
}

#[test]
fn a_restart_of_the_only_node_of_a_zone_does_not_delay_the_alert_about_an_outage() {
    for action in ["stop", "kill"] {
        let run = holds(&format!(
            "end 400s\nnode a zone=a\nnode b zone=b\ntarget db1 from=a interval=60s fall=4\nsink hook\n\
             100s.. refuse db1\n290s {action} a"
        ));
        assert!(
            matches!(alerts(&run, "db")[..], [(..=335, true)]),
            "{action}"
        );
    }
}

#[test]
fn seeds_of_the_slow_generator_that_once_failed_have_no_new_failure() {
    for seed in [521, 629, 688, 756, 857, 1145] {
        crate::script::has_no_new_failure(&sim::generators::slow(seed));
    }
}

#[test]
fn an_outage_that_a_node_learns_of_after_a_partition_is_notified_in_time() {
    let run = holds(
        "seed 1\nend 1500s\nsite office\nnode n1 site=office\nnode n2\nnode n3\n\
         target db count=8 interval=300s fall=1 rise=2\nsink mail private=true site=office\n\
         100s..700s partition n1\n100s.. refuse db* by=n2,n3\n690s.. refuse db*",
    );
    let problems = alerts(&run, "db").into_iter().filter(|it| it.1);
    assert!(matches!(problems.max(), Some((..=1_050, _))));
}

#[test]
fn recording_a_delivery_to_one_sink_does_not_delay_the_recovery_notification_to_another() {
    holds(
        "end 90s\nnode n1\nnode n2\ntarget t1 interval=0.5s timeout=0.2s\ntarget t5\nsink hook\nsink pager\n\
         48.302s..49.061s pause t5\n50.548s..55.372s refuse t1\n79s..84.408s refuse t1",
    );
}

#[test]
fn a_small_forward_jump_of_the_wall_clock_skips_no_check() {
    let run = holds("end 105s\nnode n\ntarget web count=40 interval=60s\n70s.. ahead n delay=20s");
    for probes in &run.record.probes {
        assert!(probes.iter().any(|it| it.at.0 > 45_000_000), "{probes:?}");
    }
}

#[test]
fn zones_that_are_stopped_and_started_one_after_the_other_cause_no_alert() {
    let run = holds(
        "end 420s\nnode a zone=a\nnode b zone=b\ntarget db from=b interval=10s\nsink hook\n\
         40s..325s stop b\n55s..300s stop a",
    );
    assert_eq!(alerts(&run, "db"), []);
}

#[test]
fn two_short_gaps_with_a_completed_check_between_them_do_not_add_up_to_an_alert() {
    let run = holds(
        "end 160s\nsite home\nnode n1 site=home\ntarget web by_name=true interval=5s\n\
         sink mail private=true site=home\n0s..20s no-dns home\n15s..80s kill n1\n\
         90s kill n1\n90s..110s no-dns home",
    );
    assert_eq!(alerts(&run, "web"), []);
}

#[test]
fn no_recovery_is_sent_for_an_alert_whose_delivery_a_shutdown_cancelled() {
    // Try many shutdown times, so that one falls within the first attempt to connect to the sink.
    for (nodes, at) in [1, 3]
        .into_iter()
        .flat_map(|it| (33..45).map(move |at| (it, at)))
    {
        let run = holds(&format!(
            "end 150s\nsite cloud\nnode n count={nodes}\ntarget db local=true interval=2s\n\
             sink hook site=cloud\n30s..50s refuse db\n31s..70s offline cloud\n{at}s..55s stop n*"
        ));
        assert_eq!(alerts(&run, "db"), [], "{nodes} nodes stop at {at} s");
    }
}

#[test]
fn a_restart_does_not_end_an_outage_that_only_a_stopped_zone_has_seen() {
    let run = holds(
        "end 200s\nnode a zone=a\nnode b zone=b\ntarget web each=any interval=5s\nsink hook\n\
         20s.. refuse web by=b\n60s.. stop b\n100s stop a",
    );
    let alerts = alerts(&run, "web");
    assert!(matches!(alerts[..], [(_, true)]), "{alerts:?}");
}

#[test]
fn an_alert_about_overdue_checks_stays_open_when_the_node_that_sent_it_restarts() {
    for restart in ["400s kill n2", "400s stop n2", "410s..412s kill n2"] {
        let text = format!(
            "end 520s\nnode n1 concurrency=1\nnode n2\n\
             target web count=80 interval=30s timeout=20s\nsink hook\n50s.. hang web*\n{restart}"
        );
        // n1 is overloaded on purpose. Ignore the invariants, which assume that nodes have enough capacity.
        let run = simulate(&text);
        let all = received(&run.record, "");
        let of_node = all.filter(|it| it.key.starts_with("node/n1/outage"));
        let ends = Vec::from_iter(of_node.map(|it| it.end.is_some()));
        assert_eq!(ends, [false], "{restart}");
    }
}

#[test]
fn a_router_that_resets_connections_causes_no_outage() {
    for (nodes, targets, fall) in [(1, 1, 3), (1, 6, 1), (2, 6, 3)] {
        let run = holds(&format!(
            "end 240s\nsite home resets=true\nnode n count={nodes} site=home\n\
             target web count={targets} interval=5s fall={fall}\nsink hook\n\
             30s..120s offline home\n180s.. refuse web*"
        ));
        let alerts = alerts(&run, "web");
        assert_eq!(alerts.len(), targets, "{alerts:?}");
        assert!(
            alerts.iter().all(|it| matches!(it, (180.., true))),
            "{alerts:?}"
        );
    }
}

#[test]
fn a_sink_that_refuses_connections_does_not_hide_an_outage() {
    let run = holds(
        "end 120s\nnode n1\ntarget web interval=5s\ntarget other interval=5s\nsink hook\n\
         sink mail private=true\n20s.. sink-down hook\n30s.. refuse web",
    );
    assert_eq!(states(&run, "").first(), Some(&State::Down));
}

#[test]
fn a_lost_uplink_does_not_mark_plugin_targets_or_targets_behind_a_vpn_down() {
    for (kind, nodes) in [("plugin", 1), ("plugin", 2), ("vpn", 1), ("vpn", 2)] {
        let run = holds(&format!(
            "end 260s\nsite home access=nat\nnode n count={nodes} site=home\n\
             target erp {kind}=true interval=5s\nsink hook\nsink pager team=pay\nsink mail private=true site=home\n\
             30s..120s offline home\n200s.. drop erp"
        ));
        let at = downs(&run).first().copied();
        assert!(matches!(at, Some(200..230)), "{kind} on {nodes}: {at:?}");
    }
}

#[test]
fn a_lost_uplink_marks_no_plugin_target_down_after_a_restart_or_with_only_peers_as_witnesses() {
    let zones = "node far count=2 zone=far\n";
    for rest in [
        "sink hook\n45s kill n1",
        "sink hook\n20s..45s kill n1",
        zones,
    ] {
        let text = format!(
            "end 200s\nsite home\nnode n1 site=home zone=home\n\
             target erp count=6 plugin=true interval=5s\nsink mail private=true site=home\n\
             {rest}\n30s..130s offline home"
        );
        let run = simulate(&text);
        assert!(!states(&run, "erp").contains(&State::Down), "{text}");
        assert!(!has_downtime(&run), "{text}");
    }
}

#[test]
fn a_plugin_target_that_fails_together_with_a_peer_or_a_public_host_causes_an_alert() {
    // A node that loses every other host at once cannot rule out that its own uplink has failed.
    for (nodes, fault, state) in [
        (2, "30s.. kill n2\n30s.. drop web", State::Unchecked),
        (3, "30s.. drop web", State::Down),
    ] {
        let text = format!(
            "end 120s\nnode n count={nodes}\ntarget erp count=6 plugin=true interval=5s\n\
             target web interval=5s\nsink mail private=true\n{fault}\n30s.. drop erp*"
        );
        let run = simulate(&text);
        let down = received(&run.record, "erp").filter(|it| it.state == state);
        assert_eq!(down.count(), 6, "{text}");
    }
}

#[test]
fn an_offline_node_alerts_once_per_target_and_never_about_its_peer_even_after_a_restart() {
    let run = holds(
        "end 150s\nsite home\nnode n1 site=home zone=home\nnode vps zone=vps\n\
         target web count=12 interval=5s\nsink hook\nsink mail private=true site=home\n\
         30s.. offline home\n90s kill n1",
    );
    assert_eq!(alerts(&run, "vps"), []);
    let gaps = alerts(&run, "web");
    assert_eq!(gaps, [gaps[0]; 12]);
}

#[test]
fn private_targets_in_an_offline_site_become_unchecked_if_no_outside_node_ever_reached_them() {
    for nodes in [1, 2] {
        let text = format!(
            "end 240s\nsite home\nnode n count={nodes} site=home\nnode vps\n\
             target lan count=9 vpn=true site=home interval=5s\ntarget web count=6 interval=5s\n\
             sink hook\n0s.. drop lan* by=vps\n90s..180s offline home"
        );
        let run = simulate(&text);
        let problems = received(&run.record, "lan").filter(|it| it.end.is_none());
        let states = Vec::from_iter(problems.map(|it| it.state));
        assert_eq!(states, [State::Unchecked; 9], "{text}");
        assert!(!has_downtime(&run), "{text}");
    }
}

#[test]
fn private_targets_go_down_even_while_public_targets_fail_for_one_node_after_another() {
    let run = holds(
        "end 150s\nnode n count=3\ntarget erp count=12 vpn=true interval=30s\n\
         target web count=9 interval=2s\nsink hook\n0s.. drop erp*\n2s..10s drop web* by=n3\n\
         10s..18s drop web* by=n2\n18s..26s drop web* by=n1",
    );
    assert_eq!(states(&run, "erp"), [State::Down; 12]);
}

#[test]
fn a_stall_before_or_during_a_failing_check_delays_the_alert_by_less_than_a_minute() {
    let text = "end 900s\nsite home delay=0.2s\nnode n1 site=home\ntarget web interval=300s fall=1\n\
                sink hook\n10s.. drop web";
    let (at, _) = alerts(&holds(text), "web")[0];
    for from in at - 6..at {
        let run = holds(&format!("{text}\n{from}s..{}s stall n1", from + 15));
        let (late, _) = alerts(&run, "web")[0];
        assert!(late < at + 60, "{late} s after a stall at {from} s");
    }
}

#[test]
fn a_node_that_joined_after_a_full_restart_can_forget_a_dead_node() {
    let start = "seed 0\nend 400s\nnode n2\nnode n3\nnode n4\nsink hook\n\
        0s..200s kill n4\n40s.. kill n3\n140s..150s kill *\n270s forget n3 by=n4";
    for last in ["", "260s..330s kill n2"] {
        let run = holds(&format!("{start}\n{last}"));
        let alerts = received(&run.record, "n3").map(|it| it.end);
        assert_eq!(Vec::from_iter(alerts), [None, Some("deleted")], "{last}");
    }
}

#[test]
fn a_dependency_that_cannot_be_checked_hides_no_outage() {
    let run = holds(
        "end 160s\nnode n count=2\nnode far zone=far\ntarget db from=far interval=5s\n\
         target shop depends_on=db interval=5s\nsink hook\n20s.. kill far\n90s.. error shop",
    );
    assert!(matches!(alerts(&run, "shop")[..], [(90..120, true)]));
}

#[test]
fn an_outage_is_notified_although_the_uplink_keeps_failing() {
    let mut text = "end 200s\nsite home\nnode n1 site=home\ntarget web interval=2s timeout=1s\n\
                    target shop interval=2s timeout=1s\nsink hook\n21s.. error shop\n"
        .to_owned();
    for at in (20..200).step_by(28) {
        text += &format!("{at}s..{}s offline home\n", at + 12);
    }
    assert!(matches!(alerts(&holds(&text), "shop")[..], [(..100, true)]));
}

#[test]
fn an_outage_is_notified_within_80_seconds_although_the_uplink_loses_a_quarter_of_packets() {
    for (nodes, seed) in [1, 3]
        .into_iter()
        .flat_map(|it| (0..10).map(move |seed| (it, seed)))
    {
        let run = holds(&format!(
            "seed {seed}\nend 200s\nsite home\nnode n count={nodes} site=home\n\
             target web count=3 interval=5s\ntarget db interval=5s\nsink hook\n\
             30s.. congest home permille=250\n100s.. drop db"
        ));
        let alerts = alerts(&run, "db");
        assert!(
            matches!(alerts[..], [(100..=180, true), ..]),
            "{nodes} nodes, seed {seed}: {alerts:?}"
        );
    }
}

#[test]
fn no_recovery_is_sent_while_the_uplink_keeps_losing_most_packets() {
    for seed in 0..10 {
        let run = holds(&format!(
            "seed {seed}\nend 1000s\nsite home\nnode n site=home\n\
             target web count=6 interval=5s\nsink hook\n30s..900s congest home permille=750"
        ));
        let alerts = alerts(&run, "web");
        let early = alerts
            .iter()
            .filter(|(at, is_problem)| *at < 900 && !is_problem);
        assert_eq!(early.count(), 0, "seed {seed}: {alerts:?}");
    }
}

#[test]
fn a_target_in_the_nodes_own_site_recovers_in_time_despite_a_lossy_uplink() {
    let run = holds(
        "end 400s\nsite home\nnode n site=home\ntarget lan site=home interval=5s\n\
         target web interval=5s\nsink hook\nsink mail private=true site=home\n\
         30s.. congest home permille=750\n60s..160s drop lan",
    );
    let recoveries = recoveries(&run, "lan");
    assert!(matches!(recoveries[..], [160..=235, ..]), "{recoveries:?}");
}

#[test]
fn an_outage_is_not_ended_by_a_node_for_which_the_target_never_failed() {
    let steps = [
        "100s..110s kill n1",
        "100s..110s stop n2",
        "100s..220s kill n1,n2",
        "100s..140s stop n1,n2",
        "100s..115s stop n*",
    ];
    for step in steps {
        let text = format!(
            "end 400s\nnode n count=3\ntarget web count=6 interval=5s\nsink hook\n\
             20s..300s refuse web* by=n1,n2\n{step}"
        );
        let run = simulate(&text);
        let alerts = alerts(&run, "web");
        let (problems, ends): (Vec<_>, Vec<_>) = alerts.iter().partition(|it| it.1);
        let is_timely = |it: &&(u64, bool)| (300..345).contains(&it.0);
        assert!(problems.len() >= 3, "{step}: {alerts:?}");
        assert_eq!(ends.len(), problems.len(), "{step}: {alerts:?}");
        assert!(ends.iter().all(is_timely), "{step}: {alerts:?}");
    }
}

#[test]
fn an_outage_stays_open_when_all_nodes_that_saw_the_failures_restart() {
    // Each case is (cluster size, number of voters, nodes that see the outage). In the last two cases, one
    // node sees the outage and one does not, so the vote is tied and the outage is unconfirmed.
    let cases = [(5, 2, "n1,n2,n3"), (3, 1, "n1"), (2, 2, "n1")];
    let steps = ["100s..110s stop", "100s..190s stop", "100s..190s kill"];
    for ((count, confirm, by), step) in cases.into_iter().flat_map(|it| steps.map(|s| (it, s))) {
        let text = format!(
            "end 400s\nnode n count={count}\ntarget web count=10 interval=5s confirm={confirm}\n\
             sink hook\n20s..300s refuse web* by={by}\n{step} {by}"
        );
        let ends = recoveries(&holds(&text), "web");
        assert!(!ends.is_empty(), "{text}");
        let is_timely = |at: &u64| (300..345).contains(at);
        assert!(ends.iter().all(is_timely), "{text}: {ends:?}");
    }
}

#[test]
fn an_outage_that_only_dead_nodes_could_see_lasts_until_they_are_forgotten() {
    let run = holds(
        "end 600s\nnode n count=3\ntarget web count=3 interval=5s\nsink hook\n\
         20s..200s refuse web* by=n1,n2\n100s.. kill n1,n2\n500s forget n1,n2",
    );
    let ends = recoveries(&run, "web");
    assert!(!ends.is_empty());
    assert!(ends.iter().all(|at| (500..545).contains(at)), "{ends:?}");
}

#[test]
fn a_node_that_joins_does_not_end_an_outage_that_the_others_still_see() {
    let text = "end 300s\nnode n count=4\ntarget web count=12 interval=5s\nsink hook\n\
                0s..100s kill n4\n20s..200s refuse web* by=n1,n2,n3";
    let run = simulate(text);
    let (alerts, ends) = (alerts(&run, "web"), recoveries(&run, "web"));
    assert_eq!((alerts.len(), ends.len()), (24, 12), "{alerts:?}");
    assert!(ends.iter().all(|at| (200..230).contains(at)), "{alerts:?}");
}

#[test]
fn all_recoveries_are_sent_although_three_of_seven_nodes_die_as_the_outages_end() {
    let run = holds(
        "end 280s\nnode n count=7\ntarget web count=14 interval=5s confirm=1\nsink hook\n\
         20s..100s refuse web*\n100s.. kill n1,n2,n3",
    );
    assert_eq!(recoveries(&run, "web").len(), 14);
}

#[test]
fn a_node_that_starts_behind_a_router_that_resets_connections_sees_no_outage() {
    for (start, fall) in [("0s", 1), ("0s", 3), ("30s", 1), ("30s", 3)] {
        let text = format!(
            "end 240s\nsite home resets=true\nnode n site=home\n\
             target web count=3 interval=5s fall={fall}\nsink hook\n\
             {start}..120s offline home\n50s..55s kill n\n180s.. refuse web*"
        );
        let run = holds(&text);
        assert!(
            matches!(alerts(&run, "web")[..], [(180.., true), _, _]),
            "{text}"
        );
    }
}

#[test]
fn a_lost_uplink_does_not_mark_a_vpn_target_down_that_only_one_zone_checks() {
    let run = holds(
        "end 260s\nsite home access=nat\nnode n site=home zone=home uplink=true\nnode vps zone=vps\n\
         target erp vpn=true from=home interval=5s\nsink mail private=true site=home\n\
         30s..120s offline home\n200s.. drop erp",
    );
    let mut notifications = run.record.notifications.iter();
    let is_down = |it: &sim::Alert| it.name.starts_with("erp") && it.state == State::Down;
    let down = notifications.find(|it| it.alerts.iter().any(is_down));
    let at = down.map(|it| it.at.0 / 1_000_000);
    assert!(matches!(at, Some(200..230)), "{at:?}");
}

#[test]
fn a_rarely_checked_second_target_lets_a_node_distinguish_a_lost_uplink_from_an_outage() {
    let (sink, once) = ("sink mail private=true site=home", "30s..120s offline home");
    let twice = "30s..60s offline home\n62s..120s offline home";
    for (sink, timeout, loss) in [(sink, 1, once), ("", 1, twice), (sink, 30, once)] {
        let text = format!(
            "end 260s\nsite home access=nat\nnode n site=home\ntarget web interval=5s\n\
             target blog interval=3600s timeout={timeout}s\n{sink}\n{loss}\n200s.. drop web"
        );
        let is_down_at = |seconds| {
            let mut cluster = sim::Cluster::new(&parse(&text));
            cluster.run_until(base::Time::ZERO + base::Duration::from_secs(seconds));
            let (_, view, _) = cluster.views().next().expect("a node");
            view.get("web").expect("a row").state() == health::State::Down
        };
        assert_eq!([110, 218].map(is_down_at), [false, true], "{text}");
    }
}

#[test]
fn a_job_that_was_late_before_a_restart_or_an_uplink_loss_is_notified_in_time() {
    let faults = ["kill n*", "stop n*", "offline home"];
    for (nodes, fault) in [1, 3].into_iter().flat_map(|it| faults.map(|f| (it, f))) {
        let text = |fault: &str| {
            format!(
                "end 1000s\nsite home\nnode n count={nodes} site=home\nsink hook\n\
                 target job every=600s manual=true interval=1s\n10s succeed job\n{fault}"
            )
        };
        // The heartbeat is due at 610 s, and its grace period ends at 616 s.
        let first = |fault| alerts(&holds(&text(fault)), "job").first().copied();
        let late = format!("615s..630s {fault}");
        assert!(matches!(first(&late), Some((..690, true))), "{late}");
        let punctual = format!("605s..630s {fault}");
        assert_eq!(first(&punctual), None, "{punctual}");
    }
}

#[test]
fn a_job_that_became_late_between_two_checks_is_notified_despite_a_restart() {
    for (start, fault) in [(624, "stop"), (630, "stop"), (636, "kill"), (660, "kill")] {
        let text = format!(
            "end 900s\nsite home\nnode n site=home\nsink hook\n\
             target job every=600s manual=true interval=30s\n10s succeed job\n\
             {start}s..{}s {fault} n",
            start + 10
        );
        let first = alerts(&holds(&text), "job").first().copied();
        assert!(matches!(first, Some((..790, true))), "{text}: {first:?}");
    }
}

#[test]
fn a_lost_uplink_marks_no_target_down_with_fall_1_if_a_second_host_is_checked() {
    for (start, hosts) in [(100, 1), (107, 1), (113, 1), (121, 1), (100, 3)] {
        let text = format!(
            "end 600s\nsite home access=nat\nnode n site=home\nsink mail private=true site=home\n\
             target web interval=30s fall=1\ntarget blog count={hosts} interval=45s fall=1\n\
             {start}s..300s offline home\n500s.. drop web"
        );
        let downs = downs(&holds(&text));
        assert!(matches!(downs[..], [500..535]), "{text}: {downs:?}");
    }
}

#[test]
fn an_outage_that_looks_like_a_lost_uplink_is_notified_as_a_gap() {
    let resets = "sink hook\n0s.. sink-down hook\n0s.. refuse web";
    let silence = "target blog interval=3600s\n20s.. drop blog\n100s.. drop web";
    for (steps, deadline) in [(resets, 80), (silence, 180)] {
        let text = format!(
            "end 300s\nsite home access=nat\nnode n site=home\ntarget web interval=5s\n\
             sink mail private=true site=home\n{steps}"
        );
        let alerts = alerts(&holds(&text), "web");
        let is_timely = matches!(alerts[..], [(at, true)] if at < deadline);
        assert!(is_timely, "{text}: {alerts:?}");
    }
}

#[test]
fn a_warning_returns_after_a_pause_only_if_its_cause_remains() {
    for (slow_until, expected) in [(60, &[true, false][..]), (200, &[true, false, true])] {
        let run = holds(&format!(
            "end 130s\nnode n count=3\ntarget db warn=true\nsink hook\n\
             20s..{slow_until}s slow db\n45s..90s pause db"
        ));
        let problems = Vec::from_iter(alerts(&run, "db").into_iter().map(|it| it.1));
        assert_eq!(problems, expected, "{slow_until}");
    }
}
