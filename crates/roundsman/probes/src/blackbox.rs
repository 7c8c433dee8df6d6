//! `/probe`: an adapter that makes the probe engine behave like Prometheus' blackbox_exporter.
//!
//! Connections, requests, redirects, dialogues and pings are those of native checks. This module
//! holds only the exporter's module format, its rules and its metrics. The probes are not
//! scheduled, confirmed or stored, and run on their own thread so that they cannot delay checks.

mod cel;
mod dns;
mod gauges;
mod grpc;
mod http;
mod icmp;
mod matching;
pub mod modules;
mod oauth;
#[cfg(test)]
mod parity;
mod secured;
mod tcp;
#[cfg(test)]
mod tests;
mod websocket;

use std::cell::Cell;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use ipnet::IpNet;
use net::{
    Close, ConnectOptions, Endpoint, Family, Guard, Host, Local, ProbeError, Socket, TlsTarget,
    Trace, parse_address,
};
use tokio::runtime::{Builder, LocalOptions};
use tokio::sync::{mpsc, oneshot};

use crate::{Run, Shared};
use gauges::Gauges;
use modules::{Module, Modules};
use percent_encoding::percent_decode_str;

/// The timeout if neither the module nor the request specifies one.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(120);
/// The most probes that can wait to be started.
const QUEUE_MAX: usize = 4_096;

pub struct ProbeRequest {
    pub module: Arc<Module>,
    pub(crate) target: String,
    /// Overrides the `Host` header and the TLS server name, unless it is empty.
    pub hostname: String,
    pub timeout: Duration,
    pub(crate) guard: Arc<Guard>,
}

impl ProbeRequest {
    /// Returns `None` if `module` does not exist.
    ///
    /// The probe may reach loopback addresses. Other ranges that the API denies, such as cloud
    /// metadata addresses, must be in `allowed`.
    #[must_use]
    pub fn new(modules: &Modules, module: &str, target: &str, allowed: &[IpNet]) -> Option<Self> {
        let module = Arc::clone(modules.by_name.get(module)?);
        let own = ["127.0.0.0/8", "::1/128"].map(|net| net.parse().expect("valid CIDR"));
        let allow = allowed.iter().copied().chain(own).collect();
        Some(Self {
            timeout: module.timeout.unwrap_or(DEFAULT_TIMEOUT),
            module,
            target: decode_again(target),
            hostname: String::new(),
            guard: Arc::new(Guard::opening(allow)),
        })
    }
}

/// Decodes a target that was percent-encoded twice. The exporter decodes every target again, which
/// corrupts a URL that contains `+` or an escape of its own.
fn decode_again(target: &str) -> String {
    let lower = target.to_ascii_lowercase();
    if target.contains([':', '/']) || !lower.contains("%3a") && !lower.contains("%2f") {
        return target.to_owned();
    }
    percent_decode_str(target).decode_utf8_lossy().into_owned()
}

#[derive(Debug, Default)]
pub struct Found {
    /// The metrics in the Prometheus text format.
    pub metrics: String,
    /// The debug log, with secrets redacted.
    pub log: Vec<String>,
}

impl Found {
    /// The result without the log, and without the series whose labels quote the server.
    #[must_use]
    pub fn without_quotes(self) -> Self {
        let lines = self.metrics.split_inclusive('\n');
        let lines = lines.filter(|line| !line.contains("probe_expect_info"));
        Self {
            metrics: lines.collect(),
            log: vec!["use a token to see the log".to_owned()],
        }
    }
}

type Job = (ProbeRequest, oneshot::Sender<Found>);

/// Runs `/probe` requests on a thread that starts with the first request.
#[derive(Debug, Default)]
pub struct Exporter(OnceLock<Option<mpsc::Sender<Job>>>);

impl Exporter {
    /// Returns `None` if the queue is full.
    pub async fn probe(&self, request: ProbeRequest) -> Option<Found> {
        let jobs = self.0.get_or_init(start).as_ref()?;
        let (reply, found) = oneshot::channel();
        jobs.try_send((request, reply)).ok()?;
        found.await.ok()
    }
}

fn start() -> Option<mpsc::Sender<Job>> {
    let (sender, mut jobs) = mpsc::channel::<Job>(QUEUE_MAX);
    let serve = move || {
        let mut builder = Builder::new_current_thread();
        let Ok(runtime) = builder.enable_all().build_local(LocalOptions::default()) else {
            return;
        };
        let shared = Arc::new(Shared::new());
        runtime.block_on(async move {
            while let Some((request, mut reply)) = jobs.recv().await {
                let shared = Arc::clone(&shared);
                tokio::task::spawn_local(async move {
                    // Cancelling abandoned probes bounds their number by that of API connections.
                    tokio::select! {
                        found = probe(&request, &shared) => drop(reply.send(found)),
                        () = reply.closed() => {}
                    }
                });
            }
        });
    };
    let thread = thread::Builder::new().name("exporter".into()).spawn(serve);
    thread.is_ok().then_some(sender)
}

/// The reason why a probe failed, for the debug log, and whether it was a TLS renegotiation.
struct Failure(String, bool);

impl From<ProbeError> for Failure {
    fn from(error: ProbeError) -> Self {
        Self(error.description(), error.is_renegotiation())
    }
}

impl From<String> for Failure {
    fn from(message: String) -> Self {
        Self(message, false)
    }
}

impl From<&str> for Failure {
    fn from(message: &str) -> Self {
        Self(message.to_owned(), false)
    }
}

struct Probing<'a> {
    request: &'a ProbeRequest,
    shared: &'a Shared,
    started: Instant,
    gauges: Gauges,
    /// Whether the server requested a renegotiation in the first attempt.
    renegotiates: bool,
    /// Whether it did so in this attempt.
    must_retry: &'a Cell<bool>,
}

async fn probe(request: &ProbeRequest, shared: &Shared) -> Found {
    let started = Instant::now();
    let must_retry = &Cell::new(false);
    let probing = |renegotiates| Probing {
        request,
        shared,
        started,
        gauges: Gauges::default(),
        renegotiates,
        must_retry,
    };
    let found = attempt(probing(false)).await;
    if must_retry.get() {
        return attempt(probing(true)).await;
    }
    found
}

async fn attempt(probing: Probing<'_>) -> Found {
    let request = probing.request;
    let gauges = &probing.gauges;
    let module = &request.module;
    let timeout = request.timeout;
    gauges.secrets.borrow_mut().url(&request.target);

    let run = async {
        match &*module.prober {
            _ if !module.lacks.is_empty() => {
                Err(format!("this version does not support {}", module.lacks.join(", ")).into())
            }
            "http" => http::run(&probing, &module.http).await,
            "tcp" => tcp::run(&probing, &module.tcp).await,
            "dns" => dns::run(&probing, &module.dns).await,
            "icmp" => icmp::run(&probing, &module.icmp).await,
            "grpc" => grpc::run(&probing, &module.grpc).await,
            "unix" => tcp::run_unix(&probing, &module.unix).await,
            "websocket" => websocket::run(&probing, &module.websocket).await,
            other => Err(format!("the prober '{other}' is not supported in this version").into()),
        }
    };

    let result = tokio::time::timeout_at((probing.started + timeout).into(), run).await;
    let result = result.unwrap_or_else(|_| Err(format!("timed out after {timeout:?}").into()));
    let passed = result.unwrap_or_else(|failure| {
        probing.log(failure);
        false
    });

    gauges.set(
        "probe_duration_seconds",
        probing.started.elapsed().as_secs_f64(),
    );
    gauges.set("probe_timeout_seconds", timeout.as_secs_f64());
    gauges.set("probe_success", f64::from(passed));
    gauges.finish()
}

impl Probing<'_> {
    fn log(&self, Failure(reason, is_renegotiation): Failure) {
        self.gauges.log(reason);
        self.must_retry.update(|it| it || is_renegotiation);
    }

    /// Resolves `endpoint` to the single address that the exporter would use. The lookup time is
    /// also added to the `resolve` phase of the metric `phases`.
    async fn resolve(
        &self,
        endpoint: &Endpoint,
        family: Family,
        phases: Option<&'static str>,
    ) -> Result<Endpoint, Failure> {
        let gauges = &self.gauges;
        let start = Instant::now();
        let found = self.lookup(&endpoint.host, family).await;
        let took = start.elapsed();
        gauges.set("probe_dns_lookup_time_seconds", took.as_secs_f64());
        if let Some(metric) = phases {
            gauges.add_phase(metric, "resolve", took);
        }
        let (protocol, hash) = found.as_ref().map_or((0.0, 0), |ip| {
            (if ip.is_ipv4() { 4.0 } else { 6.0 }, hash(*ip))
        });
        gauges.set("probe_ip_protocol", protocol);
        gauges.set("probe_ip_addr_hash", f64::from(hash));
        Ok(Endpoint {
            host: Host::Ip(found?),
            port: endpoint.port,
        })
    }

    async fn lookup(&self, host: &Host, family: Family) -> Result<IpAddr, Failure> {
        let name = match (host, family) {
            (Host::Ip(IpAddr::V4(_)), Family::OnlyV6)
            | (Host::Ip(IpAddr::V6(_)), Family::OnlyV4) => {
                return Err("the target's address does not match 'preferred_ip_protocol'".into());
            }
            (Host::Ip(ip), _) => return Ok(*ip),
            (Host::Name(name), _) => name,
        };
        let names = &self.shared.names;
        let deadline = self.started + self.request.timeout;
        let found = names.resolve(name, family, deadline).await?;
        // Our resolver always adds ::1 for "localhost". The exporter uses only the hosts file.
        let mut ips = found.list.iter().map(SocketAddr::ip);
        let is_listed = |ip: &IpAddr| !ip.is_loopback() || names.is_in_hosts_file(name, *ip);
        let ip = ips.clone().find(is_listed).or_else(|| ips.next());
        ip.ok_or_else(|| format!("{name} has no address").into())
    }

    fn options(&self, endpoint: Endpoint, secure: Option<TlsTarget>) -> ConnectOptions {
        ConnectOptions {
            close: Close::Fin,
            guard: Some(Arc::clone(&self.request.guard)),
            secure: secure.map(Box::new),
            ..ConnectOptions::new(endpoint)
        }
    }

    /// Like [`Self::options`], with the module's `source_ip_address`.
    fn options_from(
        &self,
        source: Option<IpAddr>,
        endpoint: Endpoint,
        secure: Option<TlsTarget>,
    ) -> ConnectOptions {
        ConnectOptions {
            local: source.map(|ip| Box::new(Local::Source(ip))),
            ..self.options(endpoint, secure)
        }
    }

    fn run<'r>(&'r self, options: &'r ConnectOptions, trace: &'r Trace) -> Run<'r> {
        Run::new(
            options,
            self.shared,
            trace,
            self.started,
            self.request.timeout,
        )
    }
}

/// Parses a host with an optional port.
fn parse_target(target: &str, port: u16) -> Result<Endpoint, Failure> {
    if let Ok(ip) = target.trim_start_matches('[').trim_end_matches(']').parse() {
        let host = Host::Ip(ip);
        return Ok(Endpoint { host, port });
    }
    let parsed = parse_address(target).or_else(|| parse_address(&format!("{target}:{port}")));
    parsed.ok_or_else(|| format!("the target {target:?} is not host or host:port").into())
}

/// The resolved endpoint of `run`, for a prober that sends datagrams.
fn datagram_address(run: &Run<'_>) -> Result<SocketAddr, Failure> {
    let Host::Ip(ip) = run.options.endpoint.host else {
        return Err("the target was not resolved".into());
    };
    let address = SocketAddr::new(ip, run.options.endpoint.port);
    net::allowed(run, address)?;
    Ok(address)
}

/// Connects to the endpoint of `run`, with TLS if its options specify that.
async fn connect(run: &Run<'_>) -> Result<Socket, ProbeError> {
    let secure = run.options.secure.as_deref();
    net::connect::connect(run, &run.options.endpoint, secure, true).await
}

/// The default TLS server name for `endpoint`.
fn host_name(endpoint: &Endpoint) -> String {
    match &endpoint.host {
        Host::Name(name) => name.to_string(),
        Host::Ip(ip) => ip.to_string(),
    }
}

/// The FNV-1a hash of an address.
fn hash(ip: IpAddr) -> u32 {
    let add = |hash: u32, byte: &u8| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
    let bytes = match ip {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    bytes.iter().fold(0x811c_9dc5, add)
}
