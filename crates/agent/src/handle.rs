//! The node's interface for the API, the UI and discovery.
//!
//! Reads use shared snapshots and never wait for the driver. Requests go through the driver's queue
//! and return their result on a one-shot channel.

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
pub mod latency;
pub mod links;
mod public_host;
pub mod recent;
mod removed_sinks;
mod requests;
mod rows;
pub mod running;
mod settings;

use std::collections::HashMap;
use std::ops::Range;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock};

use arc_swap::{ArcSwap, ArcSwapOption};
use base::{Duration, Time};
use config::Config;
use config::public_paths::{self, base_url};
use config::status_page::StatusPage;
use config_reader::error::ConfigError;
use config_reader::secret::Secret;
use health::alerting::{self, AlertStatus, Warning};
use health::history::Slice;
use health::journal::{Journal, RecordId};
use health::{
    Answer, Cause, Census, Definition, Diff, Private, Recency, Row, Signal, View, split_zone,
};
use net::clock::Clock;
use probes::blackbox::Exporter;
use tokio::sync::oneshot;

use crate::storage::history::{HistoryHandle, HistoryResponse, NodeContext};
use crate::telemetry::liveness::{Liveness, LivenessMonitor};
use crate::telemetry::log::Log;
use crate::telemetry::meters::Meters;
use crate::telemetry::statistics::Statistics;
use crate::telemetry::supervisor::Supervisor;
use applied::Applied;
use events::Events;
use latency::Latencies;

pub use applied::found_by;
pub use config_source::ConfigSource;
pub use inbox::Inbox;
use public_host::is_internal;
pub use requests::{NodeRequest, OwnerStatsResult, RequestError, RequestQueue};
pub use settings::{Identity, Settings};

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
    /// The latest snapshot of all targets and members.
    pub view: ArcSwap<View>,
    /// Recent check results of the targets that this node checks.
    pub statistics: Statistics,
    /// The node's own metrics.
    pub meters: Meters,
    /// Recent state changes.
    pub events: Events,
    /// Monotonic and wall time.
    pub clock: Clock,
    /// This node's name, zone and address.
    pub identity: Identity,
    /// The part of the config that the API needs; changes with a reload.
    pub settings: ArcSwap<Settings>,
    /// The config file, or the flags of a node without one.
    pub config_source: ConfigSource,
    /// The token from the data directory. It acts as `api.token` while no member's config has a credential.
    pub generated_token: OnceLock<Secret>,
    /// The data directory, which also holds uploaded files. It is set during the boot.
    pub upload_dir: OnceLock<std::path::PathBuf>,
    /// Set once checks have started, and cleared during a handover.
    pub ready: AtomicBool,
    /// Set from the start of a cluster member until it has first been ready, or has waited long enough.
    pub awaits_peers: AtomicBool,
    /// Set while a new data directory receives the cluster's data, which may begin long after the start.
    /// It is the time at which reads stop waiting for that.
    pub sync_deadline: ArcSwapOption<Time>,
    /// See [`health::Node::settled`]. `None` until the first turn.
    pub settled: Mutex<Option<Range<Time>>>,
    /// Startup progress and stall detection.
    pub liveness: LivenessMonitor,
    /// The log queue, for counting dropped lines.
    pub log: Option<Log>,
    /// The connection to the service manager.
    pub supervisor: Supervisor,
    /// Runs the probes for `/probe`.
    pub exporter: Exporter,
    /// Set at shutdown, to end open streams.
    pub stopping: tokio::sync::watch::Sender<bool>,
    /// Active warnings by target.
    warnings: RwLock<HashMap<Arc<str>, Arc<[Warning]>>>,
    /// Silences, maintenance windows and the status of each sink.
    pub board: ArcSwap<AlertStatus>,
    /// The name of each network path, and whether it is lost.
    pub paths: ArcSwap<Vec<(Arc<str>, bool)>>,
    /// The cluster's `status_page` section.
    pub status_page: ArcSwap<StatusPage>,
    /// The cluster's `status_pages`. Of two with the same address, the first is served.
    pub named_pages: ArcSwap<Vec<Arc<StatusPage>>>,
    /// A stand-in for every known version of a page with a name or a host, so that none of their hosts leads to the web UI.
    pub reserved_pages: ArcSwap<Vec<Arc<StatusPage>>>,
    /// The sinks, windows, tokens and other config items that were created through the API.
    pub items: ArcSwap<items::ApiItems>,
    /// What happened during each outage, and how often that has changed.
    journal: Mutex<(Journal, u64)>,
    /// The uptime history.
    pub history: HistoryHandle,
    pub(crate) heartbeats: Arc<Inbox>,
    pub(crate) latencies: Latencies,
    pub(crate) peer_links: links::PeerLinks,
    /// The config and items that are in effect.
    pub applied: Applied,
    /// The progress of joining the cluster.
    pub joining: ArcSwap<joining::Joining>,
    /// Only readers update it, so a node without readers does not count its targets.
    census: Mutex<Census>,
    requests: Box<dyn RequestQueue>,
}

impl NodeContext for NodeHandle {
    fn view(&self) -> Arc<View> {
        self.view.load_full()
    }

    fn name(&self) -> &Arc<str> {
        &self.identity.name
    }

    fn is_checking(&self) -> bool {
        self.is_ready()
    }

    fn retention_months(&self) -> u32 {
        self.settings.load().retention_months
    }

    fn is_current(&self) -> bool {
        // The next process would read older states than this one shows.
        self.meters.store_failing.get() == 0
            && Recency::new(&self.view(), self, self.clock.now()).is_current()
    }
}

impl NodeHandle {
    /// Replaces a target's warnings.
    pub fn set_warnings(&self, target: Arc<str>, warnings: Arc<[Warning]>) {
        let mut all = self
            .warnings
            .write()
            .unwrap_or_else(PoisonError::into_inner);
        if warnings.is_empty() {
            all.remove(&target);
        } else {
            all.insert(target, warnings);
        }
    }

    /// Returns a target's active warnings.
    pub fn warnings(&self, target: &str) -> Arc<[Warning]> {
        let all = self.warnings.read().unwrap_or_else(PoisonError::into_inner);
        all.get(target).cloned().unwrap_or_default()
    }

    /// The names of the targets that have an active warning.
    pub fn warned_targets(&self) -> Vec<Arc<str>> {
        let all = self.warnings.read().unwrap_or_else(PoisonError::into_inner);
        all.keys().cloned().collect()
    }

    /// Adds a record to the journal, or deletes it.
    pub fn set_journal(&self, id: RecordId, record: Option<(Arc<[u8]>, usize)>) {
        let mut journal = self.journal.lock().unwrap_or_else(PoisonError::into_inner);
        journal.0.set(id, record);
        journal.1 += 1;
    }

    /// A number that changes with the journal.
    pub fn journal_version(&self) -> u64 {
        let journal = self.journal.lock().unwrap_or_else(PoisonError::into_inner);
        journal.1
    }

    /// Returns a copy of the journal, so that a search does not block the driver.
    pub fn journal(&self) -> Journal {
        let journal = self.journal.lock().unwrap_or_else(PoisonError::into_inner);
        journal.0.clone()
    }

    /// Creates the handle of an empty node.
    pub fn new(
        clock: Clock,
        identity: Identity,
        settings: Settings,
        requests: Box<dyn RequestQueue>,
    ) -> Self {
        Self {
            view: ArcSwap::from_pointee(View::empty()),
            statistics: Statistics::default(),
            meters: Meters::default(),
            events: Events::default(),
            clock,
            identity,
            settings: ArcSwap::from_pointee(settings),
            config_source: ConfigSource::File("roundsman.yaml".into()),
            generated_token: OnceLock::new(),
            upload_dir: OnceLock::new(),
            ready: AtomicBool::new(false),
            awaits_peers: AtomicBool::new(false),
            sync_deadline: ArcSwapOption::empty(),
            settled: Mutex::default(),
            liveness: LivenessMonitor::default(),
            log: None,
            supervisor: Supervisor::default(),
            exporter: Exporter::default(),
            stopping: tokio::sync::watch::channel(false).0,
            warnings: RwLock::default(),
            board: ArcSwap::default(),
            paths: ArcSwap::default(),
            status_page: ArcSwap::default(),
            named_pages: ArcSwap::default(),
            reserved_pages: ArcSwap::default(),
            items: ArcSwap::default(),
            journal: Mutex::default(),
            history: HistoryHandle::default(),
            heartbeats: Arc::default(),
            latencies: Latencies::default(),
            peer_links: links::PeerLinks::default(),
            applied: Applied::default(),
            joining: ArcSwap::default(),
            census: Mutex::default(),
            requests,
        }
    }

    /// Whether checks have started and the event loop is running.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.ready.load(Relaxed) && self.liveness() == Liveness::Running
    }

    /// Whether the node may have yet to learn of the writes that it missed while it was down.
    pub fn is_catching_up(&self) -> bool {
        self.awaits_peers.load(Relaxed) && !self.ready.load(Relaxed)
    }

    /// Returns the startup progress or the state of the event loop.
    #[must_use]
    pub fn liveness(&self) -> Liveness {
        self.liveness.read(self.clock.now())
    }

    /// Creates or replaces a target. Completes once the change is on disk.
    pub async fn put(&self, definition: Definition) -> Response<Result<Answer, Vec<String>>> {
        self.call(|tx| NodeRequest::Put(Arc::new(definition), tx))
            .await
    }

    /// Deletes a target that was created through the API. Completes once the change is on disk.
    pub async fn delete(&self, name: &str) -> Response<Answer> {
        if split_zone(name).1.is_some() {
            return Ok(Answer::NotFound);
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

    /// The UI's base URL, without a trailing slash.
    #[must_use]
    pub fn page(&self) -> Arc<str> {
        if let Some(url) = self.url() {
            return base_url(&url).into();
        }
        let address = self.identity.address;
        let scheme = match self.settings.load().secured {
            Some(_) => "https",
            None => "http",
        };
        if address.ip().is_unspecified() {
            format!("{scheme}://{}:{}", self.identity.name, address.port()).into()
        } else {
            format!("{scheme}://{address}").into()
        }
    }

    /// The UI's path prefix behind a reverse proxy, such as `/checks`; empty without one.
    #[must_use]
    pub fn prefix(&self) -> String {
        public_paths::prefix(self.url().as_deref().unwrap_or_default()).to_owned()
    }

    /// The base URL at which visitors reach `/status`, without a trailing slash.
    #[must_use]
    pub fn public_page(&self) -> Arc<str> {
        let page = self.status_page.load();
        page.url
            .as_deref()
            .map_or_else(|| self.page(), |url| base_url(url).into())
    }

    /// The default page, followed by the named ones.
    pub fn pages(&self) -> Vec<Arc<StatusPage>> {
        let default = self.status_page.load_full();
        let named = self.named_pages.load();
        [default].into_iter().chain(named.iter().cloned()).collect()
    }

    /// The URL at which visitors reach `page`, without a trailing slash.
    pub fn url_of(&self, page: &StatusPage) -> String {
        match (&page.name, &page.url, &page.host) {
            (Some(_), Some(url), _) => url.to_string(),
            (_, None, Some(host)) => format!("https://{host}"),
            _ => format!("{}{}", self.public_page(), page.path),
        }
    }

    /// The address of a page for links that leave it, as in mails and feeds. `None` unless a configured one is
    /// meant for visitors. That of the web UI is not if it is internal, or if pages have a listener of their own.
    #[must_use]
    pub fn public_url(&self, page: &StatusPage) -> Option<String> {
        let is_stated =
            page.host.is_some() || page.url.is_some() || self.status_page.load().url.is_some();
        let is_shared = !self.settings.load().has_public_listener
            && self.url().is_some_and(|url| !is_internal(&url));
        (is_stated || is_shared).then(|| self.url_of(page))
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
        self.applied.config_warnings.store(Arc::new(warnings));
    }

    /// The warnings about the config, without those that the Access page has resolved.
    pub fn config_warnings(&self) -> Vec<Private> {
        let all = self.applied.config_warnings.load();
        let is_closed = self.are_reads_closed();
        let applies = |it: &&Private| !is_closed || !it.for_node().contains(config::CLOSE_READS);
        let missing_secrets = self.applied.missing_secrets.load();
        let warnings = missing_secrets.iter().chain(all.iter().filter(applies));
        warnings.cloned().collect()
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
            return Err(if *self.stopping.borrow() {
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
