//! Watches: fetches events after each notification, and polls where there are none.

use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::broadcast::Receiver;
use tokio::time::{Instant, sleep, timeout};

use super::request::{Outcome, Request};
use super::servers::Servers;
use crate::{Key, Revision, Watch, feed};

/// With notifications, a poll only reveals a broken connection or a failover, and keeps the probes running.
const SAFETY_POLL: Duration = Duration::from_secs(1);
/// Behind a pooler, the pause between polls grows from the first value to the second while nothing happens.
const BUSY_POLL: Duration = Duration::from_millis(10);
const IDLE_POLL: Duration = Duration::from_millis(250);
/// The length at which `rebalanser_request` cuts a watched prefix.
const HEAD_BYTES: usize = 511;

pub(super) fn watch(servers: Arc<Servers>, prefix: Key, mut after: Revision) -> Watch {
    let mut identity = servers.identity();
    feed::fed(after, |feed| async move {
        let (head, mut pause) = (head(&prefix), BUSY_POLL);
        let mut verified_until = Instant::now();
        loop {
            let mut wakeups = servers.wakeups.subscribe();
            let is_verified = Instant::now() < verified_until;
            let request = match is_verified {
                true => Request::MoreEvents(prefix.clone(), after),
                false => Request::Events(prefix.clone(), after),
            };
            let Ok(response) = servers.request(&request).await else {
                sleep(IDLE_POLL).await;
                continue;
            };
            let own = response.position.identity;
            let has_gap = response.outcome == Outcome::Gap || *identity.get_or_insert(own) != own;
            match (has_gap, is_verified) {
                (true, false) => return,
                (true, true) => {
                    verified_until = Instant::now();
                    continue;
                }
                (false, false) => verified_until = Instant::now() + SAFETY_POLL,
                (false, true) => {}
            }
            after = response.revision();
            pause = match (response.notifies, response.rows.is_empty()) {
                (true, _) => SAFETY_POLL,
                (false, true) => IDLE_POLL.min(pause * 2),
                (false, false) => BUSY_POLL,
            };
            if !feed.events(response.rows).await {
                return;
            }
            if timeout(pause, woken(&mut wakeups, &head)).await.is_ok() {
                pause = BUSY_POLL;
            }
        }
    })
}

/// Returns once a key that starts with `head` may have changed.
async fn woken(wakeups: &mut Receiver<String>, head: &str) {
    while wakeups.recv().await.is_ok_and(|key| !key.starts_with(head)) {}
}

/// The start of a key or prefix, as in the payload of a notification.
pub(super) fn head(key: &str) -> String {
    let mut head = String::new();
    for byte in key.bytes().take(HEAD_BYTES) {
        let _ = write!(head, "{byte:02x}");
    }
    head
}
