//! HTTP/2, for servers that negotiate it and for gRPC.
//!
//! A response is converted to its HTTP/1.1 form, so that one parser handles both versions.

use std::pin::pin;

use h2::client::SendRequest;
use hyper::Version;
use hyper::body::Bytes;
use model::{InconclusiveReason, Phase, Reason};
use net::draining::Draining;
use net::{ProbeError, Socket, io_error};
use tokio::io::{AsyncRead, AsyncWrite};

use super::discard;
use super::excerpt::Reading;
use super::request::Request;
use super::response::{HEAD_MAX, Response};
use crate::Run;

/// Connection-specific headers, which HTTP/2 forbids (RFC 9113, section 8.2.2). These differ from
/// the headers that a config may not set: a `/probe` module can send `te` and `trailer`.
const CONNECTION_HEADERS: [&str; 6] = [
    "connection",
    "host",
    "keep-alive",
    "proxy-connection",
    "transfer-encoding",
    "upgrade",
];

/// Whether the server selected HTTP/2 in the TLS handshake.
pub(crate) fn is_negotiated(socket: &Socket) -> bool {
    matches!(socket, Socket::Tls(stream) if stream.is_http2())
}

/// Sends a request that was serialized for HTTP/1.1, and reads its response.
pub(crate) async fn exchange(
    run: &Run<'_>,
    socket: Socket,
    request: &[u8],
    response: &mut Response,
) -> Result<(), ProbeError> {
    run.enter(Phase::Processing);
    let mut reading = Reading::new(run, request, response);
    let response = &mut *reading.response;
    let call = async |client| send(run, client, request, response).await;
    let result = with_client(socket, call).await;
    // The connection may fail while the body is read only for the excerpt.
    if reading.response.is_overdue() {
        run.trace.exclude_elapsed();
    } else {
        result?;
    }
    reading.finish();
    Ok(())
}

/// Starts HTTP/2 on `socket` and drives the connection until `call` returns.
pub(crate) async fn with_client<T>(
    socket: Socket,
    call: impl AsyncFnOnce(SendRequest<Bytes>) -> Result<T, ProbeError>,
) -> Result<T, ProbeError> {
    match socket {
        Socket::Plain(stream, _) => drive(stream, call).await,
        Socket::Tls(stream) => drive(*stream, call).await,
    }
}

async fn drive<T>(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    call: impl AsyncFnOnce(SendRequest<Bytes>) -> Result<T, ProbeError>,
) -> Result<T, ProbeError> {
    let (client, connection) = h2::client::Builder::new()
        .max_header_list_size(u32::try_from(HEAD_MAX).unwrap_or(u32::MAX))
        .handshake(Draining::new(stream))
        .await
        .map_err(h2_error)?;
    let mut call = pin!(async { call(client.ready().await.map_err(h2_error)?).await });
    tokio::select! {
        biased;
        result = &mut call => result,
        closed = connection => {
            closed.map_err(h2_error)?;
            // Frames received before the connection closed can still be read.
            call.await
        }
    }
}

async fn send(
    run: &Run<'_>,
    mut client: SendRequest<Bytes>,
    request: &[u8],
    response: &mut Response,
) -> Result<(), ProbeError> {
    let unsendable = |why: String| {
        ProbeError::local(
            InconclusiveReason::Unable,
            format!("cannot send the request over HTTP/2: {why}"),
        )
    };

    let parsed =
        Request::parse(request).ok_or_else(|| unsendable("malformed request".to_owned()))?;
    let host = String::from_utf8_lossy(parsed.header("Host")).into_owned();

    let mut head = hyper::Request::builder()
        .version(Version::HTTP_2)
        .method(parsed.method.as_str())
        .uri(format!("https://{host}{}", parsed.path));
    for (name, value) in &parsed.headers {
        let mut forbidden = CONNECTION_HEADERS.iter();
        if !forbidden.any(|known| known.eq_ignore_ascii_case(name)) {
            head = head.header(name.to_ascii_lowercase(), &value[..]);
        }
    }
    let head = head
        .body(())
        .map_err(|error| unsendable(error.to_string()))?;

    let has_body = !parsed.body.is_empty();
    let (reply, mut body) = client.send_request(head, !has_body).map_err(h2_error)?;
    if has_body {
        body.send_data(parsed.body.into(), true).map_err(h2_error)?;
    }
    let reply = reply.await.map_err(h2_error)?;

    run.enter(Phase::Transfer);
    run.trace.record_status(reply.status().as_u16());
    let mut is_done = response.feed(&as_http_1(&reply))?;
    let mut stream = reply.into_body();

    let mut next = async |response: &mut Response| {
        let Some(part) = stream.data().await else {
            return response.end().map(|()| true);
        };
        let part = part.map_err(h2_error)?;
        let _ = stream.flow_control().release_capacity(part.len());
        response.feed(&part)
    };

    if !is_done && response.discards_body() {
        return discard::body(run, response, next).await;
    }
    while !is_done {
        is_done = next(response).await?;
        run.reserve(response).await?;
    }
    Ok(())
}

/// The head of a response in HTTP/1.1 syntax.
fn as_http_1<B>(reply: &hyper::Response<B>) -> Vec<u8> {
    let mut head = format!("HTTP/1.1 {} \r\n", reply.status().as_u16()).into_bytes();
    for (name, value) in reply.headers() {
        let line = [name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"];
        head.extend_from_slice(&line.concat());
    }
    head.extend_from_slice(b"\r\n");
    head
}

pub(crate) fn h2_error(error: h2::Error) -> ProbeError {
    match error.get_io() {
        Some(error) => io_error(error, Phase::Processing),
        None => ProbeError::new(Reason::Unexpected, format!("HTTP/2 error: {error}")),
    }
}
