//! The library's interface: what it refuses, what it reports, and what must keep compiling.

use rebalanser::protocol::record::{Lock, MemberRecord};
use rebalanser::protocol::{Input, LogEvent};
use rebalanser::registry::{Answer, Key, Memory, Op, Registry, Reply, Revision, Watch};
use rebalanser::{ConfigError, Ending};

use super::catalog::put;
use super::*;

#[tokio::test]
async fn dropping_the_events_stops_the_work_and_hands_the_resources_over() {
    let (group, tracker) = (Group::in_memory("orders"), Tracker::default());
    group.add(numbered(2)).await.unwrap();
    let _ben = tracker.join(&group, "ben");
    tracker.until(&["ben"], 2).await;
    let (ann, mut events) = group.events(config(&group, "ann")).unwrap();
    let Some(Event::Start(work)) = events.next().await else {
        panic!("work starts first");
    };
    drop(events);
    until("the work is stopped", || work.is_stopped()).await;
    tracker.until(&["ben"], 1).await;
    drop(work);
    tracker.until(&["ben"], 2).await;
    assert_eq!(ann.ended().await, Ending::Left);
}

#[tokio::test]
async fn the_config_of_another_group_is_refused() {
    let registry = Memory::new();
    let [a, b] = ["a", "b"].map(|name| Group::new(registry.clone(), name));
    let error = a.join_with(b.config(), |_| async {}).unwrap_err();
    assert!(
        error.to_string().contains("does not match the group"),
        "{error}"
    );
    assert!(b.view().await.unwrap().cards.is_empty());
}

#[tokio::test]
async fn work_that_panics_or_fails_moves_and_the_statistics_show_it() {
    for panics in [true, false] {
        let (group, tracker) = (Group::in_memory("orders"), Tracker::default());
        group.upsert([("one", 1), ("two", 1)]).await.unwrap();
        let broken = group.join_with(config(&group, "ann"), move |work| async move {
            assert!(!panics, "this machine is broken");
            work.mark_failed();
        });
        let monitor = broken.as_ref().unwrap().monitor();
        until("both are unserved", || {
            let now = monitor.statistics();
            (now.failing, now.unserved) == (2, 2) && now.failures >= 6
        })
        .await;
        let ben = tracker.join(&group, "ben");
        tracker.until(&["ben"], 2).await;
        until("both are served", || ben.statistics().unserved == 0).await;
        let now = ben.statistics();
        assert!(now.ready && now.registry_requests > 0 && now.warnings.is_empty());
        assert_eq!((now.members, now.resources, now.assigned), (2, 2, 2));
        assert_eq!((now.running, now.starts, now.failures), (2, 2, 0));
        broken.unwrap().leave().await;
        assert_eq!(monitor.statistics().ended, Some(Ending::Left));
        assert!(!monitor.statistics().ready);
    }
}

/// `forget` relies on this: a member with a long TTL is alive even if its next heartbeat takes more than ten seconds.
#[tokio::test]
async fn a_member_with_a_long_ttl_is_not_silent_between_its_heartbeats() {
    let registry = Memory::new();
    let group = Group::new(registry.clone(), "g");
    let heartbeat = || {
        let value = r#"{"name":"ann","count":1,"ttl_ms":60000,"silence":"wait"}"#;
        put(&registry, "rebalanser/g/m/00000000000000aa".into(), value)
    };
    let record = r#"{"life":"aa","share":1}"#;
    put(&registry, "rebalanser/g/s/member/ann".into(), record).await;
    heartbeat().await;
    let next_heartbeat = async {
        tokio::time::sleep(Duration::from_secs(11)).await;
        heartbeat().await;
    };
    let (beating, silent, ()) =
        tokio::join!(group.is_beating("ann"), group.silent(), next_heartbeat);
    assert_eq!((beating, silent), (Ok(true), Ok(BTreeMap::new())));
}

struct Uncompacted(Memory);

impl Registry for Uncompacted {
    fn submit(&self, op: Op) -> Answer<'_, Reply> {
        self.0.submit(op)
    }

    fn watch(&self, prefix: Key, after: Revision) -> Watch {
        self.0.watch(prefix, after)
    }

    fn failover(&self) -> Duration {
        Duration::from_secs(3)
    }

    fn warnings(&self) -> Answer<'_, Vec<String>> {
        Box::pin(async { Ok(vec!["never compacted".to_owned()]) })
    }
}

#[tokio::test]
async fn a_short_ttl_and_the_problems_of_the_registry_are_warnings() {
    let group = Group::new(Uncompacted(Memory::new()), "orders");
    for (ttl, count) in [(4, 2), (6, 2), (7, 1)] {
        let config = group.config().with_ttl(Duration::from_secs(ttl));
        let (member, _events) = group.events(config).unwrap();
        let warnings = || member.statistics().warnings;
        until("the registry's warning", || {
            warnings().contains(&"never compacted".to_owned())
        })
        .await;
        assert_eq!(warnings().len(), count);
        assert_eq!(warnings()[0].contains("at least 7s"), count == 2);
    }
}

/// Programs may build these structs and match these enums exhaustively, so a new field or variant would break them.
#[test]
fn released_structs_and_enums_have_not_grown() {
    fn is_unwind_safe<T: Send + Sync + std::panic::UnwindSafe + std::panic::RefUnwindSafe>() {}
    is_unwind_safe::<(rebalanser::Events, rebalanser::Preparation)>();
    let config = Config::new("g")
        .with_max_resources(3)
        .with_startup_delay(false);
    #[rustfmt::skip]
    let Config {
        group: _, name: _, ttl: _, stop_budget: _, stop_timeout: _, silence: _, strategy: _, share: _, most, grace: _,
        process: _, replaces: _, debounce: _, moves_at_once: _, prepares: _, prepare_budget: _, wary, defect: _,
    } = config;
    assert_eq!((most, wary), (Some(3), false));
    #[rustfmt::skip]
    let _compiles = |record, lock, error, ending, event, input, log_event| {
        let MemberRecord { life: _, share: _, most: _, leaving: _, grace_ms: _, prepares: _, process: _ } = record;
        let Lock { holder: _, token: _, restarts: _ } = lock;
        let (ConfigError::NoTimeToWork { .. } | ConfigError::ShortTtl(_) | ConfigError::WithinFailover { .. }
            | ConfigError::Name { .. } | ConfigError::GraceWithoutName | ConfigError::WaitWithoutName
            | ConfigError::NoShare) = error;
        let (Ending::Left | Ending::OtherVersion { .. } | Ending::OtherStrategy { .. }) = ending;
        let (Event::Prepare(_) | Event::Aborted(_) | Event::Start(_) | Event::Stop { .. }) = event;
        let (Input::Tick | Input::Answered(..) | Input::Events(_) | Input::Gap | Input::Prepared(_)
            | Input::Stopped(..) | Input::Leave) = input;
        let (LogEvent::Joined(_) | LogEvent::NameTaken(..) | LogEvent::Lost { .. } | LogEvent::Closed(_) | LogEvent::Took(..)
            | LogEvent::Gave(..) | LogEvent::Evicted(..) | LogEvent::Leads(_) | LogEvent::Planned { .. } | LogEvent::Silent(_)
            | LogEvent::Heard | LogEvent::Trouble(_) | LogEvent::Overdue(..) | LogEvent::Ended(..)) = log_event;
    };
}
