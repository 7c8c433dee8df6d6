//! Simulates a cluster of two whole nodes that check targets and query each other. Their packets
//! are a corpus, and replaying the first node's inputs restores that node.
//!
//! The links have a delay of a millisecond and no loss.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};

use base::{Duration, NodeId, Origin, Time, Wall, Way};
use health::{
    Batch, CheckResult, ClusterConfig, Config, Definition, Input, Node, Output, Probed, Reason,
    Request,
};
use world::{Effect, Link, World};

use crate::corpus::{self, Piece};

const MS: Duration = Duration::from_millis(1);
/// The first node's inputs are kept until `MET`, and the simulation runs until `END`.
const MET: Time = Time(4_000_000);
const END: Time = Time(14_000_000);
/// The node is restored after this many inputs. Under libFuzzer, each input gets a fresh node, so
/// that a failure can be reproduced from that input alone.
const USES: u32 = if cfg!(feature = "libfuzzer") { 1 } else { 256 };

struct Meeting {
    /// The first node's inputs until it had met the second.
    inputs: Vec<(Time, Input)>,
    /// The packets that it received until the end.
    packets: Vec<Piece>,
}

static MEETING: LazyLock<Meeting> = LazyLock::new(Meeting::record);

thread_local! {
    static NODE: RefCell<Option<(Node, Time, u32)>> = const { RefCell::new(None) };
}

/// The packets from the second node to the first.
pub(crate) fn packets() -> Vec<Piece> {
    MEETING.packets.clone()
}

/// Delivers `bytes` to the first node. Returns the number of outputs and of bytes sent.
pub(crate) fn deliver(bytes: Vec<u8>, way: Way) -> (usize, usize) {
    NODE.with_borrow_mut(|place| {
        let (mut node, mut now, uses) = place.take().unwrap_or_else(|| (restore(), MET, 0));
        now += MS;
        let received = Input::Received(corpus::address(2), way, bytes);
        let mut totals = (0, 0);
        for input in [received, Input::Tick] {
            let mut inputs = vec![input];
            while let Some(input) = inputs.pop() {
                node.handle(now, input);
                while let Some(output) = node.poll() {
                    totals.0 += 1;
                    match output {
                        Output::Send(_, _, bytes) => totals.1 += bytes.len(),
                        Output::RecentResultsWanted(query, _) => {
                            inputs.push(Input::RecentResults(query, Box::default()));
                        }
                        Output::Persist { batch, .. } => inputs.push(Input::Persisted(batch)),
                        _ => {}
                    }
                }
            }
        }
        if uses + 1 < USES {
            *place = Some((node, now, uses + 1));
        }
        totals
    })
}

/// The first node as it was when it had met the second.
fn restore() -> Node {
    let mut node = node(1);
    for (at, input) in &MEETING.inputs {
        node.handle(*at, input.clone());
        while node.poll().is_some() {}
    }
    node
}

fn node(id: u8) -> Node {
    let cluster = ClusterConfig {
        origin_limit: ClusterConfig::ORIGINS_MAX,
        is_alone: false,
        wire: health::WIRE,
        name: format!("node-{id}").into(),
        address: corpus::address(id),
        zone: "eu".into(),
        weight: 1,
        join: vec![corpus::address(3 - id)],
        seeks: false,
        forget_unlisted_after: None,
        seed: u64::from(id),
        fresh_id: NodeId(u64::from(id)),
        wall_ms: 1_700_000_000_000,
    };
    let config = Config {
        cluster,
        fresh_origin: Origin(u64::from(id)),
        ..Config::default()
    };
    Node::new(config).expect("the config is valid")
}

/// A node that records its inputs.
struct Recorded {
    node: Node,
    inputs: Vec<(Time, Input)>,
}

impl world::Node for Recorded {
    type Call = Input;
    type Observation = Output;

    fn received(&mut self, now: Time, from: SocketAddr, way: Way, bytes: Vec<u8>) {
        self.call(now, Input::Received(from, way, bytes));
    }

    fn call(&mut self, now: Time, input: Input) {
        self.inputs.push((now, input.clone()));
        self.node.handle(now, input);
    }

    fn persisted(&mut self, now: Time, transaction: u64) {
        self.call(now, Input::Persisted(Batch(transaction)));
    }

    fn tick(&mut self, now: Time) {
        self.call(now, Input::Tick);
    }

    fn deadline(&self) -> Option<Time> {
        self.node.deadline()
    }

    fn poll(&mut self) -> Option<Effect<Output>> {
        Some(match self.node.poll()? {
            Output::Send(to, way, bytes) => Effect::Send(to, way, bytes),
            // No node restarts, so the disk need not keep anything.
            Output::Persist { batch, .. } => Effect::Persist(batch.0, Vec::new()),
            other => Effect::Report(other),
        })
    }
}

/// An agent's response to an output. Targets fail for three seconds in eight, so that there are
/// votes.
fn respond(now: Time, output: &Output) -> Option<Input> {
    let fails = now.0 % 8_000_000 > 5_000_000;
    match output {
        Output::Probe(check) => Some(Input::Probed(Probed {
            slot: check.slot,
            ticket: check.ticket,
            result: if fails {
                CheckResult::Failed(Reason::Refused)
            } else {
                CheckResult::Passed
            },
            late: Duration::ZERO,
            timeout: Duration::from_secs(1),
            local: true,
            address: None,
            transit: health::Transit::default(),
            latency: None,
            expiry: None,
            cert_lifetime: None,
            asset_name: None,
            excerpt: None,
            container: None,
            detail: None,
        })),
        Output::RecentResultsWanted(query, _) => Some(Input::RecentResults(*query, Box::default())),
        _ => None,
    }
}

impl Meeting {
    fn record() -> Self {
        let mut world = World::scripted(1, Link::distant(1));
        let file: Vec<Arc<Definition>> = (0..6).map(target).collect();
        let [first, _] = [1, 2].map(|id| {
            let host = world.host_at(corpus::address(id));
            world.call_at(Time::ZERO, host, Input::Restored(Vec::new()));
            world.call_at(Time::ZERO, host, Input::WallClock(Wall(1_700_000_000_000)));
            world.call_at(Time::ZERO, host, Input::Load(file.clone().into()));
            // Both nodes query every target, so one of the two queries goes to the other node.
            for (nth, at) in (MET.0..END.0).step_by(500_000).enumerate() {
                let name = format!("t{}", nth % 6).into();
                world.call_at(Time(at), host, Input::StatsRequest(Request(at), name));
            }
            world.start(
                host,
                Recorded {
                    node: node(id),
                    inputs: Vec::new(),
                },
            );
            host
        });
        while let Some(step) = world.step_until(END) {
            for input in step
                .observed
                .iter()
                .filter_map(|output| respond(step.at, output))
            {
                world.call_at(step.at + MS, step.host.expect("a node emitted it"), input);
            }
        }
        let mut inputs = world.kill(first).expect("it runs").inputs;
        let packets = inputs.iter().filter_map(|(_, input)| match input {
            Input::Received(_, _, bytes) => Some(bytes.clone()),
            _ => None,
        });
        let mut packets: Vec<Piece> = packets.collect();
        packets.sort();
        packets.dedup();
        inputs.retain(|(at, _)| *at < MET);
        Self { inputs, packets }
    }
}

fn target(n: u32) -> Arc<Definition> {
    Arc::new(Definition {
        name: format!("t{n}").into(),
        interval: Duration::from_secs(1),
        timeout: Duration::from_secs(1),
        ..corpus::web()
    })
}
