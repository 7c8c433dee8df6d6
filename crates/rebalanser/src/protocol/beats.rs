//! Detects silent members: those whose heartbeat is unchanged for their whole TTL.
//!
//! The observer compares only registry revisions, and measures time on its own clock from its own
//! first read. Stale reads and other members' clocks can therefore delay detection, but never cause
//! it early. While the observer's own writes fail, no member counts as silent.

use std::collections::BTreeMap;
use std::time::Duration;

use registry::{Entry, Revision};

use super::Silence;
use super::record::{Beat, Keys, Life, Name, read};

/// An unchanged heartbeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Still {
    pub name: Name,
    pub revision: Revision,
    pub since: Duration,
    pub ttl: Duration,
    pub silence: Silence,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Beats {
    seen: BTreeMap<Life, Still>,
    looked_at: Duration,
}

impl Beats {
    /// Records the heartbeats that were read at `now`.
    pub(crate) fn looked(&mut self, keys: &Keys, now: Duration, entries: &[Entry]) {
        let before = std::mem::take(&mut self.seen);
        self.looked_at = now;
        for entry in entries {
            let (Some(life), Some(beat)) = (keys.life(&entry.key), read::<Beat>(&entry.value))
            else {
                continue;
            };
            let known = before.get(&life).filter(|s| s.revision == entry.revision);
            let still = Still {
                since: known.map_or(now, |still| still.since),
                name: beat.name,
                revision: entry.revision,
                ttl: Duration::from_millis(beat.ttl_ms),
                silence: beat.silence,
            };
            self.seen.insert(life, still);
        }
    }

    /// Restarts all TTLs, because the observer's own writes failed and other members' writes may
    /// have too.
    pub(crate) fn start_again(&mut self, now: Duration) {
        for still in self.seen.values_mut() {
            still.since = now;
        }
    }

    /// Forgets a heartbeat that was removed or changed, until the next read.
    pub(crate) fn forget(&mut self, life: Life) {
        self.seen.remove(&life);
    }

    pub(crate) fn get(&self, life: Life) -> Option<&Still> {
        self.seen.get(&life)
    }

    /// Whether the last read found that a session had missed its heartbeat, which is due within a
    /// third of its TTL.
    pub(crate) fn has_stalled(&self, life: Life) -> bool {
        let stalled = |still: &Still| self.looked_at >= still.since + still.ttl * 2 / 5;
        self.get(life).is_some_and(stalled)
    }

    pub(crate) fn shortest_ttl(&self) -> Option<Duration> {
        self.seen.values().map(|still| still.ttl).min()
    }

    /// The sessions that have been silent for their TTL, according to a recent read.
    ///
    /// After a long time without a read, all members would seem silent. Those evictions would be
    /// rejected, but cost n² writes.
    pub(crate) fn silent(&self, now: Duration) -> impl Iterator<Item = (Life, &Still)> {
        let seen = self.seen.iter().map(|(life, still)| (*life, still));
        seen.filter(move |(life, still)| now >= still.since + still.ttl && self.has_stalled(*life))
    }

    /// When the next TTL ends, unless a heartbeat comes first.
    pub(crate) fn next(&self, now: Duration) -> Option<Duration> {
        let ends = self.seen.values().map(|still| still.since + still.ttl);
        ends.filter(|end| *end > now).min()
    }
}
