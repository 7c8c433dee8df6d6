//! Keeps the silences, acknowledgements and maintenance windows, and decides when they end.
//!
//! This node's wall clock may be wrong. If it is behind, a silence would last too long and hide an
//! outage. If it is ahead, the node would delete a silence that is still needed, which cannot be
//! undone. This file therefore also uses two times that the true time has certainly reached:
//!
//! - The time at which a silence was written, plus how long this process has known it according to
//!   the monotonic clock. A silence has *elapsed* once this time reaches its end.
//! - The time at which many other silences were written.

mod index;

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Duration, Time, Wall};
use model::alerting::{Kind, Patterns, Quiet, Silence, Subject, after, is_node};
use model::between;

use super::subjects::Subjects;
use crate::defect::Defect;
#[cfg(test)]
pub(super) use index::BUDGET;
use index::Index;
pub(super) use index::{Query, Suppression};

/// How long an ended silence stays in the store.
const KEPT: Duration = Duration::from_hours(5 * 24);
/// A node that restarts often cannot measure [`KEPT`] on its monotonic clock. It accepts a silence
/// as old enough to delete once this many other silences were written more than [`KEPT`] after that
/// silence ended.
const LATER_SILENCES: usize = 100;

/// An acknowledgement that applies to an open alert.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Acknowledged {
    pub(super) silence: Arc<Silence>,
    /// The id of the dependency or zone from which it is inherited.
    pub(super) cause: Option<Arc<str>>,
}

#[derive(Debug, Default)]
pub(super) struct Silences {
    quiet: Arc<Quiet>,
    /// When this process received each silence.
    received: BTreeMap<Arc<str>, Time>,
    index: Index,
    /// The acknowledgements that the index cannot match, by subject and kind of incident. These are
    /// all but those of a target's own outage.
    acknowledged: BTreeMap<(Arc<str>, Kind), Vec<Acknowledged>>,
    version: u64,
}

impl Silences {
    pub(super) fn new(patterns: Patterns) -> Self {
        let quiet = Quiet {
            patterns,
            ..Quiet::default()
        };
        Self {
            quiet: Arc::new(quiet),
            index: Index::new(patterns),
            ..Self::default()
        }
    }

    /// This gets a new `Arc` at each change, once it has been shared.
    pub(super) const fn quiet(&self) -> &Arc<Quiet> {
        &self.quiet
    }

    pub(super) fn patterns(&self) -> Patterns {
        self.quiet.patterns
    }

    /// Grows whenever an unchanged subject may get another answer.
    pub(super) const fn version(&self) -> u64 {
        self.version
    }

    pub(super) fn set_windows(&mut self, windows: &[Silence]) {
        Arc::make_mut(&mut self.quiet).windows = windows.iter().cloned().map(Arc::new).collect();
    }

    /// Applies the stored versions of a silence, of which the latest wins. There are none after a deletion.
    pub(super) fn apply_stored(&mut self, now: Time, id: Arc<str>, entries: &[Vec<u8>]) {
        let latest = entries
            .iter()
            .filter_map(|bytes| Silence::decode(Arc::clone(&id), bytes).ok())
            .max_by_key(|silence| (silence.updated, silence.until));

        let silences = &mut Arc::make_mut(&mut self.quiet).silences;
        if let Some(silence) = latest {
            self.received.insert(Arc::clone(&id), now);
            silences.insert(id, Arc::new(silence));
        } else {
            self.received.remove(&id);
            silences.remove(&id);
        }
    }

    pub(super) fn set_acknowledged(&mut self, all: BTreeMap<(Arc<str>, Kind), Vec<Acknowledged>>) {
        self.version += u64::from(self.acknowledged != all);
        self.acknowledged = all;
    }

    /// Updates which silences are active. Returns when the next one elapses.
    pub(super) fn refresh(&mut self, now: Time, wall: Wall) -> Option<Wall> {
        // This is `None` for a maintenance window, which ends only by the wall clock.
        let millis_left = |silence: &Silence| {
            let known_for = now.since(*self.received.get(&silence.id)?);
            let proven = after(silence.updated, known_for);
            Some(silence.until.0.saturating_sub(proven.0))
        };
        let has_elapsed = |it: &Silence| millis_left(it).is_some_and(|millis| millis <= 0);
        self.version += u64::from(self.index.refresh(&self.quiet, wall, has_elapsed));

        let active = self.quiet.silences.values().filter(|it| it.is_active(wall));
        let millis = active.filter_map(|silence| millis_left(silence));
        let millis = millis.filter(|millis| *millis > 0).min()?;
        Some(Wall(wall.0.saturating_add(millis)))
    }

    /// When a silence ends on the monotonic clock, unless the wall clock has ended it before.
    pub(super) fn elapses_at(&self, silence: &Silence) -> Option<Time> {
        let span = crate::timing::micros(between(silence.updated, silence.until));
        let received = self.received.get(&silence.id)?;
        Some(Time(received.0.saturating_add(span)))
    }

    /// The ids of the silences that have certainly ended more than [`KEPT`] ago.
    pub(super) fn old(&self, now: Time, wall: Wall, defect: Option<Defect>) -> Vec<Arc<str>> {
        let all = self.quiet.silences.values();
        let mut old = Vec::from_iter(all.clone().filter(|it| after(it.until, KEPT) < wall));
        if !old.is_empty() && !Defect::WallClockDeletesSilences.is_in(defect) {
            let mut written = Vec::from_iter(all.map(|silence| silence.updated));
            written.sort_unstable();
            let proven_by_others = written.iter().nth_back(LATER_SILENCES - 1).copied();

            old.retain(|silence| {
                // A silence that was written after its end counts from the end, which is more cautious.
                let known_for = now.since(self.received[&silence.id]);
                let proven_by_age = after(silence.updated.min(silence.until), known_for);
                Some(after(silence.until, KEPT)) < proven_by_others.max(Some(proven_by_age))
            });
        }
        Vec::from_iter(old.iter().map(|silence| Arc::clone(&silence.id)))
    }

    /// Whether a silence suppresses an incident of the subject `id`, within this turn's budget.
    pub(super) fn ask(&mut self, id: &Arc<str>, subject: &Subject, query: Query) -> Suppression {
        self.index.suppression(id, subject, query)
    }

    /// Like [`Self::ask`], for a reader. It always has an answer, and changes nothing.
    pub(super) fn search(&self, subject: &Subject, query: Query) -> Suppression {
        self.index.search(subject, query)
    }

    /// An acknowledgement that suppresses the `kind` incident of the subject `id` at a sink. Those of a
    /// target's own outage are left to [`Self::ask`].
    ///
    /// Acknowledging a database also suppresses the alert about the shop that depends on it, but
    /// only at a sink that `receives` the database's alert. Any other sink may belong to a team
    /// that has not heard of the outage.
    pub(super) fn acknowledgement(
        &self,
        id: &Arc<str>,
        subject: &Subject,
        kind: Kind,
        receives: impl Fn(&str) -> bool,
    ) -> Option<&Arc<Silence>> {
        let of = |id: &Arc<str>| {
            let found = self.acknowledged.get(&(Arc::clone(id), kind));
            found.into_iter().flatten()
        };
        let own = of(id).filter(|it| it.cause.as_deref().is_none_or(&receives));

        // Acknowledging a zone also covers later alerts about its targets. Zones have the same form
        // of id as nodes.
        let zones = subject.depends_on.iter();
        let of_zones = zones.filter(|id| is_node(id) && receives(id)).flat_map(of);
        own.chain(of_zones).next().map(|it| &it.silence)
    }

    /// Whether any acknowledgement may be inherited, and so depend on a second subject.
    pub(super) fn has_acknowledged(&self) -> bool {
        !self.acknowledged.is_empty()
    }

    /// Drops the cached answers about a subject that has changed or is gone.
    pub(super) fn forget(&mut self, id: &str) {
        self.index.forget(id);
    }

    /// Call this once per turn.
    pub(super) const fn renew_budget(&mut self) {
        self.index.renew_budget();
    }

    /// Whether some questions did not fit into a turn's budget.
    pub(super) fn has_backlog(&self) -> bool {
        self.index.has_backlog()
    }

    pub(super) fn match_backlog(&mut self, subjects: &Subjects) {
        self.index.match_backlog(subjects.all());
    }
}
