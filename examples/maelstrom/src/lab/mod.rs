//! The harness: clients, network, faults and history as one state machine.
//!
//! It replaces Maelstrom, so every message of a node passes through it. It is pure like the nodes,
//! so the same lab runs in virtual time and with real processes. Call [`Lab::handle`], deliver the
//! output of [`Lab::poll`], and tick at [`Lab::deadline`] until [`Lab::is_finished`]. The phases
//! are Maelstrom's: `init`, `topology`, operations, healing, a pause and one final read of each
//! node.

mod clients;
mod draw;
mod history;
mod nemesis;
mod network;
mod plan;

use std::collections::VecDeque;

use base::{Rng, Time};
use serde_json::json;

pub use self::history::{History, Operation, Outcome, Request, Step, Watched};
pub use self::network::Traffic;
pub use self::plan::{Latency, Plan, PlanError, Shape, Workload};

use self::clients::{Clients, grid};
use self::nemesis::Nemesis;
use self::network::{Between, Network};
use crate::message::Message;

/// What happens to a lab.
#[derive(Clone, Debug, PartialEq)]
pub enum Input {
    /// The deadline has come.
    Tick,
    /// This node sent this message.
    Received(usize, Message),
    /// This node violated the protocol, for example by exiting early.
    Failed(usize, String),
}

/// What a lab wants done.
#[derive(Clone, Debug, PartialEq)]
pub enum Output {
    /// Give this node this message, now.
    Deliver(usize, Message),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Nothing was sent yet.
    New,
    /// Waits for the responses to `init`, until the timeout.
    Init(Time),
    /// Waits for the responses to `topology`. Only for broadcast.
    Topology(Time),
    /// Operations are started until then.
    Work(Time),
    /// Operations end, the network is whole; until then.
    Recover(Time),
    /// The final reads are out; until then.
    Final(Time),
    Finished,
}

/// One run.
#[derive(Debug)]
pub struct Lab {
    plan: Plan,
    rng: Rng,
    names: Vec<String>,
    phase: Phase,
    /// The nodes that have not responded to `init` or `topology` yet.
    awaited: Vec<bool>,
    network: Network,
    nemesis: Nemesis,
    clients: Clients,
    history: History,
    out: VecDeque<Output>,
}

impl Lab {
    /// A lab that begins with its first [`Input::Tick`].
    ///
    /// # Errors
    /// When the plan can't be carried out.
    pub fn new(plan: Plan) -> Result<Self, PlanError> {
        let plan = plan.checked()?;
        Ok(Self {
            rng: Rng::new(plan.seed),
            names: (0..plan.nodes).map(|i| format!("n{i}")).collect(),
            phase: Phase::New,
            awaited: Vec::new(),
            network: Network::new(plan.latency, plan.loss_percent),
            nemesis: Nemesis::new(plan.partition_every),
            clients: Clients::new(&plan),
            history: History::default(),
            out: VecDeque::new(),
            plan,
        })
    }

    /// Handles an input.
    pub fn handle(&mut self, now: Time, input: Input) {
        match input {
            Input::Tick => {}
            Input::Received(node, message) => self.on_message(now, node, message),
            Input::Failed(node, why) => self.history.violation(format!("n{node} {why}")),
        }
        loop {
            self.advance(now);
            self.work(now);
            let Some(message) = self.network.arrived(now) else {
                break;
            };
            self.arrived(now, message);
        }
    }

    /// What to deliver next; drain until `None` after every [`Self::handle`].
    pub fn poll(&mut self) -> Option<Output> {
        self.out.pop_front()
    }

    /// When [`Input::Tick`] is due.
    #[must_use]
    pub fn deadline(&self) -> Option<Time> {
        let phase = match self.phase {
            Phase::New => Some(Time::ZERO),
            Phase::Init(until)
            | Phase::Topology(until)
            | Phase::Work(until)
            | Phase::Recover(until)
            | Phase::Final(until) => Some(until),
            Phase::Finished => return None,
        };
        let others = [
            self.network.next(),
            self.nemesis.next(),
            self.clients
                .next(matches!(self.phase, Phase::Work(_)), self.is_watching()),
        ];
        others.into_iter().chain([phase]).flatten().min()
    }

    /// Whether all is done; [`Self::into_history`] then has it.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.phase == Phase::Finished
    }

    /// The plan.
    #[must_use]
    pub const fn plan(&self) -> &Plan {
        &self.plan
    }

    /// What was seen.
    #[must_use]
    pub fn into_history(mut self) -> History {
        self.history.servers = self.network.servers;
        self.history.clients = self.network.clients;
        self.history
    }

    /// A node's message enters the network, if it may.
    fn on_message(&mut self, now: Time, node: usize, message: Message) {
        let is_own = self.names.get(node) == Some(&message.src);
        if !is_own {
            let Message { src, dest, .. } = &message;
            let text = format!("n{node} sent a message as {src:?} to {dest:?}");
            return self.history.violation(text);
        }
        let between = if self.names.contains(&message.dest) {
            Between::Servers
        } else if message.dest.starts_with('w') {
            Between::Observer
        } else if message.dest.starts_with('c') {
            Between::Client
        } else {
            let text = format!(
                "n{node} sent a message to {:?}, which does not exist",
                message.dest
            );
            return self.history.violation(text);
        };
        self.network.send(now, message, between, &mut self.rng);
    }

    fn arrived(&mut self, now: Time, message: Message) {
        if let Some(node) = self.names.iter().position(|name| *name == message.dest) {
            self.out.push_back(Output::Deliver(node, message));
            return;
        }
        let from = self.names.iter().position(|name| *name == message.src);
        let from = from.expect("only nodes write to clients, and `on_message` knows them");
        if message.dest == "c0" {
            self.set_up(from, &message);
        } else {
            self.clients
                .on_response(now, from, &message, &mut self.history);
        }
    }

    /// An answer to `init` or `topology`.
    fn set_up(&mut self, node: usize, message: &Message) {
        let expected = match self.phase {
            Phase::Init(_) => "init_ok",
            Phase::Topology(_) => "topology_ok",
            Phase::New | Phase::Work(_) | Phase::Recover(_) | Phase::Final(_) | Phase::Finished => {
                return;
            }
        };
        if message.kind() == expected {
            self.awaited[node] = false;
        } else {
            let body = serde_json::to_string(&message.body).unwrap_or_default();
            let text = format!("n{node} did not answer {expected} but {body}");
            self.history.violation(text);
        }
    }

    /// Goes on to the next phase when this one is over.
    fn advance(&mut self, now: Time) {
        match self.phase {
            Phase::New => {
                self.request_all(now, |names, i| {
                    json!({"type": "init", "msg_id": 1, "node_id": names[i], "node_ids": names})
                });
                self.phase = Phase::Init(now + self.plan.timeout * 2);
            }
            Phase::Init(until) | Phase::Topology(until) => self.set_up_over(now, until),
            Phase::Work(until) if now >= until => {
                self.nemesis.stop();
                self.network.set_cut(nemesis::Cut::new());
                let recovered = now + self.plan.recovery;
                self.phase = if self.has_final_reads() {
                    Phase::Recover(recovered)
                } else {
                    Phase::Recover(now + self.plan.timeout)
                };
            }
            Phase::Recover(until) => {
                let is_over = !self.has_final_reads() && self.clients.are_idle();
                if now >= until || is_over {
                    if self.has_final_reads() {
                        self.final_reads(now);
                        self.phase = Phase::Final(now + self.plan.timeout);
                    } else {
                        self.finish(now);
                    }
                }
            }
            Phase::Final(until) if now >= until || self.clients.are_idle() => self.finish(now),
            Phase::Work(_) | Phase::Final(_) | Phase::Finished => {}
        }
    }

    const fn is_watching(&self) -> bool {
        matches!(self.phase, Phase::Work(_) | Phase::Recover(_))
    }

    const fn has_final_reads(&self) -> bool {
        self.plan.workload.is_set() || self.plan.workload.is_counter()
    }

    fn finish(&mut self, now: Time) {
        self.clients.give_up(now, &mut self.history);
        self.phase = Phase::Finished;
    }

    fn set_up_over(&mut self, now: Time, until: Time) {
        let silent: Vec<usize> = (0..self.names.len()).filter(|i| self.awaited[*i]).collect();
        if !silent.is_empty() && now < until {
            return;
        }

        let is_init = matches!(self.phase, Phase::Init(_));
        let what = if is_init { "init" } else { "topology" };
        for node in &silent {
            self.history
                .violation(format!("n{node} did not answer {what}"));
        }

        if !silent.is_empty() {
            self.phase = Phase::Finished;
        } else if is_init && self.plan.workload == Workload::Broadcast {
            let topology = grid(&self.names);
            self.request_all(
                now,
                |_, _| json!({"type": "topology", "msg_id": 2, "topology": topology}),
            );
            self.phase = Phase::Topology(now + self.plan.timeout * 2);
        } else {
            self.nemesis.start(now, &mut self.rng);
            self.clients.start(now, &mut self.rng);
            self.phase = Phase::Work(now + self.plan.time_limit);
        }
    }

    fn request_all(&mut self, now: Time, body: impl Fn(&[String], usize) -> serde_json::Value) {
        self.awaited = vec![true; self.names.len()];
        for i in 0..self.names.len() {
            let message = Message::new("c0", &self.names[i], body(&self.names, i));
            self.network
                .send(now, message, Between::Client, &mut self.rng);
        }
    }

    /// Starts the operations and faults that are due.
    fn work(&mut self, now: Time) {
        if matches!(self.phase, Phase::Work(_)) {
            let is_whole = self.network.is_whole();
            if let Some(cut) = self.nemesis.step(now, is_whole, &self.names, &mut self.rng) {
                self.history.cuts += u64::from(!cut.is_empty());
                self.network.set_cut(cut);
            }
            while let Some(message) =
                self.clients
                    .next_request(now, &mut self.rng, &mut self.history)
            {
                self.network
                    .send(now, message, Between::Client, &mut self.rng);
            }
        }
        self.clients.time_out(now, &mut self.history);
        while let Some(message) = self.clients.watch(now, self.is_watching()) {
            self.network
                .send(now, message, Between::Observer, &mut self.rng);
        }
    }

    fn final_reads(&mut self, now: Time) {
        self.clients.give_up(now, &mut self.history);
        for node in 0..self.names.len() {
            let message = self.clients.final_read(now, node, &mut self.history);
            self.network
                .send(now, message, Between::Client, &mut self.rng);
        }
    }
}
