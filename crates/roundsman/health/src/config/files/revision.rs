//! Revisions of the shared config ([`Manifest`]), and the tracking of when one is complete.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use base::wire::{DecodeError, Reader, Writer};
use base::{Duration, Time, hash64};
use model::definition::phase;
use model::{Definition, definition};

use super::choice::NEW_CLUSTER_AGE;

const REPLACED_MAX: usize = 1_000;
/// An incomplete revision takes effect anyway after this long without progress.
const INCOMPLETE_TIMEOUT: Duration = Duration::from_secs(10);

/// The header of a *revision*, which is one version of a part of the cluster-wide config.
///
/// A revision of the targets has one store *entry* per definition. Entries arrive in any order, and take
/// effect together once their hashes add up to `sum`. The later revision wins, but when two clusters merge,
/// that of the larger cluster does. A node that has never been in a cluster needs no revisions of its
/// targets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Manifest {
    /// The revision number: the wall clock at creation in milliseconds, and always above the previous number.
    /// 0 means that there is no revision yet.
    pub(crate) revision: u64,
    /// The sum of the hashes of the revision's entries.
    pub(crate) sum: u64,
    pub(crate) count: u64,
    pub(crate) by: Arc<str>,
    pub(crate) has_predecessor: bool,
    /// The hash of the config's text as the operator wrote it. A stored manifest may lack it, and then has 0.
    pub(crate) written: u64,
    /// The wire version of the node that parsed that text; 0 from 0.5.0.
    pub(crate) parser: u64,
    pub(crate) root: Root,
    /// The outdated versions of a config section, as pairs of checksums: (outdated version, newest
    /// replacement). The newest pair is last. Nodes' files may differ on purpose, so the pairs may name
    /// different replacements. The manifest of the targets does not use this list.
    pub(crate) replaced: Vec<(u64, u64)>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Root {
    /// A random id; 0 if the stored manifest has none.
    pub(crate) id: u64,
    /// When the cluster's first file took effect, in wall-clock milliseconds. See [`Root::PROVISIONAL`].
    pub(crate) since: u64,
    /// The cluster's member count. It is 0 in the cluster's first minute, unless an operator reloads a file.
    pub(crate) size: u64,
}

impl Root {
    /// This bit is set in `since` while the cluster is a single node that has never reached its peers. The
    /// cluster then looks newer than any established one, so it loses a merge.
    pub(crate) const PROVISIONAL: u64 = 1 << 62;

    /// Whether the cluster is too new to have an established config.
    pub(crate) const fn is_young(&self, now: u64) -> bool {
        self.id != 0 && self.size == 0 && now.saturating_sub(self.since) < NEW_CLUSTER_AGE
    }

    /// Orders two clusters that merge. The larger one keeps its config; the older one wins a tie.
    fn rank(&self) -> (u64, Reverse<u64>, u64) {
        (self.size, Reverse(self.since), self.id)
    }
}

impl Manifest {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut w = Writer::new();
        w.field_number(1, self.revision);
        w.field_number(2, self.sum);
        w.field_number(3, self.count);
        w.field_bytes(4, self.by.as_bytes());
        // 0.5.0 reads a list of eight-byte checksums here, and tests only whether it is empty.
        w.field_bytes(5, if self.has_predecessor { &[0; 8] } else { &[] });
        w.field_number(6, self.written);
        w.field_number(7, self.root.id);
        w.field_number(8, self.root.since);
        w.field_number(9, self.root.size);
        for (old, latest) in &self.replaced {
            w.field(11, |w| {
                w.number(*old);
                w.number(*latest);
            });
        }
        w.field_number(12, self.parser);
        w.finish()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut r = Reader::new(bytes);
        let mut manifest = Self::default();
        while let Some((tag, mut field)) = r.field()? {
            match tag {
                1 => manifest.revision = field.number()?,
                2 => manifest.sum = field.number()?,
                3 => manifest.count = field.number()?,
                4 => manifest.by = field.rest_text()?.into(),
                5 => manifest.has_predecessor = !field.is_empty(),
                6 => manifest.written = field.number()?,
                7 => manifest.root.id = field.number()?,
                8 => manifest.root.since = field.number()?,
                9 => manifest.root.size = field.number()?,
                11 if manifest.replaced.len() < REPLACED_MAX => {
                    manifest.replaced.push((field.number()?, field.number()?));
                }
                12 => manifest.parser = field.number()?,
                _ => {}
            }
        }
        Ok(manifest)
    }

    /// A sort key for the revisions of one cluster. The revision with the greater key wins.
    pub(crate) const fn rank(&self) -> (u64, u64) {
        (self.revision, self.sum)
    }

    pub(crate) fn outranks(&self, other: &Self) -> bool {
        let ours = self.root;
        let theirs = other.root;
        if ours.id != theirs.id && ours.id != 0 && theirs.id != 0 {
            return ours.rank() > theirs.rank();
        }
        self.rank() > other.rank()
    }

    /// The winner among concurrent manifests.
    pub(crate) fn of_siblings(mut all: Vec<Self>) -> Option<Self> {
        all.sort_unstable_by_key(Self::rank);
        let root = all.iter().map(|one| one.root).filter(|root| root.id != 0);
        let root = root.max_by_key(Root::rank).unwrap_or_default();
        let is_of_root = |one: &Self| one.root.id == root.id || one.root.id == 0;
        let mut winner = all.remove(all.iter().rposition(is_of_root)?);
        winner.root = root;
        winner.has_predecessor |= all
            .iter()
            .any(|it| it.has_predecessor || it.sum != winner.sum);

        for other in all {
            let edited = other.replaced.iter().filter(|(_, by)| *by == other.sum);
            let mut edited: Vec<u64> = edited.map(|(old, _)| *old).collect();
            // If `other` and the winner replaced the same version of a section, both are edits of one file.
            // The winner's edit is the later one, so record that this edit also replaces `other`.
            let later = edited
                .iter()
                .map(|old| winner.latest(*old))
                .find(|latest| *latest == winner.sum || !edited.contains(latest));
            // A node that is cut off rewrites its manifest to update the cluster's size. Such a copy of an
            // outdated revision is no edit, and must not undo the record that its version was replaced.
            let known = Some(winner.latest(other.sum)).filter(|it| *it != other.sum);
            let later = later.or(known.filter(|it| edited.is_empty() || *it == winner.sum));
            edited.extend(later.map(|_| other.sum));
            winner.replace(&edited, later.unwrap_or(other.sum));
        }

        Some(winner)
    }

    /// The checksum of the newest successor of the section version `sum`; `sum` itself if it has none.
    pub(crate) fn latest(&self, sum: u64) -> u64 {
        let entry = self.replaced.iter().find(|(old, _)| *old == sum);
        entry.map_or(sum, |(_, latest)| *latest)
    }

    /// Records that the section version `by` replaces the versions `sums`, or their successors if they have
    /// any. All are given as checksums.
    pub(crate) fn replace(&mut self, sums: &[u64], by: u64) {
        let outdated: BTreeSet<u64> = sums.iter().map(|sum| self.latest(*sum)).collect();
        for (_, latest) in &mut self.replaced {
            if outdated.contains(latest) {
                *latest = by;
            }
        }
        self.replaced.extend(outdated.iter().map(|old| (*old, by)));
        self.replaced
            .retain(|(old, _)| ![0, by, self.sum].contains(old));
        self.replaced
            .drain(..self.replaced.len().saturating_sub(REPLACED_MAX));
    }

    /// The manifest of the next revision. `sum` holds the checksum and the number of its entries.
    pub(crate) fn next(&self, now: u64, written: u64, sum: (u64, u64), by: Arc<str>) -> Self {
        Self {
            revision: now.max(self.revision.saturating_add(1)),
            sum: sum.0,
            count: sum.1,
            by,
            has_predecessor: self.revision > 0,
            written,
            parser: 0,
            root: self.root,
            replaced: self.replaced.clone(),
        }
    }
}

#[cfg(test)]
pub(crate) fn sum_of<'a>(entries: impl Iterator<Item = &'a [u8]>) -> (u64, u64) {
    entries.fold((0, 0), |(sum, count), entry| {
        (hash64(entry).wrapping_add(sum), count + 1)
    })
}

/// A changed definition: ((interval, phase), name). Deletions sort first, and the others in schedule order,
/// so that consecutive checks get adjacent slots.
type Entry = ((Duration, u64), Arc<str>);

/// Compares the stored target definitions with the newest manifest, to find when a revision is complete.
#[derive(Debug, Default)]
pub(crate) struct RevisionTracker {
    manifest: Manifest,
    /// The newest revision whose entries a live member is still writing.
    announced: Option<Manifest>,
    /// Maps target names to the hashes of stored definitions that are unreadable or not applied yet. `None`
    /// marks a deletion. Applied definitions are omitted, because the targets' rows provide their hashes.
    unapplied: BTreeMap<Arc<str>, Option<u64>>,
    /// The number of stored entries, and the sum of their hashes.
    count: u64,
    sum: u64,
    /// The entries that have changed since the last revision took effect.
    changed: BTreeSet<Entry>,
    /// The entries of the revision in effect that have yet to be applied to the targets.
    applying: BTreeSet<Entry>,
    /// The [`Manifest::rank`] of the revision in effect.
    effective: (u64, u64),
    waiting_since: Option<Time>,
}

/// A revision that has just taken effect. `complete` is false if some of its entries are still missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Effective {
    pub(crate) manifest: Manifest,
    pub(crate) complete: bool,
}

impl RevisionTracker {
    pub(crate) const fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// A newer revision than [`Self::manifest`] that a live member is still writing.
    pub(crate) fn announced(&self) -> Option<&Manifest> {
        let announced = self.announced.as_ref();
        announced.filter(|it| it.outranks(&self.manifest))
    }

    pub(crate) fn set_announced(&mut self, manifest: Option<Manifest>) {
        self.announced = manifest;
    }

    /// The first target name after `after` whose stored definition may differ from the one in effect.
    pub(crate) fn next_unsettled(&self, after: Bound<&str>) -> Option<&Arc<str>> {
        let mut rest = self.unapplied.range::<str, _>((after, Bound::Unbounded));
        rest.next().map(|(name, _)| name)
    }

    pub(crate) fn is_unsettled(&self, name: &str) -> bool {
        self.unapplied.contains_key(name)
    }

    /// Records a change of a stored definition. `row` is the hash of the file's definition that is in effect.
    pub(crate) fn entry(
        &mut self,
        now: Time,
        name: &Arc<str>,
        content: Option<&[u8]>,
        row: Option<u64>,
    ) {
        let old = self.hash(name, row);
        let new = content.map(hash64);
        self.unapplied.insert(Arc::clone(name), new);
        self.sum = self.sum.wrapping_sub(old.unwrap_or(0));
        self.sum = self.sum.wrapping_add(new.unwrap_or(0));
        self.count = self.count + u64::from(new.is_some()) - u64::from(old.is_some());
        let interval = content.map(|bytes| definition::pace_in(bytes).0);
        let interval = interval.filter(|it| *it >= Definition::INTERVAL_MIN);
        let order = interval.map(|it| (it, phase(name, it))).unwrap_or_default();
        self.changed.insert((order, Arc::clone(name)));
        // Definitions are applied by reading them from the store, which may now mix two revisions. Stop
        // applying the remaining entries until a revision takes effect again.
        self.changed.append(&mut self.applying);
        self.waiting_since = Some(now);
    }

    /// Records that a target's stored definition was applied. `row` is the hash of the definition in effect.
    pub(crate) fn settle(&mut self, name: &str, row: Option<u64>) {
        if self.unapplied.get(name) == Some(&row) {
            self.unapplied.remove(name);
        }
    }

    /// Records a manifest, unless the current one outranks it.
    pub(crate) fn record(&mut self, now: Time, manifest: Manifest) {
        if !self.manifest.outranks(&manifest) {
            self.manifest = manifest;
            self.waiting_since = Some(now);
        }
    }

    pub(crate) fn is_in_effect(&self) -> bool {
        let is_all = self.manifest.rank() == self.effective && self.changed.is_empty();
        is_all && self.is_complete() && !self.is_applying()
    }

    pub(crate) fn is_applying(&self) -> bool {
        !self.applying.is_empty()
    }

    /// Whether a revision is still being written, received or applied, so that targets may be missing.
    pub(crate) fn is_pending(&self) -> bool {
        self.has_news() || self.is_applying() || self.announced().is_some()
    }

    /// Whether this node has no revision in effect yet, because it started while one was being written.
    pub(crate) fn lacks_targets(&self) -> bool {
        self.effective == (0, 0) && self.has_news()
    }

    pub(crate) fn next_entry(&mut self) -> Option<Arc<str>> {
        self.applying.pop_first().map(|(_, name)| name)
    }

    /// Whether a manifest or entries have arrived that have not taken effect.
    pub(crate) fn has_news(&self) -> bool {
        let has_changed = self.manifest.rank() != self.effective || !self.changed.is_empty();
        has_changed && self.manifest.revision > 0
    }

    /// Returns the revision that takes effect now, if any. `is_vouched` is false if the revision matches no
    /// live node's config file. Such a revision may have been reverted by its author, so it takes effect only
    /// after `INCOMPLETE_TIMEOUT`.
    pub(crate) fn take(&mut self, now: Time, is_vouched: bool) -> Option<Effective> {
        if !self.has_news() {
            return None;
        }
        let complete = self.is_complete();
        if !complete && self.announced().is_some() {
            // A peer is writing the next revision, so the entries cannot match yet. Restart the timeout.
            self.waiting_since = Some(now);
        }
        let since = self.waiting_since.get_or_insert(now);
        if !(complete && is_vouched) && now.since(*since) < INCOMPLETE_TIMEOUT {
            return None;
        }
        self.waiting_since = None;
        self.effective = self.manifest.rank();
        self.applying.append(&mut self.changed);
        Some(Effective {
            manifest: self.manifest.clone(),
            complete,
        })
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.sum == self.manifest.sum && self.count == self.manifest.count
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.waiting_since
            .filter(|_| self.has_news())
            .map(|since| since + INCOMPLETE_TIMEOUT)
    }

    /// The hash of a target's stored definition. `row` is the hash of the one in effect.
    pub(crate) fn hash(&self, name: &str, row: Option<u64>) -> Option<u64> {
        self.unapplied.get(name).copied().unwrap_or(row)
    }

    #[cfg(test)]
    pub(crate) const fn count(&self) -> u64 {
        self.count
    }

    pub(crate) const fn sum(&self) -> u64 {
        self.sum
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn manifest(revision: u64, entries: &[&str]) -> Manifest {
        let sum = sum_of(entries.iter().map(|e| e.as_bytes()));
        Manifest::default().next(revision, sum.0, sum, "n1".into())
    }

    fn put_entry(tracker: &mut RevisionTracker, name: &str, content: &str) {
        tracker.entry(Time(0), &name.into(), Some(content.as_bytes()), None);
    }

    #[test]
    fn the_tracker_frees_the_hashes_of_applied_definitions_without_changing_its_checksum() {
        let hash = |content: &str| Some(hash64(content.as_bytes()));
        let mut tracker = RevisionTracker::default();
        put_entry(&mut tracker, "a", "A1");
        put_entry(&mut tracker, "b", "B1");
        tracker.record(Time(0), manifest(1, &["A1", "B1"]));
        assert!(tracker.take(Time(1), true).unwrap().complete);
        assert!(!tracker.is_in_effect());
        while tracker.next_entry().is_some() {}
        tracker.settle("a", hash("A1"));
        // Simulate a stored definition that cannot be decoded: no definition of "b" takes effect.
        tracker.settle("b", None);
        assert_eq!(tracker.unapplied.len(), 1);
        assert_eq!(tracker.hash("a", hash("A1")), hash("A1"));
        assert_eq!(tracker.hash("b", None), hash("B1"));
        assert!(tracker.is_in_effect());
        tracker.entry(Time(2), &"a".into(), Some(b"A2"), hash("A1"));
        tracker.entry(Time(2), &"b".into(), None, None);
        assert_eq!(tracker.hash("a", hash("A1")), hash("A2"));
        assert_eq!(tracker.hash("b", None), None);
        tracker.record(Time(2), manifest(2, &["A2"]));
        assert!(tracker.take(Time(2), true).unwrap().complete);
        tracker.settle("a", hash("A2"));
        tracker.settle("b", None);
        assert!(tracker.unapplied.is_empty() && tracker.is_complete());
    }

    #[test]
    fn applying_a_revision_pauses_while_the_next_revision_is_arriving() {
        let mut tracker = RevisionTracker::default();
        put_entry(&mut tracker, "a", "A1");
        put_entry(&mut tracker, "b", "B1");
        tracker.record(Time(0), manifest(1, &["A1", "B1"]));
        assert!(tracker.take(Time(1), true).is_some());
        put_entry(&mut tracker, "b", "B2");
        assert_eq!(
            (tracker.take(Time(2), true), tracker.next_entry()),
            (None, None)
        );
        tracker.record(Time(2), manifest(2, &["A1", "B2"]));
        assert!(tracker.take(Time(3), true).is_some());
        let names: BTreeSet<Arc<str>> = std::iter::from_fn(|| tracker.next_entry()).collect();
        assert_eq!(names, ["a".into(), "b".into()].into());
    }

    #[test]
    fn a_revision_takes_effect_once_its_manifest_and_all_its_entries_have_arrived() {
        let mut tracker = RevisionTracker::default();
        put_entry(&mut tracker, "a", "A1");
        tracker.record(Time(0), manifest(1, &["A1", "B1"]));
        assert_eq!(tracker.take(Time(1), true), None);
        put_entry(&mut tracker, "b", "B1");
        let effective = tracker.take(Time(2), true).unwrap();
        assert!(effective.complete);
        assert_eq!(std::iter::from_fn(|| tracker.next_entry()).count(), 2);
        assert_eq!(tracker.take(Time(3), true), None);
        // The next revision arrives in the opposite order: the deletion before the manifest.
        tracker.entry(Time(4), &"b".into(), None, None);
        assert_eq!(
            tracker.take(Time(4), true),
            None,
            "still revision 1, incomplete"
        );
        tracker.record(Time(5), manifest(2, &["A1"]));
        assert!(tracker.take(Time(5), true).is_some());
        assert_eq!(
            [tracker.next_entry(), tracker.next_entry()],
            [Some("b".into()), None]
        );
    }

    #[test]
    fn an_incomplete_revision_takes_effect_after_a_timeout() {
        let mut tracker = RevisionTracker::default();
        put_entry(&mut tracker, "a", "A1");
        tracker.record(Time(0), manifest(1, &["A1", "B1"]));
        let due = tracker.deadline().unwrap();
        assert_eq!(tracker.take(Time(due.0 - 1), true), None);
        assert!(!tracker.take(due, true).unwrap().complete);
    }

    #[test]
    fn revisions_with_equal_numbers_have_the_same_winner_in_any_arrival_order() {
        let a = manifest(3, &["A"]);
        let b = manifest(3, &["B"]);
        let mut one = RevisionTracker::default();
        let mut other = RevisionTracker::default();
        one.record(Time(0), a.clone());
        one.record(Time(0), b.clone());
        other.record(Time(0), b);
        other.record(Time(0), a);
        assert_eq!(one.manifest(), other.manifest());
    }

    #[test]
    fn a_stored_manifest_says_whether_it_is_the_first() {
        let mut manifest = Manifest::default();
        for sum in 1..=3 {
            manifest = manifest.next(0, sum, (sum, 1), "n".into());
            assert_eq!(manifest.has_predecessor, sum > 1);
            assert_eq!(Manifest::decode(&manifest.encode()), Ok(manifest.clone()));
        }
    }
}
