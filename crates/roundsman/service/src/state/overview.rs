//! Shares the counts over all targets between requests.
//!
//! Updating them costs a few nanoseconds per target. Lists reuse them for a time that grows with the
//! number of targets, which keeps their share of a list's cost constant.

use std::sync::{Arc, Mutex};

use agent::handle::NodeHandle;
use base::{Duration, Time};
use health::{Overview, View};

/// The minimum cache lifetime.
const MAX_AGE: Duration = Duration::from_millis(250);
/// How long lists reuse an overview, per target: 5 s at 100,000 targets.
const MAX_AGE_PER_TARGET: Duration = Duration::from_micros(50);

/// How old an overview may be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// 250 ms, or longer above 5,000 targets, even if a target has changed its state since.
    Recent,
    /// Computed from the current view. Which targets are stale may be up to 250 ms old.
    ThisView,
}

/// The last overview, and when it was complete. Dated from its start, a slow one would expire at once.
#[derive(Debug, Default)]
pub(super) struct OverviewCache(Mutex<Option<(Arc<Overview>, Time)>>);

impl OverviewCache {
    pub(crate) fn get(&self, handle: &NodeHandle, freshness: Freshness) -> Arc<Overview> {
        let mut cached = self.0.lock().expect("the lock is not poisoned");
        let view = handle.view_owned();
        let now = handle.clock().now();
        if let Some((last, at)) = cached.as_ref()
            && freshness.allows(&last.view, &view, now.since(*at))
        {
            return Arc::clone(last);
        }
        let made = Arc::new(handle.overview());
        *cached = Some((Arc::clone(&made), handle.clock().now()));
        made
    }
}

impl Freshness {
    fn allows(self, counted: &Arc<View>, current: &Arc<View>, age: Duration) -> bool {
        let targets = counted.len().min(current.len()) as u32;
        match self {
            Self::Recent => age <= MAX_AGE.max(MAX_AGE_PER_TARGET * targets),
            Self::ThisView => age <= MAX_AGE && Arc::ptr_eq(counted, current),
        }
    }
}

#[cfg(test)]
mod tests {
    use base::{Slot, Version, Wall};
    use health::{Definition, OpenRow, Source, Status};

    use super::*;

    fn row(n: u32) -> OpenRow {
        let definition = Definition {
            confirm: 0,
            ..Definition::new(
                &format!("t{n:05}"),
                health::ProbeSpec::http_get("http://db.example/"),
            )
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
            let counted = Arc::new(view.clone());
            let mut counted_at = Time::ZERO;
            let newer_view = Arc::new(view);
            let mut visited = 0;
            // A thousand pages, 20 ms apart.
            for now in (0..1_000).map(|page| Time(page * 20_000)) {
                if !Freshness::Recent.allows(&counted, &newer_view, now.since(counted_at)) {
                    counted_at = now;
                    visited += targets;
                }
            }
            assert!((300..=400).contains(&(visited / 1_000)), "{visited}");
        }
    }
}
