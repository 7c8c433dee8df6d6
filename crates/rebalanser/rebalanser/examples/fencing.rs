//! A worker stalls beyond its TTL, and a ledger rejects its later writes by their fencing token.
//! Run it with `cargo run -p rebalanser --example fencing`.
//!
//! In SQL, this takes one more condition: `UPDATE ledger SET …, token = $1 WHERE id = $2 AND token
//! <= $1`. A worker stops if its update changes no row.
#![expect(clippy::print_stdout, reason = "the example prints its progress")]

use std::error::Error;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use rebalanser::{Group, Work};

/// The shared resource. For fencing, it only needs to store the largest token that it has seen.
#[derive(Clone, Default)]
struct Ledger(Arc<Mutex<u64>>);

impl Ledger {
    fn write(&self, worker: &str, token: u64) -> Result<(), String> {
        let mut largest = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if token < *largest {
            return Err(format!(
                "rejected a write by {worker}: token {token} is older than {largest}"
            ));
        }
        if token > *largest {
            println!("{worker} writes with token {token}");
        }
        *largest = token;
        Ok(())
    }
}

/// Blocks its thread without checking for a stop request, like a process that a debugger or
/// hypervisor has paused.
#[expect(clippy::disallowed_methods, reason = "the example simulates a stall")]
fn stall(work: &Work, ledger: &Ledger) {
    let _ = ledger.write("ann", work.token());
    println!("ann stalls");
    thread::sleep(Duration::from_secs(3));
    println!("ann resumes, unaware of the stall");
    if let Err(refusal) = ledger.write("ann", work.token()) {
        println!("{refusal}");
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let (group, ledger) = (Group::in_memory("books"), Ledger::default());
    group.add(["ledger"]).await?;
    let config = |name| group.config().named(name).with_ttl(Duration::from_secs(1));

    let of_ann = ledger.clone();
    let ann = group.try_join_with(config("ann"), move |work| {
        let ledger = of_ann.clone();
        tokio::task::spawn_blocking(move || stall(&work, &ledger))
    })?;
    ann.joined().await?;
    tokio::time::sleep(Duration::from_millis(500)).await;

    let _ben = group.try_join_with(config("ben"), move |work| {
        let ledger = ledger.clone();
        async move {
            while !work.is_stopped() {
                ledger.write("ben", work.token())?;
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            Ok::<(), String>(())
        }
    })?;
    // Dropping the member starts a handover, but ann's work ignores the stop request.
    drop(ann);
    tokio::time::sleep(Duration::from_secs(4)).await;
    Ok(())
}
