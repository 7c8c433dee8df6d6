//! Listing, removing and replacing servers, and the size of a server's data.

use std::time::Duration;

use registry::log::Log;
use registry::{Change, Error, Op, Refusal, Registry};
use tokio::time::sleep;

use crate::{Trio, keys, member, single, until, until_problem, until_size, written};

async fn assert_not_removed(log: &Log, address: &str, cause: &str) {
    match log.remove_server(address).await {
        Err(Error::Refused(Refusal::Invalid(why))) if why.contains(cause) => {}
        other => panic!("{address}: {other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removal_must_keep_the_quorum() {
    let mut trio = Trio::start().await;
    let log = trio.log();
    written(&log, "k1").await;
    let leader = trio.leader().await;
    let (down, up) = ((leader + 1) % 3, (leader + 2) % 3);
    trio.end(down).await;
    let has_noticed = || {
        let servers = trio.member(leader).statistics().servers;
        servers.iter().any(|it| !it.is_reachable)
    };
    until("an unreachable server", has_noticed).await;
    let servers = log.servers().await.expect("a list");
    assert_eq!(servers.len(), 3);
    for server in servers {
        assert_eq!(server.is_leader, server.address == trio.addresses[leader]);
        assert_eq!(server.is_reachable, server.address != trio.addresses[down]);
    }
    assert_not_removed(&log, "other:1", &trio.addresses[up]).await;
    assert_not_removed(&log, &trio.addresses[up], "lose the quorum").await;
    for at in [down, up] {
        log.remove_server(&trio.addresses[at])
            .await
            .expect("a removal");
    }
    assert_not_removed(&log, &trio.addresses[leader], "only voter").await;
    // It missed its removal, and still considers itself a voter.
    let term = trio.member(leader).statistics().term;
    trio.begin(down, &down.to_string()).await;
    until_problem(trio.member(down), "was removed").await;
    // Longer than the election timeout.
    sleep(Duration::from_millis(1500)).await;
    written(&log, "k2").await;
    let (kept, removed) = (
        trio.member(leader).statistics(),
        trio.member(down).statistics(),
    );
    assert_eq!(
        (kept.term, kept.servers.len(), removed.is_ready),
        (term, 1, false)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "waits for an election"]
async fn the_leader_can_be_removed() {
    let trio = Trio::start().await;
    let log = trio.log();
    written(&log, "k1").await;
    let leader = trio.leader().await;
    log.remove_server(&trio.addresses[leader])
        .await
        .expect("a removal");
    until_problem(trio.member(leader), "was removed").await;
    written(&log, "k2").await;
    assert_eq!(keys(&log).await, ["k1", "k2"]);
    assert!(!trio.member(leader).statistics().is_ready);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "waits until a voter has been unreachable for 5 s"]
async fn a_complete_join_list_replaces_the_missing_voter_until_it_returns() {
    let mut trio = Trio::start().await;
    written(&trio.log(), "k1").await;
    trio.end(0).await;
    let (address, folder) = (
        testkit::free_address().to_string(),
        trio.folder.path().join("3"),
    );
    let join = [&trio.addresses[1..], std::slice::from_ref(&address)].concat();
    let newcomer = member(&address, &join, &folder).await;
    until_size(&newcomer, 3, 1).await;
    let has_learner = || newcomer.statistics().servers.iter().any(|it| !it.is_voter);
    until("a learner", has_learner).await;
    trio.end(1).await;
    written(&Log::new(join), "k2").await;
    trio.begin(0, "0").await;
    trio.begin(1, "1").await;
    until_size(trio.member(0), 4, 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "writes two million changes"]
async fn disk_and_entries_stay_bounded_while_a_million_keys_come_and_go() {
    let (member, address, _folder) = single().await;
    let log = Log::new([address]);
    for batch in 0..8000 {
        let keys = || (0..125).map(move |at| format!("k/{batch}/{at}").into());
        let puts = keys().map(|key| Change::Put(key, [7; 40][..].into()));
        for changes in [puts.collect(), keys().map(Change::Delete).collect()] {
            let compares = Vec::new();
            log.submit(Op::Write { compares, changes })
                .await
                .expect("a write");
        }
        let statistics = member.statistics();
        assert!(
            statistics.entries < 7000 && statistics.disk_bytes < 128 << 20,
            "{statistics:?}"
        );
    }
    assert_eq!(member.statistics().keys, 1, "only the identity");
}
