//! Faults between the nodes: partitions, one-way cuts, loss, a node that reaches no target, and one
//! that is cut off from all.

use std::time::{Duration, Instant};

use crate::fleet::{DETECTION, INTERVAL, LOSSY_DETECTION};
use crate::network::{NODES, Network, NetworkFault};
use crate::scenario::{LONG, SHORT, Scenario, Size};

fn heal(scenario: &mut Scenario, what: &str) {
    let dropped = scenario.set_fault(&NetworkFault::None);
    let note = format!("{dropped} packets were dropped on their way");
    scenario.report.note(&note);
    scenario.expect_agreement(what, Instant::now());
}

fn all_faults(network: Network, size: Size) {
    let mut scenario = Scenario::start("namespaces", network, size);
    let from = Instant::now();
    scenario.set_fault(&NetworkFault::partition(&[0, 1]));
    scenario.sleep(size.partition / 2);
    scenario.expect_members(0, &[0, 1]);
    scenario.expect_members(2, &[2, 3, 4]);
    let outage = scenario.outage(None);
    scenario.expect_down_and_restore("in a partition", outage, &[0, 1, 2, 3, 4], Duration::ZERO);
    scenario.sleep(size.partition.saturating_sub(from.elapsed()));
    heal(
        &mut scenario,
        &format!("partition 2/3 for {:?}", size.partition),
    );
    scenario.expect_gaps("partition 2/3", from, DETECTION + INTERVAL);

    let from = Instant::now();
    let cuts = (0..NODES).filter(|to| *to != 3).map(|to| (3, to)).collect();
    scenario.set_fault(&NetworkFault::Cuts(cuts));
    scenario.sleep(size.partition / 2);
    heal(&mut scenario, "n3 could receive but not send");
    scenario.expect_gaps("one-way cut", from, DETECTION + INTERVAL);

    let from = Instant::now();
    scenario.set_fault(&NetworkFault::Loss(10));
    let outage = scenario.outage(None);
    scenario.expect_down_and_restore("with loss", outage, &[0, 1, 2, 3, 4], Duration::ZERO);
    scenario.sleep(size.partition / 2);
    heal(&mut scenario, "10 % of all packets lost");
    scenario.expect_gaps("10 % loss", from, LOSSY_DETECTION + INTERVAL);

    let from = Instant::now();
    scenario.set_fault(&NetworkFault::NoTargets(2));
    // No member is missing. Its peers can reach its targets, and take them over.
    let outage = scenario.outage(Some(2));
    let all = [0, 1, 2, 3, 4];
    scenario.expect_down_and_restore("of an isolated node's target", outage, &all, DETECTION);
    scenario.sleep(size.partition / 2);
    heal(&mut scenario, "n2 reached no target");
    scenario.expect_gaps("n2 reached no target", from, DETECTION + INTERVAL);

    let from = Instant::now();
    scenario.set_fault(&NetworkFault::Disconnected(4));
    scenario.sleep(size.partition);
    // The isolated node takes longer, because no peer confirms its suspicions.
    scenario.expect_members(0, &[0, 1, 2, 3]);
    heal(&mut scenario, "n4 reached nothing at all");
    scenario.expect_gaps("n4 reached nothing", from, DETECTION + INTERVAL);
    scenario.end();
}

fn run_all(size: Size) {
    Network::namespaces(move |network| all_faults(network, size));
}

#[test]
fn partitions_and_loss_raise_no_alarm_and_heal_within_seconds() {
    run_all(SHORT);
}

#[test]
#[ignore = "takes minutes: `cargo xtask bench fleet`"]
fn long_partitions_and_loss() {
    run_all(LONG);
}
