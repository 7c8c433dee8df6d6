//! Proves that a row's check is recent without decoding the row. These are only shortcuts: a row without a
//! proof is passed to [`Recency`], which costs time but gives the same counts.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Duration, Slot, Time, Wall, hash64};
use model::{Reason, State};

use crate::cluster::{AcceptedWatermark, Basis, Owned, view};
use crate::view::overview::Flags;
use crate::{Observer, Recency, Row, View};

/// How far the wall clock may move against the monotonic clock before all [`Evidence`] is discarded.
const DRIFT: Duration = Duration::from_millis(500);
/// Marks a row that belongs to no [`Class`], such as a paused target.
const NO_CLASS: u16 = u16::MAX;

type Pace = (Duration, Duration);

pub(super) struct UpdateContext<'a> {
    pub(super) view: &'a View,
    pub(super) observer: &'a dyn Observer,
    pub(super) now: Time,
    second: u32,
    wall: Wall,
}

impl<'a> UpdateContext<'a> {
    pub(super) fn new(view: &'a Arc<View>, observer: &'a dyn Observer, now: Time) -> Self {
        Self {
            view,
            observer,
            now,
            second: second_of(now),
            wall: observer.wall(),
        }
    }

    pub(super) const fn recency(&self) -> Recency<'a> {
        Recency::new(self.view, self.observer, self.now)
    }

    fn age(&self, at: Wall) -> Duration {
        Duration::from_millis(self.wall.0.abs_diff(at.0))
    }

    /// The wall time at which the monotonic clock started.
    fn start(&self) -> Wall {
        self.wall.plus_micros(-self.now.0.cast_signed())
    }
}

fn second_of(time: Time) -> u32 {
    u32::try_from(time.0 / 1_000_000).unwrap_or(u32::MAX)
}

#[derive(Clone, Copy, Debug, Default)]
struct Entry {
    /// The row counts as recently checked until this second of the monotonic clock, based on the age of its
    /// status or of this node's last check.
    until: u32,
    class: u16,
    /// The low 16 bits of the target's name hash. Watermarks list the targets that they exclude by hash.
    name: u16,
}

/// The evidence shared by all rows with the same interval and timeout.
#[derive(Debug)]
struct Class {
    pace: Pace,
    /// A lower bound on how long a result stays recent. The exact limit also includes the time between two
    /// watermarks, which is left out here because it can shrink.
    recent_for: Duration,
    is_last_run_recent: bool,
    /// Each owner's watermark, or `None` if it is not recent. Indexed like the list of node names.
    watermarks: Vec<Option<AcceptedWatermark>>,
}

impl Class {
    fn covers(&self, owned: Owned, name: u16) -> bool {
        let Some(Some(watermark)) = self
            .watermarks
            .get(usize::from(owned.owner_and_standbys[0]))
        else {
            return false;
        };
        owned.epoch <= watermark.epoch
            && !owned.is_yielded_by_all
            && watermark.except.iter().all(|hash| *hash as u16 != name)
    }
}

#[derive(Debug, Default)]
pub(super) struct Evidence {
    entries: Vec<Entry>,
    classes: Vec<Class>,
    by_pace: BTreeMap<Pace, u16>,
    /// The value of [`UpdateContext::start`] in the first update, to detect changes of the wall clock.
    start: Option<Wall>,
}

impl Evidence {
    /// Whether the wall clock has stayed within [`DRIFT`], so that the times derived from it still hold.
    pub(super) fn is_valid(&self, context: &UpdateContext<'_>) -> bool {
        let drift = |start: Wall| Duration::from_millis(start.0.abs_diff(context.start().0));
        self.start.is_none_or(|start| drift(start) <= DRIFT)
    }

    pub(super) fn resize(&mut self, slots: usize) {
        self.entries.reserve_exact(slots - self.entries.len());
        self.entries.resize(slots, Entry::default());
    }

    /// Recomputes the evidence of a slot whose row or owner has changed.
    pub(super) fn reset(&mut self, slot: Slot, row: &Row, context: &UpdateContext<'_>) {
        let is_unchecked = || matches!(row.reason(), Reason::NoLiveNode | Reason::Unchecked);
        let (until, class) = match row.state() {
            State::Paused => (u32::MAX, NO_CLASS),
            State::Unknown if is_unchecked() => (0, NO_CLASS),
            State::Unknown | State::Up | State::Down => {
                let pace = row.interval_and_timeout();
                // Overestimate the status's age, so that a stale row never counts as recent. Add two `DRIFT`s
                // because the wall clock may move in either direction, and one for rounding.
                let age = context.age(row.since()) + DRIFT * 3;
                let left = view::recent_for(pace).saturating_sub(age);
                (second_of(context.now + left), self.class_of(pace))
            }
        };
        let name = hash64(row.name().as_bytes()) as u16;
        self.entries[slot.index()] = Entry { until, class, name };
    }

    fn class_of(&mut self, pace: Pace) -> u16 {
        if let Some(&class) = self.by_pace.get(&pace) {
            return class;
        }
        let class = u16::try_from(self.classes.len()).unwrap_or(NO_CLASS);
        if class != NO_CLASS {
            self.by_pace.insert(pace, class);
            self.classes.push(Class {
                pace,
                recent_for: view::recent_for(pace),
                is_last_run_recent: false,
                watermarks: Vec::new(),
            });
        }
        class
    }

    /// Finds the recent watermarks for each [`Class`]. Call it in every census update, before any call to
    /// [`Self::is_recent`].
    pub(super) fn prepare(&mut self, context: &UpdateContext<'_>) {
        self.start.get_or_insert_with(|| context.start());
        let last_run = context.observer.last_run().filter(|it| it.was_current);
        let last_run = last_run.map(|it| context.age(it.until));
        let spacing = context
            .view
            .cluster_view()
            .map_or(Duration::ZERO, |it| it.spacing);

        for class in &mut self.classes {
            let pace = class.pace;
            let is_recent = |age| !view::is_stale(age, pace, spacing);
            class.is_last_run_recent = is_recent(last_run);
            class.watermarks.clear();
            if let Some(cluster_view) = context.view.cluster() {
                let recent = (0..cluster_view.names.len() as u16).map(|owner| {
                    let bases = [Basis::Settled, Basis::Progress].into_iter();
                    let watermarks =
                        bases.filter_map(|it| cluster_view.watermark_of(owner, pace.0, it));
                    let watermark = watermarks.max_by_key(|it| it.at)?;
                    is_recent(Some(watermark.at.age(context.now))).then(|| watermark.clone())
                });
                class.watermarks.extend(recent);
            }
        }
    }

    /// Whether the check of the row in `slot` is certainly recent.
    pub(super) fn is_recent(
        &mut self,
        slot: Slot,
        flags: Flags,
        context: &UpdateContext<'_>,
    ) -> bool {
        let entry = &mut self.entries[slot.index()];
        if context.second < entry.until {
            return true;
        }

        let Some(class) = self.classes.get(usize::from(entry.class)) else {
            return false;
        };
        let owned = context.view.owned(slot);
        let carried = || owned.carried.get().map(|at| at.age(context.now));
        if class.is_last_run_recent && !context.observer.is_inconclusive(slot)
            || class.covers(owned, entry.name)
            || carried().is_some_and(|age| age <= class.recent_for)
        {
            return true;
        }

        let result = match flags.stored_state() {
            _ if !flags.is_checked_here() => None,
            State::Up => context.observer.last_pass(slot),
            State::Unknown | State::Down | State::Paused => context.observer.last_check(slot),
        };
        entry.until = result.map_or(0, |at| second_of(at + class.recent_for));
        context.second < entry.until
    }
}
