//! Nodes that an orchestrator removes and replaces, behind one DNS name.

use super::*;

const AFTER: Duration = Duration::from_secs(10);
/// The seconds needed to detect dead nodes, wait for `AFTER`, and gossip that those nodes are forgotten.
const SETTLE: u64 = 40;

/// Runs for `seconds`. Meanwhile, the hosts in `on` resolve the DNS name to the hosts in `listed`.
fn run_listing(cluster: &mut TestCluster, on: &[usize], listed: &[usize], seconds: u64) {
    let records = listed.iter().map(|at| cluster.world.address(host(*at)));
    let records: Vec<SocketAddr> = records.collect();
    for _ in 0..seconds / 2 {
        for &at in on {
            cluster.handle(at, Input::Join(records.clone()));
            cluster.handle(at, Input::Listed(Some(records.clone())));
        }
        cluster.run(2);
    }
}

/// Runs while the DNS name resolves to the running hosts.
fn run(cluster: &mut TestCluster, seconds: u64) {
    let running = cluster.running();
    run_listing(cluster, &running, &running, seconds);
}

/// `count` pods that have formed a cluster, and `spare` hosts that have not run yet.
fn pods(
    count: usize,
    spare: usize,
    set_up: impl Fn(usize, &mut test_cluster::Agent),
) -> TestCluster {
    let mut cluster =
        TestCluster::with_agents(count + spare, vec![target("t0", 2)], |at, agent| {
            agent.joins_by_name = true;
            agent.forget_unlisted_after = Some(AFTER);
            set_up(at, agent);
        });
    (count..count + spare).for_each(|at| cluster.kill(at));
    run(&mut cluster, 10);
    assert_eq!(members(&cluster, 0), (count, count));
    cluster
}

/// The numbers of live members and of all members that count towards the quorum.
fn members(cluster: &TestCluster, at: usize) -> (usize, usize) {
    cluster.cluster_view(at).seen_of_known()
}

/// Asserts that exactly the running nodes are members, and that they have a quorum to confirm an outage.
#[track_caller]
fn assert_only_running_nodes_are_members(cluster: &mut TestCluster) {
    let running = cluster.running();
    cluster.all_see("t0", REFUSED);
    run(cluster, 10);
    for &at in &running {
        assert_eq!(
            members(cluster, at),
            (running.len(), running.len()),
            "n{at}"
        );
        assert_eq!(cluster.state(at, "t0").0, State::Down, "n{at}");
    }
}

fn move_away(cluster: &mut TestCluster, at: usize) {
    cluster.kill(at);
    cluster.world.readdress(host(at), address(100 + at));
}

#[test]
fn pods_that_leave_gracefully_stop_counting_as_members_even_if_forgetting_is_disabled() {
    let mut cluster = pods(5, 0, |_, agent| agent.forget_unlisted_after = None);
    (1..5).for_each(|at| cluster.handle(at, Input::Leave(Duration::from_secs(7))));
    run(&mut cluster, 8);
    (1..5).for_each(|at| cluster.kill(at));
    assert_only_running_nodes_are_members(&mut cluster);
}

#[test]
fn killed_pods_are_forgotten_only_if_forget_unlisted_after_is_set() {
    for left in [1, 2] {
        let mut cluster = pods(5, 0, |_, _| {});
        (left..5).for_each(|at| cluster.kill(at));
        run(&mut cluster, 8);
        assert_eq!(members(&cluster, 0).1, 5, "too early");
        run(&mut cluster, SETTLE);
        assert_only_running_nodes_are_members(&mut cluster);
    }
    let mut cluster = pods(3, 0, |_, agent| agent.forget_unlisted_after = None);
    (1..3).for_each(|at| cluster.kill(at));
    run(&mut cluster, SETTLE);
    assert_eq!(members(&cluster, 0), (1, 3));
}

#[test]
fn pods_that_return_at_new_addresses_leave_no_dead_members_behind() {
    for (replaced, is_wiped) in [(1..3, false), (1..3, true), (0..3, false), (0..3, true)] {
        let mut cluster = pods(3, 0, |_, agent| agent.forget_unlisted_after = None);
        for at in replaced.clone() {
            move_away(&mut cluster, at);
            if is_wiped {
                cluster.disk(at).wipe();
            }
        }
        replaced.for_each(|at| cluster.boot(at));
        run(&mut cluster, 20);
        assert_only_running_nodes_are_members(&mut cluster);
    }
}

#[test]
fn pods_that_were_removed_while_the_whole_cluster_was_down_are_forgotten() {
    let mut cluster = pods(5, 0, |_, agent| agent.zone = "eu");
    (0..5).for_each(|at| move_away(&mut cluster, at));
    (0..2).for_each(|at| cluster.boot(at));
    run(&mut cluster, 6);
    assert_eq!(members(&cluster, 0), (2, 5));
    run(&mut cluster, 10);
    // Pods 2 to 4 must stay forgotten after pod 0 restarts, but must be able to rejoin later.
    cluster.boot(0);
    assert_only_running_nodes_are_members(&mut cluster);
    (2..5).for_each(|at| cluster.boot(at));
    run(&mut cluster, 10);
    assert_only_running_nodes_are_members(&mut cluster);
}

#[test]
fn replacing_all_pods_under_new_names_leaves_no_dead_members() {
    let mut cluster = pods(3, 3, |_, _| {});
    // Replace the pods one by one, so that the last new pod never sees an old pod in DNS. Then kill the first
    // two new pods before they can forget the old ones.
    for at in 0..3 {
        cluster.kill(at);
        cluster.boot(3 + at);
        run(&mut cluster, 2);
    }
    (3..5).for_each(|at| cluster.kill(at));
    run(&mut cluster, SETTLE);
    assert_only_running_nodes_are_members(&mut cluster);
}

#[test]
fn a_dead_member_whose_address_was_reused_is_forgotten() {
    let mut cluster = pods(3, 1, |_, _| {});
    move_away(&mut cluster, 2);
    cluster.world.readdress(host(3), address(2));
    cluster.boot(3);
    run(&mut cluster, SETTLE);
    assert_only_running_nodes_are_members(&mut cluster);
}

#[test]
fn a_partitioned_minority_gains_no_quorum() {
    let mut cluster = pods(3, 2, |_, _| {});
    cluster.isolate(0);
    let assert_minority = |cluster: &TestCluster| {
        assert_eq!(members(cluster, 0), (1, 3));
        assert_ne!(cluster.state(0, "t0").0, State::Down);
    };
    cluster.sees(0, "t0", REFUSED);
    run(&mut cluster, SETTLE);
    assert_minority(&cluster);
    // The pods on the other side of the partition are replaced, and DNS lists the new ones.
    (1..3).for_each(|at| cluster.kill(at));
    (3..5).for_each(|at| cluster.boot(at));
    run(&mut cluster, SETTLE);
    assert_minority(&cluster);
    cluster.heal();
    run(&mut cluster, SETTLE + 20);
    assert_only_running_nodes_are_members(&mut cluster);
}

#[test]
fn a_failed_dns_lookup_restarts_the_wait_before_unlisted_members_are_forgotten() {
    let mut cluster = pods(3, 0, |_, _| {});
    (1..3).for_each(|at| cluster.kill(at));
    for _ in 0..6 {
        run(&mut cluster, 8);
        cluster.handle(0, Input::Listed(None));
    }
    assert_eq!(members(&cluster, 0), (1, 3));
}

#[test]
fn a_member_that_was_never_listed_in_dns_is_not_forgotten() {
    // DNS never lists n2, so n2 must stay a member after it dies. There are two cases: n2 is in another zone,
    // or n2 is in the same zone and has run unlisted for a while.
    for (zone, seconds) in [("office", 4), ("", 20)] {
        let mut cluster = pods(2, 1, |at, agent| {
            agent.zone = if at == 2 { zone } else { "" };
        });
        cluster.boot(2);
        cluster.handle(2, Input::Join(vec![address(0)]));
        run_listing(&mut cluster, &[0, 1], &[0, 1], seconds);
        assert_eq!(members(&cluster, 0), (3, 3));
        cluster.kill(2);
        run(&mut cluster, SETTLE);
        assert_eq!(members(&cluster, 0), (2, 3), "{zone}");
    }
}
