//! Stored incidents across takeovers, restarts, joins and mass outages.

use super::*;
use crate::alerts::{AlertQuery, Matcher, Quieting, Silence};
use crate::incidents::journal::tests::gap_record;
use crate::incidents::journal::{Ending, Incident, IncidentKind, Selection};

fn new_cluster(hosts: usize, targets: usize) -> TestCluster {
    let mut cluster = TestCluster::new(hosts, targets);
    (0..hosts).for_each(|at| cluster.add_sink(at));
    cluster.run(15);
    cluster
}

/// The outages in a node's journal alone, without help from the statuses.
fn recorded(cluster: &TestCluster, at: usize) -> Vec<Incident> {
    let selection = Selection {
        kind: Some(IncidentKind::Outage),
        limit: usize::MAX,
        ..Selection::default()
    };
    cluster.hosts[at]
        .journal
        .incidents(&View::empty(), &selection)
}

fn ending(incident: &Incident) -> Option<Ending> {
    incident.ended.map(|(_, how)| how)
}

#[test]
fn an_incident_survives_the_death_of_its_owner_and_a_restart_of_all_other_nodes() {
    let mut cluster = new_cluster(4, 4);
    let owner = cluster.owner_host("t1");
    cluster.all_see("t1", REFUSED);
    cluster.run(10);
    let other = (owner + 1) % 4;
    let began = cluster.view(other).get("t1").unwrap().since();
    let silence = Silence {
        id: "ack".into(),
        of: [Matcher::equal("target", "t1")].into(),
        from: Wall(began.0 + 5_000),
        until: Wall(i64::MAX),
        by: "ada".into(),
        why: "looking".into(),
        kind: Quieting::Acknowledgement(began),
        updated: Wall(began.0 + 5_000),
    };
    cluster.handle(other, Input::Silence(Request(1), vec![silence]));
    cluster.run(1);
    cluster.kill(owner);
    cluster.run(15);
    let ongoing = cluster.incidents(other);
    assert_eq!(Vec::from_iter(ongoing.iter().map(ending)), [None]);
    cluster.all_see("t1", CheckResult::Passed);
    cluster.run(15);
    let running = cluster.running();
    running.iter().for_each(|at| cluster.boot(*at));
    cluster.run(10);
    for at in running {
        let [incident] = &recorded(&cluster, at)[..] else {
            panic!("n{at}")
        };
        assert_eq!(
            (incident.began, ending(incident)),
            (began, Some(Ending::Recovered))
        );
        let cause = incident.cause();
        assert_eq!(
            (cause.reason, &*cause.node),
            (Reason::Refused, &*format!("n{owner}"))
        );
        let refused = cause.votes.iter().filter(|it| it.reason == Reason::Refused);
        assert!(refused.count() >= 2, "{cause:?}");
        let notified = incident.notifications.iter().map(|(_, it)| it.is_recovery);
        assert_eq!(Vec::from_iter(notified), [false, true]);
        assert_eq!(&*incident.acknowledgements[0].1.by, "ada");
    }
}

#[test]
fn the_retries_of_a_partial_delivery_are_not_listed_as_notifications() {
    let mut cluster = new_cluster(1, 1);
    let partial = alerts::Answer::Partial(vec![1], "mailbox full".into());
    cluster.hosts[0].failure = Some(partial);
    cluster.all_see("t0", REFUSED);
    cluster.run(120);
    assert!(cluster.hosts[0].alerts.len() > 2);
    assert_eq!(recorded(&cluster, 0)[0].notifications.len(), 1);
}

#[test]
fn a_node_that_was_down_during_more_outages_than_a_status_holds_lists_them_all() {
    let mut cluster = new_cluster(4, 4);
    cluster.kill(3);
    cluster.run(15);
    for result in [REFUSED, CheckResult::Passed].repeat(7) {
        cluster.all_see("t1", result);
        cluster.run(8);
    }
    cluster.boot(3);
    cluster.run(15);
    let endings = Vec::from_iter(recorded(&cluster, 3).iter().map(ending));
    assert_eq!(endings, [Some(Ending::Recovered); 7]);
}

#[test]
fn deleting_a_target_ends_its_incident() {
    for hosts in [1, 3] {
        let mut cluster = new_cluster(hosts, 2);
        cluster.handle(0, Input::Put(Request(1), target("api", 2)));
        cluster.all_see("api", REFUSED);
        cluster.run(15);
        cluster.handle(0, Input::Delete(Request(2), "api".into()));
        cluster.run(10);
        let [incident] = &recorded(&cluster, hosts - 1)[..] else {
            panic!("{hosts} nodes")
        };
        assert_eq!(ending(incident), Some(Ending::Deleted));
        assert_eq!(incident.notifications.len(), 2);
    }
}

#[test]
fn a_mass_outage_records_every_target_in_few_records() {
    let mut cluster = new_cluster(1, 1_500);
    for result in [REFUSED, CheckResult::Passed] {
        (0..1_500).for_each(|at| cluster.all_see(&format!("t{at}"), result));
        cluster.run(20);
    }
    let incidents = recorded(&cluster, 0);
    assert_eq!(incidents.len(), 1_500);
    assert!(
        incidents
            .iter()
            .all(|it| ending(it) == Some(Ending::Recovered))
    );
    assert!(incidents.iter().all(|it| it.notifications.len() == 2));
    let keys = cluster.node(0).shared.cluster.store.iter();
    assert!(keys.filter(|(key, _)| key[0] == b'j').count() < 150);
}

#[test]
fn a_delivered_message_about_many_targets_is_recorded_at_once() {
    let mut cluster = new_cluster(1, 100);
    (0..100).for_each(|at| cluster.all_see(&format!("t{at}"), REFUSED));
    let sent = |cluster: &TestCluster| -> usize {
        let messages = cluster.hosts[0].alerts.iter();
        messages.map(|it| it.items.len()).filter(|it| *it > 1).sum()
    };
    for _ in 0..200 {
        let before = sent(&cluster);
        cluster.run_ms(100);
        let incidents = recorded(&cluster, 0);
        assert!(incidents.iter().flat_map(|it| &it.notifications).count() >= before);
    }
    assert!(sent(&cluster) > 50);
}

#[test]
fn an_incident_keeps_the_excerpt_of_the_first_failure_since_the_last_pass() {
    let mut cluster = new_cluster(1, 1);
    for (result, excerpt, ms) in [
        (REFUSED, "before a pass", 1_000),
        (CheckResult::Passed, "", 2_000),
        (REFUSED, "first", 1_000),
        (REFUSED, "later", 9_000),
    ] {
        cluster.hosts[0].excerpt = Some(excerpt.into());
        cluster.all_see("t0", result);
        cluster.run_ms(ms);
    }
    let incidents = recorded(&cluster, 0);
    assert_eq!(
        Vec::from_iter(incidents.iter().map(|it| Some(it.excerpt()?.for_node()))),
        [Some("first")]
    );
}

fn flap(cluster: &mut TestCluster, names: &[String]) {
    for result in [REFUSED, CheckResult::Passed] {
        names.iter().for_each(|name| cluster.all_see(name, result));
        cluster.run(8);
    }
}

#[test]
fn a_noisy_target_gets_records_of_its_own_even_in_a_mass_outage() {
    let mut cluster = new_cluster(1, 200);
    let names = Vec::from_iter((0..200).map(|at| format!("t{at}")));
    (0..60).for_each(|_| flap(&mut cluster, &names[..8]));
    let own = |cluster: &TestCluster| {
        let keys = cluster.node(0).shared.cluster.store.iter();
        let hashes = Vec::from_iter(names[..8].iter().map(|it| base::hash64(it.as_bytes())));
        let is_own = |key: &[u8]| hashes.iter().any(|it| key[9..17] == it.to_be_bytes());
        keys.filter(|(key, _)| key[0] == b'j' && is_own(key))
            .count()
    };
    let before = own(&cluster);
    flap(&mut cluster, &names);
    assert!(own(&cluster) >= before + 2 * 8);
}

fn all_incidents(cluster: &TestCluster, at: usize) -> Vec<Incident> {
    let selection = Selection {
        limit: usize::MAX,
        ..Selection::default()
    };
    cluster.hosts[at]
        .journal
        .incidents(cluster.view(at), &selection)
}

fn add_gap(cluster: &mut TestCluster, names: &[&str], began: i64, end: Option<i64>) {
    let ((id, record), node) = (gap_record(names, began, end), cluster.node_mut(0));
    node.journal.add(&mut node.shared.context(), id, record);
    cluster.handle(0, Input::Tick);
}

#[test]
fn a_target_with_many_gaps_displaces_no_other_gap_and_reopens_none() {
    let mut cluster = new_cluster(1, 1);
    add_gap(&mut cluster, &["calm", "noisy"], 1, None);
    add_gap(&mut cluster, &["calm"], 1, Some(2));
    add_gap(&mut cluster, &["noisy"], 1, Some(3));
    for began in (1..5_000).map(|it| it * 10) {
        if began % 1_000 == 10 {
            cluster.run(1);
        }
        add_gap(&mut cluster, &["noisy"], began, None);
        add_gap(&mut cluster, &["noisy"], began, Some(began + 5));
    }
    cluster.run(2);
    let gaps = all_incidents(&cluster, 0);
    assert!((3_000..4_000).contains(&gaps.len()), "{}", gaps.len());
    assert!(gaps.iter().any(|it| &*it.target == "calm"));
    assert!(gaps.iter().all(|it| ending(it) == Some(Ending::Recovered)));
}

#[test]
fn expiry_deletes_only_the_incidents_that_ended_before_its_time() {
    for hosts in [1, 3] {
        let mut cluster = new_cluster(hosts, 4);
        // `t0` ends in time and fails again, `t1` ends too late, `t2` goes on, and `t3` begins too late.
        for name in ["t0", "t1", "t2"] {
            cluster.all_see(name, REFUSED);
        }
        cluster.run(15);
        cluster.all_see("t0", CheckResult::Passed);
        cluster.run(15);
        let before = cluster.node_mut(0).shared.context().wall();
        for (name, end) in [("early", before.0 - 1), ("late", before.0)] {
            add_gap(&mut cluster, &[name], 1, None);
            add_gap(&mut cluster, &[name], 1, Some(end));
        }
        cluster.all_see("t1", CheckResult::Passed);
        flap(&mut cluster, &["t0".into(), "t3".into()]);
        cluster.run(15);
        let mut expected = recorded(&cluster, 0);
        assert_eq!(expected.len(), 5);
        expected.retain(|it| &*it.target != "t0" || it.began >= before);
        assert_eq!(expected.len(), 4);

        (1..hosts).for_each(|at| cluster.handle(at, Input::Expire(before)));
        cluster.run(5);
        assert_eq!(
            recorded(&cluster, 0).len(),
            5,
            "only the first node deletes"
        );
        cluster.handle(0, Input::Expire(before));
        cluster.run(5);
        for at in 0..hosts {
            assert_eq!(recorded(&cluster, at), expected);
            let all = all_incidents(&cluster, at).into_iter();
            let gaps = all.filter(|it| it.kind == IncidentKind::Gap);
            assert_eq!(Vec::from_iter(gaps.map(|it| it.target)), ["late".into()]);
        }

        cluster.handle(0, Input::Expire(Wall(i64::MAX)));
        cluster.run(5);
        expected.retain(|it| &*it.target == "t2");
        assert_eq!(recorded(&cluster, 0), expected);
    }
}

#[test]
fn a_large_expiry_is_spread_over_several_seconds() {
    let mut cluster = new_cluster(1, 1);
    for began in (1..=1_000).map(|it| it * 10) {
        add_gap(&mut cluster, &["old"], began, None);
        add_gap(&mut cluster, &["old"], began, Some(began + 5));
    }
    cluster.handle(0, Input::Expire(Wall(20_000)));
    let mut left = 1_000;
    for _ in 0..15 {
        cluster.run(1);
        let before = std::mem::replace(&mut left, all_incidents(&cluster, 0).len());
        assert!(before - left < 500);
    }
    assert_eq!(left, 0);
}

#[test]
fn any_node_acknowledges_the_loss_of_a_node_but_not_its_next_loss() {
    let mut sink = alerts::Sink::new("pager");
    sink.subscriptions.unknown = true;
    sink.remind = Some(Duration::from_mins(1));
    let plan = Arc::new(alerts::Plan {
        sinks: vec![sink],
        ..alerts::Plan::default()
    });
    let restart = |cluster: &mut TestCluster, at| {
        cluster.boot(at);
        cluster.handle(at, Input::Alerting(Arc::clone(&plan)));
    };
    let pages = |cluster: &mut TestCluster| {
        let all = cluster.hosts.iter_mut().flat_map(|it| it.alerts.drain(..));
        Vec::from_iter(all.filter(|it| it.act == alerts::Act::Begins))
    };
    let mut cluster = TestCluster::new(3, 3);
    (0..3).for_each(|at| cluster.handle(at, Input::Alerting(Arc::clone(&plan))));
    // One of the two nodes is not the sender.
    for at in [0, 1, 0] {
        cluster.run(40);
        cluster.kill(2);
        cluster.run(50);
        let key = pages(&mut cluster)
            .pop()
            .expect("each loss is notified")
            .items[0]
            .group;
        let found = cluster.node(at).open_alerts(&AlertQuery::Key(key));
        let silence =
            found.items[0].acknowledgement(key.to_string().into(), "ada", "", cluster.wall(at));
        cluster.handle(at, Input::Silence(Request(1), vec![silence]));
        for survivor in [0, 1] {
            cluster.run(30);
            restart(&mut cluster, survivor);
        }
        cluster.run(90);
        assert_eq!(pages(&mut cluster), []);

        let selection = Selection {
            kind: Some(IncidentKind::Node),
            limit: 1,
            ..Selection::default()
        };
        let incidents = cluster.hosts[0]
            .journal
            .incidents(&View::empty(), &selection);
        assert_eq!(incidents[0].notifications[0].1.group, Some(key));
        assert_eq!(incidents[0].acknowledgements.len(), 1);
        restart(&mut cluster, 2);
    }
}
