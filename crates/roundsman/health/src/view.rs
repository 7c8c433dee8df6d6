//! The [`View`] behind the API, the web UI and the CLI.

mod census;
mod index;
mod names;
pub mod notice;
mod overview;
pub(crate) mod reach;
mod recency;
pub(crate) mod staging;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Slot, Time, Version, Wall};
use model::definition::is_zone_check;
use model::{State, split_zone};

use crate::cluster::{ClusterView, Freshness, MemberView, Owned, view};
use crate::targets::{OpenRow, Pauses, Row, Rows, place, rows};
use notice::Notice;

pub use census::Census;
pub use overview::{Flags, Group, Overview};
pub use reach::Reach;
pub use recency::{LastRun, Observer, Recency};
pub(crate) use staging::{Diff, Staging};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub up: usize,
    pub down: usize,
    pub unknown: usize,
    pub paused: usize,
}

impl Counts {
    #[must_use]
    pub const fn of(&self, state: State) -> usize {
        match state {
            State::Up => self.up,
            State::Down => self.down,
            State::Unknown => self.unknown,
            State::Paused => self.paused,
        }
    }

    #[must_use]
    pub const fn total(&self) -> usize {
        self.up + self.down + self.unknown + self.paused
    }

    pub const fn add(&mut self, state: State) {
        *self.of_mut(state) += 1;
    }

    pub const fn remove(&mut self, state: State) {
        *self.of_mut(state) -= 1;
    }

    const fn of_mut(&mut self, state: State) -> &mut usize {
        match state {
            State::Up => &mut self.up,
            State::Down => &mut self.down,
            State::Unknown => &mut self.unknown,
            State::Paused => &mut self.paused,
        }
    }
}

/// A token that changes whenever a view's definitions, owners or members change. Views that differ only in
/// statuses and watermarks share the same token.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Placement(Arc<()>);

impl Placement {
    /// Whether both tokens stand for the same definitions, owners and members. Do not use `==` for this: it
    /// is always true, so that the token does not affect the equality of views.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

/// The number of targets in one chunk of `View::owners`.
const CHUNK: usize = 2 * rows::CHUNK;

/// An immutable snapshot of all targets, their owners and the cluster, with only the changes that are on
/// disk.
///
/// A change copies only the affected chunks and publishes a new view. Readers take no lock and may hold a
/// view indefinitely. Statistics (latency, last check) are not included, because they change with every
/// outcome.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct View {
    /// The last write that this view reflects.
    pub version: Version,
    /// The status page notices. Open notices precede resolved ones, and both are sorted by newest update.
    pub notices: Arc<[Notice]>,
    rows: Rows,
    by_name: Arc<[Slot]>,
    /// The slots of the per-zone checks, sorted by name. Lists and counts of targets leave them out.
    zone_checks: Arc<[Slot]>,
    /// The slots of the targets that have a title, sorted by title and then by name.
    by_title: Arc<[Slot]>,
    index: index::Index,
    counts: Counts,
    pauses: Arc<Pauses>,
    /// Each target's owner and standbys, indexed by slot and split into chunks.
    owners: Vec<Arc<[Owned; CHUNK]>>,
    cluster_view: Option<Arc<ClusterView>>,
    placement: Placement,
}

impl View {
    #[must_use]
    pub fn empty() -> Self {
        Self::default()
    }

    #[must_use]
    pub fn of(version: Version, rows: Vec<OpenRow>) -> Self {
        Self::empty().with(
            version,
            rows.into_iter()
                .map(|row| (row.slot, Some(row.row().clone()))),
        )
    }

    /// The target of this name. O(log n).
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Row> {
        self.search(&self.by_name, name)
    }

    /// Like [`Self::get`], but also finds one zone's check of a target with `each`, named by target and zone.
    #[must_use]
    pub fn find(&self, name: &str) -> Option<&Row> {
        if is_zone_check(name) {
            self.search(&self.zone_checks, name)
        } else {
            self.get(name)
        }
    }

    fn search(&self, sorted: &[Slot], name: &str) -> Option<&Row> {
        let at = sorted.binary_search_by(|&slot| self.at(slot).name().cmp(name));
        Some(self.at(sorted[at.ok()?]))
    }

    /// The per-zone checks of a target with `each`, by zone. Empty for other targets.
    pub fn zone_rows<'a>(&'a self, target: &'a Row) -> impl Iterator<Item = (&'a str, &'a Row)> {
        let name = target.name();
        let all = &self.zone_checks;
        // A per-zone check's name is the target's name, a separator and the zone. The separator sorts before
        // every character allowed in names, so one target's checks are adjacent.
        let from = if target.is_overall() {
            all.partition_point(|&slot| self.at(slot).name() < name)
        } else {
            all.len()
        };
        all[from..].iter().map_while(move |&slot| {
            let (of, zone) = split_zone(self.at(slot).name());
            (of == name).then_some((zone?, self.at(slot)))
        })
    }

    /// All per-zone checks, sorted by internal name, starting after the name `after` if given.
    pub fn zone_checks(&self, after: Option<&str>) -> impl ExactSizeIterator<Item = &Row> {
        let is_skipped = |&slot: &Slot| Some(self.at(slot).name()) <= after;
        let from = self.zone_checks.partition_point(is_skipped);
        self.zone_checks[from..].iter().map(|&slot| self.at(slot))
    }

    /// All targets and per-zone checks, in the order of their slots.
    pub fn all_rows(&self) -> impl Iterator<Item = &Row> {
        // Slot order roughly matches the order of the rows in memory, so it is the fastest to iterate.
        self.rows.iter().map(|(_, row)| row)
    }

    /// All targets, sorted by name, starting after the name `after` if given.
    pub fn rows(&self, after: Option<&str>) -> impl Iterator<Item = &Row> {
        let from = self.position_after(after);
        self.by_name[from..].iter().map(|&slot| self.at(slot))
    }

    fn position_after(&self, after: Option<&str>) -> usize {
        after.map_or(0, |after| {
            self.by_name
                .partition_point(|&slot| self.at(slot).name() <= after)
        })
    }

    /// The cluster; `None` on a standalone node.
    #[must_use]
    pub fn cluster_view(&self) -> Option<&Arc<ClusterView>> {
        self.cluster().filter(|cluster_view| !cluster_view.is_alone)
    }

    /// The members of the cluster; none on a standalone node.
    #[must_use]
    pub fn members(&self) -> &[MemberView] {
        self.cluster_view().map_or(&[], |it| &it.members)
    }

    /// The cluster state, even on a standalone node; `None` until the node has published it.
    pub(crate) const fn cluster(&self) -> Option<&Arc<ClusterView>> {
        self.cluster_view.as_ref()
    }

    /// A target's owner and its standbys, best first; empty on a standalone node.
    pub fn owners(&self, slot: Slot) -> impl Iterator<Item = &Arc<str>> {
        let cluster_view = self.cluster_view();
        let three = self.owned(slot).owner_and_standbys;
        three
            .into_iter()
            .filter_map(move |at| cluster_view?.name(at))
    }

    /// How fresh a target's status is; `None` on a standalone node, which needs no watermarks.
    #[must_use]
    pub fn freshness(&self, row: &Row, now: Time) -> Option<Freshness> {
        let cluster_view = self.cluster_view()?;
        let owned = self.owned(row.slot);
        let (interval, _) = row.interval_and_timeout();
        let is_owned = cluster_view
            .name(owned.owner_and_standbys[0])
            .is_some_and(|name| cluster_view.is_alive(name));

        if row.state() == State::Paused {
            return Some(Freshness {
                checked: None,
                is_stale: false,
                is_owned,
            });
        }

        // A target without a transition has never been checked, even if its owner's watermark covers it.
        let is_known = row.transition() > 0;
        let mut checked = cluster_view
            .checked(owned, row.name(), interval)
            .filter(|_| is_known);
        if row.is_overall() {
            // A state that combines several zones is only as fresh as the newest data from any of them.
            let zones = self.zone_rows(row).map(|(_, row)| self.freshness(row, now));
            checked = checked.min(zones.filter_map(|freshness| freshness?.checked).max());
        }

        Some(Freshness {
            checked,
            is_stale: self.is_stale(row, checked.map(|checked| now.since(checked))),
            is_owned,
        })
    }

    /// Whether a target last checked `age` ago (`None`: never) is stale. A paused target never is.
    #[must_use]
    pub fn is_stale(&self, row: &Row, age: Option<Duration>) -> bool {
        let cluster_view = self.cluster_view();
        let spacing = cluster_view.map_or(Duration::ZERO, |cluster_view| cluster_view.spacing);
        row.state() != State::Paused && view::is_stale(age, row.interval_and_timeout(), spacing)
    }

    /// Whether a target that another node checks is stale.
    ///
    /// A watermark can take two intervals to cover a new target. A target with a recently written status is
    /// therefore not stale either, because it has just been checked or defined.
    #[must_use]
    pub fn is_stale_remotely(&self, row: &Row, now: Time, wall: impl FnOnce() -> Wall) -> bool {
        // The clock of the status's writer may run ahead. `abs_diff` makes a far future time count as old.
        let status_age = || Duration::from_millis(wall().0.abs_diff(row.since().0));
        self.freshness(row, now)
            .is_none_or(|freshness| freshness.is_stale)
            && self.is_stale(row, Some(status_age()))
    }

    pub(crate) fn owned(&self, slot: Slot) -> Owned {
        let chunk = self.owners.get(slot.index() / CHUNK);
        chunk.map_or_else(Owned::default, |chunk| chunk[slot.index() % CHUNK])
    }

    /// This view with changed owners. Each affected chunk is copied once.
    pub(crate) fn with_owners(mut self, changes: impl IntoIterator<Item = (Slot, Owned)>) -> Self {
        let mut has_moved = false;
        for (slot, owned) in changes {
            has_moved |= self.owned(slot).owner_and_standbys != owned.owner_and_standbys;
            let chunk = slot.index() / CHUNK;
            let at = slot.index() % CHUNK;
            while self.owners.len() <= chunk {
                self.owners.push(Arc::new([Owned::default(); CHUNK]));
            }
            Arc::make_mut(&mut self.owners[chunk])[at] = owned;
        }
        if has_moved {
            self.placement = Placement::default();
        }
        self
    }

    pub(crate) fn with_cluster(mut self, cluster_view: Arc<ClusterView>) -> Self {
        let has_same_members = self.cluster_view.as_ref().is_some_and(|old| {
            Arc::ptr_eq(&old.members, &cluster_view.members)
                && Arc::ptr_eq(&old.names, &cluster_view.names)
                && (old.is_ready, old.is_alone) == (cluster_view.is_ready, cluster_view.is_alone)
        });
        if !has_same_members {
            self.placement = Placement::default();
        }
        self.cluster_view = Some(cluster_view);
        self
    }

    /// A token that changes with the definitions, owners or members, which determine where history is stored.
    #[must_use]
    pub const fn placement(&self) -> &Placement {
        &self.placement
    }

    /// The slots whose row or owners differ from those in `old`. Skips the chunks that both share.
    fn changed_since<'a>(&'a self, old: &'a Self) -> impl Iterator<Item = Slot> + 'a {
        let is_shared = move |first: usize| {
            let owners = |view: &Self| view.owners.get(first / CHUNK).map(Arc::as_ptr);
            self.rows.shares(first / rows::CHUNK, &old.rows) && owners(self) == owners(old)
        };
        let firsts = (0..self.rows.capacity().max(old.rows.capacity())).step_by(rows::CHUNK);
        firsts
            .filter(move |first| !is_shared(*first))
            .flat_map(|first| first..first + rows::CHUNK)
            .map(|at| Slot(at as u32))
            .filter(move |&slot| match (self.row(slot), old.row(slot)) {
                (Some(row), Some(was)) => {
                    !row.is_clone_of(was) || self.owned(slot) != old.owned(slot)
                }
                (row, was) => row.is_some() || was.is_some(),
            })
    }

    #[doc(hidden)] // public for the tests of `history`
    pub fn with_pauses(mut self, changed: Option<Arc<Pauses>>) -> Self {
        self.pauses = changed.unwrap_or(self.pauses);
        self
    }

    #[must_use]
    pub const fn pauses(&self) -> &Arc<Pauses> {
        &self.pauses
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.by_name.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    #[must_use]
    pub const fn counts(&self) -> Counts {
        self.counts
    }

    fn at(&self, slot: Slot) -> &Row {
        self.row(slot)
            .expect("the list by name holds only slots with a row")
    }

    #[must_use]
    pub fn state(&self, slot: Slot) -> Option<State> {
        self.row(slot).map(Row::state)
    }

    #[must_use]
    pub fn is_outage(&self, slot: Slot) -> bool {
        self.row(slot).is_some_and(Row::is_outage)
    }

    /// The row in `slot`, which may belong to a target that has since been deleted.
    pub fn row(&self, slot: Slot) -> Option<&Row> {
        self.rows.get(slot)
    }

    /// This view with `changes` applied; `None` removes a row. Each affected chunk is copied once.
    #[doc(hidden)] // public for the tests of `history`
    pub fn with(
        &self,
        version: Version,
        changes: impl IntoIterator<Item = (Slot, Option<Row>)>,
    ) -> Self {
        self.settled(version, changes, &Rows::default(), &BTreeSet::new())
    }

    /// Like [`Self::with`], but shares the chunks listed in `chunks` with the node's `rows` instead of
    /// copying them. Every change in those chunks must be ready for readers to see.
    pub(crate) fn settled(
        &self,
        version: Version,
        changes: impl IntoIterator<Item = (Slot, Option<Row>)>,
        rows: &Rows,
        chunks: &BTreeSet<usize>,
    ) -> Self {
        let mut next = self.clone();
        next.version = version;

        let mut renamed = Vec::new();
        let mut retitled = Vec::new();
        let mut is_redefined = false;
        // The last change of each slot wins.
        let changes: BTreeMap<Slot, Option<Row>> = changes.into_iter().collect();
        for (slot, row) in changes {
            let old = self.row(slot);

            if let Some(old) = old.filter(|row| row.zone().is_none()) {
                next.counts.remove(old.state());
            }
            if let Some(new) = row.as_ref().filter(|row| row.zone().is_none()) {
                next.counts.add(new.state());
            }

            if old.map(Row::packed) != row.as_ref().map(Row::packed) {
                is_redefined = true;
                if old.and_then(names::title_key) != row.as_ref().and_then(names::title_key) {
                    retitled.push(slot);
                }
            }
            if old.map(Row::name) != row.as_ref().map(Row::name) {
                renamed.push(slot);
            }

            if !chunks.contains(&place(slot).0) {
                next.rows.set(slot, row);
            }
        }

        for &chunk in chunks {
            next.rows.take_chunk(chunk, rows);
        }

        if is_redefined {
            next.index = index::Index::default();
            next.placement = Placement::default();
        }
        next.update_names(self, &renamed, &retitled);
        next
    }

    #[cfg(test)]
    pub(crate) fn shared_with(&self, rows: &Rows) -> usize {
        self.rows.shared_with(rows)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::targets::testing::definition;
    use model::Source;
    use model::Status;

    fn row(slot: u32, name: &str, state: State) -> (Slot, Option<Row>) {
        let status = Status {
            state,
            ..Status::new(Wall(0))
        };
        let origin = (Source::File, false);
        let row = OpenRow::new(Slot(slot), definition(name), origin, status, None);
        (Slot(slot), Some(row.row().clone()))
    }

    fn names<'a>(rows: impl Iterator<Item = &'a Row>) -> Vec<&'a str> {
        rows.map(|row| row.name()).collect()
    }

    #[test]
    fn rows_are_sorted_by_name_and_can_start_after_a_name() {
        let view = View::empty().with(
            Version::default(),
            [
                row(0, "cat", State::Up),
                row(70, "ant", State::Down),
                row(3, "bee", State::Up),
            ],
        );
        assert_eq!(names(view.rows(None)), ["ant", "bee", "cat"]);
        assert_eq!(names(view.rows(Some("ant"))), ["bee", "cat"]);
        assert_eq!(names(view.rows(Some("b"))), ["bee", "cat"]);
        assert_eq!(names(view.rows(Some("zoo"))), [""; 0]);
        assert_eq!(view.get("bee").map(|r| r.slot), Some(Slot(3)));
        assert_eq!(view.get("dog"), None);
    }

    #[test]
    fn changing_a_row_copies_only_its_chunk() {
        let old = View::empty().with(
            Version::default(),
            [row(0, "a", State::Up), row(64, "b", State::Up)],
        );
        let new = old.with(Version::default(), [row(64, "b", State::Down)]);
        // The views share two of three chunks: the chunk of "a" and the empty chunk after it.
        assert_eq!(new.shared_with(&old.rows), 2);
        assert!(Arc::ptr_eq(&old.by_name, &new.by_name));
        assert_eq!(old.get("b").map(|r| r.state()), Some(State::Up));
        assert_eq!(new.get("b").map(|r| r.state()), Some(State::Down));
    }

    #[test]
    fn a_view_that_shares_the_nodes_chunks_has_correct_counts_and_names() {
        let mut rows = Rows::default();
        let old = View::empty().with(Version::default(), [row(0, "a", State::Up)]);
        rows.set(Slot(0), row(0, "b", State::Down).1);
        rows.set(Slot(40), row(40, "c", State::Up).1);
        let changes = [
            row(0, "a", State::Paused),
            row(0, "b", State::Down),
            row(40, "c", State::Up),
        ];
        let chunks = BTreeSet::from([0, 1]);
        let new = old.settled(Version::default(), changes, &rows, &chunks);
        assert_eq!((new.shared_with(&rows), new.rows == rows), (2, true));
        assert_eq!(names(new.rows(None)), ["b", "c"]);
        let counts = new.counts();
        assert_eq!((counts.up, counts.down, counts.total()), (1, 1, 2));
        assert_eq!((old.counts().up, names(old.rows(None))), (1, vec!["a"]));
    }

    #[test]
    fn the_counts_by_state_are_updated_when_rows_change_or_are_removed() {
        let view = View::empty().with(
            Version::default(),
            [row(0, "a", State::Up), row(1, "b", State::Up)],
        );
        assert_eq!(
            view.counts(),
            Counts {
                up: 2,
                ..Counts::default()
            }
        );
        let view = view.with(
            Version::default(),
            [row(0, "a", State::Down), (Slot(1), None)],
        );
        assert_eq!(
            view.counts(),
            Counts {
                down: 1,
                ..Counts::default()
            }
        );
        assert_eq!(view.len(), 1);
        assert_eq!(view.counts().total(), 1);
    }
}
