//! How many members the log and etcd carry at 100 ms per fsync.
//!
//! The number of members doubles until the registry fails to carry them: all must join, keep their leases for two
//! TTLs, and be ready again after a pause of all servers. Each member has its own connections.
#![cfg(feature = "etcd")]
#![expect(clippy::print_stderr, reason = "the results of a measurement")]

use std::path::Path;
use std::time::Duration;

use rebalanser::{Group, Member};
use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};
use testkit::Wait;
use testkit::ensemble::etcd_flags;
use tokio::time::sleep;

use super::servers::Servers;

const DELAY_MS: u64 = 100;
const GROUP_SIZE: usize = 5;

fn start_etcd(servers: &mut Servers, etcd: &Path) {
    let url = |address: &String| format!("http://{address}");
    let peers: Vec<_> = servers.http.iter().map(url).collect();
    for (at, own) in peers.iter().enumerate() {
        let flags = etcd_flags(
            &url(&servers.addresses[at]),
            own,
            &peers,
            at,
            &servers.data(at),
        );
        let mut command = servers.command(at, DELAY_MS, etcd);
        servers.spawn(at, command.args(flags));
    }
}

async fn become_ready(members: &[Member]) -> Result<(), String> {
    let check = || async {
        let waiting = members.iter().map(Member::statistics).find(|it| !it.ready);
        waiting.map_or(Ok(()), |it| Err(format!("a member is not ready: {it:?}")))
    };
    Wait::secs(45).every_ms(500).poll_async(check).await
}

async fn carry(servers: &Servers, members: &[Member]) -> Result<(), String> {
    let statistics = || members.iter().map(Member::statistics);
    let expirations = || statistics().map(|it| it.lease_expirations).sum::<u64>();
    become_ready(members).await?;
    let before = expirations();
    sleep(Duration::from_secs(20)).await;
    if expirations() > before {
        return Err(format!("{} leases expired", expirations() - before));
    }
    // Leases that the pause has doomed expire within one TTL.
    for (signal, seconds) in [(Signal::STOP, 3), (Signal::CONT, 10)] {
        for server in servers.processes.iter().flatten() {
            server.signal(signal);
        }
        sleep(Duration::from_secs(seconds)).await;
    }
    let recovered = become_ready(members).await;
    recovered.map_err(|why| format!("after the pause, {why}"))
}

async fn capacity(servers: Servers, scheme: &str, counts: &[usize]) -> usize {
    let url = format!("{scheme}://{}", servers.addresses.join(","));
    let (mut members, mut carried) = (Vec::new(), 0);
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
        let outcome = carry(&servers, &members).await;
        eprintln!("{scheme}, {count} members: {outcome:?}");
        if outcome.is_err() {
            break;
        }
        carried = count;
    }
    carried
}

/// `ROUNDSMAN_MEMBERS` lists the numbers of members to try. Beyond the default, use an optimized build.
fn compare(size: usize) {
    let Some(etcd) = testkit::program("ROUNDSMAN_TEST_ETCD", "etcd") else {
        return;
    };
    let counts = std::env::var("ROUNDSMAN_MEMBERS").unwrap_or_else(|_| "25,50,100".to_owned());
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
