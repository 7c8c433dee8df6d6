//! Replicates the cluster-wide sections other than the targets, and determines which of their items apply.
//!
//! One node's version of a section becomes the revision. Files may differ on purpose, so the items in other
//! members' files apply too, unless the revision lists their version as replaced.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Time, hash64};
use model::section::{Item, MAINTENANCE, Section};
use model::{Cause, section};

use super::files::checksums::Reading;
use super::files::peers_with_files;
use super::files::revision::Manifest;
use super::{ConfigSync, Effect, RANK};
use crate::cluster::chunk_key;
use crate::cluster::manifest_key;
use crate::context::Context;

/// Each version is stored under its hash, in chunks of this size, which must fit one entry of the store.
const CHUNK: usize = 48 << 10;
/// How often the sections are merged again from the members' files, even if nothing has changed.
const EVALUATE_EVERY: Duration = Duration::from_secs(1);
/// How long a section's revision is held back if it is incomplete or matches no live node's config file.
const HOLD_BACK: Duration = Duration::from_secs(10);
/// How long unreferenced chunks are kept, because chunks may arrive before the revision that refers to them.
const UNUSED_KEPT: Duration = Duration::from_mins(1);

#[derive(Debug, Default)]
pub(super) struct Sections {
    parts: BTreeMap<Arc<str>, Part>,
    /// Decoded versions of sections by hash, kept while a file or a revision refers to them.
    contents: BTreeMap<u64, Vec<Item>>,
    stored: BTreeMap<u64, Stored>,
    /// For each section version that the store lacks, when this node writes it unless a peer does so first.
    repair_at: BTreeMap<u64, Time>,
    pub(super) due: Time,
}

#[derive(Debug, Default)]
struct Part {
    newest: Manifest,
    since: Time,
    effective: Manifest,
    shown: Option<Arc<Section>>,
    /// The section was deleted from this node's file.
    is_deleted: bool,
}

/// The chunks that the store holds of one version of a section.
#[derive(Debug, Default)]
struct Stored {
    chunks: BTreeSet<u16>,
    /// Whether the chunks match the content's hash; `None` if that has not been checked since a change.
    is_whole: Option<bool>,
    used_at: Time,
}

impl Sections {
    pub(super) fn manifest(&self, part: &str) -> Manifest {
        let part = self.parts.get(part);
        part.map(|part| part.newest.clone()).unwrap_or_default()
    }

    /// Caches the items of a section of this node's file, and returns their hash.
    pub(super) fn keep(&mut self, part: &Arc<str>, mut items: Vec<Item>) -> u64 {
        items.sort();
        let sum = hash64(&section::encode(&items));
        self.parts.entry(Arc::clone(part)).or_default();
        self.contents.insert(sum, items);
        sum
    }

    pub(super) fn note_edit(&mut self, old: &Reading, new: &Reading) {
        for (name, part) in &mut self.parts {
            part.is_deleted =
                new.sum(name).is_none() && (part.is_deleted || old.sum(name).is_some());
        }
    }

    pub(super) fn receive(&mut self, now: Time, part: &str, manifest: Manifest) {
        let part = self.parts.entry(part.into()).or_default();
        if !part.newest.outranks(&manifest) && part.newest != manifest {
            (part.newest, part.since, self.due) = (manifest, now, now);
        }
    }

    pub(super) fn manifests(&self) -> impl Iterator<Item = (&str, &Manifest)> {
        self.parts
            .iter()
            .map(|(name, part)| (&**name, &part.newest))
    }
}

impl ConfigSync {
    /// Writes a section of this node's file as the next revision. `reload` is set if an operator reloaded it.
    pub(super) fn write_section(
        &mut self,
        cx: &mut Context<'_>,
        part: &Arc<str>,
        reload: Option<Cause>,
    ) {
        let Some(sum) = self.own_file.reading.sum(part) else {
            return;
        };
        let mut next = self.next_revision(cx, part, sum, (sum, 1), reload.is_some());
        let last = self.sections.manifest(part);
        let readings = self.files.readings.values();
        let files: BTreeSet<u64> = readings.filter_map(|file| file.sum(part)).collect();

        // By default, the revision replaces only earlier versions from this node's file, because other nodes'
        // files may differ on purpose.
        let mut replaced = self.own_file.reading.previous(part).to_vec();
        if reload == Some(Cause::Forced) {
            replaced.extend(files.iter().chain([&last.sum]));
        } else if replaced.is_empty()
            && (reload.is_some() || self.files.holders(cx.members(), part, &last).is_empty())
        {
            replaced.push(last.sum);
        }

        // `replace` drops entries from the front when the list is full. Move the versions that are still in
        // some node's file to the back, so that they are kept.
        next.replaced.sort_by_key(|(old, _)| files.contains(old));
        next.replace(&replaced, sum);

        if reload.is_some() {
            // Other nodes may have restarted with their own edit of a version that this revision replaces. A
            // restart writes no revision, so `next.replaced` does not list those edits yet. Add them.
            let is_edit = |file: &&Reading| {
                file.previous(part)
                    .iter()
                    .any(|old| next.latest(*old) == sum)
            };
            let edits = self.files.readings.values().filter(is_edit);
            let edits: Vec<u64> = edits.filter_map(|file| file.sum(part)).collect();
            next.replace(&edits, sum);
        }

        if !self.is_stored(cx, sum) {
            self.write_chunks(cx, sum);
        }
        cx.cluster
            .write(cx.now, manifest_key(part), Some(next.encode()));
        self.sections.receive(cx.now, part, next);
    }

    /// Writes an empty revision for each section that was deleted from this node's file and that no peer has.
    fn end_deleted_sections(&mut self, cx: &mut Context<'_>) {
        let is_in_no_file = |name: &str| {
            let mut peers = peers_with_files(cx.members()).into_iter();
            peers.all(|(id, is_live)| {
                self.files
                    .readings
                    .get(&id)
                    .map_or(!is_live, |file| file.sum(name).is_none())
            })
        };

        // Skip a section whose revision has just arrived. Its author's file checksums may not have arrived
        // yet, so the section could wrongly seem to be in no file.
        let ended = self.sections.parts.iter().filter(|(name, part)| {
            part.is_deleted
                && part.newest.count > 0
                && cx.now.since(part.since) >= EVALUATE_EVERY
                && is_in_no_file(name)
        });

        for name in Vec::from_iter(ended.map(|(name, _)| Arc::clone(name))) {
            let mut next = self.next_revision(cx, &name, 0, (0, 0), true);
            // A node that has left or was forgotten may return with the section in its file.
            next.replace(&[self.sections.manifest(&name).sum], 0);
            cx.cluster
                .write(cx.now, manifest_key(&name), Some(next.encode()));
            self.sections.receive(cx.now, &name, next);
        }
    }

    fn write_chunks(&mut self, cx: &mut Context<'_>, sum: u64) {
        let Some(items) = self.sections.contents.get(&sum) else {
            return;
        };
        for (index, chunk) in (0..).zip(section::encode(items).chunks(CHUNK)) {
            cx.cluster
                .write(cx.now, chunk_key(sum, index), Some(chunk.to_vec()));
        }
        self.sections.repair_at.insert(sum, cx.now + HOLD_BACK);
    }

    pub(crate) fn chunk_stored(&mut self, cx: &mut Context<'_>, sum: u64, index: u16) {
        let stored = self.sections.stored.entry(sum).or_default();
        match cx.cluster.store.get(&chunk_key(sum, index)) {
            Some(_) => stored.chunks.insert(index),
            None => stored.chunks.remove(&index),
        };
        (stored.is_whole, stored.used_at) = (None, cx.now);
        self.sections.due = cx.now;
    }

    /// Whether the store has all chunks of the section version `sum`. If so, decodes it into `contents`.
    fn is_stored(&mut self, cx: &mut Context<'_>, sum: u64) -> bool {
        let Some(stored) = self.sections.stored.get_mut(&sum) else {
            return false;
        };
        *stored.is_whole.get_or_insert_with(|| {
            let chunk = |index: &u16| cx.cluster.store.get(&chunk_key(sum, *index));
            let bytes = Vec::from_iter(stored.chunks.iter().filter_map(chunk)).concat();
            let items = section::decode(&bytes)
                .ok()
                .filter(|_| hash64(&bytes) == sum);
            items
                .map(|items| self.sections.contents.insert(sum, items))
                .is_some()
        })
    }

    fn has_content(&mut self, cx: &mut Context<'_>, sum: u64) -> bool {
        self.is_stored(cx, sum) || self.sections.contents.contains_key(&sum)
    }

    /// Records the config items, such as sinks, that this node cannot use, so that peers take them over.
    pub(crate) fn set_unusable(&mut self, cx: &mut Context<'_>, items: BTreeSet<u64>) {
        self.own_file.reading.set_unusable(items);
        self.sections.due = cx.now;
    }

    pub(crate) fn update_sections(&mut self, cx: &mut Context<'_>) {
        if cx.now < self.sections.due || cx.is_booting || self.sections.parts.is_empty() {
            return;
        }
        self.sections.due = cx.now + EVALUATE_EVERY;

        if !cx.members().is_sole && cx.members().is_ready() {
            self.publish_checksums(cx);
            if cx.cluster.may_publish() {
                self.end_deleted_sections(cx);
            }
        }

        let mut used = BTreeSet::new();
        for (name, mut part) in std::mem::take(&mut self.sections.parts) {
            let newest = &part.newest;
            if part.effective != *newest {
                let is_ready = self.has_content(cx, newest.sum)
                    && self.files.is_vouched(cx.members(), &name, newest);
                if is_ready || newest.count == 0 || cx.now.since(part.since) >= HOLD_BACK {
                    part.effective = newest.clone();
                }
            }

            used.extend(
                self.own_file
                    .reading
                    .sum(&name)
                    .into_iter()
                    .chain([newest.sum, part.effective.sum]),
            );

            let section = self
                .evaluate(cx, &name, &part.effective, &mut used)
                .map(Arc::new);
            if part.shown != section {
                part.shown.clone_from(&section);
                self.effects
                    .push(Effect::Section(Arc::clone(&name), section));
            }
            self.sections.parts.insert(name, part);
        }

        self.maintain_chunks(cx, &used);
    }

    /// Merges a section from `revision` and the members' files; `None` if the cluster has no such section.
    /// Adds the checksums of the contents that it reads to `used`.
    fn evaluate(
        &mut self,
        cx: &mut Context<'_>,
        part: &str,
        revision: &Manifest,
        used: &mut BTreeSet<u64>,
    ) -> Option<Section> {
        let own = self.own_file.reading.sum(part);
        let mut section = Section {
            is_complete: !cx.cluster.is_syncing(),
            ..Section::default()
        };
        let unusable = self.own_file.reading.unusable.clone();
        section
            .nodes
            .insert(Arc::clone(&cx.members().name), unusable);

        if cx.is_alone {
            section.items.clone_from(self.sections.contents.get(&own?)?);
            return Some(section);
        }

        let mut files = BTreeSet::from_iter(own);
        let changed_since = |file: &Reading| {
            let checksums = file.parts.get(part)?;
            (checksums.since > revision.revision).then_some(checksums.sum)
        };
        let mut newer = BTreeSet::from_iter(changed_since(&self.own_file.reading));
        for (id, is_live) in peers_with_files(cx.members()) {
            match self.files.readings.get(&id) {
                Some(file) if file.shares_sections => {
                    files.extend(file.sum(part));
                    newer.extend(changed_since(file));
                    if is_live {
                        section
                            .nodes
                            .insert(cx.members().name_of(id), file.unusable.clone());
                    }
                }
                None if !is_live => {}
                Some(_) | None => section.is_complete = false,
            }
        }

        if revision.count == 0 {
            files.retain(|sum| revision.latest(*sum) == *sum);
        }
        // A section stays in effect even after all nodes whose files had it are gone. Only `maintenance` ends
        // in that case, because it would keep suppressing alerts.
        if files.is_empty() && (revision.count == 0 || part == MAINTENANCE) {
            return None;
        }

        // Ignore the versions that the revision replaces, but only once the revision's own content has
        // arrived. Until then, outdated items, such as sinks, are better than none.
        if self.has_content(cx, revision.sum) {
            files.retain(|sum| *sum != revision.sum && revision.latest(*sum) == *sum);
            section.is_file_replaced = own.is_some_and(|own| revision.latest(own) != own);
        }
        newer.extend(&files);

        let mut names = BTreeSet::new();
        for sum in [revision.sum].into_iter().chain(files) {
            used.insert(sum);
            section.is_complete &= self.has_content(cx, sum);
            let items = self.sections.contents.get(&sum).into_iter().flatten();
            let new = items.clone().filter(|item| !names.contains(&item.name));
            if own.is_some_and(|own| revision.latest(own) != sum) {
                section
                    .unrelated
                    .extend(new.clone().map(|item| Arc::clone(&item.name)));
            }
            section.items.extend(new.cloned());
            names.extend(items.map(|item| Arc::clone(&item.name)));
        }

        section.pending = self.other_items(cx, &newer, &section.items);
        section.lacking_secrets = self.reported_as_lacking(&section);
        used.extend(newer);
        Some(section)
    }

    /// The ids of the items of `section` that lack a secret on some node. Nodes that have died or left count
    /// too, because their items stay in effect.
    fn reported_as_lacking(&self, section: &Section) -> BTreeSet<u64> {
        let readings = self.files.readings.values();
        let reported: BTreeSet<u64> = readings
            .flat_map(|file| file.lacking_secrets.iter().copied())
            .collect();
        if reported.is_empty() {
            return reported;
        }

        let items = section.items.iter().chain(&section.pending);
        let ids = items.map(Item::id);
        ids.filter(|id| reported.contains(id)).collect()
    }

    fn other_items(
        &mut self,
        cx: &mut Context<'_>,
        sums: &BTreeSet<u64>,
        known: &[Item],
    ) -> BTreeSet<Item> {
        let mut items = BTreeSet::new();
        for &sum in sums {
            if self.has_content(cx, sum) {
                items.extend(
                    self.sections
                        .contents
                        .get(&sum)
                        .into_iter()
                        .flatten()
                        .cloned(),
                );
            }
        }
        for item in known {
            items.remove(item);
        }
        items
    }

    /// Writes the section versions in `used` that the store lacks, and deletes the chunks of unused versions.
    fn maintain_chunks(&mut self, cx: &mut Context<'_>, used: &BTreeSet<u64>) {
        let now = cx.now;
        self.sections.contents.retain(|sum, _| used.contains(sum));
        self.sections.repair_at.retain(|sum, _| used.contains(sum));

        let files = self
            .files
            .readings
            .values()
            .flat_map(|file| file.parts.values());
        let in_files: BTreeSet<u64> = files.map(|part| part.sum).collect();
        self.sections.stored.retain(|sum, stored| {
            if !used.contains(sum) {
                // This version was just removed from `contents`, so make `is_stored` decode it again.
                stored.is_whole = None;
            }
            if used.contains(sum) || in_files.contains(sum) {
                stored.used_at = now;
            } else if now.since(stored.used_at) >= UNUSED_KEPT && cx.cluster.is_first() {
                for index in std::mem::take(&mut stored.chunks) {
                    cx.cluster.write(now, chunk_key(*sum, index), None);
                }
            }
            !stored.chunks.is_empty()
        });

        if cx.is_alone || !cx.members().is_ready() {
            return;
        }
        for &sum in used {
            if self.is_stored(cx, sum) {
                self.sections.repair_at.remove(&sum);
                continue;
            }
            let at = now + EVALUATE_EVERY + RANK * cx.cluster.rank();
            if *self.sections.repair_at.entry(sum).or_insert(at) <= now {
                self.write_chunks(cx, sum);
            }
        }
    }
}
