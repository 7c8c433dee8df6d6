//! Injects a random sequence of faults from a seed, at most two at a time.
//!
//! `ROUNDSMAN_CHAOS_SEED` draws the same faults again; their effects depend on the machine.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use base::Rng;

use crate::fleet::{INTERVAL, LOSSY_DETECTION};
use crate::network::{NODES, Network, NetworkFault};
use crate::scenario::{LONG, Scenario};

/// The number of rounds.
const STEPS: usize = 40;

/// A fault that affects one node or all of them.
#[derive(Clone, Copy, Debug)]
enum NodeFault {
    Kill,
    Pause,
    Leave,
    KillAll,
    LeaveAll,
    None,
}

pub(crate) fn below(rng: &mut Rng, n: usize) -> usize {
    usize::try_from(rng.below(n as u64)).expect("an index")
}

fn network_fault(rng: &mut Rng) -> NetworkFault {
    let some: BTreeSet<usize> = (0..NODES).filter(|_| rng.chance(40)).collect();
    match rng.below(6) {
        0 | 1 => NetworkFault::partition(&some.into_iter().collect::<Vec<_>>()),
        2 => {
            let all = (0..NODES).flat_map(|a| (0..NODES).map(move |b| (a, b)));
            NetworkFault::Cuts(all.filter(|(a, b)| a != b && rng.chance(30)).collect())
        }
        3 => NetworkFault::Loss(u8::try_from(5 + rng.below(25)).expect("a percentage")),
        4 => NetworkFault::Disconnected(below(rng, NODES)),
        _ => NetworkFault::None,
    }
}

fn node_fault(rng: &mut Rng) -> NodeFault {
    match rng.below(10) {
        0..2 => NodeFault::Kill,
        2..4 => NodeFault::Pause,
        4 | 5 => NodeFault::Leave,
        6 => NodeFault::KillAll,
        7 if rng.chance(50) => NodeFault::LeaveAll,
        _ => NodeFault::None,
    }
}

/// Injects a node fault during a network fault, waits, and undoes it.
fn inject(scenario: &mut Scenario, node_fault: NodeFault, nth: usize, span: Duration) {
    let nodes = &mut scenario.fleet.nodes;
    let restarted: Vec<usize> = match node_fault {
        NodeFault::KillAll | NodeFault::LeaveAll => (0..NODES).collect(),
        NodeFault::Kill | NodeFault::Leave => vec![nth],
        NodeFault::Pause | NodeFault::None => Vec::new(),
    };
    match node_fault {
        NodeFault::Kill | NodeFault::KillAll => restarted.iter().for_each(|nth| nodes[*nth].kill()),
        NodeFault::Leave => nodes[nth].stop(),
        NodeFault::LeaveAll => std::thread::scope(|scope| {
            for node in nodes.iter_mut() {
                scope.spawn(|| node.stop());
            }
        }),
        NodeFault::Pause => nodes[nth].signal("STOP"),
        NodeFault::None => {}
    }
    if !matches!(node_fault, NodeFault::KillAll | NodeFault::LeaveAll) {
        std::thread::sleep(span);
    }
    if matches!(node_fault, NodeFault::Pause) {
        nodes[nth].signal("CONT");
    }
    for nth in restarted {
        scenario.fleet.start_one(nth);
    }
}

fn random_faults(network: Network) {
    let given = std::env::var("ROUNDSMAN_CHAOS_SEED").ok();
    let seed = given.and_then(|seed| seed.parse().ok());
    let seed = seed.unwrap_or_else(|| u64::from(std::process::id()));
    let mut rng = Rng::new(seed);
    let mut scenario = Scenario::start(&format!("chaos, seed {seed}"), network, LONG);
    for step in 0..STEPS {
        let (network_fault, node_fault) = (network_fault(&mut rng), node_fault(&mut rng));
        let nth = below(&mut rng, NODES);
        let before = Duration::from_millis(rng.below(8_000));
        let span = Duration::from_millis(rng.below(12_000));
        scenario.report.note(&format!(
            "step {step} at {:.1} s: {network_fault:?}; {before:?} later {node_fault:?} of n{nth} for {span:?}",
            scenario.seconds()
        ));
        let from = Instant::now();
        scenario.set_fault(&network_fault);
        scenario.sleep(before);
        inject(&mut scenario, node_fault, nth, span);
        scenario.set_fault(&NetworkFault::None);
        let healed = Instant::now();
        for node in &scenario.fleet.nodes {
            node.wait_ready();
        }
        // A node that started during the fault must be ready after it.
        let recovered = if matches!(node_fault, NodeFault::Pause | NodeFault::None) {
            healed
        } else {
            Instant::now()
        };
        scenario.expect_agreement("chaos", recovered);
        scenario.sleep(INTERVAL);
        let is_all = matches!(node_fault, NodeFault::KillAll | NodeFault::LeaveAll);
        let since = if is_all { recovered } else { from };
        scenario.expect_gaps("chaos", since, LOSSY_DETECTION + INTERVAL);
    }
    scenario.end();
}

#[test]
#[ignore = "takes a quarter of an hour: `cargo xtask bench fleet`"]
fn long_random_faults() {
    Network::namespaces(random_faults);
}
