//! Writes, applies and repairs the revisions of the targets. A complete revision is applied in slices.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Duration, Time, hash64};
use model::file::TARGETS;
use model::{Definition, Source, Targets, definition};

use super::files::revision::Manifest;
use super::update::{Goal, Update};
use super::{ConfigSync, Effect, RANK};
use crate::cluster::LogEvent;
use crate::cluster::definition_key;
use crate::cluster::manifest_key;
use crate::context::Context;
use crate::timing::Slice;

/// How long a revision's entries may be missing before a node with the same targets rewrites them.
const REPAIR_AFTER: Duration = Duration::from_secs(2);

/// Maps each target name to the definition that a store write has replaced, or to `None` if there was none.
pub(super) type Overwritten = BTreeMap<Arc<str>, Option<Vec<u8>>>;

/// A revision's content, kept to repair it if a concurrent or abandoned one overwrites some of its entries.
#[derive(Debug)]
enum Held {
    /// A full copy of the targets, needed until the revision has taken effect completely.
    Whole(Targets),
    /// A revision that has taken effect: its checksum, and the original values of the entries that have been
    /// overwritten since. All other entries are still in the store.
    Stored(u64, Overwritten),
}

#[derive(Debug, Default)]
pub(super) struct Revisions {
    held: Option<Held>,
    /// Old definitions that no repair needs any more. They are freed in slices, as there may be a million.
    garbage: Vec<Overwritten>,
    /// When to rewrite missing entries, and the checksum of the stored entries when that timer was set.
    repair_at: Option<(Time, u64)>,
    /// The revision last logged, so that late entries do not log it again.
    logged: Option<LogEvent>,
    /// The names of the targets that [`ConfigSync::apply_revision`] has changed in the current turn.
    slice: Option<Vec<Arc<str>>>,
}

impl Revisions {
    fn hold(&mut self, held: Held) {
        if let Some(Held::Stored(_, old)) = self.held.replace(held) {
            self.garbage.extend((!old.is_empty()).then_some(old));
        }
    }

    fn held_sum(&self) -> Option<u64> {
        self.held.as_ref().map(|held| match held {
            Held::Whole(targets) => targets.sum(),
            Held::Stored(sum, _) => *sum,
        })
    }

    pub(super) const fn overwritten(&self) -> Option<&Overwritten> {
        match &self.held {
            Some(Held::Stored(_, overwritten)) => Some(overwritten),
            Some(Held::Whole(_)) | None => None,
        }
    }

    /// Saves the previous value of an entry that has changed in the store. `applied` is the value that this node has applied.
    fn save_overwritten(&mut self, name: &Arc<str>, applied: Option<&[u8]>) {
        if let Some(Held::Stored(_, overwritten)) = &mut self.held {
            let old = || applied.map(<[u8]>::to_vec);
            overwritten.entry(Arc::clone(name)).or_insert_with(old);
        }
    }

    pub(super) const fn has_garbage(&self) -> bool {
        !self.garbage.is_empty()
    }

    pub(super) fn free_garbage(&mut self, slice: &mut Slice) {
        while let Some(last) = self.garbage.last_mut().filter(|_| slice.take_read()) {
            if last.pop_first().is_none() {
                self.garbage.pop();
            }
        }
    }
}

impl ConfigSync {
    /// Applies as many targets of a complete revision as this turn allows. Call [`Self::finish_slice`] next.
    pub(crate) fn apply_revision(&mut self, cx: &mut Context<'_>) {
        let now = cx.now;
        let is_vouched = self.files.revisions.has_news()
            && self
                .files
                .is_vouched(cx.members(), TARGETS, self.files.revisions.manifest());
        let was_applying = self.files.revisions.is_applying();
        let effective = self.files.revisions.take(now, is_vouched);
        let has_work = was_applying || effective.is_some();

        if let Some(effective) = effective {
            let manifest = effective.manifest;
            let log_event = LogEvent::Revision {
                revision: manifest.revision,
                by: Arc::clone(&manifest.by),
                complete: effective.complete,
            };
            if self.revisions.logged.as_ref() != Some(&log_event) {
                self.revisions.logged = Some(log_event.clone());
                self.effects.push(Effect::Event(log_event));
            }
        }

        if !has_work {
            return;
        }
        let mut names = Vec::new();
        while self.files.revisions.is_applying() && cx.cluster.slice.take() {
            let name = self.files.revisions.next_entry().expect("one is left");
            self.apply(cx, Source::File, &name);
            names.push(name);
        }
        self.revisions.slice = Some(names);
    }

    /// Marks the targets from [`Self::apply_revision`] as applied, and repairs an incomplete revision.
    pub(crate) fn finish_slice(&mut self, cx: &mut Context<'_>) {
        if let Some(names) = self.revisions.slice.take() {
            for name in names {
                let row = cx.targets.file_content(&name).as_deref().map(hash64);
                self.files.revisions.settle(&name, row);
            }
            let revisions = &self.files.revisions;
            if revisions.is_in_effect() {
                self.revisions
                    .hold(Held::Stored(revisions.manifest().sum, Overwritten::new()));
            }
            if !revisions.is_applying() {
                self.files_changed(cx);
            }
        }
        self.repair_revision(cx);
    }

    /// Starts to write these targets as the next revision. `is_reload` is set for an operator's reload.
    pub(super) fn write_revision(
        &mut self,
        cx: &mut Context<'_>,
        targets: Targets,
        is_reload: bool,
    ) {
        let sum = (targets.sum(), targets.count() as u64);
        let next = self.next_revision(cx, TARGETS, targets.written, sum, is_reload);
        self.update = Some(Update::new(Goal::Publish(Box::new(next)), targets));
        self.update_announced(cx);
    }

    /// Resumes the revision that this node was writing before a restart, if the file is unchanged. The
    /// revision keeps its original manifest, so it still loses to any revision made in the meantime.
    pub(super) fn resume_revision(
        &mut self,
        cx: &mut Context<'_>,
        interrupted: Option<Manifest>,
        targets: &Targets,
    ) {
        let newest = self.files.revisions.manifest();
        if let Some(own) = interrupted.filter(|it| it.sum == targets.sum() && it.outranks(newest)) {
            self.update = Some(Update::new(Goal::Publish(Box::new(own)), targets.clone()));
            self.update_announced(cx);
        }
    }

    pub(super) fn commit_revision(
        &mut self,
        cx: &mut Context<'_>,
        manifest: Manifest,
        targets: Targets,
    ) {
        let key = manifest_key(TARGETS);
        // A peer's newer manifest may be in the store but not yet on disk. Do not overwrite it.
        self.manifest_stored(cx, TARGETS, &key);
        if self.files.revisions.manifest().outranks(&manifest) {
            return;
        }
        cx.cluster.write(cx.now, key, Some(manifest.encode()));
        // Record the manifest before it is on disk, so that the next revision gets a higher number.
        self.files.revisions.record(cx.now, manifest);
        self.revisions.hold(Held::Whole(targets));
    }

    /// Keeps a copy of `targets` if they match a revision that is not in effect yet, to rewrite missing
    /// entries.
    pub(super) fn hold_for_repair(&mut self, targets: &Targets) {
        let revisions = &self.files.revisions;
        if revisions.manifest().sum == targets.sum() && !revisions.is_in_effect() {
            self.revisions.hold(Held::Whole(targets.clone()));
        }
    }

    /// Restores the newest revision's entries if another revision overwrote them and this node holds a copy.
    fn repair_revision(&mut self, cx: &Context<'_>) {
        let revisions = &self.files.revisions;
        let manifest = revisions.manifest();
        let is_damaged = !revisions.is_complete() && manifest.revision > 0;
        // Do not repair while a member is writing a newer revision. The unexpected entries may belong to that
        // revision, whose manifest has not arrived yet.
        let needs_repair = is_damaged
            && self.revisions.held_sum() == Some(manifest.sum)
            && revisions.announced().is_none()
            && cx.cluster.may_repair(self.files.stored(cx.members()));
        if !needs_repair {
            self.update.take_if(|it| matches!(it.goal, Goal::Repair));
        }

        if !needs_repair || self.update.is_some() {
            self.revisions.repair_at = None;
            return;
        }

        // Nodes wait in name order, so that usually only the first one does the repair.
        let restarted = (
            cx.now + REPAIR_AFTER + RANK * cx.cluster.rank(),
            revisions.sum(),
        );
        // Restart the timer if the checksum of the stored entries has changed, because more may be arriving.
        let running = self
            .revisions
            .repair_at
            .filter(|(_, sum)| *sum == revisions.sum());
        let (due, _) = *self
            .revisions
            .repair_at
            .insert(running.unwrap_or(restarted));

        if cx.now >= due {
            self.revisions.repair_at = None;
            self.update = Some(match &self.revisions.held {
                Some(Held::Whole(targets)) => Update::new(Goal::Repair, targets.clone()),
                Some(Held::Stored(..)) | None => Update::rollback(),
            });
        }
    }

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
                let applied = cx.targets.file_content(name);
                self.revisions.save_overwritten(name, applied.as_deref());
                let row = applied.as_deref().map(hash64);
                let content = cx.cluster.store.get(key);
                self.files.revisions.entry(now, name, content, row);
            }
            Source::Api => self.apply(cx, Source::Api, name),
        }
    }

    fn apply(&mut self, cx: &mut Context<'_>, source: Source, name: &Arc<str>) {
        let definition = self.stored_definition(cx, source, name);
        self.effects
            .push(Effect::Define(Arc::clone(name), source, definition));
    }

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
        let key = definition_key(source, name);
        let store = &cx.cluster.store;
        let content = match source {
            Source::File => store.get(&key)?,
            // Of concurrent writes, the latest wins. Without dates, this agrees with the store's choice.
            Source::Api => (store.entries(&key).iter())
                .filter_map(|held| held.value)
                .max_by_key(|value| definition::date_in(value).map(|at| (at, *value)))?,
        };
        match definition::decode(content) {
            // A peer on another release may have written the definition, so validate it again.
            Ok(definition) if self.is_valid(name, &definition) => Some(Arc::new(definition)),
            _ => {
                self.effects.push(Effect::Unreadable(Arc::clone(name)));
                None
            }
        }
    }
}
