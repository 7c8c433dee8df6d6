//! The effect of replacing the config file.

use std::collections::HashMap;
use std::sync::Arc;

use agent::handle::NodeHandle;
use api::Change;
use config::Config;
use config::replicated::{ALERTS, Resolved, STATUS_PAGE, STATUS_PAGES};
use health::section::MAINTENANCE;
use health::{Definition, View};

use super::{Edit, Filter, Filters, compare, sentences, still_matched, unedited};
use crate::format::some_names;
use crate::items::PAGE;

/// The warnings about loading `config`, which would make `changes`. This blocks, and may visit every target.
#[must_use]
pub(crate) fn of_config(
    handle: &NodeHandle,
    view: &View,
    config: &Config,
    changes: &[Change],
) -> Vec<String> {
    let before = Filters::of(handle);
    let after = filters_after(handle, &before, config, changes);
    let targets = Targets::new(view, config, changes);

    let is_kept = |edit: &Edit| {
        let name = &*edit.old.name;
        !targets.edits.contains_key(name) && !targets.removed.contains_key(name)
    };
    let others = (before != after).then(|| unedited(view).filter(is_kept));
    let mut edits = Vec::from_iter(targets.edits.values().cloned());
    edits.sort_by(|one, other| one.new.name.cmp(&other.new.name));
    let compared = edits.iter().cloned().chain(others.into_iter().flatten());

    let mut warnings = sentences(&compare(&before, &after, compared));
    warnings.extend(still_matched(&after, &edits, &[]));

    let remaining = || {
        let kept = unedited(view).filter(is_kept).map(|edit| edit.new);
        config.targets.iter().cloned().chain(kept)
    };

    for filter in after.iter() {
        let emptied = || targets.emptied(filter, remaining());
        warnings.extend(targets.dangling(filter).or_else(emptied));
    }
    warnings
}

fn filters_after(
    handle: &NodeHandle,
    before: &Filters,
    config: &Config,
    changes: &[Change],
) -> Filters {
    let mut after = before.clone();
    for change in changes {
        let section = &*change.section;
        if ![ALERTS, MAINTENANCE, STATUS_PAGE, STATUS_PAGES].contains(&section) {
            continue;
        }

        // An item from the API takes effect again once the file no longer overrides it.
        let name = change.name.as_deref().unwrap_or(PAGE);
        match item_of(config, section, name) {
            Some(item) => {
                let now = handle.clock().wall();
                after.replace(section, name, Filter::of_item(&item, now).into_iter());
            }
            None => {
                let stored = Filters::stored(handle, section, name);
                after.replace(section, name, stored.iter().cloned());
            }
        }
    }
    after
}

fn item_of(config: &Config, section: &str, name: &str) -> Option<Resolved> {
    match section {
        ALERTS => {
            let mut sinks = config.alerting.sinks.iter();
            let sink = sinks.find(|it| &*it.sink.name == name)?;
            Some(Resolved::Sink(Box::new(sink.clone())))
        }
        MAINTENANCE => {
            let mut windows = config.alerting.windows.iter();
            let window = windows.find(|it| &*it.name == name)?;
            Some(Resolved::Window(Box::new(window.clone())))
        }
        STATUS_PAGE => config.status_page.clone().map(Resolved::Page),
        _ => {
            let page = config.status_pages.iter().find(|it| it.id() == name)?;
            Some(Resolved::Page(Arc::clone(page)))
        }
    }
}

fn check_of(target: &Definition) -> (u64, Vec<u8>) {
    (target.probe.tag(), target.probe.bytes().to_vec())
}

/// The existing targets that the file changes, by their present names.
struct Targets {
    edits: HashMap<Arc<str>, Edit>,
    removed: HashMap<Arc<str>, Arc<Definition>>,
}

impl Targets {
    fn new(view: &View, config: &Config, changes: &[Change]) -> Self {
        let in_file = config.targets.iter();
        let in_file: HashMap<&str, &Arc<Definition>> = in_file.map(|it| (&*it.name, it)).collect();

        let mut targets = Self {
            edits: HashMap::new(),
            removed: HashMap::new(),
        };
        let mut added = Vec::new();
        let changes = changes.iter().filter(|it| it.section == "targets");
        for name in changes.filter_map(|change| change.name.as_deref()) {
            let old = view.get(name).map(health::Row::definition);
            let new = in_file.get(name).map(|it| Arc::clone(it));
            match (old, new) {
                (Some(old), Some(new)) => targets.add_edit(old, new),
                (Some(old), None) => drop(targets.removed.insert(Arc::clone(&old.name), old)),
                (None, new) => added.extend(new),
            }
        }

        targets.pair_renamed(added);
        targets
    }

    fn add_edit(&mut self, old: Arc<Definition>, new: Arc<Definition>) {
        self.edits.insert(Arc::clone(&old.name), Edit { old, new });
    }

    /// A rename without `previous_name` removes one target and adds another. Takes the two for one if they have
    /// the same check, and no other removed or added target has it. A job has no check to go by.
    fn pair_renamed(&mut self, added: Vec<Arc<Definition>>) {
        let mut by_check: HashMap<_, (Vec<_>, Vec<_>)> = HashMap::new();
        for old in self.removed.values().filter(|old| !old.probe.is_push()) {
            let (removed, _) = by_check.entry(check_of(old)).or_default();
            removed.push(Arc::clone(old));
        }
        for new in added {
            if let Some((_, added)) = by_check.get_mut(&check_of(&new)) {
                added.push(new);
            }
        }

        for (removed, added) in by_check.into_values() {
            if let ([old], [new]) = (&removed[..], &added[..]) {
                self.removed.remove(&old.name);
                self.add_edit(Arc::clone(old), Arc::clone(new));
            }
        }
    }

    /// The warning about a filter that selects removed targets, and none of the `remaining` ones.
    fn emptied(
        &self,
        filter: &Filter,
        mut remaining: impl Iterator<Item = Arc<Definition>>,
    ) -> Option<String> {
        let had_targets = self.removed.values().any(|target| filter.selects(target));
        let is_empty = had_targets && !remaining.any(|target| filter.selects(&target));

        is_empty.then(|| format!("{filter} applies to no target any more"))
    }

    /// The warning about a filter that selects removed targets by their names or titles.
    fn dangling(&self, filter: &Filter) -> Option<String> {
        let is_named = |target: &&Arc<Definition>| {
            let nameless = || Definition {
                name: "\0".into(),
                title: None,
                ..Definition::clone(target)
            };
            filter.selects(target) && !filter.selects(&nameless())
        };

        let named = self.removed.values().filter(is_named);
        let mut titles = Vec::from_iter(named.map(|target| target.title().to_owned()));
        titles.sort();

        let names = some_names(&titles);
        (!titles.is_empty()).then(|| format!("{filter} names {names}, which the file removes"))
    }
}
