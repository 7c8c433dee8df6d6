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
    // A name can refer to another target only through that target's title.
    let must_check_names = view.titled_rows().len() > 0;

    for target in targets {
        let name = must_check_names.then_some(&target.name);
        for text in name.into_iter().chain(&target.title) {
            let Some(other) = view.resolve(text) else {
                continue;
            };
            // The parser has already compared the file's targets with each other.
            if *other.name() == *target.name || names_in_file.contains(other.name()) {
                continue;
            }
            if let Some(error) = describe_conflict(view, target, text, other) {
                return Some(error);
            }
        }
    }
    None
}

/// Decides whether `target` may use `text` as its name or title, although `text` now refers to
/// `other`, which the new file does not have. Returns an error message if not.
fn describe_conflict(view: &View, target: &Definition, text: &str, other: &Row) -> Option<String> {
    let is_name = *text == *target.name;
    let is_current_title = !is_name && view.title_of(&target.name) == text;
    let shown = quote(text);
    let name = quote(other.name());

    match other.source {
        // A conflict that is already in effect must not block other changes.
        Source::Api if is_current_title => None,
        Source::Api => Some(format!(
            "{shown} already refers to the target {name}, which is not from this file; \
             choose another name"
        )),
        Source::File if is_name => Some(format!(
            "{shown} is the title of the target {name}, whose history would be detached; \
             set 'previous_name' to {name}, or use `roundsman reload --force` to start a new history"
        )),
        // The reload removes the other target, so its name and title become free.
        Source::File => None,
    }
}
