//! Detects silent members: those whose heartbeat is unchanged for their whole TTL.
//!
//! This member only checks whether the registry revision of a heartbeat has changed. It measures the TTL on
//! its own clock, from when it first read that revision. Stale reads and other members' clocks can therefore
//! delay detection, but never make it early. While this member's own writes fail, no member counts as silent.

use std::collections::BTreeMap;
use std::time::Duration;

use registry::{Entry, Revision};

use super::Silence;
use super::record::{Heartbeat, Keys, Name, SessionId, read};

/// A session's latest heartbeat. `since` is when this member began to see it unchanged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LastHeartbeat {
    pub name: Name,
    pub revision: Revision,
    pub since: Duration,
    pub ttl: Duration,
    pub silence: Silence,
}

/// The heartbeats of all sessions, as of the last read.
#[derive(Clone, Debug, Default)]
pub(crate) struct Heartbeats {
    latest: BTreeMap<SessionId, LastHeartbeat>,
    read_at: Duration,
}

impl Heartbeats {
    /// Replaces the known heartbeats with the `entries` that were read at `now`. Skips unreadable
    /// entries.
    pub(crate) fn handle_read(&mut self, keys: &Keys, now: Duration, entries: &[Entry]) {
        let before = std::mem::take(&mut self.latest);
        self.read_at = now;

        for entry in entries {
            let Some(session) = keys.session_of(&entry.key) else {
                continue;
            };
            let Some(heartbeat) = read::<Heartbeat>(&entry.value) else {
                continue;
            };

            // The TTL keeps running while the revision stays the same, and restarts when it changes.
            let since = match before.get(&session) {
                Some(last) if last.revision == entry.revision => last.since,
                _ => now,
            };
            let last = LastHeartbeat {
                since,
                name: heartbeat.name,
                revision: entry.revision,
                ttl: Duration::from_millis(heartbeat.ttl_ms),
                silence: heartbeat.silence,
            };
            self.latest.insert(session, last);
        }
    }

    /// Restarts the timeout of every heartbeat. Call this after this member's own writes have failed, because
    /// other members may have been unable to write their heartbeats too.
    pub(crate) fn restart_ttls(&mut self, now: Duration) {
        for last in self.latest.values_mut() {
            last.since = now;
        }
    }

    /// Forgets a heartbeat that was removed or changed in the registry. The next read records its new state.
    pub(crate) fn forget(&mut self, session: SessionId) {
        self.latest.remove(&session);
    }

    pub(crate) fn get(&self, session: SessionId) -> Option<&LastHeartbeat> {
        self.latest.get(&session)
    }

    pub(crate) fn revision(&self, session: SessionId) -> Option<Revision> {
        self.get(session).map(|last| last.revision)
    }

    /// Whether a session had missed a heartbeat as of the last read. Heartbeats are due every third of a TTL
    /// at the latest, so one that is unchanged for two fifths of the TTL is overdue.
    pub(crate) fn has_stalled(&self, session: SessionId) -> bool {
        let stalled = |last: &LastHeartbeat| self.read_at >= last.since + last.ttl * 2 / 5;
        self.get(session).is_some_and(stalled)
    }

    pub(crate) fn shortest_ttl(&self) -> Option<Duration> {
        self.latest.values().map(|last| last.ttl).min()
    }

    /// The sessions that have been silent for their TTL, according to a recent read.
    ///
    /// The last read must confirm that the heartbeat has stalled. If only elapsed time counted, all members
    /// would seem silent after a long time without a read. The registry would reject the resulting evictions,
    /// but n members would send n² of them.
    pub(crate) fn silent(
        &self,
        now: Duration,
    ) -> impl Iterator<Item = (SessionId, &LastHeartbeat)> {
        let seen = self.latest.iter().map(|(session, last)| (*session, last));
        seen.filter(move |(session, last)| {
            now >= last.since + last.ttl && self.has_stalled(*session)
        })
    }

    /// The next time at which some heartbeat will have been unchanged for its whole TTL.
    pub(crate) fn next_expiry(&self, now: Duration) -> Option<Duration> {
        let ends = self.latest.values().map(|last| last.since + last.ttl);
        ends.filter(|end| *end > now).min()
    }
}
