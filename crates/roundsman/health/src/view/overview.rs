//! The [`Overview`] that a [`super::Census`] produces, by which readers count and select targets without
//! decoding their rows.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::Slot;
use model::State;

use super::{Counts, View};
use crate::Row;

/// The counted properties of one row, packed into a byte.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flags(pub(super) u8);

impl Flags {
    /// The two lowest bits hold the row's stored state, as an index into this array.
    const STATES: [State; 4] = [State::Unknown, State::Up, State::Down, State::Paused];
    /// Set for targets, and unset for per-zone checks and empty slots.
    pub(super) const TARGET: u8 = 1 << 2;
    pub(super) const STALE: u8 = 1 << 3;
    pub(super) const UNCONFIRMED: u8 = 1 << 4;
    pub(super) const NO_LIVE_NODE: u8 = 1 << 5;
    pub(super) const OVERALL: u8 = 1 << 6;
    pub(super) const CHECKED_HERE: u8 = 1 << 7;

    pub(super) const fn of(state: State) -> Self {
        Self(state as u8)
    }

    pub(super) const fn with(self, flag: u8, is_set: bool) -> Self {
        Self(self.0 & !flag | if is_set { flag } else { 0 })
    }

    pub(super) const fn has(self, flag: u8) -> bool {
        self.0 & flag != 0
    }

    /// The state in the target's status, even if that is stale. See [`Row::state`].
    #[must_use]
    pub const fn stored_state(self) -> State {
        Self::STATES[self.0 as usize % Self::STATES.len()]
    }

    /// The state to show: `unknown` for a stale target that is up. See [`super::Recency::state`].
    #[must_use]
    pub const fn state(self) -> State {
        match self.stored_state() {
            State::Up if self.is_stale() => State::Unknown,
            state => state,
        }
    }

    #[must_use]
    pub const fn is_stale(self) -> bool {
        self.has(Self::STALE)
    }

    #[must_use]
    pub const fn is_checked_here(self) -> bool {
        self.has(Self::CHECKED_HERE)
    }

    #[must_use]
    pub const fn is_outage(self) -> bool {
        matches!(self.stored_state(), State::Down) || self.has(Self::UNCONFIRMED)
    }

    #[must_use]
    pub const fn has_no_live_node(self) -> bool {
        self.has(Self::NO_LIVE_NODE)
    }

    #[must_use]
    pub const fn is_overall(self) -> bool {
        self.has(Self::OVERALL)
    }
}

/// One value for each combination of [`Flags`].
pub(super) type ByFlags<T> = [T; 256];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Group {
    /// The group's name; `None` for the targets without a group.
    pub name: Option<Arc<str>>,
    pub counts: Counts,
    pub stale: usize,
    pub unconfirmed: usize,
}

#[derive(Debug)]
pub struct Overview {
    pub view: Arc<View>,
    pub counts: Counts,
    pub stale: usize,
    /// The number of failing targets whose failure too few nodes have confirmed. Their state is `unknown`,
    /// but the UI shows them as outages.
    pub unconfirmed: usize,
    /// Targets that no live node checks.
    pub unowned: usize,
    /// The counts of each group, sorted by name. The targets without a group come last.
    pub groups: Vec<Group>,
    /// How many per-zone checks each node runs.
    pub zone_checks: BTreeMap<Arc<str>, usize>,
    /// The zones of the targets and per-zone checks that have no live node to check them.
    pub unchecked_zones: Vec<Arc<str>>,
    pub(super) flags: Box<[Flags]>,
    pub(super) targets: ByFlags<usize>,
}

impl Overview {
    #[must_use]
    pub const fn outages(&self) -> usize {
        self.counts.down + self.unconfirmed
    }

    /// The flags of a target of [`Self::view`].
    #[must_use]
    pub fn flags(&self, target: &Row) -> Flags {
        self.flags[target.slot.index()]
    }

    /// Counts the targets whose flags satisfy `wanted`. The cost does not depend on the number of targets.
    #[must_use]
    pub fn count(&self, wanted: &dyn Fn(Flags) -> bool) -> usize {
        self.select(wanted).1
    }

    /// The targets whose flags are `wanted`, sorted by name, starting after the name `after` if given.
    ///
    /// The rows of other targets are not read, and the search ends at the last match.
    pub fn rows<'a>(
        &'a self,
        after: Option<&str>,
        wanted: &dyn Fn(Flags) -> bool,
    ) -> impl Iterator<Item = (&'a Row, Flags)> + use<'a> {
        let (wanted, left) = self.select(wanted);
        Matches {
            overview: self,
            slots: self.view.by_name[self.view.position_after(after)..].iter(),
            wanted,
            left,
        }
    }

    /// Like [`Self::rows`], but in slot order, starting at the slot `first`. Slot order roughly matches the
    /// order in memory, so reading all targets this way is several times faster.
    pub fn rows_by_slot<'a>(
        &'a self,
        first: Slot,
        wanted: &dyn Fn(Flags) -> bool,
    ) -> impl Iterator<Item = (&'a Row, Flags)> + use<'a> {
        let (wanted, total) = self.select(wanted);
        let all = (first.0..).zip(self.flags.get(first.index()..).unwrap_or_default());
        let matches = all.filter(move |(_, flags)| wanted[usize::from(flags.0)]);
        matches
            .take(total)
            .map(|(slot, flags)| (self.view.at(Slot(slot)), *flags))
    }

    fn select(&self, wanted: &dyn Fn(Flags) -> bool) -> (ByFlags<bool>, usize) {
        let mut selected = [false; 256];
        let mut total = 0;
        for (bits, &count) in (0..=u8::MAX).zip(&self.targets) {
            if count > 0 && wanted(Flags(bits)) {
                selected[usize::from(bits)] = true;
                total += count;
            }
        }
        (selected, total)
    }
}

struct Matches<'a> {
    overview: &'a Overview,
    slots: std::slice::Iter<'a, Slot>,
    wanted: ByFlags<bool>,
    /// At most this many matching targets remain.
    left: usize,
}

impl<'a> Iterator for Matches<'a> {
    type Item = (&'a Row, Flags);

    fn next(&mut self) -> Option<Self::Item> {
        self.left = self.left.checked_sub(1)?;
        let Overview { view, flags, .. } = self.overview;
        let is_wanted = |slot: &&Slot| self.wanted[usize::from(flags[slot.index()].0)];
        let &slot = self.slots.find(is_wanted)?;
        Some((view.at(slot), flags[slot.index()]))
    }
}
