//! Compares the names and titles in a reloaded file with those of the targets in effect.

use std::cell::LazyCell;
use std::collections::HashSet;
use std::sync::Arc;

use config_reader::quote;
use health::{Definition, Source, View};

/// Why `targets` would take the name or title of an API target, or detach a renamed target from its history.
pub(super) fn conflict(view: &View, targets: &[Arc<Definition>]) -> Option<String> {
    let in_file =
        LazyCell::new(|| HashSet::<&str>::from_iter(targets.iter().map(|target| &*target.name)));

    let has_titles = view.titled_rows().len() > 0;
    let names = targets.iter().flat_map(|target| {
        let name = has_titles.then_some(&target.name);
        name.into_iter()
            .chain(&target.title)
            .map(move |text| (target, text))
    });

    for (target, text) in names {
        // The parser has compared the file's own targets.
        let other = view.resolve(text).filter(|row| *row.name() != *target.name);
        let Some(other) = other.filter(|row| !in_file.contains(row.name())) else {
            continue;
        };

        let shown = quote(text);
        let name = quote(other.name());
        match other.source {
            // A conflict that is already in effect must not block other changes.
            Source::Api if view.title_of(&target.name) == &**text && *text != target.name => {}
            Source::Api => {
                return Some(format!(
                    "{shown} already refers to the target {name}, which is not from this file; \
                     choose another name"
                ));
            }
            Source::File if *text == target.name => {
                return Some(format!(
                    "{shown} is the title of the target {name}, whose history would be detached; \
                     set 'previous_name' to {name}, or use `roundsman reload --force` to start a new history"
                ));
            }
            Source::File => {}
        }
    }
    None
}
