//! Decides whether a failed lookup is caused by the name or by the name servers.
//!
//! A resolver without an uplink fails like a healthy one does for a broken domain. A control query for a name
//! that no cache can hold distinguishes the two: if it is answered, even with NXDOMAIN, the servers work.

use std::hash::{BuildHasher, RandomState};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use hickory_proto::op::Query;
use hickory_proto::rr::{Name, RecordType};
use tokio::time::sleep_until;

use super::servers::{Trust, query_in_order};
use super::system::SystemConfig;
use crate::lock;

/// How long the result of a control is used, and so the least time between two below one domain.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long the addresses of another name count. Cached names are queried at least this often.
const RESOLVED_MAX: Duration = Duration::from_mins(5);

/// The evidence that the name servers work.
#[derive(Default)]
pub(crate) struct Control {
    /// The last controls below `com` and `net`. The lock is held during a query, so that lookups share it.
    last: [tokio::sync::Mutex<Option<Sent>>; 2],
    /// When a server last returned addresses.
    resolved: Mutex<Option<Instant>>,
}

#[derive(Clone, Copy)]
struct Sent {
    at: Instant,
    /// When it ended, and whether with an answer. `None` if its lookup was cancelled.
    result: Option<(Instant, bool)>,
}

impl Control {
    pub(crate) fn record_addresses(&self) {
        *lock(&self.resolved) = Some(Instant::now());
    }

    /// Whether the servers have worked after `since`, when `name` began to fail. The caller enforces `until`.
    pub(crate) async fn do_servers_work(
        &self,
        system: &SystemConfig,
        (name, is_private): (&str, bool),
        (since, until): (Instant, Instant),
    ) -> bool {
        // A network without internet access answers no control.
        let is_recent = |at: Instant| at > since && at.elapsed() < RESOLVED_MAX;
        if is_private && lock(&self.resolved).is_some_and(is_recent) {
            return true;
        }
        let top_level = name.trim_end_matches('.').rsplit('.').next();
        let is_com = top_level.is_some_and(|it| it.eq_ignore_ascii_case("com"));
        let mut last = self.last[usize::from(is_com)].lock().await;
        if let Some(Sent { at, result }) = *last {
            match result {
                Some((end, is_answered)) if at >= since && end.elapsed() < INTERVAL => {
                    return is_answered;
                }
                _ => sleep_until((at + INTERVAL).into()).await,
            }
        }
        let (at, label) = (Instant::now(), RandomState::new().hash_one(since));
        let control = format!(
            "roundsman-{label:016x}.{}.",
            if is_com { "net" } else { "com" }
        );
        let control = Name::from_ascii(control).expect("the name is valid");
        let (question, sent) = (
            Query::query(control, RecordType::A),
            last.insert(Sent { at, result: None }),
        );
        let found = query_in_order(system, &question, Trust::FirstServer, until).await;
        sent.result = Some((Instant::now(), found.is_ok()));
        found.is_ok()
    }
}
