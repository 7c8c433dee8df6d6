//! Replication of definitions: revisions of the config file, and targets made through the API.
//!
//! Both are written to the store and take effect when the store reports the change: an API target
//! at once, a revision in slices once all its entries have arrived. `file.rs` decides when a file becomes a
//! revision.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Time, hash64};

use super::Node;
use super::file::RANK;
use crate::cluster::{Notice, definition_key, manifest_key, status_key, sum_of};
use crate::definition::Source;
use crate::definition::{self, Definition};
use crate::file::{TARGETS, Targets};
use crate::input::{Answer, Request};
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
    /// What the config file said last, or the file in effect.
    file: Option<HeldFile>,
    /// When to rewrite missing entries, and the entries' checksum when that timer was set.
    repair_at: Option<(Time, u64)>,
    /// The revision last logged, so that late entries do not log it again.
    announced: Option<Notice>,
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

    /// An entry has changed in the store; `row` is what was in effect before.
    fn is_written_over(&mut self, name: &Arc<str>, row: Option<&Row>) {
        if let Content::Stored(aside) = &mut self.content {
            let was = || row.map(|row| row.packed().to_vec());
            aside.entry(Arc::clone(name)).or_insert_with(was);
        }
    }
}

impl Node {
    /// Applies a revision that is complete, and mends one that this node could complete.
    pub(super) fn apply_revision(&mut self) {
        let now = self.now;
        let cluster = &mut self.cluster;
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
            if self.revisions.announced.as_ref() != Some(&notice) {
                self.revisions.announced = Some(notice.clone());
                self.say(notice);
            }
        }
        if has_work && self.apply_entries() {
            let revisions = &self.cluster.revisions;
            if revisions.is_in_effect() {
                let file = self.revisions.file.take();
                self.revisions.file = Some(HeldFile::in_effect(file, revisions.manifest().sum));
            }
            self.files_changed();
        }
        self.repair_revision();
    }

    /// Writes these targets as the next revision. `is_reload`: an operator reloaded the file.
    pub(super) fn write_revision(&mut self, targets: Targets, is_reload: bool) {
        let now = self.now;
        let Targets {
            definitions,
            written,
        } = targets;
        let encoded: Vec<Vec<u8>> = definitions.iter().map(|d| definition::encode(d)).collect();
        let sum = sum_of(encoded.iter().map(Vec::as_slice));
        let next = self.next_revision(TARGETS, written, sum, is_reload);
        // The manifest goes first. A long file takes a while to replicate, and peers with the same
        // file would otherwise start writing it too.
        self.cluster
            .write(now, manifest_key(TARGETS), Some(next.encode()));
        // Apply it before it is on disk, so that a further revision gets a higher number.
        self.cluster.revisions.hear(now, next);
        let mut unseen = BTreeSet::new();
        if let Some(written) = self.revisions.file.take().and_then(HeldFile::not_in_effect) {
            unseen.extend(written.iter().map(|d| Arc::clone(&d.name)));
            // The deletes of the previous revision may not have been applied yet.
            unseen.extend(self.cluster.names_in_file());
        }
        self.write_entries(&definitions, &encoded, unseen);
        self.revisions.file = Some(HeldFile::new(sum.0, definitions));
    }

    /// Keeps the local file for repairs if it matches a revision that is not yet in effect.
    pub(super) fn hold_the_file(&mut self, sum: u64, definitions: &[Arc<Definition>]) {
        let revisions = &self.cluster.revisions;
        if revisions.manifest().sum == sum && !revisions.is_in_effect() {
            self.revisions.file = Some(HeldFile::new(sum, definitions.to_vec()));
        }
    }

    /// Writes the entries that differ from the store. Names in `unseen` have local writes in
    /// flight, so they cannot be compared and are always written.
    fn write_entries(
        &mut self,
        definitions: &[Arc<Definition>],
        encoded: &[Vec<u8>],
        unseen: BTreeSet<Arc<str>>,
    ) {
        let now = self.now;
        let mut gone: BTreeSet<Arc<str>> = self.cluster.names_in_file().collect();
        gone.extend(unseen.iter().cloned());
        for (definition, content) in definitions.iter().zip(encoded) {
            let name = &definition.name;
            gone.remove(name);
            let here = self.entry_hash(name);
            if here != Some(hash64(content)) || unseen.contains(name) {
                let key = definition_key(Source::File, name);
                self.cluster.write(now, key, Some(content.clone()));
            }
        }
        for name in gone {
            self.take_out_of_file(&name);
        }
    }

    /// Deletes a file entry but not its status, because another revision may still win. The owner
    /// deletes the status once the removal takes effect.
    fn take_out_of_file(&mut self, name: &str) {
        let now = self.now;
        let key = definition_key(Source::File, name);
        self.cluster.write(now, key, None);
    }

    /// Writes again what others have written over since this node's file was in effect.
    fn write_back(&mut self, aside: Aside) {
        let now = self.now;
        for (name, was) in aside {
            let here = self.entry_hash(&name);
            match was {
                Some(content) if here != Some(hash64(&content)) => {
                    let key = definition_key(Source::File, &name);
                    self.cluster.write(now, key, Some(content));
                }
                None if here.is_some() => self.take_out_of_file(&name),
                Some(_) | None => {}
            }
        }
    }

    /// Repairs the winner of two concurrent revisions, if this node has its file.
    fn repair_revision(&mut self) {
        let now = self.now;
        let revisions = &self.cluster.revisions;
        let sum = revisions.manifest().sum;
        let has_it = self
            .revisions
            .file
            .as_ref()
            .is_some_and(|mine| mine.sum == sum);
        let needs_repair = has_it && !revisions.is_complete() && revisions.manifest().revision > 0;
        // Unexpected entries may belong to a winning revision whose manifest is still on its way.
        if !needs_repair || !self.cluster.may_repair() {
            self.revisions.repair_at = None;
            return;
        }
        // The timer restarts as long as entries keep arriving.
        let here = revisions.sum();
        let rank = self.cluster.rank();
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
        let file = self
            .revisions
            .file
            .as_ref()
            .expect("it was looked at above");
        match file.content.clone() {
            Content::Whole(definitions) => {
                let encoded = definitions.iter().map(|d| definition::encode(d));
                let encoded = encoded.collect::<Vec<_>>();
                self.write_entries(&definitions, &encoded, BTreeSet::new());
            }
            Content::Stored(aside) => self.write_back(aside),
        }
    }

    /// A definition has come, changed or gone in the store.
    pub(super) fn definition_stored(&mut self, source: Source, name: &Arc<str>, key: &[u8]) {
        let now = self.now;
        match source {
            Source::File => {
                let entry = self.known(name).filter(|entry| entry.in_file);
                let row = entry.map(|entry| self.row(entry.slot).clone());
                if let Some(file) = &mut self.revisions.file {
                    file.is_written_over(name, row.as_ref());
                }
                let row = row.map(|row| hash64(row.packed()));
                let cluster = &mut self.cluster;
                let content = cluster.store.get(key);
                cluster.revisions.entry(now, name, content, row);
            }
            Source::Api => self.apply(Source::Api, name),
        }
    }

    /// The hash of the file definition in effect for `name`.
    fn row_hash(&self, name: &str) -> Option<u64> {
        let entry = self.known(name).filter(|entry| entry.in_file)?;
        Some(hash64(self.row(entry.slot).packed()))
    }

    /// The hash of the stored file entry for `name`, in effect or not.
    fn entry_hash(&self, name: &str) -> Option<u64> {
        self.cluster.revisions.hash(name, self.row_hash(name))
    }

    /// Applies a slice of the revision's entries, and returns whether none is left.
    fn apply_entries(&mut self) -> bool {
        while self.cluster.revisions.is_applying() && self.cluster.slice.take() {
            let name = self.cluster.revisions.next_entry().expect("one is left");
            self.apply(Source::File, &name);
            let row = self.row_hash(&name);
            self.cluster.revisions.settle(&name, row);
        }
        !self.cluster.revisions.is_applying()
    }

    fn apply(&mut self, source: Source, name: &Arc<str>) {
        let definition = self.stored_definition(source, name);
        self.set(name, source, definition);
        self.unmark_orphan(name);
    }

    /// Cancels the expiry of an orphaned status whose definition has now arrived.
    fn unmark_orphan(&mut self, name: &str) {
        if self.orphans.undefined.contains_key(name) && self.known(name).is_some() {
            self.orphans.undefined.remove(name);
        }
    }

    /// Whether this node can check a definition that was stored under `name`.
    pub(super) fn is_valid(&self, name: &str, definition: &Definition) -> bool {
        *definition.name == *name
            && definition.check().is_ok()
            && self.config.probes.is_valid(&definition.probe)
    }

    pub(super) fn stored_definition(
        &mut self,
        source: Source,
        name: &Arc<str>,
    ) -> Option<Arc<Definition>> {
        let content = self.cluster.store.get(&definition_key(source, name))?;
        match definition::decode(content) {
            // A peer on another release may have written it, so it is validated again.
            Ok(definition) if self.is_valid(name, &definition) => Some(Arc::new(definition)),
            _ => {
                self.tally.unreadable += 1;
                self.notify(Notice::Unread(Arc::clone(name)));
                None
            }
        }
    }

    pub(super) fn put(&mut self, request: Request, definition: &Definition) {
        let now = self.now;
        let entry = self.known(&definition.name);
        // The file wins over the API, so this write would have no effect.
        if entry.is_some_and(|entry| entry.in_file) {
            return self.answer(request, Answer::FromFile);
        }
        let is_new = entry.is_none_or(|entry| !entry.in_api);
        if is_new && self.catalogue.len() >= self.config.targets_max as usize {
            return self.answer(request, Answer::Full);
        }
        let key = definition_key(Source::Api, &definition.name);
        let content = definition::encode(definition);
        let version = self.cluster.write(now, key, Some(content));
        let answer = if is_new {
            Answer::Created(version)
        } else {
            Answer::Replaced(version)
        };
        self.answer_when_safe(version, request, answer);
    }

    pub(super) fn delete(&mut self, request: Request, name: &Arc<str>) {
        let now = self.now;
        let entry = self
            .known(name)
            .filter(|_| !definition::is_zone_check(name));
        match entry.map(|entry| (entry.in_api, entry.in_file)) {
            None => self.answer(request, Answer::NotFound),
            Some((false, _)) => self.answer(request, Answer::FromFile),
            Some((true, in_file)) => {
                // If the file defines the name too, the target lives on and keeps its status.
                let has_status = !in_file && self.cluster.held_status(name).0.is_some();
                let key = definition_key(Source::Api, name);
                let version = self.cluster.write(now, key, None);
                if has_status {
                    self.cluster.write(now, status_key(name), None);
                }
                self.answer_when_safe(version, request, Answer::Deleted(version));
            }
        }
    }
}
