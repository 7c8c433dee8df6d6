//! Each planted defect violates its own rule, and no other.
//!
//! The nodes here are minimal, so that the harness is tested independently of our crates. Every 300
//! ms, a node sends its whole state to all others. In the ordered labs, node 0 decides and the
//! others forward requests to it.

use std::collections::{BTreeMap, BTreeSet};

use base::{Duration, Time};
use maelstrom::world::{Participant, run};
use maelstrom::{Check, Input, Lab, Latency, Message, Plan, Shape, Workload, check};
use serde_json::{Value, json};

const EVERY: Duration = Duration::from_millis(300);

/// What a node does wrong. All but the first are done by node 0 or 1 only.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Defect {
    None,
    /// Echoes in capitals.
    Shouts,
    /// Gives out ids that count from one, as every node does.
    CountsIds,
    /// Acknowledges an element and drops it.
    Drops,
    /// Drops one element after ten seconds, everywhere it can.
    Forgets,
    /// Shows an element that was never inserted.
    Invents,
    /// Shows an element twice.
    Repeats,
    /// Never replicates.
    Keeps,
    /// Reads one too many.
    OffByOne,
    /// Counts an add twice.
    CountsTwice,
    /// Does not answer every tenth request.
    Silent,
    /// Refuses an operation, but applies it.
    Lies,
    /// Sends in the name of another.
    Impersonates,
    /// Answers twice.
    Stutters,
    /// Sends to a node that does not exist.
    Strays,
    /// Serves reads from its own copy, without forwarding them.
    OwnCopy,
    /// Swaps without comparing.
    SwapsBlindly,
    /// Carries out the first step of a transaction at once and the others a little later.
    TwoSteps,
    /// Serves a transaction's reads from an old snapshot.
    OldSnapshot,
}

#[derive(Debug)]
struct Flooder {
    workload: Workload,
    defect: Defect,
    me: String,
    others: Vec<String>,
    elements: BTreeSet<u64>,
    /// By node: what was added there.
    sums: BTreeMap<String, i64>,
    requests: u64,
    next: Option<Time>,
    out: Vec<Message>,
}

impl Flooder {
    fn new(workload: Workload, defect: Defect) -> Self {
        Self {
            workload,
            defect,
            me: String::new(),
            others: Vec::new(),
            elements: BTreeSet::new(),
            sums: BTreeMap::new(),
            requests: 0,
            next: None,
            out: Vec::new(),
        }
    }

    fn is(&self, defect: Defect) -> bool {
        self.defect == defect && (self.me == "n0" || defect == Defect::CountsIds)
    }

    fn flood(&mut self, now: Time) {
        self.next = Some(now + EVERY);
        if self.is(Defect::Keeps) {
            return;
        }
        let body = json!({"type": "flood", "elements": self.elements, "sums": self.sums});
        for other in &self.others {
            self.out.push(Message::new(&self.me, other, body.clone()));
        }
        if self.is(Defect::Impersonates) {
            self.out.push(Message::new("n1", "n2", body.clone()));
        }
        if self.is(Defect::Strays) {
            self.out.push(Message::new("n0", "n99", body));
        }
    }

    fn on_message(&mut self, now: Time, message: &Message) {
        let body = &message.body;
        if message.kind() == "flood" {
            let elements = body["elements"].as_array().expect("of our own make");
            self.elements
                .extend(elements.iter().filter_map(Value::as_u64));
            for (node, sum) in body["sums"].as_object().expect("of our own make") {
                // With a constant delay nothing overtakes, so what came last is newest.
                if *node == message.src {
                    let sum = sum.as_i64().expect("of our own make");
                    self.sums.insert(node.clone(), sum);
                }
            }
            return;
        }
        self.requests += 1;
        if self.is(Defect::Silent) && self.requests > 10 && self.requests.is_multiple_of(10) {
            return;
        }
        let answer = match message.kind() {
            "init" => self.init(now, message),
            "topology" => json!({"type": "topology_ok"}),
            "echo" if self.is(Defect::Shouts) => {
                let loud = body["echo"].as_str().expect("a text").to_uppercase();
                json!({"type": "echo_ok", "echo": loud})
            }
            "echo" => json!({"type": "echo_ok", "echo": body["echo"]}),
            "generate" if self.is(Defect::CountsIds) => {
                json!({"type": "generate_ok", "id": self.requests})
            }
            "generate" => {
                json!({"type": "generate_ok", "id": format!("{}-{}", self.me, self.requests)})
            }
            "broadcast" => self.insert(&body["message"], "broadcast_ok"),
            "add" if self.workload.is_counter() => self.count(&body["delta"]),
            "add" => self.insert(&body["element"], "add_ok"),
            "read" => self.read(now),
            other => panic!("unexpected request {other}"),
        };
        let Value::Object(answer) = answer else {
            unreachable!("each is an object")
        };
        if self.is(Defect::Stutters) && self.requests > 20 {
            self.out.push(message.answer(answer.clone()));
        }
        self.out.push(message.answer(answer));
    }

    fn init(&mut self, now: Time, message: &Message) -> Value {
        self.me = message.text("node_id").expect("a name").to_owned();
        let names = message.body["node_ids"].as_array().expect("names");
        let names = names.iter().filter_map(Value::as_str).map(str::to_owned);
        self.others = names.filter(|name| *name != self.me).collect();
        self.next = Some(now + EVERY);
        json!({"type": "init_ok"})
    }

    fn insert(&mut self, element: &Value, done: &str) -> Value {
        let element = element.as_u64().expect("the lab inserts numbers");
        if self.is(Defect::Drops) {
            return json!({"type": done});
        }
        self.elements.insert(element);
        if self.is(Defect::Lies) {
            return json!({"type": "error", "code": 11, "text": "not now"});
        }
        json!({"type": done})
    }

    fn count(&mut self, delta: &Value) -> Value {
        let delta = delta.as_i64().expect("the lab adds numbers");
        let times = if self.is(Defect::CountsTwice) { 2 } else { 1 };
        *self.sums.entry(self.me.clone()).or_default() += times * delta;
        json!({"type": "add_ok"})
    }

    fn read(&mut self, now: Time) -> Value {
        if self.workload.is_counter() {
            let sum: i64 = self.sums.values().sum();
            let sum = sum + i64::from(self.is(Defect::OffByOne));
            return json!({"type": "read_ok", "value": sum});
        }
        let mut shown: Vec<u64> = self.elements.iter().copied().collect();
        if self.is(Defect::Forgets) && now > Time(10_000_000) {
            shown.remove(0);
        }
        if self.is(Defect::Invents) {
            shown.push(999_999);
        }
        if self.is(Defect::Repeats) {
            shown.extend(shown.first().copied());
        }
        if self.workload == Workload::Broadcast {
            return json!({"type": "read_ok", "messages": shown});
        }
        json!({"type": "read_ok", "value": shown})
    }
}

impl Participant for Flooder {
    fn handle(&mut self, now: Time, input: Input) {
        match input {
            Input::Tick if self.next.is_some_and(|at| at <= now) => self.flood(now),
            Input::Tick => {}
            Input::Received(message) => self.on_message(now, &message),
        }
    }

    fn poll(&mut self) -> Option<Message> {
        (!self.out.is_empty()).then(|| self.out.remove(0))
    }

    fn deadline(&self) -> Option<Time> {
        self.next
    }
}

/// Registers and lists that node 0 keeps. The others forward requests, and have a stale copy.
#[derive(Debug)]
struct Forwarder {
    defect: Defect,
    me: String,
    others: Vec<String>,
    /// The value of each key. A register is a list of one element.
    lists: BTreeMap<u64, Vec<u64>>,
    old: BTreeMap<u64, Vec<u64>>,
    /// Unfinished transactions, with their results so far.
    halves: Vec<(Time, Message, Vec<Value>)>,
    next: Option<Time>,
    out: Vec<Message>,
}

impl Forwarder {
    const fn new(defect: Defect) -> Self {
        Self {
            defect,
            me: String::new(),
            others: Vec::new(),
            lists: BTreeMap::new(),
            old: BTreeMap::new(),
            halves: Vec::new(),
            next: None,
            out: Vec::new(),
        }
    }

    fn on_message(&mut self, now: Time, message: &Message) {
        let body = &message.body;
        match message.kind() {
            "init" => {
                self.me = message.text("node_id").expect("a name").to_owned();
                let names = body["node_ids"].as_array().expect("names");
                let names = names.iter().filter_map(Value::as_str).map(str::to_owned);
                self.others = names.filter(|name| *name != self.me).collect();
                self.next = Some(now + EVERY);
                self.answer(message, json!({"type": "init_ok"}));
            }
            "copy" => {
                self.lists =
                    serde_json::from_value(body["lists"].clone()).expect("of our own make");
            }
            // Relay the response of node 0 to the client.
            "relayed" => self.out.push(Message::new(
                &self.me,
                message.text("client").expect("a name"),
                body["answer"].clone(),
            )),
            "forwarded" => {
                let request: Message =
                    serde_json::from_value(body["request"].clone()).expect("of our own make");
                self.decide(now, request);
            }
            "read" if self.defect == Defect::OwnCopy => self.decide(now, message.clone()),
            _ if self.me == "n0" => self.decide(now, message.clone()),
            _ => {
                let body = json!({"type": "forwarded", "request": message});
                self.out.push(Message::new(&self.me, "n0", body));
            }
        }
    }

    fn answer(&mut self, message: &Message, answer: Value) {
        let Value::Object(answer) = answer else {
            unreachable!("each is an object")
        };
        let answer = message.answer(answer);
        if answer.src == self.me {
            return self.out.push(answer);
        }
        // Another node forwarded the request.
        let body = json!({"type": "relayed", "client": answer.dest, "answer": answer.body});
        self.out.push(Message::new(&self.me, &answer.src, body));
    }

    fn decide(&mut self, now: Time, message: Message) {
        let number = |name: &str| message.body[name].as_u64().expect("the lab uses numbers");
        if message.kind() == "txn" {
            return self.transact(now, message, Vec::new());
        }
        let here = self.lists.get(&number("key")).map(|list| list[0]);
        let missing = json!({"type": "error", "code": 20, "text": "nothing there"});
        let answer = match (message.kind(), here) {
            ("write", _) => {
                self.lists.insert(number("key"), vec![number("value")]);
                json!({"type": "write_ok"})
            }
            (_, None) => missing,
            ("read", Some(value)) => json!({"type": "read_ok", "value": value}),
            (_, Some(value)) if value == number("from") || self.defect == Defect::SwapsBlindly => {
                self.lists.insert(number("key"), vec![number("to")]);
                json!({"type": "cas_ok"})
            }
            _ => json!({"type": "error", "code": 22, "text": "something else"}),
        };
        self.answer(&message, answer);
    }

    fn transact(&mut self, now: Time, message: Message, mut done: Vec<Value>) {
        let steps = message.body["txn"].as_array().expect("steps").clone();
        for step in &steps[done.len()..] {
            let key = step[1].as_u64().expect("the lab uses numbers");
            if let Some(value) = step[2].as_u64() {
                self.lists.entry(key).or_default().push(value);
                done.push(step.clone());
            } else {
                let old = self.defect == Defect::OldSnapshot;
                let lists = if old { &self.old } else { &self.lists };
                done.push(json!(["r", key, lists.get(&key)]));
            }
            if self.defect == Defect::TwoSteps && done.len() == 1 && steps.len() > 1 {
                let rest = now + Duration::from_millis(50);
                return self.halves.push((rest, message, done));
            }
        }
        self.answer(&message, json!({"type": "txn_ok", "txn": done}));
    }
}

impl Participant for Forwarder {
    fn handle(&mut self, now: Time, input: Input) {
        match input {
            Input::Received(message) => self.on_message(now, &message),
            Input::Tick => {
                let due = self.halves.extract_if(.., |(at, ..)| *at <= now);
                for (_, message, done) in due.collect::<Vec<_>>() {
                    self.transact(now, message, done);
                }
                if self.next.is_some_and(|at| at <= now) {
                    self.next = Some(now + EVERY);
                    self.old = self.lists.clone();
                    for other in self.others.iter().filter(|_| self.me == "n0") {
                        let body = json!({"type": "copy", "lists": self.lists});
                        self.out.push(Message::new(&self.me, other, body));
                    }
                }
            }
        }
    }

    fn poll(&mut self) -> Option<Message> {
        (!self.out.is_empty()).then(|| self.out.remove(0))
    }

    fn deadline(&self) -> Option<Time> {
        let halves = self.halves.iter().map(|(at, ..)| *at);
        halves.chain(self.next).min()
    }
}

fn checks(workload: Workload, defect: Defect, seed: u64) -> Vec<Check> {
    let plan = Plan {
        rate: 50.0,
        latency: Latency {
            mean: Duration::from_millis(100),
            shape: Shape::Constant,
        },
        partition_every: Some(Duration::from_secs(3)),
        availability: match defect {
            Defect::Lies => 0.0,
            _ => workload.availability(),
        },
        seed,
        ..Plan::new(workload)
    };
    let lab = Lab::new(plan.clone()).expect("a good plan");
    if workload.is_ordered() {
        let nodes = (0..plan.nodes).map(|_| Forwarder::new(defect));
        return check(&plan, &run(lab, nodes.collect()));
    }
    let nodes = (0..plan.nodes).map(|_| Flooder::new(workload, defect));
    check(&plan, &run(lab, nodes.collect()))
}

/// The names of the rules that this defect breaks.
fn broken(workload: Workload, defect: Defect, seed: u64) -> Vec<&'static str> {
    let checks = checks(workload, defect, seed);
    checks
        .iter()
        .filter(|c| !c.passed)
        .map(|c| c.name)
        .collect()
}

/// One seed, or as many as the campaign requests.
fn seeds() -> u64 {
    std::env::var("ROUNDSMAN_SEEDS").map_or(1, |text| text.parse().expect("a number"))
}

#[test]
fn a_simple_honest_node_passes_every_lab_under_latency_and_partitions() {
    for seed in 0..seeds().min(5) {
        for workload in Workload::ALL {
            let broken = broken(workload, Defect::None, seed);
            assert!(broken.is_empty(), "seed {seed}, {workload}: {broken:?}");
        }
    }
}

#[test]
fn each_defect_breaks_its_own_rule_and_no_other() {
    let defects = [
        (Workload::Echo, Defect::Shouts, "echo"),
        (Workload::UniqueIds, Defect::CountsIds, "unique-ids"),
        (Workload::Broadcast, Defect::Drops, "nothing lost"),
        (Workload::GSet, Defect::Drops, "nothing lost"),
        (Workload::GSet, Defect::Forgets, "nothing lost"),
        (Workload::Broadcast, Defect::Keeps, "nothing lost"),
        (Workload::Broadcast, Defect::Invents, "nothing invented"),
        (Workload::GSet, Defect::Invents, "nothing invented"),
        (Workload::GSet, Defect::Lies, "nothing invented"),
        (Workload::Broadcast, Defect::Repeats, "nothing twice"),
        (Workload::GCounter, Defect::OffByOne, "counter"),
        (Workload::PnCounter, Defect::OffByOne, "counter"),
        (Workload::PnCounter, Defect::CountsTwice, "counter"),
        (Workload::GCounter, Defect::Keeps, "counter"),
        (Workload::Echo, Defect::Silent, "availability"),
        (Workload::UniqueIds, Defect::Silent, "availability"),
        (Workload::Broadcast, Defect::Impersonates, "protocol"),
        (Workload::Broadcast, Defect::Strays, "protocol"),
        (Workload::Broadcast, Defect::Stutters, "protocol"),
        (Workload::LinKv, Defect::OwnCopy, "linearizable"),
        (Workload::LinKv, Defect::SwapsBlindly, "linearizable"),
        (Workload::TxnListAppend, Defect::TwoSteps, "serializable"),
        (Workload::TxnListAppend, Defect::OldSnapshot, "serializable"),
    ];
    for seed in 0..seeds().min(3) {
        for (workload, defect, rule) in defects {
            let broken = broken(workload, defect, seed);
            assert_eq!(broken, [rule], "seed {seed}, {workload}, {defect:?}");
        }
    }
}

#[test]
fn the_same_seed_gives_the_same_history() {
    let history = |seed| {
        let plan = Plan {
            partition_every: Some(Duration::from_secs(2)),
            seed,
            ..Plan::new(Workload::GSet)
        };
        let lab = Lab::new(plan).expect("a good plan");
        let nodes = (0..5).map(|_| Flooder::new(Workload::GSet, Defect::None));
        run(lab, nodes.collect())
    };
    assert_eq!(history(1).operations, history(1).operations);
    assert_ne!(history(1).operations, history(2).operations);
}
