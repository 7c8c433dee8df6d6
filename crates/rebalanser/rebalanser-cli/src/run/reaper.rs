//! Starts child processes and collects the exit status of every child, including orphans that PID 1 adopts.
//!
//! This is the only place in `run` and `serve` that needs an exit status. `tokio::process` must not be used beside it,
//! because each would take the other's exit statuses.

use std::collections::BTreeMap;
use std::io;
use std::process::Command;
use std::sync::{Mutex, PoisonError};

use rustix::process::{Pid, WaitOptions, WaitStatus, wait};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Semaphore, oneshot};

/// Locked while a child is started, so that its status is not collected before it is listed here.
static CHILDREN: Mutex<BTreeMap<i32, oneshot::Sender<WaitStatus>>> = Mutex::new(BTreeMap::new());
/// Thousands of starts wait here instead of occupying a thread each.
static SPAWNING: Semaphore = Semaphore::const_new(1);

/// Reaps children for as long as the runtime lives.
pub(crate) fn start() -> io::Result<()> {
    let mut exits = signal(SignalKind::child())?;
    tokio::spawn(async move {
        loop {
            reap();
            if exits.recv().await.is_none() {
                return;
            }
        }
    });
    Ok(())
}

fn reap() {
    let mut children = CHILDREN.lock().unwrap_or_else(PoisonError::into_inner);
    while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
        if let Some(waiter) = children.remove(&pid.as_raw_pid()) {
            let _ = waiter.send(status);
        }
    }
}

/// Starts a process without blocking the runtime. Returns its id and a receiver for its exit status.
pub(crate) async fn spawn(
    mut command: Command,
) -> io::Result<(Pid, oneshot::Receiver<WaitStatus>)> {
    let _turn = SPAWNING.acquire().await.map_err(io::Error::other)?;
    let spawned = tokio::task::spawn_blocking(move || {
        let mut children = CHILDREN.lock().unwrap_or_else(PoisonError::into_inner);
        let pid = Pid::from_child(&command.spawn()?);
        let (waiter, status) = oneshot::channel();
        children.insert(pid.as_raw_pid(), waiter);
        Ok((pid, status))
    });
    spawned.await?
}
