//! Executes the requests of one connection. Start reading at [`Node::serve`].
//!
//! A follower forwards operations to the leader. `Elsewhere` and `Overloaded` guarantee that an operation was not
//! executed, so once a write may have reached the leader's log, every failure is reported as `Failed`.

use std::io;
use std::time::Duration;

use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use openraft::raft::{AppendError, VoteRequest};
use openraft::rt::WatchReceiver;
use openraft::{LinearizerOption, ReadPolicy};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::time::{Instant, timeout};
use tracing::warn;

use super::node::{Node, count, leads};
use super::queue::Slot;
use super::snapshot::Chunk;
use super::transport::Stream;
use super::wire::{self, Caller, Request, Response, TOO_OLD, differ};
use super::{LogId, identity, lock};
use crate::watch::Source;
use crate::{Key, Notice, Op, Reply, Revision};

/// How often an idle watch shows that it is alive.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);
/// How long a follower may take to catch up before it serves a watch.
const CATCH_UP: Duration = Duration::from_secs(2);
/// Clients have given up by then.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The most Raft requests in progress. Peers repeat a request that times out, each time on a new connection.
pub(super) const REPLICATING_MAX: usize = 256;

impl Node {
    pub(super) async fn serve(&self, stream: Stream) -> io::Result<()> {
        // One byte is enough to see the end of the stream without consuming a request.
        let mut stream = BufReader::with_capacity(1, stream);
        // `None` for clients.
        let mut peer: Option<Caller> = None;
        let mut has_greeted = false;

        loop {
            let response = match wire::receive(&mut stream).await? {
                Request::Greet {
                    caller: Some(caller),
                } => {
                    self.note_claim(&caller);
                    has_greeted = true;
                    peer = Some(caller).filter(|caller| caller.id != 0);
                    Response::Greeted(self.greeting.borrow().clone())
                }
                request if !has_greeted => {
                    return wire::send(&mut stream, &self.refuse_as_too_old(&request)).await;
                }
                _ if differ(peer.as_ref().and_then(|it| it.log), self.log()) => {
                    if self.may_warn("foreign") {
                        warn!(
                            event = "log_foreign_request",
                            "rejected a request from a server of another log"
                        );
                    }
                    Response::Failed("the two servers belong to different logs".to_owned())
                }
                Request::Watch { prefix, after } => return self.watch(stream, prefix, after).await,
                Request::Join { id, address } => self.admit(id, address).await,
                // A request is forwarded at most once.
                Request::Submit(op) => self.submit_for(&mut stream, op, peer.is_none()).await?,
                Request::Remove(address) if self.leads() => self.remove(&address).await,
                request @ Request::Remove(_) if peer.is_none() => self.forward(&request).await,
                Request::Remove(_) => self.elsewhere(),
                request => {
                    if let Some(log) = peer.as_ref().and_then(|it| it.log) {
                        self.adopt(log).await;
                    }
                    self.replicate(request)
                        .await
                        .unwrap_or_else(Response::Failed)
                }
            };

            wire::send(&mut stream, &response).await?;
        }
    }

    fn refuse_as_too_old(&self, request: &Request) -> Response {
        lock(&self.state).has_anonymous_peer |= matches!(request, Request::Greet { .. });
        let why = format!("the caller {TOO_OLD}");
        if self.may_warn("too old") {
            warn!(
                event = "log_connection_rejected",
                error = why,
                "rejected a connection"
            );
        }
        Response::Failed(why)
    }

    /// Passes a Raft request to the engine, and resets the election timer if the engine accepts its sender.
    async fn replicate(&self, request: Request) -> Result<Response, String> {
        let permit = self.replicating.try_acquire();
        let _permit = permit.map_err(|_| "too many requests are waiting for the disk")?;

        match request {
            Request::Append(request) => {
                let response = self.raft.append_entries(request).await;
                let response = response.map_err(|error| error.to_string())?;
                if !matches!(response, Err(AppendError::HigherVote(_))) {
                    lock(&self.state).leader_contact = Some(Instant::now());
                }

                // A heartbeat does not wait here: it refers to an entry that was acknowledged before.
                if let Ok(Some(last)) = response {
                    let flushed = timeout(REQUEST_TIMEOUT, self.store.flushed(last.index)).await;
                    let flushed = flushed.map_err(|_| "the disk has stalled")?;
                    flushed.map_err(|error| error.to_string())?;
                }
                Ok(Response::Append(response.into()))
            }
            Request::Vote { vote, last_entry } => {
                let response = self.raft.vote(VoteRequest::new(vote, last_entry)).await;
                let response = response.map_err(|error| error.to_string())?;
                if response.vote_granted {
                    lock(&self.state).voted = Some(Instant::now());
                }
                Ok(Response::Vote(response))
            }
            Request::Snapshot(chunk) => self.receive_snapshot(chunk).await,
            _ => Err("not a Raft request".to_owned()),
        }
    }

    async fn receive_snapshot(&self, chunk: Chunk) -> Result<Response, String> {
        let (ours, theirs) = (self.raft.metrics().borrow_watched().vote, chunk.vote);
        // A deposed leader must not disturb its successor's transfer.
        if theirs < ours {
            return Ok(Response::Snapshot(Ok(ours)));
        }
        let added = lock(&self.incoming).add(chunk);
        let Ok(Some(snapshot)) = added else {
            return Ok(Response::Snapshot(added.map(|_| ours)));
        };
        let installed = self.raft.install_full_snapshot(theirs, snapshot).await;
        let response = installed.map_err(|error| error.to_string())?;
        Ok(Response::Snapshot(Ok(response.vote)))
    }

    /// Declines a request, and names the leader if this server is connected to it.
    pub(super) fn elsewhere(&self) -> Response {
        let leader = self.leader().filter(|id| *id != self.id);
        let views = self.links.views();
        let found = views
            .contacts()
            .find(|(_, it)| Some(it.greeting.id) == leader);
        Response::Elsewhere(found.map(|(target, _)| target.server.clone()))
    }

    /// Like [`Self::submit`], but abandons the request when its client disconnects, as it does after a timeout.
    async fn submit_for(
        &self,
        client: &mut BufReader<Stream>,
        op: Op,
        may_forward: bool,
    ) -> io::Result<Response> {
        let is_write = matches!(op, Op::Write { .. });
        let mut has_started = false;
        let disconnected = async {
            if client.fill_buf().await.is_ok_and(|next| !next.is_empty()) {
                std::future::pending::<()>().await;
            }
        };
        let submitted = async {
            has_started = true;
            self.submit(op, may_forward).await
        };

        // After a pause of this server, the end of the stream may be waiting right behind the request.
        tokio::select! {
            biased;
            () = disconnected => {}
            response = submitted => return Ok(response),
        }

        if is_write && !has_started {
            self.queue.count_dropped();
        }
        Err(io::ErrorKind::UnexpectedEof.into())
    }

    pub(super) async fn submit(&self, op: Op, may_forward: bool) -> Response {
        if let Err(refusal) = op.check() {
            return Response::Failed(refusal.to_string());
        }
        let response = if self.leads() && self.leader() == Some(self.id) {
            self.execute(op).await
        } else if may_forward {
            self.forward(&Request::Submit(op)).await
        } else {
            self.elsewhere()
        };
        if !matches!(response, Response::Reply(_)) {
            count(&self.counters.failed);
        }
        response
    }

    async fn execute(&self, op: Op) -> Response {
        if matches!(op, Op::Read { .. }) {
            count(&self.counters.reads);
            return match self.while_leading(self.read(&op)).await {
                Ok(Some(reply)) => Response::Reply(reply),
                Ok(None) | Err(_) => self.elsewhere(),
            };
        }

        count(&self.counters.writes);
        let slot = match self.while_leading(self.queue.enter(&op)).await {
            Ok(Ok(slot)) => slot,
            Ok(Err(why)) => {
                if self.may_warn("overloaded") {
                    warn!(event = "log_overloaded", "refused a write: {why}");
                }
                return Response::Overloaded(why);
            }
            Err(_) => return self.elsewhere(),
        };

        match self.while_leading(self.write(op, slot)).await {
            Ok(Ok(Some(reply))) => Response::Reply(reply),
            Ok(Ok(None)) => self.elsewhere(),
            // Another server may have the entry and become the leader.
            Ok(Err(why)) | Err(why) => Response::Failed(why),
        }
    }

    async fn while_leading<T>(&self, step: impl Future<Output = T>) -> Result<T, String> {
        let mut greeting = self.greeting.subscribe();
        tokio::select! {
            biased;
            result = timeout(REQUEST_TIMEOUT, step) => {
                result.map_err(|_| "the write was not committed in time".to_owned())
            }
            _ = greeting.wait_for(|it| !leads(it)) => Err("the leader lost its quorum".to_owned()),
        }
    }

    /// Returns `None` unless a quorum confirms that this server leads.
    async fn read(&self, op: &Op) -> Option<Reply> {
        // The confirmation would count as a heartbeat.
        if lock(&self.state).is_yielding {
            return None;
        }
        let committed = self.confirm(REQUEST_TIMEOUT).await?;
        // No server has applied an entry that is not on the leader's disk, so the read need not wait for one. It must
        // wait for the first entry of this term, which follows all that earlier leaders have committed.
        let durable = self.store.limit(Some(committed));
        let is_current = |it: LogId| Some(it) >= durable && it.leader_id >= committed.leader_id;
        let mut applied = self.applied.clone();
        applied
            .wait_for(|it| it.is_some_and(is_current))
            .await
            .ok()?;
        Some(self.replica.apply(op))
    }

    /// Sends a heartbeat. If a quorum acknowledges it in time, returns the entry that a read must wait for.
    pub(super) async fn confirm(&self, within: Duration) -> Option<LogId> {
        let option = LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(within);
        let (barrier, _) = self.raft.get_read_log_id(option).await.ok()?;
        Some(*barrier.log_id())
    }

    /// Returns `None` if the engine has declined the write before appending it.
    async fn write(&self, op: Op, slot: Slot) -> Result<Option<Reply>, String> {
        let mut roles = self.raft.server_metrics();
        let vote = roles.borrow_watched().vote;
        let (responder, written) = ProgressResponder::complete_only();
        let proposed = self.raft.client_write_ff(op, Some(responder)).await;
        proposed.map_err(|error| error.to_string())?;
        // The entry occupies the queue even if its request is abandoned.
        let outcome = tokio::spawn(async move {
            let _slot = slot;
            tokio::select! {
                biased;
                Ok(written) = written => match written {
                    Ok(written) => Ok(Some(written.data)),
                    Err(ClientWriteError::ForwardToLeader(_)) => Ok(None),
                    Err(error) => Err(error.to_string()),
                },
                _ = roles.wait_until(|it| it.vote != vote) => Err("the leader changed".to_owned()),
            }
        });
        outcome.await.map_err(|error| error.to_string())?
    }

    async fn forward(&self, request: &Request) -> Response {
        let leader = self.leader().filter(|id| *id != self.id && self.is_ready());
        let Some(leader) = leader.and_then(|id| self.links.find(id)) else {
            return Response::Elsewhere(None);
        };

        let session = &leader.session;
        let Ok(stream) = session.while_responsive(session.checkout()).await else {
            return Response::Elsewhere(None);
        };

        count(&self.counters.forwarded);
        let response = session.while_responsive(session.exchange(stream, request));
        let mut roles = self.raft.server_metrics();
        let result = tokio::select! {
            biased;
            result = timeout(REQUEST_TIMEOUT, response) => result.unwrap_or_else(|late| Err(late.into())),
            _ = roles.wait_until(|it| it.current_leader != Some(session.id)) => {
                Err(io::Error::other("the leader changed"))
            }
        };

        result.unwrap_or_else(|error| {
            Response::Failed(format!("cannot forward the request to the leader: {error}"))
        })
    }

    /// Streams events from this server's copy of the state, for as long as the server is in contact with a quorum.
    async fn watch(
        &self,
        mut stream: BufReader<Stream>,
        prefix: Key,
        after: Revision,
    ) -> io::Result<()> {
        // Once this copy has caught up with a linearizable read, it contains all that the client has seen.
        let is_current = match self.submit(identity::read(), true).await {
            Response::Reply(Reply::Entries { revision, .. }) => {
                timeout(CATCH_UP, self.replica.reached(revision))
                    .await
                    .is_ok()
            }
            _ => false,
        };

        let mut follower = self.replica.follow(prefix, after);
        while is_current && self.is_ready() {
            let events = match timeout(WATCH_INTERVAL, follower.next()).await {
                Ok(Notice::Events(events)) => events,
                Ok(Notice::Gap) => return wire::send(&mut stream, &Response::Gap).await,
                Err(_) => Vec::new(),
            };
            let upto = follower.after();
            wire::send(&mut stream, &Response::Events { upto, events }).await?;
        }
        wire::send(&mut stream, &Response::Elsewhere(None)).await
    }
}
