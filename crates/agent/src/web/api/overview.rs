//! Aggregate counts over all targets, in total and by group.
//!
//! An overview costs a pass over all targets, so it is cached. Lists reuse it for a time that grows
//! with the number of targets, which keeps its share of their cost constant.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use base::{Duration, Time};
use health::{Counts, Row, View};

use crate::handle::NodeHandle;

/// The minimum cache lifetime.
const MAX_AGE: Duration = Duration::from_millis(250);
/// How long lists reuse an overview, per target: 5 s at 100,000 targets.
const MAX_AGE_PER_TARGET: Duration = Duration::from_micros(50);

#[derive(Debug)]
pub(crate) struct Overview {
    /// The view that was counted.
    pub(crate) view: Arc<View>,
    /// When the pass ended. Counted from its start, a slow pass would expire at once.
    at: Time,
    /// Targets by the state that is shown.
    pub(crate) counts: Counts,
    /// Targets whose check is overdue.
    pub(crate) stale: usize,
    /// Failing targets without a quorum. Their state is `unknown`, but the UI shows them as
    /// outages.
    pub(crate) unconfirmed: usize,
    /// Targets that no live node checks.
    pub(crate) unowned: usize,
    /// By name; targets without a group last.
    pub(crate) groups: Vec<Group>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Group {
    /// `None` for the targets without one.
    pub(crate) name: Option<Arc<str>>,
    pub(crate) counts: Counts,
    pub(crate) stale: usize,
    pub(crate) unconfirmed: usize,
}

/// How old an overview may be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Freshness {
    /// 250 ms, or longer above 5,000 targets, even if a target has changed its state since.
    Recent,
    /// Computed from the current view. Which targets are stale may be up to 250 ms old.
    ThisView,
}

#[derive(Debug, Default)]
pub(super) struct OverviewCache(Mutex<Option<Arc<Overview>>>);

impl OverviewCache {
    pub(super) fn get(&self, handle: &NodeHandle, freshness: Freshness) -> Arc<Overview> {
        let mut cached = self.0.lock().expect("the lock is not poisoned");
        let (view, now) = (handle.view.load_full(), handle.clock.now());
        if let Some(last) = cached.as_ref()
            && last.is_valid(&view, now, freshness)
        {
            return Arc::clone(last);
        }
        let made = Arc::new(Overview::of(handle, view, now));
        *cached = Some(Arc::clone(&made));
        made
    }
}

/// Whether no live node checks `row`.
pub(super) fn is_unowned(view: &View, row: &Row, now: Time) -> bool {
    let freshness = view.freshness(row, now);
    freshness.map_or_else(|| row.has_no_live_node(), |freshness| !freshness.is_owned)
}

impl Overview {
    pub(crate) fn outages(&self) -> usize {
        self.view.counts().down + self.unconfirmed
    }

    fn is_valid(&self, view: &Arc<View>, now: Time, freshness: Freshness) -> bool {
        let age = now.since(self.at);
        let targets = self.view.len().min(view.len()) as u32;
        match freshness {
            Freshness::Recent => age <= MAX_AGE.max(MAX_AGE_PER_TARGET * targets),
            Freshness::ThisView => age <= MAX_AGE && Arc::ptr_eq(&self.view, view),
        }
    }

    fn of(handle: &NodeHandle, view: Arc<View>, now: Time) -> Self {
        let (mut stale, mut unowned, mut unconfirmed) = (0, 0, 0);
        let mut groups: BTreeMap<Option<&str>, Group> = BTreeMap::new();
        let mut counts = Counts::default();
        for row in view.rows(None) {
            let state = handle.state(row, now);
            counts.add(state);
            let is_stale = usize::from(handle.is_stale(row, now));
            let group = groups.entry(row.group()).or_default();
            group.counts.add(state);
            group.stale += is_stale;
            stale += is_stale;
            let is_unconfirmed = usize::from(row.is_unconfirmed());
            group.unconfirmed += is_unconfirmed;
            unconfirmed += is_unconfirmed;
            unowned += usize::from(is_unowned(&view, row, now));
        }
        let ungrouped = groups.remove(&None).map(|counted| (None, counted));
        let groups = groups
            .into_iter()
            .chain(ungrouped)
            .map(|(name, group)| Group {
                name: name.map(Arc::from),
                ..group
            })
            .collect();
        Self {
            view,
            at: handle.clock.now(),
            counts,
            stale,
            unconfirmed,
            unowned,
            groups,
        }
    }
}

#[cfg(test)]
mod tests {
    use base::{Slot, Version, Wall};
    use health::{Definition, OpenRow, Rule, Source, Status};

    use super::*;

    fn row(n: u32) -> OpenRow {
        let definition = Definition {
            name: format!("t{n:05}").into(),
            probe: health::ProbeSpec::http_get("http://db.example/"),
            interval: Duration::from_secs(10),
            timeout: Duration::from_secs(2),
            rule: Rule::default(),
            confirm: 0,
            paused: false,
            labels: Box::default(),
            group: None,
            alerting: None,
            networks: None,
            from: None,
        };
        let status = Status::new(Wall(0));
        OpenRow::new(
            Slot(n),
            definition.into(),
            (Source::File, false),
            status,
            None,
        )
    }

    #[test]
    fn the_targets_visited_per_page_do_not_grow_with_the_fleet() {
        for targets in [5_000, 30_000] {
            let view = View::of(Version::default(), (0..targets).map(row).collect());
            let mut overview = Overview {
                view: Arc::new(view.clone()),
                at: Time::ZERO,
                counts: Counts::default(),
                stale: 0,
                unconfirmed: 0,
                unowned: 0,
                groups: Vec::new(),
            };
            let (newer_view, mut visited) = (Arc::new(view), 0);
            // A thousand pages, 20 ms apart.
            for now in (0..1_000).map(|page| Time(page * 20_000)) {
                if !overview.is_valid(&newer_view, now, Freshness::Recent) {
                    overview.at = now;
                    visited += targets;
                }
            }
            assert!((300..=400).contains(&(visited / 1_000)), "{visited}");
        }
    }
}
