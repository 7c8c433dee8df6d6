//! Reads the uptime of some targets from the ledger, for pages, badges and the uptime API.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use agent::handle::NodeHandle;
use base::Wall;
use health::View;
use history::ledger::{Course, Span, Spans, Status, Timelines};

use crate::incidents::exclusions::Exclusions;

/// What the ledger says about some targets in a range.
#[derive(Debug, Default)]
pub struct Past {
    timelines: Timelines,
    pub(super) status: Status,
    pub(super) exclusions: Exclusions,
    /// The nodes whose records may be missing. It includes this one if its disk has stalled.
    pub silent: BTreeSet<Arc<str>>,
}

impl Past {
    /// `names` are those of targets or of their checks from a zone, and need not exist any longer.
    pub async fn read(
        handle: &Arc<NodeHandle>,
        view: &Arc<View>,
        names: Vec<Arc<str>>,
        range: Span,
    ) -> Self {
        let own = Arc::clone(handle);
        let view = Arc::clone(view);
        let read =
            tokio::task::spawn_blocking(move || Self::read_blocking(&own, &view, &names, range));
        read.await.unwrap_or_else(|_| Self::unreadable(handle))
    }

    /// Like [`Self::read`], on one of Tokio's blocking threads.
    pub(crate) fn read_blocking(
        handle: &NodeHandle,
        view: &View,
        names: &[Arc<str>],
        range: Span,
    ) -> Self {
        if names.is_empty() {
            return Self::default();
        }

        let mut timelines = Timelines::default();
        let rows = Vec::from_iter(names.iter().filter_map(|name| view.find(name)));
        names.iter().for_each(|name| timelines.include(name));
        rows.iter().for_each(|row| timelines.describe(row));
        let Ok(status) = handle.history().read(range, &mut timelines) else {
            return Self::unreadable(handle);
        };

        let mut silent = super::silent(handle, &status, range);
        // If this node's clock is wrong, so is the range.
        if timelines.is_full() || handle.history().totals().clock_offset_ms != 0 {
            silent.insert(Arc::clone(&handle.identity().name));
        }

        let exclusions = Exclusions::of(&handle.items());
        Self {
            timelines,
            status,
            exclusions,
            silent,
        }
    }

    fn unreadable(handle: &NodeHandle) -> Self {
        Self {
            silent: [Arc::clone(&handle.identity().name)].into(),
            ..Self::default()
        }
    }

    /// Records of later times may still arrive.
    pub(super) const fn settled_until(&self) -> Wall {
        self.status.settled_until
    }

    /// A target's course, including the outages that do not count.
    pub(super) fn measured(&self, name: &str) -> Course {
        self.timelines.course_of(name, self.settled_until()).live()
    }

    /// A target's course. That of a zone stays as it was measured, because its outages begin and end at other times.
    #[must_use]
    pub fn course(&self, name: &str) -> Course {
        self.exclusions.apply(name, self.measured(name))
    }

    /// The course of each of a service's targets, with its times in the service.
    pub(crate) fn members<'a>(
        &self,
        targets: &'a BTreeMap<Arc<str>, Spans>,
    ) -> Vec<(Course, &'a Spans)> {
        targets
            .iter()
            .map(|(name, times)| (self.course(name), times))
            .collect()
    }
}
