//! Whole nodes behind NAT and firewalls, with blocked UDP, loss and long links.

use sim::fleet::routed::Access::{Firewall, Legacy, Nat, NoUdp, NoUdpIn, NoUdpOut, Open, SmallMtu};
use sim::fleet::routed::{Access, Change, EdgeDefect, Invariant, Scenario, Violation, run};

fn holds(scenario: impl Fn(u64) -> Scenario) {
    for seed in world::seeds(2) {
        let scenario = scenario(seed);
        if let Err(violation) = run(&scenario, None) {
            panic!("{violation:?} in {scenario:?}");
        }
    }
}

fn flat(seed: u64, hosts: usize) -> Scenario {
    Scenario {
        loss: 0,
        ..Scenario::new(seed, &vec![Open; hosts], &[])
    }
}

fn failing_later(seed: u64, access: Access) -> Scenario {
    Scenario::new(seed, &[Open; 3], &[(20, Change::Access(2, access))])
}

fn recovering(seed: u64) -> Scenario {
    Scenario::new(seed, &[Open, Open, NoUdp], &[(20, Change::Access(2, Open))])
}

fn hub(seed: u64) -> Scenario {
    Scenario::new(seed, &[Open, Nat, Nat], &[])
}

fn flushed(seed: u64) -> Scenario {
    let changes = [(20, Change::Flush(2)), (35, Change::Flush(2))];
    Scenario::new(seed, &[Open, Open, Nat], &changes)
}

fn twins(seed: u64) -> Scenario {
    Scenario {
        twin: Some(3),
        ..Scenario::new(seed, &[Open, Open, Nat, Nat], &[(20, Change::Start(3))])
    }
}

#[test]
fn a_flat_network_opens_no_connection_and_probes_within_its_budget() {
    holds(|seed| flat(seed, if seed % 3 == 1 { 14 } else { 4 }));
}

#[test]
fn nodes_without_a_router_keep_using_udp() {
    holds(|seed| Scenario::new(seed, &[Legacy, Open, Legacy, Open], &[]));
}

#[test]
fn a_cluster_forms_without_udp() {
    holds(|seed| Scenario::new(seed, &[NoUdp; 3], &[]));
}

#[test]
fn no_member_is_declared_dead_when_udp_fails_later() {
    for access in [NoUdp, NoUdpIn, NoUdpOut, SmallMtu] {
        holds(|seed| failing_later(seed, access));
    }
    let all = [0, 1, 2].map(|host| (20, Change::Access(host, NoUdp)));
    holds(|seed| Scenario::new(seed, &[Open; 3], &all));
}

#[test]
fn links_return_to_udp_when_it_recovers() {
    holds(recovering);
}

#[test]
fn a_node_that_only_connects_outwards_is_a_full_member() {
    holds(|seed| Scenario::new(seed, &[Open, Open, Firewall], &[]));
    holds(|seed| Scenario::new(seed, &[Open, NoUdp, Nat], &[]));
}

#[test]
fn a_connection_that_dies_silently_is_replaced_in_time() {
    holds(flushed);
}

#[test]
fn sites_that_reach_only_a_hub_use_it_as_a_relay() {
    holds(hub);
    holds(|seed| Scenario::new(seed, &[Open, Firewall, Firewall, Nat], &[]));
}

#[test]
fn a_second_hub_takes_over_the_relay() {
    holds(|seed| {
        let stopped = Change::Stop(usize::from(seed % 2 == 0));
        Scenario::new(seed, &[Open, Open, Nat, Nat], &[(20, stopped)])
    });
}

#[test]
fn a_second_node_with_the_same_address_is_rejected_but_a_restarted_one_is_not() {
    holds(twins);
    let restart = [(20, Change::Stop(2)), (20, Change::Start(2))];
    holds(|seed| Scenario::new(seed, &[Open, Open, Nat], &restart));
}

#[test]
fn a_neighbour_that_listens_at_the_address_of_a_remote_member_does_not_replace_it() {
    holds(|seed| Scenario {
        shadows: vec![[3, 1, 2]],
        ..Scenario::new(seed, &[Open, Nat, Nat, Nat], &[])
    });
    // Neither host 1 nor host 3 has a failure that would make it seek a relay to the other.
    holds(|seed| Scenario {
        shadows: vec![[3, 1, 2], [1, 3, 4]],
        ..Scenario::new(seed, &[Open, Nat, Nat, Nat, Nat], &[])
    });
}

#[test]
fn a_hub_that_reaches_itself_at_the_address_of_a_member_does_not_reject_it() {
    holds(|seed| Scenario {
        shadows: vec![[0, 1, 0]],
        ..hub(seed)
    });
}

#[test]
fn each_invariant_detects_a_defect() {
    let cases = [
        (EdgeDefect::NoRedial, flushed(1), Invariant::NoFalseDeath),
        (EdgeDefect::NoRelay, hub(1), Invariant::Delivery),
        (
            EdgeDefect::NoPadding,
            failing_later(1, SmallMtu),
            Invariant::Delivery,
        ),
        (EdgeDefect::NoRecovery, recovering(1), Invariant::BestRoute),
        (EdgeDefect::AlwaysProbe, flat(1, 4), Invariant::FlatCost),
        (EdgeDefect::DoubleFrames, hub(1), Invariant::AtMostOnce),
        (EdgeDefect::NoRejection, twins(1), Invariant::UniqueAddress),
        (EdgeDefect::LogTwice, hub(1), Invariant::LoggedOnce),
        (EdgeDefect::NoRelay, hub(1), Invariant::FullMember),
    ];
    for (defect, scenario, invariant) in cases {
        let violations = run(&scenario, Some(defect)).expect_err("the defect is detected");
        let is_detected = violations.iter().any(|Violation(it, _)| *it == invariant);
        assert!(is_detected, "{defect:?}: {violations:?}");
    }
}
