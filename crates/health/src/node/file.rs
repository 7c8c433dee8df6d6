//! Decides when this node's config file becomes the cluster's next revision.
//!
//! A file has parts: the targets, and each other shared section. A reload writes changed parts at
//! once. At boot they wait for `cluster/choice.rs` to pick a file, and the nodes that have it write
//! it, staggered by name. A new node does neither before its first sync (`cluster/first_sync.rs`).
//! The file's checksums are committed together with the revision, so a crash leaves both or neither.
//! Does not know how a revision takes effect (`definitions.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, NodeId, Time, Wall, hash64};

use super::{Defect, Node};
use crate::cluster::{Manifest, Notice, Reading, Root, Said, manifest_key, reading_key};
use crate::definition;
use crate::definition::Source;
use crate::file::{Cause, File, TARGETS, Targets};
use crate::input::{Diff, Output};

/// The delay per rank among nodes that would all make the same write.
pub(super) const RANK: Duration = Duration::from_millis(300);
/// A large file takes longer to write and to commit, and a second copy costs more. The delay per
/// rank therefore grows by this much for each byte of the targets, up to [`RANK_MAX`].
const RANK_PER_BYTE: Duration = Duration::from_micros(10);
const RANK_MAX: Duration = Duration::from_secs(30);
/// How often files are compared when nothing happens.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// A difference between files is logged only after this long, to keep rollouts quiet.
const TELL_AFTER: Duration = Duration::from_secs(5);
/// How soon an unanswered [`Output::ReadFile`] is repeated.
const WANT_AGAIN: Duration = Duration::from_secs(5);
/// How long the member count must be stable before it is recorded in the manifest.
const SETTLED: Duration = Duration::from_secs(60);
/// The shorter wait for collapsing sibling manifests, or recording a cluster's id or first size.
const COLLAPSE: Duration = Duration::from_secs(3);
/// How many earlier versions of a part are published. An edit that is applied by a restart
/// writes no revision, so only these link the file to the revision in effect.
const EDITS_KEPT: usize = 16;

/// This node's config file.
#[derive(Debug, Default)]
pub(super) struct OwnFile {
    /// The checksums of the file as last read; they survive a restart.
    pub(super) reading: Reading,
    /// The content, kept only while it may have to be written.
    targets: Option<Targets>,
    /// The encoded size of the targets.
    bytes: u32,
    /// When this node will write each part, unless another node does so first.
    due: BTreeMap<Arc<str>, Time>,
    /// Parts that were reloaded before this node could publish them.
    deferred: BTreeMap<Arc<str>, Cause>,
    look_at: Time,
    wanted: Option<Time>,
    /// The time of the oldest status, if this node ran alone before. Such a node has an established
    /// config to keep.
    past: Option<Wall>,
    /// How many stored statuses of a sole node wait for a file with targets to define them.
    pub(super) missing: usize,
    /// Per part: whether the log last called it in effect, and since when that has been wrong.
    told: BTreeMap<Arc<str>, (bool, Option<Time>)>,
    /// A pending update of the manifest's cluster identity, and since when it has been stable.
    description: Option<(Manifest, Time)>,
}

impl OwnFile {
    /// How long each node that ranks before this one gets to write a part.
    fn delay_per_rank(&self, part: &str) -> Duration {
        let bytes = if part == TARGETS { self.bytes } else { 0 };
        (RANK + RANK_PER_BYTE * bytes).min(RANK_MAX)
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.due.values().min().map(|at| (*at).max(self.look_at))
    }
}

impl Node {
    fn wall_ms(&self) -> u64 {
        self.clock.wall(self.now).0.max(0).unsigned_abs()
    }

    /// The hash of the text from which the cluster's targets were read; see [`Targets::written`].
    #[must_use]
    pub fn targets_written(&self) -> Option<u64> {
        let manifest = self.cluster.revisions.manifest();
        (!self.cluster.is_sole && manifest.revision > 0).then_some(manifest.written)
    }

    /// How many targets are not checked, because a standalone node has started with a file that has
    /// no `targets` key. Their history is kept until a file has that key.
    #[must_use]
    pub const fn targets_missing(&self) -> usize {
        self.own_file.missing
    }

    /// The newest revision of a part that was heard of.
    fn manifest(&self, part: &str) -> Manifest {
        if part == TARGETS {
            return self.cluster.revisions.manifest().clone();
        }
        self.sections.manifest(part)
    }

    /// Restores the file's last checksums, also from a former identity of this data directory.
    pub(super) fn remember_the_file(&mut self, past: Option<Wall>) {
        let cluster = &self.cluster;
        let lives = std::iter::once(&cluster.me).chain(cluster.former_ids());
        let mut readings = lives.filter_map(|id| cluster.readings.get(id));
        self.own_file.reading = readings.next().cloned().unwrap_or_default();
        self.own_file.past = past;
    }

    /// The config file was read.
    pub(super) fn load(&mut self, file: File) {
        let File {
            mut targets,
            sections,
            cause,
        } = file;
        let mut said: BTreeMap<Arc<str>, (u64, u64)> = BTreeMap::new();
        for (name, items) in sections {
            let sum = self.sections.keep(&name, items);
            said.insert(name, (sum, sum));
        }
        if self.cluster.is_sole {
            self.compare(&said);
            self.sections.due = self.now;
            return self.load_at_once(targets);
        }
        let is_boot = self.is_booting;
        self.end_boot();
        if let Some(targets) = &mut targets {
            targets.definitions.sort_by(|a, b| a.name.cmp(&b.name));
            let encoded = targets.definitions.iter().map(|d| definition::encode(d));
            let (sum, bytes) = encoded.fold((0_u64, 0), |(sum, bytes), entry| {
                (sum.wrapping_add(hash64(&entry)), bytes + entry.len())
            });
            self.own_file.bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
            said.insert(TARGETS.into(), (targets.written, sum));
        }
        if cause == Cause::Wanted {
            return self.see_again(&said, targets);
        }
        if cause == Cause::Forced {
            self.cluster.stop_waiting_for(None);
        }
        let is_behind = |part: &&Arc<str>| cause == Cause::Changed && self.is_behind(part);
        let behind: Vec<Arc<str>> = said.keys().filter(is_behind).cloned().collect();
        let mut news = self.compare(&said);
        news.retain(|part| !behind.contains(part));
        let was_alone = self.own_file.past.is_some();
        let overrules = Defect::BootOverrules.is_in(self.config.defect);
        let takes_effect = |part: &&Arc<str>| match (cause, is_boot) {
            (Cause::Forced, _) => true,
            // A restart must not override the cluster: the file may be an outdated one.
            (_, true) => overrules || was_alone && self.manifest(part).revision == 0,
            (_, false) => news.contains(*part) && !self.is_in_effect(part),
        };
        let parts: Vec<Arc<str>> = said.keys().filter(takes_effect).cloned().collect();
        self.say_loaded(
            targets.as_ref(),
            parts.iter().any(|part| **part == *TARGETS),
        );
        if let (Some(targets), Some((_, sum))) = (&targets, said.get(TARGETS)) {
            self.hold_the_file(*sum, &targets.definitions);
        }
        self.own_file.targets = targets;
        self.write_reading();
        for part in parts {
            if is_boot || self.cluster.may_publish() {
                self.write_part(&part, (!is_boot).then_some(cause));
            } else if self.own_file.deferred.get(&part) != Some(&Cause::Forced) {
                self.own_file.deferred.insert(part, cause);
            }
        }
        self.files_changed();
        if !is_boot {
            self.verdicts(|it, cx| it.try_all_again(cx));
        }
    }

    /// Records the file's checksums and returns the parts that changed since the last read.
    fn compare(&mut self, said: &BTreeMap<Arc<str>, (u64, u64)>) -> BTreeSet<Arc<str>> {
        let wall = self.wall_ms();
        let mut news = BTreeSet::new();
        let old = &self.own_file.reading;
        let is_upgrade =
            !old.shares_sections && self.cluster.readings.contains_key(&self.cluster.me);
        let mut reading = Reading {
            shares_sections: true,
            unusable: old.unusable.clone(),
            ..Reading::default()
        };
        for (part, &(written, sum)) in said {
            // `since` must exceed the current revision even if this clock is behind, or the change
            // would count as one that has already lost.
            let now = Said {
                written,
                sum,
                since: wall.max(self.manifest(part).revision.saturating_add(1)),
            };
            let mut previous = Vec::from_iter(old.sum(part).filter(|last| *last != sum));
            previous.extend(old.previous(part));
            // A section that an older release did not publish is no successor of another node's.
            previous.extend(is_upgrade.then_some(sum));
            previous.truncate(EDITS_KEPT);
            if !previous.is_empty() {
                reading.previous.insert(Arc::clone(part), previous);
            }
            let last = old.parts.get(part);
            let since = match last.filter(|last| last.is_same(&now)) {
                Some(last) => last.since,
                None => {
                    news.insert(Arc::clone(part));
                    now.since
                }
            };
            reading
                .parts
                .insert(Arc::clone(part), Said { since, ..now });
        }
        self.sections.note_edit(old, &reading);
        self.own_file.reading = reading;
        news
    }

    /// Publishes the file's checksums if they have changed.
    pub(super) fn write_reading(&mut self) {
        let now = self.now;
        let (me, reading) = (self.cluster.me, &self.own_file.reading);
        if self.cluster.readings.get(&me) != Some(reading) {
            let content = reading.encode();
            self.cluster.readings.insert(me, reading.clone());
            self.cluster.write(now, reading_key(me), Some(content));
        }
    }

    /// Tells what a file changes; nothing, if it does not take effect now.
    fn say_loaded(&mut self, targets: Option<&Targets>, takes_effect: bool) {
        let is_new = self.manifest(TARGETS).revision == 0;
        let Some(targets) = targets.filter(|_| takes_effect || is_new) else {
            return self.staging.open.loaded.push(self.nothing_changed());
        };
        let mut diff = Diff::default();
        let mut names = BTreeSet::new();
        for definition in &targets.definitions {
            let name = &definition.name;
            names.insert(Arc::clone(name));
            // Of a name that both define, the file's definition is the one that is shown.
            let entry = self.known(name).filter(|entry| entry.in_file);
            match entry.map(|entry| self.row(entry.slot).definition()) {
                None => diff.added.push(Arc::clone(name)),
                Some(old) if old == *definition => diff.unchanged += 1,
                Some(_) => diff.changed.push(Arc::clone(name)),
            }
        }
        let keep = |name: &str| names.contains(name);
        diff.removed = self.catalogue.names_without(Source::File, keep, &self.rows);
        self.staging.open.loaded.push(diff);
    }

    fn is_in_effect(&self, part: &str) -> bool {
        let said = self.own_file.reading.parts.get(part);
        said.is_some_and(|said| said.is_in(&self.manifest(part)))
    }

    /// Whether the revision in effect came, or may have come, from another version than this node's
    /// file.
    fn is_behind(&self, part: &str) -> bool {
        if !self.cluster.may_publish() && !self.is_in_effect(part) {
            return true;
        }
        let manifest = self.manifest(part);
        match self.own_file.reading.parts.get(part) {
            Some(said) => manifest.revision > 0 && !said.is_in(&manifest),
            None => manifest.count > 0,
        }
    }

    /// Handles the answer to [`Output::ReadFile`]. The targets are used only if the file is
    /// unchanged.
    fn see_again(&mut self, said: &BTreeMap<Arc<str>, (u64, u64)>, targets: Option<Targets>) {
        let now = self.now;
        let diff = self.nothing_changed();
        self.staging.open.loaded.push(diff);
        let last = self.own_file.reading.parts.get(TARGETS);
        let is_same = last.zip(said.get(TARGETS));
        if is_same.is_some_and(|(last, (written, _))| last.written == *written) {
            self.own_file.targets = targets;
            self.own_file.due.insert(TARGETS.into(), now);
            self.own_file.look_at = now;
        }
    }

    /// Something that the choice between files depends on has changed.
    pub(super) fn files_changed(&mut self) {
        let now = self.now;
        self.own_file.look_at = now;
        self.sections.due = now;
        self.readers.are_seats_old = true;
    }

    /// Compares the files of all nodes: perhaps this node's is to take effect.
    pub(super) fn weigh_files(&mut self) {
        let now = self.now;
        if !self.cluster.is_ready() || now < self.own_file.look_at {
            return;
        }
        self.own_file.look_at = now + LOOK_EVERY;
        if !self.cluster.may_publish() {
            return;
        }
        for (part, cause) in std::mem::take(&mut self.own_file.deferred) {
            let is_in_file = self.own_file.reading.parts.contains_key(&part);
            if is_in_file && (cause == Cause::Forced || !self.is_in_effect(&part)) {
                self.write_part(&part, Some(cause));
            }
        }
        let parts: Vec<Arc<str>> = self.own_file.reading.parts.keys().cloned().collect();
        for part in parts {
            self.weigh(&part);
            self.tell_of_the_file(&part);
        }
    }

    fn weigh(&mut self, part: &Arc<str>) {
        let (now, wall) = (self.now, self.wall_ms());
        let manifest = self.manifest(part);
        let own = &mut self.own_file;
        let mine = own.reading.parts.get(part);
        let chosen = self.cluster.chosen(part, &manifest, wall);
        let Some(said) = chosen.filter(|said| mine.is_some_and(|mine| mine.is_same(said))) else {
            own.due.remove(part);
            if **part == *TARGETS && manifest.revision > 0 {
                // Free the memory; the file can be read again if it is chosen later.
                own.targets = None;
            }
            return;
        };
        // Staggered by rank, so that usually only one of the nodes with this file writes it.
        let latest = now + own.delay_per_rank(part) * self.cluster.before_me(part, &said);
        let due = own.due.entry(Arc::clone(part)).or_insert(latest);
        // A node that ranked before this one may have failed, or turned out to have another file.
        *due = latest.min(*due);
        let at = *due;
        if at <= now {
            own.due.remove(part);
            self.write_part(part, None);
        } else {
            own.look_at = own.look_at.min(at);
        }
    }

    /// Writes a part of the local file as the next revision. `reload`: an operator reloaded it.
    fn write_part(&mut self, part: &Arc<str>, reload: Option<Cause>) {
        let now = self.now;
        if **part == *TARGETS {
            if let Some(targets) = self.own_file.targets.take() {
                return self.write_revision(targets, reload.is_some());
            }
            // The content was dropped to save memory, so the agent must read the file again.
            let is_wanted = self
                .own_file
                .wanted
                .is_some_and(|at| now.since(at) < WANT_AGAIN);
            if !is_wanted {
                self.own_file.wanted = Some(now);
                self.outputs.push_back(Output::ReadFile);
            }
            return;
        }
        self.write_section(part, reload);
    }

    /// The manifest of the next revision of a part.
    pub(super) fn next_revision(
        &mut self,
        part: &str,
        written: u64,
        sum: (u64, u64),
        is_reload: bool,
    ) -> Manifest {
        let wall = self.wall_ms();
        // A peer's manifest may be in the store but not yet on disk. This write supersedes it and
        // needs a higher number.
        self.manifest_stored(part, &manifest_key(part));
        let before = self.manifest(part);
        let by = Arc::clone(&self.cluster.name);
        let mut next = before.next(wall, written, sum, by);
        if next.root.id == 0 && before.revision == 0 {
            let past = self.own_file.past.map(|past| past.0.max(0).unsigned_abs());
            // The id is made odd because 0 means that there is none.
            next.root = Root {
                id: self.cluster.draw() | 1,
                since: past.unwrap_or(wall),
                size: u64::from(past.is_some()),
            };
        }
        if is_reload && next.root.size == 0 {
            // An explicit reload ends the first minute, in which the majority's file would win.
            next.root.size = self.cluster.membership.living() as u64;
        }
        self.mark_provisional(before.root, &mut next.root);
        next
    }

    /// A node that establishes a config before it has reached its configured peers must not
    /// outrank the cluster that it is about to join.
    fn mark_provisional(&self, before: Root, next: &mut Root) {
        if before.size == 0 && next.size > 0 && self.cluster.awaits_contact() {
            next.since |= Root::PROVISIONAL;
        } else if next.size > 1 {
            next.since &= !Root::PROVISIONAL;
        }
    }

    /// Applies a changed manifest from the store, choosing among siblings.
    pub(super) fn manifest_stored(&mut self, part: &str, key: &[u8]) {
        let now = self.now;
        let held = self.cluster.store.entries(key);
        let manifests = held
            .iter()
            .filter_map(|held| Manifest::decode(held.value?).ok());
        let Some(manifest) = Manifest::of_siblings(manifests.collect()) else {
            return;
        };
        if part == TARGETS {
            self.cluster.revisions.hear(now, manifest);
        } else {
            self.sections.receive(now, part, manifest);
        }
        self.files_changed();
    }

    /// Applies a change to a node's published file checksums.
    pub(super) fn reading_stored(&mut self, node: NodeId, key: &[u8]) {
        let held = self.cluster.store.get(key).map(Reading::decode);
        match held.and_then(Result::ok) {
            Some(reading) => drop(self.cluster.readings.insert(node, reading)),
            None => drop(self.cluster.readings.remove(&node)),
        }
        self.files_changed();
    }

    /// Says once that this node's file is not in effect, and once that it is again.
    fn tell_of_the_file(&mut self, part: &Arc<str>) {
        let now = self.now;
        let manifest = self.manifest(part);
        if manifest.revision == 0 {
            return;
        }
        let is_in_effect = self.is_in_effect(part);
        let (told, since) = self
            .own_file
            .told
            .entry(Arc::clone(part))
            .or_insert((true, None));
        if *told == is_in_effect {
            *since = None;
            return;
        }
        if now.since(*since.get_or_insert(now)) < TELL_AFTER {
            return;
        }
        (*told, *since) = (is_in_effect, None);
        let holders = self.cluster.holders(part, &manifest);
        let notice = Notice::File {
            part: Arc::clone(part),
            is_in_effect,
            by: manifest.by,
            holders,
        };
        self.say(notice);
    }

    /// Keeps the cluster's id and size in the manifest current, and collapses sibling manifests.
    /// Only the first node by name does this.
    pub(super) fn describe_the_cluster(&mut self) {
        let (now, wall) = (self.now, self.wall_ms());
        if !self.cluster.is_first() {
            self.own_file.description = None;
            return;
        }
        let key = manifest_key(TARGETS);
        let held = self.cluster.store.entries(&key);
        let revisions = held
            .iter()
            .filter_map(|held| Manifest::decode(held.value?).ok());
        let last = revisions.map(|one| one.revision).max().unwrap_or(0);
        let siblings = held.len();
        let manifest = self.cluster.revisions.manifest();
        let mut next = manifest.clone();
        // Older releases pick the highest revision, whichever cluster wrote it.
        next.revision = next.revision.max(last);
        if next.root.id == 0 && next.revision == 0 {
            (next.root.id, next.root.since) = (self.cluster.me.0 | 1, wall);
        } else if next.root.id == 0 {
            // An older release wrote it. Derive the id from the content, so that both sides of a
            // partition get the same one.
            next.root.id = (next.revision.rotate_left(32) ^ next.sum) | 1;
        }
        if !next.root.is_young(wall) {
            next.root.size = self.cluster.membership.living() as u64;
        }
        let comes_of_age = manifest.root.size == 0 && next.root.size > 0;
        self.mark_provisional(manifest.root, &mut next.root);
        if next.root == manifest.root && siblings < 2 {
            self.own_file.description = None;
            return self.describe_sections(next.root);
        }
        let since = match &self.own_file.description {
            Some((same, since)) if same.root.size == next.root.size => *since,
            _ => now,
        };
        let is_urgent = siblings > 1 || manifest.root.id == 0 || comes_of_age;
        let patience = if is_urgent { COLLAPSE } else { SETTLED };
        if now.since(since) < patience {
            self.own_file.description = Some((next, since));
            return;
        }
        self.own_file.description = None;
        // A peer's manifest may be in the store but not yet on disk; this write would supersede it.
        let described = manifest.clone();
        self.manifest_stored(TARGETS, &key);
        let newest = self.cluster.revisions.manifest();
        if newest.outranks(&described) {
            return;
        }
        self.cluster.write(now, key, Some(next.encode()));
        self.cluster.revisions.hear(now, next);
    }

    /// Copies the cluster's size and age into the manifests of the sections, so that the cluster
    /// that keeps its targets in a merge keeps its sections too.
    fn describe_sections(&mut self, cluster: Root) {
        if cluster.size == 0 || self.cluster.is_store_partial() {
            return;
        }
        let wall = self.wall_ms();
        let is_outdated = |Manifest { root, .. }: &Manifest| {
            let differs = (root.size, root.since) != (cluster.size, cluster.since);
            root.id != 0 && !root.is_young(wall) && differs
        };
        let parts = self.sections.manifests().filter(|(_, it)| is_outdated(it));
        for part in Vec::from_iter(parts.map(|(part, _)| part.to_owned())) {
            let key = manifest_key(&part);
            // A peer's manifest may be in the store but not yet on disk.
            self.manifest_stored(&part, &key);
            let mut next = self.manifest(&part);
            (next.root.size, next.root.since) = (cluster.size, cluster.since);
            self.cluster.write(self.now, key, Some(next.encode()));
            self.sections.receive(self.now, &part, next);
        }
    }
}
