//! Bugs that are planted to prove that a checker detects them.

use base::{Duration, Slot};
use health::{CheckResult, InconclusiveReason, Input, Key, Output, Reason, Write};

use super::Cluster;
use super::process::Message;

/// A planted bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    /// A bug inside the node, which needs the `defects` feature of `health`.
    Node(health::Defect),
    /// A bug in the code around the node.
    Edge(EdgeDefect),
}

impl Defect {
    pub(super) const fn of_node(self) -> Option<health::Defect> {
        match self {
            Self::Node(defect) => Some(defect),
            Self::Edge(_) => None,
        }
    }
}

/// A bug that alters the inputs or outputs of a node or of its [`links::Router`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EdgeDefect {
    /// Probe results do not say that they are late, so the node does not notice that it was suspended.
    DropLate,
    /// Probes report every target as local to the node's machine, so no timeout is blamed on the uplink.
    DropUplink,
    /// Writes are confirmed, and never reach the disk.
    ConfirmEarly,
    /// One batch in ten is confirmed, and never reaches the disk.
    LosePersist,
    /// After a stall, all the checks that were missed are run.
    Burst,
    /// The counters for `fall` and `rise` are not saved.
    ForgetCounters,
    /// Targets that were created through the API are lost in a restart.
    ForgetTargets,
    /// Every check of one target is reported as failed, even if it passed.
    InventFailure,
    /// The node's view shows each change two seconds late.
    SlowView,
    /// The position of the event stream is lost in a restart, so sequence numbers repeat.
    RepeatSeq,
    /// One event in seven is dropped.
    SkipEvent,
    /// One probe result in fifty is dropped, so its check stays in flight forever.
    LeakCapacity,
    /// One target is never probed.
    SkipSlot,
    /// Once a route has fallen back from UDP, no TCP connection is opened.
    NoRedial,
    /// No node offers to relay.
    NoRelay,
    /// The datagrams that test a link are not padded to full size, so a small MTU goes unnoticed.
    NoPadding,
    /// Once a route has fallen back from UDP, it never returns to UDP, because link tests are dropped.
    NoRecovery,
    /// An extra datagram that tests the link is sent with every datagram.
    AlwaysProbe,
    /// Every frame on a two-way TCP connection is sent twice.
    DoubleFrames,
    /// A node keeps running although another node already has its address.
    NoRejection,
    /// Every change of the route to a peer is logged twice.
    LogTwice,
    /// An inconclusive check counts as a recent result.
    InconclusiveIsResult,
    /// The ledger receives no list of targets, so it expects no results.
    ForgetDowntime,
    /// The node does not learn of its own faults.
    HideFault,
    /// The node does not learn that a fault is over.
    KeepFault,
}

impl Cluster {
    const fn edge_defect(&self) -> Option<EdgeDefect> {
        match self.defect {
            Some(Defect::Edge(defect)) => Some(defect),
            _ => None,
        }
    }

    pub(super) fn distort_input(&mut self, node: usize, mut input: Input) -> Option<Input> {
        let Some(defect) = self.edge_defect() else {
            return Some(input);
        };
        match (defect, &mut input) {
            (EdgeDefect::DropLate, Input::Probed(it)) => it.late = Duration::ZERO,
            (EdgeDefect::DropUplink, Input::Probed(it)) => it.local = true,
            (EdgeDefect::InventFailure, Input::Probed(it)) if it.slot == Slot(0) => {
                it.result = CheckResult::Failed(Reason::Refused);
            }
            (EdgeDefect::HideFault, Input::Fault(_, Some(_)))
            | (EdgeDefect::KeepFault, Input::Fault(_, None)) => return None,
            (EdgeDefect::LeakCapacity, Input::Probed(_)) if self.rng.chance(2) => return None,
            (EdgeDefect::RepeatSeq, Input::Restored(all)) => all.retain(|it| it.key != Key::Origin),
            // Drop the records that contain `aapi`. The store key of a target created through the API is `a`
            // plus the target's name, and scenarios give such targets names that start with `api`.
            (EdgeDefect::ForgetTargets, Input::Restored(all)) => {
                all.retain(|it| !it.value.windows(4).any(|part| part == b"aapi"));
            }
            (EdgeDefect::Burst, _) => self.make_up_for_stall(node),
            _ => {}
        }
        Some(input)
    }

    fn make_up_for_stall(&mut self, node: usize) {
        let now = self.now;
        let process = self.process(node);
        let local = process.clock.local(now);
        let mut outputs = Vec::new();
        let mut at = process.node.deadline().unwrap_or(local);
        while local.since(at) > Duration::from_secs(1) {
            process.node.handle(at, Input::Tick);
            outputs.extend(std::iter::from_fn(|| process.node.poll()));
            at += Duration::from_millis(5);
        }
        self.execute_all(node, outputs);
    }

    pub(super) fn distort_output(&mut self, node: usize, mut output: Output) -> Option<Output> {
        let Some(defect) = self.edge_defect() else {
            return Some(output);
        };

        match (defect, &mut output) {
            (EdgeDefect::ConfirmEarly, Output::Persist { writes, .. }) => writes.clear(),
            (EdgeDefect::LosePersist, Output::Persist { writes, .. }) if self.rng.chance(10) => {
                writes.clear()
            }
            (EdgeDefect::ForgetCounters, Output::Persist { writes, .. }) => {
                writes.retain(|it| !matches!(it, Write::Set(Key::Status(_), _)));
            }
            (EdgeDefect::SlowView, Output::Persist { batch, .. }) => {
                let confirmed = Message::Input(Input::Persisted(*batch));
                self.send_at(self.now + Duration::from_secs(2), node, confirmed);
                return None;
            }
            (
                EdgeDefect::InconclusiveIsResult,
                Output::Judged(_, result @ CheckResult::Inconclusive(_)),
            ) => {
                *result = CheckResult::Passed;
            }
            (EdgeDefect::SkipEvent, Output::Event(_)) if self.rng.chance(14) => return None,
            (EdgeDefect::SkipSlot, Output::Probe(check)) if check.slot == Slot(1) => {
                let outcome =
                    health::Outcome::new(CheckResult::Inconclusive(InconclusiveReason::Unable));
                self.evaluate_job(node, *check, outcome);
                return None;
            }
            _ => {}
        }
        Some(output)
    }

    pub(super) fn distort_history(&self, input: history::Input) -> history::Input {
        if self.edge_defect() == Some(EdgeDefect::ForgetDowntime)
            && matches!(input, history::Input::Targets(_))
        {
            return history::Input::Tick;
        }
        input
    }

    pub(super) fn distort_routing(&self, outputs: Vec<links::Output>) -> Vec<links::Output> {
        use links::Output::{Control, Datagram, Dial, Frame, Rejected, Rerouted};
        let Some(defect) = self.edge_defect() else {
            return outputs;
        };

        let has_fallen_back = self.record.nodes.iter().any(|it| !it.reroutes.is_empty());
        let is_offer = |bytes: &[u8]| {
            matches!(
                links::Message::decode(bytes),
                Some(links::Message::Offer(..))
            )
        };

        let distort = |output: &'_ links::Output| match (defect, output) {
            (EdgeDefect::NoRedial, Dial { .. }) | (EdgeDefect::NoRecovery, Control(..))
                if has_fallen_back =>
            {
                vec![]
            }
            (EdgeDefect::NoRejection, Rejected(_)) => vec![],
            (EdgeDefect::NoRelay, Frame(_, bytes)) if is_offer(bytes) => vec![],
            (EdgeDefect::NoPadding, Control(to, bytes)) => {
                vec![Control(*to, bytes[..bytes.len().min(100)].to_vec())]
            }
            (EdgeDefect::AlwaysProbe, Datagram(to, _)) => {
                vec![Control(*to, Vec::new()), output.clone()]
            }
            (EdgeDefect::DoubleFrames, Frame(..)) | (EdgeDefect::LogTwice, Rerouted(..)) => {
                vec![output.clone(); 2]
            }
            _ => vec![output.clone()],
        };
        outputs.iter().flat_map(distort).collect()
    }
}
