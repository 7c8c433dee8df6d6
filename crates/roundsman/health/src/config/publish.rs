//! Publishes this node's file when the cluster chooses it, or when a deferred reload may proceed. The nodes
//! that have the chosen file write it in the order of their names.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Duration, Time};
use model::Cause;
use model::file::TARGETS;

use super::files::revision::Manifest;
use super::{ConfigSync, Effect, RANK, wall_ms};
use crate::cluster::LogEvent;
use crate::context::Context;

/// Nodes that have the same file wait in name order before they write it. A large file takes longer to write
/// and a duplicate write costs more, so each wait grows by this much per byte, up to [`RANK_MAX`].
const RANK_PER_BYTE: Duration = Duration::from_micros(10);
const RANK_MAX: Duration = Duration::from_secs(30);
/// How often files are compared when nothing happens.
const COMPARE_EVERY: Duration = Duration::from_secs(1);
/// How long this node's file must differ from the revision to be logged. Files differ briefly in a rollout.
const LOG_AFTER: Duration = Duration::from_secs(5);
/// How soon an unanswered [`Effect::ReadFile`] is repeated.
const REQUEST_AGAIN: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Publisher {
    /// When this node will write each part of its file, unless a peer does so first.
    due: BTreeMap<Arc<str>, Time>,
    /// The parts that were reloaded before this node could publish them.
    deferred: BTreeMap<Arc<str>, Cause>,
    /// A peer's unfinished revision with the targets of this node's reload, awaited instead of writing
    /// another.
    pub(super) awaited: Option<Manifest>,
    compare_at: Time,
    requested: Option<Time>,
    /// For each part: whether it was last logged as in effect, and since when the opposite has been true.
    logged: BTreeMap<Arc<str>, (bool, Option<Time>)>,
}

impl Publisher {
    pub(super) fn deadline(&self) -> Option<Time> {
        self.due.values().min().map(|at| (*at).max(self.compare_at))
    }

    pub(super) fn defer(&mut self, part: Arc<str>, cause: Cause) {
        if self.deferred.get(&part) != Some(&Cause::Forced) {
            self.deferred.insert(part, cause);
        }
    }

    /// Makes this node publish its targets without further delay, provided that the cluster chooses its file.
    pub(super) fn write_at_once(&mut self, now: Time) {
        self.due.insert(TARGETS.into(), now);
        self.compare_at = now;
    }
}

impl ConfigSync {
    /// Schedules [`Self::choose_files`], because a member's file or the revision in effect may have changed.
    pub(crate) fn files_changed(&mut self, cx: &mut Context<'_>) {
        let now = cx.now;
        self.publisher.compare_at = now;
        self.sections.due = now;
        self.update_announced(cx);
        self.effects.push(Effect::FilesChanged);
    }

    /// Compares the files of all nodes, and publishes this node's if it is chosen.
    pub(crate) fn choose_files(&mut self, cx: &mut Context<'_>) {
        let now = cx.now;
        if !cx.members().is_ready() || now < self.publisher.compare_at {
            return;
        }
        self.publisher.compare_at = now + COMPARE_EVERY;

        if self.update.is_none() && self.files.readings.contains_key(&cx.members().me) {
            // Before a restart, this node may have published checksums that a full disk failed to save. Peers
            // can send those outdated checksums back, so publish the current ones again.
            self.publish_checksums(cx);
        }

        if let Some(awaited) = self.publisher.awaited.take() {
            if awaited.outranks(&self.manifest(TARGETS)) {
                // The peer that was writing the same targets has died, so this node must publish them itself.
                self.publisher.defer(TARGETS.into(), Cause::Requested);
            } else if self.files.revisions.announced().is_some() {
                self.publisher.awaited = Some(awaited);
            }
        }

        if !cx.cluster.may_publish() {
            return;
        }
        for (part, cause) in std::mem::take(&mut self.publisher.deferred) {
            let is_in_file = self.own_file.reading.parts.contains_key(&part);
            if is_in_file && (cause == Cause::Forced || !self.is_in_effect(&part)) {
                self.write_part(cx, &part, Some(cause));
            }
        }

        let parts: Vec<Arc<str>> = self.own_file.reading.parts.keys().cloned().collect();
        for part in parts {
            self.choose_part(cx, &part);
            self.log_divergence(cx, &part);
        }
    }

    fn choose_part(&mut self, cx: &mut Context<'_>, part: &Arc<str>) {
        let now = cx.now;
        let wall = wall_ms(cx);
        let manifest = self.manifest(part);
        let own = &mut self.own_file;
        let mine = own.reading.parts.get(part);
        let chosen = self.files.chosen(cx.members(), part, &manifest, wall);
        let Some(chosen) = chosen.filter(|it| mine.is_some_and(|mine| mine.is_same(it))) else {
            self.publisher.due.remove(part);
            if **part == *TARGETS && manifest.revision > 0 && self.publisher.awaited.is_none() {
                // Drop the targets to save memory. The file is read again if the cluster chooses it later.
                own.targets = None;
            }
            return;
        };

        // Nodes with this file wait in name order, so that usually only the first one writes it.
        let bytes = if **part == *TARGETS { own.bytes } else { 0 };
        let delay_per_rank = (RANK + RANK_PER_BYTE * bytes).min(RANK_MAX);
        let latest = now + delay_per_rank * self.files.before_me(cx.members(), part, &chosen);
        let due = self.publisher.due.entry(Arc::clone(part)).or_insert(latest);
        // Shorten the wait if a preceding node has failed, or turned out to have another file.
        *due = latest.min(*due);
        let at = *due;

        if at <= now {
            self.publisher.due.remove(part);
            self.write_part(cx, part, None);
        } else {
            self.publisher.compare_at = self.publisher.compare_at.min(at);
        }
    }

    /// Writes a part of the local file as the next revision. `reload` is set if an operator reloaded it.
    pub(super) fn write_part(
        &mut self,
        cx: &mut Context<'_>,
        part: &Arc<str>,
        reload: Option<Cause>,
    ) {
        let now = cx.now;
        if **part == *TARGETS {
            if let Some(targets) = self.own_file.targets.take() {
                return self.write_revision(cx, targets, reload.is_some());
            }
            // `choose_part` dropped the targets to save memory, so ask the agent to read the file again.
            let is_requested = self
                .publisher
                .requested
                .is_some_and(|at| now.since(at) < REQUEST_AGAIN);
            if !is_requested {
                self.publisher.requested = Some(now);
                self.effects.push(Effect::ReadFile);
            }
            return;
        }
        self.write_section(cx, part, reload);
    }

    fn log_divergence(&mut self, cx: &mut Context<'_>, part: &Arc<str>) {
        let now = cx.now;
        let manifest = self.manifest(part);
        if manifest.revision == 0 {
            return;
        }

        let is_in_effect = self.is_in_effect(part);
        let (logged, since) = self
            .publisher
            .logged
            .entry(Arc::clone(part))
            .or_insert((true, None));
        if *logged == is_in_effect {
            *since = None;
            return;
        }
        if now.since(*since.get_or_insert(now)) < LOG_AFTER {
            return;
        }

        (*logged, *since) = (is_in_effect, None);
        let holders = self.files.holders(cx.members(), part, &manifest);
        let log_event = LogEvent::File {
            part: Arc::clone(part),
            is_in_effect,
            by: manifest.by,
            holders,
        };
        self.effects.push(Effect::Event(log_event));
    }
}
