//! Groups move from one kind of registry to another through a backup, and are listed and deleted on each.

use std::time::Duration;

use rebalanser::{Backup, Deletion, Group, groups};
use testkit::Wait;
use testkit::ensemble::{Ensemble, LOOPBACK};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::cluster::Kind;

/// More than fit into one write.
const RESOURCES: usize = 70;
const NAMES: [&str; 2] = ["orders", "orders/é"];

/// Restores the backup, runs a member until all resources have started, and deletes the groups. Returns a
/// backup from in between, and the largest token.
async fn visit(url: &str, backup: &Backup, last_token: u64) -> anyhow::Result<(Backup, u64)> {
    let registry = registry::open(url)?;
    let wait = Wait::secs(120).every_ms(200);
    wait.poll_async(|| groups(registry.clone())).await?;
    backup.restore(registry.clone(), None).await?;
    let [group, idle] = NAMES.map(|name| Group::new(registry.clone(), name));
    let (started, mut tokens) = mpsc::unbounded_channel();
    // Restored settings delay the start by one TTL, so keep it short.
    let group = group.with_failover(Duration::ZERO);
    let mut config = group.config().with_ttl(Duration::from_secs(5));
    config.wary = false;
    let member = group.join_with(config, move |work| {
        let _ = started.send(work.token());
        async move { work.stopped().await }
    })?;
    let mut largest = 0;
    for _ in 0..RESOURCES {
        let token = tokens.recv().await.expect("the member is running");
        assert!(token > last_token, "{url}: {token} after {last_token}");
        largest = largest.max(token);
    }
    let listed = groups(registry.clone()).await?;
    let listed = Vec::from_iter(
        listed
            .iter()
            .map(|it| (&*it.name, it.members, it.resources)),
    );
    assert_eq!(listed, [(NAMES[0], 1, RESOURCES), (NAMES[1], 0, RESOURCES)]);
    let backup = Backup::take(registry.clone()).await?;
    assert_eq!(idle.delete().await?, Deletion::Deleted);
    assert_eq!(group.delete().await?, Deletion::Alive(member.name().into()));
    member.leave().await;
    assert_eq!(group.delete().await?, Deletion::Deleted);
    assert_eq!(groups(registry).await?, []);
    Ok((backup, largest))
}

#[test]
#[ignore = "takes a minute"]
fn groups_move_between_registries_and_their_tokens_keep_increasing() -> anyhow::Result<()> {
    let kinds = [Kind::Postgres, Kind::ZooKeeper, Kind::Etcd];
    if !kinds.into_iter().all(Kind::is_installed) || !testkit::enter_network() {
        return Ok(());
    }
    let runtime = tokio::runtime::Runtime::new()?;
    // Tokens that are ahead of the clock can be preserved only by the backups.
    let mut token = 4_000_000_000_000_000;
    let mut backup = runtime.block_on(async {
        let memory = registry::Memory::new();
        for name in NAMES {
            let resources = (0..RESOURCES).map(|at| format!("r {at}"));
            Group::new(memory.clone(), name).add(resources).await?;
        }
        Backup::take(memory.clone())
            .await?
            .restore(memory.clone(), Some(token))
            .await?;
        Backup::take(memory).await
    })?;
    let starts: [&dyn Fn() -> anyhow::Result<Ensemble>; 4] = [
        &|| Ensemble::postgres(LOOPBACK, false),
        &|| Ensemble::zookeeper(Duration::from_millis(500), LOOPBACK),
        &|| Ensemble::etcd(LOOPBACK),
        &|| Ensemble::log(testkit::rebalanser!().as_ref(), LOOPBACK),
    ];
    for start in starts {
        let ensemble = start()?;
        let visit = async {
            timeout(
                Duration::from_secs(120),
                visit(&ensemble.url, &backup, token),
            )
            .await
        };
        (backup, token) = runtime.block_on(visit)??;
    }
    Ok(())
}
