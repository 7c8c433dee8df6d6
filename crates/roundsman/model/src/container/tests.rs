//! What a user is told about the events of a simulated host, whenever the checks fall.

mod host;

use std::ops::Range;

use base::Wall;

use super::{Finding, Health, Presence, Role, Watch};
use crate::{Reason, State, Status};
use host::Step::{
    ClockJump, Crash, Create, DaemonStart, DaemonStop, Exit, NodeStart, NodeStop, Pause, Remove,
    Shutdown, Signal, Start, Stop, Unpause, Verdict,
};
use host::{DAY, Scenario, Step, Told, exit};

/// A notification, and the seconds in which it is due.
type Expected = (Told, Range<u64>);

const OUT_OF_MEMORY: Told = Told::Crash(Reason::ContainerOutOfMemory);
const LOOP: Told = Told::Outage(Finding::Restarting);

fn exited(status: i64) -> Told {
    Told::Outage(Finding::Exited(exit(status)))
}

fn service(steps: &[(u64, Step)]) -> Scenario {
    Scenario::new(Role::Service, steps)
}

/// A container without a port or a restart policy.
fn plain(steps: &[(u64, Step)]) -> Scenario {
    Scenario::new(Role::Other, steps)
}

fn checked(steps: &[(u64, Step)]) -> Scenario {
    Scenario {
        has_health_check: true,
        ..service(steps)
    }
}

/// The host goes down at the second 100 and is back at 160. The container exits with `status`.
fn reboot(status: i64, afterwards: &[(u64, Step)]) -> Vec<(u64, Step)> {
    let steps = [
        (100, NodeStop),
        (100, Shutdown(status)),
        (160, DaemonStart),
        (160, NodeStart),
    ];
    [&steps, afterwards].concat()
}

fn every(period: usize, seconds: Range<u64>, step: Step) -> Vec<(u64, Step)> {
    seconds.step_by(period).map(|at| (at, step)).collect()
}

#[track_caller]
fn assert_told(scenario: &Scenario, expected: &[Expected]) {
    for phase in 0..10 {
        let told = scenario.run(phase);
        let mut pairs = told.iter().zip(expected);
        let is_expected = told.len() == expected.len()
            && pairs.all(|((at, told), (wanted, due))| told == wanted && due.contains(at));
        assert!(is_expected, "phase {phase}: {told:?}\n{scenario:?}");
    }
}

/// The same, and also if the node restarts at any time. That may delay a notification by one check.
#[track_caller]
fn assert_always_told(scenario: &Scenario, expected: &[Expected]) {
    assert_told(scenario, expected);

    let delay = |(told, due): &Expected| (*told, due.start..due.end + 10);
    let delayed = Vec::from_iter(expected.iter().map(delay));
    for second in (20..100).chain(170..500).step_by(7) {
        let mut interrupted = scenario.clone();
        let restart = [(second, NodeStop), (second, NodeStart)];
        interrupted.steps.extend(restart);
        assert_told(&interrupted, &delayed);
    }
}

#[test]
fn a_crash_that_is_restarted_is_a_warning_with_its_cause() {
    assert_always_told(&service(&[(50, Crash(137))]), &[(OUT_OF_MEMORY, 50..60)]);

    let by_systemd = service(&[(50, Exit(3)), (50, Remove), (55, Create)]);
    let crash = Told::Crash(Reason::ContainerExited(3));
    assert_always_told(&by_systemd, &[(crash, 55..65)]);

    let becomes_healthy = checked(&[(50, Crash(137)), (110, Verdict(Health::Healthy, 0))]);
    assert_always_told(&becomes_healthy, &[(OUT_OF_MEMORY, 110..120)]);
}

#[test]
fn a_restart_by_hand_an_update_and_a_round_of_work_are_nothing() {
    assert_always_told(&service(&[(50, Stop(143)), (52, Start)]), &[]);
    assert_always_told(&service(&every(400, 50..1_200, Crash(0))), &[]);

    let update = [(50, Stop(0)), (51, Remove), (140, Create), (150, Crash(1))];
    assert_always_told(&service(&update), &[]);
    let retries_at_once = [(50, Stop(0)), (51, Create), (52, Crash(1))];
    assert_always_told(&service(&retries_at_once), &[]);
}

#[test]
fn a_crash_without_a_restart_is_an_outage_after_three_checks_and_no_warning() {
    let repaired = service(&[(50, Exit(1)), (100, Start)]);
    let told = [(exited(1), 70..80), (Told::Recovery, 110..120)];
    assert_always_told(&repaired, &told);

    let under_rm = plain(&[(50, Exit(137)), (50, Remove)]);
    assert_always_told(&under_rm, &[(exited(137), 70..80)]);
}

#[test]
fn a_loop_is_one_outage_until_it_ends() {
    let looping = service(&every(2, 50..600, Crash(1)));
    let crash = Told::Crash(Reason::ContainerExited(1));
    for phase in 0..10 {
        let mut told = looping.run(phase);
        // A check between the first two crashes finds the container running.
        told.retain(|(at, told)| *told != crash || *at >= 54);

        assert!(
            matches!(told[..], [(74..84, LOOP), (600..630, Told::Recovery)]),
            "{told:?}"
        );
    }
}

#[test]
fn a_slow_loop_is_recognized_and_continues_across_restarts_of_the_node_and_the_host() {
    let crashes = every(100, 250..1_200, Crash(137));
    let told = [
        (OUT_OF_MEMORY, 250..260),
        (OUT_OF_MEMORY, 350..360),
        (LOOP, 470..480),
    ];
    assert_always_told(&service(&crashes), &told);

    let reboot = [
        (560, NodeStop),
        (560, Shutdown(0)),
        (600, DaemonStart),
        (600, Start),
        (600, NodeStart),
    ];
    assert_told(&service(&[&crashes[..], &reboot].concat()), &told);
}

#[test]
fn nothing_is_sent_within_the_grace_period_of_a_boot() {
    let mut waits_for_its_database = vec![(160, Start)];
    waits_for_its_database.extend(every(3, 161..200, Crash(1)));
    assert_always_told(&service(&reboot(0, &waits_for_its_database)), &[]);

    for status in [0, 1, 143, 255] {
        assert_always_told(&plain(&reboot(status, &[(270, Start)])), &[]);
    }

    // The host corrects its clock by an hour.
    let steps = reboot(0, &[(175, ClockJump(3_600)), (270, Start)]);
    assert_told(&service(&steps), &[]);
}

#[test]
fn a_host_that_reboots_while_the_node_runs_has_the_same_grace_period() {
    let steps = [(95, Stop(0)), (100, Shutdown(0)), (160, DaemonStart)];
    let returns = [&steps[..], &[(270, Start)]].concat();

    assert_told(&plain(&returns), &[]);
    assert_told(&service(&steps), &[(exited(0), 300..310)]);
}

#[test]
fn a_restart_of_the_daemon_between_two_checks_is_a_reboot_too() {
    let restart = [(100, Shutdown(0)), (101, DaemonStart)];
    assert_told(&service(&restart), &[(exited(0), 240..252)]);

    let waits = every(3, 102..140, Crash(1));
    assert_told(
        &service(&[&restart[..], &[(101, Start)], &waits].concat()),
        &[],
    );
}

#[test]
fn the_restarts_during_a_boot_do_not_count_towards_a_later_loop() {
    let mut steps = vec![(160, Start), (300, Crash(137))];
    steps.extend(every(1, 161..165, Crash(1)));
    assert_always_told(&service(&reboot(0, &steps)), &[(OUT_OF_MEMORY, 300..310)]);

    let mut slow = vec![(160, Start)];
    slow.extend(every(28, 188..275, Crash(1)));
    assert_always_told(&service(&reboot(0, &slow)), &[]);
}

#[test]
fn a_restart_of_the_node_alone_is_no_reboot() {
    let around_restart =
        |steps: &[(u64, Step)]| [&[(48, NodeStop), (55, NodeStart)], steps].concat();

    let updated = around_restart(&[(50, Stop(0)), (51, Create), (80, Exit(1))]);
    assert_told(&service(&updated), &[(exited(1), 100..110)]);

    let without_events = |steps| Scenario {
        has_events: false,
        ..plain(&around_restart(steps))
    };
    assert_told(&without_events(&[(50, Exit(0))]), &[]);
    assert_told(&without_events(&[(50, Exit(1))]), &[(exited(1), 75..85)]);
}

#[test]
fn a_container_that_was_stopped_together_with_the_node_has_its_grace_period() {
    let steps = [
        (48, NodeStop),
        (50, Stop(143)),
        (55, NodeStart),
        (150, Start),
    ];
    assert_told(&service(&steps), &[]);

    let without_events = Scenario {
        has_events: false,
        ..service(&reboot(0, &[(200, Start), (205, Crash(1))]))
    };
    assert_told(&without_events, &[]);
}

#[test]
fn a_container_that_does_not_return_after_a_reboot_is_an_outage_or_with_status_0_a_warning() {
    for status in [1, 143, 255] {
        let scenario = plain(&reboot(status, &[]));
        assert_always_told(&scenario, &[(exited(status), 300..310)]);
    }

    let second_reboot = [(600, Shutdown(0)), (660, DaemonStart)];
    for afterwards in [&[][..], &[(600, Remove)], &second_reboot] {
        let scenario = plain(&reboot(0, afterwards));
        assert_always_told(&scenario, &[(Told::Gone, 280..290)]);
    }
}

#[test]
fn the_warning_after_a_reboot_ends_when_a_check_finds_the_container_running() {
    let told = [(Told::Gone, 280..290), (Told::Returned, 600..610)];
    assert_always_told(&plain(&reboot(0, &[(600, Start)])), &told);

    let unseen = [(300, Start), (300, Exit(0)), (330, Remove)];
    assert_told(&plain(&reboot(0, &unseen)), &told[..1]);
}

#[test]
fn a_container_that_is_down_does_not_recover_by_exiting_with_status_0_at_a_reboot() {
    let paused = plain(&reboot(0, &[(50, Pause)]));
    let told = [
        (Told::Outage(Finding::Paused), 70..80),
        (Told::Gone, 160..170),
    ];
    assert_told(&paused, &told);
}

#[test]
fn a_job_that_finishes_just_before_a_reboot_is_nothing_or_after_a_day_a_warning() {
    let job = |age, steps: &[(u64, Step)]| Scenario {
        age,
        ..plain(&[&[(100, Exit(0))], &reboot(0, steps)[..]].concat())
    };

    // The last one would have run for a day by the time the host is back.
    for age in [600, DAY / 4, DAY - 101] {
        assert_always_told(&job(age, &[]), &[]);
    }
    assert_told(&job(DAY - 100, &[]), &[(Told::Gone, 280..290)]);

    let under_rm = [(100, Remove)];
    assert_always_told(&job(DAY / 4, &under_rm), &[]);
    assert_told(&job(DAY, &under_rm), &[(Told::Gone, 280..290)]);
}

#[test]
fn a_short_run_that_is_no_finished_job_is_an_outage_after_the_grace_period_of_a_boot() {
    for (role, presence, status) in [
        (Role::Service, Presence::Discovered, 0),
        (Role::Other, Presence::Required, 0),
        (Role::Other, Presence::Discovered, 143),
    ] {
        let young = |afterwards: &[(u64, Step)]| Scenario {
            presence,
            age: 600,
            ..Scenario::new(role, &reboot(status, afterwards))
        };
        assert_always_told(&young(&[]), &[(exited(status), 300..310)]);
        assert_always_told(&young(&[(270, Start)]), &[]);
    }
}

#[test]
fn restarts_renew_no_grace_period() {
    let mut restarts = every(30, 190..1_200, NodeStop);
    restarts.extend(every(30, 190..1_200, NodeStart));
    let stays_away = service(&reboot(0, &restarts));
    assert_told(&stays_away, &[(exited(0), 300..310)]);

    let mut never_starts = vec![(160, Start)];
    never_starts.extend(every(3, 161..1_200, Crash(1)));
    assert_always_told(&service(&reboot(0, &never_starts)), &[(LOOP, 300..320)]);
}

#[test]
fn a_job_may_finish_but_not_fail_or_be_stopped() {
    assert_always_told(&plain(&[(50, Exit(0))]), &[]);
    assert_always_told(&plain(&[(50, Exit(0)), (50, Remove)]), &[]);
    assert_told(&plain(&reboot(0, &[(50, Exit(0))])), &[]);
    let unobserved = [(40, NodeStop), (50, Exit(0)), (900, NodeStart)];
    assert_told(&plain(&unobserved), &[]);

    assert_told(&plain(&[(50, Signal(0))]), &[]);

    assert_told(&plain(&[(50, Signal(137))]), &[(exited(137), 70..80)]);
    assert_told(&plain(&[(50, Exit(2))]), &[(exited(2), 70..80)]);
    assert_told(&plain(&[(50, Stop(0))]), &[(exited(0), 70..80)]);
    assert_told(&service(&[(50, Exit(0))]), &[(exited(0), 70..80)]);
}

#[test]
fn a_shell_may_end_in_any_way() {
    for steps in [
        vec![(50, Exit(127))],
        vec![(50, Exit(127)), (50, Remove)],
        vec![(50, Exit(127)), (55, Start)],
        reboot(137, &[(100, Remove)]),
    ] {
        assert_always_told(&Scenario::new(Role::Shell, &steps), &[]);
    }
}

#[test]
fn a_discarded_verdict_keeps_the_state_until_the_health_check_is_overdue() {
    let healthy = (125, Verdict(Health::Healthy, 0));
    assert_always_told(&checked(&[(50, Pause), (65, Unpause), healthy]), &[]);
    let live_restore = [(50, DaemonStop), (65, DaemonStart)];
    assert_always_told(&checked(&[&live_restore[..], &[healthy]].concat()), &[]);

    let fails_once = [(120, Verdict(Health::Starting, 1)), (180, healthy.1)];
    assert_always_told(&checked(&[&live_restore[..], &fails_once].concat()), &[]);

    let overdue = Finding::Undecided(base::Duration::from_secs(90));
    assert_always_told(
        &checked(&live_restore),
        &[(Told::Outage(overdue), 175..185)],
    );

    let fails = checked(&[(50, Verdict(Health::Unhealthy, 3))]);
    assert_always_told(&fails, &[(Told::Outage(Finding::Unhealthy), 70..80)]);
    let paused = checked(&[(50, Pause)]);
    assert_always_told(&paused, &[(Told::Outage(Finding::Paused), 70..80)]);
}

#[test]
fn the_removal_of_a_long_running_service_is_one_warning_or_an_outage_if_it_is_required() {
    let removed = plain(&[(50, Stop(0)), (51, Remove)]);
    assert_told(&removed, &[(Told::Gone, 160..170)]);
    let updated = [(20, Stop(0)), (20, Create), (200, Stop(0)), (201, Remove)];
    assert_told(&service(&updated), &[(Told::Gone, 310..320)]);

    let restart = [
        (150, NodeStop),
        (150, NodeStart),
        (400, NodeStop),
        (410, NodeStart),
    ];
    let steps = [&removed.steps[..], &restart].concat();
    assert_told(&plain(&steps), &[(Told::Gone, 160..170)]);
    let under_rm = service(&reboot(0, &[(100, Remove)]));
    assert_always_told(&under_rm, &[(Told::Gone, 280..290)]);

    let with = |presence| Scenario {
        presence,
        ..removed.clone()
    };
    let not_found = Told::Outage(Finding::NotFound);
    assert_told(&with(Presence::Required), &[(not_found, 180..190)]);
    assert_told(&with(Presence::Optional), &[]);
}

#[test]
fn scaling_down_and_the_removal_of_a_young_or_stopped_container_are_no_warning() {
    let replica = Scenario {
        is_extra_replica: true,
        ..service(&[(50, Stop(0)), (51, Remove)])
    };
    assert_told(&replica, &[]);

    let young = [(0, Create), (200, Stop(0)), (201, Remove)];
    assert_told(&service(&young), &[]);

    let stopped = service(&[(50, Stop(0)), (100, Remove)]);
    assert_told(&stopped, &[(exited(0), 70..80)]);
}

#[test]
fn the_stored_form_is_stable() {
    let down =
        Status::new(Wall(0)).changed(State::Down, Wall(1), Reason::ContainerRestarting, None, 0);
    let encoded = Watch::of_status(&down).encode();

    assert_eq!(encoded, [1, 1, 0, 5, 1, 0, 11, 0]);
    assert_eq!(Watch::decode(&encoded).unwrap().encode(), encoded);
}
