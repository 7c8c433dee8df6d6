//! Keeps titles unique, and stores references to them as permanent names, which survive the next rename.

use config::replicated::{STATUS_PAGE, STATUS_PAGES};
use config::status_page::StatusPage;
use config_reader::{escape, message};
use health::{Definition, Row, View};
use serde_json::Value;

use crate::error::Error;
use crate::published::former_name;

/// Rejects `text` if a target other than `own` has it as its name or title.
pub fn reject_taken(view: &View, text: &str, own: Option<&str>) -> Result<(), Error> {
    match view.resolve(text).filter(|it| Some(it.name()) != own) {
        None => Ok(()),
        Some(other) if other.title() == text => Err(Error::conflict(
            message!("a target named '{text}' already exists").with_advice("choose another name"),
        )),
        Some(other) => Err(Error::conflict(
            message!(
                "'{text}' is the permanent name of the target '{}'",
                other.title()
            )
            .with_advice("choose another name"),
        )),
    }
}

/// Rejects a new name or title that is taken. A duplicate from a partition does not block other changes.
pub(super) fn admit(view: &View, new: &Definition) -> Result<(), Error> {
    let current = view.get(&new.name);
    if current.is_none() {
        reject_taken(view, &new.name, None)?;
    }
    if current.map(Row::title) == Some(new.title()) {
        Ok(())
    } else {
        reject_taken(view, new.title(), Some(&new.name))
    }
}

/// Replaces the titles in `depends_on`.
pub fn resolve_dependencies(view: &View, definition: &mut Definition) {
    definition.replace_dependencies(|text| view.resolve(text).map(Row::shared_name));
}

/// Replaces the titles in the settings of a sink, window or status page.
pub(super) fn resolve_settings(view: &View, section: &str, settings: &mut Value) {
    let name_of = |text: &str| view.resolve(text).map(Row::name);
    for target in items(settings.pointer_mut("/match/target")) {
        replace(target, name_of);
    }
    if [STATUS_PAGE, STATUS_PAGES].contains(&section) {
        for entry in items(settings.get_mut("targets")) {
            match entry.get_mut("target") {
                Some(target) => replace(target, name_of),
                None => replace(entry, name_of),
            }
        }
    }
}

/// Replaces the services in `groups` that are the titles under which `page` shows its targets.
pub(super) fn resolve_services(view: &View, page: &StatusPage, settings: &mut Value) {
    let groups = items(settings.get_mut("groups")).iter_mut();
    for service in groups.flat_map(|group| items(group.get_mut("services"))) {
        replace(service, |text| former_name(page, view.resolve(text)?));
    }
}

/// The items of a list, or a single value.
fn items(value: Option<&mut Value>) -> &mut [Value] {
    match value {
        Some(Value::Array(items)) => items,
        Some(one) => std::slice::from_mut(one),
        None => &mut [],
    }
}

fn replace<'a>(value: &mut Value, name_of: impl Fn(&str) -> Option<&'a str>) {
    let text = value.as_str().map(|it| it.replace("$$", "$"));
    let name = text.and_then(|text| name_of(&text).filter(|name| *name != text));
    if let Some(name) = name {
        *value = escape(name).into();
    }
}
