//! What a list has, against what is defined: the difference is written.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::Duration;
use discovery::config::Discovery;
use health::{Answer, Definition, Row, Source, View};
use tokio::task::JoinSet;

use crate::handle::{NodeHandle, QUEUE_CAPACITY, RequestError, found_by};

/// Writes under way at once; the disk takes many with one flush.
const AT_ONCE: usize = 256;
/// The same for long lists; a quarter of the driver's queue.
const AT_ONCE_MAX: usize = QUEUE_CAPACITY / 4;

enum Change {
    Define(Box<Definition>),
    Remove(Arc<str>),
}

/// Defines what the list has and takes away what it has no more; whether all of it is written.
pub(super) async fn write(
    handle: &Arc<NodeHandle>,
    source: &Discovery,
    defined: BTreeMap<Arc<str>, Definition>,
    is_partial: bool,
) -> bool {
    let (list, targets) = (&*source.name, defined.len());
    let changes = changes(&handle.view.load(), source, defined, is_partial);
    if changes.is_empty() {
        return true;
    }
    let removed = changes
        .iter()
        .filter(|one| matches!(one, Change::Remove(_)));
    let removed = removed.count();
    let changed = changes.len() - removed;
    let is_written = carry_out(handle, changes).await;
    tracing::info!(list, targets, changed, removed, "targets found");
    is_written
}

/// Takes away all targets of lists that are `over`.
pub(super) async fn sweep(handle: &Arc<NodeHandle>, is_over: impl Fn(&str) -> bool) {
    let view = handle.view.load_full();
    let mut over = BTreeMap::new();
    let mut changes = Vec::new();
    for row in view.rows(None).filter(|row| row.source == Source::Api) {
        // The name begins with the list's: most are passed over without looking at their labels.
        let Some((list, _)) = row.name().split_once('/') else {
            continue;
        };
        if found_by(&row.definition()) != Some(list) {
            continue;
        }
        if *over.entry(list.to_owned()).or_insert_with(|| is_over(list)) {
            changes.push(Change::Remove(row.title()));
        }
    }
    if !changes.is_empty() {
        tracing::info!(removed = changes.len(), "the config has their list no more");
        carry_out(handle, changes).await;
    }
}

fn changes(
    view: &View,
    source: &Discovery,
    mut defined: BTreeMap<Arc<str>, Definition>,
    is_partial: bool,
) -> Vec<Change> {
    let list = &*source.name;
    let prefix = format!("{list}/");
    let rows = view.rows(Some(&prefix));
    let mut changes = Vec::new();
    for row in rows.take_while(|row| row.name().starts_with(&prefix)) {
        match defined.remove(row.name()) {
            Some(new) if is_changed(row, &new) => changes.push(Change::Define(Box::new(new))),
            Some(_) => {}
            None if row.source != Source::Api || found_by(&row.definition()) != Some(list) => {}
            None if !is_partial => changes.push(Change::Remove(row.title())),
            None if row.definition().networks != source.networks => {
                let mut kept = Definition::clone(&row.definition());
                kept.networks.clone_from(&source.networks);
                changes.push(Change::Define(Box::new(kept)));
            }
            None => {}
        }
    }
    let new = defined.into_values();
    changes.extend(new.map(|new| Change::Define(Box::new(new))));
    changes
}

/// Of a name that the config file has, that counts.
fn is_changed(row: &Row, new: &Definition) -> bool {
    row.source == Source::Api && *row.definition() != *new
}

async fn carry_out(handle: &Arc<NodeHandle>, changes: Vec<Change>) -> bool {
    // Every flush publishes a view at a cost that grows with the targets, so batches grow too.
    let at_once = (changes.len() / 40).clamp(AT_ONCE, AT_ONCE_MAX);
    let mut under_way = JoinSet::new();
    let mut is_written = true;
    for change in changes {
        if under_way.len() >= at_once {
            is_written &= matches!(under_way.join_next().await, Some(Ok(true)));
        }
        under_way.spawn(one(Arc::clone(handle), change));
    }
    while let Some(written) = under_way.join_next().await {
        is_written &= matches!(written, Ok(true));
    }
    is_written
}

async fn one(handle: Arc<NodeHandle>, change: Change) -> bool {
    loop {
        let answer = match &change {
            Change::Define(definition) => {
                let answer = handle.put((**definition).clone()).await;
                answer.map(|answer| answer.unwrap_or(Answer::NotFound))
            }
            Change::Remove(name) => handle.delete(name).await,
        };
        match answer {
            Err(RequestError::Busy) => tokio::time::sleep(Duration::from_millis(50)).await,
            Err(_) | Ok(Answer::Full) => return false,
            Ok(_) => return true,
        }
    }
}
