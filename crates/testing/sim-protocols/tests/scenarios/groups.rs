//! Every invariant of rebalanser holds for every seed. `ROUNDSMAN_SEEDS` sets the number of seeds,
//! and `ROUNDSMAN_FIRST_SEED` splits a long run into parts.

use sim_protocols::groups::{Scenario, Violation, minimize, run};

/// Runs every second seed, so that two tests share the work.
fn invariants_hold(part: u64) {
    let (mut starts, mut scenarios) = (0, 0);
    let mut failed = Vec::new();
    for seed in world::seeds(300).filter(|seed| seed % 2 == part) {
        let report = run(&Scenario::generate(seed), 0);
        scenarios += 1;
        starts += report.starts;
        failed.extend(report.violation.map(|violation| (seed, violation)));
    }
    if let Some((seed, violation)) = failed.first() {
        // List all failing seeds, because a run may take hours to repeat.
        let all = failed
            .iter()
            .map(|(seed, violation)| format!("{seed}: {violation}\n"));
        panic!("{}{}", describe(*seed, violation), all.collect::<String>());
    }
    assert!(
        starts >= 2 * scenarios,
        "only {starts} starts of work in {scenarios} scenarios"
    );
}

/// Describes a failure with its minimized scenario and trace.
fn describe(seed: u64, violation: &Violation) -> String {
    let scenario = Scenario::generate(seed);
    let minimal = minimize(&scenario, violation.invariant);
    let again = run(&minimal, 120);
    let violation = again.violation.as_ref().unwrap_or(violation);
    format!(
        "seed {seed}: {violation}\n{} of {} actions are needed: {:#?}\n{:#?}\n{}\n",
        minimal.actions.len(),
        scenario.actions.len(),
        minimal.actions,
        (
            minimal.kind,
            minimal.named,
            minimal.lists,
            minimal.work,
            &minimal.config
        ),
        again.trace
    )
}

#[test]
fn every_invariant_holds_for_even_seeds() {
    invariants_hold(0);
}

#[test]
fn every_invariant_holds_for_odd_seeds() {
    invariants_hold(1);
}

#[test]
fn work_that_ended_before_an_eviction_is_not_shown_as_served_after_the_member_rejoins() {
    let seed = 17_986_729_662_756;
    if let Some(violation) = run(&Scenario::generate(seed), 0).violation {
        panic!("{}", describe(seed, &violation));
    }
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    for seed in 0..20 {
        let trace = |seed| run(&Scenario::generate(seed), 200).trace;
        assert_eq!(trace(seed), trace(seed), "seed {seed}");
        assert_ne!(trace(seed).sum(), trace(seed + 1).sum(), "seed {seed}");
    }
}

/// These seeds found: resources handed to a member whose leave was in transit; a restored registry
/// with tokens older than those already used; a join applied after its session had ended; a
/// response that restored a departed member; a round that was lost in a restore, or reused; a rejected
/// attempt to become coordinator that was retried instead of heartbeats; and failure marks that
/// outlived the return of their resource, or its departure from a member that polls.
#[test]
fn regression_seeds_violate_no_invariant() {
    for seed in [
        365_465, 709_807, 99_599, 203_599, 373_059, 379_626, 425_019, 532_824, 554_518, 327_144,
        417_067, 437_654, 613_534, 112_157, 438_079, 536_718, 448_294, 1_305, 3_455, 4_484,
    ] {
        if let Some(violation) = run(&Scenario::generate(seed), 0).violation {
            panic!("{}", describe(seed, &violation));
        }
    }
}
