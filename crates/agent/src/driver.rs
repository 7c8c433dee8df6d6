//! The one loop: one queue in, one node, everything out.
//!
//! A plain thread. Whatever happens (a probe came back, the API asks, the disk has synced) is a
//! [`Message`] in one bounded queue; the driver gives it to the node, and does what the node
//! wants: starts probes, writes, swaps the view. It wakes at most every [`TICK`] for the
//! schedule, so that checks start in small groups.
//! Does not know how a probe is made or why a check is due.

mod alerts;
mod dispatcher;
mod heartbeats;
mod measure;
mod prepare;
mod reload;
mod remember;
mod sections;
mod shortage;

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender};

use base::{Duration, Slot, Time, Way};
use config::Config;
use config_reader::error::ConfigError;
use health::{
    Answer, Batch, Cause, Definition, Diff, Dropped, File, Finding, Input, Node, Output, Probed,
    Request,
};
use net::guard::Guard;
use probes::{Finished, Job, Shared, Workers};
use tokio::sync::oneshot;
use transport::{Arrival, Transport};

use crate::handle::{AccountResult, NodeHandle, NodeRequest, RequestQueue};
use crate::storage::disk::Disk;
use crate::telemetry::notices;
use prepare::{Defined, Outfit, Preparer};
use remember::Remembered;
use sections::Sections;
use shortage::Shortage;

pub(crate) use dispatcher::Dispatcher;
pub(crate) use reload::RestartSettings;
pub(crate) use sections::LocalFile;
pub(crate) use shortage::Capacity;

/// How often the driver wakes for the schedule at most: later costs punctuality, sooner CPU.
pub(crate) const TICK: Duration = Duration::from_millis(4);
/// How many messages are taken before the schedule is looked at again.
const BATCH: usize = 256;
const WALL_CLOCK_EVERY: Duration = Duration::from_secs(1);
/// A disk that has confirmed nothing for so long is failing, even if it never says so.
const DISK_PATIENCE: Duration = Duration::from_secs(2);

/// Everything that can happen to the node.
#[derive(Debug)]
pub(crate) enum Message {
    /// Probes came back.
    Finished(Vec<Finished>),
    /// What became of an alert.
    Alerted(u64, health::alerting::Answer),
    /// The disk has this batch and all before it.
    Persisted(Batch),
    /// API or page ask.
    Request(NodeRequest),
    /// Bytes came from another node.
    Arrived(Arrival),
    /// A history message to send to another node.
    Post(Arc<str>, Vec<u8>),
    /// Other nodes may be found here.
    Found(Vec<SocketAddr>),
    /// The first SIGTERM of a node among others: hand over, then end.
    Leave,
    /// SIGHUP.
    Reload,
    /// The config file was read again.
    Reloaded(Result<Box<Config>, Vec<ConfigError>>),
    /// The files of a target were read.
    Prepared(Slot, Arc<Definition>, Outfit),
    /// SIGTERM.
    Stop,
}

/// The API's end of the queue.
#[derive(Clone, Debug)]
pub(crate) struct Queue(pub(crate) SyncSender<Message>);

impl RequestQueue for Queue {
    fn try_send(&self, ask: NodeRequest) -> bool {
        self.0.try_send(Message::Request(ask)).is_ok()
    }
}

/// The loop's state.
pub(crate) struct Driver {
    node: Node,
    handle: Arc<NodeHandle>,
    queue: SyncSender<Message>,
    workers: Workers,
    shared: Arc<Shared>,
    /// Where targets made through the API may lead.
    guard: Arc<Guard>,
    disk: Disk,
    /// The way to other nodes; none for a node alone.
    cluster: Option<Transport>,
    /// Set when the node has left the cluster or its name was refused.
    ending: Option<ExitReason>,
    /// What is checked here, by slot: in a cluster a part of all.
    defined: HashMap<Slot, Defined>,
    preparer: Preparer,
    is_leaving: bool,
    jobs: Vec<Job>,
    /// Outcomes of checks that need no worker or could not be started, fed back in the same turn.
    unable: Vec<Finished>,
    in_hand: Option<Finished>,
    waiting: BTreeMap<Request, Reply>,
    last_request: Request,
    config_path: Option<PathBuf>,
    dispatcher: Dispatcher,
    sections: Sections,
    /// When the windows that come next are looked up again.
    plan_at: Time,
    fixed: RestartSettings,
    shortage: Shortage,
    reloading: Vec<oneshot::Sender<Result<Diff, Vec<ConfigError>>>>,
    is_reloading: bool,
    /// Why the file is being read.
    cause: Option<Cause>,
    /// Another reload was requested during a read, which may have missed the change.
    read_again: bool,
    /// The node's own target when there is no config file.
    own: Vec<Arc<Definition>>,
    wall_at: Time,
    last_batch: Batch,
    /// The last batch of the start: readers see nothing before it is on disk.
    loaded: Batch,
    synced: Batch,
    /// Since when the oldest write that is not confirmed has been waiting.
    unsynced_since: Option<Time>,
    /// What the node had dropped when it was counted last.
    dropped: Dropped,
    /// How many refused API connections the node has been informed of.
    api_refused: u64,
    remembered: Remembered,
}

#[derive(Debug)]
enum Reply {
    Put(oneshot::Sender<Result<Answer, Vec<String>>>),
    Other(oneshot::Sender<Answer>),
    Account(oneshot::Sender<AccountResult>),
}

/// Why the driver ended by itself.
#[derive(Debug)]
pub(crate) enum ExitReason {
    /// It left the cluster.
    Left,
    /// Another live node has its name.
    Refused {
        /// The name.
        name: Arc<str>,
        /// Where the other node is.
        at: SocketAddr,
    },
}

/// The longest handover. With the rest of the shutdown it must fit the 10 s that container runtimes
/// allow.
const DRAIN: Duration = Duration::from_secs(6);

/// What a driver is made of.
pub(crate) struct Parts {
    /// The node, nothing given to it yet.
    pub(crate) node: Node,
    /// What readers see.
    pub(crate) handle: Arc<NodeHandle>,
    /// The driver's own queue.
    pub(crate) queue: SyncSender<Message>,
    /// Where probes run.
    pub(crate) workers: Workers,
    /// What probes share.
    pub(crate) shared: Arc<Shared>,
    /// Where writes go.
    pub(crate) disk: Disk,
    /// The way to other nodes.
    pub(crate) cluster: Option<Transport>,
    /// Delivers alerts.
    pub(crate) dispatcher: Dispatcher,
    /// The cluster-wide sections of this node's file.
    pub(crate) local: LocalFile,
    /// Where the config was read, for reloads.
    pub(crate) config_path: Option<PathBuf>,
    /// The cluster's settings as they were read.
    pub(crate) fixed: RestartSettings,
    /// How many checks may run at once, and why.
    pub(crate) room: Capacity,
}

impl Driver {
    /// A driver that has given its node what the disk held and what the config says.
    #[must_use]
    pub(crate) fn new(parts: Parts, records: Vec<health::Record>, file: File) -> Self {
        let Parts {
            node,
            handle,
            queue,
            workers,
            shared,
            disk,
            cluster,
            dispatcher,
            local,
            config_path,
            fixed,
            room,
        } = parts;
        let targets = file.targets.as_ref();
        let targets = targets.filter(|_| config_path.is_none());
        let own = targets.map_or_else(Vec::new, |targets| targets.definitions.clone());
        let guard = guard(&handle);
        let mut driver = Self {
            guard,
            node,
            handle,
            queue,
            workers,
            shared,
            disk,
            cluster,
            ending: None,
            defined: HashMap::new(),
            preparer: Preparer::default(),
            is_leaving: false,
            jobs: Vec::new(),
            unable: Vec::new(),
            in_hand: None,
            waiting: BTreeMap::new(),
            last_request: Request(0),
            config_path,
            dispatcher,
            sections: Sections::default(),
            plan_at: Time::ZERO,
            fixed,
            shortage: Shortage::new(room),
            reloading: Vec::new(),
            is_reloading: false,
            cause: None,
            read_again: false,
            own,
            wall_at: Time::ZERO,
            last_batch: Batch(0),
            loaded: Batch(0),
            synced: Batch(0),
            unsynced_since: None,
            dropped: Dropped::default(),
            api_refused: 0,
            remembered: Remembered::default(),
        };
        let runs_programs = driver.handle.settings.load().runs_programs;
        driver.shared.allow_programs(runs_programs);
        driver.tell_wall_clock();
        driver.give(Input::Restored(records));
        let unreadable = driver.node.tally().unreadable;
        driver.handle.meters.store_unreadable.set(unreadable);
        if unreadable > 0 {
            tracing::warn!(
                records = unreadable,
                "the store file holds records that this version can't read; they are left out"
            );
        }
        driver.sections.load(local);
        driver.give(Input::Load(file));
        driver.loaded = driver.last_batch;
        driver.apply_sections();
        driver
    }

    /// Runs until [`Message::Stop`], or tells why it ended by itself; on the way out writes what still
    /// waits.
    pub(crate) fn run(mut self, messages: &Receiver<Message>) -> Option<ExitReason> {
        let mut stopping = false;
        while !stopping {
            let first = messages.recv_timeout(self.until_wake());
            stopping = match first {
                Ok(message) => self.take(message),
                Err(RecvTimeoutError::Timeout) => false,
                Err(RecvTimeoutError::Disconnected) => true,
            };
            let mut taken = 1;
            // Bounded, so that a busy queue cannot delay the probes that `turn` submits.
            while taken < BATCH && !stopping {
                let Ok(message) = messages.try_recv() else {
                    break;
                };
                stopping = self.take(message);
                taken += 1;
            }
            // The channel has no length, so report how many were drained: a lower bound.
            self.handle.meters.queue_driver.set(taken as u64 - 1);
            self.turn();
            stopping |= self.ending.is_some();
        }
        let ending = self.ending.take();
        self.wind_up(messages);
        ending
    }

    fn until_wake(&self) -> Duration {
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

    /// Everything that is due by the clock.
    fn turn(&mut self) {
        // Boot is not complete until the initial load is on disk.
        if self.synced >= self.loaded {
            self.handle.liveness.turn(self.handle.clock.now());
        }
        self.take_heartbeats();
        if self.handle.clock.now() >= self.wall_at {
            self.report_refusals();
            self.tell_wall_clock();
        }
        self.give(Input::Tick);
        self.apply_sections();
        // A loop, because each outcome frees capacity and may start another such check.
        while !self.unable.is_empty() {
            let finished = std::mem::take(&mut self.unable);
            self.finished(finished);
        }
        if !self.jobs.is_empty() {
            self.workers.submit(std::mem::take(&mut self.jobs));
        }
        self.mind_the_disk();
        self.measure();
        self.hand_over();
    }

    fn tell_wall_clock(&mut self) {
        let wall = self.handle.clock.wall();
        self.wall_at = self.handle.clock.now() + WALL_CLOCK_EVERY;
        self.give(Input::WallClock(wall));
        self.look_up_windows();
    }

    /// Takes one message; `true` when it is the last.
    fn take(&mut self, message: Message) -> bool {
        match message {
            Message::Finished(finished) => self.finished(finished),
            Message::Alerted(id, answer) => self.give(Input::Alerted(id, answer)),
            Message::Persisted(batch) => {
                self.persisted(batch);
            }
            Message::Request(ask) => self.ask(ask),
            Message::Arrived(Arrival { from, way, bytes }) => {
                self.give(Input::Received(from, way, bytes));
            }
            Message::Post(to, bytes) => self.give(Input::Post(to, bytes)),
            Message::Found(addresses) => self.give(Input::Join(addresses)),
            Message::Leave => self.leave(),
            Message::Reload => self.reload(Cause::Asked),
            Message::Reloaded(outcome) => self.reloaded(outcome),
            Message::Prepared(slot, definition, outfit) => {
                self.prepared(slot, &definition, outfit);
            }
            Message::Stop => return true,
        }
        false
    }

    fn persisted(&mut self, batch: Batch) {
        self.synced = self.synced.max(batch);
        let waits = self.synced < self.last_batch;
        self.unsynced_since = waits.then(|| self.handle.clock.now());
        self.give(Input::Persisted(batch));
    }

    /// Treats the writes of a hanging disk as done, so that it cannot hide outages from readers.
    fn mind_the_disk(&mut self) {
        let now = self.handle.clock.now();
        if self
            .unsynced_since
            .is_some_and(|since| now.since(since) > DISK_PATIENCE)
        {
            self.disk.hangs();
            self.persisted(self.last_batch);
        }
    }

    fn finished(&mut self, batch: Vec<Finished>) {
        for finished in batch {
            self.handle
                .meters
                .lag
                .observe(finished.started.since(finished.check.due));
            let input = Input::Probed(Probed {
                slot: finished.check.slot,
                ticket: finished.check.ticket,
                finding: finished.outcome.finding,
                late: finished.late,
                timeout: finished.timeout,
                local: finished.local,
                latency: Some(finished.outcome.phases.total()).filter(|took| !took.is_zero()),
                cert_expiry: finished.outcome.cert_expiry,
                detail: match finished.outcome.finding {
                    Finding::Passed => None,
                    _ => finished.outcome.detail.clone(),
                },
            });
            // The node gets only the finding; `judged` needs the timings too.
            self.in_hand = Some(finished);
            self.give(input);
        }
        self.in_hand = None;
    }

    fn give(&mut self, input: Input) {
        if let Input::Load(file) = &input {
            let now = self.handle.clock.now();
            let targets = file.targets.as_ref();
            let count = targets.map_or(0, |targets| targets.definitions.len());
            self.handle.liveness.take_in(now, count);
        }
        self.node.handle(self.handle.clock.now(), input);
        while let Some(output) = self.node.poll() {
            self.carry_out(output);
        }
    }

    fn carry_out(&mut self, output: Output) {
        match output {
            Output::Probe(check) => self.probe(check),
            Output::Judged(slot, finding) => self.judged(slot, finding),
            Output::Persist { batch, writes } => {
                self.last_batch = batch;
                self.unsynced_since
                    .get_or_insert_with(|| self.handle.clock.now());
                self.disk.write(batch, writes);
            }
            Output::View(view) => {
                if let Some(fleet) = view.fleet().filter(|_| !self.is_leaving) {
                    self.handle.ready.store(fleet.is_ready, Relaxed);
                }
                self.handle.view.store(view);
            }
            Output::Send(to, way, bytes) => self.send(to, way, bytes),
            Output::Notice(notice) => notices::say(&notice),
            Output::Alert(message) => self.alert(message),
            Output::Heartbeat(check, outcome) => self.job_checked(check, *outcome),
            Output::Warned(target, warnings) => self.handle.warned(target, warnings),
            Output::Board(board) => self.handle.board.store(board),
            Output::Refused { name, at } => {
                self.ending.get_or_insert(ExitReason::Refused { name, at });
            }
            Output::Left => {
                self.ending.get_or_insert(ExitReason::Left);
            }
            Output::Event(event) => {
                self.handle
                    .meters
                    .transitions_to(event.transition.to)
                    .add(1);
                notices::transition(&event);
                self.remember_turn(&event);
                self.handle.events.push(event);
            }
            Output::Past(version, events) => {
                self.handle
                    .events
                    .restore(version.origin, version.seq, events)
            }
            Output::Define(slot, definition, source) => {
                self.remember_terms(slot, &definition);
                self.define(slot, definition, source);
            }
            Output::Undefine(slot) => {
                self.remembered.forget(slot);
                self.undefine(slot);
                self.handle.statistics.forget(slot);
                self.workers.forget(slot);
            }
            Output::Answer(request, answer) => self.reply(request, answer),
            Output::Inquired(inquiry, slot) => {
                let findings = self.handle.statistics.findings(slot);
                self.give(Input::Tell(inquiry, Box::new(findings)));
            }
            Output::Told(request, told) => {
                if let Some(Reply::Account(reply)) = self.waiting.remove(&request) {
                    let _ = reply.send(told);
                }
            }
            Output::Posted(from, bytes)
                if crate::handle::latency::receive(&self.handle, &from, &bytes) => {}
            Output::Posted(from, bytes) => self.handle.history.heard(from, bytes),
            Output::Loaded(diff) => {
                // A clustered node is ready only once it has also caught up with its peers.
                if self.cluster.is_none() && !self.is_leaving {
                    self.handle.ready.store(true, Relaxed);
                }
                self.loaded(*diff);
            }
            Output::ReadFile => self.reload(Cause::Wanted),
            Output::Section(name, section) => self.sections.set(name, section),
        }
    }

    fn send(&self, to: SocketAddr, way: Way, bytes: Vec<u8>) {
        // The transport is already closed during shutdown.
        if let Some(transport) = &self.cluster {
            transport.sender().send(to, way, bytes);
        }
    }

    /// Hands everything over, then ends; a node alone ends at once.
    fn leave(&mut self) {
        self.is_leaving = true;
        self.handle.ready.store(false, Relaxed);
        self.drain_and_leave();
    }

    fn judged(&mut self, slot: Slot, finding: Finding) {
        self.handle.meters.judged(finding);
        let finished = self
            .in_hand
            .as_ref()
            .expect("a judgement follows its outcome");
        let (at, outcome) = (finished.finished, &finished.outcome);
        let wall = self.handle.clock.wall_at(at);
        self.handle
            .statistics
            .record(slot, at, wall, finding, outcome);
        let took = outcome.phases.total();
        self.remember(slot, wall, finding, took);
    }

    fn ask(&mut self, ask: NodeRequest) {
        // While the disk fails, writes are refused by dropping the reply channel.
        let is_write = matches!(
            ask,
            NodeRequest::Put(..) | NodeRequest::Delete(..) | NodeRequest::Silence(..)
        );
        if is_write && self.disk.state().is_failing.load(Relaxed) {
            return;
        }
        match ask {
            NodeRequest::Put(definition, reply) => self.put(definition, reply),
            NodeRequest::Delete(name, reply) => {
                let request = self.wait_for(Reply::Other(reply));
                self.give(Input::Delete(request, name));
            }
            NodeRequest::Drain(reply) => {
                let request = self.wait_for(Reply::Other(reply));
                self.give(Input::Drain(request));
            }
            NodeRequest::Forget(name, reply) => {
                let request = self.wait_for(Reply::Other(reply));
                self.give(Input::Forget(request, name));
            }
            NodeRequest::Leave(reply) => {
                let answer = match self.cluster {
                    Some(_) => Answer::Accepted,
                    None => Answer::NoCluster,
                };
                let _ = reply.send(answer);
                if self.cluster.is_some() {
                    self.leave();
                }
            }
            NodeRequest::Account(name, reply) => {
                let request = self.wait_for(Reply::Account(reply));
                self.give(Input::Inquire(request, name));
            }
            NodeRequest::Silence(silence, reply) => {
                let request = self.wait_for(Reply::Other(reply));
                self.give(Input::Silence(request, silence));
            }
            NodeRequest::Heartbeats(_) => self.take_heartbeats(),
            NodeRequest::Test(sink, reply) => self.test_sink(&sink, reply),
            NodeRequest::Backup(reply) => self.disk.snapshot(reply),
            NodeRequest::Post(to, bytes) => self.give(Input::Post(to, bytes)),
            NodeRequest::Reload(cause, reply) => {
                self.reloading.push(reply);
                self.reload(cause);
            }
        }
    }

    fn put(&mut self, definition: Definition, reply: oneshot::Sender<Result<Answer, Vec<String>>>) {
        let is_found = crate::handle::found_by(&definition).is_some();
        if !is_found && let Err(why) = self.outfit(&definition) {
            let _ = reply.send(Err(vec![why.to_string()]));
            return;
        }
        let request = self.wait_for(Reply::Put(reply));
        self.give(Input::Put(request, Arc::new(definition)));
    }

    fn wait_for(&mut self, reply: Reply) -> Request {
        self.last_request.0 += 1;
        self.waiting.insert(self.last_request, reply);
        self.last_request
    }

    fn reply(&mut self, request: Request, answer: Answer) {
        // The write may not be on disk. Dropping the reply tells the client that it is unconfirmed.
        let is_failing = self.disk.state().is_failing.load(Relaxed);
        self.handle.meters.store_failing.set(u64::from(is_failing));
        if is_failing {
            self.waiting.remove(&request);
            return;
        }
        match self.waiting.remove(&request) {
            Some(Reply::Put(reply)) => drop(reply.send(Ok(answer))),
            Some(Reply::Other(reply)) => drop(reply.send(answer)),
            Some(Reply::Account(_)) | None => {}
        }
    }

    /// Writes what still waits, for at most a second.
    fn wind_up(mut self, messages: &Receiver<Message>) {
        self.take_heartbeats();
        self.give(Input::Stop);
        self.remembered.is_due = true;
        self.hand_over();
        self.handle.history.stop();
        if let Some(transport) = self.cluster.take() {
            // Give the leave message time to go out.
            transport.close(Duration::from_millis(300));
        }
        let end = self.handle.clock.now() + Duration::from_secs(1);
        while self.synced < self.last_batch {
            match messages.recv_timeout(end.since(self.handle.clock.now())) {
                Ok(Message::Persisted(batch)) => {
                    self.synced = batch;
                    self.give(Input::Persisted(batch));
                }
                Ok(_) => {}
                Err(_) => return,
            }
        }
    }
}

fn guard(handle: &NodeHandle) -> Arc<Guard> {
    Arc::new(Guard::opening(handle.settings.load().allow_targets.clone()))
}
