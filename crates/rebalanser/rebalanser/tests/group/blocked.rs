//! Deadlines hold while the member's runtime is blocked.

use std::process::Command;
use std::task::{Context, Poll, Wake, Waker};

use super::*;

const TTL: Duration = Duration::from_millis(500);

/// Joins on the current runtime and returns work that is not stopped yet.
async fn start(silence: Silence) -> (rebalanser::Member, rebalanser::Events, Work) {
    let group = Group::in_memory("orders");
    group.add(["one"]).await.expect("in memory");
    let mut config = config(&group, "ann").with_ttl(TTL);
    config.silence = silence;
    let (member, mut events) = group.events(config).expect("the config is valid");
    loop {
        if let Some(Event::Start(work)) = events.next().await
            && !work.is_stopped()
        {
            return (member, events, work);
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "blocks the runtime on purpose")]
fn block(span: Duration) {
    std::thread::sleep(span);
}

#[tokio::test]
async fn work_is_stopped_at_its_deadline_and_stays_stopped_when_the_lease_is_renewed() {
    let (member, mut events, work) = start(Silence::Fence).await;
    block(TTL);
    assert!(work.is_stopped());
    assert!(work.ends_by() <= Instant::now());
    assert!(!member.is_present());
    assert!(member.statistics().since_last_turn >= TTL);
    assert!(matches!(events.next().await, Some(Event::Stop { .. })));
    until("the lease is renewed", || member.is_present()).await;
    assert!(work.is_stopped());
    let token = work.token();
    drop(work);
    assert!(matches!(events.next().await, Some(Event::Start(next)) if next.token() > token));
}

#[tokio::test]
async fn a_function_does_not_resume_after_its_deadline() {
    let group = Group::in_memory("orders");
    group.add(numbered(30)).await.expect("in memory");
    let steps = Arc::new(Mutex::new(Vec::new()));
    let (resume, resumed) = tokio::sync::watch::channel(false);
    let seen = steps.clone();
    let member = group.join_with(config(&group, "ann").with_ttl(TTL), move |work| {
        let (seen, mut resumed) = (seen.clone(), resumed.clone());
        async move {
            if !*resumed.borrow() {
                seen.lock().expect("not poisoned").push("started");
                drop(resumed.changed().await);
                seen.lock().expect("not poisoned").push("resumed");
            }
            work.stopped().await;
        }
    });
    let member = member.expect("the config is valid");
    until("all work starts", || steps.lock().unwrap().len() >= 30).await;

    block(TTL * 2);
    resume.send_replace(true);
    member.leave().await;
    assert!(!steps.lock().unwrap().contains(&"resumed"));
}

/// The watchdog wakes the overdue functions from its own thread, and the runtime takes such tasks up late.
#[tokio::test]
async fn no_function_runs_beside_its_successor_after_a_stall() {
    const RESOURCES: usize = 500;
    let (group, tracker) = (Group::in_memory("orders"), Tracker::default());
    group.add(numbered(RESOURCES)).await.expect("in memory");
    let member = tracker.join_with(&group, config(&group, "ann").with_ttl(TTL * 4));
    tracker.until(&["ann"], RESOURCES).await;

    block(TTL * 8);
    until("all work restarts", || tracker.starts() >= 2 * RESOURCES).await;
    tracker.until(&["ann"], RESOURCES).await;
    member.leave().await;
}

#[tokio::test]
async fn work_that_waits_on_another_executor_is_woken() {
    struct Notify(std::sync::mpsc::Sender<()>, Work);
    impl Wake for Notify {
        fn wake(self: Arc<Self>) {
            // An executor may poll or drop the task right here.
            assert!(self.1.is_stopped());
            let _ = self.0.send(());
        }
    }
    let (_member, _events, work) = start(Silence::Fence).await;
    let (notify, woken) = std::sync::mpsc::channel();
    let waker = Waker::from(Arc::new(Notify(notify, work.clone())));
    let mut stopped = std::pin::pin!(work.stopped());
    while stopped.as_mut().poll(&mut Context::from_waker(&waker)) == Poll::Pending {
        woken
            .recv_timeout(Duration::from_secs(60))
            .expect("a wake-up");
    }
}

#[tokio::test]
async fn silence_exit_ends_the_process_unless_the_work_has_ended() {
    const CHILD: &str = "REBALANSER_TEST_WORK";
    if let Some(mode) = std::env::var_os(CHILD) {
        let (_member, _events, work) = start(Silence::Exit).await;
        if mode == "ends" {
            drop(work);
            block(TTL * 2);
            tokio::time::sleep(Duration::from_millis(10)).await;
        } else {
            block(Duration::from_secs(60));
        }
        return;
    }
    for (mode, status) in [("blocks", 75), ("ends", 0)] {
        let mut child = Command::new(std::env::current_exe().unwrap());
        child.arg("silence_exit_ends_the_process").env(CHILD, mode);
        assert_eq!(
            child.output().unwrap().status.code(),
            Some(status),
            "{mode}"
        );
    }
}
