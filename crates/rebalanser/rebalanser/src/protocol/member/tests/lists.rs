//! Tests of declared lists of resources, and of a registry that loses the list.

use super::*;
use crate::protocol::ResourceList;

fn declare(cluster: &mut Cluster, name: &str, list: &[&str]) {
    cluster.options.resources = Some(ResourceList::new(list).unwrap());
    cluster.join(config(name));
    cluster.advance(SECOND * 2);
}

fn listed(cluster: &Cluster) -> String {
    let view = cluster.view();
    String::from_iter(view.resources.keys().map(|name| &**name))
}

fn lost(cluster: &Cluster) -> String {
    String::from_iter(cluster.view().lost().map(|(name, _)| &**name))
}

/// Replaces the registry with `state`. After `writes` further writes, its revision may exceed the old one.
fn replace(cluster: &mut Cluster, state: State, writes: usize) {
    cluster.state = state;
    for _ in 0..writes {
        cluster.write(vec![Change::Put("other".into(), b""[..].into())]);
    }
    cluster.advance(TTL * 3);
}

#[test]
fn the_group_has_the_union_of_the_lists_until_all_members_agree() {
    let mut cluster = Cluster::new(&["x"], &[config("plain")]);
    declare(&mut cluster, "ann", &["a", "b"]);
    assert_eq!(listed(&cluster), "abx");
    cluster.leave(0);
    declare(&mut cluster, "ben", &["b", "a"]);
    assert_eq!(
        (listed(&cluster), cluster.view().warnings()),
        ("ab".into(), vec![])
    );
    declare(&mut cluster, "cat", &["b", "c"]);
    let starts = cluster.starts();
    cluster.advance(TTL * 10);
    assert_eq!((listed(&cluster), cluster.starts()), ("abc".into(), starts));
    let warning = cluster.view().warnings().remove(0);
    assert!(
        warning.contains(": ann, ben") && warning.contains(": cat"),
        "{warning}"
    );
    for (at, expected) in [(1, "abc"), (2, "bc")] {
        cluster.request(at, Request::Declare(ResourceList::new(["b", "c"]).unwrap()));
        cluster.advance(SECOND);
        assert_eq!(listed(&cluster), expected);
    }
}

#[test]
fn a_large_list_is_written_once_and_weights_follow_it() {
    let mut cluster = Cluster::new(&[], &[]);
    let list =
        |weight| ResourceList::weighted(names("r", 500).iter().map(|it| (it, weight))).unwrap();
    cluster.options.resources = Some(list(1));
    (0..5).for_each(|at| cluster.join(config(&format!("m{at}"))));
    cluster.advance(SECOND * 2);
    assert_eq!(cluster.counts(), [100; 5]);
    (0..5).for_each(|at| cluster.request(at, Request::Declare(list(2))));
    cluster.advance(SECOND * 2);
    assert!(
        cluster
            .view()
            .resources
            .values()
            .all(|it| it.value.weight == 2)
    );
    assert_eq!(cluster.starts(), 500);
    assert!(cluster.refused < 5, "{} conflicts", cluster.refused);
}

#[test]
fn a_declared_list_returns_after_a_wipe() {
    let mut cluster = Cluster::new(&[], &[]);
    declare(&mut cluster, "ann", &["a", "b"]);
    replace(&mut cluster, State::new(), 0);
    assert_eq!(
        (cluster.counts(), cluster.view().warnings()),
        (vec![2], vec![])
    );
}

#[test]
fn a_lost_list_is_reported_until_it_is_added_again_even_by_later_members() {
    for writes in [0, 1_000] {
        let mut cluster = Cluster::pair(&["a", "b"]);
        replace(&mut cluster, State::new(), writes);
        assert_eq!(lost(&cluster), "ab");
        cluster.join(config("cat"));
        (0..2).for_each(|at| cluster.leave(at));
        cluster.advance(TTL * 10);
        assert!(cluster.members[2].core.view().warnings()[0].contains("(a, b)"));
        cluster.add(&["a", "b"]);
        cluster.advance(SECOND * 2);
        assert_eq!(
            (cluster.counts(), cluster.view().warnings()),
            (vec![0, 0, 2], vec![])
        );
        assert!(!cluster.keys().iter().any(|key| key.starts_with("lost/")));
    }
}

#[test]
fn deleting_all_keys_of_a_running_registry_is_reported_as_a_loss() {
    let mut cluster = Cluster::pair(&["a", "b"]);
    let keys = cluster.state.entries("").map(|it| it.key.clone());
    cluster.write(keys.map(Change::Delete).collect());
    cluster.advance(TTL * 3);
    assert_eq!(lost(&cluster), "ab");
}

#[test]
fn a_restore_loses_only_later_resources_and_a_removal_loses_none() {
    let mut cluster = Cluster::pair(&["a", "b"]);
    let backup = cluster.state.clone();
    cluster.add(&["c"]);
    cluster.advance(SECOND);
    replace(&mut cluster, backup, 1_000);
    assert_eq!(lost(&cluster), "c");
    cluster.connect(1, false);
    cluster.write(vec![Change::Delete(Keys::new("g").resource("a"))]);
    cluster.advance(TTL * 2);
    cluster.connect(1, true);
    cluster.advance(TTL * 3);
    assert_eq!(
        (lost(&cluster), cluster.view().cards.len()),
        ("c".into(), 2)
    );
}

/// `Cluster::perform` checks that each start has a higher token.
#[test]
fn a_member_remembers_the_lost_tokens_of_a_member_whose_clock_was_ahead() {
    let mut cluster = Cluster::of(2, 1, |config| config);
    let backup = cluster.state.clone();
    cluster.wall_micros += 3_600_000_000;
    cluster.join(config("ahead"));
    cluster.advance(SECOND);
    cluster.leave(1);
    cluster.advance(SECOND);
    replace(&mut cluster, backup, 1_000);
    assert_eq!(cluster.counts(), [2, 0]);
    assert!(cluster.tokens.values().all(|it| *it > cluster.wall_micros));
}
