//! Every node emits every transition once, in whichever order its store receives the entries.

use super::*;

fn events_of(cluster: &TestCluster, at: usize, name: &str) -> Vec<String> {
    let events = cluster.hosts[at].events.iter();
    let events = events.filter_map(|event| event.strip_prefix(name)?.strip_prefix(' '));
    events.map(str::to_owned).collect()
}

#[test]
fn a_node_with_a_slow_disk_emits_the_first_transitions_of_a_new_cluster() {
    for latency_ms in [3, 300, 900, 2_500] {
        let mut cluster = TestCluster::new(3, 8);
        cluster.disk(2).latency = Some(Duration::from_millis(latency_ms));
        cluster.run(30);
        for (at, i) in (0..3).flat_map(|at| (0..8).map(move |i| (at, i))) {
            let events = events_of(&cluster, at, &format!("t{i}"));
            assert_eq!(events, ["1 up"], "t{i} on n{at}, {latency_ms} ms");
        }
    }
}

#[test]
fn transitions_that_arrive_together_with_their_target_are_emitted() {
    for through_api in [false, true] {
        let mut cluster = TestCluster::settled(3, 1);
        cluster.kill(2);
        cluster.run(10);
        cluster
            .file
            .extend((!through_api).then(|| target("new", 0)));
        if through_api {
            cluster.handle(0, Input::Put(Request(1), target("new", 0)));
        } else {
            cluster.reload(0, Cause::Requested);
        }
        cluster.run(5);
        cluster.all_see("new", REFUSED);
        cluster.run(100);
        // Boot twice: the second boot must not emit the events again.
        for _ in 0..2 {
            cluster.boot(2);
            cluster.run(10);
            assert_eq!(events_of(&cluster, 2, "new"), ["1 up", "2 down"]);
            assert_eq!(events_of(&cluster, 2, "t0"), ["1 up"]);
        }
    }
}

#[test]
fn a_new_node_does_not_emit_old_transitions() {
    let mut cluster = TestCluster::new(3, 1);
    cluster.wipe(2);
    cluster.run(100);
    cluster.all_see("t0", REFUSED);
    cluster.run(10);
    cluster.boot(2);
    cluster.run(10);
    assert_eq!(events_of(&cluster, 2, "t0"), ["2 down"]);
}
