//! Compares the names and titles in a reloaded file with those of the targets in effect.

use std::cell::LazyCell;
use std::collections::HashSet;
use std::sync::Arc;

use config_reader::quote;
use health::{Definition, Row, Source, View};

/// Checks the `targets` of a reloaded file against those in effect. Returns an error message if one
/// would take the name or title of a target from the API, or would detach a renamed target from its
/// history.
pub(super) fn find_name_conflict(view: &View, targets: &[Arc<Definition>]) -> Option<String> {
    let names_in_file =
        LazyCell::new(|| HashSet::<&str>::from_iter(targets.iter().map(|target| &*target.name)));
    // A target's name can clash only with another target's title, so names need no lookup if no
    // target has a title.
    let has_any_title = view.titled_rows().len() > 0;

    for target in targets {
        let name_to_look_up = has_any_title.then_some(&*target.name);
        let title = target.title.as_deref();
        for name_or_title in [name_to_look_up, title].into_iter().flatten() {
            // `holder` is the target that has this name or title now.
            let Some(holder) = view.resolve(name_or_title) else {
                continue;
            };
            let is_same_target = *holder.name() == *target.name;
            if is_same_target {
                continue;
            }
            // The parser has already compared the file's targets with each other.
            let is_in_new_file = names_in_file.contains(holder.name());
            if is_in_new_file {
                continue;
            }
            if let Some(error) = conflict_error(view, target, name_or_title, holder) {
                return Some(error);
            }
        }
    }
    None
}

/// Returns an error message if `target`, from the reloaded file, may not take `name_or_title` from
/// its current `holder`. The holder is another target, which is not in the reloaded file.
fn conflict_error(
    view: &View,
    target: &Definition,
    name_or_title: &str,
    holder: &Row,
) -> Option<String> {
    let is_used_as_name = *name_or_title == *target.name;
    let target_has_title_already = !is_used_as_name && view.title_of(&target.name) == name_or_title;
    let quoted = quote(name_or_title);
    let holder_name = quote(holder.name());

    match holder.source {
        // A conflict that is already in effect must not block other changes.
        Source::Api if target_has_title_already => None,
        Source::Api => Some(format!(
            "{quoted} already refers to the target {holder_name}, which is not from this file; \
             choose another name"
        )),
        // The reload removes `holder`, and `target` has its title as a name. That is probably a
        // rename, which would lose the history.
        Source::File if is_used_as_name => Some(format!(
            "{quoted} is the title of the target {holder_name}, whose history would be detached; \
             set 'previous_name' to {holder_name}, or use `roundsman reload --force` to start a new history"
        )),
        // The reload removes `holder`, so its name and title become free.
        Source::File => None,
    }
}
