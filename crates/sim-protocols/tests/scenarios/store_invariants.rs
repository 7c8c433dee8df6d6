//! The minimal reference store shows that the invariants are satisfiable and that they can fail.
//!
//! The defects of the real store are in `store_defects.rs`.

use sim_protocols::store::plain::{
    CLAIMS_EARLY, COLLAPSES_ONE, CONFIRMS_ALONE, CUTS_VALUES, DELETES_WITHOUT_DOTS,
    IGNORES_CONTEXT, KEEPS_ORIGIN, Plain, REUSES_DOTS, SOUND, STOPS_LISTENING, TRUNCATES,
};
use sim_protocols::store::{Invariant, Kind, Scenario, run_of};

/// The seeds of each kind that a defect may take to be caught.
const SEEDS: u64 = 100;

fn is_caught_by<const F: u8>(invariant: Invariant) {
    let mut others = Vec::new();
    for seed in 0..SEEDS {
        for kind in Kind::ALL {
            let violation =
                run_of::<Plain<F>>(&Scenario::generate(kind, seed), |_| {}, 0).violation;
            match violation {
                Some(violation) if violation.invariant == invariant => return,
                Some(violation) => others.push(violation),
                None => {}
            }
        }
    }
    let first = others.first().map(ToString::to_string);
    panic!(
        "fault {F} survived {invariant:?}; {} others, {first:?}",
        others.len()
    );
}

#[test]
fn the_reference_store_satisfies_every_invariant() {
    for seed in world::fewer_seeds(1_000, 100) {
        for kind in Kind::ALL {
            let violation =
                run_of::<Plain<SOUND>>(&Scenario::generate(kind, seed), |_| {}, 0).violation;
            assert_eq!(violation, None, "{kind:?}, seed {seed}");
        }
    }
}

#[test]
fn claiming_more_writes_than_were_sent_is_detected() {
    is_caught_by::<TRUNCATES>(Invariant::ClaimsAreHeld);
}

#[test]
fn claiming_a_write_that_is_not_on_disk_is_detected() {
    is_caught_by::<CLAIMS_EARLY>(Invariant::ClaimsAreOnDisk);
}

#[test]
#[ignore = "over 5 s of CPU time; part of the campaign"]
fn writing_under_a_rolled_back_origin_is_detected() {
    is_caught_by::<KEEPS_ORIGIN>(Invariant::FreshOriginAfterRollback);
}

#[test]
fn a_delete_without_a_tombstone_is_detected() {
    is_caught_by::<DELETES_WITHOUT_DOTS>(Invariant::ClaimsAreHeld);
}

#[test]
fn ignoring_a_peers_causal_context_resurrects_old_values() {
    is_caught_by::<IGNORES_CONTEXT>(Invariant::NoResurrection);
}

#[test]
fn confirming_a_write_without_a_second_copy_is_detected() {
    is_caught_by::<CONFIRMS_ALONE>(Invariant::NoLostWrite);
}

#[test]
fn using_a_version_twice_is_detected() {
    is_caught_by::<REUSES_DOTS>(Invariant::NoDotUsedTwice);
}

#[test]
fn a_node_that_ignores_its_peers_does_not_converge() {
    is_caught_by::<STOPS_LISTENING>(Invariant::Convergence);
}

#[test]
fn a_write_that_leaves_a_sibling_is_a_resurrection() {
    is_caught_by::<COLLAPSES_ONE>(Invariant::NoResurrection);
}

#[test]
fn a_value_that_is_truncated_in_transit_is_detected() {
    is_caught_by::<CUTS_VALUES>(Invariant::NoDotUsedTwice);
}
