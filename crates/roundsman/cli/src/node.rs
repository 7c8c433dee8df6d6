//! Runs a node in the foreground: startup, signal handling and shutdown.
//!
//! The main thread handles signals and serves the API from the start. Anything that may be slow
//! during startup (a large config, the disk, DNS) runs on other threads: see `node/boot.rs` and
//! `node/join.rs`.

mod address;
mod boot;
mod join;
mod join_failures;
mod limits;
mod report;
mod signals;
mod token_location;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};

use agent::driver::{Loader, Message, Queue};
use agent::handle::joining::Joining;
use agent::handle::{ConfigSource, Identity, NodeHandle, QUEUE_CAPACITY, Settings};
use agent::storage::disk::OpenError;
use agent::telemetry::liveness::Liveness;
use agent::telemetry::log::Log;
use agent::telemetry::supervisor::Supervisor;
use base::Duration;
use config::Config;
use config::status_page::StatusPage;
use config_reader::error::{ConfigError, Position};
use config_reader::secret::SecretFiles;
use config_reader::watch::Inputs;
use health::text::shell_word;
use net::clock::Clock;
use probes::docker::Daemons;
use thiserror::Error;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use transport::Address;

use boot::Boot;
use limits::Limits;
use signals::Signals;

pub(crate) use signals::EarlySignals;

/// How long shutdown waits for the handover.
const LEAVE_WITHIN: Duration = Duration::from_secs(7);
/// How long the rest of a shutdown waits for deliveries and the disk. A standalone node stops within 2 s.
const STOP_WITHIN: Duration = Duration::from_millis(1_700);
/// The part of that time in which a message to subscribers may finish. The node must still run to record it.
const BULLETINS_WITHIN: Duration = Duration::from_millis(1_500);

/// The default data directory, relative to the working directory.
pub(crate) const DATA_DIR: &str = "roundsman-data";

/// Command-line options. Each overrides the config file.
#[derive(Clone, Debug, Default)]
pub(crate) struct RunOptions {
    /// The config file; without one the node checks itself.
    pub(crate) config: Option<PathBuf>,
    /// Whether to reload the config when one of its files changes.
    pub(crate) auto_reload: bool,
    /// The data directory. Defaults to [`DATA_DIR`].
    pub(crate) data_dir: Option<PathBuf>,
    pub(crate) listen: Option<SocketAddr>,
    pub(crate) cluster_listen: Option<Address>,
    /// The address at which other nodes reach this node.
    pub(crate) cluster_advertise: Option<Address>,
    pub(crate) join: Vec<Address>,
    pub(crate) node: Option<String>,
    /// Whether reads are open if neither the file nor the Access page decides.
    pub(crate) opens_reads_by_default: bool,
    /// Docker daemons, which replace those with the same names in the file.
    pub(crate) docker: Daemons,
    /// Whether the containers of all daemons become targets.
    pub(crate) docker_sd: bool,
    /// The wire version that a test announces in place of this release's.
    pub(crate) wire: Option<u8>,
    /// A lower limit on the store's origins, for tests.
    pub(crate) origin_limit: Option<usize>,
    /// Signals received before the node started.
    pub(crate) signals: EarlySignals,
    /// The log queue, whose dropped lines are counted in `/metrics`.
    pub(crate) log: Option<Log>,
}

impl RunOptions {
    fn data_dir(&self) -> PathBuf {
        self.data_dir.clone().unwrap_or_else(|| DATA_DIR.into())
    }

    /// The paths are absolute, because the reader of instructions may be in another directory.
    fn config_source(&self) -> ConfigSource {
        let absolute = |path: PathBuf| std::path::absolute(&path).unwrap_or(path);
        if let Some(path) = self.config.clone() {
            return ConfigSource::File(absolute(path));
        }

        let join = Vec::from_iter(self.join.iter().map(Address::to_string)).join(",");
        let text = |address: &Option<Address>| address.as_ref().map(Address::to_string);
        let flags = [
            (
                "data-dir",
                Some(absolute(self.data_dir()).display().to_string()),
            ),
            ("listen", self.listen.map(|it| it.to_string())),
            ("node", self.node.clone()),
            ("cluster-listen", text(&self.cluster_listen)),
            ("cluster-advertise", text(&self.cluster_advertise)),
            ("join", Some(join).filter(|it| !it.is_empty())),
            (
                "docker",
                Some(self.docker.to_string()).filter(|it| !it.is_empty()),
            ),
            (
                "default-read",
                self.opens_reads_by_default.then(|| "open".to_owned()),
            ),
        ];

        let flags = (flags.into_iter())
            .filter_map(|(flag, value)| Some(format!("--{flag} {}", shell_word(&value?))));
        let flags = flags.chain(self.docker_sd.then(|| "--docker-sd".to_owned()));
        ConfigSource::Flags(Vec::from_iter(flags).join(" "))
    }
}

/// Why a node failed to start or exited unexpectedly.
#[derive(Debug, Error)]
pub(crate) enum RunError {
    /// The config is invalid (exit status 2).
    #[error("the config has {} errors", .0.len())]
    Config(Vec<ConfigError>),
    /// The node's name or zone is invalid (exit status 2).
    #[error("{0}; set another name with --node")]
    Name(String),
    /// The cluster port would be reachable without authentication (exit status 2).
    #[error("{0}")]
    Open(String),
    /// A target cannot be checked in a cluster as it is written (exit status 2).
    #[error("{0}")]
    Target(String),
    /// `--docker-sd` is given without a daemon (exit status 2).
    #[error(
        "--docker-sd (ROUNDSMAN_DOCKER_SD) requires a daemon: set --docker, ROUNDSMAN_DOCKER or \
             node.docker to its socket, such as /var/run/docker.sock"
    )]
    MissingDaemon,
    /// `--docker-sd` needs the name of another source (exit status 2).
    #[error(
        "--docker-sd adds the source '{0}', but 'discover' has another with that name; rename it"
    )]
    SourceNameTaken(Arc<str>),
    /// Cluster settings are given without a cluster address (exit status 2).
    #[error(
        "joining a cluster requires cluster.listen (or --cluster-listen): set it to this \
             node's cluster address, such as 0.0.0.0:7718"
    )]
    MissingListen,
    /// `cluster.forget_unlisted_after` is set without a name to resolve (exit status 2).
    #[error(
        "cluster.forget_unlisted_after requires a host name in cluster.join that resolves to \
             all nodes, such as a headless service"
    )]
    MissingJoinName,
    /// No address to advertise was found for a wildcard address.
    #[error(
        "cluster.listen is {0}, and this machine has no route from which to choose an address \
             for other nodes: set cluster.advertise to the address at which they reach this node"
    )]
    NoAddress(SocketAddr),
    /// This node's own host name has no usable address.
    #[error("cannot resolve {key} '{name}': {error}")]
    Unresolved {
        key: &'static str,
        /// Its value.
        name: Address,
        /// The result of the last lookup.
        error: String,
    },
    /// The store and `cluster.label` belong to different resets of the origins (exit status 2).
    #[error(transparent)]
    Reset(#[from] agent::storage::disk::AdmissionError),
    #[error(transparent)]
    Cluster(#[from] transport::OpenError),
    #[error(
        "the name '{name}' is taken by a live node at {at} (this node is at {mine}); \
             rename one of them with --node"
    )]
    NameTaken {
        name: Arc<str>,
        mine: SocketAddr,
        /// The other node's address.
        at: SocketAddr,
    },
    /// Another running node has this node's cluster address.
    #[error(
        "another running node has the cluster address {mine}, according to the node at {by}; \
             set cluster.advertise to an address that no other node uses (behind NAT, it does not \
             have to be reachable)"
    )]
    AddressTaken {
        mine: SocketAddr,
        /// The node that has connections from both.
        by: SocketAddr,
    },
    /// The store file cannot be used.
    #[error(transparent)]
    Disk(#[from] OpenError),
    /// The API port cannot be bound.
    #[error("cannot listen on {0} for the API: {1}; choose another address with --listen")]
    Listen(SocketAddr, #[source] std::io::Error),
    /// An operating system failure or an internal error.
    #[error("{0}")]
    Machine(String),
}

/// Runs a node until SIGTERM or SIGINT.
///
/// # Errors
/// If the node cannot start or exits unexpectedly.
pub(crate) fn run(options: RunOptions) -> Result<(), RunError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(cannot_start("the runtime"))?;
    let end = runtime.block_on(serve(options));
    // Open event streams, slow clients and DNS lookups must not delay the exit.
    runtime.shutdown_timeout(Duration::from_millis(100));
    end
}

async fn serve(options: RunOptions) -> Result<(), RunError> {
    // This comes first, so that a signal during the config read is neither fatal nor delayed.
    let mut signals = Signals::listen(&options.signals)?;

    let (queue, messages) = sync_channel(QUEUE_CAPACITY);
    let path = options.config.clone();
    let mut inputs = ConfigFiles {
        watched: options.auto_reload.then(Inputs::default),
        secrets: SecretFiles::default(),
    };

    let (sender, reading) = oneshot::channel();
    let read = move || {
        let loaded = inputs.record(|| config::load_at_startup(path.as_deref()));
        let send = |result| drop(sender.send(result));
        match loaded {
            Ok((config, Some(rest))) => {
                crate::memory::lend(rest, |rest| send(Ok((config, Some(rest), inputs))))
            }
            other => send(other.map(|(config, _)| (config, None, inputs))),
        }
    };

    // Not on the blocking pool, because the allocator releases a thread's free memory when it exits.
    let thread = std::thread::Builder::new().name("config".into());
    thread
        .spawn(read)
        .map_err(cannot_start("the config reader"))?;
    let (config, rest, inputs) = tokio::select! {
        read = reading => read
            .map_err(|_| RunError::Machine("internal error while reading the config; please report this".into()))?
            .map_err(RunError::Config)?,
        () = signals.wait_for_end(&queue) => return Ok(()),
    };

    let config = with_options(config, &options)?;
    let limits = Limits::take(config.cluster.listen.is_some());

    let listener = TcpListener::bind(config.api.listen).await;
    let listener = listener.map_err(|source| RunError::Listen(config.api.listen, source))?;
    let address = listener
        .local_addr()
        .map_err(|error| RunError::Machine(error.to_string()))?;

    let handle = Arc::new(handle(&config, address, &queue, &options));
    let is_clustered = config.cluster.listen.is_some();
    token_location::start(&listener, &handle, options.data_dir());

    // Visitors have their own share of the connections, so that they cannot lock operators out.
    let mut connections = limits.connections;
    if let Some(address) = config.api.public_listen {
        let public = TcpListener::bind(address).await.map_err(|error| {
            RunError::Machine(format!(
                "cannot listen on {address} (api.public_listen): {error}"
            ))
        })?;
        connections = connections.div_ceil(2);
        tokio::spawn(web::serve_public(public, Arc::clone(&handle), connections));
    }

    let server = web::serve(listener, Arc::clone(&handle), connections);
    let server = tokio::spawn(server);

    tokio::spawn(service::status_pages::roster::record_services(Arc::clone(
        &handle,
    )));
    tokio::spawn(service::status_pages::subscribers::notify_subscribers(
        Arc::clone(&handle),
    ));
    tokio::spawn(report::watch(Arc::clone(&handle)));

    let boot = Boot {
        config,
        rest,
        inputs,
        options,
        limits,
        handle: Arc::clone(&handle),
        queue: queue.clone(),
        runtime: tokio::runtime::Handle::current(),
    };
    let driver = start(boot, messages)?;

    let mut driver = std::pin::pin!(driver);
    let mut ended = tokio::select! {
        () = signals.wait_for_end(&queue) => None,
        ended = &mut driver => Some(ended),
    };

    handle.supervisor().stops();
    if ended.is_none() && matches!(handle.liveness(), Liveness::Loading(..)) {
        // Nothing has been checked yet, and the store file is crash-safe.
        tracing::info!(event = "node_stopped", "stopped while loading");
        return Ok(());
    }

    if ended.is_none() && is_clustered {
        tracing::info!(
            event = "node_leaving",
            "handing over targets to other nodes; send a second signal to exit immediately"
        );
        let handover = async {
            send(&queue, || Message::Leave).await;
            std::future::pending::<()>().await;
        };
        ended = tokio::select! {
            () = signals.wait_for_end(&queue) => None,
            _ = tokio::time::timeout(LEAVE_WITHIN, handover) => None,
            ended = &mut driver => Some(ended),
        };
    }

    handle.set_stopping();
    // Responses in progress get a moment to complete, which overlaps the wait for the driver.
    let responses_due = tokio::time::Instant::now() + Duration::from_millis(300);
    if ended.is_none() {
        let stopping = async {
            let _ = tokio::time::timeout(BULLETINS_WITHIN, handle.finish_bulletins()).await;
            send(&queue, || Message::Stop).await;
            driver.await
        };
        let stopped = tokio::time::timeout(STOP_WITHIN, stopping).await;
        ended = stopped.ok();
    }

    let _ = tokio::time::timeout_at(responses_due, server).await;
    tracing::info!(event = "node_stopped", "stopped");
    ended.unwrap_or(Ok(()))
}

struct ConfigFiles {
    /// All of them, if they are to be watched.
    watched: Option<Inputs>,
    secrets: SecretFiles,
}

impl ConfigFiles {
    /// Calls `read`, and adds the files that it opens.
    fn record<T>(&mut self, read: impl FnOnce() -> T) -> T {
        self.secrets.record(|| match &mut self.watched {
            Some(inputs) => inputs.record(read),
            None => read(),
        })
    }
}

fn cannot_start(what: &str) -> impl Fn(std::io::Error) -> RunError {
    move |error| RunError::Machine(format!("cannot start {what}: {error}"))
}

/// Starts the driver thread and returns a future for its result.
fn start(
    boot: Boot,
    messages: Receiver<Message>,
) -> Result<impl Future<Output = Result<(), RunError>>, RunError> {
    let (running, ended) = oneshot::channel::<()>();
    let thread = std::thread::Builder::new().name("driver".into());
    let thread = thread
        .spawn(move || {
            // Dropped when the thread ends, even by a panic.
            let _lives = running;
            boot.run(&messages)
        })
        .map_err(cannot_start("the driver thread"))?;
    Ok(async move {
        let _ = ended.await;
        let panicked = |_| {
            let why = "internal error: the driver thread panicked; please report this";
            Err(RunError::Machine(why.into()))
        };
        thread.join().unwrap_or_else(panicked)
    })
}

/// Queues a message for the driver, retrying while the queue is full.
async fn send(queue: &SyncSender<Message>, message: fn() -> Message) {
    while let Err(TrySendError::Full(_)) = queue.try_send(message()) {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Applies the command-line options to the config and validates the result.
fn with_options(mut config: Config, options: &RunOptions) -> Result<Config, RunError> {
    if let Some(listen) = options.listen {
        config.api.listen = listen;
    }
    config.api.opens_reads_by_default = options.opens_reads_by_default;
    config.cluster.listen = options.cluster_listen.clone().or(config.cluster.listen);
    config.cluster.advertise = options
        .cluster_advertise
        .clone()
        .or(config.cluster.advertise);
    if !options.join.is_empty() {
        config.cluster.join.clone_from(&options.join);
    }

    if let Some(name) = &options.node {
        config::check_node_name(name).map_err(RunError::Name)?;
        config.node.name = name.as_str().into();
    }

    config.node.docker.extend(&options.docker);
    config.node.discovers_containers = options.docker_sd;
    if options.docker_sd && config.node.docker.is_empty() {
        return Err(RunError::MissingDaemon);
    }

    let mut sources = config.discover.iter().flat_map(|all| all.iter());
    let is_daemon = |name: &str| options.docker_sd && config.node.docker.get(name).is_ok();
    if let Some(source) = sources.find(|it| !it.is_per_node() && is_daemon(&it.name)) {
        return Err(RunError::SourceNameTaken(Arc::clone(&source.name)));
    }

    check(&config)?;
    check_complete(&config)?;
    Ok(config)
}

/// Loads the config for a reload, by the same rules as at startup.
fn loader(options: RunOptions) -> Loader {
    Arc::new(move |path| {
        with_options(config::load(path)?, &options).map_err(|error| {
            let file = path.display().to_string();
            vec![ConfigError::new(file, Position::START, error.to_string())]
        })
    })
}

/// Checks for missing cluster settings, which command-line options may supply.
///
/// # Errors
/// If `run` would reject the config without further options.
pub(crate) fn check_complete(config: &Config) -> Result<(), RunError> {
    let cluster = &config.cluster;
    if cluster.listen.is_none() && (!cluster.join.is_empty() || cluster.advertise.is_some()) {
        return Err(RunError::MissingListen);
    }
    let has_name = cluster.join.iter().any(|entry| entry.literal().is_none());
    if cluster.forget_unlisted_after.is_some() && !has_name {
        return Err(RunError::MissingJoinName);
    }
    Ok(())
}

/// Validates the cluster settings that do not depend on command-line options.
///
/// # Errors
/// If `run` would reject them.
pub(crate) fn check(config: &Config) -> Result<(), RunError> {
    config.cluster.check_key().map_err(RunError::Open)?;
    config.check_nodes_of_targets().map_err(RunError::Target)?;
    match config.cluster.listen {
        Some(_) => config::check_cluster_node(&config.node).map_err(RunError::Name),
        None => Ok(()),
    }
}

fn handle(
    config: &Config,
    address: SocketAddr,
    queue: &SyncSender<Message>,
    options: &RunOptions,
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
    let handle = NodeHandle::new(clock, identity, settings, Box::new(Queue(queue.clone())))
        .with_log(options.log.clone())
        .with_config_source(options.config_source())
        .with_supervisor(Supervisor::of_this_process());

    // While the node loads, the host of a page must not lead to the web UI.
    let pages = config.status_pages.iter();
    let pages = pages.map(|it| Arc::new(StatusPage::unavailable(it.id(), &it.to_json())));
    handle.publish_named_pages(Arc::new(pages.collect()));
    let default = config.status_page.iter().filter(|it| it.host.is_some());
    let default = default.map(|it| Arc::new(StatusPage::unavailable(it.id(), &it.to_json())));
    handle.publish_reserved_pages(Arc::new(default.collect()));

    handle.publish_joining(Arc::new(Joining {
        is_alone: !config.cluster.join.is_empty(),
        failures: Vec::new(),
    }));
    handle
}
