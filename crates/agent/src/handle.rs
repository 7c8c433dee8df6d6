//! The node as API and page see it: what they may read without asking, and what they may ask.
//!
//! Reading takes no lock and sends no message. Asking goes through the driver's one queue and
//! comes back through a one-shot channel. Does not know HTTP.

pub(crate) mod applied;
pub mod events;
mod inbox;
pub(crate) mod latency;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, PoisonError, RwLock};

use arc_swap::ArcSwap;
use base::{Duration, Time, Wall};
use config::secured::Secured;
use config::{Config, Metrics, Readers};
use config_reader::error::ConfigError;
use config_reader::secret::Secret;
use health::alerting::{self, Board, Kind, Patterns, Silence, Subject, Warning};
use health::{Account, Answer, Cause, Definition, Diff, Heartbeat, Missing, Row, View};
use ipnet::IpNet;
use net::clock::Clock;
use probes::blackbox::Exporter;
use probes::blackbox::modules::Modules;
use tokio::sync::oneshot;

use crate::storage::disk::Snapshot;
use crate::storage::history::{HistoryHandle, NodeContext};
use crate::telemetry::liveness::{Liveness, LivenessMonitor};
use crate::telemetry::log::Log;
use crate::telemetry::meters::Meters;
use crate::telemetry::statistics::Statistics;
use crate::telemetry::supervisor::Supervisor;
use applied::Applied;
use events::Events;
use latency::Latencies;

pub(crate) use applied::found_by;
pub use inbox::Inbox;

/// The capacity of the driver's queue, in messages.
pub(crate) const QUEUE_CAPACITY: usize = 8_192;

/// Everything that API and page hold of the node.
#[derive(Debug)]
pub struct NodeHandle {
    /// What everyone sees.
    pub view: ArcSwap<View>,
    /// What changes with every outcome.
    pub statistics: Statistics,
    /// What the node counts about itself.
    pub meters: Meters,
    /// The last changes of state.
    pub events: Events,
    /// Monotonic and wall time.
    pub clock: Clock,
    /// Who this node is.
    pub identity: Identity,
    /// The part of the config that the API needs; changes with a reload.
    pub settings: ArcSwap<Settings>,
    /// The first beat of checks has begun.
    pub ready: AtomicBool,
    /// How far the node has come at its start, and when its loop last turned.
    pub liveness: LivenessMonitor,
    /// Where log lines go, if what is dropped of them is to be told.
    pub log: Option<Log>,
    /// Who started this process and wants to know how the node is.
    pub supervisor: Supervisor,
    /// Who makes the probes that `/probe` asks for.
    pub exporter: Exporter,
    /// The process is about to end: streams should.
    pub stopping: tokio::sync::watch::Sender<bool>,
    /// What owners warn of, by target.
    warnings: RwLock<HashMap<Arc<str>, Arc<[Warning]>>>,
    /// What holds alerts back, and how it stands with each sink.
    pub board: ArcSwap<Board>,
    /// How targets were in the last months.
    pub history: HistoryHandle,
    /// Heartbeats that wait for the driver.
    pub(crate) heartbeats: Arc<Inbox>,
    pub(crate) latencies: Latencies,
    /// The cluster-wide sections in effect.
    pub(crate) applied: Applied,
    requests: Box<dyn RequestQueue>,
}

/// Who this node is; fixed until it ends.
#[derive(Clone, Debug)]
pub struct Identity {
    /// Unique in the cluster.
    pub name: Arc<str>,
    /// The cluster's label; empty without one.
    pub label: Box<str>,
    /// Where it stands.
    pub zone: Arc<str>,
    /// How large its share is.
    pub weight: u32,
    /// Where its API listens.
    pub address: SocketAddr,
    /// Milliseconds since the epoch at boot.
    pub incarnation: i64,
}

/// The part of the config that the API needs.
#[derive(Debug, Default)]
pub struct Settings {
    /// What a writer must show; without one every write is refused.
    pub token: Option<Secret>,
    /// What readers must show; without it everybody may read.
    pub readers: Option<Readers>,
    /// What the port answers with, if it speaks TLS.
    pub secured: Option<Secured>,
    /// Ranges that API-made targets may lie in although they are denied by default.
    pub allow_targets: Vec<IpNet>,
    /// What `/metrics` says of targets.
    pub metrics: Metrics,
    /// How `/probe` asks.
    pub modules: Option<Arc<Modules>>,
    /// Where people find the page; where it listens without one.
    pub url: Option<Arc<str>>,
    /// Whether programs are run for `exec` targets.
    pub runs_programs: bool,
}

impl Settings {
    /// What `config` says.
    pub(crate) fn of(config: &Config) -> Self {
        let api = &config.api;
        Self {
            token: api.token.clone(),
            readers: api.readers.clone(),
            secured: api.secured.clone(),
            allow_targets: api.allow_targets.clone(),
            metrics: config.metrics.clone(),
            modules: config.probe_modules.clone(),
            url: api.url.clone(),
            runs_programs: config.node.exec,
        }
    }
}

/// A question or a wish that only the driver can answer.
#[derive(Debug)]
pub enum NodeRequest {
    /// Define a target through the API.
    Put(Definition, oneshot::Sender<Result<Answer, Vec<String>>>),
    /// Take an API-made target away.
    Delete(Arc<str>, oneshot::Sender<Answer>),
    /// Give all targets to others.
    Drain(oneshot::Sender<Answer>),
    /// Hand over, say farewell and end.
    Leave(oneshot::Sender<Answer>),
    /// Take a dead member out for good.
    Forget(Arc<str>, oneshot::Sender<Answer>),
    /// What the owner of a target knows of it.
    Account(Arc<str>, oneshot::Sender<AccountResult>),
    /// Silence alerts, or change or end a silence.
    Silence(Box<Silence>, oneshot::Sender<Answer>),
    /// Heartbeats wait in this inbox.
    Heartbeats(Arc<Inbox>),
    /// Send a test to a sink; `None` when there is none of this name.
    Test(Arc<str>, oneshot::Sender<Option<alerting::Answer>>),
    /// Read all that is on disk, for a backup.
    Backup(oneshot::Sender<Snapshot>),
    /// Send a message to the node with this name.
    Post(Arc<str>, Vec<u8>),
    /// Read the config file again.
    Reload(Cause, oneshot::Sender<Result<Diff, Vec<ConfigError>>>),
}

/// What the owner of a target knows of it, or why that can't be said.
pub type AccountResult = Result<Box<Account>, Missing>;

/// Puts an [`NodeRequest`] into the driver's queue; `false` when it is full or gone.
pub trait RequestQueue: Send + Sync + std::fmt::Debug {
    /// Puts it, without waiting.
    fn try_send(&self, request: NodeRequest) -> bool;
}

/// Why an [`NodeRequest`] had no answer. Nothing was changed, or nobody knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The queue is full.
    #[error("the node's queue is full; try again")]
    Busy,
    /// The node is stopping.
    #[error("the node is stopping")]
    Stopping,
    /// The disk does not take writes.
    #[error("the store file can't be written (disk full?); nothing is promised until it can")]
    Disk,
    /// The answer did not come in time: the write may or may not be done.
    #[error("no answer within 5 s; the disk may be slow, and the write may still happen")]
    Timeout,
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
}

impl NodeHandle {
    /// An owner warns of this, and of nothing else, from now on.
    pub fn warned(&self, target: Arc<str>, warnings: Arc<[Warning]>) {
        let mut all = self
            .warnings
            .write()
            .unwrap_or_else(PoisonError::into_inner);
        match warnings.is_empty() {
            true => all.remove(&target),
            false => all.insert(target, warnings),
        };
    }

    /// What the owner of a target warns of.
    pub fn warnings(&self, target: &str) -> Arc<[Warning]> {
        let all = self.warnings.read().unwrap_or_else(PoisonError::into_inner);
        all.get(target).cloned().unwrap_or_default()
    }

    /// A front of an empty node whose driver takes `asks`.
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
            ready: AtomicBool::new(false),
            liveness: LivenessMonitor::default(),
            log: None,
            supervisor: Supervisor::default(),
            exporter: Exporter::default(),
            stopping: tokio::sync::watch::channel(false).0,
            warnings: RwLock::default(),
            board: ArcSwap::default(),
            history: HistoryHandle::default(),
            heartbeats: Arc::default(),
            latencies: Latencies::default(),
            applied: Applied::default(),
            requests,
        }
    }

    /// Whether the node checks: it has begun to, and its loop turns.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.ready.load(Relaxed) && self.liveness() == Liveness::Running
    }

    /// Whether the node is alive, or how far it has come at its start.
    #[must_use]
    pub fn liveness(&self) -> Liveness {
        self.liveness.read(self.clock.now())
    }

    /// Defines a target; answered once it is on disk.
    pub async fn put(
        &self,
        definition: Definition,
    ) -> Result<Result<Answer, Vec<String>>, RequestError> {
        self.request(|reply| NodeRequest::Put(definition, reply))
            .await
    }

    /// Takes an API-made target away; answered once the disk knows.
    pub async fn delete(&self, name: &str) -> Result<Answer, RequestError> {
        self.request(|reply| NodeRequest::Delete(name.into(), reply))
            .await
    }

    /// Gives all targets to others.
    pub async fn drain(&self) -> Result<Answer, RequestError> {
        self.request(NodeRequest::Drain).await
    }

    /// Hands over, says farewell and ends.
    pub async fn leave(&self) -> Result<Answer, RequestError> {
        self.request(NodeRequest::Leave).await
    }

    /// Takes a dead member out for good.
    pub async fn forget(&self, name: &str) -> Result<Answer, RequestError> {
        self.request(|reply| NodeRequest::Forget(name.into(), reply))
            .await
    }

    /// What the owner of a target knows of it; within half a second wherever the owner is, as long
    /// as this node's own queue moves.
    pub async fn account(&self, name: &str) -> Result<AccountResult, RequestError> {
        self.request(|reply| NodeRequest::Account(name.into(), reply))
            .await
    }

    /// Silences alerts; answered once another node has it, too.
    pub async fn silence(&self, silence: Silence) -> Result<Answer, RequestError> {
        self.request(|reply| NodeRequest::Silence(Box::new(silence), reply))
            .await
    }

    /// Submits a heartbeat at once, even if the future is dropped. The future completes when
    /// another node has stored the heartbeat too.
    pub fn heartbeat(
        &self,
        target: &str,
        heartbeat: Heartbeat,
    ) -> impl Future<Output = Result<Answer, RequestError>> {
        let (reply, answer) = oneshot::channel();
        self.heartbeats.put(target, heartbeat, reply);
        // This only wakes the driver. If its queue is full, it is awake already.
        self.requests
            .try_send(NodeRequest::Heartbeats(Arc::clone(&self.heartbeats)));
        self.response(answer)
    }

    /// All that is on disk at a moment after this was asked.
    pub async fn backup(&self) -> Result<Snapshot, RequestError> {
        self.request(NodeRequest::Backup).await
    }

    /// Sends a test to a sink; `None` when there is none of this name.
    pub async fn test_alert(&self, sink: &str) -> Result<Option<alerting::Answer>, RequestError> {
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

    /// Where people find the page, without a slash at its end.
    #[must_use]
    pub fn page(&self) -> Arc<str> {
        if let Some(url) = &self.settings.load().url {
            return Arc::clone(url);
        }
        let address = self.identity.address;
        let scheme = match self.settings.load().secured {
            Some(_) => "https",
            None => "http",
        };
        match address.ip().is_unspecified() {
            true => format!("{scheme}://{}:{}", self.identity.name, address.port()).into(),
            false => format!("{scheme}://{address}").into(),
        }
    }

    /// The path under which people find the page, behind a proxy: `/checks`, or nothing.
    #[must_use]
    pub fn prefix(&self) -> String {
        let settings = self.settings.load();
        let url = settings.url.as_deref().unwrap_or_default();
        let rest = url.split_once("://").map_or("", |(_, rest)| rest);
        let path = rest.split_once('/').map_or("", |(_, path)| path);
        match path.is_empty() {
            true => String::new(),
            false => format!("/{path}"),
        }
    }

    /// Reads the config file again; the old one stays in force on any fault. `is_forced`: what it
    /// says is to take effect on all nodes, changed or not.
    pub async fn reload(
        &self,
        is_forced: bool,
    ) -> Result<Result<Diff, Vec<ConfigError>>, RequestError> {
        let cause = match is_forced {
            true => Cause::Forced,
            false => Cause::Asked,
        };
        self.request(|reply| NodeRequest::Reload(cause, reply))
            .await
    }

    /// Sends a message to another node, or drops it if the queue is full.
    pub(crate) fn post(&self, to: Arc<str>, message: Vec<u8>) {
        self.requests.try_send(NodeRequest::Post(to, message));
    }

    async fn request<T>(
        &self,
        make: impl FnOnce(oneshot::Sender<T>) -> NodeRequest,
    ) -> Result<T, RequestError> {
        let (reply, answer) = oneshot::channel();
        if !self.requests.try_send(make(reply)) {
            return Err(if *self.stopping.borrow() {
                RequestError::Stopping
            } else {
                RequestError::Busy
            });
        }
        self.response(answer).await
    }

    async fn response<T>(&self, answer: oneshot::Receiver<T>) -> Result<T, RequestError> {
        match tokio::time::timeout(Duration::from_secs(5), answer).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(_)) if self.meters.store_failing.get() > 0 => Err(RequestError::Disk),
            Ok(Err(_)) => Err(RequestError::Stopping),
            Err(_) => Err(RequestError::Timeout),
        }
    }

    /// How long ago `row` was checked so that the outcome could tell; `None` if not yet.
    #[must_use]
    pub fn age(&self, row: &Row, now: Time) -> Option<Duration> {
        self.checked_at(row, now).map(|at| now.since(at))
    }

    /// When `row` was last checked so that the outcome could tell: by this node, or as its owner
    /// promises.
    #[must_use]
    pub fn checked_at(&self, row: &Row, now: Time) -> Option<Time> {
        if self.is_checked_here(row) {
            return self.statistics.checked_at(row.slot);
        }
        self.view.load().freshness(row, now)?.checked
    }

    /// Whether this node is `row`'s owner: only then its figures are the target's.
    #[must_use]
    pub fn is_checked_here(&self, row: &Row) -> bool {
        let view = self.view.load();
        view.fleet().is_none() || view.owners(row.slot).next() == Some(&self.identity.name)
    }

    /// Whether a maintenance window of the config is open over `row`.
    #[must_use]
    pub fn is_maintained(&self, row: &Row, now: Wall) -> bool {
        let board = self.board.load();
        let windows = board.quiet.windows.iter();
        let mut open = windows.filter(|window| window.is_active(now)).peekable();
        if open.peek().is_none() {
            return false;
        }
        let subject = Subject::of_row(&row.open(), now, probes::PROBE_KINDS);
        let patterns = Patterns(notify::pattern_matches);
        open.any(|window| window.covers(&subject, Kind::Outage, now, patterns))
    }

    /// Whether `row`'s last conclusive check is older than it should be, or there was none in the
    /// time in which there should have been one.
    #[must_use]
    pub fn is_stale(&self, row: &Row, now: Time) -> bool {
        let view = self.view.load();
        if !self.is_checked_here(row) {
            return view.is_stale_remotely(row, now, || self.clock.wall());
        }
        let checked = self.statistics.checked_at(row.slot);
        // An inherited status has an unknown age, so it is trusted only until the first attempt.
        let is_awaited =
            |_: &Time| row.transition() == 0 || self.statistics.read(row.slot).last.is_none();
        let since = checked.or_else(|| self.statistics.since(row.slot).filter(is_awaited));
        view.is_stale(row, since.map(|since| now.since(since)))
    }
}
