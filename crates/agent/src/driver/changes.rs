//! Describes the loads of the config file for the change log.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::{Change, LoggedChange};
use base::hash64;
use config::shared::{ALERTS, DISCOVER, STATUS_PAGE, STATUS_PAGES};
use config::{Outline, diff};
use health::section::{Item, MAINTENANCE, Section};
use health::{Diff, View};
use serde_json::Value;

use crate::handle::NodeHandle;
use crate::handle::changes::Subject;
use crate::handle::running::{LoadedFile, Running};

/// The most items of one load that are compared and listed.
const LISTED_MAX: usize = 100;
/// With more targets than this, keeping their old definitions during a load would cost too much memory.
const KEPT_MAX: usize = 200_000;

pub(super) type SectionsByName = BTreeMap<Arc<str>, Arc<Section>>;

/// A load that has begun.
#[derive(Debug)]
pub(super) enum Load {
    /// The node has started.
    Start,
    /// The author, and the config before the load.
    Reload(String, Arc<Running>, Option<Arc<View>>),
}

impl Load {
    pub(super) fn reload(handle: &NodeHandle, by: String) -> Self {
        let view = Some(handle.view.load_full()).filter(|it| it.len() <= KEPT_MAX);
        Self::Reload(by, handle.applied.running.load_full(), view)
    }

    /// Logs the load, unless it has changed nothing.
    pub(super) fn log(self, handle: &NodeHandle, diff: &Diff, after: (&View, &SectionsByName)) {
        let running = handle.applied.running.load();
        let subject = Subject::new("file", &handle.identity.name);
        let fingerprint = Value::from(fingerprint(&running.file));
        let mut entry = LoggedChange::default();
        match self {
            _ if !running.has_file => return,
            Self::Start => {
                let items = handle.items.load();
                let latest = items.latest_change(subject);
                if latest.and_then(|it| items.version(it.id)) == Some(&fingerprint.to_string()) {
                    return;
                }
                entry.source = "start".into();
            }
            Self::Reload(by, before, view) => {
                let own = before
                    .file
                    .outline
                    .changes(&running.file.outline)
                    .into_iter();
                let own = own.map(|(section, keys)| change(section, None, "changed", keys));
                entry.changes.extend(own);
                add_items(&mut entry, diff, [&before.sections, after.1]);
                add_targets(&mut entry, diff, view.as_deref(), after.0);
                if entry.changes.is_empty() {
                    // The next start must not report this file, which another node may have applied first.
                    return handle.queue_version(subject, &fingerprint);
                }
                (entry.source, entry.by) = ("reload".into(), by);
            }
        }
        handle.queue_change(subject, entry, &fingerprint);
    }
}

/// Identifies the content of a file, so that a start can tell whether it has changed.
fn fingerprint(file: &LoadedFile) -> u64 {
    let sections = [ALERTS, MAINTENANCE, DISCOVER, STATUS_PAGE, STATUS_PAGES];
    let items = sections.into_iter().flat_map(|it| file.shared.items(it));
    let items = Vec::from_iter(items.map(Item::id));
    let own = Outline::default().changes(&file.outline);
    hash64(&serde_json::to_vec(&(file.targets_written, items, own)).unwrap_or_default())
}

fn change(section: &str, name: Option<&str>, kind: &str, keys: Vec<diff::KeyChange>) -> Change {
    Change {
        section: section.into(),
        name: name.map(String::from),
        change: kind.into(),
        keys,
        ..Change::default()
    }
}

/// Lists the added, changed and removed items of a section. `keys` compares a changed one.
fn add(
    entry: &mut LoggedChange,
    section: &str,
    names: [&[Arc<str>]; 3],
    keys: impl Fn(&str) -> Option<Vec<diff::KeyChange>>,
) {
    // Removals come first, because they matter most if the list is cut off.
    let [added, changed, removed] = names;
    for (kind, names) in [("removed", removed), ("changed", changed), ("added", added)] {
        let room = LISTED_MAX.saturating_sub(entry.changes.len());
        entry.omitted += names.len().saturating_sub(room);
        let listed = names.iter().take(room);
        entry.changes.extend(
            listed.map(|name| change(section, Some(name), kind, keys(name).unwrap_or_default())),
        );
    }
}

fn add_items(entry: &mut LoggedChange, diff: &Diff, versions: [&SectionsByName; 2]) {
    // The changes of the default page are among those of the file's own sections.
    for (section, it) in diff.sections.iter().filter(|it| &**it.0 != STATUS_PAGE) {
        add(
            entry,
            section,
            [&it.added, &it.changed, &it.removed],
            |name| {
                let [old, new] = versions.map(|all| {
                    let mut items = all.get(section)?.items.iter();
                    items.find(|it| *it.name == *name).map(diff::without_image)
                });
                Some(diff::item(&old?, &new?))
            },
        );
    }
}

fn add_targets(entry: &mut LoggedChange, diff: &Diff, before: Option<&View>, after: &View) {
    add(
        entry,
        "targets",
        [&diff.added, &diff.changed, &diff.removed],
        |name| {
            let old = before?.get(name)?;
            let new = after.get(name)?;
            Some(diff::target(&old.definition(), &new.definition()))
        },
    );
}
