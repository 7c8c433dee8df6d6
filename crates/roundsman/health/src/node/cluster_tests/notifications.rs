//! Which node sends notifications, when only some nodes have the sink.

use super::*;
use crate::alerts::Act;

/// A cluster in which only the nodes in `with_sink` have a sink.
fn new_cluster(hosts: usize, targets: usize, with_sink: &[usize]) -> TestCluster {
    let mut cluster = TestCluster::new(hosts, targets);
    (0..hosts).for_each(|at| cluster.hosts[at].is_remote = true);
    with_sink.iter().for_each(|at| cluster.add_sink(*at));
    cluster.run(10);
    cluster
}

/// The summary of a message about one subject.
fn summary(act: Act, name: &str) -> (Act, usize, Arc<str>) {
    (act, 1, name.into())
}

/// The messages since the last call, each as its [`Act`], its number of items and the name of its first
/// subject.
fn sent(cluster: &mut TestCluster) -> Vec<(Act, usize, Arc<str>)> {
    let hosts = cluster.hosts.iter_mut();
    let messages = hosts.flat_map(|host| std::mem::take(&mut host.alerts));
    let short = |message: alerts::Message| {
        let name = Arc::clone(&message.items[0].subject.name);
        (message.act, message.items.len(), name)
    };
    messages.map(short).collect()
}

#[test]
fn only_nodes_that_have_the_sink_send_its_notifications() {
    for without_sink in 0..3 {
        let with_sink: Vec<usize> = (0..3).filter(|at| *at != without_sink).collect();
        let mut cluster = new_cluster(3, 6, &with_sink);
        for (result, act) in [(REFUSED, Act::Begins), (CheckResult::Passed, Act::Ends)] {
            cluster.all_see("t1", result);
            cluster.run(8);
            let expected = summary(act, "t1");
            assert_eq!(sent(&mut cluster), [expected], "without n{without_sink}");
        }
    }
}

#[test]
fn a_sink_that_is_added_on_all_nodes_during_an_outage_is_notified_once() {
    let mut cluster = new_cluster(3, 6, &[]);
    cluster.all_see("t1", REFUSED);
    cluster.run(20);
    // Partition the nodes briefly, so that each node adds the sink before it receives its peers' sinks.
    (0..3).for_each(|at| cluster.partition(at, (at + 1) % 3));
    (0..3).for_each(|at| cluster.add_sink(at));
    cluster.run_ms(600);
    cluster.heal();
    cluster.run(10);
    assert_eq!(sent(&mut cluster), [summary(Act::Begins, "t1")]);
}

#[test]
fn forty_simultaneous_outages_across_five_nodes_cause_one_alert_and_one_recovery() {
    let mut cluster = new_cluster(5, 60, &[0, 1, 2, 3, 4]);
    for (result, act) in [(REFUSED, Act::Begins), (CheckResult::Passed, Act::Ends)] {
        (0..40).for_each(|i| cluster.all_see(&format!("t{i}"), result));
        cluster.run(20);
        let summary = Vec::from_iter(sent(&mut cluster).iter().map(|m| (m.0, m.1)));
        assert_eq!(summary, [(act, 40)]);
    }
}

#[test]
fn a_node_that_reaches_no_target_causes_one_alert_and_one_recovery() {
    let mut cluster = new_cluster(3, 60, &[0, 1, 2]);
    cluster.set_all_results(0, TIMEOUT);
    cluster.run(50);
    assert_eq!(sent(&mut cluster), [summary(Act::Begins, "n0")]);
    cluster.set_all_results(0, CheckResult::Passed);
    cluster.run(60);
    assert_eq!(sent(&mut cluster), [summary(Act::Ends, "n0")]);
}

#[test]
fn a_dead_node_causes_one_alert_and_one_recovery() {
    let mut cluster = new_cluster(3, 60, &[0, 1, 2]);
    cluster.kill(0);
    cluster.run(45);
    assert_eq!(sent(&mut cluster), [summary(Act::Begins, "n0")]);
    cluster.boot(0);
    cluster.run(20);
    assert_eq!(sent(&mut cluster), [summary(Act::Ends, "n0")]);
}

#[test]
fn restarted_nodes_do_not_send_a_recovery_for_a_node_that_is_still_dead() {
    let mut cluster = new_cluster(4, 20, &[0, 1, 2, 3]);
    cluster.kill(0);
    cluster.run(45);
    assert_eq!(sent(&mut cluster), [summary(Act::Begins, "n0")]);
    for at in 1..4 {
        cluster.boot(at);
        cluster.add_sink(at);
        cluster.run(30);
    }
    assert!(sent(&mut cluster).is_empty());
    cluster.boot(0);
    cluster.run(20);
    assert_eq!(sent(&mut cluster), [summary(Act::Ends, "n0")]);
}

#[test]
fn a_flapping_alert_is_neither_repeated_nor_resolved_by_restarts_and_takeovers() {
    let mut cluster = new_cluster(3, 6, &[]);
    for result in [REFUSED, CheckResult::Passed].repeat(3) {
        cluster.all_see("t1", result);
        cluster.run(8);
    }
    (0..3).for_each(|at| cluster.add_sink(at));
    cluster.run(10);
    assert!(sent(&mut cluster).contains(&summary(Act::Begins, "t1")));
    for at in 0..3 {
        cluster.kill(at);
        cluster.run(10);
        cluster.boot(at);
        cluster.add_sink(at);
        cluster.run(10);
        assert_eq!(sent(&mut cluster), []);
    }
}

/// Gives all nodes a sink whose hours are these minutes, counted from the current one.
fn add_sink_with_hours(cluster: &mut TestCluster, minutes: Range<i64>) {
    let start = cluster.wall(0).0 / 60_000;
    let includes = move |at: Wall| minutes.contains(&(at.0 / 60_000 - start));
    let mut sink = alerts::Sink::new("office");
    sink.hours = Some(alerts::Hours::new("once", includes));
    sink.subscriptions.unknown = false;
    let plan = Arc::new(alerts::Plan {
        sinks: vec![sink],
        ..alerts::Plan::default()
    });
    (0..3).for_each(|at| cluster.handle(at, Input::Alerting(Arc::clone(&plan))));
}

#[test]
fn an_outage_waits_for_the_hours_of_a_sink_whichever_node_dies() {
    for dead in 0..3 {
        let mut cluster = new_cluster(3, 3, &[]);
        add_sink_with_hours(&mut cluster, 2..3);
        cluster.all_see("t1", REFUSED);
        cluster.run(20);
        cluster.kill(dead);
        cluster.run(39);
        assert_eq!(sent(&mut cluster), []);
        cluster.run(125);
        assert_eq!(sent(&mut cluster), [summary(Act::Begins, "t1")]);
        cluster.all_see("t1", CheckResult::Passed);
        cluster.run(10);
        assert_eq!(sent(&mut cluster), [summary(Act::Ends, "t1")]);
    }
}

#[test]
fn an_alert_that_was_refused_inside_the_hours_is_retried_whichever_node_dies() {
    for dead in 0..3 {
        let mut cluster = new_cluster(3, 3, &[]);
        add_sink_with_hours(&mut cluster, 0..2);
        (0..3)
            .for_each(|at| cluster.hosts[at].failure = Some(alerts::Answer::Refused("no".into())));
        cluster.all_see("t1", REFUSED);
        cluster.run(125);
        cluster.all_see("t2", REFUSED);
        cluster.kill(dead);
        (0..3).for_each(|at| cluster.hosts[at].failure = None);
        sent(&mut cluster);
        cluster.run(90);
        assert_eq!(sent(&mut cluster), [summary(Act::Begins, "t1")]);
    }
}

/// Runs until a node has begun to send a message, and returns that node.
fn next_sender(cluster: &mut TestCluster) -> usize {
    for _ in 0..3_000 {
        cluster.run_ms(10);
        if let Some(at) = cluster.hosts.iter().position(|it| !it.alerts.is_empty()) {
            return at;
        }
    }
    panic!("no node sends");
}

#[test]
fn a_message_in_flight_is_sent_once_although_its_sender_drains_or_leaves() {
    let inputs = [
        Input::Drain(Request(1)),
        Input::Leave(Duration::from_secs(6)),
    ];
    for input in inputs {
        for sink_ms in [20, 300, 4_000] {
            let mut cluster = new_cluster(4, 4, &[0, 1, 2, 3]);
            cluster.sink_ms = sink_ms;

            for (result, act) in [(REFUSED, Act::Begins), (CheckResult::Passed, Act::Ends)] {
                cluster.all_see("t1", result);
                let sender = next_sender(&mut cluster);
                cluster.handle(sender, input.clone());
                cluster.run_ms(6_500);

                let has_left = cluster.hosts[sender].has_left;
                assert_eq!(has_left, matches!(input, Input::Leave(_)));
                if has_left {
                    cluster.kill(sender);
                }
                cluster.run(5);
                let expected = [summary(act, "t1")];
                assert_eq!(sent(&mut cluster), expected, "{input:?}, {sink_ms} ms");
            }
        }
    }
}

#[test]
fn a_sink_that_hangs_does_not_prolong_a_stop_and_the_next_node_sends_its_alert() {
    let mut cluster = new_cluster(3, 3, &[0, 1, 2]);
    cluster.sink_ms = 600_000;
    cluster.all_see("t1", REFUSED);
    let sender = next_sender(&mut cluster);
    sent(&mut cluster);

    cluster.sink_ms = 20;
    cluster.handle(sender, Input::Leave(Duration::from_secs(6)));
    cluster.run_ms(6_500);

    assert!(cluster.hosts[sender].has_left);
    assert_eq!(sent(&mut cluster), [summary(Act::Begins, "t1")]);
}

#[test]
fn a_drained_node_still_sends_to_a_sink_that_only_it_has() {
    let mut cluster = new_cluster(3, 3, &[0]);
    cluster.handle(0, Input::Drain(Request(1)));
    cluster.all_see("t1", REFUSED);
    cluster.run(15);

    assert_eq!(sent(&mut cluster), [summary(Act::Begins, "t1")]);
}
