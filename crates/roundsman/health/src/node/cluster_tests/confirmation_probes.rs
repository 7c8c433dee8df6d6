//! Confirmation probes, which a node runs to vote at another node's request, during changes of ownership.

use super::*;
use crate::cluster::VoteRequest;

/// Sends host `at` a request from `requester` for a vote on `t0`.
fn request(cluster: &mut TestCluster, requester: usize, at: usize, vote_round: u64) {
    let definition = &cluster.file[0];
    let request = VoteRequest {
        vote_round,
        target: Arc::clone(&definition.name),
        sum: base::hash64(&model::definition::encode(definition)),
    };
    cluster.inject(requester, at, &Section::VoteRequest(request));
}

/// A node that hands a target over tells the agent to drop the target's definition. The node must delay that
/// request while a probe for another node's vote still needs the definition.
#[test]
fn confirmation_probes_continue_after_a_node_stops_checking_the_target() {
    let mut cluster = TestCluster::new(3, 1).after(12);
    let owner = cluster.owner_host("t0");
    cluster.probe_ms = 400;
    cluster.handle(owner, Input::Drain(Request(1)));
    let before = cluster.node(owner).totals().confirmation_probes;
    for vote_round in 0..200 {
        request(&mut cluster, (owner + 1) % 3, owner, vote_round);
        cluster.run_ms(25);
    }
    let given = cluster.node(owner).totals().confirmation_probes - before;
    assert!(given > 150, "{given}");
    // The agent drops the target once the last probe has ended.
    cluster.run(2);
    assert!(cluster.hosts[owner].names.is_empty());
}

/// First, each of three successive owners sees the target fail, is outvoted and yields the target. Later, one
/// owner yields the target again, and both other nodes die.
#[test]
fn a_yielded_target_is_taken_back_if_all_nodes_yielded_it_or_its_new_owner_dies() {
    let mut cluster = TestCluster::settled(3, 6);
    for _ in 0..3 {
        let owner = cluster.owner_host("t2");
        cluster.sees(owner, "t2", REFUSED);
        cluster.run(16);
        cluster.sees(owner, "t2", CheckResult::Passed);
    }
    cluster.run(14);
    let from = Time(cluster.now().0 - 5_000 * MS);
    assert!(cluster.probes_of("t2", from, cluster.now()) >= 4);
    let owner = cluster.owner_host("t2");
    cluster.sees(owner, "t2", REFUSED);
    cluster.run(16);
    let next = cluster.owner_host("t2");
    assert_ne!(next, owner);
    cluster.sees(owner, "t2", CheckResult::Passed);
    (0..3)
        .filter(|at| *at != owner)
        .for_each(|at| cluster.kill(at));
    cluster.run(40);
    let from = Time(cluster.now().0 - 5_000 * MS);
    assert!(cluster.probes_of("t2", from, cluster.now()) >= 4);
    assert_eq!(cluster.state(owner, "t2"), (State::Up, 1));
}
