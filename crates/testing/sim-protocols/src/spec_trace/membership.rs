//! Records membership traces: each node's table after every input that changes it.
//!
//! Three nodes run on a network with loss and delay. The seed varies a partition, a crash, a
//! restart with a lower incarnation, a graceful leave and an operator's `forget`.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use ::membership::{Config, Incarnation, Member, Membership, Meta, Standing, State};
use base::{Duration, NodeId, Rng, Time};
use world::{Fault, Happened, Host, Link, Node, World};

use crate::membership::{Call, EdgeDefect, Observation, Peer};

const NODES: u32 = 3;

#[must_use]
pub fn membership(seed: u64, defect: Option<EdgeDefect>) -> String {
    let mut run = Recorder::new(seed, defect);
    let first = u32::try_from(run.rng.below(NODES.into())).expect("one of three");
    let [one, two, three] = [0, 1, 2].map(|n| Host((first + n) % NODES));
    for host in [one, two, three] {
        run.around(0).start(host, 1_000_000);
    }
    let cut = Fault::Partition(vec![one], Duration::from_secs(15));
    run.around(5).world.inflict(cut);
    let heavier = Meta {
        weight: 200,
        ..meta()
    };
    run.around(35)
        .call(two, "Describe", Call::Describe(heavier));
    run.around(40).crash(two);
    run.around(90).start(two, 999_000);
    run.around(105).call(three, "Leave", Call::Leave);
    run.around(115).call(one, "Forget", Call::Forget(id(three)));
    run.around(125).start(three, 999_500);
    run.around(148);
    run.trace
}

struct Recorder {
    world: World<Peer>,
    rng: Rng,
    defect: Option<EdgeDefect>,
    /// Each node's table as it was last recorded.
    rows: BTreeMap<Host, String>,
    trace: String,
}

impl Recorder {
    fn new(seed: u64, defect: Option<EdgeDefect>) -> Self {
        let mut link = Link::lossy(200);
        link.delay.1 = Duration::from_millis(50);
        let mut world = World::scripted(seed, link);
        for host in (0..NODES).map(Host) {
            world.host_at(host.address(0));
        }
        Self {
            world,
            rng: Rng::new(seed),
            defect,
            rows: BTreeMap::new(),
            trace: format!("# seed {seed}, {defect:?}\ntrace membership\nnodes n1 n2 n3\n"),
        }
    }

    /// Records all steps until a random time within two seconds after `second`.
    fn around(&mut self, second: u64) -> &mut Self {
        let end = Time(second * 1_000_000 + self.rng.below(2_000_000));
        while let Some(step) = self.world.step_until(end) {
            let action = match step.what {
                Happened::Ticked => "Tick",
                _ => "Received",
            };
            self.note(
                step.host.expect("only nodes take steps here"),
                action,
                &step.observed,
            );
        }
        self
    }

    fn start(&mut self, host: Host, incarnation: u64) {
        let me = Member {
            id: id(host),
            name: format!("node-{}", id(host).0).into(),
            address: host.address(0),
            state: State::Alive,
            incarnation: Incarnation(incarnation),
            meta: meta(),
        };
        let config = Config::lan(me, self.rng.word());
        self.world
            .start(host, Peer::running(config, self.defect, self.world.now()));
        self.note(host, "Restart", &[]);
        let others = (0..NODES).map(Host).filter(|other| *other != host);
        self.call(
            host,
            "Join",
            Call::Join(others.map(|other| other.address(0)).collect()),
        );
    }

    fn crash(&mut self, host: Host) {
        self.world.kill(host);
        self.rows.remove(&host);
        writeln!(self.trace, "n{} Crash", id(host).0).expect("writing to a string cannot fail");
    }

    fn call(&mut self, host: Host, action: &str, call: Call) {
        let observed = self.world.act(host, |peer, now| peer.call(now, call));
        self.note(host, action, &observed);
    }

    /// Records a step unless it has no visible effect. Ends the process of a node that has left.
    fn note(&mut self, host: Host, action: &str, observed: &[Observation]) {
        let Some(row) = self.world.node(host).and_then(Peer::core).map(row) else {
            return;
        };
        let has_changed = self.rows.get(&host) != Some(&row);
        if has_changed || !matches!(action, "Tick" | "Received") {
            writeln!(self.trace, "n{} {action}{row}", id(host).0)
                .expect("writing to a string cannot fail");
        }
        self.rows.insert(host, row);
        if observed.contains(&Observation::Left) {
            self.crash(host);
        }
    }
}

fn id(host: Host) -> NodeId {
    NodeId(u64::from(host.0) + 1)
}

fn meta() -> Meta {
    Meta {
        zone: "".into(),
        weight: 100,
        wire: (1, 1),
        standing: Standing::Usable,
    }
}

fn row(node: &Membership) -> String {
    let mut row = String::new();
    for member in node.members() {
        let state = match member.state {
            State::Alive => "alive",
            State::Suspect => "suspect",
            State::Dead => "dead",
            State::Left => "left",
        };
        let (id, incarnation) = (member.id.0, member.incarnation.0);
        write!(row, " n{id}={state}:{incarnation}").expect("writing to a string cannot fail");
    }
    row
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_seed_gives_the_same_trace() {
        let trace = membership(7, None);
        assert_eq!(trace, membership(7, None));
        assert_ne!(trace, membership(8, None));
    }

    #[test]
    fn traces_contain_every_member_state_and_operator_action() {
        for seed in 0..20 {
            let trace = membership(seed, None);
            for word in [
                "=suspect:",
                "=dead:",
                "=left:",
                " Leave ",
                " Crash",
                " Forget ",
                " Describe ",
            ] {
                assert!(trace.contains(word), "seed {seed} lacks {word}:\n{trace}");
            }
        }
    }

    #[test]
    fn a_trace_is_short_enough_to_be_checked() {
        for seed in 0..20 {
            let steps = membership(seed, None).lines().count();
            assert!(steps < 300, "seed {seed}: {steps} steps");
        }
    }
}
