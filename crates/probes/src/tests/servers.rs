//! Test servers, and helpers that run a probe once.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use health::{Definition, Finding, Outcome, Reason, Rule};
use net::guard::Trust;

use crate::http::Http;
use crate::tcp::Tcp;
use crate::{PrepareError, Prepared, Probe, Shared, prepare, probe_once};

/// A server that runs `script` on a new thread for each connection.
pub(crate) fn serve(script: impl Fn(TcpStream) + Send + Sync + 'static) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has free ports");
    let address = listener.local_addr().expect("it is bound");
    let script = Arc::new(script);
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let script = Arc::clone(&script);
            thread::spawn(move || script(stream));
        }
    });
    address
}

/// A server that reads a request, sends `bytes` and closes.
pub(crate) fn respond_with(bytes: impl Into<Vec<u8>>) -> SocketAddr {
    let bytes = bytes.into();
    serve(move |mut stream| {
        read_request(&mut stream);
        let _ = stream.write_all(&bytes);
    })
}

/// A server that computes its response from the request.
pub(crate) fn route(handler: impl Fn(&str) -> String + Send + Sync + 'static) -> SocketAddr {
    serve(move |mut stream| {
        let request = read_request(&mut stream);
        let _ = stream.write_all(handler(&request).as_bytes());
    })
}

/// Reads a request's head and any bytes that arrive with it.
pub(crate) fn read_request(stream: &mut impl Read) -> String {
    let mut request = Vec::new();
    let mut buffer = [0; 4_096];
    while !request.windows(4).any(|w| w == b"\r\n\r\n") {
        match stream.read(&mut buffer) {
            Ok(0) | Err(_) => break,
            Ok(n) => request.extend_from_slice(&buffer[..n]),
        }
    }
    String::from_utf8_lossy(&request).into_owned()
}

/// A response with status 200 and a body.
pub(crate) fn ok(body: &str) -> String {
    format!(
        "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
}

/// An address with no listener.
pub(crate) fn closed_port() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has free ports");
    listener.local_addr().expect("it is bound")
}

pub(crate) fn define(probe: Probe) -> Definition {
    Definition {
        name: "shop".into(),
        probe: probe.spec(),
        interval: Duration::from_secs(10),
        timeout: Duration::from_secs(5),
        rule: Rule::default(),
        confirm: 2,
        paused: false,
        labels: Box::default(),
        group: None,
        alerting: None,
        networks: None,
        from: None,
    }
}

pub(crate) fn prepared(probe: Probe, shared: &Shared) -> Result<Prepared, PrepareError> {
    prepare(&define(probe), Trust::File, shared)
}

pub(crate) fn get(address: SocketAddr) -> Http {
    Http::get(&format!("http://{address}/"))
}

pub(crate) fn run_http(http: Http) -> Outcome {
    run_probe(Probe::Http(Box::new(http)), Duration::from_secs(10))
}

pub(crate) fn run_tcp(tcp: Tcp) -> Outcome {
    run_probe(Probe::Tcp(Box::new(tcp)), Duration::from_secs(10))
}

pub(crate) fn run_probe(probe: Probe, timeout: Duration) -> Outcome {
    let shared = Shared::new();
    let prepared = prepared(probe, &shared).expect("the test's definition is good");
    run_prepared(&prepared, &shared, timeout)
}

pub(crate) fn run_prepared(prepared: &Prepared, shared: &Shared, timeout: Duration) -> Outcome {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build().expect("a runtime can be made");
    runtime.block_on(probe_once(prepared, shared, timeout))
}

pub(crate) fn reason(outcome: &Outcome) -> Reason {
    match outcome.finding {
        Finding::Failed(reason) => reason,
        Finding::Passed | Finding::Inconclusive(_) => Reason::None,
    }
}

#[track_caller]
pub(crate) fn assert_passed(outcome: &Outcome) {
    assert_eq!(outcome.finding, Finding::Passed, "{outcome:?}");
    assert_eq!(outcome.detail, None);
}

#[track_caller]
pub(crate) fn assert_failed(outcome: &Outcome, expected: Reason, detail: &str) {
    assert_eq!(outcome.finding, Finding::Failed(expected), "{outcome:?}");
    let found = outcome.detail.as_deref().unwrap_or_default();
    assert!(
        found.contains(detail),
        "{found:?} does not contain {detail:?}"
    );
}
