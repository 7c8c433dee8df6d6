//! Heartbeats and warnings: drawn faults, planted defects, and scripted edge cases.

use base::Duration;
use health::alerting::{Act, Kind};
use health::{Defect, Definition, Finding, Input, Outcome, Reason, State};
use sim::jobs::{Invariant, Rig, job, response, run, site};
use world::Host;

#[test]
fn invariants_hold_on_a_lone_node() {
    for seed in world::seeds(40) {
        assert_eq!(run(seed, 1, None), None, "seed {seed}");
    }
}

#[test]
fn invariants_hold_in_a_cluster() {
    let violations = world::seeds(20).filter_map(|seed| Some((seed, run(seed, 3, None)?)));
    assert_eq!(violations.collect::<Vec<_>>(), []);
}

#[test]
fn each_planted_defect_violates_its_invariant() {
    for (defect, hosts, invariant) in [
        (Defect::RestartResetsDeadline, 1, Invariant::SilentJobIsDown),
        (Defect::StampsAreTrusted, 3, Invariant::PunctualJobIsUp),
        (Defect::DowntimeBlamesJobs, 1, Invariant::PunctualJobIsUp),
        (Defect::SuccessHidesFailure, 3, Invariant::FailureIsNotified),
        (Defect::MissIsForgotten, 1, Invariant::RecoveryHasEvidence),
        (
            Defect::OwnerForgetsWarnings,
            3,
            Invariant::RecoveryHasEvidence,
        ),
        (Defect::WarningsNeverEnd, 1, Invariant::WarningIsSentOnce),
    ] {
        let mut violations = (0..40).filter_map(|seed| run(seed, hosts, Some(defect)));
        assert!(
            violations.any(|broken| broken.promise == invariant),
            "{defect:?} survived"
        );
    }
}

/// A lone node and a cluster, each with a job that is due every 20 s and has just reported.
fn rigs() -> [Rig; 2] {
    [1, 3].map(|hosts| {
        let mut rig = Rig::new(1, hosts, vec![job("job", 20)], None);
        rig.run(10);
        assert!(rig.push("job", true).is_some());
        rig
    })
}

#[track_caller]
fn expect_after(rig: &mut Rig, seconds: u64, state: State) {
    rig.run(seconds);
    let states = rig.states("job");
    let is_shown = !states.is_empty() && states.values().all(|shown| *shown == state);
    assert!(is_shown, "{states:?} at {} s", rig.second());
}

#[test]
fn a_recreated_job_inherits_nothing() {
    for mut rig in rigs() {
        rig.push("job", false);
        expect_after(&mut rig, 40, State::Down);
        rig.reload(vec![job("other", 900)]);
        rig.run(3);
        rig.reload(vec![job("job", 20)]);
        expect_after(&mut rig, 24, State::Up);
        expect_after(&mut rig, 8, State::Down);
    }
}

#[test]
fn a_job_removed_while_its_node_was_stopped_leaves_nothing_behind() {
    let [mut rig, _] = rigs();
    rig.kill(Host(0));
    rig.reload(Vec::new());
    rig.start(Host(0));
    rig.run(40);
    rig.reload(vec![job("job", 20)]);
    expect_after(&mut rig, 10, State::Up);
}

#[test]
fn a_pause_neither_causes_nor_ends_an_outage() {
    let pause = |rig: &mut Rig| {
        rig.reload(vec![Definition {
            paused: true,
            ..job("job", 20)
        }]);
        expect_after(rig, 40, State::Paused);
        rig.reload(vec![job("job", 20)]);
    };
    for mut rig in rigs() {
        pause(&mut rig);
        expect_after(&mut rig, 24, State::Unknown);
        expect_after(&mut rig, 8, State::Down);
        pause(&mut rig);
        expect_after(&mut rig, 5, State::Down);
        rig.push("job", true);
        expect_after(&mut rig, 3, State::Up);
    }
}

#[test]
fn a_node_that_keeps_restarting_waits_only_once() {
    let [mut rig, _] = rigs();
    for _ in 0..8 {
        rig.run(7);
        rig.start(Host(0));
    }
    expect_after(&mut rig, 3, State::Down);
}

#[test]
fn restarts_at_the_period_of_a_job_do_not_hide_its_outage() {
    let [mut rig, _] = rigs();
    rig.run(4);
    for _ in 0..2 {
        rig.run(19);
        rig.kill(Host(0));
        rig.run(1);
        rig.start(Host(0));
    }
    expect_after(&mut rig, 10, State::Down);
}

#[test]
fn heartbeats_lost_with_a_full_disk_raise_no_alert() {
    for mut rig in rigs() {
        rig.run(1);
        rig.hosts().for_each(|host| rig.fill_disk(host, true));
        for run in 0..6 {
            expect_after(&mut rig, 19, State::Up);
            rig.push("job", true);
            if run == 3 {
                rig.hosts().for_each(|host| rig.kill(host));
                rig.hosts().for_each(|host| rig.start(host));
            }
        }
        assert_eq!(rig.notifications, []);
    }
}

#[test]
fn refused_connections_postpone_the_deadline() {
    for mut rig in rigs() {
        for _ in 0..90 {
            rig.hosts()
                .for_each(|host| rig.give(host, Input::RequestsRefused));
            expect_after(&mut rig, 1, State::Up);
        }
        expect_after(&mut rig, 30, State::Down);
    }
}

#[test]
fn a_deadline_survives_the_replacement_of_all_nodes_with_one_wrong_clock() {
    for (seed, skew) in (0..6).zip([-3_600, 3_600].into_iter().cycle()) {
        let mut rig = Rig::new(seed, 3, vec![job("job", 90)], None);
        rig.skews[0] = skew;
        rig.run(10);
        rig.push("job", true);
        for host in rig.hosts() {
            rig.run(20);
            rig.kill(host);
            rig.disk(host).content_mut().clear();
            rig.start(host);
        }
        expect_after(&mut rig, 34, State::Up);
        expect_after(&mut rig, 7, State::Down);
    }
}

#[test]
fn warnings_end_with_passing_checks_only() {
    let mut target = site("https://site.test/");
    let mut rig = Rig::new(1, 1, vec![target.clone()], None);
    let sent = |rig: &mut Rig, outcome, seconds| {
        rig.outcomes.insert("site", outcome);
        rig.run(seconds);
        let all = rig
            .notifications
            .drain(..)
            .map(|(act, item)| (act, item.kind));
        all.filter(|(_, kind)| *kind != Kind::Outage)
            .collect::<Vec<_>>()
    };
    assert_eq!(sent(&mut rig, response(500, 90), 2), []);
    assert_eq!(
        sent(&mut rig, response(10, 10), 9),
        [(Act::Begins, Kind::Certificate)]
    );
    assert_eq!(
        sent(&mut rig, response(500, 10), 9),
        [(Act::Begins, Kind::Slow)]
    );
    let fast_error = Outcome {
        finding: Finding::Failed(Reason::Status(502)),
        ..response(10, 90)
    };
    assert_eq!(sent(&mut rig, fast_error, 9), []);
    assert_eq!(
        sent(&mut rig, response(10, 10), 9),
        [(Act::Ends, Kind::Slow)]
    );
    target.alerting.get_or_insert_default().cert_valid_for = Some(Duration::from_hours(24));
    rig.reload(vec![target]);
    assert_eq!(
        sent(&mut rig, response(10, 10), 9),
        [(Act::Ends, Kind::Certificate)]
    );
}

fn acts(rig: &Rig) -> Vec<Act> {
    let all = rig.notifications.iter();
    all.filter(|(_, item)| &*item.subject.name == "job")
        .map(|(act, _)| *act)
        .collect()
}

#[test]
fn an_old_heartbeat_from_a_partitioned_node_ends_no_outage() {
    for host in (0..3).map(Host) {
        let [_, mut rig] = rigs();
        rig.run(2);
        rig.isolate(Some(host));
        rig.run(5);
        rig.push_to(host, "job", true);
        expect_after(&mut rig, 60, State::Down);
        rig.isolate(None);
        expect_after(&mut rig, 60, State::Down);
        assert!(!acts(&rig).contains(&Act::Ends), "{host:?}");
    }
}

#[test]
fn the_later_of_two_unreplicated_results_wins_despite_a_wrong_clock() {
    for (is_well, state) in [(false, State::Down), (true, State::Up)] {
        for skews in [[3_600, 0, 0], [0, -3_600, 0]] {
            let mut rig = Rig::new(1, 3, vec![job("job", 900)], None);
            rig.run(10);
            rig.skews = skews.into();
            rig.run(5);
            rig.isolate(Some(Host(0)));
            rig.push_to(Host(0), "job", !is_well);
            rig.run(2);
            rig.push_to(Host(1), "job", is_well);
            rig.isolate(None);
            expect_after(&mut rig, 50, state);
            assert!(acts(&rig).contains(&Act::Begins));
        }
    }
}

#[test]
fn a_long_partition_or_stall_of_another_node_does_not_move_a_deadline() {
    for (host, is_stall) in (0..3).flat_map(|host| [(Host(host), false), (Host(host), true)]) {
        let [_, mut rig] = rigs();
        rig.run(1);
        match is_stall {
            true => rig.stall(host, 150),
            false => rig.isolate(Some(host)),
        }
        for _ in 0..10 {
            rig.push("job", true);
            expect_after(&mut rig, 15, State::Up);
        }
        rig.isolate(None);
        expect_after(&mut rig, 10, State::Up);
        // An isolated node cannot rule out that it is the last survivor, which must alert.
        let expected: &[Act] = if is_stall {
            &[]
        } else {
            &[Act::Begins, Act::Ends]
        };
        assert_eq!(acts(&rig), expected, "{host:?}");
        expect_after(&mut rig, 7, State::Down);
    }
}

#[test]
fn the_last_survivor_reports_a_silent_job() {
    let [_, mut rig] = rigs();
    rig.run(1);
    rig.kill(Host(0));
    rig.kill(Host(1));
    rig.run(40);
    assert_eq!(acts(&rig), [Act::Begins]);
}
