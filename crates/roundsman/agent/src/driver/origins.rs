//! Describes how close the store is to its limit on origins, and logs the messages that the limit drops.
//!
//! Each start of a node adds an origin.

use base::{Duration, Time};
use health::OriginUsage;

/// The minimum time between two errors in the log.
const LOG_INTERVAL: Duration = Duration::from_mins(10);

const REMEDY: &str = "stop any crash loop, then take a backup and follow \"Resetting the origins\" in the \
                      backup guide, which uses `roundsman restore --reset-origins`";

/// Describes the shortage of origins, or returns `None` while less than half of the limit is used.
pub(super) fn fault(usage: OriginUsage) -> Option<String> {
    let OriginUsage { count, limit } = usage;
    let effect = if count < limit {
        "at the limit, nodes that restart can no longer exchange changes"
    } else {
        "nodes that restart can no longer exchange changes"
    };
    (count * 2 >= limit).then(|| {
        format!(
            "the store has used {count} of {limit} origins, one for each start of a node; {effect}; {REMEDY}"
        )
    })
}

/// Detects messages that were dropped because of the limit.
#[derive(Debug, Default)]
pub(super) struct DroppedMessages {
    logged: u64,
    silent_until: Time,
}

impl DroppedMessages {
    /// Logs an error if more changes from other nodes were dropped for lack of room in the store.
    /// `dropped` is the running total. Logs at most once per [`LOG_INTERVAL`].
    pub(super) fn observe(&mut self, now: Time, dropped: u64, usage: OriginUsage) {
        if dropped == self.logged || now < self.silent_until {
            return;
        }

        self.logged = dropped;
        self.silent_until = now + LOG_INTERVAL;
        tracing::error!(
            event = "origin_limit_reached",
            origins = usage.count,
            limit = usage.limit,
            dropped,
            "changes from other nodes are dropped because the store has no room for their origins; {REMEDY} (logged at most every 10 minutes)"
        );
    }
}
