//! How a member reaches the others.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use openraft::error::{InstallSnapshotError, RPCError, RaftError, RemoteError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use openraft::{BasicNode, RaftNetwork, RaftNetworkFactory};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tracing::warn;

use super::Types;
use super::wire::{self, Request, Response};

type Fault<E = openraft::error::Infallible> = RPCError<u64, BasicNode, RaftError<u64, E>>;

/// How often a member that does not answer is talked about.
const SAY_EVERY: Duration = Duration::from_secs(60);

/// Makes a [`Peer`] for each other member.
#[derive(Clone, Default)]
pub(super) struct Peers {
    /// Where members answered a greeting, by id and the address that the log had for them then. If a majority has
    /// moved, as re-created containers do, the log can't learn the new ones before they have elected a leader.
    pub(super) moved: watch::Sender<BTreeMap<(u64, String), String>>,
    /// When each was last said not to answer.
    missed: Arc<Mutex<BTreeMap<u64, Instant>>>,
}

impl Peers {
    /// Where to find the member that the log has at `logged`.
    pub(super) fn address(&self, id: u64, logged: &str) -> String {
        let moved = self.moved.borrow();
        moved
            .get(&(id, logged.to_owned()))
            .map_or(logged, String::as_str)
            .to_owned()
    }
}

/// A connection to another member, made when it is needed.
pub(super) struct Peer {
    id: u64,
    address: String,
    peers: Peers,
    stream: Option<TcpStream>,
}

impl RaftNetworkFactory<Types> for Peers {
    type Network = Peer;

    async fn new_client(&mut self, id: u64, node: &BasicNode) -> Peer {
        Peer {
            id,
            address: node.addr.clone(),
            peers: self.clone(),
            stream: None,
        }
    }
}

impl Peer {
    fn missed(&self, error: &io::Error) -> Unreachable {
        let mut missed = self
            .peers
            .missed
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if missed
            .get(&self.id)
            .is_none_or(|said| said.elapsed() >= SAY_EVERY)
        {
            missed.insert(self.id, Instant::now());
            warn!(address = self.address, %error, "a member of the log does not answer");
        }
        Unreachable::new(error)
    }

    /// Whoever has lost its disk comes back at the same address as another member: it must neither
    /// vote nor confirm entries for the one that it was.
    async fn connect(&self) -> io::Result<TcpStream> {
        let mut stream = wire::connect(&self.peers.address(self.id, &self.address)).await?;
        match wire::ask(&mut stream, &Request::Greet).await? {
            Response::Greeted(greeting) if greeting.id == self.id => Ok(stream),
            _ => Err(io::Error::other("another member is there now")),
        }
    }

    async fn ask(&mut self, request: Request, option: &RPCOption) -> Result<Response, Unreachable> {
        // Taken out meanwhile: a connection whose answer was not awaited is of no use.
        let stream = self.stream.take();
        let asked = timeout(option.hard_ttl(), async {
            let mut stream = match stream {
                Some(stream) => stream,
                None => self.connect().await?,
            };
            let response = wire::ask(&mut stream, &request).await?;
            Ok((stream, response))
        });
        let answered: io::Result<_> = asked.await.unwrap_or_else(|late| Err(late.into()));
        let (stream, response) = answered.map_err(|error| self.missed(&error))?;
        self.stream = Some(stream);
        Ok(response)
    }
}

fn unexpected(response: &Response) -> Unreachable {
    Unreachable::new(&io::Error::other(format!("{response:?}")))
}

impl RaftNetwork<Types> for Peer {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, Fault> {
        match self.ask(Request::Append(request), &option).await? {
            Response::Append(response) => Ok(response),
            other => Err(unexpected(&other).into()),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<u64>,
        option: RPCOption,
    ) -> Result<VoteResponse<u64>, Fault> {
        match self.ask(Request::Vote(request), &option).await? {
            Response::Vote(response) => Ok(response),
            other => Err(unexpected(&other).into()),
        }
    }

    async fn install_snapshot(
        &mut self,
        request: InstallSnapshotRequest<Types>,
        option: RPCOption,
    ) -> Result<InstallSnapshotResponse<u64>, Fault<InstallSnapshotError>> {
        match self.ask(Request::Snapshot(request), &option).await? {
            Response::Snapshot(Ok(response)) => Ok(response),
            Response::Snapshot(Err(mismatch)) => {
                let error = RaftError::APIError(InstallSnapshotError::SnapshotMismatch(mismatch));
                Err(RPCError::RemoteError(RemoteError::new(self.id, error)))
            }
            other => Err(unexpected(&other).into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use openraft::Vote;

    use super::super::{Member, Settings};
    use super::*;

    #[tokio::test]
    async fn a_member_does_not_vote_for_whoever_was_at_its_address_before() {
        let folder = tempfile::tempdir().expect("a folder");
        let settings = Settings {
            listen: "127.0.0.1:0".to_owned(),
            join: Vec::new(),
            folder: folder.path().to_owned(),
        };
        let member = Member::start(settings).await.expect("a member");
        let address = member.address().to_string();
        let mut stream = wire::connect(&address).await.expect("it listens");
        let greeted = wire::ask(&mut stream, &Request::Greet).await;
        let Ok(Response::Greeted(greeting)) = greeted else {
            panic!("{greeted:?}");
        };
        for (id, is_heard) in [(greeting.id, true), (greeting.id + 1, false)] {
            let mut peer = Peers::default()
                .new_client(id, &BasicNode::new(&address))
                .await;
            let request = VoteRequest::new(Vote::new(1, 7), None);
            let option = RPCOption::new(Duration::from_secs(5));
            let answer = peer.vote(request, option).await;
            assert_eq!(answer.is_ok(), is_heard, "{answer:?}");
        }
    }
}
