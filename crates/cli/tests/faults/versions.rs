//! A rolling upgrade from the oldest wire version, and the way back. `upgrade.rs` uses real releases.

use std::time::{Duration, Instant};

use crate::fleet::INTERVAL;
use crate::loopback::GAP_MAX;
use crate::network::{NODES, Network};
use crate::scenario::{LONG, SHORT, Scenario, Size};
use crate::support::process::roundsman;

/// The oldest wire version that this build supports.
const OLDEST: [&str; 2] = ["--wire-version", "1"];

/// Drains each node in turn and restarts it as another release.
fn replace_all(scenario: &mut Scenario, what: &str, more: &[&str], rest: Duration) {
    let from = Instant::now();
    for nth in 0..NODES {
        scenario.fleet.nodes[nth].stop();
        scenario.rejoin(&format!("n{nth} {what}"), nth, more);
        scenario.sleep(rest);
    }
    scenario.sleep(INTERVAL * 2);
    scenario.expect_gaps(what, from, GAP_MAX);
}

fn upgrade_and_roll_back(size: Size, rest: Duration) {
    let mut scenario = Scenario::start("versions", Network::loopback(), size, &OLDEST);
    replace_all(&mut scenario, "upgraded", &[], rest);
    if size.nodes == NODES {
        replace_all(&mut scenario, "rolled back", &OLDEST, rest);
    }
    for node in &scenario.fleet.nodes {
        let log = node.log();
        let refused = log.lines().filter(|l| l.contains("newer wire version"));
        let refused: Vec<String> = refused.map(ToOwned::to_owned).collect();
        scenario.report.none("lasting refusals", &refused);
    }
    scenario.end();
}

#[test]
fn a_cluster_is_upgraded_node_by_node_without_a_missed_check() {
    upgrade_and_roll_back(SHORT, Duration::ZERO);
}

#[test]
#[ignore = "takes minutes: `cargo xtask bench fleet`"]
fn long_upgrade_and_back() {
    upgrade_and_roll_back(LONG, Duration::from_secs(10));
}

#[test]
fn an_unsupported_wire_version_is_refused() {
    for version in ["0", &(health::WIRE + 1).to_string(), "x"] {
        let exit = roundsman(&["run", "--wire-version", version]);
        assert_eq!(exit.code, 2, "{version}");
    }
}
