//! A log of three members: a write that a majority has confirmed survives the loss of any member.
#![cfg(feature = "log")]

#[path = "../conformance/balancer.rs"]
mod balancer;
mod exclusion;
mod migrations;
mod network;
mod operating;
mod tls;

use std::path::Path;
use std::time::Duration;

use registry::log::{Log, Member, Settings};
use registry::{Change, Error, Op, Registry, Reply};
use tempfile::TempDir;
use testkit::{Wait, until};
use tokio::time::timeout;

struct Trio {
    addresses: Vec<String>,
    folder: TempDir,
    members: Vec<Option<Member>>,
}

fn three_addresses() -> Vec<String> {
    (0..3)
        .map(|_| testkit::free_address().to_string())
        .collect()
}

impl Trio {
    /// Three addresses at which nothing runs yet.
    fn stopped() -> Self {
        Self {
            addresses: three_addresses(),
            folder: TempDir::new().expect("a folder"),
            members: vec![None, None, None],
        }
    }

    async fn start() -> Self {
        let mut trio = Self::stopped();
        for at in 0..3 {
            trio.begin(at, &at.to_string()).await;
        }
        trio
    }

    async fn begin(&mut self, at: usize, folder: &str) {
        let folder = self.folder.path().join(folder);
        self.members[at] = Some(member(&self.addresses[at], &self.addresses, &folder).await);
    }

    async fn end(&mut self, at: usize) {
        self.members[at]
            .take()
            .expect("a running member")
            .stop()
            .await;
    }

    /// Waits until every running server is ready and reaches three voters.
    async fn until_complete(&self) {
        for member in self.members.iter().flatten() {
            until_size(member, 3, 0).await;
        }
    }

    fn log(&self) -> Log {
        Log::new(self.addresses.clone())
    }

    fn member(&self, at: usize) -> &Member {
        self.members[at].as_ref().expect("a running member")
    }

    /// Waits for a leader, and returns its position.
    async fn leader(&self) -> usize {
        let leads = |it: &Option<Member>| it.as_ref().is_some_and(|it| it.statistics().is_leader);
        let leader = || std::future::ready(self.members.iter().position(leads).ok_or(()));
        Wait::secs(60).poll_async(leader).await.expect("a leader")
    }
}

/// Waits until `member` is ready and its log consists of this many voters and learners, with all voters reachable.
async fn until_size(member: &Member, voters: usize, learners: usize) {
    let has_size = || {
        let statistics = member.statistics();
        let servers = statistics.servers.iter();
        let voting = servers.filter(|it| it.is_voter && it.is_reachable).count();
        let is_complete = voting == voters && statistics.servers.len() == voters + learners;
        statistics.is_ready && is_complete
    };
    until(
        &format!("{voters} voters and {learners} learners"),
        has_size,
    )
    .await;
}

async fn until_problem(member: &Member, text: &str) {
    let has_problem = |problem: String| problem.contains(text);
    until(text, || {
        member.statistics().problem.is_some_and(has_problem)
    })
    .await;
}

/// A log of one server, on a port that the system chooses.
async fn single() -> (Member, String, TempDir) {
    let folder = TempDir::new().expect("a folder");
    let member = member("127.0.0.1:0", &[], folder.path()).await;
    until_size(&member, 1, 0).await;
    let address = member.address().to_string();
    (member, address, folder)
}

async fn member(listen: &str, join: &[String], folder: &Path) -> Member {
    let settings = Settings {
        listen: listen.to_owned(),
        join: join.to_vec(),
        folder: folder.to_owned(),
    };
    Member::start(settings).await.expect("a member")
}

async fn put(log: &Log, key: String) -> Result<Reply, Error> {
    let changes = vec![Change::Put(key.into(), b"x"[..].into())];
    log.submit(Op::Write {
        compares: Vec::new(),
        changes,
    })
    .await
}

/// Retries until the write succeeds, because there may be no leader for a few seconds.
async fn written(log: &Log, key: &str) {
    let attempt = || async {
        match put(log, key.to_owned()).await {
            Ok(Reply::Written(_)) => Ok(()),
            other => Err(other),
        }
    };
    let wait = Wait::secs(60).every_ms(50);
    wait.poll_async(attempt).await.expect("a majority");
}

async fn keys(log: &Log) -> Vec<String> {
    let attempt = || async {
        match log.submit(Op::Read { prefix: "k".into() }).await {
            Ok(Reply::Entries { entries, .. }) => Ok(entries),
            other => Err(other),
        }
    };
    let entries = Wait::secs(60).every_ms(0).poll_async(attempt).await;
    Vec::from_iter(
        entries
            .expect("a majority")
            .iter()
            .map(|it| it.key.to_string()),
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_survives_a_restart_of_each_member_in_turn() {
    let mut trio = Trio::start().await;
    let log = trio.log();
    let mut expected = Vec::new();
    for round in 0..3 {
        for key in [format!("k{round}a"), format!("k{round}b")] {
            if key.ends_with('b') {
                trio.end(round).await;
            }
            written(&log, &key).await;
            expected.push(key);
        }
        trio.begin(round, &round.to_string()).await;
        assert_eq!(keys(&log).await, expected);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_minority_serves_no_requests_and_a_member_without_its_disk_rejoins() {
    let mut trio = Trio::start().await;
    let log = trio.log();
    written(&log, "k1").await;
    trio.end(0).await;
    trio.end(1).await;
    let answer = timeout(Duration::from_secs(30), put(&log, "k2".to_owned()))
        .await
        .expect("an end");
    assert!(answer.is_err(), "{answer:?}");
    // One member restarts with its data and one with an empty disk. Then the third can stop.
    trio.begin(0, "0").await;
    written(&log, "k3").await;
    trio.begin(1, "new").await;
    // While it catches up, the new server also lists three members, but does not vote yet.
    until_size(trio.member(1), 3, 0).await;
    until_size(trio.member(0), 3, 0).await;
    trio.end(2).await;
    written(&log, "k4").await;
    let keys = keys(&log).await;
    for key in ["k1", "k3", "k4"] {
        assert!(keys.contains(&key.to_owned()), "{keys:?}");
    }
}

/// Otherwise two logs would each count the other's members as their own.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_with_different_peer_lists_form_no_log() {
    let [one, two] = [(); 2].map(|()| TempDir::new().expect("a folder"));
    let addresses = [(); 2].map(|()| testkit::free_address().to_string());
    let unreachable = "127.0.0.1:1".to_owned();
    let three = [addresses[0].clone(), addresses[1].clone(), unreachable];
    let _one = member(&addresses[0], &addresses, one.path()).await;
    let _two = member(&addresses[1], &three, two.path()).await;
    let log = Log::new(addresses);
    let answer = put(&log, "k".to_owned()).await;
    assert!(matches!(answer, Err(Error::Refused(_))), "{answer:?}");
}

/// Fails if members look for their peers only at the addresses that are stored in the log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_continues_after_all_members_restart_at_new_addresses() {
    let mut trio = Trio::start().await;
    written(&trio.log(), "k1").await;
    let addresses = three_addresses();
    for member in trio.members.iter().flatten() {
        until("three members", || member.members().len() >= 3).await;
    }
    for at in 0..3 {
        trio.end(at).await;
    }
    trio.addresses = addresses;
    for at in 0..3 {
        trio.begin(at, &at.to_string()).await;
    }
    written(&trio.log(), "k2").await;
    assert_eq!(keys(&trio.log()).await, ["k1", "k2"]);
}
