//! Probes as Prometheus' blackbox_exporter makes them, with its metrics and its quirks.
//!
//! Prometheus asks `/probe?target=…&module=…`, and the answer is the probe's own. Nothing of it is
//! scheduled, confirmed or kept. The probes use the sockets of all others, on a thread of their own:
//! whoever asks waits for them, and nobody else does. Start reading at [`Exporter::probe`].
//! Does not know HTTP as a server, nor how a module file is read.

mod dns;
mod gauges;
mod grpc;
mod http;
mod icmp;
pub mod modules;
mod secured;
mod tcp;
mod token;

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use ipnet::IpNet;
use net::connect::ConnectOptions;
use net::endpoint::{Endpoint, Host, parse_address};
use net::guard::Guard;
use net::options::{Close, Family};
use net::trace::Trace;
use tokio::runtime::{Builder, LocalOptions};
use tokio::sync::{mpsc, oneshot};

use crate::PreparedKind;
use crate::{Prepared, Run, Shared};
use gauges::Gauges;
use modules::{Addresses, Module, Modules};

/// How long a probe may take if nobody says so.
const LONGEST: Duration = Duration::from_secs(120);
/// So many probes at most are under way or wait for their turn.
const WAITING: usize = 4_096;

/// A probe that somebody waits for.
pub struct ProbeRequest {
    pub module: Arc<Module>,
    pub(crate) target: String,
    /// Asked for instead of the target's own name; empty without one.
    pub hostname: String,
    pub timeout: Duration,
    pub(crate) guard: Arc<Guard>,
}

impl ProbeRequest {
    /// To probe `target` as `module` says; none if there is no such module.
    ///
    /// Whoever may ask here may reach what the modules are for, this machine included; but no
    /// cloud's metadata, unless it is in `allowed`.
    #[must_use]
    pub fn new(modules: &Modules, module: &str, target: &str, allowed: &[IpNet]) -> Option<Self> {
        let module = Arc::clone(modules.by_name.get(module)?);
        let own = ["127.0.0.0/8", "::1/128"].map(|net| net.parse().expect("it is a network"));
        let allow = allowed.iter().copied().chain(own).collect();
        Some(Self {
            timeout: module.timeout.unwrap_or(LONGEST),
            module,
            target: target.to_owned(),
            hostname: String::new(),
            guard: Arc::new(Guard::opening(allow)),
        })
    }
}

/// What a probe found.
#[derive(Debug, Default)]
pub struct Found {
    /// In Prometheus' text format.
    pub metrics: String,
    /// What happened, line by line.
    pub log: Vec<String>,
}

type Order = (ProbeRequest, oneshot::Sender<Found>);

/// The thread that makes these probes; it begins with the first of them.
#[derive(Debug, Default)]
pub struct Exporter(OnceLock<Option<mpsc::Sender<Order>>>);

impl Exporter {
    /// What the probe found; none if there is no room for it.
    pub async fn probe(&self, wish: ProbeRequest) -> Option<Found> {
        let orders = self.0.get_or_init(start).as_ref()?;
        let (reply, found) = oneshot::channel();
        orders.try_send((wish, reply)).ok()?;
        found.await.ok()
    }
}

fn start() -> Option<mpsc::Sender<Order>> {
    let (sender, mut orders) = mpsc::channel::<Order>(WAITING);
    let serve = move || {
        let mut builder = Builder::new_current_thread();
        let Ok(runtime) = builder.enable_all().build_local(LocalOptions::default()) else {
            return;
        };
        let shared = Arc::new(Shared::new());
        runtime.block_on(async move {
            while let Some((wish, mut reply)) = orders.recv().await {
                let shared = Arc::clone(&shared);
                tokio::task::spawn_local(async move {
                    // Cancelling abandoned probes bounds their number by that of API connections.
                    tokio::select! {
                        found = probe(&wish, &shared) => drop(reply.send(found)),
                        () = reply.closed() => {}
                    }
                });
            }
        });
    };
    let thread = thread::Builder::new().name("exporter".into()).spawn(serve);
    thread.is_ok().then_some(sender)
}

/// One probe under way.
struct Probing<'a> {
    wish: &'a ProbeRequest,
    shared: &'a Shared,
    until: Instant,
    gauges: Gauges,
}

async fn probe(wish: &ProbeRequest, shared: &Shared) -> Found {
    let begin = Instant::now();
    let probing = Probing {
        wish,
        shared,
        until: begin + wish.timeout,
        gauges: Gauges::default(),
    };
    let gauges = &probing.gauges;
    gauges.secrets.borrow_mut().url(&wish.target);
    let asked = async {
        match &*wish.module.prober {
            "http" => http::run(&probing, &wish.module.http).await,
            "tcp" => tcp::run(&probing, &wish.module.tcp).await,
            "dns" => dns::run(&probing, &wish.module.dns).await,
            "icmp" => icmp::run(&probing, &wish.module.icmp).await,
            "grpc" => grpc::run(&probing, &wish.module.grpc).await,
            other => Err(format!("the prober '{other}' is not in this version")),
        }
    };
    let asked = tokio::time::timeout(wish.timeout, asked).await;
    let late = |_| Err(format!("no answer within {:?}", wish.timeout));
    let passed = asked.unwrap_or_else(late).unwrap_or_else(|reason| {
        gauges.log(reason);
        false
    });
    gauges.set("probe_duration_seconds", begin.elapsed().as_secs_f64());
    gauges.set("probe_success", f64::from(u8::from(passed)));
    probing.gauges.finish()
}

impl Probing<'_> {
    /// The one address of `host` that is asked.
    async fn resolve(&self, host: &Host, addresses: Addresses) -> Option<IpAddr> {
        let begin = Instant::now();
        let family = match (addresses.prefers_v6, addresses.falls_back) {
            (true, true) => Family::PreferV6,
            (true, false) => Family::OnlyV6,
            (false, true) => Family::PreferV4,
            (false, false) => Family::OnlyV4,
        };
        let found = match host {
            Host::Ip(ip) if is_of(*ip, family) => Ok(*ip),
            Host::Ip(_) => Err("the address is of the other family".to_owned()),
            Host::Name(name) => {
                let names = &self.shared.names;
                let found = names.resolve(name, family, self.until).await;
                let first = found.map(|found| {
                    // "localhost" is ::1, too, to us; to the exporter only if it is written.
                    let mut ips = found.list.iter().map(SocketAddr::ip);
                    let is_meant = |ip: &IpAddr| !ip.is_loopback() || names.is_written(name, *ip);
                    ips.clone().find(is_meant).or_else(|| ips.next())
                });
                let first = first.map_err(|fault| fault.words());
                first.and_then(|ip| ip.ok_or_else(|| "no address".to_owned()))
            }
        };
        let gauges = &self.gauges;
        let took = begin.elapsed().as_secs_f64();
        gauges.set("probe_dns_lookup_time_seconds", took);
        let found = found
            .map_err(|reason| gauges.log(format!("resolving: {reason}")))
            .ok();
        let (protocol, hash) = found.map_or((0.0, 0), |ip| {
            (if ip.is_ipv4() { 4.0 } else { 6.0 }, hash(ip))
        });
        gauges.set("probe_ip_protocol", protocol);
        gauges.set("probe_ip_addr_hash", f64::from(hash));
        found
    }

    /// What the sockets of all probes need to know.
    fn prepared(&self, endpoint: Endpoint) -> Prepared {
        let options = ConnectOptions {
            close: Close::Fin,
            guard: Some(Arc::clone(&self.wish.guard)),
            ..ConnectOptions::new(endpoint)
        };
        Prepared {
            options,
            secrets: None,
            kind: PreparedKind::Push(()),
        }
    }

    fn run<'r>(&'r self, prepared: &'r Prepared, trace: &'r Trace) -> Run<'r> {
        Run::new(
            prepared,
            self.shared,
            trace,
            self.until - self.wish.timeout,
            self.wish.timeout,
        )
    }
}

/// Where `target` leads: an address or a name, with or without a port.
fn server(target: &str, port: u16) -> Option<Endpoint> {
    let bare = target.trim_start_matches('[').trim_end_matches(']');
    if let Ok(ip) = bare.parse() {
        let host = Host::Ip(ip);
        return Some(Endpoint { host, port });
    }
    parse_address(target).or_else(|| parse_address(&format!("{target}:{port}")))
}

const fn is_of(ip: IpAddr, family: Family) -> bool {
    match family {
        Family::OnlyV4 => ip.is_ipv4(),
        Family::OnlyV6 => ip.is_ipv6(),
        Family::Any | Family::PreferV4 | Family::PreferV6 => true,
    }
}

/// FNV-1a over the address: changes with it.
fn hash(ip: IpAddr) -> u32 {
    let add = |hash: u32, byte: &u8| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
    let bytes = match ip {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    bytes.iter().fold(0x811c_9dc5, add)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_machine_may_be_probed_and_what_the_api_never_reaches_may_not() {
        let mut modules = Modules::default();
        modules.by_name.insert("a".into(), Arc::default());
        assert!(ProbeRequest::new(&modules, "b", "x", &[]).is_none());
        let denies = |allowed: &[IpNet], ip: &str| {
            let wish = ProbeRequest::new(&modules, "a", "x", allowed).unwrap();
            wish.guard.denies(ip.parse().unwrap())
        };
        assert_eq!(denies(&[], "127.0.0.1"), None);
        assert_eq!(denies(&[], "::1"), None);
        assert_eq!(denies(&[], "224.0.0.1"), Some("multicast"));
        assert_eq!(denies(&["224.0.0.0/4".parse().unwrap()], "224.0.0.1"), None);
    }

    #[test]
    fn an_address_has_the_hash_that_the_exporter_gives_it() {
        assert_eq!(hash("127.0.0.1".parse().unwrap()), 3_668_918_509);
    }
}
