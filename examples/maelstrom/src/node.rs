//! One node of a lab: Maelstrom's requests in, answers and gossip out.
//!
//! The node is pure. Call [`Node::handle`], then [`Node::poll`] until `None`, and tick at
//! [`Node::deadline`]. This module implements the protocol. [`crate::replica`] replicates sets and
//! counters, and [`crate::ordered`] registers and transactions.

use std::collections::VecDeque;

use base::{Origin, Rng, Time, Version, hash64};
use serde_json::json;

use crate::Workload;
use crate::message::{Body, Code, Message, Refusal, field, object};
use crate::ordered::Ordered;
use crate::replica::Replica;
use crate::tuning::Tuning;

/// The settings of a node. The rest arrives with `init`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setup {
    /// What `add` and `read` mean. The other requests are answered in every lab.
    pub workload: Workload,
    /// How the store spreads news.
    pub tuning: Tuning,
    /// All randomness comes from here; must differ between boots, for ids are drawn from it.
    pub seed: u64,
}

/// What happens to a node.
#[derive(Clone, Debug, PartialEq)]
pub enum Input {
    /// The deadline has come.
    Tick,
    /// A message came.
    Received(Message),
}

/// One node.
#[derive(Debug)]
pub struct Node {
    setup: Setup,
    named: Option<Named>,
    out: VecDeque<Message>,
    ignored: u64,
}

/// What a node is once `init` has given it its name.
#[derive(Debug)]
struct Named {
    ids: Ids,
    copy: Copy,
}

/// A node's copy of the shared data.
#[derive(Debug)]
enum Copy {
    /// It takes writes, and the others learn of them.
    Own(Box<Replica>),
    /// All take the same writes in the same order.
    Common(Box<Ordered>),
}

impl Copy {
    fn tick(&mut self, now: Time) {
        match self {
            Self::Own(replica) => replica.tick(now),
            Self::Common(ordered) => ordered.tick(now),
        }
    }

    fn deadline(&self) -> Option<Time> {
        match self {
            Self::Own(replica) => replica.deadline(),
            Self::Common(ordered) => Some(ordered.deadline()),
        }
    }

    fn received(&mut self, now: Time, message: &Message) -> bool {
        match self {
            Self::Own(replica) => message.kind() == "store" && replica.received(now, message),
            Self::Common(ordered) => ordered.received(now, message),
        }
    }

    fn drain(&mut self, now: Time, out: &mut VecDeque<Message>) {
        match self {
            Self::Own(replica) => replica.drain(now, out),
            Self::Common(ordered) => ordered.drain(out),
        }
    }
}

/// Generates unique ids from a random origin, like a store's, and a counter.
#[derive(Debug)]
struct Ids(Version);

impl Ids {
    fn next(&mut self) -> String {
        self.0.seq += 1;
        self.0.to_string()
    }
}

impl Node {
    /// A node that waits for its `init`.
    #[must_use]
    pub const fn new(setup: Setup) -> Self {
        Self {
            setup,
            named: None,
            out: VecDeque::new(),
            ignored: 0,
        }
    }

    /// Handles an input. It never fails or blocks.
    pub fn handle(&mut self, now: Time, input: Input) {
        match input {
            Input::Tick => {
                if let Some(named) = &mut self.named {
                    named.copy.tick(now);
                }
            }
            Input::Received(message) => self.on_message(now, &message),
        }
        if let Some(named) = &mut self.named {
            named.copy.drain(now, &mut self.out);
        }
    }

    /// What is to be sent next; drain until `None` after every [`Self::handle`].
    pub fn poll(&mut self) -> Option<Message> {
        self.out.pop_front()
    }

    /// When [`Input::Tick`] is due.
    #[must_use]
    pub fn deadline(&self) -> Option<Time> {
        self.named.as_ref().and_then(|n| n.copy.deadline())
    }

    /// How many messages were dropped because they answer nothing, or are no gossip of ours.
    #[must_use]
    pub const fn ignored(&self) -> u64 {
        self.ignored
    }

    fn on_message(&mut self, now: Time, message: &Message) {
        if message.kind() == "store" || self.is_of_another(message) {
            let taken = self
                .named
                .as_mut()
                .is_some_and(|named| named.copy.received(now, message));
            self.ignored += u64::from(!taken);
            return;
        }
        if message.body.contains_key("in_reply_to") {
            self.ignored += 1;
            return;
        }
        match self.on_request(now, message) {
            Ok(Some(body)) => self.out.push_back(message.answer(body)),
            // The answer comes when the others agree.
            Ok(None) => {}
            Err(refusal) => self.out.push_back(message.refuse(refusal)),
        }
    }

    /// Whether this is a Raft message from another node. Clients are named `c1` and so on.
    fn is_of_another(&self, message: &Message) -> bool {
        self.setup.workload.is_ordered() && message.src.starts_with('n')
    }

    fn on_request(&mut self, now: Time, message: &Message) -> Result<Option<Body>, Refusal> {
        if message.kind() == "init" {
            return self.init(now, message).map(Some);
        }
        let Some(named) = &mut self.named else {
            let text = "this node has had no init yet".to_owned();
            return Err((Code::TEMPORARILY_UNAVAILABLE, text));
        };

        let replica = match (&mut named.copy, message.kind()) {
            (_, "echo") => {
                let echo = field(message, "echo")?;
                return Ok(Some(object(json!({"type": "echo_ok", "echo": echo}))));
            }
            (_, "generate") => {
                let id = named.ids.next();
                return Ok(Some(object(json!({"type": "generate_ok", "id": id}))));
            }
            (Copy::Common(ordered), _) => return ordered.submit(now, message).map(|()| None),
            (Copy::Own(replica), _) => replica,
        };

        let workload = self.setup.workload;
        let answer = match message.kind() {
            // The store gossips among all nodes; the graph that is offered is not needed.
            "topology" => object(json!({"type": "topology_ok"})),
            "broadcast" => {
                let element = field(message, "message")?;
                replica.insert(now, element);
                object(json!({"type": "broadcast_ok"}))
            }
            "add" => add(replica, now, workload, message)?,
            "read" => read(replica, workload),
            other => {
                let text = format!("no request is named {other:?}");
                return Err((Code::NOT_SUPPORTED, text));
            }
        };
        Ok(Some(answer))
    }

    fn init(&mut self, now: Time, message: &Message) -> Result<Body, Refusal> {
        if self.named.is_some() {
            let text = "this node has had its init".to_owned();
            return Err((Code::PRECONDITION_FAILED, text));
        }

        let malformed = |text: &str| (Code::MALFORMED_REQUEST, text.to_owned());
        let me = message
            .text("node_id")
            .ok_or_else(|| malformed("init names no node_id"))?;
        let names: Option<Vec<String>> = field(message, "node_ids")?
            .as_array()
            .and_then(|all| all.iter().map(|n| n.as_str().map(str::to_owned)).collect());
        let names = names.ok_or_else(|| malformed("node_ids is no list of names"))?;

        // Two nodes that were given the same seed still draw different origins.
        let mut rng = Rng::new(self.setup.seed ^ hash64(me.as_bytes()));
        let ids = Ids(Version {
            origin: Origin(rng.word()),
            seq: 0,
        });
        let copy = if self.setup.workload.is_ordered() {
            let rng = Rng::new(rng.word());
            Copy::Common(Box::new(Ordered::new(now, me, &names, rng)))
        } else {
            let replica = Replica::new(now, me, names, self.setup.tuning, &mut rng);
            Copy::Own(Box::new(
                replica.map_err(|text| (Code::MALFORMED_REQUEST, text))?,
            ))
        };

        self.named = Some(Named { ids, copy });
        Ok(object(json!({"type": "init_ok"})))
    }
}

fn add(
    replica: &mut Replica,
    now: Time,
    workload: Workload,
    message: &Message,
) -> Result<Body, Refusal> {
    let malformed = |text: String| (Code::MALFORMED_REQUEST, text);
    if !workload.is_counter() {
        replica.insert(now, field(message, "element")?);
        return Ok(object(json!({"type": "add_ok"})));
    }

    let delta = field(message, "delta")?;
    let delta = delta
        .as_i64()
        .ok_or_else(|| malformed(format!("delta {delta} is no integer")))?;
    if delta < 0 && workload == Workload::GCounter {
        return Err(malformed(format!(
            "delta is {delta}; a g-counter only grows"
        )));
    }

    replica
        .count(now, delta)
        .map_err(|text| (Code::PRECONDITION_FAILED, text))?;
    Ok(object(json!({"type": "add_ok"})))
}

fn read(replica: &Replica, workload: Workload) -> Body {
    object(match workload {
        Workload::GCounter | Workload::PnCounter => {
            json!({"type": "read_ok", "value": replica.sum()})
        }
        Workload::GSet => json!({"type": "read_ok", "value": replica.elements()}),
        _ => json!({"type": "read_ok", "messages": replica.elements()}),
    })
}
