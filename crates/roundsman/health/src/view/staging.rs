//! Holds changes back from readers until they are on disk. The view is then published before the events and
//! the responses, so that a client that is notified of a change also finds it in the view.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use base::{Slot, Version};
use model::Event;
use model::section::Changes;

use super::View;
use super::notice::Notice;
use crate::cluster::{Answer, Batch, ClusterView, Owned, Request, Write};
use crate::targets::{Pauses, Row, Rows, place};

/// A target's new row; `None` if the target was removed.
type Change = (Slot, Option<Row>);

#[derive(Debug, Default)]
pub(crate) struct Stage {
    changes: Vec<Change>,
    pub(crate) events: Vec<Event>,
    pub(crate) answers: Vec<(Request, Answer)>,
    pub(crate) loaded: Vec<Diff>,
    pub(crate) owners: Vec<(Slot, Owned)>,
    pub(crate) pauses: Option<Arc<Pauses>>,
    pub(crate) cluster_view: Option<Arc<ClusterView>>,
    pub(crate) notices: Option<Arc<[Notice]>>,
    pub(crate) writes: Vec<Write>,
}

impl Stage {
    fn is_empty(&self) -> bool {
        let Self {
            changes,
            events,
            answers,
            loaded,
            owners,
            pauses,
            cluster_view,
            notices,
            writes,
        } = self;
        changes.is_empty()
            && events.is_empty()
            && answers.is_empty()
            && loaded.is_empty()
            && owners.is_empty()
            && pauses.is_none()
            && cluster_view.is_none()
            && notices.is_none()
            && writes.is_empty()
    }

    /// Whether a request is waiting for these changes, so that the view must not be delayed.
    pub(crate) fn is_awaited(&self) -> bool {
        !self.answers.is_empty() || !self.loaded.is_empty()
    }

    fn append(&mut self, later: Self) {
        self.changes.extend(later.changes);
        self.events.extend(later.events);
        self.answers.extend(later.answers);
        self.loaded.extend(later.loaded);
        self.owners.extend(later.owners);
        self.pauses = later.pauses.or(self.pauses.take());
        self.cluster_view = later.cluster_view.or(self.cluster_view.take());
        self.notices = later.notices.or(self.notices.take());
    }
}

#[derive(Debug, Default)]
pub(crate) struct Staging {
    /// The changes of the current input.
    pub(crate) open: Stage,
    /// Batches that the disk has not confirmed.
    unpersisted: VecDeque<(Batch, Version, Stage)>,
    /// The changes that are on disk, and wait for the next view.
    ready: Stage,
    /// Whether `ready` is non-empty; cached because it is tested after every input.
    is_ready: bool,
    ready_version: Version,
    last_batch: Batch,
    view: Arc<View>,
    /// For each slot with unpublished changes of owners, the latest owners and the number of those changes.
    pending_owners: BTreeMap<Slot, (Owned, u32)>,
    pending_by_chunk: BTreeMap<usize, u32>,
}

impl Staging {
    /// Stages a change of the node's rows. Readers see it once all earlier writes are on disk.
    pub(crate) fn change(&mut self, slot: Slot, row: Option<Row>) {
        self.open.changes.push((slot, row));
        *self.pending_by_chunk.entry(place(slot).0).or_default() += 1;
    }

    /// Marks these changes as published, and returns the chunks that have no unpublished change left.
    fn mark_shown(&mut self, changes: &[Change]) -> BTreeSet<usize> {
        let mut complete = BTreeSet::new();
        for (slot, _) in changes {
            let chunk = place(*slot).0;
            let pending_by_chunk = self
                .pending_by_chunk
                .get_mut(&chunk)
                .expect("every change was counted");
            *pending_by_chunk -= 1;
            if *pending_by_chunk == 0 {
                self.pending_by_chunk.remove(&chunk);
                complete.insert(chunk);
            }
        }
        complete
    }

    /// A target's current owners, which the view may not show yet.
    pub(crate) fn owned(&self, slot: Slot) -> Owned {
        let pending_owners = self.pending_owners.get(&slot);
        pending_owners.map_or_else(|| self.view.owned(slot), |(owned, _)| *owned)
    }

    /// Stages a change of a target's owners. Readers see it once all earlier writes are on disk.
    pub(crate) fn own(&mut self, slot: Slot, owned: Owned) {
        self.open.owners.push((slot, owned));
        let pending_owners = self.pending_owners.entry(slot).or_insert((owned, 0));
        *pending_owners = (owned, pending_owners.1 + 1);
    }

    /// Closes the batch of changes made since the last call, and returns its disk writes, if it has any.
    pub(crate) fn seal(&mut self, version: Version) -> Option<(Batch, Vec<Write>)> {
        if self.open.is_empty() {
            return None;
        }
        let mut stage = std::mem::take(&mut self.open);
        if stage.writes.is_empty() {
            // These changes need no write, but must not become visible before earlier batches.
            match self.unpersisted.back_mut() {
                Some((_, _, last)) => last.append(stage),
                None => self.make_ready(version, stage),
            }
            return None;
        }
        self.last_batch.0 += 1;
        let batch = self.last_batch;
        let writes = std::mem::take(&mut stage.writes);
        self.unpersisted.push_back((batch, version, stage));
        Some((batch, writes))
    }

    /// Reports that `batch` and all earlier ones are on disk.
    pub(crate) fn persisted(&mut self, batch: Batch) {
        while let Some((_, version, stage)) =
            self.unpersisted.pop_front_if(|(first, ..)| *first <= batch)
        {
            self.make_ready(version, stage);
        }

        if self.unpersisted.is_empty() {
            // Release the memory that a burst of changes left in the queue.
            self.unpersisted.shrink_to(64);
        }
    }

    fn make_ready(&mut self, version: Version, stage: Stage) {
        self.ready_version = version;
        self.ready.append(stage);
        self.is_ready = !self.ready.is_empty();
    }

    pub(crate) const fn is_ready(&self) -> bool {
        self.is_ready
    }

    pub(crate) fn is_awaited(&self) -> bool {
        self.ready.is_awaited()
    }

    /// Publishes the changes that are on disk. `rows` are the node's rows, whose chunks the view may share.
    pub(crate) fn show(&mut self, rows: &Rows) -> Shown {
        let ready = std::mem::take(&mut self.ready);
        self.is_ready = false;

        let has_changed = !ready.changes.is_empty()
            || !ready.owners.is_empty()
            || ready.pauses.is_some()
            || ready.cluster_view.is_some()
            || ready.notices.is_some()
            || self.view.version != self.ready_version;
        if has_changed {
            let complete = self.mark_shown(&ready.changes);
            let version = self.ready_version;
            let view = self.view.settled(version, ready.changes, rows, &complete);

            for (slot, _) in &ready.owners {
                let waiting = self
                    .pending_owners
                    .get_mut(slot)
                    .map(|(_, waiting)| waiting);
                let waiting = waiting.expect("every change was counted");
                *waiting -= 1;
                if *waiting == 0 {
                    self.pending_owners.remove(slot);
                }
            }

            let mut view = view.with_owners(ready.owners).with_pauses(ready.pauses);
            if let Some(notices) = ready.notices {
                view.notices = notices;
            }
            self.view = Arc::new(match ready.cluster_view {
                Some(cluster_view) => view.with_cluster(cluster_view),
                None => view,
            });
        }

        Shown {
            view: has_changed.then(|| Arc::clone(&self.view)),
            events: ready.events,
            loaded: ready.loaded,
            answers: ready.answers,
        }
    }

    pub(crate) const fn view(&self) -> &Arc<View> {
        &self.view
    }
}

/// The changes made by a config reload. Names are in the order of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Diff {
    pub added: Vec<Arc<str>>,
    pub changed: Vec<Arc<str>>,
    pub removed: Vec<Arc<str>>,
    /// The number of unchanged targets, which keep their counters.
    pub unchanged: usize,
    /// Changes of the other sections, which the agent derives from `Output::Section`.
    pub sections: BTreeMap<Arc<str>, Changes>,
}

/// What readers may see now, in this order.
#[derive(Debug)]
pub(crate) struct Shown {
    pub(crate) view: Option<Arc<View>>,
    pub(crate) events: Vec<Event>,
    pub(crate) loaded: Vec<Diff>,
    pub(crate) answers: Vec<(Request, Answer)>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::Key;
    use crate::targets::OpenRow;
    use crate::targets::testing::definition;
    use base::{Origin, Wall};
    use model::Source;
    use model::Status;

    const REQUEST: Request = Request(1);

    fn version(seq: u64) -> Version {
        Version {
            origin: Origin(1),
            seq,
        }
    }

    fn answer(staging: &mut Staging, n: u64) {
        staging
            .open
            .answers
            .push((Request(n), Answer::Deleted(version(n))));
    }

    fn shown(staging: &mut Staging) -> Shown {
        staging.show(&Rows::default())
    }

    #[test]
    fn a_change_is_not_visible_before_it_is_on_disk() {
        let mut staging = Staging::default();
        staging
            .open
            .writes
            .push(Write::Remove(Key::Status("web".into())));
        answer(&mut staging, 1);
        assert!(matches!(staging.seal(version(1)), Some((Batch(1), _))));
        assert!(!staging.is_ready());
        staging.persisted(Batch(1));
        assert!(staging.is_awaited());
        let shown = shown(&mut staging);
        assert!(shown.view.is_some());
        assert_eq!(shown.answers, [(REQUEST, Answer::Deleted(version(1)))]);
    }

    #[test]
    fn the_node_sees_the_newest_owners_before_readers_do() {
        let owned = |epoch| Owned {
            epoch,
            ..Owned::default()
        };
        let epochs = |it: &Staging| (it.owned(Slot(3)).epoch, it.view.owned(Slot(3)).epoch);
        let mut staging = Staging::default();
        for epoch in [1, 2, 1] {
            staging.open.writes.push(Write::Remove(Key::Origin));
            staging.own(Slot(3), owned(epoch));
            staging.seal(version(1));
        }
        assert_eq!(epochs(&staging), (1, 0));
        staging.persisted(Batch(2));
        shown(&mut staging);
        assert_eq!(epochs(&staging), (1, 2));
        staging.persisted(Batch(3));
        shown(&mut staging);
        assert_eq!(epochs(&staging), (1, 1));
        assert!(staging.pending_owners.is_empty());
    }

    #[test]
    fn the_view_shares_a_chunk_of_rows_with_the_node_once_all_its_changes_are_on_disk() {
        let mut staging = Staging::default();
        let mut rows = Rows::default();
        let mut change = |staging: &mut Staging, slot, name| {
            let origin = (Source::File, false);
            let status = Status::new(Wall(0));
            let row = OpenRow::new(slot, definition(name), origin, status, None);
            rows.set(slot, Some(row.row().clone()));
            staging.change(slot, Some(row.row().clone()));
            staging.open.writes.push(Write::Remove(Key::Origin));
            staging.seal(version(1));
            rows.clone()
        };
        change(&mut staging, Slot(0), "a");
        change(&mut staging, Slot(40), "b");
        let second = change(&mut staging, Slot(1), "c");
        staging.persisted(Batch(2));
        staging.show(&second);
        // "a" and "c" are in one chunk, which the view cannot share until "c" is on disk.
        let names = |staging: &Staging| {
            let rows = staging.view().rows(None).map(|row| row.shared_name());
            rows.collect::<Vec<_>>().join(" ")
        };
        assert_eq!(names(&staging), "a b");
        assert_eq!(staging.view().shared_with(&second), 1);
        staging.persisted(Batch(3));
        staging.show(&second);
        assert_eq!(names(&staging), "a b c");
        assert_eq!(staging.view().shared_with(&second), 2);
        assert!(staging.pending_by_chunk.is_empty());
    }

    #[test]
    fn a_response_without_writes_waits_for_earlier_writes() {
        let mut staging = Staging::default();
        staging.open.writes.push(Write::Remove(Key::Origin));
        assert!(staging.seal(version(1)).is_some());
        answer(&mut staging, 2);
        assert!(staging.seal(version(1)).is_none());
        assert!(!staging.is_ready());
        staging.persisted(Batch(1));
        assert!(staging.is_ready());
    }

    #[test]
    fn persisting_a_batch_confirms_all_earlier_batches() {
        let mut staging = Staging::default();
        for seq in 1..=3 {
            staging.open.writes.push(Write::Remove(Key::Origin));
            answer(&mut staging, seq);
            staging.seal(version(seq));
        }
        staging.persisted(Batch(2));
        let shown = shown(&mut staging);
        assert_eq!((shown.view.is_some(), shown.answers.len()), (true, 2));
        assert_eq!(staging.view().version, version(2));
        staging.persisted(Batch(3));
        assert_eq!(staging.unpersisted.len(), 0);
    }
}
