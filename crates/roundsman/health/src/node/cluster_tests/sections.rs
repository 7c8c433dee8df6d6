//! Config sections that apply to the whole cluster. Here a file is written as `"a=1 b=2"`, which is a section
//! with the items `a` and `b`. The file `"-"` has no such section.

use super::test_cluster::Agent;
use super::*;

use model::section::{Item, Section};

fn write(agent: &mut Agent, file: &str) {
    let item = |text: &str| Item {
        name: text[..1].into(),
        content: text.as_bytes().into(),
    };
    let section = ("alerts".into(), file.split_whitespace().map(item).collect());
    agent.file_sections = (file != "-").then_some(section).into_iter().collect();
}

/// A cluster that has run for over a minute, which is long enough that joining nodes must adopt its config.
fn new_cluster(files: [&str; 3]) -> TestCluster {
    TestCluster::with_agents(3, Vec::new(), |at, agent| write(agent, files[at])).after(70)
}

fn reload(cluster: &mut TestCluster, at: usize, file: &str) {
    write(&mut cluster.hosts[at], file);
    cluster.reload(at, Cause::Requested);
    cluster.run(3);
}

fn restart(cluster: &mut TestCluster, at: usize, file: &str) {
    write(&mut cluster.hosts[at], file);
    cluster.boot(at);
    cluster.run(8);
}

fn section(cluster: &TestCluster, at: usize) -> Option<&Section> {
    cluster.hosts[at].sections.get("alerts")?.as_deref()
}

#[track_caller]
fn assert_applies(cluster: &TestCluster, expected: &str) {
    for at in cluster.running() {
        let text = section(cluster, at).map_or("-".to_owned(), |section| {
            let items = BTreeSet::from_iter(&section.items).into_iter();
            Vec::from_iter(items.map(|item| String::from_utf8_lossy(&item.content))).join(" ")
        });
        assert_eq!(text, expected, "n{at}");
    }
}

#[test]
fn all_nodes_use_the_section_of_the_most_recently_changed_file() {
    let mut cluster = new_cluster(["a=1 b=1"; 3]);
    reload(&mut cluster, 0, "a=2 c=1");
    assert_applies(&cluster, "a=2 c=1");
    reload(&mut cluster, 1, "a=3");
    reload(&mut cluster, 2, "b=1 a=1");
    assert_applies(&cluster, "a=3");
    let members = &cluster.cluster_view(0).members;
    assert_eq!(
        Vec::from_iter(members.iter().map(|member| member.file)),
        [false, true, false].map(Some)
    );
    cluster.kill(1);
    cluster.boot(2);
    assert_applies(&cluster, "a=3");
    cluster.run(700);
    assert_applies(&cluster, "a=3");
    reload(&mut cluster, 2, "");
    assert_applies(&cluster, "");
}

#[test]
fn a_node_that_receives_file_changes_late_never_restores_an_older_version() {
    let mut cluster = new_cluster(["a=0"; 3]);
    // Each case lists the node, the version of the file that the node receives, whether the node restarts,
    // and the version that must then be in effect.
    for (at, version, restarts, expected) in [
        (0, 1, false, 1),
        (1, 0, true, 1),
        (0, 3, false, 3),
        (1, 1, false, 3),
        (2, 2, false, 3),
        (0, 3, true, 3),
        (1, 4, false, 3),
        (0, 4, false, 4),
        (2, 4, false, 4),
        // Node 2 rolls back from version 4 to version 3, which takes effect like any other change.
        (2, 3, false, 3),
    ] {
        cluster.file = vec![target(&format!("t{version}"), 0)];
        write(&mut cluster.hosts[at], &format!("a={version}"));
        if restarts {
            cluster.boot(at);
        } else {
            cluster.reload(at, Cause::Changed);
        }
        cluster.run(20);
        assert_applies(&cluster, &format!("a={expected}"));
        for at in 0..3 {
            let view = cluster.view(at);
            let names = Vec::from_iter(view.rows(None).map(|row| row.shared_name().to_string()));
            assert_eq!(names, [format!("t{expected}")], "n{at}");
        }
    }
}

#[test]
fn of_two_reloads_during_a_partition_the_later_one_applies() {
    let mut cluster = new_cluster(["a=1"; 3]);
    cluster.isolate(0);
    reload(&mut cluster, 0, "b=1");
    reload(&mut cluster, 1, "c=1");
    cluster.heal();
    cluster.run(30);
    assert_applies(&cluster, "c=1");
}

#[test]
fn a_change_rolled_out_or_back_by_restarts_takes_effect_when_the_last_node_restarts() {
    let mut cluster = new_cluster(["a=1 b=1"; 3]);
    (0..2).for_each(|at| restart(&mut cluster, at, "a=2"));
    assert_applies(&cluster, "a=1 b=1");
    restart(&mut cluster, 2, "a=2");
    assert_applies(&cluster, "a=2");
    (0..3).for_each(|at| restart(&mut cluster, at, "a=1 b=1"));
    assert_applies(&cluster, "a=1 b=1");
}

#[test]
fn section_items_from_unrelated_files_are_merged_unless_a_reload_is_forced() {
    let mut cluster = new_cluster(["a=1", "b=1", "-"]);
    assert_applies(&cluster, "a=1 b=1");
    reload(&mut cluster, 0, "a=2");
    reload(&mut cluster, 1, "c=1");
    assert_applies(&cluster, "a=2 c=1");
    cluster.kill(0);
    cluster.run(700);
    assert_applies(&cluster, "a=2 c=1");
    cluster.reload(1, Cause::Forced);
    restart(&mut cluster, 0, "a=2");
    assert_applies(&cluster, "c=1");
}

#[test]
fn a_rollout_to_two_groups_of_nodes_keeps_the_section_items_of_both() {
    let mut cluster = new_cluster(["a=1", "a=1", "b=1"]);
    for (at, file) in [(0, "a=2"), (2, "b=2"), (1, "a=2")] {
        reload(&mut cluster, at, file);
    }
    assert_applies(&cluster, "a=2 b=2");
    for (at, file) in [(0, "c=1"), (2, "b=3"), (1, "d=1")] {
        reload(&mut cluster, at, file);
    }
    assert_applies(&cluster, "b=3 d=1");
    assert_eq!(section(&cluster, 0).unwrap().unrelated, ["b".into()].into());
    cluster.isolate(0);
    reload(&mut cluster, 0, "e=1");
    reload(&mut cluster, 2, "b=4");
    cluster.heal();
    cluster.run(30);
    assert_applies(&cluster, "b=4 e=1");
}

#[test]
fn a_reload_removes_items_after_a_node_restarted_with_an_edited_file() {
    for reloaded in 0..2 {
        let mut cluster = new_cluster(["a=1 b=1"; 3]);
        restart(&mut cluster, 0, "a=1 b=1 c=1");
        reload(&mut cluster, reloaded, "a=1 c=1");
        assert_applies(&cluster, "a=1 c=1");
    }
}

#[test]
fn a_section_applies_until_it_is_deleted_from_the_last_file() {
    let mut cluster = new_cluster(["a=1"; 3]);
    (0..2).for_each(|at| reload(&mut cluster, at, "-"));
    assert_applies(&cluster, "a=1");
    reload(&mut cluster, 2, "-");
    assert_applies(&cluster, "-");
}

#[test]
fn a_section_outlives_the_only_node_that_had_it() {
    let mut cluster = new_cluster(["a=1", "-", "-"]);
    cluster.handle(0, Input::Leave(Duration::from_secs(2)));
    cluster.run(5);
    cluster.kill(0);
    cluster.run(700);
    assert_applies(&cluster, "a=1");
}

#[test]
fn a_section_larger_than_a_store_entry_reaches_all_nodes() {
    let mut cluster = new_cluster(["-"; 3]);
    let large = format!("a={}", "x".repeat(3 * store::VALUE_MAX));
    reload(&mut cluster, 1, &large);
    restart(&mut cluster, 2, "-");
    assert_applies(&cluster, &large);
    reload(&mut cluster, 1, "a=1");
    cluster.run(70);
    let entries = cluster.store(2).iter();
    let parts = entries.filter(|(key, held)| key[0] == b'd' && held.value.is_some());
    assert_eq!(parts.count(), 1);
}

#[test]
fn all_nodes_know_which_live_nodes_can_use_an_item_of_a_section() {
    let mut cluster = new_cluster(["a=1", "-", "-"]);
    let item = section(&cluster, 0).unwrap().items[0].clone();
    (1..3).for_each(|at| cluster.handle(at, Input::Unusable([item.id()].into())));
    cluster.run(3);
    assert_eq!(
        section(&cluster, 1).unwrap().nodes_for(&item),
        ["n0".into()]
    );
    cluster.kill(0);
    cluster.run(30);
    assert!(section(&cluster, 1).unwrap().nodes_for(&item).is_empty());
}

#[test]
fn a_node_that_ran_alone_does_not_replace_the_items_of_the_cluster_that_it_joins() {
    for reloads in [false, true] {
        let mut cluster = TestCluster::with_agents(3, Vec::new(), |_, agent| write(agent, "a=0"));
        (0..3).for_each(|at| cluster.wipe(at));
        cluster.isolate(0);
        cluster.run(1);
        restart(&mut cluster, 0, "a=sample");
        (1..3).for_each(|at| restart(&mut cluster, at, "a=1"));
        if reloads {
            reload(&mut cluster, 0, "a=edited");
        }
        cluster.run(80);
        cluster.heal();
        cluster.run(30);
        assert_applies(&cluster, "a=1");
    }
}

#[test]
fn removed_items_do_not_return_with_a_node_that_was_away() {
    // A node that is cut off for a minute rewrites its manifests. Tombstones are collected after an hour.
    for (seconds, restarts) in [(100, false), (100, true), (4_000, false)] {
        let mut cluster = new_cluster(["a=1 b=1"; 3]);
        cluster.isolate(2);
        cluster.run(20);
        (0..2).for_each(|at| reload(&mut cluster, at, "a=2"));
        cluster.run(seconds);
        if restarts {
            restart(&mut cluster, 2, "a=1 b=1");
        }
        cluster.heal();
        for _ in 0..2 {
            cluster.run(70);
            assert_applies(&cluster, "a=2");
        }
    }
}

#[test]
fn a_deleted_section_does_not_return_with_a_node_that_had_left() {
    let mut cluster = new_cluster(["a=1"; 3]);
    cluster.handle(2, Input::Leave(Duration::from_secs(2)));
    cluster.run(5);
    cluster.kill(2);
    cluster.run(700);
    (0..2).for_each(|at| reload(&mut cluster, at, "-"));
    assert_applies(&cluster, "-");
    restart(&mut cluster, 2, "a=1");
    cluster.run(70);
    assert_applies(&cluster, "-");
    reload(&mut cluster, 0, "a=1");
    assert_applies(&cluster, "a=1");
}
