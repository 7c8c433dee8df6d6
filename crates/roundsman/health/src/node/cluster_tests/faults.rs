//! Warnings about the checker itself: faults of nodes, and pauses that are a week old.

use super::*;
use crate::alerts::{Act, End, Fault, Kind, Message, alert_name};
use crate::targets::{Pause, Selector};

const WEEK_MS: i64 = 7 * 86_400_000;

fn new_cluster(hosts: usize) -> TestCluster {
    let file = numbered(3, 2);
    let mut cluster =
        TestCluster::with_agents(hosts, file, |_, agent| agent.is_standalone = hosts == 1);
    (0..hosts).for_each(|at| cluster.add_sink(at));
    cluster.run(10);
    cluster
}

fn restart(cluster: &mut TestCluster, at: usize) {
    cluster.boot(at);
    cluster.add_sink(at);
}

fn report(cluster: &mut TestCluster, at: usize, fault: Fault, text: Option<&str>) {
    cluster.handle(at, Input::Fault(fault, text.map(Arc::from)));
}

/// Runs for `seconds`, and returns the warnings that were sent since the last call.
fn messages(cluster: &mut TestCluster, seconds: u64) -> Vec<Message> {
    cluster.run(seconds);
    let hosts = cluster.hosts.iter_mut();
    let all = hosts.flat_map(|host| std::mem::take(&mut host.alerts));
    all.filter(|it| it.items[0].kind != Kind::Outage).collect()
}

/// Like [`messages`], with each message summarized as `Begins` or `Ends`, its `alertname` and its subjects.
fn sent(cluster: &mut TestCluster, seconds: u64) -> Vec<String> {
    let describe = |Message { act, items, .. }: &Message| {
        let mut names: Vec<&str> = items.iter().map(|item| &*item.subject.name).collect();
        names.sort_unstable();
        let alert = alert_name(&items[0].subject, items[0].kind);
        format!("{act:?} {alert} {}", names.join(" "))
    };
    messages(cluster, seconds).iter().map(describe).collect()
}

#[test]
fn a_fault_on_any_node_causes_one_warning_and_one_recovery_with_the_same_incident_key() {
    for (hosts, at) in [(1, 0), (3, 0), (3, 1), (3, 2)] {
        let mut cluster = new_cluster(hosts);
        report(&mut cluster, at, Fault::Disk, Some("no space"));
        let begins = messages(&mut cluster, 60);
        assert_eq!(begins.len(), 1);
        assert_eq!(begins[0].items[0].subject.detail, Some("no space".into()));
        report(&mut cluster, at, Fault::Disk, Some("no response"));
        assert_eq!(messages(&mut cluster, 30), []);
        report(&mut cluster, at, Fault::Disk, None);
        let ends = messages(&mut cluster, 30);
        assert_eq!((ends.len(), ends[0].act), (1, Act::Ends));
        assert_eq!(ends[0].items[0].key(), begins[0].items[0].key());
        assert!(matches!(ends[0].items[0].ended, Some((_, End::Well))));
    }
}

#[test]
fn short_faults_cause_a_warning_only_if_they_recur_in_quick_succession() {
    let mut cluster = new_cluster(1);
    let fail_for = |cluster: &mut TestCluster, seconds| {
        report(cluster, 0, Fault::Secret, Some("missing"));
        cluster.run(seconds);
        report(cluster, 0, Fault::Secret, None);
    };
    for _ in 0..3 {
        fail_for(&mut cluster, 10);
        assert_eq!(sent(&mut cluster, 20), [""; 0]);
    }
    for _ in 0..10 {
        fail_for(&mut cluster, 5);
        cluster.run(2);
    }
    assert_eq!(sent(&mut cluster, 0), ["Begins SecretUnreadable n0"]);
}

#[test]
fn the_same_fault_on_all_nodes_is_reported_in_one_message() {
    let mut cluster = new_cluster(3);
    for (text, expected) in [(Some("line 3"), "Begins"), (None, "Ends")] {
        for at in 0..3 {
            report(&mut cluster, at, Fault::Reload, text);
            cluster.run(1);
        }
        let expected = format!("{expected} ReloadFailed n0 n1 n2");
        assert_eq!(sent(&mut cluster, 40), [expected]);
    }
}

#[test]
fn a_discovery_failure_during_a_partition_raises_no_warning() {
    let mut cluster = new_cluster(3);
    cluster.isolate(0);
    cluster.run(5);
    report(&mut cluster, 0, Fault::Discovery, Some("timed out"));
    cluster.run(60);
    cluster.heal();
    cluster.run(5);
    report(&mut cluster, 0, Fault::Discovery, None);
    assert_eq!(sent(&mut cluster, 60), [""; 0]);
}

#[test]
fn a_restart_neither_ends_nor_repeats_a_warning() {
    for hosts in [1, 3] {
        let mut cluster = new_cluster(hosts);
        report(&mut cluster, 0, Fault::Discovery, Some("refused"));
        assert_eq!(sent(&mut cluster, 30), ["Begins DiscoveryFailing n0"]);
        for at in 0..hosts {
            restart(&mut cluster, at);
            assert_eq!(sent(&mut cluster, 90), [""; 0]);
        }
        report(&mut cluster, 0, Fault::Discovery, Some("refused"));
        assert_eq!(sent(&mut cluster, 30), [""; 0]);
        restart(&mut cluster, 0);
        report(&mut cluster, 0, Fault::Discovery, None);
        assert_eq!(sent(&mut cluster, 30), ["Ends DiscoveryFailing n0"]);
    }
}

#[test]
fn a_second_nodes_discovery_warning_is_held_back_until_the_first_nodes_warning_ends() {
    let mut cluster = new_cluster(3);
    report(&mut cluster, 0, Fault::Discovery, Some("refused"));
    assert_eq!(sent(&mut cluster, 30), ["Begins DiscoveryFailing n0"]);
    report(&mut cluster, 1, Fault::Discovery, Some("refused"));
    assert_eq!(sent(&mut cluster, 60), [""; 0]);
    report(&mut cluster, 0, Fault::Discovery, None);
    let mut after = sent(&mut cluster, 60);
    after.sort();
    assert_eq!(
        after,
        ["Begins DiscoveryFailing n1", "Ends DiscoveryFailing n0"]
    );
}

#[test]
fn the_warning_of_a_stopped_node_lasts_until_the_node_is_forgotten() {
    for leaves in [false, true] {
        let mut cluster = new_cluster(3);
        report(&mut cluster, 0, Fault::Disk, Some("no space"));
        assert_eq!(sent(&mut cluster, 30), ["Begins DiskFailing n0"]);
        if leaves {
            cluster.handle(0, Input::Leave(Duration::from_secs(5)));
            cluster.run(6);
        }
        cluster.kill(0);
        assert_eq!(sent(&mut cluster, 120), [""; 0], "leaves: {leaves}");
        cluster.handle(2, Input::Forget(Request(1), "n0".into()));
        assert_eq!(sent(&mut cluster, 10), ["Ends DiskFailing n0"]);
    }
}

#[test]
fn a_target_has_a_warning_while_its_pause_without_expiry_is_over_a_week_old() {
    for hosts in [1, 3] {
        let mut cluster = new_cluster(hosts);
        let now = cluster.wall(0);
        let names = |names: &[&str]| -> Vec<Selector> {
            let names = names.iter();
            names.map(|name| Selector::Name((*name).into())).collect()
        };
        for (targets, until) in [
            (names(&["t0", "t1"]), None),
            (names(&["t2"]), Some(Wall(now.0 + WEEK_MS))),
        ] {
            let pause = Pause {
                since: Wall(now.0 - WEEK_MS + 30_000),
                until,
                node: "n0".into(),
                by: "ops".into(),
                comment: "migration".into(),
                except: BTreeSet::new(),
            };
            cluster.handle(0, Input::Pause(Request(1), targets, Box::new(pause)));
        }
        assert_eq!(sent(&mut cluster, 25), [""; 0]);
        assert_eq!(sent(&mut cluster, 15), ["Begins TargetPausedTooLong t0 t1"]);
        for at in 0..hosts {
            restart(&mut cluster, at);
            assert_eq!(sent(&mut cluster, 30), [""; 0]);
        }
        cluster.handle(0, Input::Resume(Request(2), names(&["t0", "t1"])));
        assert_eq!(sent(&mut cluster, 20), ["Ends TargetPausedTooLong t0 t1"]);
    }
}
