//! Marks the time in which a target had no valid result. A *period* is one time bucket of the history.
//!
//! A *gap* begins when a target's last result expires. Only the period in which the gap ends is marked. That
//! is enough, because every query covers the time up to now. An owner that was stopped, asleep or
//! disconnected does not know yet whether another node checked the target meanwhile. Its gap is therefore
//! *pending*: queries report the gap, but it is stored only after peers have had time to send their history.

use std::collections::BTreeMap;

use base::{Duration, Slot, Time, Wall};

use super::cell_store::Location;
use super::{Cell, History, LastRun, NOTES_LAG, Record, Ring, Terms};
use crate::timing::SLEEP;

/// How long to wait before a gap is stored, so that peers can send their history and this node can take over
/// its targets.
const SETTLE: Duration = Duration::from_secs(30);
/// The longest downtime that `History::keep_first_absence` records for a node whose file has no [`LastRun`].
const FIRST_ABSENCE: Duration = Duration::from_hours(1);
/// The time, in milliseconds, that a change of owner may leave unrecorded without causing a gap.
const TAKEOVER: i64 = 5_000;

#[derive(Debug)]
struct Gap {
    /// The time of the target's last result before the gap. That result was valid for `good_for`.
    checked: Wall,
    good_for: Duration,
    until: Wall,
    /// The observed time ([`Cell::seen_ms`]) in each record of this target that was sent to a peer. If a peer
    /// sends such a record back, this value identifies the record as this node's own.
    sent: Vec<u64>,
}

/// How much of one period peers have observed for a target, in milliseconds.
#[derive(Clone, Copy, Debug)]
struct Growth {
    period: u32,
    /// The part of `total` that this node already knew of. Only the remainder counts towards filling a gap.
    shared: u64,
    total: u64,
}

#[derive(Debug)]
pub(super) struct Gaps {
    pending: BTreeMap<u64, Gap>,
    /// What peers have recorded of each target, for the current period and the one before.
    elsewhere: BTreeMap<u64, [Option<Growth>; 2]>,
    /// The start and end of the last time that this node was stopped or asleep. Kept until `settled_at`.
    absence: Option<(Wall, Wall)>,
    settled_at: Time,
    /// When to search all targets for the gaps that a sleep has caused. Results that were queued come first.
    search_at: Option<Time>,
    /// When this node or a peer last returned from an absence. A peer's history can fill only a gap that
    /// began before this time.
    returned_at: Wall,
    /// The period of this node's first result, if the node started with a new history file and no peers.
    began_alone: Option<u32>,
    /// The history file is new, and this node has not yet seen a peer or a check result.
    is_new: bool,
}

impl Gaps {
    /// The state of a node that starts at `now`, and last ran at `stopped`.
    pub(super) fn new(stopped: Wall, now: Wall) -> Self {
        Self {
            pending: BTreeMap::new(),
            elsewhere: BTreeMap::new(),
            absence: Some((stopped, now)),
            settled_at: Time::ZERO + SETTLE,
            search_at: None,
            returned_at: now,
            began_alone: None,
            is_new: stopped == Wall::default(),
        }
    }

    pub(super) const fn peer_returned(&mut self, at: Wall) {
        (self.returned_at, self.is_new) = (at, false);
    }

    /// Restarts the wait for peers to send their history. Until the wait ends, peers may still fill gaps.
    pub(super) fn unsettle(&mut self, now: Time) {
        self.settled_at = now + SETTLE;
    }

    /// Estimates when the previous owner of a target last checked it. `at` is the time of the
    /// takeover, and `good_for` how long a result is valid.
    pub(super) fn estimate_last_check(&self, at: Wall, good_for: Duration) -> Wall {
        let absent_ms = self.absence.map_or(0, |(from, until)| until.0 - from.0);
        // If this node was stopped or asleep for longer than `TAKEOVER`, assume the worst case: the last
        // check ran a whole interval before the absence. Estimate the interval as a third of `good_for`.
        let interval_ms = if absent_ms > TAKEOVER {
            good_for.as_millis() as i64 / 3
        } else {
            0
        };
        Wall(at.0 - absent_ms.max(0) - interval_ms)
    }

    /// Removes a target's gap if peers checked the target during the gap. Returns whether it was removed.
    /// Periods before `first` are ignored, because a peer that was recording then has marked its own gaps.
    /// Pass `now` if another node owns the target: the peers' records must then reach up to `now`.
    fn close_if_covered(&mut self, name: u64, first: u32, now: Option<Wall>) -> bool {
        let (Some(gap), Some(periods)) = (self.pending.get(&name), self.elsewhere.get(&name))
        else {
            return false;
        };
        let periods = periods.iter().flatten().filter(|it| it.period >= first);
        let recorded: u64 = periods.map(|it| it.total.saturating_sub(it.shared)).sum();
        let from = gap.checked.max(Ring::Minutes.start(first));
        let until = now.unwrap_or(gap.until);
        let needed = (until.0 - from.0 - gap.good_for.as_millis() as i64 - TAKEOVER).max(1_000);
        let is_covered = recorded >= needed.unsigned_abs() && self.returned_at >= gap.checked;
        if is_covered {
            self.pending.remove(&name);
            self.elsewhere.remove(&name);
        }
        is_covered
    }

    /// Remembers the cells sent to a peer, so that they do not count as the peer's checks if they come back.
    pub(super) fn note_sent(&mut self, records: &[Record]) {
        for record in records.iter().filter(|it| it.ring == Ring::Minutes) {
            if let Some(gap) = self.pending.get_mut(&record.name)
                && record.period.saturating_add(1) >= Ring::Minutes.period_at(gap.until)
                && !gap.sent.contains(&record.cell.seen_ms())
            {
                gap.sent.push(record.cell.seen_ms());
            }
        }
    }

    /// Notes a valid check result. Unless the target has a pending gap, forgets how much time peers have
    /// recorded for the target, because that time must not count towards filling a later gap.
    pub(super) fn checked(&mut self, name: u64, period: u32) {
        if std::mem::take(&mut self.is_new) {
            self.began_alone = Some(period);
        }
        if !self.elsewhere.is_empty() && !self.pending.contains_key(&name) {
            self.elsewhere.remove(&name);
        }
    }
}

impl History {
    /// Tracks when this node was not running. `silence` is the time since the previous input.
    pub(super) fn note_absence(&mut self, silence: Duration) {
        let gaps = &mut self.gaps;
        let wall = self.wall;
        if !self.replication.layout.is_joined
            && let Some((_, until)) = &mut gaps.absence
        {
            *until = wall;
            gaps.unsettle(self.now);
        } else if silence > SLEEP {
            let earlier = gaps.absence.map_or(0, |(from, until)| until.0 - from.0);
            let from = Wall(wall.0 - silence.as_millis() as i64 - earlier.max(0));
            (gaps.absence, gaps.returned_at) = (Some((from, wall)), wall);
            gaps.elsewhere.clear();
            gaps.unsettle(self.now);
            gaps.search_at = Some(self.now + Duration::from_millis(NOTES_LAG.unsigned_abs()));
        } else if gaps.search_at.take_if(|at| *at <= self.now).is_some() {
            for slot in (0..).map(Slot).take(self.accumulators.len()) {
                self.find_gap(slot, Wall(wall.0 - NOTES_LAG));
            }
        } else if self.now >= gaps.settled_at {
            gaps.absence = None;
        }
    }

    /// Opens or extends a target's gap if its last result has expired by `at`.
    pub(super) fn find_gap(&mut self, slot: Slot, at: Wall) {
        let Some(accumulator) = self.at(slot) else {
            return;
        };
        let (Terms { name, good_for, .. }, Some(checked)) =
            (accumulator.terms(), accumulator.expired(at))
        else {
            return;
        };
        let gap = self.gaps.pending.entry(name);
        let gap = gap.or_insert(Gap {
            checked,
            good_for,
            until: at,
            sent: Vec::new(),
        });
        gap.until = gap.until.max(at);
        self.close_gap_if_covered(name);
    }

    fn close_gap_if_covered(&mut self, name: u64) {
        let wall = self.wall;
        let is_owner = self.accumulator_of(name).is_some_and(|it| it.is_owner());
        let first = self.period.saturating_sub(1);
        let now = (!is_owner).then_some(wall);
        if self.gaps.close_if_covered(name, first, now)
            && let Some(accumulator) = self.accumulator_of(name)
        {
            accumulator.renew(wall);
        }
    }

    /// Whether a target has a gap that is not stored yet, which queries must still report.
    pub(super) fn has_pending_gap(&mut self, name: u64) -> bool {
        if let Some(slot) = self.by_name.get(&name) {
            self.find_gap(*slot, Wall(self.wall.0 - NOTES_LAG));
        }
        self.gaps.pending.contains_key(&name)
    }

    /// Counts the time that a peer has observed towards filling a gap. Call this before storing `record`.
    pub(super) fn note_recorded_elsewhere(&mut self, location: Location, record: &Record) {
        let name = record.name;
        let period = record.period;
        // This node began to record alone, and a peer now sends older history. The time between that history
        // and this node's first result is a gap that this node could not know of, so mark it now.
        let began = self.gaps.began_alone;
        if let Some(began) = began.filter(|it| record.ring == Ring::Minutes && period < *it) {
            self.mark_gap(name, began);
        }

        let is_recent = (self.period.saturating_sub(1)..=self.period).contains(&period);
        if record.ring != Ring::Minutes || !is_recent || self.is_settled() {
            return;
        }
        let gap = self.gaps.pending.get(&name);
        if gap.is_some_and(|gap| gap.sent.contains(&record.cell.seen_ms())) {
            return;
        }

        // Only time that the peer observed itself fills a gap, so compute `shared`, the part of the record
        // that came from this node. Use the amount that this node sent, if that amount is known. The stored
        // cell is only a fallback, because it keeps growing while this node is disconnected.
        let shared = self.accumulator_of(name).and_then(|it| it.shared(period));
        let shared =
            shared.unwrap_or_else(|| self.cell_store.get(location, record.ring, period).seen_ms());

        let growth = &mut self.gaps.elsewhere.entry(name).or_default()[period as usize % 2];
        let known = growth.filter(|it| it.period == period);
        *growth = Some(Growth {
            period,
            shared: known.map_or(shared, |it| it.shared),
            total: record.cell.seen_ms().max(known.map_or(0, |it| it.total)),
        });

        self.close_gap_if_covered(name);
    }

    /// Whether this node's last downtime or sleep may have caused a gap that is not stored yet.
    pub(super) fn has_unstored_absence(&self) -> bool {
        let is_long = |(from, until): (Wall, Wall)| until.0 - from.0 > TAKEOVER;
        self.gaps.absence.is_some_and(is_long)
            && (!self.gaps.pending.is_empty()
                || self.gaps.search_at.is_some()
                || !self.replication.layout.is_joined
                || self.by_name.is_empty())
    }

    /// Writes a [`LastRun`] with the start of the downtime, if the file has none and gaps are still unstored.
    /// Without that record, a restart would take the newest history as the stop time, and miss the gaps.
    pub(super) fn keep_first_absence(&mut self) {
        if self.last_run.is_none() && !self.gaps.pending.is_empty() {
            let until = Wall(self.wall.0 - FIRST_ABSENCE.as_millis() as i64);
            let from = self.gaps.absence.map_or(until, |(from, _)| from.max(until));
            let last_run = LastRun {
                until: from,
                was_current: false,
            };
            self.last_run
                .insert(last_run)
                .write(&mut self.cell_store, [0; 5]);
        }
    }

    /// Whether a target has a gap that history from peers may still fill.
    pub(super) fn awaits_cover(&self, name: u64) -> bool {
        self.now < self.gaps.settled_at
            && !self.replication.layout.peers.is_empty()
            && self.gaps.pending.contains_key(&name)
    }

    /// Whether all members are reachable, and have had time to send their history.
    fn is_settled(&self) -> bool {
        self.now >= self.gaps.settled_at && !self.replication.layout.lacks_members
    }

    /// Stores the gaps that peers can no longer fill. At shutdown (`is_final`), does not wait for peers.
    pub(super) fn store_gaps(&mut self, is_final: bool) {
        let layout = &self.replication.layout;
        let is_settled = self.is_settled();
        if is_settled {
            self.gaps.elsewhere.clear();
        }
        let is_alone = layout.peers.is_empty() && !layout.lacks_members;
        let has_waited = self.now >= self.gaps.settled_at;
        if !(is_final || layout.is_joined && (is_alone || has_waited)) {
            return;
        }
        let long_ago = Wall(self.wall.0 - SETTLE.as_millis() as i64);
        let is_due =
            |_: &u64, gap: &mut Gap| is_final || is_alone || is_settled || gap.until < long_ago;
        let due = self.gaps.pending.extract_if(.., is_due);
        // Store gaps only for targets of which this node is a replica. An isolated node also takes over all
        // other targets, but it never receives their history, so it cannot tell whether they had a gap.
        let due = due.filter(|(name, _)| is_alone || layout.is_mine(*name));
        for (name, gap) in due.collect::<Vec<_>>() {
            let period = Ring::Minutes.period_at(gap.until).min(self.period);
            self.mark_gap(name, period);
        }
    }

    pub(super) fn mark_gap(&mut self, name: u64, period: u32) {
        let mark = Cell {
            is_partial: true,
            ..Cell::default()
        };
        if let Some(location) = self.cell_store.location(name)
            && self.cell_store.put(location, Ring::Minutes, period, mark)
        {
            self.replicate(location, name, period);
        }
    }
}
