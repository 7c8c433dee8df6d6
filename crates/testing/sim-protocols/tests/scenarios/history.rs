//! The invariants of the uptime history, and a planted defect for each.

use base::Duration;
use history::Defect;
use sim_protocols::history::{Fault, Invariant, run};

#[test]
fn history_survives_replacement_crashes_wrong_clocks_full_disks_and_damage() {
    for seed in world::seeds(20).take(2_000) {
        run(seed, 1 + seed as usize % 5, &Fault::ALL, 12, None).unwrap();
    }
}

#[test]
fn nodes_join_a_standalone_node_whose_clock_was_a_day_behind() {
    run(17_986_059_193_080, 1, &Fault::ALL, 12, None).unwrap();
}

#[test]
fn a_node_is_replaced_in_a_period_that_its_fast_clock_had_already_filled() {
    run(17_986_815_063_195, 1, &Fault::ALL, 12, None).unwrap();
}

#[test]
fn every_resolution_of_the_history_is_correct_after_more_than_a_year() {
    for seed in world::fewer_seeds(1, 100).take(200) {
        run(
            seed,
            3,
            &[Fault::Shutdown, Fault::Shutdown, Fault::ReplaceNodes],
            60,
            None,
        )
        .unwrap();
    }
}

#[test]
fn every_planted_defect_violates_its_invariant() {
    for (defect, nodes, fault, invariant) in [
        (Defect::NoCopy, 3, Fault::Scale, Invariant::NothingLost),
        (
            Defect::ReadyAtOnce,
            3,
            Fault::ReplaceDisks,
            Invariant::ReadyMeansCopied,
        ),
        (
            Defect::NoCheckpoint,
            3,
            Fault::Crash,
            Invariant::OutageShown,
        ),
        (
            Defect::CheckpointsAddUp,
            3,
            Fault::Scale,
            Invariant::NothingCountedTwice,
        ),
        (
            Defect::ExpiresByClock,
            1,
            Fault::WrongClock,
            Invariant::NothingLost,
        ),
        (
            Defect::TrustsLocalClock,
            3,
            Fault::WrongClock,
            Invariant::NothingLost,
        ),
        (
            Defect::FailedWriteIsDropped,
            1,
            Fault::FullDisks,
            Invariant::NothingLost,
        ),
        (
            Defect::DamageIsSilent,
            3,
            Fault::Damage,
            Invariant::FaultReported,
        ),
        (
            Defect::NeverComplete,
            3,
            Fault::Scale,
            Invariant::PartialClears,
        ),
    ] {
        let is_caught = |seed: &u64| {
            run(*seed, nodes, &[fault], 3, Some(defect))
                .is_err_and(|(violated, _)| violated == invariant)
        };
        let seed = (0..20)
            .find(is_caught)
            .unwrap_or_else(|| panic!("{invariant:?} misses {defect:?}"));
        run(seed, nodes, &[fault], 3, None).unwrap();
    }
}

#[test]
fn the_same_seed_gives_the_same_run() {
    assert_eq!(
        run(7, 3, &Fault::ALL, 5, None),
        run(7, 3, &Fault::ALL, 5, None)
    );
}

#[test]
fn two_replicas_catch_up_after_an_absence_longer_than_the_finest_resolution_is_kept() {
    for seed in world::seeds(3).take(200) {
        run(seed, 5, &[Fault::Absence(Duration::from_hours(3))], 3, None).unwrap();
    }
}

#[test]
#[ignore = "a year of recording is for the campaign"]
fn every_resolution_of_the_history_is_correct_after_a_year_of_takeovers() {
    for seed in world::seeds(1).take(3) {
        run(
            seed,
            5,
            &[Fault::Absence(Duration::from_hours(72))],
            125,
            None,
        )
        .unwrap();
    }
}
