//! The `grpc` prober: one call to the health service.

use std::time::{Duration, Instant};

use net::{Alpn, Trace};

use super::modules::GrpcModule;
use super::{Failure, Probing, connect, host_name};
use crate::grpc::run::{PreparedGrpc, SERVING_STATUSES, call};

const DURATION: &str = "probe_grpc_duration_seconds";
/// The gRPC status of a server that does not respond.
const UNAVAILABLE: f64 = 14.0;

pub(super) async fn run(probing: &Probing<'_>, module: &GrpcModule) -> Result<bool, Failure> {
    let gauges = &probing.gauges;
    for phase in ["check", "resolve"] {
        gauges.add_phase(DURATION, phase, Duration::ZERO);
    }
    gauges.set("probe_grpc_ssl", 0.0);
    gauges.set("probe_grpc_status_code", 0.0);
    gauges.set("probe_ssl_earliest_cert_expiry", 0.0);
    set_serving(probing, None);
    let target = probing.endpoint(if module.uses_tls { 443 } else { 80 })?;
    let endpoint = probing
        .resolve(&target, module.ip.0, Some(DURATION))
        .await?;
    // This value remains after an error or a timeout.
    gauges.set("probe_grpc_status_code", UNAVAILABLE);
    let secure = || probing.secure(&module.tls, &host_name(&target), Alpn::Grpc);
    let options = probing.options(endpoint, module.uses_tls.then(secure).transpose()?);
    let (trace, start) = (Trace::start(), Instant::now());
    let run = probing.run(&options, &trace);
    let request = PreparedGrpc {
        service: module.service.as_str().into(),
        authority: probing.request.target.as_str().into(),
    };
    let response = async {
        let socket = connect(&run).await?;
        gauges.set("probe_grpc_ssl", f64::from(module.uses_tls));
        probing.certified(&socket, !module.tls.skips_verification);
        call(&run, socket, &request).await
    }
    .await;
    gauges.add_phase(DURATION, "check", start.elapsed());
    let response = response?;
    gauges.set("probe_grpc_status_code", f64::from(response.code));
    set_serving(probing, response.serving);
    Ok(response.serving == Some("SERVING"))
}

fn set_serving(probing: &Probing<'_>, serving: Option<&str>) {
    for status in SERVING_STATUSES {
        let (labels, value) = ([("serving_status", status)], serving == Some(status));
        probing
            .gauges
            .label("probe_grpc_healthcheck_response", &labels, f64::from(value));
    }
}
