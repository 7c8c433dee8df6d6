//! Workers: every job comes back once, whatever becomes of it.

use std::collections::BTreeSet;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use base::{Slot, Ticket, Time};
use model::{Check, CheckResult, Reason};
use net::clock::Clock;
use testkit::fixtures::{closed_port, ok, respond_with, route, serve};

use super::servers::{get, prepared};
use crate::http::Http;
use crate::{Finished, Job, Probe, Shared, Workers};

/// Runs `jobs` on workers of their own and waits for as many outcomes.
pub(crate) struct Crew {
    pub(crate) shared: Arc<Shared>,
    pub(crate) workers: Workers,
    finished: mpsc::Receiver<Vec<Finished>>,
}

impl Crew {
    pub(crate) fn of(count: usize) -> Self {
        Self::observed(count, |_| {})
    }

    /// `observe` sees each batch of outcomes on the worker's thread.
    fn observed(count: usize, observe: fn(&[Finished])) -> Self {
        let shared = Arc::new(Shared::new());
        let (sender, finished) = mpsc::channel();
        let sink = move |batch: Vec<Finished>| {
            observe(&batch);
            let _ = sender.send(batch);
        };
        let workers = Workers::start(count, &shared, Clock::start(), 100, sink).unwrap();
        Self {
            shared,
            workers,
            finished,
        }
    }

    pub(crate) fn job(&self, slot: u32, http: Http) -> Job {
        let prepared = prepared(Probe::Http(Box::new(http)), &self.shared).unwrap();
        Job {
            check: Check {
                slot: Slot(slot),
                ticket: Ticket(slot),
                due: Time::ZERO,
            },
            timeout: Duration::from_secs(5),
            prepared: Arc::new(prepared),
            down_with: Reason::None,
            watch: None,
        }
    }

    pub(crate) fn run(&self, jobs: Vec<Job>) -> Vec<Finished> {
        let expected = jobs.len();
        self.workers.submit(jobs);
        let mut all = Vec::new();
        while all.len() < expected {
            all.extend(self.finished.recv_timeout(Duration::from_secs(20)).unwrap());
        }
        all
    }
}

#[test]
fn every_job_comes_back_once_with_its_own_ticket() {
    let crew = Crew::of(3);
    let (good, bad) = (respond_with(ok("hi")), closed_port());
    let jobs = (0..300).map(|n| crew.job(n, get(if n % 2 == 0 { good } else { bad })));
    let finished = crew.run(jobs.collect());
    let slots: BTreeSet<Slot> = finished.iter().map(|f| f.check.slot).collect();
    assert_eq!(slots.len(), 300);
    for one in finished {
        assert_eq!(one.check.ticket.0, one.check.slot.0);
        assert!(one.local && one.started <= one.finished);
        let expected = if one.check.slot.0 % 2 == 0 {
            CheckResult::Passed
        } else {
            CheckResult::Failed(Reason::Refused)
        };
        assert_eq!(one.outcome.result, expected, "{one:?}");
    }
}

#[test]
fn dropping_the_workers_does_not_wait_for_probes() {
    let crew = Crew::of(2);
    let silent = serve(|stream| {
        std::thread::sleep(Duration::from_secs(30));
        drop(stream);
    });
    let mut job = crew.job(1, get(silent));
    job.timeout = Duration::from_secs(25);
    crew.workers.submit(vec![job]);
    drop(crew.workers);
    assert!(
        crew.finished.recv().is_err(),
        "no outcome, and nobody left to send one"
    );
}

#[test]
fn a_loop_that_stood_still_says_so_and_gives_the_time_back() {
    // The sink runs on the worker's thread: blocking there is a stall of the loop.
    let crew = Crew::observed(1, |batch| {
        if batch.iter().any(|f| f.check.slot == Slot(0)) {
            std::thread::sleep(Duration::from_millis(600));
        }
    });
    let slow = route(|_| {
        std::thread::sleep(Duration::from_millis(700));
        ok("hi")
    });
    let mut job = crew.job(1, get(slow));
    job.timeout = Duration::from_millis(400);
    let mut strict = get(route(|_| {
        std::thread::sleep(Duration::from_millis(100));
        ok("hi")
    }));
    strict.expect.latency = Some(Duration::from_millis(500));
    let finished = crew.run(vec![
        crew.job(0, get(respond_with(ok("hi")))),
        job,
        crew.job(2, strict),
    ]);
    let has_failed = |one: &Finished| matches!(one.outcome.result, CheckResult::Failed(_));
    assert!(!finished.iter().any(has_failed), "{finished:?}");
    let late = finished.iter().find(|f| f.check.slot == Slot(1)).unwrap();
    assert_eq!(late.outcome.result, CheckResult::Passed, "{late:?}");
    assert!(late.late >= Duration::from_millis(400), "{late:?}");
}
