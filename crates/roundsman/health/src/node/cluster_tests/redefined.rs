//! Definitions that change while checks, votes or writes for the old one are in progress.

use super::*;

/// Returns the cluster's config file with `change` applied to the target `name`.
fn with(
    cluster: &TestCluster,
    name: &str,
    change: impl Fn(&mut Definition),
) -> Vec<Arc<Definition>> {
    edited(cluster.file.clone(), |definition| {
        if *definition.name == *name {
            change(definition);
        }
    })
}

fn raise_rise(definition: &mut Definition) {
    definition.rule.rise += 1;
}

fn load(cluster: &mut TestCluster, at: usize, file: Vec<Arc<Definition>>) {
    cluster.file = file.clone();
    cluster.load_file(at, file);
}

/// Runs until a host starts a check of the target.
fn run_to_a_check(cluster: &mut TestCluster, at: usize, name: &str) {
    loop {
        let before = cluster.probes.len();
        cluster.run_ms(5);
        let new = &cluster.probes[before..];
        if new.iter().any(|(_, host, of)| *host == at && &**of == name) {
            return;
        }
    }
}

/// Regression: the node miscounted how many targets still needed a check before its next watermark, and so
/// never published a watermark again.
#[test]
fn a_check_that_ends_after_its_target_was_paused_does_not_block_the_watermark() {
    let mut cluster = TestCluster::new(1, 3).after(8);
    // Make the checks of `t1` inconclusive, so that the node's watermark must exclude `t1`.
    cluster.sees(0, "t1", CheckResult::Inconclusive(InconclusiveReason::Late));
    cluster.run(8);
    cluster.probe_ms = 50;
    run_to_a_check(&mut cluster, 0, "t0");
    let paused = with(&cluster, "t0", |d| d.paused = true);
    cluster.file = paused;
    let paused = with(&cluster, "t2", |d| d.paused = true);
    load(&mut cluster, 0, paused);
    cluster.run(8);
    cluster.sees(0, "t1", CheckResult::Passed);
    cluster.run(8);
    assert!(!cluster.is_stale(0, "t1"));
}

#[test]
fn a_redefinition_or_a_reload_returns_a_yielded_target_to_its_first_owner() {
    for step in ["change", "delete", "reload"] {
        let mut cluster = TestCluster::settled(3, 6);
        let owner = cluster.owner_host("t5");
        cluster.sees(owner, "t5", UNABLE);
        cluster.run(10);
        assert_ne!(cluster.owner_host("t5"), owner);
        cluster.sees(owner, "t5", CheckResult::Passed);
        let mut file = cluster.file.clone();
        if step == "change" {
            file = with(&cluster, "t5", raise_rise);
        } else if step == "delete" {
            load(&mut cluster, owner, file[..5].to_vec());
            cluster.run(5);
        }
        load(&mut cluster, owner, file);
        cluster.run(5);
        assert_eq!(cluster.owner_host("t5"), owner, "{step}");
    }
}

/// The second reload restores the original file. It must get its own revision number, and must rewrite the
/// entries that the first reload changed, although those changes are not on disk yet.
#[test]
fn a_second_reload_takes_effect_everywhere_although_the_first_is_not_on_disk_yet() {
    for rise in 3..12 {
        let mut cluster = TestCluster::settled(3, 6);
        let first = cluster.file.clone();
        let mut other = with(&cluster, "t1", |d| d.rule.rise = rise);
        other.push(target("added", 2));
        other.remove(usize::from(rise) % 6);
        load(&mut cluster, 0, other);
        load(&mut cluster, 0, first.clone());
        cluster.run(8);
        for at in 0..3 {
            let view = cluster.view(at);
            let shown: Vec<_> = view.rows(None).map(Row::definition).collect();
            assert_eq!(shown, first, "n{at}, {rise}");
        }
    }
}

/// The numbers of the vote rounds that a host has opened.
fn vote_rounds(cluster: &TestCluster, at: usize) -> Vec<u64> {
    let log_events = cluster.hosts[at].log_events.iter();
    let requested = log_events.filter_map(|log_event| match log_event {
        LogEvent::VotesRequested { vote_round, .. } => Some(*vote_round),
        _ => None,
    });
    requested.collect()
}

/// If a vote round's number were reused, a late vote from before the restart could count for another target.
#[test]
fn vote_round_numbers_are_not_reused_after_a_restart() {
    let mut cluster = TestCluster::settled(3, 12);
    let mut boots = Vec::new();
    for _ in 0..2 {
        cluster.hosts[0].log_events.clear();
        cluster.set_all_results(0, REFUSED);
        cluster.run(6);
        boots.push(vote_rounds(&cluster, 0));
        cluster.set_all_results(0, CheckResult::Passed);
        cluster.boot(0);
        cluster.run(6);
    }
    assert!(boots.iter().all(|vote_rounds| !vote_rounds.is_empty()));
    let is_reused = boots[0].iter().any(|it| boots[1].contains(it));
    assert!(!is_reused, "{boots:?}");
}

/// A draining owner requests votes, and the target's definition changes before the votes arrive.
#[test]
fn votes_on_an_old_definition_do_not_count_for_the_new_one() {
    for change in [raise_rise as fn(&mut Definition), |d| d.paused = true] {
        let mut cluster = TestCluster::with_file(3, numbered_every(6, 3)).after(12);
        let owner = cluster.owner_host("t1");
        cluster.all_see("t1", REFUSED);
        let slot = cluster.row(owner, "t1").slot;
        let failures =
            |cluster: &TestCluster| cluster.node(owner).explain(slot).map(|e| e.failures);
        cluster.run_until(5, 10_000, |it| failures(it) == Some(2));
        cluster.handle(owner, Input::Drain(Request(1)));
        // Slow the probes down, so that the definition changes before the votes arrive.
        cluster.probe_ms = 200;
        let requesting =
            |cluster: &TestCluster| (0..3).find(|at| !vote_rounds(cluster, *at).is_empty());
        cluster.run_until(5, 2_001, |it| requesting(it).is_some());
        let owner = requesting(&cluster).expect("a vote has begun");
        let changed = with(&cluster, "t1", change);
        load(&mut cluster, owner, changed);
        cluster.run_ms(1_000);
        cluster.all_see("t1", CheckResult::Passed);
        cluster.probe_ms = 2;
        cluster.run(10);
        for host in &cluster.hosts {
            let downs = host.events.iter().filter(|e| e.ends_with("down"));
            assert_eq!(downs.count(), 0, "{:?}", host.events);
        }
    }
}

/// The isolated owner does not learn that its target was deleted, and writes the target's status once more.
#[test]
fn a_recreated_target_does_not_show_the_status_of_the_deleted_one() {
    let mut cluster = TestCluster::new(3, 0).after(8);
    cluster.handle(0, Input::Put(Request(1), target("new", 2)));
    cluster.run(3);
    let owner = cluster.owner_host("new");
    let other = usize::from(owner == 0);
    cluster.isolate(owner);
    cluster.sees(owner, "new", REFUSED);
    cluster.handle(other, Input::Delete(Request(2), "new".into()));
    cluster.run(8);
    assert_eq!(cluster.state(owner, "new").0, State::Unknown);
    cluster.heal();
    cluster.run(10);
    assert!((0..3).all(|at| !cluster.has_target(at, "new")));
    cluster.sees(owner, "new", CheckResult::Passed);
    cluster.handle(other, Input::Put(Request(3), target("new", 2)));
    cluster.run(5);
    for at in 0..3 {
        assert_eq!(cluster.state(at, "new"), (State::Up, 1), "n{at}");
    }
}

/// Fails if a node still expects a watermark for a check interval that no target uses any more.
#[test]
fn the_watermark_of_an_unused_interval_is_not_logged_as_late() {
    let mut cluster = TestCluster::settled(3, 6);
    for _ in 0..2 {
        let doubled = edited(cluster.file.clone(), |it| it.interval *= 2);
        load(&mut cluster, 0, doubled);
        cluster.run(30);
    }
    let is_late = |it: &LogEvent| matches!(it, LogEvent::WatermarkLate { is_late: true, .. });
    for at in 0..3 {
        let late = cluster.logged(at, is_late);
        assert!(late.is_empty(), "{late:?}");
    }
}
