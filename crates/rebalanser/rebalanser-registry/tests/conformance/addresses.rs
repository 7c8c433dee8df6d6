//! Clients with several addresses: identity, failover and latency.

use std::time::Duration;

use registry::{Error, Notice, Refusal, Registry};
use testkit::fixtures::Relay;

use crate::balancer::Balancer;
use crate::fixture::{Fixture, Kind, at, free_port, until_ready};
use crate::steps::{assert_put, next, op, put, read, written};

#[cfg(feature = "etcd")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_clients_fail_over_but_stay_with_one_registry() {
    fail_over_but_stay_with_one_registry(Kind::Etcd).await;
}

#[cfg(feature = "zookeeper")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn zookeeper_clients_fail_over_but_stay_with_one_registry() {
    fail_over_but_stay_with_one_registry(Kind::ZooKeeper).await;
}

async fn fail_over_but_stay_with_one_registry(kind: Kind) {
    let (Some(ours), Some(other)) = tokio::join!(Fixture::start(kind), Fixture::start(kind)) else {
        return;
    };
    let (ours, other) = (ours.port, other.port);
    // Most of their time is spent waiting, and each uses its own keys.
    tokio::join!(
        a_new_client_refuses_two_registries(kind, ours, other),
        a_standalone_server_among_dead_addresses_is_trusted_beside_one_only(kind, ours),
        a_hung_request_does_not_block_later_ones(kind, ours),
        an_address_of_another_registry_is_avoided_until_all_change(kind, ours, other),
        requests_and_watches_work_at_200_ms_round_trip(kind, ours),
    );
    a_hung_server_behind_a_balancer_is_left(kind, ours).await;
}

fn relays(server: u16) -> [Relay; 3] {
    [(); 3].map(|()| Relay::new(server, Duration::ZERO))
}

async fn a_new_client_refuses_two_registries(kind: Kind, ours: u16, other: u16) {
    let second = Relay::new(other, Duration::ZERO);
    let client = at(kind, &[ours, second.port]);
    let refused = client.submit(op(Vec::new(), vec![put("two", "")])).await;
    let Err(Error::Refused(Refusal::Handshake(why))) = refused else {
        panic!("{refused:?}");
    };
    for port in [ours, second.port] {
        assert!(why.contains(&format!("127.0.0.1:{port} reports ")), "{why}");
    }
    for port in [ours, other] {
        assert_eq!(read(&at(kind, &[port]), "two").await.1, []);
    }
    second.switch(ours);
    until_ready(&client).await;
}

async fn a_standalone_server_among_dead_addresses_is_trusted_beside_one_only(
    kind: Kind,
    ours: u16,
) {
    let silent = Relay::new(ours, Duration::ZERO);
    silent.freeze();
    let write = || op(Vec::new(), vec![put("dead", "")]);
    let (one, two) = (
        at(kind, &[silent.port, ours]),
        at(kind, &[free_port(), free_port(), ours]),
    );
    let (one, two) = tokio::join!(one.submit(write()), two.submit(write()));
    one.expect("one dead address stops nothing");
    let why = two.expect_err("this may be a wiped server").to_string();
    assert!(why.contains("a registry of one server"), "{why}");
}

/// Each of two relays is the only working one in turn, and the client's old connection stays open but silent.
async fn a_hung_request_does_not_block_later_ones(kind: Kind, ours: u16) {
    let relays = relays(ours);
    relays[1].freeze();
    let client = at(kind, &[relays[0].port, relays[1].port]);
    let direct = at(kind, &[ours]);
    let mut watch = client.watch("hung/live".into(), read(&client, "hung/").await.0);
    let mut overtaken = 0;
    for (dead, alive) in [(0, 1), (1, 0)].repeat(3) {
        relays[dead].freeze();
        relays[alive].switch(ours);
        let mut is_pending = true;
        let hung = client.submit(op(Vec::new(), vec![put("hung/lost", "")]));
        let hung = async { hung.await.inspect(|_| is_pending = false) };
        let later = async {
            // This read is sent on the dead connection too, and is repeated on the next one.
            read(&client, "hung/").await;
            written(&client, vec![put("hung/fresh", "")]).await;
        };
        tokio::select! {
            biased;
            // A client that was reconnecting anyway sends the write on the new connection.
            Err(error) = hung => panic!("the later requests waited for: {error}"),
            () = later => {}
        }
        let revision = written(&direct, vec![put("hung/live", "")]).await;
        assert_put(&mut watch, "hung/live=", revision).await;
        overtaken += u32::from(is_pending);
        if overtaken == 2 {
            return;
        }
    }
    panic!("later requests overtook a hung one in only {overtaken} of 6 rounds");
}

async fn a_hung_server_behind_a_balancer_is_left(kind: Kind, ours: u16) {
    let hung = Relay::new(ours, Duration::ZERO);
    let balancer = Balancer::start(hung.port).await;
    let client = at(kind, &[balancer.address.port()]);
    let after = written(&client, vec![put("balanced", "1")]).await;
    let mut watch = client.watch("balanced".into(), after);

    // The first new connection hangs too.
    balancer.route(&[hung.port, ours, ours]);
    hung.freeze();
    until_ready(&client).await;
    let revision = written(&client, vec![put("balanced", "2")]).await;
    assert_put(&mut watch, "balanced=2", revision).await;
}

async fn an_address_of_another_registry_is_avoided_until_all_change(
    kind: Kind,
    ours: u16,
    other: u16,
) {
    let relays = relays(ours);
    let client = at(kind, &relays.each_ref().map(|relay| relay.port));
    let foreign = at(kind, &[other]);
    let after = written(&client, vec![put("pinned", "1")]).await;
    let mut watch = client.watch("pinned".into(), after);
    relays[0].switch(other);
    relays[1].freeze();
    relays[2].freeze();
    let refused = client
        .submit(registry::Op::Read {
            prefix: "pinned".into(),
        })
        .await;
    let why = refused
        .expect_err("only the other registry is reachable")
        .to_string();
    assert!(why.contains("belongs to another registry"), "{why}");
    relays[1].switch(ours);
    until_ready(&client).await;
    let revision = written(&client, vec![put("pinned", "2")]).await;
    assert_put(&mut watch, "pinned=2", revision).await;
    assert_eq!(read(&foreign, "pinned").await.1, []);
    let warnings = client.warnings().await.expect("warnings");
    let address = format!("127.0.0.1:{} belongs to registry", relays[0].port);
    assert!(
        matches!(&warnings[..], [one] if one.starts_with(&address)),
        "{warnings:?}"
    );

    // The other registry is ahead, so only its identity shows that the watch cannot continue.
    while written(&foreign, vec![put("ahead", "")]).await <= revision {}
    relays.iter().for_each(|relay| relay.switch(other));
    assert_eq!(next(&mut watch).await, Some(Notice::Gap));
    assert_eq!(read(&client, "ahead").await.1.len(), 1);
    assert_eq!(client.warnings().await, Ok(Vec::new()));
}

async fn requests_and_watches_work_at_200_ms_round_trip(kind: Kind, ours: u16) {
    let relay = Relay::new(ours, Duration::from_millis(100));
    let client = at(kind, &[relay.port]);
    let folders = (0..10).map(|folder| put(&format!("far/{folder}/key"), ""));
    written(&client, folders.collect()).await;
    let (revision, entries) = read(&client, "far/").await;
    assert_eq!(entries.len(), 10);
    let mut watch = client.watch("far/".into(), revision);
    let revision = written(&client, vec![put("far/0/key", "1")]).await;
    assert_put(&mut watch, "far/0/key=1", revision).await;
}
