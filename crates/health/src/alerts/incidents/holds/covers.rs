//! Notices when a *cover* ends: a maintenance window, a silence or an acknowledgement.
//!
//! A cover ends on schedule, or early because it was deleted, shortened or given other matchers. Does not
//! know which targets a cover selects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Time, Wall};

use crate::alerts::{Alerts, Quiet, Silence, after};

/// The end of a cover, of a dependency's outage, or of the wait after a shared ring.
#[derive(Clone, Copy, Debug)]
pub(super) struct End {
    /// Counts the ends in the order in which this node learned of them.
    pub(super) number: u64,
    /// When the cover or outage began.
    pub(super) from: Wall,
    pub(super) at: Wall,
    /// Whether all nodes have the same `at`. If not, it is the time at which this node learned of the end.
    pub(super) is_shared: bool,
    pub(super) is_window: bool,
    /// A dependency has recovered.
    pub(super) is_recovery: bool,
}

impl End {
    /// The delivery records announce this end, so it needs no number.
    pub(super) const fn of_sharing(at: Wall) -> Self {
        Self {
            number: 0,
            from: at,
            at,
            is_shared: true,
            is_window: false,
            is_recovery: false,
        }
    }
}

/// The covers that are active or have recently ended.
#[derive(Debug, Default)]
pub(super) struct Covers {
    quiet: Arc<Quiet>,
    /// `active` is valid from the first time until the second.
    valid: (Wall, Option<Wall>),
    /// When the first active silence ends on the monotonic clock.
    elapses_at: Option<Time>,
    active: Vec<Arc<Silence>>,
    /// By name, since when each active cover has been active, even if an edit has moved its start.
    opened: BTreeMap<Arc<str>, Wall>,
    /// Sorted by [`End::at`].
    ended: Vec<(End, Arc<Silence>)>,
    last: u64,
}

pub(super) const fn is_window(cover: &Silence) -> bool {
    cover.kind.is_window()
}

impl Covers {
    /// Returns whether a cover has ended since the last call.
    pub(super) fn update(&mut self, alerts: &Alerts, now: Time, wall: Wall) -> bool {
        let quiet = alerts.quiet();
        let (from, until) = self.valid;
        let is_valid = from <= wall && until.is_none_or(|it| wall < it);
        if Arc::ptr_eq(quiet, &self.quiet) && is_valid && self.elapses_at.is_none_or(|at| now < at)
        {
            return false;
        }
        (self.quiet, self.valid) = (Arc::clone(quiet), (wall, quiet.next(wall)));
        // The plan lists a closed window for this long, so a restarted node finds the same ends.
        let is_recent = |at: Wall| at <= wall && wall < after(at, Silence::AFFECTS_FLAPPING);
        self.ended.retain(|(end, _)| is_recent(end.at));
        let all = || quiet.silences.values().chain(&quiet.windows);
        let mut active = Vec::from_iter(all().filter(|it| it.is_active(wall)).cloned());
        active.retain(|it| alerts.elapses_at(it).is_none_or(|at| now < at));
        active.sort_by(|a, b| a.id.cmp(&b.id));
        self.elapses_at = active.iter().filter_map(|it| alerts.elapses_at(it)).min();
        let opened = std::mem::take(&mut self.opened);
        let start = |it: &Silence| opened.get(&it.id).map_or(it.from, |at| it.from.min(*at));
        self.opened = BTreeMap::from_iter(active.iter().map(|it| (Arc::clone(&it.id), start(it))));
        let before = std::mem::replace(&mut self.active, active);

        // A silence that has elapsed on the monotonic clock ends again at the time that other nodes know.
        let shared = self.ended.iter().filter(|(end, _)| end.is_shared);
        let known = BTreeSet::from_iter(shared.map(|(_, it)| (&it.id, it.until)));
        let expired = all().filter(|it| {
            it.from < it.until && is_recent(it.until) && !known.contains(&(&it.id, it.until))
        });
        let mut new = Vec::from_iter(expired.map(|it| (Arc::clone(it), true)));
        let listed = BTreeSet::from_iter(all().map(|it| (&it.id, it.until)));
        let is_cut_short = |old: &Arc<Silence>| {
            let has_expired = old.until <= wall && listed.contains(&(&old.id, old.until));
            !has_expired && !self.continues(old)
        };
        new.extend(
            before
                .into_iter()
                .filter(is_cut_short)
                .map(|it| (it, false)),
        );

        let has_ended = !new.is_empty();
        for (cover, is_shared) in new {
            let end = End {
                number: self.next_number(),
                from: start(&cover),
                at: if is_shared { cover.until } else { wall },
                is_shared,
                is_window: is_window(&cover),
                is_recovery: false,
            };
            self.ended.push((end, cover));
        }
        self.ended.sort_by_key(|(end, _)| end.at);
        has_ended
    }

    /// Whether an active cover has the name and the matchers of `old`.
    fn continues(&self, old: &Silence) -> bool {
        let first = self.active.partition_point(|it| it.id < old.id);
        let mut named = self.active[first..].iter().take_while(|it| it.id == old.id);
        named.any(|it| it.of == old.of)
    }

    pub(super) const fn next_number(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    pub(super) const fn last_number(&self) -> u64 {
        self.last
    }

    pub(super) fn quiet(&self) -> &Quiet {
        &self.quiet
    }

    pub(super) fn active(&self) -> &[Arc<Silence>] {
        &self.active
    }

    /// The covers that have ended later than `since`.
    pub(super) fn ended_after(&self, since: Wall) -> &[(End, Arc<Silence>)] {
        &self.ended[self.ended.partition_point(|(end, _)| end.at <= since)..]
    }
}
