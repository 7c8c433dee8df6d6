//! Loads this node's config file, and publishes its checksums.
//!
//! A reload publishes the changed parts at once. At boot, they wait until the cluster chooses a file. The
//! checksums are committed with the revision or its announcement, so a crash leaves both or neither.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{NodeId, Wall};
use model::file::TARGETS;
use model::{Cause, File, Targets};

use super::files::checksums::PartChecksums;
use super::files::checksums::Reading;
use super::loads::Load;
use super::update::{Goal, Update};
use super::{ConfigSync, Effect, wall_ms};
use crate::cluster::reading_key;
use crate::context::Context;
use crate::defect::Defect;

/// How many checksums of earlier versions are published for each part of the file. A restart with an edited
/// file writes no revision, so only these checksums show that the file is an edit of the revision in effect.
const EDITS_KEPT: usize = 16;

/// For each part of the file: the hash of its text, and the checksum of its parsed content.
type Checksums = BTreeMap<Arc<str>, (u64, u64)>;

#[derive(Debug, Default)]
pub(super) struct OwnFile {
    /// The checksums of the file as last read; they survive a restart.
    pub(super) reading: Reading,
    /// The file's targets, kept only while this node may have to write them as a revision.
    pub(super) targets: Option<Targets>,
    /// The encoded size of the targets.
    pub(super) bytes: u32,
    /// The time of the oldest status, if the node ran standalone before. It becomes the cluster's creation
    /// time, so that the node's config is not treated like that of a new cluster.
    pub(super) past: Option<Wall>,
}

impl ConfigSync {
    /// Restores the checksums that this node last published, under its current or a former node id.
    pub(crate) fn restore_checksums(&mut self, cx: &mut Context<'_>, past: Option<Wall>) {
        let ids = std::iter::once(&cx.members().me).chain(cx.members().former_ids());
        let mut readings = ids.filter_map(|id| self.files.readings.get(id));
        self.own_file.reading = readings.next().cloned().unwrap_or_default();
        self.own_file.past = past;
    }

    /// Handles a file that the agent has read. [`Self::advance`] applies the file's targets later.
    pub(crate) fn load(&mut self, cx: &mut Context<'_>, file: File) {
        let mut checksums = Checksums::new();
        for (name, items) in file.sections {
            let sum = self.sections.keep(&name, items);
            checksums.insert(name, (sum, sum));
        }
        if file.cause != Cause::Wanted {
            let reading = &mut self.own_file.reading;
            reading.set_lacking_secrets(file.lacking_secrets);
        }
        if cx.members().is_sole {
            self.record_checksums(cx, &checksums);
            self.sections.due = cx.now;
            return self.load_without_revision(file.targets);
        }
        if let Some(targets) = &file.targets {
            self.own_file.bytes = u32::try_from(targets.bytes()).unwrap_or(u32::MAX);
            checksums.insert(TARGETS.into(), (targets.written, targets.sum()));
        }
        match file.cause {
            Cause::Wanted => self.accept_requested_file(cx, file.targets),
            cause => self.load_shared(cx, &checksums, file.targets, cause),
        }
    }

    fn load_without_revision(&mut self, targets: Option<Targets>) {
        self.loads.push_back(Load::new(targets.clone(), true));
        match targets {
            Some(targets) => self.update = Some(Update::new(Goal::Define, targets)),
            // A file without a targets part leaves the targets unchanged.
            None => self.effects.push(Effect::Applied { has_targets: false }),
        }
    }

    fn load_shared(
        &mut self,
        cx: &mut Context<'_>,
        checksums: &Checksums,
        targets: Option<Targets>,
        cause: Cause,
    ) {
        let is_boot = cx.is_booting;
        let interrupted = self.own_file.reading.publishing.take().filter(|_| is_boot);
        if cause == Cause::Forced {
            cx.cluster.stop_waiting_for(None);
        }

        let parts = self.parts_to_write(cx, checksums, cause);
        let is_first = self.manifest(TARGETS).revision == 0;
        let changes = targets
            .clone()
            .filter(|_| is_first || parts.contains(TARGETS));

        if let Some(targets) = &targets {
            self.hold_for_repair(targets);
            self.resume_revision(cx, interrupted, targets);
        }
        self.own_file.targets = targets;
        self.publish_checksums(cx);

        for part in parts {
            if is_boot || cx.cluster.may_publish() {
                self.write_part(cx, &part, (!is_boot).then_some(cause));
            } else {
                self.publisher.defer(part, cause);
            }
        }

        self.files_changed(cx);
        let awaits_targets = !is_boot && self.is_in_effect(TARGETS);
        self.loads.push_back(Load::new(changes, awaits_targets));
        if !is_boot {
            self.effects.push(Effect::Reloaded);
        }
    }

    /// Records the file's checksums, and returns the parts to publish. After a change on disk, a part that
    /// already differed from its revision is skipped, because the file may be a late copy of a replaced
    /// config.
    fn parts_to_write(
        &mut self,
        cx: &mut Context<'_>,
        checksums: &Checksums,
        cause: Cause,
    ) -> BTreeSet<Arc<str>> {
        let is_behind = |part: &&Arc<str>| cause == Cause::Changed && self.is_behind(cx, part);
        let behind: Vec<Arc<str>> = checksums.keys().filter(is_behind).cloned().collect();
        let mut changed = self.record_checksums(cx, checksums);
        changed.retain(|part| !behind.contains(part));
        if changed.contains(TARGETS) && !cx.is_booting {
            let announced = self.files.revisions.announced().cloned();
            self.publisher.awaited = announced.filter(|_| self.is_in_effect(TARGETS));
        }
        let was_alone = self.own_file.past.is_some();
        let overrules = Defect::BootOverrules.is_in(cx.defect);
        let takes_effect = |part: &&Arc<str>| match (cause, cx.is_booting) {
            (Cause::Forced, _) => true,
            // At boot, the file may be outdated, so it must not override a revision that the cluster has.
            (_, true) => overrules || was_alone && self.manifest(part).revision == 0,
            (_, false) => changed.contains(*part) && !self.is_in_effect(part),
        };
        checksums.keys().filter(takes_effect).cloned().collect()
    }

    fn record_checksums(
        &mut self,
        cx: &mut Context<'_>,
        checksums: &Checksums,
    ) -> BTreeSet<Arc<str>> {
        let wall = wall_ms(cx);
        let mut changed = BTreeSet::new();
        let old = &self.own_file.reading;
        let is_upgrade = !old.shares_sections && self.files.readings.contains_key(&cx.members().me);

        let mut reading = Reading {
            shares_sections: true,
            unusable: old.unusable.clone(),
            lacking_secrets: old.lacking_secrets.clone(),
            ..Reading::default()
        };

        for (part, &(written, sum)) in checksums {
            // Revision numbers are timestamps. Keep the edit's time (`since`) above the current number even
            // if this node's clock is behind, or the edit would look older and never be chosen.
            let now = PartChecksums {
                written,
                sum,
                since: wall.max(self.manifest(part).revision.saturating_add(1)),
            };

            let mut previous = Vec::from_iter(old.sum(part).filter(|last| *last != sum));
            previous.extend(old.previous(part));
            // After an upgrade from a release that did not share sections, list the current checksum as an
            // earlier version too, so that the section counts as an edit. An edit replaces only the versions
            // that it lists, and so leaves other nodes' versions in effect.
            previous.extend(is_upgrade.then_some(sum));
            previous.truncate(EDITS_KEPT);
            if !previous.is_empty() {
                reading.previous.insert(Arc::clone(part), previous);
            }

            let last = old.parts.get(part);
            // A file also counts as edited if a new release or variable takes it out of effect.
            let manifest = self.manifest(part);
            let is_same = |last: &&PartChecksums| {
                last.is_same(&now) && (now.is_in(&manifest) || !last.is_in(&manifest))
            };
            let since = match last.filter(is_same) {
                Some(last) => last.since,
                None => {
                    changed.insert(Arc::clone(part));
                    now.since
                }
            };
            reading
                .parts
                .insert(Arc::clone(part), PartChecksums { since, ..now });
        }

        self.sections.note_edit(old, &reading);
        self.own_file.reading = reading;
        changed
    }

    pub(super) fn publish_checksums(&mut self, cx: &mut Context<'_>) {
        let now = cx.now;
        self.own_file.reading.publishing = self.publishing().cloned();
        let me = cx.members().me;
        let reading = &self.own_file.reading;
        if self.files.readings.get(&me) != Some(reading) {
            let content = reading.encode();
            self.files.readings.insert(me, reading.clone());
            cx.cluster.write(now, reading_key(me), Some(content));
        }
    }

    pub(crate) fn checksums_stored(&mut self, cx: &mut Context<'_>, node: NodeId, key: &[u8]) {
        let held = cx.cluster.store.get(key).map(Reading::decode);
        match held.and_then(Result::ok) {
            Some(reading) => drop(self.files.readings.insert(node, reading)),
            None => drop(self.files.readings.remove(&node)),
        }
        self.files_changed(cx);
    }

    pub(super) fn is_in_effect(&self, part: &str) -> bool {
        let own = self.own_file.reading.parts.get(part);
        own.is_some_and(|own| own.is_in(&self.manifest(part)))
    }

    /// Whether this part of the file, as it was before the reload, may differ from the revision in effect.
    fn is_behind(&self, cx: &Context<'_>, part: &str) -> bool {
        if !cx.cluster.may_publish() && !self.is_in_effect(part) {
            return true;
        }
        let manifest = self.manifest(part);
        match self.own_file.reading.parts.get(part) {
            Some(checksums) => manifest.revision > 0 && !checksums.is_in(&manifest),
            None => manifest.count > 0,
        }
    }

    /// Handles the response to [`crate::Output::ReadFile`]. This node requested the file to publish the
    /// targets of the last load, so it ignores the response if the targets have been edited since.
    fn accept_requested_file(&mut self, cx: &Context<'_>, targets: Option<Targets>) {
        self.loads.push_back(Load::new(None, false));
        let last = self.own_file.reading.parts.get(TARGETS);
        if let Some((last, targets)) = last.zip(targets)
            && last.written == targets.written
        {
            self.own_file.targets = Some(targets);
            self.publisher.write_at_once(cx.now);
        }
    }
}
