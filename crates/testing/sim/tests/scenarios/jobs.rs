//! Edge cases of heartbeats and warnings.

use health::State;

use crate::script::{Script, received, simulate};

/// A script with the targets `job` and `other`. A second version of `job` (`edition=1`) is paused.
fn script(nodes: u32, every: u64) -> Script {
    let job = format!("every={every}s manual=true interval=1s fall=2 rise=1");
    let targets = format!("target job {job}\ntarget job {job} edition=1 paused=true\ntarget other");
    let mut script = Script::new(&format!(
        "seed 1\nnode n count={nodes}\n{targets}\nsink oncall"
    ));
    script.wait(10);
    script
}

/// Returns scripts for one node and for three. Each has a job that is due every 20 s and has just reported.
fn scripts() -> [Script; 2] {
    [1, 3].map(|nodes| {
        let mut script = script(nodes, 20);
        script.step("succeed job");
        script
    })
}

/// Waits for `seconds`, and asserts that all running nodes but `except` show the job in `state`.
#[track_caller]
fn expect_without(script: &mut Script, except: Option<usize>, seconds: u64, state: State) {
    script.wait(seconds);
    let cluster = script.cluster();
    let views = cluster.views().filter(|it| Some(it.0) != except);
    let states: Vec<_> = views
        .map(|it| it.1.get("job").map(|row| row.state()))
        .collect();
    assert!(
        !states.is_empty() && states.iter().all(|it| *it == Some(state)),
        "{states:?} at {}",
        cluster.now()
    );
}

#[track_caller]
fn expect(script: &mut Script, seconds: u64, state: State) {
    expect_without(script, None, seconds, state);
}

/// What the sink has received about a target, as `+alertname` for a problem and `-alertname` for its end.
fn alerts(script: &Script, target: &str) -> Vec<String> {
    let cluster = script.cluster();
    let sign = |it: &sim::Alert| if it.end.is_some() { '-' } else { '+' };
    received(cluster.record(), target)
        .map(|it| format!("{}{}", sign(it), it.alertname))
        .collect()
}

/// The states in the sink's alerts about the job.
fn notified_states(script: &Script) -> Vec<sim::State> {
    let cluster = script.cluster();
    let alerts = received(cluster.record(), "job");
    alerts.map(|it| it.state).collect()
}

#[test]
fn a_recreated_job_inherits_no_state() {
    for mut script in scripts() {
        script.wait(1);
        script.step("fail job");
        expect(&mut script, 40, State::Down);
        script.step("reload * targets=other");
        script.wait(3);
        script.step("reload * targets=job");
        expect(&mut script, 24, State::Up);
        expect(&mut script, 8, State::Down);
    }
}

#[test]
fn a_job_removed_while_its_owner_is_offline_is_recreated_without_its_old_state() {
    for away in ["n1", "n2", "n3"] {
        let mut script = script(3, 20);
        script.step("fail job");
        expect(&mut script, 70, State::Down);
        script.during(50, &format!("kill {away}"));
        script.wait(1);
        let others = ["n1", "n2", "n3"].into_iter().filter(|it| *it != away);
        let others = others.collect::<Vec<_>>().join(",");
        script.step(&format!("reload {others} targets=other"));
        script.wait(40);
        script.step(&format!("reload {others} targets=job"));
        expect(&mut script, 5, State::Up);
        expect(&mut script, 19, State::Up);
        expect(&mut script, 8, State::Down);
    }
}

#[test]
fn a_job_is_not_down_while_the_node_that_it_reports_to_is_stopped() {
    for node in ["n1", "n2", "n3"] {
        let mut script = script(3, 20);
        script.step(&format!("succeed job by={node}"));
        script.wait(5);
        script.begin(&format!("stop {node}"));
        script.wait(60);
        assert_eq!(notified_states(&script), [sim::State::Unchecked]);
    }
}

#[test]
fn a_deadline_that_was_extended_beyond_a_partition_does_not_end_an_outage() {
    let job = "target job every=1800s manual=true interval=5s confirm=0 fall=1";
    let mut script = Script::new(&format!("seed 1\nnode n count=3\n{job}\nsink oncall"));
    script.wait(20);
    script.step("succeed job by=n1");
    script.wait(980);
    script.during(1_100, "partition n1");
    script.wait(1_000);
    script.during(5, "stop n2,n3");
    expect(&mut script, 150, State::Down);
}

#[test]
fn a_silent_job_goes_down_although_a_node_that_it_never_reported_to_is_dead() {
    let mut script = script(3, 20);
    for run in 0..7 {
        script.step("succeed job by=n1");
        if run == 5 {
            script.begin("kill n3");
        }
        script.wait(20);
    }
    expect(&mut script, 15, State::Down);
}

#[test]
fn a_job_that_was_removed_during_a_restart_is_up_when_it_is_added_again() {
    let [mut script, _] = scripts();
    script.wait(1);
    script.step("deploy n1 targets=other");
    script.step("kill n1");
    script.wait(40);
    script.step("reload n1 targets=job");
    expect(&mut script, 10, State::Up);
}

#[test]
fn a_pause_neither_causes_nor_ends_an_outage() {
    let pause = |script: &mut Script| {
        script.step("reload * targets=job edition=1");
        expect(script, 40, State::Paused);
        script.step("reload * targets=job");
    };
    for mut script in scripts() {
        script.wait(1);
        pause(&mut script);
        expect(&mut script, 24, State::Unknown);
        expect(&mut script, 8, State::Down);
        pause(&mut script);
        expect(&mut script, 5, State::Down);
        script.step("succeed job");
        expect(&mut script, 3, State::Up);
    }
}

#[test]
fn a_silent_job_goes_down_although_its_node_restarts_every_seven_seconds() {
    let [mut script, _] = scripts();
    for _ in 0..8 {
        script.wait(7);
        script.step("kill n1");
    }
    expect(&mut script, 3, State::Down);
}

#[test]
fn a_silent_job_goes_down_although_the_node_restarts_whenever_a_heartbeat_is_due() {
    let [mut script, _] = scripts();
    script.wait(4);
    for _ in 0..2 {
        script.wait(19);
        script.during(1, "kill n1");
        script.wait(1);
    }
    expect(&mut script, 10, State::Down);
}

#[test]
fn a_silent_scheduled_job_is_notified_although_its_node_restarts_early_in_every_run() {
    let run = simulate(
        "end 200s
        node n1
        target job cron=true every=60s interval=1s
        sink hook
        45s.. drop job
        100.3s..100.5s kill n1
        160.3s..160.5s kill n1",
    );
    assert!(received(&run.record, "job").any(|it| it.state == sim::State::Down));
}

#[test]
fn heartbeats_lost_with_a_full_disk_raise_no_alert() {
    for mut script in scripts() {
        script.wait(1);
        script.during(77, "full-disk *");
        for run in 0..6 {
            // The nodes are killed after run 3, and lose the heartbeats that the full disk did not store. The
            // job is then unknown until its next heartbeat.
            let state = if run == 4 { State::Unknown } else { State::Up };
            expect(&mut script, 18, state);
            script.step("succeed job");
            script.wait(1);
            if run == 3 {
                script.step("kill *");
            }
        }
        assert_eq!(alerts(&script, "job"), [""; 0]);
    }
}

#[test]
fn a_jobs_deadline_is_postponed_while_the_api_refuses_connections() {
    for mut script in scripts() {
        script.wait(1);
        script.during(90, "overload *");
        expect(&mut script, 50, State::Unknown);
        assert_eq!(alerts(&script, "job"), [""; 0]);
        // The API is overloaded for the next heartbeat too, so the sink learns that the job is unchecked.
        expect(&mut script, 40, State::Unknown);
        assert_eq!(notified_states(&script), [sim::State::Unchecked]);
        expect(&mut script, 30, State::Down);
    }
}

#[test]
fn a_jobs_deadline_survives_the_replacement_of_all_nodes_although_one_clock_is_wrong() {
    for (wrong, node) in ["ahead", "behind"]
        .into_iter()
        .flat_map(|it| (1..=3).map(move |node| (it, node)))
    {
        let mut script = script(3, 90);
        script.begin(&format!("{wrong} n1 delay=3600s"));
        script.wait(5);
        script.step(&format!("succeed job by=n{node}"));
        for node in 1..=3 {
            script.wait(20);
            script.step(&format!("wipe n{node}"));
        }
        expect(&mut script, 34, State::Up);
        expect(&mut script, 7, State::Down);
    }
}

#[test]
fn only_a_passed_check_ends_a_warning() {
    let mut script =
        Script::new("node n1\ntarget site warn=true interval=1s fall=2 rise=1\nsink oncall");
    let mut sent = Vec::new();
    let mut expect = |script: &mut Script, new: &[&'static str]| {
        script.wait(9);
        sent.extend(new);
        let mut warnings = alerts(script, "site");
        warnings.retain(|it| !it.ends_with("TargetDown"));
        assert_eq!(warnings, Vec::<&str>::clone(&sent));
    };
    script.during(2, "slow site");
    expect(&mut script, &[]);
    script.begin("expiring site");
    expect(&mut script, &["+CertificateEndsSoon"]);
    script.during(9, "slow site");
    expect(&mut script, &["+TargetSlow"]);
    script.during(9, "error site");
    expect(&mut script, &[]);
    expect(&mut script, &["-TargetSlow"]);
    script.end("expiring site");
    expect(&mut script, &["-CertificateEndsSoon"]);
}

#[test]
fn an_old_heartbeat_from_a_partitioned_node_ends_no_outage() {
    for node in 0..3 {
        let [_, mut script] = scripts();
        script.wait(2);
        script.during(65, &format!("partition n{}", node + 1));
        script.wait(5);
        script.step(&format!("succeed job by=n{}", node + 1));
        script.wait(60);
        assert!(!alerts(&script, "job").is_empty(), "node {node}");
        expect(&mut script, 60, State::Down);
        assert!(
            !alerts(&script, "job").contains(&"-TargetDown".to_owned()),
            "node {node}"
        );
    }
}

#[test]
fn the_later_of_two_job_results_sent_to_different_nodes_wins_despite_a_wrong_clock() {
    for (first, second, state) in [
        ("succeed", "fail", State::Down),
        ("fail", "succeed", State::Up),
    ] {
        for clock in ["ahead n1", "behind n2"] {
            let mut script = script(3, 900);
            script.begin(&format!("{clock} delay=3600s"));
            script.wait(5);
            script.during(2, "partition n1");
            script.step(&format!("{first} job by=n1"));
            script.wait(2);
            script.step(&format!("{second} job by=n2"));
            expect(&mut script, 50, state);
            assert!(alerts(&script, "job").contains(&"+TargetDown".to_owned()));
        }
    }
}

#[test]
fn a_long_partition_or_stall_of_another_node_does_not_move_a_jobs_deadline() {
    for (node, fault) in (0..3).flat_map(|node| [(node, "partition"), (node, "stall")]) {
        let [_, mut script] = scripts();
        script.wait(1);
        script.during(150, &format!("{fault} n{}", node + 1));
        for _ in 0..10 {
            script.step(&format!("succeed job by=n{}", (node + 1) % 3 + 1));
            expect_without(&mut script, Some(node), 15, State::Up);
        }
        expect(&mut script, 10, State::Up);
        // The partitioned node receives no heartbeats. It alerts, because it cannot tell a partition from the
        // death of all other nodes. A stalled node sends nothing.
        let expected: &[&str] = if fault == "stall" {
            &[]
        } else {
            &["+TargetDown", "-TargetDown"]
        };
        assert_eq!(alerts(&script, "job"), expected, "node {node}");
        expect(&mut script, 7, State::Down);
    }
}

#[test]
fn the_last_running_node_alerts_about_a_job_that_sends_no_heartbeat() {
    let [_, mut script] = scripts();
    script.wait(1);
    script.begin("kill n1,n2");
    script.wait(40);
    assert_eq!(alerts(&script, "job"), ["+TargetDown"]);
}
