//! Jobs that report the start of their runs.

use base::wire::{Reader, Writer};
use model::alerting::{Plan, Quieting, Silence, Sink};

use super::*;
use crate::{Heartbeat, RunId, Signal};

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
    send(&mut cluster, 1, success(Some(29)));
    expect_after(&mut cluster, 30, UP);
}

#[test]
fn each_run_is_listed_once_whichever_node_receives_it_and_even_if_it_is_amended() {
    let failure = |words: &str| Heartbeat {
        is_well: false,
        took: None,
        words: words.into(),
    };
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

    let (_, stats) = cluster.owner_stats(0, "job");
    let runs = stats.unwrap().job.unwrap().runs;
    let results = runs
        .iter()
        .map(|run| (run.is_success, run.summary.for_node()));
    assert_eq!(
        Vec::from_iter(results),
        [(true, ""), (false, "disk full"), (true, "")]
    );
    assert!(runs[1].took.is_some() && runs.is_sorted_by_key(|run| run.at));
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

#[test]
fn a_run_that_maintenance_interrupts_is_not_notified() {
    let mut cluster = cluster(1).after(30);
    let from = cluster.wall(0);
    let window = Silence {
        id: "reboot".into(),
        of: [].into(),
        from,
        until: Wall(from.0 + 10_000),
        by: "".into(),
        why: "".into(),
        kind: Quieting::Window("UTC".into()),
        updated: from,
    };
    let plan = Plan {
        sinks: vec![Sink::new("oncall")],
        windows: vec![window],
        ..Plan::default()
    };
    cluster.handle(0, Input::Alerting(Arc::new(plan)));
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
