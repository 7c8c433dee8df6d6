//! Writes the difference between a list and the stored definitions.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::Duration;
use discovery::Defined;
use discovery::config::Discovery;
use health::{Definition, Row, Source};
use tokio::task::{JoinError, JoinSet};

use crate::handle::{NodeHandle, PutOutcome, QUEUE_CAPACITY, RequestError, found_by};

/// The minimum number of concurrent writes, which share one disk flush.
const CONCURRENCY_MIN: usize = 256;
/// The maximum for long lists: a quarter of the driver's queue.
const CONCURRENCY_MAX: usize = QUEUE_CAPACITY / 4;

type Written = Result<(), String>;

enum Change {
    Define(Box<Definition>),
    Remove(Arc<str>),
}

/// Stores `defined` and removes the list's other targets. Returns the first error.
pub(super) async fn write(
    handle: &Arc<NodeHandle>,
    source: &Discovery,
    defined: Defined,
) -> Written {
    let list = &*source.name;
    let targets = defined.targets.len();
    let changes = changes(handle, source, defined);
    if changes.is_empty() {
        return Ok(());
    }

    let removed = changes
        .iter()
        .filter(|one| matches!(one, Change::Remove(_)));
    let removed = removed.count();
    let changed = changes.len() - removed;

    let written = apply_all(handle, changes).await;
    tracing::info!(
        event = "discovery_updated",
        list,
        targets,
        changed,
        removed,
        "updated discovered targets"
    );
    written
}

/// Removes the targets of every list for which `is_removed` returns true.
pub(super) async fn sweep(handle: &Arc<NodeHandle>, is_removed: impl Fn(&str) -> bool) {
    let view = handle.view_owned();
    let mut removed_lists = BTreeMap::new();
    let mut names = Vec::new();
    for row in view.rows(None).filter(|row| row.source == Source::Api) {
        // Discovered names start with the list's name, so most rows need no label lookup.
        let Some((list, _)) = row.name().split_once('/') else {
            continue;
        };
        let definition = row.definition();
        if found_by(&definition) != Some(list) || definition.node().is_some() {
            continue;
        }
        if *removed_lists
            .entry(list.to_owned())
            .or_insert_with(|| is_removed(list))
        {
            names.push(row.shared_name());
        }
    }
    remove(handle, names).await;
}

/// Removes targets that no source maintains any more.
pub(super) async fn remove(handle: &Arc<NodeHandle>, names: Vec<Arc<str>>) {
    let changes = Vec::from_iter(names.into_iter().map(Change::Remove));
    if !changes.is_empty() {
        tracing::info!(
            event = "discovery_removed",
            removed = changes.len(),
            "deleting the targets of removed discovery sources"
        );
        // The next sweep repeats what fails.
        let _ = apply_all(handle, changes).await;
    }
}

fn changes(handle: &NodeHandle, source: &Discovery, mut defined: Defined) -> Vec<Change> {
    let view = handle.view();
    let list = &*source.name;
    let prefix = format!("{list}/");
    let rows = view.rows(Some(&prefix));
    let mut changes = Vec::new();
    for row in rows.take_while(|row| row.name().starts_with(&prefix)) {
        match defined.targets.remove(row.name()) {
            Some(new) if is_changed(row, &new) => changes.push(Change::Define(Box::new(new))),
            Some(_) => {}
            None if row.source != Source::Api || found_by(&row.definition()) != Some(list) => {}
            None if super::per_node::is_foreign(handle, &view, row) => {}
            None if !defined.keeps(row.name()) => changes.push(Change::Remove(row.shared_name())),
            None if row.definition().networks != source.networks => {
                let mut kept = Definition::clone(&row.definition());
                kept.networks.clone_from(&source.networks);
                changes.push(Change::Define(Box::new(kept)));
            }
            None => {}
        }
    }

    let new = defined.targets.into_values();
    changes.extend(new.map(|new| Change::Define(Box::new(new))));
    changes
}

/// A target of the config file takes precedence over a discovered one with the same name.
fn is_changed(row: &Row, new: &Definition) -> bool {
    row.source == Source::Api && *row.definition() != *new
}

async fn apply_all(handle: &Arc<NodeHandle>, changes: Vec<Change>) -> Written {
    // Every flush publishes a view at a cost that grows with the targets, so batches grow too.
    let concurrency = (changes.len() / 40).clamp(CONCURRENCY_MIN, CONCURRENCY_MAX);
    let mut pending = JoinSet::new();
    let mut written = Ok(());
    let flatten =
        |joined: Result<Written, JoinError>| joined.map_err(|it| it.to_string()).flatten();
    for change in changes {
        if pending.len() >= concurrency
            && let Some(joined) = pending.join_next().await
        {
            written = written.and(flatten(joined));
        }
        pending.spawn(apply(Arc::clone(handle), change));
    }
    while let Some(joined) = pending.join_next().await {
        written = written.and(flatten(joined));
    }
    written
}

/// Returns the error of a put that has failed. A target of the config file takes precedence, which
/// is no error.
fn check_put(outcome: PutOutcome) -> Written {
    match outcome {
        PutOutcome::Created(_) | PutOutcome::Replaced(_) | PutOutcome::FromFile => Ok(()),
        PutOutcome::Full => Err("the limit on targets is reached".to_owned()),
        PutOutcome::Refused(why) => Err(why),
    }
}

async fn apply(handle: Arc<NodeHandle>, change: Change) -> Written {
    loop {
        let response = match &change {
            Change::Define(definition) => handle.put((**definition).clone()).await.map(check_put),
            Change::Remove(name) => handle.delete(name).await.map(|_| Ok(())),
        };
        match response {
            Ok(written) => return written,
            Err(RequestError::Busy) => tokio::time::sleep(Duration::from_millis(50)).await,
            // The change is in effect even if the disk fails, which has its own warning.
            Err(RequestError::Disk) => return Ok(()),
            Err(error) => return Err(error.to_string()),
        }
    }
}
