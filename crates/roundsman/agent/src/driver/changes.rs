//! Describes the loads of the config file for the change log.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::{Change, LoggedChange};
use base::hash64;
use config::replicated::{ALERTS, DISCOVER, STATUS_PAGE, STATUS_PAGES};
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
    Start,
    Reload {
        by: String,
        /// The config before the load.
        before: Arc<Running>,
        /// The targets before the load, unless there are more than [`KEPT_MAX`].
        view_before: Option<Arc<View>>,
    },
}

impl Load {
    /// Captures the config in effect, for comparison with the one that a reload is about to apply.
    pub(super) fn capture_before_reload(handle: &NodeHandle, by: String) -> Self {
        let view_before = Some(handle.view_owned()).filter(|view| view.len() <= KEPT_MAX);
        Self::Reload {
            by,
            before: handle.applied().running_owned(),
            view_before,
        }
    }

    /// Adds this load of the config file to the change log, unless the load has changed nothing.
    /// `view` and `sections` are the state after the load.
    ///
    /// The file's fingerprint is stored too, so that the next start can tell whether the file was
    /// edited in the meantime.
    pub(super) fn log(
        self,
        handle: &NodeHandle,
        diff: &Diff,
        view: &View,
        sections: &SectionsByName,
    ) {
        let running = handle.applied().running();
        if !running.has_file {
            return;
        }

        let subject = Subject::new("file", &handle.identity().name);
        let fingerprint = Value::from(fingerprint(&running.file));
        let mut entry = LoggedChange::default();
        match self {
            Self::Start => {
                if is_logged(handle, subject, &fingerprint) {
                    return;
                }
                entry.source = "start".into();
            }
            Self::Reload {
                by,
                before,
                view_before,
            } => {
                for (section, keys) in before.file.outline.changes(&running.file.outline) {
                    entry.changes.push(change(section, None, "changed", keys));
                }
                add_items(&mut entry, diff, &before.sections, sections);
                add_targets(&mut entry, diff, view_before.as_deref(), view);

                if entry.changes.is_empty() {
                    update_fingerprint_only(handle, subject, &fingerprint);
                    return;
                }
                entry.source = "reload".into();
                entry.by = by;
            }
        }
        handle.queue_change(subject, entry, &fingerprint);
    }
}

/// Stores the file's new fingerprint without adding an entry to the change log, so that the next
/// start does not report an edit that has changed nothing.
///
/// For example, the cluster may already have the same edit from another node's file.
fn update_fingerprint_only(handle: &NodeHandle, subject: Subject, fingerprint: &Value) {
    handle.queue_version(subject, fingerprint);
}

/// Whether the latest entry about the file has this fingerprint.
fn is_logged(handle: &NodeHandle, subject: Subject, fingerprint: &Value) -> bool {
    let items = handle.items();
    let logged = items
        .latest_change(subject)
        .and_then(|latest| items.version(latest.id));
    logged == Some(&fingerprint.to_string())
}

/// Identifies the content of a file, so that a start can tell whether it has changed.
fn fingerprint(file: &LoadedFile) -> u64 {
    let sections = [ALERTS, MAINTENANCE, DISCOVER, STATUS_PAGE, STATUS_PAGES];
    let items = sections
        .into_iter()
        .flat_map(|section| file.shared.items(section));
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

/// The names of the items of one section that a load has affected.
struct Affected<'a> {
    added: &'a [Arc<str>],
    changed: &'a [Arc<str>],
    removed: &'a [Arc<str>],
}

/// Adds the affected items of a section to a change log `entry`. Once the entry has [`LISTED_MAX`]
/// changes, further items are only counted.
///
/// `compare` returns the changed keys of an item, or `None` if its old or new version is missing.
fn add_changes(
    entry: &mut LoggedChange,
    section: &str,
    affected: &Affected<'_>,
    compare: impl Fn(&str) -> Option<Vec<diff::KeyChange>>,
) {
    // Removals come first, because they matter most if the list is cut off.
    let names_by_kind = [
        ("removed", affected.removed),
        ("changed", affected.changed),
        ("added", affected.added),
    ];
    for (kind, names) in names_by_kind {
        let room = LISTED_MAX.saturating_sub(entry.changes.len());
        entry.omitted += names.len().saturating_sub(room);
        for name in names.iter().take(room) {
            let changed_keys = compare(name).unwrap_or_default();
            entry
                .changes
                .push(change(section, Some(name), kind, changed_keys));
        }
    }
}

/// Adds to `entry` the sinks, windows, discovery sources and status pages that a load has added,
/// changed or removed.
fn add_items(
    entry: &mut LoggedChange,
    diff: &Diff,
    before: &SectionsByName,
    after: &SectionsByName,
) {
    for (section, changes) in &diff.sections {
        // Skip the default page, whose changes are already listed with the file's other settings.
        if &**section == STATUS_PAGE {
            continue;
        }

        let item_to_compare = |sections: &SectionsByName, name: &str| {
            let mut items = sections.get(section)?.items.iter();
            let item = items.find(|item| *item.name == *name)?;
            // The contents of embedded files, such as a page's logo, are not compared.
            Some(diff::without_image(item))
        };
        let changed_keys = |name: &str| {
            let old = item_to_compare(before, name)?;
            let new = item_to_compare(after, name)?;
            Some(diff::item(&old, &new))
        };
        let affected = Affected {
            added: &changes.added,
            changed: &changes.changed,
            removed: &changes.removed,
        };
        add_changes(entry, section, &affected, changed_keys);
    }
}

/// Lists the targets that a load has affected in `entry`. Without the view `before` it, no keys are
/// listed.
fn add_targets(entry: &mut LoggedChange, diff: &Diff, before: Option<&View>, after: &View) {
    let affected = Affected {
        added: &diff.added,
        changed: &diff.changed,
        removed: &diff.removed,
    };
    add_changes(entry, "targets", &affected, |name| {
        let old = before?.get(name)?;
        let new = after.get(name)?;
        Some(diff::target(&old.definition(), &new.definition()))
    });
}
