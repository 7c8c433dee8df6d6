//! Latency, and servers that stop responding.

use std::time::Duration;

use registry::log::Log;
use registry::{Error, Notice, Op, Registry, Reply, Revision};
use testkit::fixtures::Relay;
use tokio::time::timeout;

use crate::balancer::Balancer;
use crate::{Trio, keys, member, put, single, until, written};

/// Three servers that clients and peers reach only through relays.
async fn relayed(round_trip: Duration) -> (Trio, Vec<Relay>) {
    let (mut trio, mut relays) = (Trio::stopped(), Vec::new());
    for (at, address) in trio.addresses.iter().enumerate() {
        let folder = trio.folder.path().join(at.to_string());
        let member = member("127.0.0.1:0", &trio.addresses, &folder).await;
        relays.push(Relay::at(address, member.address().port(), round_trip / 2));
        trio.members[at] = Some(member);
    }
    trio.until_complete().await;
    (trio, relays)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn at_200_ms_round_trip_reads_open_no_connections_and_a_leader_is_replaced() {
    let (mut trio, relays) = relayed(Duration::from_millis(200)).await;
    let log = trio.log();
    written(&log, "k1").await;
    let opened = || relays.iter().map(Relay::connections).sum::<usize>();
    let before = opened();
    for _ in 0..5 {
        let reply = log.submit(Op::Read { prefix: "k".into() }).await;
        assert!(matches!(reply, Ok(Reply::Entries { .. })), "{reply:?}");
    }
    // Pools may still be filling. Connecting for each read would take two per read, and more for heartbeats.
    assert!(opened() - before < 10, "{} connections", opened() - before);
    let leader = trio.leader().await;
    relays[leader].freeze();
    trio.end(leader).await;
    written(&log, "k2").await;
    assert_eq!(keys(&log).await, ["k1", "k2"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_forwards_and_reports_a_write_as_refused_only_if_it_was_not_sent() {
    let (trio, relays) = relayed(Duration::ZERO).await;
    let leader = trio.leader().await;
    let follower = trio.member((leader + 1) % 3);
    let log = Log::new([follower.address().to_string()]);
    // A new client's first request precedes its connection to the leader.
    let Ok(Reply::Written(revision)) = put(&log, "k1".to_owned()).await else {
        panic!("the follower did not forward the write");
    };
    assert!(follower.statistics().forwarded_requests > 0);
    // From now on no server reaches another one, and a new client reaches only the follower.
    let log = Log::new([follower.address().to_string()]);
    for relay in &relays {
        relay.freeze();
    }
    let sent = put(&log, "k2".to_owned()).await;
    assert!(matches!(sent, Err(Error::Unknown(_))), "{sent:?}");
    // A watch forwards a read. Started earlier, it could take the follower's only pooled connection,
    // and the write would not be sent.
    let mut watch = log.watch("k".into(), revision);
    until("a lost quorum", || !follower.statistics().is_ready).await;
    let unsent = put(&log, "k3".to_owned()).await;
    assert!(matches!(unsent, Err(Error::Refused(_))), "{unsent:?}");
    for relay in &relays {
        relay.thaw();
    }
    written(&log, "k4").await;
    assert!(!keys(&log).await.contains(&"k3".to_owned()));
    let notice = timeout(Duration::from_secs(60), watch.next()).await;
    assert!(matches!(notice, Ok(Some(Notice::Events(_)))), "{notice:?}");
}

/// The server still leads its peers, so only the client can notice.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_and_its_watch_leave_a_server_that_stops_responding() {
    let trio = Trio::start().await;
    trio.until_complete().await;
    let leader = trio.leader().await;
    let relay = Relay::new(trio.member(leader).address().port(), Duration::ZERO);
    let mut addresses = trio.addresses.clone();
    addresses[leader] = format!("127.0.0.1:{}", relay.port);
    let log = Log::new(addresses);
    let Ok(Reply::Written(revision)) = put(&log, "k0".to_owned()).await else {
        panic!("no first write");
    };
    // The watch takes a pooled connection. A write that first had to open a new one through the
    // frozen relay would not be sent, and could safely go to another server.
    let mut watch = log.watch("k".into(), revision);
    written(&log, "k1").await;
    let notice = timeout(Duration::from_secs(60), watch.next()).await;
    assert!(matches!(notice, Ok(Some(Notice::Events(_)))), "{notice:?}");
    written(&log, "unwatched").await;
    relay.freeze();
    let lost = put(&log, "k2".to_owned()).await;
    assert!(
        matches!(&lost, Err(Error::Unknown(why)) if why.contains("does not respond")),
        "{lost:?}"
    );
    let next = put(&log, "k3".to_owned()).await;
    assert!(matches!(next, Ok(Reply::Written(_))), "{next:?}");
    let notice = timeout(Duration::from_secs(60), watch.next()).await;
    assert!(
        matches!(&notice, Ok(Some(Notice::Events(it))) if &**it[0].key() == "k3"),
        "{notice:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_behind_a_balancer_uses_any_ready_server_of_its_log() {
    let trio = Trio::start().await;
    trio.until_complete().await;
    let leader = trio.leader().await;
    let port = |offset: usize| trio.member((leader + offset) % 3).address().port();

    // The first connection reaches a server without a quorum, which keeps responding.
    let mut minority = Trio::stopped();
    minority.begin(0, "0").await;
    let balancer = Balancer::start(minority.member(0).address().port()).await;
    let log = Log::new([balancer.address.to_string()]);
    log.warnings().await.expect("a connection");
    // A client that is connected to the leader learns no address that bypasses the balancer.
    let first = Relay::new(port(0), Duration::ZERO);
    balancer.route(&[first.port]);
    written(&log, "k1").await;

    // Each watch occupies a connection, so the last ones need new connections.
    let (foreign, foreign_address, _folder) = single().await;
    let follower = Relay::new(port(1), Duration::ZERO);
    balancer.route(&[foreign.address().port(), follower.port]);
    let mut watches = Vec::new();
    for _ in 0..=first.connections() {
        let mut watch = log.watch("k".into(), Revision(0));
        let notice = timeout(Duration::from_secs(60), watch.next()).await;
        assert!(matches!(notice, Ok(Some(Notice::Events(_)))), "{notice:?}");
        watches.push(watch);
    }
    written(&log, "k2").await;

    // A write on the idle connection to the hung follower would have an unknown outcome.
    balancer.route(&[port(2)]);
    follower.freeze();
    let reply = put(&log, "k3".to_owned()).await;
    assert!(matches!(reply, Ok(Reply::Written(_))), "{reply:?}");
    assert_eq!(keys(&log).await, ["k1", "k2", "k3"]);
    assert!(keys(&Log::new([foreign_address])).await.is_empty());
}

/// The leader resumes its term, and commits its entries again in steps while it searches its followers' logs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_restarts_at_once_serves_no_stale_read() {
    let (mut trio, _relays) = relayed(Duration::from_millis(60)).await;
    let mut writers = tokio::task::JoinSet::new();
    let log = trio.log();
    for writer in 0..32 {
        let log = log.clone();
        writers.spawn(async move {
            for at in 0..50 {
                written(&log, &format!("k{writer}/{at}")).await;
            }
        });
    }
    writers.join_all().await;
    let leader = trio.leader().await;
    let address = trio.member(leader).address().to_string();
    trio.end(leader).await;
    let folder = trio.folder.path().join(leader.to_string());
    let _restarted = member(&address, &trio.addresses, &folder).await;
    assert_eq!(keys(&Log::new([address])).await.len(), 1600);
}
