//! The replicated store keeps its promises on every seed; `ROUNDSMAN_SEEDS` raises their number.
//!
//! Each kind of course is run on its share of the seeds. That each promise bites is shown in
//! `store_defects.rs`.

use std::ops::Range;

use sim_protocols::store::{Course, Kind, cut_down, run};

/// How many seeds of each kind the landing tests take.
const LANDING: u64 = 40;

/// Runs a course of `kind` for each seed.
fn promises_hold(kind: Kind, seeds: Range<u64>) {
    for seed in seeds {
        let course = Course::draw(kind, seed);
        let Some(broken) = run(&course, |_| {}, 0).broken else {
            continue;
        };
        let least = cut_down(&course, |_| {}, broken.promise);
        let again = run(&least, |_| {}, 60);
        let broken = again.broken.unwrap_or(broken);
        panic!(
            "{kind:?}, seed {seed}: {broken}\n{} of {} faults are needed: {:#?}\n{} of {} calls: {:?}\n{}",
            least.plan.faults.len(),
            course.plan.faults.len(),
            least.plan.faults,
            least.calls.len(),
            course.calls.len(),
            least.calls,
            again.trace
        );
    }
}

fn share(kinds: &[Kind]) {
    for &kind in kinds {
        promises_hold(kind, world::seeds(LANDING));
    }
}

#[test]
fn every_promise_holds_on_bad_networks() {
    share(&[Kind::Network, Kind::Cuts]);
}

#[test]
fn every_promise_holds_over_crashes_and_lost_disks() {
    share(&[Kind::Crashes, Kind::Disks]);
}

#[test]
fn every_promise_holds_while_much_is_deleted_and_forgotten_soon() {
    share(&[Kind::Deletes]);
}

#[test]
fn every_promise_holds_while_origins_are_retired_and_everything_goes_wrong() {
    share(&[Kind::Retirement, Kind::All]);
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    for seed in 0..20 {
        let trace = |seed| run(&Course::draw(Kind::All, seed), |_| {}, 100).trace;
        assert_eq!(trace(seed), trace(seed), "seed {seed}");
        assert_ne!(trace(seed).sum(), trace(seed + 1).sum(), "seed {seed}");
    }
}

/// A course that reaches nothing keeps every promise.
#[test]
fn the_courses_reach_what_they_are_for() {
    let mut sums = [0; 4];
    for seed in 0..60 {
        let report = run(&Course::draw(Kind::All, seed), |_| {}, 0);
        let reached = [
            report.writes,
            report.confirmed,
            report.renamed,
            report.retired,
        ];
        for (sum, count) in sums.iter_mut().zip(reached) {
            *sum += count;
        }
    }
    let [writes, confirmed, renamed, retired] = sums;
    assert!(writes > 1_200 && confirmed > 600, "{sums:?}");
    assert!(renamed > 0 && retired > 0, "{sums:?}");
}
