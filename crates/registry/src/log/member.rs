//! One member of the log: answers the other members and whoever uses the registry.

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use openraft::error::{ClientWriteError, InstallSnapshotError, RaftError};
use openraft::{BasicNode, ChangeMembers, Config, Raft, SnapshotPolicy};
use thiserror::Error;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{sleep, timeout};
use tracing::{debug, warn};

use super::disk::{Disk, aside};
use super::machine::Machine;
use super::peer::Peers;
use super::wire::{self, Greeting, Request, Response};
use super::{Types, form};
use crate::replica::Replica;
use crate::watch::Source;
use crate::{Key, Notice, Op, Revision};

/// How often a leader makes sure that a majority still hears it, and watches say that they live.
const TICK: Duration = Duration::from_millis(500);
/// Connections at once; more wait.
const MOST_CALLERS: usize = 4096;

/// How a member is started.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Where it listens, as `HOST:PORT`; port 0 takes a free one.
    pub listen: String,
    /// Members to form a log with, or any member of one that exists. All first members are given the same
    /// addresses, their own among them; none makes a log of one, which others may join.
    pub join: Vec<String>,
    /// Its folder; whoever starts it again gives the same one.
    pub folder: PathBuf,
}

/// Why a member did not start.
#[derive(Debug, Error)]
pub enum StartError {
    /// The address is taken, or not this machine's.
    #[error("can't listen on {0}: {1}")]
    Listen(String, std::io::Error),
    /// Others would not know where to find it.
    #[error(
        "{0} is no address that others can reach: listen on one, or name it among the first members (--join HOST:PORT)"
    )]
    Nowhere(SocketAddr),
    /// The folder can't be used.
    #[error("can't use {folder}: {1}", folder = .0.display())]
    Folder(PathBuf, String),
    /// The consensus engine did not start.
    #[error("the log did not start: {0}")]
    Engine(String),
}

/// A running member. Dropping it stops it as a crash would; its disk stays as it is.
#[derive(Debug)]
pub struct Member {
    address: SocketAddr,
    tasks: Vec<JoinHandle<()>>,
    node: Arc<Node>,
}

/// What all connections share.
pub(super) struct Node {
    pub(super) id: u64,
    pub(super) raft: Raft<Types>,
    pub(super) replica: Replica,
    pub(super) peers: Peers,
    /// Addresses to form a log with.
    pub(super) wanted: watch::Sender<Vec<String>>,
    /// Whether a majority has lately confirmed that this member leads.
    leads: watch::Sender<bool>,
}

impl std::fmt::Debug for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Node")
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}

impl Member {
    /// Listens, and joins or forms a log in the background.
    pub async fn start(settings: Settings) -> Result<Self, StartError> {
        let Settings {
            listen,
            join,
            folder,
        } = settings;
        let listener = TcpListener::bind(&listen)
            .await
            .map_err(|e| StartError::Listen(listen.clone(), e))?;
        let address = listener
            .local_addr()
            .map_err(|e| StartError::Listen(listen, e))?;
        if address.ip().is_unspecified() && join.is_empty() {
            return Err(StartError::Nowhere(address));
        }
        let bad_folder = |why: String| StartError::Folder(folder.clone(), why);
        fs::create_dir_all(&folder).map_err(|error| bad_folder(error.to_string()))?;
        let file = folder.join("log.redb");
        let opened = aside(move || Disk::open(&file)).await;
        let (disk, id) = opened.map_err(|error| bad_folder(error.to_string()))?;
        let machine = Machine::open(disk.clone()).map_err(|error| bad_folder(error.to_string()))?;
        let replica = machine.replica();
        let peers = Peers::default();
        let raft = Raft::new(id, Arc::new(config(id)?), peers.clone(), disk, machine)
            .await
            .map_err(|error| StartError::Engine(error.to_string()))?;
        let (wanted, leads) = (watch::Sender::new(join.clone()), watch::Sender::new(false));
        let node = Arc::new(Node {
            id,
            raft,
            replica,
            peers,
            wanted,
            leads,
        });
        let tasks = vec![
            tokio::spawn(accept(listener, node.clone())),
            tokio::spawn(form::form(node.clone(), address, join)),
            tokio::spawn(confirm(node.clone())),
        ];
        Ok(Self {
            address,
            tasks,
            node,
        })
    }

    /// Where it listens.
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Addresses of all members, as far as this one knows.
    pub fn members(&self) -> Vec<String> {
        let metrics = self.node.raft.metrics();
        let metrics = metrics.borrow();
        metrics
            .membership_config
            .nodes()
            .map(|(_, node)| node.addr.clone())
            .collect()
    }

    /// Waits until a leader is known.
    pub async fn ready(&self) {
        let mut metrics = self.node.raft.metrics();
        // An error means that the engine has stopped: nobody will be ready.
        let _ = metrics
            .wait_for(|metrics| metrics.current_leader.is_some())
            .await;
    }

    /// The address of the member that leads, once that is another one than `before`.
    pub async fn leader(&self, before: &str) -> String {
        let mut metrics = self.node.raft.metrics();
        loop {
            let leader = {
                let metrics = metrics.borrow_and_update();
                let leader = metrics.current_leader;
                let node = leader.and_then(|leader| {
                    metrics
                        .membership_config
                        .nodes()
                        .find(|(id, _)| **id == leader)
                });
                node.map(|(_, node)| node.addr.clone())
            };
            if let Some(leader) = leader
                && leader != before
            {
                return leader;
            }
            if metrics.changed().await.is_err() {
                // The engine has stopped, and `failed` says so.
                std::future::pending::<()>().await;
            }
        }
    }

    /// Waits until its engine has ended by itself, as when the disk is full, and says why.
    pub async fn failed(&self) -> String {
        let mut metrics = self.node.raft.metrics();
        let ended = metrics.wait_for(|metrics| metrics.running_state.is_err());
        match ended.await.as_deref().map(|metrics| &metrics.running_state) {
            Ok(Err(fatal)) => fatal.to_string(),
            Ok(Ok(_)) | Err(_) => "the engine has ended".to_owned(),
        }
    }

    /// Stops it and closes its file.
    pub async fn stop(mut self) {
        for task in self.tasks.drain(..) {
            task.abort();
            let _ = task.await;
        }
        if let Err(error) = self.node.raft.shutdown().await {
            warn!(%error, "the log did not stop well");
        }
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        for task in &self.tasks {
            task.abort();
        }
    }
}

/// Each member has election times of its own, since the engine draws one time per process: two
/// that had the same would go on disturbing each other.
fn config(id: u64) -> Result<Config, StartError> {
    let least = 600 + id % 8 * 100;
    let config = Config {
        cluster_name: "rebalanser".to_owned(),
        heartbeat_interval: 150,
        election_timeout_min: least,
        election_timeout_max: least + 100,
        install_snapshot_timeout: 5000,
        max_payload_entries: 64,
        snapshot_max_chunk_size: 1 << 20,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(5000),
        max_in_snapshot_log_to_keep: 1000,
        ..Config::default()
    };
    config
        .validate()
        .map_err(|error| StartError::Engine(error.to_string()))
}

/// A leader that is cut off does not know it: only a majority's answer proves the opposite.
async fn confirm(node: Arc<Node>) {
    loop {
        let confirmed = node.leads()
            && matches!(
                timeout(2 * TICK, node.raft.ensure_linearizable()).await,
                Ok(Ok(_))
            );
        node.leads
            .send_if_modified(|leads| std::mem::replace(leads, confirmed) != confirmed);
        sleep(TICK).await;
    }
}

/// Connections end with the task that runs this.
async fn accept(listener: TcpListener, node: Arc<Node>) {
    let mut callers = JoinSet::new();
    loop {
        tokio::select! {
            Some(_) = callers.join_next(), if !callers.is_empty() => {}
            accepted = listener.accept(), if callers.len() < MOST_CALLERS => match accepted {
                Ok((stream, caller)) => {
                    let node = node.clone();
                    callers.spawn(async move {
                        if let Err(error) = node.serve(stream).await {
                            debug!(%caller, %error, "a connection ended");
                        }
                    });
                }
                Err(error) => {
                    warn!(%error, "can't accept connections");
                    sleep(TICK).await;
                }
            },
        }
    }
}

impl Node {
    async fn serve(&self, mut stream: TcpStream) -> std::io::Result<()> {
        stream.set_nodelay(true)?;
        timeout(Duration::from_secs(5), wire::greet(&mut stream)).await??;
        loop {
            match wire::receive(&mut stream).await? {
                Request::Watch { prefix, after } => return self.tell(stream, prefix, after).await,
                request => {
                    let response = self.answer(request).await;
                    wire::send(&mut stream, &response).await?;
                }
            }
        }
    }

    async fn answer(&self, request: Request) -> Response {
        match request {
            Request::Append(request) => match self.raft.append_entries(request).await {
                Ok(response) => Response::Append(response),
                Err(error) => Response::Failed(error.to_string()),
            },
            Request::Vote(request) => match self.raft.vote(request).await {
                Ok(response) => Response::Vote(response),
                Err(error) => Response::Failed(error.to_string()),
            },
            Request::Snapshot(request) => match self.raft.install_snapshot(request).await {
                Ok(response) => Response::Snapshot(Ok(response)),
                Err(RaftError::APIError(InstallSnapshotError::SnapshotMismatch(mismatch))) => {
                    Response::Snapshot(Err(mismatch))
                }
                Err(error) => Response::Failed(error.to_string()),
            },
            Request::Greet => Response::Greeted(Greeting {
                id: self.id,
                formed: self.is_formed().await,
                wanted: self.wanted.borrow().clone(),
            }),
            Request::Join { id, address } => self.admit(id, address).await,
            Request::Submit(op) => self.submit(op).await,
            Request::Watch { .. } => Response::Gap,
        }
    }

    pub(super) async fn is_formed(&self) -> bool {
        self.raft.is_initialized().await.unwrap_or(false)
    }

    fn leads(&self) -> bool {
        self.raft.metrics().borrow().current_leader == Some(self.id)
    }

    /// Where the leader is, as far as this member knows.
    fn elsewhere(&self) -> Response {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        let leader = metrics.current_leader.filter(|&leader| leader != self.id);
        let node =
            leader.and_then(|leader| metrics.membership_config.membership().get_node(&leader));
        Response::Elsewhere(
            leader
                .zip(node)
                .map(|(id, node)| self.peers.address(id, &node.addr)),
        )
    }

    async fn submit(&self, op: Op) -> Response {
        if !self.leads() {
            return self.elsewhere();
        }
        if let Err(refusal) = op.check() {
            return Response::Failed(refusal.to_string());
        }
        if matches!(op, Op::Read { .. }) {
            return match self.raft.ensure_linearizable().await {
                Ok(_) => Response::Reply(self.replica.apply(&op)),
                Err(_) => self.elsewhere(),
            };
        }
        match self.raft.client_write(op).await {
            Ok(written) => Response::Reply(written.data),
            // It led when the write was put into the log: another member may still have it and become the leader.
            Err(error) => Response::Failed(error.to_string()),
        }
    }

    /// Adds a member, or notes its new address. One that has lost its disk comes with a new id and takes its old place.
    async fn admit(&self, id: u64, address: String) -> Response {
        if !self.leads() {
            return self.elsewhere();
        }
        let membership = self
            .raft
            .metrics()
            .borrow()
            .membership_config
            .membership()
            .clone();
        let known = membership
            .get_node(&id)
            .is_some_and(|node| node.addr == address);
        if known && membership.voter_ids().any(|voter| voter == id) {
            return Response::Joined;
        }
        let node = BasicNode::new(&address);
        let replaced = |voter: &u64| {
            membership
                .get_node(voter)
                .is_some_and(|node| node.addr == address)
        };
        let mut voters: std::collections::BTreeSet<u64> =
            membership.voter_ids().filter(|v| !replaced(v)).collect();
        voters.insert(id);
        let changed = async {
            if membership.get_node(&id).is_some() {
                self.raft
                    .change_membership(ChangeMembers::SetNodes([(id, node)].into()), true)
                    .await?;
            } else {
                self.raft.add_learner(id, node, true).await?;
            }
            self.raft.change_membership(voters, false).await
        };
        match changed.await {
            Ok(_) => Response::Joined,
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => self.elsewhere(),
            Err(error) => Response::Failed(error.to_string()),
        }
    }

    /// Tells a watch what happens, for as long as this member leads.
    async fn tell(
        &self,
        mut stream: TcpStream,
        prefix: Key,
        after: Revision,
    ) -> std::io::Result<()> {
        // What the caller saw elsewhere is applied here once a majority has confirmed the leader.
        if !self.leads() || self.raft.ensure_linearizable().await.is_err() {
            return wire::send(&mut stream, &self.elsewhere()).await;
        }
        let mut leads = self.leads.subscribe();
        let mut follower = self.replica.follow(prefix, after);
        let mut unconfirmed = 0;
        loop {
            let told = match timeout(TICK, follower.next()).await {
                Ok(Notice::Events(events)) => events,
                Ok(Notice::Gap) => return wire::send(&mut stream, &Response::Gap).await,
                Err(_) => Vec::new(),
            };
            unconfirmed = if *leads.borrow_and_update() {
                0
            } else {
                unconfirmed + 1
            };
            if unconfirmed > 4 && !*leads.borrow() {
                return wire::send(&mut stream, &self.elsewhere()).await;
            }
            let upto = follower.after();
            wire::send(&mut stream, &Response::Told { upto, events: told }).await?;
        }
    }
}
