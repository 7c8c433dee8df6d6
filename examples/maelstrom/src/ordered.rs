//! Linearizable keys: registers for `lin-kv`, and lists for `txn-list-append`.
//!
//! A request becomes one or two operations on the state machine of rebalanser's log
//! ([`registry::State`]). Every node applies them in the order of [`crate::agreement`], and the
//! node that received the request then responds. A conditional write first reads, and then writes
//! only if the values are unchanged.

use std::collections::{BTreeMap, VecDeque};

use base::{Duration, Rng, Time};
use registry::{Change, Compare, Entry, Op, Reply, Revision, State};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::agreement::{Agreement, Proposal};
use crate::message::{Body, Code, Message, Refusal, field, object};

/// A request is dropped after this time. Maelstrom's clients give up after half of it.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// An operation in the replicated log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Command {
    /// Reads the keys with this prefix.
    Read(String),
    /// Writes `put` if the revisions in `seen` are unchanged. Revision 0 means absent.
    Write {
        seen: BTreeMap<String, u64>,
        put: BTreeMap<String, String>,
    },
}

impl Command {
    fn op(&self) -> Op {
        match self {
            Self::Read(prefix) => Op::Read {
                prefix: prefix.as_str().into(),
            },
            Self::Write { seen, put } => {
                let compare = |(key, revision): (&String, &u64)| match revision {
                    0 => Compare::Absent(key.as_str().into()),
                    _ => Compare::Unchanged(key.as_str().into(), Revision(*revision)),
                };
                let change = |(key, value): (&String, &String)| {
                    Change::Put(key.as_str().into(), value.as_bytes().into())
                };
                Op::Write {
                    compares: seen.iter().map(compare).collect(),
                    changes: put.iter().map(change).collect(),
                }
            }
        }
    }
}

/// A request that waits for a commit.
#[derive(Debug)]
struct Pending {
    message: Message,
    since: Time,
    /// The response to send once the write has committed.
    answer: Option<Body>,
}

/// One node's copy of all keys.
#[derive(Debug)]
pub(crate) struct Ordered {
    me: String,
    agreement: Agreement<Command>,
    state: State,
    pending: BTreeMap<u64, Pending>,
    count: u64,
    answers: VecDeque<Message>,
}

/// The step that follows a read.
enum Next {
    Answer(Body),
    /// A write, and the response after it.
    Write(Command, Body),
}

impl Ordered {
    pub(crate) fn new(now: Time, me: &str, names: &[String], rng: Rng) -> Self {
        Self {
            me: me.to_owned(),
            agreement: Agreement::new(now, me, names, rng),
            state: State::new(),
            pending: BTreeMap::new(),
            count: 0,
            answers: VecDeque::new(),
        }
    }

    pub(crate) const fn deadline(&self) -> Time {
        self.agreement.deadline()
    }

    pub(crate) fn tick(&mut self, now: Time) {
        self.pending
            .retain(|_, pending| now.since(pending.since) < REQUEST_TIMEOUT);
        self.agreement.tick(now);
    }

    /// Handles another node's message. Returns false if it is not a Raft message from a peer.
    pub(crate) fn received(&mut self, now: Time, message: &Message) -> bool {
        self.agreement.received(now, message)
    }

    /// Submits a client's request. The response follows when it has committed.
    pub(crate) fn submit(&mut self, now: Time, message: &Message) -> Result<(), Refusal> {
        let first = match message.kind() {
            "read" | "cas" => Command::Read(key(field(message, "key")?)),
            "write" => Command::Write {
                seen: BTreeMap::new(),
                put: [(
                    key(field(message, "key")?),
                    field(message, "value")?.to_string(),
                )]
                .into(),
            },
            "txn" => {
                steps(message)?;
                Command::Read(String::new())
            }
            other => {
                return Err((
                    Code::NOT_SUPPORTED,
                    format!("no request is named {other:?}"),
                ));
            }
        };

        let written = matches!(first, Command::Write { .. });
        let pending = Pending {
            message: message.clone(),
            since: now,
            answer: written.then(|| object(json!({"type": "write_ok"}))),
        };
        self.propose(first, pending).map_err(|_| no_leader())
    }

    /// Returns the request if the proposal is rejected.
    fn propose(&mut self, command: Command, pending: Pending) -> Result<(), Pending> {
        self.count += 1;
        let (by, number) = (self.me.clone(), self.count);
        let proposal = Proposal {
            by,
            number,
            command,
        };
        if !self.agreement.propose(proposal) {
            return Err(pending);
        }
        self.pending.insert(number, pending);
        Ok(())
    }

    /// Applies the committed operations, and adds the outgoing messages to `out`.
    pub(crate) fn drain(&mut self, out: &mut VecDeque<Message>) {
        while let Some(proposal) = self.agreement.next_committed() {
            let (reply, _) = self.state.apply(&proposal.command.op());
            if proposal.by == self.me
                && let Some(pending) = self.pending.remove(&proposal.number)
            {
                self.resume(pending, &reply);
            }
        }
        out.append(&mut self.answers);
        out.extend(std::iter::from_fn(|| self.agreement.poll()));
    }

    fn resume(&mut self, mut pending: Pending, reply: &Reply) {
        let next = match reply {
            Reply::Written(_) => Ok(Next::Answer(pending.answer.take().unwrap_or_default())),
            Reply::Entries { entries, .. } => next(&pending.message, entries),
            // A concurrent write came first, so retry from the read.
            Reply::Refused { .. } => {
                let again = match pending.message.kind() {
                    "cas" => field(&pending.message, "key").map_or_else(|_| String::new(), key),
                    _ => String::new(),
                };
                return self.propose_or_refuse(Command::Read(again), pending);
            }
        };
        match next {
            Ok(Next::Answer(body)) => self.answers.push_back(pending.message.answer(body)),
            Ok(Next::Write(command, body)) => {
                pending.answer = Some(body);
                self.propose_or_refuse(command, pending);
            }
            Err(refusal) => self.refuse(&pending.message, refusal),
        }
    }

    fn propose_or_refuse(&mut self, command: Command, pending: Pending) {
        if let Err(pending) = self.propose(command, pending) {
            self.refuse(&pending.message, no_leader());
        }
    }

    fn refuse(&mut self, message: &Message, refusal: Refusal) {
        self.answers.push_back(message.refuse(refusal));
    }
}

fn no_leader() -> Refusal {
    let text = "no node leads, and enough requests wait for one; nothing has happened".to_owned();
    (Code::TEMPORARILY_UNAVAILABLE, text)
}

/// The slash ensures that no key is a prefix of another.
fn key(name: &Value) -> String {
    format!("{name}/")
}

fn stored(entry: &Entry) -> Value {
    serde_json::from_slice(&entry.value).unwrap_or_default()
}

/// Decides the response or the write for a request, given the entries that it read.
fn next(message: &Message, entries: &[Entry]) -> Result<Next, Refusal> {
    if message.kind() == "txn" {
        return transact(message, entries);
    }

    let name = field(message, "key")?;
    let Some(entry) = entries.first() else {
        let text = format!("key {name} does not exist");
        return Err((Code::KEY_DOES_NOT_EXIST, text));
    };
    let value = stored(entry);
    if message.kind() == "read" {
        return Ok(Next::Answer(object(
            json!({"type": "read_ok", "value": value}),
        )));
    }

    let (from, to) = (field(message, "from")?, field(message, "to")?);
    if value != *from {
        let text = format!("{name} is {value}, not {from}");
        return Err((Code::PRECONDITION_FAILED, text));
    }

    let write = Command::Write {
        seen: [(key(name), entry.revision.0)].into(),
        put: [(key(name), to.to_string())].into(),
    };
    Ok(Next::Write(write, object(json!({"type": "cas_ok"}))))
}

/// Whether the step appends, its key and its value.
type Step<'a> = (bool, &'a Value, &'a Value);

fn steps(message: &Message) -> Result<Vec<Step<'_>>, Refusal> {
    let all = field(message, "txn")?.as_array();
    let step = |step: &'_ Value| -> Option<bool> {
        match (step.get(0)?.as_str()?, step.as_array()?.len()) {
            ("append", 3) => Some(true),
            ("r", 3) => Some(false),
            _ => None,
        }
    };
    let steps = all.and_then(|all| {
        all.iter()
            .map(|each| Some((step(each)?, &each[1], &each[2])))
            .collect()
    });
    let text = "txn is no list of [\"r\", key, null] and [\"append\", key, value]".to_owned();
    steps.ok_or((Code::MALFORMED_REQUEST, text))
}

/// Evaluates all steps on one snapshot of the lists.
fn transact(message: &Message, entries: &[Entry]) -> Result<Next, Refusal> {
    let mut lists: BTreeMap<String, (u64, Value)> = entries
        .iter()
        .map(|entry| (entry.key.to_string(), (entry.revision.0, stored(entry))))
        .collect();
    let (mut seen, mut put, mut done) = (BTreeMap::new(), BTreeMap::new(), Vec::new());
    for (appends, name, value) in steps(message)? {
        let key = key(name);
        let (revision, list) = lists.entry(key.clone()).or_default();
        // Keys that are only read must be unchanged too, or write skew is possible.
        seen.insert(key.clone(), *revision);
        if !appends {
            done.push(json!(["r", name, list]));
            continue;
        }

        match list.as_array_mut() {
            Some(list) => list.push(value.clone()),
            None => *list = json!([value]),
        }
        put.insert(key, list.to_string());
        done.push(json!(["append", name, value]));
    }

    let answer = object(json!({"type": "txn_ok", "txn": done}));
    if put.is_empty() {
        return Ok(Next::Answer(answer));
    }
    Ok(Next::Write(Command::Write { seen, put }, answer))
}
