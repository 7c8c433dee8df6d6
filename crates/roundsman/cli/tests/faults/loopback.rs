//! Faults that need no privileges: kill -9, SIGSTOP, drain, and all nodes at once.

use std::time::{Duration, Instant};

use crate::fleet::{DETECTION, INTERVAL};
use crate::network::{NODES, Network};
use crate::scenario::{LONG, SHORT, Scenario, Size};
use crate::support::node::Node;

/// A longer gap means that a check was missed.
pub(crate) const GAP_MAX: Duration = Duration::from_millis(1_500);

/// Kills several nodes in turn, and restarts each after its failure is detected.
fn kill_some(scenario: &mut Scenario, nodes: usize) {
    for nth in 0..nodes {
        let outage = scenario.outage(Some(nth));
        let from = Instant::now();
        scenario.monitor.require_results(true);
        scenario.fleet.nodes[nth].kill();
        let others: Vec<usize> = (0..NODES).filter(|other| *other != nth).collect();
        scenario.expect_down_and_restore("its owner is killed", outage, &others, DETECTION);
        scenario.sleep((DETECTION + INTERVAL).saturating_sub(from.elapsed()));
        scenario.expect_members(others[0], &others);
        scenario.expect_gaps(&format!("kill -9 of n{nth}"), from, DETECTION + INTERVAL);
        scenario.monitor.require_results(false);
        scenario.rejoin(&format!("n{nth} is back"), nth);
    }
}

/// Kills several nodes in turn, and restarts each before its failure is detected.
fn bounce(scenario: &mut Scenario, nodes: usize) {
    for nth in 0..nodes {
        let from = Instant::now();
        scenario.fleet.nodes[nth].kill();
        scenario.rejoin(&format!("n{nth} killed and started at once"), nth);
        scenario.sleep(INTERVAL * 2);
        scenario.expect_gaps("killed and started", from, DETECTION + INTERVAL);
    }
}

/// Stalls one node, then resumes it.
fn pause_one(scenario: &mut Scenario, span: Duration) {
    let outage = scenario.outage(Some(2));
    let from = Instant::now();
    scenario.fleet.nodes[2].signal("STOP");
    scenario.expect_down_and_restore("its owner is stalled", outage, &[0, 1, 3, 4], DETECTION);
    scenario.sleep(span.saturating_sub(from.elapsed()));
    scenario.fleet.nodes[2].signal("CONT");
    let back = Instant::now();
    scenario.expect_agreement(&format!("SIGSTOP of n2 for {span:?}"), back);
    scenario.sleep(INTERVAL * 3);
    scenario.expect_gaps("SIGSTOP", from, DETECTION + INTERVAL);
}

/// Drains, stops and restarts the nodes in turn.
fn rolling_restart(scenario: &mut Scenario, nodes: usize) {
    for nth in 0..nodes {
        let from = Instant::now();
        scenario.fleet.nodes[nth].stop();
        let took = from.elapsed().as_secs_f64();
        scenario.rejoin(&format!("n{nth} restarted, drained in {took:.1} s"), nth);
        scenario.sleep(INTERVAL * 3);
        scenario.expect_gaps(&format!("n{nth} restarted"), from, GAP_MAX);
    }
}

/// All five at once.
fn kill_all(scenario: &mut Scenario) {
    scenario.fleet.nodes.iter_mut().for_each(Node::kill);
    (0..NODES).for_each(|nth| scenario.fleet.start_one(nth));
    scenario.fleet.nodes.iter().for_each(Node::wait_ready);
    let back = Instant::now();
    scenario.expect_agreement("all killed and restarted", back);
    scenario.sleep(INTERVAL * 3);
    scenario.expect_gaps("once all are back", back, DETECTION + INTERVAL);
}

fn all_faults(size: Size) {
    let mut scenario = Scenario::start("loopback", Network::loopback(), size);
    let from = Instant::now();
    scenario.sleep(INTERVAL * 3);
    scenario.expect_gaps("nothing happens", from, GAP_MAX);
    kill_some(&mut scenario, size.nodes);
    bounce(&mut scenario, size.nodes);
    pause_one(&mut scenario, size.pause);
    rolling_restart(&mut scenario, size.nodes);
    kill_all(&mut scenario);
    scenario.end();
}

#[test]
fn kills_pauses_and_restarts_raise_no_alarm_and_leave_no_target_unchecked() {
    all_faults(SHORT);
}

#[test]
#[ignore = "takes minutes: `cargo xtask bench fleet`"]
fn long_kills_pauses_and_restarts() {
    all_faults(LONG);
}
