//! Creates, replaces and deletes targets. A write is confirmed only once it is on disk.

use std::sync::Arc;

use agent::handle::{DeleteOutcome, NodeHandle, PutOutcome, found_by};
use base::Version;
use config_reader::{Diagnostic, message};
use discovery::config::FOUND_BY;
use health::{Definition, Locations, Row, Source, View};
use serde_json::Value;

use super::effects::{self, Edit};
use super::{Author, Editor};
use super::{pages, pauses, titles};
use crate::change_log::{self, TargetVersion};
use crate::error::{Error, ErrorKind};
use crate::published::listing;
use crate::state::Service;
use crate::targets::routing::{Routing, can_be_named};

/// Creates or replaces the target `name` from JSON, and returns the warnings about its effect. Most such writes
/// need not wait for each other.
pub async fn put(
    service: &Service,
    author: Author,
    name: &str,
    body: &str,
) -> Result<(Defined, Vec<String>), Error> {
    let keys: Value = serde_json::from_str(body)
        .map_err(|why| Error::malformed(format!("the body is not JSON: {why}")))?;
    // Two requests must not take the same title.
    let editor = match keys.get("title") {
        Some(_) => Editor::begin(service, author).await,
        None => Editor::without_lock(service, author),
    };

    let handle = &service.handle;
    let mut definition = parse(&handle.view(), name, body, &keys)?;
    // A client that does not know `notify` must not cut a target off from its sinks.
    if keys.get("notify").is_none() {
        definition = match handle.view().get(name) {
            Some(current) => definition.with_notify(current.definition().notify().to_vec()),
            None => definition.with_notify(Routing::of(handle).defaults()),
        };
    }

    let warnings = effect(handle, &definition);
    Ok((editor.define_target(definition).await?, warnings))
}

/// What replacing the present target with `new` would detach or attach, and whether its job needs credentials.
pub(super) fn effect(handle: &NodeHandle, new: &Definition) -> Vec<String> {
    let old = handle.view().get(&new.name).map(Row::definition);
    let mut warnings = old.map_or_else(Vec::new, |old| {
        let new = Arc::new(new.clone());
        effects::of_target(handle, &Edit { old, new })
    });

    if new.probe.is_push_without_token() && handle.are_reads_closed() {
        warnings.extend(config::missing_tokens_warning(&[new.title()]));
    }
    warnings
}

/// Like [`Editor::remove_target`], but waits for other edits only if a status page must change too.
pub async fn delete(service: &Service, author: Author, name: &str) -> Result<Version, Error> {
    let editor = match listing(&service.handle, name) {
        Some(_) => Editor::begin(service, author).await,
        None => Editor::without_lock(service, author),
    };
    editor.remove_target(name).await
}

/// Reads the definition of the target `name` from `body`, whose JSON value is `keys`.
fn parse(view: &View, name: &str, body: &str, keys: &Value) -> Result<Definition, Error> {
    let current = view.title_of(name);
    // Like the path, the body may refer to the target by its title.
    let called = if keys["name"] == current {
        current
    } else {
        name
    };
    // API clients must not read the node's environment, so no variable is defined.
    let parsed = probes::target::parse_target(called, body, &|_| None)
        .map_err(|errors| Error::invalid_definition(&errors))?;
    // A client that knows no titles must not undo a rename.
    let title = keys
        .get("title")
        .map_or(current, |_| parsed.title())
        .to_owned();
    let name = name.into();
    Ok(Definition { name, ..parsed }.with_title(&title))
}

/// The result of defining a target.
#[derive(Clone, Copy, Debug)]
pub struct Defined {
    pub is_new: bool,
    /// The version of the write.
    pub version: Version,
}

impl Editor {
    /// Creates or replaces a target. Completes once the view shows it.
    pub async fn define_target(&self, definition: Definition) -> Result<Defined, Error> {
        reject_unknown_sinks(self.handle(), &definition)?;
        self.define_with_any_sinks(definition).await
    }

    /// Like [`Self::define_target`], for an earlier version, whose sinks may be restored after it.
    pub(super) async fn define_with_any_sinks(
        &self,
        mut definition: Definition,
    ) -> Result<Defined, Error> {
        let handle = self.handle();
        let by = self.by();
        let name = &*Arc::clone(&definition.name);

        reject_reserved_label(&definition)?;
        reject_program(&definition).map_err(|error| Error::refused(vec![error]))?;
        reject_discovered(handle, name)?;
        titles::admit(&handle.view(), &definition)?;
        titles::resolve_dependencies(&handle.view(), &mut definition);

        let old = handle.view().get(name).map(Row::definition);
        assign_node(handle, &mut definition);
        let outcome = handle.put(definition.clone()).await?;
        let is_new = matches!(outcome, PutOutcome::Created(_));
        let version = match outcome {
            PutOutcome::Created(version) | PutOutcome::Replaced(version) => version,
            PutOutcome::FromFile => return Err(from_file(name)),
            PutOutcome::Full => return Err(full()),
            PutOutcome::Refused(why) => return Err(Error::refused(vec![why])),
        };

        tracing::info!(event = "target_defined", target = name, %version, by, "target defined through the API");
        let old = old.as_deref().map(|old| (old, TargetVersion::of(old)));
        change_log::target(handle, old, Some(&definition), by).await;
        Ok(Defined { is_new, version })
    }
}

/// Gives a target that needs a node and names none the node that it has, or else the one that has received it.
pub(super) fn assign_node(handle: &NodeHandle, definition: &mut Definition) {
    if definition.from.is_some() || !probes::needs_node(&definition.probe) {
        return;
    }
    let view = handle.view();
    let old = view.get(&definition.name).and_then(Row::locations);
    let old = old.filter(|from| from.node().is_some() && view.cluster_view().is_some());
    definition.from = Some(old.unwrap_or_else(|| Locations::on_node(&handle.identity().name)));
}

/// Rejects a newly named sink that would receive nothing. The name of a deleted sink may stay, so that
/// undoing the deletion restores its alerts.
fn reject_unknown_sinks(handle: &NodeHandle, new: &Definition) -> Result<(), Error> {
    let old = handle.view().get(&new.name).map(Row::definition);
    let known = old.as_deref().map(Definition::notify).unwrap_or_default();
    let mut added = new.notify().iter().filter(|name| !known.contains(name));
    match added.find(|name| !can_be_named(handle, name)) {
        None => Ok(()),
        Some(name) => Err(unknown_sink(name)),
    }
}

pub(super) fn unknown_sink(name: &str) -> Error {
    Error::refused(vec![format!(
        "the target cannot notify '{name}', which does not exist or receives no alerts; add it first, or choose another"
    )])
}

/// Rejects the label that marks discovered targets.
pub fn reject_reserved_label(definition: &Definition) -> Result<(), Error> {
    match found_by(definition) {
        None => Ok(()),
        Some(_) => Err(Error::malformed(
            message!("the label '{FOUND_BY}' is reserved for discovered targets")
                .with_advice("remove it"),
        )),
    }
}

/// Rejects a change to a discovered target, which the next discovery run would undo.
pub fn reject_discovered(handle: &NodeHandle, name: &str) -> Result<(), Error> {
    let definition = handle.view().get(name).map(Row::definition);
    match definition.as_deref().and_then(found_by) {
        None => Ok(()),
        Some(list) => Err(Error::conflict(
            message!("'{name}' was found by the discovery source '{list}'")
                .with_advice("change it there"),
        )),
    }
}

impl Editor {
    /// Deletes a target that was created through the API, with its pause and its entry on the status page.
    pub async fn remove_target(&self, name: &str) -> Result<Version, Error> {
        let handle = self.handle();
        let by = self.by();
        reject_discovered(handle, name)?;

        // The view does not have the API's definition of a target that the file overrides.
        let view = handle.view_owned();
        let row = view.get(name).filter(|row| row.source == Source::Api);
        let old = row.map(Row::definition);
        let old = old
            .as_deref()
            .map(|old| (old, TargetVersion::before_deletion(handle, old)));

        let version = match handle.delete(name).await? {
            DeleteOutcome::Deleted(version) => version,
            DeleteOutcome::NotFound => return Err(Error::no_target(name)),
            DeleteOutcome::FromFile => return Err(from_file(name)),
        };

        tracing::info!(event = "target_removed", target = name, %version, by, "target removed through the API");
        if old.is_some() {
            change_log::target(handle, old, None, by).await;
        } else {
            let subject = (change_log::TARGETS, name, None);
            change_log::event(handle, subject, [Some(Value::Null), None], by).await;
        }

        pauses::forget(handle, name).await;
        if handle.view().get(name).is_none() {
            pages::drop_entries(self, name).await?;
        }
        Ok(version)
    }
}

/// The error for a change to a target of the config file.
pub fn from_file(name: &str) -> Error {
    Error::defined_in_file(
        message!("'{name}' is defined in the config file, which overrides the API")
            .with_advice("change it there and reload"),
    )
}

fn full() -> Error {
    Error::new(
        ErrorKind::Full,
        message!("the node has reached its target limit").with_advice("remove some targets first"),
    )
}

/// Only the config file can make a node run a program.
pub(super) fn reject_program(definition: &Definition) -> Result<(), Diagnostic> {
    if probes::kind_of(definition.probe.tag()) == "exec" {
        return Err(Diagnostic::needs_file(
            "'exec' is allowed only for targets of the config file",
        ));
    }
    Ok(())
}
