//! Three workers share ten queues; a fourth joins, and one leaves. Run it with `cargo run -p
//! rebalanser --example queue_workers`.
//!
//! Here the workers are tasks and the registry is in memory. Separate processes use `Group::new`
//! with a shared registry instead.
#![expect(clippy::print_stdout, reason = "the example prints its progress")]

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rebalanser::{Group, Member, Work};

/// The consumer of each queue, for the printed table.
type Consumers = Arc<Mutex<BTreeMap<String, String>>>;

/// Works on one queue until it is asked to stop.
async fn consume(worker: String, queue: Work, consumers: Consumers) -> Result<(), String> {
    let name = queue.resource().to_owned();
    let poisoned = |_| format!("cannot note the consumer of {}", queue.resource());
    consumers.lock().map_err(poisoned)?.insert(name, worker);

    loop {
        tokio::select! {
            // A real worker takes the next message here, and finishes it before it checks for a
            // stop. If it keeps returning errors, the queue moves to another worker.
            () = tokio::time::sleep(Duration::from_millis(20)) => {}
            () = queue.stopped() => return Ok(()),
        }
    }
}

fn join(group: &Group, name: &str, consumers: &Consumers) -> Result<Member, Box<dyn Error>> {
    let (worker, consumers) = (name.to_owned(), consumers.clone());
    let work = move |queue| consume(worker.clone(), queue, consumers.clone());
    Ok(group.try_join_with(group.config().named(name), work)?)
}

async fn show(after: &str, consumers: &Consumers) {
    tokio::time::sleep(Duration::from_secs(1)).await;
    let mut queues: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (queue, worker) in consumers
        .lock()
        .expect("no task panics while holding the lock")
        .iter()
    {
        queues
            .entry(worker.clone())
            .or_default()
            .push(queue.clone());
    }
    println!("{after}:");
    for (worker, queues) in queues {
        println!("  {worker}  {}", queues.join(" "));
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let (group, consumers) = (Group::in_memory("orders"), Consumers::default());
    group.add((0..10).map(|queue| format!("q{queue}"))).await?;
    let ann = join(&group, "ann", &consumers)?;
    let _ben = join(&group, "ben", &consumers)?;
    let _cat = join(&group, "cat", &consumers)?;
    show("ann, ben and cat", &consumers).await;
    let _dan = join(&group, "dan", &consumers)?;
    show(
        "dan joins: two queues move, eight are not interrupted",
        &consumers,
    )
    .await;
    ann.leave().await;
    show("ann leaves: only her queues move", &consumers).await;
    Ok(())
}
