//! Keep-alive connections are reused, and replaced without a failure when the server closes them.

use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use model::{CheckResult, Phase};
use testkit::fixtures::{ok, read_request, serve};

use crate::Finished;
use crate::http::Http;
use crate::tests::servers::get;
use crate::tests::worker::Crew;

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
        std::time::Duration::ZERO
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
        std::thread::sleep(std::time::Duration::from_secs(60));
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
    crew.workers.forget(base::Slot(1));
    crew.run(vec![job]);
    assert_eq!(connections.load(Ordering::SeqCst), 4);
}
