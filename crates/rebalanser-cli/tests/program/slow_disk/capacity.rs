//! How many members the log and etcd carry at 100 ms per fsync.
//!
//! The number of members doubles until the registry fails to carry them: all must join, keep their leases for two
//! TTLs, and be ready again after a pause of all servers. Each member has its own connections.
#![cfg(feature = "etcd")]

use std::path::Path;
use std::time::{Duration, Instant};

use rebalanser::{Group, Member};
use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};
use tokio::time::sleep;

use super::servers::Servers;

const DELAY_MS: u64 = 100;
const GROUP_SIZE: usize = 5;

fn start_etcd(servers: &mut Servers, etcd: &Path) {
    let peer = |(at, address)| format!("n{at}=http://{address}");
    let peers: Vec<_> = servers.http.iter().enumerate().map(peer).collect();
    for at in 0..peers.len() {
        let mut command = servers.command(at, DELAY_MS, etcd);
        command.args([
            format!("--name=n{at}"),
            format!("--initial-cluster={}", peers.join(",")),
        ]);
        for flag in ["listen-client", "advertise-client"] {
            command.arg(format!("--{flag}-urls=http://{}", servers.addresses[at]));
        }
        for flag in ["listen-peer", "initial-advertise-peer"] {
            command.arg(format!("--{flag}-urls=http://{}", servers.http[at]));
        }
        servers.spawn(at, command.arg("--data-dir").arg(servers.data(at)));
    }
}

async fn become_ready(members: &[Member]) -> bool {
    let deadline = Instant::now() + Duration::from_secs(45);
    while !members.iter().all(|it| it.statistics().ready) {
        if Instant::now() >= deadline {
            return false;
        }
        sleep(Duration::from_millis(500)).await;
    }
    true
}

async fn stay_ready(members: &[Member], duration: Duration) -> bool {
    let expirations = || members.iter().map(|it| it.statistics().lease_expirations);
    if !become_ready(members).await {
        return false;
    }
    let before: u64 = expirations().sum();
    sleep(duration).await;
    expirations().sum::<u64>() == before
}

async fn capacity(servers: Servers, scheme: &str, counts: &[usize]) -> usize {
    let url = format!("{scheme}://{}", servers.addresses.join(","));
    let (mut members, mut carried) = (Vec::new(), 0);
    let signal = |signal| {
        servers
            .processes
            .iter()
            .flatten()
            .for_each(|it| it.signal(signal))
    };
    for &count in counts {
        for n in members.len()..count {
            let registry = registry::open(&url).expect("a registry");
            let group = Group::new(registry, &format!("g{}", n / GROUP_SIZE));
            let config = group
                .config()
                .with_startup_delay(false)
                .named(&format!("m{n}"));
            members.push(group.join_with(config, |_| async {}).expect("a member"));
            sleep(Duration::from_millis(10)).await;
        }
        if !stay_ready(&members, Duration::from_secs(20)).await {
            break;
        }
        signal(Signal::STOP);
        sleep(Duration::from_secs(3)).await;
        signal(Signal::CONT);
        // Leases that the pause has doomed expire within one TTL.
        sleep(Duration::from_secs(10)).await;
        if !become_ready(&members).await {
            break;
        }
        carried = count;
    }
    carried
}

/// `ROUNDSMAN_MEMBERS` lists the numbers of members to try. Beyond the default, use an optimized build.
#[expect(clippy::print_stderr, reason = "the result of a measurement")]
fn compare(size: usize) {
    let Some(etcd) = testkit::program("ROUNDSMAN_TEST_ETCD", "etcd") else {
        return;
    };
    let counts = std::env::var("ROUNDSMAN_MEMBERS").unwrap_or_else(|_| "100,200,400".to_owned());
    let counts: Vec<usize> = counts
        .split(',')
        .map(|it| it.parse().expect("a number"))
        .collect();
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(
        Resource::Nofile,
        Rlimit {
            current: maximum,
            maximum,
        },
    )
    .expect("a higher limit");
    // Each registry has its own runtime, whose end also ends the members.
    let run = || tokio::runtime::Runtime::new().expect("a runtime");
    let Some(mut servers) = Servers::stopped(size) else {
        return;
    };
    start_etcd(&mut servers, &etcd);
    let on_etcd = run().block_on(capacity(servers, "etcd", &counts));
    let on_log = run().block_on(async {
        let servers = Servers::start(&vec![DELAY_MS; size]).await;
        capacity(servers.expect("strace"), "log", &counts).await
    });
    eprintln!(
        "servers: {size}; members tried: {counts:?}; the log carries {on_log}, etcd {on_etcd}"
    );
    assert!(on_etcd > 0 && on_log >= on_etcd);
}

#[test]
#[ignore = "takes several minutes"]
fn one_server_carries_as_many_members_as_etcd() {
    compare(1);
}

#[test]
#[ignore = "takes several minutes"]
fn three_servers_carry_as_many_members_as_etcd() {
    compare(3);
}
