//! The discovered targets that belong to one node: its containers, and the checks of their labels.
//!
//! Only that node writes and removes them. It may be switched off for weeks, so other nodes remove
//! them only when an operator forgets it.

use std::sync::Arc;

use base::{Duration, Wall};
use config::replicated::DISCOVER;
use discovery::StoredTarget;
use discovery::config::Discovery;
use health::{CheckResult, Definition, InconclusiveReason, Locations, Row, Source, View};

use super::{SWEEP_AFTER, write};
use crate::handle::{NodeHandle, found_by};

/// The result of a check whose daemon does not respond.
const UNABLE: CheckResult = CheckResult::Inconclusive(InconclusiveReason::Unable);

/// Whether this node has the targets that it stored before, and can tell which of them are gone.
pub(super) fn is_ready(handle: &NodeHandle) -> bool {
    handle.is_ready() && handle.view().cluster_view().is_none_or(|it| it.is_ready)
}

/// Whether a target belongs to another node. A standalone node owns all, whatever it was called before.
pub(super) fn is_foreign(handle: &NodeHandle, view: &View, row: &Row) -> bool {
    let is_other = |node: &str| *node != *handle.identity().name;
    view.cluster_view().is_some()
        && row
            .locations()
            .is_some_and(|it| it.node().is_some_and(is_other))
}

/// The source of a discovered target that belongs to a node.
fn source_of(row: &Row) -> Option<&str> {
    let (list, _) = row
        .name()
        .split_once('/')
        .filter(|_| row.source == Source::Api)?;
    row.locations()?.node()?;
    (found_by(&row.definition()) == Some(list)).then_some(list)
}

/// This node's targets of one source.
fn rows<'v>(handle: &NodeHandle, view: &'v View, source: &Discovery) -> Vec<&'v Row> {
    let prefix = format!("{}/", source.name);
    let rows = view
        .rows(Some(&prefix))
        .take_while(|row| row.name().starts_with(&prefix));
    rows.filter(|row| !is_foreign(handle, view, row) && source_of(row).is_some())
        .collect()
}

pub(super) fn stored_targets(handle: &NodeHandle, source: &Discovery) -> Vec<StoredTarget> {
    let view = handle.view();
    let describe = |row: &Row| StoredTarget {
        definition: row.definition(),
        last_result: handle.reading(row).last.map(|last| last.result),
        has_warning: !handle.warnings(row.name()).is_empty(),
    };
    let rows = rows(handle, &view, source);
    rows.into_iter().map(describe).collect()
}

/// Whether the source has containers that are checked, and the daemon has described none of them since `since`.
pub(super) fn lack_results(handle: &NodeHandle, source: &Discovery, since: Wall) -> bool {
    let view = handle.view();
    let mut containers = rows(handle, &view, source);
    containers.retain(|row| !row.is_paused() && probes::needs_node(&row.definition().probe));
    let has_result = |row: &&Row| {
        let last = handle.reading(row).last;
        last.is_some_and(|it| it.at > since && it.result != UNABLE)
    };
    !containers.is_empty() && !containers.iter().any(has_result)
}

/// Removes this node's targets of sources that it no longer has.
pub(super) async fn sweep(handle: Arc<NodeHandle>) {
    loop {
        tokio::time::sleep(SWEEP_AFTER).await;
        let lists = handle.applied().lists_owned();
        if !is_ready(&handle) || !lists.is_applied {
            continue;
        }

        // A source that this node cannot use keeps its targets, whose alert then gives the reason.
        let exists = |list: &str| {
            lists.usable.iter().any(|it| *it.name == *list)
                || handle.applied().get(DISCOVER, list).is_some()
        };
        let view = handle.view_owned();
        let is_removed = |row: &&Row| {
            source_of(row).is_some_and(|it| !exists(it)) && !is_foreign(&handle, &view, row)
        };
        let names = view
            .rows(None)
            .filter(is_removed)
            .map(Row::shared_name)
            .collect();
        drop(view);

        write::remove(&handle, names).await;
        follow_own_name(&handle).await;
        tokio::time::sleep(Duration::from_mins(10)).await;
    }
}

/// Gives the containers that were added through the API the current name of a standalone node, so that
/// they are still its own when it joins a cluster.
async fn follow_own_name(handle: &NodeHandle) {
    let view = handle.view_owned();
    let own = Locations::on_node(&handle.identity().name);
    let is_outdated = |row: &&Row| {
        row.source == Source::Api
            && row
                .locations()
                .is_some_and(|it| it.node().is_some() && it != own)
    };
    let rows = view
        .rows(None)
        .take_while(|_| view.cluster_view().is_none());

    for name in Vec::from_iter(rows.filter(is_outdated).map(Row::shared_name)) {
        let current = handle.view().get(&name).map(Row::definition);
        if let Some(current) = current.filter(|it| probes::needs_node(&it.probe)) {
            let from = Some(own.clone());
            // The next sweep repeats what fails.
            drop(
                handle
                    .put(Definition {
                        from,
                        ..Definition::clone(&current)
                    })
                    .await,
            );
        }
    }
}

impl NodeHandle {
    /// Removes the discovered targets of a node that is gone for good. Returns whether there were any.
    pub async fn remove_discovered_targets_of(self: &Arc<Self>, node: &str) -> bool {
        let view = self.view_owned();
        let is_its = |row: &&Row| {
            row.locations().is_some_and(|it| it.node() == Some(node)) && source_of(row).is_some()
        };
        let names = Vec::from_iter(view.rows(None).filter(is_its).map(Row::shared_name));
        let has_targets = !names.is_empty();
        write::remove(self, names).await;
        has_targets
    }
}
