//! Carries openraft's requests to other servers, on the connections that [`Links`] keeps open.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, ConflictHint, SnapshotResponse, VoteRequest,
    VoteResponse,
};
use openraft::{BasicNode, OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use tokio::sync::watch;
use tokio::time::timeout;

use super::link::Links;
use super::session::UNRESPONSIVE;
use super::snapshot::{self, Snapshot};
use super::store::Store;
use super::wire::{Appended, Request, Response};
use super::{Raft, Types, Vote};

/// The delay before replication to an unreachable server is attempted again.
const RETRY: Duration = Duration::from_millis(300);

/// Creates a [`Peer`] for each other server.
#[derive(Clone)]
pub(super) struct Peers {
    links: Arc<Links>,
    store: Store,
    /// The index of the last commit that was not announced because it was not on this server's disk yet.
    withheld: watch::Sender<u64>,
}

pub(super) struct Peer {
    id: u64,
    peers: Peers,
}

impl Peers {
    pub(super) fn new(links: Arc<Links>, store: Store) -> Self {
        Self {
            links,
            store,
            withheld: watch::Sender::new(0),
        }
    }

    /// Announces withheld commits as soon as possible, so that watches on followers need not wait for a heartbeat.
    pub(super) async fn announce_commits(self, raft: Raft) {
        let mut withheld = self.withheld.subscribe();
        while withheld.changed().await.is_ok() {
            let index = *withheld.borrow_and_update();
            if self.store.flushed(index).await.is_err() || raft.trigger().heartbeat().await.is_err()
            {
                return;
            }
        }
    }
}

impl RaftNetworkFactory<Types> for Peers {
    type Network = Peer;

    async fn new_client(&mut self, id: u64, _: &BasicNode) -> Peer {
        let peers = self.clone();
        Peer { id, peers }
    }
}

impl Peer {
    /// Never waits for a server that is down, and leaves no request in flight after the engine's timeout.
    async fn call(&self, request: Request, option: &RPCOption) -> Result<Response, Fault> {
        let Some(contact) = self.peers.links.find(self.id) else {
            return Err(Fault::from_string(UNRESPONSIVE));
        };
        let session = &contact.session;
        let response = session.while_responsive(async {
            match &request {
                Request::Vote { .. } => session.control(&request).await,
                Request::Append(it) if it.entries.is_empty() => session.control(&request).await,
                _ => session.call(&request).await,
            }
        });
        let response = timeout(option.hard_ttl(), response).await;
        let response = response.unwrap_or_else(|late| Err(io::Error::from(late)));
        response.map_err(|error| Fault::new(&error))
    }

    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, Fault> {
        for chunk in snapshot::chunks(vote, &snapshot) {
            let is_last = chunk.is_last;
            match self.call(Request::Snapshot(chunk), &option).await? {
                Response::Snapshot(Ok(theirs)) if is_last || theirs > vote => {
                    return Ok(SnapshotResponse::new(theirs));
                }
                Response::Snapshot(Ok(_)) => {}
                // After a mismatch, too, the engine starts again.
                other => return Err(unexpected(other)),
            }
        }
        Err(Fault::from_string("the snapshot is empty"))
    }
}

type Fault = Unreachable<Types>;

fn unexpected(response: Response) -> Fault {
    Fault::new(&response.into_error())
}

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = Vec<u8>;

    async fn append_entries(
        &mut self,
        mut request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let durable = self.peers.store.limit(request.leader_commit);
        if let Some(commit) = request.leader_commit.filter(|it| Some(*it) != durable) {
            self.peers.withheld.send_replace(commit.index);
            request.leader_commit = durable;
        }
        let (previous, last) = (request.prev_log_id, request.last_log_id());
        let response = self.call(Request::Append(request), &option).await?;
        Ok(match (response, previous) {
            (Response::Append(Appended::All), _) => Ok(last),
            (Response::Append(Appended::Upto(last)), _) => Ok(last),
            (Response::Append(Appended::Conflict { hint }), Some(log_id)) => {
                let hint = hint.map(ConflictHint::new);
                Err(AppendError::Conflict { log_id, hint })
            }
            (Response::Append(Appended::HigherVote(vote)), _) => Err(AppendError::HigherVote(vote)),
            (other, _) => return Err(unexpected(other).into()),
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let request = Request::Vote {
            vote: request.vote,
            last_entry: request.last_log_id,
        };
        match self.call(request, &option).await? {
            Response::Vote(response) => Ok(response),
            other => Err(unexpected(other).into()),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        tokio::select! {
            closed = cancel => Err(closed.into()),
            sent = self.send_snapshot(vote, snapshot, option) => Ok(sent?),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(RETRY)))
    }
}
