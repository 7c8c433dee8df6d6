//! The `grpc` prober: a question to the health service.

use std::time::Instant;

use net::connect::connect;
use net::endpoint::{Endpoint, Host, parse_address};
use net::tls::Alpn;
use net::trace::Trace;

use super::Probing;
use super::modules::GrpcModule;
use crate::grpc::run::{Health, PreparedGrpc, Said, over};

const DURATION: &str = "probe_grpc_duration_seconds";
const RESPONSE: &str = "probe_grpc_healthcheck_response";
/// What gRPC says of a server that can't be asked.
const UNAVAILABLE: u32 = 14;

pub(crate) async fn run(probing: &Probing<'_>, module: &GrpcModule) -> Result<bool, String> {
    let gauges = &probing.gauges;
    for phase in ["check", "resolve"] {
        gauges.add_phase(DURATION, phase, 0.0);
    }
    gauges.set("probe_grpc_ssl", 0.0);
    gauges.set("probe_grpc_status_code", 0.0);
    gauges.set("probe_ssl_earliest_cert_expiry", 0.0);
    say(probing, None);
    let target = &probing.wish.target;
    let endpoint = parse_address(target);
    let endpoint = endpoint.ok_or_else(|| format!("the target {target:?} is not host:port"))?;
    let ip = probing.resolve(&endpoint.host, module.addresses).await;
    let took = gauges.get("probe_dns_lookup_time_seconds");
    gauges.add_phase(DURATION, "resolve", took);
    let ip = ip.ok_or("the target has no address")?;
    let name = match &endpoint.host {
        Host::Name(name) => name.to_string(),
        Host::Ip(ip) => ip.to_string(),
    };
    let endpoint = Endpoint {
        host: Host::Ip(ip),
        port: endpoint.port,
    };
    let begin = Instant::now();
    // Whoever is never answered is unavailable, too; a timeout leaves what was known until then.
    gauges.set("probe_grpc_status_code", f64::from(UNAVAILABLE));
    let said = talk(probing, module, &name, &endpoint).await;
    gauges.add_phase(DURATION, "check", begin.elapsed().as_secs_f64());
    let said = said?;
    gauges.set("probe_grpc_status_code", f64::from(said.code));
    say(probing, said.serving);
    Ok(said.serving == Some(Health::Serving))
}

async fn talk(
    probing: &Probing<'_>,
    module: &GrpcModule,
    name: &str,
    endpoint: &Endpoint,
) -> Result<Said, String> {
    let prepared = probing.prepared(endpoint.clone());
    let trace = Trace::start();
    let run = probing.run(&prepared, &trace);
    let secure = module
        .speaks_tls
        .then(|| probing.secure(&module.tls, name, Alpn::Grpc))
        .transpose()?;
    let socket = connect(&run, endpoint, secure.as_ref(), true).await;
    let socket = socket.map_err(|fault| fault.words())?;
    if module.speaks_tls {
        probing.gauges.set("probe_grpc_ssl", 1.0);
        probing.certified(&socket, !module.tls.skips_verification);
    }
    let ask = PreparedGrpc {
        service: module.service.as_str().into(),
        authority: probing.wish.target.as_str().into(),
    };
    over(socket, &ask).await.map_err(|fault| fault.words())
}

fn say(probing: &Probing<'_>, serving: Option<Health>) {
    for health in [
        Health::Unknown,
        Health::Serving,
        Health::NotServing,
        Health::ServiceUnknown,
    ] {
        let is_it = f64::from(u8::from(serving == Some(health)));
        probing
            .gauges
            .label(RESPONSE, &[("serving_status", health.words())], is_it);
    }
}
