//! Each planted defect of membership violates the expected invariant.

use ::membership::Defect;
use base::{Duration, Time};
use sim_protocols::membership::{Action, EdgeDefect, Invariant, Scenario, run};
use world::{DiskAfter, Fault, Host, Link};

/// The seeds that a planted defect may take to be caught.
const SEEDS: u64 = 60;

fn is_caught_by(edge_defect: EdgeDefect, invariant: Invariant, generate: impl Fn(u64) -> Scenario) {
    let mut others = std::collections::BTreeMap::new();
    for seed in 0..SEEDS {
        let scenario = generate(seed);
        match run(&scenario, Some(edge_defect), 0).violation {
            Some(violation) if violation.invariant == invariant => {
                let without_defect = run(&scenario, None, 0).violation;
                assert_eq!(
                    without_defect, None,
                    "seed {seed} fails without the defect too"
                );
                return;
            }
            Some(violation) => *others.entry(violation.invariant).or_insert(0) += 1,
            None => {}
        }
    }
    panic!("{edge_defect:?} survived {invariant:?} on {SEEDS} seeds; caught by {others:?}");
}

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn at(second: u64, fault: Fault) -> (Time, Action) {
    (Time::ZERO + seconds(second), Action::Fault(fault))
}

/// `hosts` nodes for `span`, without a final phase in which convergence is checked.
fn without_healthy_phase(seed: u64, hosts: u32, span: Duration) -> Scenario {
    let mut scenario = Scenario::fault_free(seed, hosts, span);
    scenario.plan.healthy_from = scenario.plan.end;
    scenario
}

/// Twelve nodes with 10 % packet loss, the first of which stalls for 5 s in every 20.
fn with_a_stalling_node(seed: u64) -> Scenario {
    let mut scenario = without_healthy_phase(seed, 12, seconds(300));
    scenario.plan.link = Link::lossy(100);
    for second in (20..280).step_by(20) {
        let pause = Fault::Pause(Host(0), seconds(5));
        scenario.actions.push(at(second, pause));
    }
    scenario
}

/// Five nodes, the first of which runs for a millisecond in every 14 s.
fn with_a_starved_node(seed: u64) -> Scenario {
    let mut scenario = without_healthy_phase(seed, 5, seconds(300));
    scenario.plan.link = Link::lossy(50);
    for second in (20..280).step_by(14) {
        let pause = Fault::Pause(Host(0), Duration::from_millis(13_999));
        scenario.actions.push(at(second, pause));
    }
    scenario
}

/// Eight nodes on links that lose four of ten datagrams.
fn with_heavy_loss(seed: u64) -> Scenario {
    let mut scenario = without_healthy_phase(seed, 8, seconds(300));
    scenario.plan.link = Link::lossy(400);
    scenario
}

/// Five nodes, the first of which loses 70 % of its incoming datagrams.
fn with_bad_reception(seed: u64) -> Scenario {
    let mut scenario = without_healthy_phase(seed, 5, seconds(300));
    for from in 1..5 {
        let degraded = Fault::SetLink(Host(from), Host(0), Link::lossy(700));
        scenario.actions.push(at(20, degraded));
    }
    scenario
}

/// Six nodes that are partitioned into halves for two minutes, and receive no addresses afterwards.
fn long_partition(seed: u64) -> Scenario {
    let mut scenario = Scenario::fault_free(seed, 6, seconds(200));
    scenario.plan.healthy_from = Time::ZERO + seconds(150);
    let half = (0..3).map(Host).collect();
    let cut = Fault::Partition(half, seconds(120));
    scenario.actions.push(at(20, cut));
    scenario
}

/// Five nodes, of which one dies and comes back within a second.
fn quick_restart(seed: u64) -> Scenario {
    let mut scenario = Scenario::fault_free(seed, 5, seconds(60));
    let crash = Fault::Crash(Host(2), seconds(1), DiskAfter::Kept);
    scenario.actions.push(at(20, crash));
    scenario
}

/// Five nodes, of which one comes back within a second, its disk empty.
fn restart_without_disk(seed: u64) -> Scenario {
    let mut scenario = Scenario::fault_free(seed, 5, seconds(60));
    let crash = Fault::Crash(Host(2), seconds(1), DiskAfter::Wiped);
    scenario.actions.push(at(20, crash));
    scenario
}

/// Five nodes, of which one leaves while only one other can reach it. The rest declare it dead.
fn leave_during_partition(seed: u64) -> Scenario {
    let mut scenario = Scenario::fault_free(seed, 5, seconds(120));
    scenario.plan.healthy_from = Time::ZERO + seconds(60);
    let cut = Fault::Partition(vec![Host(2), Host(3)], seconds(40));
    scenario.actions.push(at(20, cut));
    let leave = Action::Leave(Host(3), seconds(1_000));
    scenario.actions.push((Time::ZERO + seconds(25), leave));
    scenario
}

tests_of! {
    is_caught_by;
    without_refutation_a_member_stays_dead_after_a_partition:
        EdgeDefect::Core(Defect::NoRefutation), Invariant::Converges, long_partition;
    without_refutation_a_lost_datagram_causes_a_false_death:
        EdgeDefect::Core(Defect::NoRefutation), Invariant::NoFalseDeath, with_a_stalling_node;
    restarting_with_the_same_incarnation_is_detected:
        EdgeDefect::LostIncarnation, Invariant::OnlyOwnerRaisesIncarnation, quick_restart;
    a_fixed_suspicion_timeout_causes_a_false_death:
        EdgeDefect::Core(Defect::FixedSuspicion), Invariant::NoFalseDeath, with_heavy_loss;
    without_nacks_a_node_with_bad_reception_accuses_too_often:
        EdgeDefect::Core(Defect::NoNacks), Invariant::FewFalseAccusations, with_bad_reception;
    not_notifying_a_suspect_causes_a_false_death:
        EdgeDefect::Core(Defect::NoBuddy), Invariant::NoFalseDeath, with_bad_reception;
    a_node_that_ignores_its_own_stalls_causes_a_false_death:
        EdgeDefect::Core(Defect::IgnoresOwnStalls), Invariant::NoFalseDeath, with_a_starved_node;
    forgetting_dead_members_early_prevents_a_partition_from_healing:
        EdgeDefect::ForgetsDeadSoon, Invariant::Converges, long_partition;
    an_unreported_table_change_is_detected:
        EdgeDefect::HidesSuspicions, Invariant::EveryChangeIsReported, quick_restart;
    clearing_a_suspicion_without_a_refutation_is_an_illegal_transition:
        EdgeDefect::ClearsSuspicions, Invariant::LegalTransitions, with_a_stalling_node;
    a_spinning_node_is_detected:
        EdgeDefect::Spins, Invariant::NoSpinning, quick_restart;
    two_live_members_with_one_name_are_detected:
        EdgeDefect::Core(Defect::SharedNames), Invariant::OneNameOneMember, restart_without_disk;
    ignoring_the_leave_message_of_a_dead_member_is_detected:
        EdgeDefect::Core(Defect::IgnoresLateLeave), Invariant::LeftStaysLeft, leave_during_partition;
}

#[test]
fn leaving_without_a_leave_message_causes_a_false_death() {
    is_caught_by(
        EdgeDefect::NoLeaveMessage,
        Invariant::NoFalseDeath,
        |seed| {
            let mut scenario = without_healthy_phase(seed, 5, seconds(90));
            let leave = Action::Leave(Host(3), seconds(60));
            scenario.actions.push((Time::ZERO + seconds(30), leave));
            scenario
        },
    );
}

#[test]
fn probing_rarely_detects_a_death_too_late() {
    is_caught_by(
        EdgeDefect::ProbesRarely,
        Invariant::DeathIsNoticed,
        |seed| {
            let mut scenario = without_healthy_phase(seed, 5, seconds(120));
            let crash = Fault::Crash(Host(2), seconds(1_000), DiskAfter::Kept);
            scenario.actions.push(at(20, crash));
            scenario
        },
    );
}

#[test]
fn oversized_datagrams_are_detected() {
    is_caught_by(EdgeDefect::OversizedDatagrams, Invariant::Bounded, |seed| {
        Scenario::fault_free(seed, 60, seconds(20))
    });
}
