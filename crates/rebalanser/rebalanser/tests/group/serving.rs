//! Acknowledged starts, progress deadlines, declared lists and stalled watches.

use std::pin::Pin;

use rebalanser::ResourceList;
use rebalanser::registry::{
    Answer, Key, Memory, Notice, Op, Registry, Reply, Revision, Watch, WatchSource,
};

use super::*;

/// A registry behind a proxy that accepts watches but delivers no event.
struct WithoutWatches(Arc<Memory>);

struct Stalled;

impl WatchSource for Stalled {
    fn next(&mut self) -> Pin<Box<dyn Future<Output = Notice> + Send + '_>> {
        Box::pin(std::future::pending())
    }
}

impl Registry for WithoutWatches {
    fn submit(&self, op: Op) -> Answer<'_, Reply> {
        self.0.submit(op)
    }

    fn watch(&self, _: Key, after: Revision) -> Watch {
        Watch::new(Stalled, after)
    }
}

#[tokio::test]
async fn a_member_without_a_working_watch_serves_its_share_and_warns() {
    let (registry, tracker) = (Arc::new(Memory::new()), Tracker::default());
    let direct = Group::new(registry.clone(), "orders");
    let proxied = Group::new(WithoutWatches(registry), "orders");
    direct.add(numbered(4)).await.expect("in memory");
    let a = tracker.join_with(&direct, config(&direct, "a").with_startup_delay(false));
    tracker.until(&["a"], 4).await;
    let b = tracker.join(&proxied, "b");
    tracker.until(&["a", "b"], 2).await;
    until("b reports the stall", || b.statistics().watch_stalled).await;
    assert!(b.statistics().warnings[0].contains("watch"));
    assert_eq!(a.statistics().warnings, [""; 0]);
}

#[tokio::test]
async fn a_resource_is_not_served_until_the_application_takes_its_start() {
    let group = Group::in_memory("orders");
    group.add(["one", "two"]).await.expect("in memory");
    let (member, mut events) = group.events(group.config()).expect("the config is valid");
    until("both are granted", || member.statistics().running == 2).await;
    until("both are unserved", || member.statistics().unserved == 2).await;
    let _first = events.next().await;
    until("one is served", || member.statistics().unserved == 1).await;
    events.defer_acknowledgements();
    let Some(Event::Start(second)) = events.next().await else {
        panic!("expected a start");
    };
    let requests = member.statistics().registry_requests;
    until("the member has written again", || {
        member.statistics().registry_requests > requests + 1
    })
    .await;
    let view = group.view().await.expect("in memory");
    assert!(!view.is_served(second.resource()));
    second.mark_started();
    until("both are served", || member.statistics().unserved == 0).await;
}

#[tokio::test]
async fn work_that_hangs_without_stopping_is_cancelled_and_moves() {
    let group = Group::in_memory("orders").with_progress_deadline(Duration::from_millis(500));
    group.add(["one"]).await.expect("in memory");
    let mut quick = config(&group, "a");
    quick.stop_timeout = Some(Duration::from_millis(50));
    let hangs = |work: Work| async move {
        let _held = work;
        std::future::pending().await
    };
    let a = group.join_with(quick, hangs).expect("the config is valid");
    until("a works", || a.statistics().running == 1).await;
    let reports = Arc::new(Mutex::new(BTreeMap::<u64, u32>::new()));
    let counted = reports.clone();
    let progresses = move |work: Work| {
        let counted = counted.clone();
        async move {
            while !work.is_stopped() {
                work.report_progress();
                *counted.lock().unwrap().entry(work.token()).or_default() += 1;
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
    };
    let b = group
        .join_with(config(&group, "b"), progresses)
        .expect("the config is valid");
    until("one run on b outlasts the deadline", || {
        reports.lock().unwrap().values().any(|count| *count > 100)
    })
    .await;
    assert_eq!((a.statistics().hangs, b.statistics().unserved), (3, 0));
}

#[tokio::test]
async fn a_declared_list_is_served_and_cannot_be_changed_by_hand() {
    let list = |count| ResourceList::new(numbered(count)).expect("valid names");
    let (group, tracker) = (Group::in_memory("orders"), Tracker::default());
    let member = tracker.join(&group.clone().with_resources(list(3)), "a");
    tracker.until(&["a"], 3).await;
    assert_eq!(group.add(numbered(3)).await, Ok(0));
    let added = group.add(["other"]).await;
    for refused in [added, group.remove(numbered(1)).await] {
        assert!(refused.unwrap_err().to_string().contains("declare"));
    }
    member.declare(list(2));
    tracker.until(&["a"], 2).await;
    assert!(ResourceList::new([""]).is_err());
    assert!(ResourceList::weighted([("a", 1), ("a", 2)]).is_err());
}

#[tokio::test]
async fn a_resource_moves_away_from_a_member_whose_function_gives_up_only_after_ten_seconds() {
    let (group, tracker) = (Group::in_memory("orders"), Tracker::default());
    group.add(numbered(2)).await.expect("in memory");
    let gives_up = async |_: Work| {
        tokio::time::sleep(Duration::from_millis(10_100)).await;
        Err("no response from the broker")
    };

    let a = group.try_join_with(config(&group, "a"), gives_up);
    let a = a.expect("the config is valid");
    let _b = tracker.join(&group, "b");
    until("a has failed", || a.statistics().failures >= 1).await;

    tracker.until(&["b"], 2).await;
}

#[tokio::test]
async fn a_function_that_returns_ok_at_once_is_called_again_and_has_not_failed() {
    let group = Group::in_memory("orders");
    group.add(["job"]).await.expect("in memory");

    let member = group.try_join(async |_: Work| Ok::<(), String>(()));
    let member = member.expect("the config is valid");
    until("it has run five times", || member.statistics().starts >= 5).await;

    assert_eq!(member.statistics().failures, 0);
}
