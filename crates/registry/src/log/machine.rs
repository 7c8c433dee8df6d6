//! Applies log entries to this server's copy of the state.
//!
//! The state is in memory. A restart loads the last snapshot from disk and applies the later
//! entries again.

use std::io::Cursor;

use openraft::storage::RaftStateMachine;
use openraft::{
    BasicNode, Entry, EntryPayload, LogId, OptionalSend, RaftSnapshotBuilder, Snapshot,
    SnapshotMeta, StorageError, StorageIOError, StoredMembership,
};

use super::Types;
use super::disk::{Disk, aside};
use crate::replica::Replica;
use crate::{Reply, State};

type Meta = SnapshotMeta<u64, BasicNode>;

/// One member's copy.
#[derive(Clone)]
pub(super) struct Machine {
    disk: Disk,
    replica: Replica,
    applied: Option<LogId<u64>>,
    membership: StoredMembership<u64, BasicNode>,
}

/// A state on its way to the disk.
pub(super) struct Builder {
    disk: Disk,
    state: State,
    meta: Meta,
}

impl Machine {
    /// Goes on from the last snapshot.
    pub(super) fn open(disk: Disk) -> Result<Self, Box<dyn std::error::Error + Send + Sync>> {
        let (meta, state) = match disk.read::<(Meta, Vec<u8>)>("snapshot")? {
            Some((meta, bytes)) => (meta, postcard::from_bytes(&bytes)?),
            None => (Meta::default(), State::new()),
        };
        let replica = Replica::new(state);
        Ok(Self {
            disk,
            replica,
            applied: meta.last_log_id,
            membership: meta.last_membership,
        })
    }

    pub(super) fn replica(&self) -> Replica {
        self.replica.clone()
    }
}

impl RaftSnapshotBuilder<Types> for Builder {
    async fn build_snapshot(&mut self) -> Result<Snapshot<Types>, StorageError<u64>> {
        let (disk, state, meta) = (self.disk.clone(), self.state.clone(), self.meta.clone());
        let kept = aside(move || {
            let snapshot = (meta, postcard::to_stdvec(&state)?);
            disk.keep("snapshot", &snapshot)?;
            Ok(snapshot)
        });
        let (meta, bytes) = kept
            .await
            .map_err(|e| StorageIOError::write_snapshot(None, e))?;
        Ok(Snapshot {
            meta,
            snapshot: Box::new(Cursor::new(bytes)),
        })
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotBuilder = Builder;

    async fn applied_state(
        &mut self,
    ) -> Result<(Option<LogId<u64>>, StoredMembership<u64, BasicNode>), StorageError<u64>> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Reply>, StorageError<u64>>
    where
        I: IntoIterator<Item = Entry<Types>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut replies = Vec::new();
        for entry in entries {
            self.applied = Some(entry.log_id);
            replies.push(match entry.payload {
                EntryPayload::Normal(op) => self.replica.apply(&op),
                EntryPayload::Blank => Reply::Written(self.replica.revision()),
                EntryPayload::Membership(membership) => {
                    self.membership = StoredMembership::new(Some(entry.log_id), membership);
                    Reply::Written(self.replica.revision())
                }
            });
        }
        Ok(replies)
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        let at = self
            .applied
            .map_or_else(|| "0".to_owned(), |id| id.to_string());
        let meta = Meta {
            last_log_id: self.applied,
            last_membership: self.membership.clone(),
            snapshot_id: at,
        };
        Builder {
            disk: self.disk.clone(),
            state: self.replica.state(),
            meta,
        }
    }

    async fn begin_receiving_snapshot(
        &mut self,
    ) -> Result<Box<Cursor<Vec<u8>>>, StorageError<u64>> {
        Ok(Box::default())
    }

    async fn install_snapshot(
        &mut self,
        meta: &Meta,
        snapshot: Box<Cursor<Vec<u8>>>,
    ) -> Result<(), StorageError<u64>> {
        let (disk, kept) = (self.disk.clone(), (meta.clone(), snapshot.into_inner()));
        let installed = aside(move || {
            let state: State = postcard::from_bytes(&kept.1)?;
            disk.keep("snapshot", &kept)?;
            Ok(state)
        });
        let state = installed
            .await
            .map_err(|e| StorageIOError::write_snapshot(None, e))?;
        self.replica.replace(state);
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<Types>>, StorageError<u64>> {
        let disk = self.disk.clone();
        let read = aside(move || disk.read::<(Meta, Vec<u8>)>("snapshot")).await;
        let kept = read.map_err(|e| StorageIOError::read_snapshot(None, e))?;
        Ok(kept.map(|(meta, bytes)| Snapshot {
            meta,
            snapshot: Box::new(Cursor::new(bytes)),
        }))
    }
}
