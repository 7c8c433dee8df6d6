//! One node in the foreground: answers at once, opens everything in order, then waits for a signal.
//!
//! Threads: the driver, one probe worker per core, the disk, and this one, which listens to signals
//! and serves the API. Whatever may take long at a start (a large config, a slow disk, a silent name
//! server) happens on another thread than this: `run/boot.rs`, `run/join.rs`.

mod boot;
mod join;
mod limits;
mod report;
mod signals;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};

use base::Duration;
use config::Config;
use config_reader::error::ConfigError;
use net::clock::Clock;
use thiserror::Error;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use transport::Address;

use crate::driver::{Message, Queue};
use crate::handle::{Identity, NodeHandle, QUEUE_CAPACITY, Settings};
use crate::storage::disk::OpenError;
use crate::telemetry::liveness::Liveness;
use crate::telemetry::log::Log;
use crate::telemetry::supervisor::Supervisor;
use crate::web;
use boot::Boot;
use limits::Limits;
use signals::Signals;

pub use signals::EarlySignals;

/// How long a node that hands over may take until it has ended by itself.
const LEAVE_WITHIN: Duration = Duration::from_secs(7);

/// Where the store file lies unless somebody says otherwise, in the working directory.
pub const DATA_DIR: &str = "roundsman-data";

/// What the command line says; each overrides the config.
#[derive(Clone, Debug, Default)]
pub struct RunOptions {
    /// The config file; without one the node checks itself.
    pub config: Option<PathBuf>,
    /// Where the store file lies. Default [`DATA_DIR`].
    pub data_dir: Option<PathBuf>,
    /// Where the API listens.
    pub listen: Option<SocketAddr>,
    /// Where the cluster port listens.
    pub cluster_listen: Option<SocketAddr>,
    /// Where other nodes may be found; goes before the config.
    pub join: Vec<Address>,
    /// The node's name.
    pub node: Option<String>,
    /// The newest wire version to speak; the newest of this build unless said.
    pub wire: Option<u8>,
    /// Signals that came before this.
    pub signals: EarlySignals,
    /// Where log lines go; what it drops is counted in `/metrics`.
    pub log: Option<Log>,
}

impl RunOptions {
    fn data_dir(&self) -> PathBuf {
        self.data_dir.clone().unwrap_or_else(|| DATA_DIR.into())
    }
}

/// Why a node did not run, or ended before it was asked to.
#[derive(Debug, Error)]
pub enum RunError {
    /// The config has mistakes; exit 2.
    #[error("{} mistakes in the config", .0.len())]
    Config(Vec<ConfigError>),
    /// The node can't have its name or zone; exit 2.
    #[error("{0}; another name is given with --node")]
    Name(String),
    /// The cluster port would be open to strangers; exit 2.
    #[error(
        "cluster.listen is {0}, but there is no cluster key: make one with `roundsman keygen` and name its file in cluster.key_file, or use a loopback address such as 127.0.0.1:7718"
    )]
    Open(SocketAddr),
    /// Others are to be found, but could not find this node; exit 2.
    #[error(
        "there are nodes to join, but no cluster.listen (or --cluster-listen): name the address that they know this node by"
    )]
    Unlistening,
    /// Other nodes can't reach an address that stands for all.
    #[error(
        "cluster.listen is {0}, which other nodes can't call: name the address that they know this node by"
    )]
    Unnamed(SocketAddr),
    /// The cluster port can't be opened.
    #[error(transparent)]
    Cluster(#[from] transport::OpenError),
    /// Another live node has this node's name.
    #[error(
        "the name '{name}' is taken: a live node at {at} has it, this one is at {mine}; give one of them another with --node"
    )]
    NameTaken {
        /// The name.
        name: Arc<str>,
        /// Where this node is.
        mine: SocketAddr,
        /// Where the other is.
        at: SocketAddr,
    },
    /// The store file can't be used.
    #[error(transparent)]
    Disk(#[from] OpenError),
    /// A port can't be bound.
    #[error("can't listen on {address} for {what}: {source}; choose another with {way_out}")]
    Listen {
        /// For what.
        what: &'static str,
        /// Where.
        address: SocketAddr,
        /// How another is chosen.
        way_out: &'static str,
        /// Why.
        source: std::io::Error,
    },
    /// Anything that only a broken machine does.
    #[error("{0}")]
    Machine(String),
}

/// Runs a node until SIGTERM or SIGINT.
///
/// # Errors
/// When it can't start, or ended before it was asked to.
pub fn run(options: RunOptions) -> Result<(), RunError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| RunError::Machine(format!("can't start the runtime: {error}")))?;
    let end = runtime.block_on(serve(options));
    // What is still open (a stream of events, a slow reader, a name that is looked up) does not hold
    // up the exit.
    runtime.shutdown_timeout(Duration::from_millis(100));
    end
}

async fn serve(options: RunOptions) -> Result<(), RunError> {
    // First of all: a signal that comes while files are read must neither end the process nor wait.
    let mut signals = Signals::listen(&options.signals)?;
    let (queue, messages) = sync_channel(QUEUE_CAPACITY);
    let path = options.config.clone();
    let reading = tokio::task::spawn_blocking(move || config::begin(path.as_deref()));
    let (config, rest) = tokio::select! {
        read = reading => read
            .map_err(|_| RunError::Machine("reading the config panicked; please report this".into()))?
            .map_err(RunError::Config)?,
        () = signals.wait_for_end(&queue) => return Ok(()),
    };
    let config = with_options(config, &options)?;
    let limits = Limits::take(config.cluster.listen.is_some());
    let listener = listen(config.api.listen).await?;
    let address = listener
        .local_addr()
        .map_err(|error| RunError::Machine(error.to_string()))?;
    let handle = Arc::new(handle(&config, address, &queue, options.log.clone()));
    let is_clustered = config.cluster.listen.is_some();
    let server = tokio::spawn(web::serve(
        listener,
        Arc::clone(&handle),
        limits.connections,
    ));
    tokio::spawn(report::watch(Arc::clone(&handle)));
    if let Some(own) = config.cluster.listen {
        join::others((&config.cluster.join, own), &handle, &queue);
    }

    let boot = Boot {
        config,
        rest,
        options,
        limits,
        handle: Arc::clone(&handle),
        queue: queue.clone(),
    };
    let driver = start(boot, messages)?;
    let mut driver = std::pin::pin!(driver);
    let mut ended = tokio::select! {
        () = signals.wait_for_end(&queue) => None,
        ended = &mut driver => Some(ended),
    };
    handle.supervisor.stops();
    if ended.is_none() && matches!(handle.liveness(), Liveness::Loading(..)) {
        // Nothing was checked yet, and the store file can be left at any moment.
        tracing::info!("stopped while loading");
        return Ok(());
    }
    if ended.is_none() && is_clustered {
        tracing::info!("handing over to the other nodes; a second signal ends at once");
        ended = tokio::select! {
            () = signals.wait_for_end(&queue) => None,
            () = leave(&queue) => None,
            ended = &mut driver => Some(ended),
        };
    }
    handle.stopping.send_replace(true);
    if ended.is_none() {
        let stopping = async {
            insist(&queue, || Message::Stop).await;
            driver.await
        };
        let stopped = tokio::time::timeout(Duration::from_millis(1_500), stopping).await;
        ended = stopped.ok();
    }
    // Answers that are under way get a moment to end.
    let _ = tokio::time::timeout(Duration::from_millis(300), server).await;
    tracing::info!("stopped");
    ended.unwrap_or(Ok(()))
}

/// Starts the driver's thread; the future is how it ended.
fn start(
    boot: Boot,
    messages: Receiver<Message>,
) -> Result<impl Future<Output = Result<(), RunError>>, RunError> {
    let (lives, ended) = oneshot::channel::<()>();
    let thread = std::thread::Builder::new().name("driver".into());
    let thread = thread
        .spawn(move || {
            // Dropped at the end, however that comes.
            let _lives = lives;
            boot.run(&messages)
        })
        .map_err(|error| RunError::Machine(format!("can't start the driver: {error}")))?;
    Ok(async move {
        let _ = ended.await;
        let panicked = |_| {
            let why = "the driver ended by itself; please report this";
            Err(RunError::Machine(why.into()))
        };
        thread.join().unwrap_or_else(panicked)
    })
}

/// Has the node hand everything over; returns when that has taken too long.
async fn leave(queue: &SyncSender<Message>) {
    let asked = async {
        insist(queue, || Message::Leave).await;
        std::future::pending::<()>().await;
    };
    let _ = tokio::time::timeout(LEAVE_WITHIN, asked).await;
}

/// Puts a message into the driver's queue, however full that is.
async fn insist(queue: &SyncSender<Message>, message: fn() -> Message) {
    while let Err(TrySendError::Full(_)) = queue.try_send(message()) {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// The config with what the command line says instead, if a node can work with that.
fn with_options(mut config: Config, options: &RunOptions) -> Result<Config, RunError> {
    if let Some(listen) = options.listen {
        config.api.listen = listen;
    }
    config.cluster.listen = options.cluster_listen.or(config.cluster.listen);
    if !options.join.is_empty() {
        config.cluster.join.clone_from(&options.join);
    }
    if let Some(name) = &options.node {
        config::check_node_name(name).map_err(RunError::Name)?;
        config.node.name = name.as_str().into();
    }
    check(&config)?;
    if config.cluster.listen.is_none() && !config.cluster.join.is_empty() {
        return Err(RunError::Unlistening);
    }
    Ok(config)
}

/// Whether a node can run with what `config` says of its cluster, whatever the command line adds.
///
/// # Errors
/// When `run` would refuse it.
pub fn check(config: &Config) -> Result<(), RunError> {
    let cluster = &config.cluster;
    if let Some(open) = cluster
        .listen
        .filter(|at| cluster.keyring.is_plain() && !at.ip().to_canonical().is_loopback())
    {
        return Err(RunError::Open(open));
    }
    if let Some(unnamed) = cluster.listen.filter(|at| at.ip().is_unspecified()) {
        return Err(RunError::Unnamed(unnamed));
    }
    match cluster.listen {
        Some(_) => config::check_seat(&config.node).map_err(RunError::Name),
        None => Ok(()),
    }
}

async fn listen(address: SocketAddr) -> Result<TcpListener, RunError> {
    TcpListener::bind(address)
        .await
        .map_err(|source| RunError::Listen {
            what: "the API",
            address,
            way_out: "--listen",
            source,
        })
}

fn handle(
    config: &Config,
    address: SocketAddr,
    queue: &SyncSender<Message>,
    log: Option<Log>,
) -> NodeHandle {
    let clock = Clock::start();
    let identity = Identity {
        name: Arc::clone(&config.node.name),
        label: config.cluster.label.clone(),
        zone: Arc::clone(&config.node.zone),
        weight: config.node.weight,
        address,
        incarnation: clock.wall().0,
    };
    let settings = Settings::of(config);
    let mut handle = NodeHandle::new(clock, identity, settings, Box::new(Queue(queue.clone())));
    handle.log = log;
    handle.supervisor = Supervisor::of_this_process();
    handle
}
