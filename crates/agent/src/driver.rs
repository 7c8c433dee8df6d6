//! The event loop, which feeds the `health` node and performs the I/O that it requests.
//!
//! Every event (a probe result, an API request, a disk sync) arrives as a [`Message`] in one bounded
//! queue. The driver passes it to the node, and `driver/outputs.rs` executes the node's outputs. The
//! schedule wakes the thread at most once per `TICK`, so that checks start in small groups.

mod alerts;
mod auto_reload;
mod by_slot;
mod changes;
mod dispatcher;
mod faults;
mod heartbeats;
mod history;
mod measure;
mod missing_secrets;
mod origins;
mod outputs;
mod prepare;
mod reload;
mod renames;
mod requests;
mod sections;
mod self_check;
mod shortage;
mod urgent;
mod versions;

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender};

use base::{Duration, Slot, Time};
use config_reader::secret::SecretFiles;
use health::packet::Responder;
use health::{Batch, Cause, CheckResult, Dropped, File, Input, Node, Probed, Request};
use net::guard::Guard;
use probes::{Finished, Job, Shared, Workers};
use transport::{Arrival, Transport};

use crate::handle::running::RestartSettings;
use crate::handle::{NodeHandle, NodeRequest};
use crate::storage::disk::Disk;
use by_slot::BySlot;
use faults::Faults;
use history::HistoryBuffer;
use prepare::{Compiled, Defined, Encoded, Preparer};
use reload::{ReadResult, ReloadReply};
use requests::Reply;
use sections::Sections;
use self_check::SelfCheck;
use shortage::Shortage;

pub use auto_reload::AutoReload;
pub use dispatcher::Dispatcher;
pub use reload::Loader;
pub use requests::Queue;
pub use sections::LocalFile;
pub use shortage::Capacity;
pub use urgent::Urgent;

/// The shortest sleep between scheduled turns. A longer one delays checks; a shorter one costs CPU.
pub(crate) const TICK: Duration = Duration::from_millis(8);
/// The most messages that are handled between two turns, and the time after which no more are taken.
const BATCH: usize = 256;
const BATCH_TIME: Duration = Duration::from_millis(10);
/// The limit of that time after a long turn.
const BATCH_TIME_MAX: Duration = Duration::from_millis(500);
/// The node applies writes when they are on disk, so a turn confirms only about this many.
const CONFIRMED_MAX: usize = 1_000;
const WALL_CLOCK_EVERY: Duration = Duration::from_secs(1);
/// How often the interfaces are read. A machine can move to another network.
const SUBNETS_EVERY: Duration = Duration::from_secs(10);
/// A disk that confirms no write for this long is treated as failing.
const DISK_TIMEOUT: Duration = Duration::from_secs(2);
/// A joining node commits the whole store at once, which takes longer on a healthy disk.
const DISK_TIMEOUT_PER_WRITE: Duration = Duration::from_micros(50);

/// An input of the event loop.
#[derive(Debug)]
pub enum Message {
    /// Probes have finished.
    Finished(Vec<Finished>),
    /// The result of a notification.
    Alerted(u64, health::alerting::Answer),
    /// The result of a connection test.
    Connected(
        Box<health::Dial>,
        (Option<std::net::IpAddr>, health::Connection),
    ),
    /// The disk has this batch and all before it.
    Persisted(Batch),
    /// A request from the API, the UI or discovery.
    Request(NodeRequest),
    /// A packet from another node.
    Arrived(Arrival),
    /// A packet waits in [`Urgent`].
    Urgent,
    /// A history message to send to another node.
    Post(Arc<str>, Vec<u8>),
    /// The resolved join addresses.
    Found(Vec<SocketAddr>),
    /// The same as a complete list of the nodes, or `None` after a failed lookup.
    Listed(Option<Vec<SocketAddr>>),
    /// `cluster.advertise` resolves to a new address.
    Moved(SocketAddr),
    /// The first SIGTERM of a cluster member: hand over all targets, then exit.
    Leave,
    /// SIGHUP.
    Reload,
    /// A file of the config has changed.
    FilesChanged,
    /// The config file was read again. `None` means that it was still being written.
    Reloaded(Option<ReadResult>, SecretFiles),
    /// The files of a target were read.
    Prepared(Slot, Encoded, Compiled, SecretFiles),
    /// SIGTERM.
    Stop,
}

/// The event loop of one node.
pub struct Driver {
    node: Node,
    handle: Arc<NodeHandle>,
    queue: SyncSender<Message>,
    workers: Workers,
    shared: Arc<Shared>,
    /// Restricts the addresses of targets created through the API.
    guard: Arc<Guard>,
    disk: Disk,
    /// `None` for a standalone node.
    cluster: Option<Transport>,
    urgent: Arc<Urgent>,
    /// What `urgent` responds with.
    responder: Option<Responder>,
    /// Set when the node has left the cluster or its name was refused.
    exit_reason: Option<ExitReason>,
    /// The targets that this node checks, by slot.
    defined: BySlot<Defined>,
    /// Checks that became due before their targets' files were read.
    held_checks: HashMap<Slot, Vec<health::Check>>,
    preparer: Preparer,
    is_leaving: bool,
    jobs: Vec<Job>,
    /// Outcomes of checks that need no worker or could not be started, fed back in the same turn.
    completed_locally: Vec<Finished>,
    current_result: Option<Finished>,
    waiting: BTreeMap<Request, Reply>,
    last_request: Request,
    config_path: Option<PathBuf>,
    loader: Loader,
    auto_reload: Option<AutoReload>,
    dispatcher: Dispatcher,
    sections: Sections,
    /// When upcoming maintenance windows are computed again.
    plan_at: Time,
    fixed: RestartSettings,
    shortage: Shortage,
    dropped_at_limit: origins::DroppedMessages,
    /// The clients that wait for the file to be read.
    reloading: Vec<ReloadReply>,
    /// The author of the latest of those requests.
    reloaded_by: String,
    /// The clients of each load that the node has not reported yet.
    loads: VecDeque<(Vec<ReloadReply>, Option<changes::Load>)>,
    is_reading: bool,
    /// The latest reload was rejected.
    has_reload_failed: bool,
    /// Why the file is being read.
    cause: Option<Cause>,
    /// Another reload was requested during a read, which may have missed the change.
    read_again: bool,
    self_check: SelfCheck,
    wall_at: Time,
    /// When a member that is too old may be logged again.
    too_new_at: Time,
    last_batch: Batch,
    /// The last batch of the initial load. Startup is complete once it is on disk.
    loaded: Batch,
    synced: Batch,
    /// The batches that the node does not know to be on disk, with their numbers of writes.
    unconfirmed: VecDeque<(Batch, usize)>,
    /// When the oldest unconfirmed write was queued.
    unsynced_since: Option<Time>,
    disk_checked_at: Time,
    dropped: Dropped,
    /// How many refused API connections the node has been informed of.
    api_refused: u64,
    history: HistoryBuffer,
    faults: Faults,
    /// When the machine's subnets are read next.
    subnets_at: Time,
}

/// Why the driver exited without [`Message::Stop`].
#[derive(Debug)]
pub enum ExitReason {
    /// It left the cluster.
    Left,
    /// Another live node has its name.
    Refused {
        /// The name.
        name: Arc<str>,
        /// The other node's address.
        at: SocketAddr,
    },
    /// The peer at this address knows another running node with its cluster address.
    AddressTaken {
        /// The peer's address.
        by: SocketAddr,
    },
}

/// The longest handover. With the rest of the shutdown it must fit the 10 s that container runtimes
/// allow.
const DRAIN: Duration = Duration::from_secs(6);
const FLUSH: Duration = Duration::from_secs(2);

/// What a [`Driver`] is built from.
pub struct Parts {
    /// The pure core.
    pub node: Node,
    /// Where the driver publishes its state.
    pub handle: Arc<NodeHandle>,
    /// The sending end of the driver's own queue.
    pub queue: SyncSender<Message>,
    /// The probe threads.
    pub workers: Workers,
    /// The state that all probes share.
    pub shared: Arc<Shared>,
    /// The store's file.
    pub disk: Disk,
    /// The cluster port. A standalone node has none.
    pub cluster: Option<Transport>,
    /// The packets that bypass the queue.
    pub urgent: Arc<Urgent>,
    /// Sends notifications.
    pub dispatcher: Dispatcher,
    /// The sections of this node's config file.
    pub local: LocalFile,
    /// The files that the config's secrets were read from.
    pub secret_files: SecretFiles,
    /// The config file, if there is one.
    pub config_path: Option<PathBuf>,
    /// Reads the config file for a reload.
    pub loader: Loader,
    /// Watches the config's files, with `--auto-reload`.
    pub auto_reload: Option<AutoReload>,
    /// The settings that the node started with.
    pub fixed: RestartSettings,
    /// The limits on concurrent checks.
    pub capacity: Capacity,
}

impl Driver {
    /// Creates the driver and loads the stored records and the config into its node.
    #[must_use]
    pub fn new(parts: Parts, records: Vec<health::Record>, file: File) -> Self {
        let self_check = SelfCheck::new(&file, parts.config_path.as_deref());
        let guard = guard(&parts.handle);
        let mut driver = Self {
            guard,
            node: parts.node,
            handle: parts.handle,
            queue: parts.queue,
            workers: parts.workers,
            shared: parts.shared,
            disk: parts.disk,
            cluster: parts.cluster,
            urgent: parts.urgent,
            responder: None,
            exit_reason: None,
            defined: BySlot::default(),
            held_checks: HashMap::new(),
            preparer: Preparer::default(),
            is_leaving: false,
            jobs: Vec::new(),
            completed_locally: Vec::new(),
            current_result: None,
            waiting: BTreeMap::new(),
            last_request: Request(0),
            config_path: parts.config_path,
            loader: parts.loader,
            auto_reload: parts.auto_reload,
            dispatcher: parts.dispatcher,
            sections: Sections::default(),
            plan_at: Time::ZERO,
            fixed: parts.fixed,
            shortage: Shortage::new(parts.capacity),
            dropped_at_limit: origins::DroppedMessages::default(),
            reloading: Vec::new(),
            reloaded_by: String::new(),
            loads: VecDeque::new(),
            is_reading: false,
            has_reload_failed: false,
            cause: None,
            read_again: false,
            self_check,
            wall_at: Time::ZERO,
            too_new_at: Time::ZERO,
            last_batch: Batch(0),
            loaded: Batch(0),
            synced: Batch(0),
            unconfirmed: VecDeque::new(),
            unsynced_since: None,
            disk_checked_at: Time::ZERO,
            dropped: Dropped::default(),
            api_refused: 0,
            history: HistoryBuffer::default(),
            faults: Faults::default(),
            subnets_at: Time::ZERO,
        };
        driver.faults.secret_files = parts.secret_files;
        driver.apply_node_settings();
        driver.update_wall_clock();
        driver.feed(Input::Restored(records));
        let unreadable = driver.node.totals().unreadable;
        driver.handle.meters.store_unreadable.set(unreadable);
        if unreadable > 0 {
            tracing::warn!(
                event = "store_records_skipped",
                records = unreadable,
                "skipping records in the store file that this version cannot read"
            );
        }
        driver.take_urgent();
        driver.load_sections(parts.local);
        let file = driver.self_check.retire(&driver.handle).unwrap_or(file);
        driver.load(file, Vec::new(), Some(changes::Load::Start));
        driver.loaded = driver.last_batch;
        driver.apply_sections();
        driver.report_load(&[]);
        driver
    }

    /// Applies the keys of `node` that a reload can change.
    fn apply_node_settings(&mut self) {
        let settings = self.handle.settings.load_full();
        self.shared.allow_programs(settings.runs_programs);
        self.shared.set_daemons(&settings.daemons);
        self.read_subnets();
        self.feed(Input::Uplink(settings.uplink.clone()));
    }

    /// Runs until [`Message::Stop`] or an [`ExitReason`], then flushes pending writes.
    pub fn run(mut self, messages: &Receiver<Message>) -> Option<ExitReason> {
        let mut stopping = false;
        let mut turn_time = Duration::ZERO;
        while !stopping {
            self.urgent.idle();
            let first = messages.recv_timeout(self.until_wake());
            // A node that is short of CPU time has long turns. Messages get as much time, or bulk work would
            // crowd out the check results and votes.
            let end = self.handle.clock.now() + turn_time.clamp(BATCH_TIME, BATCH_TIME_MAX);
            stopping = match first {
                Ok(message) => self.take(message),
                Err(RecvTimeoutError::Timeout) => false,
                Err(RecvTimeoutError::Disconnected) => true,
            };
            let mut taken = 1;
            // Bounded, so that a busy queue cannot delay the probes that `turn` submits.
            while taken < BATCH && !stopping && self.handle.clock.now() < end {
                if turn_time > BATCH_TIME {
                    self.submit_probes();
                }
                let Ok(message) = messages.try_recv() else {
                    break;
                };
                stopping = self.take(message);
                taken += 1;
            }
            // The channel has no length, so report how many were drained: a lower bound.
            self.handle.meters.queue_driver.set(taken as u64 - 1);
            let began = self.handle.clock.now();
            self.turn();
            turn_time = self.handle.clock.now().since(began);
            if let Some(by) = self.cluster.as_ref().and_then(Transport::rejected_by) {
                self.exit_reason = Some(ExitReason::AddressTaken { by });
            }
            stopping |= self.exit_reason.is_some();
        }
        let exit_reason = self.exit_reason.take();
        self.shut_down(messages);
        exit_reason
    }

    fn until_wake(&self) -> Duration {
        if self
            .unconfirmed
            .front()
            .is_some_and(|it| it.0 <= self.synced)
        {
            return Duration::ZERO;
        }
        if self.awaits_history() {
            return TICK;
        }
        let now = self.handle.clock.now();
        let wake = self
            .node
            .deadline()
            .map_or(self.wall_at, |due| due.min(self.wall_at));
        // Sleep at least one tick, so that due checks start in groups.
        wake.since(now).max(TICK)
    }

    /// Performs all work that is due.
    fn turn(&mut self) {
        self.take_urgent();
        self.confirm_writes();
        // Boot is not complete until the initial load is on disk.
        if self.synced >= self.loaded {
            self.handle.liveness.turn(self.handle.clock.now());
        }
        self.take_heartbeats();
        if self.handle.clock.now() >= self.wall_at {
            self.report_refusals();
            self.report_too_new();
            self.report_missing_secrets();
            self.report_faults();
            self.update_wall_clock();
        }
        self.retire_self_check();
        self.feed(Input::Tick);
        self.expedite_load();
        self.apply_sections();
        // A loop, because each outcome frees capacity and may start another such check.
        while !self.completed_locally.is_empty() {
            let finished = std::mem::take(&mut self.completed_locally);
            self.finished(finished);
        }
        self.submit_probes();
        self.check_disk();
        self.measure();
        self.hand_over();
    }

    fn submit_probes(&mut self) {
        if !self.jobs.is_empty() {
            self.workers.submit(std::mem::take(&mut self.jobs));
        }
    }

    fn update_wall_clock(&mut self) {
        let wall = self.handle.clock.wall();
        self.wall_at = self.handle.clock.now() + WALL_CLOCK_EVERY;
        self.feed(Input::WallClock(wall));
        self.look_up_windows();
        if self.handle.clock.now() >= self.subnets_at {
            self.read_subnets();
        }
    }

    fn read_subnets(&mut self) {
        self.subnets_at = self.handle.clock.now() + SUBNETS_EVERY;
        let subnets = net::subnets::of_this_machine();
        // A machine whose link is down may have lost its addresses, but its targets have not moved.
        if !subnets.is_empty() {
            self.feed(Input::Subnets(subnets));
        }
    }

    /// Handles one message. Returns `true` if the driver must stop.
    fn take(&mut self, message: Message) -> bool {
        self.take_urgent();
        match message {
            Message::Urgent => {}
            Message::Finished(finished) => self.finished(finished),
            Message::Alerted(id, answer) => self.feed(Input::Alerted(id, answer)),
            Message::Connected(dial, result) => self.feed(Input::Connected(dial, result)),
            Message::Persisted(batch) => self.persisted(batch),
            Message::Request(request) => self.handle_request(request),
            Message::Arrived(Arrival { from, way, bytes }) => {
                self.feed(Input::Received(from, way, bytes));
            }
            Message::Post(to, bytes) => self.feed(Input::Post(to, bytes)),
            Message::Found(addresses) => self.feed(Input::Join(addresses)),
            Message::Listed(addresses) => self.feed(Input::Listed(addresses)),
            Message::Moved(address) => {
                self.cluster.iter().for_each(|it| it.advertise(address));
                self.feed(Input::Moved(address));
            }
            Message::Leave => self.drain_and_leave(),
            Message::Reload => self.reload(Cause::Requested),
            Message::FilesChanged => self.reload(Cause::Changed),
            Message::Reloaded(outcome, files) => self.reloaded(outcome, files),
            Message::Prepared(slot, encoded, compiled, files) => {
                self.prepared(slot, &encoded, compiled, &files);
            }
            Message::Stop => return true,
        }
        false
    }

    /// Handles the packets for failure detection. Call it before any step that may take long.
    fn take_urgent(&mut self) {
        let Some(transport) = &self.cluster else {
            return;
        };
        let responder = self.node.responder();
        if std::mem::replace(&mut self.responder, responder) != responder {
            let responder = responder.map(|it| (it, transport.sender()));
            self.urgent.set_responder(responder);
        }
        for Arrival { from, way, bytes } in self.urgent.take(self.handle.clock.now()) {
            self.feed(Input::Received(from, way, bytes));
        }
    }

    fn persisted(&mut self, batch: Batch) {
        self.synced = self.synced.max(batch);
        let waits = self.synced < self.last_batch;
        self.unsynced_since = waits.then(|| self.handle.clock.now());
    }

    fn confirm_writes(&mut self) {
        let mut last = None;
        let mut count = 0;
        while count < CONFIRMED_MAX
            && let Some((batch, writes)) = self.unconfirmed.pop_front_if(|it| it.0 <= self.synced)
        {
            (last, count) = (Some(batch), count + writes);
        }
        if let Some(batch) = last {
            self.feed(Input::Persisted(batch));
        }
    }

    /// Treats the writes of a hanging disk as done, so that it cannot hide outages from readers.
    fn check_disk(&mut self) {
        let now = self.handle.clock.now();
        if now.since(std::mem::replace(&mut self.disk_checked_at, now)) > DISK_TIMEOUT {
            // This thread was busy, so the disk's confirmation may be waiting in its queue.
            self.unsynced_since = self.unsynced_since.and(Some(now));
        }
        let Some(waited) = self.unsynced_since.map(|since| now.since(since)) else {
            return;
        };
        if waited <= DISK_TIMEOUT {
            return;
        }
        // The disk thread commits all waiting batches together.
        let unsynced = self.unconfirmed.iter().filter(|it| it.0 > self.synced);
        let writes = u32::try_from(unsynced.map(|it| it.1).sum::<usize>()).unwrap_or(u32::MAX);
        if waited > DISK_TIMEOUT + DISK_TIMEOUT_PER_WRITE * writes {
            self.disk.mark_hung();
            self.persisted(self.last_batch);
        }
    }

    fn finished(&mut self, batch: Vec<Finished>) {
        for mut finished in batch {
            self.handle
                .meters
                .lag
                .observe(finished.started.since(finished.check.due));
            if matches!(finished.outcome.result, CheckResult::Failed(_))
                && finished.outcome.http_status.is_some()
                && let Some(defined) = self.defined.get_mut(finished.check.slot)
            {
                defined.may_be_down = true;
            }
            let input = Input::Probed(Probed {
                slot: finished.check.slot,
                ticket: finished.check.ticket,
                result: finished.outcome.result,
                late: finished.late,
                timeout: finished.timeout,
                local: finished.local,
                address: finished.outcome.address,
                transit: finished.transit.clone(),
                latency: Some(finished.outcome.phases.total()).filter(|took| !took.is_zero()),
                expiry: finished.outcome.expiry(),
                cert_lifetime: finished.outcome.cert_lifetime,
                asset_name: finished.outcome.asset_name(),
                excerpt: finished.outcome.excerpt.clone(),
                container: finished.container.take(),
                // A status that is up keeps no detail, unless its job has yet to report.
                detail: finished.outcome.detail.clone().filter(|it| {
                    finished.outcome.result != CheckResult::Passed
                        || **it == *health::FIRST_HEARTBEAT
                }),
            });
            // The node gets only the finding; `judged` needs the timings too.
            self.current_result = Some(finished);
            self.feed(input);
        }
        self.current_result = None;
    }

    fn feed(&mut self, input: Input) {
        self.node.handle(self.handle.clock.now(), input);
        self.execute_outputs();
    }

    /// Waits for notifications in flight and flushes pending writes, for at most [`FLUSH`].
    fn shut_down(mut self, messages: &Receiver<Message>) {
        self.urgent.set_responder(None);
        self.feed(Input::Persisted(self.synced));
        self.take_heartbeats();
        self.feed(Input::Stop);
        self.dispatcher.cancel_unsent();
        self.history.is_due = true;
        self.hand_over();
        self.handle.history.stop();
        if let Some(transport) = self.cluster.take() {
            // Give the leave message time to go out.
            transport.close(Duration::from_millis(300));
        }
        let end = self.handle.clock.now() + FLUSH;
        while self.synced < self.last_batch || self.node.is_notifying() {
            self.disk.expedite();
            match messages.recv_timeout(end.since(self.handle.clock.now())) {
                Ok(Message::Persisted(batch)) => {
                    self.synced = batch;
                    self.feed(Input::Persisted(batch));
                }
                Ok(Message::Alerted(id, answer)) => self.feed(Input::Alerted(id, answer)),
                Ok(_) => {}
                Err(_) => return,
            }
        }
    }
}

fn guard(handle: &NodeHandle) -> Arc<Guard> {
    Arc::new(Guard::opening(handle.settings.load().allow_targets.clone()))
}
