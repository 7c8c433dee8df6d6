//! One log stays one log, and two logs stay apart.

use registry::log::Log;
use registry::{Error, Refusal, Registry};
use tempfile::TempDir;
use testkit::Wait;

use crate::{
    Trio, keys, member, put, single, three_addresses, until, until_problem, until_size, written,
};

impl Trio {
    /// The first server starts alone, and the others join it.
    async fn grown() -> Self {
        let mut trio = Self::stopped();
        for (at, address) in trio.addresses.iter().enumerate() {
            let (join, folder) = (
                &trio.addresses[..at.min(1)],
                trio.folder.path().join(at.to_string()),
            );
            trio.members[at] = Some(member(address, join, &folder).await);
        }
        trio.until_complete().await;
        trio
    }

    async fn begin_alone(&mut self, folder: &str) {
        let folder = self.folder.path().join(folder);
        self.members[0] = Some(member(&self.addresses[0], &[], &folder).await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_server_rejoins_after_losing_its_disk() {
    let mut trio = Trio::grown().await;
    written(&trio.log(), "k1").await;
    trio.end(0).await;
    trio.begin_alone("empty").await;
    until_size(trio.member(0), 3, 0).await;
    assert_eq!(
        trio.member(0).statistics().identity,
        trio.member(1).statistics().identity
    );
    assert_eq!(keys(&Log::new([trio.addresses[0].clone()])).await, ["k1"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_log_stops_serving_when_the_first_one_returns() {
    let mut trio = Trio::grown().await;
    written(&trio.log(), "k1").await;
    for at in 0..3 {
        trio.end(at).await;
    }
    trio.begin_alone("empty").await;
    written(&Log::new([trio.addresses[0].clone()]), "k2").await;
    trio.begin(1, "1").await;
    trio.begin(2, "2").await;
    until_problem(trio.member(0), "delete its data directory").await;
    assert!(!trio.member(0).statistics().is_ready);
    assert_eq!(keys(&trio.log()).await, ["k1"]);
    // A restart must not open a window in which it serves again.
    trio.end(0).await;
    trio.begin_alone("empty").await;
    let restarted = trio.member(0).statistics();
    assert!(
        !restarted.is_ready && restarted.problem.is_some(),
        "{restarted:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn neither_a_client_nor_a_new_server_accepts_addresses_of_two_logs() {
    let ((one, first, _one), (other, second, _other)) = (single().await, single().await);
    let both = [first, second];
    let result = put(&Log::new(both.clone()), "k".to_owned()).await;
    let Err(Error::Refused(Refusal::Handshake(why))) = result else {
        panic!("{result:?}");
    };
    assert!(both.iter().all(|address| why.contains(address)), "{why}");
    let folder = TempDir::new().expect("a folder");
    let newcomer = member("127.0.0.1:0", &both, folder.path()).await;
    until_problem(&newcomer, "different logs").await;
    for statistics in [one.statistics(), other.statistics()] {
        assert_eq!(
            (statistics.keys, statistics.servers.len()),
            (1, 1),
            "only the identity"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_stays_with_its_log_when_one_address_changes_hands() {
    let mut trio = Trio::grown().await;
    let log = trio.log();
    written(&log, "k1").await;
    let identity = log.identity().await;
    log.remove_server(&trio.addresses[0])
        .await
        .expect("a removal");
    trio.end(0).await;
    until_size(trio.member(1), 2, 0).await;
    until_size(trio.member(2), 2, 0).await;
    trio.begin_alone("empty").await;
    let warned = || async {
        if log.warnings().await.expect("warnings").is_empty() {
            written(&log, "k2").await;
            return Err(());
        }
        Ok(())
    };
    let wait = Wait::secs(60).every_ms(50);
    wait.poll_async(warned).await.expect("a warning");
    written(&log, "k2").await;
    assert_eq!(
        (log.identity().await, keys(&log).await.len()),
        (identity, 2)
    );
    assert_eq!(trio.member(0).statistics().keys, 1, "only the identity");
}

/// A server announces a new address to its join list, which here names another log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_moves_is_not_merged_into_another_log() {
    let ((one, first, folder), (other, second, _other)) = (single().await, single().await);
    written(&Log::new([first]), "k1").await;
    written(&Log::new([second.clone()]), "k2").await;
    one.stop().await;
    let moved = member("127.0.0.1:0", std::slice::from_ref(&second), folder.path()).await;
    let address = moved.address().to_string();
    until("the new address", || moved.members() == [address.clone()]).await;
    assert_eq!(keys(&Log::new([address])).await, ["k1"]);
    assert_eq!(keys(&Log::new([second.clone()])).await, ["k2"]);
    assert_eq!(other.members(), [second]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_client_refuses_a_log_that_is_outnumbered_by_silent_addresses() {
    let ((first, address, _first), folder) = (single().await, TempDir::new().expect("a folder"));
    let second = member("127.0.0.1:0", std::slice::from_ref(&address), folder.path()).await;
    until_size(&first, 2, 0).await;
    until_size(&second, 2, 0).await;
    let mut addresses = three_addresses();
    addresses.extend([address, second.address().to_string()]);
    let result = put(&Log::new(addresses), "k".to_owned()).await;
    assert!(
        matches!(&result, Err(Error::Refused(why)) if why.to_string().contains("2 servers")),
        "{result:?}"
    );
}
