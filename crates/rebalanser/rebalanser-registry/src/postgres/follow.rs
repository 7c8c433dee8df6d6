//! Watches: takes events from notifications, fetches those that did not fit, and polls where there are none.

use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::broadcast::Receiver;
use tokio::time::{Instant, sleep, timeout_at};

use super::request::{Outcome, Position, Request};
use super::servers::Servers;
use crate::{Entry, Event, Key, Revision, Watch, feed};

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
        let head = head(&prefix);
        let mut pause = BUSY_POLL;
        let mut verified_until = Instant::now();

        loop {
            let mut wakeups = servers.wakeups.subscribe();
            let is_verified = Instant::now() < verified_until;
            let request = if is_verified {
                Request::MoreEvents(prefix.clone(), after)
            } else {
                Request::Events(prefix.clone(), after)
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

            let until = Instant::now() + pause;
            while let Ok(payload) = timeout_at(until, woken(&mut wakeups, &head)).await {
                pause = BUSY_POLL;
                let write = payload.and_then(|it| Write::parse(&it, &head, response.position));
                let Some(mut write) = write.filter(|write| write.previous <= after) else {
                    break;
                };

                (write.events).retain(|it| it.revision() > after && it.key().starts_with(&*prefix));
                after = after.max(write.revision);
                servers.notified(response.position, after);
                if !feed.events(write.events).await {
                    return;
                }
            }
        }
    })
}

/// Returns the next notification about a key that starts with `head`, or `None` if some were missed.
async fn woken(wakeups: &mut Receiver<String>, head: &str) -> Option<String> {
    loop {
        let payload = wakeups.recv().await.ok()?;
        if payload.starts_with(head) {
            return Some(payload);
        }
    }
}

/// The events of one write, from `rebalanser_payload`.
struct Write {
    /// The watched prefix has no event between this revision and `revision`.
    previous: Revision,
    revision: Revision,
    events: Vec<Event>,
}

impl Write {
    /// Returns `None` if the payload has no events, or is about another prefix, registry or epoch.
    fn parse(payload: &str, head: &str, position: Position) -> Option<Self> {
        let fields = payload.strip_prefix(&format!("{head} {} ", position.epoch))?;
        let fields = fields.strip_suffix(&format!(" @{}", position.identity))?;
        let mut fields = fields.split(' ');
        let mut revision = || fields.next()?.parse().ok().map(Revision);
        let previous = revision()?;
        let revision = revision()?;

        let event = |field: &str| {
            let mut parts = field.split(':').map(unhex);
            let key = String::from_utf8(parts.next()??).ok()?.into();
            Some(match parts.next() {
                Some(value) => Event::Put(Entry {
                    key,
                    value: value?.into(),
                    revision,
                }),
                None => Event::Deleted { key, revision },
            })
        };

        Some(Self {
            previous,
            revision,
            events: fields.map(event).collect::<Option<_>>()?,
        })
    }
}

fn unhex(text: &str) -> Option<Vec<u8>> {
    let byte = |at| u8::from_str_radix(text.get(at..at + 2)?, 16).ok();
    (0..text.len()).step_by(2).map(byte).collect()
}

/// The start of a key or prefix, as in the payload of a notification.
pub(super) fn head(key: &str) -> String {
    let mut head = String::new();
    for byte in key.bytes().take(HEAD_BYTES) {
        let _ = write!(head, "{byte:02x}");
    }
    head
}
