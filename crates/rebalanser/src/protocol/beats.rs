//! Who has fallen silent: whose beat stands still for its whole time to live.
//!
//! Only registry revisions are compared, and only the observer's own clock counts, from its own first look. So stale reads and
//! clocks of others can make it late, never early. While the observer can't write itself, nobody's silence counts.

use std::collections::BTreeMap;
use std::time::Duration;

use registry::{Entry, Revision};

use super::Silence;
use super::record::{Beat, Keys, Life, Name, read};

/// A beat that stands still.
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
    /// Takes in what stands there now, by the observer's clock.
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

    /// The observer's own writes did not pass for a while: maybe nobody's do.
    pub(crate) fn start_again(&mut self, now: Duration) {
        for still in self.seen.values_mut() {
            still.since = now;
        }
    }

    /// It was removed, or has moved: the next look tells.
    pub(crate) fn forget(&mut self, life: Life) {
        self.seen.remove(&life);
    }

    pub(crate) fn get(&self, life: Life) -> Option<&Still> {
        self.seen.get(&life)
    }

    /// Whether the last read found that a life had missed its heartbeat, which is due within a third of its TTL.
    pub(crate) fn has_stalled(&self, life: Life) -> bool {
        let stalled = |still: &Still| self.looked_at >= still.since + still.ttl * 2 / 5;
        self.get(life).is_some_and(stalled)
    }

    pub(crate) fn shortest_ttl(&self) -> Option<Duration> {
        self.seen.values().map(|still| still.ttl).min()
    }

    /// The lives that have been silent for their TTL, as far as a recent read shows.
    ///
    /// After a long time without a read everybody would seem silent. Those evictions would be refused, but cost n² writes.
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
