//! The node under test, and the planted defects: the same node with one distortion at its edge.
//!
//! A planted defect proves that a promise bites: each must be caught by the promise that its test names.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;

use base::{Duration, Origin, Slot, Time, Way};
use health::{
    Batch, ClusterConfig, Config, Explanation, Finding, Input, Key, Node, Output, Reason, Record,
    Tally, View, Write,
};
use world::Effect;

/// One way of being wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EdgeDefect {
    /// Does not know that its own loop stood still.
    DropLate,
    /// Believes that everything is on this machine, so that no uplink can be at fault.
    DropUplink,
    /// Says that the disk has a batch before it does.
    ConfirmEarly,
    /// Does not write one batch in ten, and says that it did.
    LosePersist,
    /// Makes up for every beat that it missed.
    Burst,
    /// Never writes counters that changed without a change of state.
    ForgetCounters,
    /// Forgets targets made through the API at a restart.
    ForgetTargets,
    /// Takes some passes for failures.
    InventFailure,
    /// Shows what changed two seconds late.
    SlowView,
    /// Starts again at an old sequence number after a restart.
    RepeatSeq,
    /// Swallows one event in seven.
    SkipEvent,
    /// Swallows one outcome in fifty, so that the check never ends.
    LeakRoom,
    /// Never starts the checks of one slot.
    SkipSlot,
}

/// What the agent has to do when it next has the processor.
#[derive(Clone, Debug)]
pub(crate) enum Errand {
    /// Read the wall clock.
    WallClock,
    /// Look at the check with this number.
    Reply(u64),
    /// Pass an operator's request on.
    Give(Input),
}

/// A node, perhaps a distorted one.
#[derive(Debug)]
pub(crate) struct Subject {
    node: Node,
    edge_defect: Option<EdgeDefect>,
    now: Time,
    count: u64,
    held: VecDeque<(Time, Output)>,
    shown: Arc<View>,
}

impl Subject {
    pub(crate) fn new(seed: u64, in_flight_max: u32, edge_defect: Option<EdgeDefect>) -> Self {
        let config = Config {
            in_flight_max,
            fresh_origin: Origin(seed),
            cluster: ClusterConfig::alone(seed),
            ..Config::default()
        };
        let node = Node::new(config).expect("the simulator gives every node room");
        Self {
            shown: Arc::clone(node.view()),
            node,
            edge_defect,
            now: Time::ZERO,
            count: 0,
            held: VecDeque::new(),
        }
    }

    pub(crate) fn handle(&mut self, now: Time, input: Input) {
        let before = std::mem::replace(&mut self.now, now);
        let input = match (self.edge_defect, input) {
            (Some(EdgeDefect::DropLate), Input::Probed(mut probed)) => {
                probed.late = Duration::ZERO;
                Input::Probed(probed)
            }
            (Some(EdgeDefect::DropUplink), Input::Probed(mut probed)) => {
                probed.local = true;
                Input::Probed(probed)
            }
            (Some(EdgeDefect::InventFailure), Input::Probed(mut probed)) => {
                if probed.slot == Slot(0) && probed.finding == Finding::Passed {
                    probed.finding = Finding::Failed(Reason::Refused);
                }
                Input::Probed(probed)
            }
            (Some(EdgeDefect::LeakRoom), Input::Probed(probed)) => {
                if self.every(50) {
                    return;
                }
                Input::Probed(probed)
            }
            (Some(EdgeDefect::RepeatSeq), Input::Restored(records)) => {
                Input::Restored(without(records, |record| record.key == Key::Origin))
            }
            (Some(EdgeDefect::ForgetTargets), Input::Restored(records)) => {
                // The store keeps them under `a` and their name.
                let is_one = |record: &Record| record.value.windows(4).any(|part| part == b"aapi");
                Input::Restored(without(records, is_one))
            }
            (Some(EdgeDefect::Burst), input) => {
                let mut at = before;
                while now.since(at) > Duration::from_secs(1) {
                    at += Duration::from_millis(5);
                    self.node.handle(at, Input::Tick);
                }
                input
            }
            (_, input) => input,
        };
        self.node.handle(now, input);
    }

    fn output(&mut self) -> Option<Output> {
        let Some(edge_defect) = self.edge_defect else {
            return self.node.poll();
        };
        if let Some((_, output)) = self.held.pop_front_if(|(until, _)| *until <= self.now) {
            if let Output::View(view) = &output {
                self.shown = Arc::clone(view);
            }
            return Some(output);
        }
        let output = self.node.poll()?;
        match (edge_defect, output) {
            (EdgeDefect::ConfirmEarly, Output::Persist { batch, .. }) => {
                self.node.handle(self.now, Input::Persisted(batch));
                self.output()
            }
            (EdgeDefect::LosePersist, Output::Persist { batch, .. }) if self.every(10) => {
                let writes = Vec::new();
                Some(Output::Persist { batch, writes })
            }
            (EdgeDefect::ForgetCounters, Output::Persist { batch, mut writes }) => {
                writes.retain(|w| !matches!(w, Write::Set(Key::Status(_), _)));
                Some(Output::Persist { batch, writes })
            }
            (EdgeDefect::SlowView, output @ (Output::View(_) | Output::Event(_))) => {
                self.held
                    .push_back((self.now + Duration::from_secs(2), output));
                self.output()
            }
            (EdgeDefect::SkipEvent, Output::Event(_)) if self.every(7) => self.output(),
            (EdgeDefect::SkipSlot, Output::Probe(check)) if check.slot == Slot(1) => {
                let probed = health::Probed {
                    slot: check.slot,
                    ticket: check.ticket,
                    finding: Finding::Inconclusive(health::Doubt::Unable),
                    late: Duration::ZERO,
                    timeout: Duration::from_secs(1),
                    local: true,
                    latency: None,
                    cert_expiry: None,
                    detail: None,
                };
                self.node.handle(self.now, Input::Probed(probed));
                self.output()
            }
            (_, output) => Some(output),
        }
    }

    pub(crate) fn view(&self) -> &Arc<View> {
        match self.edge_defect {
            Some(EdgeDefect::SlowView) => &self.shown,
            _ => self.node.view(),
        }
    }

    pub(crate) fn tally(&self) -> Tally {
        self.node.tally()
    }

    pub(crate) fn explain(&self, slot: Slot) -> Option<Explanation> {
        self.node.explain(slot)
    }

    const fn every(&mut self, n: u64) -> bool {
        self.count += 1;
        self.count.is_multiple_of(n)
    }
}

impl world::Node for Subject {
    type Call = Errand;
    type Observation = Output;

    fn received(&mut self, _: Time, _: SocketAddr, _: Way, _: Vec<u8>) {
        unreachable!("there is no other host")
    }

    /// The run does the errand when it sees this step: only it knows servers and wall clock.
    fn call(&mut self, _: Time, _: Errand) {}

    fn persisted(&mut self, now: Time, transaction: u64) {
        self.handle(now, Input::Persisted(Batch(transaction)));
    }

    fn tick(&mut self, now: Time) {
        self.handle(now, Input::Tick);
    }

    fn deadline(&self) -> Option<Time> {
        let held = self.held.front().map(|(until, _)| *until);
        [self.node.deadline(), held].into_iter().flatten().min()
    }

    fn poll(&mut self) -> Option<Effect<Output>> {
        Some(match self.output()? {
            Output::Persist { batch, writes } => {
                Effect::Persist(batch.0, writes.into_iter().map(Write::into_bytes).collect())
            }
            other => Effect::Report(other),
        })
    }
}

fn without(records: Vec<Record>, gone: impl Fn(&Record) -> bool) -> Vec<Record> {
    records.into_iter().filter(|record| !gone(record)).collect()
}
