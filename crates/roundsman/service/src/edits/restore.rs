//! Brings back the version that a change has replaced. That is an ordinary write, which is validated and logged.

use std::sync::Arc;

use agent::handle::changes::{Subject, action_of};
use agent::handle::{NodeHandle, deleted_pages};
use api::LoggedChange;
use base::Duration;
use config_reader::message;
use health::Selector;
use serde_json::Value;
use tokio::task::JoinSet;

use super::Editor;
use super::changes::{read, reader, writer};
use super::{pages, pauses, titles};
use crate::access::Principal;
use crate::change_log::{BELONGINGS, SHOWN_NOTICES, TARGETS, TargetVersion};
use crate::error::{Error, ErrorKind};
use crate::items::{Section, store};
use crate::targets::routing::can_be_named;

/// How long after a deletion its author is offered Undo, in milliseconds.
const OFFERED_FOR: i64 = 120_000;
/// The targets that are written at once.
const BATCH: usize = 100;

fn subject(entry: &LoggedChange) -> (&str, &str, bool) {
    entry.changes.first().map_or(("", "", false), |it| {
        (
            &it.section,
            it.name.as_deref().unwrap_or_default(),
            it.change == "removed",
        )
    })
}

pub fn exists(handle: &NodeHandle, entry: &LoggedChange) -> bool {
    match subject(entry) {
        (TARGETS, name, _) => handle.view().get(name).is_some(),
        (section, name, _) => handle.items().get(section, name).is_some(),
    }
}

/// The deletions of the same action as the entry `id` that have not been undone, newest first. There are none
/// if the action did more than delete, as when a window is renamed.
pub fn deletions(handle: &NodeHandle, id: &str) -> Vec<LoggedChange> {
    let items = handle.items();
    let Some(by) = items.change(id).map(|it| &it.item.by) else {
        return Vec::new();
    };
    let action = action_of(id);
    let entries = items.changes(|it| it.item.by == *by && action_of(it.id) == action);
    let mut found = Vec::from_iter(entries.into_iter().map(|it| read(&items, it)));
    if !found.iter().all(|it| subject(it).2) {
        return Vec::new();
    }
    found.retain(|it| it.restorable && !exists(handle, it));
    found
}

/// What Undo offers to `by`: the [`deletions`] of their latest one, if that is recent.
pub fn offered(handle: &NodeHandle, by: &str) -> Vec<LoggedChange> {
    let items = handle.items();
    let since = handle.clock().wall().0 - OFFERED_FOR;
    let recent =
        items.changes(|it| it.item.at.0 >= since && it.is_deletion() && *it.item.by == *by);
    recent
        .first()
        .map_or_else(Vec::new, |it| deletions(handle, it.id))
}

/// Restores the entry `id`, and returns it with what could not be restored.
pub async fn one(
    editor: &Editor,
    caller: &Principal,
    id: &str,
) -> Result<(LoggedChange, Vec<String>), Error> {
    let items = editor.handle.items_owned();
    let entry = items.change(id).map(|it| read(&items, it));
    let entry = entry.filter(|it| caller.may(reader(it))).ok_or_else(|| {
        Error::not_found(
            message!("there is no change '{id}'")
                .with_advice("it may have been dropped from the log"),
        )
    })?;
    let (mut errors, warnings) = all(editor, caller, std::slice::from_ref(&entry)).await;
    errors.pop().map_or(Ok((entry, warnings)), Err)
}

/// Restores entries that are given newest first. Returns the errors of those that failed, and the warnings.
pub async fn all(
    editor: &Editor,
    caller: &Principal,
    entries: &[LoggedChange],
) -> (Vec<Error>, Vec<String>) {
    let handle = editor.handle();
    let mut errors = Vec::new();
    let mut warnings = Vec::new();
    let mut targets = Vec::new();

    for entry in entries {
        let (section, name, _) = subject(entry);
        let done = match (version(handle, caller, entry), Section::named(section)) {
            (Ok(version), Some(section)) => {
                let restored = item(editor, section, name, version).await;
                restored.map(|more| warnings.extend(more))
            }
            (Ok(version), None) => {
                let version: TargetVersion = serde_json::from_value(version).unwrap_or_default();
                targets.push((Arc::<str>::from(name), version));
                Ok(())
            }
            (Err(error), _) => Err(error),
        };
        errors.extend(done.err());
    }

    let mut defined = Vec::new();
    for batch in targets.chunks(BATCH) {
        let mut tasks = JoinSet::new();
        for (at, (name, version)) in batch.iter().enumerate() {
            let editor = editor.clone();
            let name = Arc::clone(name);
            let settings = version.settings.to_string();
            let pause = version.pause.clone();
            tasks.spawn(async move { (at, target(&editor, &name, &settings, pause).await) });
        }

        let mut results = tasks.join_all().await;
        results.sort_by_key(|it| it.0);
        for (at, result) in results {
            match result {
                Ok(warnings) => defined.push((&batch[at].1, warnings)),
                Err(error) => errors.push(error),
            }
        }
    }

    let places = Vec::from_iter(defined.iter().flat_map(|it| &it.0.places));
    warnings.extend(pages::restore_places(editor, &places).await);
    warnings.extend(defined.into_iter().flat_map(|(_, warnings)| warnings));
    (errors, warnings)
}

fn version(handle: &NodeHandle, caller: &Principal, entry: &LoggedChange) -> Result<Value, Error> {
    let items = handle.items();
    let role = writer(entry);
    let (section, name, is_deletion) = subject(entry);
    let is_known = entry.restorable && (section == TARGETS || Section::named(section).is_some());
    let version = items.version(&entry.id).filter(|_| is_known);
    let Some(mut version) = version.and_then(|it| serde_json::from_str::<Value>(it).ok()) else {
        return Err(Error::conflict(
            message!("this change has no earlier version").with_advice(
                "only edits and deletions of targets, sinks, windows, pages and settings \
                 outside a config file can be restored",
            ),
        ));
    };

    if !caller.may(role) {
        let detail = format!("restoring '{name}' requires the role '{}'", role.name());
        return Err(Error::new(ErrorKind::Forbidden, detail));
    }
    if exists(handle, entry) {
        let detail = message!("'{name}' exists again")
            .with_advice("delete it first to restore the deleted one");
        return if is_deletion {
            Err(Error::conflict(detail))
        } else {
            Ok(version)
        };
    }

    // The version before an edit also brings back what a later deletion has removed.
    let latest = items.latest_change(Subject::new(section, name));
    let deleted = latest.filter(|it| !is_deletion && it.is_deletion());
    let deleted = deleted.and_then(|it| serde_json::from_str::<Value>(items.version(it.id)?).ok());
    for key in BELONGINGS {
        if let Some(value) = deleted.as_ref().and_then(|it| it.get(key)) {
            version[key] = value.clone();
        }
    }
    Ok(version)
}

/// Writes an item, and returns its warnings. A status page shows the notices again that its deletion has withdrawn.
async fn item(
    editor: &Editor,
    section: Section,
    name: &str,
    mut version: Value,
) -> Result<Vec<String>, Error> {
    let handle = editor.handle();
    let by = editor.by();
    let shown = version
        .as_object_mut()
        .and_then(|it| it.remove(SHOWN_NOTICES));
    let saved = editor.put_item_with_effect(section, name, version).await?;
    let withdrawn = handle.items().get(deleted_pages::SECTION, name).cloned();
    if let (Some(Value::Array(shown)), Some(withdrawn)) = (shown, withdrawn) {
        let ids = withdrawn.settings.as_array().into_iter().flatten();
        let others = Value::from_iter(ids.filter(|it| !shown.contains(it)).cloned());
        store(handle, deleted_pages::SECTION, name, Some((&others, by))).await?;
    }
    Ok(saved.warnings)
}

/// Defines a target, and warns of sinks that are gone, of its effect on filters, and if it could not be paused again.
async fn target(
    editor: &Editor,
    name: &Arc<str>,
    settings: &str,
    pause: Option<(Option<i64>, String)>,
) -> Result<Vec<String>, Error> {
    let handle = editor.handle();
    let by = editor.by();
    let definition =
        probes::target::parse_target(name, settings, &|_| None).map_err(Error::refused)?;
    // The usual advice, to choose another name, does not apply here.
    titles::admit(&handle.view(), &definition).map_err(|_| {
        Error::conflict(
            message!(
                "another target now has the name of '{}'",
                definition.title()
            )
            .with_advice("rename or delete that one first"),
        )
    })?;

    let gone = definition
        .notify()
        .iter()
        .filter(|sink| !can_be_named(handle, sink));
    let warning = |sink| {
        format!(
            "'{name}' names '{sink}', which was deleted or receives no alerts; restore that too"
        )
    };
    let mut warnings = Vec::from_iter(gone.map(warning));
    warnings.extend(super::targets::effect(handle, &definition));

    editor.define_with_any_sinks(definition).await?;

    let now = handle.clock().wall().0;
    let Some((until, comment)) = pause.filter(|it| it.0.is_none_or(|until| until > now + 1_000))
    else {
        return Ok(warnings);
    };
    let left = until.map(|until| Duration::from_millis(until.abs_diff(now)));
    let paused = pauses::pause(
        handle,
        vec![Selector::Name(Arc::clone(name))],
        left,
        by,
        &comment,
    )
    .await;
    if let Err(why) = paused {
        warnings.push(format!("'{name}' is not paused again: {}", why.detail()));
    }
    Ok(warnings)
}
