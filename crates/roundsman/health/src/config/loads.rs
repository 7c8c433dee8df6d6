//! Computes the diff of each [`Load`] in slices, and reports it once the load is in effect.
//!
//! Every load is reported once, in the order of arrival; a superseded one when the newer one is in effect.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::Version;
use model::Targets;
use model::file::Order;

use super::{ConfigSync, Effect, file_row, is_durable};
use crate::context::Context;
use crate::view::Diff;

/// One reading of the config file, whose changes have not been reported yet.
#[derive(Debug)]
pub(super) struct Load {
    comparison: Option<Comparison>,
    /// `None` if the load changes no target.
    diff: Option<Diff>,
    /// Whether to hold back the diff until no update or revision of the targets is in progress.
    awaits_targets: bool,
    /// The store's latest write when the targets took effect. The diff waits until that write is on disk.
    last_write: Option<Version>,
}

impl Load {
    /// `changes` is the file's new list of targets, or `None` if the load changes no target.
    pub(super) fn new(changes: Option<Targets>, awaits_targets: bool) -> Self {
        Self {
            comparison: changes.map(|targets| Comparison {
                targets,
                ..Comparison::default()
            }),
            diff: None,
            awaits_targets,
            last_write: None,
        }
    }

    pub(super) const fn is_comparing(&self) -> bool {
        self.comparison.is_some()
    }

    /// Continues the comparison, and returns whether it is complete.
    pub(super) fn compare(&mut self, cx: &mut Context<'_>) -> bool {
        while let Some(comparison) = &mut self.comparison {
            if !cx.cluster.slice.take_read() {
                return false;
            }
            if !comparison.visit_row(cx) && !comparison.visit_target(cx) {
                self.diff = self.comparison.take().map(Comparison::finish);
            }
        }
        true
    }
}

/// Computes a diff in two passes: over the rows for removed targets, then over the file for the others.
#[derive(Debug, Default)]
struct Comparison {
    targets: Targets,
    next_slot: usize,
    next_target: usize,
    removed: BTreeSet<Arc<str>>,
    /// Targets whose removal from the file uncovers a definition from the API. They count as changed instead
    /// of removed. Only a node that has never been in a cluster fills this set.
    uncovered: BTreeSet<Arc<str>>,
    diff: Diff,
}

impl Comparison {
    /// Records the next row if its target was removed. Returns `false` if no row is left.
    fn visit_row(&mut self, cx: &Context<'_>) -> bool {
        if self.next_slot >= cx.targets.rows().capacity() {
            return false;
        }
        let row = file_row(cx, self.next_slot);
        if let Some(row) = row.filter(|row| !self.targets.contains(row.name())) {
            let is_in_api = row.shadowed() || cx.targets.is_set_aside(row.slot);
            if cx.members().is_sole && is_in_api {
                self.uncovered.insert(row.shared_name());
            } else {
                self.removed.insert(row.shared_name());
            }
        }
        self.next_slot += 1;
        true
    }

    /// Compares the file's next target, unless none is left. In a cluster, one that only the API has counts
    /// as added.
    fn visit_target(&mut self, cx: &Context<'_>) -> bool {
        let is_sole = cx.members().is_sole;
        let order = if is_sole { Order::File } else { Order::Name };
        let Some((name, content)) = self.targets.get(order, self.next_target) else {
            return false;
        };
        let of_api = || {
            let entry = cx.known(name).filter(|_| is_sole)?;
            Some(cx.row(entry.slot).packed().into())
        };
        match cx.targets.file_content(name).or_else(of_api) {
            None => self.diff.added.push(name.into()),
            Some(current) if *current == *content => self.diff.unchanged += 1,
            Some(_) => self.diff.changed.push(name.into()),
        }
        self.next_target += 1;
        true
    }

    fn finish(mut self) -> Diff {
        self.diff.changed.splice(..0, self.uncovered);
        self.diff.removed = Vec::from_iter(self.removed);
        self.diff
    }
}

impl ConfigSync {
    /// Reports the loads that are in effect. Call it after all other effects of a turn.
    pub(crate) fn report_loads(&mut self, cx: &mut Context<'_>) {
        let is_changing = self.update.is_some()
            || self.publisher.awaited.is_some()
            || self.files.revisions.is_pending();
        let is_done = |load: &mut Load| {
            if load.is_comparing() || load.awaits_targets && is_changing {
                return false;
            }
            load.last_write = load.last_write.or(cx.cluster.store.version());
            !load.awaits_targets || load.last_write.is_none_or(|last| is_durable(cx, last))
        };
        while let Some(load) = self.loads.pop_front_if(is_done) {
            let diff = load.diff.unwrap_or_else(|| Diff {
                unchanged: cx.targets.catalogue().in_file(),
                ..Diff::default()
            });
            self.effects.push(Effect::Loaded(diff));
        }
    }
}
