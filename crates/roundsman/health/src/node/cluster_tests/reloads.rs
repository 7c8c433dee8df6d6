//! Config reloads that are spread over many ticks, and what happens when they are interrupted.

use super::*;

type File = Vec<Arc<Definition>>;

/// A file with the targets `t{n}` for all `numbers`. Changing `confirm` changes every target's definition.
fn file(numbers: Range<usize>, confirm: u8) -> File {
    numbers.map(|n| target(&format!("t{n}"), confirm)).collect()
}

fn old() -> File {
    file(0..60, 2)
}

/// The file after the reload. Compared with [`old`], it removes 20 targets, changes 40 and adds 30.
fn new() -> File {
    file(20..90, 1)
}

/// Nodes with the file [`old`] and slices of two targets. Node 0 has a slow disk.
fn new_cluster(hosts: usize) -> TestCluster {
    let mut cluster = TestCluster::with_agents(hosts, old(), |_, agent| {
        (agent.slice, agent.is_standalone) = (Some(2), hosts == 1);
    });
    cluster.run(70);
    cluster.disk(0).latency = Some(Duration::from_millis(200));
    cluster.hosts.iter_mut().for_each(|it| it.loads.clear());
    cluster
}

/// Three nodes, of which node 0 is in the middle of loading [`new`].
fn reloading_cluster() -> TestCluster {
    let mut cluster = new_cluster(3);
    cluster.load_file(0, new());
    cluster.run_ms(1_200);
    cluster
}

fn shows(cluster: &TestCluster, at: usize, mut file: File) -> bool {
    file.sort_by(|a, b| a.name.cmp(&b.name));
    let rows = cluster.view(at).rows(None);
    rows.map(|row| row.definition()).eq(file)
}

/// For each reported reload: the numbers of added, changed, removed and unchanged targets, and the number of
/// targets in the view at that time.
fn reports(cluster: &TestCluster, at: usize) -> Vec<[usize; 5]> {
    let loads = cluster.hosts[at].loads.iter();
    Vec::from_iter(loads.map(|(it, shown)| {
        [
            it.added.len(),
            it.changed.len(),
            it.removed.len(),
            it.unchanged,
            *shown,
        ]
    }))
}

/// Runs for 40 s, and asserts that all nodes show `file`, that no incomplete revision took effect, and that a
/// target which is in every file kept its status.
fn settles_on(cluster: &mut TestCluster, file: &File, case: &str) {
    cluster.run(40);
    for at in cluster.running() {
        assert!(shows(cluster, at, file.clone()), "{case}: n{at}");
        assert_eq!(cluster.state(at, "t30"), (State::Up, 1), "{case}: n{at}");
        let is_partial =
            |it: &LogEvent| matches!(it, LogEvent::Revision { complete, .. } if !complete);
        assert!(cluster.logged(at, is_partial).is_empty(), "{case}: n{at}");
    }
}

#[test]
fn a_reload_is_reported_with_its_whole_diff_once_it_is_in_effect() {
    for hosts in [1, 3] {
        let mut cluster = new_cluster(hosts);
        cluster.load_file(0, new());
        assert!(reports(&cluster, 0).is_empty());
        settles_on(&mut cluster, &new(), "one reload");
        cluster.load_file(0, new());
        cluster.run(2);
        assert_eq!(
            reports(&cluster, 0),
            [[30, 40, 20, 0, 70], [0, 0, 0, 70, 70]]
        );
    }
}

#[test]
fn a_second_reload_supersedes_a_running_one() {
    for (hosts, second) in [(1, 0), (3, 0), (3, 1)] {
        for last in [old(), file(25..100, 0)] {
            // Interrupt the reload in each phase: comparing the files, writing targets and deleting them.
            for ticks in [0, 25, 45] {
                let mut cluster = new_cluster(hosts);
                // Node `second` loads `last` below, which may equal its current file. Load a different file
                // first, so that the node sees `last` as a change.
                if second != 0 {
                    cluster.load_file(second, file(0..61, 2));
                    cluster.run(5);
                }
                cluster.load_file(0, new());
                match hosts {
                    1 => (0..ticks).for_each(|_| cluster.handle(0, Input::Tick)),
                    _ => cluster.run_ms(700 + ticks * 25),
                }
                assert!(reports(&cluster, 0).is_empty());
                cluster.load_file(second, last.clone());
                settles_on(&mut cluster, &last, &format!("{hosts} {second} {ticks}"));
                let shown = Vec::from_iter(reports(&cluster, 0).iter().map(|it| it[4]));
                assert_eq!(shown, vec![last.len(); if second == 0 { 2 } else { 1 }]);
            }
        }
    }
}

#[test]
fn a_reload_whose_node_dies_midway_takes_effect_only_after_that_node_restarts() {
    for after_ms in [500, 1_200, 2_000] {
        let mut cluster = new_cluster(3);
        cluster.load_file(0, new());
        cluster.run_ms(after_ms);
        cluster.kill(0);
        settles_on(&mut cluster, &old(), "undone");
        assert_eq!(cluster.state(1, "t0"), (State::Up, 1));
        cluster.file = new();
        cluster.boot(0);
        settles_on(&mut cluster, &new(), "resumed");
    }
}

#[test]
fn a_file_that_two_nodes_reload_takes_effect_although_the_first_node_dies() {
    let mut cluster = reloading_cluster();
    cluster.load_file(1, new());
    cluster.kill(0);
    settles_on(&mut cluster, &new(), "taken over");
    let shown = Vec::from_iter(reports(&cluster, 1).iter().map(|it| it[4]));
    assert_eq!(shown, [new().len()]);
}

#[test]
fn a_node_that_restarts_during_a_peers_reload_owns_no_target_until_it_has_the_revision() {
    let mut cluster = reloading_cluster();
    cluster.disk(0).latency = Some(Duration::from_secs(4));
    cluster.boot(1);
    cluster.run(8);
    assert!(!cluster.has_target(1, "t30"));
    let view = cluster.view(2);
    let owners = view.rows(None).filter_map(|it| view.owners(it.slot).next());
    assert_eq!(owners.filter(|name| ***name == *"n1").count(), 0);
    cluster.disk(0).latency = Some(Duration::from_millis(3));
    settles_on(&mut cluster, &new(), "restarted");
}

#[test]
fn a_crash_during_a_reload_leaves_one_complete_file_in_effect() {
    let restarts = [(new(), new()), (old(), old()), (file(30..40, 0), old())];
    for (on_disk, expected) in restarts {
        let mut cluster = reloading_cluster();
        cluster.file = on_disk;
        cluster.boot(0);
        settles_on(&mut cluster, &expected, "restart");
    }
}

#[test]
fn a_reload_that_resumes_after_a_crash_does_not_override_a_newer_reload() {
    let mut cluster = reloading_cluster();
    cluster.kill(0);
    cluster.run(10);
    cluster.load_file(1, file(25..100, 0));
    cluster.run(5);
    cluster.file = new();
    cluster.boot(0);
    settles_on(&mut cluster, &file(25..100, 0), "later");
}

#[test]
fn peers_wait_for_a_reloading_node_whose_disk_is_slower_than_their_timeouts() {
    let mut cluster = reloading_cluster();
    cluster.disk(0).latency = Some(Duration::from_secs(15));
    let before = cluster.stored_targets(1);
    cluster.run(14);
    assert!(before > 60 && cluster.stored_targets(1) >= before);
    assert!(shows(&cluster, 1, old()));
    cluster.disk(0).latency = Some(Duration::from_millis(3));
    settles_on(&mut cluster, &new(), "slow");
}

#[test]
fn a_standalone_node_that_crashes_in_a_reload_keeps_its_statuses() {
    let mut cluster = new_cluster(1);
    cluster.load_file(0, new());
    (0..25).for_each(|_| cluster.handle(0, Input::Tick));
    cluster.boot(0);
    settles_on(&mut cluster, &old(), "reverted");
    assert_eq!(cluster.state(0, "t0"), (State::Up, 1));
}

#[test]
fn the_api_cannot_define_a_target_that_a_running_reload_is_about_to_define() {
    for hosts in [1, 3] {
        let mut cluster = new_cluster(hosts);
        cluster.file = new();
        cluster.reload(0, Cause::Requested);
        cluster.handle(0, Input::Put(Request(1), target("t89", 0)));
        cluster.handle(0, Input::Put(Request(2), target("u", 0)));
        settles_on(&mut cluster, &[new(), vec![target("u", 0)]].concat(), "api");
        let replies = &cluster.hosts[0].replies[..];
        let is_right = matches!(
            replies,
            [(Request(1), Answer::FromFile), (_, Answer::Created(_))]
        );
        assert!(is_right, "{replies:?}");
    }
}
