//! Calls the standard gRPC health service.
//!
//! The request and the response have one field each, so they are encoded without a Protobuf library.

use h2::client::SendRequest;
use hyper::body::Bytes;
use hyper::{HeaderMap, Request, StatusCode};
use model::{InconclusiveReason, Phase, Reason};
use net::connect::connect;
use net::{Endpoint, Host, ProbeError, Socket};

use crate::Run;
use crate::http::http2::{h2_error, with_client};

const PATH: &str = "/grpc.health.v1.Health/Check";
const RESPONSE_MAX: usize = 64 << 10;
const NOT_FOUND: u32 = 5;
const UNIMPLEMENTED: u32 = 12;
/// The names of the serving statuses, indexed by their values.
pub(crate) const SERVING_STATUSES: [&str; 4] =
    ["UNKNOWN", "SERVING", "NOT_SERVING", "SERVICE_UNKNOWN"];

pub(crate) struct PreparedGrpc {
    /// The service name; empty for the whole server.
    pub(crate) service: Box<str>,
    /// The `:authority` header.
    pub(crate) authority: Box<str>,
    /// Additional headers.
    pub(crate) metadata: Box<[(String, String)]>,
}

/// The `:authority` for a host and its port.
pub(crate) fn authority(endpoint: &Endpoint) -> Box<str> {
    let host = match &endpoint.host {
        Host::Ip(ip) => host_authority(&ip.to_string()),
        Host::Name(name) => host_authority(name),
    };
    format!("{host}:{}", endpoint.port).into()
}

/// The `:authority` for a name or IP address without a port.
pub(crate) fn host_authority(host: &str) -> Box<str> {
    let host = host
        .split_once('%')
        .map_or(host, |(address, _zone)| address);
    match host.parse::<std::net::Ipv6Addr>() {
        Ok(ip) => format!("[{ip}]").into(),
        Err(_) => host.into(),
    }
}

pub(crate) struct HealthResponse {
    /// The `grpc-status` header; 0 is OK.
    pub(crate) code: u32,
    /// The `grpc-message` header.
    message: String,
    /// One of [`SERVING_STATUSES`], if the server returned a message with code 0.
    pub(crate) serving: Option<&'static str>,
}

/// Passes only if the service is `SERVING`.
pub(crate) async fn run(run: &Run<'_>, grpc: &PreparedGrpc) -> Result<(), ProbeError> {
    let secure = run.options.secure.as_deref();
    let socket = connect(run, &run.options.endpoint, secure, true).await?;
    let response = call(run, socket, grpc).await?;

    let subject = match &*grpc.service {
        "" => "the server".to_owned(),
        service => format!("service '{service}'"),
    };
    let (reason, detail) = match (response.code, response.serving.unwrap_or("UNKNOWN")) {
        (0, "SERVING") => return Ok(()),
        (0, status) => (Reason::NotServing, format!("{subject} is {status}")),
        (NOT_FOUND, _) => (
            Reason::NotServing,
            format!("{subject} is not registered with the health service"),
        ),
        (UNIMPLEMENTED, _) => (
            Reason::Unexpected,
            "the server has no health service".to_owned(),
        ),
        (code, _) => (
            Reason::Unexpected,
            format!("gRPC status {code}: {}", response.message),
        ),
    };
    Err(ProbeError::new(reason, detail))
}

/// Calls the health service over `socket`.
pub(crate) async fn call(
    run: &Run<'_>,
    socket: Socket,
    grpc: &PreparedGrpc,
) -> Result<HealthResponse, ProbeError> {
    run.enter(Phase::Processing);
    let is_plain = matches!(socket, Socket::Plain(..));
    let scheme = if is_plain { "http" } else { "https" };
    with_client(socket, async |client| send(client, scheme, grpc).await).await
}

async fn send(
    mut client: SendRequest<Bytes>,
    scheme: &str,
    grpc: &PreparedGrpc,
) -> Result<HealthResponse, ProbeError> {
    let mut request = Request::post(format!("{scheme}://{}{PATH}", grpc.authority))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .header(
            "user-agent",
            concat!("grpc-roundsman/", env!("CARGO_PKG_VERSION")),
        );
    for (name, value) in &grpc.metadata {
        request = request.header(name, value.as_bytes());
    }
    let request = request.body(());
    let request = request
        .map_err(|error| ProbeError::local(InconclusiveReason::Unable, error.to_string()))?;

    let (response, mut body) = client.send_request(request, false).map_err(h2_error)?;
    body.send_data(encode_request(&grpc.service), true)
        .map_err(h2_error)?;
    let response = response.await.map_err(h2_error)?;
    if response.status() != StatusCode::OK {
        return Err(ProbeError::new(
            Reason::Status(response.status().as_u16()),
            "expected a gRPC response",
        ));
    }

    // A response without a message carries its status in the headers.
    if let Some(status) = status_in(response.headers()) {
        return Ok(status);
    }

    let mut stream = response.into_body();
    let mut message = Vec::new();
    while let Some(part) = stream.data().await {
        let part = part.map_err(h2_error)?;
        let _ = stream.flow_control().release_capacity(part.len());
        message.extend_from_slice(&part);
        if message.len() > RESPONSE_MAX {
            return Err(ProbeError::new(
                Reason::TooLarge,
                "gRPC response exceeds 64 KiB",
            ));
        }
    }

    let trailers = stream.trailers().await.map_err(h2_error)?;
    let missing = || ProbeError::new(Reason::Unexpected, "response has no grpc-status trailer");
    let mut status = trailers.as_ref().and_then(status_in).ok_or_else(missing)?;
    status.serving = (status.code == 0).then(|| decode_response(&message));
    Ok(status)
}

fn status_in(headers: &HeaderMap) -> Option<HealthResponse> {
    let code = headers.get("grpc-status")?.to_str().ok()?.parse().ok()?;
    let message = headers.get("grpc-message").map(|message| {
        let message = percent_encoding::percent_decode(message.as_bytes());
        message.decode_utf8_lossy().chars().take(200).collect()
    });
    Some(HealthResponse {
        code,
        message: message.unwrap_or_default(),
        serving: None,
    })
}

/// A `HealthCheckRequest` with the service as field 1, after the compression flag and the length.
fn encode_request(service: &str) -> Bytes {
    let mut message = Vec::new();
    if !service.is_empty() {
        let mut writer = base::wire::Writer::new();
        writer.number(1 << 3 | 2);
        writer.bytes(service.as_bytes());
        message = writer.finish();
    }
    let length = u32::try_from(message.len()).unwrap_or(u32::MAX);
    [&[0], &length.to_be_bytes()[..], &message].concat().into()
}

/// Field 1 of a `HealthCheckResponse`, which defaults to 0.
fn decode_response(message: &[u8]) -> &'static str {
    let mut reader = base::wire::Reader::new(message.get(5..).unwrap_or_default());
    let value = match reader.number() {
        Ok(tag) if tag == 1 << 3 => reader.number().unwrap_or(0),
        _ => 0,
    };
    let name = usize::try_from(value)
        .ok()
        .and_then(|at| SERVING_STATUSES.get(at));
    name.unwrap_or(&SERVING_STATUSES[0])
}
