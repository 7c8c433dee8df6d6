//! The TTLs that a client has registered, and the waiting periods that it has seen, by group.

use std::collections::BTreeMap;
use std::time::Duration;

use super::request::Waiting;

/// Within the range of PostgreSQL's timestamps.
const MAX_TTL: Duration = Duration::from_secs(365 * 86_400);

#[derive(Default)]
pub(super) struct Leases {
    /// The TTL under `None` applies to all keys.
    ttls: BTreeMap<Option<String>, Duration>,
    /// The failover that `periods` is about.
    epoch: i64,
    periods: BTreeMap<Option<String>, f64>,
}

/// The group of a key or prefix, as in `rebalanser_group`.
pub(super) fn group(key: &str) -> Option<String> {
    let (name, _) = key.strip_prefix("rebalanser/")?.split_once('/')?;
    Some(name.to_owned())
}

impl Leases {
    pub(super) fn register(&mut self, prefix: &str, ttl: Duration) {
        let longest = self.ttls.entry(group(prefix)).or_default();
        *longest = ttl.clamp(*longest, MAX_TTL);
    }

    /// The longest lease on any of these keys.
    pub(super) fn ttl(&self, keys: &[&str]) -> Duration {
        let groups = keys.iter().map(|key| group(key)).chain([None]);
        let ttls = groups.filter_map(|group| self.ttls.get(&group).copied());
        ttls.max().unwrap_or_default()
    }

    /// Records the waiting period of a key's group, and returns whether it is new or has been extended.
    pub(super) fn observe(&mut self, key: &str, epoch: i64, waiting: Waiting) -> bool {
        if std::mem::replace(&mut self.epoch, epoch) != epoch {
            self.periods.clear();
        }
        let length = waiting.length_seconds;
        self.periods.insert(group(key), length) != Some(length)
    }

    /// The groups that have waited in this epoch, with the lengths of their periods in seconds.
    pub(super) fn periods(&self, epoch: i64) -> Vec<(Option<String>, f64)> {
        let periods = self.periods.clone().into_iter();
        periods.filter(|_| self.epoch == epoch).collect()
    }
}
