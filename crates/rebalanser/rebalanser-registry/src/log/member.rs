//! One server of the log: starts and stops its tasks.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use openraft::rt::WatchReceiver;
use thiserror::Error;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tracing::warn;

use super::disk::{Disk, aside};
use super::form::Formation;
use super::link::Links;
use super::machine::Machine;
use super::node::Node;
use super::peer::Peers;
use super::timers::{self, Timers};
use super::wire::Caller;
use super::{Raft, Statistics, health, listener, membership, transport};
use crate::Tls;

const FILE: &str = "log.redb";

/// The settings of a log server.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The listen address, as `HOST:PORT`. Port 0 selects a free port.
    pub listen: String,
    /// The addresses of all initial servers, or of any server in an existing log.
    ///
    /// All initial servers must have the same list, including their own addresses. An empty list
    /// creates a single-server log, which others can join.
    pub join: Vec<String>,
    /// The data directory. Use the same one when you restart the server.
    pub folder: PathBuf,
}

/// The reason why a log server could not start.
#[derive(Debug, Error)]
pub enum StartError {
    /// The listen address is in use or does not belong to this machine.
    #[error("cannot listen on {0}: {1}")]
    Listen(String, std::io::Error),
    /// The server listens on a wildcard address, and no entry of [`Settings::join`] leads to it.
    #[error(
        "other servers cannot connect to the wildcard address {0}; listen on a specific \
             address, or list this server's address in --join HOST:PORT"
    )]
    Nowhere(SocketAddr),
    /// The data directory is unusable.
    #[error("cannot use {folder}: {1}", folder = .0.display())]
    Folder(PathBuf, String),
    /// The consensus engine did not start.
    #[error("cannot start the log: {0}")]
    Engine(String),
}

/// A running log server. Dropping it stops it abruptly, as a crash would, and keeps its data.
#[derive(Debug)]
pub struct Member {
    address: SocketAddr,
    file: PathBuf,
    tasks: Vec<JoinHandle<()>>,
    node: Arc<Node>,
}

impl Member {
    /// Listens without TLS, and joins or forms a log in the background.
    pub async fn start(settings: Settings) -> Result<Self, StartError> {
        Self::start_with(settings, None).await
    }

    /// Like [`Self::start`], with mutual TLS for clients and peers. All three files are required.
    ///
    /// The certificate must be valid for both server and client authentication.
    pub async fn start_with_tls(settings: Settings, tls: Tls) -> Result<Self, StartError> {
        Self::check_tls(&tls).map_err(StartError::Engine)?;
        Self::start_with(settings, Some(tls)).await
    }

    /// Checks that [`Self::start_with_tls`] can use these files. The error names the file and the remedy.
    pub fn check_tls(tls: &Tls) -> Result<(), String> {
        transport::check_server(tls)
    }

    async fn start_with(settings: Settings, tls: Option<Tls>) -> Result<Self, StartError> {
        let cannot_listen = |error| StartError::Listen(settings.listen.clone(), error);
        let addresses = crate::net::resolve(&settings.listen).await;
        let socket = TcpListener::bind(&addresses.map_err(cannot_listen)?[..]).await;
        let socket = socket.map_err(cannot_listen)?;
        let address = socket.local_addr().map_err(cannot_listen)?;

        if address.ip().is_unspecified() && settings.join.is_empty() {
            return Err(StartError::Nowhere(address));
        }
        if tls.is_none() && !address.ip().to_canonical().is_loopback() {
            warn!(
                event = "log_tls_disabled",
                %address,
                "listening beyond loopback without TLS: every host that reaches this port \
                     can read and change all groups; specify --cacert, --cert and --key"
            );
        }

        let (node, peers) = open(&settings.folder, settings.join, tls).await?;
        let node = Arc::new(node);
        let file = settings.folder.join(FILE);
        let formation = Formation::new(node.clone(), address, &settings.listen);
        let mut timers = Timers::new(node.clone());

        // The first tick publishes the greeting, which the first connection needs.
        timers.tick().await;
        let tasks = vec![
            tokio::spawn(timers.run()),
            tokio::spawn(listener::listen(socket, node.clone())),
            tokio::spawn(formation.run()),
            tokio::spawn(membership::maintain(node.clone())),
            tokio::spawn(health::monitor(node.clone(), file.clone())),
            tokio::spawn(peers.announce_commits(node.raft.clone())),
        ];
        Ok(Self {
            address,
            file,
            tasks,
            node,
        })
    }

    /// Returns the listen address.
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the addresses of all servers that this server knows.
    pub fn members(&self) -> Vec<String> {
        let metrics = self.node.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics
            .membership_config
            .nodes()
            .map(|(_, node)| node.addr.clone())
            .collect()
    }

    /// Returns the server's current state and counters.
    pub fn statistics(&self) -> Statistics {
        Statistics::of(&self.node, &self.file)
    }

    /// Waits until a leader is known.
    pub async fn ready(&self) {
        let mut metrics = self.node.raft.metrics();
        // An error means that the engine has stopped, so the server never becomes ready.
        let _ = metrics.wait_until(|it| it.current_leader.is_some()).await;
    }

    /// Waits until a server other than `before` is the leader, and returns its address.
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
                // The engine has stopped, which `failed` reports.
                std::future::pending::<()>().await;
            }
        }
    }

    /// Waits until the consensus engine fails, for example on a full disk, and returns the error.
    pub async fn failed(&self) -> String {
        let mut metrics = self.node.raft.metrics();
        let ended = tokio::select! {
            ended = metrics.wait_until(|it| it.running_state.is_err()) => ended,
            error = self.node.store.failed() => return error.to_string(),
        };
        match ended.map(|metrics| metrics.running_state) {
            Ok(Err(fatal)) => fatal.to_string(),
            Ok(Ok(())) | Err(_) => "the consensus engine has stopped".to_owned(),
        }
    }

    /// Stops the server and closes its data file.
    pub async fn stop(mut self) {
        for task in self.tasks.drain(..) {
            task.abort();
            let _ = task.await;
        }
        // The engine waits for its requests to other servers.
        self.node.links.maintain(&[]);
        if let Err(error) = self.node.raft.shutdown().await {
            warn!(event = "log_stop_failed", %error, "the log did not stop cleanly");
        }
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        for task in &self.tasks {
            task.abort();
        }
        self.node.links.maintain(&[]);
    }
}

/// Opens the data directory and starts the engine.
async fn open(
    folder: &Path,
    join: Vec<String>,
    tls: Option<Tls>,
) -> Result<(Node, Peers), StartError> {
    let bad_folder = |why: &dyn ToString| StartError::Folder(folder.to_owned(), why.to_string());
    fs::create_dir_all(folder).map_err(|error| bad_folder(&error))?;
    let file = folder.join(FILE);
    let opened = aside(move || {
        let (disk, id) = Disk::open(&file)?;
        let log: Option<u128> = disk.read("identity")?;
        Ok((Machine::open(disk.clone())?, disk, id, log))
    });
    let (machine, disk, id, log) = opened.await.map_err(|error| bad_folder(&error))?;

    let caller = Caller {
        id,
        log,
        ..Caller::default()
    };
    let links = Arc::new(Links::new(tls.clone(), Some(caller)));
    let replica = machine.replica();
    let store = machine.store();
    let applied = machine.applied();
    let peers = Peers::new(links.clone(), store.clone());

    let failed = |error: &dyn ToString| StartError::Engine(error.to_string());
    let config = Arc::new(timers::config());
    let raft = Raft::new(id, config, peers.clone(), store.clone(), machine).await;
    let raft = raft.map_err(|error| failed(&error))?;
    // The metrics show an empty log until the engine has handled a request.
    raft.is_initialized()
        .await
        .map_err(|error| failed(&error))?;

    let node = Node {
        id,
        raft,
        disk,
        store,
        queue: Arc::default(),
        replica,
        applied,
        links,
        tls,
        join,
        log: log.map_or_else(OnceLock::new, OnceLock::from),
        greeting: Default::default(),
        state: Default::default(),
        changing: Default::default(),
        replicating: tokio::sync::Semaphore::new(super::requests::REPLICATING_MAX),
        incoming: Default::default(),
        counters: Default::default(),
    };
    Ok((node, peers))
}
