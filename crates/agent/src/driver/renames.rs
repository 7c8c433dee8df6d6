//! Compares the names and titles in a reloaded file with those of the targets in effect.

use std::cell::LazyCell;
use std::collections::HashSet;
use std::sync::Arc;

use config_reader::quote;
use health::{Definition, Row, Source, View};

/// Checks the `targets` of a reloaded file against those in effect. Returns an error message if one
/// would take the name or title of a target from the API, or would detach a renamed target from its
/// history.
///
/// A target's *name* is its permanent key, and its *title* is what it is shown as. Users may refer
/// to it by either.
pub(super) fn conflict(view: &View, targets: &[Arc<Definition>]) -> Option<String> {
    let names_in_file =
        LazyCell::new(|| HashSet::<&str>::from_iter(targets.iter().map(|target| &*target.name)));
    // A shortcut: a name can refer to another target only through that target's title. If no target
    // in effect has a title, names cannot conflict, so skip their lookup.
    let has_any_title = view.titled_rows().len() > 0;

    for target in targets {
        let name = has_any_title.then_some(&*target.name);
        let title = target.title.as_deref();
        for name_or_title in [name, title].into_iter().flatten() {
            let Some(other) = view.resolve(name_or_title) else {
                continue;
            };
            // The parser has already compared the file's targets with each other.
            if *other.name() == *target.name || names_in_file.contains(other.name()) {
                continue;
            }
            if let Some(error) = describe_conflict(view, target, name_or_title, other) {
                return Some(error);
            }
        }
    }
    None
}

/// Decides whether `target` may use `text` as its name or title, although `text` now refers to
/// `other`, which the new file does not have. Returns an error message if not.
fn describe_conflict(view: &View, target: &Definition, text: &str, other: &Row) -> Option<String> {
    let is_used_as_name = *text == *target.name;
    let is_current_title = !is_used_as_name && view.title_of(&target.name) == text;
    let shown = quote(text);
    let other_name = quote(other.name());

    match other.source {
        // A conflict that is already in effect must not block other changes.
        Source::Api if is_current_title => None,
        Source::Api => Some(format!(
            "{shown} already refers to the target {other_name}, which is not from this file; \
             choose another name"
        )),
        // The two names differ, so `text` is the title of `other`. A target that is named after the
        // title of a removed one is probably that target, renamed.
        Source::File if is_used_as_name => Some(format!(
            "{shown} is the title of the target {other_name}, whose history would be detached; \
             set 'previous_name' to {other_name}, or use `roundsman reload --force` to start a new history"
        )),
        // The reload removes the other target, so its name and title become free.
        Source::File => None,
    }
}
