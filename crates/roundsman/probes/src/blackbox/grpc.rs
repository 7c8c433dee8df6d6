//! The `grpc` prober: one call to the health service.

use std::time::{Duration, Instant};

use model::Reason;
use net::{Alpn, Endpoint, Trace, to_base64};

use super::modules::GrpcModule;
use super::{Failure, Probing, connect, host_name, parse_target};
use crate::grpc::run::{PreparedGrpc, SERVING_STATUSES, authority, call, host_authority};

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
    set_serving(probing, None);

    // The scheme and the path of a URL have no effect.
    let text = &*probing.request.target;
    let text = text
        .strip_prefix("http://")
        .or_else(|| text.strip_prefix("https://"))
        .unwrap_or(text);
    let text = text.split('/').next().unwrap_or_default();
    let target = parse_target(text, if module.uses_tls { 443 } else { 80 })?;
    let endpoint = probing
        .resolve(&target, module.ip.0, Some(DURATION))
        .await?;

    // This value remains after an error or a timeout.
    gauges.set("probe_grpc_status_code", UNAVAILABLE);
    let secure = || probing.secure(&module.tls, &host_name(&target), Alpn::Grpc);
    let options = probing.options(endpoint, module.uses_tls.then(secure).transpose()?);
    let trace = Trace::start();
    let start = Instant::now();
    let run = probing.run(&options, &trace);
    let request = request(probing, module, &target);

    let response = async {
        let socket = connect(&run).await?;
        gauges.set("probe_grpc_ssl", f64::from(module.uses_tls));
        probing.certified(&socket, &trace, &module.tls);
        call(&run, socket, &request).await
    }
    .await;
    gauges.add_phase(DURATION, "check", start.elapsed());

    let response = response.inspect_err(|error| {
        if let Some(Reason::Status(status)) = error.reason() {
            gauges.set("probe_grpc_status_code", code_for_http(status));
        }
    })?;

    gauges.set("probe_grpc_status_code", f64::from(response.code));
    set_serving(probing, response.serving);
    Ok(response.serving == Some("SERVING"))
}

fn request(probing: &Probing<'_>, module: &GrpcModule, target: &Endpoint) -> PreparedGrpc {
    let header = |(name, value): &(String, String)| {
        let name = name.to_ascii_lowercase();
        probing.gauges.secrets.borrow_mut().header(&name, value);
        // As in Go's client, metadata cannot replace the headers of the protocol.
        if name.starts_with(':') || matches!(&*name, "content-type" | "te" | "user-agent") {
            return None;
        }
        let value = if name.ends_with("-bin") {
            to_base64(value.as_bytes()).replace('=', "")
        } else {
            value.clone()
        };
        Some((name, value))
    };

    PreparedGrpc {
        service: module.service.as_str().into(),
        // With TLS, Go's client sends the server name, which has no port.
        authority: match (module.uses_tls, &*module.tls.server_name) {
            (false, _) => authority(target),
            (true, "") => host_authority(&host_name(target)),
            (true, name) => host_authority(name),
        },
        metadata: module.metadata.iter().filter_map(header).collect(),
    }
}

/// The gRPC status that clients derive from the HTTP status of a proxy.
const fn code_for_http(status: u16) -> f64 {
    match status {
        400 => 13.0,
        401 => 16.0,
        403 => 7.0,
        404 => 12.0,
        429 | 502..=504 => UNAVAILABLE,
        _ => 2.0,
    }
}

fn set_serving(probing: &Probing<'_>, serving: Option<&str>) {
    for status in SERVING_STATUSES {
        let labels = [("serving_status", status)];
        let value = serving == Some(status);
        probing
            .gauges
            .label("probe_grpc_healthcheck_response", &labels, f64::from(value));
    }
}
