//! Tells the store when its writes are on disk, and holds API responses until their writes are durable.

use std::collections::{BTreeMap, VecDeque};

use base::{Duration, Time, Version};
use store::FlushId;

use super::Members;
use super::disk::{Key, Write};

/// How long a response waits for a peer to confirm the write before the local disk suffices.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug)]
pub(crate) enum Reply {
    /// Respond as soon as the next view is published, without waiting for a peer's confirmation.
    Now(Answer),
    /// Respond once this write is on a second disk, or after [`CONFIRM_TIMEOUT`].
    WhenDurable(Version, Answer),
}

#[derive(Debug, Default)]
pub(crate) struct Commits {
    /// The batches that the disk has not confirmed yet, each with the last store flush in it.
    at_disk: VecDeque<(Batch, FlushId)>,
    /// The last flush in the batch that has not been handed to the disk yet.
    open: Option<FlushId>,
    /// Responses that wait for a peer to confirm their write, with their deadlines.
    waiting: BTreeMap<Version, (Time, Request, Answer)>,
    /// The member list as last written to disk. `are_members_old` is set if it may have changed since.
    members: Vec<u8>,
    are_members_old: bool,
}

impl Commits {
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

    /// Records that the writes collected so far were handed to the disk as `batch`.
    pub(crate) fn sealed(&mut self, batch: Batch) {
        self.at_disk.extend(self.open.take().map(|it| (batch, it)));
    }

    /// Records that `batch` and all earlier batches are on disk. Returns the last flush in them.
    pub(crate) fn persisted(&mut self, batch: Batch) -> Option<FlushId> {
        std::iter::from_fn(|| self.at_disk.pop_front_if(|(first, _)| *first <= batch))
            .last()
            .map(|(_, flush)| flush)
    }

    pub(crate) const fn has_open_flush(&self) -> bool {
        self.open.is_some()
    }

    /// Call this instead of [`Self::sealed`] if the batch is empty. If earlier batches are being written, the
    /// pending flush completes with the last of them. If not, the flush is complete and is returned.
    pub(crate) fn seal_empty(&mut self) -> Option<FlushId> {
        let flush = self.open.take()?;
        let Some((_, last)) = self.at_disk.back_mut() else {
            return Some(flush);
        };
        *last = flush;
        None
    }

    pub(crate) fn hold(&mut self, now: Time, write: Version, request: Request, answer: Answer) {
        self.waiting
            .insert(write, (now + CONFIRM_TIMEOUT, request, answer));
    }

    pub(crate) fn confirmed(&mut self, write: Version) -> Option<(Request, Answer)> {
        let (_, request, answer) = self.waiting.remove(&write)?;
        Some((request, answer))
    }

    pub(crate) fn timed_out(&self, now: Time) -> Vec<Version> {
        let late = self.waiting.iter().filter(|(_, (until, ..))| *until <= now);
        late.map(|(version, _)| *version).collect()
    }

    pub(crate) const fn members_changed(&mut self) {
        self.are_members_old = true;
    }

    pub(crate) fn take_members(&mut self, members: &Members) -> Option<Write> {
        let members = std::mem::take(&mut self.are_members_old).then(|| members.remembered())?;
        (members != self.members).then(|| {
            self.members.clone_from(&members);
            Write::Set(Key::Members, members)
        })
    }
}

/// Identifies an API request until its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Request(pub u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    Created(Version),
    Replaced(Version),
    Deleted(Version),
    NotFound,
    /// The target is defined in the config file, so the API can neither change nor delete it.
    FromFile,
    /// The maximum number of targets or of incident notices has been reached.
    Full,
    Accepted,
    /// The node is standalone, so it cannot drain or forget a member.
    NoCluster,
    /// The member is alive or suspect, so it cannot be forgotten.
    Alive,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Batch(pub u64);
