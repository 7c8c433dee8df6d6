//! `Group::forget` never gives a resource a second owner.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use rebalanser::Forgotten;
use rebalanser::registry::{
    Answer, Key, Memory, Notice, Op, Registry, Reply, Revision, Watch, WatchSource,
};

use super::*;

/// A connection that can be severed right after a write, when the member's lease is longest.
#[derive(Default)]
struct Link {
    cuts_after_write: AtomicBool,
    is_cut: AtomicBool,
}

impl Link {
    async fn pass(&self) {
        if self.is_cut.load(SeqCst) {
            std::future::pending().await
        }
    }
}

struct Behind<T>(T, Arc<Link>);

impl Registry for Behind<Memory> {
    fn submit(&self, op: Op) -> Answer<'_, Reply> {
        Box::pin(async move {
            self.1.pass().await;
            let reply = self.0.submit(op).await?;
            if matches!(reply, Reply::Written(_)) && self.1.cuts_after_write.load(SeqCst) {
                self.1.is_cut.store(true, SeqCst);
            }
            Ok(reply)
        })
    }

    fn watch(&self, prefix: Key, after: Revision) -> Watch {
        Watch::new(Behind(self.0.watch(prefix, after), self.1.clone()), after)
    }
}

impl WatchSource for Behind<Watch> {
    fn next(&mut self) -> Pin<Box<dyn Future<Output = Notice> + Send + '_>> {
        Box::pin(async move {
            let notice = self.0.next().await.unwrap_or(Notice::Gap);
            self.1.pass().await;
            notice
        })
    }
}

async fn forget_after_a_partition(silence: Silence, ttl: Duration) {
    let (registry, link, tracker) = (Memory::new(), Arc::<Link>::default(), Tracker::default());
    let group = Group::new(registry.clone(), "orders");
    let remote = Group::new(Behind(registry, link.clone()), "orders");
    group.add(numbered(2)).await.expect("in memory");
    let config = |name, ttl| {
        let mut config = config(&group, name).with_ttl(ttl);
        (config.silence, config.wary) = (silence, false);
        config
    };
    let _ben = tracker.join_with(&group, config("ben", Duration::from_secs(3)));
    let _ann = tracker.join_with(&remote, config("ann", ttl));
    tracker.until(&["ann", "ben"], 1).await;
    assert_eq!(group.forget("cat").await, Ok(Forgotten::NoSuchMember));
    assert_eq!(group.forget("ann").await, Ok(Forgotten::Alive));

    link.cuts_after_write.store(true, SeqCst);
    until("ann is cut off", || link.is_cut.load(SeqCst)).await;
    let works = || tracker.counts().contains_key("ann");
    let forget = async { (group.forget("ann").await, works()) };
    let is_beating = async { (group.is_beating("ann").await, works()) };
    assert_eq!(
        tokio::join!(forget, is_beating),
        ((Ok(Forgotten::Removed), false), (Ok(false), false)),
        "{silence:?}"
    );
    tracker.until(&["ben"], 2).await;
}

#[tokio::test]
async fn a_partitioned_member_is_forgotten_only_after_its_work_has_stopped() {
    tokio::join!(
        forget_after_a_partition(Silence::Fence, Duration::from_secs(4)),
        forget_after_a_partition(Silence::Wait, Duration::from_secs(6)),
    );
}
