//! gRPC's health service, asked over HTTP/2.
//!
//! The question and its answer are a number and a name each, written and read by hand. Start reading
//! at [`run`].
//! Does not know any other service.

use std::pin::pin;

use h2::client::SendRequest;
use health::{Phase, Reason};
use hyper::body::Bytes;
use hyper::{HeaderMap, Request, StatusCode};
use net::connect::{Socket, connect};
use net::draining::Draining;
use net::trace::ProbeError;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::Run;
use crate::http::http2::fault;

const PATH: &str = "/grpc.health.v1.Health/Check";
/// The longest answer that is read.
const ANSWER_MAX: usize = 64 << 10;

/// What is asked, and of whom.
pub(crate) struct PreparedGrpc {
    /// The service; empty for the whole server.
    pub(crate) service: Box<str>,
    /// `host:port`, as the server is called.
    pub(crate) authority: Box<str>,
}

/// What a health service said.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Said {
    /// gRPC's own status: 0 is well.
    pub(crate) code: u32,
    /// What stands beside it.
    pub(crate) words: String,
    /// How the service is; only with code 0.
    pub(crate) serving: Option<Health>,
}

/// How a service is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Health {
    Unknown,
    Serving,
    NotServing,
    ServiceUnknown,
}

impl Health {
    pub(crate) const fn words(self) -> &'static str {
        match self {
            Self::Unknown => "UNKNOWN",
            Self::Serving => "SERVING",
            Self::NotServing => "NOT_SERVING",
            Self::ServiceUnknown => "SERVICE_UNKNOWN",
        }
    }
}

/// Connects, asks, and takes nothing but `SERVING` for well.
pub(crate) async fn run(run: &Run<'_>, ask: &PreparedGrpc) -> Result<(), ProbeError> {
    let secure = run.options.secure.as_deref();
    let socket = connect(run, &run.options.endpoint, secure, true).await?;
    run.enter(Phase::Processing);
    let said = over(socket, ask).await?;
    said.judge(&ask.service)
}

/// The same over a connection that somebody opened.
pub(crate) async fn over(socket: Socket, ask: &PreparedGrpc) -> Result<Said, ProbeError> {
    match socket {
        Socket::Plain(stream) => converse(stream, "http", ask).await,
        Socket::Tls(stream) => converse(*stream, "https", ask).await,
        Socket::Legacy(_) => Err(ProbeError::new(
            Reason::TlsHandshake,
            "the server speaks only versions of TLS that are too old for HTTP/2",
        )),
    }
}

impl Said {
    fn judge(&self, service: &str) -> Result<(), ProbeError> {
        let of = match service {
            "" => "the server".to_owned(),
            service => format!("service '{service}'"),
        };
        let (reason, detail) = match (self.code, self.serving) {
            (0, Some(Health::Serving)) => return Ok(()),
            (0, serving) => {
                let serving = serving.unwrap_or(Health::Unknown).words();
                (Reason::NotServing, format!("{of} is {serving}"))
            }
            (5, _) => (Reason::NotServing, format!("{of} is not known there")),
            (12, _) => (
                Reason::Unexpected,
                "the server has no health service".to_owned(),
            ),
            (code, _) => (Reason::Unexpected, format!("status {code}: {}", self.words)),
        };
        Err(ProbeError::new(reason, detail))
    }
}

async fn converse<S>(stream: S, scheme: &str, ask: &PreparedGrpc) -> Result<Said, ProbeError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let (client, connection) = h2::client::handshake(Draining::new(stream))
        .await
        .map_err(|e| fault(&e))?;
    // Nothing moves unless the connection is driven beside the request.
    let mut said = pin!(request(client, scheme, ask));
    tokio::select! {
        biased;
        said = &mut said => said,
        ended = connection => match ended {
            Err(error) => Err(fault(&error)),
            // What came before the end can still be read.
            Ok(()) => said.await,
        },
    }
}

async fn request(
    client: SendRequest<Bytes>,
    scheme: &str,
    ask: &PreparedGrpc,
) -> Result<Said, ProbeError> {
    let mut client = client.ready().await.map_err(|e| fault(&e))?;
    let request = Request::post(format!("{scheme}://{}{PATH}", ask.authority))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .header(
            "user-agent",
            concat!("grpc-roundsman/", env!("CARGO_PKG_VERSION")),
        )
        .body(());
    let request =
        request.map_err(|error| ProbeError::local(health::Doubt::Unable, error.to_string()))?;
    let (answer, mut body) = client.send_request(request, false).map_err(|e| fault(&e))?;
    body.send_data(question(&ask.service), true)
        .map_err(|e| fault(&e))?;
    let answer = answer.await.map_err(|e| fault(&e))?;
    if answer.status() != StatusCode::OK {
        return Err(ProbeError::new(
            Reason::Status(answer.status().as_u16()),
            "expected gRPC",
        ));
    }
    // An error without an answer comes with the headers.
    if let Some(said) = status_in(answer.headers()) {
        return Ok(said);
    }
    let mut stream = answer.into_body();
    let mut message = Vec::new();
    while let Some(part) = stream.data().await {
        let part = part.map_err(|e| fault(&e))?;
        let _ = stream.flow_control().release_capacity(part.len());
        message.extend_from_slice(&part);
        if message.len() > ANSWER_MAX {
            return Err(ProbeError::new(Reason::TooLarge, "64 KiB and no end"));
        }
    }
    let trailers = stream.trailers().await.map_err(|e| fault(&e))?;
    let said = trailers.as_ref().and_then(status_in);
    let no_status = || {
        ProbeError::new(
            Reason::Unexpected,
            "the answer ends without a status of gRPC",
        )
    };
    let mut said = said.ok_or_else(no_status)?;
    if said.code == 0 {
        said.serving = Some(serving_in(&message));
    }
    Ok(said)
}

fn status_in(headers: &HeaderMap) -> Option<Said> {
    let code = headers.get("grpc-status")?.to_str().ok()?.parse().ok()?;
    let words = headers.get("grpc-message").map(|words| {
        let words = percent_encoding::percent_decode(words.as_bytes());
        words.decode_utf8_lossy().chars().take(200).collect()
    });
    Some(Said {
        code,
        words: words.unwrap_or_default(),
        serving: None,
    })
}

/// `HealthCheckRequest`: the service's name is field 1; before it that it is not compressed, and
/// its length.
fn question(service: &str) -> Bytes {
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

/// `HealthCheckResponse`: how it is, is field 1; what is not written is 0.
fn serving_in(message: &[u8]) -> Health {
    let mut reader = base::wire::Reader::new(message.get(5..).unwrap_or_default());
    let value = match reader.number() {
        Ok(tag) if tag == 1 << 3 => reader.number().unwrap_or(0),
        _ => 0,
    };
    match value {
        1 => Health::Serving,
        2 => Health::NotServing,
        3 => Health::ServiceUnknown,
        _ => Health::Unknown,
    }
}
