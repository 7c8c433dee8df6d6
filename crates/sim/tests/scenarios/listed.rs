//! The lists of known failures and of scenarios that once failed.

use sim::scenario::parse_all;

use crate::script::KNOWN;

/// If this test fails, a bug has been fixed. Move its entry from `known_failures.txt` to `regressions.txt`.
#[test]
fn every_known_failure_still_fails() {
    let mut fixed = Vec::new();
    for failure in KNOWN.iter() {
        let run = sim::run(&failure.scenario, None);
        for invariant in &failure.invariants {
            let mut violations = run
                .violations
                .iter()
                .filter(|it| it.invariant == *invariant);
            if !violations.any(|it| failure.explains(&run.env, it)) {
                fixed.push((&failure.scenario.name, invariant));
            }
        }
    }
    assert_eq!(fixed, []);
}

#[test]
fn scenarios_that_once_failed_still_pass() {
    let scenarios = parse_all(include_str!("../data/regressions.txt")).expect("a valid list");
    assert!(!scenarios.is_empty());
    // A known failure must not excuse these, or it would hide the return of a similar bug.
    for scenario in &scenarios {
        assert_eq!(sim::run(scenario, None).violations, [], "{}", scenario.name);
    }
}
