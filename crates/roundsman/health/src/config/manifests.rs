//! Creates and receives [`Manifest`]s, and updates the cluster's id and size in them.

use std::sync::Arc;

use base::Duration;
use model::file::TARGETS;

use super::files::revision::Manifest;
use super::files::revision::Root;
use super::{ConfigSync, wall_ms};
use crate::cluster::manifest_key;
use crate::context::Context;

/// How long the member count must be stable before it is recorded in the manifest.
const SETTLED: Duration = Duration::from_secs(60);
/// The wait before concurrent manifests are collapsed into one. It also replaces `SETTLED` when a cluster's
/// id or first member count is recorded.
const COLLAPSE: Duration = Duration::from_secs(3);

impl ConfigSync {
    /// The newest known manifest for this part of the config file. Its entries may not all be written yet.
    pub(super) fn manifest(&self, part: &str) -> Manifest {
        if part == TARGETS {
            let revisions = &self.files.revisions;
            return revisions
                .announced()
                .unwrap_or(revisions.manifest())
                .clone();
        }
        self.sections.manifest(part)
    }

    pub(super) fn next_revision(
        &mut self,
        cx: &mut Context<'_>,
        part: &str,
        written: u64,
        sum: (u64, u64),
        is_reload: bool,
    ) -> Manifest {
        let wall = wall_ms(cx);
        // The store reports a peer's manifest only once it is on disk, so read the store directly. The new
        // manifest overwrites the peer's, and must therefore get a higher revision number.
        self.manifest_stored(cx, part, &manifest_key(part));

        let before = self.manifest(part);
        let by = Arc::clone(&cx.members().name);
        // A new reading of the same text must lose to any reload that this node has yet to learn of.
        let is_same_text = part == TARGETS && before.revision > 0 && written == before.written;
        let number = if is_same_text && !is_reload { 0 } else { wall };
        let mut next = before.next(number, written, sum, by);
        next.parser = cx.members().own_wire().into();
        if next.root.id == 0 && before.revision == 0 {
            let past = self.own_file.past.map(|past| past.0.max(0).unsigned_abs());
            // `| 1` keeps the random cluster id from being 0, which means "no id".
            next.root = Root {
                id: cx.cluster.draw() | 1,
                since: past.unwrap_or(wall),
                size: u64::from(past.is_some()),
            };
        }

        if is_reload && next.root.size == 0 {
            // While a cluster's `size` is 0, the config file that most nodes have wins. Set the size now, so
            // that such a file cannot override this reload.
            next.root.size = cx.members().membership.living() as u64;
        }

        self.mark_provisional(cx, before.root, &mut next.root);
        next
    }

    /// Sets or clears [`Root::PROVISIONAL`]. A node that establishes a config before it has reached its
    /// configured peers must not outrank the cluster that it is about to join.
    fn mark_provisional(&self, cx: &Context<'_>, before: Root, next: &mut Root) {
        if before.size == 0 && next.size > 0 && cx.cluster.awaits_contact() {
            next.since |= Root::PROVISIONAL;
        } else if next.size > 1 {
            next.since &= !Root::PROVISIONAL;
        }
    }

    pub(crate) fn manifest_stored(&mut self, cx: &mut Context<'_>, part: &str, key: &[u8]) {
        let now = cx.now;
        let held = cx.cluster.store.entries(key);
        let manifests = held
            .iter()
            .filter_map(|held| Manifest::decode(held.value?).ok());
        let Some(manifest) = Manifest::of_siblings(manifests.collect()) else {
            return;
        };
        if part == TARGETS {
            self.files.revisions.record(now, manifest);
        } else {
            self.sections.receive(now, part, manifest);
        }
        self.files_changed(cx);
    }

    /// Keeps the cluster's id and size in the manifest current, and merges concurrent manifests into one.
    pub(crate) fn update_cluster_identity(&mut self, cx: &mut Context<'_>) {
        let now = cx.now;
        let wall = wall_ms(cx);
        // Skip the update while a revision is being written, because its manifest would overwrite the update.
        if !cx.cluster.is_first() || self.files.revisions.announced().is_some() {
            self.identity = None;
            return;
        }

        let key = manifest_key(TARGETS);
        let held = cx.cluster.store.entries(&key);
        let revisions = held
            .iter()
            .filter_map(|held| Manifest::decode(held.value?).ok());
        let last = revisions.map(|one| one.revision).max().unwrap_or(0);
        let siblings = held.len();

        let manifest = self.files.revisions.manifest();
        let mut next = manifest.clone();
        // Keep the highest revision number, because a stored manifest without a cluster id is ranked by number.
        next.revision = next.revision.max(last);
        if next.root.id == 0 && next.revision == 0 {
            (next.root.id, next.root.since) = (cx.members().me.0 | 1, wall);
        } else if next.root.id == 0 {
            // This manifest was stored without a cluster id. Derive the id from the content, so
            // that both sides of a partition get the same id.
            next.root.id = (next.revision.rotate_left(32) ^ next.sum) | 1;
        }

        if !next.root.is_young(wall) {
            next.root.size = cx.members().membership.living() as u64;
        }
        let is_first_size = manifest.root.size == 0 && next.root.size > 0;
        self.mark_provisional(cx, manifest.root, &mut next.root);

        if next.root == manifest.root && siblings < 2 {
            self.identity = None;
            return self.update_section_identities(cx, next.root);
        }

        let since = match &self.identity {
            Some((same, since)) if same.root.size == next.root.size => *since,
            _ => now,
        };
        let is_urgent = siblings > 1 || manifest.root.id == 0 || is_first_size;
        let delay = if is_urgent { COLLAPSE } else { SETTLED };
        if now.since(since) < delay {
            self.identity = Some((next, since));
            return;
        }
        self.identity = None;

        // A peer's newer manifest may be in the store but not yet on disk. Do not overwrite it.
        let described = manifest.clone();
        self.manifest_stored(cx, TARGETS, &key);
        let newest = self.files.revisions.manifest();
        if newest.outranks(&described) {
            return;
        }

        cx.cluster.write(now, key, Some(next.encode()));
        self.files.revisions.record(now, next);
    }

    /// Copies the cluster's size and age into the manifests of the sections. When two clusters merge, the
    /// same cluster then wins for both the targets and the sections.
    fn update_section_identities(&mut self, cx: &mut Context<'_>, cluster: Root) {
        if cluster.size == 0 || cx.cluster.is_store_partial() {
            return;
        }
        let wall = wall_ms(cx);
        let is_outdated = |Manifest { root, .. }: &Manifest| {
            let differs = (root.size, root.since) != (cluster.size, cluster.since);
            root.id != 0 && !root.is_young(wall) && differs
        };
        let parts = self.sections.manifests().filter(|(_, it)| is_outdated(it));
        for part in Vec::from_iter(parts.map(|(part, _)| part.to_owned())) {
            let key = manifest_key(&part);
            // A peer's newer manifest may be in the store but not yet on disk. Do not overwrite it.
            self.manifest_stored(cx, &part, &key);
            let mut next = self.manifest(&part);
            (next.root.size, next.root.since) = (cluster.size, cluster.since);
            cx.cluster.write(cx.now, key, Some(next.encode()));
            self.sections.receive(cx.now, &part, next);
        }
    }
}
