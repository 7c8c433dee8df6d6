//! Applies log entries to this server's copy of the state.
//!
//! The state is in memory. A restart loads the last snapshot from disk and applies the later
//! entries again.

use std::io::Cursor;

use openraft::storage::RaftStateMachine;
use openraft::{
    AnyError, BasicNode, Entry, EntryPayload, LogId, OptionalSend, RaftSnapshotBuilder, Snapshot,
    SnapshotMeta, StorageError, StorageIOError, StoredMembership,
};
use tokio::sync::watch;

use super::Types;
use super::disk::{Disk, aside, decode};
use super::store::Store;
use crate::replica::Replica;
use crate::{Reply, State};

type Meta = SnapshotMeta<u64, BasicNode>;

/// One member's copy.
#[derive(Clone)]
pub(super) struct Machine {
    store: Store,
    replica: Replica,
    applied: watch::Sender<Option<LogId<u64>>>,
    membership: StoredMembership<u64, BasicNode>,
}

/// A state on its way to the disk.
pub(super) struct Builder {
    store: Store,
    state: State,
    meta: Meta,
}

impl Machine {
    /// Goes on from the last snapshot.
    pub(super) fn open(disk: Disk) -> Result<Self, Box<dyn std::error::Error + Send + Sync>> {
        let (meta, state) = match disk.read::<(Meta, Vec<u8>)>("snapshot")? {
            Some((meta, bytes)) => (meta, decode(&bytes)?),
            None => (Meta::default(), State::new()),
        };
        let replica = Replica::new(state);
        Ok(Self {
            store: Store::new(disk, meta.last_log_id),
            replica,
            applied: watch::Sender::new(meta.last_log_id),
            membership: meta.last_membership,
        })
    }

    pub(super) fn replica(&self) -> Replica {
        self.replica.clone()
    }

    pub(super) fn store(&self) -> Store {
        self.store.clone()
    }

    /// The last applied entry. The engine's metrics lag while a later entry waits for the disk.
    pub(super) fn applied(&self) -> watch::Receiver<Option<LogId<u64>>> {
        self.applied.subscribe()
    }

    async fn install(&self, meta: Meta, bytes: Vec<u8>) -> Result<State, AnyError> {
        let last = meta.last_log_id;
        let decoded = aside(move || {
            let state: State = decode(&bytes)?;
            Ok((state, postcard::to_vec(&(meta, bytes))?))
        });
        let (state, encoded) = decoded.await?;
        self.store.keep_snapshot(last, encoded).await?;
        Ok(state)
    }
}

impl RaftSnapshotBuilder<Types> for Builder {
    async fn build_snapshot(&mut self) -> Result<Snapshot<Types>, StorageError<u64>> {
        let state = self.state.clone();
        let meta = self.meta.clone();
        let failed = |error| StorageIOError::write_snapshot(None, error);
        let encoded = aside(move || {
            let snapshot = (meta, postcard::to_vec(&state)?);
            Ok((postcard::to_vec(&snapshot)?, snapshot))
        });
        let (encoded, (meta, bytes)) = encoded.await.map_err(failed)?;
        let kept = self.store.keep_snapshot(meta.last_log_id, encoded).await;
        kept.map_err(failed)?;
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
        Ok((*self.applied.borrow(), self.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Reply>, StorageError<u64>>
    where
        I: IntoIterator<Item = Entry<Types>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut replies = Vec::new();
        for entry in entries {
            let flushed = self.store.flushed(entry.log_id.index).await;
            flushed.map_err(StorageIOError::write_logs)?;
            replies.push(match entry.payload {
                EntryPayload::Normal(op) => self.replica.apply(&op),
                EntryPayload::Blank => Reply::Written(self.replica.revision()),
                EntryPayload::Membership(membership) => {
                    self.membership = StoredMembership::new(Some(entry.log_id), membership);
                    Reply::Written(self.replica.revision())
                }
            });
            self.applied.send_replace(Some(entry.log_id));
        }
        Ok(replies)
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        let applied = *self.applied.borrow();
        let at = applied.map_or_else(|| "0".to_owned(), |id| id.to_string());
        let meta = Meta {
            last_log_id: applied,
            last_membership: self.membership.clone(),
            snapshot_id: at,
        };
        Builder {
            store: self.store.clone(),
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
        let installed = self.install(meta.clone(), snapshot.into_inner()).await;
        // The engine's main loop is waiting for this snapshot in `Store::purge`.
        let installed = installed.inspect_err(|error| self.store.fail(error.clone()));
        let state = installed.map_err(|e| StorageIOError::write_snapshot(None, e))?;
        self.replica.replace(state);
        self.applied.send_replace(meta.last_log_id);
        self.membership = meta.last_membership.clone();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<Types>>, StorageError<u64>> {
        let disk = self.store.disk().clone();
        let read = aside(move || disk.read::<(Meta, Vec<u8>)>("snapshot")).await;
        let kept = read.map_err(|e| StorageIOError::read_snapshot(None, e))?;
        Ok(kept.map(|(meta, bytes)| Snapshot {
            meta,
            snapshot: Box::new(Cursor::new(bytes)),
        }))
    }
}
