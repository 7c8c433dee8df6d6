//! Keep-alive connections are reused, and replaced without a failure when the server closes them.

use std::io::Write;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use base::{Slot, Ticket};
use model::{CheckResult, Phase, Reason};
use net::Trace;
use testkit::fixtures::{Authority, accept_tls, ok, read_request, serve, serve_tls};

use crate::http::Http;
use crate::http::idle::Idle;
use crate::tests::servers::{get, prepared, trusting};
use crate::tests::worker::Crew;
use crate::{Finished, Probe, Run, Shared};

const TIMEOUT: Duration = Duration::from_secs(20);
const WRONG_HOST: CheckResult = CheckResult::Failed(Reason::CertWrongHost);

/// A server that serves `most` requests per connection and counts connections.
fn keep_alive_server(most: usize, extra: &'static str) -> (Http, Arc<AtomicUsize>) {
    let connections = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&connections);
    let address = serve(move |mut stream| {
        count.fetch_add(1, Ordering::SeqCst);
        for _ in 0..most {
            if read_request(&mut stream).is_empty() {
                return;
            }
            let _ = stream.write_all(ok("hi").as_bytes());
            let _ = stream.write_all(extra.as_bytes());
        }
        // Reads one more request and closes, like a server whose idle timeout has just expired.
        read_request(&mut stream);
    });
    let mut http = get(address);
    http.keep_alive = true;
    (http, connections)
}

/// Runs `count` checks of one target, all of which must pass.
#[track_caller]
fn rounds(crew: &Crew, http: &Http, count: usize) -> Vec<Finished> {
    let job = crew.job(1, http.clone());
    let finished = Vec::from_iter((0..count).flat_map(|_| crew.run(vec![job.clone()])));
    let has_passed = |it: &Finished| it.outcome.result == CheckResult::Passed;
    assert!(finished.iter().all(has_passed), "{finished:?}");
    finished
}

#[test]
fn an_idle_connection_is_reused() {
    let crew = Crew::of(2);
    let (http, connections) = keep_alive_server(100, "");
    let finished = rounds(&crew, &http, 10);
    assert_eq!(connections.load(Ordering::SeqCst), 1);
    assert_eq!(
        finished[9].outcome.phases.get(Phase::Connect),
        Duration::ZERO
    );
}

#[test]
fn a_closed_idle_connection_causes_no_failure() {
    let crew = Crew::of(1);
    let (http, connections) = keep_alive_server(3, "");
    rounds(&crew, &http, 10);
    assert_eq!(connections.load(Ordering::SeqCst), 4);
}

#[test]
fn a_dropped_idle_connection_causes_no_failure() {
    let crew = Crew::of(1);
    let connections = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&connections);
    let address = serve(move |mut stream| {
        let is_first = count.fetch_add(1, Ordering::SeqCst) == 0;
        for _ in 0..if is_first { 1 } else { 100 } {
            read_request(&mut stream);
            let _ = stream.write_all(ok("hi").as_bytes());
        }
        // Stays open without responding, as if a firewall had dropped the connection.
        std::thread::sleep(Duration::from_secs(60));
    });
    let mut http = get(address);
    http.keep_alive = true;
    rounds(&crew, &http, 4);
    assert_eq!(connections.load(Ordering::SeqCst), 2);
}

#[test]
fn non_idempotent_requests_use_new_connections() {
    let crew = Crew::of(1);
    let requests = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&requests);
    // Every connection reads a second request and closes without a response.
    let address = serve(move |mut stream| {
        for answer in [ok("hi"), String::new()] {
            if !read_request(&mut stream).is_empty() {
                count.fetch_add(1, Ordering::SeqCst);
            }
            let _ = stream.write_all(answer.as_bytes());
        }
    });
    let mut http = get(address);
    http.keep_alive = true;
    http.method = "POST".into();
    rounds(&crew, &http, 5);
    assert_eq!(requests.load(Ordering::SeqCst), 5);
}

#[test]
fn a_connection_with_surplus_data_is_not_reused() {
    let crew = Crew::of(1);
    let (http, connections) = keep_alive_server(100, "and another thing");
    rounds(&crew, &http, 3);
    assert_eq!(connections.load(Ordering::SeqCst), 3);
}

#[test]
fn a_changed_or_removed_target_gets_a_new_connection() {
    let crew = Crew::of(1);
    let (http, connections) = keep_alive_server(100, "");
    rounds(&crew, &http, 2);
    rounds(&crew, &http, 2);
    assert_eq!(connections.load(Ordering::SeqCst), 2, "prepared anew");
    let job = crew.job(1, http);
    crew.run(vec![job.clone()]);
    crew.workers.forget(Slot(1));
    crew.run(vec![job]);
    assert_eq!(connections.load(Ordering::SeqCst), 4);
}

/// A server that keeps its first connection open, and presents a wrong certificate on all later ones.
fn server_with_replaced_certificate(authority: &Authority) -> Http {
    let right = authority.leaf(|_| {}).config();
    let wrong = authority.issue("other.test").config();
    let connections = AtomicUsize::new(0);
    let address = serve(move |stream| {
        let is_first = connections.fetch_add(1, Ordering::SeqCst) == 0;
        let mut stream = accept_tls(if is_first { &right } else { &wrong }, stream);
        while !read_request(&mut stream).is_empty() {
            let _ = stream.write_all(ok("hi").as_bytes());
        }
    });

    let mut http = Http::get(&format!("https://{address}/"));
    http.tls = trusting(authority);
    http.keep_alive = true;
    http
}

/// Runs one check after each of the `pauses`, which are in seconds and only simulated.
async fn results_after(http: Http, pauses: &[u64]) -> Vec<CheckResult> {
    let shared = Shared::new();
    let target = Arc::new(prepared(Probe::Http(Box::new(http)), &shared).unwrap());
    // A connection is kept only while the target has another reference.
    let _defined = Arc::clone(&target);
    let idle = Idle::new(1);

    let mut results = Vec::new();
    for pause in pauses {
        idle.age_by(Duration::from_secs(*pause));
        let trace = Trace::start();
        let mut run = Run::new(&target.options, &shared, &trace, Instant::now(), TIMEOUT);
        run.idle = Some((&idle, Slot(1), &target));
        let found = trace.until(run.until, pin!(target.run(&run))).await;
        let found = found.unwrap_or_else(|| Err(trace.timed_out(TIMEOUT)));
        results.push(trace.outcome(found).result);
    }
    results
}

#[tokio::test]
async fn a_replaced_certificate_is_noticed_two_minutes_after_the_last_handshake() {
    let authority = Authority::default();
    let http = server_with_replaced_certificate(&authority);

    let results = results_after(http, &[0, 60, 60, 0]).await;
    assert_eq!(results[..2], [CheckResult::Passed; 2]);
    assert_eq!(results[2..], [WRONG_HOST; 2]);
}

/// A server that responds only on its first connection, and closes the later ones.
/// Also returns the number of connections.
fn server_with_one_connection(authority: &Authority) -> (Http, Arc<AtomicUsize>) {
    let config = authority.leaf(|_| {}).config();
    let connections = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&connections);
    let address = serve_tls(config, move |mut stream| {
        if count.fetch_add(1, Ordering::SeqCst) > 0 {
            return;
        }
        while !read_request(&mut stream).is_empty() {
            let _ = stream.write_all(ok("hi").as_bytes());
        }
    });

    let mut http = Http::get(&format!("https://{address}/"));
    http.tls = trusting(authority);
    http.keep_alive = true;
    (http, connections)
}

#[tokio::test]
async fn a_server_gets_no_second_connection_while_one_is_kept() {
    let authority = Authority::default();
    let (http, connections) = server_with_one_connection(&authority);

    let results = results_after(http, &[0, 30, 30, 30]).await;

    assert_eq!(results, [CheckResult::Passed; 4]);
    assert_eq!(connections.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn a_connection_is_replaced_after_two_minutes() {
    let (http, connections) = keep_alive_server(100, "");

    let results = results_after(http, &[0, 60, 30, 30]).await;

    assert_eq!(results, [CheckResult::Passed; 4]);
    assert_eq!(connections.load(Ordering::SeqCst), 2);
}

#[test]
fn votes_and_tests_of_the_network_use_the_kept_connection() {
    let crew = Crew::of(2);
    let authority = Authority::default();
    let (http, connections) = server_with_one_connection(&authority);
    let check = crew.job(1, http);
    let mut vote = check.clone();
    vote.check.ticket = Ticket(Ticket::VOTE);

    for job in [&check, &vote, &vote, &check] {
        let finished = crew.run(vec![job.clone()]);
        assert_eq!(finished[0].outcome.result, CheckResult::Passed);
    }
    assert_eq!(connections.load(Ordering::SeqCst), 1);
}
