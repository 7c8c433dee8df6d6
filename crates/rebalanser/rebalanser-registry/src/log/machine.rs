//! Applies log entries to this server's copy of the state.
//!
//! The state is in memory. A restart loads the last snapshot from disk and applies the later
//! entries again.

use std::io;

use futures_util::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{AnyError, EntryPayload, OptionalSend, RaftSnapshotBuilder};
use tokio::sync::watch;

use super::disk::{Disk, aside, decode};
use super::snapshot::{EngineMeta, Meta, Snapshot};
use super::store::Store;
use super::{LogId, StoredMembership, Types};
use crate::replica::Replica;
use crate::{Reply, State};

/// One member's copy.
#[derive(Clone)]
pub(super) struct Machine {
    store: Store,
    replica: Replica,
    applied: watch::Sender<Option<LogId>>,
    membership: StoredMembership,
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
    pub(super) fn applied(&self) -> watch::Receiver<Option<LogId>> {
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
    type SnapshotData = Vec<u8>;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let state = self.state.clone();
        let meta = self.meta.clone();
        let encoded = aside(move || {
            let snapshot = (meta, postcard::to_vec(&state)?);
            Ok((postcard::to_vec(&snapshot)?, snapshot))
        });
        let (encoded, (meta, bytes)) = encoded.await.map_err(io::Error::other)?;
        let kept = self.store.keep_snapshot(meta.last_log_id, encoded).await;
        kept.map_err(io::Error::other)?;
        Ok(meta.with(bytes))
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = Vec<u8>;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((*self.applied.borrow(), self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let flushed = self.store.flushed(entry.log_id.index).await;
            flushed.map_err(io::Error::other)?;
            let reply = match entry.payload {
                EntryPayload::Normal(op) => self.replica.apply(&op),
                EntryPayload::Blank => Reply::Written(self.replica.revision()),
                EntryPayload::Membership(membership) => {
                    self.membership = StoredMembership::new(Some(entry.log_id), membership);
                    Reply::Written(self.replica.revision())
                }
            };
            self.applied.send_replace(Some(entry.log_id));
            if let Some(responder) = responder {
                responder.send(reply);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder {
            store: self.store.clone(),
            state: self.replica.state(),
            meta: Meta::from(EngineMeta {
                last_log_id: *self.applied.borrow(),
                last_membership: self.membership.clone(),
            }),
        }
    }

    async fn install_snapshot(&mut self, meta: &EngineMeta, bytes: Vec<u8>) -> io::Result<()> {
        let installed = self.install(meta.clone().into(), bytes).await;
        // The engine's main loop may be waiting for this snapshot in `Store::purge`.
        let installed = installed.inspect_err(|error| self.store.fail(error.clone()));
        self.replica.replace(installed.map_err(io::Error::other)?);
        self.applied.send_replace(meta.last_log_id);
        self.membership = meta.last_membership.clone();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let disk = self.store.disk().clone();
        let read = aside(move || disk.read::<(Meta, Vec<u8>)>("snapshot")).await;
        let kept = read.map_err(io::Error::other)?;
        Ok(kept.map(|(meta, bytes)| meta.with(bytes)))
    }
}
