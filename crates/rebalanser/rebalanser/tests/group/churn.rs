//! A group through which many resources have passed is as small as a fresh one.

use std::alloc::System;
use std::sync::atomic::{AtomicUsize, Ordering};

use rebalanser::registry::{Memory, Op, Registry, Reply};
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};
use tokio::time::Instant;

use super::*;

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const BATCH: usize = 10_000;

async fn keys(registry: &Memory) -> usize {
    let prefix = "rebalanser/jobs/s/".into();
    match registry.submit(Op::Read { prefix }).await {
        Ok(Reply::Entries { entries, .. }) => entries.len(),
        other => panic!("{other:?}"),
    }
}

/// The median time that a further member takes to join.
async fn join_time(group: &Group) -> Duration {
    let mut times = Vec::new();
    for _ in 0..21 {
        let begin = Instant::now();
        let config = group.config().with_max_resources(0);
        let member = group
            .join_with(config, |_| async {})
            .expect("the config is valid");
        member.joined().await.expect("it may join");
        times.push(begin.elapsed());
        member.leave().await;
    }
    times.sort();
    times[10]
}

#[tokio::test]
#[ignore = "takes minutes; the campaign runs it"]
async fn a_million_resources_leave_no_keys_and_no_memory_behind() {
    let registry = Memory::new();
    let group = Group::new(registry.clone(), "jobs");
    let starts = Arc::new(AtomicUsize::new(0));
    let _members = [(); 2].map(|()| {
        let (starts, config) = (starts.clone(), group.config().with_startup_delay(false));
        group.join_with(config, move |work| {
            starts.fetch_add(1, Ordering::Relaxed);
            async move { work.stopped().await }
        })
    });
    let fresh_join = join_time(&group).await;
    let fresh_keys = keys(&registry).await;
    let mut bytes = Vec::new();
    for batch in 1..=100 {
        let names: Vec<String> = (0..BATCH)
            .map(|at| format!("job-{batch:03}-{at}"))
            .collect();
        group.add(&names).await.unwrap();
        until("all run", || {
            starts.load(Ordering::Relaxed) >= batch * BATCH
        })
        .await;
        group.remove(&names).await.unwrap();
        // Only the token floor is new.
        let shrunk = || async {
            let count = keys(&registry).await;
            (count <= fresh_keys + 1)
                .then_some(())
                .ok_or((batch, count))
        };
        let wait = Wait::secs(60).every_ms(50);
        wait.poll_async(shrunk).await.expect("no keys remain");
        // By batch 10 the registry's bounded history is full. Stop timers last one TTL.
        if [10, 100].contains(&batch) {
            tokio::time::sleep(Duration::from_secs(11)).await;
            let stats = ALLOCATOR.stats();
            bytes.push(stats.bytes_allocated - stats.bytes_deallocated);
        }
    }
    let join = join_time(&group).await;
    #[expect(clippy::print_stdout, reason = "the manual quotes these figures")]
    {
        println!(
            "bytes after 100,000 and 1,000,000: {bytes:?}; join {fresh_join:?}, then {join:?}"
        );
    }
    assert!(bytes[1] <= bytes[0] + 100_000, "{bytes:?}");
}
