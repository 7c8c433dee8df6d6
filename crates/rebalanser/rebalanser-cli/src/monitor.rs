//! The HTTP endpoints `/healthz`, `/readyz` and `/metrics`.
//!
//! The server runs on its own thread, so it still responds when the main runtime is stuck, and a
//! scrape never delays a heartbeat. A [`Source`] provides the content. Start reading at
//! [`Monitor::start`].

use std::collections::VecDeque;
use std::convert::Infallible;
use std::fmt::Write as _;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use hyper::header::{ALLOW, CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Response, StatusCode};
use hyper_util::rt::TokioIo;
use registry::log::Histogram;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tracing::{debug, info};

use crate::Failure;

/// At this limit the oldest connection is closed, so that idle clients cannot make a liveness probe fail.
const MAX_CONNECTIONS: usize = 64;
/// A connection carries one request and lasts at most this long.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// The limit for a request's header.
const MAX_HEADER_BYTES: usize = 32 * 1024;
/// The delay after `accept` failed, for example for lack of file descriptors.
const ACCEPT_DELAY: Duration = Duration::from_millis(50);

/// The result of a check. Both variants hold one line for the response body.
pub(crate) type Check = Result<String, String>;

/// A part of this process that reports its state. The methods run on the server's thread and must not block.
pub(crate) trait Source: Send + Sync + 'static {
    /// Fails only if restarting the process would help.
    fn health(&self) -> Check;
    /// Fails while this part cannot do its work.
    fn readiness(&self) -> Check;
    /// Appends this part's metrics.
    fn metrics(&self, metrics: &mut Metrics);
}

/// A handle to the server, which runs until the process exits.
#[derive(Clone)]
pub(crate) struct Monitor {
    sources: Arc<Mutex<Vec<Arc<dyn Source>>>>,
    start_time: Duration,
}

impl Monitor {
    /// Listens on `address`, if there is one. The process is healthy but not ready until a source is added.
    pub(crate) fn start(address: Option<&str>) -> Result<Self, Failure> {
        let monitor = Self {
            sources: Arc::default(),
            start_time: UNIX_EPOCH.elapsed().unwrap_or_default(),
        };
        // An empty REBALANSER_HTTP means "off", as in a service's environment file.
        if let Some(address) = address.filter(|address| !address.is_empty()) {
            monitor.listen(address).map_err(|error| {
                Failure::other(format!(
                    "cannot listen on {address}: {error}; set --http to a free HOST:PORT \
                         on this machine"
                ))
            })?;
        }
        Ok(monitor)
    }

    /// Adds a source. A check passes if it passes for every source.
    pub(crate) fn add(&self, source: impl Source) {
        let mut sources = self.sources.lock().unwrap_or_else(PoisonError::into_inner);
        sources.push(Arc::new(source));
    }

    fn listen(&self, address: &str) -> std::io::Result<()> {
        let listener = match address.strip_prefix(':').map(str::parse::<u16>) {
            // `:9090` means all interfaces, as in Prometheus' own flags.
            Some(Ok(port)) => std::net::TcpListener::bind(("::", port))
                .or_else(|_| std::net::TcpListener::bind(("0.0.0.0", port)))?,
            _ => std::net::TcpListener::bind(&registry::lookup_host(address)?[..])?,
        };
        listener.set_nonblocking(true)?;
        info!(event = "http_listening", address = %listener.local_addr()?, "serving /healthz, /readyz and /metrics");
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build()?;
        let listener = {
            let _context = runtime.enter();
            TcpListener::from_std(listener)?
        };
        let monitor = self.clone();
        let thread = std::thread::Builder::new().name("http".to_owned());
        thread.spawn(move || runtime.block_on(monitor.accept(listener)))?;
        Ok(())
    }

    async fn accept(self, listener: TcpListener) {
        let mut connections = VecDeque::<JoinHandle<()>>::new();
        loop {
            let stream = match listener.accept().await {
                Ok((stream, _)) => stream,
                Err(error) => {
                    debug!(event = "http_accept_failed", %error, "cannot accept an HTTP connection");
                    sleep(ACCEPT_DELAY).await;
                    continue;
                }
            };
            connections.retain(|connection| !connection.is_finished());
            if connections.len() >= MAX_CONNECTIONS
                && let Some(oldest) = connections.pop_front()
            {
                oldest.abort();
            }
            connections.push_back(tokio::spawn(self.clone().serve(stream)));
            // In a burst, requests that have arrived are served before their connection is the oldest.
            tokio::task::yield_now().await;
        }
    }

    async fn serve(self, stream: TcpStream) {
        let service = service_fn(|request| {
            let response = self.respond(request.method(), request.uri().path());
            std::future::ready(Ok::<_, Infallible>(response))
        });
        let connection = http1::Builder::new()
            .keep_alive(false)
            .half_close(true)
            .max_buf_size(MAX_HEADER_BYTES)
            .serve_connection(TokioIo::new(stream), service);
        if let Ok(Err(error)) = timeout(CONNECTION_TIMEOUT, connection).await {
            debug!(event = "http_connection_failed", %error, "HTTP connection failed");
        }
    }

    /// For HEAD, hyper omits the body.
    fn respond(&self, method: &Method, path: &str) -> Response<String> {
        let sources = self.sources.lock().unwrap_or_else(PoisonError::into_inner);
        let mut content_type = "text/plain; charset=utf-8";
        let (status, body) = match path {
            _ if !matches!(*method, Method::GET | Method::HEAD) => {
                (StatusCode::METHOD_NOT_ALLOWED, "use GET or HEAD\n".into())
            }
            "/healthz" if sources.is_empty() => (StatusCode::OK, "starting\n".into()),
            "/readyz" if sources.is_empty() => {
                (StatusCode::SERVICE_UNAVAILABLE, "starting\n".into())
            }
            "/healthz" => combine(sources.iter().map(|source| source.health())),
            "/readyz" => combine(sources.iter().map(|source| source.readiness())),
            "/metrics" => {
                content_type = "text/plain; version=0.0.4; charset=utf-8";
                (StatusCode::OK, self.metrics(&sources))
            }
            _ => {
                let body = "not found; the paths are /healthz, /readyz and /metrics\n";
                (StatusCode::NOT_FOUND, body.into())
            }
        };

        let mut response = Response::new(body);
        *response.status_mut() = status;
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        headers.insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
        response
    }

    fn metrics(&self, sources: &[Arc<dyn Source>]) -> String {
        let mut metrics = Metrics::default();
        metrics
            .gauge("rebalanser_build_info", "The program's version.")
            .labeled(&[("version", env!("CARGO_PKG_VERSION"))], 1);
        metrics
            .gauge(
                "process_start_time_seconds",
                "Start time of the process, in seconds since the Unix epoch.",
            )
            .value(self.start_time);
        for source in sources {
            source.metrics(&mut metrics);
        }
        metrics.text
    }
}

fn combine(checks: impl Iterator<Item = Check>) -> (StatusCode, String) {
    let mut status = StatusCode::OK;
    let mut body = String::new();
    for check in checks {
        if check.is_err() {
            status = StatusCode::SERVICE_UNAVAILABLE;
        }
        let (Ok(line) | Err(line)) = check;
        let _ = writeln!(body, "{line}");
    }
    (status, body)
}

/// Prometheus' text format: `metrics.gauge(name, help).value(3)`. Declare each name only once.
#[derive(Debug, Default)]
pub(crate) struct Metrics {
    text: String,
}

/// The samples of one metric.
pub(crate) struct Family<'a> {
    name: &'a str,
    text: &'a mut String,
}

impl Metrics {
    pub(crate) fn gauge<'a>(&'a mut self, name: &'a str, help: &str) -> Family<'a> {
        self.family(name, "gauge", help)
    }

    /// The name must end in `_total`.
    pub(crate) fn counter<'a>(&'a mut self, name: &'a str, help: &str) -> Family<'a> {
        self.family(name, "counter", help)
    }

    pub(crate) fn histogram(&mut self, name: &str, help: &str, histogram: &Histogram) {
        let text = self.family(name, "histogram", help).text;
        for (bound, count) in histogram.buckets() {
            let _ = writeln!(text, "{name}_bucket{{le=\"{}\"}} {count}", bound.number());
        }
        let count = histogram.count();
        let sum = histogram.sum().number();
        let _ = writeln!(text, "{name}_bucket{{le=\"+Inf\"}} {count}");
        let _ = writeln!(text, "{name}_sum {sum}\n{name}_count {count}");
    }

    fn family<'a>(&'a mut self, name: &'a str, kind: &str, help: &str) -> Family<'a> {
        let text = &mut self.text;
        let _ = writeln!(text, "# HELP {name} {}\n# TYPE {name} {kind}", escape(help));
        Family { name, text }
    }
}

impl Family<'_> {
    /// Writes the only sample of a metric without labels.
    pub(crate) fn value(self, value: impl Sample) {
        let _ = writeln!(self.text, "{} {}", self.name, value.number());
    }

    /// Writes one sample. Label values may be any text.
    pub(crate) fn labeled(&mut self, labels: &[(&str, &str)], value: impl Sample) -> &mut Self {
        let pair = |(name, value): &(&str, &str)| {
            format!("{name}=\"{}\"", escape(value).replace('"', "\\\""))
        };
        let labels = labels.iter().map(pair).collect::<Vec<_>>().join(",");
        let _ = writeln!(self.text, "{}{{{labels}}} {}", self.name, value.number());
        self
    }
}

fn escape(text: &str) -> String {
    text.replace('\\', "\\\\").replace('\n', "\\n")
}

/// The value of a sample. Durations are written in seconds, and booleans as 0 or 1.
pub(crate) trait Sample {
    fn number(self) -> f64;
}

macro_rules! integer_samples {
    ($($integer:ty),*) => {$(
        impl Sample for $integer {
            fn number(self) -> f64 {
                self as f64
            }
        }
    )*};
}
integer_samples!(i32, u32, u64, usize);

impl Sample for f64 {
    fn number(self) -> f64 {
        self
    }
}

impl Sample for bool {
    fn number(self) -> f64 {
        f64::from(self)
    }
}

impl Sample for Duration {
    fn number(self) -> f64 {
        self.as_secs_f64()
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpStream;

    use super::*;

    struct NoLease;

    impl Source for NoLease {
        fn health(&self) -> Check {
            Ok("ok".to_owned())
        }

        fn readiness(&self) -> Check {
            Err("no lease".to_owned())
        }

        fn metrics(&self, metrics: &mut Metrics) {
            let mut family = metrics.counter("starts_total", "A \\ and a \"line\"\n.");
            family.labeled(&[("name", "a\"b\\c\nü"), ("kind", "")], 2);
        }
    }

    fn request(address: &str, line: &str) -> String {
        let mut stream = TcpStream::connect(address).unwrap();
        let request = format!("{line} HTTP/1.1\r\nhost: test\r\n\r\n");
        stream.write_all(request.as_bytes()).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        response
    }

    #[test]
    fn endpoints_report_the_state_of_their_sources() {
        let address = testkit::free_address().to_string();
        let monitor = Monitor::start(Some(&address)).unwrap();
        let expect = |line: &str, status: &str, end: &str| {
            let response = request(&address, line);
            assert!(&response[9..12] == status, "{line}: {response}");
            assert!(response.ends_with(end), "{line}: {response}");
        };
        expect("GET /healthz", "200", "starting\n");
        expect("GET /readyz", "503", "starting\n");
        monitor.add(NoLease);
        expect("GET /healthz?verbose", "200", "\r\nok\n");
        expect("GET /readyz", "503", "\r\nno lease\n");
        expect("HEAD /readyz", "503", "\r\n\r\n");
        expect("GET /", "404", "/metrics\n");
        expect("POST /metrics", "405", "HEAD\n");
        let escaped = "# HELP starts_total A \\\\ and a \"line\"\\n.\n# TYPE starts_total counter\n\
            starts_total{name=\"a\\\"b\\\\c\\nü\",kind=\"\"} 2\n";
        expect("GET /metrics", "200", escaped);
        let in_use = Monitor::start(Some(&address)).err().unwrap();
        assert!(in_use.text.contains(&address), "{}", in_use.text);
    }

    #[test]
    fn idle_connections_are_bounded_and_do_not_block_a_probe() {
        let address = testkit::free_address().to_string();
        Monitor::start(Some(&address)).unwrap();
        let connect = |_| TcpStream::connect(&address).unwrap();
        let mut idle: Vec<_> = (0..MAX_CONNECTIONS).map(connect).collect();
        assert!(request(&address, "GET /healthz").starts_with("HTTP/1.1 200"));
        idle[0]
            .set_read_timeout(Some(CONNECTION_TIMEOUT / 2))
            .unwrap();
        assert_eq!(idle[0].read(&mut [0]).unwrap(), 0, "the oldest is closed");
    }
}
