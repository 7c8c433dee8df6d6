//! Tests of the public API against an in-memory registry.

mod backup;
mod blocked;
mod catalog;
mod churn;
mod forget;
mod interface;
mod serving;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use rebalanser::{Config, Event, Group, Silence, Work};
use testkit::fixtures::block_on;
use testkit::{Wait, until};
use tokio::time::Instant;

/// Tracks which member works on each resource, and records every overlap.
#[derive(Clone, Default)]
struct Tracker(Arc<Mutex<Observed>>);

#[derive(Default)]
struct Observed {
    by: BTreeMap<String, (String, u64)>,
    /// The latest work on each resource. A strong reference would keep it from ending.
    latest: BTreeMap<String, Weak<Work>>,
    overlaps: Vec<String>,
    tokens: BTreeMap<String, u64>,
    starts: usize,
}

impl Tracker {
    fn enter(&self, member: &str, work: &Arc<Work>) {
        let mut seen = self.0.lock().expect("the lock is not poisoned");
        let resource = work.resource().to_owned();
        seen.starts += 1;
        let token = work.token();
        if let Some(before) = seen.tokens.insert(resource.clone(), token) {
            assert!(token > before, "{resource}: {token} after {before}");
        }

        // After a stall, the runtime may not have dropped an overdue function yet. `resume` checks that it never runs again.
        let previous = seen.latest.insert(resource.clone(), Arc::downgrade(work));
        let previous = previous.and_then(|it| it.upgrade());
        let is_overdue =
            previous.is_some_and(|it| it.is_stopped() && it.ends_by() <= Instant::now());
        if let Some(other) = seen.by.insert(resource.clone(), (member.to_owned(), token))
            && !is_overdue
        {
            seen.overlaps
                .push(format!("{resource}: {member} beside {other:?}"));
        }
    }

    /// Records that a function runs again after an `await`.
    fn resume(&self, work: &Work) {
        let mut seen = self.0.lock().expect("the lock is not poisoned");
        let resource = work.resource();
        if seen.tokens[resource] > work.token() {
            let token = work.token();
            seen.overlaps
                .push(format!("{resource}: {token} runs after its successor"));
        }
    }

    fn leave(&self, work: &Work) {
        // This also runs after a failed assertion, when the runtime drops the work.
        let Ok(mut seen) = self.0.lock() else { return };
        let by = seen.by.get(work.resource()).map(|(_, token)| *token);
        if by == Some(work.token()) {
            seen.by.remove(work.resource());
        }
    }

    fn counts(&self) -> BTreeMap<String, usize> {
        let seen = self.0.lock().expect("the lock is not poisoned");
        let mut counts = BTreeMap::new();
        for (member, _) in seen.by.values() {
            *counts.entry(member.clone()).or_default() += 1;
        }
        counts
    }

    async fn until(&self, members: &[&str], each: usize) {
        let even = || {
            let counts = self.counts();
            counts
                .keys()
                .map(String::as_str)
                .eq(members.iter().copied())
                && counts.values().all(|count| *count == each)
        };
        let is_even = Wait::secs(60).every_ms(5).holds_async(even).await;
        assert!(is_even, "{members:?} x {each}: {:?}", self.counts());
        let seen = self.0.lock().expect("the lock is not poisoned");
        assert!(seen.overlaps.is_empty(), "{:?}", seen.overlaps);
    }

    fn starts(&self) -> usize {
        self.0.lock().expect("the lock is not poisoned").starts
    }

    fn crashed(&self, member: &str) {
        let mut seen = self.0.lock().expect("the lock is not poisoned");
        seen.by.retain(|_, (by, _)| by != member);
    }

    fn join(&self, group: &Group, name: &str) -> rebalanser::Member {
        self.join_with(group, config(group, name))
    }

    fn join_with(&self, group: &Group, config: Config) -> rebalanser::Member {
        let name = config.name.as_deref().expect("tests name their members");
        let (tracker, member) = (self.clone(), name.to_owned());
        let work = move |work: Work| {
            let (tracker, member) = (tracker.clone(), member.clone());
            async move {
                let work = Arc::new(work);
                tracker.enter(&member, &work);
                let running = Running { tracker, work };
                running.work.stopped().await;
                running.tracker.resume(&running.work);
            }
        };
        group.join_with(config, work).expect("the config is valid")
    }
}

/// Work also ends when its future is dropped, as it is if a stalled process outlasts its lease.
struct Running {
    tracker: Tracker,
    work: Arc<Work>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.tracker.leave(&self.work);
    }
}

fn config(group: &Group, name: &str) -> Config {
    group.config().named(name)
}

fn numbered(count: usize) -> impl Iterator<Item = String> {
    (0..count).map(|at| format!("queue {at}"))
}

#[tokio::test]
async fn members_share_evenly_and_only_moving_resources_stop() {
    let (group, tracker) = (Group::in_memory("orders"), Tracker::default());
    group.add(numbered(60)).await.expect("in memory");
    let a = tracker.join(&group, "a");
    tracker.until(&["a"], 60).await;
    let b = tracker.join(&group, "b");
    tracker.until(&["a", "b"], 30).await;
    assert_eq!(tracker.starts(), 90, "only the 30 moved resources restart");
    let c = tracker.join(&group, "c");
    tracker.until(&["a", "b", "c"], 20).await;
    assert_eq!(tracker.starts(), 110);
    a.leave().await;
    tracker.until(&["b", "c"], 30).await;
    assert_eq!(tracker.starts(), 130);
    drop((b, c));
}

#[tokio::test]
async fn a_handler_that_panics_or_returns_is_called_again_under_a_new_token() {
    let group = Group::in_memory("orders");
    group.add(["one"]).await.expect("in memory");
    let tokens = Arc::new(Mutex::new(BTreeSet::new()));
    let seen = tokens.clone();
    let member = group.join(move |work| {
        let seen = seen.clone();
        async move {
            let count = {
                let mut seen = seen.lock().expect("not poisoned");
                assert!(seen.insert(work.token()), "a token twice");
                seen.len()
            };
            assert!(count != 1, "the first call panics");
            if count > 2 {
                work.stopped().await;
            }
        }
    });
    let member = member.expect("the config is valid");
    let calls = || tokens.lock().expect("not poisoned").len();
    until("the third call", || calls() >= 3).await;
    member.leave().await;
}

#[tokio::test]
async fn a_hanging_handler_is_cancelled_at_its_deadline_and_its_resource_moves() {
    let (group, tracker) = (Group::in_memory("orders"), Tracker::default());
    group.add(["one", "two"]).await.expect("in memory");
    let slow = config(&group, "slow").with_ttl(Duration::from_millis(1_000));
    let hangs = group.join_with(slow, |_work| std::future::pending());
    let hangs = hangs.expect("the config is valid");
    hangs.joined().await.expect("it may join");
    let quick = tracker.join(&group, "quick");
    tracker.until(&["quick"], 1).await;
    hangs.leave().await;
    tracker.until(&["quick"], 2).await;
    quick.leave().await;
}

#[tokio::test]
async fn the_next_owner_prepares_before_the_current_owner_stops() {
    let (group, tracker) = (Group::in_memory("orders"), Tracker::default());
    group.add(["one", "two"]).await.expect("in memory");
    let first = tracker.join(&group, "first");
    tracker.until(&["first"], 2).await;
    let mut second = config(&group, "second");
    second.prepares = true;
    let (member, mut events) = group.events(second).expect("the config is valid");
    let Some(Event::Prepare(preparation)) = events.next().await else {
        panic!("expected a Prepare event");
    };
    tracker.until(&["first"], 2).await;
    let resource = preparation.resource().to_owned();
    preparation.ready();
    let Some(Event::Start(work)) = events.next().await else {
        panic!("expected a Start event");
    };
    assert_eq!(work.resource(), resource);
    tracker.until(&["first"], 1).await;
    drop(work);
    member.leave().await;
    tracker.until(&["first"], 2).await;
    first.leave().await;
}

#[tokio::test]
async fn any_text_is_a_valid_resource_name_and_round_trips() {
    let (group, tracker) = (Group::in_memory("a group/ü"), Tracker::default());
    let long = "ü".repeat(512);
    let odd = ["two words", "a/b", "..", "%41", "日本", "\n", &long];
    assert_eq!(group.add(odd).await.expect("in memory"), odd.len());
    assert_eq!(
        group.add(odd).await.expect("in memory"),
        0,
        "they already exist"
    );
    let member = tracker.join(&group, "ann");
    tracker.until(&["ann"], odd.len()).await;
    let view = group.view().await.expect("in memory");
    assert!(odd.iter().all(|name| view.resources.contains_key(*name)));
    for bad in [String::new(), "x".repeat(1025)] {
        let refused = group.add([&bad]).await.expect_err("no such name");
        let why = format!("is {} bytes (allowed: 1 to 1024)", bad.len());
        assert!(refused.to_string().contains(&why), "{refused}");
    }
    member.leave().await;
}

#[tokio::test]
async fn draining_moves_resources_and_pausing_prevents_rebalancing() {
    let (group, tracker) = (Group::in_memory("orders"), Tracker::default());
    assert!(
        !group.pause(true).await.expect("in memory"),
        "no member has joined yet"
    );
    group.add(numbered(4)).await.expect("in memory");
    let (ann, ben) = (tracker.join(&group, "ann"), tracker.join(&group, "ben"));
    tracker.until(&["ann", "ben"], 2).await;
    group.drain("ann").await.expect("in memory");
    tracker.until(&["ben"], 4).await;
    assert!(group.pause(true).await.expect("in memory"));
    group.undrain("ann").await.expect("in memory");
    let planned = group.dry_run().await.expect("in memory");
    assert!(
        planned.values().all(|to| **to == *"ben"),
        "paused: {planned:?}"
    );
    assert!(group.pause(false).await.expect("in memory"));
    tracker.until(&["ann", "ben"], 2).await;
    drop((ann, ben));
}

#[test]
fn a_crashed_member_with_the_wait_policy_keeps_its_resources_until_it_is_declared_gone() {
    let (group, tracker) = (Group::in_memory("orders"), Tracker::default());
    // Dropping the runtime ends the member's tasks without notifying the registry.
    block_on(async {
        group.add(["one"]).await.expect("in memory");
        let mut config = config(&group, "ann").with_ttl(Duration::from_millis(300));
        config.silence = Silence::Wait;
        let _ann = tracker.join_with(&group, config);
        tracker.until(&["ann"], 1).await;
    });
    tracker.crashed("ann");
    block_on(async {
        let config = config(&group, "ben").with_ttl(Duration::from_millis(300));
        let _ben = tracker.join_with(&group, config);
        // Ann was also the coordinator. Ben must take that over, or new resources stay unassigned.
        group.add(["two"]).await.expect("in memory");
        tracker.until(&["ben"], 1).await;
        assert!(!group.declare_gone("cat").await.expect("in memory"));
        assert!(group.declare_gone("ann").await.expect("in memory"));
        tracker.until(&["ben"], 2).await;
    });
}

#[tokio::test]
async fn the_default_ttl_outlasts_the_registrys_failover() {
    for (failover, ttl) in [(3, 10), (11, 20)] {
        let failover = Duration::from_secs(failover);
        let group = Group::in_memory("orders").with_failover(failover);
        assert_eq!(group.config().ttl, Duration::from_secs(ttl));
        let refused = group.events(group.config().with_ttl(failover)).unwrap_err();
        assert!(refused.to_string().contains("the registry's failover time"));
    }
}

#[tokio::test]
async fn only_a_group_without_members_can_change_its_strategy() {
    use rebalanser::Strategy::{GlobalBarrier, Handover, ResourceBarrier};
    let (group, tracker) = (Group::in_memory("orders"), Tracker::default());
    group.add(numbered(2)).await.unwrap();
    for strategy in [Handover, GlobalBarrier, ResourceBarrier, Handover] {
        assert_eq!(group.set_strategy(strategy).await, Ok(true));
        let mut config = config(&group, "ann");
        config.strategy = strategy;
        let ann = tracker.join_with(&group, config);
        tracker.until(&["ann"], 2).await;
        assert_eq!(group.set_strategy(Handover).await, Ok(false));
        ann.leave().await;
    }
}

/// Fails if the planner treats a member with a grace period like any other leaving member.
#[tokio::test]
async fn a_rolling_restart_within_the_grace_period_moves_nothing() {
    let (group, tracker) = (Group::in_memory("orders"), Tracker::default());
    group.add(numbered(6)).await.unwrap();
    let join = |name| {
        let mut config = config(&group, name);
        config.grace = Duration::from_secs(60);
        tracker.join_with(&group, config)
    };
    let names = ["ann", "ben", "cat"];
    let members = names.map(join);
    tracker.until(&names, 2).await;
    let starts = tracker.starts();
    let mut back = Vec::new();
    for (member, name) in members.into_iter().zip(names) {
        member.leave().await;
        tokio::time::sleep(Duration::from_millis(50)).await;
        back.push(join(name));
        tracker.until(&names, 2).await;
    }
    assert_eq!(
        tracker.starts() - starts,
        6,
        "each resource restarts once, on the same member"
    );
}
