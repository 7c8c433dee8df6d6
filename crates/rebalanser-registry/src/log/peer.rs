//! Carries openraft's requests to other servers, on the connections that [`Links`] keeps open.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use openraft::error::{InstallSnapshotError, RPCError, RaftError, RemoteError, Unreachable};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use openraft::{BasicNode, LogId, Raft, RaftLogReader, RaftNetwork, RaftNetworkFactory, Vote};
use tokio::sync::watch;

use super::link::Links;
use super::session::UNRESPONSIVE;
use super::store::Store;
use super::wire::{Request, Response};
use super::{Types, lock};

type Fault<E = openraft::error::Infallible> = RPCError<u64, BasicNode, RaftError<u64, E>>;

/// The delay before replication to an unreachable server is attempted again.
const RETRY: Duration = Duration::from_millis(300);

/// Creates a [`Peer`] for each other server.
#[derive(Clone)]
pub(super) struct Peers {
    links: Arc<Links>,
    store: Store,
    /// The index of the last commit that was not announced because it was not on this server's disk yet.
    withheld: watch::Sender<u64>,
    /// For each server that voted for this one, the vote and the last entry of that server's log.
    ballots: Arc<Mutex<BTreeMap<u64, Ballot>>>,
}

type Ballot = (Vote<u64>, LogId<u64>);

pub(super) struct Peer {
    id: u64,
    peers: Peers,
}

impl Peers {
    pub(super) fn new(links: Arc<Links>, store: Store) -> Self {
        let ballots = Arc::default();
        Self {
            links,
            store,
            withheld: watch::Sender::new(0),
            ballots,
        }
    }

    /// Announces withheld commits as soon as possible, so that watches on followers need not wait for a heartbeat.
    pub(super) async fn announce_commits(self, raft: Raft<Types>) {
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
    /// Never waits for a server that is down: openraft's main loop waits for replication when the membership changes.
    async fn call(&self, request: Request) -> Result<Response, Unreachable> {
        let Some(contact) = self.peers.links.find(self.id) else {
            return Err(Unreachable::new(&io::Error::other(UNRESPONSIVE)));
        };
        let session = &contact.session;
        let response = session.while_responsive(async {
            match &request {
                Request::Vote(_) => session.control(&request).await,
                Request::Append(it) if it.entries.is_empty() => session.control(&request).await,
                _ => session.call(&request).await,
            }
        });
        response.await.map_err(|error| Unreachable::new(&error))
    }

    /// Whether the peer's vote already showed that it has these entries.
    ///
    /// A new leader finds the end of each follower's log by binary search, which takes up to eight round trips
    /// before the first write can commit. If the last entry that the voter reported is also in this log, both logs
    /// are equal up to there (Raft's log matching property), so those probes need no request. They only contain
    /// entries of earlier terms, whose acknowledgment commits nothing.
    async fn has_already(&mut self, request: &AppendEntriesRequest<Types>) -> bool {
        let ballot = lock(&self.peers.ballots).get(&self.id).copied();
        let (Some((vote, theirs)), Some(last)) = (ballot, request.entries.last()) else {
            return false;
        };
        if vote.leader_id() != request.vote.leader_id() || last.log_id.index > theirs.index {
            return false;
        }
        let ours = self
            .peers
            .store
            .try_get_log_entries(theirs.index..=theirs.index);
        let ours = ours.await.unwrap_or_default();
        ours.first().is_some_and(|entry| entry.log_id == theirs)
    }
}

fn unexpected(response: Response) -> Unreachable {
    Unreachable::new(&response.into_error())
}

impl RaftNetwork<Types> for Peer {
    async fn append_entries(
        &mut self,
        mut request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, Fault> {
        if self.has_already(&request).await {
            return Ok(AppendEntriesResponse::Success);
        }
        let durable = self.peers.store.limit(request.leader_commit);
        if let Some(commit) = request.leader_commit.filter(|it| Some(*it) != durable) {
            self.peers.withheld.send_replace(commit.index);
            request.leader_commit = durable;
        }
        match self.call(Request::Append(request)).await? {
            Response::Append(response) => Ok(response),
            other => Err(unexpected(other).into()),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<u64>,
        _: RPCOption,
    ) -> Result<VoteResponse<u64>, Fault> {
        let response = match self.call(Request::Vote(request)).await? {
            Response::Vote(response) => response,
            other => return Err(unexpected(other).into()),
        };
        if let (true, Some(last)) = (response.vote_granted, response.last_log_id) {
            let mut ballots = lock(&self.peers.ballots);
            ballots.retain(|_, (vote, _)| *vote == response.vote);
            ballots.insert(self.id, (response.vote, last));
        }
        Ok(response)
    }

    async fn install_snapshot(
        &mut self,
        request: InstallSnapshotRequest<Types>,
        _: RPCOption,
    ) -> Result<InstallSnapshotResponse<u64>, Fault<InstallSnapshotError>> {
        match self.call(Request::Snapshot(request)).await? {
            Response::Snapshot(Ok(response)) => Ok(response),
            Response::Snapshot(Err(mismatch)) => {
                let error = RaftError::APIError(InstallSnapshotError::SnapshotMismatch(mismatch));
                Err(RPCError::RemoteError(RemoteError::new(self.id, error)))
            }
            other => Err(unexpected(other).into()),
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(RETRY))
    }
}
