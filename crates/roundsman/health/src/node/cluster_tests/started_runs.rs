//! Jobs that report the start of their runs.

use base::wire::{Reader, Writer};
use model::alerting::{Plan, Quieting, Silence, Sink};

use super::*;
use crate::{Heartbeat, JobRun, RunId, RunState, Signal};

const START: Signal = Signal::Start(None);
const UP: (State, Reason) = (State::Up, Reason::None);
const UNKNOWN: (State, Reason) = (State::Unknown, Reason::None);
const HUNG: (State, Reason) = (State::Down, Reason::Unfinished);

fn success(run: RunId) -> Signal {
    Signal::Finish(
        Heartbeat {
            is_well: true,
            took: None,
            words: "".into(),
        },
        run,
    )
}

fn failure(words: &str) -> Heartbeat {
    Heartbeat {
        is_well: false,
        took: None,
        words: words.into(),
    }
}

/// A job with a period of 200 s and a grace of 20 s.
fn job() -> Arc<Definition> {
    changed(target("job", 2), |it| {
        it.probe = (&model::Push::every(Duration::from_secs(200))).into()
    })
}

/// The job has just succeeded, and the clocks of the nodes differ.
fn cluster(hosts: usize) -> TestCluster {
    with_skew(hosts, 90_000)
}

fn with_skew(hosts: usize, skew_ms: i64) -> TestCluster {
    let mut cluster = TestCluster::with_agents(hosts, vec![job()], |at, agent| {
        agent.is_standalone = hosts == 1;
        agent.skew_ms = [0, skew_ms, -skew_ms][at];
    })
    .after(12);
    send(&mut cluster, 0, success(None));
    cluster.after(2)
}

fn send(cluster: &mut TestCluster, at: usize, signal: Signal) {
    let input = Input::Heartbeat(Request(1), "job".into(), Box::new(signal));
    assert_eq!(cluster.request(at, input), Answer::Accepted);
}

/// Sends requests to different nodes, none of which knows of the others.
fn send_at_once(cluster: &mut TestCluster, signals: [(usize, Signal); 2]) {
    for (at, signal) in signals {
        let input = Input::Heartbeat(Request(2), "job".into(), Box::new(signal));
        cluster.handle(at, input);
    }
}

fn runs(cluster: &mut TestCluster) -> Vec<JobRun> {
    cluster.run(2);
    let (_, stats) = cluster.owner_stats(0, "job");
    stats.unwrap().job.unwrap().runs
}

/// The state of each run after the first, and whether it is late.
fn results(cluster: &mut TestCluster) -> Vec<(RunState, bool)> {
    Vec::from_iter(runs(cluster)[1..].iter().map(|it| (it.state, it.is_late)))
}

fn stored_runs(cluster: &TestCluster) -> usize {
    let entries = cluster.store(0).iter();
    let runs = entries.filter(|(key, held)| key.starts_with(b"nr") && held.value.is_some());
    runs.count()
}

#[track_caller]
fn expect_after(cluster: &mut TestCluster, seconds: u64, expected: (State, Reason)) {
    cluster.run(seconds);
    for at in cluster.running() {
        let row = cluster.row(at, "job");
        assert_eq!((row.state(), row.reason()), expected, "n{at}");
    }
}

#[test]
fn only_a_result_ends_a_run_however_often_the_job_starts_or_logs() {
    let mut cluster = cluster(3);
    for run in 0..30 {
        send(&mut cluster, run % 3, Signal::Start(Some(run as u64)));
        send(&mut cluster, run % 2, Signal::Log("working".into()));
        match run {
            ..16 => expect_after(&mut cluster, 1, UP),
            16..26 => cluster.run(1),
            _ => expect_after(&mut cluster, 1, HUNG),
        }
    }
    send(&mut cluster, 1, success(None));
    expect_after(&mut cluster, 30, UP);
}

#[test]
fn each_run_is_listed_once_whichever_node_receives_it_and_even_if_it_is_amended() {
    let mut cluster = cluster(3);
    for (node, signal) in [
        (1, START),
        (1, Signal::Finish(failure("disk"), None)),
        (1, Signal::Amend(failure("disk full\nlog"), None)),
        (2, success(None)),
    ] {
        send(&mut cluster, node, signal);
        cluster.run(2);
    }

    let runs = runs(&mut cluster);
    let texts = Vec::from_iter(runs.iter().map(|run| run.text.for_node()));
    assert_eq!(texts, ["", "disk full\nlog", ""]);
    assert!(runs[1].took.is_some() && runs.is_sorted_by_key(|run| run.at));
}

#[test]
fn the_last_twenty_runs_keep_their_output_in_a_bounded_store_until_the_job_is_deleted() {
    let text = |run: usize| format!("{run}\n{}", "x".repeat(600));
    let mut cluster = cluster(3);
    for run in 0..50 {
        let signal = Signal::Finish(failure(&text(run)), None);
        send(&mut cluster, run % 3, signal);
        cluster.run(1);
    }
    cluster.kill(0);
    cluster.boot(0);
    cluster.run(20);

    let listed = runs(&mut cluster);
    let texts = Vec::from_iter(listed.iter().map(|run| run.text.for_node()));
    assert_eq!(texts, Vec::from_iter((30..50).map(text)));
    assert!(stored_runs(&cluster) <= 24);

    for at in 0..3 {
        cluster.load_file(at, vec![target("other", 2)]);
    }
    assert_eq!(stored_runs(&cluster.after(90)), 0);
}

#[test]
fn a_burst_is_listed_in_full_but_a_flood_causes_few_writes() {
    let mut cluster = cluster(1);
    let writes = |cluster: &TestCluster| cluster.store(0).version().unwrap().seq;
    let before = writes(&cluster);
    for _ in 0..10 {
        send(&mut cluster, 0, success(None));
    }
    assert_eq!(runs(&mut cluster).len(), 11);

    for _ in 0..500 {
        let input = Input::Heartbeat(Request(2), "job".into(), Box::new(success(None)));
        cluster.handle(0, input);
    }
    assert!(writes(&cluster) - before < 40);
}

#[test]
fn the_runs_in_a_record_of_0_5_0_are_listed_once() {
    let mut cluster = cluster(1).after(10);
    let now = cluster.wall(0).0;
    let mut w = Writer::new();
    w.field(1, |w| w.signed(now));
    w.field_bytes(4, b"last");
    w.field(17, |w| {
        w.signed(now - 1_000);
        w.number(1);
        w.bytes(b"earlier");
    });
    let value = Some(w.finish());
    let key = alerts::Key::Heartbeat("job".into());
    cluster.node_mut(0).write_entry(key, value);
    cluster.handle(0, Input::Tick);

    for expected in [&["", "earlier", "last"][..], &["", "earlier", "last", ""]] {
        let listed = runs(&mut cluster);
        let texts = Vec::from_iter(listed.iter().map(|run| run.text.for_node()));
        assert_eq!(texts, expected);
        send(&mut cluster, 0, success(None));
    }
}

#[test]
fn a_hanging_run_keeps_its_row_until_it_finishes_late() {
    let mut cluster = cluster(3);
    send(&mut cluster, 0, Signal::Start(Some(1)));
    assert_eq!(results(&mut cluster), [(RunState::Running, false)]);
    expect_after(&mut cluster, 45, HUNG);
    assert_eq!(results(&mut cluster), [(RunState::Running, true)]);

    let other = (RunState::Succeeded, false);
    send(&mut cluster, 1, success(Some(2)));
    assert_eq!(results(&mut cluster), [(RunState::Abandoned, true), other]);
    expect_after(&mut cluster, 10, UP);

    send(&mut cluster, 2, success(Some(1)));
    assert_eq!(results(&mut cluster), [(RunState::Succeeded, true), other]);
    assert!(runs(&mut cluster)[1].took > Some(Duration::from_secs(55)));
    expect_after(&mut cluster, 1, UP);
}

#[test]
fn a_heartbeat_after_the_deadline_is_late_unless_it_is_from_the_next_run() {
    for (seconds, is_late) in [(240, true), (395, false)] {
        let mut cluster = cluster(1).after(seconds);
        send(&mut cluster, 0, success(None));
        assert_eq!(results(&mut cluster), [(RunState::Succeeded, is_late)]);
    }
}

#[test]
fn a_stuck_run_is_notified_once_however_often_others_succeed() {
    for hosts in [1, 3] {
        let mut cluster = cluster(hosts);
        (0..hosts).for_each(|at| cluster.add_sink(at));
        send(&mut cluster, 0, Signal::Start(Some(0)));

        let mut reasons = Vec::new();
        for run in 1..60 {
            send(&mut cluster, run % hosts, Signal::Start(Some(run as u64)));
            send(&mut cluster, (run + 1) % hosts, success(Some(run as u64)));
            cluster.run(1);
            let row = cluster.row(0, "job");
            reasons.push((row.state(), row.reason()));
        }
        reasons.dedup();
        assert_eq!(reasons, [UP, HUNG, UP]);
        let alerts: usize = cluster.hosts.iter().map(|it| it.alerts.len()).sum();
        assert_eq!(alerts, 2, "a problem and a recovery");
    }
}

#[test]
fn among_many_overlapping_runs_only_a_stuck_one_causes_an_outage() {
    for (stuck, expected) in [(None, UP), (Some(0), HUNG), (Some(7), HUNG)] {
        let mut cluster = cluster(1);
        for run in 0..40 {
            send(&mut cluster, 0, Signal::Start(Some(run)));
        }
        for run in (0..40).filter(|run| Some(*run) != stuck) {
            send(&mut cluster, 0, success(Some(run)));
        }
        expect_after(&mut cluster, 30, expected);
    }
}

#[test]
fn neither_a_failure_nor_a_concurrent_success_hides_a_stuck_run() {
    let mut cluster = cluster(3).after(5);
    send_at_once(
        &mut cluster,
        [(0, Signal::Start(Some(1))), (1, success(Some(2)))],
    );
    cluster.run(1);
    send(&mut cluster, 2, Signal::Finish(failure("full"), Some(3)));
    cluster.run(1);
    send(&mut cluster, 0, success(Some(4)));
    expect_after(&mut cluster, 30, HUNG);
}

#[test]
fn repeated_and_reordered_requests_are_one_run_and_no_outage() {
    let start = || Signal::Start(Some(1));
    let finish = || success(Some(1));
    for signals in [
        vec![start(), start(), finish(), finish()],
        vec![finish(), start()],
        vec![finish(), finish()],
        vec![START, START, success(None)],
        vec![],
    ] {
        let mut cluster = cluster(3).after(5);
        if signals.is_empty() {
            send_at_once(&mut cluster, [(0, start()), (1, finish())]);
        }
        for (index, signal) in signals.into_iter().enumerate() {
            send(&mut cluster, index % 3, signal);
            cluster.run(2);
        }
        expect_after(&mut cluster, 30, UP);
        assert_eq!(results(&mut cluster), [(RunState::Succeeded, false)]);
    }
}

#[test]
fn a_repeated_failure_does_not_undo_a_later_success() {
    let mut cluster = cluster(1);
    let failed = || Signal::Finish(failure("bad"), Some(1));
    for signal in [Signal::Start(Some(1)), failed(), success(Some(2))] {
        send(&mut cluster, 0, signal);
        cluster.run(1);
    }
    expect_after(&mut cluster, 20, UP);
    send(&mut cluster, 0, failed());
    expect_after(&mut cluster, 10, UP);
}

#[test]
fn a_silence_does_not_excuse_a_run_whose_deadline_is_after_it() {
    let mut cluster = cluster(1).after(30);
    suppress(&mut cluster, Quieting::Silence, 4);
    cluster.run(2);
    send(&mut cluster, 0, Signal::Start(Some(1)));
    cluster.run(8);
    send(&mut cluster, 0, success(Some(2)));
    expect_after(&mut cluster, 25, HUNG);
    assert!(!cluster.after(20).hosts[0].alerts.is_empty());
}

#[test]
fn a_run_that_reuses_the_id_of_the_last_one_must_finish_too() {
    let mut cluster = cluster(3);
    let start = Signal::Start(Some(1));
    for signal in [start.clone(), success(Some(1)), start] {
        send(&mut cluster, 0, signal);
    }
    expect_after(&mut cluster, 30, HUNG);
}

/// Reports a successful run with this ID, which takes `seconds`.
fn run_for(cluster: &mut TestCluster, run: u64, seconds: u64) {
    send(cluster, 0, Signal::Start(Some(run)));
    cluster.run(seconds);
    send(cluster, 0, success(Some(run)));
}

#[test]
fn a_start_that_is_repeated_after_its_result_is_no_new_run() {
    let mut cluster = cluster(3);
    run_for(&mut cluster, 1, 2);
    run_for(&mut cluster, 2, 2);
    cluster.run(20);
    send(&mut cluster, 1, Signal::Start(Some(2)));
    expect_after(&mut cluster, 40, UP);
    assert_eq!(results(&mut cluster), [(RunState::Succeeded, false); 2]);
}

#[test]
fn the_retry_of_a_failed_run_may_have_its_id() {
    let mut cluster = cluster(1);
    run_for(&mut cluster, 1, 2);
    for _ in 0..2 {
        send(&mut cluster, 0, Signal::Start(Some(2)));
        cluster.run(2);
        send(&mut cluster, 0, Signal::Finish(failure("bad"), Some(2)));
    }
    assert_eq!(results(&mut cluster)[1..], [(RunState::Failed, false); 2]);
}

#[test]
fn a_restart_excuses_a_run_with_an_id_only_when_that_would_usually_have_ended() {
    let patient = changed(job(), |it| {
        let mut push = model::Push::every(Duration::from_secs(600));
        push.grace = Duration::from_secs(200);
        it.probe = (&push).into();
    });
    for (usual, restart, expected) in [
        (Some(40), 38, UP),
        (Some(40), 5, HUNG),
        (Some(40), 120, HUNG),
        (None, 38, HUNG),
    ] {
        for hosts in [1, 3] {
            let mut cluster = with_skew(hosts, 0);
            cluster.file = vec![Arc::clone(&patient)];
            (0..hosts).for_each(|at| cluster.reload(at, Cause::Requested));
            cluster.run(2);
            if let Some(seconds) = usual {
                run_for(&mut cluster, 1, seconds);
            }

            send(&mut cluster, 0, Signal::Start(Some(2)));
            cluster.run(restart);
            cluster.boot(0);
            cluster.run(20);
            run_for(&mut cluster, 3, 30);
            let row = cluster.after(170 - restart).row(0, "job").clone();
            assert_eq!(
                (row.state(), row.reason()),
                expected,
                "{usual:?}, {restart}, {hosts}"
            );
        }
    }
}

#[test]
fn a_success_after_a_pause_or_a_window_does_not_hide_a_run_that_is_not_yet_overdue() {
    for is_pause in [false, true] {
        let mut cluster = cluster(1).after(30);
        cluster.add_sink(0);
        send(&mut cluster, 0, Signal::Start(Some(1)));
        if is_pause {
            cluster.load_file(0, vec![changed(job(), |it| it.paused = true)]);
            cluster.run(4);
            cluster.load_file(0, vec![job()]);
        } else {
            suppress(&mut cluster, Quieting::Window("UTC".into()), 4);
        }
        cluster.run(8);
        run_for(&mut cluster, 2, 1);
        expect_after(&mut cluster, 25, HUNG);
        assert!(!cluster.after(60).hosts[0].alerts.is_empty());
    }
}

#[test]
fn a_start_does_not_postpone_the_next_heartbeat() {
    let mut cluster = cluster(1).after(215);
    send(&mut cluster, 0, START);
    expect_after(&mut cluster, 8, HUNG);
}

#[test]
fn overlapping_runs_must_each_finish_and_may_do_so_at_once_on_different_nodes() {
    let mut cluster = cluster(3);
    for (finishes, expected) in [
        (&[(0, 1), (1, 2)][..], UP),
        (&[(1, 1), (0, 2)], UP),
        (&[(1, 1)], HUNG),
    ] {
        for run in [1, 2] {
            send(&mut cluster, 2, Signal::Start(Some(run)));
            cluster.run(2);
        }
        for &(at, run) in finishes {
            cluster.handle(
                at,
                Input::Heartbeat(Request(2), "job".into(), Box::new(success(Some(run)))),
            );
        }
        expect_after(&mut cluster, 30, expected);
    }
}

#[test]
fn a_start_survives_a_takeover() {
    let mut cluster = TestCluster::with_file(3, vec![job()]).after(12);
    let owner = cluster.owner_host("job");
    send(&mut cluster, (owner + 1) % 3, success(None));
    send(&mut cluster, (owner + 1) % 3, START);
    cluster.handle(owner, Input::Leave(Duration::from_secs(5)));
    cluster.run_until(100, 100, |it| it.hosts[owner].has_left);
    cluster.kill(owner);
    expect_after(&mut cluster, 40, HUNG);
}

#[test]
fn a_restart_that_may_have_lost_the_finish_extends_the_deadline_once() {
    for hosts in [1, 3] {
        // After a restart, a wrong clock can delay the outage by its error.
        let mut cluster = with_skew(hosts, 0);
        send(&mut cluster, hosts - 1, START);
        cluster.run(2);
        for _ in 0..2 {
            cluster.kill(hosts - 1);
            cluster.run(5);
            cluster.boot(hosts - 1);
            expect_after(&mut cluster, 90, UNKNOWN);
        }
        expect_after(&mut cluster, 60, HUNG);
    }
}

#[test]
fn a_pause_excuses_only_the_runs_that_started_before_its_end() {
    let mut cluster = cluster(1);
    send(&mut cluster, 0, START);
    cluster.load_file(0, vec![changed(job(), |it| it.paused = true)]);
    cluster.run(30);
    cluster.load_file(0, vec![job()]);
    expect_after(&mut cluster, 30, UNKNOWN);
    send(&mut cluster, 0, START);
    expect_after(&mut cluster, 30, HUNG);
}

/// Adds a sink, and suppresses its alerts for the next `seconds`.
fn suppress(cluster: &mut TestCluster, kind: Quieting, seconds: i64) {
    let from = cluster.wall(0);
    let suppression = Silence {
        id: "reboot".into(),
        of: [].into(),
        from,
        until: Wall(from.0 + seconds * 1_000),
        by: "".into(),
        why: "".into(),
        kind,
        updated: from,
    };
    let plan = Plan {
        sinks: vec![Sink::new("oncall")],
        windows: vec![suppression],
        ..Plan::default()
    };
    cluster.handle(0, Input::Alerting(Arc::new(plan)));
}

#[test]
fn a_run_that_maintenance_interrupts_is_not_notified() {
    let mut cluster = cluster(1).after(30);
    suppress(&mut cluster, Quieting::Window("UTC".into()), 10);
    cluster.run(2);
    send(&mut cluster, 0, START);
    expect_after(&mut cluster, 100, UNKNOWN);
    assert!(cluster.hosts[0].alerts.is_empty());
}

#[test]
fn a_run_of_hours_is_compared_with_the_latency_threshold() {
    let mut cluster = cluster(1);
    let alerting = model::Alerting {
        latency: Some(Duration::from_hours(2)),
        ..Default::default()
    };
    cluster.load_file(
        0,
        vec![changed(job(), |it| it.alerting = Some(alerting.into()))],
    );
    cluster.add_sink(0);
    let run = Heartbeat {
        is_well: true,
        took: Some(Duration::from_hours(3)),
        words: "".into(),
    };
    send(&mut cluster, 0, Signal::Finish(run, None));
    assert_eq!(cluster.after(60).hosts[0].alerts.len(), 1);
}

#[test]
fn a_start_or_log_changes_none_of_the_fields_that_0_2_0_reads() {
    let released = |cluster: &TestCluster| {
        let held = cluster.store(0).entries(b"nhjob");
        let (mut r, mut w) = (Reader::new(held[0].value.unwrap()), Writer::new());
        while let Some((tag @ ..=13, mut field)) = r.field().unwrap() {
            w.field_bytes(tag, field.raw(field.left()).unwrap());
        }
        w.finish()
    };
    let mut cluster = cluster(1);
    let before = released(&cluster);
    send(&mut cluster, 0, START);
    send(&mut cluster, 0, Signal::Log("working".into()));
    assert_eq!(released(&cluster), before);
}
