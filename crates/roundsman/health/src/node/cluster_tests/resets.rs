//! API writes during a *reset*. A node resets its store, by copying a peer's in slices, if it has missed
//! deletions whose tombstones the peer has already garbage-collected.

use super::*;

/// Node 1 joins after the cluster has garbage-collected a deletion, so it must resynchronize its whole store
/// (a reset). It receives an API write meanwhile.
fn write_during_reset() -> TestCluster {
    let file = edited(numbered(15_000, 0), |it| {
        it.interval = Duration::from_hours(1)
    });
    let mut cluster = TestCluster::with_agents(2, file, |_, agent| {
        agent.is_seed = true;
    });
    cluster.kill(1);
    cluster.hosts[1].is_seed = false;
    cluster.run(8);
    cluster.file.pop();
    cluster.reload(0, Cause::Requested);
    cluster.run(20);
    cluster.boot(1);
    cluster.run_until(1, 20_001, |it| it.store(1).is_resetting());
    cluster.handle(1, Input::Put(Request(1), target("new", 0)));
    cluster
}

fn survives_a_restart(mut cluster: TestCluster) -> bool {
    cluster.world.sync(host(1));
    cluster.boot(1);
    cluster.run(20);
    cluster.node(0).view().get("new").is_some()
}

#[test]
fn a_write_during_a_long_store_resync_gets_no_response_before_it_is_on_disk() {
    let mut cluster = write_during_reset();
    cluster.world.skip(Duration::from_secs(4));
    cluster.handle(1, Input::Tick);
    cluster.run_until(1, 20_000, |it| !it.hosts[1].replies.is_empty());
    assert!(matches!(cluster.hosts[1].replies[0].1, Answer::Created(_)));
    assert!(survives_a_restart(cluster));
}

#[test]
fn a_pending_write_survives_a_shutdown_during_a_store_resync() {
    let mut cluster = write_during_reset();
    cluster.handle(1, Input::Stop);
    assert!(survives_a_restart(cluster));
}
