//! Every promise of rebalanser holds for every seed; `ROUNDSMAN_SEEDS` raises their number, and `ROUNDSMAN_FIRST_SEED` lets
//! a run of hours be made in parts.

use sim_protocols::groups::{Broken, Course, least, run};

/// Runs every second seed, so that two tests share the work.
fn promises_hold(part: u64) {
    let (mut starts, mut courses) = (0, 0);
    let mut failed = Vec::new();
    for seed in world::seeds(300).filter(|seed| seed % 2 == part) {
        let report = run(&Course::draw(seed), 0);
        courses += 1;
        starts += report.starts;
        failed.extend(report.broken.map(|broken| (seed, broken)));
    }
    if let Some((seed, broken)) = failed.first() {
        // A run of hours is to name all of them.
        let all = failed
            .iter()
            .map(|(seed, broken)| format!("{seed}: {broken}\n"));
        panic!("{}{}", told(*seed, broken), all.collect::<String>());
    }
    assert!(
        starts >= 2 * courses,
        "only {starts} works were started in {courses} courses"
    );
}

/// How it came to this, with only those deeds that it takes.
fn told(seed: u64, broken: &Broken) -> String {
    let course = Course::draw(seed);
    let least = least(&course, broken.promise);
    let again = run(&least, 120);
    let broken = again.broken.as_ref().unwrap_or(broken);
    format!(
        "seed {seed}: {broken}\n{} of {} deeds are needed: {:#?}\n{:#?}\n{}\n",
        least.deeds.len(),
        course.deeds.len(),
        least.deeds,
        (least.kind, least.named, least.manners, &least.config),
        again.trace
    )
}

#[test]
fn every_promise_holds_for_the_first_half_of_the_seeds() {
    promises_hold(0);
}

#[test]
fn every_promise_holds_for_the_other_half_of_the_seeds() {
    promises_hold(1);
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    for seed in 0..20 {
        let trace = |seed| run(&Course::draw(seed), 200).trace;
        assert_eq!(trace(seed), trace(seed), "seed {seed}");
        assert_ne!(trace(seed).sum(), trace(seed + 1).sum(), "seed {seed}");
    }
}

/// A farewell on its way while its sender was given resources; registries that were restored and held
/// tokens older than those that others had worked under; joins that passed when the life that had given them up was over;
/// answers that brought back a member which was gone; a round that a restored registry had forgotten; a refused
/// candidacy that was repeated instead of heartbeats; a failure mark that outlived the return of its resource.
#[test]
fn seeds_that_once_broke_a_promise_keep_it() {
    for seed in [
        365_465, 709_807, 99_599, 203_599, 373_059, 379_626, 425_019, 532_824, 554_518, 327_144,
        417_067, 437_654, 613_534, 112_157, 438_079, 536_718, 448_294, 1_305,
    ] {
        if let Some(broken) = run(&Course::draw(seed), 0).broken {
            panic!("{}", told(seed, &broken));
        }
    }
}
