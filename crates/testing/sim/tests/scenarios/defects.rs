//! Tests that the simulator detects each injected bug: some invariant must fail with it, and hold without it.

use sim::known::{self, KnownFailure};
use sim::{Defect, Scenario};

use crate::defect_list;

/// The number of seeds to try per scenario, because some bugs appear only with certain random delays.
const SEEDS: u64 = 30;

fn is_detected(entry: &KnownFailure, defect: Defect) -> bool {
    let scenarios = (0..SEEDS).map(|nth| Scenario {
        seed: entry.scenario.seed + nth,
        ..entry.scenario.clone()
    });
    let violates = |scenario: &Scenario, defect| {
        let violations = sim::run(scenario, defect).violations;
        violations
            .iter()
            .any(|it| entry.invariants.contains(&it.invariant))
    };
    scenarios
        .into_iter()
        .any(|it| violates(&it, Some(defect)) && !violates(&it, None))
}

#[test]
fn every_planted_defect_is_detected() {
    let entries = known::parse(include_str!("../data/defects.txt"));
    let mut missed = Vec::new();
    for (name, defect) in defect_list::all() {
        let own = entries
            .iter()
            .filter(|it| it.scenario.name.ends_with(&format!("/{name}")));
        if own.clone().next().is_none() || !own.clone().all(|entry| is_detected(entry, defect)) {
            missed.push(name);
        }
    }
    assert_eq!(missed, [""; 0]);
}

#[test]
fn the_defect_list_has_every_variant_of_the_defect_enum_in_health() {
    let source = include_str!("../../../../roundsman/health/src/defect.rs");
    let variants = source
        .lines()
        .filter_map(|line| line.strip_prefix("    ")?.strip_suffix(','));
    for variant in variants.filter(|it| it.chars().all(char::is_alphanumeric)) {
        assert!(defect_list::all().any(|it| it.0 == variant), "{variant}");
    }
}
