//! Writes, applies and repairs the revisions of the targets.
//!
//! A revision takes effect when the store reports that all its entries have arrived, and is applied
//! in slices. `file.rs` and `publish.rs` decide when a file becomes a revision.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Time, hash64};

use super::{ConfigSync, Effect, RANK};
use crate::cluster::{Notice, definition_key, manifest_key, sum_of};
use crate::context::Context;
use crate::definition::{self, Definition, Source};
use crate::file::{TARGETS, Targets};
use crate::row::Row;

/// How long entries of a revision may be missing before a node that has its file rewrites them.
const REPAIR_AFTER: Duration = Duration::from_secs(2);

/// The previous values of overwritten file entries; `None` if the name was not in the file.
type Aside = BTreeMap<Arc<str>, Option<Vec<u8>>>;

/// This node's latest config file, or else the one in effect. It is kept to repair the winning
/// revision if a concurrent revision overwrites some of its entries.
#[derive(Debug)]
struct HeldFile {
    /// The sum of its entries' hashes.
    sum: u64,
    content: Content,
}

/// State for applying and repairing revisions.
#[derive(Debug, Default)]
pub(super) struct Revisions {
    /// The file that this node can repair a revision from.
    file: Option<HeldFile>,
    /// When to rewrite missing entries, and the entries' checksum when that timer was set.
    repair_at: Option<(Time, u64)>,
    /// The revision last logged, so that late entries do not log it again.
    logged: Option<Notice>,
    /// The names that the current turn has applied.
    slice: Option<Vec<Arc<str>>>,
}

#[derive(Clone, Debug)]
enum Content {
    /// A full copy, needed until the revision has taken effect completely.
    Whole(Vec<Arc<Definition>>),
    /// The revision has been in effect: the store holds it, except for these overwritten entries.
    Stored(Aside),
}

impl HeldFile {
    const fn new(sum: u64, definitions: Vec<Arc<Definition>>) -> Self {
        Self {
            sum,
            content: Content::Whole(definitions),
        }
    }

    /// The file, if it was written and has not been in effect yet.
    fn not_in_effect(self) -> Option<Vec<Arc<Definition>>> {
        match self.content {
            Content::Whole(definitions) => Some(definitions),
            Content::Stored(_) => None,
        }
    }

    /// What to hold once the revision with checksum `sum` is in effect. A local file that lost to
    /// it is kept, because its writes may still be on their way to the disk.
    fn in_effect(file: Option<Self>, sum: u64) -> Self {
        match file {
            Some(lost) if lost.sum != sum && matches!(lost.content, Content::Whole(_)) => lost,
            Some(_) | None => Self {
                sum,
                content: Content::Stored(Aside::new()),
            },
        }
    }

    /// Saves the value of an entry that has changed in the store; `row` was in effect before.
    fn save_overwritten(&mut self, name: &Arc<str>, row: Option<&Row>) {
        if let Content::Stored(aside) = &mut self.content {
            let was = || row.map(|row| row.packed().to_vec());
            aside.entry(Arc::clone(name)).or_insert_with(was);
        }
    }
}

impl ConfigSync {
    /// Defines a slice of the targets of a complete revision. Call [`Self::finish_slice`] next.
    pub(crate) fn apply_revision(&mut self, cx: &mut Context<'_>) {
        let now = cx.now;
        let cluster = &mut cx.cluster;
        let is_vouched = cluster.revisions.has_news()
            && cluster.is_vouched(TARGETS, cluster.revisions.manifest());
        let was_applying = cluster.revisions.is_applying();
        let effective = cluster.revisions.take(now, is_vouched);
        let has_work = was_applying || effective.is_some();
        if let Some(effective) = effective {
            let manifest = effective.manifest;
            let notice = Notice::Revision {
                revision: manifest.revision,
                by: Arc::clone(&manifest.by),
                complete: effective.complete,
            };
            if self.revisions.logged.as_ref() != Some(&notice) {
                self.revisions.logged = Some(notice.clone());
                self.effects.push(Effect::Event(notice));
            }
        }
        if !has_work {
            return;
        }
        let mut names = Vec::new();
        while cx.cluster.revisions.is_applying() && cx.cluster.slice.take() {
            let name = cx.cluster.revisions.next_entry().expect("one is left");
            self.apply(cx, Source::File, &name);
            names.push(name);
        }
        self.revisions.slice = Some(names);
    }

    /// Records the rows that the last slice has produced, and repairs an incomplete revision.
    pub(crate) fn finish_slice(&mut self, cx: &mut Context<'_>) {
        if let Some(names) = self.revisions.slice.take() {
            for name in names {
                let row = self.row_hash(cx, &name);
                cx.cluster.revisions.settle(&name, row);
            }
            let revisions = &cx.cluster.revisions;
            if revisions.is_in_effect() {
                let file = self.revisions.file.take();
                self.revisions.file = Some(HeldFile::in_effect(file, revisions.manifest().sum));
            }
            if !revisions.is_applying() {
                self.files_changed(cx);
            }
        }
        self.repair_revision(cx);
    }

    /// Writes these targets as the next revision. `is_reload`: an operator reloaded the file.
    pub(super) fn write_revision(
        &mut self,
        cx: &mut Context<'_>,
        targets: Targets,
        is_reload: bool,
    ) {
        let now = cx.now;
        let Targets {
            definitions,
            written,
        } = targets;
        let encoded: Vec<Vec<u8>> = definitions.iter().map(|d| definition::encode(d)).collect();
        let sum = sum_of(encoded.iter().map(Vec::as_slice));
        let next = self.next_revision(cx, TARGETS, written, sum, is_reload);
        // The manifest goes first. A long file takes a while to replicate, and peers with the same
        // file would otherwise start writing it too.
        cx.cluster
            .write(now, manifest_key(TARGETS), Some(next.encode()));
        // Apply it before it is on disk, so that a further revision gets a higher number.
        cx.cluster.revisions.hear(now, next);
        let mut unseen = BTreeSet::new();
        if let Some(written) = self.revisions.file.take().and_then(HeldFile::not_in_effect) {
            unseen.extend(written.iter().map(|d| Arc::clone(&d.name)));
            // The deletes of the previous revision may not have been applied yet.
            unseen.extend(cx.cluster.names_in_file());
        }
        self.write_entries(cx, &definitions, &encoded, unseen);
        self.revisions.file = Some(HeldFile::new(sum.0, definitions));
    }

    /// Keeps the local file for repairs if it matches a revision that is not yet in effect.
    pub(super) fn hold_for_repair(
        &mut self,
        cx: &mut Context<'_>,
        sum: u64,
        definitions: &[Arc<Definition>],
    ) {
        let revisions = &cx.cluster.revisions;
        if revisions.manifest().sum == sum && !revisions.is_in_effect() {
            self.revisions.file = Some(HeldFile::new(sum, definitions.to_vec()));
        }
    }

    /// Writes the entries that differ from the store. Names in `unseen` have local writes in
    /// flight, so they cannot be compared and are always written.
    fn write_entries(
        &mut self,
        cx: &mut Context<'_>,
        definitions: &[Arc<Definition>],
        encoded: &[Vec<u8>],
        unseen: BTreeSet<Arc<str>>,
    ) {
        let now = cx.now;
        let mut gone: BTreeSet<Arc<str>> = cx.cluster.names_in_file().collect();
        gone.extend(unseen.iter().cloned());
        for (definition, content) in definitions.iter().zip(encoded) {
            let name = &definition.name;
            gone.remove(name);
            let here = self.entry_hash(cx, name);
            if here != Some(hash64(content)) || unseen.contains(name) {
                let key = definition_key(Source::File, name);
                cx.cluster.write(now, key, Some(content.clone()));
            }
        }
        for name in gone {
            self.delete_entry(cx, &name);
        }
    }

    /// Deletes a file entry but not its status, because another revision may still win. The owner
    /// deletes the status once the removal takes effect.
    fn delete_entry(&mut self, cx: &mut Context<'_>, name: &str) {
        let now = cx.now;
        let key = definition_key(Source::File, name);
        cx.cluster.write(now, key, None);
    }

    /// Restores the entries that were overwritten since the revision took effect.
    fn write_back(&mut self, cx: &mut Context<'_>, aside: Aside) {
        let now = cx.now;
        for (name, was) in aside {
            let here = self.entry_hash(cx, &name);
            match was {
                Some(content) if here != Some(hash64(&content)) => {
                    let key = definition_key(Source::File, &name);
                    cx.cluster.write(now, key, Some(content));
                }
                None if here.is_some() => self.delete_entry(cx, &name),
                Some(_) | None => {}
            }
        }
    }

    /// Repairs the winner of two concurrent revisions, if this node has its file.
    fn repair_revision(&mut self, cx: &mut Context<'_>) {
        let now = cx.now;
        let revisions = &cx.cluster.revisions;
        let sum = revisions.manifest().sum;
        let has_it = self
            .revisions
            .file
            .as_ref()
            .is_some_and(|mine| mine.sum == sum);
        let needs_repair = has_it && !revisions.is_complete() && revisions.manifest().revision > 0;
        // Unexpected entries may belong to a winning revision whose manifest is still on its way.
        if !needs_repair || !cx.cluster.may_repair() {
            self.revisions.repair_at = None;
            return;
        }
        // The timer restarts as long as entries keep arriving.
        let here = revisions.sum();
        let rank = cx.cluster.rank();
        // Staggered by rank, so that usually only one node does the repair.
        let patience = now + REPAIR_AFTER + RANK * rank;
        let (due, before) = *self.revisions.repair_at.get_or_insert((patience, here));
        if here != before {
            self.revisions.repair_at = Some((patience, here));
            return;
        }
        if now < due {
            return;
        }
        self.revisions.repair_at = None;
        let file = self.revisions.file.as_ref().expect("it was checked above");
        match file.content.clone() {
            Content::Whole(definitions) => {
                let encoded = definitions.iter().map(|d| definition::encode(d));
                let encoded = encoded.collect::<Vec<_>>();
                self.write_entries(cx, &definitions, &encoded, BTreeSet::new());
            }
            Content::Stored(aside) => self.write_back(cx, aside),
        }
    }

    /// Handles a definition that was added, changed or deleted in the store.
    pub(crate) fn definition_stored(
        &mut self,
        cx: &mut Context<'_>,
        source: Source,
        name: &Arc<str>,
        key: &[u8],
    ) {
        let now = cx.now;
        match source {
            Source::File => {
                let entry = cx.known(name).filter(|entry| entry.in_file);
                let row = entry.map(|entry| cx.row(entry.slot).clone());
                if let Some(file) = &mut self.revisions.file {
                    file.save_overwritten(name, row.as_ref());
                }
                let row = row.map(|row| hash64(row.packed()));
                let cluster = &mut cx.cluster;
                let content = cluster.store.get(key);
                cluster.revisions.entry(now, name, content, row);
            }
            Source::Api => self.apply(cx, Source::Api, name),
        }
    }

    /// The hash of the file definition in effect for `name`.
    fn row_hash(&self, cx: &Context<'_>, name: &str) -> Option<u64> {
        let entry = cx.known(name).filter(|entry| entry.in_file)?;
        Some(hash64(cx.row(entry.slot).packed()))
    }

    /// The hash of the stored file entry for `name`, in effect or not.
    fn entry_hash(&self, cx: &Context<'_>, name: &str) -> Option<u64> {
        cx.cluster.revisions.hash(name, self.row_hash(cx, name))
    }

    fn apply(&mut self, cx: &mut Context<'_>, source: Source, name: &Arc<str>) {
        let definition = self.stored_definition(cx, source, name);
        self.effects
            .push(Effect::Define(Arc::clone(name), source, definition));
    }

    /// Whether this node can check a definition that was stored under `name`.
    pub(crate) fn is_valid(&self, name: &str, definition: &Definition) -> bool {
        *definition.name == *name
            && definition.check().is_ok()
            && self.probes.is_valid(&definition.probe)
    }

    /// The definition that the store has for a name, if it is valid.
    pub(crate) fn stored_definition(
        &mut self,
        cx: &mut Context<'_>,
        source: Source,
        name: &Arc<str>,
    ) -> Option<Arc<Definition>> {
        let content = cx.cluster.store.get(&definition_key(source, name))?;
        match definition::decode(content) {
            // A peer on another release may have written it, so it is validated again.
            Ok(definition) if self.is_valid(name, &definition) => Some(Arc::new(definition)),
            _ => {
                self.effects.push(Effect::Unreadable(Arc::clone(name)));
                None
            }
        }
    }
}
