//! Members as their users see them, on a registry in memory.

mod blocked;
mod churn;
mod forget;
mod interface;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rebalanser::{Config, Event, Group, Silence, Work};

/// Who works on what; a second one on the same resource is noted for ever.
#[derive(Clone, Default)]
struct Floor(Arc<Mutex<Seen>>);

#[derive(Default)]
struct Seen {
    by: BTreeMap<String, (String, u64)>,
    doubles: Vec<String>,
    tokens: BTreeMap<String, u64>,
    starts: usize,
}

impl Floor {
    fn enter(&self, member: &str, work: &Work) {
        let mut seen = self.0.lock().expect("no test panics inside");
        let resource = work.resource().to_owned();
        seen.starts += 1;
        let token = work.token();
        if let Some(before) = seen.tokens.insert(resource.clone(), token) {
            assert!(token > before, "{resource}: {token} after {before}");
        }
        if let Some(other) = seen.by.insert(resource.clone(), (member.to_owned(), token)) {
            seen.doubles
                .push(format!("{resource}: {member} beside {other:?}"));
        }
    }

    fn leave(&self, work: &Work) {
        let mut seen = self.0.lock().expect("no test panics inside");
        let by = seen.by.get(work.resource()).map(|(_, token)| *token);
        if by == Some(work.token()) {
            seen.by.remove(work.resource());
        }
    }

    fn counts(&self) -> BTreeMap<String, usize> {
        let seen = self.0.lock().expect("no test panics inside");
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
        let wait = async {
            while !even() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        let waited = tokio::time::timeout(Duration::from_secs(60), wait).await;
        assert!(waited.is_ok(), "{members:?} x {each}: {:?}", self.counts());
        let seen = self.0.lock().expect("no test panics inside");
        assert!(seen.doubles.is_empty(), "{:?}", seen.doubles);
    }

    fn starts(&self) -> usize {
        self.0.lock().expect("no test panics inside").starts
    }

    fn crashed(&self, member: &str) {
        let mut seen = self.0.lock().expect("no test panics inside");
        seen.by.retain(|_, (by, _)| by != member);
    }

    fn join(&self, group: &Group, name: &str) -> rebalanser::Member {
        self.join_with(group, config(group, name))
    }

    fn join_with(&self, group: &Group, config: Config) -> rebalanser::Member {
        let name = config.name.as_deref().expect("tests name their members");
        let (floor, member) = (self.clone(), name.to_owned());
        let work = move |work: Work| {
            let (floor, member) = (floor.clone(), member.clone());
            async move {
                floor.enter(&member, &work);
                work.stopped().await;
                floor.leave(&work);
            }
        };
        group.join_with(config, work).expect("a good config")
    }
}

fn config(group: &Group, name: &str) -> Config {
    group.config().named(name)
}

/// Waits for a condition.
async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let wait = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let waited = tokio::time::timeout(Duration::from_secs(60), wait).await;
    assert!(waited.is_ok(), "timed out waiting until {what}");
}

fn numbered(count: usize) -> impl Iterator<Item = String> {
    (0..count).map(|at| format!("queue {at}"))
}

#[tokio::test]
async fn members_share_evenly_and_only_what_moves_stops() {
    let (group, floor) = (Group::in_memory("orders"), Floor::default());
    group.add(numbered(60)).await.expect("in memory");
    let a = floor.join(&group, "a");
    floor.until(&["a"], 60).await;
    let b = floor.join(&group, "b");
    floor.until(&["a", "b"], 30).await;
    assert_eq!(floor.starts(), 90, "30 moved, the others went on");
    let c = floor.join(&group, "c");
    floor.until(&["a", "b", "c"], 20).await;
    assert_eq!(floor.starts(), 110);
    a.leave().await;
    floor.until(&["b", "c"], 30).await;
    assert_eq!(floor.starts(), 130);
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
    let member = member.expect("a good config");
    let three = async {
        while tokens.lock().expect("not poisoned").len() < 3 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let waited = tokio::time::timeout(Duration::from_secs(60), three).await;
    assert!(waited.is_ok());
    member.leave().await;
}

#[tokio::test]
async fn a_handler_that_hangs_is_dropped_in_time_and_the_resource_goes_on() {
    let (group, floor) = (Group::in_memory("orders"), Floor::default());
    group.add(["one", "two"]).await.expect("in memory");
    let slow = config(&group, "slow").with_ttl(Duration::from_millis(1_000));
    let hangs = group.join_with(slow, |_work| std::future::pending());
    let hangs = hangs.expect("a good config");
    hangs.joined().await.expect("it may join");
    let quick = floor.join(&group, "quick");
    floor.until(&["quick"], 1).await;
    hangs.leave().await;
    floor.until(&["quick"], 2).await;
    quick.leave().await;
}

#[tokio::test]
async fn who_prepares_is_told_before_the_owner_stops() {
    let (group, floor) = (Group::in_memory("orders"), Floor::default());
    group.add(["one", "two"]).await.expect("in memory");
    let first = floor.join(&group, "first");
    floor.until(&["first"], 2).await;
    let mut second = config(&group, "second");
    second.prepares = true;
    let (member, mut events) = group.events(second).expect("a good config");
    let Some(Event::Prepare(preparation)) = events.next().await else {
        panic!("first of all it prepares");
    };
    floor.until(&["first"], 2).await;
    let resource = preparation.resource().to_owned();
    preparation.ready();
    let Some(Event::Start(work)) = events.next().await else {
        panic!("then it starts");
    };
    assert_eq!(work.resource(), resource);
    floor.until(&["first"], 1).await;
    drop(work);
    member.leave().await;
    floor.until(&["first"], 2).await;
    first.leave().await;
}

#[tokio::test]
async fn any_text_names_a_resource_and_comes_back_as_it_was() {
    let (group, floor) = (Group::in_memory("a group/ü"), Floor::default());
    let long = "ü".repeat(512);
    let odd = ["two words", "a/b", "..", "%41", "日本", "\n", &long];
    assert_eq!(group.add(odd).await.expect("in memory"), odd.len());
    assert_eq!(group.add(odd).await.expect("in memory"), 0, "there already");
    let member = floor.join(&group, "ann");
    floor.until(&["ann"], odd.len()).await;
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
async fn operators_drain_pause_and_declare_gone() {
    let (group, floor) = (Group::in_memory("orders"), Floor::default());
    assert!(
        !group.pause(true).await.expect("in memory"),
        "nobody ever joined"
    );
    group.add(numbered(4)).await.expect("in memory");
    let (ann, ben) = (floor.join(&group, "ann"), floor.join(&group, "ben"));
    floor.until(&["ann", "ben"], 2).await;
    group.drain("ann").await.expect("in memory");
    floor.until(&["ben"], 4).await;
    assert!(group.pause(true).await.expect("in memory"));
    group.undrain("ann").await.expect("in memory");
    let planned = group.dry_run().await.expect("in memory");
    assert!(
        planned.values().all(|to| **to == *"ben"),
        "paused: {planned:?}"
    );
    assert!(group.pause(false).await.expect("in memory"));
    floor.until(&["ann", "ben"], 2).await;
    drop((ann, ben));
}

#[test]
fn a_crashed_member_that_is_waited_for_keeps_its_resources_until_it_is_declared_gone() {
    let runtime = || {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder.enable_time().build().expect("a runtime")
    };
    let (group, floor) = (Group::in_memory("orders"), Floor::default());
    // Its tasks end with the runtime, without a word to the registry.
    runtime().block_on(async {
        group.add(["one"]).await.expect("in memory");
        let mut config = config(&group, "ann").with_ttl(Duration::from_millis(300));
        config.silence = Silence::Wait;
        let _ann = floor.join_with(&group, config);
        floor.until(&["ann"], 1).await;
    });
    floor.crashed("ann");
    runtime().block_on(async {
        let config = config(&group, "ben").with_ttl(Duration::from_millis(300));
        let _ben = floor.join_with(&group, config);
        // Ann coordinated, too: somebody else must do that, or nobody would get what is new.
        group.add(["two"]).await.expect("in memory");
        floor.until(&["ben"], 1).await;
        assert!(!group.declare_gone("cat").await.expect("in memory"));
        assert!(group.declare_gone("ann").await.expect("in memory"));
        floor.until(&["ben"], 2).await;
    });
}

#[tokio::test]
async fn the_time_to_live_outlasts_the_registrys_failover() {
    for (failover, ttl) in [(3, 10), (11, 20)] {
        let failover = Duration::from_secs(failover);
        let group = Group::in_memory("orders").with_failover(failover);
        assert_eq!(group.config().ttl, Duration::from_secs(ttl));
        let refused = group.events(group.config().with_ttl(failover)).unwrap_err();
        assert!(refused.to_string().contains("the registry's failover time"));
    }
}

#[tokio::test]
async fn a_group_without_members_takes_another_strategy() {
    use rebalanser::Strategy::{GlobalBarrier, Handover, ResourceBarrier};
    let (group, floor) = (Group::in_memory("orders"), Floor::default());
    group.add(numbered(2)).await.unwrap();
    for strategy in [Handover, GlobalBarrier, ResourceBarrier, Handover] {
        assert_eq!(group.set_strategy(strategy).await, Ok(true));
        let mut config = config(&group, "ann");
        config.strategy = strategy;
        let ann = floor.join_with(&group, config);
        floor.until(&["ann"], 2).await;
        assert_eq!(group.set_strategy(Handover).await, Ok(false));
        ann.leave().await;
    }
}

/// Broken by planning for a member that leaves with a grace as for any other that leaves.
#[tokio::test]
async fn a_rolling_restart_within_the_grace_moves_nothing() {
    let (group, floor) = (Group::in_memory("orders"), Floor::default());
    group.add(numbered(6)).await.unwrap();
    let join = |name| {
        let mut config = config(&group, name);
        config.grace = Duration::from_secs(60);
        floor.join_with(&group, config)
    };
    let names = ["ann", "ben", "cat"];
    let members = names.map(join);
    floor.until(&names, 2).await;
    let starts = floor.starts();
    let mut back = Vec::new();
    for (member, name) in members.into_iter().zip(names) {
        member.leave().await;
        tokio::time::sleep(Duration::from_millis(50)).await;
        back.push(join(name));
        floor.until(&names, 2).await;
    }
    assert_eq!(floor.starts() - starts, 6, "each once, where it was");
}
