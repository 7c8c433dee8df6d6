//! One process: the event loop that feeds a node and executes its outputs, as the agent's does.
//!
//! An input keeps the loop busy for a time (`cost.rs`). Its outputs take effect after that time, and later
//! inputs wait in a queue. The agent runs the transport, probes and notifications on other threads, so a busy
//! loop does not delay them here. Only a suspended process does.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

use base::{Duration, Slot, Time};
use health::alerting::{self, AlertStatus, Answer, Fault, Plan};
use health::journal::Journal;
use health::packet::{Responder, is_urgent};
use health::{Cause, CheckResult, Definition, File, Input, Node, Output, Probed, split_zone};
use links::Router;

use super::history::Uptimes;
use super::machine::{Clock, Commits};
use super::network::Packet;
use super::{Cluster, cost};
use crate::record::Exit;
use crate::scenario::{Action, Subject};

/// The shortest time for which the real agent's event loop sleeps.
const TICK: Duration = Duration::from_millis(8);
/// How long a stopping agent waits for the responses of sinks.
const FLUSH: Duration = Duration::from_secs(2);
/// The shortest handling time of an input that delays its outputs. After a shorter time, the outputs take
/// effect at once, which saves a simulator event.
const NOTICEABLE: Duration = Duration::from_millis(1);
/// A node is in a busy loop after this many ticks in a row that neither produce output nor move its deadline.
const SPINS: u32 = 250;

/// Something that happens to a process.
#[derive(Debug)]
pub(super) enum Message {
    Input(Input),
    /// The process wakes up, because a timer of the node, the router or the uptime history may be due.
    Wake,
    /// The event loop has finished handling an input.
    Idle,
    /// A second has passed, so the process does its periodic work.
    Second,
    Packet(Packet),
    /// The result of a probe, and the time at which the probe was due to end.
    Probed(Time, Probed),
    /// A notification arrives at its sink, if the network lets it through.
    Deliver(Box<alerting::Message>),
    /// The disk may have finished a commit.
    Committed,
    /// It is time to check whether the disk has stopped confirming writes.
    CheckDisk,
    /// The API requests of the scenario step with this index arrive.
    Requests(usize),
    /// The process sends the test messages of [`Action::Ping`]. The fields are the index of the scenario step
    /// and the seconds since the step began.
    Ping(usize, u8),
    /// The process receives SIGTERM.
    Terminate,
    Exit(Exit),
}

/// The state of one target that the process checks.
#[derive(Debug)]
pub(super) struct Check {
    pub(super) definition: Arc<Definition>,
    pub(super) target: usize,
    /// The time at which the target's last check times out, on the process's clock.
    deadline: Time,
    /// The time of the target's last conclusive result, on the process's clock.
    pub(super) checked: Option<Time>,
    pub(super) passed: Option<Time>,
    pub(super) is_inconclusive: bool,
}

#[derive(Debug)]
pub(super) struct Process {
    pub(super) node: Node,
    pub(super) name: Arc<str>,
    pub(super) clock: Clock,
    pub(super) router: Option<Router>,
    pub(super) uptimes: Option<Uptimes>,
    pub(super) commits: Commits,
    pub(super) checks: BTreeMap<Slot, Check>,
    pub(super) alert_status: Arc<AlertStatus>,
    /// The version of each item from the API, as in [`crate::NodeRecord::items`].
    pub(super) items: BTreeMap<usize, usize>,
    /// The alerting plan that the node was last given.
    pub(super) plan: Option<Plan>,
    pub(super) journal: Journal,
    /// When each target's host name was last resolved.
    pub(super) resolved: BTreeMap<usize, Time>,
    /// Maps the id of each notification in flight to the sink's response and the time of its arrival.
    pub(super) responses: BTreeMap<u64, (Time, Answer)>,
    /// Whether each subsystem was failing at the last report to the node.
    faults: BTreeMap<Fault, bool>,
    /// When the dead man's switch is called next.
    pub(super) alive_at: Time,
    /// The queued API requests as (step index, target index), and the number of requests in progress.
    pub(super) requests: (VecDeque<(usize, usize)>, usize),
    pub(super) polls: super::api::Polls,
    pub(super) stalled_until: Time,
    /// The number of datagrams that have arrived while the process is suspended.
    pub(super) buffered: u32,
    /// The time at which the event loop began to handle its latest input.
    busy_since: Time,
    busy_until: Time,
    /// Acknowledges membership pings while the event loop is busy with the latest turn.
    responder: Option<Responder>,
    /// The outputs that take effect when the event loop finishes its current input. This is `Some` while a
    /// [`Message::Idle`] is scheduled.
    turn: Option<Vec<Output>>,
    queue: VecDeque<Input>,
    /// The number of membership packets at the front of `queue`. These packets overtake all other inputs.
    urgent: usize,
    wake_at: Option<Time>,
    idle_ticks: u32,
}

impl Process {
    pub(super) fn new(node: Node, name: Arc<str>, clock: Clock) -> Self {
        Self {
            node,
            name,
            clock,
            router: None,
            uptimes: None,
            commits: Commits::default(),
            checks: BTreeMap::new(),
            alert_status: Arc::default(),
            items: BTreeMap::new(),
            plan: None,
            journal: Journal::default(),
            resolved: BTreeMap::new(),
            responses: BTreeMap::new(),
            faults: BTreeMap::new(),
            alive_at: Time::ZERO,
            requests: Default::default(),
            polls: Default::default(),
            stalled_until: Time::ZERO,
            buffered: 0,
            busy_since: Time::ZERO,
            busy_until: Time::ZERO,
            responder: None,
            turn: None,
            queue: VecDeque::new(),
            urgent: 0,
            wake_at: None,
            idle_ticks: 0,
        }
    }

    /// Returns whether `/readyz` would report the node as ready.
    pub(super) fn is_ready(&self) -> bool {
        self.node
            .view()
            .cluster_view()
            .is_none_or(|cluster| cluster.is_ready)
    }

    fn handle(&mut self, now: Time, input: Input) -> Vec<Output> {
        if let Input::Alerted(id, _) = &input {
            self.responses.remove(id);
        }
        self.node.handle(self.clock.local(now), input);
        std::iter::from_fn(|| self.node.poll()).collect()
    }
}

impl Cluster {
    pub(super) fn process(&mut self, node: usize) -> &mut Process {
        self.machines[node].process.as_mut().expect("it is running")
    }

    pub(super) fn handle(&mut self, node: usize, message: Message) {
        match message {
            Message::Input(input) => self.submit(node, input),
            Message::Wake => self.wake(node),
            Message::Idle => self.finish_turn(node),
            Message::Second => self.every_second(node),
            Message::Packet(packet) => self.receive(node, packet),
            Message::Probed(due, probed) => self.finish_probe(node, due, probed),
            Message::Deliver(message) => self.deliver(node, &message),
            Message::Committed => self.committed(node),
            Message::CheckDisk => self.check_disk(node),
            Message::Requests(effect) => self.queue_requests(node, effect),
            Message::Ping(effect, second) => self.ping(node, effect, second),
            Message::Terminate => self.terminate(node),
            Message::Exit(exit) => self.exit(node, exit),
        }
    }

    /// Passes an input to the node as soon as its event loop is idle.
    pub(super) fn submit(&mut self, node: usize, input: Input) {
        let now = self.now;
        let process = self.process(node);
        if process.turn.is_none() && process.busy_until <= now {
            return self.feed(node, input);
        }
        match &input {
            Input::Received(from, way, bytes) if is_urgent(bytes) => {
                let from = *from;
                let way = *way;
                let busy_for = now.since(process.busy_since);
                let response = process.responder.and_then(|it| it.respond(busy_for, bytes));
                process.queue.insert(process.urgent, input);
                process.urgent += 1;
                if let Some(response) = response {
                    self.transmit(node, from, way, response);
                }
            }
            _ => process.queue.push_back(input),
        }
        self.await_idle(node);
    }

    fn await_idle(&mut self, node: usize) {
        let process = self.process(node);
        if process.turn.is_none() {
            process.turn = Some(Vec::new());
            let at = process.busy_until;
            self.send_at(at, node, Message::Idle);
        }
    }

    fn feed(&mut self, node: usize, input: Input) {
        let input = match input {
            Input::Alerting(_) => self.changed_plan(node).map(Input::Alerting),
            other => Some(other),
        };
        let Some(input) = input.and_then(|input| self.distort_input(node, input)) else {
            return;
        };

        let now = self.now;
        let mut work = cost::of_input(&input);
        let process = self.process(node);
        (process.busy_since, process.responder) = (now, process.node.responder());
        let outputs = process.handle(now, input);
        work += outputs.iter().map(cost::of_output).sum();

        work *= self.env.nodes[node].0.slowness;
        let longest = &mut self.record.nodes[node].longest_turn;
        *longest = work.max(*longest);
        let process = self.process(node);
        process.busy_until = now + work;
        process.idle_ticks *= u32::from(outputs.is_empty());

        if work < NOTICEABLE {
            return self.execute_all(node, outputs);
        }
        self.await_idle(node);
        self.process(node).turn = Some(outputs);
    }

    fn finish_turn(&mut self, node: usize) {
        // Leave `turn` as `Some` while the outputs are executed, so that `submit` queues the inputs which
        // those outputs cause.
        let outputs = self.process(node).turn.replace(Vec::new());
        self.execute_all(node, outputs.unwrap_or_default());
        let process = self.process(node);
        process.turn = None;
        if let Some(input) = process.queue.pop_front() {
            process.urgent = process.urgent.saturating_sub(1);
            self.feed(node, input);
        }
        let process = self.process(node);
        if process.queue.is_empty() {
            process.queue.shrink_to(64);
        } else {
            self.await_idle(node);
        }
    }

    /// Shuts the process down cleanly: saves what the node and the uptime history still hold in memory.
    pub(super) fn shut_down(&mut self, node: usize) {
        let now = self.now;
        let process = self.process(node);
        let mut outputs = process.turn.replace(Vec::new()).unwrap_or_default();
        outputs.extend(process.handle(now, Input::Stop));
        // A stopping agent cancels the notifications that it has not sent yet, and waits `FLUSH` for the
        // responses to the others. Report those outcomes to the node.
        for (id, (due, answer)) in std::mem::take(&mut process.responses) {
            if due <= now + FLUSH || matches!(answer, Answer::Refused(_)) {
                outputs.extend(process.handle(now, Input::Alerted(id, answer)));
            }
        }
        self.execute_all(node, outputs);
        self.save_history(node);
        self.machines[node].disk.flush();
    }

    pub(super) fn execute_all(&mut self, node: usize, outputs: Vec<Output>) {
        for output in outputs {
            if let Some(output) = self.distort_output(node, output) {
                self.note_history(node, &output);
                self.execute(node, output);
            }
        }
        self.update_history(node, false);
    }

    fn execute(&mut self, node: usize, output: Output) {
        let now = self.now;
        let process = self.machines[node].process.as_mut();
        let process = process.expect("it is running");
        let local = process.clock.local(now);
        if let Output::Probe(check) | Output::Heartbeat(check, _) = &output
            && let Some(check) = process.checks.get_mut(&check.slot)
        {
            check.deadline = local + check.definition.timeout;
        }

        match output {
            Output::Probe(check) => self.start_probe(node, check),
            Output::Heartbeat(check, outcome) => self.evaluate_job(node, check, *outcome),
            Output::Define(slot, definition, _) => {
                let target = self.env.target(split_zone(&definition.name).0);
                let check = Check {
                    target: target.expect("only the scenario defines targets"),
                    deadline: local + definition.timeout,
                    checked: process.checks.get(&slot).and_then(|it| it.checked),
                    passed: process.checks.get(&slot).and_then(|it| it.passed),
                    is_inconclusive: false,
                    definition,
                };
                process.checks.insert(slot, check);
            }
            Output::Undefine(slot) => drop(process.checks.remove(&slot)),
            Output::Judged(slot, result) => {
                if let Some(check) = process.checks.get_mut(&slot) {
                    check.is_inconclusive = matches!(result, CheckResult::Inconclusive(_));
                    if !check.is_inconclusive {
                        check.checked = Some(local.min(check.deadline));
                    }
                    if result == CheckResult::Passed {
                        check.passed = check.checked;
                    }
                }
            }
            Output::Persist { batch, writes } => self.commit(node, batch, writes),
            Output::Send(to, way, bytes) => self.transmit(node, to, way, bytes),
            Output::Alert(message) => {
                let unsent = (now, Answer::Refused("cancelled".into()));
                process.responses.insert(message.id, unsent);
                let latency = Duration::from_millis(5) + self.up_to(Duration::from_millis(100));
                self.send_at(now + latency, node, Message::Deliver(message));
            }
            Output::Connect(dial) => self.test_connection(node, dial),
            Output::Paths(_) => {}
            Output::Answer(request, answer) => self.answered(node, request, answer),
            Output::ReadFile => {
                let file = self.read_file(node);
                let cause = Cause::Wanted;
                self.submit(node, Input::Load(File { cause, ..file }));
            }
            Output::RecentResultsWanted(query, _) => {
                self.submit(node, Input::RecentResults(query, Box::default()))
            }
            Output::Refused { .. } => self.send_at(now, node, Message::Exit(Exit::NameTaken)),
            Output::Left => self.send_at(now, node, Message::Exit(Exit::Stopped)),
            Output::RestoredEvents(version, events) => {
                let last = events.last().map_or(version.seq, |it| it.transition.seq);
                let boot = self.record.nodes[node].boots.last_mut();
                boot.expect("it is running").cursor = (version.origin.0, last);
            }
            Output::View(_) => self.read_view(node),
            Output::Event(event) | Output::ZoneEvent(event) => self.read_event(node, &event),
            Output::AlertStatus(alert_status) => self.read_alert_status(node, alert_status),
            Output::Log(log_event) => self.read_log_event(node, &log_event),
            Output::Item(id, item) => self.apply_item(node, &id, item.as_deref()),
            Output::Journal(id, record) => process.journal.set(id, record),
            Output::Overall(..) | Output::Posted(..) => {}
            Output::Loaded(_)
            | Output::Section(..)
            | Output::StatsResponse(..)
            | Output::Warned(..) => {}
        }
    }

    fn every_second(&mut self, node: usize) {
        self.send_at(self.now + Duration::from_secs(1), node, Message::Second);
        if self.env.is(Action::Overload, node, self.now) {
            self.submit(node, Input::RequestsRefused);
        }
        self.submit(node, Input::WallClock(self.wall(node)));
        self.report_faults(node);
        self.update_history(node, true);
        self.call_switch(node);
        self.poll_api(node);
    }

    /// Notifies the node when a subsystem starts or stops failing. Only subsystems that a step of the
    /// scenario breaks are reported.
    fn report_faults(&mut self, node: usize) {
        let now = self.now;
        let env = Rc::clone(&self.env);
        for effect in env.effects_on(Subject::Node, node) {
            let action = effect.step.action;
            let process = self.process(node);
            let (fault, is_failing) = match action {
                Action::FullDisk | Action::SlowDisk => {
                    let is_full = env.is(Action::FullDisk, node, now);
                    (Fault::Disk, is_full || process.commits.is_hung)
                }
                Action::BadReload => (Fault::Reload, env.is(action, node, now)),
                // Report discovery and secret faults only once the node is ready. Before that, the node does
                // not know which discovery lists and secret files it needs.
                _ if !process.is_ready() => continue,
                Action::BadList => (Fault::Discovery, env.is(action, node, now)),
                Action::LostSecret => (Fault::Secret, env.is(action, node, now)),
                _ => continue,
            };

            if process.faults.insert(fault, is_failing) != Some(is_failing) {
                self.submit(
                    node,
                    Input::Fault(fault, is_failing.then(|| format!("error on {node}").into())),
                );
            }
        }
    }

    fn wake(&mut self, node: usize) {
        let now = self.now;
        let process = self.process(node);
        if process.wake_at.is_none_or(|at| at > now) {
            return;
        }
        process.wake_at = None;

        let local = process.clock.local(now);
        let is_due = |deadline: Option<Time>| deadline.is_some_and(|due| due <= local);
        let is_router_due = is_due(process.router.as_ref().and_then(Router::deadline));
        // Send a tick only to an idle event loop. In a busy loop, the next input runs the node's due timers.
        if process.turn.is_none() && is_due(process.node.deadline()) {
            self.submit(node, Input::Tick);
            let process = self.process(node);
            process.idle_ticks =
                (process.idle_ticks + 1) * u32::from(is_due(process.node.deadline()));
            if process.idle_ticks > SPINS {
                self.record.nodes[node].spins.get_or_insert(now);
            }
        }

        if is_router_due {
            self.route(node, links::Input::Tick);
        }
        self.tick_history(node);
    }

    pub(super) fn schedule_wake(&mut self, node: usize) {
        let Some(process) = &mut self.machines[node].process else {
            return;
        };
        let router = process.router.as_ref().and_then(Router::deadline);
        let history = process.uptimes.as_ref().and_then(Uptimes::deadline);
        let deadlines = [process.node.deadline(), router, history];
        let Some(due) = deadlines.into_iter().flatten().min() else {
            return;
        };
        let at = process.clock.true_time(due).max(self.now + TICK);
        if process.wake_at.is_none_or(|earlier| at < earlier) {
            process.wake_at = Some(at);
            self.send_at(at, node, Message::Wake);
        }
    }
}
