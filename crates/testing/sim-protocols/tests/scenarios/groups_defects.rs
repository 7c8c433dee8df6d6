//! Each planted defect of rebalanser violates the expected invariant.
//!
//! Nine of them are defects that earlier programs of this kind had.

use base::{Duration, Time};
use rebalanser::protocol::Defect;
use sim_protocols::groups::{Action, Invariant, Kind, Scenario, run};
use world::{DiskAfter, Fault, Host, Link};

/// How many seeds a planted defect may survive.
const SEEDS: u64 = 2_000;

fn is_caught(defect: Defect, kind: Kind, invariant: Invariant) {
    is_caught_on(defect, |seed| Scenario::of(kind, seed), invariant);
}

/// Runs scenarios with a defect until one violates `invariant`, and checks that it passes without.
fn is_caught_on(defect: Defect, scenario: impl Fn(u64) -> Scenario, invariant: Invariant) {
    for seed in 0..SEEDS {
        let violation = run(&scenario(seed).with(Some(defect)), 0).violation;
        if violation.is_some_and(|violation| violation.invariant == invariant) {
            assert_eq!(
                run(&scenario(seed), 0).violation,
                None,
                "seed {seed}, without the defect"
            );
            return;
        }
    }
    panic!("{defect:?} survived {SEEDS} seeds without violating {invariant:?}");
}

tests_of! {
    is_caught;
    working_until_the_lease_ends_causes_an_overlap:
        Defect::NoMargin, Kind::ShortPauses, Invariant::NoOverlap;
    leaving_before_work_has_stopped_causes_an_overlap:
        Defect::LeavesBeforeStopping, Kind::NoFaults, Invariant::NoOverlap;
    deleting_a_lock_with_its_resource_causes_an_overlap:
        Defect::LockGoesWithResource, Kind::WaitPolicy, Invariant::NoOverlap;
    deleting_a_lock_without_raising_the_floor_lowers_a_token:
        Defect::FloorStays, Kind::NoFaults, Invariant::TokensRise;
    taking_the_name_of_a_paused_member_causes_an_overlap:
        Defect::TakesNameInUse, Kind::WaitPolicy, Invariant::NoOverlap;
    a_stop_report_without_a_round_breaks_the_barrier:
        Defect::StoppedWithoutRound, Kind::NoFaults, Invariant::Barrier;
    not_restarting_ended_work_leaves_a_resource_unserved:
        Defect::EndedStaysEnded, Kind::NoFaults, Invariant::Served;
    not_rechecking_the_plan_starts_a_reassigned_resource:
        Defect::NoPlanRecheck, Kind::WaitPolicy, Invariant::StartsOnlyAssigned;
    acquiring_the_lock_of_a_live_holder_causes_an_overlap:
        Defect::TakesFromLiving, Kind::ShortPauses, Invariant::NoOverlap;
    writing_without_checking_the_own_heartbeat_leaves_resources_unserved:
        Defect::WritesUnguarded, Kind::ShortPauses, Invariant::Served;
    joining_again_after_a_lost_response_creates_two_sessions:
        Defect::JoinsAgain, Kind::ShortPauses, Invariant::OneLife;
    releasing_a_lock_before_work_has_ended_causes_an_overlap:
        Defect::ReleasesEarly, Kind::ShortPauses, Invariant::NoOverlap;
    evicting_without_checking_the_heartbeat_causes_an_overlap:
        Defect::EvictsUnseen, Kind::ShortPauses, Invariant::NoOverlap;
    restarting_work_with_the_same_token_is_detected:
        Defect::TokenTwice, Kind::ShortPauses, Invariant::TokensRise;
    counting_a_lock_as_served_before_the_start_is_detected:
        Defect::ServedEarly, Kind::NoFaults, Invariant::HonestStatus;
    ignoring_the_progress_deadline_leaves_a_resource_unserved:
        Defect::IgnoresHangs, Kind::NoFaults, Invariant::Served;
    trusting_a_stalled_watch_leaves_a_resource_unserved:
        Defect::TrustsWatch, Kind::ShortPauses, Invariant::Served;
    enforcing_the_own_list_during_a_rollout_removes_declared_resources:
        Defect::EnforcesOwnList, Kind::NoFaults, Invariant::Declared;
}

#[test]
fn sending_no_heartbeats_while_work_stops_causes_an_eviction() {
    let slow = |seed| {
        let mut scenario = Scenario::idle(seed, 3, 6);
        scenario.work.stops_within = Duration::from_millis(1_900);
        let joins = |at: u64| {
            (
                Time(at * 1_000_000),
                Action::Leave(Host(2), Duration::from_secs(1)),
            )
        };
        scenario.actions = [3, 7, 11].map(joins).to_vec();
        scenario
    };
    is_caught_on(
        Defect::StopBlocksHeartbeats,
        slow,
        Invariant::NoFalseEviction,
    );
}

/// Messages take up to 200 ms, so members act on stale plans while resources and members are
/// removed and added concurrently. There are no partitions.
fn stale_plans(seed: u64) -> Scenario {
    let mut scenario = Scenario::idle(seed, 4, 6);
    let mut slow = Link::lan();
    slow.delay.1 = Duration::from_millis(200);
    scenario.actions = vec![(Time(500_000), Action::Fault(Fault::DefaultLink(slow)))];
    for (second, member) in (2..16).step_by(2).zip((2..6).cycle()) {
        let at = Time(second * 1_000_000);
        let soon = Duration::from_millis(100);
        let renewed = (0..3).map(|resource| (at, Action::Recreate(resource, soon)));
        scenario.actions.extend(renewed);
        scenario
            .actions
            .push((at, Action::Leave(Host(member), soon)));
    }
    let repair = Action::Fault(Fault::DefaultLink(Link::lan()));
    scenario.actions.push((scenario.plan.healthy_from, repair));
    scenario
}

/// A resource that is removed or reassigned during its acquisition must not affect other work.
#[test]
fn ending_the_session_after_a_rejected_acquisition_is_detected() {
    is_caught_on(
        Defect::RejectionEndsSession,
        stale_plans,
        Invariant::NoFalseEviction,
    );
}

/// A member restarts. Its server stalls after the member's first read, while the next write is in
/// transit, and resumes long after that session was evicted.
fn late_join(seed: u64) -> Scenario {
    let mut scenario = Scenario::idle(seed, 3, 3);
    scenario.kind = Kind::ShortPauses;
    scenario.named = false;
    let (member, server) = (Host(3), Host(1));
    let fault = |micros: u64, fault| (Time(micros), Action::Fault(fault));
    let millis = Duration::from_millis;
    scenario.actions = vec![
        fault(
            2_000_000,
            Fault::Crash(member, millis(100), DiskAfter::Kept),
        ),
        fault(2_100_000 + seed * 10, Fault::Pause(server, millis(6_500))),
        fault(3_500_000, Fault::Partition(vec![member], millis(4_000))),
    ];
    scenario
}

#[test]
fn joining_with_the_first_write_lets_an_ended_session_reappear() {
    is_caught_on(Defect::JoinsAtOnce, late_join, Invariant::OneLife);
}
