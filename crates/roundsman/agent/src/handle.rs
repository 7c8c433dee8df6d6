//! The node's interface for the API, the UI and discovery.
//!
//! Reads use shared snapshots and never wait for the driver. Requests go through the driver's queue
//! and return their result on a one-shot channel.
//!
//! Start reading at `snapshots.rs` and `readiness.rs`.

pub mod access;
pub(crate) mod applied;
pub mod bulletins;
pub mod changes;
mod config_source;
pub mod deleted_pages;
pub(crate) mod deliveries;
pub mod events;
mod inbox;
pub mod items;
pub mod joining;
mod journal;
pub mod latency;
pub mod links;
mod outcomes;
mod pages;
mod public_host;
mod readiness;
pub mod recent;
mod removed_sinks;
mod requests;
mod rows;
pub mod running;
mod settings;
mod snapshots;
mod urls;
mod wait;
mod warnings;

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock};

use base::Duration;
use config::Config;
use config_reader::error::ConfigError;
use config_reader::secret::Secret;
use health::alerting;
use health::{
    Answer, Cause, Census, Definition, Diff, Private, Recency, Row, Signal, View, split_zone,
};
use history::Slice;
use net::clock::Clock;
use probes::blackbox::Exporter;
use tokio::sync::oneshot;

use crate::storage::history::{HistoryHandle, HistoryResponse, NodeContext};
use crate::telemetry::liveness::LivenessMonitor;
use crate::telemetry::log::Log;
use crate::telemetry::meters::Meters;
use crate::telemetry::statistics::Statistics;
use crate::telemetry::supervisor::Supervisor;
use applied::Applied;
use events::Events;
use journal::SharedJournal;
use latency::Latencies;
use pages::StatusPages;
use readiness::Readiness;
use snapshots::Snapshots;
use warnings::TargetWarnings;

pub use applied::found_by;
pub use config_source::ConfigSource;
pub use inbox::Inbox;
pub use outcomes::{DeleteOutcome, PutOutcome};
pub use requests::{NodeRequest, OwnerStatsResult, RequestError, RequestQueue};
pub use settings::{Identity, Settings};
pub use snapshots::Loaded;
pub use wait::Wait;

type Response<T> = Result<T, RequestError>;

/// How long a request waits for the driver. A reload of a million targets takes most of a minute.
const TIMEOUT: Duration = Duration::from_secs(5);
const RELOAD_TIMEOUT: Duration = Duration::from_mins(2);

/// The capacity of the driver's queue, in messages.
pub const QUEUE_CAPACITY: usize = 8_192;

/// The name of the only target of a node without a config file.
pub const SELF_CHECK: &str = "roundsman itself";

/// The state that the driver publishes, and the queue for requests to it.
#[derive(Debug)]
pub struct NodeHandle {
    // These are fixed at construction.
    clock: Clock,
    identity: Identity,
    config_source: ConfigSource,
    log: Option<Log>,
    supervisor: Supervisor,
    exporter: Exporter,

    // These are set once, during or after the boot.
    generated_token: OnceLock<Secret>,
    upload_dir: OnceLock<PathBuf>,

    // The node publishes these for its readers.
    snapshots: Snapshots,
    readiness: Readiness,
    status_pages: StatusPages,
    applied: Applied,
    warnings: TargetWarnings,
    journal: SharedJournal,
    events: Events,
    history: HistoryHandle,
    statistics: Statistics,
    meters: Meters,
    liveness_monitor: LivenessMonitor,

    // These are filled on demand, so a node without readers does not pay for them.
    latencies: Latencies,
    peer_links: links::PeerLinks,
    census: Mutex<Census>,

    // These lead to the driver.
    heartbeats: Arc<Inbox>,
    requests: Box<dyn RequestQueue>,
}

impl NodeContext for NodeHandle {
    fn view(&self) -> Arc<View> {
        self.view_owned()
    }

    fn name(&self) -> &Arc<str> {
        &self.identity.name
    }

    fn is_checking(&self) -> bool {
        self.is_ready()
    }

    fn retention_months(&self) -> u32 {
        self.settings().retention_months
    }

    fn is_current(&self) -> bool {
        // The next process would read older states than this one shows.
        self.meters.store_failing.get() == 0
            && Recency::new(&self.view_owned(), self, self.clock.now()).is_current()
    }
}

impl NodeHandle {
    pub fn new(
        clock: Clock,
        identity: Identity,
        settings: Settings,
        requests: Box<dyn RequestQueue>,
    ) -> Self {
        Self {
            clock,
            identity,
            config_source: ConfigSource::File("roundsman.yaml".into()),
            log: None,
            supervisor: Supervisor::default(),
            exporter: Exporter::default(),
            generated_token: OnceLock::new(),
            upload_dir: OnceLock::new(),
            snapshots: Snapshots::new(settings),
            readiness: Readiness::default(),
            status_pages: StatusPages::default(),
            applied: Applied::default(),
            warnings: TargetWarnings::default(),
            journal: SharedJournal::default(),
            events: Events::default(),
            history: HistoryHandle::default(),
            statistics: Statistics::default(),
            meters: Meters::default(),
            liveness_monitor: LivenessMonitor::default(),
            latencies: Latencies::default(),
            peer_links: links::PeerLinks::default(),
            census: Mutex::default(),
            heartbeats: Arc::default(),
            requests,
        }
    }

    /// Sets where the config comes from. The default is the file `roundsman.yaml`.
    #[must_use]
    pub fn with_config_source(mut self, config_source: ConfigSource) -> Self {
        self.config_source = config_source;
        self
    }

    /// Sets the log queue whose dropped lines are counted.
    #[must_use]
    pub fn with_log(mut self, log: Option<Log>) -> Self {
        self.log = log;
        self
    }

    /// Sets the connection to the service manager.
    #[must_use]
    pub fn with_supervisor(mut self, supervisor: Supervisor) -> Self {
        self.supervisor = supervisor;
        self
    }

    /// Returns the source of monotonic and wall time.
    pub const fn clock(&self) -> Clock {
        self.clock
    }

    pub const fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Returns the config file, or the flags of a node without one.
    pub const fn config_source(&self) -> &ConfigSource {
        &self.config_source
    }

    /// Returns the log queue, for counting dropped lines.
    pub(crate) const fn log(&self) -> Option<&Log> {
        self.log.as_ref()
    }

    pub const fn supervisor(&self) -> &Supervisor {
        &self.supervisor
    }

    /// Returns the exporter that runs the probes for `/probe`.
    pub const fn exporter(&self) -> &Exporter {
        &self.exporter
    }

    /// Returns the config and items that are in effect.
    pub const fn applied(&self) -> &Applied {
        &self.applied
    }

    pub const fn events(&self) -> &Events {
        &self.events
    }

    pub const fn history(&self) -> &HistoryHandle {
        &self.history
    }

    /// Returns the recent check results of the targets that this node checks.
    pub const fn statistics(&self) -> &Statistics {
        &self.statistics
    }

    pub const fn meters(&self) -> &Meters {
        &self.meters
    }

    /// Returns the monitor to which the boot and the event loop report their progress.
    pub const fn liveness_monitor(&self) -> &LivenessMonitor {
        &self.liveness_monitor
    }

    /// Returns the heartbeats that wait for the driver.
    pub(crate) fn heartbeats(&self) -> &Inbox {
        &self.heartbeats
    }

    /// Returns the token from the data directory, once it is loaded. It acts as `api.token` while
    /// no member's config has a credential.
    pub fn generated_token(&self) -> Option<&Secret> {
        self.generated_token.get()
    }

    /// Sets the generated token to the result of `load`, unless it is set already.
    pub fn init_generated_token(&self, load: impl FnOnce() -> Secret) {
        self.generated_token.get_or_init(load);
    }

    /// Returns the directory for uploaded files, which is the data directory. It is `None` until
    /// the boot has opened that directory.
    pub fn upload_dir(&self) -> Option<&Path> {
        self.upload_dir.get().map(PathBuf::as_path)
    }

    /// Sets the directory for uploaded files, unless it is set already.
    pub fn init_upload_dir(&self, directory: PathBuf) {
        self.upload_dir.get_or_init(|| directory);
    }

    /// Creates or replaces a target. Completes once the change is on disk.
    pub async fn put(&self, definition: Definition) -> Response<PutOutcome> {
        self.call(|tx| NodeRequest::Put(Arc::new(definition), tx))
            .await
    }

    /// Deletes a target that was created through the API. Completes once the change is on disk.
    pub async fn delete(&self, name: &str) -> Response<DeleteOutcome> {
        if split_zone(name).1.is_some() {
            return Ok(DeleteOutcome::NotFound);
        }
        self.call(|tx| NodeRequest::Delete(name.into(), tx)).await
    }

    /// Fetches a target's details from its owner. Takes at most half a second unless this node's
    /// own queue is stalled.
    pub async fn owner_stats(&self, name: &str) -> Response<OwnerStatsResult> {
        self.call(|tx| NodeRequest::OwnerStats(name.into(), tx))
            .await
    }

    /// Submits a heartbeat at once, even if the future is dropped. The future completes when
    /// another node has stored the heartbeat too.
    pub fn heartbeat(
        &self,
        target: &str,
        signal: Signal,
    ) -> impl Future<Output = Response<Answer>> {
        let (reply, answer) = oneshot::channel();
        self.heartbeats.put(target, signal, reply);
        // This only wakes the driver. If its queue is full, it is awake already.
        self.requests
            .try_send(NodeRequest::Heartbeats(Arc::clone(&self.heartbeats)));
        self.response(TIMEOUT, answer)
    }

    /// Sends a test notification. Returns `None` if the sink does not exist.
    pub async fn test_alert(&self, sink: &str) -> Response<Option<alerting::Answer>> {
        let (reply, answer) = oneshot::channel();
        if !self
            .requests
            .try_send(NodeRequest::Test(sink.into(), reply))
        {
            return Err(RequestError::Busy);
        }
        // The sink has a deadline of its own.
        answer.await.map_err(|_| RequestError::Stopping)
    }

    /// Reads the buckets of `rows` from this node and their replicas.
    pub async fn recall(&self, rows: (&View, &[&Row]), of: Vec<Slice>) -> HistoryResponse {
        self.history.recall(&self.identity.name, rows, of).await
    }

    /// Logs the warnings that `validate` prints for `config`, and keeps them for the response to a
    /// reload. This visits every target, so a running driver must not call it.
    pub fn report_config_warnings(&self, config: &Config) {
        let modules = config.probe_modules.iter().flat_map(|it| &it.warnings);
        let mut warnings: Vec<String> = modules.map(ToString::to_string).collect();
        for warning in &warnings {
            tracing::warn!(event = "probe_module_warning", "{warning}");
        }
        let own = config.warnings(self.clock.wall());
        for warning in own.into_iter().chain(removed_sinks::warnings(self, config)) {
            tracing::warn!(event = "config_warning", "{warning}");
            warnings.push(warning);
        }
        let warnings = warnings.into_iter().map(Into::into).collect();
        self.applied.publish_config_warnings(Arc::new(warnings));
    }

    pub fn config_warnings(&self) -> Vec<Private> {
        let all = self.applied.config_warnings();
        let missing_secrets = self.applied.missing_secrets();
        missing_secrets.iter().chain(all.iter()).cloned().collect()
    }

    /// Reloads the config file. On any error, the previous config stays in effect. With
    /// `is_forced`, the file takes effect on all nodes even if it has not changed.
    pub async fn reload(
        &self,
        is_forced: bool,
        by: String,
    ) -> Response<Result<Diff, Vec<ConfigError>>> {
        let cause = if is_forced {
            Cause::Forced
        } else {
            Cause::Requested
        };
        self.call_within(RELOAD_TIMEOUT, |tx| NodeRequest::Reload(cause, by, tx))
            .await
    }

    /// Sends a message to another node, or drops it if the queue is full.
    pub(crate) fn post(&self, to: Arc<str>, message: Vec<u8>) {
        self.requests.try_send(NodeRequest::Post(to, message));
    }

    /// Sends a request to the driver. A write completes once it is stored.
    pub async fn call<T>(
        &self,
        make: impl FnOnce(oneshot::Sender<T>) -> NodeRequest,
    ) -> Response<T> {
        self.call_within(TIMEOUT, make).await
    }

    async fn call_within<T>(
        &self,
        timeout: Duration,
        make: impl FnOnce(oneshot::Sender<T>) -> NodeRequest,
    ) -> Response<T> {
        let (reply, answer) = oneshot::channel();
        if !self.requests.try_send(make(reply)) {
            return Err(if self.is_stopping() {
                RequestError::Stopping
            } else {
                RequestError::Busy
            });
        }
        self.response(timeout, answer).await
    }

    async fn response<T>(&self, timeout: Duration, answer: oneshot::Receiver<T>) -> Response<T> {
        match tokio::time::timeout(timeout, answer).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(_)) if self.meters.store_failing.get() > 0 => Err(RequestError::Disk),
            Ok(Err(_)) => Err(RequestError::Stopping),
            Err(_) => Err(RequestError::Timeout),
        }
    }
}
