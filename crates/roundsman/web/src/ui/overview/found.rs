//! The targets that match the filter of the overview page, and one page of them in any order.

use std::ops::Range;
use std::sync::Arc;

use agent::handle::NodeHandle;
use agent::handle::latency::last_known;
use base::Duration;
use health::{Flags, Group, Overview, Push, Row, State, View};
use service::state::overview::Freshness;
use service::targets::filter::Filter;
use service::targets::inventory::Inventory;

use super::options::{Column, Order};
use crate::state::AppState;

/// How many values [`rank`] has.
pub(super) const RANKS: usize = 5;
const UP: usize = 3;
/// The most targets that are sorted without regard to case. A longer list is read from the view's indexes, in
/// which capitals come first, so that a page of a large fleet needs no sort.
pub(super) const CASELESS_MAX: usize = 10_000;

/// In a fleet beyond [`CASELESS_MAX`], the largest group that is still sorted by title.
const SORTED_GROUP_MAX: usize = 200;

/// Worst first: outages, unknown, stale, up and paused.
pub(super) const fn rank(flags: Flags) -> usize {
    match flags.stored_state() {
        State::Unknown if !flags.is_outage() => 1,
        State::Down | State::Unknown => 0,
        State::Up if flags.is_stale() => 2,
        State::Up => UP,
        State::Paused => 4,
    }
}

/// The latency that the list shows. A heartbeat has none, unless its job reports one.
pub(super) fn latency(handle: &NodeHandle, row: &Row) -> Option<Duration> {
    last_known(handle, row).filter(|it| !it.is_zero() || row.probe_tag() != Push::TAG)
}

/// All targets at one time.
#[derive(Clone, Debug)]
pub(super) struct Fleet {
    app: Arc<AppState>,
    pub(super) overview: Arc<Overview>,
    pub(super) inventory: Arc<Inventory>,
}

impl Fleet {
    pub(super) async fn of(app: &Arc<AppState>) -> Self {
        let inventory = app.inventories.get(&app.handle).await;
        Self {
            app: Arc::clone(app),
            overview: app.overview(Freshness::ThisView),
            inventory,
        }
    }

    /// Calls `read` with the matching targets. That happens on another thread if the filter needs a
    /// pass over the rows, or if `read` does.
    pub(super) async fn find<T: Send + 'static>(
        &self,
        filter: &Filter,
        reads_all: bool,
        read: impl FnOnce(&Found<'_>) -> T + Send + 'static,
    ) -> T {
        if filter.is_by_state_only() && !reads_all {
            return read(&Found::of(self, filter));
        }
        let permit = Arc::clone(&self.app.searches).acquire_owned().await;
        let fleet = self.clone();
        let filter = filter.clone();
        let task = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            read(&Found::of(&fleet, &filter))
        });
        task.await.expect("a search does not panic")
    }

    /// All matching targets by name, or their number if it exceeds `limit`.
    pub(super) async fn all(&self, filter: &Filter, limit: usize) -> Result<Vec<Row>, usize> {
        let read = move |found: &Found<'_>| match found.count() {
            count if count > limit => Err(count),
            _ => Ok(found.by_name().map(|(row, _)| row.clone()).collect()),
        };
        self.find(filter, false, read).await
    }
}

pub(super) type Rows<'a, 'b> = Box<dyn Iterator<Item = (&'a Row, Flags)> + 'b>;

#[derive(Debug)]
pub(super) struct Found<'a> {
    pub(super) fleet: &'a Fleet,
    filter: &'a Filter,
    /// The result of a search, by name. `None` if the flags decide, so that only the shown rows are read.
    listed: Option<Vec<(&'a Row, Flags)>>,
}

impl<'a> Found<'a> {
    fn of(fleet: &'a Fleet, filter: &'a Filter) -> Self {
        let app = &fleet.app;
        let overview = &fleet.overview;
        let search = || {
            let addresses =
                (filter.has_search()).then(|| app.inventories.addresses(&overview.view));
            let addresses = addresses.unwrap_or_default();
            let now = app.handle.clock().now();
            let rows = filter.candidates(&overview.view, None);
            let rows = rows.map(|row| (row, overview.flags(row)));
            let rows = rows.filter(|(row, flags)| {
                filter.admits(*flags) && filter.describes(&app.handle, row, now, &addresses)
            });
            by_title(&overview.view, rows)
        };
        Self {
            fleet,
            filter,
            listed: (!filter.is_by_state_only()).then(search),
        }
    }

    pub(super) fn count(&self) -> usize {
        let by_flags = || (self.fleet.overview).count(&|flags| self.filter.admits(flags));
        self.listed.as_ref().map_or_else(by_flags, Vec::len)
    }

    pub(super) fn is_unfiltered(&self) -> bool {
        *self.filter == Filter::default()
    }

    pub(super) fn by_name(&self) -> Rows<'a, '_> {
        self.with_rank(None)
    }

    /// The targets at these positions of `order`.
    pub(super) fn page(&self, order: Order, range: Range<usize>) -> Vec<Row> {
        let sign = if order.is_reversed { -1 } else { 1 };
        let rows = match order.column {
            Column::State => self.worst_first(),
            Column::Name => self.by_name(),
            Column::Since => return self.lowest(range, |row| row.since().0.saturating_mul(-sign)),
            Column::Latency => {
                let latency = |row: &Row| latency(&self.fleet.app.handle, row);
                let key =
                    |row: &Row| latency(row).map_or(i64::MAX, |it| sign * it.as_micros() as i64);
                return self.lowest(range, key);
            }
        };
        let first = if order.is_reversed {
            self.count() - range.end
        } else {
            range.start
        };
        let mut page = Vec::from_iter(rows.skip(first).take(range.len()).map(|it| it.0.clone()));
        if order.is_reversed {
            page.reverse();
        }
        page
    }

    /// Selects in linear time, and sorts only `range`. Equal keys are ordered by name.
    fn lowest(&self, range: Range<usize>, key: impl Fn(&Row) -> i64) -> Vec<Row> {
        let rows = self.by_name().enumerate();
        let mut rows = Vec::from_iter(rows.map(|(at, (row, _))| ((key(row), at), row)));
        if range.is_empty() {
            return Vec::new();
        }
        rows.select_nth_unstable_by_key(range.end - 1, |it| it.0);
        rows[..range.end].select_nth_unstable_by_key(range.start, |it| it.0);
        let page = &mut rows[range];
        page.sort_unstable_by_key(|it| it.0);
        page.iter().map(|it| it.1.clone()).collect()
    }

    /// By [`rank`]. Of the targets that are up, those whose last check failed come first, then those with a warning.
    fn worst_first(&self) -> Rows<'a, '_> {
        let rest = (UP..RANKS).flat_map(|rank| self.with_rank(Some(rank)));
        let rest = rest.filter(|(row, flags)| !self.is_lifted(row, *flags));
        Box::new(self.not_up().chain(self.lifted()).chain(rest))
    }

    /// The targets that are down, unknown or stale, in this order.
    pub(super) fn not_up(&self) -> Rows<'a, '_> {
        Box::new((0..UP).flat_map(|rank| self.with_rank(Some(rank))))
    }

    /// The length of [`Self::not_up`] without a filter.
    pub(super) fn count_not_up(&self) -> usize {
        self.fleet.overview.count(&|flags| rank(flags) < UP)
    }

    /// Whether a target is up, but precedes the others because its last check failed or it has a warning.
    fn is_lifted(&self, row: &Row, flags: Flags) -> bool {
        let inventory = &self.fleet.inventory;
        rank(flags) == UP
            && (inventory.failing.contains(row.name()) || inventory.warned.contains(row.name()))
    }

    /// The targets of a group that are neither in [`Self::not_up`] nor in [`Self::lifted`], without a filter.
    pub(super) fn healthy_in(&self, group: &'a Group) -> Rows<'a, '_> {
        let overview = &self.fleet.overview;
        let name = group.name.as_deref();
        let rows = overview
            .view
            .candidates(None, name, &[])
            .filter(move |row| row.group() == name)
            // The index lacks the targets without a group, so the search for those must stop at the last one.
            .take(group.counts.total())
            .map(|row| (row, overview.flags(row)))
            .filter(|(row, flags)| rank(*flags) >= UP && !self.is_lifted(row, *flags));

        if overview.view.len() <= CASELESS_MAX || group.counts.total() <= SORTED_GROUP_MAX {
            Box::new(by_title(&overview.view, rows).into_iter())
        } else {
            Box::new(rows)
        }
    }

    /// The targets that are up although their last check failed, then those with a warning.
    pub(super) fn lifted(&self) -> Vec<(&'a Row, Flags)> {
        let overview = &self.fleet.overview;
        let inventory = &self.fleet.inventory;

        let mut lifted = match &self.listed {
            Some(rows) => Vec::from_iter(
                rows.iter()
                    .copied()
                    .filter(|(row, flags)| self.is_lifted(row, *flags)),
            ),
            None => {
                let names = inventory.failing.union(&inventory.warned);
                let rows = names.filter_map(|name| overview.view.get(name));
                let rows = rows.map(|row| (row, overview.flags(row)));
                by_title(
                    &overview.view,
                    rows.filter(|it| rank(it.1) == UP && self.filter.admits(it.1)),
                )
            }
        };
        lifted.sort_by_key(|it| !inventory.failing.contains(it.0.name()));
        lifted
    }

    fn with_rank(&self, wanted: Option<usize>) -> Rows<'a, '_> {
        let overview = &self.fleet.overview;
        let has_rank = move |flags| wanted.is_none_or(|wanted| rank(flags) == wanted);
        let admits = move |flags| self.filter.admits(flags) && has_rank(flags);
        match &self.listed {
            None if overview.count(&admits) <= CASELESS_MAX => {
                Box::new(by_title(&overview.view, overview.rows(None, &admits)).into_iter())
            }
            None if overview.view.titled_rows().len() == 0 => {
                Box::new(overview.rows(None, &admits))
            }
            None => {
                let titled = overview
                    .view
                    .titled_rows()
                    .map(|row| (row, overview.flags(row)));
                let others = overview
                    .rows(None, &admits)
                    .filter(|it| it.0.own_title().is_none())
                    .take(overview.view.len() - overview.view.titled_rows().len());
                Box::new(merge(titled.filter(move |it| admits(it.1)), others))
            }
            Some(rows) => Box::new(rows.iter().copied().filter(move |it| has_rank(it.1))),
        }
    }
}

/// Reorders rows that are sorted by name, so that they are sorted as they are shown.
fn by_title<'a>(
    view: &View,
    rows: impl Iterator<Item = (&'a Row, Flags)>,
) -> Vec<(&'a Row, Flags)> {
    let mut rows = Vec::from_iter(rows);
    if rows.len() <= CASELESS_MAX {
        rows.sort_by_cached_key(|it| it.0.title().to_lowercase());
    } else if view.titled_rows().len() > 0 {
        let mut titled = Vec::from_iter(rows.extract_if(.., |it| it.0.own_title().is_some()));
        titled.sort_by_cached_key(|it| it.0.title());
        return merge(titled.into_iter(), rows.into_iter()).collect();
    }
    rows
}

/// Merges targets that are sorted by title with targets that have none.
fn merge<'a>(
    titled: impl Iterator<Item = (&'a Row, Flags)>,
    others: impl Iterator<Item = (&'a Row, Flags)>,
) -> impl Iterator<Item = (&'a Row, Flags)> {
    let mut titled = titled.map(|it| (it.0.title(), it)).peekable();
    let mut others = others.peekable();
    std::iter::from_fn(move || {
        let is_next = |(title, _): &(&str, _)| others.peek().is_none_or(|it| *title < it.0.name());
        titled
            .next_if(is_next)
            .map(|it| it.1)
            .or_else(|| others.next())
    })
}
