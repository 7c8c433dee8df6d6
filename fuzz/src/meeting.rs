//! Two whole nodes that have met, check targets and ask each other: what they say is a corpus, and
//! what one of them was given makes it again.
//!
//! They meet in the simulated world, on links of a millisecond that lose nothing.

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
/// Until when the first node's inputs are kept, and until when the two go on talking.
const MET: Time = Time(4_000_000);
const END: Time = Time(14_000_000);
/// Inputs after which a node is made anew; under libFuzzer each has one of its own, so that what
/// breaks can be broken again by itself.
const USES: u32 = if cfg!(feature = "libfuzzer") { 1 } else { 256 };

struct Meeting {
    /// What the first node was given until it had met the second.
    given: Vec<(Time, Input)>,
    /// What was said to it until the end.
    said: Vec<Piece>,
}

static MEETING: LazyLock<Meeting> = LazyLock::new(Meeting::held);

thread_local! {
    static NODE: RefCell<Option<(Node, Time, u32)>> = const { RefCell::new(None) };
}

/// What the second node said to the first.
pub(crate) fn packets() -> Vec<Piece> {
    MEETING.said.clone()
}

/// Gives `bytes` to a node that has met another; how many outputs and bytes came of it.
pub(crate) fn give(bytes: Vec<u8>, way: Way) -> (usize, usize) {
    NODE.with_borrow_mut(|place| {
        let (mut node, mut now, uses) = place.take().unwrap_or_else(|| (again(), MET, 0));
        now += MS;
        let received = Input::Received(corpus::address(2), way, bytes);
        let mut came = (0, 0);
        for input in [received, Input::Tick] {
            let mut inputs = vec![input];
            while let Some(input) = inputs.pop() {
                node.handle(now, input);
                while let Some(output) = node.poll() {
                    came.0 += 1;
                    match output {
                        Output::Send(_, _, bytes) => came.1 += bytes.len(),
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
        came
    })
}

/// The first node as it was when it had met the second.
fn again() -> Node {
    let mut node = node(1);
    for (at, input) in &MEETING.given {
        node.handle(*at, input.clone());
        while node.poll().is_some() {}
    }
    node
}

fn node(id: u8) -> Node {
    let cluster = ClusterConfig {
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

/// A node, and all that it was given.
struct Recorded {
    node: Node,
    given: Vec<(Time, Input)>,
}

impl world::Node for Recorded {
    type Call = Input;
    type Observation = Output;

    fn received(&mut self, now: Time, from: SocketAddr, way: Way, bytes: Vec<u8>) {
        self.call(now, Input::Received(from, way, bytes));
    }

    fn call(&mut self, now: Time, input: Input) {
        self.given.push((now, input.clone()));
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
            // Nobody restarts, so the disk need not keep anything.
            Output::Persist { batch, .. } => Effect::Persist(batch.0, Vec::new()),
            other => Effect::Report(other),
        })
    }
}

/// What an agent answers to an output. Targets fail for three seconds in eight, so that there are votes.
fn answer(now: Time, output: &Output) -> Option<Input> {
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
            is_routed: false,
            latency: None,
            cert_expiry: None,
            detail: None,
        })),
        Output::RecentResultsWanted(query, _) => Some(Input::RecentResults(*query, Box::default())),
        _ => None,
    }
}

impl Meeting {
    fn held() -> Self {
        let mut world = World::scripted(1, Link::distant(1));
        let file: Vec<Arc<Definition>> = (0..6).map(target).collect();
        let [first, _] = [1, 2].map(|id| {
            let host = world.host_at(corpus::address(id));
            world.call_at(Time::ZERO, host, Input::Restored(Vec::new()));
            world.call_at(Time::ZERO, host, Input::WallClock(Wall(1_700_000_000_000)));
            world.call_at(Time::ZERO, host, Input::Load(file.clone().into()));
            // Both ask for every target: one of the two questions goes to the other.
            for (nth, at) in (MET.0..END.0).step_by(500_000).enumerate() {
                let name = format!("t{}", nth % 6).into();
                world.call_at(Time(at), host, Input::StatsRequest(Request(at), name));
            }
            world.start(
                host,
                Recorded {
                    node: node(id),
                    given: Vec::new(),
                },
            );
            host
        });
        while let Some(step) = world.step_until(END) {
            for input in step
                .observed
                .iter()
                .filter_map(|output| answer(step.at, output))
            {
                world.call_at(step.at + MS, step.host.expect("a node said it"), input);
            }
        }
        let mut given = world.kill(first).expect("it runs").given;
        let packets = given.iter().filter_map(|(_, input)| match input {
            Input::Received(_, _, bytes) => Some(bytes.clone()),
            _ => None,
        });
        let mut said: Vec<Piece> = packets.collect();
        said.sort();
        said.dedup();
        given.retain(|(at, _)| *at < MET);
        Self { given, said }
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
