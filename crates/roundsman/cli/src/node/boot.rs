//! The slow part of startup, which runs on the driver thread: reading the rest of a large config,
//! opening the store file and creating the node.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, TrySendError};

use agent::driver::{
    AutoReload, Capacity, Dispatcher, Driver, ExitReason, LocalFile, Message, Parts, Urgent,
};
use agent::handle::NodeHandle;
use agent::handle::running::RestartSettings;
use agent::storage::disk::{self, Disk};
use agent::storage::migrations;
use base::{Duration, NodeId, Origin};
use config::{Config, DeferredTargets};
use health::ProbeSpec;
use health::{ClusterConfig, Definition, Node};
use net::clock::Clock;
use probes::{Shared, Workers};
use tokio::sync::watch;
use transport::{Arrival, OwnAddress, Transport};

use super::limits::Limits;
use super::{
    ConfigFiles, RunError, RunOptions, address, cannot_start, join, join_failures, loader,
};
use crate::memory::Loan;

/// The inputs of startup, once the API is listening.
pub(super) struct Boot {
    pub(super) config: Config,
    /// The part of the config that has not been read yet.
    pub(super) rest: Option<Loan<DeferredTargets>>,
    pub(super) inputs: ConfigFiles,
    pub(super) options: RunOptions,
    pub(super) limits: Limits,
    pub(super) handle: Arc<NodeHandle>,
    pub(super) queue: SyncSender<Message>,
    /// The main thread's runtime, for the periodic lookups.
    pub(super) runtime: tokio::runtime::Handle,
}

impl Boot {
    /// Loads everything, then drives the node until it ends.
    pub(super) fn run(mut self, messages: &Receiver<Message>) -> Result<(), RunError> {
        if let Some(rest) = self.rest.take() {
            let whole = self.read(&rest)?;
            self.config.targets = whole.targets;
            self.config.targets_written = whole.targets_written;
            self.config.alerting = whole.alerting;
            self.config.discover = whole.discover;
            self.config.shared = whole.shared;
            self.config.without_effect = whole.without_effect;
        }
        self.handle.report_config_warnings(&self.config);

        let address = self.handle.identity().address;
        let data_dir = self.options.data_dir();
        let (store, mut records) = disk::open(&data_dir)?;
        let is_member = self.config.cluster.listen.is_some();
        if is_member {
            disk::admit(&store, &records, &self.config.cluster.label)?;
        }

        migrations::run(migrations::Directory {
            path: &data_dir,
            store: &store,
            records: &mut records,
            node: &self.config.node.name,
            origin: Origin(entropy(self.handle.clock())),
            now: self.handle.clock().wall(),
        })
        .map_err(disk::OpenError::from)?;

        service::edits::import::spool::prepare(&self.handle, &data_dir);
        self.handle.set_awaits_peers(is_member);
        self.runtime
            .spawn(service::migrations::keep_converting(Arc::clone(
                &self.handle,
            )));
        service::access::generated_token::start(&self.runtime, &self.handle, &data_dir);

        let urgent = Arc::default();
        let transport = transport(&self.config, &self.handle, &self.queue, &urgent)?;
        let own = transport
            .as_ref()
            .map(|it| self.advertise(it))
            .transpose()?;
        let mine = own.map_or(address, |own| own.advertised);

        // Move the targets into the node, so that no second copy stays in memory.
        let count = self.config.targets.len();
        let file = self.config.take_file(health::Cause::Requested);
        let driver = self.driver(file, (transport, urgent, own), (store, records))?;
        tracing::info!(event = "node_started",
            node = &*self.handle.identity().name,
            page = format!("{}/", self.handle.page()),
            targets = count,
            data = %data_dir.display(),
            "running"
        );
        drop(self);

        match driver.run(messages) {
            Some(ExitReason::Refused { name, at }) => Err(RunError::NameTaken { name, mine, at }),
            Some(ExitReason::AddressTaken { by }) => Err(RunError::AddressTaken { mine, by }),
            Some(ExitReason::Left) | None => Ok(()),
        }
    }

    /// Chooses the advertised address, and starts the lookups of that name and of the join list.
    fn advertise(&self, transport: &Transport) -> Result<OwnAddress, RunError> {
        let cluster = &self.config.cluster;
        let listen = transport.address();
        let advertised = address::advertised(cluster, listen)?;
        transport.advertise(advertised);
        tracing::info!(event = "cluster_listening", %listen, %advertised, "listening for other nodes");
        let own = OwnAddress { listen, advertised };
        let (moved, current) = watch::channel(own);
        let _runtime = self.runtime.enter();
        if let Some(name) = cluster
            .advertise
            .clone()
            .filter(|it| it.literal().is_none())
        {
            tokio::spawn(address::follow(name, moved, self.queue.clone()));
        }
        if !cluster.join.is_empty() {
            let entries = join::start(cluster, &current, &self.handle, &self.queue);
            let handle = Arc::clone(&self.handle);
            tokio::spawn(join_failures::watch(entries, transport.sender(), handle));
        }
        Ok(own)
    }

    fn read(&mut self, rest: &DeferredTargets) -> Result<Config, RunError> {
        let liveness = self.handle.liveness_monitor();
        liveness.expect(rest.targets_expected());
        tracing::info!(
            event = "config_loading",
            page = format!("{}/", self.handle.page()),
            "loading a large config; the web UI shows the progress"
        );
        self.inputs
            .record(|| rest.read(&|| liveness.count()))
            .map_err(RunError::Config)
    }

    fn driver(
        &mut self,
        file: health::File,
        (transport, urgent, own): (Option<Transport>, Arc<Urgent>, Option<OwnAddress>),
        (store, records): (disk::Store, Vec<health::Record>),
    ) -> Result<Driver, RunError> {
        let handle = &self.handle;
        let limits = &self.limits;
        let queue = &self.queue;
        let is_clustered = transport.is_some();
        let node = Node::new(health::Config {
            in_flight_max: limits.in_flight,
            calendar: health::Calendar(config_reader::cron::runs_around),
            patterns: health::alerting::Patterns(notify::pattern_matches),
            fresh_origin: Origin(entropy(handle.clock())),
            cluster: self.cluster_config(own),
            probes: probes::PROBE_KINDS,
            release: env!("CARGO_PKG_VERSION"),
            ..health::Config::default()
        })
        .map_err(|error| RunError::Machine(error.to_string()))?;

        let shared = Arc::new(Shared::new());
        let to_driver = queue.clone();
        let from_disk = queue.clone();
        let sink = move |finished| drop(to_driver.send(Message::Finished(finished)));
        let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let workers = Workers::start(cores, &shared, handle.clock(), limits.idle, sink)
            .map_err(cannot_start("the probe workers"))?;
        let disk = Disk::start(store, move |batch| {
            drop(from_disk.send(Message::Persisted(batch)))
        });

        let file = if self.options.config.is_some() || is_clustered {
            file
        } else {
            if std::path::Path::new("roundsman.yaml").is_file() {
                tracing::warn!(
                    event = "config_not_given",
                    "this node checks only itself; to use the config in this directory, run \
                     `roundsman run roundsman.yaml` with the same flags"
                );
            }
            vec![self_check(handle)].into()
        };

        let dispatcher =
            Dispatcher::start(handle).map_err(cannot_start("the notification thread"))?;
        agent::discover::start(handle).map_err(cannot_start("the discovery thread"))?;

        let to_driver = queue.clone();
        let seed = entropy(handle.clock());
        // A message that a full queue drops is repeated in the next period or by the requester.
        let post = move |to, bytes| drop(to_driver.try_send(Message::Post(to, bytes)));
        let data_dir = self.options.data_dir();
        let context: std::sync::Weak<NodeHandle> = Arc::downgrade(handle);
        let history = handle.history();
        // Every target's first result causes an event.
        let has_run = records
            .iter()
            .any(|it| matches!(it.key, health::Key::Event(_)));
        let started = history.start(
            (&data_dir, has_run),
            handle.clock(),
            context,
            (seed, Box::new(post)),
        );
        started.map_err(cannot_start("the history thread"))?;

        let watch = |inputs| AutoReload::start(inputs, queue.clone());
        let auto_reload = self.inputs.watched.take().map(watch).transpose();

        let parts = Parts {
            node,
            handle: Arc::clone(handle),
            queue: queue.clone(),
            workers,
            shared,
            disk,
            cluster: transport,
            urgent,
            dispatcher,
            local: LocalFile::of(&self.config),
            secret_files: std::mem::take(&mut self.inputs.secrets),
            config_path: self.options.config.clone(),
            loader: loader(self.options.clone()),
            auto_reload: auto_reload.map_err(cannot_start("the auto-reload thread"))?,
            fixed: self.fixed(),
            capacity: Capacity {
                descriptors: limits.descriptors,
                in_flight: limits.in_flight,
            },
        };
        Ok(Driver::new(parts, records, file))
    }

    /// The node's cluster settings. Without a cluster address, it runs alone.
    fn cluster_config(&self, own: Option<OwnAddress>) -> ClusterConfig {
        let config = &self.config;
        let clock = self.handle.clock();
        let join = &config.cluster.join;
        ClusterConfig {
            name: Arc::clone(&config.node.name),
            is_alone: own.is_none(),
            address: own.map_or(self.handle.identity().address, |own| own.advertised),
            zone: Arc::clone(&config.node.zone),
            weight: u16::try_from(config.node.weight).unwrap_or(u16::MAX),
            join: own.map_or_else(Vec::new, |own| join::known(join, own)),
            seeks: own.is_some() && !join.is_empty(),
            forget_unlisted_after: config.cluster.forget_unlisted_after,
            seed: entropy(clock),
            fresh_id: NodeId(entropy(clock)),
            wire: self.options.wire.unwrap_or(health::WIRE),
            wall_ms: clock.wall().0.max(0).unsigned_abs(),
            origin_limit: self
                .options
                .origin_limit
                .unwrap_or(ClusterConfig::ORIGINS_MAX),
        }
    }

    fn fixed(&self) -> RestartSettings {
        let cluster = &self.config.cluster;
        let options = &self.options;
        RestartSettings {
            listen: options
                .cluster_listen
                .is_none()
                .then(|| cluster.listen.clone()),
            advertise: options
                .cluster_advertise
                .is_none()
                .then(|| cluster.advertise.clone()),
            join: options.join.is_empty().then(|| cluster.join.clone()),
            forget_unlisted_after: cluster.forget_unlisted_after,
            label: cluster.label.clone(),
            name: options
                .node
                .is_none()
                .then(|| Arc::clone(&self.config.node.name)),
            api: options.listen.is_none().then_some(self.config.api.listen),
            public: self.config.api.public_listen,
        }
    }
}

/// Opens the cluster port, if one is configured.
fn transport(
    config: &Config,
    handle: &Arc<NodeHandle>,
    queue: &SyncSender<Message>,
    urgent: &Arc<Urgent>,
) -> Result<Option<Transport>, RunError> {
    let Some(listen) = &config.cluster.listen else {
        return Ok(None);
    };

    let settings = transport::Settings {
        listen: address::listen(listen)?,
        label: config.cluster.label.clone(),
        keyring: config.cluster.keyring.clone(),
        traffic: Arc::clone(&handle.meters().traffic),
        has_router: true,
    };

    let queue = queue.clone();
    let urgent = Arc::clone(urgent);
    let clock = handle.clock();
    let sink = move |arrival: Arrival| {
        if health::packet::is_urgent(&arrival.bytes) {
            urgent.push(clock.now(), arrival);
            // If the queue is full, the driver is awake and looks before its next message.
            let _ = queue.try_send(Message::Urgent);
            return Ok(());
        }
        queue
            .try_send(Message::Arrived(arrival))
            .map_err(|full| match full {
                TrySendError::Full(Message::Arrived(arrival))
                | TrySendError::Disconnected(Message::Arrived(arrival)) => arrival,
                TrySendError::Full(_) | TrySendError::Disconnected(_) => {
                    unreachable!("`try_send` returns the message that it was given")
                }
            })
    };

    Ok(Some(Transport::open(settings, sink)?))
}

/// The only target of a node without a config: its own health endpoint.
fn self_check(handle: &NodeHandle) -> Arc<Definition> {
    let address = handle.identity().address;
    Arc::new(Definition {
        interval: Duration::from_secs(2),
        timeout: Duration::from_secs(1),
        confirm: 0,
        ..Definition::new(
            agent::handle::SELF_CHECK,
            ProbeSpec::http_get(&format!("http://{address}/healthz")),
        )
    })
}

/// Returns a random number, using the standard library's randomly seeded hash keys.
fn entropy(clock: Clock) -> u64 {
    use std::hash::{BuildHasher, RandomState};
    RandomState::new().hash_one(clock.wall().0)
}
