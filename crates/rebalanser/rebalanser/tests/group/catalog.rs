//! Listing and deleting groups.

use rebalanser::protocol::record::Keys;
use rebalanser::registry::{Answer, Change, Key, Memory, Op, Registry, Reply, Revision, Watch};
use rebalanser::{Deletion, Forgotten, Member, groups};
use tokio::sync::{Notify, Semaphore};
use tokio::task::JoinSet;

use super::*;

/// A token from a clock that is decades ahead.
pub(super) const FUTURE: u64 = 4_000_000_000_000_000;
const TTL: Duration = Duration::from_secs(3);
pub(super) const UNLIMITED: usize = 1 << 20;

/// A connection that holds back all writes after a given number.
pub(super) struct Gate {
    registry: Memory,
    writes: Semaphore,
    pub(super) reached: Notify,
}

impl Gate {
    pub(super) fn new(registry: &Memory, writes: usize) -> Arc<Self> {
        Arc::new(Self {
            registry: registry.clone(),
            writes: Semaphore::new(writes),
            reached: Notify::new(),
        })
    }

    pub(super) fn open(&self) {
        self.writes.add_permits(UNLIMITED);
    }

    fn close(&self) {
        self.writes.forget_permits(UNLIMITED);
    }
}

impl Registry for Gate {
    fn submit(&self, op: Op) -> Answer<'_, Reply> {
        Box::pin(async move {
            if matches!(op, Op::Write { .. }) {
                if self.writes.available_permits() == 0 {
                    self.reached.notify_one();
                }
                self.writes.acquire().await.expect("open").forget();
            }
            self.registry.submit(op).await
        })
    }

    fn watch(&self, prefix: Key, after: Revision) -> Watch {
        self.registry.watch(prefix, after)
    }
}

pub(super) async fn put(registry: &Memory, key: Key, value: &str) {
    let (compares, changes) = (Vec::new(), vec![Change::Put(key, value.as_bytes().into())]);
    let written = registry.submit(Op::Write { compares, changes }).await;
    written.expect("in memory");
}

async fn keys(registry: &Memory) -> Vec<String> {
    match registry.submit(Op::Read { prefix: "".into() }).await {
        Ok(Reply::Entries { entries, .. }) => entries.iter().map(|it| it.key.to_string()).collect(),
        other => panic!("{other:?}"),
    }
}

/// The settings of a member that does not wait for the startup delay.
pub(super) fn eager(group: &Group, name: &str) -> Config {
    let mut config = config(group, name).with_ttl(TTL);
    config.wary = false;
    config
}

/// A group whose only member has left. Its tokens are far ahead of the clock, so only the floor can
/// preserve them.
async fn retired(registry: &Memory, tracker: &Tracker, resources: usize) -> Group {
    let group = Group::new(registry.clone(), "orders");
    group.add(numbered(resources)).await.expect("in memory");
    let lock = format!(r#"{{"holder":null,"token":{FUTURE}}}"#);
    for name in numbered(resources) {
        put(registry, Keys::new("orders").lock(&name), &lock).await;
    }
    let ann = tracker.join_with(&group, eager(&group, "ann"));
    tracker.until(&["ann"], resources).await;
    ann.leave().await;
    group
}

/// Waits until all resources run again. The tracker checks their tokens.
async fn reuse(group: &Group, tracker: &Tracker, member: Member, resources: usize) {
    group.add(numbered(resources)).await.expect("in memory");
    tracker.until(&["ann"], resources).await;
    member.leave().await;
}

async fn listed(registry: &Memory) -> Vec<(String, usize, usize, usize)> {
    let all = groups(registry.clone())
        .await
        .expect("in memory")
        .into_iter();
    all.map(|it| (it.name.to_string(), it.members, it.resources, it.unserved))
        .collect()
}

#[tokio::test]
async fn a_deleted_group_leaves_only_its_floor_and_its_successor_gets_larger_tokens() {
    let (registry, tracker) = (Memory::new(), Tracker::default());
    let group = retired(&registry, &tracker, 70).await;
    group.drain("ben").await.unwrap();
    let other = Group::new(registry.clone(), "orders/eu");
    other.add(["a"]).await.unwrap();
    let both = [("orders".into(), 0, 70, 70), ("orders/eu".into(), 0, 1, 1)];
    assert_eq!(listed(&registry).await, both);

    assert_eq!(group.delete().await, Ok(Deletion::Deleted));
    assert_eq!(group.delete().await, Ok(Deletion::NoSuchGroup));
    assert_eq!(listed(&registry).await, both[1..]);
    assert_eq!(other.delete().await, Ok(Deletion::Deleted));
    assert_eq!(keys(&registry).await, ["rebalanser/orders/s/floor"]);
    let ann = tracker.join_with(&group, eager(&group, "ann"));
    reuse(&group, &tracker, ann, 70).await;
}

async fn delete_after_a_partition(silence: Silence) {
    let (registry, tracker) = (Memory::new(), Tracker::default());
    let (group, gate) = (
        Group::new(registry.clone(), "orders"),
        Gate::new(&registry, UNLIMITED),
    );
    group.add(numbered(2)).await.expect("in memory");
    let mut config = eager(&group, "ann");
    config.silence = silence;
    let _ann = tracker.join_with(&Group::new(gate.clone(), "orders"), config);
    tracker.until(&["ann"], 2).await;
    assert_eq!(group.delete().await, Ok(Deletion::Alive("ann".into())));
    assert_eq!(listed(&registry).await, [("orders".into(), 1, 2, 0)]);

    gate.close();
    let deletion = async { (group.delete().await, tracker.counts().len()) };
    if silence == Silence::Wait {
        assert_eq!(deletion.await.0, Ok(Deletion::Unresponsive("ann".into())));
        assert_eq!(listed(&registry).await, [("orders".into(), 0, 2, 2)]);
        assert_eq!(group.forget("ann").await, Ok(Forgotten::Removed));
        assert_eq!(group.delete().await, Ok(Deletion::Deleted));
    } else {
        assert_eq!(deletion.await, (Ok(Deletion::Deleted), 0));
    }
    assert_eq!(keys(&registry).await, ["rebalanser/orders/s/floor"]);
}

#[tokio::test]
async fn a_group_is_deleted_only_after_the_work_of_its_members_has_stopped() {
    tokio::join!(
        delete_after_a_partition(Silence::Fence),
        delete_after_a_partition(Silence::Wait)
    );
}

#[derive(Clone, Copy, Debug)]
enum Disturbance {
    CancelAndRepeat,
    CancelAndReuse,
    Join,
}

/// Returns whether the deletion needed more than `writes` writes.
async fn disturb(writes: usize, disturbance: Disturbance) -> bool {
    const RESOURCES: usize = 65;
    let (registry, tracker) = (Memory::new(), Tracker::default());
    let group = retired(&registry, &tracker, RESOURCES).await;
    let gate = Gate::new(&registry, writes);
    let gated = Group::new(gate.clone(), "orders");
    let mut deletion = Box::pin(gated.delete());
    tokio::select! {
        _ = &mut deletion => return false,
        () = gate.reached.notified() => {}
    }
    if matches!(disturbance, Disturbance::CancelAndRepeat) {
        assert_eq!(group.delete().await, Ok(Deletion::Deleted));
        assert_eq!(keys(&registry).await, ["rebalanser/orders/s/floor"]);
    }
    let ann = tracker.join_with(&group, eager(&group, "ann"));
    if matches!(disturbance, Disturbance::Join) {
        group.add(numbered(RESOURCES)).await.expect("in memory");
        tracker.until(&["ann"], RESOURCES).await;
        let starts = tracker.starts();
        gate.open();
        assert_eq!(deletion.await, Ok(Deletion::Interrupted("ann".into())));
        // The registry learns that work has started after the tracker does.
        let is_served = || async {
            let groups = listed(&registry).await;
            let expected = [("orders".into(), 1, RESOURCES, 0)];
            (groups == expected).then_some(()).ok_or(groups)
        };
        Wait::secs(60)
            .poll_async(is_served)
            .await
            .expect("all resources are served");
        assert_eq!(tracker.starts(), starts);
    }
    reuse(&group, &tracker, ann, RESOURCES).await;
    true
}

#[tokio::test]
async fn a_deletion_survives_a_cancellation_or_a_new_member_before_any_of_its_writes() {
    use Disturbance::{CancelAndRepeat, CancelAndReuse, Join};
    let mut cases = JoinSet::new();
    for writes in 0..9 {
        for disturbance in [CancelAndRepeat, CancelAndReuse, Join] {
            cases.spawn(disturb(writes, disturbance));
        }
    }
    let disturbed = cases.join_all().await;
    assert!(disturbed.contains(&true) && disturbed.contains(&false));
}

#[tokio::test]
async fn a_member_whose_join_arrives_after_the_deletion_starts_work() {
    let (registry, tracker) = (Memory::new(), Tracker::default());
    let group = retired(&registry, &tracker, 1).await;
    let gate = Gate::new(&registry, 1);
    let config = eager(&group, "ann").with_ttl(Duration::from_secs(600));
    let ann = tracker.join_with(&Group::new(gate.clone(), "orders"), config);
    gate.reached.notified().await;
    let settings = Change::Delete("rebalanser/orders/s/charter".into());
    let (compares, changes) = (Vec::new(), vec![settings]);
    registry
        .submit(Op::Write { compares, changes })
        .await
        .unwrap();
    // The runtime has one thread, so the member sees the deletion before this task continues.
    tokio::time::sleep(Duration::from_millis(50)).await;
    gate.open();
    reuse(&group, &tracker, ann, 3).await;
}
