//! The component that matches the store's flushes to the disk's batches, and holds responses until
//! their writes are durable.

use std::collections::{BTreeMap, VecDeque};

use base::{Duration, Time, Version};
use store::FlushId;

use crate::cluster::Cluster;
use crate::input::{Answer, Batch, Key, Request, Write};

/// How long a response waits for a peer to confirm the write before the local disk suffices.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);

/// A component's response to a request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Reply {
    /// Respond with the next view.
    Now(Answer),
    /// Respond once this write is on a second disk, or after [`CONFIRM_TIMEOUT`].
    WhenDurable(Version, Answer),
}

/// See the module documentation.
#[derive(Debug, Default)]
pub(crate) struct Commits {
    /// The last flush of each batch that the disk has not confirmed.
    at_disk: VecDeque<(Batch, FlushId)>,
    /// The last flush in the batch that is still open.
    open: Option<FlushId>,
    /// Requests that wait for a second disk, with their deadlines.
    waiting: BTreeMap<Version, (Time, Request, Answer)>,
    /// The members as they were last written, and whether they may have changed since.
    members: Vec<u8>,
    are_members_old: bool,
}

impl Commits {
    /// Returns the writes of a flush, which belong in the open batch.
    pub(crate) fn flush(
        &mut self,
        flush: FlushId,
        records: Vec<store::Record>,
    ) -> impl Iterator<Item = Write> + use<> {
        self.open = Some(flush);
        records.into_iter().map(|it| match it.content {
            Some(content) => Write::Set(Key::Store(it.key), content),
            None => Write::Remove(Key::Store(it.key)),
        })
    }

    /// The open batch was given to the disk.
    pub(crate) fn sealed(&mut self, batch: Batch) {
        self.at_disk.extend(self.open.take().map(|it| (batch, it)));
    }

    /// The disk has this batch and all earlier ones. Returns the last flush in them.
    pub(crate) fn persisted(&mut self, batch: Batch) -> Option<FlushId> {
        std::iter::from_fn(|| self.at_disk.pop_front_if(|(first, _)| *first <= batch))
            .last()
            .map(|(_, flush)| flush)
    }

    pub(crate) const fn has_open_flush(&self) -> bool {
        self.open.is_some()
    }

    /// Closes an open batch that has no writes. Its flush completes with the batches before it, and is
    /// returned if there are none.
    pub(crate) fn seal_empty(&mut self) -> Option<FlushId> {
        let flush = self.open.take()?;
        let Some((_, last)) = self.at_disk.back_mut() else {
            return Some(flush);
        };
        *last = flush;
        None
    }

    /// Holds a response until its write is confirmed.
    pub(crate) fn hold(&mut self, now: Time, write: Version, request: Request, answer: Answer) {
        self.waiting
            .insert(write, (now + CONFIRM_TIMEOUT, request, answer));
    }

    /// Returns the response that waited for this write.
    pub(crate) fn confirmed(&mut self, write: Version) -> Option<(Request, Answer)> {
        let (_, request, answer) = self.waiting.remove(&write)?;
        Some((request, answer))
    }

    /// The writes that no peer has confirmed in time.
    pub(crate) fn timed_out(&self, now: Time) -> Vec<Version> {
        let late = self.waiting.iter().filter(|(_, (until, ..))| *until <= now);
        late.map(|(version, _)| *version).collect()
    }

    pub(crate) const fn members_changed(&mut self) {
        self.are_members_old = true;
    }

    /// The write of the member list, if that has changed.
    pub(crate) fn take_members(&mut self, cluster: &Cluster) -> Option<Write> {
        let members = std::mem::take(&mut self.are_members_old).then(|| cluster.remembered())?;
        (members != self.members).then(|| {
            self.members.clone_from(&members);
            Write::Set(Key::Members, members)
        })
    }
}
