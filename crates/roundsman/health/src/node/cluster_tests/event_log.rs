//! The event log across restarts, and the events of targets that are removed while down.

use super::*;

use model::Event;

/// The origin and the events that a host restored at its last start.
fn restored(cluster: &TestCluster, at: usize) -> (Origin, &[Event]) {
    let (origin, events) = cluster.hosts[at].restored.last().expect("it has started");
    (*origin, events)
}

fn summaries(events: &[Event], name: &str) -> Vec<(u64, String)> {
    let of_name = events.iter().filter(|event| &*event.target == name);
    let summary = |event: &Event| {
        let t = &event.transition;
        (t.seq, format!("{} {}", t.number, t.to.name()))
    };
    of_name.map(summary).collect()
}

/// If sequence numbers began again after a restart, a client would receive events twice or miss new ones.
#[test]
fn event_sequence_numbers_continue_across_restarts() {
    let mut cluster = TestCluster::settled(3, 3);
    for round in 0..3 {
        cluster.all_see("t1", [REFUSED, CheckResult::Passed][round % 2]);
        cluster.run(6);
        cluster.boot(0);
        cluster.run(8);
    }
    cluster.boot(0);
    let boots: Vec<_> = cluster.hosts[0].restored.iter().collect();
    assert!(boots.iter().all(|(origin, _)| *origin == boots[0].0));
    for two in boots.windows(2) {
        let (before, after) = (summaries(&two[0].1, "t1"), summaries(&two[1].1, "t1"));
        assert_eq!(before[..], after[..before.len()]);
    }
    let (_, events) = restored(&cluster, 0);
    let summary = summaries(events, "t1");
    let states: Vec<&str> = summary.iter().map(|(_, summary)| &**summary).collect();
    assert_eq!(states, ["1 up", "2 down", "3 up", "4 down"]);
    let numbers: Vec<u64> = events.iter().map(|event| event.transition.seq).collect();
    assert!(numbers.is_sorted_by(|a, b| a < b), "{numbers:?}");
}

/// Both sides of a partition record the same change at different times, and only one status survives.
#[test]
fn a_restart_does_not_repeat_a_transition_that_two_nodes_wrote() {
    let mut cluster = TestCluster::with_file(3, vec![target("web", 0)]).after(8);
    cluster.partition(0, 1);
    cluster.partition(0, 2);
    cluster.run(30);
    cluster.sees(0, "web", REFUSED);
    cluster.run(5);
    cluster.all_see("web", REFUSED);
    cluster.run(20);
    let since = |at| cluster.row(at, "web").status().since;
    assert!(since(0) < since(1));
    cluster.heal();
    cluster.run(60);

    (0..3).for_each(|at| cluster.kill(at));
    for at in 0..3 {
        cluster.boot(at);
        cluster.run(5);
        let events = summaries(restored(&cluster, at).1, "web");
        let states: Vec<&str> = events.iter().map(|(_, state)| &**state).collect();
        assert_eq!(states, ["1 up", "2 down"], "n{at}");
        assert_eq!(cluster.hosts[at].events.len(), 2, "n{at}");
    }
}

#[test]
fn transitions_during_a_nodes_downtime_are_emitted_after_its_restart() {
    let mut cluster = TestCluster::settled(3, 3);
    cluster.kill(0);
    cluster.all_see("t1", REFUSED);
    cluster.run(15);
    cluster.hosts[0].events.clear();
    cluster.boot(0);
    assert_eq!(summaries(restored(&cluster, 0).1, "t1").len(), 1);
    cluster.run(10);
    assert_eq!(cluster.hosts[0].events, ["t1 2 down"]);
}

/// An early release stored the event log's origin (ID) and sequence number, but not its events. In a cluster,
/// that number does not match the events that the node emitted, so the node must start a new log.
#[test]
fn the_event_stream_gets_a_new_origin_if_its_events_are_not_on_disk() {
    let mut cluster = TestCluster::settled(2, 3);
    cluster.kill(0);
    let disk = cluster.disk(0).content_mut();
    disk.retain(|key, _| !matches!(Key::from_bytes(key), Some(Key::Event(_))));
    let old = Version {
        origin: Origin(42),
        seq: 100,
    };
    disk.insert(
        Key::Origin.to_bytes(),
        crate::targets::with_version(old, false),
    );
    let records = Vec::from_iter(
        disk.clone()
            .into_iter()
            .filter_map(crate::Record::from_bytes),
    );
    let writes = crate::convert_standalone_records(&records, &"n0".into(), Origin(5));
    assert_eq!(writes, [Write::Remove(Key::Origin)]);
    disk.remove(&Key::Origin.to_bytes());
    cluster.boot(0);
    let (origin, events) = restored(&cluster, 0);
    assert_ne!(origin, Origin(42));
    assert_eq!(
        summaries(events, "t1").len(),
        1,
        "it is rebuilt from the statuses"
    );
}

#[test]
fn deleting_or_replacing_a_down_target_closes_its_outage_on_every_node() {
    let mut cluster = TestCluster::new(3, 4).after(8);
    cluster.create_target(0, "new");
    cluster.run(3);
    cluster.all_see("new", REFUSED);
    cluster.all_see("t1", REFUSED);
    cluster.run(6);
    cluster.handle(1, Input::Delete(Request(8), "new".into()));
    let mut file = cluster.file.clone();
    file[1] = target("renamed", 2);
    // Also remove `t3`. That target is up, so its removal must emit no event.
    file.remove(3);
    cluster.load_file(2, file);
    cluster.run(5);
    for (at, host) in cluster.hosts.iter().enumerate() {
        let last = |name: &str| {
            let mut events = host.events.iter();
            events.rfind(|event| event.starts_with(name)).cloned()
        };
        assert_eq!(last("new ").as_deref(), Some("new 3 paused"), "n{at}");
        assert_eq!(last("t1 ").as_deref(), Some("t1 3 paused"), "n{at}");
        assert_eq!(last("t3 ").as_deref(), Some("t3 1 up"), "n{at}");
        let closed = cluster.hosts[at].events.iter();
        let closed = closed.filter(|event| event.ends_with("paused"));
        assert_eq!(closed.count(), 2, "n{at}");
    }
}

#[test]
fn a_wrong_clock_on_one_node_deletes_no_event() {
    for (nodes, days) in [(1, 3_650), (1, -400), (3, 3_650), (3, -400)] {
        let mut cluster = TestCluster::settled(nodes, 3);
        for (skew_ms, result) in [(days * 86_400_000, REFUSED), (0, CheckResult::Passed)] {
            cluster.hosts[0].skew_ms = skew_ms;
            cluster.run(5);
            cluster.boot(0);
            cluster.all_see("t1", result);
            cluster.run(20);
        }
        for at in 0..nodes {
            cluster.boot(at);
            let events = summaries(restored(&cluster, at).1, "t1");
            let states: Vec<&str> = events.iter().map(|(_, state)| &**state).collect();
            assert_eq!(
                states,
                ["1 up", "2 down", "3 up"],
                "node {at} of {nodes}, {days} days"
            );
        }
    }
}
