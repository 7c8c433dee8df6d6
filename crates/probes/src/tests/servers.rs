//! Test servers, and helpers that run a probe once.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use config_reader::Decoder;
use config_reader::yaml::Reader;
use model::{CheckResult, Definition, Outcome, Reason};
use net::guard::Trust;
use net::lock;

use crate::http::Http;
use crate::target::{self, defaults::Defaults};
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
        timeout: Duration::from_secs(5),
        ..Definition::new("shop", probe.spec())
    }
}

/// Parses a target with the keys in `yaml`, as in a config file.
pub(crate) fn parse(yaml: &str) -> Result<Definition, String> {
    let text = format!("name: shop\n{yaml}");
    let mut decoder = Decoder::new(&config_reader::process_env);
    let mut reader = Reader::open(&text).ok().flatten().expect("it is YAML");
    let node = reader.node(&mut decoder.errors).expect("it is YAML");
    let definition = target::item(&mut decoder, node, &Defaults::built_in()).1;
    definition.ok_or_else(|| format!("{:?}", decoder.errors.into_sorted("test")))
}

/// A target from a config file that can be checked repeatedly.
pub(crate) struct Target {
    pub(crate) prepared: Arc<Prepared>,
    shared: Arc<Shared>,
}

impl Target {
    pub(crate) fn new(yaml: &str) -> Self {
        Self::on(&Arc::default(), Trust::File, yaml)
    }

    pub(crate) fn on(shared: &Arc<Shared>, trust: Trust, yaml: &str) -> Self {
        let definition = parse(yaml).expect("the target is valid");
        let prepared = prepare(&definition, trust, shared).expect("the target can be prepared");
        Self {
            prepared: Arc::new(prepared),
            shared: Arc::clone(shared),
        }
    }

    pub(crate) fn check(&self) -> Outcome {
        self.check_within(Duration::from_secs(20))
    }

    pub(crate) fn check_within(&self, timeout: Duration) -> Outcome {
        run_prepared(&self.prepared, &self.shared, timeout)
    }
}

/// A server that records its requests.
pub(crate) struct Recorder {
    pub(crate) address: SocketAddr,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Recorder {
    /// `handler` receives each request and its number, from 1. If it returns an empty response,
    /// the server stays silent until the client disconnects.
    pub(crate) fn start(handler: impl Fn(&str, usize) -> String + Send + Sync + 'static) -> Self {
        let requests = Arc::<Mutex<Vec<String>>>::default();
        let log = Arc::clone(&requests);
        let address = serve(move |mut stream| {
            let request = read_request(&mut stream);
            let number = {
                let mut log = lock(&log);
                log.push(request.clone());
                log.len()
            };
            let _ = stream.write_all(handler(&request, number).as_bytes());
            let _ = stream.read(&mut [0]);
        });
        Self { address, requests }
    }

    pub(crate) fn requests(&self) -> Vec<String> {
        lock(&self.requests).clone()
    }
}

/// A response with `status`, header lines that each end in CRLF, and a body.
pub(crate) fn response(status: u16, headers: &str, body: &str) -> String {
    let length = body.len();
    format!("HTTP/1.1 {status} X\r\n{headers}Content-Length: {length}\r\n\r\n{body}")
}

/// The value of a request header; empty if it is missing.
pub(crate) fn header<'r>(request: &'r str, name: &str) -> &'r str {
    let mut headers = request.lines().filter_map(|line| line.split_once(": "));
    headers.find(|(n, _)| *n == name).unwrap_or_default().1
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
    match outcome.result {
        CheckResult::Failed(reason) => reason,
        CheckResult::Passed | CheckResult::Inconclusive(_) => Reason::None,
    }
}

#[track_caller]
pub(crate) fn assert_passed(outcome: &Outcome) {
    assert_eq!(outcome.result, CheckResult::Passed, "{outcome:?}");
    assert_eq!(outcome.detail, None);
}

#[track_caller]
pub(crate) fn assert_failed(outcome: &Outcome, expected: Reason, detail: &str) {
    assert_eq!(outcome.result, CheckResult::Failed(expected), "{outcome:?}");
    let found = outcome.detail.as_deref().unwrap_or_default();
    assert!(
        found.contains(detail),
        "{found:?} does not contain {detail:?}"
    );
}
