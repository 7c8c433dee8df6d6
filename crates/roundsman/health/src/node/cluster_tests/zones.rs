//! Targets that are checked only from certain zones (`from`), in clusters that span several zones.

use super::*;
use crate::alerts::Act;
use model::{DownIf, Locations, zone_check_name};

const SITES: [&str; 3] = ["ap", "eu", "us"];

fn only(name: &str, zone: &str) -> Arc<Definition> {
    located(name, Locations::Only(Locations::zones([zone])))
}

fn shop(down_if: DownIf) -> Vec<Arc<Definition>> {
    vec![located(
        "shop",
        Locations::Each(Some(Locations::zones(SITES)), down_if),
    )]
}

/// A running cluster with one node per entry of `zones`, and a sink that every node reaches.
fn sites(zones: &[&'static str], file: Vec<Arc<Definition>>) -> TestCluster {
    let mut cluster = TestCluster::with_agents(zones.len(), file, |at, agent| {
        (agent.zone, agent.is_remote) = (zones[at], true);
    });
    (0..zones.len()).for_each(|at| cluster.add_sink(at));
    cluster.run(18);
    cluster
}

/// The notifications of these nodes since the last call.
fn sent_by(cluster: &mut TestCluster, nodes: Range<usize>) -> Vec<String> {
    let mut sent = Vec::new();
    let hosts = cluster.hosts[nodes].iter_mut();
    for message in hosts.flat_map(|it| it.alerts.drain(..)) {
        for item in message.items {
            let (kind, subject) = (item.kind.name(), &item.subject);
            let kind = if subject.is_zone { "zone" } else { kind };
            let detail = subject.detail.as_ref().map(|detail| format!(": {detail}"));
            sent.push(match message.act {
                Act::Ends => format!("end of {kind} {}", subject.name),
                _ => format!("{kind} {}{}", subject.name, detail.unwrap_or_default()),
            });
        }
    }
    sent
}

fn sent(cluster: &mut TestCluster) -> Vec<String> {
    sent_by(cluster, 0..cluster.hosts.len())
}

fn shop_from(cluster: &mut TestCluster, at: usize, result: CheckResult) {
    let name = zone_check_name("shop", cluster.hosts[at].zone);
    cluster.sees(at, &name, result);
}

fn checkers(cluster: &TestCluster, name: &str) -> BTreeSet<usize> {
    let probes = cluster.probes.iter().filter(|(.., of)| **of == *name);
    probes.map(|(_, at, _)| *at).collect()
}

#[test]
fn the_only_node_of_a_zone_decides_alone_even_when_all_its_targets_time_out() {
    let names: Vec<String> = (0..15).map(|i| format!("t{i}")).collect();
    let mut cluster = sites(&SITES, names.iter().map(|name| only(name, "ap")).collect());
    names.iter().for_each(|name| cluster.sees(0, name, TIMEOUT));
    cluster.run(12);
    for name in &names {
        assert_eq!(cluster.state(2, name), (State::Down, 2), "{name}");
        assert_eq!(checkers(&cluster, name), [0].into());
    }
    assert_eq!(sent(&mut cluster).len(), 15);
}

#[test]
fn failover_votes_and_quorum_stay_inside_the_zone() {
    let zones = ["a", "a", "a", "b", "b", "b", "b"];
    let mut cluster = sites(&zones, vec![only("printer", "a")]);
    let owner = cluster.owner_host("printer");
    // Kill the owner and all of zone `b`. The two survivors are a minority overall, but a majority in `a`.
    (3..7).chain([owner]).for_each(|at| cluster.kill(at));
    cluster.run(40);
    cluster.all_see("printer", REFUSED);
    cluster.run(8);
    assert_eq!(cluster.state((owner + 1) % 3, "printer"), (State::Down, 2));
    assert_eq!(checkers(&cluster, "printer"), [0, 1, 2].into());
}

#[test]
fn a_restarted_node_remembers_the_size_of_its_zone() {
    let mut cluster = sites(&["a", "a", "a"], vec![only("printer", "a")]);
    cluster.isolate(0);
    cluster.boot(0);
    cluster.sees(0, "printer", REFUSED);
    cluster.run(25);
    assert_eq!(cluster.state(0, "printer").0, State::Unknown);
}

#[test]
fn both_sides_of_a_partition_between_zones_send_their_own_alerts() {
    let mut cluster = sites(&SITES, vec![only("nas", "ap"), only("printer", "ap")]);
    cluster.isolate(0);
    cluster.run(45);
    let status = cluster.row(1, "nas").status();
    assert_eq!(
        (status.state, status.reason),
        (State::Unknown, Reason::NoLiveNode)
    );
    assert_eq!(sent_by(&mut cluster, 1..3), ["zone ap"]);
    let mut lost = sent(&mut cluster);
    lost.sort();
    assert_eq!(lost, ["outage n1", "outage n2"]);
    cluster.sees(0, "printer", REFUSED);
    cluster.run(8);
    assert_eq!(sent_by(&mut cluster, 0..1), ["outage printer"]);
    cluster.heal();
    cluster.run(20);
    let mut ended = sent(&mut cluster);
    ended.sort();
    assert_eq!(
        ended,
        ["end of outage n1", "end of outage n2", "end of zone ap"]
    );
    for at in 0..3 {
        assert_eq!(cluster.state(at, "nas"), (State::Up, 1));
        assert_eq!(cluster.state(at, "printer"), (State::Down, 2));
    }
    assert_eq!(checkers(&cluster, "printer"), [0].into());
}

#[test]
fn the_loss_of_a_zone_neither_ends_nor_repeats_an_outage() {
    let mut cluster = sites(&SITES, vec![only("printer", "ap")]);
    cluster.sees(0, "printer", REFUSED);
    cluster.run(8);
    assert_eq!(sent(&mut cluster), ["outage printer"]);
    cluster.kill(0);
    cluster.run(45);
    assert_eq!(sent(&mut cluster), ["zone ap"]);
}

#[test]
fn a_target_limited_to_a_zone_without_nodes_is_reported() {
    let mut cluster = sites(&SITES, vec![only("printer", "ofice")]);
    cluster.run(10);
    assert_eq!(sent(&mut cluster), ["zone ofice"]);
    assert_eq!(cluster.probes, []);
}

#[test]
fn a_target_newly_limited_to_a_zone_is_not_checked_from_outside_it_during_the_handover() {
    let mut cluster = sites(&SITES, vec![target("printer", 2)]);
    let next = (cluster.owner_host("printer") + 1) % 3;
    cluster.file = vec![only("printer", SITES[next])];
    (0..3).for_each(|at| cluster.reload(at, Cause::Requested));
    cluster.run_ms(100);
    cluster.probes.clear();
    cluster.run(5);
    assert_eq!(checkers(&cluster, "printer"), [next].into());
}

#[test]
fn down_if_decides_whether_a_regional_failure_is_a_warning_or_an_outage() {
    for (down_if, kind) in [(DownIf::Majority, "partial"), (DownIf::Any, "outage")] {
        let mut cluster = sites(&SITES, shop(down_if));
        shop_from(&mut cluster, 0, TIMEOUT);
        cluster.run(20);
        let text = format!("{kind} shop: down from ap (timeout in connect), up from eu, us");
        assert_eq!(sent(&mut cluster), [text]);
        shop_from(&mut cluster, 0, CheckResult::Passed);
        cluster.run(10);
        assert_eq!(sent(&mut cluster), [format!("end of {kind} shop")]);
        assert_eq!(checkers(&cluster, "shop"), [].into());
    }
}

#[test]
fn an_outage_seen_from_all_zones_causes_one_notification_and_one_event() {
    let mut cluster = sites(&SITES, shop(DownIf::Majority));
    for result in [REFUSED, CheckResult::Passed] {
        for at in 0..3 {
            shop_from(&mut cluster, at, result);
            cluster.run_ms(400);
        }
        cluster.run(15);
    }
    let outage = "outage shop: down from ap (refused), eu (refused), us (refused)";
    assert_eq!(sent(&mut cluster), [outage, "end of outage shop"]);
    assert_eq!(
        cluster.hosts[1].events,
        ["shop 1 up", "shop 2 down", "shop 3 up"]
    );
    let view = cluster.view(1);
    assert_eq!((view.len(), view.counts().up), (1, 1));
    let zones = view.zone_rows(view.get("shop").unwrap());
    assert_eq!(Vec::from_iter(zones.map(|(zone, _)| zone)), SITES);
}

#[test]
fn a_zone_without_fresh_data_counts_as_neither_up_nor_down() {
    let mut cluster = sites(&SITES, shop(DownIf::All));
    cluster.kill(0);
    (1..3).for_each(|at| shop_from(&mut cluster, at, REFUSED));
    cluster.run(45);
    let mut sent = sent(&mut cluster);
    sent.sort();
    let outage = "outage shop: down from eu (refused), us (refused), no data from ap";
    assert_eq!(sent, [outage, "zone ap"]);
}

#[test]
fn a_zone_that_lost_its_uplink_causes_no_alert_when_it_returns() {
    for down_if in DownIf::ALL {
        let mut cluster = sites(&SITES, shop(down_if));
        cluster.isolate(0);
        shop_from(&mut cluster, 0, TIMEOUT);
        cluster.run(50);
        assert_eq!(sent_by(&mut cluster, 1..3), ["zone ap"]);
        cluster.heal();
        shop_from(&mut cluster, 0, CheckResult::Passed);
        cluster.hosts[0].alerts.clear();
        cluster.run(30);
        let sent = sent(&mut cluster);
        assert!(
            sent.iter().all(|it| it.starts_with("end of")),
            "{down_if:?}: {sent:?}"
        );
        assert_eq!(cluster.state(1, "shop").0, State::Up);
    }
}

#[test]
fn each_of_two_unequal_zones_alerts_when_the_other_zone_is_lost() {
    let file = vec![only("nas", "a"), only("printer", "b"), target("web", 2)];
    let mut cluster = sites(&["a", "b", "b"], file.clone());
    (1..3).for_each(|at| cluster.kill(at));
    cluster.run(40);
    assert_eq!(sent(&mut cluster), ["zone b"]);
    let mut cluster = sites(&["a", "b", "b"], file);
    (1..3).for_each(|at| cluster.handle(at, Input::Uplink(vec!["isp:443".into()])));
    cluster.kill(0);
    cluster.all_see("web", TIMEOUT);
    cluster.run(40);
    assert_eq!(sent(&mut cluster), ["outage web", "zone a"]);
}

#[test]
fn a_target_down_from_one_zone_does_not_go_down_overall_when_that_zone_is_disconnected() {
    let mut cluster = sites(&SITES, shop(DownIf::Majority));
    shop_from(&mut cluster, 0, REFUSED);
    cluster.run(12);
    assert_eq!(sent(&mut cluster).len(), 1);
    cluster.isolate(0);
    cluster.run(40);
    assert_eq!(cluster.state(0, "shop"), (State::Up, 1));
}

#[test]
fn the_warning_about_a_partial_outage_does_not_outlast_a_pause() {
    let mut cluster = sites(&SITES, shop(DownIf::Majority));
    shop_from(&mut cluster, 0, REFUSED);
    cluster.run(12);
    for paused in [true, false] {
        Arc::make_mut(&mut cluster.file[0]).paused = paused;
        (0..3).for_each(|at| cluster.reload(at, Cause::Requested));
        shop_from(&mut cluster, 0, CheckResult::Passed);
        cluster.run(8);
    }
    assert_eq!(sent(&mut cluster)[1..], ["end of partial shop"]);
}

#[test]
fn a_reconnected_zones_targets_are_fresh_even_if_a_former_owner_wrote_their_statuses() {
    let file = (0..8).map(|i| only(&format!("t{i}"), "a")).collect();
    let mut cluster = sites(&["a", "a", "b"], file);
    cluster.kill(1);
    cluster.run(15);
    cluster.isolate(0);
    cluster.run(25);
    cluster.heal();
    cluster.run(20);
    assert_eq!(cluster.stale_targets(2), [""; 0]);
}

#[test]
fn a_target_that_is_checked_from_all_zones_has_no_check_on_a_node_without_a_zone() {
    let file = vec![located("shop", Locations::Each(None, DownIf::Majority))];
    let mut cluster = sites(&["", "eu", "us"], file);
    for at in 0..3 {
        let view = cluster.view(at);
        let zones = view.zone_rows(view.get("shop").unwrap());
        let zones = Vec::from_iter(zones.map(|(zone, row)| (zone, row.state())));
        assert_eq!(zones, [("eu", State::Up), ("us", State::Up)]);
    }
    assert!(cluster.probes.iter().all(|(_, at, _)| *at != 0));
    cluster.file.clear();
    (0..3).for_each(|at| cluster.reload(at, Cause::Requested));
    cluster.run(5);
    assert_eq!(cluster.view(0).all_rows().count(), 0);
    assert_eq!(
        cluster
            .node(0)
            .shared
            .cluster
            .names_under(status_key(""))
            .count(),
        0
    );
    assert_eq!(sent(&mut cluster), [""; 0]);
}

#[test]
fn an_incident_stays_open_while_the_zone_of_its_target_has_no_live_node() {
    let mut cluster = sites(&SITES, vec![only("printer", "eu")]);
    cluster.all_see("printer", REFUSED);
    cluster.run(15);
    cluster.kill(1);
    cluster.run(20);
    assert!(cluster.view(0).get("printer").unwrap().has_no_live_node());
    let found = cluster.incidents(0);
    let found = found.iter().map(|it| (it.cause().reason, it.ended));
    assert_eq!(Vec::from_iter(found), [(Reason::Refused, None)]);
}

fn on_node(name: &str, node: &str) -> Arc<Definition> {
    located(name, Locations::on_node(node))
}

#[test]
fn a_target_of_one_node_is_neither_outvoted_nor_taken_over() {
    let mut cluster = sites(
        &["", "", ""],
        vec![on_node("db", "n1"), on_node("web", "n1")],
    );
    cluster.sees(1, "web", REFUSED);
    cluster.run(8);
    assert_eq!(cluster.state(0, "web"), (State::Down, 2));
    assert_eq!(sent(&mut cluster), ["outage web"]);

    cluster.kill(1);
    cluster.run(120);
    assert_eq!(cluster.row(0, "db").status().reason, Reason::NoLiveNode);
    assert_eq!(sent(&mut cluster), ["outage n1"]);
    cluster.boot(1);
    cluster.run(40);
    assert_eq!(sent(&mut cluster), ["end of outage n1"]);
    assert_eq!(cluster.state(0, "db").0, State::Up);
    assert_eq!(checkers(&cluster, "db"), [1].into());
    assert_eq!(checkers(&cluster, "web"), [1].into());
}

#[test]
fn a_target_whose_node_is_no_member_has_a_gap() {
    let mut cluster = sites(&["", ""], vec![on_node("web", "gone")]);
    cluster.run(60);
    assert_eq!(
        sent(&mut cluster),
        ["outage web: node gone is stopped or unreachable"]
    );
    assert_eq!(checkers(&cluster, "web"), [].into());
}

#[test]
fn a_starting_container_keeps_its_state_and_causes_no_gap() {
    const STARTING: CheckResult = CheckResult::Inconclusive(InconclusiveReason::Starting);
    let names = ["down", "other", "up"];
    let mut cluster = sites(&["", "", ""], names.map(|name| on_node(name, "n1")).into());
    cluster.sees(1, "down", REFUSED);
    cluster.run(8);
    assert_eq!(sent(&mut cluster), ["outage down"]);
    cluster.sees(1, "down", STARTING);
    cluster.sees(1, "up", STARTING);
    cluster.run(180);
    assert_eq!(sent(&mut cluster), [""; 0]);
    let states = names.map(|name| cluster.state(0, name).0);
    assert_eq!(states, [State::Down, State::Up, State::Up]);
}

#[test]
fn a_healthy_zone_that_joins_ends_no_outage_whatever_the_failing_zones_are_called() {
    for second in ["amsterdam", "zurich"] {
        let zones = ["berlin", second, "york"];
        let file = vec![located("shop", Locations::Each(None, DownIf::All))];
        let mut cluster = TestCluster::with_agents(3, file, |at, agent| {
            (agent.zone, agent.is_seed) = (zones[at], at == 0);
        });
        (1..3).for_each(|at| cluster.kill(at));
        (0..2).for_each(|at| shop_from(&mut cluster, at, REFUSED));

        for at in 0..3 {
            cluster.boot(at);
            cluster.add_sink(at);
            cluster.run(40);
        }

        let sent = sent(&mut cluster);
        assert_eq!(cluster.state(0, "shop").0, State::Up);
        assert!(sent[0].starts_with("outage shop"), "{second}: {sent:?}");
        assert!(
            !sent.iter().any(|it| it == "end of outage shop"),
            "{second}: {sent:?}"
        );
    }
}

#[test]
fn the_reason_of_an_outage_does_not_depend_on_which_zone_has_which_failure() {
    let expired = CheckResult::Failed(Reason::CertExpired);
    let reasons = [[REFUSED, expired], [expired, REFUSED]].map(|results| {
        let mut cluster = sites(&SITES, shop(DownIf::Majority));
        (0..2).for_each(|at| shop_from(&mut cluster, at, results[at]));
        cluster.run(20);

        let mut messages = cluster.hosts.iter().flat_map(|host| &host.alerts);
        Arc::clone(&messages.next().unwrap().items[0].subject)
    });

    assert_eq!(reasons[0].typed_reason, reasons[1].typed_reason);
}
