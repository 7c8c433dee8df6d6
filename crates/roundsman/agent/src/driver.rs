//! The event loop, which feeds the `health` node and performs the I/O that it requests.
//!
//! Every event (a probe result, an API request, a disk sync) arrives as a [`Message`] in one bounded
//! queue. The driver passes it to the node, and `driver/outputs.rs` executes the node's outputs. The
//! schedule wakes the thread at most once per `TICK`, so that checks start in small groups.

mod alerts;
mod auto_reload;
mod by_slot;
mod changes;
mod checks;
mod closed_reads;
mod dispatcher;
mod faults;
mod heartbeats;
mod history;
mod job_tokens;
mod machine;
mod measure;
mod message;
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
mod shutdown;
mod startup;
mod urgent;
mod writes;

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender};

use base::{Duration, Slot, Time};
use health::packet::Responder;
use health::{Batch, Cause, Dropped, Input, Node, Request};
use net::guard::Guard;
use probes::{Finished, Job, Shared, Workers};
use transport::{Arrival, Transport};

use crate::handle::NodeHandle;
use crate::handle::running::RestartSettings;
use crate::storage::disk::Disk;
use by_slot::BySlot;
use closed_reads::ClosedReads;
use faults::Faults;
use history::HistoryBuffer;
use job_tokens::JobTokens;
use prepare::{Defined, Preparer};
use reload::{PendingLoad, ReloadReply};
use requests::Reply;
use sections::Sections;
use self_check::SelfCheck;
use shortage::Shortage;
use writes::UnconfirmedBatch;

pub use auto_reload::AutoReload;
pub use dispatcher::Dispatcher;
pub use message::Message;
pub use reload::Loader;
pub use requests::Queue;
pub use sections::LocalFile;
pub use shortage::Capacity;
pub use startup::Parts;
pub use urgent::Urgent;

/// The shortest sleep between scheduled turns. A longer one delays checks; a shorter one costs CPU.
pub(crate) const TICK: Duration = Duration::from_millis(8);
/// The most messages that are handled between two turns, and the time after which no more are taken.
const BATCH_MAX: usize = 256;
const BATCH_TIME: Duration = Duration::from_millis(10);
/// The limit of that time after a long turn.
const BATCH_TIME_MAX: Duration = Duration::from_millis(500);

/// The event loop of one node.
pub struct Driver {
    node: Node,
    handle: Arc<NodeHandle>,
    queue: SyncSender<Message>,
    workers: Workers,
    probe_state: Arc<Shared>,
    /// Restricts the addresses of targets created through the API.
    target_guard: Arc<Guard>,
    disk: Disk,
    /// `None` for a standalone node.
    transport: Option<Transport>,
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
    /// Checks that have not been submitted to the workers yet.
    unsubmitted_jobs: Vec<Job>,
    /// Outcomes of checks that need no worker or could not be started, fed back in the same turn.
    completed_locally: Vec<Finished>,
    /// The result that the node is handling, whose timings are recorded when it is judged.
    current_result: Option<Finished>,
    /// The clients that wait for the node's answer to a request.
    waiting_clients: BTreeMap<Request, Reply>,
    last_request: Request,
    config_path: Option<PathBuf>,
    loader: Loader,
    auto_reload: Option<AutoReload>,
    dispatcher: Dispatcher,
    sections: Sections,
    /// When the alerting plan, with its upcoming maintenance windows, is computed again. `None`
    /// until the node has its first plan.
    next_plan_at: Option<Time>,
    /// The settings that the node started with, and that only a restart changes.
    restart_settings: RestartSettings,
    shortage: Shortage,
    dropped_at_limit: origins::DroppedMessages,
    /// The clients that wait for the file to be read.
    reload_clients: Vec<ReloadReply>,
    /// The author of the latest of those requests.
    reloaded_by: String,
    /// The clients of each load that the node has not reported yet.
    pending_loads: VecDeque<PendingLoad>,
    is_reading_file: bool,
    has_reload_failed: bool,
    /// Why the file is being read.
    reload_cause: Option<Cause>,
    /// Another reload was requested during a read, which may have missed the change.
    must_read_again: bool,
    self_check: SelfCheck,
    /// When [`Self::run_periodic_tasks`] is next due.
    next_periodic_tasks_at: Time,
    /// The latest batch that was passed to the disk.
    last_batch: Batch,
    /// The last batch of the initial load. Startup is complete once it is on disk.
    initial_load_batch: Batch,
    /// The latest batch that counts as being on disk.
    synced_batch: Batch,
    /// The batches that the node does not know to be on disk, with their numbers of writes.
    unconfirmed: VecDeque<UnconfirmedBatch>,
    /// When the oldest unconfirmed write was queued.
    unsynced_since: Option<Time>,
    disk_checked_at: Time,
    /// The node's counts of dropped packets when they were last added to the metrics.
    counted_drops: Dropped,
    /// How many refused API connections the node has been informed of.
    api_refused: u64,
    history: HistoryBuffer,
    faults: Faults,
    closed_reads: ClosedReads,
    job_tokens: JobTokens,
    next_subnets_at: Time,
}

/// Why the driver exited without [`Message::Stop`].
#[derive(Debug)]
pub enum ExitReason {
    Left,
    /// Another live node has its name.
    Refused {
        name: Arc<str>,
        /// The other node's address.
        at: SocketAddr,
    },
    /// The peer at this address knows another running node with its cluster address.
    AddressTaken {
        by: SocketAddr,
    },
}

/// Whether the event loop continues after a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flow {
    Continue,
    Stop,
}

/// The longest handover. With the rest of the shutdown it must fit the 10 s that container runtimes
/// allow.
const DRAIN: Duration = Duration::from_secs(6);

impl Driver {
    /// Runs the event loop, which alternates between a batch of messages and a *turn* of scheduled
    /// work. Shuts down on [`Message::Stop`] or an [`ExitReason`].
    pub fn run(mut self, messages: &Receiver<Message>) -> Option<ExitReason> {
        let mut last_turn_time = Duration::ZERO;
        loop {
            let flow = self.handle_messages(messages, last_turn_time);

            let began = self.handle.clock().now();
            self.turn();
            last_turn_time = self.handle.clock().now().since(began);

            // A peer rejects this node if another running node has its cluster address.
            if let Some(by) = self.transport.as_ref().and_then(Transport::rejected_by) {
                self.exit_reason = Some(ExitReason::AddressTaken { by });
            }
            if flow == Flow::Stop || self.exit_reason.is_some() {
                break;
            }
        }

        let exit_reason = self.exit_reason.take();
        self.shut_down(messages);
        exit_reason
    }

    /// Sleeps until a message arrives or work is due, and then handles a batch of messages.
    fn handle_messages(&mut self, messages: &Receiver<Message>, last_turn_time: Duration) -> Flow {
        // A sleeping driver wakes to answer pings, so the cluster thread need not answer for it.
        self.urgent.mark_driver_idle();
        let first = messages.recv_timeout(self.sleep_time());

        // Give the messages as much time as the last turn of scheduled work took, so that long
        // turns cannot crowd out the messages.
        let batch_time = last_turn_time.clamp(BATCH_TIME, BATCH_TIME_MAX);
        let batch_end = self.handle.clock().now() + batch_time;
        let is_long_batch = batch_time > BATCH_TIME;

        let mut flow = match first {
            Ok(message) => self.handle_message(message),
            Err(RecvTimeoutError::Timeout) => Flow::Continue,
            Err(RecvTimeoutError::Disconnected) => Flow::Stop,
        };

        // Bound the batch, so that a busy queue cannot put off the next turn.
        let mut batch_size = 1;
        while flow == Flow::Continue
            && batch_size < BATCH_MAX
            && self.handle.clock().now() < batch_end
        {
            // Submit new probes during a long batch, because the next turn would be too late.
            if is_long_batch {
                self.submit_probes();
            }
            let Ok(message) = messages.try_recv() else {
                break;
            };
            flow = self.handle_message(message);
            batch_size += 1;
        }

        // The channel cannot report its length, so estimate the queue from the size of the batch.
        self.handle.meters().queue_driver.set(batch_size as u64 - 1);
        flow
    }

    /// How long the driver may sleep if no message arrives.
    fn sleep_time(&self) -> Duration {
        // A mass outage commits thousands of writes at once. A pause between their slices leaves
        // the CPU to the probes.
        if self.has_writes_to_confirm() {
            return TICK;
        }
        // The history thread does not wake the driver, so a shutdown must poll it.
        if self.awaits_history() {
            return TICK;
        }

        let now = self.handle.clock().now();
        let wake_at = match self.node.deadline() {
            Some(node_deadline) => node_deadline.min(self.next_periodic_tasks_at),
            None => self.next_periodic_tasks_at,
        };
        // Sleep at least one tick, so that due checks start in groups.
        wake_at.since(now).max(TICK)
    }

    /// Performs all work that is due. This runs after each batch of messages.
    fn turn(&mut self) {
        // Failure detection comes first, because the other steps may take long.
        self.handle_urgent_packets();

        // Tell the node which of its writes have reached the disk.
        self.confirm_writes();

        self.report_liveness_once_booted();

        // Bring the node up to date before it acts on its timers.
        self.feed_heartbeats();
        if self.handle.clock().now() >= self.next_periodic_tasks_at {
            self.run_periodic_tasks();
        }
        self.retire_self_check();

        // Let the node act on its timers, which starts the checks that are due.
        self.feed(Input::Tick);

        // Advance any change of the config that is in progress.
        self.expedite_load();
        self.apply_sections();

        // Finish the checks that need no worker. That can start more checks, so submit probes last.
        self.handle_local_results();
        self.submit_probes();

        // Watch the disk, and record what this turn has changed.
        self.detect_hung_disk();
        self.update_metrics();
        self.update_history();
    }

    /// Tells the liveness monitor that the event loop is running. Does nothing until the config
    /// from startup is on disk, so that the monitor reports the node as loading until then.
    fn report_liveness_once_booted(&self) {
        let has_booted = self.synced_batch >= self.initial_load_batch;
        if has_booted {
            let now = self.handle.clock().now();
            self.handle.liveness_monitor().turn(now);
        }
    }

    /// Runs the tasks that are due once a second.
    fn run_periodic_tasks(&mut self) {
        self.report_refusals();
        self.report_missing_secrets();
        self.report_job_tokens();
        self.report_faults();
        self.update_wall_clock();
    }

    /// Passes the results of checks that needed no worker to the node.
    fn handle_local_results(&mut self) {
        // Each result frees capacity, so the node may start another check that completes locally.
        while !self.completed_locally.is_empty() {
            let finished = std::mem::take(&mut self.completed_locally);
            self.handle_results(finished);
        }
    }

    /// Passes one message to the node, or to the part of the driver that waits for it.
    fn handle_message(&mut self, message: Message) -> Flow {
        self.handle_urgent_packets();
        match message {
            // This message only wakes the driver. Its packet was handled above.
            Message::Urgent => {}
            Message::Finished(finished) => self.handle_results(finished),
            Message::Alerted(id, answer) => self.feed(Input::Alerted(id, answer)),
            Message::Connected(dial, result) => self.feed(Input::Connected(dial, result)),
            Message::Persisted(batch) => self.mark_synced(batch),
            Message::Request(request) => self.handle_request(request),
            Message::Arrived(Arrival { from, way, bytes }) => {
                self.feed(Input::Received(from, way, bytes));
            }
            // The history has a message for another node.
            Message::Post(to, bytes) => self.feed(Input::Post(to, bytes)),
            // The join addresses were resolved. `Found` has addresses to join through, whereas
            // `Listed` takes them as the complete list of the cluster's nodes.
            Message::Found(addresses) => self.feed(Input::Join(addresses)),
            Message::Listed(addresses) => self.feed(Input::Listed(addresses)),
            // This node's own address has changed.
            Message::Moved(address) => {
                if let Some(transport) = &self.transport {
                    transport.advertise(address);
                }
                self.feed(Input::Moved(address));
            }
            Message::Leave => self.drain_and_leave(),
            Message::Reload => self.request_file_read(Cause::Requested),
            Message::FilesChanged => self.request_file_read(Cause::Changed),
            Message::ConfigFileRead(outcome, files) => self.handle_file_read(outcome, files),
            Message::TargetFilesRead(slot, encoded, compiled, files) => {
                self.handle_target_files_read(slot, &encoded, compiled, &files);
            }
            Message::Stop => return Flow::Stop,
        }
        Flow::Continue
    }

    /// Handles the packets, such as pings, by which nodes detect each other's failures. Call this
    /// before any step that may take long.
    fn handle_urgent_packets(&mut self) {
        if !self.is_clustered() {
            return;
        }
        self.update_ping_responder();

        for Arrival { from, way, bytes } in self.urgent.take(self.handle.clock().now()) {
            self.feed(Input::Received(from, way, bytes));
        }
    }

    /// Gives the cluster thread the node's current responder, with which that thread answers pings
    /// while the driver is busy.
    fn update_ping_responder(&mut self) {
        let Some(transport) = &self.transport else {
            return;
        };

        let current = self.node.responder();
        let previous = std::mem::replace(&mut self.responder, current);
        if previous != current {
            let with_sender = current.map(|responder| (responder, transport.sender()));
            self.urgent.set_responder(with_sender);
        }
    }

    /// Whether this node is a member of a cluster, rather than a standalone node.
    const fn is_clustered(&self) -> bool {
        self.transport.is_some()
    }

    /// Passes an input to the node, and executes all outputs that result from it.
    fn feed(&mut self, input: Input) {
        self.node.handle(self.handle.clock().now(), input);
        self.execute_outputs();
    }
}

/// Builds the guard for targets from the API, with the current `api.allow_targets`.
fn api_target_guard(handle: &NodeHandle) -> Arc<Guard> {
    Arc::new(Guard::opening(handle.settings().allow_targets.clone()))
}
