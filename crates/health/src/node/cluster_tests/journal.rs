//! Stored incidents across takeovers, restarts, joins and mass outages.

use super::*;
use crate::alerts::{Matcher, Quieting, Silence};
use crate::history::journal::{Ending, Incident, IncidentKind, Selection};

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
    cluster.handle(other, Input::Silence(Request(1), Box::new(silence)));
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
