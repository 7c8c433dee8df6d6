//! Notices when a suppression ends. Nothing announces that, so [`Suppressions::update`] compares
//! what is active with what was before.
//!
//! A suppression either *expires* on schedule, at a time on which all nodes agree, or is *cut
//! short*: deleted, shortened, given other matchers, or elapsed on the monotonic clock while the
//! wall clock is behind. Each node dates such an end when it learns of it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Time, Wall};

use crate::alerts::{Alerts, Quiet, Silence, after};

/// An *end*, after which an alert must wait for a new failure:
///
/// - A suppression has ended.
/// - A dependency has recovered, whose outage had suppressed the alert.
/// - A *recheck* is due. The outage had only shared the ring of an earlier alert, and now gets an
///   alert of its own if the target still fails.
#[derive(Clone, Copy, Debug)]
pub(super) struct HoldTrigger {
    /// Counts the triggers in the order in which this node learned of them.
    pub(super) number: u64,
    /// When the suppression or outage began.
    pub(super) cause_began: Wall,
    /// When it ended.
    pub(super) at: Wall,
    /// Whether all nodes have the same `at`; see [`EndTime`].
    pub(super) is_time_agreed: bool,
    /// A maintenance window has ended.
    pub(super) is_window: bool,
    /// A dependency has recovered.
    pub(super) is_recovery: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum EndTime {
    /// All nodes have this time.
    Agreed(Wall),
    /// This node learned of the end at this time.
    Local(Wall),
}

impl HoldTrigger {
    const fn new(cause_began: Wall, time: EndTime) -> Self {
        let (EndTime::Agreed(at) | EndTime::Local(at)) = time;
        Self {
            number: 0,
            cause_began,
            at,
            is_time_agreed: matches!(time, EndTime::Agreed(_)),
            is_window: false,
            is_recovery: false,
        }
    }

    /// The end of a dependency's outage or gap. It gets its number when it is passed on to the
    /// dependents.
    pub(super) const fn of_recovery(cause_began: Wall, time: EndTime) -> Self {
        Self {
            is_recovery: true,
            ..Self::new(cause_began, time)
        }
    }

    /// A recheck that is due at this time. It needs no number, because its time tells whether it
    /// has been applied.
    pub(super) const fn of_recheck(at: Wall) -> Self {
        Self::new(at, EndTime::Agreed(at))
    }
}

/// The suppressions that are active or have recently ended. A *suppression* is a maintenance
/// window, a silence or an acknowledgement, and all three have the type [`Silence`].
#[derive(Debug, Default)]
pub(super) struct Suppressions {
    /// The list from which `active` was computed.
    quiet: Arc<Quiet>,
    /// `active` is valid from this time until `valid_until`.
    valid_from: Wall,
    valid_until: Option<Wall>,
    /// When the first active silence ends on the monotonic clock.
    elapses_at: Option<Time>,
    active: Vec<Arc<Silence>>,
    /// By name, since when each has been active, even if an edit has moved its start.
    active_since: BTreeMap<Arc<str>, Wall>,
    /// Sorted by [`HoldTrigger::at`].
    ended: Vec<(HoldTrigger, Arc<Silence>)>,
    last_number: u64,
}

pub(super) const fn is_window(suppression: &Silence) -> bool {
    suppression.kind.is_window()
}

/// Whether an end at this time still matters. The plan lists a closed window for this long, so a
/// restarted node finds the same ends.
fn is_recent(at: Wall, wall: Wall) -> bool {
    at <= wall && wall < after(at, Silence::AFFECTS_FLAPPING)
}

/// When a suppression became active, given the starts in `active_since`, from before an edit could
/// move them.
fn start_of(suppression: &Silence, active_since: &BTreeMap<Arc<str>, Wall>) -> Wall {
    active_since
        .get(&suppression.id)
        .map_or(suppression.from, |at| suppression.from.min(*at))
}

impl Suppressions {
    /// Returns whether any suppression has ended since the last call.
    pub(super) fn update(&mut self, alerts: &Alerts, now: Time, wall: Wall) -> bool {
        let quiet = alerts.quiet();
        if self.is_current(quiet, now, wall) {
            return false;
        }

        self.quiet = Arc::clone(quiet);
        self.valid_from = wall;
        self.valid_until = quiet.next(wall);
        self.ended.retain(|(end, _)| is_recent(end.at, wall));

        let active = self.find_active(alerts, now, wall);
        let active_since = self.starts_of(&active);
        self.elapses_at = active
            .iter()
            .filter_map(|suppression| alerts.elapses_at(suppression))
            .min();
        let was_active = std::mem::replace(&mut self.active, active);
        let was_active_since = std::mem::replace(&mut self.active_since, active_since);

        self.record_ends(was_active, &was_active_since, wall)
    }

    /// Adds the suppressions that have just ended to `ended`. Returns whether there were any.
    fn record_ends(
        &mut self,
        was_active: Vec<Arc<Silence>>,
        was_active_since: &BTreeMap<Arc<str>, Wall>,
        wall: Wall,
    ) -> bool {
        let expired = self.newly_expired(wall);
        let cut_short = self.cut_short(was_active, wall);
        let has_any_ended = !expired.is_empty() || !cut_short.is_empty();

        for suppression in expired {
            let began = start_of(&suppression, was_active_since);
            let end = HoldTrigger::new(began, EndTime::Agreed(suppression.until));
            self.add_end(end, suppression);
        }

        for suppression in cut_short {
            let began = start_of(&suppression, was_active_since);
            let end = HoldTrigger::new(began, EndTime::Local(wall));
            self.add_end(end, suppression);
        }

        self.ended.sort_by_key(|(end, _)| end.at);
        has_any_ended
    }

    /// A suppression that was active at the last update keeps its start, even if an edit has moved
    /// it.
    fn starts_of(&self, active: &[Arc<Silence>]) -> BTreeMap<Arc<str>, Wall> {
        let mut starts = BTreeMap::new();
        for suppression in active {
            let start = start_of(suppression, &self.active_since);
            starts.insert(Arc::clone(&suppression.id), start);
        }
        starts
    }

    /// Whether no suppression can have begun or ended since the last update.
    fn is_current(&self, quiet: &Arc<Quiet>, now: Time, wall: Wall) -> bool {
        let is_valid = self.valid_from <= wall && self.valid_until.is_none_or(|until| wall < until);
        let has_elapsed = self.elapses_at.is_some_and(|at| at <= now);
        Arc::ptr_eq(quiet, &self.quiet) && is_valid && !has_elapsed
    }

    /// All silences and windows, whether they are active or not.
    fn listed(&self) -> impl Iterator<Item = &Arc<Silence>> {
        self.quiet.silences.values().chain(&self.quiet.windows)
    }

    /// The suppressions that are active by both the wall clock and the monotonic clock, sorted by
    /// name.
    fn find_active(&self, alerts: &Alerts, now: Time, wall: Wall) -> Vec<Arc<Silence>> {
        let mut active: Vec<_> = self
            .listed()
            .filter(|suppression| suppression.is_active(wall))
            .filter(|suppression| alerts.elapses_at(suppression).is_none_or(|at| now < at))
            .cloned()
            .collect();
        active.sort_by(|a, b| a.id.cmp(&b.id));
        active
    }

    /// The suppressions that have recently expired, and whose scheduled end is not recorded yet.
    fn newly_expired(&self, wall: Wall) -> Vec<Arc<Silence>> {
        let recorded = self.recorded_scheduled_ends();
        self.listed()
            .filter(|suppression| {
                let was_ever_active = suppression.from < suppression.until;
                let has_just_ended = was_ever_active && is_recent(suppression.until, wall);
                has_just_ended && !recorded.contains(&(&suppression.id, suppression.until))
            })
            .cloned()
            .collect()
    }

    /// The ID and the end time of each suppression that is recorded as having ended on schedule.
    ///
    /// An early end does not count. If this node's clock is behind, it may end a silence at 10:58
    /// that lasts until 11:00. It must record 11:00 too, because its peers may know only that end.
    fn recorded_scheduled_ends(&self) -> BTreeSet<(&Arc<str>, Wall)> {
        self.ended
            .iter()
            .filter(|(end, _)| end.is_time_agreed)
            .map(|(_, suppression)| (&suppression.id, suppression.until))
            .collect()
    }

    /// Of the `suppressions` that were active, those that have ended ahead of their schedule.
    fn cut_short(&self, mut suppressions: Vec<Arc<Silence>>, wall: Wall) -> Vec<Arc<Silence>> {
        let listed: BTreeSet<_> = self
            .listed()
            .map(|suppression| (&suppression.id, suppression.until))
            .collect();
        suppressions.retain(|old| {
            let has_expired = old.until <= wall && listed.contains(&(&old.id, old.until));
            !has_expired && !self.continues(old)
        });
        suppressions
    }

    fn add_end(&mut self, mut end: HoldTrigger, suppression: Arc<Silence>) {
        end.number = self.next_number();
        end.is_window = is_window(&suppression);
        self.ended.push((end, suppression));
    }

    /// Whether an active suppression has the name and the matchers of `old`.
    fn continues(&self, old: &Silence) -> bool {
        let first = self
            .active
            .partition_point(|suppression| suppression.id < old.id);
        let mut named = self.active[first..]
            .iter()
            .take_while(|suppression| suppression.id == old.id);
        named.any(|suppression| suppression.of == old.of)
    }

    pub(super) const fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    pub(super) const fn last_number(&self) -> u64 {
        self.last_number
    }

    pub(super) fn quiet(&self) -> &Quiet {
        &self.quiet
    }

    pub(super) fn active(&self) -> &[Arc<Silence>] {
        &self.active
    }

    pub(super) fn ended_after(&self, since: Wall) -> &[(HoldTrigger, Arc<Silence>)] {
        &self.ended[self.ended.partition_point(|(end, _)| end.at <= since)..]
    }
}
