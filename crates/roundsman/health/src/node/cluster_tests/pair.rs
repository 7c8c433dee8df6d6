//! A cluster of two nodes, one of them dead. The survivor marks targets as down on its own vote, records
//! that, and requests the missing votes when its peer returns.

use super::*;

/// The name of the only voter, if a single vote marked the target as down.
fn sole_voter(cluster: &TestCluster, at: usize, name: &str) -> Option<String> {
    let row = cluster.row(at, name);
    let votes = row.votes()?;
    votes.sole_voter(row.state()).map(ToString::to_string)
}

/// A pair whose second node has been declared dead.
fn survivor(targets: usize) -> TestCluster {
    let mut cluster = TestCluster::settled(2, targets);
    cluster.kill(1);
    cluster.run(12);
    cluster
}

#[test]
fn the_survivor_of_a_pair_confirms_outages_alone_before_and_after_it_restarts() {
    let mut cluster = survivor(6);
    cluster.all_see("t1", REFUSED);
    cluster.run(6);
    assert_eq!(cluster.state(0, "t1"), (State::Down, 2));
    assert_eq!(sole_voter(&cluster, 0, "t1").as_deref(), Some("n0"));
    let event = "t1 2 down seen by n0 alone".to_owned();
    assert!(cluster.hosts[0].events.contains(&event));
    cluster.boot(0);
    cluster.run(15);
    cluster.all_see("t2", REFUSED);
    cluster.run(6);
    assert_eq!(cluster.state(0, "t1"), (State::Down, 2));
    assert_eq!(cluster.state(0, "t2"), (State::Down, 2));
    cluster.all_see("t2", CheckResult::Passed);
    cluster.run(4);
    assert_eq!(cluster.state(0, "t2"), (State::Up, 3));
}

#[test]
fn an_outage_that_begins_as_the_peer_dies_is_reported_once_the_peer_is_declared_dead() {
    let mut cluster = TestCluster::settled(2, 6);
    cluster.kill(1);
    cluster.all_see("t1", REFUSED);
    cluster.run(7);
    assert_ne!(cluster.state(0, "t1").0, State::Down);
    cluster.run(8);
    assert_eq!(cluster.state(0, "t1").0, State::Down);
}

#[test]
fn the_survivor_counts_timeouts_only_while_another_target_responds() {
    let mut cluster = survivor(3);
    cluster.hosts[0].is_remote = true;
    cluster.run(5);
    (0..3).for_each(|i| cluster.all_see(&format!("t{i}"), TIMEOUT));
    cluster.run(15);
    for name in ["t0", "t1", "t2"] {
        assert_eq!(cluster.state(0, name), (State::Up, 1), "{name}");
    }
    cluster.all_see("t0", CheckResult::Passed);
    cluster.run(6);
    let states = ["t0", "t1", "t2"].map(|name| cluster.state(0, name).0);
    assert_eq!(states, [State::Up, State::Down, State::Down]);
}

#[test]
fn a_returning_peer_votes_on_the_outages_that_the_survivor_declared_alone() {
    let mut cluster = survivor(6);
    cluster.all_see("t1", REFUSED);
    cluster.sees(0, "t2", REFUSED);
    cluster.run(6);
    assert_eq!(cluster.state(0, "t2"), (State::Down, 2));
    cluster.boot(1);
    cluster.run(25);
    for at in 0..2 {
        // Both nodes see `t1` fail, so its outage continues, but no longer rests on a single vote.
        assert_eq!(cluster.state(at, "t1"), (State::Down, 2), "n{at}");
        assert_eq!(sole_voter(&cluster, at, "t1"), None, "n{at}");
        assert_ne!(cluster.state(at, "t2").0, State::Down, "n{at}");
    }
}

#[test]
fn the_last_of_three_nodes_confirms_an_outage_only_once_the_dead_nodes_are_forgotten() {
    let mut cluster = TestCluster::settled(3, 6);
    cluster.kill(1);
    cluster.kill(2);
    cluster.run(15);
    cluster.all_see("t1", REFUSED);
    cluster.run(20);
    assert_eq!(cluster.state(0, "t1").0, State::Unknown);
    let row = cluster.row(0, "t1");
    assert!(row.is_unconfirmed() && row.is_outage());
    let names = ["n1".into(), "n2".into()];
    let is_logged = |log_event: &LogEvent| matches!(log_event, LogEvent::QuorumMissing { members: 3, silent, unmet: 0 } if **silent == names);
    assert!(cluster.hosts[0].log_events.iter().any(is_logged));
    for name in ["n1", "n2"] {
        cluster.handle(0, Input::Forget(Request(1), name.into()));
    }
    cluster.run(6);
    assert_eq!(cluster.state(0, "t1").0, State::Down);
}
