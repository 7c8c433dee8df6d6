//! Waiting for this node's own resources never counts against a target.

use std::collections::BTreeSet;
use std::io::Write;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use model::{CheckResult, InconclusiveReason, Phase, Reason};
use net::trace::Trace;
use testkit::fixtures::{closed_port, ok, read_request, respond_with, serve};

use super::servers::{get, prepared};
use super::worker::Crew;
use crate::exec::Exec;
use crate::http::BodyRule;
use crate::{Job, Probe, Run, Shared};

fn plugin(crew: &Crew, slot: u32, command: &str, timeout: Duration) -> Job {
    crew.shared.allow_programs(true);
    let probe = Probe::Exec(Box::new(Exec {
        command: [command.into()].into(),
        fail_on_warning: true,
    }));
    let prepared = Arc::new(prepared(probe, &crew.shared).unwrap());
    Job {
        timeout,
        prepared,
        ..crew.job(slot, get(closed_port()))
    }
}

#[test]
fn waiting_for_a_plugin_slot_counts_towards_neither_timeout_nor_latency() {
    let (crew, timeout) = (Crew::of(1), Duration::from_secs(2));
    let mut jobs: Vec<Job> = (0..64)
        .map(|slot| plugin(&crew, slot, "exec sleep 4.5", timeout * 10))
        .collect();
    jobs.push(plugin(&crew, 64, "exit 0", timeout));
    jobs.push(plugin(&crew, 65, "exec sleep 60", timeout / 10));
    let mut finished = crew.run(jobs);
    finished.sort_by_key(|one| one.check.slot);
    let (healthy, hung) = (&finished[64], &finished[65]);
    assert!(
        healthy.finished.since(healthy.started) > timeout,
        "it did not wait"
    );
    assert_eq!(healthy.outcome.result, CheckResult::Passed);
    assert!(healthy.outcome.phases.total() < timeout);
    assert_eq!(
        hung.outcome.result,
        CheckResult::Failed(Reason::Timeout(Phase::Processing))
    );
}

#[test]
fn a_shell_that_cannot_fork_is_inconclusive() {
    let crew = Crew::of(1);
    let job = plugin(
        &crew,
        0,
        "echo '/bin/sh: 1: Cannot fork' >&2; exit 2",
        Duration::from_secs(10),
    );
    assert_eq!(
        crew.run(vec![job])[0].outcome.result,
        CheckResult::Inconclusive(InconclusiveReason::Unable)
    );
}

#[test]
fn large_bodies_take_turns_for_memory_and_all_pass() {
    let crew = Crew::of(1);
    // Without a length each reserves the maximum, so only two fit at a time.
    let mut http = get(respond_with(format!(
        "HTTP/1.1 200 OK\r\n\r\n{}ready",
        "x".repeat(2 << 20)
    )));
    http.max_body = 1 << 30;
    http.expect.body = [BodyRule::Matches("ready".into())].into();
    for one in crew.run((0..6).map(|slot| crew.job(slot, http.clone())).collect()) {
        assert_eq!(one.outcome.result, CheckResult::Passed, "{one:?}");
    }
}

#[test]
fn a_truncated_body_is_a_failure_even_if_every_check_waits_for_memory() {
    let crew = Crew::of(1);
    let mut http = get(serve(|mut stream| {
        read_request(&mut stream);
        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 40000000\r\n\r\n");
        let _ = stream.write_all(&vec![b'x'; 2 << 20]);
        std::thread::sleep(Duration::from_millis(300));
    }));
    http.max_body = 1 << 30;
    http.expect.body = [BodyRule::Matches("ready".into())].into();
    let jobs: Vec<Job> = (0..6).map(|slot| crew.job(slot, http.clone())).collect();
    let again = Job::clone;
    let failed: BTreeSet<_> = (0..2)
        .flat_map(|_| crew.run(jobs.iter().map(again).collect()))
        .filter(|one| matches!(one.outcome.result, CheckResult::Failed(_)))
        .map(|one| one.check.slot)
        .collect();
    assert_eq!(failed.len(), jobs.len());
}

#[tokio::test]
async fn a_slow_evaluation_neither_blocks_the_worker_nor_times_out() {
    let (shared, trace) = (Shared::new(), Trace::start());
    let prepared = prepared(Probe::Http(Box::new(get(respond_with(ok(""))))), &shared).unwrap();
    let run = Run::new(
        &prepared.options,
        &shared,
        &trace,
        Instant::now(),
        Duration::ZERO,
    );
    let (release, released) = mpsc::channel();
    let slow =
        std::pin::pin!(run.evaluate(0, move |_| released.recv_timeout(Duration::from_secs(5))));
    let other = async {
        tokio::time::sleep(Duration::from_millis(20)).await;
        release.send(()).unwrap();
    };
    assert_eq!(
        tokio::join!(trace.until(run.until, slow), other).0,
        Some(Ok(Ok(())))
    );
}

#[test]
fn a_timeout_in_the_resolver_queue_is_inconclusive() {
    let trace = Trace::start();
    trace.enter(Phase::Resolve);
    assert_eq!(
        trace.timed_out(Duration::ZERO).result,
        CheckResult::Inconclusive(InconclusiveReason::NameServer)
    );
}
