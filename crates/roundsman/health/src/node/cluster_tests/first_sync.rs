//! New nodes, whose config file has one sample target, join a cluster that has many targets.

use world::Link;

use super::*;
use model::File;

/// The number of targets. They do not fit in one burst, so a new node's first store sync takes several steps.
const TARGETS: usize = 300;

fn real_file() -> Vec<Arc<Definition>> {
    let define = |i| Definition {
        interval: Duration::from_secs(3_600),
        labels: Box::new([("note".into(), "x".repeat(4_000).into())]),
        ..Definition::clone(&target(&format!("t{i}"), 0))
    };
    (0..TARGETS).map(define).map(Arc::new).collect()
}

fn sample() -> Vec<Arc<Definition>> {
    vec![target("sample", 0)]
}

fn boot_with(cluster: &mut TestCluster, at: usize, file: Vec<Arc<Definition>>) {
    cluster.file = file;
    cluster.boot(at);
}

/// Hosts that know each other's addresses, with empty disks and no node running.
fn hosts(count: usize, defect: Option<Defect>) -> TestCluster {
    let mut cluster = TestCluster::with_agents(count, Vec::new(), |_, agent| agent.defect = defect);
    (0..count).for_each(|at| cluster.wipe(at));
    cluster.run(1);
    cluster
}

/// Returns a cluster whose first `new` hosts have not started, and whose other `old` hosts have run for over
/// a minute. A new host's name sorts first, which makes that host the one that deletes unused store entries.
fn established(new: usize, old: usize, defect: Option<Defect>) -> TestCluster {
    let mut cluster = hosts(new + old, defect);
    (new..new + old).for_each(|at| boot_with(&mut cluster, at, real_file()));
    cluster.run(75);
    cluster
}

fn set_link(cluster: &mut TestCluster, from: usize, to: usize, link: Option<Link>) {
    cluster.world.network.set(host(from), host(to), link);
}

/// Boots the first `new` hosts over slow links, and runs until host 0 has some of the cluster's targets.
fn begin_sync(cluster: &mut TestCluster, new: usize) {
    let slow = Link {
        bytes_per_second: 150_000,
        queue_bytes: 1 << 20,
        ..Link::distant(1)
    };
    for at in 0..new {
        set_link(cluster, new, at, Some(slow.clone()));
        boot_with(cluster, at, sample());
    }
    for _ in 0..1_000 {
        cluster.run_ms(20);
        if cluster.stored_targets(0) > 1 {
            return cluster.run_ms(20);
        }
    }
    panic!("nothing has arrived");
}

fn shown(cluster: &TestCluster, at: usize) -> usize {
    cluster.view(at).rows(None).count()
}

fn has_published(cluster: &TestCluster, at: usize) -> bool {
    let name = format!("n{at}");
    let mut log_events = cluster.hosts.iter().flat_map(|agent| &agent.log_events);
    log_events.any(|log_event| matches!(log_event, LogEvent::Revision { by, .. } if **by == name))
}

/// Runs for 30 s, and asserts that `source` never loses a target and that all nodes have its targets in the
/// end.
fn assert_config_is_kept(cluster: &mut TestCluster, source: usize) {
    for _ in 0..120 {
        cluster.run_ms(250);
        assert!(shown(cluster, source) >= TARGETS);
        assert!(cluster.stored_targets(source) >= TARGETS);
    }
    for at in cluster.running() {
        assert_eq!(shown(cluster, at), TARGETS, "n{at}");
        assert!(cluster.cluster_view(at).is_ready, "n{at}");
    }
}

#[test]
fn a_node_with_a_slow_disk_publishes_no_revision_when_it_joins() {
    for defect in [None, Some(Defect::ChoosesBeforeSync)] {
        let mut cluster = established(1, 2, defect);
        cluster.disk(0).latency = Some(Duration::from_secs(4));
        boot_with(&mut cluster, 0, sample());
        cluster.run(8);
        cluster.disk(0).latency = Some(Duration::from_millis(3));
        if defect.is_none() {
            assert_config_is_kept(&mut cluster, 1);
        }
        cluster.run(30);
        assert_eq!(has_published(&cluster, 0), defect.is_some());
    }
}

#[test]
fn two_new_nodes_do_not_mistake_each_other_for_the_existing_cluster() {
    for delay_ms in [100, 700] {
        let mut cluster = established(2, 1, None);
        for at in 0..2 {
            set_link(&mut cluster, 2, at, Some(Link::distant(delay_ms)));
            boot_with(&mut cluster, at, sample());
        }
        cluster.run(10);
        (0..2).for_each(|at| set_link(&mut cluster, 2, at, None));
        assert_config_is_kept(&mut cluster, 2);
        assert!(!has_published(&cluster, 0) && !has_published(&cluster, 1));
    }
}

#[test]
fn new_nodes_publish_no_config_if_their_peer_dies_during_the_first_sync() {
    for (new, restarts) in [(1, false), (1, true), (2, false), (2, true)] {
        let mut cluster = established(new, 1, None);
        begin_sync(&mut cluster, new);
        (0..new).for_each(|at| cluster.partition(at, new));
        cluster.kill(new);
        if restarts {
            (0..new).for_each(|at| cluster.boot(at));
        }
        cluster.run(700);
        assert!(cluster.stored_targets(0) < TARGETS);
        assert!(!(0..new).any(|at| has_published(&cluster, at)));
        cluster.heal();
        (0..new).for_each(|at| set_link(&mut cluster, new, at, None));
        boot_with(&mut cluster, new, real_file());
        assert_config_is_kept(&mut cluster, new);
    }
}

#[test]
fn a_first_sync_from_a_dead_peer_can_be_ended_by_forgetting_the_peer_or_forcing_a_reload() {
    for forgets in [true, false] {
        let mut cluster = established(1, 1, None);
        begin_sync(&mut cluster, 1);
        cluster.partition(0, 1);
        cluster.kill(1);
        cluster.run(30);
        if forgets {
            cluster.handle(0, Input::Forget(Request(1), "n1".into()));
        } else {
            cluster.reload(0, Cause::Forced);
        }
        cluster.run(15);
        assert!(cluster.cluster_view(0).is_ready);
        assert!(forgets || cluster.state(0, "sample").0 == State::Up);
    }
}

#[test]
fn a_reload_during_the_first_sync_takes_effect_only_if_it_was_requested() {
    for (cause, count) in [(Cause::Requested, 2), (Cause::Changed, TARGETS)] {
        let mut cluster = established(1, 1, None);
        begin_sync(&mut cluster, 1);

        let file = File {
            cause,
            ..numbered(2, 0).into()
        };
        cluster.handle(0, Input::Load(file));
        set_link(&mut cluster, 1, 0, None);
        cluster.run(30);
        assert_eq!(
            [shown(&cluster, 0), shown(&cluster, 1)],
            [count; 2],
            "{cause:?}"
        );
    }
}

#[test]
fn a_lone_node_adopts_the_config_of_a_younger_cluster_that_it_joins() {
    for old in [1, 2] {
        let mut cluster = hosts(1 + old, None);
        cluster.isolate(0);
        boot_with(&mut cluster, 0, sample());
        cluster.run(200);
        assert_eq!(cluster.state(0, "sample").0, State::Up);
        for at in 1..=old {
            // Host 1 founds the cluster that host 0 joins later, so host 1 gets an empty join list.
            cluster.hosts[at].is_seed = at == 1;
            boot_with(&mut cluster, at, real_file());
        }
        cluster.run(70);
        cluster.heal();
        assert_config_is_kept(&mut cluster, 1);
    }
}

#[test]
fn a_node_that_started_alone_does_not_delete_the_entries_of_an_unfinished_sync() {
    let mut cluster = established(1, 1, None);
    cluster.partition(0, 1);
    boot_with(&mut cluster, 0, sample());
    cluster.run(20);
    cluster.heal();
    begin_sync(&mut cluster, 1);
    cluster.partition(0, 1);
    cluster.run(90);
    cluster.heal();
    set_link(&mut cluster, 1, 0, None);
    assert_config_is_kept(&mut cluster, 1);
}

#[test]
fn a_new_cluster_starts_although_some_peers_are_missing() {
    for (count, running) in [(3, 1), (3, 2), (5, 3), (16, 15)] {
        let mut cluster = hosts(count, None);
        (0..running).for_each(|at| boot_with(&mut cluster, at, sample()));
        cluster.run(12);
        for at in 0..running {
            assert_eq!(
                cluster.state(at, "sample").0,
                State::Up,
                "{running} of {count}"
            );
        }
    }
}

#[test]
fn the_config_is_kept_when_new_nodes_replace_the_node_that_loaded_it() {
    for (new, old) in [(1, 2), (2, 2), (1, 3)] {
        let mut cluster = established(new, old, None);
        // Only host `new` reloads the edited file. The other running nodes keep the old file.
        cluster.file.push(target("added", 0));
        cluster.reload(new, Cause::Requested);
        cluster.run(5);
        cluster.kill(new);
        cluster.run(20);
        (0..new).for_each(|at| boot_with(&mut cluster, at, sample()));
        cluster.run(700);
        for at in cluster.running() {
            assert_eq!(shown(&cluster, at), TARGETS + 1, "n{at} of {new} and {old}");
        }
    }
}

#[test]
fn a_restart_with_an_edit_takes_effect_although_another_node_keeps_an_old_file() {
    let mut cluster = established(0, 2, None);
    cluster.file.push(target("added", 0));
    cluster.reload(0, Cause::Requested);
    cluster.run(5);
    boot_with(&mut cluster, 0, sample());
    cluster.run(20);
    assert_eq!([shown(&cluster, 0), shown(&cluster, 1)], [1, 1]);
}

#[test]
fn a_formerly_standalone_node_adopts_the_config_of_a_younger_node_that_it_joins() {
    let mut cluster = hosts(2, None);
    cluster.hosts[0].is_standalone = true;
    cluster.hosts.iter_mut().for_each(|it| it.is_seed = true);
    boot_with(&mut cluster, 0, sample());
    cluster.run(10);
    boot_with(&mut cluster, 1, real_file());
    cluster.run(75);
    (cluster.hosts[0].is_standalone, cluster.hosts[0].is_seed) = (false, false);
    boot_with(&mut cluster, 0, sample());
    assert_config_is_kept(&mut cluster, 1);
}
